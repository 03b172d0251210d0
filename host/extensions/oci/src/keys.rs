//! The public keys whose signatures are trusted.

use ring::agreement;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;

/// The DER encoding of a `SubjectPublicKeyInfo` for P-256, up to its uncompressed point. Source: RFC 5480.
const P256_PREFIX: &[u8] =
    b"\x30\x59\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x03\x42\x00";

/// A set of cosign public keys. An empty set trusts nothing.
#[derive(Clone, Debug, Default)]
pub struct TrustedKeys {
    points: Vec<Vec<u8>>,
}

impl TrustedKeys {
    /// Adds the keys of a PEM file, such as the `cosign.pub` that `cosign generate-key-pair` writes.
    ///
    /// # Errors
    /// Returns a message if the file has no public key, or one that is not an ECDSA P-256 key. It never quotes the
    /// file, which may be a private key.
    pub fn add_pem(&mut self, pem: &[u8]) -> Result<(), String> {
        let mut points = Vec::new();
        for key in SubjectPublicKeyInfoDer::pem_slice_iter(pem) {
            let key = key.map_err(|_may_quote_a_secret| "it is not a valid PEM file")?;
            let point = key.strip_prefix(P256_PREFIX).filter(|point| is_on_curve(point));
            points.push(
                point.ok_or("it has a key that is not a valid ECDSA P-256 key, cosign's default")?.to_vec(),
            );
        }
        if points.is_empty() {
            return Err("it has no PUBLIC KEY block; expected a file such as cosign.pub".to_owned());
        }
        self.points.extend(points);
        Ok(())
    }

    /// Returns whether `signature`, in DER, is that of a trusted key for `message`.
    pub(crate) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let mut keys = self.points.iter().map(|point| UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, point));
        keys.any(|key| key.verify(message, signature).is_ok())
    }
}

/// Detects a damaged key, which would otherwise only fail every signature. ring validates a point only when it uses it.
fn is_on_curve(point: &[u8]) -> bool {
    let peer = agreement::UnparsedPublicKey::new(&agreement::ECDH_P256, point);
    agreement::EphemeralPrivateKey::generate(&agreement::ECDH_P256, &SystemRandom::new())
        .and_then(|own| agreement::agree_ephemeral(own, &peer, |_| ()))
        .is_ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384};

    use super::*;

    /// Written by `cosign generate-key-pair`.
    const KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEMHJjO66aSPZ5pj8+SFKz2B+nsGeD
98Invb94tA7pBRjuQ8hzj4w3F8QmIoI0G2DG0if9pqUP8jAvUdU+An1EPw==
-----END PUBLIC KEY-----
";

    #[test]
    fn only_p256_public_keys_are_accepted() {
        let mut keys = TrustedKeys::default();
        keys.add_pem(format!("# two keys\r\n{KEY}{}", KEY.replace('\n', "\r\n")).as_bytes()).unwrap();
        let p384 = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap().public_key_pem();
        for (pem, expected) in [
            (String::new(), "no PUBLIC KEY block"),
            (KeyPair::generate().unwrap().serialize_pem(), "no PUBLIC KEY block"),
            (KEY[..100].to_owned(), "not a valid PEM file"),
            (KEY.replace("98In", "98Im"), "not a valid ECDSA P-256 key"),
            (format!("{KEY}{p384}"), "not a valid ECDSA P-256 key"),
        ] {
            let error = keys.add_pem(pem.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(keys.points.len(), 2);
    }

    #[test]
    fn fuzz_keys() {
        weir_fuzz::fuzz(&[KEY.into()], |bytes, _| {
            let mut keys = TrustedKeys::default();
            assert_eq!(keys.add_pem(bytes).is_err(), keys.points.is_empty());
        });
    }
}
