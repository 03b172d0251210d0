//! The choice between masked and rewritten batches for one consumer, and the evidence for it.
//!
//! Most clients complete a masked batch only with batch index acknowledgement, and SUBSCRIBE does not reveal that
//! option. If it is off, they stay silent about the batch, exactly like a slow application. So a silent consumer
//! gets a *resend*: its latest masked batch once more, rewritten. If it acknowledges that, and nothing by index,
//! the gateway falls back to rewriting. What one consumer has shown is marked in the subscription's record.
//!
//! A client that acknowledges by index can drop messages when a rewritten batch returns with other numbers. So one
//! that has the option off by default gets masked batches too, once a consumer of its subscription has used it. That never
//! ends for the subscription, because a new connection may belong to a consumer that holds masked batches.

use std::time::{Duration, Instant};

use weir_pulsar_common::{BatchSupport, Masking};
use weir_state::Mark;
use weir_types::Position;
use weir_wire::pulsar::command::{AckType, CommandAck};

use super::acks::position;
use super::advice;
use super::numbering::Numberings;
use super::queue::{Delivery, Form, Layout, Received};

/// The silence after which a consumer gets a resend. It doubles with each resend.
const RESEND_DELAY: Duration = Duration::from_secs(30);

/// The same, if the application is probably just slow: it has left other entries unacknowledged too, or earlier
/// consumers of the subscription have acknowledged by index.
const LONG_RESEND_DELAY: Duration = Duration::from_secs(300);

/// What decides, besides the record, whether index acknowledgements lead to masked batches.
#[derive(Clone, Copy, Default)]
pub(crate) struct Circumstances {
    /// Whether verdicts change routinely, because a filter reads a table.
    pub(crate) reads_tables: bool,
    /// Whether the client may reconnect to a release that would renumber a masked batch, unless a table is read.
    pub(crate) has_older_peers: bool,
    /// Whether the record may lack the marks of other instances.
    pub(crate) is_record_local: bool,
    /// Whether a consumer of the subscription has been [confirmed](FormChooser::is_confirmed) on this instance.
    pub(crate) is_confirmed_here: bool,
}

/// Chooses the form of a consumer's batches.
#[derive(Default)]
pub(crate) struct FormChooser {
    pub(crate) client: BatchSupport,
    /// Whether the subscription is Shared or Key_Shared, and so has no cumulative acknowledgements.
    pub(crate) shares_subscription: bool,
    /// Whether the consumer is a reader.
    pub(crate) is_reader: bool,
    /// The size up to which a batch can gain a slot without nearing the client's limit.
    max_padded_bytes: usize,
    /// `None` if the subscription is not durable, and has no record.
    marks: Option<Vec<Mark>>,
    /// New marks. Nothing is delivered until they are recorded.
    unrecorded: Vec<Mark>,
    /// Whether the consumer has acknowledged by index outside a transaction.
    has_index_acks: bool,
    has_transactions: bool,
    /// Whether it is assumed to complete masked batches, until it has shown that.
    is_assumed: bool,
    /// Whether it has received an entry that is not masked, and whether it has acknowledged anything.
    has_unmasked: bool,
    has_acks: bool,
    resend_delay: Duration,
    /// The latest batch that was masked on that assumption, and the start of the silence.
    unanswered: Option<(Delivery, Instant)>,
    resend: Option<Position>,
    has_fallen_back: bool,
    /// See [`Self::expect_changes`].
    expects_changes: bool,
    /// Whether it gets masked batches from the start, because an earlier consumer has acknowledged by index.
    inherits_masking: bool,
    /// Whether the broker's ack set stands in for a mark that the record may lack.
    trusts_ack_sets: bool,
    /// Whether its index acknowledgements have led to masked batches.
    is_confirmed: bool,
    has_cumulative_acks: bool,
    /// Whether it has received a rewritten batch, and whether the filters may have changed since.
    has_rewritten: bool,
    has_new_filters: bool,
}

