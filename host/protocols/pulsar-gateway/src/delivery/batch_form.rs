//! The choice between masked and rewritten batches for one consumer. `DESIGN.md` has the rule as a table.
//!
//! Most clients complete a masked batch only with batch index acknowledgement, and SUBSCRIBE does not reveal that
//! option. If it is off, they stay silent about the batch, exactly like a slow application, so the gateway has to
//! [ask](weir_pipeline::resend). What one consumer has shown is marked in the subscription's record.
//!
//! A client whose option is on by default is never asked, because a wrong conclusion would lose messages. Its silence only
//! causes a warning.
//!
//! With the option on, Java and Go can drop messages when a rewritten batch returns with other numbers. So they get masked
//! batches, once a consumer of their subscription has used it. That never ends for the subscription, because a new
//! connection may belong to a consumer that holds masked batches.

use std::time::Instant;

use weir_pipeline::resend::{NO_INDEX_ACKS, Pace, Probe};
use weir_pipeline::{Fill, ResumePoint};
use weir_pulsar_common::{BatchSupport, Masking};
use weir_state::{Mark, Record};
use weir_types::Position;
use weir_wire::pulsar::command::{AckType, CommandAck};

use super::acks::position;
use super::advice;
use super::numbering::Numberings;
use super::queue::{Delivery, Form, Layout, Received};

/// What is known of a consumer when it subscribes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriber {
    pub(crate) client: BatchSupport,
    /// Whether the subscription is Shared or Key_Shared, and so has no cumulative acknowledgements.
    pub(crate) shares_subscription: bool,
    pub(crate) is_reader: bool,
    /// Whether its messages come in order, at least for each key.
    pub(crate) is_ordered: bool,
    /// The entries whose first indexes the client may drop.
    pub(crate) resume_points: Vec<ResumePoint>,
    /// The size of the largest entry that the client accepts.
    pub(crate) max_entry_bytes: u32,
    /// Compaction can leave a batch that cannot be rebuilt.
    pub(crate) reads_compacted: bool,
    /// `None` if the subscription is not durable.
    pub(crate) record: Option<Record>,
}

/// What decides, besides the record, whether index acknowledgements lead to masked batches.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Circumstances {
    /// Whether verdicts change routinely, because a filter reads a table.
    pub(crate) reads_tables: bool,
    /// Whether a consumer of the subscription has been [confirmed](FormChooser::is_confirmed) on this instance.
    pub(crate) is_confirmed_here: bool,
}

/// Where a consumer stands in the choice of a form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// No filter has covered it, so its entries are relayed.
    #[default]
    Unfiltered,
    /// It gets rewritten batches however it acknowledges: its client needs them, or it has asked for them.
    Barred,
    /// It gets rewritten batches until it acknowledges by index.
    Rewriting,
    /// It gets masked batches, but has yet to show that it completes them.
    Assuming,
    /// Like `Assuming`, after a long silence of a client whose option is on by default.
    Doubting,
    /// Like `Rewriting`, after an assumption has failed. None is made again.
    FallenBack,
    /// It gets masked batches, and completes them.
    Masking,
}

/// How a consumer has acknowledged.
#[derive(Default)]
struct Habits {
    /// By index, outside a transaction.
    by_index: bool,
    cumulatively: bool,
    transactions: Transactions,
    pace: Pace,
}

/// Whether a consumer acknowledges by index in transactions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Transactions {
    #[default]
    Unseen,
    /// An earlier consumer of the subscription has.
    Expected,
    Seen,
}

/// Chooses the form of a consumer's batches.
#[derive(Default)]
pub(crate) struct FormChooser {
    /// Its record also has the marks that this consumer has added.
    subscriber: Subscriber,
    state: State,
    habits: Habits,
    /// Present while batches are masked on an assumption.
    probe: Option<Probe<Position>>,
    /// The latest masked batch, for the probe's resend. The bytes of earlier ones are not kept.
    latest: Option<Box<Delivery>>,
    /// New marks. Nothing is delivered until they are recorded.
    unrecorded: Vec<Mark>,
}

/// The next step of a probe.
pub(super) enum Resend {
    Copy(Box<Delivery>, Form),
    /// The latest masked batch has gone to another consumer, so the broker has to send the earlier ones again.
    Redelivery(Vec<Position>),
}

