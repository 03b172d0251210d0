//! Model test that compares the store with an in-memory map under random appends, rollovers, offloads, object
//! store failures, deletions and restarts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use proptest::prelude::*;
use weir_types::Position;

use super::RolloverCondition;
use super::tests::{A, Fixture};
use crate::entries::Counts;
use crate::ledgers::RolloverPolicy;
use crate::offload::SweepReport;
use crate::remote::ReadPriority;
use crate::remote::testing::{FaultyObjectStore, ObjectStoreFault};

#[derive(Clone, Debug)]
enum Step {
    Append(Vec<usize>),
    Roll(RolloverCondition),
    /// Deletes this many of the oldest ledgers.
    Trim(usize),
    /// Like `Trim`, but interrupted.
    BeginTrim(usize),
    Restart,
    AdvanceClock(u64),
    /// Offloads a ledger while the object store has the given fault.
    Offload(usize, ObjectStoreFault),
    /// Drops a ledger's local copy, cancelling after the given number of cancellation checks.
    DropLocal(usize, usize),
    ReadFirst(ReadPriority),
    /// Deletes objects that are no longer needed.
    Clean,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => proptest::collection::vec(0_usize..30, 1..9).prop_map(Step::Append),
        1 => Just(Step::Roll(RolloverCondition::Now)),
        1 => Just(Step::Roll(RolloverCondition::IfDue)),
        // Most entries of this size go into ledger files.
        4 => proptest::collection::vec(10_000_usize..80_000, 1..4).prop_map(Step::Append),
        2 => (0_usize..4).prop_map(Step::Trim),
        1 => (0_usize..4).prop_map(Step::BeginTrim),
        1 => Just(Step::Restart),
        2 => (0_u64..150).prop_map(Step::AdvanceClock),
        4 => (0_usize..6).prop_map(|ledger| Step::Offload(ledger, ObjectStoreFault::Healthy)),
        1 => ((0_usize..6), proptest::sample::select(ObjectStoreFault::ALL.to_vec()))
            .prop_map(|(ledger, fault)| Step::Offload(ledger, fault)),
        3 => (0_usize..6, prop_oneof![2 => Just(usize::MAX), 1 => 0_usize..10]).prop_map(|(ledger, until)| Step::DropLocal(ledger, until)),
        1 => Just(Step::ReadFirst(ReadPriority::Disk)),
        1 => Just(Step::ReadFirst(ReadPriority::Objects)),
        1 => Just(Step::Clean),
    ];
    proptest::collection::vec(step, 1..40)
}

/// The entries that are acknowledged and not deleted.
type Model = BTreeMap<Position, usize>;

