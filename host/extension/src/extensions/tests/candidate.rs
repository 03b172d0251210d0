//! Candidate tests. A candidate does not affect the active version until it is promoted.

use std::sync::Arc;

use serde_json::{Value, json};

use super::super::fixture::{Bench, artifact, class, component, configurable, native, upload, with_crc_of};
use super::super::{
    CandidateInfo, Kind, MAX_CANDIDATES, RegisterError, Registered, RemoveError, Source, Unavailable,
};
use crate::filter::Verdict;
use crate::message::Messages;

/// Returns a registry with version 1 active.
fn with_one() -> Bench {
    let bench = Bench::new();
    bench.upload("demo.F", &component("demo.F", "1")).unwrap();
    bench
}

fn put(bench: &Bench, bytes: &[u8]) -> Result<Registered, RegisterError> {
    bench.extensions.put_candidate(upload("demo.F", bytes))
}

fn put_with(bench: &Bench, bytes: &[u8], with: Value) -> Result<Registered, RegisterError> {
    let mut source = upload("demo.F", bytes);
    if let Source::Upload { config, .. } = &mut source {
        *config = Some(with);
    }
    bench.extensions.put_candidate(source)
}

fn promote(bench: &Bench, force: bool) -> Result<Registered, RegisterError> {
    bench.extensions.promote(&class("demo.F"), "a test", force)
}

fn shown(bench: &Bench) -> Option<CandidateInfo> {
    bench.extensions.info(&class("demo.F")).unwrap().candidate
}

/// Returns the candidate's version, and asserts that the listed and the running version agree.
fn candidate(bench: &Bench) -> Option<String> {
    let shown = shown(bench)?;
    let candidate = bench.extensions.candidate(&class("demo.F")).unwrap();
    assert_eq!((candidate.version(), candidate.sha256()), (&*shown.version, &*shown.sha256));
    let configured = candidate.configured(None).unwrap();
    let mut verdicts = Vec::new();
    let messages = Messages::new(Arc::clone(configured.reads()));
    configured.filter().unwrap().judge(&messages, &(0..100).collect::<Vec<_>>(), &mut verdicts).unwrap();
    let says = verdicts.iter().filter(|verdict| **verdict == Verdict::Reject).count();
    assert_eq!(says.to_string(), shown.version, "the running version is the listed version");
    Some(shown.version)
}

#[track_caller]
fn refused(bench: &Bench, bytes: &[u8], sentence: &str) {
    let before = (shown(bench), bench.artifacts(), bench.in_force("demo.F"));
    let error = put(bench, bytes).unwrap_err().to_string();
    assert!(error.contains(sentence), "{error}");
    assert_eq!((shown(bench), bench.artifacts(), bench.in_force("demo.F")), before);
    let info = bench.extensions.info(&class("demo.F")).unwrap();
    assert_eq!(info.last_error, None, "the active version records no error");
}

#[test]
fn candidate_survives_restart_and_stays_inactive() {
    let mut bench = with_one();
    let registered = put(&bench, &component("demo.F", "2")).unwrap();
    assert_eq!((registered.candidate, registered.unchanged, registered.replaced), (true, false, false));
    for _ in 0..3 {
        assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
        assert_eq!(candidate(&bench).as_deref(), Some("2"));
        let info = bench.extensions.info(&class("demo.F")).unwrap();
        assert_eq!((info.versions_kept, info.trial.is_some(), bench.artifacts().len()), (0, false, 2));
        assert_eq!(shown(&bench).unwrap().state, "judging");
        bench.restart();
    }
}

#[test]
fn new_candidate_replaces_the_previous_one() {
    let bench = with_one();
    put(&bench, &component("demo.F", "2")).unwrap();
    let first = bench.extensions.candidate(&class("demo.F")).unwrap().id();
    let again = put(&bench, &component("demo.F", "2")).unwrap();
    assert!(again.unchanged && again.candidate);
    assert_eq!(
        bench.extensions.candidate(&class("demo.F")).unwrap().id(),
        first,
        "the comparison is not restarted"
    );
    assert!(put(&bench, &component("demo.F", "3")).unwrap().replaced);
    assert_eq!(candidate(&bench).as_deref(), Some("3"));
    assert_eq!(bench.artifacts().len(), 2, "the replaced candidate's artifact is deleted");

    let stopped = bench.extensions.candidate(&class("demo.F")).unwrap();
    stopped.stop("it failed".to_owned());
    assert_eq!(shown(&bench).unwrap().state, "stopped: it failed");
    assert!(
        !put(&bench, &component("demo.F", "3")).unwrap().unchanged,
        "uploading a stopped candidate again restarts it"
    );
    assert_eq!(shown(&bench).unwrap().state, "judging");
}