/// What an acknowledgement has shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    /// The consumer does not seem to complete masked batches, so those that it holds have to be delivered again.
    NoIndexAcks,
}

impl Subscriber {
    /// Returns whether the record says anything about what the client holds.
    pub(crate) fn depends_on_record(&self) -> bool {
        self.record.is_some() && self.client.masking != Masking::Always
    }

    /// Returns whether a filter could give it a batch without the producer's indexes.
    pub(crate) fn may_get_rewritten(&self) -> bool {
        matches!(self.client.masking, Masking::WithIndexAcks | Masking::Never)
    }

    /// Returns the size up to which a batch can gain slots without nearing the client's limit.
    fn max_rebuilt_bytes(&self) -> u32 {
        self.max_entry_bytes / 2
    }

    /// Returns whether the record suggests that the client holds rewritten batches. Its acknowledgements must then be
    /// translated even without a filter.
    pub(crate) fn may_hold_rewritten(&self) -> bool {
        self.depends_on_record() && (self.is_record_stale() || self.has(Mark::Rewritten))
    }

    /// Returns whether it is certain that the client has never received a rewritten batch.
    pub(super) fn has_only_stored_numbering(&self) -> bool {
        let is_complete = self.record.as_ref().is_some_and(|record| record.is_complete);
        self.client.masking == Masking::Always || (is_complete && !self.has(Mark::Rewritten))
    }

    fn is_record_stale(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.is_stale)
    }

    fn has(&self, mark: Mark) -> bool {
        self.record.as_ref().is_some_and(|record| record.marks.contains(&mark))
    }

    /// Returns whether earlier consumers have acknowledged by index, and none has failed to.
    fn has_only_index_acks(&self) -> bool {
        self.has(Mark::IndexAcks) && !self.has(Mark::NoIndexAcks)
    }
}

/// The events, which only [`Acks`](super::acks::Acks) passes on.
impl FormChooser {
    pub(super) fn new(subscriber: Subscriber) -> Self {
        Self { subscriber, ..Self::default() }
    }

    /// Chooses the first form, when a filter first covers the consumer.
    pub(super) fn start(&mut self) {
        let subscriber = &self.subscriber;
        let was_silent = subscriber.has(Mark::NoIndexAcks);
        self.state = match subscriber.client.masking {
            Masking::Always => State::Masking,
            Masking::ByDefault => State::Assuming,
            Masking::WithIndexAcks | Masking::Never => State::Barred,
        };
        if self.has_optional_index_acks()
            && subscriber.client.is_java
            && subscriber.has(Mark::Transactions)
            && !was_silent
        {
            self.habits.transactions = Transactions::Expected;
        }
        let is_assumed = self.state == State::Assuming || self.habits.transactions == Transactions::Expected;
        self.probe = is_assumed.then(|| Probe::new(subscriber.has_only_index_acks()));
    }

    /// Draws the conclusions from the circumstances and the consumer's habits.
    pub(super) fn review(&mut self, circumstances: Circumstances) {
        let Circumstances { reads_tables, is_confirmed_here } = circumstances;
        let subscriber = &self.subscriber;
        let is_marked =
            subscriber.has(Mark::OptionalIndexAcks) || (reads_tables && subscriber.has_only_index_acks());
        let may_mask =
            self.has_optional_index_acks() && (reads_tables || !subscriber.client.declines_masking);
        if self.state == State::Barred && may_mask {
            self.state = State::Rewriting;
            if is_marked || is_confirmed_here {
                self.assume();
            }
        }
        self.accept_proof();
        self.mark_habits(may_mask);
    }

    /// Learns from an entry that the broker has sent.
    pub(super) fn receive(&mut self, entry: &Received) {
        let subscriber = &self.subscriber;
        // An instance with another record may have sent it masked, and the client would drop the lower indexes of a
        // rewritten one.
        if self.state == State::Rewriting
            && !entry.command.ack_set.is_empty()
            && self.has_optional_index_acks()
            && !subscriber.shares_subscription
            && subscriber.is_record_stale()
        {
            self.assume();
            self.accept_proof();
        }
    }

