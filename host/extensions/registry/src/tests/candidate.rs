//! Candidate tests. A candidate does not affect the active version until it is promoted.

use std::sync::Arc;

use serde_json::{Value, json};
use weir_model::Registered;
use weir_types::{Kind, Messages, Verdict};

use crate::ClassRequests as _;
use crate::errors::{RegisterError, RemoveError, Unavailable};
use crate::fixture::{
    RegistryFixture, artifact, class, component, configurable, native, upload, with_crc_of,
};
use crate::info::CandidateInfo;
use crate::options::MAX_CANDIDATES;
use crate::source::Source;

/// Returns a registry with version 1 active.
fn with_version_1() -> RegistryFixture {
    let fixture = RegistryFixture::new();
    fixture.upload("demo.F", &component("demo.F", "1")).unwrap();
    fixture
}

fn put(fixture: &RegistryFixture, bytes: &[u8]) -> Result<Registered, RegisterError> {
    fixture.extensions.put_candidate(upload("demo.F", bytes))
}

fn put_with(fixture: &RegistryFixture, bytes: &[u8], new_config: Value) -> Result<Registered, RegisterError> {
    let mut source = upload("demo.F", bytes);
    if let Source::Upload { config, .. } = &mut source {
        *config = Some(new_config);
    }
    fixture.extensions.put_candidate(source)
}

fn promote(fixture: &RegistryFixture, force: bool) -> Result<Registered, RegisterError> {
    fixture.extensions.promote(&class("demo.F"), "a test", force)
}

fn listed_candidate(fixture: &RegistryFixture) -> Option<CandidateInfo> {
    fixture.extensions.info(&class("demo.F")).unwrap().candidate
}

/// Returns the candidate's version, and asserts that the listed and the running version agree.
fn candidate(fixture: &RegistryFixture) -> Option<String> {
    let listed = listed_candidate(fixture)?;
    let candidate = fixture.extensions.candidate(&class("demo.F")).unwrap();
    assert_eq!((candidate.version(), candidate.sha256()), (&*listed.version, &*listed.sha256));
    let configured = candidate.configured(None).unwrap();
    let mut verdicts = Vec::new();
    let messages = Messages::new(Arc::clone(configured.reads()));
    configured.filter().unwrap().evaluate(&messages, &(0..100).collect::<Vec<_>>(), &mut verdicts).unwrap();
    let rejected = verdicts.iter().filter(|verdict| **verdict == Verdict::Reject).count();
    assert_eq!(rejected.to_string(), listed.version, "the running version is the listed version");
    Some(listed.version)
}

#[track_caller]
fn assert_rejected(fixture: &RegistryFixture, bytes: &[u8], expected: &str) {
    let before = (listed_candidate(fixture), fixture.artifacts(), fixture.active_version("demo.F"));
    let error = put(fixture, bytes).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
    assert_eq!((listed_candidate(fixture), fixture.artifacts(), fixture.active_version("demo.F")), before);
    let info = fixture.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.summary.last_error, None, "the active version records no error");
}

#[test]
fn candidate_survives_restart_and_stays_inactive() {
    let mut fixture = with_version_1();
    let registered = put(&fixture, &component("demo.F", "2")).unwrap();
    assert_eq!((registered.candidate, registered.unchanged, registered.replaced), (true, false, false));
    for _ in 0..3 {
        assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
        assert_eq!(candidate(&fixture).as_deref(), Some("2"));
        let info = fixture.extensions.info(&class("demo.F")).unwrap();
        assert_eq!((info.previous_count, info.trial.is_some(), fixture.artifacts().len()), (0, false, 2));
        assert_eq!(listed_candidate(&fixture).unwrap().state, "judging");
        fixture.restart();
    }
}

#[test]
fn new_candidate_replaces_the_previous_one() {
    let fixture = with_version_1();
    put(&fixture, &component("demo.F", "2")).unwrap();
    let first = fixture.extensions.candidate(&class("demo.F")).unwrap().id();
    let again = put(&fixture, &component("demo.F", "2")).unwrap();
    assert!(again.unchanged && again.candidate);
    assert_eq!(
        fixture.extensions.candidate(&class("demo.F")).unwrap().id(),
        first,
        "the comparison is not restarted"
    );
    assert!(put(&fixture, &component("demo.F", "3")).unwrap().replaced);
    assert_eq!(candidate(&fixture).as_deref(), Some("3"));
    assert_eq!(fixture.artifacts().len(), 2, "the replaced candidate's artifact is deleted");

    let stopped = fixture.extensions.candidate(&class("demo.F")).unwrap();
    stopped.stop("it failed".to_owned());
    assert_eq!(listed_candidate(&fixture).unwrap().state, "stopped: it failed");
    assert!(
        !put(&fixture, &component("demo.F", "3")).unwrap().unchanged,
        "uploading a stopped candidate again restarts it"
    );
    assert_eq!(listed_candidate(&fixture).unwrap().state, "judging");
}

