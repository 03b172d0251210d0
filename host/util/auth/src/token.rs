//! JSON Web Tokens: creating them, and reading the role from a valid one.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde_json::{Map, Value, json};

use crate::authenticator::{AuthError, checked_role};
use crate::keys::SigningKey;
use crate::{Config, provider};

type Claims = Map<String, Value>;

const MISMATCH: &str = "the token's signature does not match the key";

/// Registered signature algorithms that weir does not verify. Source: IANA's JOSE registry.
const UNSUPPORTED_ALGORITHMS: [&str; 5] = ["EdDSA", "Ed25519", "Ed448", "ES512", "ES256K"];

/// Creates a token for `role`, as `pulsar tokens create` does.
///
/// # Errors
/// Fails if the role is invalid, or signing fails.
pub fn create_token(
    key: &SigningKey,
    role: &str,
    expires: Option<SystemTime>,
    audience: Option<&str>,
) -> Result<String, String> {
    provider::install();
    let mut claims = json!({ "sub": checked_role(role)? });
    if let Some(expires) = expires {
        claims["exp"] = json!(weir_model::timestamp(expires) / 1000);
    }
    if let Some(audience) = audience {
        claims["aud"] = json!(audience);
    }
    jsonwebtoken::encode(&Header::new(key.algorithm), &claims, &key.key).map_err(|error| error.to_string())
}

/// A token whose signature has not been checked.
pub(crate) struct Unverified<'a> {
    text: &'a str,
    pub(crate) algorithm: Algorithm,
    pub(crate) key_id: Option<String>,
    claims: Claims,
}

/// What the claims of a token must satisfy.
pub(crate) struct Rules<'a> {
    /// The standard claims that must be present.
    required: &'static [&'static str],
    /// The configuration key, and its value.
    audiences: (&'static str, &'a [String]),
    role_claim: &'a str,
    preferred_roles: &'a [String],
    leeway: Duration,
}

impl<'a> Rules<'a> {
    /// Returns the rules for tokens that are signed with a configured key.
    pub(crate) fn for_keys(config: &'a Config) -> Self {
        let audiences = ("auth.audiences", &config.audiences[..]);
        Self {
            required: &[],
            audiences,
            role_claim: &config.role_claim,
            preferred_roles: &[],
            leeway: config.clock_leeway,
        }
    }

    pub(crate) fn for_issuers(config: &'a Config) -> Self {
        let mut rules = Self {
            required: &["exp"],
            preferred_roles: &config.oidc_preferred_roles,
            ..Self::for_keys(config)
        };
        if !config.oidc_audiences.is_empty() {
            rules.audiences = ("auth.oidc-audiences", &config.oidc_audiences);
        }
        if !config.oidc_role_claim.is_empty() {
            rules.role_claim = &config.oidc_role_claim;
        }
        rules
    }

    /// A service account's token has no other claim that names it.
    pub(crate) fn for_kubernetes(config: &'a Config) -> Self {
        Self { role_claim: "sub", ..Self::for_issuers(config) }
    }
}

/// The role of a token, and when the token expires.
pub(crate) type Subject = (Arc<str>, Option<SystemTime>);