fn compare(fixture: &Fixture, model: &Model) {
    let log = fixture.log();
    let read: Vec<(Position, usize)> =
        fixture.entries(A).into_iter().map(|entry| (entry.position, entry.bytes.len())).collect();
    assert_eq!(read, model.iter().map(|(at, size)| (*at, *size)).collect::<Vec<_>>());
    let bounds = model.keys().next().copied().zip(model.keys().next_back().copied());
    assert_eq!(log.bounds(A).unwrap(), bounds);

    let ledgers = log.ledgers(A).unwrap();
    assert!(ledgers.is_sorted_by(|a, b| a.ledger < b.ledger));
    if let Some((last, others)) = ledgers.split_last() {
        assert_eq!(last.closed_at, None);
        assert!(others.iter().all(|one| one.closed_at.is_some() && one.contents.entries > 0));
    }
    for (at, size) in model.iter().step_by(3) {
        let one = log.read(A, *at, 1, 0).unwrap();
        assert_eq!(one.iter().map(|one| (one.position, one.bytes.len())).collect::<Vec<_>>(), [(*at, *size)]);
        let after = log.count_after(A, Some(*at)).unwrap();
        let bytes = model.range(at..).skip(1).map(|(_, size)| *size as u64).sum::<u64>();
        assert_eq!((after.entries, after.bytes), (model.range(at..).count() as u64 - 1, bytes));
    }
    let mut listed = Counts::default();
    for one in &ledgers {
        let at = |entry| Position { ledger: one.ledger, entry };
        let inside: Vec<_> = model.range(at(0)..=at(u64::MAX)).collect();
        let bytes = inside.iter().map(|(_, size)| **size as u64).sum();
        let entries = inside.len() as u64;
        assert_eq!(one.contents, Counts { entries, messages: 2 * entries, bytes });
        listed = listed.plus(one.contents);
    }
    assert_eq!(listed, log.count_after(A, None).unwrap());
    assert_eq!(listed.entries, model.len() as u64);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
    #[test]
    fn store_matches_the_model(steps in steps(), max_entries in 1_u64..5) {
        let policy = RolloverPolicy {
            max_bytes: 40,
            max_age: Duration::from_millis(200),
            min_age: Duration::from_millis(50),
        };
        let objects = std::sync::Arc::<FaultyObjectStore>::default();
        let mut fixture = Fixture::with_objects(max_entries, policy, &objects);
        let mut model = Model::new();
        for step in steps {
            match step {
                Step::Append(sizes) => {
                    for (at, size) in fixture.append_run(&sizes).into_iter().zip(sizes) {
                        prop_assert!(model.keys().next_back().is_none_or(|last| *last < at));
                        model.insert(at, size);
                    }
                }
                Step::Roll(when) => {
                    fixture.log().roll(A, when).unwrap();
                }
                Step::Trim(_) | Step::BeginTrim(_) => {
                    let (count, finish) = match step {
                        Step::Trim(count) => (count, true),
                        Step::BeginTrim(count) => (count, false),
                        _ => unreachable!(),
                    };
                    let ledgers = fixture.log().ledgers(A).unwrap();
                    let first_retained = ledgers.get(count).or(ledgers.last()).map_or(0, |one| one.ledger);
                    let completed = fixture.log().trim(A, first_retained, &|| finish).unwrap();
                    prop_assert!(completed || !finish);
                    model.retain(|at, _| at.ledger >= first_retained);
                }
                Step::Offload(..) | Step::DropLocal(..) => {
                    let ledgers = fixture.log().ledgers(A).unwrap();
                    let (Step::Offload(which, _) | Step::DropLocal(which, _)) = step else { unreachable!() };
                    let Some(one) = ledgers.get(which) else { continue };
                    let offload = fixture.store().offload();
                    match step {
                        Step::Offload(_, fault) => {
                            objects.set(fault);
                            let done = offload.offload(A, one.ledger, "a", &|_| true);
                            objects.set(ObjectStoreFault::Healthy);
                            let is_eligible = one.closed_at.is_some() && one.offloaded.is_none();
                            prop_assert_eq!(done.is_ok(), is_eligible && fault == ObjectStoreFault::Healthy);
                        }
                        Step::DropLocal(_, until) => {
                            let checks = AtomicUsize::new(0);
                            let done = offload.drop_local(A, one.ledger, &|| checks.fetch_add(1, Ordering::Relaxed) < until);
                            prop_assert_eq!(done.is_ok(), one.offloaded.is_some());
                        }
                        _ => unreachable!(),
                    }
                }
                Step::ReadFirst(first) => fixture.store().offload().set_read_priority(A, first),
                Step::Clean => {
                    // Finish any interrupted trim first, because it owns the objects of its ledgers.
                    fixture.log().trim(A, 0, &|| true).unwrap();
                    fixture.store().offload().delete_pending(&|| true).unwrap();
                    let offloaded = fixture.log().ledgers(A).unwrap();
                    let offloaded = offloaded.iter().filter(|one| one.offloaded.is_some()).count();
                    prop_assert_eq!(objects.names().len(), offloaded, "one object per offloaded ledger");
                    let swept = fixture.store().offload().sweep(&|| true).unwrap();
                    prop_assert_eq!(swept, SweepReport { objects: offloaded as u64, ..SweepReport::default() });
                }
                Step::Restart => fixture.reopen(),
                Step::AdvanceClock(millis) => {
                    fixture.now.fetch_add(millis, Ordering::SeqCst);
                }
            }
            compare(&fixture, &model);
        }
    }
}
