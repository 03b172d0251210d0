//! Error mapping for the Pulsar protocol. Only the embedded broker's own errors get their codes elsewhere.
//!
//! A running client gives up permanently at most codes, and the clients disagree about which. After CONNECT, all of them retry
//! `ServiceNotReady`, so [`RequestError::classified`] gives that code to every cause that can pass by itself. A failed
//! listing or watch ends no client, and keeps Pulsar's code.

use weir_filter::consumer_filter::{NotAdmitted, Refusal};
use weir_inspect::ToolError;
use weir_listing::ListError;
use weir_net::outbox::Closed;
use weir_types::NameError;
use weir_wire::pulsar::ServerError;

/// Maximum length of an error message. Messages quote the request, so they are truncated to fit a frame at
/// the smallest `limits.max-message-size`.
const MAX_TEXT_BYTES: usize = 10_000;

/// The Go client looks for these words in the whole error, including its text, and gives up if it finds one.
///
/// Source: `nonRetriableSubscribeErrorMarkers` and `partitionProducer.reconnectToBroker` in pulsar-client-go 0.21.
const FINAL_WORDS: [&str; 10] = [
    "TopicNotFound",
    "TopicTerminated",
    "SubscriptionNotFound",
    "AuthorizationError",
    "ConsumerBusy",
    "InvalidTopicName",
    "IncompatibleSchema",
    "ConsumerAssignError",
    "NotAllowedError",
    "ProducerFenced",
];

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The outbound queue has been closed.
    #[error(transparent)]
    Disconnected(#[from] Closed),
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] std::io::Error),
    /// The peer violated the protocol.
    #[error("{0}")]
    Violation(String),
    /// The peer's credentials or permissions do not allow it to continue.
    #[error("{0}")]
    Unauthorized(String),
}

/// The error response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestError {
    /// The error code, on which clients branch.
    pub code: ServerError,
    /// The message for the client.
    pub text: String,
    /// The status with which the cluster's admin API has refused a request, if that is the cause.
    pub http_status: Option<u16>,
}

impl RequestError {
    /// Creates an error, and truncates a long text.
    pub fn new(code: ServerError, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if text.len() > MAX_TEXT_BYTES {
            text = format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        }
        Self { code, text, http_status: None }
    }

    /// Creates an error with the code that clients retry if its cause is temporary, and otherwise with `final_code`.
    pub fn classified(is_temporary: bool, final_code: ServerError, text: impl Into<String>) -> Self {
        if !is_temporary {
            return Self::new(final_code, text);
        }
        let defuse = |text: String, word: &&str| text.replace(word, &word.to_ascii_lowercase());
        Self::new(ServerError::ServiceNotReady, FINAL_WORDS.iter().fold(text.into(), defuse))
    }

    /// Returns the error for a cause that can pass by itself.
    pub fn temporary(text: impl Into<String>) -> Self {
        Self::classified(true, ServerError::UnknownError, text)
    }

    /// Returns whether every client retries the request.
    pub fn is_temporary(&self) -> bool {
        self.code == ServerError::ServiceNotReady
    }

    /// Maps a broker's refusal of a lookup that the gateway has made for a SUBSCRIBE. Some clients retry a code such as
    /// `MetadataError` only for a lookup.
    pub fn of_lookup(code: ServerError, text: &str) -> Self {
        use ServerError as E;
        let is_final = matches!(
            code,
            E::AuthenticationError
                | E::AuthorizationError
                | E::InvalidTopicName
                | E::NotAllowedError
                | E::TopicNotFound
        );
        Self::classified(!is_final, code, format!("cannot look up the topic: {text}"))
    }

    /// Returns the error for any transactional request.
    pub fn transactions() -> Self {
        Self::not_allowed("transactions are not supported")
    }

    /// Returns the error for a request that can never succeed. Clients do not retry this code.
    pub fn not_allowed(text: impl Into<String>) -> Self {
        Self::new(ServerError::NotAllowedError, text)
    }

    /// Returns the error for an unknown consumer ID. Pulsar also uses `MetadataError`.
    pub fn no_consumer() -> Self {
        Self::new(ServerError::MetadataError, "Consumer not found")
    }

    /// Maps an invalid topic name in PARTITIONED_METADATA, the first request that clients make for a topic.
    /// The C++ client retries `InvalidTopicName` until it times out, so weir's own length limit gets a
    /// non-retryable code.
    pub fn for_partition_metadata(error: NameError) -> Self {
        if error.is_too_long { Self::not_allowed(error.to_string()) } else { error.into() }
    }

    /// Maps a failed topic list watch. Uses Pulsar's wording, which clients and operators may rely on.
    pub fn for_watch(error: ListError) -> Self {
        let code = match &error {
            ListError::BadPattern { reason, .. } => {
                return Self::new(ServerError::InvalidTopicName, format!("Invalid topics pattern: {reason}"));
            }
            ListError::UnwatchablePattern { .. } => ServerError::NotAllowedError,
            _ => return Self::from(error),
        };
        Self::new(code, format!("Unable to create topic list watcher: {error}"))
    }
}

impl From<NameError> for RequestError {
    fn from(error: NameError) -> Self {
        // Pulsar has no code for a malformed namespace, and this one is the closest.
        Self::new(ServerError::InvalidTopicName, error.to_string())
    }
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> Self {
        Self::not_allowed(refusal.to_string())
    }
}

impl From<NotAdmitted> for RequestError {
    fn from(error: NotAdmitted) -> Self {
        Self::classified(error.is_temporary, ServerError::NotAllowedError, error.to_string())
    }
}

impl From<ListError> for RequestError {
    fn from(error: ListError) -> Self {
        let code = match &error {
            ListError::TooManyListings { .. }
            | ListError::TooManyWaiting { .. }
            | ListError::MemoryTimeout { .. } => ServerError::TooManyRequests,
            ListError::Aborted => ServerError::ServiceNotReady,
            ListError::NeedsWatch { .. } => ServerError::NotAllowedError,
            // Pulsar uses this code for any exception from its listing plugin, and for invalid patterns.
            _ => ServerError::MetadataError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<RequestError> for ToolError {
    fn from(error: RequestError) -> Self {
        Self::Cluster(error.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_temporary_error_loses_the_words_that_end_a_go_client() {
        let error = |is_temporary| {
            RequestError::classified(
                is_temporary,
                ServerError::NotAllowedError,
                "500: TopicNotFoundException",
            )
        };
        assert_eq!(
            error(true),
            RequestError::new(ServerError::ServiceNotReady, "500: topicnotfoundException")
        );
        assert_eq!(error(false), RequestError::not_allowed("500: TopicNotFoundException"));
    }

    #[test]
    fn failed_lookup_is_temporary_unless_the_client_is_at_fault() {
        for (code, expected) in [
            (ServerError::MetadataError, ServerError::ServiceNotReady),
            (ServerError::TooManyRequests, ServerError::ServiceNotReady),
            (ServerError::UnknownError, ServerError::ServiceNotReady),
            (ServerError::AuthorizationError, ServerError::AuthorizationError),
            (ServerError::TopicNotFound, ServerError::TopicNotFound),
        ] {
            assert_eq!(RequestError::of_lookup(code, "").code, expected);
        }
    }

    #[test]
    fn invalid_name_error_quotes_the_name() {
        let error = weir_types::TopicName::new("x://y").unwrap_err();
        let rejection = RequestError::from(error);
        assert_eq!(rejection.code, ServerError::InvalidTopicName);
        assert!(rejection.text.contains("x://y"), "{}", rejection.text);
    }
}
