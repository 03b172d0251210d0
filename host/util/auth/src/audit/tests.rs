use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use weir_bucket::Bucket;
use weir_model::recording::{Evidence, Recorder as _};
use weir_model::{AuditRecord, timestamp};

use super::history::folder;
use super::months::Stamped;
use super::pending;
use crate::{Announcer, AuditLog, Outcome, Revisions};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns an instance for which every commit has this outcome.
fn instance(store: &Path, outcome: Outcome) -> AuditLog {
    let log = AuditLog::new(Bucket::directory(store.to_owned()), store.to_owned());
    log.0.resolver.get_or_init(|| Box::new(move |_, _| Ok(outcome)));
    log
}

fn revision(step: u64) -> Value {
    let binding = |step: u64| json!({ "topic": "t", "filters": [format!("demo.V{step}")] });
    json!({ "source": step.to_string(), "before": binding(step - 1), "after": binding(step) })
}

/// Announces a commit that changes the binding `key`.
fn announce(log: &AuditLog, number: u64, records: usize) -> Announcer {
    let record = |i| AuditRecord { target: format!("{number}-{i}"), ..AuditRecord::default() };
    let revisions = BTreeMap::from([("key".to_owned(), revision(number).to_string())]);
    let announcer = Announcer::new(log, (0..records).map(record).collect()).with_revisions(revisions);
    announcer.announce(Evidence::Commit { number, nonce: 7 }).unwrap();
    announcer
}

fn records(log: &AuditLog) -> Vec<AuditRecord> {
    log.list(SystemTime::now() - DAY, 10_000, |_| true).unwrap()
}

/// Returns the numbers of a history, each of which must be that of its step.
fn numbers(log: &AuditLog, wanted: Revisions) -> Vec<u64> {
    let history = log.history("key", wanted).unwrap();
    assert!(history.iter().all(|it| it.source == it.number.to_string()), "{history:?}");
    history.iter().map(|it| it.number).collect()
}

/// Returns the number of objects that stay pending.
fn file_all(log: &AuditLog) -> usize {
    log.file_due(SystemTime::now() + DAY).unwrap();
    log.settle().unwrap();
    log.0.bucket.list("pending-records").unwrap().len()
}

#[test]
fn another_instance_settles_what_was_only_announced() {
    for (outcome, audited, revisions, left) in [
        (Outcome::Committed, 2, 1, 0),
        (Outcome::Abandoned, 0, 0, 0),
        (Outcome::Undecided, 0, 0, 1),
        (Outcome::Forgotten, 2, 0, 0),
    ] {
        let store = tempfile::tempdir().unwrap();
        announce(&instance(store.path(), outcome), 1, 2);
        let other = instance(store.path(), outcome);
        for _before_and_after_filing in 0..2 {
            let records = records(&other);
            assert_eq!((records.len(), numbers(&other, Revisions::After(0)).len()), (audited, revisions));
            assert!(records.iter().all(|it| it.detail.is_some() == (outcome == Outcome::Forgotten)));
            assert_eq!(file_all(&other), left, "{outcome:?}");
        }
    }
}

#[test]
fn confirmed_commits_keep_their_order_while_several_instances_file_them() {
    let store = tempfile::tempdir().unwrap();
    let open = || instance(store.path(), Outcome::Forgotten);
    for (number, size) in [(1, 2001), (2, 1), (3, 20), (4, 20)] {
        announce(&open(), number, size).finish(true);
    }
    let before = records(&open());
    assert_eq!((before.len(), before[2001].target.as_str()), (2042, "2-0"));
    std::thread::scope(|scope| {
        (0..4).for_each(|_| drop(scope.spawn(|| file_all(&instance(store.path(), Outcome::Undecided)))));
    });
    assert_eq!(file_all(&open()), 0);
    assert_eq!(records(&open()), before);
    assert_eq!(numbers(&open(), Revisions::After(0)), [1, 2, 3, 4]);
}

