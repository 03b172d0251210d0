//! The error of an operator's request about messages.

use std::sync::Arc;

use weir_types::NameError;

/// The error of a tool, on the embedded broker or the cluster behind a gateway.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ToolError {
    /// The topic does not exist.
    #[error("topic {0} does not exist")]
    TopicNotFound(String),
    /// The subscription does not exist.
    #[error("subscription {0} does not exist")]
    SubscriptionNotFound(String),
    /// The message does not exist or has been deleted.
    #[error("{0}")]
    MessageNotFound(String),
    /// The message is not quarantined.
    #[error("{0}")]
    NotQuarantined(String),
    /// The subscription already has an exclusive consumer.
    #[error("{0}")]
    ConsumerBusy(String),
    /// The operation is not supported or permitted.
    #[error("{0}")]
    NotAllowed(String),
    /// The request looks like a mistake, and is accepted only with `force`.
    #[error("{0}")]
    NeedsForce(String),
    /// A value is out of range.
    #[error("{0}")]
    Invalid(String),
    /// A name is invalid.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// A limit on the number of some resource has been reached.
    #[error("{0}")]
    TooMany(String),
    /// The request exceeded its time limit.
    #[error("{0}")]
    TooSlow(String),
    /// The work ended without a result, during shutdown or after a panic.
    #[error("{0}")]
    Aborted(String),
    /// The cluster cannot be reached, or has refused a request.
    #[error("{0}")]
    Cluster(String),
    /// Any other error of the embedded broker, such as one of its store.
    #[error(transparent)]
    Embedded(Arc<dyn std::error::Error + Send + Sync>),
}
