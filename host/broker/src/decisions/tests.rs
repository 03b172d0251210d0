use std::time::Duration;

use weir_extension::{Broke, BrokeKind, ClassName};
use weir_filter::Identity;

use super::*;

pub(super) fn filters(classes: &[&str]) -> Arc<[FilterVersion]> {
    let of = |class: &&str| FilterVersion {
        class: ClassName::new(class).unwrap(),
        identity: Some(Arc::new(Identity { version: "1".to_owned(), sha256: String::new() })),
    };
    classes.iter().map(of).collect()
}

fn at(ledger: u64, entry: u64) -> Position {
    Position { ledger, entry }
}

fn broke() -> Arc<Failure> {
    let FilterVersion { class, identity } = filters(&["a.B"])[0].clone();
    let broke = Broke { kind: BrokeKind::Error, reason: "test failure".to_owned() };
    Arc::new(Failure::Broke { class, identity: identity.unwrap(), broke })
}

#[test]
fn record_returns_the_decision_for_each_message() {
    let chain = filters(&["a.A", "a.B"]);
    let mut page = Page::new(&chain);
    let all = [
        (at(7, 1), Indexes::All, vec![Outcome::Reject]),
        (at(7, 2), Indexes::All, vec![Outcome::Accept]),
        (at(7, 3), Indexes::All, vec![Outcome::Accept, Outcome::Withhold(broke()), Outcome::Reject]),
        (at(7, 5), Indexes::These([1, 4].into()), vec![Outcome::Reschedule(Duration::ZERO), Outcome::Accept]),
        (at(8, 0), Indexes::All, vec![Outcome::Deliver(broke())]),
    ];
    for (position, shape, outcomes) in &all {
        page.entry(*position, shape, u32::try_from(outcomes.len()).unwrap());
        outcomes.iter().for_each(|outcome| page.outcome(outcome, 1));
    }
    assert_eq!(page.runs.len(), 4, "{page:?}");
    for (position, shape, outcomes) in &all {
        for (nth, outcome) in (0..).zip(outcomes) {
            let index = shape.original(nth).unwrap();
            let found = page.find(MessagePlace { position: *position, index }).unwrap();
            let (kind, reason) = OutcomeKind::of(outcome);
            assert_eq!(found.outcome, kind, "{position:?} {index}");
            assert_eq!(found.reason, reason.map(ToString::to_string));
            assert_eq!(found.by, (*outcome != Outcome::Accept).then_some(1));
            let said: Vec<&str> = found.said().map(|(_, said)| said).collect();
            let last = match outcome {
                Outcome::Accept => "accepted",
                Outcome::Reject => "rejected",
                Outcome::Reschedule(_) => "rescheduled",
                Outcome::Deliver(_) | Outcome::Withhold(_) | Outcome::Discard(_) => "failed",
            };
            assert_eq!(said, ["accepted", last]);
        }
    }
    let sealed = Page::unreadable(
        &chain,
        at(8, 1),
        &Indexes::All,
        300,
        OutcomeKind::Withheld,
        "the entry is encrypted".into(),
    );
    for index in [0, 299] {
        let found = sealed.find(MessagePlace { position: at(8, 1), index }).unwrap();
        assert_eq!((found.outcome, found.by), (OutcomeKind::Withheld, None));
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
        let place = MessagePlace { position, index };
        assert_eq!((page.find(place), sealed.find(place)), (None, None), "{place:?}");
    }
}

/// Returns a record of 100 unbatched messages. The first is rejected if `rejects` is true.
fn page(chain: &Arc<[FilterVersion]>, first: u64, rejects: bool) -> Page {
    let mut page = Page::new(chain);
    for entry in first..first + 100 {
        page.entry(at(1, entry), &Indexes::All, 1);
        page.outcome(if rejects && entry == first { &Outcome::Reject } else { &Outcome::Accept }, 0);
    }
    page
}

#[test]
fn logs_are_bounded_and_evict_accepted_batches_first() {
    let chain = filters(&["a.A"]);
    let all = Decisions::new(100_000);
    let (quiet, busy) = (all.book(), all.book());
    all.keep(&quiet, [page(&chain, 0, true)]);
    for nth in 0..10_000_u64 {
        all.keep(&busy, [page(&chain, nth * 100, nth % 10 == 0)]);
        assert!(all.total.load(Ordering::Relaxed) <= 100_000);
    }
    let found = |book: &Book, entry| book.find(MessagePlace { position: at(1, entry), index: 0 }, 10);
    assert_eq!(found(&quiet, 0)[0].outcome, OutcomeKind::Rejected, "a small log is not evicted");
    assert_eq!(found(&busy, 999_000)[0].outcome, OutcomeKind::Rejected);
    assert_eq!(found(&busy, 0), []);
    let pages = busy.pages.lock();
    assert!(pages.others.len() > 100, "{} rejections are retained", pages.others.len());
    drop(pages);
    drop((quiet, busy));
    assert_eq!(all.total.load(Ordering::Relaxed), 0);
}

#[test]
fn cap_leaves_small_logs_intact() {
    assert_eq!(level(vec![10, 100, 1000], 2000), usize::MAX);
    assert_eq!(level(vec![1000, 10, 100], 310), 200);
    assert_eq!(level(vec![50, 50], 60), 30);
    assert_eq!(level(vec![], 60), usize::MAX);
}