#[test]
fn promotion_is_a_normal_registration() {
    let mut fixture = with_version_1();
    put(&fixture, &component("demo.F", "2")).unwrap();
    let registered = promote(&fixture, false).unwrap();
    assert_eq!((registered.replaced, registered.unchanged), (true, false));
    for _ in 0..2 {
        assert_eq!(
            (fixture.active_version("demo.F").as_deref(), listed_candidate(&fixture)),
            (Some("2"), None)
        );
        let info = fixture.extensions.info(&class("demo.F")).unwrap();
        assert_eq!((info.previous.len(), info.previous[0].version.as_str()), (1, "1"));
        assert_eq!(info.summary.source, "PUT from a test, promoted by a test");
        assert_eq!(info.trial.unwrap().last_good, "1", "the promoted version is on trial");
        assert!(matches!(promote(&fixture, false).unwrap_err(), RegisterError::NoCandidate { .. }));
        fixture.restart();
    }
    let outcome = fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(outcome.version, "1");
}

#[test]
fn rolled_back_candidate_is_promoted_only_by_force() {
    let fixture = with_version_1();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    put(&fixture, &component("demo.F", "2")).unwrap();
    assert!(matches!(promote(&fixture, false).unwrap_err(), RegisterError::RolledBack { .. }));
    assert_eq!(
        (fixture.active_version("demo.F").as_deref(), candidate(&fixture).as_deref()),
        (Some("1"), Some("2"))
    );
    promote(&fixture, true).unwrap();
    assert_eq!((fixture.active_version("demo.F").as_deref(), listed_candidate(&fixture)), (Some("2"), None));
}

#[test]
fn candidate_survives_other_swaps_until_it_is_activated() {
    let mut fixture = with_version_1();
    put(&fixture, &component("demo.F", "3")).unwrap();
    let first = fixture.extensions.candidate(&class("demo.F")).unwrap().id();
    fixture.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(candidate(&fixture).as_deref(), Some("3"));
    let second = fixture.extensions.candidate(&class("demo.F")).unwrap().id();
    assert_ne!(second, first, "the comparison restarts with a new active version");
    fixture.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    fixture.restart();
    assert_eq!(
        (fixture.active_version("demo.F").as_deref(), candidate(&fixture).as_deref()),
        (Some("1"), Some("3"))
    );
    fixture.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert_eq!((fixture.active_version("demo.F").as_deref(), listed_candidate(&fixture)), (Some("3"), None));
    fixture.restart();
    assert_eq!((fixture.active_version("demo.F").as_deref(), listed_candidate(&fixture)), (Some("3"), None));
}

#[test]
fn candidate_is_removed_explicitly_or_with_its_class() {
    let mut fixture = with_version_1();
    put(&fixture, &component("demo.F", "2")).unwrap();
    fixture.extensions.remove_candidate(&class("demo.F")).unwrap();
    for _ in 0..2 {
        assert_eq!(
            (fixture.active_version("demo.F").as_deref(), listed_candidate(&fixture)),
            (Some("1"), None)
        );
        assert_eq!(fixture.artifacts().len(), 1);
        let error = fixture.extensions.remove_candidate(&class("demo.F")).unwrap_err();
        assert!(matches!(error, RemoveError::NoCandidate { .. }), "{error}");
        fixture.restart();
    }
    put(&fixture, &component("demo.F", "2")).unwrap();
    fixture.extensions.remove(&class("demo.F"), false).unwrap();
    assert_eq!(fixture.artifacts(), Vec::<String>::new());
    fixture.restart();
    assert!(fixture.extensions.info(&class("demo.F")).is_none());
}

#[test]
fn candidate_can_have_its_own_configuration() {
    let mut fixture = RegistryFixture::new();
    let one = configurable("demo.F", "1");
    fixture.upload_with("demo.F", &one, json!({ "minutes": 1 })).unwrap();
    put_with(&fixture, &one, json!({ "minutes": 2 })).unwrap();
    assert_eq!(
        listed_candidate(&fixture).unwrap().config,
        Some(json!({ "minutes": 2 })),
        "the same artifact with a new configuration"
    );
    fixture.restart();
    assert_eq!(listed_candidate(&fixture).unwrap().config, Some(json!({ "minutes": 2 })));
    assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 1 }));
    let error = put_with(&fixture, &configurable("demo.F", "2"), json!({ "minutes": -1 })).unwrap_err();
    assert!(matches!(error, RegisterError::ConfigRejected { .. }), "{error}");
    assert!(promote(&fixture, false).unwrap().unchanged, "the artifact is already active");
    for _ in 0..2 {
        assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 2 }));
        assert_eq!(listed_candidate(&fixture), None);
        fixture.restart();
    }
    put_with(&fixture, &configurable("demo.F", "2"), json!({ "minutes": 3 })).unwrap();
    promote(&fixture, false).unwrap();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("2"));
    assert_eq!(fixture.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 3 }));
}

