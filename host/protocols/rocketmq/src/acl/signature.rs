//! Request signatures: HMAC-SHA1 over the values of the header fields, in the order of their names, and the body.
//!
//! The request code, the names and the time are not signed, so only TLS prevents replays.
//!
//! Source: RocketMQ `AclClientRPCHook`, `AclUtils.combineRequestContent`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use weir_wire::rocketmq::Frame;

pub(super) const ACCESS_KEY: &str = "AccessKey";
pub(super) const SIGNATURE: &str = "Signature";
const SECURITY_TOKEN: &str = "SecurityToken";

/// A field that clients up to 4.9.3 do not sign. It only changes the number of results of a query.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// An access key with its secret.
pub(super) struct Key {
    pub(super) access_key: String,
    secret: hmac::Key,
}

impl Key {
    pub(super) fn new(access_key: &str, secret_key: &str) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret_key.as_bytes());
        Self { access_key: access_key.to_owned(), secret }
    }

    /// Signs a request, replacing any credentials that it has.
    pub(super) fn sign(&self, request: &mut Frame) {
        for name in [ACCESS_KEY, SIGNATURE, SECURITY_TOKEN] {
            request.fields.remove(name);
        }
        request.fields.push(ACCESS_KEY, &self.access_key);
        let signature = hmac::sign(&self.secret, &signed_bytes(request, &[]));
        request.fields.push(SIGNATURE, &BASE64_STANDARD.encode(signature));
    }

    /// Returns whether this key has signed the request. The comparison takes constant time.
    pub(super) fn has_signed(&self, request: &Frame) -> bool {
        let Some(Ok(signature)) = request.fields.get(SIGNATURE).map(|text| BASE64_STANDARD.decode(text))
        else {
            return false;
        };
        let matches = |omitted: &[&str]| {
            hmac::verify(&self.secret, &signed_bytes(request, omitted), &signature).is_ok()
        };
        matches(&[SIGNATURE])
            || request.fields.get(UNIQUE_KEY_QUERY).is_some() && matches(&[SIGNATURE, UNIQUE_KEY_QUERY])
    }
}

fn signed_bytes(request: &Frame, omitted: &[&str]) -> Vec<u8> {
    let mut fields = BTreeMap::new();
    // Of fields with the same name, the last one applies.
    fields.extend(request.fields.iter().filter(|(name, _)| !omitted.contains(name)));
    Vec::from_iter(fields.into_values().map(str::as_bytes).chain([&request.body[..]])).concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::request;

    /// What the Java clients 4.9.8 and 5.4.0 compute for [`upload`].
    const JAVA_SIGNATURE: &str = "TTd3prZxVBmLJomHSpCJHJ8TURU=";

    fn upload() -> Frame {
        let fields =
            [("topic", "orders"), ("consumerGroup", "G"), ("className", "demo.Late"), ("classCRC", "123")];
        request(302, &fields, "sql92:a > 1")
    }

    #[test]
    fn signature_equals_that_of_the_java_clients() {
        let (key, mut request) = (Key::new("access-key", "secret-key"), upload());
        request.fields.push(SECURITY_TOKEN, "of another account");
        Key::new("other", "other-secret").sign(&mut request);
        key.sign(&mut request);
        assert_eq!(request.fields.get(SIGNATURE), Some(JAVA_SIGNATURE));
        assert_eq!(request.fields.len(), upload().fields.len() + 2);
        assert!(key.has_signed(&request));
        assert!(!Key::new("access-key", "wrong-key").has_signed(&request));
    }

    #[test]
    fn changed_request_does_not_verify() {
        let key = Key::new("access-key", "secret-key");
        let mut signed = upload();
        key.sign(&mut signed);
        for (name, value, verifies) in [
            ("topic", "payments", false),
            ("further", "field", false),
            (SIGNATURE, "", false),
            (SIGNATURE, &JAVA_SIGNATURE[..24], false),
            (SIGNATURE, "not base64", false),
            ("topic", "orders", true),
            (UNIQUE_KEY_QUERY, "true", true),
        ] {
            let mut request = signed.clone();
            request.fields.push(name, value);
            assert_eq!(key.has_signed(&request), verifies, "{name}={value}");
        }
        assert!(!key.has_signed(&Frame { body: "sql92:a > 2".into(), ..signed }));
        assert!(!key.has_signed(&upload()));
    }
}
