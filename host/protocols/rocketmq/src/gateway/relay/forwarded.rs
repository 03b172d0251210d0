//! Requests for messages that are forwarded unchanged. The broker applies the consumer's expression, and checks its rights.
//!
//! A request can wait there for half a minute, so whether a binding applies is decided when its response arrives.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_wire::rocketmq::requests::{Effect, effect_of};
use weir_wire::rocketmq::{Fields, Frame, RequestCode, ResponseCode};

use super::{Relay, respond_despite_panic, send};
use crate::frames::{SharedReservation, try_decode};
use crate::gateway::broker_proxies::Target;
use crate::gateway::upstream::Response;

/// Age at which no client waits for the response to a request any more.
const MAX_AGE: Duration = Duration::from_secs(120);

/// A request is kept without the values that are longer, such as a large expression. No name or number is.
const MAX_VALUE_BYTES: usize = 255;

/// Maximum number of fields that are kept. A pull has about 20.
const MAX_FIELDS: usize = 64;

/// The requests without a response, by their ID. Locked only briefly.
#[derive(Default)]
pub(super) struct Forwarded(Mutex<HashMap<i32, (Frame, Instant)>>);

impl Forwarded {
    /// Remembers a request if it asks for the messages of a group. The error is the remark with which to refuse it.
    pub(super) fn record(&self, request: &Frame, limit: usize) -> Result<(), String> {
        if !matches!(effect_of(request.code), Some(Effect::Filterable | Effect::Unfilterable(_))) {
            return Ok(());
        }
        let mut kept = Frame { body: Bytes::new(), remark: None, fields: Fields::new(), ..*request };
        let is_short = |(name, value): &(&str, &str)| name.len().max(value.len()) <= MAX_VALUE_BYTES;
        request
            .fields
            .iter()
            .filter(is_short)
            .take(MAX_FIELDS)
            .for_each(|(name, value)| kept.fields.push(name, value));
        if !["topic", "consumerGroup", "expressionType"]
            .iter()
            .all(|name| kept.fields.get(name) == request.fields.get(name))
        {
            return Err("the request has too many header fields, or a name that is too long".to_owned());
        }
        let mut requests = self.0.lock();
        if requests.len() >= limit {
            requests.retain(|_, (_, at)| at.elapsed() < MAX_AGE);
        }
        match (requests.len() < limit, requests.entry(request.opaque)) {
            (false, _) => Err(format!("this connection has {limit} pulls without a response")),
            (_, Entry::Occupied(_)) => {
                Err("another pull with this request ID has no response yet".to_owned())
            }
            (_, Entry::Vacant(entry)) => {
                entry.insert((kept, Instant::now()));
                Ok(())
            }
        }
    }
}

impl Relay {
    /// Takes over the response to a request of the client, if it has messages to which a binding applies.
    pub(super) fn filter_response(
        self: &Arc<Self>,
        request_id: i32,
        bytes: &Bytes,
        reservation: SharedReservation,
    ) -> bool {
        let Some((request, asked_at)) = self.forwarded.0.lock().remove(&request_id) else { return false };
        let with_messages = || try_decode(bytes).filter(|it| it.code == ResponseCode::Success.number());
        if let Err(refusal) = self.check_unfiltered(&request)
            && with_messages().is_some()
        {
            // The binding is newer than the request. Popped messages reappear, because nothing acknowledges them.
            let relay = Arc::clone(self);
            self.requests.spawn(async move { send(&relay.client, &request, *refusal).await });
            return true;
        }
        if effect_of(request.code) != Some(Effect::Filterable) {
            return false;
        }
        let names = request.fields.get("topic").zip(request.fields.get("consumerGroup"));
        let chain =
            names.and_then(|(topic, group)| self.gateway.filters.chain_after_expression(topic, group));
        let (Some(chain), Target::Broker(proxy)) = (chain, &self.target) else { return false };
        let Some(frame) = with_messages() else { return false };
        let response = Response { frame, reservation };
        let (relay, proxy) = (Arc::clone(self), Arc::clone(proxy));
        // The response holds a part of the connection's memory budget, which bounds these tasks.
        self.requests.spawn(async move {
            let filter = async {
                match RequestCode::of(request.code) {
                    Some(RequestCode::PopMessage) => relay.pop(&proxy, &request, Some(response)).await,
                    _ => relay.filter_pulled(&proxy, &request, asked_at, response, chain).await,
                }
            };
            let filtered = respond_despite_panic(&request, filter).await;
            let _closed = send(&relay.client, &request, filtered).await;
        });
        true
    }
}
