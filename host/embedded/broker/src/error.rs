//! Broker errors, with one variant per distinct response to a client.

use std::sync::Arc;

use weir_filter::consumer_filter::{NotAdmitted, Refusal};
use weir_inspect::ToolError;
use weir_schema::SchemaError;
use weir_store::StoreError;
use weir_types::NameError;

/// The error of a broker operation. Each protocol, including REST, maps it to a code in a single function.
///
/// Any operation that reads or writes the store can fail with [`Storage`](Self::Storage).
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BrokerError {
    /// The topic does not exist and cannot be auto-created.
    #[error("topic {0} does not exist")]
    TopicNotFound(String),
    /// The namespace does not exist.
    #[error("namespace {0} does not exist")]
    NamespaceNotFound(String),
    /// The tenant does not exist.
    #[error("tenant {0} does not exist")]
    TenantNotFound(String),
    /// The subscription does not exist.
    #[error("subscription {0} does not exist")]
    SubscriptionNotFound(String),
    /// The message does not exist or has been deleted.
    #[error("{0}")]
    MessageNotFound(String),
    /// A dry-run evaluation exceeded its limit.
    #[error("{0}")]
    TooSlow(String),
    /// The message is not quarantined.
    #[error("{0}")]
    NotQuarantined(String),
    /// A topic, namespace, tenant or subscription with this name already exists.
    #[error("{0} already exists")]
    AlreadyExists(String),
    /// A producer with this name is connected, or the topic has an exclusive producer.
    #[error("{0}")]
    ProducerBusy(String),
    /// A producer was denied exclusive access or has lost it. Its client does not reconnect.
    #[error("{0}")]
    ProducerFenced(String),
    /// The subscription already has an exclusive consumer, or has a different subscription type.
    #[error("{0}")]
    ConsumerBusy(String),
    /// The requested key hash ranges cannot be assigned to the consumer.
    #[error("{0}")]
    ConsumerAssign(String),
    /// A topic, namespace, tenant or subscription is in use, and the request was not forced.
    #[error("{0}")]
    InUse(String),
    /// The broker does not support or permit the operation.
    #[error("{0}")]
    NotAllowed(String),
    /// A value is out of range. The message names the value and the valid range.
    #[error("{0}")]
    Invalid(String),
    /// A name is invalid.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// An entry is larger than `max_message_size`.
    #[error("an entry of {size} bytes exceeds the maximum message size of {max}")]
    TooLarge {
        /// The entry's size in bytes.
        size: usize,
        /// The maximum size in bytes.
        max: usize,
    },
    /// A limit on the number of some resource has been reached.
    #[error("{0}")]
    TooMany(String),
    /// A consumer filter cannot be used at the moment.
    #[error("{0}")]
    FilterUnavailable(String),
    /// The broker is draining, or the topic, producer or consumer was closed during the call.
    #[error("{0}")]
    Closing(String),
    /// The store could not read or write.
    #[error(transparent)]
    Storage(#[from] StoreError),
    /// A schema is invalid or incompatible with the topic's schemas.
    #[error(transparent)]
    Schema(#[from] SchemaError),
}

impl From<Refusal> for BrokerError {
    fn from(refusal: Refusal) -> Self {
        Self::Invalid(refusal.to_string())
    }
}

impl From<NotAdmitted> for BrokerError {
    fn from(error: NotAdmitted) -> Self {
        if error.is_temporary { Self::FilterUnavailable(error.to_string()) } else { error.refusal.into() }
    }
}

impl From<ToolError> for BrokerError {
    fn from(error: ToolError) -> Self {
        match error {
            ToolError::TopicNotFound(text) => Self::TopicNotFound(text),
            ToolError::SubscriptionNotFound(text) => Self::SubscriptionNotFound(text),
            ToolError::MessageNotFound(text) => Self::MessageNotFound(text),
            ToolError::NotQuarantined(text) => Self::NotQuarantined(text),
            ToolError::ConsumerBusy(text) => Self::ConsumerBusy(text),
            ToolError::NotAllowed(text) | ToolError::NeedsForce(text) => Self::NotAllowed(text),
            ToolError::Invalid(text) => Self::Invalid(text),
            ToolError::TooMany(text) => Self::TooMany(text),
            ToolError::TooSlow(text) => Self::TooSlow(text),
            ToolError::Cluster(text) | ToolError::Aborted(text) => Self::Closing(text),
            ToolError::InvalidName(error) => error.into(),
            ToolError::Embedded(error) => {
                error.downcast_ref().cloned().unwrap_or(Self::Storage(StoreError::Engine(error)))
            }
        }
    }
}

impl From<BrokerError> for ToolError {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::TopicNotFound(text) => Self::TopicNotFound(text),
            BrokerError::SubscriptionNotFound(text) => Self::SubscriptionNotFound(text),
            BrokerError::MessageNotFound(text) => Self::MessageNotFound(text),
            other => Self::Embedded(Arc::new(other)),
        }
    }
}

impl BrokerError {
    /// Returns the error for a helper task that ended without a result. That happens only during runtime
    /// shutdown or after a panic.
    pub(crate) fn aborted(operation: &str) -> Self {
        Self::Closing(format!("{operation} was aborted because the broker is stopping"))
    }
}
