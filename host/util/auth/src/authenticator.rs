//! Turns a client's credentials into its role.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tracing::{debug, warn};
use weir_net::{FileError, Reloading};

use crate::admin_token::Token;
use crate::oidc::Issuer;
use crate::rate_limit::{RateLimit, RateLimited, Subject};
use crate::token::{self, Rules, Unverified};
use crate::{Config, certificate, keys};

/// The role of a client that presents the admin token.
const ADMIN_TOKEN_ROLE: &str = "(admin token)";

const MAX_ROLE_BYTES: usize = 1024;

/// Who is making a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The authenticated role. `None` if authentication is off.
    pub role: Option<Arc<str>>,
    /// Whether the caller has every permission.
    pub is_superuser: bool,
    /// When the credentials stop being valid.
    pub expires: Option<SystemTime>,
}

impl Caller {
    /// Every client while authentication is off.
    pub const UNRESTRICTED: Self = Self { role: None, is_superuser: true, expires: None };

    /// Returns the role, or an empty string.
    pub fn name(&self) -> &str {
        self.role.as_deref().unwrap_or_default()
    }
}

/// What a client presented. If there are both, the token counts.
#[derive(Clone, Copy, Default)]
pub struct Credentials<'a> {
    /// A JWT, or the admin token.
    pub token: Option<&'a str>,
    /// The client certificate in DER, which the TLS handshake has verified.
    pub certificate: Option<&'a [u8]>,
}

/// Why authentication failed. No message contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// There were no credentials.
    #[error("authentication is required: send a token or a client certificate")]
    Missing,
    /// The credentials are wrong. This could be a guess, and so counts against the rate limit.
    #[error("{0}")]
    Invalid(String),
    /// The credentials cannot be used, for example because they have expired.
    #[error("{0}")]
    Unacceptable(String),
    /// The credentials cannot be checked at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// The client's address has failed too often.
    #[error(transparent)]
    Limited(#[from] RateLimited),
}

impl AuthError {
    const LABELS: [&str; 5] = ["missing", "invalid", "unacceptable", "unavailable", "limited"];

    /// Returns whether the same credentials may be accepted later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Limited(_))
    }

    fn label(&self) -> &'static str {
        Self::LABELS[match self {
            Self::Missing => 0,
            Self::Invalid(_) => 1,
            Self::Unacceptable(_) => 2,
            Self::Unavailable(_) => 3,
            Self::Limited(_) => 4,
        }]
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }

    pub(crate) fn unacceptable(reason: impl Into<String>) -> Self {
        Self::Unacceptable(reason.into())
    }
}

/// Checks that a role can be logged and passed on.
pub(crate) fn checked_role(role: &str) -> Result<Arc<str>, String> {
    match role.is_empty() || role.len() > MAX_ROLE_BYTES || role.contains(char::is_control) {
        true => Err(format!("a role must have 1 to {MAX_ROLE_BYTES} bytes and no control characters")),
        false if role == ADMIN_TOKEN_ROLE => Err(format!("the role {role:?} is reserved")),
        false => Ok(role.into()),
    }
}

/// Authenticates the clients of the Pulsar and admin listeners, and keeps the rate limits of all listeners.
pub struct Authenticator {
    config: Config,
    accepts_certificates: bool,
    /// The secret key and the public key.
    keys: Reloading<[Option<DecodingKey>; 2]>,
    pub(crate) issuers: Vec<Arc<Issuer>>,
    kubernetes: Option<Arc<Issuer>>,
    admin_token: OnceLock<Token>,
    /// Wrong secrets, which could be guesses.
    failures: RateLimit,
    /// Wrongly signed tokens. They have their own limit, so that stale clients do not lock out the admin token.
    bad_tokens: RateLimit,
    /// Refusals, by [`AuthError::label`].
    refusals: Family<[(&'static str, &'static str); 1], Counter>,
    uploads: RateLimit,
}

impl Default for Authenticator {
    /// Returns an authenticator that is off.
    fn default() -> Self {
        Self::open(Config::default(), false).expect("the defaults name no files")
    }
}

