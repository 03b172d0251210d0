//! Artifact checksums.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weir_model::Registered;
use weir_types::{ClassName, yielding_chunks};

use crate::errors::RegisterError;

/// Checksums of an artifact. The CRC32 shows whether a registration has changed, and the SHA-256 is the
/// artifact's identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksums {
    /// CRC32, as computed by zip and Java.
    pub crc32: u32,
    /// SHA-256, in lower-case hex.
    pub sha256: String,
    /// Size in bytes.
    pub size: u64,
}

impl Checksums {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let (mut crc32, mut sha256) = (crc32fast::Hasher::new(), Sha256::new());
        for chunk in yielding_chunks(bytes) {
            crc32.update(chunk);
            sha256.update(chunk);
        }
        Self {
            crc32: crc32.finalize(),
            sha256: HEXLOWER.encode(&sha256.finalize()),
            size: bytes.len() as u64,
        }
    }

    /// Checks that a different artifact for `class` does not have the CRC32 of this registered one.
    pub(crate) fn check_distinct(&self, new: &Self, class: &ClassName) -> Result<(), RegisterError> {
        if self.crc32 != new.crc32 {
            return Ok(());
        }
        let (registered, found) = (self.sha256.clone(), new.sha256.clone());
        Err(RegisterError::ChecksumConflict { class: class.clone(), crc32: new.crc32, registered, found })
    }

    /// Returns the outcome of registering this artifact as `class`.
    pub(crate) fn outcome(&self, class: &ClassName, unchanged: bool, replaced: bool) -> Registered {
        Registered {
            class: class.to_string(),
            crc32: format!("{:08x}", self.crc32),
            sha256: self.sha256.clone(),
            unchanged,
            replaced,
            ..Registered::default()
        }
    }
}

/// Returns the digest that identifies an artifact: its SHA-256 in lower-case hex.
pub fn digest_of(artifact: &[u8]) -> String {
    Checksums::of(artifact).sha256
}
