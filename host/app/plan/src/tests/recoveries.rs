//! What a recovery skips, where it starts, and how it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use weir_filter::control::{Control, subscriber};
use weir_filter::observations::Behaviour;
use weir_filter::recovery::{PartitionRecovery, Phase, RecoveryRequest, RunningRecovery, ShownEntry, Since};
use weir_filter::{Change, Spans, revision};
use weir_model::{Recovery, Rewind, timestamp};
use weir_types::{MessagePosition, Position, SeekTo};

use super::fake_cluster::name;
use super::{Site, TOPIC, assert_mentions, binding, bound, cel};
use crate::PlanError;
use crate::change::{Intent, make};
use crate::recovery::{self, MissedSince, RewindRecord, Subject, Undone};

type Event = fn(&mut Site);

/// It rejects the messages with the key `no`.
fn right() -> Value {
    bound(cel("key != 'no'"))
}

/// Lets the clock advance, so that what follows has a later time.
fn next_millisecond() {
    let now = timestamp(SystemTime::now());
    while timestamp(SystemTime::now()) == now {
        std::hint::spin_loop();
    }
}

impl Site {
    /// Starts with one message that is done.
    fn before_a_mistake() -> Self {
        let site = Self::with_bindings(&[binding(&right())]);
        site.play("a");
        next_millisecond();
        site
    }

    /// Publishes a message for each letter, and lets something happen to it:
    ///
    /// - `a`: a consumer acknowledges it, and `f`: this instance does not remember that.
    /// - `r`: weir rejects it, and `n`: so would the right filter.
    /// - `q`: weir quarantines it.
    /// - `b`: it stays in the backlog.
    fn play(&self, letters: &str) {
        for letter in letters.chars() {
            let entry = self.cluster.topic(TOPIC).entries.len() as u64;
            self.cluster.topic(TOPIC).publish(if letter == 'n' { "no" } else { "yes" }, "eu", &json!({}));
            match letter {
                'a' => self.consume(entry),
                'b' => _ = self.cluster.topic(TOPIC).subscription("s"),
                _ => self.cluster.topic(TOPIC).subscription("s").acknowledge(entry),
            }
            self.cluster.topic(TOPIC).subscription("s").quarantined.extend((letter == 'q').then_some(entry));
        }
    }

    fn shown<'a>(&self, entry: u64) -> ShownEntry<'a> {
        let position = self.cluster.topic(TOPIC).at(entry);
        ShownEntry { position, messages: 1, shown: None, offered: None, is_view: false, recovery: None }
    }

    fn consume(&self, entry: u64) {
        let (consumer, shown) =
            (self.instance().bindings.acknowledgements().consumer(&name(TOPIC), "s"), self.shown(entry));
        let position = shown.position;
        consumer.show(shown);
        consumer.acknowledge_entries([position]);
        self.cluster.topic(TOPIC).subscription("s").acknowledge(entry);
    }

    fn running(&self) -> Option<Arc<RunningRecovery>> {
        self.instance().bindings.recovery(&name(TOPIC), "s")
    }

    /// Returns the entries that the filters get if the subscription reads on.
    fn arriving(&self) -> Vec<u64> {
        let (running, mut partition) = (self.running(), self.cluster.topic(TOPIC));
        assert!(running.as_ref().is_none_or(|it| !it.holds_delivery()));
        let subscription = partition.subscription("s").clone();
        let is_skipped = |entry| {
            let message = MessagePosition { position: partition.at(entry), index: 0 };
            running.as_ref().is_some_and(|it| it.partitions[&name(TOPIC)].skips(message))
        };
        let backlog = subscription.cursor..partition.entries.len() as u64;
        backlog.filter(|entry| !subscription.acknowledged.contains(entry) && !is_skipped(*entry)).collect()
    }

    fn recover_mistake(&mut self, meanwhile: impl FnOnce(&mut Self)) -> Rewind {
        let mut recovery = self.roll_back_mistake(&right(), true, meanwhile);
        next_millisecond();
        recovery.rewinds.remove(0)
    }

    fn recover_since(&self, time: u64) -> Recovery {
        let (topic, subscription) = (name(TOPIC), "s".to_owned());
        let missed = MissedSince { topic, subscription, time, starts: BTreeMap::new(), ignores_quota: false };
        self.runtime.block_on(recovery::recover_by_hand(&self.requester, &missed)).unwrap()
    }

    /// Runs the supervisor until a condition holds.
    fn supervise_until(&self, is_done: impl Fn() -> bool) {
        self.runtime.block_on(async {
            let supervisor = tokio::spawn(recovery::supervise(self.instance().clone()));
            while !is_done() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            supervisor.abort();
        });
    }
}

