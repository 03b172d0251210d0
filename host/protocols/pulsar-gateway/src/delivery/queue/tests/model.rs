//! Model test of batch forms, acknowledgements and permits. The queue, [`Acks`] and the pipeline are real; the broker,
//! the [client] and the application are models.
//!
//! A reconnect replaces the gateway's state, as another instance would, while the client keeps its old messages and may
//! acknowledge them later. A loss or a duplicate fails the test, unless it is a [known] difference.
//! After a [recovery], the messages that an earlier filter has rejected must have arrived too.

mod cases;
mod client;
mod known;
mod recovery;
mod stored_filter;

use std::collections::{HashMap, HashSet};

use weir_pipeline::ResumePoint;
use weir_pipeline::resend::NO_INDEX_ACKS;
use weir_pulsar_common::Masking;
use weir_state::{Mark, Record};
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{AckType, CommandAck};

use self::client::{Client, Library, Message};
use self::known::{History, Origin, Setting};
use self::recovery::{Recoveries, RecoveryStep};
use self::stored_filter::{StoredFilter, StoredStep};
use super::*;
use crate::delivery::acks::{self, Acks, Effects, Event, individual};
use crate::delivery::batch_form::{Circumstances, Subscriber};

/// A message: its entry and its stored batch index.
type Id = (usize, u32);

#[derive(Clone, Copy, Debug)]
enum Step {
    Dispatch,
    Evaluate,
    Publish {
        succeeds: bool,
    },
    /// The gateway delivers all that it can without a timer.
    Deliver,
    /// The client sends its acknowledgements, and this many seconds pass.
    Wait(u64),
    /// The application takes a message from the client's receiver queue.
    Take,
    /// It is done with one of the messages that it has taken, or fails on it.
    Finish {
        nth: usize,
        succeeds: bool,
    },
    /// It takes this many messages, and acknowledges each at once. It fails on those whose stored index is in the mask.
    Process {
        count: usize,
        failing: u8,
    },
    /// The same for the messages of this many deliveries.
    ProcessCopies {
        copies: usize,
        failing: u8,
    },
    /// The client asks for the failed messages again.
    Nack,
    /// It publishes the batch of a failed message to its dead-letter topic instead, as Java does.
    DeadLetter,
    /// It empties its receiver queue and asks for all unacknowledged messages.
    Redeliver,
    Reconnect(PendingAcks),
    /// The application closes its consumer and starts again.
    Restart,
    /// It seeks to an id that it has received, or to the producer's id of any message.
    Seek {
        nth: usize,
        is_received: bool,
    },
    /// An operator pauses or resumes the subscription.
    Pause(bool),
    /// A recovery skips the messages of acknowledged entries whose stored index is in the mask, and rewinds.
    Recover {
        skipped: u8,
    },
    Change(Setting),
    Stored(StoredStep),
    Recovery(RecoveryStep),
}

/// What becomes of the client's collected acknowledgements in a reconnect.
#[derive(Clone, Copy, Debug)]
enum PendingAcks {
    Kept,
    SentBeforeSuccess,
    Lost,
}

/// How the application acknowledges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    Individually,
    Cumulatively,
    /// Every third time cumulatively.
    Mixed,
}

/// Everything that stays the same during a run.
#[derive(Clone, Debug)]
struct Case {
    fates: Vec<Vec<Fate>>,
    dispatch: Dispatch,
    library: Library,
    style: Style,
    receiver_queue: u32,
    setting: Setting,
    /// Whether an earlier consumer has acknowledged by index.
    follows_index_acks: bool,
    /// Whether the subscription stores the filter. `setting` is then only what the gateway has last read.
    is_stored: bool,
}

/// The gateway's state for one connection.
#[derive(Default)]
struct Connection {
    acks: Acks,
    may_hold_rewritten: bool,
    /// `None` until the consumer is filtered.
    queue: Option<Queue>,
    /// The setting as it was last consulted, and whether it has changed since.
    setting: Setting,
    is_outdated: bool,
    work: Option<Work>,
    letters: Option<Vec<DeadLetters>>,
    /// For each entry, what held when the broker last sent it: whether it could be rewritten, and which of its messages
    /// the client had reported as acknowledged.
    dispatched: HashMap<usize, (bool, Vec<Id>)>,
    /// Present if the subscription stores the filter.
    stored: Option<StoredFilter>,
}

