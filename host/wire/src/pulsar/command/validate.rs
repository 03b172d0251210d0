//! Validation of required fields and enum values in protobuf messages.
//!
//! prost decodes a missing required field as zero and an unknown enum value as the first variant. In a peer's
//! command both are errors: a subscription of an unknown type must not become an Exclusive one. Each command
//! is therefore validated before it is decoded. Validation allocates nothing, and counts the fields that
//! decoding would allocate.

use crate::pulsar::frame::DecodeError;
use crate::pulsar::protobuf_reader::{Value, fields};

/// The validation rules for a message type.
pub(crate) struct MessageRules {
    name: &'static str,
    /// The number and name of each required field.
    required: &'static [(u32, &'static str)],
    /// The nested messages that have rules of their own.
    nested: &'static [(u32, &'static MessageRules)],
    /// The enum fields that affect the command's behaviour, with their maximum value.
    enums: &'static [(u32, u64)],
}

/// Maximum nesting depth of messages. An example of nesting is a first-chunk ID within a message ID within a
/// command.
const MAX_DEPTH: usize = 8;

impl MessageRules {
    const fn new(name: &'static str, required: &'static [(u32, &'static str)]) -> Self {
        Self { name, required, nested: &[], enums: &[] }
    }

    const fn nested(mut self, nested: &'static [(u32, &'static MessageRules)]) -> Self {
        self.nested = nested;
        self
    }

    const fn enums(mut self, enums: &'static [(u32, u64)]) -> Self {
        self.enums = enums;
        self
    }

    /// Validates a message and subtracts its number of fields from `budget`.
    ///
    /// # Errors
    /// When a required field is missing, an enum value is unknown, the bytes are not a valid message, or the
    /// budget is exceeded.
    pub(crate) fn check(&self, message: &[u8], budget: &mut usize) -> Result<(), DecodeError> {
        self.check_at(message, budget, 0)
    }

    fn check_at(&self, message: &[u8], budget: &mut usize, depth: usize) -> Result<(), DecodeError> {
        if depth > MAX_DEPTH {
            return Err(DecodeError::TooDeep { message: self.name });
        }
        let mut seen = 0_u64;
        for field in fields(message) {
            let field = field.map_err(|source| DecodeError::Fields { message: self.name, source })?;
            *budget = budget.checked_sub(1).ok_or(DecodeError::TooManyFields { message: self.name })?;
            if field.tag < 64 {
                seen |= 1 << field.tag;
            }
            match field.value {
                Value::Varint(value) => self.check_enum(field.tag, value)?,
                Value::Bytes(bytes, _) => {
                    if let Some((_, rules)) = self.nested.iter().find(|(tag, _)| *tag == field.tag) {
                        rules.check_at(bytes, budget, depth + 1)?;
                    }
                }
                Value::Fixed => {}
            }
        }
        match self.required.iter().find(|(tag, _)| seen & (1 << tag) == 0) {
            Some((_, field)) => Err(DecodeError::MissingField { message: self.name, field }),
            None => Ok(()),
        }
    }

    fn check_enum(&self, tag: u32, value: u64) -> Result<(), DecodeError> {
        match self.enums.iter().find(|(number, _)| *number == tag) {
            Some((_, highest)) if value > *highest => {
                let named = self.required.iter().find(|(number, _)| *number == tag);
                let field = named.map_or("enumeration", |(_, name)| *name);
                Err(DecodeError::UnknownValue { message: self.name, field, value })
            }
            _ => Ok(()),
        }
    }
}

