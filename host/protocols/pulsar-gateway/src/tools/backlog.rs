//! The backlog of a dead-letter topic, read as the quarantined messages of one topic and subscription.
//!
//! A message can have several dead letters: one for each chunk, and duplicates after a redelivery. A dead-letter
//! topic can also serve several subscriptions, such as `b-c` of the topic `a` and `c` of the topic `a-b`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use weir_inspect::{Start, ToolError};
use weir_model::Quarantined;
use weir_model::released;
use weir_pipeline::{EntryDecoder as _, MessageHash};
use weir_types::{Domain, Position, StoredEntry, TopicName};
use weir_wire::pulsar::entry::{self, Entry};

use super::cursor::Cursor;
use super::stored::StoredEntries;
use crate::Gateway;
use crate::delivery::dead_letter::{self, property};

/// Limits on one pass over a backlog.
const MAX_LETTERS: usize = 100_000;
const MAX_TIME: Duration = Duration::from_secs(20);

/// A message of the original topic: its entry and its batch index. Without an index, it is the whole entry.
pub type Origin = (Position, Option<u32>);

/// Some of the quarantined messages of a subscription.
#[derive(Clone, Debug)]
pub enum LetterSelection {
    /// All of them.
    All,
    /// One message, or without an index all messages of its entry.
    Message(Origin),
    /// Exactly these, each with the index of its partition.
    Listed(BTreeSet<(Option<u32>, Origin)>),
}

impl LetterSelection {
    /// Returns whether it has a message of a topic or partition.
    pub fn has(&self, partition: &TopicName, (position, index): Origin) -> bool {
        match self {
            Self::All => true,
            Self::Message(wanted) => wanted.0 == position && wanted.1.zip(index).is_none_or(|(a, b)| a == b),
            Self::Listed(messages) => messages.contains(&(partition.partition(), (position, index))),
        }
    }
}

/// An unacknowledged entry of a dead-letter topic.
pub(crate) struct Letter {
    pub(crate) entry: StoredEntry,
    /// The message, which for a chunked one is its first chunk.
    pub(crate) origin: Origin,
    /// The partition and the entry or message that it copies, which for a chunked message is this letter's chunk.
    pub(crate) source: (TopicName, Origin),
    /// Whether no earlier letter of the backlog belongs to the same message.
    pub(crate) is_first: bool,
    pub(crate) record: Quarantined,
    /// The properties that are not in `record`.
    pub(crate) properties: BTreeMap<String, String>,
}

/// One pass over a backlog, oldest first.
pub(crate) struct Backlog<'a> {
    gateway: &'a Gateway,
    topic: &'a TopicName,
    subscription: &'a str,
    /// The dead-letter topic, or its first partition.
    stored_in: TopicName,
    /// `None` if nothing has ever been quarantined.
    source: Option<(Cursor, StoredEntries)>,
    seen: HashSet<Origin>,
    chunked: HashMap<MessageHash, Origin>,
    letters: usize,
    deadline: Instant,
    is_cut_short: bool,
}

impl Letter {
    /// Returns whether its message was damaged when it was quarantined, or the letter has been damaged since.
    pub(crate) fn is_damaged(&self) -> bool {
        self.properties.contains_key(property::DAMAGED) || entry::is_damaged(&self.entry.bytes)
    }

    /// Returns whether the schema that its version names may not be the one that it was written with.
    pub(crate) fn has_doubtful_schema(&self) -> bool {
        self.properties.contains_key(property::DOUBTFUL_SCHEMA)
            || released::has_doubtful_schema(&self.record.reason)
    }

    /// Returns whether it names a schema version from before its topic's first one was `registered`, as after the topic has
    /// been deleted and created again.
    pub(crate) fn predates_schemas(&self, registered: Option<u64>) -> bool {
        self.schema_version().is_some() && registered.is_some_and(|time| time > self.record.quarantined_at)
    }

    /// Returns the schema version of its message, in hex.
    pub(crate) fn schema_version(&self) -> Option<&String> {
        self.properties.get(property::SCHEMA_VERSION).filter(|version| !version.is_empty())
    }

    pub(crate) fn is_in(&self, selection: &LetterSelection) -> bool {
        selection.has(&self.source.0, self.origin)
    }
}

impl<'a> Backlog<'a> {
    /// Opens the quarantine of a partition, or of a topic with all its partitions.
    pub(crate) async fn open(
        gateway: &'a Gateway,
        topic: &'a TopicName,
        subscription: &'a str,
    ) -> Result<Self, ToolError> {
        let letters = dead_letter::topic_of(topic, subscription)?;
        let letters = dead_letter::stored_in(&letters, gateway.partitions(&letters).await?);
        let source = match Cursor::fetch(&gateway.rest, &letters, dead_letter::SUBSCRIPTION).await? {
            Some(cursor) => {
                let entries =
                    StoredEntries::open(&gateway.cluster, &letters, Start::At(cursor.start())).await?;
                Some((cursor, entries))
            }
            None => None,
        };
        Ok(Self {
            gateway,
            topic,
            subscription,
            stored_in: letters,
            source,
            seen: HashSet::new(),
            chunked: HashMap::new(),
            letters: 0,
            deadline: Instant::now() + MAX_TIME,
            is_cut_short: false,
        })
    }

    /// Returns whether the dead-letter topic and its subscription exist.
    pub(crate) fn exists(&self) -> bool {
        self.source.is_some()
    }

    /// Ends the pass, and returns the topic or partition that has the letters, if it [exists](Self::exists).
    pub(crate) fn into_topic(self) -> Option<TopicName> {
        self.source.map(|_| self.stored_in)
    }

