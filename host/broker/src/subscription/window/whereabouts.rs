//! Where one message is, for people who ask.

use std::time::SystemTime;

use tokio::time::Instant;
use weir_store::MessagePlace;

use super::super::seat::millis;
use super::{Part, Place, Window};
use crate::stats::PausedStats;

/// Why what lies before a subscription's first entry was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Began {
    /// It is done: the process before us knew how.
    Before,
    /// The subscription was made with this as its begin.
    Here,
    /// It was set to this place.
    Set,
}

/// Where a message is. Moments are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    /// It lies behind what was read.
    Unread,
    /// It was read, and will be once more.
    Ready,
    /// It is being read or judged.
    Judging,
    /// It is accepted, and no consumer can take it.
    Prepared,
    /// This one of its key comes first, and a filter keeps it waiting.
    InLine(MessagePlace),
    /// It is at a consumer, or on its way there.
    Out { consumer: String, times: u32 },
    /// A filter wants to be asked again then.
    Rescheduled { until: u64 },
    /// It could not be judged, so often, and will be judged again then.
    Withheld { until: u64, times: u32 },
    /// The subscription is through with it.
    Done,
    /// It was never read here.
    Passed(Began),
}

/// What stands between a subscription and its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Surroundings {
    /// Why nothing is delivered.
    pub paused: Option<PausedStats>,
    pub consumers: usize,
    /// Those that can take something.
    pub takers: usize,
    /// Filters have judged here, now or before.
    pub is_filtered: bool,
}

impl Window {
    /// It has just been made, or was there before.
    pub(crate) fn that_began(mut self, began: Began) -> Self {
        self.began.1 = began;
        self
    }

    /// Where a message is.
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

    /// The message of the same key that lies before this one, and waits to be judged again.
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