struct World {
    case: Case,
    setting: Setting,
    now: Instant,
    pipeline: Pipeline,
    marks: Vec<Mark>,
    resume_points: Vec<ResumePoint>,
    connection: Connection,
    connections: usize,
    history: History,
    is_paused: bool,
    /// The messages that a recovery skips.
    skipped: HashSet<Id>,
    /// Whether any recovery has skipped a message.
    has_skipped: bool,
    recoveries: Recoveries,
    // The broker.
    unacked: BTreeSet<Id>,
    /// The entries that the consumer has.
    sent: BTreeSet<usize>,
    /// The last entry that has been published.
    last_entry: Option<usize>,
    broker_permits: i64,
    /// The messages that a filter has rejected or the gateway has quarantined.
    withheld: HashSet<Id>,
    /// Whether the filter that the cluster stores now rejects the disputed messages.
    stored_rejects: bool,
    // The client and the application.
    client: Client,
    client_permits: i64,
    /// The messages that the application has taken, in that order; those that it still holds; those that have failed.
    seen: Vec<Message>,
    taken: Vec<Message>,
    failed: Vec<Message>,
    /// The messages that it has meant to acknowledge.
    done: HashSet<Id>,
    /// Those whose individual acknowledgements wait in the client, and those whose have reached the gateway.
    collected: Vec<Id>,
    reported: HashSet<Id>,
}

impl World {
    fn new(case: Case) -> Self {
        let mut history = History::default();
        history.mixes_acks = case.style == Style::Mixed;
        let mut marks = Vec::new();
        if case.follows_index_acks {
            marks = vec![Mark::IndexAcks, Mark::OptionalIndexAcks];
            history.add_index_ack(case.library, case.setting, true);
        }
        let mut world = Self {
            unacked: all_ids(&case.fates).collect(),
            setting: case.setting,
            stored_rejects: case.setting.rejects_disputed,
            client: Client::new(case.library),
            case,
            now: Instant::now(),
            pipeline: Pipeline::new(),
            marks,
            resume_points: Vec::new(),
            connection: Connection::default(),
            connections: 0,
            history,
            is_paused: false,
            skipped: HashSet::new(),
            has_skipped: false,
            recoveries: Recoveries::default(),
            sent: BTreeSet::new(),
            last_entry: None,
            broker_permits: 0,
            withheld: HashSet::new(),
            client_permits: 0,
            seen: Vec::new(),
            taken: Vec::new(),
            failed: Vec::new(),
            done: HashSet::new(),
            collected: Vec::new(),
            reported: HashSet::new(),
        };
        world.step(Step::Reconnect(PendingAcks::Kept));
        world
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Dispatch => self.dispatch(),
            Step::Evaluate => {
                if let Connection { work, queue: Some(queue), .. } = &mut self.connection
                    && let Some(work) = work.take()
                {
                    let paused = || Evaluated {
                        pause: Some(
                            weir_filter::Paused::unavailable(weir_filter::PauseReason::Rewinding).into(),
                        ),
                        ..Evaluated::default()
                    };
                    queue
                        .evaluated(if self.is_paused { paused() } else { self.pipeline.run(work) }, self.now);
                }
            }
            Step::Publish { succeeds } => self.publish_dead_letters(succeeds),
            Step::Deliver => {
                while self.next_entry().is_some() || self.connection.work.is_some() {
                    self.step(Step::Dispatch);
                    self.step(Step::Evaluate);
                }
            }
            Step::Wait(seconds) => {
                self.flush();
                self.now += Duration::from_secs(seconds) + Duration::from_millis(300);
            }
            Step::Take => _ = self.take(),
            Step::Finish { .. } if self.taken.is_empty() => {}
            Step::Finish { nth, succeeds } => self.finish(nth % self.taken.len(), succeeds),
            Step::Process { count, failing } => {
                for _ in 0..count {
                    let Some((_, index)) = self.take() else { break };
                    self.finish(self.taken.len() - 1, failing & (1 << index) == 0);
                }
            }
            Step::ProcessCopies { copies, failing } => {
                let queued = Vec::from_iter(self.client.incoming.iter().map(|(copy, _)| copy));
                let count = queued.chunk_by(PartialEq::eq).take(copies).flatten().count();
                self.step(Step::Process { count, failing });
            }
            Step::Nack if self.failed.is_empty() => {}
            Step::Nack if self.case.dispatch != Dispatch::Single => {
                let entries = self.failed.drain(..).map(|(copy, _)| at(self.client.copies[copy].entry));
                let entries = Vec::from_iter(entries);
                self.request_redelivery(&entries);
            }
            Step::Nack | Step::Redeliver => {
                self.failed.clear();
                let queued = std::mem::take(&mut self.client.incoming).len();
                self.request_redelivery(&[]);
                self.grant(queued as u32);
            }
            Step::DeadLetter => self.dead_letter(),
            Step::Reconnect(pending) => self.reconnect(pending),
            Step::Restart => {
                self.flush();
                self.report(Event::Closed);
                self.replace_client();
                self.reconnect(PendingAcks::Kept);
            }
            Step::Seek { nth, is_received } => self.seek(nth, is_received),
            Step::Pause(is_paused) => self.pause(is_paused),
            Step::Recover { skipped } => self.recover(skipped),
            Step::Change(setting) => {
                // A subscription with a pause or a recovery has a chain.
                let is_bound = setting.is_bound || self.is_paused || self.pipeline.chain.recovery().is_some();
                self.setting = Setting { is_bound, ..setting };
                self.connection.is_outdated = true;
            }
            Step::Stored(step) => self.stored_step(step),
            Step::Recovery(step) => self.recovery_step(step),
        }
        self.advance();
        self.end_complete_recovery();
    }

    /// Lets everything succeed until nothing is left to do.
    fn settle(&mut self) {
        self.step(Step::Pause(false));
        // A client that has dropped a whole batch as acknowledged completes it with its next cumulative acknowledgement.
        self.unacked.insert((self.case.fates.len(), 0));
        self.case.fates.push(vec![Fate::Accept]);
        if self.case.style == Style::Mixed {
            self.case.style = Style::Cumulatively;
        }
        for round in 0..400 {
            self.step(Step::Wait(if round < 30 { 1 } else { 60 }));
            self.step(Step::Deliver);
            self.step(Step::Publish { succeeds: true });
            if self.case.is_stored {
                self.step(Step::Stored(StoredStep::Serve));
                self.step(Step::Stored(StoredStep::Answer { succeeds: true }));
            }
            while !self.taken.is_empty() {
                self.step(Step::Finish { nth: 0, succeeds: true });
            }
            self.step(Step::Process { count: usize::MAX, failing: 0 });
            self.step(Step::Nack);
            // Most clients never complete the entry that they have sought, with any broker.
            if round == 20 && self.client.start.is_some() {
                self.step(Step::Restart);
            }
            let is_idle = self.connection.queue.as_ref().is_none_or(|queue| queue.bytes() == 0);
            if is_idle && self.unacked.is_empty() && self.client.incoming.is_empty() {
                return;
            }
        }
        panic!("the consumer is stuck with {:?}", self.unacked);
    }
}