#[test]
fn recovery_skips_only_what_a_consumer_has_acknowledged_since_the_mistake() {
    let cases: [(Event, &[u64], u64); 9] = [
        (|site| site.play("arara"), &[2, 4], 2),
        (|site| site.play("afaq"), &[2, 4], 2),
        // The start is the first message that returns. Later ones go through the filters, whatever they have said.
        (|site| site.play("nrna"), &[2, 3], 1),
        (|site| site.play("ana"), &[], 0),
        (|site| site.play("abar"), &[2, 4], 1),
        // A message that was acknowledged before the mistake is wanted again after a reset in the cluster.
        (
            |site| {
                site.cluster.topic(TOPIC).subscription("s").cursor = 0;
                site.play("a");
            },
            &[0],
            0,
        ),
        (
            |site| {
                site.play("ara");
                site.observe(Behaviour::Sought, TOPIC, "s");
            },
            &[1, 2, 3],
            3,
        ),
        (
            |site| {
                site.play("ara");
                site.record_rewind(SeekTo::Position(Position::start_of(5)));
            },
            &[0, 1, 2, 3],
            4,
        ),
        // The filter of the mistake has been replaced with another.
        (
            |site| {
                site.play("ra");
                site.bind(&bound(cel("true")));
                site.play("ar");
            },
            &[1, 4],
            2,
        ),
    ];
    for (index, (meanwhile, arriving, returning)) in cases.into_iter().enumerate() {
        let mut site = Site::before_a_mistake();
        let rewind = site.recover_mistake(meanwhile);
        assert_eq!((&site.arriving()[..], rewind.returning), (arriving, Some(returning)), "case {index}");
        assert!(rewind.rewound && !rewind.busy && rewind.problem.is_none(), "case {index}: {rewind:?}");
        let seeks = site.cluster.topic(TOPIC).subscription("s").seeks;
        assert_eq!(seeks, usize::from(!arriving.is_empty()), "case {index}");
    }
}

#[test]
fn repeated_rollback_shows_a_recovery_that_has_followed_it_and_can_still_recover() {
    let by_hand: fn(&Site, u64) = |site, time| drop(site.recover_since(time));
    let since_later: fn(&Site, u64) = |site, time| drop(site.recover_since(time + 1));
    // What happens before the rollback, whether that recovers, and what happens after it.
    let cases = [
        (None, true, None, true),
        (None, false, Some(by_hand), true),
        (None, false, None, false),
        (None, false, Some(since_later), false),
        (Some(by_hand), false, None, false),
    ];
    for (index, (before, recovers, after, is_shown)) in cases.into_iter().enumerate() {
        let site = Site::before_a_mistake();
        site.bind(&bound(cel("false")));
        let since = timestamp(SystemTime::now());
        site.play("rr");
        site.bind(&right());
        let roll_back = |is_unchanged, recovers| {
            next_millisecond();
            let (right, state) = (binding(&right()), site.instance().bindings.draft(None));
            let (subject, restored) = (Subject::Binding(right.id()), revision(Some(&right)));
            let undone = Undone { subject, restored, since, state, is_removal: false };
            let recovery = recovery::after_rollback(&site.requester, undone, None, is_unchanged, recovers);
            site.runtime.block_on(recovery).unwrap().rewinds.remove(0)
        };
        let mistake_time = roll_back(false, false).mistake_time.unwrap();
        before.iter().for_each(|event| event(&site, mistake_time));
        roll_back(false, recovers);
        after.iter().for_each(|event| event(&site, mistake_time));
        assert_eq!(roll_back(true, false).recovered_at.is_some(), is_shown, "case {index}");
        // The returned messages have expired.
        (1..3).for_each(|entry| site.cluster.topic(TOPIC).subscription("s").acknowledge(entry));
        assert!(roll_back(true, true).rewound, "case {index}");
        assert_eq!(site.arriving(), [1, 2], "case {index}");
    }
}

#[test]
fn acknowledgement_from_before_the_mistake_counts_only_if_the_cursor_still_had_it() {
    for (is_reset, arriving) in [(false, &[1, 3][..]), (true, &[0, 1, 2, 3])] {
        let mut site = Site::before_a_mistake();
        site.play("ba");
        if is_reset {
            *site.cluster.topic(TOPIC).subscription("s") = Default::default();
        }
        next_millisecond();
        site.recover_mistake(|site| {
            site.play("r");
            site.cluster.topic(TOPIC).subscription("s").cursor = 4;
            site.cluster.topic(TOPIC).subscription("s").acknowledged.clear();
        });
        assert_eq!(site.arriving(), arriving);
    }
}

