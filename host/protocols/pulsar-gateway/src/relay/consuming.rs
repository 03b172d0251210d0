//! The commands of accepted consumers on a relayed connection.

use std::time::Instant;

use weir_filter::Policy;
use weir_pulsar_common::ConnectionError;
use weir_wire::pulsar::command::{
    AckType, CommandAck, CommandGetLastMessageId, CommandGetLastMessageIdResponse, CommandMessage,
};

use super::{Event, Relay, Request};
use crate::delivery::acks::{self, position};
use crate::delivery::advice;
use crate::delivery::filtered::{ConsumerEvent, Filtered};
use crate::delivery::queue::Received;

/// The id of the gateway's own GET_LAST_MESSAGE_ID is this plus the consumer's serial number.
const POSITIONS_REQUEST: u64 = 1 << 63;

impl Relay {
    /// Returns a consumer if it is filtered. It reacts at the next [`advance`](Self::advance).
    pub(super) fn filtered(&mut self, id: u64) -> Option<&mut Filtered> {
        let filtered = self.consumers.get_mut(&id)?.filtered(&self.gateway, &self.memory)?;
        self.changed.insert(id);
        Some(filtered)
    }

    pub(super) fn flow(&mut self, id: u64, permits: u32, bytes: &[u8]) {
        if let Some(filtered) = self.filtered(id) {
            filtered.queue.grant(permits);
        } else if let Some(consumer) = self.consumers.get_mut(&id) {
            // The broker would ignore permits for a consumer that it has not accepted yet.
            consumer.relayed_permits = consumer.relayed_permits.saturating_add(permits.into());
            self.to_broker.forward(bytes);
        } else if self.kind.misses_early_close() && self.with_id(id).is_none() {
            self.notify_closed(id);
        }
    }

    pub(super) fn acknowledge(&mut self, ack: CommandAck, bytes: &[u8]) {
        let consumer = self.consumers.get_mut(&ack.consumer_id);
        let is_open = consumer.is_some();
        if let Some(consumer) = consumer {
            consumer.observe_ack(&self.gateway, ack.ack_type() == AckType::Cumulative);
        }
        let effects = match self.filtered(ack.consumer_id) {
            Some(filtered) => filtered.acknowledge(ack),
            None if is_open => return self.to_broker.forward(bytes),
            None => acks::without_consumer(ack, Instant::now()),
        };
        effects.to_broker.into_iter().for_each(|ack| self.to_broker.send(ack));
        effects.to_client.into_iter().for_each(|response| self.to_client.send(response));
    }

    pub(super) fn before_close(&mut self, id: u64) {
        if let Some(filtered) = self.filtered(id) {
            filtered.report(acks::Event::Closed);
        }
    }

