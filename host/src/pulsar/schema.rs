//! Handlers for GET_SCHEMA and GET_OR_CREATE_SCHEMA, and conversion of the schemas that producers and
//! consumers declare.
//!
//! A schema version is eight bytes, big-endian. A producer without a schema gets an empty version, so that
//! consumers use their own schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use weir_broker::{Schema, SchemaKind, Topic, TopicName};
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::{
    self, CommandGetOrCreateSchema, CommandGetOrCreateSchemaResponse, CommandGetSchema,
    CommandGetSchemaResponse, KeyValue,
};

use super::Service;
use super::connection::{Connection, Ended};
use super::errors::Refused;
use super::frames;
use super::outbox::Outgoing;

/// Memory reserved for one GET_SCHEMA: the largest definition and its frame.
const RESPONSE_BYTES: usize = 2 * weir_broker::MAX_DEFINITION;

/// The version that a GET_SCHEMA requests.
#[derive(Clone, Copy)]
enum WantedVersion {
    Latest,
    Number(u64),
    /// The empty version that producers of plain bytes get. The Go client writes it into messages and looks it up.
    PlainBytes,
}

impl WantedVersion {
    fn read(bytes: Option<&[u8]>) -> Result<Self, Refused> {
        match bytes {
            None => Ok(Self::Latest),
            Some([]) => Ok(Self::PlainBytes),
            Some(bytes) => {
                bytes.try_into().map(u64::from_be_bytes).map(Self::Number).map_err(|_its_length_is_told| {
                    let text =
                        format!("a schema version must have 8 bytes, but this one has {}", bytes.len());
                    Refused::new(ServerError::IncompatibleSchema, text)
                })
            }
        }
    }
}

/// Converts the schema that a client declares. Returns `None` for the schema type `None`.
pub(super) fn read(said: &command::Schema) -> Result<Option<Schema>, Refused> {
    let kind = SchemaKind::from_number(said.schema_type).ok_or_else(|| {
        let text = format!("unknown schema type {}", said.schema_type);
        Refused::new(ServerError::IncompatibleSchema, text)
    })?;
    let properties = frames::properties(said.properties.clone());
    let schema = Schema { kind, data: said.schema_data.to_vec(), properties };
    Ok(Some(schema).filter(|schema| schema.kind != SchemaKind::None))
}

fn show(topic: &TopicName, schema: Schema) -> command::Schema {
    command::Schema {
        name: topic.base().without_domain().to_owned(),
        schema_data: schema.data.into(),
        schema_type: schema.kind.number(),
        properties: schema.properties.into_iter().map(|(name, value)| KeyValue::new(name, value)).collect(),
    }
}

fn version(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Encodes the response to a GET_SCHEMA. A topic without a schema is reported as missing, which clients expect.
async fn find_schema(
    service: &Service,
    request_id: u64,
    topic: &TopicName,
    wanted: WantedVersion,
) -> Result<Outgoing, Refused> {
    let stored = async |number| {
        let found = service.broker.schema(topic, number).await?.ok_or_else(|| {
            Refused::new(ServerError::TopicNotFound, format!("Topic not found or no-schema {topic}"))
        })?;
        Ok::<_, Refused>((version(found.version), found.schema))
    };
    let (schema_version, schema) = match wanted {
        WantedVersion::Latest => stored(None).await?,
        WantedVersion::Number(number) => stored(Some(number)).await?,
        WantedVersion::PlainBytes => {
            (Bytes::new(), Schema { kind: SchemaKind::None, data: Vec::new(), properties: BTreeMap::new() })
        }
    };
    let frame = frames::simple(CommandGetSchemaResponse {
        request_id,
        schema_version: Some(schema_version),
        schema: Some(show(topic, schema)),
        ..CommandGetSchemaResponse::default()
    });
    let (size, max) = (frame.head.len(), frames::max_frame_bytes(service));
    if size > max {
        return Err(Refused::not_allowed(format!(
            "the schema needs {size} bytes, but clients accept at most {max} \
                 (limits.max-message-size)"
        )));
    }
    Ok(frame)
}

impl Connection<'_> {
    /// Adds a client's schema to the topic and returns its version.
    pub(super) async fn add_schema(
        &self,
        topic: &Arc<Topic>,
        said: Option<command::Schema>,
    ) -> Result<Bytes, Refused> {
        match said.as_ref().map(read).transpose()?.flatten() {
            None => Ok(Bytes::new()),
            Some(schema) => Ok(version(topic.add_schema(schema).await?)),
        }
    }

    pub(super) async fn schema(&self, request: CommandGetSchema) -> Result<(), Ended> {
        let request_id = request.request_id;
        let topic = TopicName::new(&request.topic);
        let wanted = WantedVersion::read(request.schema_version.as_deref());
        let admitted = self.admit_large_request().await;
        let (service, memory) = (Arc::clone(self.service), Arc::clone(&self.memory));
        let find = async move {
            let (_admitted, topic, wanted) = (admitted, topic?, wanted?);
            let reservation = memory.reserve(RESPONSE_BYTES).await;
            let frame = find_schema(&service, request_id, &topic, wanted).await?;
            Ok(frames::holding(frame, reservation))
        };
        let failed = move |refused: Refused| {
            frames::simple(CommandGetSchemaResponse {
                request_id,
                error_code: Some(refused.code as i32),
                error_message: Some(refused.text),
                ..CommandGetSchemaResponse::default()
            })
        };
        Ok(self.answers.push_large(async move { Some(find.await.unwrap_or_else(failed)) }).await?)
    }

    pub(super) async fn register_schema(&self, request: CommandGetOrCreateSchema) -> Result<(), Ended> {
        let mut answer = CommandGetOrCreateSchemaResponse {
            request_id: request.request_id,
            ..CommandGetOrCreateSchemaResponse::default()
        };
        let added = async {
            let topic = self.service.broker.topic(&TopicName::new(&request.topic)?, false).await?;
            self.add_schema(&topic, Some(request.schema)).await
        };
        match added.await {
            Ok(version) => answer.schema_version = Some(version),
            Err(refused) => {
                answer.error_code = Some(refused.code as i32);
                answer.error_message = Some(refused.text);
            }
        }
        Ok(self.answers.answer(frames::simple(answer)).await?)
    }
}
