use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;
use weir_types::{MessagePosition, Position, TopicName};

use super::*;
use crate::Spans;

const ALWAYS: Since = Since::Generation(0);

fn topic() -> TopicName {
    TopicName::new("persistent://public/default/orders").unwrap()
}

fn at(entry: u64) -> Position {
    Position { ledger: 1, entry }
}

fn batch<'a>(entry: u64, shown: Option<&[u32]>) -> ShownEntry<'a> {
    ShownEntry {
        position: at(entry),
        messages: 4,
        shown: shown.map(Arc::from),
        offered: None,
        is_view: false,
        recovery: None,
    }
}

/// Lists the messages among the first four entries.
fn listed(set: &MessageSet) -> Vec<(u64, u32)> {
    let all = (0..4).flat_map(|entry| (0..4).map(move |index| (entry, index)));
    all.filter(|&(entry, index)| set.contains(MessagePosition { position: at(entry), index })).collect()
}

#[test]
fn only_shown_messages_are_remembered() {
    type Case = (&'static str, fn(&ConsumerAcks), &'static [(u64, u32)], usize);
    let cases: [Case; 7] = [
        (
            "cumulative, after the client has discarded an entry that was then rejected",
            |consumer| {
                (0..2).for_each(|entry| consumer.show(batch(entry, Some(&[0]))));
                consumer.note_redelivery();
                consumer.show(batch(1, Some(&[0])));
                consumer.acknowledge_before(at(2));
            },
            &[(1, 0)],
            0,
        ),
        (
            "a whole filtered batch",
            |consumer| {
                consumer.show(batch(0, Some(&[1, 3])));
                consumer.acknowledge_entries([at(0), at(1)]);
            },
            &[(0, 1), (0, 3)],
            0,
        ),
        (
            "a batch that was shown twice",
            |consumer| {
                consumer.show(batch(0, Some(&[1, 3])));
                consumer.show(batch(0, Some(&[2, 3])));
                consumer.acknowledge_entries([at(0)]);
            },
            &[(0, 3)],
            0,
        ),
        (
            "cumulative",
            |consumer| {
                consumer.show(batch(0, Some(&[0])));
                consumer.show(batch(3, Some(&[0])));
                consumer.acknowledge_before(at(3));
            },
            &[(0, 0)],
            1,
        ),
        (
            "indexes",
            |consumer| {
                consumer.show(batch(0, Some(&[1, 3])));
                consumer.acknowledge_messages(at(0), |index| index < 3);
                consumer.show(batch(2, None));
                consumer.acknowledge_messages(at(2), |_| true);
            },
            &[(0, 1), (2, 0), (2, 1), (2, 2), (2, 3)],
            1,
        ),
        ("no acknowledgement", |consumer| consumer.show(batch(0, None)), &[], 1),
        (
            "what a recovery returns",
            |consumer| {
                let recovery = PartitionRecovery::new(at(0), at(1), Spans::default());
                for entry in 0..2 {
                    consumer.show(ShownEntry { recovery: Some(&recovery), ..batch(entry, Some(&[2])) });
                }
                consumer.acknowledge_before(at(2));
            },
            &[(1, 2)],
            0,
        ),
    ];
    for (name, act, remembered, held) in cases {
        let memory = Arc::new(AckMemory::default());
        let consumer = memory.consumer(&topic(), "s");
        act(&consumer);
        assert_eq!(listed(&memory.recall(&topic(), "s", ALWAYS)), remembered, "{name}");
        assert_eq!(memory.unacknowledged(&topic(), "s").len(), held, "{name}");
        drop(consumer);
        assert!(memory.unacknowledged(&topic(), "s").is_empty(), "{name}");
    }
}

#[test]
fn acknowledgements_before_the_mistake_do_not_count_even_after_a_restart() {
    let memory = AckMemory::default();
    for (generation, entry) in [(4, 0), (5, 1), (6, 2)] {
        memory.begin_period(Some(generation));
        memory.add_dropped(&topic(), "s", at(entry), Some(0));
    }
    let saved: Vec<SavedAcks> = serde_json::from_value(json!(memory.save())).unwrap();
    for found in [memory.recall(&topic(), "s", Since::Generation(5)), saved[0].recall(Since::Generation(5))] {
        assert_eq!(listed(&found), [(1, 0), (2, 0)]);
    }
    for since in [Since::Change(u64::MAX), Since::Published(u64::MAX)] {
        assert!(saved[0].recall(since).is_empty());
    }
}

#[test]
fn busy_subscription_forgets_its_own_oldest_acknowledgements() {
    const LIMIT: usize = 256 << 10;
    const ENTRIES: u64 = 40_000;
    let memory = Arc::new(AckMemory::with_limit(LIMIT));
    memory.add_dropped(&topic(), "quiet", at(0), None);
    let consumer = memory.consumer(&topic(), "busy");
    for entry in 0..ENTRIES {
        consumer.show(batch(entry, Some(&[0, 2, 4, 6, 8, 10])));
        consumer.acknowledge_entries([at(entry)]);
        assert!(memory.size() <= LIMIT);
    }
    assert!(memory.recall(&topic(), "quiet", ALWAYS).has_entry(at(0)));
    let busy = memory.recall(&topic(), "busy", ALWAYS);
    let has = |entry| busy.contains(MessagePosition { position: at(entry), index: 0 });
    assert_eq!([has(0), has(ENTRIES - 10_000), has(ENTRIES - 1)], [false, true, true]);
}

