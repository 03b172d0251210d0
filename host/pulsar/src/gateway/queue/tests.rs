//! Model test of acknowledgements and permits. The queue, the acknowledgement translation and the pipeline are
//! real; the broker and the client are models. A reconnect replaces the gateway's state, as another instance
//! would, while the client keeps its old messages and may acknowledge them later.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use weir_filter::retry::Backoff;
use weir_filter::{Binding, Bindings, Chain, FilterRef, OnFailure, Origin, Target, Worker};
use weir_pipeline::{EntryDecoder as _, Hooks, Job, SubscriptionContext};
use weir_registry::{Builtin, Registry};
use weir_types::{CallFailure, Cell, ClassName, Delay, Field, MessageFilter, Messages, TopicName, Verdict};
use weir_wire::pulsar::command::{AckType, CommandAck, CommandMessage, CompressionType, MessageIdData};
use weir_wire::pulsar::entry::{self, BatchBuilder, Entry};
use weir_wire::pulsar::{MessageMetadata, SingleMessageMetadata, ack_set};

use super::*;
use crate::PulsarEntryDecoder;
use crate::gateway::acks::{Acks, individual, position, whole};

/// A message: its entry and its stored batch index.
type Id = (usize, u32);

/// What the filter does with a message. Its sequence id says which.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Accept,
    Reject,
    /// Rescheduled every other time that the filter sees such a message.
    Late,
    /// Always rescheduled, and thus dead-lettered.
    Never,
}

struct ByFate(bool);

impl MessageFilter for ByFate {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        for row in rows {
            let Cell::Number(fate) = messages.cell(*row, 0) else { panic!("no sequence id") };
            self.0 ^= fate == Fate::Late as i64;
            verdicts.push(match fate {
                _ if fate == Fate::Reject as i64 => Verdict::Reject,
                _ if fate == Fate::Never as i64 || (fate == Fate::Late as i64 && self.0) => {
                    Verdict::Reschedule(Delay::from_millis(1))
                }
                _ => Verdict::Accept,
            });
        }
        Ok(())
    }
}

struct NoHooks;

impl Hooks for NoHooks {
    type Tag = RemoteTag;
}

/// The real pipeline with a [`ByFate`] filter.
struct Pipeline {
    chain: Arc<Chain>,
    worker: Worker,
    context: SubscriptionContext,
    _bindings: Bindings,
}

impl Pipeline {
    fn new() -> Self {
        let (class, topic) = (ClassName::new("test.ByFate").unwrap(), TopicName::new("t").unwrap());
        let filter = Builtin::filter(class.clone(), vec![Field::SequenceId], |_| Ok(Box::new(ByFate(false))));
        let bindings = Bindings::new(Registry::with_builtins(vec![filter]));
        let (target, filters) = (Target::Topic(topic.clone()), vec![FilterRef { class, config: None }]);
        let binding = Binding {
            target,
            subscription: None,
            filters,
            on_failure: OnFailure::Withhold,
            origin: Origin::Rest,
        };
        bindings.put(binding, []).unwrap();
        let chain = bindings.chain(&topic, "s").unwrap();
        let context = SubscriptionContext {
            topic,
            subscription: Some("s".into()),
            properties: Arc::default(),
            schemas: Arc::new(weir_pipeline::Schemas::default()),
        };
        Self { chain, worker: Worker::default(), context, _bindings: bindings }
    }

    fn run(&mut self, work: Work) -> Evaluated {
        let (decoder, mut hooks) = (PulsarEntryDecoder::new(1 << 20), NoHooks);
        // A dry run has no time slices, so the test does not depend on the machine's speed.
        let job = Job::new(&mut self.worker, &decoder, &self.context, EvaluationPurpose::DryRun, &mut hooks);
        Evaluated { results: job.run(Some(&self.chain.pin()), work.tasks).evaluated, ..Evaluated::default() }
    }
}

