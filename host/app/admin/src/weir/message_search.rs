//! Admin route that returns the most recent stored messages of a topic, or those that match a search.

use std::collections::BTreeMap;

use axum::Json;
use memchr::memmem::Finder;
use weir_filter::{MessageLocation, Viewable as _, Worker};
use weir_inspect::{Replay, ReplayBatch, ToolError};
use weir_model::routes::SearchMessages;
use weir_model::{MessageSchema, StoredMessage, StoredMessages};
use weir_plan::reader::Reader;
use weir_plan::recent::{Item, MAX_BYTES, Scan, number, with_view};
use weir_schema::Schema;
use weir_schema::decode::{ByteOrder, FormatSpec, PayloadSettings};
use weir_types::{Cell, Field, Messages, TopicName};

use super::quarantine::MessageId;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, parse, parse_optional};
use crate::http::properties;

const DEFAULT_COUNT: usize = 10;

/// Memory that a property needs in addition to its text.
const PROPERTY_OVERHEAD_BYTES: usize = 64;

pub(super) async fn search(
    QueryParams(params): QueryParams<SearchMessages>,
    admin: Shared,
    access: Access,
) -> ApiResult<Json<StoredMessages>> {
    let topic: TopicName = parse("topic", &params.topic)?;
    let message: Option<MessageId> = parse_optional("message", params.message.as_deref())?;
    let count = params.count.unwrap_or(DEFAULT_COUNT);
    let search = Search {
        key: params.key,
        properties: properties::parse(&params.properties.unwrap_or_default())
            .map_err(ApiError::bad_request)?,
        payload: Finder::new(&params.payload.unwrap_or_default()).into_owned(),
        count,
        index: message.as_ref().and_then(|id| id.index),
    };
    let topics = match &message {
        Some(id) => {
            vec![id.topic_among(&topic, admin.backend().partition_count(&topic).await?)?]
        }
        None => admin.backend().partitions(&topic).await?,
    };
    let reader = Reader { as_role: params.role, ..Reader::new(access.requester()) };
    let required = reader.policy(&topic).await?.names().map(ToString::to_string).collect();
    let scan = Scan { topics, count, entry: message.map(|id| id.position), reader: Some(reader) };
    let mut recent = scan.run(&admin.instance(), move |_, batch| search.select(batch)).await?;
    let mut response = with_schemas(recent.take());
    (response.scanned, response.unreadable, response.stopped) =
        (recent.scanned, recent.unreadable, recent.stopped);
    (response.required, response.withheld) = (required, recent.withheld);
    Ok(Json(response))
}

/// Returns one message of a replay's first entry, as a search by the same caller would.
pub(super) async fn read_one(
    access: &Access,
    topic: &TopicName,
    replay: Replay,
    index: u32,
) -> ApiResult<StoredMessages> {
    let mut replay = replay.restricted(Reader::new(access.requester()).chain(topic).await?);
    let search = Search {
        key: None,
        properties: BTreeMap::new(),
        payload: Finder::new("").into_owned(),
        count: 1,
        index: Some(index),
    };
    let read = move |_: &mut Worker| {
        let items = replay.read()?.map(|batch| search.select(&batch)).transpose()?.unwrap_or_default();
        let mut found = with_schemas(items.into_iter().map(|item| item.value).collect());
        (found.unreadable, found.withheld) = (replay.unreadable(), replay.withheld());
        Ok::<_, ToolError>(found)
    };
    Ok(access.admin.instance().scans.run(read).await?)
}

fn with_schemas(found: Vec<Found>) -> StoredMessages {
    let (mut response, mut schemas, mut newest) =
        (StoredMessages::default(), BTreeMap::new(), FormatSpec::default());
    for (message, spec) in found {
        schemas.extend(message.schema_version.zip(spec.writer.clone()));
        response.messages.push(message);
        newest = spec;
    }
    response.schemas = schemas.into_iter().map(|(version, schema)| schema_model(version, &schema)).collect();
    response.has_moved_fields = newest.has_moved_fields;
    response.latest_schema = newest.latest.map(|schema| schema_model(-1, &schema));
    response.payload_settings = newest.settings.as_deref().map(settings_model);
    response
}

