//! Why a message was not delivered: where it is, and what filters decided about it.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use tokio::time::Instant;
use weir_filter::ClassName;
use weir_store::{MessagePlace, Position, Row, StoredEntry};

use super::Subscription;
use super::part::is_alias;
use super::seat::millis;
use super::window::{Began, Whereabouts};
use crate::decisions::{Book, Decision, OutcomeKind};
use crate::error::BrokerError;
use crate::stats::PausedStats;
use crate::topic::Topic;

/// How many decisions about one message are given, the last ones: a withheld one is judged again and again.
const DECISIONS: usize = 10;

/// What is known of a message, as one subscription sees it.
#[derive(Clone, Debug)]
pub struct Why {
    /// Where it lies.
    pub place: MessagePlace,
    /// How many messages its entry has; 1 if that is not stored any more.
    pub messages: u32,
    /// Where it is, and why.
    pub state: State,
    /// Its entry; `None` if that is not stored any more.
    pub entry: Option<Bytes>,
    /// What filters decided about it, the last time first: as far as is remembered.
    pub decisions: Vec<Decision>,
    /// The filters that stand between now, in order.
    pub filters: Vec<ClassName>,
    /// When the oldest decision was made that is remembered of this subscription, in milliseconds since 1970.
    pub remembered_since: Option<u64>,
}

/// Where a message is, and why. Moments are in milliseconds since 1970. What it displays is a sentence about the message,
/// without its subject.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// A filter said no: it is acknowledged.
    Rejected,
    /// A filter broke on it: it is acknowledged, as the binding says.
    Discarded,
    /// It was not kept back, and is acknowledged.
    Acknowledged,
    /// It is acknowledged, and nothing says by whom.
    Done,
    /// The subscription began behind it.
    BeforeBegin,
    /// The subscription was set to a place behind it.
    BehindSeek,
    /// It was set aside after too many tries.
    Quarantined(Row),
    /// A consumer has it and has not acknowledged it, or it is on its way there.
    Out {
        /// Its name.
        consumer: String,
        /// How often it was sent.
        times: u32,
    },
    /// Filters let it through, if there are any; no consumer can take it.
    Waits {
        /// Consumers that are connected.
        consumers: usize,
    },
    /// This message of its key comes first, and a filter has put it off or broken on it.
    InLine(MessagePlace),
    /// It is being read or judged.
    Judging,
    /// Its producer does not want it delivered before this time.
    Delayed {
        /// When.
        until: u64,
        /// Consumers that are connected.
        consumers: usize,
    },
    /// A filter wants to be asked again.
    Rescheduled {
        /// When.
        until: u64,
        /// Consumers that are connected.
        consumers: usize,
    },
    /// It could not be judged.
    Withheld {
        /// When it is tried again.
        until: u64,
        /// How often it was tried.
        times: u32,
        /// Consumers that are connected.
        consumers: usize,
    },
    /// Nothing is delivered to this subscription.
    Paused(PausedStats),
    /// It has not been read yet.
    Unread {
        /// Messages that come before it.
        before: u64,
        /// Consumers that are connected.
        consumers: usize,
        /// Those of them that can take something.
        takers: usize,
    },
}

