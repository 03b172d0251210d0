//! Model test of acknowledgements and permits. The queue, the acknowledgement translation and the pipeline are
//! real; the broker and the client are models. A reconnect replaces the gateway's state, as another instance
//! would, while the client keeps its old messages and may acknowledge them later.

use std::collections::HashSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use weir_pulsar_common::{BatchSupport, Masking};
use weir_state::Mark;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{AckType, CommandAck};

use super::*;
use crate::delivery::acks::{Acks, individual};
use crate::delivery::batch_form::FormChooser;
use crate::delivery::numbering::EarlierDeliveries;

/// A message: its entry and its stored batch index.
type Id = (usize, u32);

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
    /// The client empties its receiver queue and asks for all unacknowledged messages.
    Redeliver,
    SwapFilter,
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
    client: BatchSupport,
    acks_by_index: bool,
    marks: Vec<Mark>,
    accepts_disputed: bool,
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
    /// The last entry that has been published.
    last_entry: Option<usize>,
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
    fn new(
        fates: Vec<Vec<Fate>>,
        rules: Rules,
        (client, acks_by_index): (BatchSupport, bool),
        receiver_queue: u32,
    ) -> Self {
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
            acks: Acks::new(FormChooser::default(), EarlierDeliveries::new(true)),
            client,
            acks_by_index,
            marks: Vec::new(),
            accepts_disputed: true,
            last_entry: None,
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
                self.acknowledge(message, is_cumulative && self.rules.dispatch == Dispatch::Single);
            }
            Step::Ack { .. } => {}
            Step::SwapFilter => self.accepts_disputed ^= true,
            Step::Redeliver => {
                let queued = std::mem::take(&mut self.incoming).len();
                self.grant(queued as u32);
                self.rewind();
            }
            Step::Reconnect => {
                let shares = self.rules.dispatch != Dispatch::Single;
                let forms = FormChooser::new(self.client, shares, usize::MAX, Some(self.marks.clone()));
                let mut earlier = EarlierDeliveries::new(self.marks.contains(&Mark::Rewritten));
                earlier.end_at(at(self.last_entry.unwrap_or(usize::MAX)));
                (self.queue, self.acks) = (Queue::new(self.rules, 0), Acks::new(forms, earlier));
                (self.work, self.letters, self.next_entry, self.broker_permits, self.client_permits) =
                    (None, None, 0, 0, 0);
                self.incoming.clear();
                self.grant(self.receiver_queue);
            }
        }
        self.advance();
    }

    fn rewind(&mut self) {
        self.queue.redeliver(&[]);
        self.acks.forms.rewound(&[]);
        self.next_entry = 0;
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
        let resolve = |fate: &Fate| {
            if *fate == Fate::Disputed && !self.accepts_disputed { Fate::Reject } else { *fate }
        };
        self.last_entry = self.last_entry.max(Some(entry));
        let bytes = match &self.fates[entry][..] {
            [fate] if entry % 7 != 3 => single(resolve(fate)),
            fates => batch(&fates.iter().map(resolve).collect::<Vec<_>>()),
        };
        let entry = received(entry, &bytes, ack_set);
        let form = self.acks.form(&entry);
        self.queue.receive(entry, None, form, self.now);
    }

    fn advance(&mut self) {
        if let Some(mark) = self.acks.forms.unrecorded() {
            self.marks.push(mark);
            self.acks.forms.recorded(mark);
        }
        if let Some(delivery) = self.acks.forms.start_resend(self.now) {
            self.queue.repeat(delivery);
        }
        if self.acks.forms.take_fallback() {
            self.rewind();
        }
        self.work = self.work.take().or_else(|| self.queue.work(self.now));
        self.letters = self.letters.take().or_else(|| self.queue.dead_letters());
        let mut sent = Vec::new();
        self.queue.deliver(|delivery| {
            let (command, permits) = self.acks.deliver(delivery, self.now)?;
            sent.push(Received::new(command, &delivery.bytes));
            Some(permits)
        });
        check_indexes(&self.queue);
        let output = self.queue.output(self.now);
        self.broker_permits += i64::from(output.permits);
        self.broker_ack(&individual(0, output.rejected));
        if output.rewinds {
            self.next_entry = 0;
        }
        sent.iter().for_each(|entry| self.client_receives(entry));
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
            } else if self.client.counts_empty_slots {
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
        if !ack_set.is_empty() && !self.acks_by_index {
            return;
        }
        let ack_type = if is_cumulative { AckType::Cumulative } else { AckType::Individual };
        let ack = CommandAck {
            ack_type: ack_type.into(),
            ..individual(0, vec![MessageIdData { ack_set, ..whole(at(id.0)) }])
        };
        let sent = self.acks.translate(ack, self.now).to_broker;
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
                let is_final =
                    matches!(self.fates[message.0][message.1 as usize], Fate::Reject | Fate::Disputed)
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
        1 => Just(Step::Redeliver),
        2 => Just(Step::SwapFilter),
    ];
    prop::collection::vec(step, 0..150)
}

fn fates() -> impl Strategy<Value = Vec<Vec<Fate>>> {
    let fate = prop_oneof![5 => Just(Fate::Accept), 3 => Just(Fate::Reject), 3 => Just(Fate::Disputed), 1 => Just(Fate::Late), 1 => Just(Fate::Never)];
    // Only entries of one message form runs.
    let entries = |sizes| prop::collection::vec(prop::collection::vec(fate.clone(), sizes), 1..12);
    prop_oneof![3 => entries(1..6), 1 => entries(1..2)]
}

/// A client, and whether it acknowledges by index.
fn clients() -> impl Strategy<Value = (BatchSupport, bool)> {
    let masking = prop::sample::select(vec![
        Masking::Always,
        Masking::ByDefault,
        Masking::WithIndexAcks,
        Masking::Never,
    ]);
    (masking, any::<[bool; 2]>()).prop_map(|(masking, [is_java, by_index])| {
        (
            BatchSupport {
                masking,
                skips_hidden: true,
                counts_empty_slots: !is_java,
                is_java,
                declines_masking: false,
            },
            by_index || masking == Masking::Always,
        )
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(33), ..ProptestConfig::default() })]

    #[test]
    fn model_loses_nothing_and_empties_the_backlog(
        (fates, steps) in (fates(), steps()),
        (client, receiver_queue) in (clients(), 1..12_u32),
        dispatch in prop::sample::select(vec![Dispatch::Single, Dispatch::ByKey, Dispatch::Shared]),
    ) {
        let mut world = World::new(fates, rules(dispatch), client, receiver_queue);
        steps.into_iter().for_each(|step| world.step(step));
        world.settle();
        prop_assert_eq!(&world.unacked, &BTreeSet::new());
        prop_assert_eq!((world.queue.bytes(), world.queue.queued), (0, 0));
        prop_assert_eq!(world.client_permits, i64::from(receiver_queue));
        // Only a consumer that has the subscription to itself reads ahead, and only if something is rejected.
        let reads_ahead = dispatch == Dispatch::Single && world.fates.concat().iter().any(|fate| *fate != Fate::Accept);
        let most = if reads_ahead { 1000 } else { world.client_permits };
        prop_assert!((world.client_permits..=most).contains(&world.broker_permits), "{}", world.broker_permits);
    }
}
