//! Sources of artifacts, and an artifact on its way into the registry.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use weir_runtime::Description;
use weir_types::{ClassName, Form, Key, Scope};

use crate::checksums::Checksums;
use crate::persistence::StagedArtifact;
use crate::records::{Origin, VersionRecord};
use crate::version::Version;

/// The source of an artifact.
#[derive(Clone, Debug)]
pub enum Source {
    /// A file in the plugin directory that has stopped changing. It can be a native library or a component.
    File(PathBuf),
    /// An artifact uploaded through the REST API. Only components are accepted.
    Upload {
        /// The class named in the request. The artifact must declare the same class, without the tenant.
        class: ClassName,
        /// The artifact.
        bytes: Bytes,
        /// The CRC32 declared in the request (`X-Weir-Crc32`). Verified if present.
        crc32: Option<u32>,
        /// The SHA-256 declared in the request (`X-Weir-Sha256`), in hex. Verified if present.
        sha256: Option<String>,
        /// The evidence of the artifact's signatures, of at most [`MAX_SIGNATURE_BYTES`](crate::MAX_SIGNATURE_BYTES).
        signature: Option<String>,
        /// New configuration for the class. It is validated with the artifact, and both are activated or
        /// neither. `None` keeps the current configuration.
        config: Option<Value>,
        /// Whether to accept the artifact even if it was rolled back before.
        force: bool,
        /// The sender, as shown in the extension list: `an upload from 127.0.0.1:41000`.
        from: String,
    },
    /// A component or [`Reference`](crate::Reference) that a RocketMQ group registers for itself (request 302).
    Group {
        /// The topic and group.
        group: Scope,
        /// The class named in the request. A component must declare the same class; a reference declares
        /// none.
        class: ClassName,
        /// The artifact, or the text of the reference.
        bytes: Bytes,
        /// The sender.
        from: String,
    },
}

/// The content of an upload request, before its class is known. [`Source::Upload`] describes the fields.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields are those of `Source::Upload`")]
pub struct Upload {
    pub bytes: Bytes,
    pub crc32: Option<u32>,
    pub sha256: Option<String>,
    pub signature: Option<String>,
    pub config: Option<Value>,
    pub force: bool,
    pub from: String,
}

impl Upload {
    /// Returns the source that registers this upload as `class`.
    pub fn into_source(self, class: ClassName) -> Source {
        let Self { bytes, crc32, sha256, signature, config, force, from } = self;
        Source::Upload { class, bytes, crc32, sha256, signature, config, force, from }
    }
}

/// An artifact that has been read and checksummed and is waiting to be registered.
pub(crate) struct IncomingArtifact {
    /// The scope to register in.
    pub scope: Scope,
    pub bytes: Bytes,
    pub checksums: Checksums,
    pub origin: Origin,
    pub signature: Option<Arc<str>>,
    /// The class named in the request.
    pub declared: Option<ClassName>,
    /// The configuration uploaded with the artifact.
    pub config: Option<Arc<Value>>,
    /// Whether to activate without a trial, even if the artifact was rolled back or rejects a binding's
    /// configuration.
    pub force: bool,
    pub loading: Loading,
}

/// The expensive results of a first attempt to register an artifact, which later attempts use again.
#[derive(Default)]
pub(crate) struct Loading {
    pub version: OnceLock<Arc<Version>>,
    pub staged: Mutex<Option<StagedArtifact>>,
}

impl IncomingArtifact {
    /// Returns the registry key for this artifact as `class`.
    pub(crate) fn key(&self, class: &ClassName) -> Key {
        Key { scope: self.scope.clone(), class: class.clone() }
    }

    /// Returns the record of this artifact as a version that is registered now.
    pub(crate) fn record(&self, description: &Description, form: Form) -> VersionRecord {
        let record = VersionRecord::new(description, self.checksums.clone(), form, self.origin.clone());
        let source_digest = weir_runtime::source_digest(&self.bytes).map(str::to_owned);
        VersionRecord { signature: self.signature.clone(), source_digest, ..record }
    }
}