impl FormChooser {
    pub(crate) fn new(
        client: BatchSupport,
        shares_subscription: bool,
        max_padded_bytes: usize,
        marks: Option<Vec<Mark>>,
    ) -> Self {
        let has = |mark| marks.as_ref().is_some_and(|marks| marks.contains(&mark));
        let is_assumed = match client.masking {
            Masking::ByDefault => marks.is_some() && (has(Mark::IndexAcks) || !has(Mark::NoIndexAcks)),
            Masking::WithIndexAcks => client.is_java && has(Mark::Transactions) && !has(Mark::NoIndexAcks),
            Masking::Always | Masking::Never => false,
        };
        let is_likely = has(Mark::IndexAcks) && !has(Mark::NoIndexAcks);
        let resend_delay = if is_likely { LONG_RESEND_DELAY } else { RESEND_DELAY };
        Self {
            client,
            shares_subscription,
            max_padded_bytes,
            marks,
            is_assumed,
            resend_delay,
            ..Self::default()
        }
    }

    /// Makes index acknowledgements lead to masked batches from now on, if the client needs that and nothing forbids it.
    pub(crate) fn expect_changes(&mut self, circumstances: Circumstances) {
        let Circumstances { reads_tables, has_older_peers, is_record_local, is_confirmed_here } =
            circumstances;
        let is_marked = self.has(Mark::OptionalIndexAcks)
            || (reads_tables && self.has(Mark::IndexAcks) && !self.has(Mark::NoIndexAcks));
        // A subscription that has had masked batches keeps them beside an older release.
        let is_allowed = reads_tables || (!self.client.declines_masking && (is_marked || !has_older_peers));
        if self.expects_changes || !self.is_at_risk() || !is_allowed {
            return;
        }
        self.expects_changes = true;
        self.trusts_ack_sets = is_record_local && !self.shares_subscription;
        if self.has_index_acks {
            self.confirm_index_acks();
        } else if is_marked || is_confirmed_here {
            self.inherit_masking();
        }
    }

    /// Learns from an entry that the broker has sent.
    pub(crate) fn receive(&mut self, entry: &Received) {
        // Another instance may have sent it masked, and the client would drop the lower indexes of a rewritten one.
        if !entry.command.ack_set.is_empty() && std::mem::take(&mut self.trusts_ack_sets) {
            self.inherit_masking();
        }
    }

    /// Takes note that the filters may have changed.
    pub(crate) fn change_filters(&mut self) {
        self.has_new_filters = self.has_rewritten;
    }

    /// Returns whether the consumer has turned out to have index acknowledgements that are off by default.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Returns the form of a batch that the client has never received.
    pub(crate) fn usual(&self) -> Form {
        match self.client.masking {
            Masking::Always => Form::Masked,
            Masking::ByDefault if self.is_assumed || self.is_proven() => Form::Masked,
            _ if self.inherits_masking || (self.expects_changes && self.has_index_acks) => Form::Masked,
            _ => self.rewritten(),
        }
    }

    /// Returns whether the consumer's masked batches are [trimmed](Form::Trimmed).
    pub(crate) fn trims(&self) -> bool {
        self.is_reader && self.client.masking == Masking::Always
    }

    /// Returns whether the consumer gets masked batches, now and after a reconnect.
    pub(crate) fn stays_masked(&self) -> bool {
        self.usual() == Form::Masked && (self.client.masking == Masking::Always || self.marks.is_some())
    }

    /// Returns whether a batch that the consumer has received rewritten keeps that form. The client would merge its
    /// individual acknowledgements of two numberings, so only other verdicts justify a second one.
    pub(crate) fn keeps_rewritten(&self) -> bool {
        self.expects_changes
            && self.has_rewritten
            && self.client.merges_index_acks()
            && !(self.inherits_masking
                || self.has_new_filters
                || self.has_cumulative_acks
                || self.has_transactions)
    }