/// The application and the client.
impl World {
    fn take(&mut self) -> Option<Id> {
        let message = self.client.incoming.pop_front()?;
        self.seen.push(message);
        self.taken.push(message);
        self.recoveries.arrived.insert(self.client.id(message));
        self.grant(1);
        Some(self.client.id(message))
    }

    fn finish(&mut self, nth: usize, succeeds: bool) {
        let message = self.taken.remove(nth);
        let id = self.client.id(message);
        let place = self.seen.iter().position(|seen| *seen == message).unwrap();
        match self.case.style {
            _ if !succeeds => self.failed.push(message),
            Style::Individually => self.acknowledge(message),
            Style::Mixed if place % 3 != 2 => self.acknowledge(message),
            Style::Cumulatively | Style::Mixed => {
                self.done
                    .extend(self.seen.iter().map(|seen| self.client.id(*seen)).filter(|seen| *seen <= id));
                self.client.acknowledge_up_to(message);
            }
        }
    }

    fn acknowledge(&mut self, message: Message) {
        self.done.insert(self.client.id(message));
        self.collected.extend(self.client.acknowledge(message));
    }

    fn replace_client(&mut self) {
        self.client = Client::new(self.case.library);
        self.history.origins.clear();
        self.history.sought = None;
        (self.seen, self.taken, self.failed) = Default::default();
    }

