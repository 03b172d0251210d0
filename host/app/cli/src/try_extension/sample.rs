//! Sample messages, from input lines or from a topic.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use indexmap::IndexMap;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_client::Admin;
use weir_client::admin::routes::SearchMessages;
use weir_host::unstable::{Delivery, MessageFields, RocketmqFields};
use weir_model::{ErrorCode, StoredMessages};
use weir_schema::decode::{Format, FormatSpec, PayloadSettings, avro_from_json};
use weir_schema::{Schema, SchemaKind};
use weir_types::{Field, Messages, Rewrite, TopicName};

use super::InputLine;
use super::formats::{schema_of, settings_of};
use crate::failure::Coded;
use crate::output;
use crate::produce::json_line::{Content, parse_message};

const DEFAULT_TOPIC: &str = "persistent://public/default/try";
const DEFAULT_PRODUCER: &str = "try";

/// A verdict as input and output name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum VerdictName {
    Accept,
    Reject,
    Reschedule,
    Fail,
}

impl std::fmt::Display for VerdictName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// What a line expects.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Expected {
    Verdict(VerdictName),
    Output(ExpectedOutput),
}

impl Expected {
    fn parse(value: Value) -> anyhow::Result<Self> {
        let expected = match value {
            Value::Object(_) => serde_json::from_value(value).map(Self::Output),
            _ => serde_json::from_value(value).map(Self::Verdict),
        };
        expected.context("invalid JSON message: expect")
    }
}

impl std::fmt::Display for Expected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Verdict(verdict) => verdict.fmt(f),
            Self::Output(output) => json!(output).fmt(f),
        }
    }
}

/// The result that a line expects from a transform. What it leaves out is not compared.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectedOutput {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) payload: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) properties: Option<BTreeMap<String, String>>,
}

/// Where a sample comes from.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Origin {
    Line(u64),
    Id(String),
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {number}"),
            Self::Id(id) => f.write_str(id),
        }
    }
}

/// A message to try.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) origin: Origin,
    pub(super) expect: Option<Expected>,
    pub(super) message: MessageFields,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case", expecting = "an object")]
struct SampleLine {
    payload: Content,
    payload_base64: Option<String>,
    properties: IndexMap<String, String>,
    expect: Option<Value>,
    tombstone: bool,
    key: Option<String>,
    key_base64: Option<String>,
    /// As `weir consume` marks a key.
    key_is_base64: bool,
    ordering_key: Option<Content>,
    ordering_key_base64: Option<String>,
    topic: Option<TopicName>,
    producer: Option<String>,
    publish_time: Option<i64>,
    event_time: Option<i64>,
    replicated_from: Option<String>,
    deliver_at_time: Option<i64>,
    sequence_id: Option<i64>,
    schema_type: Option<SchemaKind>,
    schema_definition: Option<Content>,
    schema_definition_base64: Option<String>,
    schema_properties: BTreeMap<String, String>,
    schema_version: Option<i64>,
    /// With its own type, the topic's latest schema takes nothing from the message's.
    latest_schema_type: Option<SchemaKind>,
    latest_schema_definition: Content,
    latest_schema_definition_base64: Option<String>,
    latest_schema_properties: Option<BTreeMap<String, String>>,
    has_moved_fields: bool,
    subscription: Option<String>,
    subscription_properties: BTreeMap<String, String>,
    consumer: Option<String>,
    consumer_properties: BTreeMap<String, String>,
    role: Option<String>,
    redelivery_count: u32,
    rocketmq_message_id: Option<Arc<str>>,
    rocketmq_queue: Option<i64>,
    rocketmq_offset: Option<i64>,
    /// Accepted so that the output of `weir consume -o json` is valid input.
    #[serde(rename = "id")]
    _id: IgnoredAny,
}

/// Parses the input of a filter.
pub(super) fn parse(
    lines: &[InputLine],
    subscription: &str,
    settings: Option<&Arc<PayloadSettings>>,
) -> anyhow::Result<Vec<Sample>> {
    let sample = |(index, line)| {
        parse_line(line, index, subscription, settings).with_context(|| Origin::Line(line.number))
    };
    (0..).zip(lines).map(sample).collect()
}

