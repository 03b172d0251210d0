//! Consumer state within a subscription: permits, a bounded delivery queue, and the unacknowledged parts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use weir_filter::recovery::ConsumerAcks;
use weir_pipeline::{ConsumerIdentity, PartialBatches, ResumePoint};
use weir_types::Position;

use super::part::Part;
use super::seeks::matters;
use super::types::{ConsumerOptions, Delivery, KeyRanges};
use crate::clock::{format_time, millis};
use crate::delivery_budget::ConnectionBudget;
use crate::rate_meter::OutgoingCounters;
use crate::stats::{ClientOrigin, ConsumerStats};

/// Maximum number of deliveries queued for a consumer's connection. Permits alone are no bound, because a
/// client can grant any number and then stop reading.
const MAX_QUEUED_ENTRIES: usize = 256;

/// Size at which a consumer's queue is full. The first delivery is accepted regardless of its size.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

/// Unacknowledged messages at which a consumer of a shared subscription receives no more. Pulsar:
/// `maxUnackedMessagesPerConsumer`.
const MAX_UNACKED_MESSAGES: u64 = 50_000;

pub(crate) struct ConsumerState {
    pub identity: Arc<ConsumerIdentity>,
    pub origin: ClientOrigin,
    pub batches: PartialBatches,
    pub index_acked_batches: PartialBatches,
    /// The entries whose first indexes its client may drop. Empty if it always gets the producer's indexes.
    pub resume_points: Vec<ResumePoint>,
    /// The last entry that its client may have sought, whatever the form of its batches.
    pub sought: Option<Position>,
    /// Set if its acknowledgements are remembered.
    pub acks: Option<ConsumerAcks>,
    /// See [`ConsumerOptions::completes_oldest_copy`].
    pub completes_oldest_copy: bool,
    /// Whether it has acknowledged by index.
    pub acks_by_index: bool,
    /// See [`ConsumerOptions::assumes_index_acks`].
    pub assumes_index_acks: bool,
    /// When it received the first batch that is masked on that assumption.
    pub masked_since: Option<Instant>,
    pub keeps_masked_timers: bool,
    /// If its timers keep running, the first masked batch that its individual acknowledgements have completed.
    pub first_completed: Option<Position>,
    pub timeout_warning: Option<&'static str>,
    pub logged_warning: Option<&'static str>,
    /// Whether it has acknowledged cumulatively.
    pub acks_cumulatively: bool,
    pub is_reader: bool,
    /// See [`ConsumerOptions::never_acks_masked`].
    pub never_acks_masked: bool,
    pub last_flow: Option<SystemTime>,
    /// See [`Delivery::consumer_epoch`].
    pub epoch: Option<u64>,
    pub connected_at: SystemTime,
    pub accepts_any_schema: bool,
    /// Priority level on Failover and Shared subscriptions. Lower values take precedence.
    pub priority: i32,
    /// The key hash ranges claimed by a Key_Shared consumer or a reader.
    pub ranges: Option<KeyRanges>,
    /// Whether this is the active consumer, or `None` if the subscription is not Failover.
    pub active: watch::Sender<Option<bool>>,
    pub budget: ConnectionBudget,
    /// Remaining permits. Negative after a batch that exceeded them.
    pub permits: i64,
    pub has_granted_permits: bool,
    pub queue: VecDeque<Delivery>,
    queued_bytes: usize,
    /// Parts that are queued or sent, and not acknowledged.
    pub pending: BTreeSet<Part>,
    /// Unacknowledged messages in those parts.
    pub unacked: u64,
    pub outgoing: OutgoingCounters,
    /// Notified for each delivery and when the consumer is closed.
    pub wake: Arc<Notify>,
}

/// For which consumers of rewritten batches the rest of a batch keeps its indexes, and so has an `ack_set`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeptIndexes {
    /// No such consumer has acknowledged part of it by index.
    No,
    /// For those that acknowledge by index. Others would never complete it.
    WithIndexAcks,
    /// As in Pulsar. No filter has removed a message, or part of it was acknowledged cumulatively, so that the
    /// client would drop lower indexes.
    ForAll,
}

impl KeptIndexes {
    pub(crate) const ALL: [Self; 3] = [Self::No, Self::WithIndexAcks, Self::ForAll];
}

