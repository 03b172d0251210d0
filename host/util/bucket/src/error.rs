//! Errors of object stores.

/// An error returned by an object store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectStoreError {
    /// The object does not exist.
    #[error("object {0} does not exist")]
    Missing(String),
    /// Any other failure, with the object store's message.
    #[error("{0}")]
    Failed(String),
}

/// An invalid or unusable object store address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{to:?} cannot be used as an object store: {reason}")]
pub struct AddressError {
    /// The address.
    pub to: String,
    /// The problem, and what was expected.
    pub reason: String,
}

/// The failure of a listing: an [`ObjectStoreError`], an I/O error, or the error of the caller's callback.
pub type VisitError = Box<dyn std::error::Error + Send + Sync>;