impl State {
    /// In one word.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Discarded => "discarded",
            Self::Acknowledged => "acknowledged",
            Self::Done => "done",
            Self::BeforeBegin => "before-begin",
            Self::BehindSeek => "behind-seek",
            Self::Quarantined(_) => "quarantined",
            Self::Out { .. } => "out",
            Self::Waits { .. } => "waits",
            Self::InLine(_) => "in-line",
            Self::Judging => "judging",
            Self::Delayed { .. } => "delayed",
            Self::Rescheduled { .. } => "rescheduled",
            Self::Withheld { .. } => "withheld",
            Self::Paused(_) => "paused",
            Self::Unread { .. } => "unread",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = |until: &u64, consumers: &usize| {
            let left = until.saturating_sub(millis(SystemTime::now()));
            let then =
                if left == 0 { "at once".to_owned() } else { format!("in {:.1} s", left as f64 / 1000.0) };
            if *consumers == 0 { format!("{then}, if a consumer is connected by then") } else { then }
        };
        let nobody = "no consumer is connected";
        match self {
            Self::Rejected => f.write_str("was rejected by a filter, and is acknowledged for this subscription"),
            Self::Discarded => {
                f.write_str("broke a filter, and is acknowledged for this subscription, as its binding says")
            }
            Self::Acknowledged => {
                f.write_str("is acknowledged: it was delivered, or somebody had it skipped or expire")
            },
            Self::Done => f.write_str(
                "is acknowledged: by a consumer, by somebody who had it skipped or expire, or by a filter that rejected it before the first decision that is remembered; a restart forgets them all",
            ),
            Self::BeforeBegin => {
                f.write_str("was published before the place at which this subscription was made to begin")
            }
            Self::BehindSeek => f.write_str("lies before the place to which this subscription was set"),
            Self::Quarantined(row) => write!(
                f,
                "is in quarantine: it was tried {} times, and the last time {}",
                row.times, row.reason
            ),
            Self::Out { consumer, times: 0 } => write!(f, "is on its way to consumer {consumer:?}"),
            Self::Out { consumer, times: 1 } => {
                write!(f, "was delivered to consumer {consumer:?}, which has not acknowledged it")
            }
            Self::Out { consumer, times } => write!(
                f,
                "was delivered {times} times, the last time to consumer {consumer:?}, which has not acknowledged it"
            ),
            Self::Waits { consumers: 0 } => write!(f, "can be delivered, but {nobody}"),
            Self::Waits { .. } => f.write_str(
                "can be delivered, but its consumer takes no more: it has asked for none, or has too many to acknowledge",
            ),
            Self::InLine(MessagePlace { position: Position { ledger, entry }, index }) => write!(
                f,
                "waits behind number {index} of {ledger}:{entry}, which has the same key and is to be judged again"
            ),
            Self::Judging => f.write_str("is being judged"),
            Self::Delayed { until, consumers } => {
                write!(f, "is not to be delivered yet, says its producer: {}", when(until, consumers))
            }
            Self::Rescheduled { until, consumers } => {
                write!(f, "was put off by a filter, which is asked again {}", when(until, consumers))
            }
            Self::Withheld { until, times, consumers } => write!(
                f,
                "could not be judged, {times} times so far, and is judged again {}",
                when(until, consumers)
            ),
            Self::Paused(paused) => write!(f, "waits, as nothing is delivered: {}", paused.reason),
            Self::Unread { consumers: 0, .. } => write!(f, "has not been read, as {nobody}"),
            Self::Unread { before, takers: 0, .. } => write!(
                f,
                "has not been read: {before} messages come before it, and no consumer takes more"
            ),
            Self::Unread { before, .. } => write!(f, "has not been read yet: {before} messages come before it"),
        }
    }
}

impl Topic {
    /// Why a subscription did not get a message, or that it did. `index` is its number in its batch.
    ///
    /// # Errors
    /// When there is no such subscription or message, `index` is missing where its entry has several, or the store
    /// cannot be read.
    pub async fn why(
        &self,
        subscription: &str,
        position: Position,
        index: Option<u32>,
    ) -> Result<Why, BrokerError> {
        let subscription = self.subscription(subscription)?;
        self.core().blocking("looking for a message", move |_| subscription.why(position, index)).await
    }
}

impl Subscription {
    /// Blocks on the disk.
    fn why(&self, position: Position, index: Option<u32>) -> Result<Why, BrokerError> {
        let (position, index) = match is_alias(position) {
            true => self.behind_alias(position, index).map(|place| (place.position, Some(place.index)))?,
            false => (position, index),
        };
        let entry = self.stored(position)?;
        let messages = entry.as_ref().map_or(1, |entry| entry.messages);
        let index = self.index_in(position, entry.as_ref(), index)?;
        let place = MessagePlace { position, index };
        let row = self.set_aside(place)?;
        let (whereabouts, around) = {
            let window = self.looked_at();
            (window.whereabouts(place, Instant::now()), window.surroundings())
        };
        let book = self.book();
        let decisions = book.map_or_else(Vec::new, |book| book.find(place, DECISIONS));
        let became = decisions.first().map(|decision| decision.outcome);
        let done = match became {
            Some(OutcomeKind::Rejected) => State::Rejected,
            Some(OutcomeKind::Discarded) => State::Discarded,
            Some(OutcomeKind::Accepted | OutcomeKind::Delivered) => State::Acknowledged,
            None if !around.is_filtered => State::Acknowledged,
            _ => State::Done,
        };
        let state = match (row, whereabouts) {
            (Some(row), _) => State::Quarantined(row),
            (_, Whereabouts::Passed(_)) if became.is_some() => done,
            (_, Whereabouts::Done) => done,
            (_, Whereabouts::Passed(Began::Here)) => State::BeforeBegin,
            (_, Whereabouts::Passed(Began::Set)) => State::BehindSeek,
            (_, Whereabouts::Passed(Began::Before)) => done,
            (_, Whereabouts::Out { consumer, times }) => State::Out { consumer, times },
            (_, Whereabouts::Withheld { until, times }) => {
                State::Withheld { until, times, consumers: around.consumers }
            }
            (_, Whereabouts::Rescheduled { until }) => match self.delayed_until(entry.as_ref()) {
                Some(until) => State::Delayed { until, consumers: around.consumers },
                None => State::Rescheduled { until, consumers: around.consumers },
            },
            (_, Whereabouts::InLine(first)) => State::InLine(first),
            (_, Whereabouts::Judging) => State::Judging,
            (_, Whereabouts::Prepared) => State::Waits { consumers: around.consumers },
            (_, Whereabouts::Ready | Whereabouts::Unread) if around.paused.is_some() => {
                State::Paused(around.paused.unwrap_or_default())
            }
            (_, Whereabouts::Ready) => State::Waits { consumers: around.consumers },
            (_, Whereabouts::Unread) => State::Unread {
                before: self.unread_before(position)?,
                consumers: around.consumers,
                takers: around.takers,
            },
        };
        let remembered_since = book.and_then(|book| book.since());
        let entry = entry.map(|entry| entry.bytes);
        let chain = self.chain();
        let filters = chain.iter().flat_map(|chain| &chain.binding().filters);
        let filters = filters.map(|filter| filter.class.clone()).collect();
        Ok(Why { place, messages, state, entry, decisions, filters, remembered_since })
    }

