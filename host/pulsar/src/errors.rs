//! Error mapping for the Pulsar protocol. Every error response gets its code here.

use weir_broker::BrokerError;
use weir_filter::consumer_filter::Refusal;
use weir_listing::ListError;
use weir_store::StoreError;
use weir_types::NameError;
use weir_wire::pulsar::ServerError;

use super::outbox::Closed;

/// Maximum length of an error message. Messages quote the request, so they are truncated to fit a frame at
/// the smallest `limits.max-message-size`.
const MAX_TEXT_BYTES: usize = 10_000;

/// The reason why a connection ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error(transparent)]
    Disconnected(#[from] Closed),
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
pub(super) struct RequestError {
    /// The error code, on which clients branch.
    pub(super) code: ServerError,
    pub(super) text: String,
}

impl RequestError {
    pub(super) fn new(code: ServerError, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if text.len() > MAX_TEXT_BYTES {
            text = format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        }
        Self { code, text }
    }

    /// Returns the error for any transactional request.
    pub(super) fn transactions() -> Self {
        Self::not_allowed("transactions are not supported")
    }

    /// Returns the error for a request that can never succeed. Clients do not retry this code.
    pub(super) fn not_allowed(text: impl Into<String>) -> Self {
        Self::new(ServerError::NotAllowedError, text)
    }

    /// Returns the error for an unknown consumer ID. Pulsar also uses `MetadataError`.
    pub(super) fn no_consumer() -> Self {
        Self::new(ServerError::MetadataError, "Consumer not found")
    }

    /// Maps an invalid topic name in PARTITIONED_METADATA, the first request that clients make for a topic.
    /// The C++ client retries `InvalidTopicName` until it times out, so weir's own length limit gets a
    /// non-retryable code.
    pub(super) fn for_partition_metadata(error: NameError) -> Self {
        if error.is_too_long { Self::not_allowed(error.to_string()) } else { error.into() }
    }

    /// Maps a failed SEND. Every storage error gets a code that makes the client resend the message.
    pub(super) fn for_send(error: BrokerError) -> Self {
        match error {
            BrokerError::Storage(_) => Self::new(ServerError::PersistenceError, error.to_string()),
            other => Self::from(other),
        }
    }

    /// Maps a failed topic list watch. Uses Pulsar's wording, which clients and operators may rely on.
    pub(super) fn for_watch(error: ListError) -> Self {
        let code = match &error {
            ListError::BadPattern { reason, .. } => {
                return Self::new(ServerError::InvalidTopicName, format!("Invalid topics pattern: {reason}"));
            }
            ListError::UnwatchablePattern { .. }
            | ListError::AmbiguousWatch { .. }
            | ListError::UnlistedWatch { .. } => ServerError::NotAllowedError,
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
        BrokerError::from(refusal).into()
    }
}

impl From<BrokerError> for RequestError {
    fn from(error: BrokerError) -> Self {
        Self::new(code(&error), error.to_string())
    }
}

impl From<ListError> for RequestError {
    fn from(error: ListError) -> Self {
        let code = match &error {
            ListError::TooManyListings { .. }
            | ListError::TooManyWaiting { .. }
            | ListError::MemoryTimeout { .. } => ServerError::TooManyRequests,
            ListError::Aborted => ServerError::ServiceNotReady,
            // Pulsar uses this code for any exception from its listing plugin, and for invalid patterns.
            _ => ServerError::MetadataError,
        };
        Self::new(code, error.to_string())
    }
}

/// Maps a broker error to its Pulsar error code.
///
/// Source: Pulsar `BrokerServiceException.getClientErrorCode`.
fn code(error: &BrokerError) -> ServerError {
    match error {
        BrokerError::TopicNotFound(_) => ServerError::TopicNotFound,
        // In Pulsar, "Namespace not found" comes from the metadata store.
        BrokerError::NamespaceNotFound(_) | BrokerError::TenantNotFound(_) => ServerError::TopicNotFound,
        BrokerError::SubscriptionNotFound(_) => ServerError::SubscriptionNotFound,
        BrokerError::ProducerBusy(_) => ServerError::ProducerBusy,
        BrokerError::ProducerFenced(_) => ServerError::ProducerFenced,
        BrokerError::ConsumerBusy(_) => ServerError::ConsumerBusy,
        BrokerError::Schema(_) => ServerError::IncompatibleSchema,
        BrokerError::ConsumerAssign(_) => ServerError::ConsumerAssignError,
        BrokerError::InvalidName(_) => ServerError::InvalidTopicName,
        BrokerError::InUse(_) | BrokerError::AlreadyExists(_) => ServerError::MetadataError,
        BrokerError::NotAllowed(_) | BrokerError::Invalid(_) | BrokerError::TooLarge { .. } => {
            ServerError::NotAllowedError
        }
        BrokerError::TooMany(_) => ServerError::TooManyRequests,
        // Clients retry this code automatically, with backoff.
        BrokerError::Closing(_) | BrokerError::Storage(StoreError::Paused(_)) => ServerError::ServiceNotReady,
        BrokerError::Storage(_) => ServerError::PersistenceError,
        _ => ServerError::UnknownError,
    }
}

#[cfg(test)]
mod tests {
    use weir_store::Paused;

    use super::*;

    #[test]
    fn broker_errors_map_to_pulsar_codes() {
        let text = String::new;
        for (error, code) in [
            (BrokerError::TopicNotFound(text()), ServerError::TopicNotFound),
            (BrokerError::SubscriptionNotFound(text()), ServerError::SubscriptionNotFound),
            (BrokerError::ConsumerBusy(text()), ServerError::ConsumerBusy),
            (BrokerError::ConsumerAssign(text()), ServerError::ConsumerAssignError),
            (BrokerError::ProducerBusy(text()), ServerError::ProducerBusy),
            (BrokerError::ProducerFenced(text()), ServerError::ProducerFenced),
            (BrokerError::InUse(text()), ServerError::MetadataError),
            (
                BrokerError::Schema(weir_schema::SchemaError::Incompatible(text())),
                ServerError::IncompatibleSchema,
            ),
            (BrokerError::NotAllowed(text()), ServerError::NotAllowedError),
            (BrokerError::Invalid(text()), ServerError::NotAllowedError),
            (BrokerError::TooLarge { size: 2, max: 1 }, ServerError::NotAllowedError),
            (BrokerError::TooMany(text()), ServerError::TooManyRequests),
            (BrokerError::Closing(text()), ServerError::ServiceNotReady),
        ] {
            assert_eq!(RequestError::from(error).code, code);
        }
    }

    #[test]
    fn paused_store_maps_to_retryable_codes() {
        let paused = || {
            let retry_in = std::time::Duration::from_secs(3);
            BrokerError::Storage(StoreError::Paused(Paused { cause: "no space".into(), retry_in }))
        };
        let text = "storage is paused: no space; retrying in 3 s";
        assert_eq!(RequestError::from(paused()), RequestError::new(ServerError::ServiceNotReady, text));
        assert_eq!(RequestError::for_send(paused()), RequestError::new(ServerError::PersistenceError, text));
    }

    #[test]
    fn invalid_name_error_quotes_the_name() {
        let error = weir_types::TopicName::new("x://y").unwrap_err();
        let rejection = RequestError::from(error);
        assert_eq!(rejection.code, ServerError::InvalidTopicName);
        assert!(rejection.text.contains("x://y"), "{}", rejection.text);
    }
}
