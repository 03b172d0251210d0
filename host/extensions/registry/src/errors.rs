//! Errors from registration, configuration, rollback, removal and lookup.

use std::io;
use std::path::PathBuf;

use weir_model::ErrorCode;
use weir_runtime::{NotAnArtifact, OpenError};
use weir_text::{Reason, Remedy};
use weir_types::{ClassName, Kind};

use crate::options::{MAX_CANDIDATES, MAX_GROUP_BYTES, MAX_GROUPS};

/// The reason why an artifact was not registered. The active version, if any, is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// The artifact exceeds the size limit.
    #[error("the artifact has {size} bytes; the limit is {limit}{note}", note = Remedy::ServerNote("plugins.max-artifact-size"))]
    TooLarge {
        /// The announced or measured size, in bytes.
        size: u64,
        /// The size limit, in bytes.
        limit: u64,
    },
    /// The bytes are truncated, or are neither a WebAssembly component nor a shared library.
    #[error("not an extension: {0}")]
    NotAnArtifact(NotAnArtifact),
    /// A native library was uploaded. That is not allowed, because it would run with weir's permissions.
    #[error(
        "the artifact is a native library, which can be loaded only from the plugin directory; \
             upload a WebAssembly component instead"
    )]
    NativeOverSocket,
    /// The native library with this digest is not on the configured allow list.
    #[error("native library with sha256 {0} is not listed in plugins.native-sha256")]
    NativeNotAllowed(String),
    /// Signatures are required and the artifact has none. The text is the remedy.
    #[error("the artifact is not signed, and plugins.trusted-keys requires a signature; {0}")]
    Unsigned(String),
    /// Signatures are required and that of the artifact is not valid.
    #[error("the artifact has no valid signature (plugins.trusted-keys): {0}")]
    BadSignature(String),
    /// The artifact cannot be loaded or violates the contract.
    #[error("{0}")]
    Rejected(Reason),
    /// A native library crashed or exited the child process that loaded or configured it.
    #[error("{0}")]
    Crashed(String),
    /// The class is built in and cannot be replaced.
    #[error("{0} is built into weir and cannot be replaced; use a different class name")]
    BuiltIn(ClassName),
    /// A different artifact with the same CRC32 is registered. Clients that compare checksums would confuse
    /// the two.
    #[error(
        "{class}: another artifact with the same crc32 {crc32:08x} is registered (registered sha256 \
             {registered}, new sha256 {found}); modify the artifact, for example its version number"
    )]
    ChecksumConflict {
        /// The class.
        class: ClassName,
        /// The CRC32 of both artifacts.
        crc32: u32,
        /// SHA-256 of the registered artifact.
        registered: String,
        /// SHA-256 of the new artifact.
        found: String,
    },
    /// The checksum declared in the request does not match the artifact.
    #[error("the artifact has {which} {actual}, but the request declared {declared}")]
    ChecksumMismatch {
        /// `crc32` or `sha256`.
        which: &'static str,
        /// The checksum in the request.
        declared: String,
        /// The computed checksum.
        actual: String,
    },
    /// The artifact declares a different class than the request.
    #[error("the artifact declares class {found}, but was uploaded as {declared}")]
    ClassMismatch {
        /// The class in the request.
        declared: ClassName,
        /// The class that the artifact declares.
        found: ClassName,
    },
    /// The artifact declares a name with a tenant.
    #[error(
        "the artifact declares class {0}, but a declared name cannot contain @; declare {base}, and name the tenant \
         when you upload it{note}",
        note = Remedy::ServerNote("weir extension register FILE --tenant TENANT"),
        base = .0.base()
    )]
    DeclaresTenant(ClassName),
    /// A RocketMQ group used the name of a tenant's class for its own registration.
    #[error(
        "{0} is the name of a tenant's class, which a RocketMQ group cannot use; choose a name without @"
    )]
    TenantClassInGroup(ClassName),
    /// The tenant has as many classes as it may have.
    #[error(
        "tenant {tenant} may have at most {limit} classes (plugins.max-tenant-extensions); remove one, or ask the \
         operator to raise the limit"
    )]
    TenantLimitReached {
        /// The tenant.
        tenant: String,
        /// The maximum number of classes.
        limit: usize,
    },
    /// A file declares a class whose active version is an upload that all instances share.
    #[error(
        "class {0} was uploaded to the shared state (gateway.state), which takes precedence over a file; upload \
         this version too, or remove the class first"
    )]
    SharedUpload(ClassName),
    /// Another file in the plugin directory already provides this class.
    #[error("class {class} is already provided by {}; remove one of the two files", first.display())]
    SourceConflict {
        /// The class.
        class: ClassName,
        /// The file that already provides the class.
        first: PathBuf,
    },
    /// The file previously provided a different class, which is still in use.
    #[error(
        "the file now declares {class}, but it provides {previous}, which is in use as a {kind}; put \
             {class} in a separate file, or stop using {previous} first"
    )]
    ClassChanged {
        /// The class that the file now declares.
        class: ClassName,
        /// The active class that the file provides.
        previous: ClassName,
        /// How the active class is used.
        kind: Kind,
    },
    /// The class is in use as a kind that this artifact does not implement.
    #[error("{class} is in use as a {expected}, but the artifact is a {}", format_kinds(found))]
    WrongKind {
        /// The class.
        class: ClassName,
        /// How the class is used.
        expected: Kind,
        /// The kinds that the artifact declares.
        found: Vec<Kind>,
    },
    /// The artifact rejects the class configuration.
    #[error("{0} rejects its configuration: {1}")]
    ConfigRejected(ClassName, ConfigRejection),
    /// The artifact rejects the configuration of a binding.
    #[error(
        "{0}: this version rejects the configuration of a binding, {1}: {2} (weir filter list shows the \
             bindings)"
    )]
    BindingConfigRejected(ClassName, Box<serde_json::Value>, Box<ConfigRejection>),
    /// The file cannot be read.
    #[error("cannot read the file: {0}")]
    Read(#[source] io::Error),
    /// A process has the file open for writing.
    #[error("the file is open for writing, and is loaded once its writer has closed it")]
    BeingWritten,
    /// A library that the native library finds through `$ORIGIN` cannot be used.
    #[error("the library needs {}: {}", .0.display(), .1)]
    Sibling(PathBuf, Box<RegisterError>),
    /// The upload includes a configuration, but the configuration file already sets one.
    #[error("{}", describe_set_by_file(.0))]
    ConfigSetByFile(ClassName),
    /// This artifact was active before and was rolled back.
    #[error("{class}: version {version} was rolled back and is not accepted again ({remedy}): {reason}")]
    RolledBack {
        /// The class.
        class: ClassName,
        /// The version that the artifact declares.
        version: String,
        /// The reason for the rollback.
        reason: String,
        /// The remedy to show to the user.
        remedy: Reason,
    },
    /// The class has no active version to compare a candidate with.
    #[error(
        "{0} is not registered; a candidate is compared with the active version, so register one \
             first"
    )]
    NoActiveVersion(ClassName),
    /// The candidate is identical to the active version.
    #[error(
        "{0}: this artifact is already active with the same configuration; a candidate must \
             differ in its artifact or configuration"
    )]
    AlreadyActive(ClassName),
    /// The limit on candidates has been reached.
    #[error(
        "the limit of {MAX_CANDIDATES} candidates has been reached; promote or remove one (weir extension \
             remove CLASS --shadow)"
    )]
    TooManyCandidates,
    /// The tenant of the class has reached its limit on candidates.
    #[error("a tenant may have {} candidates; promote or remove one", crate::options::MAX_TENANT_CANDIDATES)]
    TooManyTenantCandidates,
    /// The class has no candidate to promote.
    #[error("{0} has no candidate; upload one with weir extension register FILE --shadow")]
    NoCandidate(ClassName),
    /// The limit on registrations by RocketMQ groups has been reached.
    #[error(
        "registrations by RocketMQ groups have reached the limit of {MAX_GROUPS} groups or {} MiB of \
             artifacts; remove one (weir extension remove CLASS --scope TOPIC@GROUP)",
        MAX_GROUP_BYTES >> 20
    )]
    GroupLimitReached,
    /// The registration could not be persisted.
    #[error("cannot persist the registration: {0}")]
    Store(#[source] io::Error),
}

