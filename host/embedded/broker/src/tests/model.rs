//! Model test of acknowledgements. It interleaves publishing, reading, late and repeated acknowledgements,
//! acknowledgements from other consumers, consumer replacement, quarantine release, filter changes, unbinding,
//! pauses, recoveries, seeks and restarts. On Exclusive and Failover subscriptions, it also checks that only released messages arrive late.
//!
//! The clients behave like stock clients: they keep one tracker per delivery, finish a batch with a
//! whole-entry acknowledgement, and drop messages positioned before their last cumulative acknowledgement. After a seek,
//! they drop the first indexes of that entry in every delivery.

mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use weir_filter::OnFailure;
use weir_types::{MessagePosition, Position, SeekTo};

use weir_filter::control::{Control, Pause, subscriber};
use weir_filter::recovery::{PartitionRecovery, Phase, RunningRecovery};
use weir_filter::{Spans, Target};
use weir_pipeline::{Fill, PartialBatches, ResumePoint};

use super::harness::*;
use crate::*;

/// Message prefixes. `test.Words` chooses its verdict by the prefix; `test.Regions` reads it as the target
/// consumer's region.
const WORDS: &[&str] = &["yes", "yes", "yes", "later", "later", "no", "no", "sick", "bad"];

/// How a client acknowledges batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AckStyle {
    /// Acknowledges whole entries only.
    Default,
    /// Acknowledges by batch index without having declared support for it.
    ByIndex,
    /// Acknowledges by batch index and receives masked batches. Its tracker starts with all slots.
    Declared,
    /// Receives masked batches. Its tracker starts from the `ack_set`.
    Modern,
}

#[derive(Clone, Debug)]
enum Step {
    Publish {
        batched: bool,
        words: Vec<&'static str>,
    },
    /// Each consumer reads the deliveries that arrive within a short timeout.
    Read,
    /// Any consumer acknowledges the messages selected by `bits` from any earlier delivery to any consumer.
    Acknowledge {
        by: usize,
        delivery: usize,
        bits: u8,
    },
    /// Any consumer acknowledges cumulatively up to one message of an earlier delivery. The acknowledgement
    /// may be lost.
    AcknowledgeUpTo {
        by: usize,
        delivery: usize,
        message: usize,
        is_lost: bool,
    },
    Redeliver(usize),
    /// A consumer closes and a new one replaces it.
    Replace(usize, AckStyle),
    /// A consumer loses its connection and reconnects.
    Reconnect(usize),
    /// A consumer seeks to a message, with the producer's id or with one that it has received. Like Python, it may not say how
    /// many indexes it drops.
    Seek {
        by: usize,
        message: usize,
        is_received: bool,
        states_index: bool,
    },
    Bind(Option<&'static str>),
    Release,
    Pause(bool),
    /// A recovery skips the acknowledged messages that `bits` selects, and rewinds.
    Recover {
        bits: u8,
    },
    /// The broker is killed and restarted, and the consumers reconnect.
    Restart,
}

fn ack_styles() -> impl Strategy<Value = AckStyle> {
    prop::sample::select(&[AckStyle::Default, AckStyle::ByIndex, AckStyle::Declared, AckStyle::Modern][..])
}

fn classes() -> impl Strategy<Value = Option<&'static str>> {
    prop::sample::select(&[Some("test.Words"), Some("test.Words"), Some("test.Regions"), None][..])
}

