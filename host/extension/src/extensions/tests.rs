//! Registration tests: which artifacts are accepted, the error for each rejection, and which version remains
//! active.

use std::sync::{Arc, Barrier};

use serde_json::json;

use super::fixture::{Bench, artifact, class, component, configurable, native, upload, with_crc_of};
use super::{Kind, RegisterError, RemoveError, Source, Tally, Unavailable};

mod candidate;
mod config;
mod files;
mod fit;
mod groups;
mod guests;
mod restart;
mod rollback;
mod trial;

/// Returns a registry with version 1 of `demo.F` active.
fn with_one() -> Bench {
    let bench = Bench::new();
    assert!(!bench.upload("demo.F", &component("demo.F", "1")).unwrap().replaced);
    bench
}

/// Asserts that an upload is rejected with the expected message and leaves the active version unchanged.
#[track_caller]
fn refused(bench: &Bench, bytes: &[u8], because: &str) -> RegisterError {
    let artifacts = bench.artifacts();
    let generation = bench.extensions.generation();
    let error = bench.upload("demo.F", bytes).unwrap_err();
    assert!(error.to_string().contains(because), "{error}");
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    assert_eq!((bench.artifacts(), bench.extensions.generation()), (artifacts, generation));
    let info = bench.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.last_error, Some(error.to_string()), "the rejection is listed");
    assert!(info.last_error_at.is_some_and(|at| at >= info.since), "the rejection has a timestamp");
    error
}

#[test]
fn new_version_replaces_old_and_clears_last_error() {
    let bench = with_one();
    refused(&bench, b"<html>", "not an extension");
    let registered = bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert!(registered.replaced && !registered.unchanged);
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    let info = bench.extensions.info(&class("demo.F")).unwrap();
    assert_eq!((info.last_error, info.versions_kept), (None, 1));
    assert_eq!(info.crc32, registered.crc32);
    assert_eq!(info.source, "PUT from a test");
}

#[test]
fn registering_the_same_artifact_is_a_no_op() {
    let bench = with_one();
    let before = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let generation = bench.extensions.generation();
    assert!(bench.upload("demo.F", &component("demo.F", "1")).unwrap().unchanged);
    let after = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    assert_eq!((before.id(), generation), (after.id(), bench.extensions.generation()));
    assert_eq!(bench.lines.opened.lock().0, 1, "the artifact is loaded once");
}

#[test]
fn counters_survive_rebuilds_and_rollbacks() {
    let bench = with_one();
    let accept = |accepted| {
        let configured = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
        configured.count(&Tally { calls: 1, accepted, ..Tally::default() });
        bench.extensions.info(&class("demo.F")).unwrap().counts.accepted
    };
    assert_eq!(accept(3), 3);
    let another_build = [component("demo.F", "1"), b"another build".to_vec()].concat();
    assert!(bench.upload("demo.F", &another_build).unwrap().replaced);
    assert_eq!(accept(4), 7);
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(accept(1), 1, "each version has its own counters");
    bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(accept(1), 8);
    bench.extensions.remove(&class("demo.F"), false).unwrap();
    let totals = || -> Vec<_> {
        let totals = bench.extensions.totals().into_iter();
        totals.map(|of| (of.class, of.version, of.counts.accepted)).collect()
    };
    let both = [(class("demo.F"), "2".to_owned(), 1), (class("demo.F"), "1".to_owned(), 8)];
    assert_eq!(totals(), both, "totals remain after the class is removed");
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    assert_eq!(accept(1), 9);
}

#[test]
fn non_artifacts_are_rejected() {
    let bench = with_one();
    let error = refused(&bench, b"", "the first bytes are []");
    assert!(matches!(error, RegisterError::NotAnArtifact(_)));
    refused(&bench, b"<html>", "the first bytes are [3c, 68, 74, 6d]");
    let whole = component("demo.F", "2");
    refused(&bench, &whole[..whole.len() - 1], "is truncated");
}

#[test]
fn load_failure_reports_the_loader_error() {
    let reason = "the import wasi:sockets/tcp is not provided";
    let bytes = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "open": reason }));
    let error = refused(&with_one(), &bytes, reason);
    assert!(matches!(error, RegisterError::Refused(_)));
}

#[test]
fn native_libraries_cannot_be_uploaded() {
    let bench = with_one();
    let error = refused(&bench, &native("demo.F", "2"), "only from the plugin directory");
    assert!(matches!(error, RegisterError::NativeOverSocket));
    assert_eq!(bench.lines.opened.lock().0, 1, "the library was not loaded");
}

