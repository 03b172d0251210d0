//! Connects `jsonwebtoken` to ring, so that weir has one cryptography library.

use std::ops::RangeInclusive;

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self as ring_signature, EcdsaKeyPair, RsaKeyPair, RsaPublicKeyComponents, UnparsedPublicKey,
};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::UintRef;

/// The sizes of RSA keys that ring verifies with. It reports any other as a wrong signature.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Must precede every use of `jsonwebtoken` that signs or verifies.
pub(crate) fn install() {
    let _already_installed = PROVIDER.install_default();
}

struct WithAlgorithm<K>(Algorithm, K);

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    Ok(Box::new(WithAlgorithm(*algorithm, key.clone())))
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    // Otherwise a token could have a public key used as its secret.
    if key.family() != algorithm.family() || is_on_other_curve(*algorithm, key) {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    if let Some(bits) = rsa_bits(key).filter(|bits| !RSA_BITS.contains(bits)) {
        let reason =
            format!("the RSA key has {bits} bits, expected {} to {}", RSA_BITS.start(), RSA_BITS.end());
        return Err(ErrorKind::InvalidRsaKey(reason).into());
    }
    Ok(Box::new(WithAlgorithm(*algorithm, key.clone())))
}

/// An uncompressed point is a tag and two coordinates.
fn is_on_other_curve(algorithm: Algorithm, key: &DecodingKey) -> bool {
    match (algorithm, key.kind()) {
        (Algorithm::ES256, DecodingKeyKind::SecretOrDer(point)) => point.len() != 1 + 2 * 32,
        (Algorithm::ES384, DecodingKeyKind::SecretOrDer(point)) => point.len() != 1 + 2 * 48,
        _ => false,
    }
}

/// Returns the size of an RSA key, rounded up to whole bytes as ring does.
fn rsa_bits(key: &DecodingKey) -> Option<usize> {
    let modulus = match key.kind() {
        DecodingKeyKind::RsaModulusExponent { n, .. } => n.trim_prefix(&[0]),
        DecodingKeyKind::SecretOrDer(der) if key.family() == AlgorithmFamily::Rsa => {
            Vec::<UintRef<'_>>::from_der(der).ok()?.first()?.as_bytes()
        }
        DecodingKeyKind::SecretOrDer(_) => return None,
    };
    Some(8 * modulus.len())
}

fn hmac_key(algorithm: Algorithm, secret: &[u8]) -> hmac::Key {
    let hash = match algorithm {
        Algorithm::HS384 => hmac::HMAC_SHA384,
        Algorithm::HS512 => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    };
    hmac::Key::new(hash, secret)
}

impl WithAlgorithm<EncodingKey> {
    /// A private key is in PKCS #8.
    fn signature(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (key, random) = (self.1.as_bytes(), SystemRandom::new());
        let curve = match self.0 {
            Algorithm::HS256 => return Some(hmac::sign(&hmac_key(self.0, key), message).as_ref().to_vec()),
            Algorithm::RS256 => {
                let pair = RsaKeyPair::from_pkcs8(key).ok()?;
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&ring_signature::RSA_PKCS1_SHA256, &random, message, &mut signature).ok()?;
                return Some(signature);
            }
            Algorithm::ES256 => &ring_signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            Algorithm::ES384 => &ring_signature::ECDSA_P384_SHA384_FIXED_SIGNING,
            _ => return None,
        };
        let pair = EcdsaKeyPair::from_pkcs8(curve, key, &random).ok()?;
        Some(pair.sign(&random, message).ok()?.as_ref().to_vec())
    }
}

impl Signer<Vec<u8>> for WithAlgorithm<EncodingKey> {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, signature::Error> {
        self.signature(message).ok_or_else(signature::Error::new)
    }
}

impl JwtSigner for WithAlgorithm<EncodingKey> {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl WithAlgorithm<DecodingKey> {
    fn is_valid(&self, message: &[u8], signature: &[u8]) -> bool {
        let rsa = match self.0 {
            Algorithm::RS256 => Some(&ring_signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => Some(&ring_signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => Some(&ring_signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => Some(&ring_signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => Some(&ring_signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => Some(&ring_signature::RSA_PSS_2048_8192_SHA512),
            _ => None,
        };
        let key = match self.1.kind() {
            DecodingKeyKind::SecretOrDer(key) => key,
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some issuers encode the modulus as a signed number.
                let key = RsaPublicKeyComponents { n: n.trim_prefix(&[0]), e: e.as_slice() };
                return rsa.is_some_and(|rsa| key.verify(rsa, message, signature).is_ok());
            }
        };
        let scheme: &'static dyn ring_signature::VerificationAlgorithm = match (self.0, rsa) {
            (_, Some(rsa)) => rsa,
            (Algorithm::ES256, _) => &ring_signature::ECDSA_P256_SHA256_FIXED,
            (Algorithm::ES384, _) => &ring_signature::ECDSA_P384_SHA384_FIXED,
            (other, _) => {
                return other.family() == AlgorithmFamily::Hmac
                    && hmac::verify(&hmac_key(other, key), message, signature).is_ok();
            }
        };
        UnparsedPublicKey::new(scheme, key).verify(message, signature).is_ok()
    }
}

impl Verifier<Vec<u8>> for WithAlgorithm<DecodingKey> {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), signature::Error> {
        self.is_valid(message, signature).ok_or_else(signature::Error::new)
    }
}

impl JwtVerifier for WithAlgorithm<DecodingKey> {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}