    /// Returns `None` at the end of the backlog, or at a limit: see [`ensure_complete`](Self::ensure_complete).
    pub(crate) async fn next(&mut self) -> Result<Option<Letter>, ToolError> {
        while let Some((cursor, entries)) = &mut self.source
            && let Some(entry) = entries.next().await?
        {
            if self.letters >= MAX_LETTERS || Instant::now() >= self.deadline {
                self.is_cut_short = true;
                break;
            }
            if !cursor.is_acknowledged(entry.position)
                && let Some(letter) = self.letter(entry)
            {
                self.letters += 1;
                return Ok(Some(letter));
            }
        }
        Ok(None)
    }

    /// Fails if a limit has ended the pass.
    pub(crate) fn ensure_complete(&self) -> Result<(), ToolError> {
        if !self.is_cut_short {
            return Ok(());
        }
        Err(ToolError::TooMany(format!(
            "only the oldest {} dead letters were read, because a request reads at most {MAX_LETTERS}, for at \
             most {} s; release or drop some to reach the others, or consume {}",
            self.letters,
            MAX_TIME.as_secs(),
            dead_letter::topic_of(self.topic, self.subscription)?
        )))
    }

    /// Returns `None` if the entry is not a dead letter of this topic and subscription.
    fn letter(&mut self, entry: StoredEntry) -> Option<Letter> {
        let metadata = Entry::parse(&entry.bytes).and_then(|entry| entry.metadata()).ok()?;
        let mut properties: BTreeMap<_, _> =
            metadata.properties.into_iter().map(|pair| (pair.key, pair.value)).collect();
        let mut take = |name: &str| properties.remove(name).unwrap_or_default();
        let (topic, subscription) =
            (TopicName::new(&take(property::TOPIC)).ok()?, take(property::SUBSCRIPTION));
        if subscription != self.subscription || (topic != *self.topic && topic.base() != *self.topic) {
            return None;
        }
        let mut origin = parse_origin(&take(property::MESSAGE_ID))?;
        // All messages of a non-persistent topic have the same id.
        if topic.domain() == Domain::NonPersistent {
            origin = (entry.position, None);
        }
        let source = (topic.clone(), origin);
        if let Some(chunk) = self.gateway.decoder.delivery_metadata(&entry.bytes).chunk {
            let first = self.chunked.entry(chunk.message).or_insert(origin);
            if chunk.is_first {
                *first = origin;
            }
            origin = *first;
        }
        let record = Quarantined {
            id: format_origin(&topic, origin),
            topic: topic.to_string(),
            subscription,
            times: take(property::ATTEMPTS).parse().unwrap_or_default(),
            since: take(property::SINCE).parse().unwrap_or_default(),
            quarantined_at: metadata.publish_time,
            kind: take(property::KIND),
            class: take(property::CLASS),
            version: take(property::VERSION),
            sha256: take(property::SHA256),
            reason: take(property::REASON),
            ..Quarantined::default()
        };
        Some(Letter { entry, origin, source, is_first: self.seen.insert(origin), record, properties })
    }
}

/// Parses `ledger:entry:partition`, with an optional batch index.
fn parse_origin(text: &str) -> Option<Origin> {
    let mut parts = text.splitn(4, ':');
    let position = Position { ledger: parts.next()?.parse().ok()?, entry: parts.next()?.parse().ok()? };
    Some((position, parts.nth(1).map(str::parse).transpose().ok()?))
}

pub(crate) fn format_origin(topic: &TopicName, (position, index): Origin) -> String {
    position.message_id(topic, index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_origins() {
        let position = Position { ledger: 5, entry: 3 };
        assert_eq!(parse_origin("5:3:-1"), Some((position, None)));
        assert_eq!(parse_origin("5:3:2:7"), Some((position, Some(7))));
        for text in ["", "5", "5:x:-1", "5:3:-1:x", "5:3:-1:0:0"] {
            assert_eq!(parse_origin(text), None, "{text}");
        }
    }

    #[test]
    fn doubtful_schema_is_known_by_a_property_or_by_the_stored_reason() {
        let released = "entry cannot be read: its schema version has been deleted and used again, and it may have the \
            earlier definition; restart the producers that were connected at the deletion, with another name if theirs \
            ends like app-1-2";
        for (reason, property, expected) in [
            (released, "WEIR_SINCE", true),
            ("any words", "WEIR_DOUBTFUL_SCHEMA", true),
            ("entry cannot be read: it is encrypted", "WEIR_SINCE", false),
        ] {
            let position = Position { ledger: 5, entry: 3 };
            let letter = Letter {
                entry: StoredEntry { position, messages: 1, bytes: bytes::Bytes::new() },
                origin: (position, None),
                source: (TopicName::new("t").unwrap(), (position, None)),
                is_first: true,
                record: Quarantined { reason: reason.to_owned(), ..Quarantined::default() },
                properties: BTreeMap::from([(property.to_owned(), "true".to_owned())]),
            };
            assert_eq!(letter.has_doubtful_schema(), expected, "{reason}");
        }
    }

    #[test]
    fn fuzz_origins() {
        let topic = TopicName::new("t-partition-2").unwrap();
        weir_fuzz::fuzz(&[b"5:3:-1".to_vec(), b"5:3:2:7".to_vec()], |bytes, _| {
            if let Some(origin) = parse_origin(&String::from_utf8_lossy(bytes)) {
                assert_eq!(parse_origin(&format_origin(&topic, origin)), Some(origin));
            }
        });
    }
}