impl<'a> Unverified<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, AuthError> {
        if text.ends_with('.') {
            return Err(AuthError::invalid("the token is not signed"));
        }
        if let Some(name) = unsupported_algorithm(text) {
            return Err(AuthError::invalid(format!(
                "the token is signed with {name}, which is not supported; sign it with HMAC, RSA, ES256 or ES384"
            )));
        }
        // The parser's errors can quote the token.
        let token = jsonwebtoken::dangerous::insecure_decode::<Claims>(text).map_err(|_may_quote| {
            AuthError::invalid("the token is not a JWT that is signed with HMAC, RSA, P-256 or P-384")
        })?;
        Ok(Self { text, algorithm: token.header.alg, key_id: token.header.kid.clone(), claims: token.claims })
    }

    pub(crate) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    pub(crate) fn is_of_service_account(&self) -> bool {
        self.claims.contains_key("kubernetes.io")
    }

    /// Checks the signature and the claims.
    pub(crate) fn verify(&self, key: &DecodingKey, rules: &Rules<'_>) -> Result<Subject, AuthError> {
        provider::install();
        // `jsonwebtoken::decode` fails if `sub` is an array, which Pulsar allows.
        let (message, signature) = self.text.rsplit_once('.').unwrap_or_default();
        let verified = jsonwebtoken::crypto::verify(signature, message.as_bytes(), key, self.algorithm);
        if !matches!(verified, Ok(true)) {
            return Err(AuthError::invalid(match verified.as_ref().map_err(Error::kind) {
                Err(ErrorKind::InvalidAlgorithm) => {
                    format!("the token is signed with {:?}, which does not fit the key", self.algorithm)
                }
                Err(ErrorKind::InvalidRsaKey(reason)) => reason.clone(),
                Err(ErrorKind::Base64(_)) => {
                    format!("{MISMATCH}, because it is not base64url; copy the token exactly")
                }
                _ => MISMATCH.to_owned(),
            }));
        }
        self.check_claims(rules).map_err(AuthError::unacceptable)?;
        self.subject(rules)
    }

    fn check_claims(&self, rules: &Rules<'_>) -> Result<(), String> {
        let (Rules { required, audiences: (key, own), .. }, leeway) = (rules, rules.leeway.as_secs_f64());
        let invalid = |claim: &str| format!("the token has no valid {claim:?} claim");
        if let Some(missing) = required.iter().find(|claim| !self.claims.contains_key(**claim)) {
            return Err(invalid(missing));
        }
        let seconds = |claim: &str| {
            let parse = |value: &Value| value.as_f64().filter(|it| *it >= 0.0).ok_or_else(|| invalid(claim));
            self.claims.get(claim).map(parse).transpose()
        };
        let now = jsonwebtoken::get_current_timestamp() as f64;
        if seconds("exp")?.is_some_and(|end| end.round() + leeway < now) {
            return Err("the token has expired".to_owned());
        }
        if seconds("nbf")?.is_some_and(|start| start.round() - leeway > now) {
            return Err("the token is not valid yet".to_owned());
        }
        let audiences = match self.claims.get("aud") {
            _ if own.is_empty() => return Ok(()),
            Some(Value::Array(several)) => several.as_slice(),
            Some(one @ Value::String(_)) => std::slice::from_ref(one),
            _ => return Err(invalid("aud")),
        };
        match audiences.iter().any(|audience| own.iter().any(|own| audience == own)) {
            true => Ok(()),
            false => Err(format!("the token's audience is not in {key}")),
        }
    }

    /// Of an array of roles, the most preferred counts, or else the first, as in Pulsar.
    pub(crate) fn subject(&self, rules: &Rules<'_>) -> Result<Subject, AuthError> {
        let claim = rules.role_claim;
        let role = find_claim(&self.claims, claim).and_then(|value| {
            let roles = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            let preferred =
                rules.preferred_roles.iter().find_map(|name| roles.iter().find(|role| *role == name));
            preferred.or(roles.first())?.as_str()
        });
        let role =
            role.ok_or_else(|| AuthError::unacceptable(format!("the token has no {claim:?} claim")))?;
        // A token is valid throughout the second that `exp` names.
        let seconds = self
            .claims
            .get("exp")
            .and_then(Value::as_f64)
            .map(|seconds| seconds.round().max(0.0) + 1.0 + rules.leeway.as_secs_f64());
        let expires =
            seconds.and_then(|it| SystemTime::UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(it).ok()?));
        Ok((checked_role(role).map_err(AuthError::unacceptable)?, expires))
    }
}

/// Returns only a known name, so that an error quotes nothing from the token.
fn unsupported_algorithm(token: &str) -> Option<&'static str> {
    let header = URL_SAFE_NO_PAD.decode(token.split_once('.')?.0).ok()?;
    let header: Value = serde_json::from_slice(&header).ok()?;
    UNSUPPORTED_ALGORITHMS.into_iter().find(|name| header["alg"] == *name)
}

/// Follows a path with dots. A claim's own name may have dots too, as a URL does.
fn find_claim<'c>(claims: &'c Claims, path: &str) -> Option<&'c Value> {
    let nested = |(at, _)| find_claim(claims.get(&path[..at])?.as_object()?, &path[at + 1..]);
    claims.get(path).or_else(|| path.match_indices('.').find_map(nested))
}
