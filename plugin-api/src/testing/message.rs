//! A hand-made message for a filter's unit tests.

use std::collections::BTreeMap;

use abi_stable::std_types::{RResult, RSlice, RString};
use serde_json::Value;

use super::path::cell_at;
use crate::field::REQUIRED_PATHS;
use crate::filter::{Ready, checked_reads};
use crate::native::{Batch, Payloads, Slot};
use crate::transform::Transforming;
use crate::{Changes, Error, Fields, Message, MessageFilter, MessageTransform, Verdict};

/// A message for a unit test. Its payload is empty and its other fields are missing until they are set.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TestMessage {
    /// Keyed as the contract requests a field, for example `("property", "region")`.
    cells: BTreeMap<(String, String), Cell>,
}

#[derive(Clone, Debug)]
pub(super) enum Cell {
    Text(String),
    Bytes(Vec<u8>),
    Number(i64),
}

impl TestMessage {
    /// Creates an empty message.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the filter's verdict on this message.
    ///
    /// # Errors
    /// Returns the filter's error.
    ///
    /// # Panics
    /// Panics if the filter reads a field that it has not declared, as it would in weir.
    pub fn evaluate<F: MessageFilter>(&self, filter: &mut F) -> Result<Verdict, Error> {
        let reads = Ready::checked_reads(&*filter)?;
        self.read(Ready::<F>::READS, &reads, |message| filter.judge(message))
    }

    /// Returns the transform's changes to this message.
    ///
    /// # Errors
    /// Returns the transform's error.
    ///
    /// # Panics
    /// Panics if the transform reads a field that it has not declared.
    pub fn transform<T: MessageTransform>(&self, transform: &mut T) -> Result<Changes, Error> {
        let declared = Ready::<Transforming<T>>::READS;
        let reads = checked_reads(transform.reads(), declared)?;
        self.read(declared, &reads, |message| transform.transform(message))
    }

