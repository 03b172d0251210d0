//! What a connection knows about the queues that it pulls from.

use std::collections::HashMap;

use parking_lot::Mutex;
use weir_wire::rocketmq::header::PullMessage;

/// Maximum number of queues in a connection's [`QueueHints`].
const MAX_QUEUE_HINTS: usize = 1_024;

/// The latest state that the broker reported for each queue, by topic and queue ID. It lets the next pull
/// prefetch immediately.
#[derive(Default)]
pub(super) struct QueueHints(Mutex<HashMap<(String, i32), QueueHint>>);

#[derive(Clone, Copy)]
pub(super) struct QueueHint {
    /// The offset that the next stored message will get.
    pub(super) end: i64,
    /// Number of messages per broker response; 0 if unknown.
    pub(super) batch_size: i64,
}

impl QueueHints {
    pub(super) fn get(&self, queue: &PullMessage) -> Option<QueueHint> {
        let key = (queue.topic.clone(), queue.queue_id);
        self.0.lock().get(&key).copied()
    }

    pub(super) fn set(&self, queue: &PullMessage, hint: Option<QueueHint>) {
        let (key, mut hints) = ((queue.topic.clone(), queue.queue_id), self.0.lock());
        match hint {
            None => drop(hints.remove(&key)),
            Some(hint) => {
                if hints.len() >= MAX_QUEUE_HINTS {
                    hints.clear();
                }
                hints.insert(key, hint);
            }
        }
    }
}
