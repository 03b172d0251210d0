//! The topic that messages are released to: its partitions, schemas and producers.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use weir_inspect::ToolError;
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{Command, CommandGetSchema, Schema};

use super::release::Destination;
use crate::Gateway;
use crate::cluster::credentials::Credentials;
use crate::cluster::side_connection::{SideConnection, unexpected};
use crate::cluster::side_producer::{EntryParts, SideProducer};
use crate::cluster::until;
use crate::delivery::dead_letter::restore_properties;
use crate::tools::backlog::{Letter, Origin};

/// The subscription that retains released messages on a topic that has no other.
const SUBSCRIPTION: &str = "weir-released";

/// Time allowed for all publishing. It leaves the request time to acknowledge.
const TIMEOUT: Duration = Duration::from_secs(35);

/// Number of open producers at which all are closed.
const MAX_PRODUCERS: usize = 64;

/// The schema version of messages in their original topic, in hex, and whether they are encrypted.
type Format = (Option<String>, bool);

/// The destination of one request. Nothing is created there before the first message.
pub(super) struct Target<'a> {
    gateway: &'a Gateway,
    destination: &'a Destination,
    credentials: Credentials,
    deadline: Instant,
    partitions: Option<u32>,
    /// One producer for each partition, so that messages stay in order.
    /// When the source's first schema was registered, once the cluster has been asked.
    #[expect(clippy::option_option, reason = "the cluster may not know it")]
    registered: Option<Option<u64>>,
    open: HashMap<TopicName, OpenProducer>,
    /// The messages that have receipts. It is complete after [`finish`](Self::finish).
    pub(super) stored: HashSet<Origin>,
    pub(super) warning: Option<String>,
}

struct OpenProducer {
    producer: SideProducer,
    format: Format,
    /// For each entry that was sent, the message that it completes.
    sent: Vec<Option<Origin>>,
    /// Set while sending, and after that has failed.
    is_broken: bool,
}

impl<'a> Target<'a> {
    pub(super) async fn new(
        gateway: &'a Gateway,
        destination: &'a Destination,
    ) -> Result<Self, RequestError> {
        Ok(Self {
            gateway,
            destination,
            credentials: gateway.cluster.own_credentials().await?,
            deadline: Instant::now() + TIMEOUT,
            partitions: destination.topic.partition().map(|_| 0),
            registered: None,
            open: HashMap::new(),
            stored: HashSet::new(),
            warning: None,
        })
    }

    /// Sends the entries of a letter's message.
    pub(super) async fn send(&mut self, letter: &Letter, entries: Vec<EntryParts>) -> Result<(), ToolError> {
        until(self.deadline, self.try_send(letter, entries)).await.map_err(|error| self.failure(&error))
    }

    /// Waits for all receipts.
    pub(super) async fn finish(&mut self) -> Result<(), ToolError> {
        self.close_all().await.map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &RequestError) -> ToolError {
        let text = format!("cannot publish to {}: {}", self.destination.topic, error.text);
        if error.code == ServerError::ServiceNotReady {
            ToolError::Cluster(text)
        } else {
            ToolError::Invalid(text)
        }
    }

    async fn try_send(&mut self, letter: &Letter, entries: Vec<EntryParts>) -> Result<(), RequestError> {
        let (source, first) = (TopicName::new(&letter.record.topic)?, &entries[0].0);
        let version = letter.schema_version();
        if version.is_some() && self.registered.is_none() {
            self.registered = Some(self.gateway.schemas.first_registration(&source).await?);
        }
        if letter.has_doubtful_schema() || letter.predates_schemas(self.registered.flatten()) {
            return Err(RequestError::not_allowed(
                "a message may have a schema that has been deleted, and would be read with the new one; read it from \
                 the dead-letter topic with its own definition, publish it again, and then drop it",
            ));
        }
        let format = (version.cloned(), !first.encryption_keys.is_empty());
        let topic = self.route(&source, first.partition_key.as_deref()).await?;
        if let Entry::Occupied(open) = self.open.entry(topic.clone())
            && open.get().format != format
        {
            let open = open.remove();
            self.close(open).await?;
        }
        if !self.open.contains_key(&topic) {
            if self.open.len() == MAX_PRODUCERS {
                self.close_all().await?;
            }
            let open = self.open_producer(&topic, &source, format).await?;
            self.open.insert(topic.clone(), open);
        }
        let open = self.open.get_mut(&topic).expect("the producer was just opened");
        let (uuid, count) = (open.producer.next_uuid(), entries.len());
        open.is_broken = true;
        for (index, (mut metadata, payload)) in entries.into_iter().enumerate() {
            restore_properties(&mut metadata.properties);
            metadata.uuid = metadata.uuid.map(|_| uuid.clone());
            open.sent.push((index + 1 == count).then_some(letter.origin));
            open.producer.send((metadata, payload)).await?;
        }
        open.is_broken = false;
        Ok(())
    }