impl ConsumerState {
    pub(crate) fn new(
        options: ConsumerOptions,
        mut resume_points: Vec<ResumePoint>,
        wake: Arc<Notify>,
    ) -> Self {
        let sought = resume_points.iter().map(|point| point.position).max();
        resume_points.retain(|point| matters(*point, options.partial_batches));
        Self {
            batches: options.partial_batches,
            index_acked_batches: options.index_acked_batches,
            resume_points,
            sought,
            acks: None,
            completes_oldest_copy: options.completes_oldest_copy,
            acks_by_index: false,
            assumes_index_acks: options.assumes_index_acks,
            masked_since: None,
            keeps_masked_timers: options.keeps_masked_timers,
            first_completed: None,
            timeout_warning: None,
            logged_warning: None,
            acks_cumulatively: false,
            is_reader: options.is_reader,
            never_acks_masked: options.never_acks_masked,
            last_flow: None,
            identity: Arc::new(ConsumerIdentity {
                name: options.consumer_name,
                metadata: options.metadata,
                role: options.origin.role.clone(),
            }),
            origin: options.origin,
            epoch: options.consumer_epoch,
            connected_at: SystemTime::now(),
            accepts_any_schema: options.accepts_any_schema,
            priority: options.priority,
            ranges: options.key_ranges,
            active: watch::Sender::new(None),
            budget: options.budget,
            permits: 0,
            has_granted_permits: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            pending: BTreeSet::new(),
            unacked: 0,
            outgoing: OutgoingCounters::default(),
            wake,
        }
    }

    /// Returns the form in which the consumer receives a filtered batch.
    pub(crate) fn form(&self, kept: KeptIndexes) -> PartialBatches {
        match (self.batches, kept, self.acks_by_index) {
            (PartialBatches::Rewritten, KeptIndexes::ForAll, _)
            | (PartialBatches::Rewritten, KeptIndexes::WithIndexAcks, true) => self.index_acked_batches,
            (form, ..) => form,
        }
    }

    pub(crate) fn is_available(&self, shared: bool) -> bool {
        self.permits > 0
            && self.queue.len() < MAX_QUEUED_ENTRIES
            && self.queued_bytes < MAX_QUEUED_BYTES
            && !(shared && self.unacked >= MAX_UNACKED_MESSAGES)
    }

    /// Returns the maximum number of entries that the consumer can accept now.
    pub(crate) fn entry_capacity(&self) -> u64 {
        let free = MAX_QUEUED_ENTRIES.saturating_sub(self.queue.len());
        u64::try_from(self.permits).unwrap_or(0).min(free as u64)
    }

    pub(crate) fn push(&mut self, delivery: Delivery) {
        self.permits -= i64::from(delivery.permits);
        self.queued_bytes += delivery.entry.len();
        self.pending.insert(delivery.part);
        self.queue.push_back(delivery);
        self.wake.notify_one();
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        let delivery = self.queue.pop_front()?;
        self.queued_bytes -= delivery.entry.len();
        self.outgoing.record_delivery(delivery.messages, delivery.entry.len(), delivery.redelivery_count > 0);
        Some(delivery)
    }

    /// Removes a part with `unacked` unacknowledged messages from this consumer. If it was only queued, its
    /// permits are refunded.
    pub(crate) fn release(&mut self, part: Part, unacked: u64, queued: bool) {
        self.pending.remove(&part);
        self.unacked = self.unacked.saturating_sub(unacked);
        if queued && let Some(at) = self.queue.iter().position(|delivery| delivery.part == part) {
            let delivery = self.queue.remove(at).expect("the index was just found");
            self.queued_bytes -= delivery.entry.len();
            self.permits += i64::from(delivery.permits);
        }
    }

    pub(crate) fn stats(&self) -> ConsumerStats {
        let [msg_rate_out, msg_throughput_out, msg_rate_redeliver, message_ack_rate] = self.outgoing.rates();
        ConsumerStats {
            msg_rate_out,
            msg_throughput_out,
            msg_rate_redeliver,
            message_ack_rate,
            consumer_name: self.identity.name.clone(),
            available_permits: self.permits,
            unacked_messages: self.unacked,
            msg_out_counter: self.outgoing.messages,
            bytes_out_counter: self.outgoing.bytes,
            connected_since: format_time(self.connected_at),
            metadata: self.identity.metadata.clone(),
            origin: self.origin.clone(),
            last_consumed_flow_timestamp: self.last_flow.map_or(0, millis),
        }
    }
}