#[test]
fn pending_changes_precede_what_an_older_release_has_written_since() {
    let store = tempfile::tempdir().unwrap();
    let log = instance(store.path(), Outcome::Committed);
    let write_as_released = |number: u64, step, time| {
        let mut entry = revision(step);
        (entry["number"], entry["time"]) = (json!(number), json!(timestamp(time)));
        log.0
            .bucket
            .put(&format!("{}/{number:010}.json", folder("key")), entry.to_string().as_bytes())
            .unwrap();
    };
    write_as_released(1, 1, SystemTime::now() - DAY);
    announce(&log, 2, 1);
    announce(&log, 3, 1);
    write_as_released(2, 4, SystemTime::now() + Duration::from_secs(2));
    assert_eq!(numbers(&log, Revisions::Last(1)), [4]);
    announce(&log, 5, 1).finish(true);
    announce(&log, 6, 1).finish(true);
    assert_eq!(file_all(&log), 0);
    for after in 0..=6 {
        assert_eq!(numbers(&log, Revisions::After(after)), Vec::from_iter(after + 1..=6));
    }
}

#[test]
fn local_change_of_the_last_release_is_settled_by_the_state_of_its_instance_at_startup() {
    for (name, found, audited, left) in [("a", "new", 1, 0), ("a", "old", 0, 0), ("b", "new", 0, 1)] {
        let store = tempfile::tempdir().unwrap();
        let start = |name: &str, state: &str| {
            let log = instance(store.path(), Outcome::Undecided);
            log.resume(name.to_owned(), HashMap::from([("class".to_owned(), state.to_owned())]));
            log
        };
        let first = start("a", "old");
        let evidence = json!({ "local": { "instance": "a", "subject": "class", "state": "new" } });
        let stored = pending::Stored {
            evidence: serde_json::from_value(evidence).unwrap(),
            audit: Stamped::now(vec![AuditRecord::default()]).unwrap(),
            revisions: BTreeMap::new(),
        };
        first.write_pending(stored).unwrap();
        assert_eq!(records(&first), []);
        let second = start(name, found);
        assert_eq!((records(&second).len(), file_all(&second)), (audited, left), "{name} {found}");
    }
}

#[test]
fn attempt_that_loses_a_race_has_no_record() {
    let store = tempfile::tempdir().unwrap();
    let log = instance(store.path(), Outcome::Abandoned);
    announce(&log, 1, 1).finish(false);
    assert_eq!(records(&log), []);
}

#[test]
fn local_changes_are_recorded_once_after_an_outage_and_a_crash() {
    let disk = tempfile::tempdir().unwrap();
    let open = || AuditLog::new(Bucket::directory(disk.path().join("store")), disk.path().to_owned());
    let record = |target: &str| AuditRecord { target: target.to_owned(), ..AuditRecord::default() };
    let (log, new) = (open(), || Some("new".to_owned()));
    let announce = |target: &str, evidence| {
        let announcer = Announcer::new(&log, vec![record(target)]);
        announcer.announce(evidence).unwrap();
        announcer
    };
    let attempt =
        |key: &str, fingerprint| announce(key, Evidence::Class { key: key.to_owned(), fingerprint });
    attempt("confirmed", new()).finish(true);
    attempt("withdrawn", None).finish(false);
    for (target, state) in
        [("stored", new()), ("not-stored", new()), ("removed", None), ("not-removed", None)]
    {
        drop(attempt(target, state));
    }
    drop(announce("reload", Evidence::Certain));
    drop(announce("grant", Evidence::None));

    let (log, states) = (open(), [("stored", "new"), ("not-stored", "old"), ("not-removed", "old")]);
    log.settle_spool(&states.map(|(key, state)| (key.to_owned(), state.to_owned())).into()).unwrap();
    log.0.bucket.create_directory().unwrap();
    file_all(&log);
    file_all(&open());
    let targets = Vec::from_iter(records(&log).into_iter().map(|it| it.target));
    assert_eq!(targets, ["confirmed", "stored", "removed", "reload", "grant"]);
    assert_eq!(records(&log)[4].detail.as_deref(), Some(pending::UNKNOWN_NOTE));
    assert_eq!(log.0.spool.list("unfiled-records").unwrap().len(), 0);
}

#[test]
fn fuzz_pending_objects() {
    let store = tempfile::tempdir().unwrap();
    announce(&instance(store.path(), Outcome::Undecided), 1, 2);
    let file =
        std::fs::read_dir(store.path().join("pending-records")).unwrap().next().unwrap().unwrap().path();
    std::fs::write(file.with_extension("committed"), "").unwrap();
    weir_fuzz::fuzz(&[std::fs::read(&file).unwrap()], |bytes, _| {
        std::fs::write(&file, bytes).unwrap();
        let listed = records(&instance(store.path(), Outcome::Undecided));
        assert!(listed.is_empty() || serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok());
    });
}