#[test]
fn later_mistake_keeps_the_skips_of_a_running_recovery() {
    let mut site = Site::before_a_mistake();
    site.recover_mistake(|site| site.play("rara"));
    // The second mistake rejects one returning message, and weir skips the next.
    site.recover_mistake(|site| site.cluster.topic(TOPIC).subscription("s").cursor = 3);
    assert_eq!(site.arriving(), [1, 3]);
}

#[test]
fn rollback_returns_what_its_filter_has_rejected_in_the_search_of_another_recovery() {
    let mut site = Site::before_a_mistake();
    site.play("r");
    site.recover_mistake(|site| {
        assert_eq!(site.recover_since(1001).rewinds[0].returning, Some(0));
        assert!(site.running().is_none());
    });
    assert_eq!(site.arriving(), [1]);
}

#[test]
fn change_while_a_cursor_moves_starts_where_that_arrives() {
    let mut site = Site::before_a_mistake();
    site.play("rr");
    let moves = [(name(TOPIC), SeekTo::Position(Position { ledger: 5, entry: 1 }))].into();
    let record = site.runtime.block_on(RewindRecord::of_full_rewind(site.instance(), "s", &moves)).unwrap();
    next_millisecond();
    site.recover_mistake(|site| site.runtime.block_on(record.finish(site.instance())));
    assert_eq!(site.arriving(), [1, 2]);
}

#[test]
fn recovery_by_hand_starts_at_a_publish_time_or_at_the_backlog_of_a_later_change() {
    for (has_change, arriving) in [(false, &[3][..]), (true, &[1, 3])] {
        let site = Site::before_a_mistake();
        site.play("b");
        if has_change {
            site.bind(&bound(cel("true")));
        }
        site.cluster.topic(TOPIC).subscription("s").acknowledge(1);
        site.play("ara");
        // Entry 2 is published at 1002.
        assert_eq!(site.recover_since(1002).rewinds[0].returning, Some(arriving.len() as u64));
        assert_eq!(site.arriving(), arriving);
    }
}

#[test]
fn recovery_by_hand_allows_for_what_has_happened_since() {
    let cases: [(Event, &[u64], Option<&str>); 3] = [
        (|site| site.record_rewind(SeekTo::Earliest), &[0, 1, 2, 3], None),
        (|site| site.observe(Behaviour::Sought, TOPIC, "s"), &[2, 3], Some("by a seek")),
        // The wrong configuration's checkpoint counts, although the corrected binding does not use it.
        (
            |site| {
                site.bind(&bound(json!("weir.Cel")));
                site.cluster.topic(TOPIC).subscription("s").cursor = 1;
                site.configure("false");
                site.cluster.topic(TOPIC).subscription("s").cursor = 4;
                site.bind(&right());
            },
            &[1, 2],
            None,
        ),
    ];
    for (meanwhile, arriving, warning) in cases {
        let mut site = Site::before_a_mistake();
        site.configure("true");
        site.play("rra");
        meanwhile(&mut site);
        assert_mentions(&site.recover_since(1002).warnings, warning);
        assert_eq!(site.arriving(), arriving);
    }
}

#[test]
fn recovery_by_hand_covers_the_retry_topic_only_if_that_is_filtered() {
    let retry = format!("{TOPIC}-s-RETRY");
    for (request, cursor) in
        [(right(), 1), (json!({ "pattern": "acme/shop/.*", "filters": [cel("true")] }), 0)]
    {
        let site = Site::with_bindings(&[binding(&request)]);
        site.play("a");
        site.cluster.topic(&retry).publish("yes", "eu", &json!({}));
        site.cluster.topic(&retry).subscription("s").cursor = 1;
        site.recover_since(1000);
        assert_eq!(site.cluster.topic(&retry).subscription("s").cursor, cursor);
    }
}

#[test]
fn recovery_starts_where_no_chunked_message_is_open_and_skips_all_chunks_or_none() {
    // Whether the first chunk precedes the mistake, and whether the consumer has acknowledged the last one.
    for (is_early, is_acknowledged) in [(false, true), (true, true), (false, false), (true, false)] {
        let mut site = Site::before_a_mistake();
        let first_chunk = |site: &Site| {
            site.cluster.topic(TOPIC).publish_chunk("large", 0);
            site.consume(1);
        };
        if is_early {
            first_chunk(&site);
        }
        site.recover_mistake(|site| {
            if !is_early {
                first_chunk(site);
            }
            site.play("r");
            site.cluster.topic(TOPIC).publish_chunk("large", 1);
            match is_acknowledged {
                true => site.consume(3),
                false => site.cluster.topic(TOPIC).subscription("s").acknowledge(3),
            }
        });
        assert_eq!(site.cluster.topic(TOPIC).subscription("s").cursor, 1, "{is_early} {is_acknowledged}");
        let expected: &[u64] = if is_acknowledged { &[2] } else { &[1, 2, 3] };
        assert_eq!(site.arriving(), expected, "{is_early} {is_acknowledged}");
    }
}