impl Authenticator {
    /// Loads the keys. `accepts_certificates` says whether the listeners verify client certificates.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub fn open(config: Config, accepts_certificates: bool) -> Result<Self, FileError> {
        let files = [
            ("auth.token-secret-key", &*config.token_secret_key),
            ("auth.token-public-key", &config.token_public_key),
        ];
        let limit = || {
            RateLimit::new(
                "failed authentications from this address",
                "auth.failures-per-minute",
                config.failures_per_minute,
            )
        };
        Ok(Self {
            keys: Reloading::open(files, |[secret, public]| {
                Ok([secret.map(keys::secret).transpose()?, public.map(keys::public).transpose()?])
            })?,
            issuers: Issuer::all(&config)?,
            admin_token: OnceLock::new(),
            kubernetes: Issuer::kubernetes(&config)?,
            failures: limit(),
            bad_tokens: limit(),
            refusals: Family::default(),
            uploads: RateLimit::new("uploads", "auth.uploads-per-minute", config.uploads_per_minute),
            accepts_certificates,
            config,
        })
    }

    /// Accepts the admin token from now on. A second token is ignored.
    pub fn set_admin_token(&self, token: Token) {
        self.admin_token.get_or_init(|| token);
    }

    /// Returns whether there is an admin token.
    pub fn has_admin_token(&self) -> bool {
        self.admin_token.get().is_some()
    }

    /// Returns whether Pulsar and admin clients must authenticate.
    pub fn is_enabled(&self) -> bool {
        self.config.verifies_tokens() || self.accepts_certificates
    }

    /// Returns whether a Pulsar client can authenticate only with an issuer's token.
    pub fn depends_on_issuers(&self) -> bool {
        let has_key = self.keys.get().iter().any(Option::is_some);
        self.is_enabled() && !has_key && !self.accepts_certificates && self.config.anonymous_role.is_empty()
    }

    /// Asks each issuer for its keys, and returns its URL with the outcome.
    pub async fn try_issuers(&self) -> Vec<(String, Result<(), String>)> {
        let mut outcomes = Vec::new();
        for issuer in self.issuers.iter().chain(&self.kubernetes) {
            outcomes.push((issuer.url.clone(), issuer.fetch().await.map(drop)));
        }
        outcomes
    }

    /// Returns the `[auth]` section.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Identifies a client. Returns [`Caller::UNRESTRICTED`] while authentication is off.
    ///
    /// # Errors
    /// Fails if the credentials are missing or refused. The reason has been logged.
    pub async fn authenticate(
        &self,
        credentials: Credentials<'_>,
        peer: IpAddr,
    ) -> Result<Caller, AuthError> {
        if !self.is_enabled() {
            return Ok(Caller::UNRESTRICTED);
        }
        let (limit, identified) = match credentials.token.map(|text| (text, Unverified::parse(text))) {
            // A signature cannot be guessed, so it is checked whatever else has come from the address.
            Some((text, Ok(token))) => (
                &self.bad_tokens,
                match self.as_admin(text) {
                    Some(admin) => Ok(admin),
                    None => self.verify(&token).await.map(|subject| self.caller(subject)),
                },
            ),
            Some((text, Err(error))) => {
                let checked = self.check_failures(peer).map_err(AuthError::from);
                (&self.failures, checked.and_then(|()| self.as_admin(text).ok_or(error)))
            }
            None => (
                &self.failures,
                self.without_token(credentials.certificate).map(|role| self.caller((role, None))),
            ),
        };
        let limited = |error| match (error, limit.check(&peer.into(), Instant::now())) {
            (AuthError::Invalid(_), Err(limited)) => limited.into(),
            (error, _) => error,
        };
        identified.map_err(limited).inspect_err(|error| self.record_in(limit, peer, error))
    }

    fn without_token(&self, certificate: Option<&[u8]>) -> Result<Arc<str>, AuthError> {
        match certificate {
            Some(der) => certificate::role(der),
            None if self.config.anonymous_role.is_empty() => Err(AuthError::Missing),
            None => Ok(self.config.anonymous_role.as_str().into()),
        }
    }

    fn caller(&self, (role, expires): token::Subject) -> Caller {
        let is_superuser = self.config.superuser_roles.iter().any(|superuser| **superuser == *role);
        Caller { role: Some(role), is_superuser, expires }
    }

    /// Returns whether a caller is in `auth.read-only-roles`.
    pub fn is_read_only(&self, caller: &Caller) -> bool {
        self.config.read_only_roles.iter().any(|role| role == caller.name())
    }

    /// Registers the counters of refused credentials.
    pub fn register_metrics(&self, registry: &mut Registry) {
        for label in AuthError::LABELS {
            drop(self.refusals.get_or_create(&[("reason", label)]));
        }
        registry.register(
            "weir_authentication_failures",
            "Credentials that were refused, or missing",
            self.refusals.clone(),
        );
    }

    /// Checks a token against the admin token alone, for use while authentication is off.
    ///
    /// # Errors
    /// Fails if it differs. The reason has been logged.
    pub fn authenticate_admin(&self, token: &str, peer: IpAddr) -> Result<Caller, AuthError> {
        let checked = self.check_failures(peer).map_err(AuthError::from);
        let admin = checked
            .and_then(|()| self.as_admin(token).ok_or_else(|| AuthError::invalid("invalid admin token")));
        admin.inspect_err(|error| self.record_failure(peer, error))
    }

    /// Returns whether `token` is the admin token. There is no rate limit, so a client must not learn the result.
    pub fn is_admin_token(&self, token: &str) -> bool {
        self.admin_token.get().is_some_and(|admin| admin.matches(token))
    }

    fn as_admin(&self, token: &str) -> Option<Caller> {
        self.is_admin_token(token)
            .then(|| Caller { role: Some(ADMIN_TOKEN_ROLE.into()), ..Caller::UNRESTRICTED })
    }

    pub(crate) async fn verify(&self, token: &Unverified<'_>) -> Result<token::Subject, AuthError> {
        if let Some(issuer) = self.issuers.iter().find(|issuer| token.issuer() == Some(&issuer.url)) {
            return token.verify(&issuer.key(token).await?, &Rules::for_issuers(&self.config));
        }
        if let Some(server) = self.kubernetes.as_ref().filter(|_| token.is_of_service_account()) {
            let subject = token.verify(&server.key(token).await?, &Rules::for_kubernetes(&self.config))?;
            let is_own = server.metadata("issuer").is_some_and(|name| token.issuer() == Some(&name));
            return is_own
                .then_some(subject)
                .ok_or_else(|| AuthError::unacceptable("the token's issuer is not this Kubernetes cluster"));
        }
        let (keys, is_secret) = (self.keys.get(), token.algorithm.family() == AlgorithmFamily::Hmac);
        let verified = match (&*keys, is_secret) {
            ([Some(key), _], true) | ([_, Some(key)], _) | ([Some(key), None], _) => {
                token.verify(key, &Rules::for_keys(&self.config))
            }
            _ if self.issuers.is_empty() => {
                Err(AuthError::invalid("no key for tokens is configured in [auth]"))
            }
            _ => {
                return Err(AuthError::invalid(
                    "the token's issuer is not in auth.oidc-issuers, which must match exactly",
                ));
            }
        };
        verified.map_err(|error| match error {
            AuthError::Invalid(reason) if token.issuer().is_some() && !self.issuers.is_empty() => {
                AuthError::Invalid(format!(
                    "the token's issuer is not in auth.oidc-issuers, which must match exactly, and {reason}"
                ))
            }
            other => other,
        })
    }

    /// Returns the role that a token claims. Only for a token that a broker has verified.
    pub fn unverified_role(&self, token: &str) -> Option<Arc<str>> {
        Some(Unverified::parse(token).ok()?.subject(&Rules::for_keys(&self.config)).ok()?.0)
    }

    /// Checks that an address has not failed too often. Call it before comparing a secret.
    ///
    /// # Errors
    /// Fails if the address has reached `auth.failures-per-minute`.
    pub fn check_failures(&self, peer: IpAddr) -> Result<(), RateLimited> {
        self.failures.check(&peer.into(), Instant::now())
    }

    /// Logs a failure, and counts it if it is [`AuthError::Invalid`].
    pub fn record_failure(&self, peer: IpAddr, error: &AuthError) {
        self.record_in(&self.failures, peer, error);
    }

    fn record_in(&self, limit: &RateLimit, peer: IpAddr, error: &AuthError) {
        self.refusals.get_or_create(&[("reason", error.label())]).inc();
        match error {
            // Logging these would let a client fill the log.
            AuthError::Limited(_) => debug!(%peer, reason = %error, "authentication refused"),
            _ => warn!(%peer, reason = %error, "authentication failed"),
        }
        if matches!(error, AuthError::Invalid(_)) {
            limit.count(peer.into(), Instant::now());
            if let Err(reason) = limit.check(&peer.into(), Instant::now()) {
                warn!(%peer, %reason, "refusing credentials from this address, except correctly signed tokens");
            }
        }
    }

    /// Counts an upload against its role, or against its address if it has none. Local clients without a role,
    /// which could as well write to the plugin directory, have no limit.
    ///
    /// # Errors
    /// Fails if the role or address has reached `auth.uploads-per-minute`.
    pub fn admit_upload(&self, role: Option<&str>, peer: IpAddr) -> Result<(), RateLimited> {
        let subject = match role {
            Some(role) => Subject::Role(role.into()),
            None if peer.to_canonical().is_loopback() => return Ok(()),
            None => peer.into(),
        };
        let now = Instant::now();
        self.uploads.check(&subject, now).map(|()| self.uploads.count(subject, now))
    }
}

#[cfg(test)]
mod tests;