#[test]
fn promotion_is_a_normal_registration() {
    let mut bench = with_one();
    put(&bench, &component("demo.F", "2")).unwrap();
    let registered = promote(&bench, false).unwrap();
    assert_eq!((registered.replaced, registered.unchanged), (true, false));
    for _ in 0..2 {
        assert_eq!((bench.in_force("demo.F").as_deref(), shown(&bench)), (Some("2"), None));
        let info = bench.extensions.info(&class("demo.F")).unwrap();
        assert_eq!((info.kept.len(), info.kept[0].version.as_str()), (1, "1"));
        assert_eq!(info.source, "PUT from a test, promoted by a test");
        assert_eq!(info.trial.unwrap().last_good, "1", "the promoted version is on trial");
        assert!(matches!(promote(&bench, false).unwrap_err(), RegisterError::NoCandidate { .. }));
        bench.restart();
    }
    let back = bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    assert_eq!(back.version, "1");
}

#[test]
fn rolled_back_candidate_is_promoted_only_by_force() {
    let bench = with_one();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    put(&bench, &component("demo.F", "2")).unwrap();
    assert!(matches!(promote(&bench, false).unwrap_err(), RegisterError::TakenBack { .. }));
    assert_eq!((bench.in_force("demo.F").as_deref(), candidate(&bench).as_deref()), (Some("1"), Some("2")));
    promote(&bench, true).unwrap();
    assert_eq!((bench.in_force("demo.F").as_deref(), shown(&bench)), (Some("2"), None));
}

#[test]
fn candidate_survives_other_swaps_until_it_is_activated() {
    let mut bench = with_one();
    put(&bench, &component("demo.F", "3")).unwrap();
    let first = bench.extensions.candidate(&class("demo.F")).unwrap().id();
    bench.upload("demo.F", &component("demo.F", "2")).unwrap();
    assert_eq!(candidate(&bench).as_deref(), Some("3"));
    let second = bench.extensions.candidate(&class("demo.F")).unwrap().id();
    assert_ne!(second, first, "the comparison restarts with a new active version");
    bench.extensions.rollback(&class("demo.F"), "a test", false).unwrap();
    bench.restart();
    assert_eq!((bench.in_force("demo.F").as_deref(), candidate(&bench).as_deref()), (Some("1"), Some("3")));
    bench.upload("demo.F", &component("demo.F", "3")).unwrap();
    assert_eq!((bench.in_force("demo.F").as_deref(), shown(&bench)), (Some("3"), None));
    bench.restart();
    assert_eq!((bench.in_force("demo.F").as_deref(), shown(&bench)), (Some("3"), None));
}

#[test]
fn candidate_is_removed_explicitly_or_with_its_class() {
    let mut bench = with_one();
    put(&bench, &component("demo.F", "2")).unwrap();
    bench.extensions.remove_candidate(&class("demo.F")).unwrap();
    for _ in 0..2 {
        assert_eq!((bench.in_force("demo.F").as_deref(), shown(&bench)), (Some("1"), None));
        assert_eq!(bench.artifacts().len(), 1);
        let error = bench.extensions.remove_candidate(&class("demo.F")).unwrap_err();
        assert!(matches!(error, RemoveError::NoCandidate { .. }), "{error}");
        bench.restart();
    }
    put(&bench, &component("demo.F", "2")).unwrap();
    bench.extensions.remove(&class("demo.F"), false).unwrap();
    assert_eq!(bench.artifacts(), Vec::<String>::new());
    bench.restart();
    assert!(bench.extensions.info(&class("demo.F")).is_none());
}

#[test]
fn candidate_can_have_its_own_configuration() {
    let mut bench = Bench::new();
    let one = configurable("demo.F", "1");
    bench.upload_with("demo.F", &one, json!({ "minutes": 1 })).unwrap();
    put_with(&bench, &one, json!({ "minutes": 2 })).unwrap();
    assert_eq!(
        shown(&bench).unwrap().config,
        Some(json!({ "minutes": 2 })),
        "the same artifact with a new configuration"
    );
    bench.restart();
    assert_eq!(shown(&bench).unwrap().config, Some(json!({ "minutes": 2 })));
    assert_eq!(bench.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 1 }));
    let error = put_with(&bench, &configurable("demo.F", "2"), json!({ "minutes": -1 })).unwrap_err();
    assert!(matches!(error, RegisterError::ConfigRefused { .. }), "{error}");
    assert!(promote(&bench, false).unwrap().unchanged, "the artifact is already active");
    for _ in 0..2 {
        assert_eq!(bench.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 2 }));
        assert_eq!(shown(&bench), None);
        bench.restart();
    }
    put_with(&bench, &configurable("demo.F", "2"), json!({ "minutes": 3 })).unwrap();
    promote(&bench, false).unwrap();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("2"));
    assert_eq!(bench.extensions.config(&class("demo.F")).unwrap().config, json!({ "minutes": 3 }));
}

