//! Quarantine in the gateway: a dead-letter topic for each subscription.
//!
//! A message keeps its key, properties, payload and compression, and gains properties that say where it came
//! from and why. An entry that cannot be opened is published whole, and so is each chunk. Publishing precedes
//! the acknowledgement, so a crash can cause duplicates but no loss.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use weir_broker::remote::quarantine_row;
use weir_model::timestamp;
use weir_store::Position;
use weir_types::{NameError, TopicName};
use weir_wire::pulsar::MessageMetadata;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::command::{
    Command, CommandCloseConsumer, CommandProducer, CommandSend, CommandSubscribe, InitialPosition, KeyValue,
    SubType,
};
use weir_wire::pulsar::entry::{self, Entry, OpenEntry};

use super::Gateway;
use super::cluster::{Cluster, unavailable};
use super::credentials::Credentials;
use super::queue::{DeadLetters, Received, Waiting};
use super::side_connection::{SideConnection, unexpected};
use crate::errors::RequestError;

/// The subscription of a dead-letter topic whose backlog is the quarantine. It keeps the cluster from deleting
/// the messages.
pub(super) const SUBSCRIPTION: &str = "weir-quarantine";

/// The end of the name of a dead-letter topic.
pub(super) const SUFFIX: &str = TopicName::DEAD_LETTER_SUFFIX;

/// The properties that a dead letter gains. The first three are those of Pulsar's own dead letters.
pub(super) mod property {
    pub(in crate::gateway) const TOPIC: &str = "REAL_TOPIC";
    pub(in crate::gateway) const SUBSCRIPTION: &str = "REAL_SUBSCRIPTION";
    pub(in crate::gateway) const MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
    pub(in crate::gateway) const REASON: &str = "WEIR_REASON";
    pub(in crate::gateway) const KIND: &str = "WEIR_KIND";
    pub(in crate::gateway) const CLASS: &str = "WEIR_CLASS";
    pub(in crate::gateway) const VERSION: &str = "WEIR_VERSION";
    pub(in crate::gateway) const SHA256: &str = "WEIR_SHA256";
    pub(in crate::gateway) const ATTEMPTS: &str = "WEIR_ATTEMPTS";
    pub(in crate::gateway) const SINCE: &str = "WEIR_SINCE";
    /// In hex. It refers to the schemas of the original topic.
    pub(in crate::gateway) const SCHEMA_VERSION: &str = "WEIR_SCHEMA_VERSION";
}

/// Time allowed for connecting, and again for each entry.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum length of the reason. Frames have only 10 KiB of room beyond the largest message.
const MAX_REASON_BYTES: usize = 1024;

/// Returns the dead-letter topic of a subscription. All partitions share it.
pub(super) fn topic_of(topic: &TopicName, subscription: &str) -> Result<TopicName, NameError> {
    // A slash would make the rest look like a cluster-scoped name.
    let subscription = subscription.replace('%', "%25").replace('/', "%2F");
    TopicName::new(&format!("persistent://{}-{subscription}{SUFFIX}", topic.base().without_domain()))
}

/// Publishes dead letters with a client's credentials or else the gateway's, and waits for their receipts.
pub(super) async fn publish(
    gateway: &Gateway,
    client: Option<Credentials>,
    topic: &TopicName,
    subscription: &str,
    letters: &[DeadLetters],
) -> Result<(), RequestError> {
    let target = topic_of(topic, subscription)?;
    let timed_out = |_elapsed| unavailable(format!("publishing to {target} timed out"));
    let (mut connection, producer) =
        tokio::time::timeout(TIMEOUT, open(&gateway.cluster, client, &target)).await.map_err(timed_out)??;
    let mut sequence_id = 0;
    for letters in letters {
        let (topic, subscription) = (topic.clone(), subscription.to_owned());
        let (letters, producer) = (letters.clone(), producer.clone());
        let build = move || entries(&topic, &subscription, &letters, &producer, sequence_id);
        let entries =
            tokio::task::spawn_blocking(build).await.map_err(|error| unavailable(error.to_string()))?;
        for entry in entries {
            let num_messages = entry::declared_messages(&entry).map(u32::cast_signed);
            let send = CommandSend { sequence_id, num_messages, ..CommandSend::default() };
            match tokio::time::timeout(TIMEOUT, connection.request_with(send, &entry))
                .await
                .map_err(timed_out)??
            {
                Command::SendReceipt(_) => sequence_id += 1,
                other => return Err(unexpected(&other)),
            }
        }
    }
    Ok(())
}