    /// The stored message that a consumer received under an alias.
    fn behind_alias(&self, alias: Position, index: Option<u32>) -> Result<MessagePlace, BrokerError> {
        self.window.lock().resolve(alias, index.unwrap_or(0)).ok_or_else(|| {
            BrokerError::MessageNotFound(format!(
                "{}:{} is a temporary id, which subscription {} cannot map to one unacknowledged message; \
                 use the id that the producer was given",
                alias.ledger,
                alias.entry.cast_signed(),
                self.name
            ))
        })
    }

    /// The entry there; `None` if it was and is not any more.
    pub(crate) fn stored(&self, position: Position) -> Result<Option<StoredEntry>, BrokerError> {
        let topic = &self.topic;
        let read = self.read(position, 1, 0)?;
        if let Some(entry) = read.into_iter().next().filter(|entry| entry.position == position) {
            return Ok(Some(entry));
        }
        let (Position { ledger, entry }, last) = (position, *topic.last.borrow());
        let first = topic.log.bounds(topic.id)?.map(|(first, _)| first);
        match last {
            Some(last) if position > last => Err(BrokerError::MessageNotFound(format!(
                "topic {} has no message {ledger}:{entry}; its last one is {}:{}",
                topic.name, last.ledger, last.entry
            ))),
            None => Err(BrokerError::MessageNotFound(format!("topic {} has no messages", topic.name))),
            Some(_) if first.is_some_and(|first| position > first) => Err(BrokerError::MessageNotFound(
                format!("topic {} has no message {ledger}:{entry}, and had none", topic.name),
            )),
            // A topic that has not lost any has its first one still.
            Some(_) if topic.log.taken_before(topic.id)?.first().is_some_and(|(_, before)| *before == 0) => {
                Err(BrokerError::MessageNotFound(format!(
                    "topic {} has no message {ledger}:{entry}, and had none: it begins behind that",
                    topic.name
                )))
            }
            Some(_) => Ok(None),
        }
    }

    /// Which message of an entry is meant.
    pub(crate) fn index_in(
        &self,
        position: Position,
        entry: Option<&StoredEntry>,
        index: Option<u32>,
    ) -> Result<u32, BrokerError> {
        let (Position { ledger, entry: at }, messages) = (position, entry.map(|entry| entry.messages));
        let partition = self.topic.name.partition().map_or(-1, i64::from);
        match (index, messages) {
            (Some(index), Some(messages)) if index >= messages => Err(BrokerError::MessageNotFound(format!(
                "the batch {ledger}:{at} has {messages} messages, none with the number {index}"
            ))),
            (None, Some(messages)) if messages > 1 => Err(BrokerError::Invalid(format!(
                "{ledger}:{at} is a batch of {messages} messages; name one, from {ledger}:{at}:{partition}:0 to \
                 {ledger}:{at}:{partition}:{}",
                messages - 1
            ))),
            (index, _) => Ok(index.unwrap_or(0)),
        }
    }

    /// What is known of a message if it is set aside.
    fn set_aside(&self, place: MessagePlace) -> Result<Option<Row>, BrokerError> {
        match self.quarantined_of(place.position, Some(place.index)) {
            Ok((rows, _)) => Ok(rows.into_iter().next().map(|one| one.row)),
            Err(BrokerError::NotQuarantined(_)) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// When its producer wants it delivered, if that is to come.
    fn delayed_until(&self, entry: Option<&StoredEntry>) -> Option<u64> {
        let at = self.topic.engine.decoder.head(&entry?.bytes).deliver_at?;
        (at > millis(SystemTime::now())).then_some(at)
    }

    /// Messages between what was read and an entry that was not.
    fn unread_before(&self, position: Position) -> Result<u64, BrokerError> {
        let frontier = self.window.lock().frontier();
        let count = |after| self.topic.log.count_after(self.topic.id, after);
        let (all, from) = (count(frontier)?, count(super::before(position))?);
        Ok(all.messages.saturating_sub(from.messages))
    }

    fn book(&self) -> Option<&Arc<Book>> {
        self.decided.get()
    }
}