/// Returns the rules for a command type number, or `None` if it has no required fields, like PING.
pub(super) fn rules_for_command(number: i32) -> Option<&'static MessageRules> {
    Some(match number {
        2 => &COMMAND_CONNECT,
        3 => &COMMAND_CONNECTED,
        4 => &COMMAND_SUBSCRIBE,
        5 => &COMMAND_PRODUCER,
        6 => &COMMAND_SEND,
        7 => &COMMAND_SEND_RECEIPT,
        8 => &COMMAND_SEND_ERROR,
        9 => &COMMAND_MESSAGE,
        10 => &COMMAND_ACK,
        11 => &COMMAND_FLOW,
        12 => &COMMAND_UNSUBSCRIBE,
        13 => &COMMAND_SUCCESS,
        14 => &COMMAND_ERROR,
        15 => &COMMAND_CLOSE_PRODUCER,
        16 => &COMMAND_CLOSE_CONSUMER,
        17 => &COMMAND_PRODUCER_SUCCESS,
        20 => &COMMAND_REDELIVER_UNACKNOWLEDGED_MESSAGES,
        21 => &COMMAND_PARTITIONED_TOPIC_METADATA,
        22 => &COMMAND_PARTITIONED_TOPIC_METADATA_RESPONSE,
        23 => &COMMAND_LOOKUP_TOPIC,
        24 => &COMMAND_LOOKUP_TOPIC_RESPONSE,
        25 => &COMMAND_CONSUMER_STATS,
        26 => &COMMAND_CONSUMER_STATS_RESPONSE,
        27 => &COMMAND_REACHED_END_OF_TOPIC,
        28 => &COMMAND_SEEK,
        29 => &COMMAND_GET_LAST_MESSAGE_ID,
        30 => &COMMAND_GET_LAST_MESSAGE_ID_RESPONSE,
        31 => &COMMAND_ACTIVE_CONSUMER_CHANGE,
        32 => &COMMAND_GET_TOPICS_OF_NAMESPACE,
        33 => &COMMAND_GET_TOPICS_OF_NAMESPACE_RESPONSE,
        34 => &COMMAND_GET_SCHEMA,
        35 => &COMMAND_GET_SCHEMA_RESPONSE,
        38 => &COMMAND_ACK_RESPONSE,
        39 => &COMMAND_GET_OR_CREATE_SCHEMA,
        40 => &COMMAND_GET_OR_CREATE_SCHEMA_RESPONSE,
        // The other required fields of these commands are never read.
        50..=61 => &TRANSACTION_COMMAND,
        62 => &COMMAND_TC_CLIENT_CONNECT_REQUEST,
        63 => &COMMAND_TC_CLIENT_CONNECT_RESPONSE,
        64 => &COMMAND_WATCH_TOPIC_LIST,
        65 => &COMMAND_WATCH_TOPIC_LIST_SUCCESS,
        66 => &COMMAND_WATCH_TOPIC_UPDATE,
        67 => &COMMAND_WATCH_TOPIC_LIST_CLOSE,
        68 => &COMMAND_TOPIC_MIGRATED,
        _ => return None,
    })
}

static COMMAND_CONNECT: MessageRules = MessageRules::new("CommandConnect", &[(1, "client_version")]);
static COMMAND_CONNECTED: MessageRules = MessageRules::new("CommandConnected", &[(1, "server_version")]);
static COMMAND_ERROR: MessageRules =
    MessageRules::new("CommandError", &[(1, "request_id"), (2, "error"), (3, "message")]);
static COMMAND_SUCCESS: MessageRules =
    MessageRules::new("CommandSuccess", &[(1, "request_id")]).nested(&[(2, &SCHEMA)]);
static COMMAND_PARTITIONED_TOPIC_METADATA: MessageRules =
    MessageRules::new("CommandPartitionedTopicMetadata", &[(1, "topic"), (2, "request_id")]);
static COMMAND_PARTITIONED_TOPIC_METADATA_RESPONSE: MessageRules =
    MessageRules::new("CommandPartitionedTopicMetadataResponse", &[(2, "request_id")]);
static COMMAND_LOOKUP_TOPIC: MessageRules =
    MessageRules::new("CommandLookupTopic", &[(1, "topic"), (2, "request_id")]).nested(&[(8, &KEY_VALUE)]);
static COMMAND_LOOKUP_TOPIC_RESPONSE: MessageRules =
    MessageRules::new("CommandLookupTopicResponse", &[(4, "request_id")]);
static COMMAND_GET_TOPICS_OF_NAMESPACE: MessageRules =
    MessageRules::new("CommandGetTopicsOfNamespace", &[(1, "request_id"), (2, "namespace")])
        .nested(&[(6, &KEY_VALUE)]);
static COMMAND_GET_TOPICS_OF_NAMESPACE_RESPONSE: MessageRules =
    MessageRules::new("CommandGetTopicsOfNamespaceResponse", &[(1, "request_id")]);