/// Creates the topic, its subscription and a producer, whose name is returned.
async fn open(
    cluster: &Cluster,
    client: Option<Credentials>,
    topic: &TopicName,
) -> Result<(SideConnection, String), RequestError> {
    let credentials = match client {
        Some(credentials) => credentials,
        None => cluster.own_credentials().await?,
    };
    let mut connection = SideConnection::to_owner(cluster, &credentials, topic).await?;
    let subscribe = CommandSubscribe {
        topic: topic.to_string(),
        subscription: SUBSCRIPTION.to_owned(),
        sub_type: SubType::Exclusive.into(),
        initial_position: Some(InitialPosition::Earliest.into()),
        ..CommandSubscribe::default()
    };
    match connection.request(subscribe).await {
        Ok(_) => drop(connection.request(CommandCloseConsumer::default()).await?),
        // Someone is reading it, so it exists.
        Err(error) if error.code == ServerError::ConsumerBusy => {}
        Err(error) => {
            return Err(RequestError::new(
                error.code,
                format!("cannot subscribe to {topic}: {}", error.text),
            ));
        }
    }
    match connection
        .request(CommandProducer { topic: topic.to_string(), ..CommandProducer::default() })
        .await?
    {
        Command::ProducerSuccess(success) => Ok((connection, success.producer_name)),
        other => Err(unexpected(&other)),
    }
}

/// Builds the entries for the dead letters of one entry, with sequence ids from `first_sequence_id`.
fn entries(
    topic: &TopicName,
    subscription: &str,
    letters: &DeadLetters,
    producer: &str,
    first_sequence_id: u64,
) -> Vec<Bytes> {
    let DeadLetters { entry, chunks, messages } = letters;
    let batch = Entry::parse(&entry.bytes)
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
        all.map(|(entry, waiting)| (entry, None, waiting, whole(entry))).collect()
    });
    let build = |(sequence_id, (entry, index, waiting, (mut metadata, payload))): (
        u64,
        (&Received, _, _, (MessageMetadata, Bytes)),
    )| {
        let schema = metadata
            .schema_version
            .take()
            .map(|version| version.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        let mut added = provenance(topic, subscription, entry.position(), index, waiting);
        added.extend(schema.map(|version| KeyValue::new(property::SCHEMA_VERSION, version)));
        metadata.properties.retain(|old| added.iter().all(|new| new.key != old.key));
        metadata.properties.append(&mut added);
        let metadata = MessageMetadata {
            producer_name: producer.to_owned(),
            sequence_id,
            highest_sequence_id: None,
            publish_time: timestamp(SystemTime::now()),
            deliver_at_time: None,
            replicated_from: None,
            replicate_to: Vec::new(),
            txnid_least_bits: None,
            txnid_most_bits: None,
            ..metadata
        };
        entry::write(&metadata, &payload)
    };
    (first_sequence_id..).zip(parts).map(build).collect()
}

/// Returns the metadata and the compressed payload of one message of a batch.
fn message_of(batch: &OpenEntry, index: u32) -> Option<(MessageMetadata, Bytes)> {
    let (outer, message) = (batch.entry().metadata().ok()?, batch.message(index as usize)?);
    let payload = message.payload();
    let compressed = weir_wire::pulsar::codec::compress(outer.compression(), &payload).ok()?;
    let metadata = MessageMetadata {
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

/// Returns the metadata and the payload of an entry. If the metadata is corrupt, the entry is the payload.
fn whole(entry: &Received) -> (MessageMetadata, Bytes) {
    let parts = Entry::parse(&entry.bytes).and_then(|entry| Ok((entry.metadata()?, entry.payload())));
    parts.unwrap_or_else(|_corrupt| (MessageMetadata::default(), entry.bytes.clone()))
}

fn provenance(
    topic: &TopicName,
    subscription: &str,
    position: Position,
    index: Option<u32>,
    waiting: &Waiting,
) -> Vec<KeyValue> {
    let mut row = quarantine_row(&waiting.cause, waiting.attempts.counted, waiting.since);
    row.reason.truncate(row.reason.floor_char_boundary(MAX_REASON_BYTES));
    let (partition, index) =
        (topic.partition().map_or(-1, i64::from), index.map(|index| format!(":{index}")));
    let id = format!("{}:{}:{partition}{}", position.ledger, position.entry, index.unwrap_or_default());
    let properties = [
        (property::TOPIC, topic.to_string()),
        (property::SUBSCRIPTION, subscription.to_owned()),
        (property::MESSAGE_ID, id),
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
