//! Components in OCI registries, and their cosign signatures.
//!
//! The command line uses [`pull`] and [`push`]. The server uses only [`TrustedKeys`], which needs no network: the
//! evidence that `pull` collects travels with the upload.
//!
//! Reading order, bottom-up: `manifest`, `keys` and `signature` for verification; `reference`, `credentials`,
//! `challenge`, `link` and `repository` for access to a registry; then `pull` and `push`.

mod challenge;
mod credentials;
mod error;
mod keys;
mod link;
mod manifest;
mod pull;
mod push;
mod reference;
mod repository;
mod signature;

pub use credentials::docker_config_path;
pub use error::OciError;
pub use keys::TrustedKeys;
pub use pull::{Pulled, pull};
pub use push::push;
pub use reference::Reference;
pub use signature::SignatureError;
