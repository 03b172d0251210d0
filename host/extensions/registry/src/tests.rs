//! Registration tests: which artifacts are accepted, the error for each rejection, and which version remains
//! active.

use std::sync::{Arc, Barrier};

use serde_json::json;
use weir_types::Kind;

use crate::ClassRequests as _;
use crate::errors::{RegisterError, RemoveError, Unavailable};
use crate::fixture::{
    RegistryFixture, artifact, class, component, configurable, native, upload, with_crc_of,
};
use crate::source::Source;
use crate::stats::BatchStats;

mod audit;
mod candidate;
mod config;
mod files;
mod fit;
mod groups;
mod guests;
mod restart;
mod rollback;
mod signatures;
mod tenants;
mod trial;

/// Returns a registry with version 1 of `demo.F` active.
fn with_version_1() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    assert!(!fixture.upload("demo.F", &component("demo.F", "1")).unwrap().replaced);
    fixture
}

/// Asserts that an upload is rejected with the expected message and leaves the active version unchanged.
#[track_caller]
fn assert_rejected(fixture: &RegistryFixture, bytes: &[u8], expected: &str) -> RegisterError {
    let artifacts = fixture.artifacts();
    let generation = fixture.extensions.generation();
    let error = fixture.upload("demo.F", bytes).unwrap_err();
    assert!(error.to_string().contains(expected), "{error}");
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    assert_eq!((fixture.artifacts(), fixture.extensions.generation()), (artifacts, generation));
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.summary.last_error, Some(error.to_string()), "the rejection is listed");
    assert!(
        info.summary.last_error_at.is_some_and(|at| at >= info.summary.since),
        "the rejection has a timestamp"
    );
    error
}

#[test]
fn new_version_replaces_old_and_clears_last_error() {
    let fixture = with_version_1();
    assert_rejected(&fixture, b"<html>", "not an extension");
    let registered = fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert!(registered.replaced && !registered.unchanged);
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!((info.summary.last_error, info.previous_count), (None, 1));
    assert_eq!(info.summary.crc32, registered.crc32);
    assert_eq!(info.summary.source, "PUT from a test");
}

#[test]
fn registering_the_same_artifact_is_a_no_op() {
    let fixture = with_version_1();
    let before = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let generation = fixture.extensions.generation();
    assert!(fixture.upload("demo.F", &component("demo.F", "1")).unwrap().unchanged);
    let after = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    assert_eq!((before.id(), generation), (after.id(), fixture.extensions.generation()));
    assert_eq!(fixture.opener.opened.lock().0, 1, "the artifact is loaded once");
}

#[test]
fn counters_survive_rebuilds_and_rollbacks() {
    let fixture = with_version_1();
    let accept = |accepted| {
        let configured = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
        configured.count(&BatchStats { calls: 1, accepted, ..BatchStats::default() });
        fixture.extensions.info(&class("demo.F")).unwrap().counts.accepted
    };
    assert_eq!(accept(3), 3);
    let another_build = [component("demo.F", "1"), b"another build".to_vec()].concat();
    assert!(fixture.upload("demo.F", &another_build).unwrap().replaced);
    assert_eq!(accept(4), 7);
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(accept(1), 1, "each version has its own counters");
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(accept(1), 8);
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    let totals = || -> Vec<_> {
        let totals = fixture.extensions.totals().into_iter();
        totals.map(|of| (of.class, of.version, of.counts.accepted)).collect()
    };
    let both = [(class("demo.F"), "2".to_owned(), 1), (class("demo.F"), "1".to_owned(), 8)];
    assert_eq!(totals(), both, "totals remain after the class is removed");
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert_eq!(accept(1), 9);
}

#[test]
fn non_artifacts_are_rejected() {
    let fixture = with_version_1();
    let error = assert_rejected(&fixture, b"", "the first bytes are []");
    assert!(matches!(error, RegisterError::NotAnArtifact(_)));
    assert_rejected(&fixture, b"<html>", "the first bytes are [3c, 68, 74, 6d]");
    let whole = component("demo.F", "2");
    assert_rejected(&fixture, &whole[..whole.len() - 1], "is truncated");
}

#[test]
fn load_failure_reports_the_loader_error() {
    let reason = "the import wasi:sockets/tcp is not provided";
    let bytes = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "open": reason }));
    let error = assert_rejected(&with_version_1(), &bytes, reason);
    assert!(matches!(error, RegisterError::Rejected(_)));
}

#[test]
fn native_libraries_cannot_be_uploaded() {
    let fixture = with_version_1();
    let error = assert_rejected(&fixture, &native("demo.F", "2"), "only from the plugin directory");
    assert!(matches!(error, RegisterError::NativeOverSocket));
    assert_eq!(fixture.opener.opened.lock().0, 1, "the library was not loaded");
}