fn parse_line(
    input: &InputLine,
    index: i64,
    subscription: &str,
    settings: Option<&Arc<PayloadSettings>>,
) -> anyhow::Result<Sample> {
    let line: SampleLine = parse_message(&input.text)?;
    let definition = line
        .schema_definition
        .unwrap_or_default()
        .or_base64(line.schema_definition_base64, "schema-definition")?;
    let latest_definition = line
        .latest_schema_definition
        .or_base64(line.latest_schema_definition_base64, "latest-schema-definition")?;
    let has_latest_details = latest_definition.is_some() || line.latest_schema_properties.is_some();
    let has_details = definition.is_some()
        || !line.schema_properties.is_empty()
        || (has_latest_details && line.latest_schema_type.is_none());
    let writer = match line.schema_type {
        None if has_details || line.schema_version.is_some() => {
            bail!("a schema needs a schema-type, such as \"AVRO\" or \"JSON\"")
        }
        None | Some(SchemaKind::None) => None,
        Some(kind @ (SchemaKind::Protobuf | SchemaKind::ProtobufNative))
            if line.payload.as_json().is_some() =>
        {
            bail!("a payload of the schema type {kind} is binary; give it as payload-base64")
        }
        Some(kind) => Some(Schema {
            kind,
            data: definition.unwrap_or_default().into(),
            properties: line.schema_properties,
        }),
    };
    let payload = match (&writer, line.payload.as_json(), &line.payload_base64) {
        (Some(writer), Some(json), None) if writer.kind == SchemaKind::Avro => {
            Some(avro_from_json(writer, json).map_err(anyhow::Error::msg)?.into())
        }
        _ => line.payload.or_base64(line.payload_base64, "payload")?,
    };
    let latest =
        line.latest_schema_type.map(|kind| Schema { kind, ..Schema::default() }).or_else(|| writer.clone());
    let latest = latest.map(|Schema { kind, data, properties }| Schema {
        kind,
        data: latest_definition.map_or(data, Vec::from),
        properties: line.latest_schema_properties.unwrap_or(properties),
    });
    let spec = FormatSpec {
        has_moved_fields: line.has_moved_fields,
        writer: writer.map(Arc::new),
        latest: latest.map(Arc::new),
        settings: settings.cloned(),
    };
    ensure!(payload.is_none() || !line.tombstone, "a tombstone has no payload");
    ensure!(line.key.is_none() || line.key_base64.is_none(), "key and key-base64 are mutually exclusive");
    let expect = line.expect.map(Expected::parse).transpose()?;
    let message = MessageFields {
        payload: payload.unwrap_or_default(),
        properties: line.properties,
        key_is_base64: line.key_is_base64 || line.key_base64.is_some(),
        key: line.key.or(line.key_base64),
        ordering_key: line
            .ordering_key
            .unwrap_or_default()
            .or_base64(line.ordering_key_base64, "ordering-key")?,
        topic: line.topic.as_ref().map_or(DEFAULT_TOPIC, TopicName::as_str).to_owned(),
        producer: line.producer.unwrap_or_else(|| DEFAULT_PRODUCER.to_owned()),
        publish_time: line
            .publish_time
            .unwrap_or_else(|| weir_model::timestamp(SystemTime::now()).cast_signed()),
        event_time: line.event_time,
        replicated_from: line.replicated_from,
        deliver_at_time: line.deliver_at_time,
        sequence_id: line.sequence_id.unwrap_or(index),
        format: Format::cached(spec),
        schema_version: line.schema_version.unwrap_or(0),
        is_null: line.tombstone,
        delivery: Delivery {
            subscription: line.subscription.unwrap_or_else(|| subscription.to_owned()),
            subscription_properties: line.subscription_properties,
            // Properties need a consumer to belong to.
            consumer: line.consumer.or_else(|| (!line.consumer_properties.is_empty()).then(String::new)),
            consumer_properties: line.consumer_properties,
            role: line.role,
            redelivery_count: line.redelivery_count,
        },
        rocketmq: RocketmqFields {
            message_id: line.rocketmq_message_id,
            queue: line.rocketmq_queue,
            offset: line.rocketmq_offset,
        },
    };
    Ok(Sample { origin: Origin::Line(input.number), expect, message })
}

/// Reads the last `count` messages of a topic, oldest first.
pub(super) async fn fetch(
    admin: &Admin,
    topic: &str,
    count: u64,
    subscription: &str,
    settings: Option<Arc<PayloadSettings>>,
) -> anyhow::Result<Vec<Sample>> {
    let page = admin
        .call(SearchMessages { topic: topic.into(), count: count.try_into().ok(), ..Default::default() })
        .await?;
    if page.unreadable > 0 {
        output::note(&format!(
            "skipped {} (encrypted, damaged or incomplete)",
            output::pluralize(page.unreadable, "message", "messages")
        ));
    }
    if let Some(reason) = &page.stopped {
        output::note(&format!("older messages were not read: {reason}"));
    }
    if page.messages.is_empty() {
        bail!(Coded(ErrorCode::MissingMessage, format!("{topic} has no stored messages to evaluate")));
    }
    of_stored(page, subscription, settings)
}