impl From<OpenError> for RegisterError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Crashed(reason) => Self::Crashed(reason),
            OpenError::Rejected(reason) => Self::Rejected(reason),
        }
    }
}

impl RegisterError {
    pub(crate) fn rejected(reason: String) -> Self {
        Self::Rejected(reason.into())
    }

    /// Returns whether a retry with the same bytes may succeed, because the cause may be a lack of time,
    /// memory or disk space.
    pub(crate) fn may_be_transient(&self) -> bool {
        match self {
            Self::Rejected(_) | Self::Crashed(_) | Self::Read(_) | Self::Store(_) | Self::BeingWritten => {
                true
            }
            Self::ConfigRejected(_, rejection) => rejection.may_pass,
            Self::BindingConfigRejected(_, _, rejection) => rejection.may_pass,
            Self::Sibling(_, error) => error.may_be_transient(),
            _ => false,
        }
    }

    /// Returns whether the file or a sibling is open for writing.
    pub(crate) fn is_being_written(&self) -> bool {
        match self {
            Self::Sibling(_, error) => error.is_being_written(),
            error => matches!(error, Self::BeingWritten),
        }
    }

    /// Returns whether the artifact is truncated or still being written.
    pub(crate) fn is_truncated(&self) -> bool {
        self.is_being_written() || matches!(self, Self::NotAnArtifact(NotAnArtifact::Truncated(_)))
    }
}