    pub(super) fn message(&mut self, command: CommandMessage, entry: &[u8], bytes: &[u8]) {
        let (id, entry) = (command.consumer_id, Received::new(command, entry));
        // An entry for a closed consumer must not pass unfiltered. The broker delivers it again.
        if let Some(filtered) = self.filtered(id) {
            filtered.receive(entry, Instant::now());
        } else if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.relayed(entry.position(), entry.charged());
            self.to_client.forward(bytes);
        }
    }

    /// Asks the broker for a consumer's cursor and the end of its topic, unless that request is pending.
    pub(super) fn request_positions(&mut self, consumer_id: u64, serial: u64) {
        let request_id = POSITIONS_REQUEST + serial;
        self.requests.entry(request_id).or_insert_with(|| {
            self.to_broker.send(CommandGetLastMessageId { consumer_id, request_id });
            Request::Positions(consumer_id, serial)
        });
    }

    pub(super) fn is_positions_request(&self, request_id: u64) -> bool {
        let serial = request_id.checked_sub(POSITIONS_REQUEST);
        serial.is_some_and(|serial| self.consumers.values().any(|consumer| consumer.serial == serial))
    }

    pub(super) fn positions(&mut self, id: u64, serial: u64, response: &CommandGetLastMessageIdResponse) {
        if let Some(consumer) = self.consumers.get_mut(&id).filter(|consumer| consumer.serial == serial) {
            consumer.positions(response);
            self.changed.insert(id);
        }
    }

    pub(super) fn last_message_id(&mut self, id: u64, mut response: CommandGetLastMessageIdResponse) {
        let end = position(&response.last_message_id);
        // An empty topic has a negative id.
        let consumer = self.consumers.get_mut(&id).filter(|_| (end.ledger | end.entry).cast_signed() >= 0);
        let Some(consumer) = consumer else { return self.to_client.send(response) };
        let (serial, filtered) = (consumer.serial, consumer.filtered(&self.gateway, &self.memory));
        let Some((search, generations)) =
            filtered.and_then(|filtered| filtered.search(&self.login.credentials))
        else {
            advice::check_last_id_request(&self.gateway.bindings, &consumer.topic, consumer.subscription());
            return self.to_client.send(response);
        };
        if let Some(known) = search.known.filter(|known| known.end == end) {
            known.apply(&mut response);
            return self.to_client.send(response);
        }
        self.answer(response.request_id, |deadline| async move {
            // After a failure, the client gets the broker's answer, which never hides a message. The Go client would
            // take an error for the end of the topic.
            let result = search.run(end, deadline).await.inspect(|tail| tail.apply(&mut response));
            (response.into(), Some((id, serial, ConsumerEvent::Tail(result, generations))))
        });
    }

    /// Makes every consumer consult the bindings at the next [`advance`](Self::advance).
    pub(crate) fn review_consumers(&mut self) {
        self.changed.extend(self.consumers.keys());
    }

    /// Lets the filtered consumers react to what has been processed. Their acknowledgements and permits are thus
    /// coalesced over a whole read.
    pub(crate) fn advance(&mut self) -> Result<(), ConnectionError> {
        let (mut waiting, mut outdated) = (Vec::new(), Vec::new());
        let mut changed = self.changed.drain();
        while let Some(id) = changed
            .next()
            .or_else(|| if self.to_client.is_backed_up() { None } else { self.backed_up.pop_first() })
        {
            let Some(consumer) = self.consumers.get_mut(&id) else { continue };
            let serial = consumer.serial;
            let Some(filtered) = consumer.current(&self.gateway, &self.memory) else {
                outdated.extend(consumer.is_outdated.then_some(id));
                continue;
            };
            let event = move |event| Event { consumer: Some((id, serial, event)), ..Event::default() };
            filtered.advance(
                &mut self.to_client,
                &mut self.to_broker,
                &self.login.credentials,
                &mut self.jobs,
                event,
            );
            if self.to_client.is_backed_up() && filtered.queue.has_ready() {
                self.backed_up.insert(id);
            }
            waiting.extend(filtered.wants_positions().then_some((id, serial)));
            if filtered.queue.must_reconnect() {
                let reason = "a consumer needs its entries again: it exceeded its memory while it waited, or the \
                              broker rewound in the middle of a chunked message";
                return Err(ConnectionError::Violation(reason.to_owned()));
            }
        }
        drop(changed);
        outdated.into_iter().for_each(|id| self.admit_again(id));
        waiting.into_iter().for_each(|(id, serial)| self.request_positions(id, serial));
        Ok(())
    }

    /// Admits a consumer under new required bindings. One whose subscription outlives it is closed, and subscribes again.
    fn admit_again(&mut self, id: u64) {
        let Some(consumer) = self.consumers.get_mut(&id) else { return };
        if consumer.admission.has_record {
            return self.dismiss_consumer(id);
        }
        let serial = consumer.serial;
        if let Some(check) = consumer.recheck(&self.gateway) {
            self.jobs.spawn(async move {
                Event { rechecked: Some((id, serial, check.await)), ..Event::default() }
            });
        }
    }

    /// Handles the result of that check. A consumer that has failed it learns the reason when it subscribes again.
    pub(super) fn rechecked(&mut self, id: u64, serial: u64, policy: Option<Policy>) {
        let Some(consumer) = self.consumers.get_mut(&id).filter(|consumer| consumer.serial == serial) else {
            return;
        };
        let Some(policy) = policy else { return self.dismiss_consumer(id) };
        consumer.readmit(policy);
        self.changed.insert(id);
    }
}
