//! Model test of subscriptions with several consumers. It interleaves connecting, reading, acknowledging,
//! requesting redelivery and disconnecting.
//!
//! No message may be lost, be outstanding at two consumers at once, or be redelivered after its
//! acknowledgement. Each key (on a failover subscription, the entire topic) must be delivered in order to one
//! consumer at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use weir_filter::OnFailure;
use weir_types::Position;

use super::harness::*;
use crate::*;

#[derive(Clone, Debug)]
enum Step {
    /// Publishes single-message entries, each given as the prefix that determines its verdict and a key.
    Publish(Vec<(&'static str, char)>),
    /// A consumer connects with this many permits.
    Connect { permits: u32 },
    /// A consumer disconnects without acknowledging its outstanding entries.
    Disconnect { consumer: usize },
    /// A consumer reads up to `n` available entries and grants one permit for each.
    Read { consumer: usize, n: usize },
    /// A consumer acknowledges one of its outstanding entries.
    Acknowledge { consumer: usize, which: usize },
    /// A consumer requests redelivery of one outstanding entry, or of all.
    Redeliver { consumer: usize, which: Option<usize> },
    /// Kills and restarts the broker.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let word = prop_oneof![4 => Just("yes"), 2 => Just("no"), 1 => Just("later"), 1 => Just("sick")];
    let message = (word, prop::sample::select(&['a', 'b', 'c'][..]));
    let (consumer, which) = (any::<usize>(), any::<usize>());
    let step = prop_oneof![
        4 => prop::collection::vec(message, 1..8).prop_map(Step::Publish),
        3 => prop::sample::select(&[1, 5, 1000][..]).prop_map(|permits| Step::Connect { permits }),
        1 => consumer.prop_map(|consumer| Step::Disconnect { consumer }),
        6 => (consumer, 1..6_usize).prop_map(|(consumer, n)| Step::Read { consumer, n }),
        6 => (consumer, which).prop_map(|(consumer, which)| Step::Acknowledge { consumer, which }),
        2 => (consumer, prop::option::of(which)).prop_map(|(consumer, which)| Step::Redeliver { consumer, which }),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..60)
}

/// A consumer and its outstanding entries.
struct ModelConsumer {
    client: Client,
    outstanding: BTreeMap<Position, char>,
    /// Entries whose redelivery was requested. Entries that were already queued may arrive before them.
    redelivering: BTreeSet<Position>,
}

struct World {
    harness: Harness,
    topic: Arc<Topic>,
    kind: SubscriptionType,
    published: usize,
    /// Entries that are neither filtered out nor acknowledged, with their keys.
    pending: BTreeMap<Position, char>,
    /// Entries that the filter reschedules or fails on. On a failover subscription, later entries may
    /// overtake them.
    rescheduled: BTreeSet<Position>,
    consumers: Vec<ModelConsumer>,
}

impl World {
    async fn publish(&mut self, messages: Vec<(&'static str, char)>) {
        let first = self.published;
        self.published += messages.len();
        let entries = messages.iter().zip(first..).map(|((word, key), n)| single(&format!("{word}{n}{key}")));
        let positions = publish(&self.topic, entries).await;
        for (at, (word, key)) in positions.into_iter().zip(messages) {
            if word != "no" {
                self.pending.insert(at, key);
            }
            if ["later", "sick"].contains(&word) {
                self.rescheduled.insert(at);
            }
        }
    }

    async fn connect(&mut self, permits: u32) {
        let client = Client::with(&self.topic, options(self.kind), permits).await;
        self.consumers.push(ModelConsumer {
            client,
            outstanding: BTreeMap::new(),
            redelivering: BTreeSet::new(),
        });
    }

    /// Reads a consumer's next delivery. Returns false if none arrives within a short timeout.
    async fn read(&mut self, consumer: usize) -> bool {
        let poll_timeout = Duration::from_millis(2);
        // Which deliveries arrive in time depends on the machine; the invariants do not.
        let next =
            tokio::time::timeout(poll_timeout, self.consumers[consumer].client.deliveries.next()).await;
        let Ok(delivery) = next else { return false };
        let delivery = delivery.expect("the consumer should stay open");
        let (at, text) = (delivery.position, texts(&delivery.entry).remove(0));
        let key = *self
            .pending
            .get(&at)
            .unwrap_or_else(|| panic!("{text} was delivered although it is filtered out or acknowledged"));
        let is_ordered_with = |other: char| match self.kind {
            SubscriptionType::Shared => false,
            SubscriptionType::KeyShared => other == key,
            SubscriptionType::Exclusive | SubscriptionType::Failover => true,
        };
        for (other, state) in self.consumers.iter().enumerate() {
            assert!(
                !state.outstanding.contains_key(&at),
                "{text} was delivered to {consumer} while outstanding at {other}"
            );
            let conflict = state.outstanding.values().find(|key| is_ordered_with(**key));
            assert!(
                other == consumer || conflict.is_none(),
                "{text} was delivered to {consumer} while {other} holds an entry that is ordered with it"
            );
        }
        let state = &mut self.consumers[consumer];
        state.redelivering.remove(&at);
        let may_be_overtaken =
            |at: &Position| self.kind == SubscriptionType::Failover && self.rescheduled.contains(at);
        let overtaken = self.pending.range(..at).find(|(earlier, key)| {
            is_ordered_with(**key)
                && !state.outstanding.contains_key(earlier)
                && !state.redelivering.contains(earlier)
                && !may_be_overtaken(earlier)
        });
        assert_eq!(overtaken, None, "{text} overtook an earlier entry");
        state.outstanding.insert(at, key);
        state.client.consumer.flow(1);
        true
    }

    async fn acknowledge(&mut self, consumer: usize, at: Position) {
        let state = &mut self.consumers[consumer];
        state.outstanding.remove(&at);
        self.pending.remove(&at);
        state.client.ack(at, None).await;
    }

    fn redeliver(&mut self, consumer: usize, which: Option<usize>) {
        let state = &mut self.consumers[consumer];
        let which = which.filter(|_| !state.outstanding.is_empty());
        let positions =
            which.map(|which| [*state.outstanding.keys().nth(which % state.outstanding.len()).unwrap()]);
        state.client.consumer.redeliver(positions.as_ref().map(<[_; 1]>::as_slice));
        match positions {
            Some([at]) if self.kind.is_shared() => {
                state.outstanding.remove(&at);
                state.redelivering.insert(at);
            }
            _ => state.redelivering.extend(std::mem::take(&mut state.outstanding).into_keys()),
        }
    }

    async fn restart(self) -> Self {
        let Self { harness: rig, topic, kind, published, pending, rescheduled, consumers } = self;
        drop((consumers, topic));
        let harness = rig.restart().await;
        let topic = harness.topic("t").await;
        Self { harness, topic, kind, published, pending, rescheduled, consumers: Vec::new() }
    }

    async fn step(&mut self, step: Step) {
        let n = self.consumers.len();
        match step {
            Step::Publish(messages) => self.publish(messages).await,
            Step::Connect { permits } => self.connect(permits).await,
            _ if n == 0 => {}
            Step::Disconnect { consumer } => drop(self.consumers.remove(consumer % n)),
            Step::Read { consumer, n: max_entries } => {
                for _ in 0..max_entries {
                    if !self.read(consumer % n).await {
                        break;
                    }
                }
            }
            Step::Acknowledge { consumer, which } => {
                let outstanding = &self.consumers[consumer % n].outstanding;
                if !outstanding.is_empty() {
                    let at = *outstanding.keys().nth(which % outstanding.len()).unwrap();
                    self.acknowledge(consumer % n, at).await;
                }
            }
            Step::Redeliver { consumer, which } => self.redeliver(consumer % n, which),
            Step::Restart => unreachable!("the caller handles restarts"),
        }
    }

    /// Checks that all remaining entries are delivered and that the backlog is then empty.
    async fn finish(mut self) {
        self.connect(1000).await;
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        while !self.pending.is_empty() {
            assert!(
                tokio::time::Instant::now() < deadline,
                "these entries were never delivered: {:?}",
                self.pending
            );
            for consumer in 0..self.consumers.len() {
                while let Some(at) = self.consumers[consumer].outstanding.keys().next().copied() {
                    self.acknowledge(consumer, at).await;
                }
                while self.read(consumer).await {}
            }
        }
        until(&self.topic, |stats| stats.msg_backlog == 0 && stats.unacked_messages == 0).await;
        drop(self.harness);
    }
}

async fn run_model(kind: SubscriptionType, steps: Vec<Step>) {
    let harness = Harness::new().await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let (pending, rescheduled) = (BTreeMap::new(), BTreeSet::new());
    let mut world = World { harness, topic, kind, published: 0, pending, rescheduled, consumers: Vec::new() };
    for step in steps {
        world = match step {
            Step::Restart => world.restart().await,
            other => {
                world.step(other).await;
                world
            }
        };
    }
    world.finish().await;
}

const KINDS: &[SubscriptionType] =
    &[SubscriptionType::Shared, SubscriptionType::KeyShared, SubscriptionType::Failover];

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn multiple_consumers_see_no_loss_duplication_or_reordering(
        kind in prop::sample::select(KINDS),
        steps in steps(),
    ) {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
        runtime.block_on(run_model(kind, steps));
    }
}