    fn read<R>(
        &self,
        fixed: &'static Fields,
        reads: &Fields,
        read: impl FnOnce(&Message<'_>) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let mut requests: Vec<BTreeMap<String, Value>> = serde_json::from_str(&reads.to_json())?;
        requests.retain(|request| request.get("field").is_none_or(|name| name != REQUIRED_PATHS));
        // Without a topic, no schema can show that a required path is gone.
        let text = |(key, value): (String, Value)| Some((key, value.as_str()?.to_owned()));
        let mut requests: Vec<BTreeMap<String, String>> =
            requests.into_iter().map(|request| request.into_iter().filter_map(text).collect()).collect();
        let mut complete = self.with_maps();
        for request in &mut requests {
            if let (Some(path), Some(kind)) = (request.get("payload"), request.get("as")) {
                let key = (format!("payload {kind}"), path.clone());
                complete.cells.extend(self.value_at(path, kind)?.map(|cell| (key.clone(), cell)));
                *request = [key].into();
            }
        }
        let slots: Vec<_> = requests.into_iter().map(|request| complete.slot(request)).collect();
        let columns: Vec<_> = slots.iter().map(RSlice::from_ref).collect();
        let batch = Batch::new(&columns, &[0], &EmptyPayload);
        let declared = batch.declared(fixed.n_declared());
        let row = batch.messages(&declared).next().expect("the batch has one row");
        read(&Message::new(row, fixed, reads))
    }

    /// Sets a message property.
    pub fn property(self, name: &str, value: &str) -> Self {
        self.with("property", name, Cell::Text(value.to_owned()))
    }

    /// Sets a property of the subscription.
    pub fn subscription_property(self, name: &str, value: &str) -> Self {
        self.with("subscription-property", name, Cell::Text(value.to_owned()))
    }

    /// Sets a metadata property of the consumer.
    pub fn consumer_property(self, name: &str, value: &str) -> Self {
        self.with("consumer-property", name, Cell::Text(value.to_owned()))
    }

    /// Sets the payload. Declared paths are read from it as JSON, unless the decoded payload is set.
    pub fn payload(self, payload: impl AsRef<[u8]>) -> Self {
        self.with("field", "payload", Cell::Bytes(payload.as_ref().to_vec()))
    }

    /// Sets the ordering key.
    pub fn ordering_key(self, key: impl AsRef<[u8]>) -> Self {
        self.with("field", "ordering-key", Cell::Bytes(key.as_ref().to_vec()))
    }

    /// Sets the partition key.
    pub fn key(self, key: &str) -> Self {
        self.with("field", "key", Cell::Text(key.to_owned()))
    }

    /// Sets the full topic name.
    pub fn topic(self, name: &str) -> Self {
        self.with("field", "topic", Cell::Text(name.to_owned()))
    }

    /// Sets the producer name.
    pub fn producer(self, name: &str) -> Self {
        self.with("field", "producer", Cell::Text(name.to_owned()))
    }

    /// Sets the subscription name.
    pub fn subscription(self, name: &str) -> Self {
        self.with("field", "subscription", Cell::Text(name.to_owned()))
    }

    /// Sets the consumer name.
    pub fn consumer(self, name: &str) -> Self {
        self.with("field", "consumer", Cell::Text(name.to_owned()))
    }

    /// Sets the consumer's authenticated role.
    pub fn role(self, role: &str) -> Self {
        self.with("field", "role", Cell::Text(role.to_owned()))
    }

    /// Sets the publish time, in milliseconds since the Unix epoch.
    pub fn publish_time(self, millis: i64) -> Self {
        self.with("field", "publish-time", Cell::Number(millis))
    }

    /// Sets the event time, in milliseconds since the Unix epoch.
    pub fn event_time(self, millis: i64) -> Self {
        self.with("field", "event-time", Cell::Number(millis))
    }

    /// Sets the producer's sequence id.
    pub fn sequence_id(self, id: i64) -> Self {
        self.with("field", "sequence-id", Cell::Number(id))
    }

    /// Sets the redelivery count.
    pub fn redelivery_count(self, count: i64) -> Self {
        self.with("field", "redelivery-count", Cell::Number(count))
    }

    /// Sets the schema: its type, such as `AVRO`, its definition and its version.
    pub fn schema(self, kind: &str, definition: impl AsRef<[u8]>, version: i64) -> Self {
        self.with("field", "schema-type", Cell::Text(kind.to_owned()))
            .with("field", "schema-definition", Cell::Bytes(definition.as_ref().to_vec()))
            .with("field", "schema-version", Cell::Number(version))
    }

    /// Sets the decoded payload, as JSON text.
    pub fn decoded_payload(self, json: &str) -> Self {
        self.with("field", "decoded-payload", Cell::Text(json.to_owned()))
    }

    /// Sets the decoded key, as JSON text.
    pub fn decoded_key(self, json: &str) -> Self {
        self.with("field", "decoded-key", Cell::Text(json.to_owned()))
    }

    /// Sets the cluster from which the message was replicated.
    pub fn replicated_from(self, cluster: &str) -> Self {
        self.with("field", "replicated-from", Cell::Text(cluster.to_owned()))
    }

    /// Sets the time until which the message is delayed.
    pub fn deliver_at_time(self, millis: i64) -> Self {
        self.with("field", "deliver-at-time", Cell::Number(millis))
    }

    /// Sets the id, queue and offset of a RocketMQ message.
    pub fn rocketmq(self, id: &str, queue: i64, offset: i64) -> Self {
        self.with("field", "rocketmq-message-id", Cell::Text(id.to_owned()))
            .with("field", "rocketmq-queue", Cell::Number(queue))
            .with("field", "rocketmq-offset", Cell::Number(offset))
    }

    /// Returns the cell of a declared path in the decoded payload, or else in the payload, which must then be JSON.
    fn value_at(&self, path: &str, kind: &str) -> Result<Option<Cell>, Error> {
        let field = |name: &str| self.cells.get(&("field".to_owned(), name.to_owned()));
        let json = match field("decoded-payload").or_else(|| field("payload")) {
            Some(Cell::Text(text)) => text.as_bytes(),
            Some(Cell::Bytes(bytes)) => bytes,
            _ => b"null",
        };
        cell_at(path, kind, json)
    }

    /// Adds the fields that have all properties of one kind.
    fn with_maps(&self) -> Self {
        let has_consumer = self
            .cells
            .keys()
            .any(|(kind, name)| kind == "consumer-property" || (kind == "field" && name == "consumer"));
        let prefixes = ["", "subscription-", "consumer-"].into_iter().take(2 + usize::from(has_consumer));
        prefixes.fold(self.clone(), |message, prefix| {
            let entries = self.cells.iter().filter_map(|((kind, name), cell)| match cell {
                Cell::Text(text) if *kind == format!("{prefix}property") => {
                    Some((name.clone(), text.as_str().into()))
                }
                _ => None,
            });
            let json = Value::Object(entries.collect()).to_string();
            message.with("field", &format!("{prefix}properties"), Cell::Text(json))
        })
    }

    fn with(mut self, kind: &str, name: &str, cell: Cell) -> Self {
        self.cells.insert((kind.to_owned(), name.to_owned()), cell);
        self
    }

    fn slot(&self, mut request: BTreeMap<String, String>) -> Slot<'_> {
        let as_number = request.remove("as").is_some();
        match request.pop_first().and_then(|field| self.cells.get(&field)) {
            None => Slot::MISSING,
            Some(Cell::Text(text)) if as_number => text.parse().map_or(Slot::MISSING, Slot::number),
            Some(Cell::Text(text)) => Slot::text(text),
            Some(Cell::Bytes(bytes)) => Slot::bytes(bytes),
            Some(Cell::Number(number)) => Slot::number(*number),
        }
    }
}

/// Supplies the payload if the test has not set one.
struct EmptyPayload;

impl Payloads for EmptyPayload {
    fn payload(&self, _row: u32) -> RResult<RSlice<'_, u8>, RString> {
        RResult::ROk(RSlice::EMPTY)
    }
}
