//! Connection commands: handshake, authentication, keep-alive, and the generic success and error responses.

use bytes::Bytes;
use prost::Message;

use super::{Schema, ServerError};

/// The first command of a connection, from client to server.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandConnect {
    #[prost(string, required, tag = "1")]
    pub client_version: String,
    /// The legacy authentication method ID. Current clients send the method's name instead.
    #[prost(int32, optional, tag = "2")]
    pub auth_method: Option<i32>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub auth_data: Option<Bytes>,
    /// The client's protocol version. The server responds with the lower of this and its own.
    #[prost(int32, optional, tag = "4")]
    pub protocol_version: Option<i32>,
    #[prost(string, optional, tag = "5")]
    pub auth_method_name: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub proxy_to_broker_url: Option<String>,
    #[prost(string, optional, tag = "7")]
    pub original_principal: Option<String>,
    #[prost(string, optional, tag = "8")]
    pub original_auth_data: Option<String>,
    #[prost(string, optional, tag = "9")]
    pub original_auth_method: Option<String>,
    #[prost(message, optional, tag = "10")]
    pub feature_flags: Option<FeatureFlags>,
    #[prost(string, optional, tag = "11")]
    pub proxy_version: Option<String>,
}

/// The response to [`CommandConnect`]. `max_message_size` is the maximum size in bytes of a payload with its
/// metadata.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandConnected {
    #[prost(string, required, tag = "1")]
    pub server_version: String,
    #[prost(int32, optional, tag = "2")]
    pub protocol_version: Option<i32>,
    #[prost(int32, optional, tag = "3")]
    pub max_message_size: Option<i32>,
    #[prost(message, optional, tag = "4")]
    pub feature_flags: Option<FeatureFlags>,
}

/// Capabilities beyond the protocol version. An absent flag means false.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct FeatureFlags {
    #[prost(bool, optional, tag = "1")]
    pub supports_auth_refresh: Option<bool>,
    #[prost(bool, optional, tag = "2")]
    pub supports_broker_entry_metadata: Option<bool>,
    #[prost(bool, optional, tag = "3")]
    pub supports_partial_producer: Option<bool>,
    #[prost(bool, optional, tag = "4")]
    pub supports_topic_watchers: Option<bool>,
    #[prost(bool, optional, tag = "5")]
    pub supports_get_partitioned_metadata_without_auto_creation: Option<bool>,
    #[prost(bool, optional, tag = "6")]
    pub supports_repl_dedup_by_lid_and_eid: Option<bool>,
    #[prost(bool, optional, tag = "7")]
    pub supports_topic_watcher_reconcile: Option<bool>,
    #[prost(bool, optional, tag = "8")]
    pub supports_scalable_topics: Option<bool>,
    #[prost(bool, optional, tag = "9")]
    pub supports_tc_metadata_discovery: Option<bool>,
}

/// A request from the server for credentials, or for more of them.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandAuthChallenge {
    #[prost(string, optional, tag = "1")]
    pub server_version: Option<String>,
    #[prost(message, optional, tag = "2")]
    pub challenge: Option<AuthData>,
    #[prost(int32, optional, tag = "3")]
    pub protocol_version: Option<i32>,
}

/// The response to [`CommandAuthChallenge`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandAuthResponse {
    #[prost(string, optional, tag = "1")]
    pub client_version: Option<String>,
    #[prost(message, optional, tag = "2")]
    pub response: Option<AuthData>,
    #[prost(int32, optional, tag = "3")]
    pub protocol_version: Option<i32>,
}

/// Credentials that only the named authentication method can interpret.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AuthData {
    #[prost(string, optional, tag = "1")]
    pub auth_method_name: Option<String>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub auth_data: Option<Bytes>,
}

/// A keep-alive probe, answered immediately with [`CommandPong`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandPing {}

/// The response to [`CommandPing`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandPong {}

/// The response to a failed request. With [`NO_REQUEST`](crate::pulsar::NO_REQUEST) as its ID, it applies to
/// the connection.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandError {
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
    #[prost(enumeration = "ServerError", required, tag = "2")]
    pub error: i32,
    #[prost(string, required, tag = "3")]
    pub message: String,
}

/// The response to a successful request that returns no data.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandSuccess {
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
    #[prost(message, optional, tag = "2")]
    pub schema: Option<Schema>,
}
