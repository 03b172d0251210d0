//! Message status within the dispatch state, for delivery diagnosis.

use std::time::SystemTime;

use tokio::time::Instant;
use weir_store::MessagePlace;

use super::super::seat::millis;
use super::{Part, Place, Window};
use crate::stats::PausedStats;

/// The reason why the entries before a subscription's start position were not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Began {
    /// The cursor was loaded from the store: a previous process completed them.
    Before,
    /// The subscription was created at this position.
    Here,
    /// A seek moved the cursor to this position.
    Set,
}

/// The status of a message. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    /// The message is after the frontier.
    Unread,
    /// The message has been read and will be replayed.
    Ready,
    /// The message is being read or evaluated.
    Judging,
    /// The message is accepted, but no consumer is available.
    Prepared,
    /// The message waits for this earlier message with the same key, which is rescheduled or withheld.
    InLine(MessagePlace),
    /// The message is queued for a consumer, or sent.
    Out { consumer: String, times: u32 },
    /// A filter rescheduled the message.
    Rescheduled { until: u64 },
    /// The evaluation has failed `times` times and will be retried.
    Withheld { until: u64, times: u32 },
    /// The message is complete.
    Done,
    /// The message precedes the start position, so this process never read it.
    Passed(Began),
}

/// The subscription-wide conditions that affect delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Surroundings {
    /// The reason why delivery is paused, if it is.
    pub paused: Option<PausedStats>,
    pub consumers: usize,
    /// The number of consumers that can accept an entry.
    pub takers: usize,
    /// Whether filters apply or have applied.
    pub is_filtered: bool,
}

impl Window {
    /// Sets the reason for the start position.
    pub(crate) fn that_began(mut self, began: Began) -> Self {
        self.began.1 = began;
        self
    }

    /// Returns the status of a message.
    pub(crate) fn whereabouts(&self, place: MessagePlace, now: Instant) -> Whereabouts {
        let MessagePlace { position, index } = place;
        let Some((part, open)) = self.parts_of(position).find(|(_, open)| open.contains(index)) else {
            if Some(position) <= self.began.0 {
                return Whereabouts::Passed(self.began.1);
            }
            let is_done = Some(position) <= self.frontier
                || self.resumed.is_message_done(place)
                || (self.is_done_early(position) && !self.resumed.is_aliased(place));
            return if is_done { Whereabouts::Done } else { Whereabouts::Unread };
        };
        let waiting = open.waiting.iter().find(|waiting| waiting.index == index);
        let is_parked = open.left.contains(index) && matches!(open.place, Place::Ready | Place::Prepared);
        if (is_parked || waiting.is_some_and(|waiting| waiting.since > 0 && waiting.broke == 0))
            && let Some(first) = self.holds_up(part, place)
        {
            return Whereabouts::InLine(first);
        }
        if let Some(waiting) = waiting {
            let left = waiting.until.saturating_duration_since(now);
            let until = millis(SystemTime::now() + left);
            return match (open.place, waiting.broke) {
                (Place::Busy, _) => Whereabouts::Judging,
                (_, 0) => Whereabouts::Rescheduled { until },
                (_, times) => Whereabouts::Withheld { until, times },
            };
        }
        match open.place {
            Place::Busy => Whereabouts::Judging,
            Place::Prepared => Whereabouts::Prepared,
            Place::Ready | Place::Waiting(_) => Whereabouts::Ready,
            Place::Out { seat, .. } => {
                let consumer = self.seats.get(&seat).map_or_else(String::new, |seat| seat.who.name.clone());
                Whereabouts::Out { consumer, times: open.times_sent }
            }
        }
    }

    /// Returns the earlier message with the same key that is waiting for another evaluation.
    fn holds_up(&self, part: Part, place: MessagePlace) -> Option<MessagePlace> {
        let first @ Part { position, .. } = self.keys.as_ref()?.first_in_line(part)?;
        let index = self.open.get(&first)?.waiting.iter().map(|waiting| waiting.index).min()?;
        Some(MessagePlace { position, index }).filter(|first| *first < place)
    }

    pub(crate) fn surroundings(&self) -> Surroundings {
        Surroundings {
            paused: self.paused.as_ref().map(|pause| &pause.stats).or(self.held.as_ref()).cloned(),
            consumers: self.seats.len(),
            takers: self.takers().count(),
            is_filtered: self.is_filtered(),
        }
    }
}
