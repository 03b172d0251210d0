//! Chunked messages whose last chunk has not arrived. All chunks of a message share the outcome of the first.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use weir_pipeline::{Chunk, Clearance, MessageHash};

/// Time after which the gateway stops waiting for the remaining chunks. Clients wait as long by default.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Time after which the wait for a chunk is reported.
const OVERDUE: Duration = Duration::from_secs(2);

/// Maximum number of incomplete messages of one consumer. Clients assemble 10 or 100 by default.
/// Beyond it, the oldest is no longer waited for.
const MAX_OPEN: usize = 256;

/// What to do with a further chunk of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Follow {
    /// Hold it until the entry with this id is decided.
    First(u64),
    Accept(Clearance),
    Reject,
    /// Withhold it, so that it is quarantined too.
    Quarantine,
}

/// The incomplete messages of one consumer.
#[derive(Debug, Default)]
pub(super) struct OpenMessages {
    open: HashMap<MessageHash, Open>,
    /// The time of the last [`tick`](Self::tick), and whether the broker had permits then.
    ticked: Option<(Instant, bool)>,
}

#[derive(Debug)]
struct Open {
    follow: Follow,
    /// The arrival of its latest chunk.
    since: Instant,
    /// The time since then in which the broker could have sent the next.
    waited: Duration,
}

impl OpenMessages {
    /// Records the chunk with this id. Returns what is known about its message from earlier chunks.
    pub(super) fn receive(&mut self, id: u64, chunk: Chunk, now: Instant) -> Option<Follow> {
        let known = self.open.remove(&chunk.message).map(|open| open.follow);
        let next = if chunk.is_first { Some(Follow::First(id)) } else { known };
        if let Some(follow) = next.filter(|_| !chunk.is_last) {
            if self.open.len() >= MAX_OPEN {
                let oldest = self.open.values().map(|open| open.since).min();
                self.open.retain(|_, open| Some(open.since) != oldest);
            }
            self.open.insert(chunk.message, Open { follow, since: now, waited: Duration::ZERO });
        }
        known
    }

    /// Returns whether an earlier chunk of the same message is known.
    pub(super) fn knows(&self, chunk: Chunk) -> bool {
        self.open.contains_key(&chunk.message)
    }

    /// Advances the time. It counts towards the timeout only while the broker has permits.
    pub(super) fn tick(&mut self, now: Instant, has_permits: bool) {
        if let Some((before, true)) = self.ticked.replace((now, has_permits)) {
            for open in self.open.values_mut() {
                open.waited += now - before.max(open.since);
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.open.clear();
    }

    /// Records the outcome of a first chunk. With `None`, the remaining chunks are handled on their own.
    pub(super) fn decide(&mut self, first: u64, outcome: Option<Follow>) {
        self.open.retain(|_, Open { follow, .. }| {
            *follow != Follow::First(first)
                || outcome.is_some_and(|outcome| {
                    *follow = outcome;
                    true
                })
        });
    }

    /// Returns the undecided first chunks for which further chunks are still expected.
    pub(super) fn expecting(&self) -> impl Iterator<Item = u64> {
        self.open.values().filter_map(Open::expecting)
    }

    /// Returns the first of those whose next chunk is late.
    pub(super) fn overdue(&self) -> Option<u64> {
        let (now, _) = self.ticked?;
        self.open.values().filter(|open| now >= open.since + OVERDUE).filter_map(Open::expecting).min()
    }
}

impl Open {
    fn expecting(&self) -> Option<u64> {
        match self.follow {
            Follow::First(id) if self.waited < TIMEOUT => Some(id),
            _ => None,
        }
    }
}