static COMMAND_WATCH_TOPIC_LIST: MessageRules = MessageRules::new(
    "CommandWatchTopicList",
    &[(1, "request_id"), (2, "watcher_id"), (3, "namespace"), (4, "topics_pattern")],
);
static COMMAND_WATCH_TOPIC_LIST_SUCCESS: MessageRules = MessageRules::new(
    "CommandWatchTopicListSuccess",
    &[(1, "request_id"), (2, "watcher_id"), (4, "topics_hash")],
);
static COMMAND_WATCH_TOPIC_UPDATE: MessageRules =
    MessageRules::new("CommandWatchTopicUpdate", &[(1, "watcher_id"), (4, "topics_hash")]);
static COMMAND_WATCH_TOPIC_LIST_CLOSE: MessageRules =
    MessageRules::new("CommandWatchTopicListClose", &[(1, "request_id"), (2, "watcher_id")]);
static COMMAND_TOPIC_MIGRATED: MessageRules =
    MessageRules::new("CommandTopicMigrated", &[(1, "resource_id"), (2, "resource_type")]).enums(&[(2, 1)]);
static TRANSACTION_COMMAND: MessageRules = MessageRules::new("a transaction command", &[(1, "request_id")]);
static COMMAND_TC_CLIENT_CONNECT_REQUEST: MessageRules =
    MessageRules::new("CommandTcClientConnectRequest", &[(1, "request_id"), (2, "tc_id")]);
static COMMAND_TC_CLIENT_CONNECT_RESPONSE: MessageRules =
    MessageRules::new("CommandTcClientConnectResponse", &[(1, "request_id")]);
static COMMAND_PRODUCER: MessageRules =
    MessageRules::new("CommandProducer", &[(1, "topic"), (2, "producer_id"), (3, "request_id")])
        .nested(&[(6, &KEY_VALUE), (7, &SCHEMA)]);
static COMMAND_PRODUCER_SUCCESS: MessageRules =
    MessageRules::new("CommandProducerSuccess", &[(1, "request_id"), (2, "producer_name")]);
static COMMAND_SEND: MessageRules =
    MessageRules::new("CommandSend", &[(1, "producer_id"), (2, "sequence_id")])
        .nested(&[(9, &MESSAGE_ID_DATA)]);
static COMMAND_SEND_RECEIPT: MessageRules =
    MessageRules::new("CommandSendReceipt", &[(1, "producer_id"), (2, "sequence_id")])
        .nested(&[(3, &MESSAGE_ID_DATA)]);
static COMMAND_SEND_ERROR: MessageRules = MessageRules::new(
    "CommandSendError",
    &[(1, "producer_id"), (2, "sequence_id"), (3, "error"), (4, "message")],
);
static COMMAND_CLOSE_PRODUCER: MessageRules =
    MessageRules::new("CommandCloseProducer", &[(1, "producer_id"), (2, "request_id")]);
static COMMAND_SUBSCRIBE: MessageRules = MessageRules::new(
    "CommandSubscribe",
    &[(1, "topic"), (2, "subscription"), (3, "subType"), (4, "consumer_id"), (5, "request_id")],
)
.nested(&[(9, &MESSAGE_ID_DATA), (10, &KEY_VALUE), (12, &SCHEMA), (17, &KEY_SHARED_META), (18, &KEY_VALUE)])
.enums(&[(3, 3)]);
static KEY_SHARED_META: MessageRules =
    MessageRules::new("KeySharedMeta", &[(1, "keySharedMode")]).nested(&[(3, &INT_RANGE)]).enums(&[(1, 1)]);
static INT_RANGE: MessageRules = MessageRules::new("IntRange", &[(1, "start"), (2, "end")]);
static COMMAND_FLOW: MessageRules =
    MessageRules::new("CommandFlow", &[(1, "consumer_id"), (2, "messagePermits")]);
static COMMAND_MESSAGE: MessageRules =
    MessageRules::new("CommandMessage", &[(1, "consumer_id"), (2, "message_id")])
        .nested(&[(2, &MESSAGE_ID_DATA)]);
static COMMAND_ACK: MessageRules = MessageRules::new("CommandAck", &[(1, "consumer_id"), (2, "ack_type")])
    .nested(&[(3, &MESSAGE_ID_DATA), (5, &KEY_LONG_VALUE)])
    .enums(&[(2, 1)]);
