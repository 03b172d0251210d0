//! The error type, and the kind of each internal error.

use std::time::Duration;
use std::{fmt, io};

use weir_filter::Paused;
use weir_listing::ListError;
use weir_registry::{ConfigError, RegisterError, RemoveError, RollbackError, Unavailable};
use weir_text::{Reason, Remedy, TableOption, reason};
use weir_types::ClassName;

/// The reason why a call failed. Its text includes the cause, and may change between releases.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The program has not called [`run_child_if_requested`](crate::run_child_if_requested).
    Setup,
    /// A file, directory or thread is not available.
    Io,
    /// A name or another argument is malformed or exceeds a limit.
    InvalidInput,
    /// The class is not registered, or the table does not exist.
    NotFound,
    /// An artifact, a configuration or the use of a class was refused. Nothing has changed.
    Refused,
    /// A lister gave no result.
    Failed,
    /// A class or table of the chain is missing, or a class fails on every message. No message of the batch has an outcome.
    #[non_exhaustive]
    Paused {
        /// The time after which the batch is worth evaluating again.
        retry_after: Duration,
    },
}

// These are functions, because `From` would put the internal types into the public API.
impl Error {
    /// Returns the category.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self { kind, message: describe(&message) }
    }

    pub(crate) fn invalid(reason: impl fmt::Display) -> Self {
        Self::new(ErrorKind::InvalidInput, reason)
    }

    pub(crate) fn refused(reason: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Refused, reason)
    }

    pub(crate) fn paused(Paused { reason, retry_after }: Paused) -> Self {
        Self::new(ErrorKind::Paused { retry_after }, reason)
    }

    pub(crate) fn of_lookup(error: Unavailable) -> Self {
        let is_missing = matches!(error, Unavailable::Missing { .. });
        Self::new(if is_missing { ErrorKind::NotFound } else { ErrorKind::Refused }, error)
    }

    pub(crate) fn of_registration(error: RegisterError) -> Self {
        match error {
            RegisterError::Store(_) => Self::new(ErrorKind::Io, error),
            RegisterError::ConfigSetByFile(class) => Self::fixed_config(&class),
            RegisterError::BindingConfigRejected(class, config, reason) => Self::refused(reason!(
                "{class}: this version rejects the configuration of a chain, {config}: {reason}"
            )),
            RegisterError::RolledBack { class, version, reason, .. } => Self::refused(format!(
                "{class}: version {version} was rolled back, and is accepted again only with Artifact::force: {reason}"
            )),
            _ => Self::refused(error),
        }
    }

    pub(crate) fn of_config(error: ConfigError) -> Self {
        match error {
            ConfigError::Missing(_) => Self::new(ErrorKind::NotFound, error),
            ConfigError::Store(_) => Self::new(ErrorKind::Io, error),
            ConfigError::SetByFile(class) => Self::fixed_config(&class),
            _ => Self::refused(error),
        }
    }

    pub(crate) fn of_rollback(error: RollbackError) -> Self {
        match error {
            RollbackError::Missing(_) => Self::new(ErrorKind::NotFound, error),
            RollbackError::Store(_) => Self::new(ErrorKind::Io, error),
            _ => Self::refused(error),
        }
    }

    pub(crate) fn of_removal(error: RemoveError) -> Self {
        match error {
            RemoveError::Missing(_) => Self::new(ErrorKind::NotFound, error),
            RemoveError::Store(_) => Self::new(ErrorKind::Io, error),
            RemoveError::InUse { class, .. } => {
                Self::refused(format!("{class} is in use; drop its chains and listers first"))
            }
            _ => Self::refused(error),
        }
    }

    pub(crate) fn of_listing(error: ListError) -> Self {
        match error {
            ListError::Unavailable(error) => Self::of_lookup(error),
            ListError::TooManyProperties { .. } | ListError::PropertyTooLong { .. } => Self::invalid(error),
            _ => Self::new(ErrorKind::Failed, error),
        }
    }

    fn fixed_config(class: &ClassName) -> Self {
        Self::refused(format!(
            "Builder::configure has fixed the configuration of {class}; to change it at run time, set it with \
             Artifact::config or Host::configure instead"
        ))
    }
}

/// Returns the text of an internal error, in which each remedy names a method of this library.
pub(crate) fn describe(error: &dyn fmt::Display) -> String {
    Reason::of(error).worded(|remedy| match remedy {
        Remedy::SetHashKey => "set it with Builder::hash_key".to_owned(),
        Remedy::DescribeProtobuf => "call Chain::protobuf".to_owned(),
        Remedy::SetByteOrder => "call Chain::big_endian or Chain::little_endian".to_owned(),
        Remedy::ForceRegistration => "register it with Artifact::force".to_owned(),
        Remedy::RemoveClass => "call Host::remove".to_owned(),
        Remedy::RollBack(_) => "call Host::rollback".to_owned(),
        Remedy::CreateTable(_) => "create it with Host::put_table".to_owned(),
        Remedy::RenewTable(_) => "call Host::put_table".to_owned(),
        Remedy::PassTableOption(TableOption::Columns) => "call TableFile::columns".to_owned(),
        Remedy::PassTableOption(option) => format!("call TableFile::{} with", option.name()),
        Remedy::TableOption(option) => format!("TableFile::{}", option.name()),
        Remedy::ArtifactSizeLimit => "the limit on the size of a file".to_owned(),
        // A chain keeps its transforms in a binding that the program never sees.
        Remedy::RequiredBinding(_) => "an earlier step".to_owned(),
        Remedy::ChooseValue(_) => "call Chain::sees_original or Chain::sees_output".to_owned(),
        Remedy::ServerNote(_) => String::new(),
    })
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::new(ErrorKind::Io, error)
    }
}
