//! Offline verification of cosign's key-based signatures.
//!
//! Evidence is one JSON document. It is either the file that `cosign sign-blob --bundle` writes, or an image's
//! manifest with the signatures that a registry has for it:
//!
//! ```text
//! {"manifest": BASE64, "signatures": [{"dsseEnvelope": {…}}, {"simpleSigning": {"payload": BASE64, "signature": BASE64}}]}
//! ```
//!
//! The registry stores evidence with each version, so this is a stored format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::keys::TrustedKeys;
use crate::manifest::{Digest, Manifest};

/// Maximum number of signatures that are examined for one image or one envelope.
pub(crate) const MAX_SIGNATURES: usize = 32;

const IN_TOTO_TYPE: &str = "application/vnd.in-toto+json";

/// The predicate of `cosign sign`. Other statements, such as scan results, do not approve their subject.
pub(crate) const SIGN_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";

const SIMPLE_SIGNING_TYPE: &str = "cosign container image signature";

/// The reason why evidence does not show that a trusted key signed an artifact.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The evidence cannot be parsed.
    #[error("the signature is not a cosign bundle: {0}")]
    Malformed(String),
    /// The artifact was changed, or other keys signed it.
    #[error("no trusted key has signed this content")]
    Untrusted,
    /// The evidence names other content.
    #[error("the signature is for a different artifact")]
    OtherArtifact,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Evidence {
    manifest: Option<String>,
    #[serde(default)]
    signatures: Vec<SignedClaim>,
    message_signature: Option<MessageSignature>,
    /// The bundle format of cosign 2.
    base64_signature: Option<String>,
    dsse_envelope: Option<Envelope>,
}

#[derive(Deserialize)]
struct MessageSignature {
    signature: String,
}

/// A signed document that names a digest.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SignedClaim {
    /// An in-toto statement, from cosign 3.
    DsseEnvelope(Envelope),
    /// A layer of the `.sig` tag, from cosign 2. Both fields are base64.
    SimpleSigning { payload: String, signature: String },
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Envelope {
    payload: String,
    payload_type: String,
    signatures: Vec<EnvelopeSignature>,
}

#[derive(Deserialize, Serialize)]
struct EnvelopeSignature {
    sig: String,
}

impl SignedClaim {
    /// Returns the claim in a Sigstore bundle, unless the bundle is not an image's signature.
    pub(crate) fn of_bundle(bundle: &[u8]) -> Option<Self> {
        let claim = Self::DsseEnvelope(serde_json::from_slice::<Evidence>(bundle).ok()?.dsse_envelope?);
        (!claim.subjects().is_empty()).then_some(claim)
    }

    /// Returns the digests, in hex, that the claim approves.
    fn subjects(&self) -> Vec<String> {
        let (Self::DsseEnvelope(Envelope { payload, .. }) | Self::SimpleSigning { payload, .. }) = self;
        let json: Value = serde_json::from_slice(&decode(payload)).unwrap_or_default();
        match self {
            Self::DsseEnvelope(envelope)
                if envelope.payload_type == IN_TOTO_TYPE && json["predicateType"] == SIGN_PREDICATE =>
            {
                let subjects = json["subject"].as_array().into_iter().flatten();
                subjects
                    .filter_map(|subject| Some(subject["digest"]["sha256"].as_str()?.to_owned()))
                    .collect()
            }
            Self::SimpleSigning { .. } if json["critical"]["type"] == SIMPLE_SIGNING_TYPE => {
                let digest = json["critical"]["image"]["docker-manifest-digest"].as_str();
                Vec::from_iter(digest.and_then(|digest| digest.strip_prefix("sha256:")).map(str::to_owned))
            }
            _ => Vec::new(),
        }
    }

    fn is_signed_by(&self, keys: &TrustedKeys) -> bool {
        match self {
            Self::DsseEnvelope(Envelope { payload, payload_type, signatures }) => {
                let message = dsse_encoding(payload_type, &decode(payload));
                signatures.iter().take(MAX_SIGNATURES).any(|one| keys.has_signed(&message, &decode(&one.sig)))
            }
            Self::SimpleSigning { payload, signature } => {
                keys.has_signed(&decode(payload), &decode(signature))
            }
        }
    }
}