#[test]
fn only_a_message_that_a_connected_consumer_was_shown_is_held() {
    for is_shown in [false, true] {
        let mut site = Site::before_a_mistake();
        let consumer = site.instance().bindings.acknowledgements().consumer(&name(TOPIC), "s");
        let rewind = site.recover_mistake(|site| {
            site.play("rb");
            if is_shown {
                consumer.show(site.shown(2));
            }
            site.cluster.topic(TOPIC).subscription("s").is_shared = true;
            site.cluster.topic(TOPIC).subscription("s").consumers.insert("c", Some(""));
        });
        assert_eq!((rewind.busy, rewind.problem), (is_shown, None));
    }
}

#[test]
fn partition_that_was_added_since_the_mistake_starts_at_its_beginning() {
    let partition = |index| format!("{TOPIC}-partition-{index}");
    let reject = |site: &Site, index| {
        let mut partition = site.cluster.topic(&partition(index));
        partition.publish("yes", "eu", &json!({}));
        partition.subscription("s").cursor += 1;
    };
    let mut site = Site::with_bindings(&[binding(&right())]);
    reject(&site, 0);
    let rewind = site.recover_mistake(|site| (0..2).for_each(|index| reject(site, index)));
    assert_eq!((&*rewind.position, rewind.returning), ("5:1:0,5:0:1", Some(2)));
    assert!(rewind.missing.is_empty(), "{rewind:?}");
}

#[test]
fn recovery_ends_when_the_acknowledged_entries_are_passed_or_the_cursor_is_reset() {
    let events: [Event; 2] = [
        // Entry 1 stays in the backlog, as a delayed message does.
        |site| site.cluster.topic(TOPIC).subscription("s").acknowledged.extend([2, 3]),
        |site| site.running().unwrap().partitions[&name(TOPIC)].note_arrival(Position::start_of(5)),
    ];
    for event in events {
        let mut site = Site::before_a_mistake();
        site.recover_mistake(|site| site.play("bra"));
        site.supervise_until(|| site.instance().recoveries.progress().values().any(|it| it.total == 2));
        assert!(site.running().is_some());
        event(&mut site);
        site.supervise_until(|| site.running().is_none());
    }
}

#[test]
fn interrupted_recovery_goes_on_from_its_stored_phase() {
    let at = |entry| Position { ledger: 5, entry };
    let request = RecoveryRequest {
        done: [(name(TOPIC), Spans::of_entries(Position::MIN, at(1)))].into(),
        mistake_time: Some(1),
        acknowledged_since: Some(Since::Change(1)),
        ..RecoveryRequest::default()
    };
    for (phase, skipped) in
        [(Phase::Searching(request), Spans::default()), (Phase::Moving, Spans::of_entries(at(2), at(3)))]
    {
        let site = Site::before_a_mistake();
        site.play("rar");
        let partitions = [(name(TOPIC), PartitionRecovery::new(at(1), at(4), skipped))].into();
        let recovery =
            Some(Arc::new(RunningRecovery { phase, ..RunningRecovery::delivering(7, partitions) }));
        let control = Control { subscriber: subscriber(&name(TOPIC), "s"), pause: None, recovery };
        site.instance().bindings.replace_controls([control]);
        site.supervise_until(|| site.running().is_some_and(|it| !it.holds_delivery()));
        assert_eq!(site.arriving(), [1, 3]);
    }
}

#[test]
fn memory_of_a_stopped_instance_counts() {
    let mut site = Site::before_a_mistake();
    site.recover_mistake(|site| {
        site.play("ra");
        site.runtime.block_on(recovery::save_acknowledgements(site.instance()));
        site.instance().bindings.acknowledgements().forget(&name(TOPIC), "s");
    });
    assert_eq!(site.arriving(), [1]);
}

#[test]
fn change_warns_if_the_backlogs_cannot_be_read() {
    for is_down in [false, true] {
        let site = Site::before_a_mistake();
        *site.cluster.is_down.lock() = is_down;
        let (_runtime, changes) = (site.runtime.enter(), [Change::set(binding(&bound(cel("false"))))]);
        let made = make(site.instance(), Intent::Commit, |proposal| {
            proposal
                .change_bindings(&changes, &[])
                .map(|_| ((), ()))
                .map_err(|(_, error)| PlanError::from(error))
        });
        assert_eq!(made.unwrap().unwrap().warning.is_some_and(|it| it.contains("rollback")), is_down);
    }
}
