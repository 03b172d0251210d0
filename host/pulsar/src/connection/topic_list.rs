//! Handler for GET_TOPICS_OF_NAMESPACE, with properties (PIP-452).

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use weir_listing::{ListResponse, Names, PreparedListing, Query};
use weir_net::Metrics;
use weir_types::{ListRequest, Mode, NamespaceName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

use super::Connection;
use crate::errors::{ConnectionError, RequestError};
use crate::frames;
use crate::outbox::OutboundFrame;

impl Connection<'_> {
    /// Handles GET_TOPICS_OF_NAMESPACE. The lister runs in its own task, so that sends and acknowledgements
    /// continue meanwhile. The names are copied only when the response reaches the front of the queue.
    pub(super) async fn list_topics(
        &self,
        request: CommandGetTopicsOfNamespace,
    ) -> Result<(), ConnectionError> {
        let (request_id, has_pattern) = (request.request_id, request.topics_pattern.is_some());
        let mut query = match query(request) {
            Ok(query) => query,
            Err(rejection) => return self.reject(request_id, rejection).await,
        };
        query.request.role.clone_from(&self.client.role);
        let permit = self.admit_large_request().await;
        let prepared = self.service.listing.prepare_for(&self.client, query);
        let prepared = AbortOnDropHandle::new(tokio::spawn(prepared));
        let (service, memory) = (Arc::clone(self.service), Arc::clone(&self.memory));
        let list = async move {
            let _permit = permit;
            let prepared = prepared.await.map_err(|error| {
                RequestError::new(ServerError::UnknownError, format!("the listing failed: {error}"))
            })?;
            let (prepared, limit) = (prepared.map_err(RequestError::from), frames::max_frame_bytes(&service));
            let result = finish(prepared, has_pattern, limit, &service.metrics).await?;
            Ok(response(request_id, result, memory.track(())))
        };
        let failed = move |rejection: RequestError| frames::error(request_id, rejection.code, rejection.text);
        Ok(self.responses.push_large(async move { Some(list.await.unwrap_or_else(failed)) }).await?)
    }
}

/// Completes and counts a listing whose response must fit in a frame of `max_frame_bytes`.
pub(crate) async fn finish(
    prepared: Result<PreparedListing, RequestError>,
    has_pattern: bool,
    max_frame_bytes: usize,
    metrics: &Metrics,
) -> Result<ListResponse, RequestError> {
    let result = async { Ok::<_, RequestError>(prepared?.finish().await?) }.await.inspect_err(|_| {
        metrics.listings_failed.inc();
    })?;
    metrics.listings.inc();
    let advice =
        if has_pattern && !result.filtered { UNAPPLIED_PATTERN_ADVICE } else { NARROW_REQUEST_ADVICE };
    check_list_size(max_frame_bytes, &result.topics, advice)?;
    Ok(result)
}

/// Converts a request. The caller adds the role.
pub(crate) fn query(request: CommandGetTopicsOfNamespace) -> Result<Query, RequestError> {
    let number = request.mode.unwrap_or_default();
    let mode = match TopicsMode::try_from(number) {
        Ok(TopicsMode::Persistent) => Mode::Persistent,
        Ok(TopicsMode::NonPersistent) => Mode::NonPersistent,
        Ok(TopicsMode::All) => Mode::All,
        Err(_) => return Err(RequestError::not_allowed(format!("unknown topic list mode {number}"))),
    };
    let namespace = NamespaceName::new(&request.namespace)?;
    Ok(Query {
        request: ListRequest {
            namespace,
            mode,
            properties: frames::properties(request.properties),
            role: None,
        },
        pattern: request.topics_pattern,
        hash: plausible_hash(request.topics_hash),
    })
}

/// Drops a hash that is too long to be valid, so that a pending request does not retain it.
pub(super) fn plausible_hash(hash: Option<String>) -> Option<String> {
    const HASH_DIGITS: usize = 8;
    hash.filter(|hash| hash.len() <= HASH_DIGITS)
}

/// Encodes a response. The frame holds `guard` and its share of `listing.memory` until it has been written.
pub(crate) fn response(request_id: u64, result: ListResponse, guard: impl Send + 'static) -> OutboundFrame {
    let response = CommandGetTopicsOfNamespaceResponse {
        request_id,
        topics: Vec::new(),
        filtered: Some(result.filtered),
        topics_hash: Some(result.hash),
        changed: Some(result.changed),
    };
    frames::with_names(response, 2, result.topics.iter(), (result.topics.clone(), guard))
}

/// Maximum framing overhead per topic name: a tag and a two-byte length.
pub(super) const NAME_OVERHEAD_BYTES: usize = 3;

/// Advice for a client whose topic list is too large.
pub(super) const NARROW_REQUEST_ADVICE: &str = "narrow the request with a pattern or properties";
const UNAPPLIED_PATTERN_ADVICE: &str = "the pattern was not applied by the broker, because it is longer than listing.pattern-max-length, is \
     too slow to evaluate, uses Java-only syntax, or listing.evaluate-patterns is off; use another \
     pattern or properties";

pub(super) fn check_list_size(limit: usize, topics: &Names, advice: &str) -> Result<(), RequestError> {
    /// Generous allowance for the rest of the frame.
    const FRAME_OVERHEAD_BYTES: usize = 256;
    let len = topics.bytes() + NAME_OVERHEAD_BYTES * topics.len() + FRAME_OVERHEAD_BYTES;
    if len > limit {
        let text = format!("the topic list has {len} bytes, but clients accept at most {limit}; {advice}");
        return Err(RequestError::new(ServerError::MetadataError, text));
    }
    Ok(())
}
