//! UNSUBSCRIBE on a relayed connection. It waits until its [guard](UnsubscribeGuard) has decided whether it may reach the broker.

use std::sync::Arc;

use weir_pulsar_common::UnsubscribeGuard;
use weir_wire::pulsar::command::{CommandCloseConsumer, CommandUnsubscribe};

use super::{Event, Relay, Request, encode};
use crate::cluster::unavailable;
use crate::delivery::consumer::Consumer;

/// The decision about an UNSUBSCRIBE.
pub(super) struct Decided {
    request: CommandUnsubscribe,
    /// The serial number of the consumer.
    serial: u64,
    replacement: Result<Option<CommandCloseConsumer>, String>,
}

impl Relay {
    /// Returns the guard for a consumer that the broker has accepted.
    pub(super) fn unsubscribe_guard(&self, consumer: &Consumer) -> Option<UnsubscribeGuard> {
        if !consumer.admission.has_record {
            return None;
        }
        let (listing, kept) = (&self.gateway.listing, self.gateway.bindings.observations().kept());
        UnsubscribeGuard::new(
            listing,
            kept,
            (&self.client, self.kind),
            &consumer.topic,
            consumer.subscription(),
        )
    }

    pub(super) fn unsubscribe(&mut self, request: CommandUnsubscribe) {
        let id = request.consumer_id;
        let is_recovering =
            |it: &Consumer| self.gateway.bindings.recovery(&it.topic, it.subscription()).is_some();
        let consumer = match self.consumers.get(&id) {
            Some(it)
                if (it.unsubscribe_guard.is_some() || is_recovering(it)) && self.has_room_for_request() =>
            {
                it
            }
            // The broker may have accepted a consumer that has no guard yet.
            None if UnsubscribeGuard::is_needed(self.kind) && self.with_id(id).is_some() => {
                return self.refuse(request.request_id, unavailable("the consumer is still subscribing"));
            }
            // Without room, `request` refuses it.
            _ => return self.forward_unsubscribe(request),
        };
        let (guard, serial) = (consumer.unsubscribe_guard.clone(), consumer.serial);
        let (topic, name) = (consumer.topic.clone(), consumer.subscription().to_owned());
        let gateway = Arc::clone(&self.gateway);
        self.answering += 1;
        self.jobs.spawn(async move {
            let mut replacement = Ok(None);
            if let Some(guard) = guard {
                let (kept, is_hidden) =
                    (gateway.bindings.observations().kept(), gateway.is_hidden(guard.visibility()));
                replacement = Ok(guard.replacement(&request, kept, Box::pin(is_hidden)).await);
            }
            if matches!(replacement, Ok(None)) {
                replacement = gateway.bindings.end_recovery(&topic, &name).await.map(|()| None);
            }
            Event {
                unsubscribe: Some(Box::new(Decided { request, serial, replacement })),
                ..Event::default()
            }
        });
    }

    pub(super) fn unsubscribe_decided(&mut self, Decided { request, serial, replacement }: Decided) {
        self.answering -= 1;
        match replacement {
            Err(reason) => self.refuse(request.request_id, unavailable(reason)),
            Ok(Some(close)) => self.client_command(close.clone().into(), &encode(close)),
            Ok(None) if self.consumers.get(&request.consumer_id).is_some_and(|it| it.serial == serial) => {
                self.forward_unsubscribe(request);
            }
            Ok(None) => {
                self.refuse(request.request_id, unavailable("the consumer was closed while it unsubscribed"));
            }
        }
    }

    fn forward_unsubscribe(&mut self, request: CommandUnsubscribe) {
        self.request(request.request_id, Ok(Request::Unsubscribe(request.consumer_id)), &encode(request));
    }
}
