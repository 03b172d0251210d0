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

use super::rig::*;
use crate::*;

#[derive(Clone, Debug)]
enum Step {
    /// Publishes single-message entries, each given as the prefix that determines its verdict and a key.
    Publish(Vec<(&'static str, char)>),
    /// A consumer connects with this many permits.
    Come { permits: u32 },
    /// A consumer disconnects without acknowledging its outstanding entries.
    Go { who: usize },
    /// A consumer reads up to `n` available entries and grants one permit for each.
    Read { who: usize, n: usize },
    /// A consumer acknowledges one of its outstanding entries.
    Acknowledge { who: usize, which: usize },
    /// A consumer requests redelivery of one outstanding entry, or of all.
    AskAgain { who: usize, which: Option<usize> },
    /// Kills and restarts the broker.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let word = prop_oneof![4 => Just("yes"), 2 => Just("no"), 1 => Just("later"), 1 => Just("sick")];
    let message = (word, prop::sample::select(&['a', 'b', 'c'][..]));
    let (who, which) = (any::<usize>(), any::<usize>());
    let step = prop_oneof![
        4 => prop::collection::vec(message, 1..8).prop_map(Step::Publish),
        3 => prop::sample::select(&[1, 5, 1000][..]).prop_map(|permits| Step::Come { permits }),
        1 => who.prop_map(|who| Step::Go { who }),
        6 => (who, 1..6_usize).prop_map(|(who, n)| Step::Read { who, n }),
        6 => (who, which).prop_map(|(who, which)| Step::Acknowledge { who, which }),
        2 => (who, prop::option::of(which)).prop_map(|(who, which)| Step::AskAgain { who, which }),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..60)
}

/// A consumer and its outstanding entries.
struct Holder {
    client: Client,
    has: BTreeMap<Position, char>,
    /// Entries whose redelivery was requested. Entries that were already queued may arrive before them.
    again: BTreeSet<Position>,
}

struct World {
    rig: Rig,
    topic: Arc<Topic>,
    kind: SubscriptionType,
    published: usize,
    /// Entries that are neither filtered out nor acknowledged, with their keys.
    owed: BTreeMap<Position, char>,
    /// Entries that the filter reschedules or fails on. On a failover subscription, later entries may
    /// overtake them.
    put_off: BTreeSet<Position>,
    holders: Vec<Holder>,
}

impl World {
    async fn publish(&mut self, messages: Vec<(&'static str, char)>) {
        let first = self.published;
        self.published += messages.len();
        let entries = messages.iter().zip(first..).map(|((word, key), n)| single(&format!("{word}{n}{key}")));
        let positions = publish(&self.topic, entries).await;
        for (at, (word, key)) in positions.into_iter().zip(messages) {
            if word != "no" {
                self.owed.insert(at, key);
            }
            if ["later", "sick"].contains(&word) {
                self.put_off.insert(at);
            }
        }
    }

    async fn come(&mut self, permits: u32) {
        let client = Client::with(&self.topic, options(self.kind), permits).await;
        self.holders.push(Holder { client, has: BTreeMap::new(), again: BTreeSet::new() });
    }

    /// Reads a consumer's next delivery. Returns false if none arrives within a short timeout.
    async fn read(&mut self, who: usize) -> bool {
        let soon = Duration::from_millis(2);
        // Which deliveries arrive in time depends on the machine; the invariants do not.
        let next = tokio::time::timeout(soon, self.holders[who].client.deliveries.next()).await;
        let Ok(delivery) = next else { return false };
        let delivery = delivery.expect("the consumer should stay open");
        let (at, text) = (delivery.position, texts(&delivery.entry).remove(0));
        let key = *self
            .owed
            .get(&at)
            .unwrap_or_else(|| panic!("{text} was delivered although it is filtered out or acknowledged"));
        let in_line = |other: char| match self.kind {
            SubscriptionType::Shared => false,
            SubscriptionType::KeyShared => other == key,
            SubscriptionType::Exclusive | SubscriptionType::Failover => true,
        };
        for (other, holder) in self.holders.iter().enumerate() {
            assert!(
                !holder.has.contains_key(&at),
                "{text} was delivered to {who} while outstanding at {other}"
            );
            let of_line = holder.has.values().find(|key| in_line(**key));
            assert!(
                other == who || of_line.is_none(),
                "{text} was delivered to {who} while {other} holds an entry that is ordered with it"
            );
        }
        let holder = &mut self.holders[who];
        holder.again.remove(&at);
        let may_be_passed =
            |at: &Position| self.kind == SubscriptionType::Failover && self.put_off.contains(at);
        let passed = self.owed.range(..at).find(|(earlier, key)| {
            in_line(**key)
                && !holder.has.contains_key(earlier)
                && !holder.again.contains(earlier)
                && !may_be_passed(earlier)
        });
        assert_eq!(passed, None, "{text} overtook an earlier entry");
        holder.has.insert(at, key);
        holder.client.consumer.flow(1);
        true
    }

    async fn acknowledge(&mut self, who: usize, at: Position) {
        let holder = &mut self.holders[who];
        holder.has.remove(&at);
        self.owed.remove(&at);
        holder.client.ack(at, None).await;
    }

    fn ask_again(&mut self, who: usize, which: Option<usize>) {
        let holder = &mut self.holders[who];
        let which = which.filter(|_| !holder.has.is_empty());
        let these = which.map(|which| [*holder.has.keys().nth(which % holder.has.len()).unwrap()]);
        holder.client.consumer.redeliver(these.as_ref().map(<[_; 1]>::as_slice));
        match these {
            Some([at]) if self.kind.is_shared() => {
                holder.has.remove(&at);
                holder.again.insert(at);
            }
            _ => holder.again.extend(std::mem::take(&mut holder.has).into_keys()),
        }
    }

    async fn restart(self) -> Self {
        let Self { rig, topic, kind, published, owed, put_off, holders } = self;
        drop((holders, topic));
        let rig = rig.restart().await;
        let topic = rig.topic("t").await;
        Self { rig, topic, kind, published, owed, put_off, holders: Vec::new() }
    }

    async fn step(&mut self, step: Step) {
        let n = self.holders.len();
        match step {
            Step::Publish(messages) => self.publish(messages).await,
            Step::Come { permits } => self.come(permits).await,
            _ if n == 0 => {}
            Step::Go { who } => drop(self.holders.remove(who % n)),
            Step::Read { who, n: most } => {
                for _ in 0..most {
                    if !self.read(who % n).await {
                        break;
                    }
                }
            }
            Step::Acknowledge { who, which } => {
                let has = &self.holders[who % n].has;
                if !has.is_empty() {
                    let at = *has.keys().nth(which % has.len()).unwrap();
                    self.acknowledge(who % n, at).await;
                }
            }
            Step::AskAgain { who, which } => self.ask_again(who % n, which),
            Step::Restart => unreachable!("the caller handles restarts"),
        }
    }

    /// Checks that all remaining entries are delivered and that the backlog is then empty.
    async fn finish(mut self) {
        self.come(1000).await;
        let deadline = tokio::time::Instant::now() + PATIENCE;
        while !self.owed.is_empty() {
            assert!(
                tokio::time::Instant::now() < deadline,
                "these entries were never delivered: {:?}",
                self.owed
            );
            for who in 0..self.holders.len() {
                while let Some(at) = self.holders[who].has.keys().next().copied() {
                    self.acknowledge(who, at).await;
                }
                while self.read(who).await {}
            }
        }
        until(&self.topic, |stats| stats.msg_backlog == 0 && stats.unacked_messages == 0).await;
        drop(self.rig);
    }
}

async fn play(kind: SubscriptionType, steps: Vec<Step>) {
    let rig = Rig::new().await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    let (owed, put_off) = (BTreeMap::new(), BTreeSet::new());
    let mut world = World { rig, topic, kind, published: 0, owed, put_off, holders: Vec::new() };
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
        runtime.block_on(play(kind, steps));
    }
}