#[test]
fn candidate_without_configuration_follows_the_class() {
    let fixture = RegistryFixture::new();
    fixture.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
    put(&fixture, &configurable("demo.F", "2")).unwrap();
    let before = fixture.extensions.candidate(&class("demo.F")).unwrap();
    let id = before.configured(None).unwrap().id();
    assert_eq!(before.configured(Some(&json!({ "minutes": 1 }))).unwrap().id(), id);
    fixture.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    let after = fixture.extensions.candidate(&class("demo.F")).unwrap();
    assert_ne!((after.id(), after.configured(None).unwrap().id()), (before.id(), id));
    let error = after.configured(Some(&json!({}))).err().unwrap();
    assert!(error.contains("rejects its configuration"), "{error}");
}

#[test]
fn invalid_candidates_are_rejected() {
    let fixture = with_version_1();
    assert_rejected(
        &fixture,
        &component("demo.F", "1"),
        "this artifact is already active with the same configuration",
    );
    assert_rejected(&fixture, &native("demo.F", "2"), "is a native library");
    assert_rejected(&fixture, b"text", "the first bytes are");
    assert_rejected(
        &fixture,
        &component("demo.G", "2"),
        "the artifact declares class demo.G, but was uploaded as demo.F",
    );
    let lister = json!({ "class": "demo.F", "version": "2", "kinds": ["lister"] });
    assert_rejected(&fixture, &artifact("\0asm", &lister), "a lister cannot have a candidate");
    let same_crc = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    assert_rejected(&fixture, &same_crc, "another artifact with the same crc32");
    let trapping = json!({ "class": "demo.F", "version": "2", "configure": "trap" });
    assert_rejected(&fixture, &artifact("\0asm", &trapping), "failed while applying its configuration");
    let error = fixture.extensions.put_candidate(upload("demo.G", &component("demo.G", "1"))).unwrap_err();
    assert!(matches!(error, RegisterError::NoActiveVersion { .. }), "{error}");
    let path = fixture.write("f.wasm", &component("demo.F", "2"));
    let error = fixture.extensions.put_candidate(Source::File(path)).unwrap_err();
    assert!(error.to_string().contains("expected an upload"), "{error}");
}

#[test]
fn corrupt_candidate_is_listed_and_does_not_affect_active_version() {
    let mut fixture = with_version_1();
    put(&fixture, &component("demo.F", "2")).unwrap();
    let sha256 = listed_candidate(&fixture).unwrap().sha256;
    std::fs::write(fixture.options.directory.join("artifacts").join(sha256), b"damaged").unwrap();
    fixture.restart();
    assert_eq!(fixture.active_version("demo.F").as_deref(), Some("1"));
    let state = listed_candidate(&fixture).unwrap().state;
    assert!(state.starts_with("not loaded: the stored artifact") && state.contains("is corrupt"), "{state}");
    assert!(promote(&fixture, false).unwrap_err().to_string().contains("is corrupt"));
    assert!(!put(&fixture, &component("demo.F", "2")).unwrap().unchanged, "uploading it again repairs it");
    assert_eq!(candidate(&fixture).as_deref(), Some("2"));
}

#[test]
fn number_of_candidates_is_limited() {
    let fixture = RegistryFixture::new();
    for n in 0..=MAX_CANDIDATES {
        let name = format!("demo.F{n}");
        fixture.upload(&name, &component(&name, "1")).unwrap();
        let put = fixture.extensions.put_candidate(upload(&name, &component(&name, "2")));
        assert_eq!(put.is_ok(), n < MAX_CANDIDATES, "{n}: {put:?}");
    }
    let again = fixture.extensions.put_candidate(upload("demo.F0", &component("demo.F0", "3")));
    assert!(again.unwrap().replaced, "a replacement does not count towards the limit");
}

#[test]
fn replay_candidate_is_not_stored() {
    let fixture = with_version_1();
    let temporary = fixture.extensions.load_for_replay(upload("demo.F", &component("demo.F", "2"))).unwrap();
    assert_eq!(temporary.version(), "2");
    temporary.configured(None).unwrap();
    assert_eq!((listed_candidate(&fixture), fixture.artifacts().len()), (None, 1));
    let error = fixture.extensions.load_for_replay(upload("demo.F", &native("demo.F", "2"))).err().unwrap();
    assert!(matches!(error, RegisterError::NativeOverSocket), "{error}");
    let other = fixture.extensions.configured(&class("demo.F"), Kind::Lister, None).err();
    assert!(matches!(other, Some(Unavailable::WrongKind { .. })));
}
