//! Errors of the binary protocol client.

use std::sync::Arc;
use std::time::Duration;

use weir_wire::pulsar::{DecodeError, EntryError, ServerError};

/// The error of a client, producer or consumer call. It is cheap to clone, because a connection error is
/// passed to every pending request.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The service URL is invalid.
    #[error("invalid service URL {url:?}: {reason}")]
    Url {
        /// The URL as given.
        url: String,
        /// The problem and the expected format.
        reason: &'static str,
    },
    /// The server is unreachable.
    #[error("cannot connect to {address}: {source}")]
    Connect {
        /// The host and port.
        address: String,
        /// The I/O error.
        source: Arc<std::io::Error>,
    },
    /// The client did not accept the server's certificate, or the server did not accept the client's.
    #[error("TLS handshake failed: {0}")]
    Certificate(String),
    /// The token's file or supplier failed.
    #[error("cannot get the token: {0}")]
    Token(Arc<std::io::Error>),
    /// The connection closed before the response arrived. The request may or may not have taken effect.
    #[error("connection closed: {0}")]
    Closed(String),
    /// The request timed out. It may or may not have taken effect.
    #[error("{} timed out after {after:?}", describe(request))]
    Timeout {
        /// The request's command name in the Pulsar protocol.
        request: &'static str,
        /// The timeout that elapsed.
        after: Duration,
    },
    /// The server rejected the request.
    #[error("{} failed: {}", describe(request), reason(*error, message))]
    Server {
        /// The request's command name in the Pulsar protocol.
        request: &'static str,
        /// The server's error code.
        error: ServerError,
        /// The server's error message.
        message: String,
    },
    /// The server responded with the wrong command.
    #[error("protocol violation while {}: the server responded with {answer}", describe(request))]
    Answer {
        /// The request's command name in the Pulsar protocol.
        request: &'static str,
        /// The response's command name.
        answer: &'static str,
    },
    /// The server sent data that is not a valid Pulsar frame.
    #[error("protocol violation by the server: {0}")]
    Protocol(#[from] DecodeError),
    /// A received entry cannot be decoded. It is not acknowledged.
    #[error("cannot decode entry {ledger}:{entry} of {topic}: {source}")]
    Entry {
        /// The topic or partition.
        topic: Arc<str>,
        /// The ledger id.
        ledger: u64,
        /// The entry id.
        entry: u64,
        /// The decoding error.
        source: Arc<EntryError>,
    },
    /// A message cannot be compressed.
    #[error("cannot compress the message: {0}")]
    Pack(String),
    /// The message exceeds the server's size limit.
    #[error("the message is {size} bytes including metadata; the server's limit is {limit}")]
    TooLarge {
        /// The size after compression, including metadata, in bytes.
        size: usize,
        /// The server's limit, in bytes.
        limit: usize,
    },
    /// The producer or consumer is closed.
    #[error("the {0} is closed")]
    Ended(&'static str),
    /// A consumer has stopped consuming one of its topics. The other topics continue.
    #[error("the consumer of {topic} has stopped: {source}")]
    TopicEnded {
        /// The topic or partition.
        topic: Arc<str>,
        /// The permanent error that prevents subscribing again.
        source: Arc<Error>,
    },
    /// The consumer is not, or is no longer, subscribed to the topic.
    #[error("topic {topic} is not subscribed")]
    NotSubscribed {
        /// The topic.
        topic: String,
    },
    /// A topic pattern is invalid.
    #[error("invalid topic pattern {pattern:?}: {reason}")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The reason why it is invalid.
        reason: String,
    },
    /// The broker of a topic has no listener for the scheme of the service URL.
    #[error("the broker of {topic} has no {scheme} address")]
    NoListener {
        /// The topic.
        topic: String,
        /// `pulsar://` or `pulsar+ssl://`.
        scheme: &'static str,
    },
    /// A topic lookup exceeded the redirect limit.
    #[error("the lookup of {topic} was redirected {redirects} times")]
    Redirects {
        /// The topic.
        topic: String,
        /// The number of redirects.
        redirects: u32,
    },
}

/// [`Error::Closed`] is released, and has no room for a kind.
const CLOSED_IN_HANDSHAKE: &str = "closed by the server during the handshake";

impl Error {
    pub(crate) fn closed_in_handshake() -> Self {
        Self::Closed(CLOSED_IN_HANDSHAKE.to_owned())
    }

    /// Returns whether the server closed the connection without answering `CONNECT`, as a TLS port does for a plain client.
    pub fn is_closed_in_handshake(&self) -> bool {
        matches!(self, Self::Closed(reason) if reason == CLOSED_IN_HANDSHAKE)
    }
}

/// Describes a request for users who do not know the protocol's command names.
fn describe<'r>(request: &&'r str) -> &'r str {
    match *request {
        "CONNECT" => "connecting",
        "AUTH_RESPONSE" => "refreshing the token",
        "LOOKUP" => "looking up the topic",
        "PARTITIONED_METADATA" => "fetching partition metadata",
        "GET_TOPICS_OF_NAMESPACE" => "listing topics",
        "WATCH_TOPIC_LIST" => "watching topics",
        "PRODUCER" => "creating the producer",
        "SEND" => "sending",
        "CLOSE_PRODUCER" => "closing the producer",
        "SUBSCRIBE" => "subscribing",
        "ACK" => "acknowledging",
        "SEEK" => "seeking",
        "UNSUBSCRIBE" => "unsubscribing",
        "CLOSE_CONSUMER" => "closing the consumer",
        "GET_LAST_MESSAGE_ID" => "fetching the last message id",
        other => other,
    }
}

/// Returns the server's error message, or its error code if the message is empty.
pub(crate) fn reason(error: ServerError, message: &str) -> String {
    if message.is_empty() { error.to_string() } else { message.to_owned() }
}

impl Error {
    /// Returns whether the error is permanent, so that retrying the same request cannot succeed.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Server { error, .. } => matches!(
                error,
                ServerError::AuthenticationError
                    | ServerError::AuthorizationError
                    | ServerError::TopicNotFound
                    | ServerError::SubscriptionNotFound
                    | ServerError::InvalidTopicName
                    | ServerError::IncompatibleSchema
                    | ServerError::NotAllowedError
                    | ServerError::TopicTerminatedError
                    | ServerError::ProducerFenced
                    | ServerError::UnsupportedVersionError
            ),
            Self::Url { .. }
            | Self::Certificate(_)
            | Self::NoListener { .. }
            | Self::TooLarge { .. }
            | Self::Pack(_)
            | Self::Entry { .. }
            | Self::Ended(_)
            | Self::Pattern { .. }
            | Self::NotSubscribed { .. }
            | Self::TopicEnded { .. }
            | Self::Redirects { .. } => true,
            Self::Connect { .. }
            | Self::Token(_)
            | Self::Closed(_)
            | Self::Timeout { .. }
            | Self::Answer { .. }
            | Self::Protocol(_) => false,
        }
    }
}