#[test]
fn oversized_artifact_is_rejected_before_loading() {
    let fixture = RegistryFixture::with(|options| options.max_artifact_size = 100);
    let error = fixture.upload("demo.F", &[0; 101]).unwrap_err();
    assert!(matches!(error, RegisterError::TooLarge { size: 101, limit: 100 }), "{error}");
    let error = fixture.register_file("f.wasm", &[0; 101]).unwrap_err();
    assert!(matches!(error, RegisterError::TooLarge { size: 101, limit: 100 }), "{error}");
    assert_eq!(fixture.opener.opened.lock().0, 0);
}

#[test]
fn crc32_collision_is_rejected() {
    let fixture = with_version_1();
    let forged = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    let error = assert_rejected(&fixture, &forged, "another artifact with the same crc32");
    assert!(matches!(error, RegisterError::ChecksumConflict { .. }));
}

#[test]
fn declared_checksums_are_verified() {
    let fixture = with_version_1();
    let bytes = component("demo.F", "2");
    let register = |declared_crc, declared_sha: Option<&str>| {
        let Source::Upload { class, bytes, from, config, force, .. } = upload("demo.F", &bytes) else {
            unreachable!()
        };
        let sha256 = declared_sha.map(str::to_owned);
        fixture.extensions.register(Source::Upload {
            class,
            bytes,
            crc32: declared_crc,
            sha256,
            signature: None,
            config,
            force,
            from,
        })
    };
    for (crc32, sha256, which) in [(Some(1), None, "crc32"), (None, Some("00"), "sha256")] {
        let error = register(crc32, sha256).unwrap_err();
        assert!(
            matches!(error, RegisterError::ChecksumMismatch { which: found, .. } if found == which),
            "{error}"
        );
    }
    let sums = crate::checksums::Checksums::of(&bytes);
    let upper = sums.sha256.to_uppercase();
    assert!(register(Some(sums.crc32), Some(&upper)).unwrap().replaced);
}

#[test]
fn class_mismatch_is_rejected() {
    let error = assert_rejected(
        &with_version_1(),
        &component("demo.G", "2"),
        "the artifact declares class demo.G, but was uploaded as demo.F",
    );
    assert!(matches!(error, RegisterError::ClassMismatch { .. }));
}

#[test]
fn wrong_kind_is_rejected_while_class_is_in_use() {
    let fixture = with_version_1();
    let lister = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "kinds": ["lister"] }));
    fixture.extensions.set_usage(|used| (used.as_str() == "demo.F").then(|| Kind::Filter.into()));
    let error = assert_rejected(&fixture, &lister, "in use as a filter, but the artifact is a lister");
    assert!(matches!(error, RegisterError::WrongKind { .. }));
}

#[test]
fn lookup_distinguishes_missing_class_from_wrong_kind() {
    let fixture = with_version_1();
    let look_up = |name, kind| fixture.extensions.configured(&class(name), kind, None).err().unwrap();
    assert_eq!(look_up("demo.X", Kind::Filter), Unavailable::Missing { class: class("demo.X") });
    let expected = Kind::Lister;
    assert_eq!(look_up("demo.F", expected), Unavailable::WrongKind { class: class("demo.F"), expected });
}

#[test]
fn invalid_schema_is_rejected() {
    let with_schema =
        |schema| artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "schema": schema }));
    let fixture = with_version_1();
    assert_rejected(&fixture, &with_schema(json!({ "type": "no-such-type" })), "not a valid JSON Schema");
    // External references are never fetched.
    assert_rejected(
        &fixture,
        &with_schema(json!({ "$ref": "http://127.0.0.1:1/schema" })),
        "not a valid JSON Schema",
    );
    assert_rejected(
        &fixture,
        &with_schema(json!({ "$ref": "file:///etc/passwd" })),
        "not a valid JSON Schema",
    );
    let large = "x".repeat(crate::schema::MAX_SCHEMA_BYTES);
    assert_rejected(&fixture, &with_schema(json!({ "title": large })), "the limit is 262144");
    let no_kind = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "kinds": [] }));
    assert_rejected(&fixture, &no_kind, "declares no kind");
}

#[test]
fn artifact_that_fails_in_configure_is_rejected() {
    let trap = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "configure": "trap" }));
    assert_rejected(&with_version_1(), &trap, "failed while applying its configuration: trap: unreachable");
}

#[test]
fn batch_in_flight_finishes_on_the_old_version() {
    let fixture = with_version_1();
    let old = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let mut instance = old.filter().unwrap();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    let mut verdicts = Vec::new();
    let messages = weir_types::Messages::new(Arc::clone(old.reads()));
    instance.evaluate(&messages, &[0, 1, 2], &mut verdicts).unwrap();
    assert_eq!(verdicts.iter().filter(|v| **v == weir_types::Verdict::Reject).count(), 1);
    let new = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    assert!(new.id() > old.id());
}

