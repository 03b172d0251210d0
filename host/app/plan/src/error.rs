//! Why a change cannot be planned.

use weir_broker::BrokerError;
use weir_filter::BindingError;
use weir_inspect::ToolError;
use weir_listing::ListError;
use weir_model::{ErrorCode, Problem};
use weir_pulsar_gateway::AdminListError;
use weir_registry::Unavailable;
use weir_text::{Reason, Remedy};

/// What a caller can conclude from an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request cannot be understood.
    Malformed,
    /// The caller lacks a right.
    Forbidden,
    /// It names something that does not exist.
    NotFound,
    /// The present state does not allow it.
    Conflict,
    /// A condition of the request does not hold.
    Precondition,
    /// It exceeds a size limit.
    TooLarge,
    /// The result would not work.
    Invalid,
    /// Too many requests are in progress.
    Busy,
    /// The time is up.
    TimedOut,
    /// The cluster does not answer, or weir is shutting down.
    Unavailable,
    /// Anything else.
    Internal,
}

/// A refusal or a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// Its kind.
    pub kind: ErrorKind,
    /// The text for the caller.
    pub reason: String,
    /// That text without the command line's options, if it names any.
    pub cause: Option<String>,
    /// Its code, if that says more than its kind.
    pub code: Option<ErrorCode>,
    /// The parts of the reason, if it lists several.
    pub problems: Vec<Problem>,
}

/// The result of planning.
pub type PlanResult<T> = Result<T, PlanError>;

impl PlanError {
    pub(crate) fn new(kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), cause: None, code: None, problems: Vec::new() }
    }

    fn with_code(self, code: Option<ErrorCode>) -> Self {
        Self { code, ..self }
    }

    /// Returns an error whose cause words the remedies without the command line.
    pub(crate) fn of_reason(kind: ErrorKind, reason: &Reason) -> Self {
        let cause = reason.worded(|remedy| match remedy {
            Remedy::SetHashKey => "set plugins.hash-key-file".to_owned(),
            Remedy::ChooseValue(Some(scope)) => {
                format!(
                    "choose in the binding of {scope} whether it judges the original or the redacted value"
                )
            }
            other => other.to_string(),
        });
        Self {
            cause: Some(cause).filter(|cause| cause != reason.as_str()),
            ..Self::new(kind, reason.as_str())
        }
    }

    /// Returns the error for an invalid manifest. Its reason has a line for each problem.
    pub(crate) fn of_problems(problems: Vec<Problem>) -> Self {
        let reason = lines(&problems);
        Self { problems, ..Self::invalid(reason) }
    }

    /// Returns the refusal of a strict change.
    pub(crate) fn strict_refusal(warnings: Vec<Problem>) -> Self {
        let reason = format!("nothing was applied, because the preview has warnings:\n{}", lines(&warnings));
        Self {
            kind: ErrorKind::Precondition,
            reason,
            cause: None,
            code: Some(ErrorCode::StrictRefusal),
            problems: warnings,
        }
    }

    pub(crate) fn needs_force(reason: String) -> Self {
        Self::new(ErrorKind::Precondition, reason).with_code(Some(ErrorCode::NeedsForce))
    }

    pub(crate) fn malformed(reason: impl Into<String>) -> Self {
        Self::new(ErrorKind::Malformed, reason)
    }

    pub(crate) fn not_found(reason: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, reason)
    }

    pub(crate) fn conflict(reason: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, reason)
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, reason)
    }

    pub(crate) fn unavailable(reason: String) -> Self {
        Self::new(ErrorKind::Unavailable, reason)
    }

    pub(crate) fn internal(reason: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Internal, reason.to_string())
    }
}

fn lines(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(Problem::to_string)).join("\n")
}