fn metadata() -> MessageMetadata {
    MessageMetadata { producer_name: "p".to_owned(), ..MessageMetadata::default() }
}

/// Builds a batch in which each payload is the message's stored index.
fn batch(fates: &[Fate]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (index, fate) in (0..).zip(fates) {
        batch.push(SingleMessageMetadata { sequence_id: Some(*fate as u64), ..Default::default() }, &[index]);
    }
    batch.finish(metadata(), CompressionType::Lz4).unwrap()
}

fn at(entry: usize) -> Position {
    Position { ledger: 1, entry: entry as u64 }
}

fn received(entry: usize, bytes: Bytes, ack_set: Vec<i64>) -> Received {
    Received::new(
        CommandMessage { message_id: whole(at(entry)), ack_set, ..CommandMessage::default() },
        bytes,
    )
}

fn rules(is_shared: bool, form: PartialBatches) -> Rules {
    let backoff = Backoff::Exponential { initial: Duration::from_secs(1), max: Duration::from_secs(1) };
    Rules { is_shared, form, retry: RetryPolicy::new(2, backoff), max_waiting: 4, max_bytes: 16 << 20 }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Dispatch,
    Evaluate,
    Publish {
        succeeds: bool,
    },
    Tick,
    /// The application takes a message from the client's receiver queue.
    Take,
    /// It acknowledges one of the messages that it has taken.
    Ack {
        nth: usize,
        is_cumulative: bool,
    },
    Reconnect,
}

/// One delivery of an entry, as the client tracks it.
struct Tracker {
    entry: usize,
    /// The stored index of each slot, and whether the client still has to acknowledge it.
    slots: Vec<(Option<u32>, bool)>,
}

struct World {
    fates: Vec<Vec<Fate>>,
    rules: Rules,
    receiver_queue: u32,
    now: Instant,
    pipeline: Pipeline,
    queue: Queue,
    acks: Acks,
    work: Option<Work>,
    letters: Option<Vec<DeadLetters>>,
    // The broker.
    unacked: BTreeSet<Id>,
    next_entry: usize,
    broker_permits: i64,
    dead_lettered: HashSet<Id>,
    // The client.
    client_permits: i64,
    trackers: Vec<Tracker>,
    /// Messages, each as its tracker and slot.
    incoming: VecDeque<(usize, usize)>,
    taken: Vec<(usize, usize)>,
    /// The messages that the application has seen, and those that it has meant to acknowledge.
    seen: HashSet<Id>,
    done: HashSet<Id>,
}