fn step() -> impl Strategy<Value = Step> {
    let words = prop::collection::vec(prop::sample::select(WORDS), 1..6);
    prop_oneof![
        3 => (prop::bool::weighted(0.8), words).prop_map(|(batched, words)| Step::Publish { batched, words }),
        8 => Just(Step::Read),
        8 => any::<(usize, usize, u8)>().prop_map(|(by, delivery, bits)| Step::Acknowledge { by, delivery, bits }),
        3 => any::<(usize, usize, usize, bool)>()
            .prop_map(|(by, delivery, message, is_lost)| Step::AcknowledgeUpTo { by, delivery, message, is_lost }),
        1 => any::<usize>().prop_map(Step::Redeliver),
        2 => (any::<usize>(), ack_styles()).prop_map(|(which, ack_style)| Step::Replace(which, ack_style)),
        1 => any::<usize>().prop_map(Step::Reconnect),
        2 => any::<(usize, usize, bool, bool)>()
            .prop_map(|(by, message, is_received, states_index)| Step::Seek { by, message, is_received, states_index }),
        2 => classes().prop_map(Step::Bind),
        1 => Just(Step::Release),
        1 => Just(Step::Restart),
        1 => prop::bool::weighted(0.4).prop_map(Step::Pause),
        1 => any::<u8>().prop_map(|bits| Step::Recover { bits }),
    ]
}

/// The client's state for one delivery.
struct Handle {
    id: Position,
    /// The index of the application that has received it.
    owner: usize,
    /// The texts passed to the application, by the client's batch index.
    shown: BTreeMap<u32, String>,
    /// The slots that the client still tracks as unacknowledged.
    tracker: BTreeSet<u32>,
    by_index: bool,
    /// Whether it was delivered since the last restart.
    is_current: bool,
}

/// An application's consumer, which outlives its connections.
struct App {
    name: String,
    ack_style: AckStyle,
    client: Option<Client>,
    /// The last cumulative acknowledgement, in the form in which clients compare ids.
    acknowledged: Option<(u64, i64)>,
    sought: Option<Sought>,
}

/// The latest seek of a consumer.
#[derive(Clone, Copy)]
struct Sought {
    /// The message, by the producer's id.
    target: (Position, u32),
    /// The number of indexes that the client drops in that entry.
    dropped: u32,
}

struct World {
    harness: Harness,
    topic: Arc<Topic>,
    kind: SubscriptionType,
    apps: Vec<App>,
    n_apps: usize,
    /// The id that the producer received for each message.
    published: BTreeMap<String, (Position, u32)>,
    handles: Vec<Handle>,
    /// The messages most recently delivered under each id.
    parts: BTreeMap<Position, BTreeSet<String>>,
    /// Messages that an acknowledgement was allowed to complete.
    intended: BTreeSet<String>,
    /// Messages that must not be redelivered.
    completed: BTreeSet<String>,
    /// The messages that have been delivered, and the last position among them.
    delivered: (BTreeSet<String>, Option<Position>),
    /// The messages that have reached an application since the last seek, or that its own seek has skipped.
    reached: BTreeSet<String>,
    has_released: bool,
    seeks: usize,
    /// The generation under which acknowledgements are remembered.
    generation: u64,
    control: Control,
}

fn signed(id: Position) -> (u64, i64) {
    (id.ledger, id.entry.cast_signed())
}

impl World {
    async fn new(kind: SubscriptionType, class: Option<&str>, ack_style: AckStyle) -> Self {
        let harness = Harness::with(2, 1000).await;
        let topic = harness.topic("t").await;
        let control = harness.bindings.control(subscriber(topic.name(), "s"));
        let mut world = Self {
            control,
            harness,
            topic,
            kind,
            apps: Vec::new(),
            n_apps: 0,
            published: BTreeMap::new(),
            handles: Vec::new(),
            parts: BTreeMap::new(),
            intended: BTreeSet::new(),
            completed: BTreeSet::new(),
            delivered: Default::default(),
            reached: BTreeSet::new(),
            has_released: false,
            seeks: 0,
            generation: 0,
        };
        world.bind(class);
        for which in 0..if kind.is_shared() { 2 } else { 1 } {
            let app = world.new_app(ack_style);
            world.apps.push(app);
            world.connect(which).await;
        }
        world
    }

    fn new_app(&mut self, ack_style: AckStyle) -> App {
        self.n_apps += 1;
        App {
            name: format!("app {}", self.n_apps),
            ack_style,
            client: None,
            acknowledged: None,
            sought: None,
        }
    }

