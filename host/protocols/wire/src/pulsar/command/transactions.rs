//! Transaction commands, reduced to what a server without transactions needs in order to reject them: the
//! request ID and the expected response type. Other request fields are ignored.

use prost::Message;

use super::ServerError;

/// A request to connect to the transaction coordinator with this ID.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandTcClientConnectRequest {
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
    #[prost(uint64, required, tag = "2")]
    pub tc_id: u64,
}

/// The response to [`CommandTcClientConnectRequest`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandTcClientConnectResponse {
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
    #[prost(enumeration = "ServerError", optional, tag = "2")]
    pub error: Option<i32>,
    #[prost(string, optional, tag = "3")]
    pub message: Option<String>,
}

/// A request to begin a transaction.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct CommandNewTxn {
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
}

/// Defines the requests that refer to an open transaction.
macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Message)]
        pub struct $name {
            #[prost(uint64, required, tag = "1")]
            pub request_id: u64,
            #[prost(uint64, optional, tag = "2")]
            pub txnid_least_bits: Option<u64>,
            #[prost(uint64, optional, tag = "3")]
            pub txnid_most_bits: Option<u64>,
        }
    )*};
}

requests! {
    /// A request to add topics that the transaction will write to.
    CommandAddPartitionToTxn
    /// A request to add subscriptions that the transaction will acknowledge on.
    CommandAddSubscriptionToTxn
    /// A request to commit or abort a transaction.
    CommandEndTxn
    /// A coordinator's notification to the broker of a topic that a transaction has ended.
    CommandEndTxnOnPartition
    /// A coordinator's notification to the broker of a subscription that a transaction has ended.
    CommandEndTxnOnSubscription
}

/// Defines the responses to these requests and to [`CommandNewTxn`]. They differ only in their type number.
macro_rules! responses {
    ($($(#[$doc:meta])* $name:ident)*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, Message)]
        pub struct $name {
            #[prost(uint64, required, tag = "1")]
            pub request_id: u64,
            #[prost(uint64, optional, tag = "2")]
            pub txnid_least_bits: Option<u64>,
            #[prost(uint64, optional, tag = "3")]
            pub txnid_most_bits: Option<u64>,
            #[prost(enumeration = "ServerError", optional, tag = "4")]
            pub error: Option<i32>,
            #[prost(string, optional, tag = "5")]
            pub message: Option<String>,
        }
    )*};
}

responses! {
    /// The response to [`CommandNewTxn`].
    CommandNewTxnResponse
    /// The response to [`CommandAddPartitionToTxn`].
    CommandAddPartitionToTxnResponse
    /// The response to [`CommandAddSubscriptionToTxn`].
    CommandAddSubscriptionToTxnResponse
    /// The response to [`CommandEndTxn`].
    CommandEndTxnResponse
    /// The response to [`CommandEndTxnOnPartition`].
    CommandEndTxnOnPartitionResponse
    /// The response to [`CommandEndTxnOnSubscription`].
    CommandEndTxnOnSubscriptionResponse
}
