//! The record of a quarantined message.

/// Record of a quarantined message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantineRow {
    /// Number of messages in the entry.
    pub messages: u32,
    /// Time at which the message was first withheld, in milliseconds since the Unix epoch.
    pub first_withheld_at: u64,
    /// Time at which the message was quarantined, in milliseconds since the Unix epoch.
    pub quarantined_at: u64,
    /// Number of attempts before it was quarantined.
    pub attempts: u32,
    /// Kind of the last failure, as one word.
    pub kind: String,
    /// The class that failed, or empty if none was called.
    pub class: String,
    /// The version that this class declares.
    pub version: String,
    /// SHA-256 of the artifact in hex, or empty if there is none.
    pub sha256: String,
    /// Message that describes the last failure.
    pub reason: String,
}
