//! The messages at which a RocketMQ group's queues have stopped: for the failure policy `pause`, to keep their order, or
//! because the broker stores no retry.
//!
//! The consumer's offset keeps a queue at its message. This is only the record for the status and for retries.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{PauseReason, Paused};

/// Time after which a message that is no longer pulled leaves the status, as after an offset reset.
const STATUS_LIFETIME: Duration = Duration::from_secs(15);

/// Time after which it is forgotten. A consumer may pull from other instances for a while.
const RECORD_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// Maximum number of records, because a client can pull at any offset.
const MAX_RECORDS: usize = 1024;

struct Record {
    reason: PauseReason,
    first_attempt: Instant,
    last_attempt: Instant,
}

/// A record for each such message, by its location.
#[derive(Default)]
pub struct StoppedQueues(Mutex<BTreeMap<String, Record>>);

impl StoppedQueues {
    /// Returns for how long a queue has been stopped at this message, if it is.
    pub fn waited(&self, message: &str) -> Option<Duration> {
        let records = self.0.lock();
        let record = records.get(message).filter(|it| it.last_attempt.elapsed() < RECORD_LIFETIME)?;
        Some(record.first_attempt.elapsed())
    }

    /// Records an attempt that gave a message no verdict, and returns the pause of its queue.
    pub fn stop(&self, message: String, reason: PauseReason) -> Paused {
        let (mut records, now) = (self.0.lock(), Instant::now());
        records.retain(|_, it| now - it.last_attempt < RECORD_LIFETIME);
        if let Some(record) = records.get_mut(&message) {
            (record.reason, record.last_attempt) = (reason.clone(), now);
        } else if records.len() < MAX_RECORDS {
            records.insert(message, Record { reason: reason.clone(), first_attempt: now, last_attempt: now });
            tracing::warn!(%reason, "delivery paused");
        }
        Paused::unavailable(reason)
    }

    /// Records that a queue has moved past a message.
    pub fn resume(&self, message: &str) {
        self.0.lock().remove(message);
    }

    pub(super) fn reason(&self) -> Option<PauseReason> {
        self.0
            .lock()
            .values()
            .find(|it| it.last_attempt.elapsed() < STATUS_LIFETIME)
            .map(|it| it.reason.clone())
    }
}