impl World {
    fn new(fates: Vec<Vec<Fate>>, rules: Rules, receiver_queue: u32) -> Self {
        let ids = fates
            .iter()
            .enumerate()
            .flat_map(|(entry, fates)| (0..fates.len() as u32).map(move |index| (entry, index)));
        let mut world = Self {
            unacked: ids.collect(),
            fates,
            rules,
            receiver_queue,
            now: Instant::now(),
            pipeline: Pipeline::new(),
            queue: Queue::new(rules, 0),
            acks: Acks::new(rules.form),
            work: None,
            letters: None,
            next_entry: 0,
            broker_permits: 0,
            dead_lettered: HashSet::new(),
            client_permits: 0,
            trackers: Vec::new(),
            incoming: VecDeque::new(),
            taken: Vec::new(),
            seen: HashSet::new(),
            done: HashSet::new(),
        };
        world.step(Step::Reconnect);
        world
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Dispatch => self.dispatch(),
            Step::Evaluate => {
                if let Some(work) = self.work.take() {
                    self.queue.evaluated(self.pipeline.run(work), self.now);
                }
            }
            Step::Publish { succeeds } => {
                if let Some(letters) = self.letters.take() {
                    let ids = |letters: &DeadLetters| {
                        letters
                            .messages
                            .keys()
                            .map(|index| (letters.entry.position().entry as usize, *index))
                            .collect::<Vec<_>>()
                    };
                    self.dead_lettered.extend(letters.iter().filter(|_| succeeds).flat_map(ids));
                    self.queue.published(if succeeds { Ok(()) } else { Err("down".to_owned()) }, self.now);
                }
            }
            Step::Tick => self.now += Duration::from_secs(1),
            Step::Take => {
                if let Some(message) = self.incoming.pop_front() {
                    self.seen.insert(self.id(message));
                    self.taken.push(message);
                    self.grant(1);
                }
            }
            Step::Ack { nth, is_cumulative } if !self.taken.is_empty() => {
                let message = self.taken.remove(nth % self.taken.len());
                self.acknowledge(message, is_cumulative && !self.rules.is_shared);
            }
            Step::Ack { .. } => {}
            Step::Reconnect => {
                (self.queue, self.acks) = (Queue::new(self.rules, 0), Acks::new(self.rules.form));
                (self.work, self.letters, self.next_entry, self.broker_permits, self.client_permits) =
                    (None, None, 0, 0, 0);
                self.incoming.clear();
                self.grant(self.receiver_queue);
            }
        }
        self.advance();
    }

    fn id(&self, (tracker, slot): (usize, usize)) -> Id {
        (self.trackers[tracker].entry, self.trackers[tracker].slots[slot].0.unwrap())
    }

    fn grant(&mut self, permits: u32) {
        self.client_permits += i64::from(permits);
        self.queue.grant(permits);
    }

    fn dispatch(&mut self) {
        let Some(&(entry, _)) =
            self.unacked.range((self.next_entry, 0)..).next().filter(|_| self.broker_permits > 0)
        else {
            return;
        };
        let unacked: Vec<u32> =
            self.unacked.range((entry, 0)..(entry + 1, 0)).map(|(_, index)| *index).collect();
        (self.next_entry, self.broker_permits) = (entry + 1, self.broker_permits - unacked.len() as i64);
        let ack_set =
            if unacked.len() < self.fates[entry].len() { ack_set::from_unacked(unacked) } else { Vec::new() };
        self.queue.receive(received(entry, batch(&self.fates[entry]), ack_set), None, self.now);
    }

    fn advance(&mut self) {
        self.work = self.work.take().or_else(|| self.queue.work(self.now));
        self.letters = self.letters.take().or_else(|| self.queue.dead_letters());
        let output = self.queue.output(Shortage::None, self.now);
        self.broker_permits += i64::from(output.permits);
        self.broker_ack(&individual(0, output.rejected));
        for delivery in output.deliveries {
            self.acks.delivered(
                delivery.entry.position(),
                delivery.entry.messages,
                delivery.offered,
                delivery.shown,
            );
            self.client_receives(&delivery.entry);
        }
    }

    fn client_receives(&mut self, delivered: &Received) {
        assert!(self.client_permits > 0, "delivered without a permit");
        let batch = Entry::parse(&delivered.bytes).unwrap().open(1 << 20).unwrap();
        let (entry, ack_set) = (delivered.position().entry as usize, &delivered.command.ack_set);
        let is_shown = |slot| ack_set.is_empty() || ack_set::is_unacked(ack_set, slot);
        let mut slots = Vec::new();
        for (slot, message) in (0..).zip(batch.messages()) {
            let index = message.payload().first().map(|index| u32::from(*index));
            let fate = index.map(|index| self.fates[entry][index as usize]);
            assert!(!matches!(fate, Some(Fate::Reject | Fate::Never)), "a client received rejected content");
            // These clients track empty slots too, and so never complete a masked batch by themselves.
            slots.push((index, true));
            if is_shown(slot) {
                self.client_permits -= 1;
                self.incoming.push_back((self.trackers.len(), slot as usize));
            } else if self.rules.form == (PartialBatches::Masked { counts_empty_slots: true }) {
                self.client_permits -= 1;
                self.grant(1);
            }
        }
        self.trackers.push(Tracker { entry, slots });
    }

    fn acknowledge(&mut self, (tracker, slot): (usize, usize), is_cumulative: bool) {
        let id = self.id((tracker, slot));
        self.done.extend(self.seen.iter().filter(|seen| **seen == id || (is_cumulative && **seen < id)));
        let slots = &mut self.trackers[tracker].slots;
        slots[if is_cumulative { 0 } else { slot }..=slot]
            .iter_mut()
            .for_each(|(_, is_open)| *is_open = false);
        let ack_set = ack_set::from_unacked(
            (0..).zip(&*slots).filter(|(_, (_, is_open))| *is_open).map(|(slot, _)| slot),
        );
        let ack_type = if is_cumulative { AckType::Cumulative } else { AckType::Individual };
        let ack = CommandAck {
            ack_type: ack_type.into(),
            ..individual(0, vec![MessageIdData { ack_set, ..whole(at(id.0)) }])
        };
        let sent = self.acks.translate(&ack).map_or(vec![ack], |translated| translated.to_broker);
        sent.iter().for_each(|ack| self.broker_ack(ack));
    }

    fn broker_ack(&mut self, ack: &CommandAck) {
        for id in &ack.message_id {
            let is_acked = |(entry, index): &Id| match (*entry as u64).cmp(&id.entry_id) {
                std::cmp::Ordering::Less => ack.ack_type() == AckType::Cumulative,
                std::cmp::Ordering::Equal => !ack_set::is_unacked(&id.ack_set, *index),
                std::cmp::Ordering::Greater => false,
            };
            for message in self.unacked.extract_if(.., is_acked) {
                let is_final = self.fates[message.0][message.1 as usize] == Fate::Reject
                    || self.dead_lettered.contains(&message);
                assert!(is_final || self.done.contains(&message), "{message:?} is lost");
            }
        }
    }

    /// Lets everything succeed until nothing is left to do.
    fn settle(&mut self) {
        let ack = Step::Ack { nth: 0, is_cumulative: false };
        let round =
            [Step::Dispatch, Step::Evaluate, Step::Publish { succeeds: true }, Step::Tick, Step::Take, ack];
        (0..400).flat_map(|_| round).for_each(|step| self.step(step));
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => Just(Step::Dispatch),
        6 => Just(Step::Evaluate),
        2 => any::<bool>().prop_map(|succeeds| Step::Publish { succeeds }),
        3 => Just(Step::Tick),
        6 => Just(Step::Take),
        4 => (0..8_usize, prop::bool::weighted(0.3)).prop_map(|(nth, is_cumulative)| Step::Ack { nth, is_cumulative }),
        1 => Just(Step::Reconnect),
    ];
    prop::collection::vec(step, 0..150)
}

