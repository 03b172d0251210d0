//! Quarantine in the gateway: a dead-letter topic for each subscription.
//!
//! A message keeps its key, properties, payload and compression, and gains properties that say where it came
//! from and why. An entry that cannot be opened is published whole, and so is each chunk. A damaged entry
//! becomes the payload, so that it keeps its own checksum. Publishing precedes the acknowledgement, so a crash can
//! cause duplicates but no loss.

mod check;
mod policies;
mod publishers;
mod setup;

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::time::SystemTime;

use bytes::Bytes;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use weir_inspect::quarantine_row;
use weir_model::timestamp;
use weir_pipeline::WithholdCause;
use weir_pulsar_common::RequestError;
use weir_types::{Domain, NameError, Position, TopicName};
use weir_wire::pulsar::MessageMetadata;
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::command::KeyValue;
use weir_wire::pulsar::entry::{self, Entry, OpenEntry};

use self::publishers::Publishers;
use super::queue::{DeadLetters, Received, Waiting};
use crate::Gateway;
use crate::cluster::credentials::Credentials;
use crate::cluster::side_producer::EntryParts;
use crate::cluster::unavailable;

/// The subscription of a dead-letter topic whose backlog is the quarantine. It keeps the cluster from deleting
/// the messages.
pub(crate) const SUBSCRIPTION: &str = "weir-quarantine";

/// The end of the name of a dead-letter topic.
pub(crate) const SUFFIX: &str = TopicName::DEAD_LETTER_SUFFIX;

/// The properties that a dead letter gains. The first three are those of Pulsar's own dead letters.
pub(crate) mod property {
    pub(crate) const TOPIC: &str = "REAL_TOPIC";
    pub(crate) const SUBSCRIPTION: &str = "REAL_SUBSCRIPTION";
    pub(crate) const MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
    pub(crate) const REASON: &str = "WEIR_REASON";
    pub(crate) const KIND: &str = "WEIR_KIND";
    pub(crate) const CLASS: &str = "WEIR_CLASS";
    pub(crate) const VERSION: &str = "WEIR_VERSION";
    pub(crate) const SHA256: &str = "WEIR_SHA256";
    pub(crate) const ATTEMPTS: &str = "WEIR_ATTEMPTS";
    pub(crate) const SINCE: &str = "WEIR_SINCE";
    /// In hex. It refers to the schemas of the original topic.
    pub(crate) const SCHEMA_VERSION: &str = "WEIR_SCHEMA_VERSION";
    /// Present if the payload is a whole entry that was damaged. Such a letter cannot be released.
    pub(crate) const DAMAGED: &str = "WEIR_DAMAGED";
    /// Present if the schema version may have been replaced since. Such a letter cannot be released either.
    pub(crate) const DOUBTFUL_SCHEMA: &str = "WEIR_DOUBTFUL_SCHEMA";

    /// The fields of the original that the letter cannot keep in its own metadata. Older letters lack them.
    pub(crate) const PRODUCER: &str = "WEIR_PRODUCER";
    pub(crate) const SEQUENCE_ID: &str = "WEIR_SEQUENCE_ID";
    pub(crate) const PUBLISH_TIME: &str = "WEIR_PUBLISH_TIME";
    pub(crate) const REPLICATED_FROM: &str = "WEIR_REPLICATED_FROM";
    pub(crate) const DELIVER_AT_TIME: &str = "WEIR_DELIVER_AT_TIME";

    pub(crate) const ALL: [&str; 18] = [
        TOPIC,
        SUBSCRIPTION,
        MESSAGE_ID,
        REASON,
        KIND,
        CLASS,
        VERSION,
        SHA256,
        ATTEMPTS,
        SINCE,
        SCHEMA_VERSION,
        DAMAGED,
        DOUBTFUL_SCHEMA,
        PRODUCER,
        SEQUENCE_ID,
        PUBLISH_TIME,
        REPLICATED_FROM,
        DELIVER_AT_TIME,
    ];

