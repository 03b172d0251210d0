//! Pulls a component and the evidence of its signatures.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::OciError;
use crate::manifest::{Descriptor, Digest};
use crate::reference::{Reference, Target};
use crate::repository::Repository;
use crate::signature::{MAX_SIGNATURES, SignedClaim, image_evidence};

/// The start of the media type of a Sigstore bundle, whatever its version.
const BUNDLE_TYPE: &str = "application/vnd.dev.sigstore.bundle";

/// The artifact type that cosign lists for a bundle in a registry without the referrers API.
const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";

const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";

/// Maximum size of a signature's blob. Larger bundles are attestations, such as a list of dependencies.
const MAX_SIGNATURE_BLOB_BYTES: u64 = 64 << 10;

/// A component from a registry.
#[derive(Debug)]
pub struct Pulled {
    /// The component. It has the digest that its manifest names.
    pub component: Vec<u8>,
    /// The evidence for [`TrustedKeys::verify`](crate::TrustedKeys::verify), if the image has signatures.
    pub signature: Option<String>,
    /// The reference with the digest of the manifest.
    pub pinned: Reference,
}

/// Pulls a component of at most `max_size` bytes. `docker_config` is read only if the registry asks for credentials.
///
/// # Errors
/// See [`OciError`].
pub async fn pull(
    reference: &Reference,
    docker_config: Option<&Path>,
    max_size: u64,
) -> Result<Pulled, OciError> {
    let mut repository = Repository::open(reference, "pull", docker_config).await?;
    let found = repository.manifest(&reference.target).await?;
    let (bytes, manifest) = found.ok_or_else(|| OciError::NotFound(reference.image()))?;
    let component = repository.blob(manifest.component().map_err(OciError::Invalid)?, max_size).await?;
    // The caller may load it, and a native library would run unconfined.
    if !wasmparser::Parser::is_component(&component) {
        return Err(OciError::Invalid("its layer is not a WebAssembly component".to_owned()));
    }
    let digest = Digest::of(&bytes);
    let mut claims = bundle_claims(&mut repository, &digest).await?;
    claims.extend(tag_claims(&mut repository, &digest).await?);
    let signature = (!claims.is_empty()).then(|| image_evidence(&bytes, &claims));
    Ok(Pulled { component, signature, pinned: reference.pinned(digest) })
}

/// Returns the signatures that cosign 3 stores as referrers.
async fn bundle_claims(
    repository: &mut Repository<'_>,
    subject: &Digest,
) -> Result<Vec<SignedClaim>, OciError> {
    let may_be_bundle = |referrer: &Descriptor| {
        referrer.artifact_type.as_ref().is_none_or(|kind| kind.starts_with(BUNDLE_TYPE) || kind == EMPTY_TYPE)
    };
    let mut claims = Vec::new();
    for referrer in newest(repository.referrers(subject).await?, may_be_bundle) {
        let Ok(digest) = Digest::parse(&referrer.digest) else { continue };
        let Some((_, manifest)) = repository.manifest(&Target::Digest(digest)).await? else { continue };
        let is_bundle = |layer: &&Descriptor| layer.media_type.starts_with(BUNDLE_TYPE) && is_small(layer);
        if let Some(layer) = manifest.layers.iter().flatten().find(is_bundle) {
            claims.extend(SignedClaim::of_bundle(&repository.blob(layer, MAX_SIGNATURE_BLOB_BYTES).await?));
        }
    }
    Ok(claims)
}

/// Returns the signatures that cosign 2 stores under the tag `sha256-DIGEST.sig`.
async fn tag_claims(repository: &mut Repository<'_>, subject: &Digest) -> Result<Vec<SignedClaim>, OciError> {
    let tag = Target::Tag(format!("sha256-{}.sig", subject.hex()));
    let (_, manifest) = repository.manifest(&tag).await?.unwrap_or_default();
    let mut claims = Vec::new();
    for layer in newest(manifest.layers.unwrap_or_default(), is_small) {
        if let Some(signature) = layer.annotations.get(SIGNATURE_ANNOTATION).cloned() {
            let payload = STANDARD.encode(repository.blob(&layer, MAX_SIGNATURE_BLOB_BYTES).await?);
            claims.push(SignedClaim::SimpleSigning { payload, signature });
        }
    }
    Ok(claims)
}

/// Returns the last selected entries, because cosign appends. Each of the two formats gets half of the limit.
fn newest(all: Vec<Descriptor>, select: impl Fn(&Descriptor) -> bool) -> Vec<Descriptor> {
    all.into_iter().rev().filter(select).take(MAX_SIGNATURES / 2).collect()
}

fn is_small(layer: &Descriptor) -> bool {
    layer.size <= MAX_SIGNATURE_BLOB_BYTES
}
