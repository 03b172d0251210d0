//! Stored messages as the lines that `weir try --input` reads.
//!
//! A line yields exactly the bytes of its message. Payloads and schemas are plain JSON where that holds, so that people can
//! read and edit them, and otherwise a string or base64.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use indexmap::IndexMap;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use weir_client::admin::model::{MessageSchema, StoredMessage, StoredMessages};
use weir_schema::decode::{Budget, Format, FormatSpec, RawMessage, Selection, avro_from_json};
use weir_schema::{Schema, SchemaKind};
use weir_text::json::compact;

use crate::output;

/// Prints a line for each message. `subscription` is the one that a filter is to see.
pub(crate) fn print(found: &StoredMessages, subscription: Option<&str>) -> anyhow::Result<()> {
    for message in &found.messages {
        output::json_line(&Line::new(found, message, subscription))?;
        let id = &message.id;
        if has_lost_schema(found, message) {
            output::note(&format!("the sample of {id} has no schema, because that has been deleted"));
        }
        if lacks_producer(message) {
            output::note(&format!(
                "the sample of {id} has no producer, sequence id or publish time, because its dead letter lacks them"
            ));
        }
    }
    if let Some(settings) = &found.payload_settings {
        let protobuf =
            settings.message_type.as_ref().map(|name| format!("--descriptor-set FILE --message-type {name}"));
        let order = settings.byte_order.as_ref().map(|order| format!("--byte-order {order}"));
        let options = Vec::from_iter(protobuf.into_iter().chain(order)).join(" ");
        output::note(&format!(
            "the server decodes this topic with settings that a sample lacks; give `weir try` {options}"
        ));
    }
    Ok(())
}

/// Returns whether a message names a schema that no longer exists. The latest one cannot stand in for that.
fn has_lost_schema(found: &StoredMessages, message: &StoredMessage) -> bool {
    message.schema_version.is_some() && found.schema_of(message).is_none()
}

/// An older dead letter does not record the producer, the sequence id and the publish time.
fn lacks_producer(message: &StoredMessage) -> bool {
    message.producer.is_empty() && message.publish_time == 0
}

#[derive(Default, Serialize)]
pub(crate) struct Line(IndexMap<String, Box<RawValue>>);

impl Line {
    pub(crate) fn new(found: &StoredMessages, message: &StoredMessage, subscription: Option<&str>) -> Self {
        let (mut line, writer) = (Self::default(), found.schema_of(message));
        line.set("id", &message.id);
        line.set_payload(message, writer);
        let in_order =
            message.property_order.iter().filter_map(|name| message.properties.get_key_value(name));
        let properties: IndexMap<_, _> = in_order.chain(&message.properties).collect();
        line.set_some("properties", Some(properties).filter(|it| !it.is_empty()));
        line.set_some(if message.key_is_base64 { "key-base64" } else { "key" }, message.key.as_ref());
        message.ordering_key.iter().for_each(|key| line.set_bytes("ordering-key", key));
        line.set("topic", &message.topic);
        line.set_some("subscription", subscription);
        if !lacks_producer(message) {
            line.set("producer", &message.producer);
            line.set("sequence-id", message.sequence_id);
            line.set("publish-time", message.publish_time);
        }
        line.set_some("event-time", message.event_time);
        line.set_some("deliver-at-time", message.deliver_at_time);
        line.set_some("replicated-from", message.replicated_from.as_ref());
        line.set_some("schema-version", writer.map(|schema| schema.version));
        writer.iter().for_each(|schema| line.set_schema("schema", schema));
        let is_writer = |latest: &MessageSchema| {
            writer.is_some_and(|it| *it == MessageSchema { version: it.version, ..latest.clone() })
        };
        found
            .latest_schema
            .iter()
            .filter(|it| !is_writer(it) && !has_lost_schema(found, message))
            .for_each(|it| line.set_schema("latest-schema", it));
        line.set_some("has-moved-fields", (writer.is_none() && found.has_moved_fields).then_some(true));
        line
    }

    fn set(&mut self, key: &str, value: impl Serialize) {
        self.0.insert(key.to_owned(), to_raw_value(&value).expect("these maps have only strings as keys"));
    }

    fn set_some(&mut self, key: &str, value: Option<impl Serialize>) {
        value.into_iter().for_each(|value| self.set(key, value));
    }

    fn set_base64(&mut self, key: &str, bytes: &[u8]) {
        self.set(&format!("{key}-base64"), BASE64_STANDARD.encode(bytes));
    }

    fn set_bytes(&mut self, key: &str, bytes: &[u8]) {
        let Ok(text) = str::from_utf8(bytes) else { return self.set_base64(key, bytes) };
        // The output escapes some characters, which would change the text of a JSON value.
        let is_exact =
            text.starts_with(['{', '[']) && compact(text) == text && !text.contains(weir_text::needs_escape);
        match serde_json::from_str::<&RawValue>(text) {
            Ok(json) if is_exact => self.set(key, json),
            _ => self.set(key, text),
        }
    }

    fn set_payload(&mut self, message: &StoredMessage, writer: Option<&MessageSchema>) {
        let payload = &message.payload;
        match writer.filter(|_| !message.tombstone) {
            None if message.tombstone => self.set("tombstone", true),
            Some(schema) if schema.kind == SchemaKind::Avro.name() => match avro_as_json(payload, schema) {
                Some(json) => self.set("payload", json),
                None => self.set_base64("payload", payload),
            },
            Some(schema)
                if ![SchemaKind::Json, SchemaKind::String].map(SchemaKind::name).contains(&&*schema.kind) =>
            {
                self.set_base64("payload", payload);
            }
            _ => self.set_bytes("payload", payload),
        }
    }

    fn set_schema(&mut self, prefix: &str, schema: &MessageSchema) {
        self.set(&format!("{prefix}-type"), &schema.kind);
        self.set_bytes(&format!("{prefix}-definition"), &schema.definition);
        self.set_some(&format!("{prefix}-properties"), Some(&schema.properties).filter(|it| !it.is_empty()));
    }
}

/// Returns a payload as its writer's schema decodes it, if encoding that gives the same bytes.
fn avro_as_json(payload: &[u8], writer: &MessageSchema) -> Option<Box<RawValue>> {
    let (data, properties) = (writer.definition.clone(), writer.properties.clone());
    let schema = Arc::new(Schema { kind: SchemaKind::Avro, data, properties });
    let format = Format::cached(FormatSpec { writer: Some(Arc::clone(&schema)), ..FormatSpec::default() });
    let message = RawMessage { payload: Some(payload), ..RawMessage::default() };
    let json = format.payload(&message, &Selection::Whole, &mut Budget::default()).ok()?.to_string();
    let is_exact = avro_from_json(&schema, &json).is_ok_and(|bytes| bytes == payload);
    RawValue::from_string(json).ok().filter(|_| is_exact)
}
