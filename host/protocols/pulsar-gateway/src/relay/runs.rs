//! The frames of one read from the broker.
//!
//! Consecutive entries of one consumer form a run, for which its bindings are consulted once. They have
//! all arrived by then, so none passes a binding that was made before it.

use std::time::Instant;

use weir_pulsar_common::ConnectionError;
use weir_wire::pulsar::command::{
    Command, CommandMessage, CommandPing, CommandPong, CommandSendError, CommandSendReceipt,
};
use weir_wire::pulsar::frame::Header;
use weir_wire::pulsar::{DecodeError, Frame, entry};

use super::commands::{Handling, handling};
use super::{Relay, route_by_type};
use crate::delivery::acks::position;
use crate::delivery::queue::{Received, charged};
use crate::stream::{Inbound, Route};

/// Returns the command of a MESSAGE and the number of its messages, once its metadata has arrived.
#[inline]
fn read_message(header: &Header<'_>) -> Option<(CommandMessage, u32)> {
    Some((header.message()?, entry::declared_messages(header.entry)?))
}

impl Relay {
    /// Processes what has arrived from the broker.
    pub(crate) fn read_broker(&mut self, inbound: &mut Inbound) -> Result<(), ConnectionError> {
        if self.gateway.shared_state.stale_reason().is_some() {
            self.consumers.values_mut().for_each(|consumer| consumer.intercept(&self.gateway, &self.memory));
        }
        self.read_frames(inbound)
            .map_err(|error| ConnectionError::Violation(format!("invalid frame from the broker: {error}")))
    }

    fn read_frames(&mut self, inbound: &mut Inbound) -> Result<(), DecodeError> {
        let (mut delivered_messages, mut delivered_bytes) = (0, 0);
        loop {
            let (mut unfiltered, mut filtered) = (None, None);
            let route = |header: &Header<'_>| match header.number {
                CommandMessage::TYPE => {
                    let Some((command, messages)) = read_message(header) else { return Route::Decode };
                    let Some(consumer) = self.consumers.get_mut(&command.consumer_id) else {
                        return Route::Decode;
                    };
                    if unfiltered != Some(consumer.id) {
                        if consumer.filtered(&self.gateway, &self.memory).is_some() {
                            filtered = Some(consumer.id);
                            return Route::Leave;
                        }
                        unfiltered = Some(consumer.id);
                        consumer.record_traffic();
                    }
                    let charged = charged(&command, messages);
                    consumer.relayed(position(&command.message_id), charged);
                    delivered_messages += u64::from(charged);
                    delivered_bytes += header.entry_len as u64;
                    Route::Relay
                }
                CommandSendReceipt::TYPE | CommandSendError::TYPE => {
                    self.unconfirmed = self.unconfirmed.saturating_sub(1);
                    Route::Relay
                }
                CommandPing::TYPE => {
                    self.pinged_at = Some(tokio::time::Instant::now());
                    Route::Relay
                }
                CommandPong::TYPE if self.own_pings > 0 => Route::Decode,
                number => route_by_type(&self.gateway, number),
            };
            match (inbound.next(&mut self.to_client, route)?, filtered) {
                (Some((Frame::Payload(Command::Message(command), entry), bytes)), _) => {
                    self.message(command, &entry, &bytes);
                }
                (Some((Frame::Simple(command), bytes)), _) => self.broker_command(command, &bytes),
                (Some((Frame::Unknown(number), bytes)), _) if handling(number) == Some(Handling::Screen) => {
                    self.scalable_response(&bytes);
                }
                (Some((_, bytes)), _) => self.to_client.forward(&bytes),
                (None, Some(id)) => {
                    if self.receive_run(id, inbound)? == 0 {
                        break;
                    }
                }
                (None, None) => break,
            }
        }
        if delivered_messages > 0 {
            self.gateway.metrics.delivered_messages.inc_by(delivered_messages);
            self.gateway.metrics.delivered_bytes.inc_by(delivered_bytes);
        }
        Ok(())
    }

    /// Gives a filtered consumer the complete entries that follow for it. Returns their number.
    fn receive_run(&mut self, id: u64, inbound: &mut Inbound) -> Result<usize, DecodeError> {
        let filtered = self.filtered(id).expect("a consumer stays filtered until it closes");
        let now = Instant::now();
        let mut entries = 0;
        while let Some((header, lengths)) = inbound.complete_frame()?
            && let Some((command, messages)) = read_message(&header)
            && command.consumer_id == id
        {
            filtered.receive(Received { command, bytes: inbound.take_entry(lengths), messages }, now);
            entries += 1;
        }
        Ok(entries)
    }
}
