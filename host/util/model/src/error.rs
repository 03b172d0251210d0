//! Errors and pauses, as a program tells them apart.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The header that has the [`ErrorCode`] of an error response. Pulsar's routes have it only there, because Pulsar's Go
/// client cannot read a body with a textual `code`.
pub const ERROR_CODE_HEADER: &str = "weir-error-code";

/// The kind of an error or of a pause. A code keeps its name in later releases, whereas texts may change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ErrorCode {
    /// The request or the command line is malformed or too large, or its result would not work.
    Invalid,
    /// This server lacks the operation or the parameter.
    Unsupported,
    /// The credentials are missing or not valid.
    Unauthenticated,
    /// The role lacks a grant, or is not an admin of the tenant.
    NeedsPermission,
    /// Only a superuser may do this.
    NeedsSuperuser,
    /// A rule other than a grant forbids it, such as a required binding or a read-only role.
    Forbidden,
    /// The class is not registered.
    MissingClass,
    /// The lookup table does not exist, or has passed its maximum age.
    MissingTable,
    /// The namespace or its tenant does not exist.
    MissingNamespace,
    /// The message is not stored, or not in the quarantine.
    MissingMessage,
    /// Something else does not exist, such as a topic, a subscription or a binding.
    NotFound,
    /// The present state does not allow the request, or a precondition does not hold.
    Conflict,
    /// The change looks like a mistake, and is accepted only with `force`, or the option that the error names.
    NeedsForce,
    /// The preview has warnings, which `strict` does not allow.
    StrictRefusal,
    /// The change is stored, but an instance has not confirmed it.
    Unconfirmed,
    /// A limit on concurrent or repeated requests is reached. Try again later.
    Busy,
    /// No result arrived in time. A change may still have been stored.
    TimedOut,
    /// weir, the cluster or a store cannot be used at the moment.
    Unavailable,
    /// A binding, a class or its configuration cannot be used as it is.
    UnusableChain,
    /// A filter fails on every message, or hangs.
    FailingFilter,
    /// Delivery waits for messages that are withheld, rescheduled or incomplete.
    WaitingMessage,
    /// An operator has paused delivery, or a recovery is moving the cursor.
    PausedByOperator,
    /// No other code applies, or the client does not know the code. A later release may give the same error a specific one.
    #[default]
    #[serde(other)]
    Other,
}

impl ErrorCode {
    /// Returns the code for an error of which only the HTTP status is known.
    pub fn of_status(status: u16) -> Self {
        match status {
            401 => Self::Unauthenticated,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            405 | 501 => Self::Unsupported,
            408 | 504 => Self::TimedOut,
            409 | 412 => Self::Conflict,
            429 => Self::Busy,
            502 | 503 => Self::Unavailable,
            400..=499 => Self::Invalid,
            _ => Self::Other,
        }
    }
}

/// Writes the name that JSON has.
impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The body of an error response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Refusal {
    /// What went wrong.
    pub reason: String,
    /// The reason without what concerns only a request's syntax or the command line's options, if it has such parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The kind of the error. Pulsar's routes have it only in the header `Weir-Error-Code`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<ErrorCode>,
    /// The parts of the reason, if a manifest is invalid or a strict change has warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// If the state is not the one that `expect` names, the revision that it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// With the code `unconfirmed`: the body that the response would have had, or an empty object if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<serde_json::Value>,
}

/// One of several causes of an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Problem {
    /// The item of the manifest that it is about, such as `bindings[2]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// What is wrong, in one line.
    pub reason: String,
}

impl Problem {
    /// Creates a problem, and joins the lines of its reason.
    pub fn new(item: Option<&str>, reason: &str) -> Self {
        Self { item: item.map(str::to_owned), reason: reason.replace('\n', " ") }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.item {
            Some(item) => write!(f, "{item}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}
