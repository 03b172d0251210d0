//! Pulls a component and the evidence of its signatures.

use std::collections::BTreeSet;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::OciError;
use crate::manifest::{Descriptor, Digest};
use crate::reference::{Reference, Target};
use crate::repository::Repository;
use crate::signature::{MAX_SIGNATURES, SIGN_PREDICATE, SignedClaim, image_evidence};

/// The start of the media type of a Sigstore bundle, whatever its version.
const BUNDLE_TYPE: &str = "application/vnd.dev.sigstore.bundle";

/// The artifact type that cosign lists for a bundle in a registry without the referrers API.
const EMPTY_TYPE: &str = "application/vnd.oci.empty.v1+json";

const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";

/// The annotation in which cosign names what a bundle states.
const PREDICATE_ANNOTATION: &str = "dev.sigstore.bundle.predicateType";

const MAX_REFERRER_PAGES: usize = 100;

/// Maximum number of referrers that are fetched. Those that the list shows to be no signatures do not count.
const MAX_FETCHED_REFERRERS: usize = 1000;

const MAX_SIGNATURES_PER_FORMAT: usize = MAX_SIGNATURES / 2;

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
    /// The limits at which the search for signatures stopped, as in "100 pages of referrers".
    pub reached_limits: BTreeSet<String>,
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
    let mut search = Search { repository, claims: Vec::new(), reached_limits: BTreeSet::new() };
    search.add_bundles(&digest).await?;
    search.add_tag(&digest).await?;
    let Search { claims, reached_limits, .. } = search;
    let signature = (!claims.is_empty()).then(|| image_evidence(&bytes, &claims));
    Ok(Pulled { component, signature, pinned: reference.pinned(digest), reached_limits })
}

/// The search for an image's signatures. It reads lists from their end, because cosign appends.
struct Search<'a> {
    repository: Repository<'a>,
    claims: Vec<SignedClaim>,
    reached_limits: BTreeSet<String>,
}

impl Search<'_> {
    /// Adds the signatures that cosign 3 stores as referrers.
    async fn add_bundles(&mut self, subject: &Digest) -> Result<(), OciError> {
        let mut claims = Vec::new();
        for (_, digest) in self.candidates(subject).await?.into_iter().rev() {
            if claims.len() == MAX_SIGNATURES_PER_FORMAT {
                self.note_signature_limit();
                break;
            }
            let Some((_, manifest)) = self.repository.manifest(&Target::Digest(digest)).await? else {
                continue;
            };
            let is_bundle =
                |layer: &&Descriptor| layer.media_type.starts_with(BUNDLE_TYPE) && is_small(layer);
            if let Some(layer) = manifest.layers.iter().flatten().find(is_bundle) {
                let bundle = self.repository.blob(layer, MAX_SIGNATURE_BLOB_BYTES).await?;
                claims.extend(SignedClaim::of_bundle(&bundle));
            }
        }
        self.claims.extend(claims);
        Ok(())
    }

    /// Returns the referrers that may be signatures, with the most promising last.
    async fn candidates(&mut self, subject: &Digest) -> Result<Vec<(Listed, Digest)>, OciError> {
        let (mut candidates, mut page) = (Vec::new(), self.repository.referrers(subject).await?);
        for number in 1.. {
            candidates.extend(page.referrers.iter().filter_map(candidate));
            candidates.sort_by_key(|(listed, _)| *listed);
            if candidates.len() > MAX_FETCHED_REFERRERS {
                candidates.drain(..candidates.len() - MAX_FETCHED_REFERRERS);
                self.reached_limits
                    .insert(format!("{MAX_FETCHED_REFERRERS} referrers that may be signatures"));
            }
            let Some(next) = page.next else { break };
            if number == MAX_REFERRER_PAGES {
                self.reached_limits.insert(format!("{MAX_REFERRER_PAGES} pages of referrers"));
                break;
            }
            page = match self.repository.more_referrers(next).await {
                Ok(page) => page,
                Err(error) if !candidates.is_empty() => {
                    self.reached_limits.insert(format!("the referrers before page {}: {error}", number + 1));
                    break;
                }
                Err(error) => return Err(error),
            };
        }
        Ok(candidates)
    }

    /// Adds the signatures that cosign 2 stores under the tag `sha256-DIGEST.sig`.
    async fn add_tag(&mut self, subject: &Digest) -> Result<(), OciError> {
        let tag = Target::Tag(format!("sha256-{}.sig", subject.hex()));
        let (_, manifest) = self.repository.manifest(&tag).await?.unwrap_or_default();
        let layers = manifest.layers.iter().flatten().rev().filter(|layer| is_small(layer));
        let signed = Vec::from_iter(
            layers.filter_map(|layer| Some((layer, layer.annotations.get(SIGNATURE_ANNOTATION)?))),
        );
        if signed.len() > MAX_SIGNATURES_PER_FORMAT {
            self.note_signature_limit();
        }
        for (layer, signature) in signed.into_iter().take(MAX_SIGNATURES_PER_FORMAT) {
            let payload = STANDARD.encode(self.repository.blob(layer, MAX_SIGNATURE_BLOB_BYTES).await?);
            self.claims.push(SignedClaim::SimpleSigning { payload, signature: signature.clone() });
        }
        Ok(())
    }

    fn note_signature_limit(&mut self) {
        self.reached_limits.insert(format!("{MAX_SIGNATURES_PER_FORMAT} signatures of each format"));
    }
}

/// What the list of referrers says about a bundle. It only guides the search, because nobody has signed it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Listed {
    WithoutPredicate,
    AsSignature,
}

/// Returns `None` for an attestation, or an artifact that is no bundle.
fn candidate(referrer: &Descriptor) -> Option<(Listed, Digest)> {
    let may_be_bundle = referrer
        .artifact_type
        .as_ref()
        .is_none_or(|kind| kind.starts_with(BUNDLE_TYPE) || kind == EMPTY_TYPE);
    let listed = match referrer.annotations.get(PREDICATE_ANNOTATION).map(String::as_str) {
        _ if !may_be_bundle => return None,
        Some(SIGN_PREDICATE) => Listed::AsSignature,
        None | Some("") => Listed::WithoutPredicate,
        Some(_) => return None,
    };
    Some((listed, Digest::parse(&referrer.digest).ok()?))
}

fn is_small(layer: &Descriptor) -> bool {
    layer.size <= MAX_SIGNATURE_BLOB_BYTES
}
