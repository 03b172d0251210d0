//! The Pulsar error codes of the embedded broker's errors.

use weir_broker::BrokerError;
use weir_pulsar_common::RequestError;
use weir_store::StoreError;
use weir_wire::pulsar::ServerError;

/// Maps a failed request.
#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(crate) fn refusal(error: BrokerError) -> RequestError {
    RequestError::classified(is_temporary(&error), code(&error), error.to_string())
}

/// Maps a failed SEND. Every storage error gets a code that makes the client resend the message.
pub(crate) fn send_refusal(error: BrokerError) -> RequestError {
    match error {
        BrokerError::Storage(_) => RequestError::new(ServerError::PersistenceError, error.to_string()),
        other => refusal(other),
    }
}

/// Returns whether the cause of an error can pass by itself.
fn is_temporary(error: &BrokerError) -> bool {
    match error {
        BrokerError::Storage(error) => !matches!(
            error,
            StoreError::Damaged(_)
                | StoreError::Record { .. }
                | StoreError::KeyTooLong { .. }
                | StoreError::EntryTooLarge { .. }
        ),
        BrokerError::Closing(_)
        | BrokerError::TooMany(_)
        | BrokerError::TooSlow(_)
        | BrokerError::FilterUnavailable(_) => true,
        _ => false,
    }
}

/// Maps a final error to its Pulsar error code.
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
            (BrokerError::Storage(StoreError::Damaged("".into())), ServerError::PersistenceError),
            (BrokerError::Storage(StoreError::ObjectsBusy), ServerError::ServiceNotReady),
            (BrokerError::TooMany(text()), ServerError::ServiceNotReady),
            (BrokerError::FilterUnavailable(text()), ServerError::ServiceNotReady),
            (BrokerError::Closing(text()), ServerError::ServiceNotReady),
        ] {
            assert_eq!(refusal(error).code, code);
        }
    }

    #[test]
    fn paused_store_maps_to_retryable_codes() {
        let paused = || {
            let retry_in = std::time::Duration::from_secs(3);
            BrokerError::Storage(StoreError::Paused(Paused { cause: "no space".into(), retry_in }))
        };
        let text = "storage is paused: no space; retrying in 3 s";
        assert_eq!(refusal(paused()), RequestError::new(ServerError::ServiceNotReady, text));
        assert_eq!(send_refusal(paused()), RequestError::new(ServerError::PersistenceError, text));
    }
}