    /// The application wants every message after the one that it seeks, and no other.
    fn seek(&mut self, nth: usize, is_received: bool) {
        let all = Vec::from_iter(all_ids(&self.case.fates));
        let (target, slot, size) = match self.seen.get(nth % self.seen.len().max(1)).filter(|_| is_received) {
            Some(&message) => (self.client.id(message), message.1, self.client.copies[message.0].slots.len()),
            None => {
                (all[nth % all.len()], all[nth % all.len()].1, self.case.fates[all[nth % all.len()].0].len())
            }
        };
        self.flush();
        self.skip(HashSet::new(), None);
        self.recoveries.has_sought = true;
        self.replace_client();
        self.client.start = Some((target.0, slot));
        self.history.sought = Some(target);
        self.unacked = all.iter().copied().filter(|id| id.0 >= target.0).collect();
        self.done = all.into_iter().filter(|id| *id <= target).collect();
        (self.withheld, self.reported) = Default::default();
        self.resume_points =
            Vec::from_iter(self.case.library.kind.seek_point(&self.client.seek_id(size as u32)));
        self.reconnect(PendingAcks::Kept);
        // That is all that the record says.
        self.resume_points.iter_mut().for_each(|point| point.prefers_mask = false);
    }

    fn pause(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) == is_paused {
            return;
        }
        (self.setting.is_bound, self.connection.is_outdated) = (true, true);
        self.consult();
        let Connection { acks, queue: Some(queue), .. } = &mut self.connection else { return };
        for entry in if is_paused { queue.take_entries() } else { Vec::new() } {
            let form = acks.receive(&entry);
            queue.add(entry, None, form, self.now);
        }
    }

    /// The application is stopped meanwhile, and then wants every message that is not skipped.
    fn recover(&mut self, mask: u8) {
        self.flush();
        let is_done = |entry| self.unacked.iter().all(|id| id.0 != entry);
        let skipped =
            all_ids(&self.case.fates).filter(|(entry, index)| is_done(*entry) && mask & (1 << index) != 0);
        let skipped = HashSet::from_iter(skipped);
        let end = (!skipped.is_empty()).then_some(Position::MAX);
        self.skip(skipped, end);
        self.replace_client();
        self.unacked = all_ids(&self.case.fates).collect();
        (self.done, self.reported, self.withheld) = (HashSet::new(), HashSet::new(), self.skipped.clone());
        self.setting.is_bound = true;
        self.resume_points.clear();
        self.reconnect(PendingAcks::Kept);
    }

    fn dead_letter(&mut self) {
        let has_policy = self.case.library.support().is_java && self.case.dispatch != Dispatch::Single;
        let Some((copy, _)) = self.failed.pop_if(|_| has_policy) else { return };
        let entry = self.client.copies[copy].entry;
        let latest = self.client.copies.iter().rposition(|copy| copy.entry == entry).unwrap();
        let published = self.client.acknowledge_entry(latest);
        self.recoveries.arrived.extend(&published);
        self.done.extend(published);
    }

    fn grant(&mut self, permits: u32) {
        self.consult();
        self.client_permits += i64::from(permits);
        match &mut self.connection.queue {
            Some(queue) => queue.grant(permits),
            None => self.broker_permits += i64::from(permits),
        }
    }

    /// Hands an entry to the client. A broker charges no permits for the slots that it hides.
    fn receive(&mut self, delivered: &Received, layout: Option<Layout>) {
        assert!(self.client_permits > 0, "delivered without a permit");
        let mut returned = self.client.receive(delivered);
        self.note_ambiguity();
        let (copy, support) = (self.client.copies.last().unwrap(), self.case.library.support());
        assert!(
            !copy.shown_ids().any(|id| self.skipped.contains(&id)),
            "{} has a skipped message",
            copy.entry
        );
        let is_aligned = matches!(layout, Some(Layout::Aligned { .. }));
        // After a seek, the C++ client gets a batch with an additional slot.
        let is_padded = copy.slots.len() > self.case.fates[copy.entry].len();
        self.history.has_renumbered |=
            is_aligned || is_padded || matches!(layout, Some(Layout::Rewritten | Layout::Filled { .. }));
        let sought = self.history.sought.filter(|(entry, _)| *entry == copy.entry);
        let later = |slots: &mut dyn Iterator<Item = &u32>| {
            let indexes = slots.filter_map(|slot| copy.slots[*slot as usize]);
            BTreeSet::from_iter(indexes.filter(|index| sought.is_some_and(|(_, sought)| *index > sought)))
        };
        let kept = later(&mut copy.shown.iter().filter(|slot| !self.client.is_before_start(copy, **slot)));
        assert_eq!(kept, later(&mut copy.shown.iter()), "the client skips messages of {:?}", copy.slots);
        let (may_be_rewritten, reported) = &self.connection.dispatched[&copy.entry];
        let is_duplicate = |slot: &u32| reported.contains(&(copy.entry, copy.slots[*slot as usize].unwrap()));
        let difference = self.history.explain_duplicate(self.case.library, is_aligned);
        assert!(
            !copy.shown.iter().any(is_duplicate) || difference.is_some(),
            "{} has a duplicate",
            copy.entry
        );
        let is_ordered = copy.slots.iter().flatten().is_sorted();
        assert!(is_ordered || self.case.dispatch == Dispatch::Shared, "{:?} is out of order", copy.slots);
        let is_masked = copy.slots.contains(&None);
        assert!(
            !is_masked || support.masking != Masking::Never || sought.is_some(),
            "this client must get no masked batch"
        );
        let origin = Origin { connection: self.connections, may_be_rewritten: *may_be_rewritten, is_aligned };
        self.history.origins.push(origin);
        self.client_permits -= copy.shown.len() as i64;
        if support.counts_empty_slots && layout.is_some() {
            let hidden = (copy.slots.len() - copy.shown.len()) as u32;
            self.client_permits -= i64::from(hidden);
            returned += hidden;
        }
        if returned > 0 {
            self.grant(returned);
        }
    }
}