#[test]
fn candidate_without_configuration_follows_the_class() {
    let bench = Bench::new();
    bench.upload_with("demo.F", &configurable("demo.F", "1"), json!({ "minutes": 1 })).unwrap();
    put(&bench, &configurable("demo.F", "2")).unwrap();
    let before = bench.extensions.candidate(&class("demo.F")).unwrap();
    let id = before.configured(None).unwrap().id();
    assert_eq!(before.configured(Some(&json!({ "minutes": 1 }))).unwrap().id(), id);
    bench.extensions.set_config(&class("demo.F"), json!({ "minutes": 2 })).unwrap();
    let after = bench.extensions.candidate(&class("demo.F")).unwrap();
    assert_ne!((after.id(), after.configured(None).unwrap().id()), (before.id(), id));
    let refused = after.configured(Some(&json!({}))).err().unwrap();
    assert!(refused.contains("rejects its configuration"), "{refused}");
}

#[test]
fn invalid_candidates_are_rejected() {
    let bench = with_one();
    refused(&bench, &component("demo.F", "1"), "this artifact is already active with the same configuration");
    refused(&bench, &native("demo.F", "2"), "is a native library");
    refused(&bench, b"text", "the first bytes are");
    refused(
        &bench,
        &component("demo.G", "2"),
        "the artifact declares class demo.G, but was uploaded as demo.F",
    );
    let lister = json!({ "class": "demo.F", "version": "2", "kinds": ["lister"] });
    refused(&bench, &artifact("\0asm", &lister), "in use as a filter, but the artifact is a lister");
    let same_crc = with_crc_of(&component("demo.F", "2"), &component("demo.F", "1"));
    refused(&bench, &same_crc, "another artifact with the same crc32");
    let broken = json!({ "class": "demo.F", "version": "2", "configure": "trap" });
    refused(&bench, &artifact("\0asm", &broken), "failed while applying its configuration");
    let error = bench.extensions.put_candidate(upload("demo.G", &component("demo.G", "1"))).unwrap_err();
    assert!(matches!(error, RegisterError::NothingInForce { .. }), "{error}");
    let path = bench.write("f.wasm", &component("demo.F", "2"));
    let error = bench.extensions.put_candidate(Source::File(path)).unwrap_err();
    assert!(error.to_string().contains("a candidate must be uploaded"), "{error}");
}

#[test]
fn corrupt_candidate_is_listed_and_does_not_affect_active_version() {
    let mut bench = with_one();
    put(&bench, &component("demo.F", "2")).unwrap();
    let sha256 = shown(&bench).unwrap().sha256;
    std::fs::write(bench.options.folder.join("artifacts").join(sha256), b"damaged").unwrap();
    bench.restart();
    assert_eq!(bench.in_force("demo.F").as_deref(), Some("1"));
    let state = shown(&bench).unwrap().state;
    assert!(state.starts_with("not loaded: the stored artifact") && state.contains("is corrupt"), "{state}");
    assert!(promote(&bench, false).unwrap_err().to_string().contains("is corrupt"));
    assert!(!put(&bench, &component("demo.F", "2")).unwrap().unchanged, "uploading it again repairs it");
    assert_eq!(candidate(&bench).as_deref(), Some("2"));
}

#[test]
fn number_of_candidates_is_limited() {
    let bench = Bench::new();
    for n in 0..=MAX_CANDIDATES {
        let name = format!("demo.F{n}");
        bench.upload(&name, &component(&name, "1")).unwrap();
        let put = bench.extensions.put_candidate(upload(&name, &component(&name, "2")));
        assert_eq!(put.is_ok(), n < MAX_CANDIDATES, "{n}: {put:?}");
    }
    let again = bench.extensions.put_candidate(upload("demo.F0", &component("demo.F0", "3")));
    assert!(again.unwrap().replaced, "a replacement does not count towards the limit");
}

#[test]
fn replay_candidate_is_not_stored() {
    let bench = with_one();
    let rehearsed = bench.extensions.rehearsed(upload("demo.F", &component("demo.F", "2"))).unwrap();
    assert_eq!(rehearsed.version(), "2");
    rehearsed.configured(None).unwrap();
    assert_eq!((shown(&bench), bench.artifacts().len()), (None, 1));
    let error = bench.extensions.rehearsed(upload("demo.F", &native("demo.F", "2"))).err().unwrap();
    assert!(matches!(error, RegisterError::NativeOverSocket), "{error}");
    let other = bench.extensions.configured(&class("demo.F"), Kind::Lister, None).err();
    assert!(matches!(other, Some(Unavailable::WrongKind { .. })));
}