fn of_stored(
    page: StoredMessages,
    subscription: &str,
    settings: Option<Arc<PayloadSettings>>,
) -> anyhow::Result<Vec<Sample>> {
    let schemas = page.schemas.into_iter().map(|schema| Ok((schema.version, schema_of(schema)?)));
    let schemas: BTreeMap<_, _> = schemas.collect::<anyhow::Result<_>>()?;
    let has_moved_fields = page.has_moved_fields;
    let latest = page.latest_schema.map(schema_of).transpose()?;
    let settings = settings.map(Ok).or_else(|| page.payload_settings.map(settings_of)).transpose()?;
    let format = |version: Option<i64>| {
        let writer = version.and_then(|version| schemas.get(&version).cloned());
        // The latest schema cannot stand in for one that has been deleted.
        let latest = latest.clone().filter(|_| version.is_none() || writer.is_some());
        Format::cached(FormatSpec { writer, latest, has_moved_fields, settings: settings.clone() })
    };
    let samples = page.messages.into_iter().map(|message| Sample {
        origin: Origin::Id(message.id),
        expect: None,
        message: MessageFields {
            payload: message.payload.into(),
            properties: in_order(message.properties, &message.property_order),
            key: message.key,
            ordering_key: message.ordering_key.map(Bytes::from),
            topic: message.topic,
            producer: message.producer,
            publish_time: message.publish_time,
            event_time: message.event_time,
            replicated_from: message.replicated_from,
            deliver_at_time: message.deliver_at_time,
            sequence_id: message.sequence_id,
            format: format(message.schema_version),
            schema_version: message.schema_version.unwrap_or(0),
            is_null: message.tombstone,
            key_is_base64: message.key_is_base64,
            delivery: Delivery { subscription: subscription.to_owned(), ..Delivery::default() },
            rocketmq: RocketmqFields::default(),
        },
    });
    Ok(samples.collect())
}

/// Returns properties in the order of `names`.
fn in_order(mut properties: BTreeMap<String, String>, names: &[String]) -> IndexMap<String, String> {
    let named = Vec::from_iter(names.iter().filter_map(|name| properties.remove_entry(name)));
    named.into_iter().chain(properties).collect()
}

impl Sample {
    /// Returns the payload after `rewrite` as JSON, if it is not plain text and can be decoded.
    pub(super) fn decoded_payload(&self, rewrite: &Rewrite) -> Option<String> {
        let FormatSpec { writer, latest, settings, .. } = self.message.format.spec();
        let kind = writer.as_ref().or(latest.as_ref()).map(|schema| schema.kind);
        let is_text =
            matches!(kind, None | Some(SchemaKind::Json | SchemaKind::String)) && settings.is_none();
        let mut messages = Messages::new([Field::Payload, Field::Encoding].into());
        self.message.append_to(&mut messages);
        let messages = messages.rewritten(once((0, rewrite)));
        let decoded =
            (self.message.is_null || !is_text).then(|| messages.decode_to_json(0, [true, false]).ok());
        decoded.flatten().map(|[payload, _]| payload)
    }
}

#[cfg(test)]
mod tests {
    use weir_types::message::Cell;

    use super::*;
    use crate::message_search::sample_line::Line;

