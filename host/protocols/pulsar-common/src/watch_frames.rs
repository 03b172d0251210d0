//! Updates and hints of topic list watches, for the embedded broker and the gateway.
//!
//! A *hint* is an empty update with a hash that matches no list. It makes the client list again. Every client that
//! can list with properties gets hints instead of updates, because a watch carries no properties. The Java client reacts
//! to a hint by repeating its WATCH_TOPIC_LIST, and lists if that is rejected. It also applies the pattern itself if
//! weir cannot.
//!
//! Source: Pulsar `PatternConsumerUpdateQueue` and `PatternMultiTopicsConsumerImpl.recheckTopicsChange`.

use std::time::Duration;

use weir_listing::{Client, ListChange, ListUpdate, Listing, WatchRequest};
use weir_net::outbox::OutboundFrame;
use weir_types::NamespaceName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{CommandWatchTopicList, CommandWatchTopicUpdate};

use crate::errors::{ConnectionError, RequestError};
use crate::frames;

/// The hash in a hint. Real hashes are hexadecimal.
const HINT_HASH: &str = "unknown";

/// Minimum interval between two hints of one watch. Each hint causes a listing.
pub const HINT_INTERVAL: Duration = Duration::from_millis(250);

const LIST_INSTEAD: &str = "a watch carries no properties; list the topics of the namespace instead";

/// Returns what to list for a client's watch, or `None` if it gets hints.
pub fn watch_request(
    listing: &Listing,
    client: &Client,
    command: &CommandWatchTopicList,
) -> Result<Option<WatchRequest>, RequestError> {
    let namespace = NamespaceName::new(&command.namespace)?;
    match (client.can_send_properties(), &command.topics_hash) {
        (true, Some(_)) => Ok(None),
        // The response would have to name the topics.
        (true, None) => Err(RequestError::not_allowed(LIST_INSTEAD)),
        (false, _) => listing
            .watch_request(client, namespace, command.topics_pattern.clone())
            .map(Some)
            .map_err(RequestError::for_watch),
    }
}

/// Returns the error for a repeated request of a watch that gets hints. The watch stays open.
pub fn list_instead() -> RequestError {
    // Java clients would log `NotAllowedError` as an error.
    RequestError::new(ServerError::MetadataError, LIST_INSTEAD)
}

/// Returns the error that closes the connection of a watch whose pattern can no longer be applied. The protocol has no
/// other way to end a watch. The client then asks again, is refused, and polls.
pub fn unwatchable_error() -> ConnectionError {
    ConnectionError::Violation("the pattern of a topic watch can no longer be applied".to_owned())
}

/// Encodes a hint.
pub fn hint_frame(watcher_id: u64) -> OutboundFrame {
    frames::simple(empty_update(watcher_id, HINT_HASH))
}

fn empty_update(watcher_id: u64, hash: &str) -> CommandWatchTopicUpdate {
    let topics_hash = hash.to_owned();
    CommandWatchTopicUpdate { watcher_id, new_topics: Vec::new(), deleted_topics: Vec::new(), topics_hash }
}

/// Encodes a change for a client that accepts frames of `max_frame` bytes.
pub fn update_frame(watcher_id: u64, change: &ListChange, max_frame: usize) -> OutboundFrame {
    let ListUpdate { new, deleted, hash } = change.update();
    let empty = empty_update(watcher_id, &hash);
    let frame =
        frames::simple(CommandWatchTopicUpdate { new_topics: new, deleted_topics: deleted, ..empty.clone() });
    // An empty update with the new hash makes the client request the whole list.
    if frame.head.len() > max_frame { frames::simple(empty) } else { frame }
}
