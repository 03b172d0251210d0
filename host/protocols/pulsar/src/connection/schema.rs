//! Handlers for GET_SCHEMA and GET_OR_CREATE_SCHEMA, and conversion of the schemas that producers and
//! consumers declare.
//!
//! A schema version is eight bytes, big-endian. A producer without a schema gets an empty version, so that
//! consumers use their own schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use weir_broker::Topic;
use weir_pulsar_common::{ConnectionError, RequestError, frames};
use weir_schema::{Schema, SchemaKind};
use weir_types::TopicName;
use weir_wire::pulsar::command::{
    CommandGetOrCreateSchema, CommandGetOrCreateSchemaResponse, CommandGetSchema, CommandGetSchemaResponse,
    KeyValue,
};
use weir_wire::pulsar::{ServerError, command};

use super::Connection;
use crate::Service;
use crate::errors::refusal;
use crate::outbox::OutboundFrame;

/// Memory reserved for one GET_SCHEMA: the largest definition and its frame.
const RESPONSE_BYTES: usize = 2 * weir_broker::MAX_DEFINITION_BYTES;

/// The version that a GET_SCHEMA requests.
#[derive(Clone, Copy)]
enum RequestedVersion {
    Latest,
    Number(u64),
    /// The empty version that producers of plain bytes get. Go before 0.22 writes it into messages and looks it up.
    PlainBytes,
}

impl RequestedVersion {
    fn read(bytes: Option<&[u8]>) -> Result<Self, RequestError> {
        match bytes {
            None => Ok(Self::Latest),
            Some([]) => Ok(Self::PlainBytes),
            Some(bytes) => {
                bytes.try_into().map(u64::from_be_bytes).map(Self::Number).map_err(|_wrong_length| {
                    let text =
                        format!("a schema version must have 8 bytes, but this one has {}", bytes.len());
                    RequestError::new(ServerError::IncompatibleSchema, text)
                })
            }
        }
    }
}

/// Converts the schema that a client declares. Returns `None` for the schema type `None`.
pub(super) fn read(declared: &command::Schema) -> Result<Option<Schema>, RequestError> {
    let kind = SchemaKind::from_number(declared.schema_type).ok_or_else(|| {
        let text = format!("unknown schema type {}", declared.schema_type);
        RequestError::new(ServerError::IncompatibleSchema, text)
    })?;
    let properties = frames::properties(declared.properties.clone());
    let schema = Schema { kind, data: declared.schema_data.to_vec(), properties };
    Ok(Some(schema).filter(|schema| schema.kind != SchemaKind::None))
}

fn to_wire(topic: &TopicName, schema: Schema) -> command::Schema {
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
    requested: RequestedVersion,
) -> Result<OutboundFrame, RequestError> {
    let stored = async |number| {
        let found = service.broker.schema(topic, number).await.map_err(refusal)?.ok_or_else(|| {
            RequestError::new(ServerError::TopicNotFound, format!("Topic not found or no-schema {topic}"))
        })?;
        Ok::<_, RequestError>((version(found.version), found.schema))
    };
    let (schema_version, schema) = match requested {
        RequestedVersion::Latest => stored(None).await?,
        RequestedVersion::Number(number) => stored(Some(number)).await?,
        RequestedVersion::PlainBytes => {
            (Bytes::new(), Schema { kind: SchemaKind::None, data: Vec::new(), properties: BTreeMap::new() })
        }
    };
    let frame = frames::simple(CommandGetSchemaResponse {
        request_id,
        schema_version: Some(schema_version),
        schema: Some(to_wire(topic, schema)),
        ..CommandGetSchemaResponse::default()
    });
    let (size, max) = (frame.head.len(), frames::max_frame_bytes(&service.limits));
    if size > max {
        return Err(RequestError::not_allowed(format!(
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
        declared: Option<command::Schema>,
    ) -> Result<Bytes, RequestError> {
        match declared.as_ref().map(read).transpose()?.flatten() {
            None => Ok(Bytes::new()),
            Some(schema) => Ok(version(topic.add_schema(schema).await.map_err(refusal)?)),
        }
    }

    pub(super) async fn schema(&self, request: CommandGetSchema) -> Result<(), ConnectionError> {
        let request_id = request.request_id;
        let topic = TopicName::new(&request.topic);
        let requested = RequestedVersion::read(request.schema_version.as_deref());
        let permit = self.admit_large_request().await;
        let (service, memory) = (Arc::clone(self.service), Arc::clone(&self.memory));
        let find = async move {
            let (_permit, topic, requested) = (permit, topic?, requested?);
            let reservation = memory.reserve(RESPONSE_BYTES).await;
            let frame = find_schema(&service, request_id, &topic, requested).await?;
            Ok(frames::attach_guard(frame, reservation))
        };
        let failed = move |error: RequestError| {
            frames::simple(CommandGetSchemaResponse {
                request_id,
                error_code: Some(error.code as i32),
                error_message: Some(error.text),
                ..CommandGetSchemaResponse::default()
            })
        };
        Ok(self.responses.push_large(async move { Some(find.await.unwrap_or_else(failed)) }).await?)
    }

    pub(super) async fn register_schema(
        &self,
        request: CommandGetOrCreateSchema,
    ) -> Result<(), ConnectionError> {
        let mut response =
            CommandGetOrCreateSchemaResponse { request_id: request.request_id, ..Default::default() };
        let added = async {
            let topic =
                self.service.broker.topic(&TopicName::new(&request.topic)?, false).await.map_err(refusal)?;
            self.add_schema(&topic, Some(request.schema)).await
        };
        match added.await {
            Ok(version) => response.schema_version = Some(version),
            Err(error) => {
                response.error_code = Some(error.code as i32);
                response.error_message = Some(error.text);
            }
        }
        Ok(self.responses.push_ready(frames::simple(response)).await?)
    }
}
