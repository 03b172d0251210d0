//! Pulls a component and the evidence of its signatures.

use std::collections::BTreeSet;
use std::iter::successors;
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

/// Maximum number of pages of referrers that a pull reads. It warns of the rest.
const MAX_REFERRER_PAGES: usize = 100;

/// Maximum number of referrers that are fetched. Those that the list shows to be no signatures do not count.
const MAX_FETCHED_REFERRERS: usize = 1000;

/// Maximum number of signatures of one format that a pull reads. It warns of the rest.
const MAX_SIGNATURES_PER_FORMAT: usize = MAX_SIGNATURES / 2;

/// Maximum size of a signature's blob. Larger bundles are attestations, such as a list of dependencies.
const MAX_SIGNATURE_BLOB_BYTES: u64 = 64 << 10;

/// Number of failed requests after which no further signature of a format is requested. Each can take until its timeout.
const MAX_FAILURES_PER_FORMAT: usize = 3;

/// A component from a registry.
#[derive(Debug)]
pub struct Pulled {
    /// The component. It has the digest that its manifest names.
    pub component: Vec<u8>,
    /// The evidence for [`TrustedKeys::verify`](crate::TrustedKeys::verify), if the image has signatures.
    pub signature: Option<String>,
    /// The reference with the digest of the manifest.
    pub pinned: Reference,
    /// Why the search may have missed a signature, as in "weir reads only 100 pages of referrers".
    pub gaps: BTreeSet<String>,
}

/// Pulls a component of at most `max_size` bytes. `docker_config` is read only if the registry asks for credentials.
///
/// # Errors
/// See [`OciError`]. A failure in the search for signatures is only a [gap](Pulled::gaps), because a server that requires a
/// signature refuses a component without one.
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
    let mut search = Search { repository, claims: Vec::new(), gaps: BTreeSet::new() };
    search.add_bundles(&digest).await;
    search.add_tag(&digest).await;
    let Search { claims, gaps, .. } = search;
    let signature = (!claims.is_empty()).then(|| image_evidence(&bytes, &claims));
    Ok(Pulled { component, signature, pinned: reference.pinned(digest), gaps })
}

/// The search for an image's signatures. It reads lists from their end, because cosign appends.
struct Search<'a> {
    repository: Repository<'a>,
    claims: Vec<SignedClaim>,
    gaps: BTreeSet<String>,
}

impl Search<'_> {
    /// Adds the signatures that cosign 3 stores as referrers.
    async fn add_bundles(&mut self, subject: &Digest) {
        let mut failures = 0;
        for (_, digest) in self.candidates(subject).await.into_iter().rev() {
            if self.claims.len() == MAX_SIGNATURES_PER_FORMAT {
                return self.note_signature_limit();
            }
            let bundle = self.bundle(digest).await;
            match self.allow_failure("a referrer", bundle) {
                Some(claim) => self.claims.extend(claim),
                None => failures += 1,
            }
            if failures == MAX_FAILURES_PER_FORMAT {
                return;
            }
        }
    }

    /// Returns the signature in a referrer, if it is one.
    async fn bundle(&mut self, referrer: Digest) -> Result<Option<SignedClaim>, OciError> {
        let (_, manifest) = self.repository.manifest(&Target::Digest(referrer)).await?.unwrap_or_default();
        let is_bundle = |layer: &&Descriptor| layer.media_type.starts_with(BUNDLE_TYPE) && is_small(layer);
        let Some(layer) = manifest.layers.iter().flatten().find(is_bundle) else { return Ok(None) };
        Ok(SignedClaim::of_bundle(&self.repository.blob(layer, MAX_SIGNATURE_BLOB_BYTES).await?))
    }

    /// Returns the referrers that may be signatures, with the most promising last.
    async fn candidates(&mut self, subject: &Digest) -> Vec<(Listed, Digest)> {
        let (mut candidates, mut response) = (Vec::new(), self.repository.referrers(subject).await);
        for number in 1.. {
            let Some(page) = self.allow_failure(&format!("page {number} of the referrers"), response) else {
                break;
            };
            candidates.extend(page.referrers.iter().filter_map(candidate));
            candidates.sort_by_key(|(listed, _)| *listed);
            if candidates.len() > MAX_FETCHED_REFERRERS {
                candidates.drain(..candidates.len() - MAX_FETCHED_REFERRERS);
                self.note_limit(MAX_FETCHED_REFERRERS, "referrers that may be signatures");
            }
            let Some(next) = page.next else { break };
            if number == MAX_REFERRER_PAGES {
                self.note_limit(MAX_REFERRER_PAGES, "pages of referrers");
                break;
            }
            response = self.repository.more_referrers(next).await;
        }
        candidates
    }

    /// Adds the signatures that cosign 2 stores under the tag `sha256-DIGEST.sig`.
    async fn add_tag(&mut self, subject: &Digest) {
        let tag = Target::Tag(format!("sha256-{}.sig", subject.hex()));
        let response = self.repository.manifest(&tag).await;
        let (_, manifest) = self.allow_failure("the tag of cosign 2", response).flatten().unwrap_or_default();
        let layers = manifest.layers.iter().flatten().rev().filter(|layer| is_small(layer));
        let signed = Vec::from_iter(
            layers.filter_map(|layer| Some((layer, layer.annotations.get(SIGNATURE_ANNOTATION)?))),
        );
        if signed.len() > MAX_SIGNATURES_PER_FORMAT {
            self.note_signature_limit();
        }
        let mut failures = 0;
        for (layer, signature) in signed.into_iter().take(MAX_SIGNATURES_PER_FORMAT) {
            let blob = self.repository.blob(layer, MAX_SIGNATURE_BLOB_BYTES).await;
            match self.allow_failure("a signature of cosign 2", blob) {
                Some(blob) => self.claims.push(SignedClaim::SimpleSigning {
                    payload: STANDARD.encode(blob),
                    signature: signature.clone(),
                }),
                None => failures += 1,
            }
            if failures == MAX_FAILURES_PER_FORMAT {
                return;
            }
        }
    }

    /// Turns a failure into a gap.
    fn allow_failure<T>(&mut self, what: &str, result: Result<T, OciError>) -> Option<T> {
        let reason = match result {
            Ok(value) => return Some(value),
            // Its detail advises other credentials, but these have just pulled the component.
            Err(OciError::Status { status, .. }) => format!("the registry answered {status}"),
            Err(error) => {
                let causes = successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
                Vec::from_iter(causes.map(ToString::to_string)).join(": ")
            }
        };
        self.gaps.insert(format!("{what} could not be read: {reason}"));
        None
    }

    fn note_signature_limit(&mut self) {
        self.note_limit(MAX_SIGNATURES_PER_FORMAT, "signatures of each format");
    }

    fn note_limit(&mut self, limit: usize, what: &str) {
        self.gaps.insert(format!("weir reads only {limit} {what}"));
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