    /// Returns the partition for a message. In its own topic, that is the one it came from.
    async fn route(&mut self, source: &TopicName, key: Option<&str>) -> Result<TopicName, RequestError> {
        let topic = &self.destination.topic;
        if self.partitions.is_none() {
            let mut connection = SideConnection::to_any(&self.gateway.cluster, &self.credentials).await?;
            self.partitions = connection.partitions(topic, true).await?;
        }
        let partitions = self.partitions.ok_or_else(|| RequestError::not_allowed("it does not exist"))?;
        let hash = key.filter(|_| source.base() != *topic).map(key_hash).or(source.partition());
        let partition = hash.unwrap_or_default().checked_rem(partitions);
        Ok(partition.map_or_else(|| topic.clone(), |partition| topic.with_partition(partition)))
    }

    async fn open_producer(
        &mut self,
        topic: &TopicName,
        source: &TopicName,
        format: Format,
    ) -> Result<OpenProducer, RequestError> {
        let mut connection =
            SideConnection::to_owner(&self.gateway.cluster, &self.credentials, topic).await?;
        let schema = match &format.0 {
            Some(version) => Some(fetch_schema(&mut connection, source, version).await?),
            None => None,
        };
        let producer = SideProducer::open(connection, topic, schema, format.1).await?;
        self.retain_messages(topic).await?;
        Ok(OpenProducer { producer, format, sent: Vec::new(), is_broken: false })
    }

    /// Ensures that a topic has a subscription. The cluster would otherwise delete the messages' only copies.
    async fn retain_messages(&mut self, topic: &TopicName) -> Result<(), RequestError> {
        let subscriptions: Option<Vec<String>> = self.gateway.rest.get(topic, &["subscriptions"]).await?;
        if subscriptions.is_some_and(|names| !names.is_empty()) {
            return Ok(());
        }
        if !self.destination.may_subscribe {
            return Err(RequestError::not_allowed(
                "it has no subscription that would retain them; create one",
            ));
        }
        self.gateway.rest.create_subscription(topic, SUBSCRIPTION).await?;
        self.warning = Some(format!(
            "{} had no subscription, so the new subscription {SUBSCRIPTION} retains the messages; consume with it, \
             or delete it when they have been read",
            self.destination.topic
        ));
        Ok(())
    }

    async fn close_all(&mut self) -> Result<(), RequestError> {
        let mut result = Ok(());
        for open in std::mem::take(&mut self.open).into_values() {
            result = result.and(self.close(open).await);
        }
        result
    }

    /// Records the messages that a producer has stored, even if it fails.
    async fn close(
        &mut self,
        OpenProducer { mut producer, sent, is_broken, .. }: OpenProducer,
    ) -> Result<(), RequestError> {
        // After a failure, a receipt could be taken for that of another chunk.
        let confirmed = if is_broken { Ok(()) } else { until(self.deadline, producer.confirm()).await };
        self.stored.extend(sent[..sent.len() - producer.unconfirmed()].iter().flatten());
        if confirmed.is_ok() && !is_broken {
            // Closing the connection has the same effect, a little later.
            drop(until(self.deadline, producer.close()).await);
        }
        confirmed
    }
}

async fn fetch_schema(
    connection: &mut SideConnection,
    topic: &TopicName,
    version: &str,
) -> Result<Schema, RequestError> {
    let missing = |cause: &str| {
        RequestError::not_allowed(format!("a message needs schema version {version:.32} of {topic}: {cause}"))
    };
    let number = u64::from_str_radix(version, 16).map_err(|error| missing(&error.to_string()))?;
    let schema_version = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
    match connection
        .request(CommandGetSchema { request_id: 0, topic: topic.to_string(), schema_version })
        .await?
    {
        Command::GetSchemaResponse(response) => {
            let cause = response.error_message.as_deref().unwrap_or("it has been deleted");
            // A deleted version has the type `None`, which is 0.
            response.schema.filter(|schema| schema.schema_type != 0).ok_or_else(|| missing(cause))
        }
        other => Err(unexpected(&other)),
    }
}

/// Hashes a key as the Java client's default router does.
///
/// Source: Pulsar `JavaStringHash`.
fn key_hash(key: &str) -> u32 {
    key.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
        & (u32::MAX >> 1)
}