#[test]
fn released_message_is_handled_once_its_delivery_is_acknowledged() {
    let mut recovery = PartitionRecovery::new(at(0), at(4), Spans::default());
    recovery.released = Spans::of_messages([(at(0), Some(1)), (at(1), Some(1))]);
    let consumer = Arc::new(AckMemory::default()).consumer(&topic(), "s");
    let offered = Some(Arc::from([1, 2]));
    consumer.show(ShownEntry { offered, recovery: Some(&recovery), ..batch(0, Some(&[1])) });
    assert!(recovery.take_handled().is_empty());
    consumer.acknowledge_entries([at(0)]);
    recovery.add_handled(at(1), Some(&[3]));
    recovery.add_handled(at(2), None);
    assert_eq!(listed(&recovery.take_handled()), [(0, 1), (0, 2), (1, 3)]);
}

#[test]
fn entry_from_before_the_start_ends_the_skipping() {
    let recovery = PartitionRecovery::new(at(1), at(4), Spans::of_entries(at(2), at(4)));
    let skipped = [2, 1, 0, 3].map(|entry| {
        recovery.note_arrival(at(entry));
        recovery.skips_entry(at(entry))
    });
    assert_eq!(skipped, [Some(true), Some(false), Some(false), Some(false)]);
    assert!(recovery.was_reset());
}

#[test]
fn recovery_keeps_the_stored_form_of_3_0_0() {
    let position = |entry| json!({ "ledger": 1, "entry": entry });
    let partition =
        json!({ "start": position(1), "end": position(4), "skipped": [[1, 2, 0], [1, 4, 0]], "expired": 0 });
    for (is_rewound, phase) in [(false, Phase::Moving), (true, Phase::Delivering)] {
        let stored =
            json!({ "since": 7, "is-rewound": is_rewound, "partitions": { topic().as_str(): partition } });
        let expected = PartitionRecovery::new(at(1), at(4), Spans::of_entries(at(2), at(4)));
        let expected = RunningRecovery {
            phase,
            ..RunningRecovery::delivering(7, BTreeMap::from([(topic(), expected)]))
        };
        assert_eq!(serde_json::from_value::<RunningRecovery>(stored.clone()).unwrap(), expected);
        assert_eq!(json!(expected), stored);
    }
}

/// The data directory holds controls in such an enum, which accepts less than a plain struct.
#[test]
fn every_phase_can_be_read_inside_an_untagged_enum() {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Recovery(RunningRecovery),
    }
    let mut partition = PartitionRecovery::new(at(1), at(4), Spans::of_entries(at(2), at(3)));
    partition.scattered.insert_messages(at(1), &[3]);
    partition.awaited = Some(Spans::of_entries(at(1), at(4)));
    let delivering = RunningRecovery::delivering(7, BTreeMap::from([(topic(), partition)]));
    let request = RecoveryRequest {
        done: [(topic(), Spans::of_entries(Position::MIN, Position::MAX))].into(),
        acknowledged_since: Some(Since::Generation(3)),
        done_recoveries: [7].into(),
        earlier: Some(Arc::new(delivering.clone())),
        ..RecoveryRequest::default()
    };
    for phase in [Phase::Searching(request), Phase::Moving, Phase::Delivering] {
        let recovery = RunningRecovery { phase, ..delivering.clone() };
        let Stored::Recovery(read) = serde_json::from_str(&json!(recovery).to_string()).unwrap();
        assert_eq!(read, recovery);
    }
}

proptest! {
    #[test]
    fn message_set_agrees_with_a_list(
        messages in prop::collection::vec((0..2_u64, 0..1200_u64, prop::option::of(0..300_u32)), 1..40),
    ) {
        let mut set = MessageSet::default();
        for &(ledger, entry, index) in &messages {
            let (position, mut one) = (Position { ledger, entry }, MessageSet::default());
            match index {
                Some(index) => one.insert_messages(position, &[index]),
                None => one.insert_entry(position),
            }
            set.extend(&one);
        }
        set.compact();
        let set: MessageSet = serde_json::from_value(json!(set)).unwrap();
        let list = BTreeSet::from_iter(messages);
        for &(ledger, entry, index) in &list {
            for (entry, index) in [entry, entry + 1].into_iter().flat_map(|it| [0, 1, 128].map(|n| (it, index.unwrap_or(0) + n))) {
                let expected = list.contains(&(ledger, entry, None)) || list.contains(&(ledger, entry, Some(index)));
                prop_assert_eq!(set.contains(MessagePosition { position: Position { ledger, entry }, index }), expected);
            }
        }
        let &(ledger, entry, _) = list.last().unwrap();
        prop_assert_eq!(set.end(), Some(Position { ledger, entry: entry + 1 }));
    }
}