    /// The prefix for a message's own property that has one of these names.
    pub(crate) const ORIGINAL: &str = "WEIR_ORIGINAL_";
}

/// Size at which letters are published before further ones are built. They can be far larger than their batches.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// Number of counted messages at which all are forgotten.
const MAX_COUNTED: usize = 100_000;

/// Maximum length of the reason. Frames have only 10 KiB of room beyond the largest message.
const MAX_REASON_BYTES: usize = 1024;

/// What an instance keeps between the dead letters of its consumers.
#[derive(Default)]
pub(crate) struct DeadLetterState {
    publishers: Publishers,
    /// The hashes of the messages that [`count_new`] has counted.
    counted: Mutex<HashSet<u64>>,
}

/// Returns the dead-letter topic of a subscription. All partitions share it.
pub(crate) fn topic_of(topic: &TopicName, subscription: &str) -> Result<TopicName, NameError> {
    // A slash would make the rest look like a cluster-scoped name.
    let subscription = subscription.replace('%', "%25").replace('/', "%2F");
    TopicName::new(&format!("persistent://{}-{subscription}{SUFFIX}", topic.base().without_domain()))
}

/// Returns where the letters of a dead-letter topic are. One with partitions uses only the first, so that its
/// letters have one order.
pub(crate) fn stored_in(letters: &TopicName, partitions: Option<u32>) -> TopicName {
    if partitions > Some(0) { letters.with_partition(0) } else { letters.clone() }
}

/// Publishes dead letters with a client's credentials or else the gateway's, and waits for their receipts.
pub(crate) async fn publish(
    gateway: &Gateway,
    client: Option<Credentials>,
    topic: &TopicName,
    subscription: &str,
    letters: &[DeadLetters],
) -> Result<(), RequestError> {
    let target = topic_of(topic, subscription)?;
    let mut rest = Vec::from(letters).into_iter();
    while rest.len() > 0 {
        let (topic, subscription) = (topic.clone(), subscription.to_owned());
        let build = move || {
            let (mut built, mut bytes) = (Vec::new(), 0);
            while bytes < MAX_REQUEST_BYTES
                && let Some(letters) = rest.next()
            {
                built.extend(entries(&topic, &subscription, &letters).into_iter().inspect(
                    |(metadata, payload)| {
                        let properties =
                            metadata.properties.iter().map(|pair| pair.key.len() + pair.value.len());
                        bytes += payload.len() + properties.sum::<usize>();
                    },
                ));
            }
            (built, rest)
        };
        let built;
        (built, rest) =
            tokio::task::spawn_blocking(build).await.map_err(|error| unavailable(error.to_string()))?;
        let published =
            gateway.dead_letters.publishers.publish(gateway, client.clone(), target.clone(), built);
        published
            .await
            .map_err(|error| RequestError::new(error.code, format!("{target}: {}", error.text)))?;
    }
    Ok(())
}

/// Returns a warning if a subscription's dead-letter topic could not be exempted from its namespace's policies.
pub(crate) fn warning(gateway: &Gateway, topic: &TopicName, subscription: &str) -> Option<String> {
    let letters = topic_of(topic, subscription).ok()?;
    let failure = gateway.dead_letters.publishers.exemptions.failure(&letters)?;
    Some(format!("the quarantine in {letters} may refuse or lose messages: {failure}"))
}

/// Returns how many of these messages have not been counted before. A redelivered entry is quarantined again.
pub(crate) fn count_new(
    gateway: &Gateway,
    topic: &TopicName,
    subscription: &str,
    letters: &[DeadLetters],
) -> usize {
    let mut counted = gateway.dead_letters.counted.lock();
    let messages =
        letters.iter().flat_map(|it| it.messages.keys().map(|index| (it.entry.position(), *index)));
    let is_new = |message: &(Position, u32)| {
        if counted.len() == MAX_COUNTED {
            counted.clear();
        }
        let hash = counted.hasher().hash_one((topic, subscription, message));
        // All messages of a non-persistent topic have the same id.
        topic.domain() == Domain::NonPersistent || counted.insert(hash)
    };
    messages.filter(is_new).count()
}

