//! The signing keys of OpenID Connect issuers. They are fetched at first use, and again as the issuer rotates them.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use parking_lot::Mutex;
use reqwest::{Client, Url};
use serde_json::Value;
use tracing::{info, warn};
use weir_net::{FileError, KeyFile};

use crate::Config;
use crate::authenticator::AuthError;
use crate::token::Unverified;

/// Age at which keys are fetched again, so that a withdrawn key stops working.
const REFRESH_AGE: Duration = Duration::from_secs(300);

/// Age at which keys are dropped while the issuer is unreachable.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

/// Minimum interval between fetches, because any client can name an unknown key.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);

/// Time allowed for each request. Two must fit in a client's handshake.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Time that a client waits for fresh keys before an old one is used.
const STALE_KEY_WAIT: Duration = Duration::from_secs(2);

const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// Entra ID's error if the code of a "single-page application" is redeemed without an `Origin` header.
const ORIGIN_REQUIRED: &str = "AADSTS9002327";

/// Its error if that of any other client is redeemed with one.
const ORIGIN_FORBIDDEN: &str = "AADSTS9002326";

/// Checks that keys can be fetched from a URL without being forged on the way.
///
/// # Errors
/// Fails unless it uses HTTPS or names a loopback address.
pub fn check_issuer_url(text: &str) -> Result<Url, &'static str> {
    let is_loopback = |host: &str| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let is_safe = |url: &Url| {
        url.scheme() == "https" || url.scheme() == "http" && url.host_str().is_some_and(is_loopback)
    };
    Url::parse(text)
        .ok()
        .filter(is_safe)
        .ok_or("expected an https:// URL; http:// is allowed only for loopback")
}

pub(crate) struct Issuer {
    /// The issuer's name, or the address of Kubernetes' API server.
    pub(crate) url: String,
    /// For that server, the file with weir's own token.
    token_file: Option<PathBuf>,
    http: Client,
    /// The keys, and when they were fetched.
    keys: Mutex<Option<(Vec<Jwk>, Instant)>>,
    /// The discovery document that came with them.
    metadata: Mutex<Value>,
    /// When the last fetch ended. Locked during a fetch.
    attempted: Arc<tokio::sync::Mutex<Option<Instant>>>,
    /// Whether the token endpoint has asked for an `Origin` header.
    wants_origin: AtomicBool,
}

/// Returns a client that also trusts the authorities in a file.
fn client(key: &'static str, ca_file: &Path) -> Result<Client, FileError> {
    let mut authorities = weir_tls::system_authorities();
    if let Some(file) = KeyFile::read(key, ca_file)? {
        authorities.extend(weir_net::tls::authorities(&file)?.roots);
    }
    let builder = weir_tls::http(authorities)
        .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")))
        .timeout(TIMEOUT)
        .redirect(reqwest::redirect::Policy::none());
    builder.build().map_err(|error| FileError { key, path: ca_file.to_owned(), reason: with_causes(&error) })
}

impl Issuer {
    fn new(url: String, token_file: Option<PathBuf>, http: Client) -> Arc<Self> {
        Arc::new(Self {
            url,
            token_file,
            http,
            keys: Mutex::default(),
            metadata: Mutex::default(),
            attempted: Arc::default(),
            wants_origin: AtomicBool::new(false),
        })
    }

    /// Creates the configured issuers without contacting them.
    pub(crate) fn all(config: &Config) -> Result<Vec<Arc<Self>>, FileError> {
        if config.oidc_issuers.is_empty() {
            return Ok(Vec::new());
        }
        let http = client("auth.oidc-ca-file", &config.oidc_ca_file)?;
        Ok(config.oidc_issuers.iter().map(|url| Self::new(url.clone(), None, http.clone())).collect())
    }

    /// Creates the issuer of service account tokens, if it is configured. Its name need not be reachable, so everything
    /// comes from the API server.
    pub(crate) fn kubernetes(config: &Config) -> Result<Option<Arc<Self>>, FileError> {
        let (key, directory) = ("auth.kubernetes-service-account", &config.kubernetes_service_account);
        if directory.as_os_str().is_empty() {
            return Ok(None);
        }
        let [Ok(host), Ok(port)] = ["KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT"].map(std::env::var)
        else {
            let reason =
                "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set, as they are in a pod"
                    .to_owned();
            return Err(FileError { key, path: directory.clone(), reason });
        };
        let url = if host.contains(':') {
            format!("https://[{host}]:{port}")
        } else {
            format!("https://{host}:{port}")
        };
        let token_file = directory.join("token");
        KeyFile::read(key, &token_file)?;
        Ok(Some(Self::new(url, Some(token_file), client(key, &directory.join("ca.crt"))?)))
    }

    /// Returns a member of the discovery document, as far as that has been fetched.
    pub(crate) fn metadata(&self, name: &str) -> Option<String> {
        self.metadata.lock()[name].as_str().map(str::to_owned)
    }

    /// Returns an endpoint from the discovery document.
    pub(crate) async fn endpoint(self: &Arc<Self>, name: &str) -> Result<Url, AuthError> {
        if self.metadata(name).is_none() {
            let _finished = tokio::spawn(Arc::clone(self).refresh()).await;
        }
        let url = self.metadata(name).and_then(|url| check_issuer_url(&url).ok());
        url.ok_or_else(|| AuthError::Unavailable(format!("cannot get the {name} of the issuer {}", self.url)))
    }

