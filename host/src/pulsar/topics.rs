//! Handler for GET_TOPICS_OF_NAMESPACE, with properties (PIP-452).

use std::sync::Arc;

use tokio_util::task::AbortOnDropHandle;
use weir_broker::NamespaceName;
use weir_extension::{ListRequest, Mode};
use weir_listing::{Answer, Names, Query};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    CommandGetTopicsOfNamespace, CommandGetTopicsOfNamespaceResponse, TopicsMode,
};

use super::Service;
use super::connection::{Connection, Ended};
use super::errors::Refused;
use super::frames;
use super::memory::SharedMemory;
use super::outbox::Outgoing;

impl Connection<'_> {
    /// Handles GET_TOPICS_OF_NAMESPACE. The lister runs in its own task, so that sends and acknowledgements
    /// continue meanwhile. The names are copied only when the response reaches the front of the queue.
    pub(super) async fn list_topics(&self, request: CommandGetTopicsOfNamespace) -> Result<(), Ended> {
        let (request_id, has_pattern) = (request.request_id, request.topics_pattern.is_some());
        let query = match query(request) {
            Ok(query) => query,
            Err(refused) => return self.refuse(request_id, refused).await,
        };
        let admitted = self.admit_large_request().await;
        let prepared = self.service.listing.prepare_for(&self.client, query);
        let prepared = AbortOnDropHandle::new(tokio::spawn(prepared));
        let (service, memory) = (Arc::clone(self.service), Arc::clone(&self.memory));
        let list = async move {
            let _admitted = admitted;
            let prepared = prepared.await.map_err(|error| {
                Refused::new(ServerError::UnknownError, format!("the listing failed: {error}"))
            })?;
            let answer = async { prepared?.answer().await }.await.inspect_err(|_| {
                service.metrics.listings_failed.inc();
            })?;
            service.metrics.listings.inc();
            let advice = if has_pattern && !answer.filtered { PATTERN_LEFT } else { NARROW };
            fits(&service, &answer.topics, advice)?;
            Ok(response(request_id, answer, &memory))
        };
        let failed = move |refused: Refused| frames::error(request_id, refused.code, refused.text);
        Ok(self.answers.push_large(async move { Some(list.await.unwrap_or_else(failed)) }).await?)
    }
}

fn query(request: CommandGetTopicsOfNamespace) -> Result<Query, Refused> {
    let number = request.mode.unwrap_or_default();
    let mode = match TopicsMode::try_from(number) {
        Ok(TopicsMode::Persistent) => Mode::Persistent,
        Ok(TopicsMode::NonPersistent) => Mode::NonPersistent,
        Ok(TopicsMode::All) => Mode::All,
        Err(_) => return Err(Refused::not_allowed(format!("unknown topic list mode {number}"))),
    };
    let namespace = NamespaceName::new(&request.namespace)?;
    Ok(Query {
        request: ListRequest { namespace, mode, properties: frames::properties(request.properties) },
        pattern: request.topics_pattern,
        hash: plausible_hash(request.topics_hash),
    })
}

/// Drops a hash that is too long to be valid, so that a pending request does not retain it.
pub(super) fn plausible_hash(hash: Option<String>) -> Option<String> {
    const HASH_DIGITS: usize = 8;
    hash.filter(|hash| hash.len() <= HASH_DIGITS)
}

fn response(request_id: u64, answer: Answer, memory: &SharedMemory) -> Outgoing {
    let response = CommandGetTopicsOfNamespaceResponse {
        request_id,
        topics: Vec::new(),
        filtered: Some(answer.filtered),
        topics_hash: Some(answer.hash),
        changed: Some(answer.changed),
    };
    frames::with_names(response, 2, answer.topics.iter(), memory.track(answer.topics.clone()))
}

/// Maximum framing overhead per topic name: a tag and a two-byte length.
pub(super) const FRAMED: usize = 3;

/// Advice for a client whose topic list is too large.
pub(super) const NARROW: &str = "narrow the request with a pattern or properties";
const PATTERN_LEFT: &str = "the pattern was not applied by the broker, because it is longer than listing.pattern-max-length, is \
     too slow to evaluate, uses Java-only syntax, or listing.evaluate-patterns is off; use another \
     pattern or properties";

pub(super) fn fits(service: &Service, topics: &Names, advice: &str) -> Result<(), Refused> {
    /// Generous allowance for the rest of the frame.
    const REST: usize = 256;
    let (len, limit) = (topics.bytes() + FRAMED * topics.len() + REST, frames::max_frame_bytes(service));
    if len > limit {
        let text = format!("the topic list has {len} bytes, but clients accept at most {limit}; {advice}");
        return Err(Refused::new(ServerError::MetadataError, text));
    }
    Ok(())
}
