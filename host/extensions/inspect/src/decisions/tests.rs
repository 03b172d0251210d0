use std::time::Duration;

use weir_registry::VersionIdentity;
use weir_types::{CallFailure, CallFailureKind, ClassName};

use super::*;

pub(super) fn filters(classes: &[&str]) -> Arc<[FilterVersion]> {
    let of = |class: &&str| FilterVersion {
        class: ClassName::new(class).unwrap(),
        setting: None,
        identity: Some(Arc::new(VersionIdentity {
            version: "1".to_owned(),
            sha256: String::new(),
            tables: Vec::new(),
        })),
    };
    classes.iter().map(of).collect()
}

fn at(ledger: u64, entry: u64) -> Position {
    Position { ledger, entry }
}

fn failure() -> Arc<Failure> {
    let FilterVersion { class, identity, .. } = filters(&["a.B"])[0].clone();
    let failure = CallFailure::new(CallFailureKind::Error, "test failure");
    Arc::new(Failure::Failed { class, identity: identity.unwrap(), cause: failure })
}

#[test]
fn record_returns_the_decision_for_each_message() {
    let chain = filters(&["a.A", "a.B"]);
    let mut record = BatchRecord::new(&chain);
    let all = [
        (at(7, 1), Indexes::All, vec![Outcome::Reject]),
        (at(7, 2), Indexes::All, vec![Outcome::Accept]),
        (at(7, 3), Indexes::All, vec![Outcome::Accept, Outcome::Withhold(failure()), Outcome::Reject]),
        (at(7, 5), Indexes::Only([1, 4].into()), vec![Outcome::Reschedule(Duration::ZERO), Outcome::Accept]),
        (at(8, 0), Indexes::All, vec![Outcome::Deliver(failure())]),
    ];
    for (position, selected, outcomes) in &all {
        record.push_entry(*position, selected, u32::try_from(outcomes.len()).unwrap());
        outcomes.iter().for_each(|outcome| record.outcome(outcome, 1));
    }
    assert_eq!(record.runs.len(), 4, "{record:?}");
    for (position, selected, outcomes) in &all {
        for (i, outcome) in (0..).zip(outcomes) {
            let index = selected.stored_index(i).unwrap();
            let found = record.find(MessagePosition { position: *position, index }).unwrap();
            let (kind, reason) = OutcomeKind::of(outcome);
            assert_eq!(found.outcome, kind, "{position:?} {index}");
            assert_eq!(found.reason, reason.map(|failure| reason_of(failure)));
            assert_eq!(found.decided_by, (*outcome != Outcome::Accept).then_some(1));
            let verdicts: Vec<&str> = found.verdicts().map(|(_, verdicts)| verdicts).collect();
            let last = match outcome {
                Outcome::Accept => "accepted",
                Outcome::Reject => "rejected",
                Outcome::Reschedule(_) => "rescheduled",
                Outcome::Deliver(_) | Outcome::Withhold(_) | Outcome::Discard(_) => "failed",
            };
            assert_eq!(verdicts, ["accepted", last]);
        }
    }
    let encrypted = BatchRecord::unreadable(
        &chain,
        at(8, 1),
        &Indexes::All,
        300,
        OutcomeKind::Withheld,
        "the entry is encrypted".into(),
    );
    for index in [0, 299] {
        let found = encrypted.find(MessagePosition { position: at(8, 1), index }).unwrap();
        assert_eq!((found.outcome, found.decided_by), (OutcomeKind::Withheld, None));
        assert_eq!(found.reason.as_deref(), Some("the entry is encrypted"));
    }
    for (position, index) in [
        (at(7, 0), 0),
        (at(7, 1), 1),
        (at(7, 3), 3),
        (at(7, 4), 0),
        (at(7, 5), 0),
        (at(8, 1), 300),
        (at(9, 1), 0),
    ] {
        let location = MessagePosition { position, index };
        assert_eq!((record.find(location), encrypted.find(location)), (None, None), "{location:?}");
    }
}

/// Returns a record of 100 unbatched messages. The first is rejected if `rejects` is true.
fn record(chain: &Arc<[FilterVersion]>, first: u64, rejects: bool) -> BatchRecord {
    let mut record = BatchRecord::new(chain);
    for entry in first..first + 100 {
        record.push_entry(at(1, entry), &Indexes::All, 1);
        record.outcome(if rejects && entry == first { &Outcome::Reject } else { &Outcome::Accept }, 0);
    }
    record
}

#[test]
fn logs_are_bounded_and_evict_accepted_batches_first() {
    let chain = filters(&["a.A"]);
    let all = DecisionLogs::new(100_000);
    let (quiet, busy) = (all.log(), all.log());
    all.append(&quiet, [record(&chain, 0, true)]);
    for i in 0..10_000_u64 {
        all.append(&busy, [record(&chain, i * 100, i % 10 == 0)]);
        assert!(all.total.load(Ordering::Relaxed) <= 100_000);
    }
    let found = |log: &DecisionLog, entry| log.find(MessagePosition { position: at(1, entry), index: 0 }, 10);
    assert_eq!(found(&quiet, 0)[0].outcome, OutcomeKind::Rejected, "a small log is not evicted");
    assert_eq!(found(&busy, 999_000)[0].outcome, OutcomeKind::Rejected);
    assert_eq!(found(&busy, 0), []);
    let records = busy.records.lock();
    assert!(records.others.len() > 100, "{} rejections are retained", records.others.len());
    drop(records);
    drop((quiet, busy));
    assert_eq!(all.total.load(Ordering::Relaxed), 0);
}

#[test]
fn cap_leaves_small_logs_intact() {
    assert_eq!(per_log_cap(vec![10, 100, 1000], 2000), usize::MAX);
    assert_eq!(per_log_cap(vec![1000, 10, 100], 310), 200);
    assert_eq!(per_log_cap(vec![50, 50], 60), 30);
    assert_eq!(per_log_cap(vec![], 60), usize::MAX);
}