#[test]
fn oversized_artifact_is_rejected_before_loading() {
    let bench = Bench::with(|options| options.max_artifact_size = 100);
    let error = bench.upload("demo.F", &[0; 101]).unwrap_err();
    assert!(matches!(error, RegisterError::TooLarge { size: 101, limit: 100 }), "{error}");
    let error = bench.drop_in("f.wasm", &[0; 101]).unwrap_err();
    assert!(matches!(error, RegisterError::TooLarge { size: 101, limit: 100 }), "{error}");
    assert_eq!(bench.lines.opened.lock().0, 0);
}

#[test]
fn crc32_collision_is_rejected() {
    let bench = with_one();
    let forged = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    let error = refused(&bench, &forged, "another artifact with the same crc32");
    assert!(matches!(error, RegisterError::ChecksumConflict { .. }));
}

#[test]
fn declared_checksums_are_verified() {
    let bench = with_one();
    let bytes = component("demo.F", "2");
    let register = |declared_crc, declared_sha: Option<&str>| {
        let Source::Upload { class, bytes, from, config, force, .. } = upload("demo.F", &bytes) else {
            unreachable!()
        };
        let sha256 = declared_sha.map(str::to_owned);
        bench.extensions.register(Source::Upload {
            class,
            bytes,
            crc32: declared_crc,
            sha256,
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
    let sums = super::Checksums::of(&bytes);
    let upper = sums.sha256.to_uppercase();
    assert!(register(Some(sums.crc32), Some(&upper)).unwrap().replaced);
}

#[test]
fn class_mismatch_is_rejected() {
    let error = refused(
        &with_one(),
        &component("demo.G", "2"),
        "the artifact declares class demo.G, but was uploaded as demo.F",
    );
    assert!(matches!(error, RegisterError::OtherClass { .. }));
}

#[test]
fn wrong_kind_is_rejected_while_class_is_in_use() {
    let bench = with_one();
    let lister = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "kinds": ["lister"] }));
    bench.extensions.set_usage(|used| (used.as_str() == "demo.F").then(|| Kind::Filter.into()));
    let error = refused(&bench, &lister, "in use as a filter, but the artifact is a lister");
    assert!(matches!(error, RegisterError::WrongKind { .. }));
}

#[test]
fn lookup_distinguishes_missing_class_from_wrong_kind() {
    let bench = with_one();
    let look_up = |name, kind| bench.extensions.configured(&class(name), kind, None).err().unwrap();
    assert_eq!(look_up("demo.X", Kind::Filter), Unavailable::Missing { class: class("demo.X") });
    let wanted = Kind::Lister;
    assert_eq!(look_up("demo.F", wanted), Unavailable::WrongKind { class: class("demo.F"), wanted });
}

#[test]
fn invalid_schema_is_rejected() {
    let with_schema =
        |schema| artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "schema": schema }));
    let bench = with_one();
    refused(&bench, &with_schema(json!({ "type": "no-such-type" })), "not a valid JSON Schema");
    // External references are never fetched.
    refused(&bench, &with_schema(json!({ "$ref": "http://127.0.0.1:1/schema" })), "not a valid JSON Schema");
    refused(&bench, &with_schema(json!({ "$ref": "file:///etc/passwd" })), "not a valid JSON Schema");
    let large = "x".repeat(super::MAX_SCHEMA_BYTES);
    refused(&bench, &with_schema(json!({ "title": large })), "the limit is 262144");
    let no_kind = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "kinds": [] }));
    refused(&bench, &no_kind, "declares no kind");
}

#[test]
fn artifact_that_fails_in_configure_is_rejected() {
    let trap = artifact("\0asm", &json!({ "class": "demo.F", "version": "2", "configure": "trap" }));
    refused(&with_one(), &trap, "failed while applying its configuration: trap: unreachable");
}

#[test]
fn batch_in_flight_finishes_on_the_old_version() {
    let bench = with_one();
    let old = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let mut instance = old.filter().unwrap();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    let mut verdicts = Vec::new();
    let messages = crate::Messages::new(Arc::clone(old.reads()));
    instance.judge(&messages, &[0, 1, 2], &mut verdicts).unwrap();
    assert_eq!(verdicts.iter().filter(|v| **v == crate::Verdict::Reject).count(), 1);
    let new = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    assert!(new.id() > old.id());
}