    async fn connect(&mut self, which: usize) {
        let app = &mut self.apps[which];
        // A consumer that the broker has closed subscribes again on the same connection.
        let closed = app.client.take().filter(|client| client.consumer.is_closed());
        let options = ConsumerOptions {
            last_seek: closed.map_or(LastSeek::Unknown, |client| client.consumer.last_seek()),
            consumer_name: app.name.clone(),
            metadata: [("region".to_owned(), ["yes", "later"][which].to_owned())].into(),
            partial_batches: match app.ack_style {
                AckStyle::Default | AckStyle::ByIndex => PartialBatches::Rewritten,
                AckStyle::Declared | AckStyle::Modern => MASKED,
            },
            index_acked_batches: MASKED,
            ..options(self.kind)
        };
        app.client = Some(Client::with(&self.topic, options, 0).await);
    }

    async fn replace(&mut self, which: usize, ack_style: AckStyle) {
        self.consumer(which).mark_closed_by_client();
        self.apps[which] = self.new_app(ack_style);
        self.connect(which).await;
    }

    fn consumer(&self, which: usize) -> &Consumer {
        &self.apps[which % self.apps.len()].client.as_ref().unwrap().consumer
    }

    fn bind(&self, class: Option<&str>) {
        match class {
            Some(class) => self.harness.put_binding(binding("t", class, OnFailure::Withhold)),
            None => self.harness.remove_binding(&Target::Topic(self.topic.name().clone()), Some("s")),
        }
    }

    async fn publish(&mut self, batched: bool, words: &[&str]) {
        let names: Vec<String> =
            (self.published.len()..).zip(words).map(|(n, word)| format!("{word} {n}")).collect();
        for names in names.chunks(if batched { names.len() } else { 1 }) {
            let entry = encode(if batched { b'B' } else { b'S' }, 0, names);
            let position = publish(&self.topic, [entry]).await[0];
            self.published.extend(names.iter().cloned().zip((0..).map(|index| (position, index))));
        }
    }

    /// Lets each consumer read the deliveries that arrive within a short timeout. Which ones arrive depends
    /// on timing; the invariants do not.
    async fn read(&mut self) {
        for which in 0..self.apps.len() {
            // Until permits are granted, the consumer's acknowledgements may refer to entries that the
            // dispatcher has not read yet.
            self.consumer(which).flow(1000);
            loop {
                let deliveries = &mut self.apps[which].client.as_mut().unwrap().deliveries;
                let Ok(next) = tokio::time::timeout(PAUSE * 3 / 4, deliveries.next()).await else { break };
                self.received(which, &next.unwrap());
            }
        }
    }