    /// Returns a warning if the consumer can lose messages of rewritten batches.
    pub(crate) fn risk(&self, holds_rewritten: bool) -> Option<&'static str> {
        if !(self.has_index_acks && self.has_rewritten && self.is_at_risk()) {
            None
        } else if self.usual().is_rewritten() {
            Some(advice::REWRITTEN_INDEX_ACKS)
        } else {
            let merges = self.client.merges_index_acks() && !self.has_cumulative_acks;
            (merges && holds_rewritten).then_some(advice::FIRST_BATCHES)
        }
    }

    /// Returns the form of a batch that the client may already hold in these numberings.
    pub(crate) fn choose(&self, entry: &Received, held: &Numberings) -> Form {
        if self.trims() {
            return Form::Trimmed;
        }
        if self.keeps_rewritten() && held.is_rewritten_here() {
            return self.rewritten();
        }
        let is_masked = match self.client.masking {
            _ if self.usual() == Form::Masked => true,
            Masking::WithIndexAcks if self.is_assumed || self.has_transactions => !held.differ_in_size(),
            _ => false,
        };
        if !is_masked || !held.may_be_rewritten() {
            return self.usual();
        }
        Form::Padded { even_if_whole: entry.messages > 1 && entry.bytes.len() <= self.max_padded_bytes }
    }

    /// Returns whether the acknowledgements that follow a delivery with an `ack_set` will complete the entry.
    pub(crate) fn completes_by_index(&self, held: &Numberings) -> bool {
        // A batch that has only its stored numbering is relayed as the broker sent it.
        !held.may_be_rewritten()
            || (self.has_index_acks && held.is_unique())
            || (self.has_transactions && held.differ_in_size())
    }

    /// Returns whether a delivery may be sent now, and if so takes note of it.
    pub(crate) fn admit(&mut self, delivery: &Delivery, now: Instant) -> bool {
        if delivery.slots() != delivery.entry.messages {
            self.mark(Mark::Rewritten);
        }
        if !self.unrecorded.is_empty() {
            return false;
        }
        let is_masked = matches!(delivery.layout, Layout::Masked { .. });
        self.has_unmasked |= !is_masked;
        self.has_rewritten |= delivery.layout == Layout::Rewritten;
        if is_masked && self.is_assumed && !self.is_proven() {
            let since = self.unanswered.take().map_or(now, |(_, since)| since);
            self.unanswered = Some((delivery.clone(), since));
        }
        true
    }

    /// Learns from an acknowledgement.
    pub(crate) fn observe(&mut self, ack: &CommandAck, now: Instant) {
        self.has_acks = true;
        self.has_cumulative_acks |= ack.ack_type() == AckType::Cumulative;
        let names = |entry| ack.message_id.iter().any(|id| position(id) == entry);
        if ack.message_id.iter().any(|id| !id.ack_set.is_empty()) {
            self.observe_index_ack(ack.txnid_most_bits.is_some());
        } else if self.resend.is_some_and(names) {
            self.unanswered = None;
            self.resend = None;
            self.is_assumed = false;
            self.has_fallen_back = true;
            self.trusts_ack_sets = false;
            self.inherits_masking = false;
            self.mark(Mark::NoIndexAcks);
        } else if let (AckType::Cumulative, [id]) = (ack.ack_type(), &ack.message_id[..]) {
            // It completes the earlier masked batches.
            let is_open = |(latest, _): &(Delivery, _)| {
                id.entry_id.cast_signed() < 0 || latest.entry.position() > position(id)
            };
            self.unanswered = self.unanswered.take().filter(is_open).map(|(latest, _)| (latest, now));
        }
    }

    /// Learns of a cumulative acknowledgement into a batch that the consumer made before it was filtered.
    pub(crate) fn observe_earlier_ack(&mut self) {
        (self.has_acks, self.has_cumulative_acks) = (true, true);
        self.observe_index_ack(false);
    }

    /// Returns the marks that a record with `marks` lacks after such an acknowledgement, whichever filter is bound later.
    pub(crate) fn marks_for_earlier_ack(
        client: BatchSupport,
        marks: Vec<Mark>,
        has_older_peers: bool,
    ) -> Vec<Mark> {
        let mut forms = Self::new(client, false, 0, Some(marks));
        if forms.is_at_risk() {
            forms.observe_earlier_ack();
            forms.expect_changes(Circumstances { has_older_peers, ..Circumstances::default() });
        }
        forms.unrecorded
    }

    fn observe_index_ack(&mut self, is_transactional: bool) {
        *(if is_transactional { &mut self.has_transactions } else { &mut self.has_index_acks }) = true;
        self.unanswered = None;
        self.resend = None;
        match self.client.masking {
            Masking::ByDefault => self.mark(Mark::IndexAcks),
            Masking::WithIndexAcks if is_transactional => self.mark(Mark::Transactions),
            _ if is_transactional => {}
            _ if self.expects_changes => self.confirm_index_acks(),
            // Masking is not allowed now, but it will be for a filter that reads a table.
            _ if self.has_cumulative_acks && self.is_at_risk() => self.mark(Mark::IndexAcks),
            _ => {}
        }
    }

    /// Returns when the next resend is due.
    pub(crate) fn resend_due(&self) -> Option<Instant> {
        let least = if self.is_slow() { LONG_RESEND_DELAY } else { RESEND_DELAY };
        self.unanswered.as_ref().map(|(_, since)| *since + self.resend_delay.max(least))
    }

    /// Returns the delivery to repeat in rewritten form, if a resend is due.
    pub(crate) fn start_resend(&mut self, now: Instant) -> Option<Delivery> {
        self.resend_due().filter(|due| *due <= now)?;
        let (delivery, _) = self.unanswered.take()?;
        self.resend = Some(delivery.entry.position());
        self.resend_delay *= 2;
        Some(delivery)
    }

    /// Forgets the batch for a resend if the broker takes it back. Without positions, it takes back all entries.
    pub(crate) fn rewound(&mut self, positions: &[Position]) {
        self.unanswered.take_if(|(latest, _)| {
            positions.is_empty() || !self.shares_subscription || positions.contains(&latest.entry.position())
        });
    }

    /// Returns true once after the fallback. The masked batches then have to be delivered again.
    pub(crate) fn take_fallback(&mut self) -> bool {
        std::mem::take(&mut self.has_fallen_back)
    }

    /// Returns whether the consumer is silent about masked batches, although it is assumed to acknowledge them.
    pub(crate) fn is_silent(&self) -> bool {
        (self.client.masking == Masking::ByDefault || self.inherits_masking)
            && !self.is_slow()
            && (self.unanswered.is_some() || self.resend.is_some())
    }

    /// Returns the next mark to record.
    pub(crate) fn unrecorded(&self) -> Option<Mark> {
        self.unrecorded.first().copied()
    }

    pub(crate) fn recorded(&mut self, mark: Mark) {
        self.unrecorded.retain(|other| *other != mark);
    }

    /// Returns whether the client gets rewritten batches by default, and can lose their messages by index acknowledgements.
    fn is_at_risk(&self) -> bool {
        let is_affected = match self.client.masking {
            Masking::WithIndexAcks => true,
            // Only its cumulative acknowledgements are at risk, and those exclude a dead-letter policy.
            Masking::Never => self.client.skips_hidden && !self.shares_subscription,
            Masking::Always | Masking::ByDefault => false,
        };
        is_affected && self.marks.is_some()
    }

    fn inherit_masking(&mut self) {
        self.inherits_masking = true;
        self.is_assumed = true;
        self.resend_delay = RESEND_DELAY;
    }

    fn confirm_index_acks(&mut self) {
        if !std::mem::replace(&mut self.is_confirmed, true) {
            self.mark(Mark::OptionalIndexAcks);
            // Earlier releases read only this one, and only behind a table.
            self.mark(Mark::IndexAcks);
        }
    }

    fn rewritten(&self) -> Form {
        Form::Rewritten { unbatches: self.client.is_java }
    }

    fn has(&self, mark: Mark) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.contains(&mark))
    }

    fn is_slow(&self) -> bool {
        self.has_unmasked && !self.has_acks
    }

    fn is_proven(&self) -> bool {
        self.has_index_acks || self.has_transactions
    }

    fn mark(&mut self, mark: Mark) {
        if let Some(marks) = self.marks.as_mut().filter(|marks| !marks.contains(&mark)) {
            marks.push(mark);
            self.unrecorded.push(mark);
        }
    }
}
