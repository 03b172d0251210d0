//! Message status within the dispatch state, for delivery diagnosis.

use std::time::SystemTime;

use tokio::time::Instant;
use weir_store::MessagePosition;

use super::DispatchState;
use super::open_part::PartState;
use super::read_progress::StartReason;
use crate::clock::millis;
use crate::stats::PausedStats;
use crate::subscription::part::Part;

/// The status of a message. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MessageStatus {
    /// The message is after the frontier.
    Unread,
    /// The message has been read and will be replayed.
    Ready,
    /// The message is being read or evaluated.
    Evaluating,
    /// The message is accepted, but no consumer is available.
    Prepared,
    /// The message waits for this earlier message with the same key, which is rescheduled or withheld.
    BlockedByKey(MessagePosition),
    /// The message is queued for a consumer, or sent.
    Dispatched { consumer: String, times: u32 },
    /// A filter rescheduled the message.
    Rescheduled { until: u64 },
    /// The evaluation has failed `times` times and will be retried.
    Withheld { until: u64, times: u32 },
    /// The message is complete.
    Done,
    /// The message precedes the start position, so this process never read it.
    BeforeStart(StartReason),
}

/// The subscription-wide conditions that affect delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SubscriptionStatus {
    /// The reason why delivery is paused, if it is.
    pub paused: Option<PausedStats>,
    pub consumers: usize,
    /// The number of consumers that can accept an entry.
    pub available_consumers: usize,
    /// Whether filters apply or have applied.
    pub is_filtered: bool,
}

impl DispatchState {
    /// Returns the status of a message.
    pub(crate) fn message_status(&self, location: MessagePosition, now: Instant) -> MessageStatus {
        let MessagePosition { position, index } = location;
        let Some((part, open)) = self
            .parts
            .range(Part::of(position)..=Part::upper_bound(position))
            .find(|(_, open)| open.contains(index))
        else {
            if let Some(reason) = self.read.skip_reason(position) {
                return MessageStatus::BeforeStart(reason);
            }
            let is_done = !self.read.is_unread(position) || self.unread.is_message_done(location);
            return if is_done { MessageStatus::Done } else { MessageStatus::Unread };
        };
        let waiting = open.waiting.iter().find(|waiting| waiting.index == index);
        let is_parked =
            open.unacked.contains(index) && matches!(open.state, PartState::Ready | PartState::Prepared);
        if (is_parked || waiting.is_some_and(|waiting| waiting.since > 0 && waiting.withheld_count == 0))
            && let Some(first) = self.blocking_message(part, location)
        {
            return MessageStatus::BlockedByKey(first);
        }
        if let Some(waiting) = waiting {
            let remaining = waiting.until.saturating_duration_since(now);
            let until = millis(SystemTime::now() + remaining);
            return match (open.state, waiting.withheld_count) {
                (PartState::Busy, _) => MessageStatus::Evaluating,
                (_, 0) => MessageStatus::Rescheduled { until },
                (_, times) => MessageStatus::Withheld { until, times },
            };
        }
        match open.state {
            PartState::Busy => MessageStatus::Evaluating,
            PartState::Prepared => MessageStatus::Prepared,
            PartState::Ready | PartState::Waiting(_) => MessageStatus::Ready,
            PartState::Dispatched { consumer_id, .. } => {
                let consumer = self
                    .consumers
                    .get(consumer_id)
                    .map_or_else(String::new, |state| state.identity.name.clone());
                MessageStatus::Dispatched { consumer, times: open.times_sent }
            }
        }
    }

    /// Returns the earlier message with the same key that is waiting for another evaluation.
    fn blocking_message(&self, part: Part, location: MessagePosition) -> Option<MessagePosition> {
        let first @ Part { position, .. } = self.keys.as_ref()?.first_of_key(part)?;
        let index = self.parts.get(first)?.waiting.iter().map(|waiting| waiting.index).min()?;
        Some(MessagePosition { position, index }).filter(|first| *first < location)
    }

    pub(crate) fn subscription_status(&self) -> SubscriptionStatus {
        SubscriptionStatus {
            paused: self.pause.stats().cloned(),
            consumers: self.consumers.len(),
            available_consumers: self.consumers.available().count(),
            is_filtered: self.is_filtered(),
        }
    }
}