    const FULL: &str = r#"{"payload-base64": "/wA=", "properties": {"p": "7", "a": ""}, "key": "k", "ordering-key": "o",
        "topic": "t", "producer": "pr", "publish-time": 1, "event-time": 2, "sequence-id": 3, "subscription": "s",
        "subscription-properties": {"p": "sp"}, "consumer": "c", "consumer-properties": {"p": "cp"}, "role": "r",
        "redelivery-count": 4, "schema-type": "AVRO", "schema-definition": {"type": "int"}, "schema-version": 5,
        "rocketmq-message-id": "AB", "rocketmq-queue": 6, "rocketmq-offset": 7, "replicated-from": "west",
        "deliver-at-time": 8}"#;

    fn sample(text: &str) -> anyhow::Result<Sample> {
        Ok(parse(&[InputLine { number: 9, text: text.to_owned() }], "try", None)?.remove(0))
    }

    #[test]
    fn line_sets_every_readable_field() {
        let expected = [
            (Field::Payload, Cell::Bytes(b"\xff\0")),
            (Field::Property("p".into()), Cell::Text("7")),
            (Field::Number("p".into()), Cell::Number(7)),
            (Field::Key, Cell::Text("k")),
            (Field::OrderingKey, Cell::Bytes(b"o")),
            (Field::Topic, Cell::Text("persistent://public/default/t")),
            (Field::Producer, Cell::Text("pr")),
            (Field::PublishTime, Cell::Number(1)),
            (Field::EventTime, Cell::Number(2)),
            (Field::SequenceId, Cell::Number(3)),
            (Field::Subscription, Cell::Text("s")),
            (Field::SubscriptionProperty("p".into()), Cell::Text("sp")),
            (Field::Consumer, Cell::Text("c")),
            (Field::ConsumerProperty("p".into()), Cell::Text("cp")),
            (Field::Role, Cell::Text("r")),
            (Field::RedeliveryCount, Cell::Number(4)),
            (Field::SchemaType, Cell::Text("AVRO")),
            (Field::SchemaDefinition, Cell::Bytes(br#"{"type":"int"}"#)),
            (Field::SchemaVersion, Cell::Number(5)),
            (Field::Properties, Cell::Text(r#"{"p":"7","a":""}"#)),
            (Field::SubscriptionProperties, Cell::Text(r#"{"p":"sp"}"#)),
            (Field::ConsumerProperties, Cell::Text(r#"{"p":"cp"}"#)),
            (Field::RocketmqMessageId, Cell::Text("AB")),
            (Field::RocketmqQueue, Cell::Number(6)),
            (Field::RocketmqOffset, Cell::Number(7)),
            (Field::ReplicatedFrom, Cell::Text("west")),
            (Field::DeliverAtTime, Cell::Number(8)),
        ];
        let samples = ["{}", FULL].map(|text| sample(text).unwrap());
        let mut messages = Messages::new(expected.iter().map(|(field, _)| field.clone()).collect());
        samples.iter().for_each(|sample| sample.message.append_to(&mut messages));
        for (name, field) in Field::NAMED.into_iter().filter(|(name, _)| !name.starts_with("decoded-")) {
            assert!(messages.fields().contains(&field), "an input line cannot set {name}");
        }
        for (column, (field, cell)) in expected.iter().enumerate() {
            assert_eq!(messages.cell(1, column), *cell, "{field}");
            assert_ne!(messages.cell(0, column), *cell, "{field}");
        }
    }

    #[test]
    fn printed_line_has_exactly_its_stored_message() {
        let record = |name: &str| {
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"{name}","type":"int"}}]}}"#)
        };
        let schema =
            |kind: &str, definition: Value| json!({ "version": 2, "type": kind, "definition": definition });
        let (avro, renamed) =
            (schema("AVRO", json!(record("a"))), schema("AVRO", json!(format!(" {}", record("b")))));
        let mut binary = schema("KEY_VALUE", json!({ "base64": "AP8=" }));
        binary["properties"] = json!({ "kv.encoding.type": "INLINE" });
        let (json_schema, protobuf) =
            (schema("JSON", json!(record("a"))), schema("PROTOBUF", json!(record("a"))));
        let (none, nine) = (Value::Null, json!({ "base64": "Eg==" }));
        for (payload, writer, latest, expected) in [
            (json!(r#"{"a":1.50}"#), &none, &none, r#""payload":{"a":1.50}"#),
            (json!(r#"{"a": 1}"#), &json_schema, &json_schema, r#""payload":"{\"a\": 1}""#),
            (json!("[\"\u{202e}\"]"), &none, &none, r#""payload":"[\"\u202e\"]""#),
            (json!("\"a\""), &none, &none, r#""payload":"\"a\"""#),
            (json!({ "base64": "/w==" }), &none, &none, r#""payload-base64":"/w==""#),
            (nine.clone(), &avro, &avro, r#""payload":{"a":9}"#),
            (nine.clone(), &avro, &renamed, r#""payload":{"a":9}"#),
            // The same number with a needless byte.
            (json!({ "base64": "kgA=" }), &avro, &avro, r#""payload-base64":"kgA=""#),
            (nine.clone(), &none, &avro, r#""has-moved-fields":true"#),
            (nine, &binary, &avro, r#""schema-definition-base64":"AP8=""#),
            (json!("@A"), &protobuf, &binary, r#""payload-base64":"QEE=""#),
            (json!(""), &avro, &avro, r#""tombstone":true"#),
        ] {
            let message = json!({
                "id": "5:3:-1", "topic": "persistent://a/b/c", "payload": payload,
                "tombstone": payload == "", "schema-version": writer["version"], "key": "/w==",
                "key-is-base64": true, "ordering-key": { "base64": "/w==" }, "properties": { "a": "1", "z": "2" },
                "property-order": ["z", "a"], "producer": "p", "publish-time": 1, "event-time": 2, "sequence-id": 3,
                "replicated-from": "west", "deliver-at-time": 4,
            });
            let schemas = Vec::from_iter(Some(writer).filter(|it| !it.is_null()));
            let has_moved_fields = writer.is_null() && !latest.is_null();
            let page = json!({
                "messages": [message], "schemas": schemas, "latest-schema": latest, "has-moved-fields": has_moved_fields,
            });
            let page: StoredMessages = serde_json::from_value(page).unwrap();
            let line = serde_json::to_string(&Line::new(&page, &page.messages[0], Some("s"))).unwrap();
            let line = weir_text::escape_json(&line);
            assert!(line.contains(expected), "{line}");
            assert_eq!(line.contains("latest-schema"), writer != latest, "{line}");
            let (read, stored) =
                (sample(&line).unwrap().message, of_stored(page, "s", None).unwrap().remove(0).message);
            assert_eq!(read.format.spec(), stored.format.spec(), "{line}");
            let format = Format::cached(FormatSpec::default());
            let [read, stored] =
                [read, stored].map(|it| format!("{:?}", MessageFields { format: Arc::clone(&format), ..it }));
            assert_eq!(read, stored, "{line}");
        }
    }

    #[test]
    fn latest_schema_does_not_stand_in_for_a_deleted_one() {
        let message =
            json!({ "id": "5:3:-1", "topic": "persistent://a/b/c", "payload": "a", "schema-version": 0 });
        let latest = json!({ "version": -1, "type": "AVRO", "definition": r#"{"type":"int"}"# });
        let page: StoredMessages =
            serde_json::from_value(json!({ "messages": [message], "latest-schema": latest })).unwrap();
        let line = serde_json::to_string(&Line::new(&page, &page.messages[0], None)).unwrap();
        for read in [sample(&line).unwrap(), of_stored(page, "s", None).unwrap().remove(0)] {
            assert_eq!(read.message.format.spec(), &FormatSpec::default(), "{line}");
        }
    }

    #[test]
    fn avro_payload_is_encoded_from_json() {
        let line = r#"{"payload": 9, "schema-type": "AVRO", "schema-definition": {"type": "int"}}"#;
        assert_eq!(sample(line).unwrap().message.payload, &b"\x12"[..]);
    }

    #[test]
    fn invalid_line_names_its_number_and_cause() {
        for (text, reason) in [
            (r#"{"paylod": 1}"#, "unknown field `paylod`"),
            (r#"{"expect": "yes"}"#, "expected one of `accept`, `reject`, `reschedule`, `fail`"),
            (r#"{"properties": {"p": 7}}"#, "expected a string"),
            (r#"{"payload": 1, "payload-base64": ""}"#, "mutually exclusive"),
            (r#"{"payload-base64": "?"}"#, "payload-base64 is not valid base64"),
            (r#"{"schema-version": 1}"#, "needs a schema-type"),
            (r#"{"schema-type": "avro"}"#, "`AVRO`"),
            (r#"{"schema-type": "PROTOBUF", "payload": {}}"#, "give it as payload-base64"),
            (r#"{"schema-type": "AVRO", "payload": {}}"#, "schema-definition is missing"),
            (
                r#"{"schema-type": "AVRO", "schema-definition": {"type": "int"}, "payload": "9"}"#,
                "must be an integer",
            ),
            (r#"{"tombstone": true, "payload": ""}"#, "has no payload"),
            ("[1]", "found an array"),
        ] {
            let error = format!("{:#}", sample(text).unwrap_err());
            assert!(error.starts_with("line 9: ") && error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn fuzz_message_lines() {
        let seeds = [FULL.into(), br#"{"payload": {"a": [1e9, "\u00e9"]}, "expect": "fail"}"#.into()];
        weir_fuzz::fuzz(&seeds, |bytes, _| match sample(&String::from_utf8_lossy(bytes)) {
            Ok(sample) => {
                sample.message.append_to(&mut Messages::new(Field::NAMED.map(|(_, field)| field).into()));
            }
            Err(error) => assert_eq!(error.to_string(), "line 9"),
        });
    }
}