/// The gateway, as far as it only passes events and effects on. See `consumer.rs` and `filtered.rs`.
impl World {
    fn reconnect(&mut self, pending: PendingAcks) {
        self.report(Event::Dropped);
        let subscriber = Subscriber {
            client: self.case.library.support(),
            shares_subscription: self.case.dispatch != Dispatch::Single,
            is_reader: false,
            is_ordered: self.case.dispatch != Dispatch::Shared,
            resume_points: self.resume_points.clone(),
            max_entry_bytes: u32::MAX,
            reads_compacted: false,
            record: Some(Record { marks: self.marks.clone(), is_complete: true, ..Record::default() }),
        };
        self.connection = Connection {
            may_hold_rewritten: subscriber.may_hold_rewritten(),
            acks: Acks::subscribed(subscriber),
            is_outdated: true,
            stored: self.case.is_stored.then(StoredFilter::default),
            ..Connection::default()
        };
        self.connections += 1;
        self.recoveries.start_instance();
        self.history.has_fallen_back = false;
        self.sent.clear();
        self.client.incoming.clear();
        (self.broker_permits, self.client_permits) = (0, 0);
        match pending {
            PendingAcks::Kept => {}
            PendingAcks::Lost => _ = self.client.flush(),
            PendingAcks::SentBeforeSuccess => {
                for ack in self.client.flush() {
                    self.note_relayed(&ack);
                    acks::without_consumer(ack, self.now)
                        .to_broker
                        .iter()
                        .for_each(|ack| self.broker_ack(ack));
                }
            }
        }
        // The broker would ignore them, too.
        self.collected.retain(|_| matches!(pending, PendingAcks::Kept));
        self.report(Event::TopicEnd(match self.last_entry {
            Some(last) => at(last),
            None => Position { ledger: u64::MAX, entry: u64::MAX },
        }));
        self.grant(self.case.receiver_queue);
    }

    /// Consults the bindings, which happens only when the consumer is active.
    fn consult(&mut self) {
        if !std::mem::take(&mut self.connection.is_outdated) {
            return;
        }
        self.connection.setting = self.setting;
        if let Some(queue) = &mut self.connection.queue {
            queue.retry_now(self.now);
            self.report(Event::FiltersChanged(self.circumstances()));
        } else if self.setting.is_bound || self.connection.may_hold_rewritten {
            let queue =
                self.connection.queue.insert(Queue::new(rules(self.case.dispatch), self.broker_permits));
            // The cases are too short for a wide window otherwise.
            queue.set_end(Position::MAX);
            self.report(Event::Filtered(self.circumstances()));
        }
        let Connection { acks, queue: Some(queue), .. } = &mut self.connection else { return };
        queue.suspend(self.is_paused.then(|| weir_filter::PauseReason::Rewinding.status()));
        if self.setting.is_bound {
            acks.follow(|| self.recoveries.memory().consumer(&self.pipeline.context.topic, "s"));
        }
    }

