//! Entries that wait for a slow client's permits. A broker sends whole batches, so they can be far more than was asked for,
//! and it tells no consumer when an operator clears the backlog. They are therefore compared with the cursor first.

use std::time::{Duration, Instant};

/// Time for which a surplus is delivered without asking. A fast client takes it sooner, and so never waits.
const MAX_AGE: Duration = Duration::from_millis(100);

/// Time for which delivery waits for the broker's answer.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
pub(super) enum Surplus {
    #[default]
    None,
    /// It was read or confirmed at this time.
    Valid(Instant),
    /// The broker was asked for the cursor at this time.
    Asked(Instant),
}

impl Surplus {
    /// Records whether a delivery has left a surplus.
    pub(super) fn update(&mut self, exists: bool, now: Instant) {
        match self {
            _ if !exists => *self = Self::None,
            Self::None => *self = Self::Valid(now),
            Self::Valid(_) | Self::Asked(_) => {}
        }
    }

    pub(super) fn is_outdated(self, now: Instant) -> bool {
        matches!(self, Self::Valid(since) if since + MAX_AGE <= now)
    }

    /// Returns until when delivery must wait for the cursor.
    pub(super) fn held_until(self, now: Instant) -> Option<Instant> {
        match self {
            Self::Asked(asked) if now < asked + TIMEOUT => Some(asked + TIMEOUT),
            _ => None,
        }
    }
}
