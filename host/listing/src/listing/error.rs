//! Listing errors.

use std::time::Duration;

use weir_registry::Unavailable;
use weir_types::{CallFailure, ClassName};

/// Reason that a listing failed. A partial list is never returned, because clients unsubscribe from missing
/// topics.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// The lister failed.
    #[error("lister {class} failed ({cause})")]
    Failed {
        /// The lister's class.
        class: ClassName,
        /// The cause of the failure.
        cause: CallFailure,
    },
    /// The lister cannot be called.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The pattern is not a regular expression.
    #[error("pattern {pattern:?} is not a valid regular expression: {reason}")]
    BadPattern {
        /// The pattern, truncated to 200 characters.
        pattern: String,
        /// The syntax error.
        reason: String,
    },
    /// The broker cannot watch this pattern, although it may be valid.
    #[error("pattern {pattern:?} cannot be watched: {reason}")]
    UnwatchablePattern {
        /// The pattern, truncated to 200 characters.
        pattern: String,
        /// The cause.
        reason: String,
    },
    /// The watch's properties are ambiguous.
    #[error(
        "cannot determine the properties for this watch: clients with the same host and version \
             listed {pattern:?} with different properties; list the topics of the namespace instead"
    )]
    AmbiguousWatch {
        /// The pattern, truncated to 200 characters.
        pattern: String,
    },
    /// The watch's properties are unknown.
    #[error(
        "cannot determine the properties for this watch: the client has not listed {pattern:?} since \
             it connected; list the topics of the namespace first"
    )]
    UnlistedWatch {
        /// The pattern, truncated to 200 characters.
        pattern: String,
    },
    /// Too many distinct listings are in flight.
    #[error("too many listings in flight; the limit is {limit} (listing.max-in-flight)")]
    TooManyListings {
        /// The configured limit.
        limit: usize,
    },
    /// The client sent too many properties.
    #[error("the request has {count} properties; the limit is {limit} (listing.max-properties)")]
    TooManyProperties {
        /// The number of properties sent.
        count: usize,
        /// The configured limit.
        limit: usize,
    },
    /// The client sent a property whose key or value is too long.
    #[error("property {key:?} has {length} bytes; the limit is {limit} (listing.max-property-length)")]
    PropertyTooLong {
        /// The key, truncated to 200 characters.
        key: String,
        /// The greater of the key and value lengths, in bytes.
        length: usize,
        /// The configured limit.
        limit: usize,
    },
    /// The response would contain too many topics.
    #[error("the list has {count} topics; the limit is {limit} (listing.max-topics)")]
    TooManyTopics {
        /// A lower bound on the number of topics.
        count: usize,
        /// The configured limit.
        limit: usize,
    },
    /// The response alone exceeds the memory budget.
    #[error("the list needs {bytes} bytes; the limit for all lists together is {limit} ({key})")]
    ResponseTooLarge {
        /// The memory needed, in bytes.
        bytes: usize,
        /// The budget, in bytes.
        limit: usize,
        /// The configuration key of the budget.
        key: &'static str,
    },
    /// Too many responses are waiting for memory.
    #[error("too many listings are waiting for memory; the limit is {limit} (listing.memory-queue)")]
    TooManyWaiting {
        /// The configured limit.
        limit: usize,
    },
    /// Other responses held the memory budget until the wait timed out.
    #[error("no memory became available for the list within {} s; the limit for all lists together is \
         {limit} bytes ({key})", .waited.as_secs_f32())]
    MemoryTimeout {
        /// The time spent waiting.
        waited: Duration,
        /// The budget, in bytes.
        limit: usize,
        /// The configuration key of the budget.
        key: &'static str,
    },
    /// The listing ended without a result, because of a shutdown or an internal error that was logged.
    #[error("the listing was aborted; try again")]
    Aborted,
}

/// Shortens a client's text for an error message.
pub(super) fn truncate(text: &str) -> String {
    text.chars().take(200).collect()
}