    /// Returns whether a delivery may be sent now, and if so takes note of it.
    pub(super) fn admit(&mut self, delivery: &Delivery, now: Instant) -> bool {
        let repeats = matches!(delivery.layout, Layout::Aligned { .. } | Layout::Filled { .. });
        if repeats || delivery.slots() != delivery.entry.messages {
            self.mark(Mark::Rewritten);
        }
        if !self.unrecorded.is_empty() {
            return false;
        }
        match (delivery.layout, &mut self.probe) {
            (Layout::Masked { .. }, Some(probe)) => {
                probe.add(delivery.entry.position(), now);
                let is_asked = self.subscriber.client.masking != Masking::ByDefault;
                self.latest = is_asked.then(|| Box::new(delivery.clone()));
            }
            (Layout::Masked { .. }, None) => {}
            _ => self.habits.pace.add_unmasked(),
        }
        true
    }

    /// Learns from an acknowledgement. A [review](Self::review) must follow.
    pub(super) fn observe(&mut self, ack: &CommandAck, now: Instant) -> Finding {
        self.habits.pace = Pace::Acknowledging;
        self.habits.cumulatively |= ack.ack_type() == AckType::Cumulative;
        if ack.message_id.iter().any(|id| !id.ack_set.is_empty()) {
            match ack.txnid_most_bits {
                Some(_) => self.habits.transactions = Transactions::Seen,
                None => self.habits.by_index = true,
            }
        } else if self.probe.take_if(|probe| is_answered(probe, ack, now)).is_some() {
            self.latest = None;
            self.habits.transactions = Transactions::Unseen;
            if self.state != State::Barred {
                self.state = State::FallenBack;
            }
            self.mark(Mark::NoIndexAcks);
            return Finding::NoIndexAcks;
        }
        Finding::Nothing
    }

    /// Learns of a cumulative acknowledgement into a batch that was not decoded. A [review](Self::review) must follow.
    pub(super) fn observe_relayed_ack(&mut self) {
        self.habits.pace = Pace::Acknowledging;
        self.habits.cumulatively = true;
        self.habits.by_index = true;
    }

    /// Returns what to send again, if a resend is due.
    pub(super) fn start_resend(&mut self, now: Instant) -> Option<Resend> {
        let probe = self.probe.as_mut()?;
        let due = probe.take_due(self.habits.pace, now)?;
        if self.subscriber.client.masking == Masking::ByDefault {
            (self.state, self.probe) = (State::Doubting, None);
            return None;
        }
        let Some(copy) = self.latest.take().filter(|latest| latest.entry.position() == due) else {
            return Some(Resend::Redelivery(probe.open().collect()));
        };
        probe.ask(due);
        let form = self.resuming(self.aligned(), &copy.entry);
        Some(Resend::Copy(copy, form))
    }

    /// Learns that the broker takes these entries back, or without any, all.
    pub(super) fn withdraw(&mut self, positions: &[Position], now: Instant) {
        let Some(probe) = &mut self.probe else { return };
        if positions.is_empty() || !self.subscriber.shares_subscription {
            probe.remove_up_to(None, now);
        }
        positions.iter().for_each(|position| probe.remove(*position, now));
    }

    pub(super) fn recorded(&mut self, mark: Mark) {
        self.unrecorded.retain(|other| *other != mark);
    }

    fn assume(&mut self) {
        self.state = State::Assuming;
        self.probe = Some(Probe::new(false));
    }

    fn accept_proof(&mut self) {
        if !(self.habits.by_index || self.has_transactions()) {
            return;
        }
        self.probe = None;
        self.latest = None;
        // Transactions acknowledge by index even if the option is off.
        self.state = match self.state {
            State::Assuming | State::Doubting => State::Masking,
            State::Rewriting | State::FallenBack if self.habits.by_index => State::Masking,
            unchanged => unchanged,
        };
    }