/// Returns the evidence for an image.
pub(crate) fn image_evidence(manifest: &[u8], signatures: &[SignedClaim]) -> String {
    json!({ "manifest": STANDARD.encode(manifest), "signatures": signatures }).to_string()
}

impl TrustedKeys {
    /// Checks that `evidence` leads from one of the keys to the bytes of `artifact`. It trusts nothing in the
    /// evidence, and consults no transparency log.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify(&self, artifact: &[u8], evidence: &str) -> Result<(), SignatureError> {
        let Evidence { manifest, signatures, message_signature, base64_signature, dsse_envelope } =
            serde_json::from_str(evidence).map_err(|error| {
                // serde's message would quote the file.
                SignatureError::Malformed(format!(
                    "unexpected content at line {}, column {}",
                    error.line(),
                    error.column()
                ))
            })?;
        if let Some(manifest) = manifest {
            let manifest = decode(&manifest);
            let parsed = Manifest::parse(&manifest).map_err(SignatureError::Malformed)?;
            if parsed.component().map_err(SignatureError::Malformed)?.digest
                != Digest::of(artifact).to_string()
            {
                return Err(SignatureError::OtherArtifact);
            }
            return self.verify_claims(&signatures, &Digest::of(&manifest));
        }
        if let Some(envelope) = dsse_envelope {
            return self.verify_claims(&[SignedClaim::DsseEnvelope(envelope)], &Digest::of(artifact));
        }
        match message_signature.map(|message| message.signature).or(base64_signature) {
            Some(signature) if self.has_signed(artifact, &decode(&signature)) => Ok(()),
            Some(_) => Err(SignatureError::Untrusted),
            None => Err(SignatureError::Malformed("it has no signature".to_owned())),
        }
    }

    fn verify_claims(&self, claims: &[SignedClaim], subject: &Digest) -> Result<(), SignatureError> {
        let mut error = SignatureError::Untrusted;
        for claim in claims.iter().take(MAX_SIGNATURES).filter(|claim| claim.is_signed_by(self)) {
            match claim.subjects() {
                approved if approved.iter().any(|hex| hex == subject.hex()) => return Ok(()),
                approved if approved.is_empty() => {}
                _ => error = SignatureError::OtherArtifact,
            }
        }
        Err(error)
    }
}

/// Returns the bytes that a DSSE signature covers. Source: the DSSE protocol 1.0, `PAE`.
fn dsse_encoding(payload_type: &str, payload: &[u8]) -> Vec<u8> {
    let head = format!("DSSEv1 {} {payload_type} {} ", payload_type.len(), payload.len());
    [head.as_bytes(), payload].concat()
}