    fn received(&mut self, which: usize, delivery: &Delivery) {
        let (app, id) = (&self.apps[which], delivery.position);
        let (texts, indexes) = visible(delivery);
        let mut shown: BTreeMap<u32, String> = indexes.into_iter().zip(texts).collect();
        for (index, text) in &shown {
            assert!(!self.completed.contains(text), "{text} was delivered after its acknowledgement");
            let (position, published_index) = self.published[text];
            assert!(
                id == position || is_alias(id),
                "{text} was published as {position:?} but delivered as {id:?}"
            );
            let (delivered, last) = &mut self.delivered;
            // A crash can lose a reject too, as below.
            let may_be_late = self.kind.is_shared()
                || text.starts_with("no")
                || (self.has_released && text.starts_with("bad"));
            if delivered.insert(text.clone()) && !may_be_late {
                assert!(Some(position) > *last && id == position, "{text} was overtaken, or left its batch");
            }
            if matches!(app.ack_style, AckStyle::Declared | AckStyle::Modern) {
                assert_eq!(
                    *index, published_index,
                    "{text} was delivered with a different index than it was published with"
                );
            }
            // A crash can lose the record that a message was filtered out, and another filter may then accept
            // it.
            let is_new = self.parts.get(&id).is_some_and(|before| !before.contains(text));
            assert!(
                !is_new || text.starts_with("no"),
                "{text} was added to the part already delivered as {id:?}"
            );
        }
        self.delivered.1 = self.delivered.1.max(shown.values().map(|text| self.published[text].0).max());
        self.parts.insert(id, shown.values().cloned().collect());
        if let Some(Sought { target, dropped }) = app.sought.filter(|sought| sought.target.0 == id) {
            let kept = shown.split_off(&dropped);
            for text in std::mem::replace(&mut shown, kept).into_values() {
                if !shown.values().any(|other| *other == text) {
                    assert!(self.published[&text] < target, "{text} was skipped after a seek to {target:?}");
                    self.reached.insert(text.clone());
                    self.intended.insert(text);
                }
            }
        }
        if Some(signed(id)) <= app.acknowledged || shown.is_empty() {
            return;
        }
        self.reached.extend(shown.values().cloned());
        let mut tracker: BTreeSet<u32> = match app.ack_style {
            AckStyle::Modern => shown.keys().copied().collect(),
            _ => (0..).take(texts_in(delivery)).collect(),
        };
        // Go acknowledges what it drops.
        tracker
            .retain(|slot| app.sought.is_none_or(|sought| sought.target.0 != id || *slot >= sought.dropped));
        self.handles.push(Handle {
            id,
            owner: which,
            shown,
            tracker,
            by_index: app.ack_style != AckStyle::Default,
            is_current: true,
        });
    }

    async fn acknowledge(&mut self, by: usize, which: usize, bits: u8) {
        let handle = &mut self.handles[which];
        for (index, text) in handle.shown.iter().filter(|(index, _)| bits >> (*index % 8) & 1 == 1) {
            handle.tracker.remove(index);
            self.intended.insert(text.clone());
        }
        let Some(ack) = handle.ack() else { return };
        // A message that a filter has since moved to an alias or to the quarantine is delivered once more.
        let is_outstanding = |text: &&String| {
            handle.is_current && ack.unacked.is_none() && self.parts[&handle.id].contains(*text)
        };
        let is_stable = |text: &&String| text.starts_with("yes") && !self.kind.is_shared();
        self.completed.extend(handle.shown.values().filter(is_outstanding).filter(is_stable).cloned());
        self.consumer(by).acknowledge(AckKind::Individual, &[ack]).await.unwrap();
    }

    async fn acknowledge_up_to(&mut self, by: usize, which: usize, message: usize, is_lost: bool) {
        if self.kind.is_shared() {
            return;
        }
        let handle = &mut self.handles[which];
        let (&index, text) = handle.shown.iter().nth(message % handle.shown.len()).unwrap();
        handle.tracker.retain(|other| *other > index);
        let (id, named) = (handle.id, self.published[text]);
        self.intended.extend(handle.shown.range(..=index).map(|(_, text)| text.clone()));
        let before = Ack {
            position: Position { entry: id.entry.wrapping_sub(1), ..id },
            unacked: None,
            batch_size: None,
        };
        let Some(ack) = handle.ack().or((id.entry > 0).then_some(before)) else { return };
        for other in self.handles.iter().filter(|other| other.id != id) {
            let is_earlier =
                |text: &&String| self.published[*text].0 < named.0 || (is_alias(id) && other.id == named.0);
            self.intended.extend(other.shown.values().filter(is_earlier).cloned());
        }
        let which = by % self.apps.len();
        let up_to =
            (ack.position.ledger, ack.position.entry.cast_signed() - i64::from(ack.unacked.is_some()));
        self.apps[which].acknowledged = self.apps[which].acknowledged.max(Some(up_to));
        if !is_lost {
            self.consumer(by).acknowledge(AckKind::Cumulative, &[ack]).await.unwrap();
        }
    }

