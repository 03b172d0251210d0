//! Updates and hints of topic list watches, for the embedded broker and the gateway.
//!
//! A *hint* is an empty update with a hash that matches no list. It makes the client list again.

use std::time::Duration;

use weir_listing::{ListChange, ListUpdate};
use weir_net::outbox::OutboundFrame;
use weir_wire::pulsar::command::CommandWatchTopicUpdate;

use crate::frames;

/// The hash in a hint. Real hashes are hexadecimal.
const HINT_HASH: &str = "unknown";

/// Minimum interval between two hints of one watch. Each hint causes a listing.
pub const HINT_INTERVAL: Duration = Duration::from_millis(250);

/// The error for the repeated request with which a Java client reacts to a hint.
pub const LIST_INSTEAD: &str = "a watch carries no properties; list the topics of the namespace instead";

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