fn schema_model(version: i64, Schema { kind, data, properties }: &Schema) -> MessageSchema {
    MessageSchema {
        version,
        kind: kind.to_string(),
        definition: data.clone(),
        properties: properties.clone(),
    }
}

fn settings_model(PayloadSettings { protobuf, byte_order }: &PayloadSettings) -> weir_model::PayloadSettings {
    let mut model = weir_model::PayloadSettings::default();
    (model.descriptor_set, model.message_type) = protobuf.clone().unzip();
    model.byte_order =
        byte_order.map(|order| if order == ByteOrder::Big { "big" } else { "little" }.to_owned());
    model
}

type Found = (StoredMessage, FormatSpec);

struct Search {
    key: Option<String>,
    properties: BTreeMap<String, String>,
    payload: Finder<'static>,
    count: usize,
    /// The index within a stored batch, which is then the only entry.
    index: Option<u32>,
}

impl Search {
    fn select(&self, batch: &ReplayBatch) -> Result<Vec<Item<Found>>, ToolError> {
        let named = Field::NAMED.into_iter().map(|(_, field)| field);
        let fields = named.filter(|field| *field != Field::Properties).chain([Field::Encoding]).collect();
        with_view(batch, &fields, |view| {
            let rows =
                (0..).zip(batch.properties()).map(|(index, properties)| Row { view, index, properties });
            let matches: Vec<Row<'_>> = rows.filter(|row| self.matches(batch, row)).collect();
            let (mut items, mut total) = (Vec::new(), 0);
            for row in matches.iter().rev().take(self.count) {
                let value = row.decode(row.message(batch.location(row.index)));
                let bytes = size(&value.0);
                items.push(Item { row: row.index, bytes, value });
                // Each copy repeats the producer's name, so the size of the batch does not bound them.
                total += bytes;
                if total > MAX_BYTES && items.len() > 1 {
                    break;
                }
            }
            items
        })
    }

    fn matches(&self, batch: &ReplayBatch, row: &Row<'_>) -> bool {
        let property = |name: &str| row.properties.iter().rfind(|pair| pair.0 == name).map(|pair| pair.1);
        self.index.is_none_or(|index| index == batch.stored_row(row.index))
            && self.key.as_deref().is_none_or(|key| row.cell(&Field::Key) == Cell::Text(key))
            && self.properties.iter().all(|(name, value)| property(name) == Some(value))
            && self.payload.find(row.view.payload(row.index).map_or(&[], |payload| payload)).is_some()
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

    fn decode(&self, mut message: StoredMessage) -> Found {
        let Ok((format, raw)) = self.view.encoded(self.index) else {
            return (message, FormatSpec::default());
        };
        (message.tombstone, message.key_is_base64) = (raw.payload.is_none(), raw.key_is_base64);
        message.decoded_key = self.view.decode_to_json(self.index, [false, true]).ok().map(|[_, key]| key);
        match self.view.decode_to_json(self.index, [true, false]) {
            Ok([payload, _]) => message.decoded_payload = Some(payload),
            Err(reason) => message.undecodable = Some(reason.to_string()),
        }
        (message, format.spec().clone())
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
            property_order: self.properties.iter().map(|(name, _)| (*name).to_owned()).collect(),
            replicated_from: self.text(&Field::ReplicatedFrom),
            deliver_at_time: self.number(&Field::DeliverAtTime),
            ..StoredMessage::default()
        }
    }
}

fn size(message: &StoredMessage) -> usize {
    let StoredMessage { topic, key, ordering_key, properties, producer, payload, .. } = message;
    let decoded = message.decoded_payload.iter().chain(&message.decoded_key).map(String::len);
    let properties =
        properties.iter().map(|(name, value)| name.len() + value.len() + PROPERTY_OVERHEAD_BYTES);
    let keys = key.as_ref().map_or(0, String::len) + ordering_key.as_ref().map_or(0, Vec::len);
    properties.chain(decoded).sum::<usize>() + keys + topic.len() + producer.len() + payload.len()
}