fn fates() -> impl Strategy<Value = Vec<Vec<Fate>>> {
    let fate = prop_oneof![5 => Just(Fate::Accept), 5 => Just(Fate::Reject), 1 => Just(Fate::Late), 1 => Just(Fate::Never)];
    prop::collection::vec(prop::collection::vec(fate, 1..6), 1..12)
}

const FORMS: [PartialBatches; 3] = [
    PartialBatches::Rewritten,
    PartialBatches::Masked { counts_empty_slots: false },
    PartialBatches::Masked { counts_empty_slots: true },
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(33), ..ProptestConfig::default() })]

    #[test]
    fn model_loses_nothing_and_empties_the_backlog(
        (fates, steps) in (fates(), steps()),
        (is_shared, form, receiver_queue) in (any::<bool>(), prop::sample::select(&FORMS[..]), 1..12_u32),
    ) {
        let mut world = World::new(fates, rules(is_shared, form), receiver_queue);
        steps.into_iter().for_each(|step| world.step(step));
        world.settle();
        prop_assert_eq!(&world.unacked, &BTreeSet::new());
        prop_assert_eq!((world.queue.bytes(), world.queue.queued), (0, 0));
        prop_assert_eq!((world.client_permits, world.broker_permits), (receiver_queue.into(), receiver_queue.into()));
    }
}