    fn circumstances(&self) -> Circumstances {
        Circumstances {
            reads_tables: self.connection.queue.is_some() && self.connection.setting.reads_table,
            is_confirmed_here: false,
        }
    }

    fn report(&mut self, event: Event<'_>) -> Effects {
        let effects = self.connection.acks.handle(event, self.now);
        self.marks.extend(&effects.detached_marks);
        if effects.warning == Some(NO_INDEX_ACKS) {
            self.history.has_doubted_option = true;
            self.history.has_fallen_back = true;
        }
        effects
    }

    fn flush(&mut self) {
        for ack in self.client.flush() {
            self.consult();
            if self.connection.queue.is_none() {
                self.note_relayed(&ack);
                self.broker_ack(&ack);
                continue;
            }
            if has_indexes(&ack) {
                let is_cumulative = ack.ack_type() == AckType::Cumulative;
                self.history.add_index_ack(self.case.library, self.setting, is_cumulative);
            }
            let effects = self.report(Event::Acknowledged(ack, self.circumstances()));
            effects.to_broker.iter().for_each(|ack| self.broker_ack(ack));
        }
        self.reported.extend(self.collected.drain(..));
    }

    fn note_relayed(&mut self, ack: &CommandAck) {
        if ack.ack_type() == AckType::Cumulative && has_indexes(ack) {
            self.history.add_index_ack(
                self.case.library,
                Setting { reads_table: false, ..self.setting },
                true,
            );
            self.report(Event::RelayedAckIntoBatch);
        }
    }

    fn request_redelivery(&mut self, positions: &[Position]) {
        self.consult();
        if let Some(queue) = &mut self.connection.queue {
            if queue.postpone_redelivery(positions) {
                return;
            }
            self.report(Event::RedeliveryRequested(positions));
        }
        self.take_back(positions);
    }

    fn publish_dead_letters(&mut self, succeeds: bool) {
        let Connection { letters, queue: Some(queue), .. } = &mut self.connection else { return };
        let Some(letters) = letters.take() else { return };
        for letters in letters.iter().filter(|_| succeeds) {
            let entry = letters.entry.position().entry as usize;
            self.withheld.extend(letters.messages.keys().map(|index| (entry, *index)));
        }
        queue.published(if succeeds { Ok(()) } else { Err("down".to_owned()) }, self.now);
    }

    fn advance(&mut self) {
        let Some(queue) = &mut self.connection.queue else { return };
        if let Some(positions) = queue.take_postponed() {
            self.request_redelivery(&positions);
        }
        let Effects { redeliveries, resend, .. } = self.report(Event::Tick);
        redeliveries.iter().for_each(|positions| self.take_back(positions));
        let Connection { acks, queue: Some(queue), work, letters, stored, .. } = &mut self.connection else {
            return;
        };
        if let Some((delivery, form)) = resend {
            queue.repeat(delivery, form);
        }
        *work = work.take().or_else(|| queue.work(self.now));
        *letters = letters.take().or_else(|| queue.dead_letters());
        let mut sent = Vec::new();
        let is_ordered = queue.is_ordered();
        if let Some(stored) = stored {
            stored.confirmation.screen(queue.rejections());
        }
        queue.deliver(|delivery| {
            if stored.as_mut().is_some_and(|it| {
                !it.confirmation.allows(delivery.entry.position(), delivery.is_whole(), is_ordered)
            }) {
                return None;
            }
            let (command, permits) = acks.deliver(delivery, self.now)?;
            acks.show(delivery, self.pipeline.chain.recovery());
            sent.push((Received::new(command, &delivery.bytes), delivery.layout));
            Some(permits)
        });
        if let Some(stored) = stored {
            stored.start_read(self.setting.rejects_disputed, self.now);
        }
        check_indexes(queue);
        let (output, mark) = (queue.output(self.now), acks.forms().unrecorded().first().copied());
        assert!(!self.is_paused || (output.permits == 0 && sent.is_empty()), "the pause has no effect");
        self.broker_permits += i64::from(output.permits);
        self.broker_ack(&individual(0, output.rejected));
        if output.rewinds {
            self.sent.clear();
        }
        sent.iter().for_each(|(entry, layout)| self.receive(entry, Some(*layout)));
        if let Some(mark) = mark {
            self.marks.push(mark);
            self.report(Event::Recorded(mark));
        }
        if mark.is_some() || !sent.is_empty() {
            self.advance();
        }
    }
}