/// Invalid base64 gives no bytes, which are neither a signature nor a claim.
fn decode(base64: &str) -> Vec<u8> {
    STANDARD.decode(base64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, SigningKey as _};

    use super::*;
    use crate::manifest::{Descriptor, WASM_LAYER_TYPE};

    const ARTIFACT: &[u8] = b"\0asm signed";
    const OTHER: &[u8] = b"\0asm other";

    fn trusted_key() -> (KeyPair, TrustedKeys) {
        let [key, other] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
        let mut keys = TrustedKeys::default();
        keys.add_pem(other.public_key_pem().as_bytes()).unwrap();
        keys.add_pem(key.public_key_pem().as_bytes()).unwrap();
        (key, keys)
    }

    fn sign(key: &KeyPair, message: &[u8]) -> String {
        STANDARD.encode(key.sign(message).unwrap())
    }

    fn manifest(artifact: &[u8]) -> Vec<u8> {
        json!({ "layers": [Descriptor::of(WASM_LAYER_TYPE, artifact)] }).to_string().into()
    }

    fn statement(key: &KeyPair, predicate: &str, subject: &[u8]) -> SignedClaim {
        let subject = json!([{ "digest": { "sha256": Digest::of(subject).hex() } }]);
        let payload = json!({ "subject": subject, "predicateType": predicate }).to_string();
        let sig = sign(key, &dsse_encoding(IN_TOTO_TYPE, payload.as_bytes()));
        let (payload, payload_type) = (STANDARD.encode(payload), IN_TOTO_TYPE.to_owned());
        SignedClaim::DsseEnvelope(Envelope {
            payload,
            payload_type,
            signatures: vec![EnvelopeSignature { sig }],
        })
    }

    fn simple(key: &KeyPair, subject: &[u8]) -> SignedClaim {
        let image = json!({ "docker-manifest-digest": Digest::of(subject).to_string() });
        let payload = json!({ "critical": { "type": SIMPLE_SIGNING_TYPE, "image": image } }).to_string();
        SignedClaim::SimpleSigning {
            signature: sign(key, payload.as_bytes()),
            payload: STANDARD.encode(payload),
        }
    }

    /// Returns evidence for `artifact` in each format.
    fn all_formats(key: &KeyPair, artifact: &[u8]) -> [String; 5] {
        let manifest = manifest(artifact);
        [
            image_evidence(&manifest, &[statement(key, SIGN_PREDICATE, &manifest)]),
            image_evidence(&manifest, &[simple(key, &manifest)]),
            json!(statement(key, SIGN_PREDICATE, artifact)).to_string(),
            json!({ "messageSignature": { "signature": sign(key, artifact) } }).to_string(),
            json!({ "base64Signature": sign(key, artifact) }).to_string(),
        ]
    }

    #[test]
    fn each_format_holds_only_for_its_artifact_and_its_key() {
        let ((key, keys), (_, other_keys)) = (trusted_key(), trusted_key());
        for evidence in all_formats(&key, ARTIFACT) {
            assert_eq!(keys.verify(ARTIFACT, &evidence), Ok(()), "{evidence}");
            assert!(keys.verify(OTHER, &evidence).is_err(), "{evidence}");
            assert_eq!(other_keys.verify(ARTIFACT, &evidence), Err(SignatureError::Untrusted));
            assert_eq!(TrustedKeys::default().verify(ARTIFACT, &evidence), Err(SignatureError::Untrusted));
        }
    }

    #[test]
    fn every_link_from_the_key_to_the_artifact_is_checked() {
        let ((key, keys), (stranger, _)) = (trusted_key(), trusted_key());
        let (own, other) = (manifest(ARTIFACT), manifest(OTHER));
        for (claims, expected) in [
            (vec![], Err(SignatureError::Untrusted)),
            (vec![statement(&key, SIGN_PREDICATE, &other)], Err(SignatureError::OtherArtifact)),
            (vec![simple(&key, &other), simple(&stranger, &own)], Err(SignatureError::OtherArtifact)),
            (vec![statement(&key, "https://example.com/scan", &own)], Err(SignatureError::Untrusted)),
            (vec![simple(&stranger, &own), simple(&key, &other), simple(&key, &own)], Ok(())),
        ] {
            assert_eq!(keys.verify(ARTIFACT, &image_evidence(&own, &claims)), expected);
        }
        for malformed in ["", "{}", "[]", "\"secret\"", r#"{"manifest":"?"}"#] {
            let error = keys.verify(ARTIFACT, malformed).unwrap_err();
            assert!(matches!(&error, SignatureError::Malformed(why) if !why.contains("secret")), "{error}");
        }
    }

    #[test]
    fn fuzz_evidence() {
        let ((key, keys), (stranger, _)) = (trusted_key(), trusted_key());
        let seeds = all_formats(&key, OTHER).into_iter().chain(all_formats(&stranger, ARTIFACT));
        weir_fuzz::fuzz(&Vec::from_iter(seeds.map(String::into_bytes)), |bytes, _| {
            assert!(keys.verify(ARTIFACT, &String::from_utf8_lossy(bytes)).is_err());
            drop(SignedClaim::of_bundle(bytes));
        });
    }
}
