//! Message IDs in Pulsar's text format, and the pagination cursor of the quarantine list.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer};
use weir_types::{MessagePosition, Position, TopicName};

use crate::http::errors::{ApiError, ApiResult};

/// A message ID: `ledger:entry`, `ledger:entry:partition` or `ledger:entry:partition:index`. Partition −1
/// means that the topic is not partitioned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MessageId {
    pub(crate) position: Position,
    pub(crate) partition: Option<u32>,
    /// Batch index. `None` selects all messages of the entry.
    pub(crate) index: Option<u32>,
}

impl MessageId {
    /// Returns whether it names this message, or its batch.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let agree =
            |own: Option<u32>, other: Option<u32>| own.zip(other).is_none_or(|(own, other)| own == other);
        self.position == other.position
            && agree(self.partition, other.partition)
            && agree(self.index, other.index)
    }

    /// Returns the topic or partition that the ID refers to, if `topic` has this number of partitions.
    pub(crate) fn topic_among(&self, topic: &TopicName, partitions: Option<u32>) -> ApiResult<TopicName> {
        match (partitions, self.partition) {
            (Some(partitions), Some(partition)) if partition < partitions => {
                Ok(topic.with_partition(partition))
            }
            (Some(partitions), _) => Err(ApiError::bad_request(format!(
                "{topic} has {partitions} partitions, but message ID {self} does not name one of them; expected \
                 ledger:entry:partition"
            ))),
            (None, Some(partition)) if topic.partition() != Some(partition) => {
                Err(ApiError::bad_request(format!("{topic} has no partition {partition}")))
            }
            (None, _) => Ok(topic.clone()),
        }
    }

    /// Returns the topic or partition that the ID refers to, without knowing whether `topic` is partitioned.
    pub(crate) fn topic_in_cluster(&self, topic: &TopicName) -> ApiResult<TopicName> {
        match (topic.partition(), self.partition) {
            (None, Some(partition)) => Ok(topic.with_partition(partition)),
            (Some(own), Some(partition)) if own != partition => {
                Err(ApiError::bad_request(format!("{topic} has no partition {partition}")))
            }
            _ => Ok(topic.clone()),
        }
    }
}

impl FromStr for MessageId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let mut parts = text.split(':');
            let ledger = parts.next()?.parse().ok()?;
            // An alias has a negative entry ID, which some clients print as unsigned.
            let entry = parts.next()?;
            let alias = entry.parse().ok().filter(|entry| *entry < -1).map(i64::cast_unsigned);
            let entry = alias.or(entry.parse().ok())?;
            let mut optional = || match parts.next() {
                None | Some("-1") => Some(None),
                Some(number) => number.parse().ok().map(Some),
            };
            let (partition, index) = (optional()?, optional()?);
            let rest = parts.next();
            rest.is_none().then_some(Self { position: Position { ledger, entry }, partition, index })
        };
        read().ok_or_else(|| {
            let excerpt: String = text.chars().take(100).collect();
            format!("{excerpt:?} is not a message id; expected ledger:entry, ledger:entry:partition or ledger:entry:partition:index")
        })
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { ledger, entry } = self.position;
        write!(f, "{ledger}:{entry}:{}", self.partition.map_or(-1, i64::from))?;
        self.index.map_or(Ok(()), |index| write!(f, ":{index}"))
    }
}

impl<'de> Deserialize<'de> for MessageId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Pagination cursor that identifies the last message of a page, or on a gateway the first dead letter of the
/// next. Its text form is opaque to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageCursor {
    pub(super) partition: u32,
    pub(super) location: MessagePosition,
    pub(super) subscription: String,
}

impl fmt::Display for PageCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessagePosition { position: Position { ledger, entry }, index } = self.location;
        write!(f, "{}:{ledger}:{entry}:{index}:{}", self.partition, self.subscription)
    }
}

impl FromStr for PageCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let mut parts = text.splitn(5, ':');
            let partition = parts.next()?.parse().ok()?;
            let position =
                Position { ledger: parts.next()?.parse().ok()?, entry: parts.next()?.parse().ok()? };
            let location = MessagePosition { position, index: parts.next()?.parse().ok()? };
            Some(Self { partition, location, subscription: parts.next()?.to_owned() })
        };
        read().ok_or_else(|| "after must be the value of next from a previous page".to_owned())
    }
}

impl<'de> Deserialize<'de> for PageCursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_pulsar_message_ids() {
        for (text, canonical) in [
            ("5:3", "5:3:-1"),
            ("5:3:-1", "5:3:-1"),
            ("5:3:2", "5:3:2"),
            ("5:3:-1:0", "5:3:-1:0"),
            ("5:3:2:7", "5:3:2:7"),
            ("5:3:-1:-1", "5:3:-1"),
        ] {
            assert_eq!(text.parse::<MessageId>().unwrap().to_string(), canonical);
        }
        for text in ["", "5", "5:", "5:x", "-1:-1", "5:3:-2", "5:3:0:0:0", "5:3:1:-2", "(5,3)"] {
            let error = text.parse::<MessageId>().unwrap_err();
            assert!(error.contains("is not a message id; expected ledger:entry"), "{error}");
        }
    }

    #[test]
    fn page_cursor_round_trips_with_any_subscription_name() {
        let location = MessagePosition { position: Position { ledger: 5, entry: 3 }, index: 2 };
        for subscription in ["s", "a:b", "", ":"] {
            let after = PageCursor { partition: 1, location, subscription: subscription.to_owned() };
            assert_eq!(after.to_string().parse(), Ok(after));
        }
        assert!("5:3".parse::<PageCursor>().is_err());
    }
}
