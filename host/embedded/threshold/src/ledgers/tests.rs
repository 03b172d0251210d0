use proptest::prelude::*;

use super::*;

/// Returns ledgers 0, 1, 2, … with the given sizes.
fn sized(sizes: &[u64]) -> Vec<LedgerSize> {
    (0..).zip(sizes).map(|(ledger, &bytes)| LedgerSize { ledger, bytes }).collect()
}

#[track_caller]
fn check(sizes: &[u64], threshold: u64, first_retained: Option<u64>) {
    assert_eq!(
        offload_boundary(&sized(sizes), threshold).map(|before| before.ledger),
        first_retained,
        "{threshold}"
    );
}

const THREE: [u64; 3] = [1000, 2000, 3000];

#[test]
fn matches_pulsar_test_vectors() {
    check(&THREE, i64::MAX as u64, None);
    check(&THREE, 0, Some(2));
    check(&THREE, 1000, Some(2));
    check(&THREE, 5000, Some(1));
    // From Pulsar's command-line test, where the size of the last ledger is passed separately.
    assert_eq!(plan(sized(&THREE), 0, 1024), Plan::Trigger(Before { ledger: 2 }));
}

#[test]
fn sum_must_exceed_the_threshold() {
    for (threshold, first_retained) in
        [(2999, Some(2)), (3000, Some(2)), (4999, Some(2)), (5999, Some(1)), (6000, None), (u64::MAX, None)]
    {
        check(&THREE, threshold, first_retained);
    }
}

#[test]
fn newest_ledger_is_never_offloaded() {
    check(&[7], 0, Some(0));
    check(&[7], 7, None);
    check(&[1, 1_000_000], 10, Some(1));
    // The open ledger is still empty, so the closed one is offloaded.
    check(&[5, 0], 4, Some(1));
    check(&[0], 0, None);
    check(&[0, 0, 0], 0, None);
    check(&[], 0, None);
}

#[test]
fn size_sum_saturates_at_64_bits() {
    check(&[u64::MAX, u64::MAX, 1], u64::MAX - 1, Some(2));
    check(&[u64::MAX, u64::MAX], u64::MAX, None);
}

#[test]
fn plan_distinguishes_no_data_from_nothing_to_offload() {
    let topic = "persistent://public/default/t";
    for (plan, line) in [
        (plan(Vec::new(), 0, 0), "Topic doesn't have any data".to_owned()),
        (plan(sized(&[0]), 0, 0), "Nothing to offload".to_owned()),
        (plan(sized(&[0]), 900, 1000), "Nothing to offload".to_owned()),
        (
            plan(sized(&[5000, 900, 0]), 200, 1100),
            format!("Offload triggered for {topic} for messages before 1:0:-1"),
        ),
    ] {
        assert_eq!(plan.tell(topic), line);
    }
}

fn closed(ledger: u64, bytes: u64) -> LedgerState {
    LedgerState { ledger, bytes, closed_at: Some(ledger * 1000), offloaded: false }
}

#[test]
fn single_open_ledger_is_not_offloaded_at_threshold_zero() {
    let open = LedgerState { closed_at: None, ..closed(4, 500) };
    let position = offload_boundary(&[LedgerSize { ledger: 4, bytes: 500 }], 0).unwrap();
    assert_eq!(candidates(&[open], position.ledger), []);
}

#[test]
fn candidates_are_closed_non_empty_ledgers_before_the_boundary() {
    let ledgers = [
        closed(1, 10),
        LedgerState { offloaded: true, ..closed(2, 10) },
        closed(3, 0),
        closed(4, 10),
        LedgerState { closed_at: None, ..closed(7, 10) },
    ];
    assert_eq!(candidates(&ledgers, 7), [1, 4]);
    assert_eq!(candidates(&ledgers, u64::MAX), [1, 4], "the open ledger is never a candidate");
    assert_eq!(candidates(&ledgers, 4), [1]);
    assert_eq!(candidates(&ledgers, 5), [1, 4], "the boundary need not be an existing ledger");
    assert_eq!(candidates(&ledgers, 0), []);
}

#[test]
fn size_threshold_handles_disabled_zero_and_positive_values() {
    let ledgers =
        [closed(1, 100), closed(2, 100), closed(3, 100), LedgerState { closed_at: None, ..closed(4, 70) }];
    let check = |bytes, expected: &[u64]| {
        assert_eq!(due(&ledgers, OffloadThresholds { bytes, seconds: None }, 1 << 40), expected, "{bytes:?}");
    };
    check(None, &[]);
    check(Some(0), &[1, 2, 3]);
    check(Some(100), &[1, 2]);
    check(Some(199), &[1, 2]);
    check(Some(200), &[1]);
    check(Some(299), &[1]);
    check(Some(300), &[]);
}

#[test]
fn age_is_measured_from_the_close_time() {
    let ledgers = [closed(1, 100), closed(2, 100), LedgerState { closed_at: None, ..closed(3, 100) }];
    let check = |seconds, now, expected: &[u64]| {
        assert_eq!(
            due(&ledgers, OffloadThresholds { bytes: None, seconds: Some(seconds) }, now),
            expected,
            "{seconds} at {now}"
        );
    };
    check(10, 10_999, &[]);
    check(10, 11_000, &[1]);
    check(10, 12_000, &[1, 2]);
    check(0, 2000, &[1, 2]);
    check(i64::MAX as u64, u64::MAX, &[]);
    // If the clock goes backwards, no ledger is due.
    check(1, 0, &[]);
}

#[test]
fn offloaded_ledgers_count_towards_the_size_but_are_not_due() {
    let ledgers = [closed(1, 100), LedgerState { offloaded: true, ..closed(2, 100) }, closed(3, 100)];
    assert_eq!(due(&ledgers, OffloadThresholds { bytes: Some(150), seconds: None }, 0), [1]);
    assert_eq!(due(&ledgers, OffloadThresholds { bytes: Some(0), seconds: Some(0) }, 10_000), [1, 3]);
}

proptest! {
    /// No more is offloaded than necessary, and the remainder fits unless it is a single oversized newest
    /// ledger.
    #[test]
    fn boundary_retains_as_many_ledgers_as_fit(
        sizes in proptest::collection::vec(0_u64..100, 0..12),
        threshold in 0_u64..600,
    ) {
        let total: u64 = sizes.iter().sum();
        match offload_boundary(&sized(&sizes), threshold) {
            None => prop_assert!(total <= threshold),
            Some(Before { ledger }) => {
                let first = usize::try_from(ledger).unwrap();
                let retained_bytes: u64 = sizes[first..].iter().sum();
                prop_assert!(retained_bytes <= threshold || first == sizes.len() - 1);
                prop_assert!(total > threshold);
                if retained_bytes <= threshold {
                    prop_assert!(retained_bytes + sizes[first - 1] > threshold, "one more would have fitted");
                }
            }
        }
    }

    #[test]
    fn larger_threshold_never_offloads_more(
        sizes in proptest::collection::vec(0_u64..100, 1..12),
        (small, large) in (0_u64..600, 0_u64..600).prop_map(|(a, b)| (a.min(b), a.max(b))),
    ) {
        let first = |threshold| offload_boundary(&sized(&sizes), threshold).map_or(0, |before| before.ledger);
        prop_assert!(first(large) <= first(small));
    }
}