/// Builds the entries for the dead letters of one entry.
fn entries(topic: &TopicName, subscription: &str, letters: &DeadLetters) -> Vec<EntryParts> {
    let DeadLetters { entry, chunks, messages } = letters;
    let batch = Entry::parse_verified(&entry.bytes)
        .and_then(|entry| entry.open(MAX_UNCOMPRESSED_SIZE))
        .ok()
        .filter(OpenEntry::is_batch);
    let of_batch = |batch: &OpenEntry| {
        let part =
            |(index, waiting): (&u32, _)| Some((entry, Some(*index), waiting, message_of(batch, *index)?));
        messages.iter().map(part).collect::<Option<Vec<_>>>()
    };
    let parts = batch.as_ref().and_then(of_batch).unwrap_or_else(|| {
        let all = std::iter::once(entry).chain(chunks).zip(messages.values().take(1).cycle());
        all.map(|(entry, waiting)| (entry, None, waiting, parts_of(&entry.bytes))).collect()
    });
    let build = |(entry, index, waiting, (mut metadata, payload)): (&Received, _, &Waiting, EntryParts)| {
        let mut added = provenance(topic, subscription, entry.position(), index, waiting);
        added.extend(take_original_fields(&mut metadata));
        // Only an intact batch is split.
        if index.is_none() && entry.is_damaged() {
            added.push(KeyValue::new(property::DAMAGED, "true"));
        }
        if matches!(waiting.cause, WithholdCause::Unreadable { has_doubtful_schema: true, .. }) {
            added.push(KeyValue::new(property::DOUBTFUL_SCHEMA, "true"));
        }
        for own in metadata.properties.iter_mut().filter(|own| is_reserved(&own.key)) {
            own.key.insert_str(0, property::ORIGINAL);
        }
        metadata.properties.append(&mut added);
        (metadata, payload)
    };
    parts.into_iter().map(build).collect()
}

/// Returns the properties for those fields of a message that its letter replaces.
fn take_original_fields(metadata: &mut MessageMetadata) -> impl Iterator<Item = KeyValue> + use<> {
    let fields = [
        (property::SCHEMA_VERSION, metadata.schema_version.take().map(|version| HEXLOWER.encode(&version))),
        (property::PRODUCER, Some(std::mem::take(&mut metadata.producer_name))),
        (property::SEQUENCE_ID, Some(metadata.sequence_id.to_string())),
        (property::PUBLISH_TIME, Some(metadata.publish_time.to_string())),
        (property::REPLICATED_FROM, metadata.replicated_from.take()),
        (property::DELIVER_AT_TIME, metadata.deliver_at_time.take().map(|time| time.to_string())),
    ];
    fields.into_iter().filter_map(|(key, value)| Some(KeyValue::new(key, value?)))
}

/// Returns the entry that a dead letter was made from, or its one message. What the letter does not record is empty or 0.
pub(crate) fn original_of((letter, payload): EntryParts) -> Bytes {
    let text =
        |key: &str| letter.properties.iter().rfind(|pair| pair.key == key).map(|pair| pair.value.clone());
    let number = |key: &str| text(key).and_then(|text| text.parse().ok()).unwrap_or_default();
    let version = text(property::SCHEMA_VERSION).and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
    let mut original = MessageMetadata {
        schema_version: version.map(Bytes::from),
        producer_name: text(property::PRODUCER).unwrap_or_default(),
        sequence_id: number(property::SEQUENCE_ID),
        publish_time: number(property::PUBLISH_TIME),
        replicated_from: text(property::REPLICATED_FROM),
        deliver_at_time: text(property::DELIVER_AT_TIME).and_then(|text| text.parse().ok()),
        ..letter
    };
    restore_properties(&mut original.properties);
    entry::write(&original, &payload)
}

/// Returns whether a dead letter uses a property name itself, or for one of its message's properties.
fn is_reserved(name: &str) -> bool {
    property::ALL.contains(&name.trim_start_matches(property::ORIGINAL))
}

