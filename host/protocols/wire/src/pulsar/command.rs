//! Pulsar protocol commands.
//!
//! The prost messages are written by hand from `PulsarApi.proto`, so the build needs no protobuf compiler.
//! Optional fields are `Option`s, so that an explicit zero can be sent where clients require one, and each
//! has a getter that applies the default. A command's type number is also its field number in `BaseCommand`,
//! so that message needs no struct.
//!
//! The commands added in Pulsar 5.0 (70 to 82) are omitted: no server sends them unsolicited, and a frame
//! with one decodes as [`Frame::Unknown`](super::Frame::Unknown).

#![expect(
    missing_docs,
    reason = "fields and variants follow PulsarApi.proto; only those that need more explanation are documented"
)]

mod connection;
mod consuming;
mod data;
mod enums;
mod lookup;
mod producing;
mod schema;
mod transactions;
pub(super) mod validate;

use bytes::{BufMut, Bytes};
use prost::Message;

pub use connection::*;
pub use consuming::*;
pub use data::*;
pub use enums::*;
pub use lookup::*;
pub use producing::*;
pub use schema::*;
pub use transactions::*;

use super::frame::DecodeError;
use super::protobuf_reader::{put_bytes_key, put_varint_field, varint_len};

/// Defines [`Command`] from a table of type number, Pulsar name, variant and message.
macro_rules! commands {
    ($($number:literal $name:literal $variant:ident($message:ident),)*) => {
        /// A Pulsar protocol command.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Command {
            $($variant($message),)*
        }

        impl Command {
            /// Returns the command's type number on the wire.
            pub fn number(&self) -> i32 {
                match self { $(Self::$variant(_) => $number,)* }
            }

            /// Returns the command's name in `PulsarApi.proto`, such as `GET_TOPICS_OF_NAMESPACE`.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$variant(_) => $name,)* }
            }

            fn body_len(&self) -> usize {
                match self { $(Self::$variant(body) => body.encoded_len(),)* }
            }

            fn encode_body(&self, out: &mut impl BufMut) {
                match self { $(Self::$variant(body) => body.encode_raw(out),)* }
            }

            fn decode_body(number: i32, body: Bytes) -> Result<Option<Self>, prost::DecodeError> {
                match number {
                    $($number => $message::decode(body).map(|body| Some(Self::$variant(body))),)*
                    _ => Ok(None),
                }
            }
        }

        /// Returns the name for a command type number, or `None` if the command is not supported.
        pub(super) fn name_of(number: i32) -> Option<&'static str> {
            match number { $($number => Some($name),)* _ => None }
        }

        $(impl $message {
            /// The command's type number on the wire.
            pub const TYPE: i32 = $number;
        })*

        $(impl From<$message> for Command {
            fn from(body: $message) -> Self {
                Self::$variant(body)
            }
        })*

        /// Returns one instance of each command, with only its required fields.
        #[cfg(test)]
        pub(super) fn one_of_each() -> Vec<Command> {
            vec![$(Command::$variant($message::default()),)*]
        }
    };
}

