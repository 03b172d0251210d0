//! Assembly of a pull response from stored messages and their dispositions.

use bytes::BytesMut;
use weir_broker::queues::QueueEntry;
use weir_net::memory::Reservation;
use weir_wire::rocketmq::{Message, legacy};

use super::{BlockReason, Pull};
use crate::evaluate::Disposition;
use crate::group_filters::Selector;
use crate::retry::{Subscriber, decode_for_copy};
use crate::retry_properties::{DLQ_PREFIX, GATEWAY_GROUP};
use crate::server::errors::RequestError;
use crate::server::message_selector::MessageSelector;
use crate::server::peer::Peer;
use crate::server::storage::{append_message, signed};

pub(super) struct ScanResult {
    /// The accepted messages, in wire format.
    pub(super) body: BytesMut,
    /// The reservation for `body`; `None` while it is empty.
    pub(super) reservation: Option<Reservation>,
    pub(super) messages: usize,
    /// The offset after the last scanned message.
    pub(super) next: u64,
    /// Set if further messages cannot be evaluated now.
    pub(super) blocked: Option<BlockReason>,
}

impl ScanResult {
    pub(super) fn from(next: u64) -> Self {
        Self { body: BytesMut::new(), reservation: None, messages: 0, next, blocked: None }
    }

    /// Appends an accepted message. Returns `false` if it does not fit.
    fn try_push(&mut self, pull: &Pull, entry: &QueueEntry) -> bool {
        if self.messages > 0 && self.body.len() + entry.bytes.len() > pull.max_bytes {
            return false;
        }
        append_message(&pull.queue, entry, &mut self.body);
        self.messages += 1;
        true
    }

    /// Retains as much of a reservation as the body has grown since it had `before` bytes.
    fn retain_reservation(&mut self, mut reservation: Reservation, before: usize) {
        if self.body.len() == before {
            return;
        }
        reservation.shrink(self.body.len() - before);
        match &mut self.reservation {
            Some(existing) => existing.merge(reservation),
            None => self.reservation = Some(reservation),
        }
    }
}

impl Pull {
    pub(super) fn needs_conversion(&self, entry: &QueueEntry) -> bool {
        legacy::needs_conversion(&entry.bytes, self.version)
    }
}

impl Peer {
    /// Applies the dispositions in order: appends accepted messages, diverts rescheduled and failed ones, and
    /// skips the rest. Returns whether the response is full or a message must stay in its queue for now.
    ///
    /// `reservation` covers the read that returned the entries.
    pub(super) async fn collect(
        &self,
        pull: &Pull,
        scan: &mut ScanResult,
        entries: Vec<QueueEntry>,
        dispositions: Vec<Disposition>,
        reservation: Reservation,
    ) -> Result<bool, RequestError> {
        let service = &self.service;
        let mut messages: Vec<(QueueEntry, Disposition)> = entries.into_iter().zip(dispositions).collect();
        if messages.iter().any(|(entry, disposition)| {
            matches!(disposition, Disposition::Deliver) && pull.needs_conversion(entry)
        }) {
            let (version, max, max_bytes) = (pull.version, pull.max_messages, pull.max_bytes);
            let limit = service.evaluator.max_decompressed_size;
            messages = service.decompress(move || convert(messages, version, max, max_bytes, limit)).await?;
        }
        let selector = match &pull.selector {
            MessageSelector::Class(class) => Selector::Class(class.as_ref()),
            MessageSelector::Expression(_) => Selector::Expression,
        };
        let subscriber = Subscriber { group: &pull.group, topic: &pull.topic, selector };
        let (mut diverted, mut is_complete, before) = (Vec::new(), false, scan.body.len());
        for (entry, disposition) in messages {
            match disposition {
                Disposition::Deliver => is_complete = !scan.try_push(pull, &entry),
                Disposition::FilterOut => {}
                Disposition::NotEvaluated => is_complete = true,
                // A gateway pulls for other groups and must see every message.
                Disposition::Unreadable(_) if subscriber.group == GATEWAY_GROUP => {
                    is_complete = !scan.try_push(pull, &entry);
                }
                // The message is already in the group's dead-letter queue.
                Disposition::Unreadable(_)
                    if subscriber.topic.strip_prefix(DLQ_PREFIX) == Some(subscriber.group) => {}
                Disposition::Reschedule(_) | Disposition::Failed(_) | Disposition::Unreadable(_) => {
                    let (message, text, disposition) = decode_for_copy(&entry.bytes, &disposition);
                    // Include the offsets, under which later verdicts on the message are recorded.
                    let message = Message {
                        queue_offset: signed(entry.offset),
                        physical_offset: pull.queue.locator(entry.offset),
                        properties: &text,
                        ..message
                    };
                    // After a restart, the type is unknown until the next heartbeat.
                    let reported = service.groups.consume_type(&pull.group);
                    let is_push_consumer = subscriber.is_push_consumer(reported)
                        || (reported.is_none()
                            && self
                                .inquire(&pull.topic, &pull.group)
                                .await
                                .description
                                .is_some_and(|it| it.has_retries));
                    diverted.extend(service.delay.divert(
                        subscriber,
                        is_push_consumer,
                        &message,
                        &disposition,
                    )?);
                }
            }
            if !is_complete {
                scan.next = entry.offset + 1;
                is_complete = scan.messages == pull.max_messages;
            }
            if is_complete {
                break;
            }
        }
        // Store diverted messages before the client receives an offset past them.
        service.store_diverted(&pull.group, diverted).await?;
        scan.retain_reservation(reservation, before);
        Ok(is_complete)
    }
}

/// Converts accepted messages for a client of this version, but only as many as one response can hold.
fn convert(
    mut messages: Vec<(QueueEntry, Disposition)>,
    version: i32,
    max: usize,
    max_bytes: usize,
    limit: usize,
) -> Vec<(QueueEntry, Disposition)> {
    let mut bytes = 0;
    for (index, (entry, disposition)) in
        messages.iter_mut().filter(|(_, disposition)| matches!(disposition, Disposition::Deliver)).enumerate()
    {
        if index == max || bytes > max_bytes {
            *disposition = Disposition::NotEvaluated;
            break;
        }
        if legacy::needs_conversion(&entry.bytes, version) {
            match legacy::convert(&entry.bytes, version, limit) {
                Ok(converted) => entry.bytes = converted,
                Err(error) => {
                    *disposition = Disposition::Unreadable(
                        format!("cannot convert the message for a client before 5.0: {error}").into(),
                    );
                    // The failed attempt may have cost as much as decompressing the largest allowed body.
                    bytes += limit;
                }
            }
        }
        bytes += entry.bytes.len();
    }
    messages
}