/// Planning only reads and seeks, so it meets few of the embedded broker's errors.
impl From<BrokerError> for PlanError {
    fn from(error: BrokerError) -> Self {
        let kind = match &error {
            BrokerError::TopicNotFound(_)
            | BrokerError::NamespaceNotFound(_)
            | BrokerError::SubscriptionNotFound(_)
            | BrokerError::TenantNotFound(_) => ErrorKind::NotFound,
            BrokerError::Closing(_) => ErrorKind::Unavailable,
            _ => ErrorKind::Internal,
        };
        let lacks_namespace =
            matches!(error, BrokerError::NamespaceNotFound(_) | BrokerError::TenantNotFound(_));
        Self::new(kind, error.to_string()).with_code(lacks_namespace.then_some(ErrorCode::MissingNamespace))
    }
}

impl From<ToolError> for PlanError {
    fn from(error: ToolError) -> Self {
        let kind = match &error {
            ToolError::TopicNotFound(_)
            | ToolError::SubscriptionNotFound(_)
            | ToolError::MessageNotFound(_)
            | ToolError::NotQuarantined(_) => ErrorKind::NotFound,
            ToolError::ConsumerBusy(_) | ToolError::NotAllowed(_) | ToolError::NeedsForce(_) => {
                ErrorKind::Conflict
            }
            ToolError::Invalid(_) | ToolError::TooMany(_) => ErrorKind::Invalid,
            ToolError::InvalidName(error) if error.is_too_long => ErrorKind::Malformed,
            ToolError::InvalidName(_) => ErrorKind::Precondition,
            ToolError::TooSlow(_) => ErrorKind::TimedOut,
            ToolError::Aborted(_) | ToolError::Cluster(_) => ErrorKind::Unavailable,
            ToolError::Embedded(_) => return BrokerError::from(error).into(),
        };
        let code = match &error {
            ToolError::MessageNotFound(_) | ToolError::NotQuarantined(_) => Some(ErrorCode::MissingMessage),
            ToolError::NeedsForce(_) => Some(ErrorCode::NeedsForce),
            ToolError::InvalidName(_) => Some(ErrorCode::Invalid),
            _ => None,
        };
        Self::new(kind, error.to_string()).with_code(code)
    }
}

impl From<BindingError> for PlanError {
    fn from(error: BindingError) -> Self {
        let kind = match &error {
            BindingError::Conflict { .. } | BindingError::DefinedInFile { .. } => ErrorKind::Conflict,
            BindingError::Filter(unavailable) => return unavailable.clone().into(),
            BindingError::TooManyBindings => ErrorKind::Invalid,
            BindingError::Changed { .. } => ErrorKind::Precondition,
            BindingError::Store(_) => ErrorKind::Internal,
            _ => ErrorKind::Malformed,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<Unavailable> for PlanError {
    fn from(error: Unavailable) -> Self {
        Self::of_reason(ErrorKind::Invalid, &Reason::of(&error)).with_code(error.missing_part())
    }
}

impl From<ListError> for PlanError {
    fn from(error: ListError) -> Self {
        let kind = match &error {
            ListError::BadPattern { .. }
            | ListError::NeedsWatch { .. }
            | ListError::TooManyProperties { .. }
            | ListError::PropertyTooLong { .. }
            // The client can succeed by requesting fewer topics.
            | ListError::TooManyTopics { .. }
            | ListError::ResponseTooLarge { .. } => ErrorKind::Malformed,
            ListError::TooManyListings { .. }
            | ListError::TooManyWaiting { .. }
            | ListError::MemoryTimeout { .. } => ErrorKind::Busy,
            ListError::Aborted => ErrorKind::Unavailable,
            _ => ErrorKind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<AdminListError> for PlanError {
    fn from(error: AdminListError) -> Self {
        match error {
            AdminListError::NoNamespace => {
                Self::not_found(error.to_string()).with_code(Some(ErrorCode::MissingNamespace))
            }
            AdminListError::Cluster(reason) => Self::new(ErrorKind::Unavailable, reason),
            AdminListError::Listing(error) => error.into(),
        }
    }
}