    /// Posts a form to the token endpoint, and returns the JSON of its response, also for a refusal.
    ///
    /// The browser's `origin` is sent only to an issuer that asks for it, because others refuse one that they do not know.
    pub(crate) async fn request_token(
        self: &Arc<Self>,
        form: &[(&str, &str)],
        origin: Option<&str>,
    ) -> Result<Value, AuthError> {
        let url = self.endpoint("token_endpoint").await?;
        let with_origin = self.wants_origin.load(Ordering::Relaxed);
        let response = self.post(&url, form, origin.filter(|_| with_origin)).await?;
        let objection = if with_origin { ORIGIN_FORBIDDEN } else { ORIGIN_REQUIRED };
        if !response["error_description"].as_str().is_some_and(|text| text.contains(objection)) {
            return Ok(response);
        }
        self.wants_origin.store(!with_origin, Ordering::Relaxed);
        self.post(&url, form, origin.filter(|_| !with_origin)).await
    }

    async fn post(&self, url: &Url, form: &[(&str, &str)], origin: Option<&str>) -> Result<Value, AuthError> {
        let mut request = self.http.post(url.clone()).form(form);
        if let Some(origin) = origin {
            request = request.header(reqwest::header::ORIGIN, origin);
        }
        let response = request.send().await.map_err(|error| AuthError::Unavailable(with_causes(&error)))?;
        read_json(url.as_str(), response).await.map_err(AuthError::Unavailable)
    }

    /// Returns the key that a token names.
    pub(crate) async fn key(self: &Arc<Self>, token: &Unverified<'_>) -> Result<DecodingKey, AuthError> {
        if token.algorithm.family() == AlgorithmFamily::Hmac {
            return Err(AuthError::invalid("an issuer's token must not be signed with a shared secret"));
        }
        if self.find(token, REFRESH_AGE).is_none() {
            // The fetch outlives a client that disconnects, so that it always counts against the interval.
            let fetch = tokio::spawn(Arc::clone(self).refresh());
            let patience = if self.find(token, MAX_AGE).is_some() { STALE_KEY_WAIT } else { 2 * TIMEOUT };
            let _finished_or_slow = tokio::time::timeout(patience, fetch).await;
        }
        self.find(token, MAX_AGE).ok_or_else(|| match &*self.keys.lock() {
            Some((_, fetched)) if fetched.elapsed() < MAX_AGE => {
                AuthError::unacceptable("the issuer has no key with the token's ID and algorithm")
            }
            _ => AuthError::Unavailable(format!("cannot get the keys of the issuer {}", self.url)),
        })
    }

    fn find(&self, token: &Unverified<'_>, max_age: Duration) -> Option<DecodingKey> {
        let keys = self.keys.lock();
        let (keys, _) = keys.as_ref().filter(|(_, fetched)| fetched.elapsed() < max_age)?;
        let algorithm = format!("{:?}", token.algorithm);
        let fits = |key: &&Jwk| {
            // OpenID Connect requires an ID only if there are several keys.
            (key.common.key_id == token.key_id || token.key_id.is_none() && keys.len() == 1)
                && key.common.key_algorithm.as_ref().is_none_or(|own| own.to_string() == algorithm)
                && key.common.public_key_use != Some(PublicKeyUse::Encryption)
        };
        keys.iter().filter(fits).find_map(|key| DecodingKey::from_jwk(key).ok())
    }

    async fn refresh(self: Arc<Self>) {
        let mut attempted = self.attempted.lock().await;
        if attempted.is_some_and(|at| at.elapsed() < FETCH_INTERVAL) {
            return;
        }
        match self.fetch().await {
            Ok(keys) => {
                info!(issuer = self.url, keys = keys.len(), "fetched the keys of an OpenID Connect issuer");
                *self.keys.lock() = Some((keys, Instant::now()));
            }
            Err(reason) => {
                warn!(issuer = self.url, reason, "cannot fetch the keys of an OpenID Connect issuer");
            }
        }
        *attempted = Some(Instant::now());
    }

    pub(crate) async fn fetch(&self) -> Result<Vec<Jwk>, String> {
        let discovery = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let metadata = self.get(&discovery).await?;
        if self.token_file.is_none() && metadata["issuer"] != self.url.as_str() {
            return Err(format!(
                "it calls itself {}; auth.oidc-issuers must match exactly",
                metadata["issuer"]
            ));
        }
        let set = match self.token_file {
            Some(_) => self.get(&format!("{}/openid/v1/jwks", self.url)).await?,
            None => self.get(metadata["jwks_uri"].as_str().ok_or("its metadata has no jwks_uri")?).await?,
        };
        *self.metadata.lock() = metadata;
        let keys = set["keys"].as_array().ok_or("its key set has no keys")?;
        // A key of an unknown type must not make the others unusable.
        Ok(keys.iter().filter_map(|key| serde_json::from_value(key.clone()).ok()).collect())
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let checked = check_issuer_url(url).map_err(|reason| format!("{url}: {reason}"))?;
        let mut request = self.http.get(checked);
        if let Some(file) = &self.token_file {
            // Kubernetes rotates it.
            let token =
                tokio::fs::read(file).await.and_then(|bytes| Ok(weir_text::decode(&bytes)?.into_owned()));
            request =
                request.bearer_auth(token.map_err(|error| format!("{}: {error}", file.display()))?.trim());
        }
        let response = request.send().await.map_err(|error| with_causes(&error))?;
        if !response.status().is_success() {
            return Err(format!("{url} returned {}", response.status()));
        }
        read_json(url, response).await
    }
}

async fn read_json(url: &str, mut response: reqwest::Response) -> Result<Value, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| with_causes(&error))? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_DOCUMENT_BYTES {
            return Err(format!("{url} returned more than {MAX_DOCUMENT_BYTES} bytes"));
        }
    }
    serde_json::from_slice(&body).map_err(|error| format!("{url} did not return JSON: {error}"))
}

fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
