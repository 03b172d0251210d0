//! Admin route that returns the most recent stored messages of a topic, or those that match a search.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use memchr::memmem::Finder;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_broker::BrokerError;
use weir_filter::{MessageLocation, Viewable as _};
use weir_inspect::ReplayBatch;
use weir_model::{MessageSchema, StoredMessage, StoredMessages};
use weir_types::{Cell, Field, Messages, TopicName};

use super::errors::{ApiError, ApiResult};
use super::extractors::QueryParams;
use super::recent::{Item, MAX_BYTES, Scan, number, with_view};
use super::route_builder::{Api, get};
use super::{Shared, properties};

const DEFAULT_COUNT: usize = 10;

/// Memory that a property needs in addition to its text.
const PROPERTY_OVERHEAD_BYTES: usize = 64;

pub(super) fn routes() -> Api {
    let methods = get(search, "Get the most recent stored messages of a topic that match all conditions");
    Api::new().route("/messages", methods)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SearchParams {
    topic: TopicName,
    count: Option<usize>,
    key: Option<String>,
    /// In the form `key=value,key=value`.
    #[serde(default)]
    properties: String,
    /// Text that the payload contains.
    #[serde(default)]
    payload: String,
}

async fn search(
    admin: Shared,
    QueryParams(params): QueryParams<SearchParams>,
) -> ApiResult<Json<StoredMessages>> {
    let count = params.count.unwrap_or(DEFAULT_COUNT);
    let mut search = Search {
        key: params.key,
        properties: properties::parse(&params.properties).map_err(ApiError::bad_request)?,
        payload: Finder::new(&params.payload).into_owned(),
        count,
        schemas: BTreeMap::new(),
    };
    let scan = Scan { topics: admin.backend().partitions(&params.topic).await?, subscription: None, count };
    let mut recent = scan.run(&admin, move |_, batch| search.select(batch)).await?;
    let (messages, schemas): (Vec<_>, Vec<_>) = recent.take().into_iter().unzip();
    let schemas: BTreeMap<_, _> =
        schemas.into_iter().flatten().map(|schema| (schema.version, schema)).collect();
    Ok(Json(StoredMessages {
        messages,
        schemas: schemas.into_values().map(Arc::unwrap_or_clone).collect(),
        scanned: recent.scanned,
        unreadable: recent.unreadable,
        stopped: recent.stopped,
    }))
}

type Found = (StoredMessage, Option<Arc<MessageSchema>>);

struct Search {
    key: Option<String>,
    properties: BTreeMap<String, String>,
    payload: Finder<'static>,
    count: usize,
    /// The schemas of the matches so far, by version.
    schemas: BTreeMap<i64, Arc<MessageSchema>>,
}

impl Search {
    fn select(&mut self, batch: &ReplayBatch) -> Result<Vec<Item<Found>>, BrokerError> {
        with_view(batch, &Field::NAMED.map(|(_, field)| field).into(), |view| {
            let rows =
                (0..).zip(batch.properties()).map(|(index, properties)| Row { view, index, properties });
            let matches: Vec<Row<'_>> = rows.filter(|row| self.matches(row)).collect();
            let (mut items, mut total) = (Vec::new(), 0);
            for row in matches.iter().rev().take(self.count) {
                let message = row.message(batch.location(row.index));
                let bytes = size(&message);
                items.push(Item { row: row.index, bytes, value: (message, self.schema(row)) });
                // Each copy repeats the producer's name, so the size of the batch does not bound them.
                total += bytes;
                if total > MAX_BYTES && items.len() > 1 {
                    break;
                }
            }
            items
        })
    }

    fn matches(&self, row: &Row<'_>) -> bool {
        let property = |name: &str| row.properties.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1);
        self.key.as_deref().is_none_or(|key| row.cell(&Field::Key) == Cell::Text(key))
            && self.properties.iter().all(|(name, value)| property(name) == Some(value))
            && self.payload.find(row.view.payload(row.index).map_or(&[], |payload| payload)).is_some()
    }

    fn schema(&mut self, row: &Row<'_>) -> Option<Arc<MessageSchema>> {
        let (version, kind) = (row.number(&Field::SchemaVersion)?, row.text(&Field::SchemaType)?);
        let new = || {
            let definition = row.bytes(&Field::SchemaDefinition).unwrap_or_default();
            Arc::new(MessageSchema { version, kind, definition })
        };
        Some(Arc::clone(self.schemas.entry(version).or_insert_with(new)))
    }
}

/// One message of a view.
struct Row<'a> {
    view: &'a Messages<'a>,
    index: u32,
    properties: Vec<(&'a str, &'a str)>,
}

impl Row<'_> {
    fn cell(&self, field: &Field) -> Cell<'_> {
        let column = self.view.fields().iter().position(|other| other == field);
        column.map_or(Cell::Missing, |column| self.view.cell(self.index, column))
    }

    fn number(&self, field: &Field) -> Option<i64> {
        number(self.cell(field))
    }

    fn text(&self, field: &Field) -> Option<String> {
        if let Cell::Text(text) = self.cell(field) { Some(text.to_owned()) } else { None }
    }

    fn bytes(&self, field: &Field) -> Option<Vec<u8>> {
        if let Cell::Bytes(bytes) = self.cell(field) { Some(bytes.to_vec()) } else { None }
    }

    fn message(&self, MessageLocation { topic, id, .. }: MessageLocation) -> StoredMessage {
        StoredMessage {
            id,
            topic,
            key: self.text(&Field::Key),
            ordering_key: self.bytes(&Field::OrderingKey),
            properties: self.properties.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
            producer: self.text(&Field::Producer).unwrap_or_default(),
            publish_time: self.number(&Field::PublishTime).unwrap_or_default(),
            event_time: self.number(&Field::EventTime),
            sequence_id: self.number(&Field::SequenceId).unwrap_or_default(),
            payload: self.bytes(&Field::Payload).unwrap_or_default(),
            schema_version: self.number(&Field::SchemaVersion),
        }
    }
}

fn size(message: &StoredMessage) -> usize {
    let StoredMessage { topic, key, ordering_key, properties, producer, payload, .. } = message;
    let properties =
        properties.iter().map(|(name, value)| name.len() + value.len() + PROPERTY_OVERHEAD_BYTES);
    let keys = key.as_ref().map_or(0, String::len) + ordering_key.as_ref().map_or(0, Vec::len);
    properties.sum::<usize>() + keys + topic.len() + producer.len() + payload.len()
}