/// The rejection of a configuration.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}{reason}", path_prefix(path))]
pub struct ConfigRejection {
    /// JSON pointer to the invalid value. Empty for the whole configuration.
    pub(crate) path: String,
    pub(crate) reason: Reason,
    /// Whether the call into the extension failed instead of returning an error.
    pub(crate) call_failed: bool,
    /// Whether that failure was the crash of a native library.
    pub(crate) crashed: bool,
    /// Whether that failure was a missed deadline.
    pub(crate) is_late: bool,
    /// Whether it is an error of a native library's constructor, which may depend on something outside.
    pub(crate) may_pass: bool,
    /// Whether that error is known to be temporary. It then counts as a failed call.
    pub(crate) is_temporary: bool,
}

impl ConfigRejection {
    /// Creates a rejection of the whole configuration.
    pub(crate) fn whole(reason: impl Into<Reason>) -> Self {
        Self {
            path: String::new(),
            reason: reason.into(),
            call_failed: false,
            crashed: false,
            is_late: false,
            may_pass: false,
            is_temporary: false,
        }
    }
}

/// The reason why a configuration was not applied. The active configuration is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The class is not registered.
    #[error("{0} is not registered")]
    Missing(ClassName),
    /// The configuration file sets the class configuration.
    #[error("{}", describe_set_by_file(.0))]
    SetByFile(ClassName),
    /// The extension rejects the configuration.
    #[error("{0} rejects this configuration: {1}")]
    Rejected(ClassName, ConfigRejection),
    /// The configuration could not be persisted.
    #[error("cannot persist the configuration: {0}")]
    Store(#[source] io::Error),
}

/// The reason why a class was not rolled back. The active version is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RollbackError {
    /// The class is not registered.
    #[error("{0} is not registered")]
    Missing(ClassName),
    /// The class is built in.
    #[error("cannot roll back {0}: it is built into weir and has only one version")]
    BuiltIn(ClassName),
    /// No previous version is retained.
    #[error(
        "cannot roll back {class}: no version before {version} is retained; rolled-back versions are \
             not eligible{note}", note = Remedy::ServerNote("see plugins.keep-versions")
    )]
    NoPreviousVersion {
        /// The class.
        class: ClassName,
        /// The version that the active artifact declares.
        version: String,
    },
    /// No automatic rollback waits for acceptance.
    #[error("{0} has no automatic rollback that waits to be accepted; nothing has changed")]
    NothingToAccept(ClassName),
    /// The previous version is no longer usable.
    #[error("cannot roll back {class} to version {version}: {reason}")]
    Rejected {
        /// The class.
        class: ClassName,
        /// The version that the previous artifact declares.
        version: String,
        /// The reason why it is unusable.
        reason: Reason,
    },
    /// The rollback could not be persisted.
    #[error("cannot persist the rollback: {0}")]
    Store(#[source] io::Error),
}

