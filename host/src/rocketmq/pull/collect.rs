//! Assembly of a pull response from stored messages and their dispositions.

use bytes::{BufMut, BytesMut};
use weir_broker::queues::{Queue, QueueEntry};
use weir_extension::ClassName;
use weir_gateway::memory::Reservation;
use weir_gateway::rocketmq::judging::Fate;
use weir_gateway::rocketmq::marks::GATEWAY_GROUP;
use weir_wire::rocketmq::{Message, legacy};

use super::{HeldUp, Pull};
use crate::rocketmq::Service;
use crate::rocketmq::connection::Peer;
use crate::rocketmq::errors::Refused;
use crate::rocketmq::later::{DEAD, Subscriber};
use crate::rocketmq::offsets::signed;

/// The result of scanning a queue.
pub(in crate::rocketmq) struct Looked {
    /// The accepted messages, in wire format.
    pub(super) body: BytesMut,
    /// The reservation for `body`; `None` while it is empty.
    pub(super) reservation: Option<Reservation>,
    pub(in crate::rocketmq) messages: usize,
    /// The offset after the last scanned message.
    pub(in crate::rocketmq) next: u64,
    /// Set if further messages cannot be evaluated now.
    pub(in crate::rocketmq) held_up: Option<HeldUp>,
}

impl Looked {
    pub(in crate::rocketmq) fn from(next: u64) -> Self {
        Self { body: BytesMut::new(), reservation: None, messages: 0, next, held_up: None }
    }

    /// Appends an accepted message. Returns `false` if it does not fit.
    fn take(&mut self, pull: &Pull, entry: &QueueEntry) -> bool {
        if self.messages > 0 && self.body.len() + entry.bytes.len() > pull.max_bytes {
            return false;
        }
        put(&pull.queue, entry, &mut self.body);
        self.messages += 1;
        true
    }

    /// Retains as much of a reservation as the body has grown since it had `before` bytes.
    fn keep(&mut self, mut reservation: Reservation, before: usize) {
        if self.body.len() == before {
            return;
        }
        reservation.shrink(self.body.len() - before);
        match &mut self.reservation {
            Some(kept) => kept.merge(reservation),
            None => self.reservation = Some(reservation),
        }
    }
}

impl Pull {
    /// Returns whether this message must be converted for the client.
    pub(in crate::rocketmq) fn converts(&self, entry: &QueueEntry) -> bool {
        legacy::needs_conversion(&entry.bytes, self.version)
    }
}

impl Peer {
    /// Applies the dispositions in order: appends accepted messages, diverts rescheduled and failed ones, and
    /// skips the rest. Returns whether the response is full or a message must stay in its queue for now.
    ///
    /// `class` is the filter class that the consumer names. `reservation` covers the read that returned the
    /// entries.
    pub(in crate::rocketmq) async fn collect(
        &self,
        pull: &Pull,
        class: Option<&ClassName>,
        looked: &mut Looked,
        entries: Vec<QueueEntry>,
        fates: Vec<Fate>,
        reservation: Reservation,
    ) -> Result<bool, Refused> {
        let service = &self.service;
        let mut messages: Vec<(QueueEntry, Fate)> = entries.into_iter().zip(fates).collect();
        if messages.iter().any(|(entry, fate)| matches!(fate, Fate::Wanted) && pull.converts(entry)) {
            let (version, max, max_bytes) = (pull.version, pull.max, pull.max_bytes);
            let limit = service.largest_unpacked();
            messages = service.decompress(move || convert(messages, version, max, max_bytes, limit)).await?;
        }
        let of = Subscriber { group: &pull.group, topic: &pull.topic, class };
        let (mut aside, mut is_over, before) = (Vec::new(), false, looked.body.len());
        for (entry, fate) in messages {
            // Include the offsets, under which later verdicts on the message are recorded.
            let placed = || {
                let mut placed = BytesMut::new();
                put(&pull.queue, &entry, &mut placed);
                placed
            };
            match fate {
                Fate::Wanted => is_over = !looked.take(pull, &entry),
                Fate::Unwanted => {}
                Fate::Unreached => is_over = true,
                Fate::Later(delay) => aside.push(service.put_off(of, &placed(), delay)?),
                Fate::Broke(failure) => aside.push(service.withhold(of, &placed(), &failure)?),
                // A gateway pulls for other groups and must see every message.
                Fate::Unreadable(_) if of.group == GATEWAY_GROUP => is_over = !looked.take(pull, &entry),
                // The message is already in the group's dead-letter queue.
                Fate::Unreadable(_) if of.topic.strip_prefix(DEAD) == Some(of.group) => {}
                Fate::Unreadable(reason) => aside.push(Service::dead_letter(of, &entry.bytes, &reason)?),
            }
            if !is_over {
                looked.next = entry.offset + 1;
                is_over = looked.messages == pull.max;
            }
            if is_over {
                break;
            }
        }
        // Store diverted messages before the client receives an offset past them.
        service.set_aside(&pull.group, aside).await?;
        looked.keep(reservation, before);
        Ok(is_over)
    }
}

/// Converts accepted messages for a client of this version, but only as many as one response can hold.
fn convert(
    mut messages: Vec<(QueueEntry, Fate)>,
    version: i32,
    max: usize,
    max_bytes: usize,
    limit: usize,
) -> Vec<(QueueEntry, Fate)> {
    let mut bytes = 0;
    for (nth, (entry, fate)) in
        messages.iter_mut().filter(|(_, fate)| matches!(fate, Fate::Wanted)).enumerate()
    {
        if nth == max || bytes > max_bytes {
            *fate = Fate::Unreached;
            break;
        }
        if legacy::needs_conversion(&entry.bytes, version) {
            match legacy::convert(&entry.bytes, version, limit) {
                Ok(converted) => entry.bytes = converted,
                Err(error) => {
                    *fate = Fate::Unreadable(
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

/// Appends a stored message in wire format, filling in the offsets that were unknown when it was stored.
fn put(queue: &Queue, entry: &QueueEntry, body: &mut BytesMut) {
    let start = body.len();
    body.put_slice(&entry.bytes);
    Message::place(&mut body[start..], signed(entry.offset), queue.locator(entry.offset));
}