/// Turns the properties of a dead letter into those of its message.
pub(crate) fn restore_properties(properties: &mut Vec<KeyValue>) {
    properties.retain(|pair| !property::ALL.contains(&pair.key.as_str()));
    for pair in properties {
        if pair.key.strip_prefix(property::ORIGINAL).is_some_and(is_reserved) {
            pair.key.drain(..property::ORIGINAL.len());
        }
    }
}

/// Returns the metadata and the compressed payload of one message of a batch.
fn message_of(batch: &OpenEntry, index: u32) -> Option<EntryParts> {
    let (outer, message) = (batch.entry().metadata().ok()?, batch.message(index as usize)?);
    let payload = message.payload();
    let compressed = weir_wire::pulsar::codec::compress(outer.compression(), &payload).ok()?;
    let metadata = MessageMetadata {
        producer_name: outer.producer_name,
        sequence_id: message.sequence_id(),
        publish_time: outer.publish_time,
        replicated_from: outer.replicated_from,
        deliver_at_time: outer.deliver_at_time,
        properties: message.properties().map(|(key, value)| KeyValue::new(key, value)).collect(),
        partition_key: message.key().map(str::to_owned),
        partition_key_b64_encoded: message.key_is_base64().then_some(true),
        ordering_key: message.ordering_key().map(Bytes::copy_from_slice),
        event_time: message.event_time(),
        null_value: message.is_null().then_some(true),
        compression: outer.compression,
        uncompressed_size: u32::try_from(payload.len()).ok(),
        schema_version: outer.schema_version,
        schema_id: outer.schema_id,
        ..MessageMetadata::default()
    };
    Some((metadata, compressed))
}

/// Returns the metadata and the payload of an entry. If it is damaged or its metadata is invalid, the entry is the
/// payload.
pub(crate) fn parts_of(entry: &Bytes) -> EntryParts {
    let parts = Entry::parse_verified(entry).and_then(|entry| Ok((entry.metadata()?, entry.payload())));
    parts.unwrap_or_else(|_corrupt| (MessageMetadata::default(), entry.clone()))
}

fn provenance(
    topic: &TopicName,
    subscription: &str,
    position: Position,
    index: Option<u32>,
    waiting: &Waiting,
) -> Vec<KeyValue> {
    let mut row = quarantine_row(
        &waiting.cause,
        1,
        timestamp(waiting.since),
        timestamp(SystemTime::now()),
        waiting.attempts.counted,
    );
    row.reason.truncate(row.reason.floor_char_boundary(MAX_REASON_BYTES));
    let properties = [
        (property::TOPIC, topic.to_string()),
        (property::SUBSCRIPTION, subscription.to_owned()),
        (property::MESSAGE_ID, position.message_id(topic, index)),
        (property::REASON, row.reason),
        (property::KIND, row.kind),
        (property::CLASS, row.class),
        (property::VERSION, row.version),
        (property::SHA256, row.sha256),
        (property::ATTEMPTS, row.attempts.to_string()),
        (property::SINCE, row.first_withheld_at.to_string()),
    ];
    properties.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn original_has_what_its_letter_records_and_nothing_of_the_letters_own() {
        let original = MessageMetadata {
            producer_name: "app".into(),
            sequence_id: 3,
            publish_time: 4,
            replicated_from: Some("west".into()),
            deliver_at_time: Some(5),
            schema_version: Some(Bytes::from_static(&[0, 0, 0, 0, 0, 0, 0, 7])),
            ..MessageMetadata::default()
        };
        let recorded = Vec::from_iter(take_original_fields(&mut original.clone()));
        for (properties, expected) in [(recorded, original), (Vec::new(), MessageMetadata::default())] {
            let letter = MessageMetadata {
                producer_name: "weir".into(),
                sequence_id: 8,
                publish_time: 9,
                properties,
                ..MessageMetadata::default()
            };
            let payload = Bytes::from_static(b"x");
            assert_eq!(parts_of(&original_of((letter, payload.clone()))), (expected, payload));
        }
    }
}