/// Whichever registration wins, the table, the running code, the disk and the next startup agree.
#[test]
fn concurrent_registrations_leave_one_consistent_winner() {
    let mut fixture = RegistryFixture::with(|options| {
        options.keep_versions = 2;
        options.concurrent_loads = 4;
    });
    let start = Barrier::new(64);
    std::thread::scope(|scope| {
        for n in 1..=64 {
            let (fixture, start) = (&fixture, &start);
            scope.spawn(move || {
                let bytes = component("demo.F", &n.to_string());
                start.wait();
                fixture.upload("demo.F", &bytes).unwrap();
            });
        }
    });
    let winner = fixture.active_version("demo.F").unwrap();
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.summary.sha256, crate::checksums::Checksums::of(&component("demo.F", &winner)).sha256);
    assert_eq!(info.previous_count, 2);
    let (all, _, max_concurrent) = *fixture.opener.opened.lock();
    assert!(all == 64 && max_concurrent <= 4, "{all} loads, {max_concurrent} concurrent");
    assert_eq!(fixture.artifacts().len(), 3, "expected one active and two previous artifacts");
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F"), Some(winner));
}

#[test]
fn concurrent_identical_registrations_swap_once() {
    let fixture = RegistryFixture::new();
    let start = Barrier::new(64);
    let swapped: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..64)
            .map(|_| {
                scope.spawn(|| {
                    start.wait();
                    usize::from(!fixture.upload("demo.F", &component("demo.F", "1")).unwrap().unchanged)
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!((swapped, fixture.extensions.generation()), (1, 1));
}

#[test]
fn removal_is_rejected_while_in_use() {
    let fixture = with_version_1();
    fixture.extensions.set_usage(|_| Some(Kind::Filter.into()));
    let error = fixture.extensions.remove(&class("demo.F"), false).unwrap_err();
    assert!(matches!(error, RemoveError::InUse { kind: Kind::Filter, .. }), "{error}");
    fixture.extensions.remove(&class("demo.F"), true).unwrap();
    assert_eq!(fixture.active_version("demo.F"), None);
    assert!(fixture.artifacts().is_empty());
    let error = fixture.extensions.remove(&class("demo.F"), true).unwrap_err();
    assert!(matches!(error, RemoveError::Missing { .. }), "{error}");
}

#[test]
fn built_ins_cannot_be_replaced_or_removed() {
    let fixture = RegistryFixture::new();
    fixture.extensions.put_builtin(crate::Builtin::filter(class("weir.All"), Vec::new(), |_| unreachable!()));
    for result in [
        fixture.upload("weir.All", &component("weir.All", "2")),
        fixture.register_file("all.wasm", &component("weir.All", "2")),
    ] {
        assert!(matches!(result, Err(RegisterError::BuiltIn { .. })));
    }
    let error = fixture.extensions.remove(&class("weir.All"), true).unwrap_err();
    assert!(matches!(error, RemoveError::BuiltIn { .. }), "{error}");
    assert!(fixture.extensions.remove_builtin(&class("weir.All")));
}

#[test]
fn counters_are_per_version_and_separate_rejects_from_failures() {
    let fixture = with_version_1();
    let one = fixture.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let mut stats = BatchStats { calls: 2, accepted: 5, rejected: 3, failed: 1, ..Default::default() };
    stats.add_failed_call(weir_types::CallFailureKind::Deadline);
    one.count(&stats);
    one.count(&stats);
    let counts = fixture.extensions.info(&class("demo.F")).unwrap().counts;
    assert_eq!((counts.calls, counts.messages, counts.accepted, counts.rejected), (4, 18, 10, 6));
    assert_eq!((counts.failed, counts.failed_calls["deadline"], counts.failed_calls.len()), (2, 2, 1));
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(fixture.extensions.info(&class("demo.F")).unwrap().counts, crate::CallStats::default());
}

#[test]
fn inspect_does_not_register() {
    let fixture = RegistryFixture::new();
    let path = fixture.write("f.wasm", &configurable("demo.F", "7"));
    let found = fixture.extensions.inspect(&path).unwrap();
    assert_eq!((found.class, found.version.as_str()), (class("demo.F"), "7"));
    assert_eq!(found.schema["required"], json!(["minutes"]));
    assert_eq!(fixture.active_version("demo.F"), None);
    assert!(fixture.artifacts().is_empty());
}

#[test]
fn built_in_only_registry_rejects_registrations() {
    let extensions = crate::Registry::with_builtins(Vec::new());
    let error = extensions.register(upload("demo.F", &component("demo.F", "1"))).unwrap_err();
    assert_eq!(error.to_string(), "this registry holds only built-in extensions");
}