/// Whichever registration wins, the table, the running code, the disk and the next startup agree.
#[test]
fn concurrent_registrations_leave_one_consistent_winner() {
    let mut bench = Bench::with(|options| options.concurrent_loads = 4);
    let start = Barrier::new(64);
    std::thread::scope(|scope| {
        for n in 1..=64 {
            let (bench, start) = (&bench, &start);
            scope.spawn(move || {
                let bytes = component("demo.F", &n.to_string());
                start.wait();
                bench.upload("demo.F", &bytes).unwrap();
            });
        }
    });
    let winner = bench.in_force("demo.F").unwrap();
    let info = bench.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.sha256, super::Checksums::of(&component("demo.F", &winner)).sha256);
    assert_eq!(info.versions_kept, 2);
    let (all, _, most) = *bench.lines.opened.lock();
    assert!(all == 64 && most <= 4, "{all} loads, {most} concurrent");
    assert_eq!(bench.artifacts().len(), 3, "expected one active and two previous artifacts");
    bench.restart();
    assert_eq!(bench.in_force("demo.F"), Some(winner));
}

#[test]
fn concurrent_identical_registrations_swap_once() {
    let bench = Bench::new();
    let start = Barrier::new(64);
    let swapped: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..64)
            .map(|_| {
                scope.spawn(|| {
                    start.wait();
                    usize::from(!bench.upload("demo.F", &component("demo.F", "1")).unwrap().unchanged)
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!((swapped, bench.extensions.generation()), (1, 1));
}

#[test]
fn removal_is_rejected_while_in_use() {
    let bench = with_one();
    bench.extensions.set_usage(|_| Some(Kind::Filter.into()));
    let error = bench.extensions.remove(&class("demo.F"), false).unwrap_err();
    assert!(matches!(error, RemoveError::InUse { kind: Kind::Filter, .. }), "{error}");
    bench.extensions.remove(&class("demo.F"), true).unwrap();
    assert_eq!(bench.in_force("demo.F"), None);
    assert!(bench.artifacts().is_empty());
    let error = bench.extensions.remove(&class("demo.F"), true).unwrap_err();
    assert!(matches!(error, RemoveError::Missing { .. }), "{error}");
}

#[test]
fn built_ins_cannot_be_replaced_or_removed() {
    let bench = Bench::new();
    bench.extensions.put_builtin(crate::Builtin::filter(class("weir.All"), Vec::new(), |_| unreachable!()));
    for result in [
        bench.upload("weir.All", &component("weir.All", "2")),
        bench.drop_in("all.wasm", &component("weir.All", "2")),
    ] {
        assert!(matches!(result, Err(RegisterError::BuiltIn { .. })));
    }
    let error = bench.extensions.remove(&class("weir.All"), true).unwrap_err();
    assert!(matches!(error, RemoveError::BuiltIn { .. }), "{error}");
    assert!(bench.extensions.remove_builtin(&class("weir.All")));
}

#[test]
fn counters_are_per_version_and_separate_rejects_from_failures() {
    let bench = with_one();
    let one = bench.extensions.configured(&class("demo.F"), Kind::Filter, None).unwrap();
    let mut tally = Tally { calls: 2, accepted: 5, rejected: 3, broke: 1, ..Default::default() };
    tally.broken_call(crate::BrokeKind::Deadline);
    one.count(&tally);
    one.count(&tally);
    let counts = bench.extensions.info(&class("demo.F")).unwrap().counts;
    assert_eq!((counts.calls, counts.messages, counts.accepted, counts.rejected), (4, 18, 10, 6));
    assert_eq!((counts.broke, counts.broken_calls["deadline"], counts.broken_calls.len()), (2, 2, 1));
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(bench.extensions.info(&class("demo.F")).unwrap().counts, crate::Counts::default());
}

#[test]
fn inspect_does_not_register() {
    let bench = Bench::new();
    let path = bench.write("f.wasm", &configurable("demo.F", "7"));
    let found = bench.extensions.inspect(&path).unwrap();
    assert_eq!((found.class, found.version.as_str()), (class("demo.F"), "7"));
    assert_eq!(found.schema["required"], json!(["minutes"]));
    assert_eq!(bench.in_force("demo.F"), None);
    assert!(bench.artifacts().is_empty());
}

#[test]
fn built_in_only_registry_rejects_registrations() {
    let extensions = crate::Extensions::with_builtins(Vec::new());
    let error = extensions.register(upload("demo.F", &component("demo.F", "1"))).unwrap_err();
    assert_eq!(error.to_string(), "this registry holds only built-in extensions");
}
