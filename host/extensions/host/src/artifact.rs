//! What is registered, and the result.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use weir_registry::{ExtensionInfo, Upload};

use crate::error::describe;

/// The source of a version or rollback, in logs and records.
pub(crate) const CALLER: &str = "the embedding program";

/// A WebAssembly component for [`Host::register`](crate::Host::register). A reference to bytes converts into one.
#[derive(Clone)]
#[must_use]
pub struct Artifact {
    pub(crate) class: Option<String>,
    pub(crate) upload: Upload,
}

impl Artifact {
    /// Takes the bytes of a component.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        let (bytes, from) = (Bytes::from(bytes.into()), CALLER.to_owned());
        let upload =
            Upload { bytes, crc32: None, sha256: None, signature: None, config: None, force: false, from };
        Self { class: None, upload }
    }

    /// Requires that the component declares this class.
    pub fn class(self, class: impl Into<String>) -> Self {
        Self { class: Some(class.into()), ..self }
    }

    /// Requires that the bytes have this CRC-32.
    pub fn crc32(mut self, checksum: u32) -> Self {
        self.upload.crc32 = Some(checksum);
        self
    }

    /// Requires that the bytes have this SHA-256, in hex.
    pub fn sha256(mut self, digest: impl Into<String>) -> Self {
        self.upload.sha256 = Some(digest.into());
        self
    }

    /// Replaces the configuration of the class in the same step as its version.
    pub fn config(mut self, config: Value) -> Self {
        self.upload.config = Some(config);
        self
    }

    /// Activates the version even if it was rolled back before or rejects a chain's configuration.
    pub fn force(mut self) -> Self {
        self.upload.force = true;
        self
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Artifact {
    fn from(bytes: &T) -> Self {
        Self::new(bytes.as_ref())
    }
}

impl fmt::Debug for Artifact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Artifact")
            .field("class", &self.class)
            .field("size", &self.upload.bytes.len())
            .finish_non_exhaustive()
    }
}

/// The effect of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Registration {
    /// The class is new.
    Activated(Extension),
    /// The class had another version.
    Replaced(Extension),
    /// These bytes were already active.
    Unchanged(Extension),
}

impl Registration {
    /// Returns the class with its active version.
    pub fn extension(&self) -> &Extension {
        let (Self::Activated(extension) | Self::Replaced(extension) | Self::Unchanged(extension)) = self;
        extension
    }
}

/// A class and its active version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extension {
    /// The class name.
    pub class: String,
    /// What it implements: `filter`, `transform` or `lister`.
    pub kinds: Vec<String>,
    /// The version that the artifact declares.
    pub version: String,
    /// The CRC-32 of the artifact. A built-in class has none.
    pub crc32: Option<u32>,
    /// The SHA-256 of the artifact, in hex. A built-in class has none.
    pub sha256: Option<String>,
    /// The configuration of the class.
    pub config: Option<Value>,
    /// Why a version or configuration was last refused.
    pub last_error: Option<String>,
}

impl Extension {
    pub(crate) fn new(ExtensionInfo { summary, config, last_error, .. }: ExtensionInfo) -> Self {
        Self {
            class: summary.class,
            kinds: summary.kinds,
            version: summary.version,
            crc32: u32::from_str_radix(&summary.crc32, 16).ok(),
            sha256: Some(summary.sha256).filter(|digest| !digest.is_empty()),
            config,
            last_error: last_error.map(|reason| describe(&reason)),
        }
    }
}

/// The work of a class's active version in all chains and listers, since it was loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Messages that it accepted or transformed.
    pub accepted: u64,
    /// Messages that it rejected.
    pub rejected: u64,
    /// Messages that it rescheduled.
    pub rescheduled: u64,
    /// Messages on which it failed. Each attempt counts.
    pub failed: u64,
    /// Listings that it answered.
    pub listings: u64,
    /// The time spent in its calls.
    pub time: Duration,
}

impl Counters {
    pub(crate) fn new(ExtensionInfo { counts, .. }: ExtensionInfo) -> Self {
        Self {
            accepted: counts.accepted,
            rejected: counts.rejected,
            rescheduled: counts.rescheduled,
            failed: counts.failed,
            listings: counts.answered,
            time: Duration::from_micros(counts.micros),
        }
    }
}