    /// Adds the marks from which later consumers learn what this one has shown.
    fn mark_habits(&mut self, may_mask: bool) {
        let is_unfiltered = self.state == State::Unfiltered;
        match self.client().masking {
            Masking::ByDefault if self.state == State::Masking => self.mark(Mark::IndexAcks),
            Masking::WithIndexAcks => {
                if self.has_transactions() {
                    self.mark(Mark::Transactions);
                }
                let is_masked = self.state == State::Masking || (is_unfiltered && may_mask);
                if self.habits.by_index && is_masked {
                    self.mark(Mark::OptionalIndexAcks);
                }
                // This mark masks behind a table, where nothing bars that.
                if self.habits.by_index && (is_masked || self.habits.cumulatively) {
                    self.mark(Mark::IndexAcks);
                }
            }
            Masking::Always | Masking::ByDefault | Masking::Never => {}
        }
    }

    fn mark(&mut self, mark: Mark) {
        if let Some(record) = self.subscriber.record.as_mut().filter(|record| !record.marks.contains(&mark)) {
            record.marks.push(mark);
            self.unrecorded.push(mark);
        }
    }
}

/// The conclusions.
impl FormChooser {
    pub(crate) fn client(&self) -> BatchSupport {
        self.subscriber.client
    }

    pub(super) fn shares_subscription(&self) -> bool {
        self.subscriber.shares_subscription
    }

    /// Returns whether the client may acknowledge messages of this entry that the application never gets. After a seek, Go
    /// does so with everything up to the sought message.
    pub(super) fn may_drop_unseen(&self, position: Position) -> bool {
        self.subscriber.resume_points.iter().any(|point| position <= point.position)
    }

    pub(super) fn is_filtered(&self) -> bool {
        self.state != State::Unfiltered
    }