commands! {
    2 "CONNECT" Connect(CommandConnect),
    3 "CONNECTED" Connected(CommandConnected),
    4 "SUBSCRIBE" Subscribe(CommandSubscribe),
    5 "PRODUCER" Producer(CommandProducer),
    6 "SEND" Send(CommandSend),
    7 "SEND_RECEIPT" SendReceipt(CommandSendReceipt),
    8 "SEND_ERROR" SendError(CommandSendError),
    9 "MESSAGE" Message(CommandMessage),
    10 "ACK" Ack(CommandAck),
    11 "FLOW" Flow(CommandFlow),
    12 "UNSUBSCRIBE" Unsubscribe(CommandUnsubscribe),
    13 "SUCCESS" Success(CommandSuccess),
    14 "ERROR" Error(CommandError),
    15 "CLOSE_PRODUCER" CloseProducer(CommandCloseProducer),
    16 "CLOSE_CONSUMER" CloseConsumer(CommandCloseConsumer),
    17 "PRODUCER_SUCCESS" ProducerSuccess(CommandProducerSuccess),
    18 "PING" Ping(CommandPing),
    19 "PONG" Pong(CommandPong),
    20 "REDELIVER_UNACKNOWLEDGED_MESSAGES" RedeliverUnacknowledgedMessages(CommandRedeliverUnacknowledgedMessages),
    21 "PARTITIONED_METADATA" PartitionedTopicMetadata(CommandPartitionedTopicMetadata),
    22 "PARTITIONED_METADATA_RESPONSE" PartitionedTopicMetadataResponse(CommandPartitionedTopicMetadataResponse),
    23 "LOOKUP" LookupTopic(CommandLookupTopic),
    24 "LOOKUP_RESPONSE" LookupTopicResponse(CommandLookupTopicResponse),
    25 "CONSUMER_STATS" ConsumerStats(CommandConsumerStats),
    26 "CONSUMER_STATS_RESPONSE" ConsumerStatsResponse(CommandConsumerStatsResponse),
    27 "REACHED_END_OF_TOPIC" ReachedEndOfTopic(CommandReachedEndOfTopic),
    28 "SEEK" Seek(CommandSeek),
    29 "GET_LAST_MESSAGE_ID" GetLastMessageId(CommandGetLastMessageId),
    30 "GET_LAST_MESSAGE_ID_RESPONSE" GetLastMessageIdResponse(CommandGetLastMessageIdResponse),
    31 "ACTIVE_CONSUMER_CHANGE" ActiveConsumerChange(CommandActiveConsumerChange),
    32 "GET_TOPICS_OF_NAMESPACE" GetTopicsOfNamespace(CommandGetTopicsOfNamespace),
    33 "GET_TOPICS_OF_NAMESPACE_RESPONSE" GetTopicsOfNamespaceResponse(CommandGetTopicsOfNamespaceResponse),
    34 "GET_SCHEMA" GetSchema(CommandGetSchema),
    35 "GET_SCHEMA_RESPONSE" GetSchemaResponse(CommandGetSchemaResponse),
    36 "AUTH_CHALLENGE" AuthChallenge(CommandAuthChallenge),
    37 "AUTH_RESPONSE" AuthResponse(CommandAuthResponse),
    38 "ACK_RESPONSE" AckResponse(CommandAckResponse),
    39 "GET_OR_CREATE_SCHEMA" GetOrCreateSchema(CommandGetOrCreateSchema),
    40 "GET_OR_CREATE_SCHEMA_RESPONSE" GetOrCreateSchemaResponse(CommandGetOrCreateSchemaResponse),
    50 "NEW_TXN" NewTxn(CommandNewTxn),
    51 "NEW_TXN_RESPONSE" NewTxnResponse(CommandNewTxnResponse),
    52 "ADD_PARTITION_TO_TXN" AddPartitionToTxn(CommandAddPartitionToTxn),
    53 "ADD_PARTITION_TO_TXN_RESPONSE" AddPartitionToTxnResponse(CommandAddPartitionToTxnResponse),
    54 "ADD_SUBSCRIPTION_TO_TXN" AddSubscriptionToTxn(CommandAddSubscriptionToTxn),
    55 "ADD_SUBSCRIPTION_TO_TXN_RESPONSE" AddSubscriptionToTxnResponse(CommandAddSubscriptionToTxnResponse),
    56 "END_TXN" EndTxn(CommandEndTxn),
    57 "END_TXN_RESPONSE" EndTxnResponse(CommandEndTxnResponse),
    58 "END_TXN_ON_PARTITION" EndTxnOnPartition(CommandEndTxnOnPartition),
    59 "END_TXN_ON_PARTITION_RESPONSE" EndTxnOnPartitionResponse(CommandEndTxnOnPartitionResponse),
    60 "END_TXN_ON_SUBSCRIPTION" EndTxnOnSubscription(CommandEndTxnOnSubscription),
    61 "END_TXN_ON_SUBSCRIPTION_RESPONSE" EndTxnOnSubscriptionResponse(CommandEndTxnOnSubscriptionResponse),
    62 "TC_CLIENT_CONNECT_REQUEST" TcClientConnectRequest(CommandTcClientConnectRequest),
    63 "TC_CLIENT_CONNECT_RESPONSE" TcClientConnectResponse(CommandTcClientConnectResponse),
    64 "WATCH_TOPIC_LIST" WatchTopicList(CommandWatchTopicList),
    65 "WATCH_TOPIC_LIST_SUCCESS" WatchTopicListSuccess(CommandWatchTopicListSuccess),
    66 "WATCH_TOPIC_UPDATE" WatchTopicUpdate(CommandWatchTopicUpdate),
    67 "WATCH_TOPIC_LIST_CLOSE" WatchTopicListClose(CommandWatchTopicListClose),
    68 "TOPIC_MIGRATED" TopicMigrated(CommandTopicMigrated),
}

impl Command {
    /// Returns the number of bytes that [`Command::encode`] writes.
    pub fn encoded_len(&self) -> usize {
        self.encoded_len_with(0)
    }

    /// Returns the encoded length with `extra` bytes of fields appended to the body.
    pub(super) fn encoded_len_with(&self, extra: usize) -> usize {
        let body = self.body_len() + extra;
        let number = self.number() as u64;
        1 + varint_len(number) + varint_len(number << 3) + varint_len(body as u64) + body
    }

    /// Encodes the command as a `BaseCommand`.
    pub fn encode(&self, out: &mut impl BufMut) {
        self.encode_with_extra(0, out);
    }

    /// Encodes the command with a body length that includes `extra` bytes of fields, which the caller
    /// appends.
    pub(super) fn encode_with_extra(&self, extra: usize, out: &mut impl BufMut) {
        let number = self.number();
        put_varint_field(1, number as u64, out);
        put_bytes_key(number as u32, self.body_len() + extra, out);
        self.encode_body(out);
    }

    /// Decodes the body of command type `number`, which may have at most `budget` fields. Returns `Ok(None)`
    /// for an unsupported command.
    ///
    /// # Errors
    /// When a required field is missing, or the bytes are not a valid message.
    pub(super) fn decode(number: i32, body: Bytes, mut budget: usize) -> Result<Option<Self>, DecodeError> {
        if let Some(shape) = validate::rules_for_command(number) {
            shape.check(&body, &mut budget)?;
        }
        Self::decode_body(number, body).map_err(|source| DecodeError::Malformed {
            command: name_of(number).unwrap_or("an unsupported command"),
            source,
        })
    }
}

impl KeyValue {
    /// Creates a property.
    pub fn new(key: impl Into<String>, value: impl Into<String>) -> Self {
        Self { key: key.into(), value: value.into() }
    }
}

impl std::fmt::Display for ServerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}
