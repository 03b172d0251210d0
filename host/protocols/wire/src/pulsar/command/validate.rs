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
    /// The type number, if the message is a command.
    number: Option<i32>,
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
        Self { number: None, name, required, nested: &[], enums: &[] }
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
    match number {
        // The other required fields of these commands are never read.
        50..=61 => Some(&TRANSACTION_COMMAND),
        _ => COMMANDS.iter().find(|rules| rules.number == Some(number)),
    }
}

const fn command(number: i32, name: &'static str, required: &'static [(u32, &'static str)]) -> MessageRules {
    MessageRules { number: Some(number), ..MessageRules::new(name, required) }
}

static COMMANDS: &[MessageRules] = &[
    command(2, "CommandConnect", &[(1, "client_version")]),
    command(3, "CommandConnected", &[(1, "server_version")]),
    command(
        4,
        "CommandSubscribe",
        &[(1, "topic"), (2, "subscription"), (3, "subType"), (4, "consumer_id"), (5, "request_id")],
    )
    .nested(&[
        (9, &MESSAGE_ID_DATA),
        (10, &KEY_VALUE),
        (12, &SCHEMA),
        (17, &KEY_SHARED_META),
        (18, &KEY_VALUE),
    ])
    .enums(&[(3, 3)]),
    command(5, "CommandProducer", &[(1, "topic"), (2, "producer_id"), (3, "request_id")])
        .nested(&[(6, &KEY_VALUE), (7, &SCHEMA)]),
    command(6, "CommandSend", &[(1, "producer_id"), (2, "sequence_id")]).nested(&[(9, &MESSAGE_ID_DATA)]),
    command(7, "CommandSendReceipt", &[(1, "producer_id"), (2, "sequence_id")])
        .nested(&[(3, &MESSAGE_ID_DATA)]),
    command(8, "CommandSendError", &[(1, "producer_id"), (2, "sequence_id"), (3, "error"), (4, "message")]),
    command(9, "CommandMessage", &[(1, "consumer_id"), (2, "message_id")]).nested(&[(2, &MESSAGE_ID_DATA)]),
    command(10, "CommandAck", &[(1, "consumer_id"), (2, "ack_type")])
        .nested(&[(3, &MESSAGE_ID_DATA), (5, &KEY_LONG_VALUE)])
        .enums(&[(2, 1)]),
    command(11, "CommandFlow", &[(1, "consumer_id"), (2, "messagePermits")]),
    command(12, "CommandUnsubscribe", &[(1, "consumer_id"), (2, "request_id")]),
    command(13, "CommandSuccess", &[(1, "request_id")]).nested(&[(2, &SCHEMA)]),
    command(14, "CommandError", &[(1, "request_id"), (2, "error"), (3, "message")]),
    command(15, "CommandCloseProducer", &[(1, "producer_id"), (2, "request_id")]),
    command(16, "CommandCloseConsumer", &[(1, "consumer_id"), (2, "request_id")]),
    command(17, "CommandProducerSuccess", &[(1, "request_id"), (2, "producer_name")]),
    command(20, "CommandRedeliverUnacknowledgedMessages", &[(1, "consumer_id")])
        .nested(&[(2, &MESSAGE_ID_DATA)]),
    command(21, "CommandPartitionedTopicMetadata", &[(1, "topic"), (2, "request_id")]),
    command(22, "CommandPartitionedTopicMetadataResponse", &[(2, "request_id")]),
    command(23, "CommandLookupTopic", &[(1, "topic"), (2, "request_id")]).nested(&[(8, &KEY_VALUE)]),
    command(24, "CommandLookupTopicResponse", &[(4, "request_id")]),
    command(25, "CommandConsumerStats", &[(1, "request_id"), (4, "consumer_id")]),
    command(26, "CommandConsumerStatsResponse", &[(1, "request_id")]),
    command(27, "CommandReachedEndOfTopic", &[(1, "consumer_id")]),
    command(28, "CommandSeek", &[(1, "consumer_id"), (2, "request_id")]).nested(&[(3, &MESSAGE_ID_DATA)]),
    command(29, "CommandGetLastMessageId", &[(1, "consumer_id"), (2, "request_id")]),
    command(30, "CommandGetLastMessageIdResponse", &[(1, "last_message_id"), (2, "request_id")])
        .nested(&[(1, &MESSAGE_ID_DATA), (3, &MESSAGE_ID_DATA)]),
    command(31, "CommandActiveConsumerChange", &[(1, "consumer_id")]),
    command(32, "CommandGetTopicsOfNamespace", &[(1, "request_id"), (2, "namespace")])
        .nested(&[(6, &KEY_VALUE)]),
    command(33, "CommandGetTopicsOfNamespaceResponse", &[(1, "request_id")]),
    command(34, "CommandGetSchema", &[(1, "request_id"), (2, "topic")]),
    command(35, "CommandGetSchemaResponse", &[(1, "request_id")]).nested(&[(4, &SCHEMA)]),
    command(38, "CommandAckResponse", &[(1, "consumer_id")]),
    command(39, "CommandGetOrCreateSchema", &[(1, "request_id"), (2, "topic"), (3, "schema")])
        .nested(&[(3, &SCHEMA)]),
    command(40, "CommandGetOrCreateSchemaResponse", &[(1, "request_id")]),
    command(62, "CommandTcClientConnectRequest", &[(1, "request_id"), (2, "tc_id")]),
    command(63, "CommandTcClientConnectResponse", &[(1, "request_id")]),
    command(
        64,
        "CommandWatchTopicList",
        &[(1, "request_id"), (2, "watcher_id"), (3, "namespace"), (4, "topics_pattern")],
    ),
    command(65, "CommandWatchTopicListSuccess", &[(1, "request_id"), (2, "watcher_id"), (4, "topics_hash")]),
    command(66, "CommandWatchTopicUpdate", &[(1, "watcher_id"), (4, "topics_hash")]),
    command(67, "CommandWatchTopicListClose", &[(1, "request_id"), (2, "watcher_id")]),
    command(68, "CommandTopicMigrated", &[(1, "resource_id"), (2, "resource_type")]).enums(&[(2, 1)]),
];

static TRANSACTION_COMMAND: MessageRules = MessageRules::new("a transaction command", &[(1, "request_id")]);
static KEY_SHARED_META: MessageRules =
    MessageRules::new("KeySharedMeta", &[(1, "keySharedMode")]).nested(&[(3, &INT_RANGE)]).enums(&[(1, 1)]);
static INT_RANGE: MessageRules = MessageRules::new("IntRange", &[(1, "start"), (2, "end")]);
static SCHEMA: MessageRules =
    MessageRules::new("Schema", &[(1, "name"), (3, "schema_data"), (4, "type")]).nested(&[(5, &KEY_VALUE)]);
static MESSAGE_ID_DATA: MessageRules =
    MessageRules::new("MessageIdData", &[(1, "ledgerId"), (2, "entryId")]).nested(&[(7, &MESSAGE_ID_DATA)]);
pub(crate) static MESSAGE_METADATA: MessageRules =
    MessageRules::new("MessageMetadata", &[(1, "producer_name"), (2, "sequence_id"), (3, "publish_time")])
        .nested(&[(4, &KEY_VALUE), (13, &ENCRYPTION_KEYS)]);
pub(crate) static ENCRYPTION_KEYS: MessageRules =
    MessageRules::new("EncryptionKeys", &[(1, "key"), (2, "value")]).nested(&[(3, &KEY_VALUE)]);
static KEY_VALUE: MessageRules = MessageRules::new("KeyValue", &[(1, "key"), (2, "value")]);
static KEY_LONG_VALUE: MessageRules = MessageRules::new("KeyLongValue", &[(1, "key"), (2, "value")]);