/// The reason why a version that has crashed was not activated again.
#[derive(Debug, thiserror::Error)]
pub enum ActivateError {
    /// The class is not registered.
    #[error("{0} is not registered")]
    Missing(ClassName),
    /// Its active version has not crashed.
    #[error("{0} is not marked as failed on this instance; nothing has changed")]
    NotFailed(ClassName),
    /// The mark could not be removed.
    #[error("cannot remove the record of the crash: {0}")]
    Store(#[source] io::Error),
}

/// The reason why an extension was not removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveError {
    /// The class is not registered.
    #[error("{0} is not registered")]
    Missing(ClassName),
    /// The class is built in.
    #[error("{0} is built into weir and cannot be removed")]
    BuiltIn(ClassName),
    /// A binding or the listing configuration uses the class.
    #[error("{class} is in use as {} ({}), or force the removal", describe_usage(*kind).0, describe_usage(*kind).1)]
    InUse {
        /// The class.
        class: ClassName,
        /// How the class is used.
        kind: Kind,
    },
    /// The class has no candidate.
    #[error("{0} has no candidate")]
    NoCandidate(ClassName),
    /// The removal could not be persisted, and nothing was removed.
    #[error("cannot persist the removal: {0}")]
    Store(#[source] io::Error),
}

impl RemoveError {
    /// Returns the message without the commands that it advises, if it has any.
    pub fn without_commands(&self) -> Option<String> {
        let Self::InUse { class, kind } = self else { return None };
        Some(format!("{class} is in use as {}", describe_usage(*kind).0))
    }
}

/// The reason why an extension cannot be called at all. A call that fails is a
/// [`CallFailure`](weir_types::CallFailure) instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The class is not registered.
    #[error("{class} is not registered")]
    Missing {
        /// The requested class.
        class: ClassName,
    },
    /// The class does not implement the requested kind.
    #[error("{class} is not a {expected}")]
    WrongKind {
        /// The requested class.
        class: ClassName,
        /// The requested kind.
        expected: Kind,
    },
    /// The extension failed to load, rejected its configuration, or could not be instantiated.
    #[error("{class} cannot be used: {reason}")]
    Rejected {
        /// The requested class.
        class: ClassName,
        /// The cause.
        reason: Reason,
    },
    /// A native library's constructor has failed temporarily.
    #[error("{class} cannot create an instance at the moment: {reason}")]
    Temporary {
        /// The requested class.
        class: ClassName,
        /// The cause.
        reason: Reason,
    },
}

impl Unavailable {
    /// Returns the code for the class or table that is missing, if that is the cause.
    pub fn missing_part(&self) -> Option<ErrorCode> {
        let needs_table = |remedy: &Remedy| matches!(remedy, Remedy::CreateTable(_) | Remedy::RenewTable(_));
        match self {
            Self::Missing { .. } => Some(ErrorCode::MissingClass),
            Self::Rejected { reason, .. } if reason.remedies().any(needs_table) => {
                Some(ErrorCode::MissingTable)
            }
            _ => None,
        }
    }

    /// Returns the requested class.
    pub fn class(&self) -> &ClassName {
        match self {
            Self::Missing { class }
            | Self::WrongKind { class, .. }
            | Self::Rejected { class, .. }
            | Self::Temporary { class, .. } => class,
        }
    }
}

fn describe_set_by_file(class: &ClassName) -> String {
    let class = class.as_str();
    format!("extensions.{class:?}.config is set in the configuration file and cannot be changed at run time")
}

/// Describes how a class is used, the effect of removing it, and how to stop using it. The second part has the commands.
fn describe_usage(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Filter => (
            "a filter, and removing it would pause its subscriptions; remove it from its bindings, and remove group \
             references to it",
            "weir filter list, weir filter unbind, weir extension list",
        ),
        Kind::Transform => (
            "a step of a binding, and removing it would pause its subscriptions; remove it from its bindings",
            "weir filter list, weir filter unbind",
        ),
        Kind::Lister => (
            "the lister, and without it topics cannot be listed; choose another",
            "weir listing use, or the key listing.class",
        ),
    }
}

/// Formats a JSON pointer as a message prefix.
pub(crate) fn path_prefix(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!("at {path}: ") }
}

/// Formats kinds for a message: `filter and lister`.
pub(crate) fn format_kinds(kinds: &[Kind]) -> String {
    kinds.iter().map(|kind| kind.as_str()).collect::<Vec<_>>().join(" and ")
}

/// A registration error, with the affected class if it is known.
pub(crate) struct RegisterFailure {
    pub class: Option<ClassName>,
    /// Digest of the file, if it could be read.
    pub sha256: Option<String>,
    pub error: RegisterError,
}

impl From<RegisterFailure> for RegisterError {
    fn from(failure: RegisterFailure) -> Self {
        failure.error
    }
}