    async fn seek(&mut self, by: usize, message: usize, is_received: bool, states_index: bool) {
        let received =
            self.handles.iter().filter(|handle| !is_alias(handle.id)).flat_map(|handle| &handle.shown);
        let candidates: Vec<Sought> = match is_received {
            true => {
                received.map(|(slot, text)| Sought { target: self.published[text], dropped: *slot }).collect()
            }
            false => self.published.values().map(|id| Sought { target: *id, dropped: id.1 }).collect(),
        };
        let Some(&sought) = candidates.get(message % candidates.len().max(1)) else { return };
        let (position, index) = (sought.target.0, sought.dropped);
        let (to, slots) = match states_index {
            true => (SeekTo::Message(MessagePosition { position, index }), index + 1),
            false => (SeekTo::Position(position), Fill::ALL),
        };
        let point = ResumePoint { position, slots, prefers_mask: !states_index };
        if self.control.recovery.take().is_some() {
            let refusal = self.consumer(by).seek(to, Some(point)).await.unwrap_err();
            assert!(refusal.to_string().contains("cannot end the recovery"), "{refusal}");
            self.store_control();
        }
        self.consumer(by).seek(to, Some(point)).await.unwrap();
        self.apps[by].sought = Some(sought);
        let earlier = self.published.iter().filter(|(_, id)| **id < sought.target);
        self.intended = earlier.map(|(text, _)| text.clone()).collect();
        self.completed.clear();
        self.reached.clear();
        self.seeks += 1;
        self.start_again().await;
    }

    fn store_control(&self) {
        self.harness.bindings.replace_controls([self.control.clone()]);
    }

    async fn pause(&mut self, is_paused: bool) {
        self.control.pause = is_paused.then(|| Pause { by: "ops".to_owned(), since: 0 });
        self.store_control();
        if is_paused {
            // What a consumer's queue already has still arrives.
            self.read().await;
            self.publish(true, &["yes", "no"]).await;
            self.read().await;
            let newest = format!("yes {}", self.published.len() - 2);
            assert!(!self.delivered.0.contains(&newest), "{newest} was delivered during a pause");
        }
    }

    async fn recover(&mut self, bits: u8) {
        let acknowledged = self.topic.acknowledged("s").unwrap();
        let quarantined = self.topic.quarantined("s", None, usize::MAX).await.unwrap();
        let mut skipped = self.published.clone();
        skipped.retain(|text, &mut (position, index)| {
            let message = MessagePosition { position, index };
            let is_done =
                acknowledged.contains(message) && quarantined.iter().all(|it| it.location != message);
            assert!(!is_done || self.intended.contains(text) || text.starts_with("no"), "{text} is lost");
            is_done && bits >> (index % 8) & 1 == 1
        });
        let spans = Spans::of_messages(skipped.values().map(|(position, index)| (*position, Some(*index))));
        let stretch = PartitionRecovery::new(Position::MIN, Position::MAX, spans);
        let partitions = [(self.topic.name().clone(), stretch)].into();
        let mut recovery =
            RunningRecovery { phase: Phase::Moving, ..RunningRecovery::delivering(0, partitions) };
        self.control.recovery = Some(Arc::new(recovery.clone()));
        self.store_control();
        self.topic.seek("s", SeekTo::Earliest).await.unwrap();
        recovery.phase = Phase::Delivering;
        self.control.recovery = Some(Arc::new(recovery));
        self.store_control();
        self.completed = skipped.into_keys().collect();
        self.intended.clone_from(&self.completed);
        self.start_again().await;
    }

    /// Reconnects the consumers after the cursor has moved.
    async fn start_again(&mut self) {
        self.handles.clear();
        self.parts.clear();
        self.delivered = Default::default();
        for which in 0..self.apps.len() {
            self.apps[which].acknowledged = None;
            self.connect(which).await;
        }
    }

    async fn release(&mut self) {
        match self.topic.release("s", QuarantineSelection::All).await {
            Ok(released) => self.has_released |= released > 0,
            Err(BrokerError::NotAllowed(_)) if self.apps[0].acknowledged.is_some() => {}
            Err(error) => panic!("{error}"),
        }
    }