/// The broker.
impl World {
    fn next_entry(&self) -> Option<usize> {
        let mut entries = self.unacked.iter().map(|(entry, _)| *entry);
        entries.find(|entry| !self.sent.contains(entry)).filter(|_| self.broker_permits > 0)
    }

    fn dispatch(&mut self) {
        let Some(entry) = self.next_entry() else { return };
        self.consult();
        let unacked = Vec::from_iter(self.unacked.range((entry, 0)..(entry + 1, 0)).map(|(_, index)| *index));
        self.sent.insert(entry);
        self.broker_permits -= unacked.len() as i64;
        self.last_entry = self.last_entry.max(Some(entry));
        // The filter is fixed, so another version is modelled by other content.
        let fates = Vec::from_iter((0..).zip(&self.case.fates[entry]).map(|(index, fate)| match fate {
            _ if !self.setting.is_bound => Fate::Accept,
            Fate::Disputed if self.setting.rejects_disputed || self.recoveries.rejects((entry, index)) => {
                Fate::Reject
            }
            other => *other,
        }));
        let is_final = |index: u32| {
            !self.case.is_stored
                || self.stored_rejects
                || self.case.fates[entry][index as usize] != Fate::Disputed
        };
        let may_be_rejected = |fate| fate == Fate::Reject || (fate == Fate::Disputed && self.case.is_stored);
        let rejected = (0..).zip(&fates).filter(|(index, fate)| may_be_rejected(**fate) && is_final(*index));
        self.withheld.extend(rejected.map(|(index, _)| (entry, index)));
        let ack_set = if unacked.len() < fates.len() { ack_set::from_unacked(unacked) } else { Vec::new() };
        let bytes = match &fates[..] {
            [fate] if entry % 7 != 3 => single(*fate),
            fates => batch(fates),
        };
        let reported = self.reported.iter().filter(|id| id.0 == entry).copied().collect();
        let may_be_rewritten = self.history.allows_rewriting(self.case.library, self.setting);
        self.connection.dispatched.insert(entry, (may_be_rewritten, reported));
        let (entry, Connection { acks, queue, stored, .. }) =
            (received(entry, &bytes, ack_set), &mut self.connection);
        if let Some(stored) = stored {
            stored.confirmation.exists(entry.position(), entry.messages, self.now);
        }
        if let Some(queue) = queue {
            let form = acks.receive(&entry);
            queue.receive(entry, None, form, self.now);
        } else {
            acks.relay(entry.position());
            self.receive(&entry, None);
        }
    }

    /// Makes the broker send these entries again, or without any, all.
    fn take_back(&mut self, positions: &[Position]) {
        if let Some(queue) = &mut self.connection.queue {
            queue.redeliver(positions);
        }
        let is_all = positions.is_empty() || self.case.dispatch == Dispatch::Single;
        self.sent.retain(|entry| !is_all && !positions.contains(&at(*entry)));
    }

    fn broker_ack(&mut self, ack: &CommandAck) {
        for id in &ack.message_id {
            let is_acked = |(entry, index): &Id| match (*entry as u64).cmp(&id.entry_id) {
                std::cmp::Ordering::Less => ack.ack_type() == AckType::Cumulative,
                std::cmp::Ordering::Equal => !ack_set::is_unacked(&id.ack_set, *index),
                std::cmp::Ordering::Greater => false,
            };
            for message in self.unacked.extract_if(.., is_acked) {
                let is_final = self.withheld.contains(&message) || self.done.contains(&message);
                let difference = || self.history.explain_loss(&self.client, message.0);
                assert!(is_final || difference().is_some(), "{message:?} is lost");
                self.recoveries.lost_by_client.extend((!is_final).then_some(message));
            }
        }
    }
}

fn all_ids(fates: &[Vec<Fate>]) -> impl Iterator<Item = Id> {
    fates
        .iter()
        .enumerate()
        .flat_map(|(entry, fates)| (0..fates.len() as u32).map(move |index| (entry, index)))
}

fn has_indexes(ack: &CommandAck) -> bool {
    ack.message_id.iter().any(|id| !id.ack_set.is_empty())
}