static COMMAND_ACK_RESPONSE: MessageRules = MessageRules::new("CommandAckResponse", &[(1, "consumer_id")]);
static COMMAND_REDELIVER_UNACKNOWLEDGED_MESSAGES: MessageRules =
    MessageRules::new("CommandRedeliverUnacknowledgedMessages", &[(1, "consumer_id")])
        .nested(&[(2, &MESSAGE_ID_DATA)]);
static COMMAND_UNSUBSCRIBE: MessageRules =
    MessageRules::new("CommandUnsubscribe", &[(1, "consumer_id"), (2, "request_id")]);
static COMMAND_SEEK: MessageRules =
    MessageRules::new("CommandSeek", &[(1, "consumer_id"), (2, "request_id")])
        .nested(&[(3, &MESSAGE_ID_DATA)]);
static COMMAND_CLOSE_CONSUMER: MessageRules =
    MessageRules::new("CommandCloseConsumer", &[(1, "consumer_id"), (2, "request_id")]);
static COMMAND_GET_LAST_MESSAGE_ID: MessageRules =
    MessageRules::new("CommandGetLastMessageId", &[(1, "consumer_id"), (2, "request_id")]);
static COMMAND_GET_LAST_MESSAGE_ID_RESPONSE: MessageRules =
    MessageRules::new("CommandGetLastMessageIdResponse", &[(1, "last_message_id"), (2, "request_id")])
        .nested(&[(1, &MESSAGE_ID_DATA), (3, &MESSAGE_ID_DATA)]);
static COMMAND_ACTIVE_CONSUMER_CHANGE: MessageRules =
    MessageRules::new("CommandActiveConsumerChange", &[(1, "consumer_id")]);
static COMMAND_REACHED_END_OF_TOPIC: MessageRules =
    MessageRules::new("CommandReachedEndOfTopic", &[(1, "consumer_id")]);
static COMMAND_CONSUMER_STATS: MessageRules =
    MessageRules::new("CommandConsumerStats", &[(1, "request_id"), (4, "consumer_id")]);
static COMMAND_CONSUMER_STATS_RESPONSE: MessageRules =
    MessageRules::new("CommandConsumerStatsResponse", &[(1, "request_id")]);
static SCHEMA: MessageRules =
    MessageRules::new("Schema", &[(1, "name"), (3, "schema_data"), (4, "type")]).nested(&[(5, &KEY_VALUE)]);
static COMMAND_GET_SCHEMA: MessageRules =
    MessageRules::new("CommandGetSchema", &[(1, "request_id"), (2, "topic")]);
static COMMAND_GET_SCHEMA_RESPONSE: MessageRules =
    MessageRules::new("CommandGetSchemaResponse", &[(1, "request_id")]).nested(&[(4, &SCHEMA)]);
static COMMAND_GET_OR_CREATE_SCHEMA: MessageRules =
    MessageRules::new("CommandGetOrCreateSchema", &[(1, "request_id"), (2, "topic"), (3, "schema")])
        .nested(&[(3, &SCHEMA)]);
static COMMAND_GET_OR_CREATE_SCHEMA_RESPONSE: MessageRules =
    MessageRules::new("CommandGetOrCreateSchemaResponse", &[(1, "request_id")]);
static MESSAGE_ID_DATA: MessageRules =
    MessageRules::new("MessageIdData", &[(1, "ledgerId"), (2, "entryId")]).nested(&[(7, &MESSAGE_ID_DATA)]);
pub(crate) static MESSAGE_METADATA: MessageRules =
    MessageRules::new("MessageMetadata", &[(1, "producer_name"), (2, "sequence_id"), (3, "publish_time")])
        .nested(&[(4, &KEY_VALUE), (13, &ENCRYPTION_KEYS)]);
pub(crate) static ENCRYPTION_KEYS: MessageRules =
    MessageRules::new("EncryptionKeys", &[(1, "key"), (2, "value")]).nested(&[(3, &KEY_VALUE)]);
static KEY_VALUE: MessageRules = MessageRules::new("KeyValue", &[(1, "key"), (2, "value")]);
static KEY_LONG_VALUE: MessageRules = MessageRules::new("KeyLongValue", &[(1, "key"), (2, "value")]);
