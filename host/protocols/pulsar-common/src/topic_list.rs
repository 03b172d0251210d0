//! Requests and responses of topic listings, with properties (PIP-452).

use weir_listing::{ListResponse, Names, PreparedListing, Query};
use weir_net::Metrics;
use weir_net::outbox::OutboundFrame;
use weir_types::{ListRequest, Mode, NamespaceName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

use crate::errors::RequestError;
use crate::frames;

/// Completes and counts a listing whose response must fit in a frame of `max_frame_bytes`.
pub async fn finish(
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
pub fn query(request: CommandGetTopicsOfNamespace) -> Result<Query, RequestError> {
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
pub fn plausible_hash(hash: Option<String>) -> Option<String> {
    const HASH_DIGITS: usize = 8;
    hash.filter(|hash| hash.len() <= HASH_DIGITS)
}

/// Encodes a response. The frame holds `guard` and its share of `listing.memory` until it has been written.
pub fn response(request_id: u64, result: ListResponse, guard: impl Send + 'static) -> OutboundFrame {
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
pub const NAME_OVERHEAD_BYTES: usize = 3;

/// Advice for a client whose topic list is too large.
pub const NARROW_REQUEST_ADVICE: &str = "narrow the request with a pattern or properties";
const UNAPPLIED_PATTERN_ADVICE: &str = "the pattern was not applied by the broker, because it is longer than listing.pattern-max-length, is \
     too slow to evaluate, uses Java-only syntax, or listing.evaluate-patterns is off; use another \
     pattern or properties";

/// Checks that a list fits in a frame of `limit` bytes.
pub fn check_list_size(limit: usize, topics: &Names, advice: &str) -> Result<(), RequestError> {
    /// Generous allowance for the rest of the frame.
    const FRAME_OVERHEAD_BYTES: usize = 256;
    let len = topics.bytes() + NAME_OVERHEAD_BYTES * topics.len() + FRAME_OVERHEAD_BYTES;
    if len > limit {
        let text = format!("the topic list has {len} bytes, but clients accept at most {limit}; {advice}");
        return Err(RequestError::new(ServerError::MetadataError, text));
    }
    Ok(())
}