    async fn step(mut self, step: Step) -> Self {
        let (n_apps, n_handles) = (self.apps.len(), self.handles.len());
        match step {
            Step::Publish { batched, words } => self.publish(batched, &words).await,
            Step::Read => self.read().await,
            Step::Acknowledge { .. } | Step::AcknowledgeUpTo { .. } if n_handles == 0 => {}
            Step::Acknowledge { by, delivery, bits } => {
                self.acknowledge(by, delivery % n_handles, bits).await;
            }
            Step::AcknowledgeUpTo { by, delivery, message, is_lost } => {
                self.acknowledge_up_to(by, delivery % n_handles, message, is_lost).await;
            }
            Step::Redeliver(which) => self.consumer(which).redeliver(None),
            Step::Replace(which, ack_style) => self.replace(which % n_apps, ack_style).await,
            Step::Reconnect(which) => self.connect(which % n_apps).await,
            Step::Seek { by, message, is_received, states_index } => {
                self.seek(by % n_apps, message, is_received, states_index).await;
            }
            Step::Bind(class) => self.bind(class),
            Step::Release => self.release().await,
            Step::Pause(is_paused) => self.pause(is_paused).await,
            Step::Recover { bits } => self.recover(bits).await,
            Step::Restart => {
                self.apps.iter_mut().for_each(|app| app.client = None);
                self.handles.iter_mut().for_each(|handle| handle.is_current = false);
                drop(self.topic);
                let wanted = self.harness.evaluated.wanted();
                self.harness = self.harness.restart().await;
                self.harness.evaluated.set_wanted(wanted);
                self.harness.bindings.acknowledgements().begin_period(Some(self.generation));
                self.harness.bindings.replace_controls([self.control.clone()]);
                self.topic = self.harness.topic("t").await;
                for which in 0..n_apps {
                    self.connect(which).await;
                }
            }
        }
        self
    }

    /// Unbinds the filter and checks that new consumers receive every message that was neither filtered out
    /// nor acknowledged, leaving an empty backlog.
    async fn finish(mut self) {
        self.bind(None);
        self.pause(false).await;
        for which in 0..self.apps.len() {
            self.replace(which, AckStyle::Modern).await;
        }
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        self.handles.clear();
        loop {
            self.release().await;
            self.read().await;
            for which in 0..self.handles.len() {
                self.acknowledge(0, which, u8::MAX).await;
            }
            self.handles.clear();
            let stats = until(&self.topic, |_| true).await;
            if (stats.msg_backlog, stats.unacked_messages, stats.filter.quarantined_now) == (0, 0, 0) {
                break;
            }
            assert!(tokio::time::Instant::now() < deadline, "the backlog did not drain: {stats:#?}");
        }
        let is_lost = |text: &&String| !self.intended.contains(*text) && !text.starts_with("no");
        assert_eq!(self.published.keys().filter(is_lost).collect::<Vec<_>>(), Vec::<&String>::new(), "lost");
    }
}

fn texts_in(delivery: &Delivery) -> usize {
    texts(&delivery.entry).len()
}

impl Handle {
    /// Returns the acknowledgement, if any, that the client sends for the tracker's current state.
    fn ack(&self) -> Option<Ack> {
        let unacked = (!self.tracker.is_empty()).then(|| self.tracker.iter().copied().collect());
        (self.by_index || unacked.is_none()).then_some(Ack { position: self.id, unacked, batch_size: None })
    }
}

async fn run_model(kind: SubscriptionType, class: Option<&str>, ack_style: AckStyle, steps: Vec<Step>) {
    let mut world = World::new(kind, class, ack_style).await;
    for step in steps {
        world = world.step(step).await;
    }
    world.finish().await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(31), ..ProptestConfig::default() })]

    #[test]
    fn ack_completes_only_the_intended_messages(
        kind in prop::sample::select(ALL_KINDS),
        (class, ack_style) in (classes(), ack_styles()),
        steps in prop::collection::vec(step(), 10..50),
    ) {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build().unwrap();
        runtime.block_on(run_model(kind, class, ack_style, steps));
    }
}
