//! The messages at which the failure policy `pause` has stopped a RocketMQ group's queues.
//!
//! The consumer's offset keeps a queue at its message. This is only the record for the status and for retries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{PauseReason, Paused};

/// Time after which a message that is no longer pulled is forgotten, as after an offset reset.
const RECORD_LIFETIME: Duration = Duration::from_secs(15);

/// Maximum number of records, because a client can pull at any offset.
const MAX_RECORDS: usize = 1024;

/// The latest failure of each such message and its time, by the message's location.
#[derive(Default)]
pub struct StoppedQueues(Mutex<BTreeMap<String, (PauseReason, Instant)>>);

impl StoppedQueues {
    /// Returns whether a queue has stopped at this message.
    pub fn contains(&self, message: &str) -> bool {
        self.0.lock().contains_key(message)
    }

    /// Records a failure on a message, and returns the pause of its queue.
    pub fn stop(&self, message: String, cause: String) -> Paused {
        let reason = PauseReason::Stopped { message: message.clone(), cause };
        let mut records = self.0.lock();
        records.retain(|_, (_, at)| at.elapsed() < RECORD_LIFETIME);
        if records.len() < MAX_RECORDS && records.insert(message, (reason.clone(), Instant::now())).is_none()
        {
            tracing::warn!(%reason, "delivery paused");
        }
        Paused::unavailable(reason)
    }

    /// Records that a message got a verdict.
    pub fn resume(&self, message: &str) {
        self.0.lock().remove(message);
    }

    pub(super) fn reason(&self) -> Option<PauseReason> {
        self.0
            .lock()
            .values()
            .find(|(_, at)| at.elapsed() < RECORD_LIFETIME)
            .map(|(reason, _)| reason.clone())
    }
}
