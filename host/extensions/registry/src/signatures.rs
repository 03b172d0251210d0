//! Signatures of artifacts. The registry stores their evidence as text, and leaves its meaning to a verifier.

use std::io;
use std::path::{Path, PathBuf};

use crate::errors::RegisterError;
use crate::loader::read_artifact;

/// Maximum size of the evidence of an artifact's signatures. It is stored with each version.
pub const MAX_SIGNATURE_BYTES: u64 = 64 << 10;

/// What is appended to the name of a file in the plugin directory to find its signature.
pub(crate) const BUNDLE_SUFFIX: &str = ".sigstore.json";

/// Decides which artifacts are signed by a trusted key.
pub trait SignatureVerifier: std::fmt::Debug + Send + Sync {
    /// Checks that `signature` is evidence for exactly these bytes.
    ///
    /// # Errors
    /// Returns the reason why it is not.
    fn verify(&self, artifact: &[u8], signature: &str) -> Result<(), String>;
}

/// Returns where the signature of a file in the plugin directory is.
pub(crate) fn bundle_path(artifact: &Path) -> PathBuf {
    let mut path = artifact.as_os_str().to_owned();
    path.push(BUNDLE_SUFFIX);
    path.into()
}

/// Reads the signature of a file in the plugin directory, if it has one.
pub(crate) fn read_bundle(artifact: &Path) -> Result<Option<String>, RegisterError> {
    let path = bundle_path(artifact);
    let unusable = |reason: &str| RegisterError::BadSignature(format!("{} {reason}", path.display()));
    match read_artifact(&path, MAX_SIGNATURE_BYTES) {
        Ok(bytes) => match weir_text::decode(&bytes) {
            Ok(text) => Ok(Some(text.into_owned())),
            Err(error) => Err(unusable(&format!("is not text: {error}"))),
        },
        Err(RegisterError::Read(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(RegisterError::Read(error)) => {
            Err(RegisterError::Read(io::Error::new(error.kind(), format!("{}: {error}", path.display()))))
        }
        Err(_too_large) => Err(unusable(&format!("is larger than {MAX_SIGNATURE_BYTES} bytes"))),
    }
}
