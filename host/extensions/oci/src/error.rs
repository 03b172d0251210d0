//! Errors in pulling and pushing.

/// The reason why a pull or a push failed. No message contains a password or a token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OciError {
    /// A request got no complete response.
    #[error("the request to the registry failed")]
    Transport(#[source] reqwest::Error),
    /// The registry answered with an error.
    #[error("the registry answered {status}{detail}")]
    Status {
        /// The HTTP status.
        status: reqwest::StatusCode,
        /// The registry's own message and the remedy, each with a leading separator.
        detail: String,
    },
    /// The tag or digest does not exist, or a blob of its manifest is missing.
    #[error("the registry does not have {0}")]
    NotFound(String),
    /// Docker's configuration file cannot be used.
    #[error("cannot read credentials from {path}: {reason}")]
    Credentials {
        /// The file.
        path: String,
        /// The cause.
        reason: String,
    },
    /// A response or a blob exceeds its limit.
    #[error("{what} is larger than {limit} bytes")]
    TooLarge {
        /// What was requested.
        what: String,
        /// The limit, in bytes.
        limit: u64,
    },
    /// Content does not have the digest by which it was requested.
    #[error("the registry sent content with digest {found} for {expected}")]
    DigestMismatch {
        /// The requested digest.
        expected: String,
        /// The digest of the content.
        found: String,
    },
    /// The registry broke the protocol, or the content is not a component in the Wasm OCI layout.
    #[error("{0}")]
    Invalid(String),
}

impl From<reqwest::Error> for OciError {
    fn from(error: reqwest::Error) -> Self {
        // The URL of a redirect or an upload may contain a token.
        Self::Transport(error.without_url())
    }
}