/// Adds chunk `index` of three as the entry of that number.
fn receive_chunk(queue: &mut Queue, index: i32, fate: Fate, now: Instant) {
    let (uuid, sequence_id) = (Some("u".to_owned()), fate as u64);
    let bytes = entry::write(
        &MessageMetadata {
            uuid,
            sequence_id,
            num_chunks_from_msg: Some(3),
            chunk_id: Some(index),
            ..metadata()
        },
        b"x",
    );
    let chunk = PulsarEntryDecoder::new(100).delivery_metadata(&bytes).chunk;
    queue.receive(received(index as usize, bytes, Vec::new()), chunk, now);
}

#[test]
fn chunks_share_the_outcome_of_the_first() {
    for (fate, opposite) in [(Fate::Accept, Fate::Reject), (Fate::Reject, Fate::Accept)] {
        let (mut queue, now) = (Queue::new(rules(false, PartialBatches::Rewritten), 10), Instant::now());
        receive_chunk(&mut queue, 0, fate, now);
        let mut work = queue.work(now).unwrap();
        assert!(matches!(std::mem::take(&mut work.tasks[0].chunks), FollowingChunks::Incomplete));
        receive_chunk(&mut queue, 1, opposite, now);
        queue.evaluated(Pipeline::new().run(work), now);
        receive_chunk(&mut queue, 2, opposite, now);
        assert!(queue.work(now).is_none());
        let Output { deliveries, rejected, .. } = queue.output(Shortage::None, now);
        let delivered: Vec<Position> = deliveries.iter().map(|delivery| delivery.entry.position()).collect();
        let rejected: Vec<Position> = rejected.iter().map(position).collect();
        let all = vec![at(0), at(1), at(2)];
        assert_eq!((delivered, rejected), if fate == Fate::Accept { (all, vec![]) } else { (vec![], all) });
    }
}

#[test]
fn paused_consumer_discards_what_exceeds_its_memory_and_then_reconnects() {
    let rules = Rules { max_bytes: 2000, ..rules(false, PartialBatches::Rewritten) };
    let (mut queue, now) = (Queue::new(rules, 1000), Instant::now());
    queue.receive(received(0, batch(&[Fate::Accept]), Vec::new()), None, now);
    queue.work(now).unwrap();
    queue.evaluated(
        Evaluated { pause: Some(("no such filter".to_owned(), Duration::ZERO)), ..Evaluated::default() },
        now,
    );
    (1..100).for_each(|entry| queue.receive(received(entry, batch(&[Fate::Accept]), Vec::new()), None, now));
    assert!(queue.bytes() < 2500 && !queue.must_reconnect());
    assert_eq!(queue.pause_reason().as_deref(), Some("no such filter"));

    let work = queue.work(now).unwrap();
    queue.evaluated(Pipeline::new().run(work), now);
    let output = queue.output(Shortage::None, now);
    assert_eq!((output.deliveries.len(), output.rejected.len(), output.permits), (5, 0, 0));
    assert!(queue.must_reconnect());
}

#[test]
fn assembly_needs_no_permits_of_the_client_and_stops_at_the_total_limit() {
    let (mut queue, now) = (Queue::new(rules(false, PartialBatches::Rewritten), 1), Instant::now());
    receive_chunk(&mut queue, 0, Fate::Accept, now);
    assert_eq!(queue.output(Shortage::Total, now).permits, 0);
    assert!(queue.output(Shortage::Connection, now).permits > 0);
}

#[test]
fn rewind_inside_a_chunked_message_acknowledges_and_delivers_nothing() {
    let (mut queue, now) = (Queue::new(rules(false, PartialBatches::Rewritten), 10), Instant::now());
    [0, 1, 0].into_iter().for_each(|index| receive_chunk(&mut queue, index, Fate::Accept, now));
    let Output { deliveries, rejected, .. } = queue.output(Shortage::None, now);
    assert!(deliveries.is_empty() && rejected.is_empty() && queue.must_reconnect());
}