    /// Returns whether the consumer has turned out to have index acknowledgements that are off by default.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.state == State::Masking && self.habits.by_index && self.has_optional_index_acks()
    }

    /// Returns the form of a batch that the client has never received.
    pub(crate) fn usual(&self) -> Form {
        match self.state {
            State::Assuming | State::Doubting | State::Masking => Form::Masked,
            State::Unfiltered | State::Barred | State::Rewriting | State::FallenBack => self.rewritten(),
        }
    }

    /// Returns whether the consumer's masked batches are [trimmed](Form::Trimmed).
    pub(crate) fn trims(&self) -> bool {
        self.subscriber.is_reader && self.client().masking == Masking::Always
    }

    pub(crate) fn is_reader(&self) -> bool {
        self.subscriber.is_reader
    }

    /// Returns whether the consumer gets masked batches, now and after a reconnect.
    pub(crate) fn stays_masked(&self) -> bool {
        self.usual() == Form::Masked
            && (!self.subscriber.may_get_rewritten() || self.subscriber.record.is_some())
    }

    /// Returns whether a batch that the consumer has received rewritten keeps that form until the filters change. The
    /// client would merge its individual acknowledgements of two numberings.
    pub(crate) fn keeps_rewritten(&self) -> bool {
        self.client().merges_index_acks() && !self.habits.cumulatively && !self.has_transactions()
    }

    /// Returns a warning while the consumer seems to have an option off that weir takes to be on.
    pub(super) fn doubt(&self) -> Option<&'static str> {
        (self.state == State::Doubting).then_some(NO_INDEX_ACKS)
    }

    /// Returns a warning for a consumer that has received rewritten batches, if it can lose their messages.
    pub(super) fn risk(&self, holds_rewritten: bool) -> Option<&'static str> {
        if !(self.habits.by_index && self.client().merges_index_acks() && self.subscriber.record.is_some()) {
            None
        } else if self.state == State::Barred {
            Some(advice::REWRITTEN_INDEX_ACKS)
        } else {
            (holds_rewritten && !self.habits.cumulatively).then_some(advice::FIRST_BATCHES)
        }
    }

    /// Returns the form of a batch that the client may already hold in these numberings. `previous` is the layout of its
    /// last delivery on this connection, if that still matters.
    pub(super) fn choose(&self, entry: &Received, held: &Numberings, previous: Option<Layout>) -> Form {
        // A transaction states the size of its batch, which usually identifies the numbering.
        let needs_masking = self.client().masking == Masking::WithIndexAcks
            && self.habits.transactions != Transactions::Unseen
            && !held.differ_in_size();
        let is_masked = self.usual() == Form::Masked || needs_masking;
        let form = match previous {
            _ if self.trims() => Form::Trimmed,
            Some(Layout::Rewritten | Layout::Filled { .. }) if self.keeps_rewritten() => self.rewritten(),
            Some(Layout::Masked { .. } | Layout::Aligned { .. }) if !is_masked => self.aligned(),
            _ if !is_masked || !held.may_be_rewritten() => self.usual(),
            _ => Form::Padded {
                even_if_whole: entry.messages > 1
                    && !self.subscriber.reads_compacted
                    && entry.bytes.len() <= self.subscriber.max_rebuilt_bytes() as usize,
            },
        };
        self.resuming(form, entry)
    }

    /// Returns the entries that a new delivery would give another form than the [usual](Self::usual) one, and that form.
    pub(crate) fn exceptions(&self) -> Vec<(Position, Form)> {
        let positions = self.subscriber.resume_points.iter().map(|point| point.position);
        positions.map(|position| (position, self.form_at(self.usual(), position, true))).collect()
    }

    /// Returns the form that takes the place of `form`, if the client drops the first indexes of this entry.
    fn resuming(&self, form: Form, entry: &Received) -> Form {
        // The C++ client would publish the empty slots of a redelivery to its dead-letter topic.
        self.form_at(form, entry.position(), entry.command.redelivery_count() == 0)
    }

    fn form_at(&self, form: Form, position: Position, may_prefer_mask: bool) -> Form {
        let Subscriber { resume_points, client, max_entry_bytes, .. } = &self.subscriber;
        match ResumePoint::at(resume_points, position).filter(|_| form.is_rewritten()) {
            None => form,
            Some(point) if point.prefers_mask && may_prefer_mask => Form::Padded { even_if_whole: false },
            Some(point) => {
                let is_aligned = matches!(form, Form::Aligned { .. });
                let slots = if is_aligned { Fill::ALL } else { point.slots };
                let fill = Fill { slots, max_bytes: *max_entry_bytes };
                Form::Filled { fill, may_mask: client.skips_hidden, is_aligned }
            }
        }
    }

    /// Returns whether the acknowledgements that follow a delivery with an `ack_set` will complete the entry.
    pub(super) fn completes_by_index(&self, held: &Numberings) -> bool {
        // A batch that has only its stored numbering is relayed as the broker sent it.
        !held.may_be_rewritten()
            || (self.habits.by_index && held.is_unique())
            || (self.has_transactions() && held.differ_in_size())
    }

    /// Returns when the next resend is due.
    pub(super) fn resend_due(&self) -> Option<Instant> {
        self.probe.as_ref()?.due(self.habits.pace)
    }

    /// Returns whether the consumer is silent about masked batches, although it is assumed to acknowledge them.
    pub(super) fn is_silent(&self) -> bool {
        self.state == State::Assuming
            && self.habits.pace != Pace::Slow
            && self.probe.as_ref().is_some_and(Probe::is_waiting)
    }

    /// Returns the marks that have yet to be recorded.
    pub(crate) fn unrecorded(&self) -> &[Mark] {
        &self.unrecorded
    }

    /// Returns whether the client gets rewritten batches by default, and can lose their messages by index acknowledgements.
    fn has_optional_index_acks(&self) -> bool {
        self.client().masking == Masking::WithIndexAcks && self.subscriber.record.is_some()
    }

    fn has_transactions(&self) -> bool {
        self.habits.transactions == Transactions::Seen
    }

    fn aligned(&self) -> Form {
        let subscriber = &self.subscriber;
        Form::Aligned {
            max_ordered_bytes: if subscriber.is_ordered { subscriber.max_rebuilt_bytes() } else { 0 },
        }
    }

    fn rewritten(&self) -> Form {
        Form::Rewritten { unbatches: self.client().is_java }
    }
}

/// Tells a probe of an acknowledgement of whole entries, and returns whether that answers the resend.
fn is_answered(probe: &mut Probe<Position>, ack: &CommandAck, now: Instant) -> bool {
    if let (AckType::Cumulative, [id]) = (ack.ack_type(), &ack.message_id[..]) {
        // It completes the earlier masked batches. Java can name the entry -1.
        if id.entry_id.cast_signed() >= 0 {
            probe.remove_up_to(Some(position(id)), now);
        }
        probe.postpone(now);
    }
    ack.message_id.iter().map(position).any(|entry| {
        probe.remove(entry, now);
        probe.is_answered_by(entry)
    })
}
