//! Requests to one repository of a registry: authentication, size limits and digest checks.
//!
//! Source: the OCI distribution specification 1.1.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, LINK, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, redirect};
use serde_json::Value;

use crate::challenge::Challenge;
use crate::credentials::Credentials;
use crate::error::OciError;
use crate::link;
use crate::manifest::{Descriptor, Digest, MANIFEST_TYPE, Manifest};
use crate::reference::{Reference, Target};

#[cfg(test)]
mod tests;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for the transfer of a blob.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

const MAX_REDIRECTS: usize = 5;

/// Number of times that a request is repeated after a 429 or 503.
const MAX_RETRIES: u32 = 3;

/// Delay before the first retry, unless the registry names one. It doubles with each retry.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The longest `Retry-After` that is waited for.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Maximum size of a manifest, a token or an error. Registries accept manifests of this size.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;

/// Docker's types are included, because a registry would otherwise report a container image as missing.
const MANIFEST_TYPES: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json";

pub(crate) struct Repository<'a> {
    http: Client,
    /// `https://REGISTRY/v2/NAME/`.
    base: Url,
    reference: &'a Reference,
    /// The actions that a token must allow: `pull`, or `pull,push`.
    actions: &'static str,
    docker_config: Option<&'a Path>,
    authorization: Option<Authorization>,
}

/// A part of the list of manifests that refer to another.
pub(crate) struct ReferrersPage {
    pub referrers: Vec<Descriptor>,
    pub next: Option<Url>,
}

enum Authorization {
    Basic(Credentials),
    Bearer(String),
}

impl<'a> Repository<'a> {
    /// Chooses the scheme: `https`, unless the registry is on loopback and answers plain HTTP.
    pub(crate) async fn open(
        reference: &'a Reference,
        actions: &'static str,
        docker_config: Option<&'a Path>,
    ) -> Result<Self, OciError> {
        let (registry, name) = (reference.host(), &reference.name);
        let url = |scheme: &str| {
            Url::parse(&format!("{scheme}://{registry}/v2/{name}/")).expect("the reference was validated")
        };
        let secure = url("https");
        let is_local = is_loopback(&secure);
        let redirects =
            redirect::Policy::custom(move |attempt| match check_scheme(attempt.url(), is_local) {
                Ok(()) if attempt.previous().len() > MAX_REDIRECTS => attempt.error("too many redirects"),
                Ok(()) => attempt.follow(),
                Err(error) => attempt.error(error),
            });
        let builder = weir_tls::http(weir_tls::system_authorities())
            .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .redirect(redirects);
        let http = if is_local { builder.no_proxy() } else { builder }.build()?;
        // A TLS server answers plain HTTP with 400, or closes the connection.
        let is_plain = is_local && {
            let probe = http.get(format!("http://{registry}/v2/")).send().await;
            probe.is_ok_and(|response| response.status() != StatusCode::BAD_REQUEST)
        };
        let base = if is_plain { url("http") } else { secure };
        Ok(Self { http, base, reference, actions, docker_config, authorization: None })
    }

    /// Returns a manifest or an index, as bytes and parsed, or `None` if the registry does not have it.
    pub(crate) async fn manifest(
        &mut self,
        target: &Target,
    ) -> Result<Option<(Vec<u8>, Manifest)>, OciError> {
        let request =
            self.request(Method::GET, &format!("manifests/{target}")).header(ACCEPT, MANIFEST_TYPES);
        let Some(response) = self.send_unless(request, &[StatusCode::NOT_FOUND]).await? else {
            return Ok(None);
        };
        let bytes = read(response, "the manifest", MAX_DOCUMENT_BYTES).await?;
        if let Target::Digest(digest) = target {
            check_digest(&bytes, digest)?;
        }
        let manifest = Manifest::parse(&bytes).map_err(OciError::Invalid)?;
        Ok(Some((bytes, manifest)))
    }

    /// Returns the first page of referrers. Without the referrers API, they are all in an index with a tag.
    pub(crate) async fn referrers(&mut self, subject: &Digest) -> Result<ReferrersPage, OciError> {
        let unsupported = [
            StatusCode::NOT_FOUND,
            StatusCode::BAD_REQUEST,
            StatusCode::METHOD_NOT_ALLOWED,
            StatusCode::NOT_ACCEPTABLE,
        ];
        let request = self.request(Method::GET, &format!("referrers/{subject}"));
        if let Some(response) = self.send_unless(request, &unsupported).await? {
            return read_referrers(response).await;
        }
        let tag = Target::Tag(format!("sha256-{}", subject.hex()));
        let (_, index) = self.manifest(&tag).await?.unwrap_or_default();
        Ok(ReferrersPage { referrers: index.manifests.unwrap_or_default(), next: None })
    }

    /// Returns the page that an earlier one has named as the next.
    pub(crate) async fn more_referrers(&mut self, next: Url) -> Result<ReferrersPage, OciError> {
        check_scheme(&next, is_loopback(&self.base))?;
        read_referrers(self.send(self.http.get(next)).await?).await
    }

    /// Returns a blob of at most `limit` bytes.
    pub(crate) async fn blob(&mut self, blob: &Descriptor, limit: u64) -> Result<Vec<u8>, OciError> {
        let digest = Digest::parse(&blob.digest).map_err(OciError::Invalid)?;
        let what = format!("the blob {digest}");
        if blob.size > limit {
            return Err(OciError::TooLarge { what, limit });
        }
        let request = self.request(Method::GET, &format!("blobs/{digest}")).timeout(TRANSFER_TIMEOUT);
        let response = self.send_unless(request, &[StatusCode::NOT_FOUND]).await?;
        let bytes = read(response.ok_or_else(|| OciError::NotFound(what.clone()))?, &what, blob.size).await?;
        check_digest(&bytes, &digest)?;
        Ok(bytes)
    }

    /// Uploads a blob in one request, unless the repository has it.
    pub(crate) async fn put_blob(&mut self, bytes: &[u8]) -> Result<(), OciError> {
        let digest = Digest::of(bytes);
        // The response to a HEAD request has no explanation, so a refusal is left to the next request.
        let existing = self.exchange(self.request(Method::HEAD, &format!("blobs/{digest}"))).await?;
        if existing.status().is_success() {
            return Ok(());
        }
        let started =
            self.send(self.request(Method::POST, "blobs/uploads/").header(CONTENT_LENGTH, 0)).await?;
        let location = started.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        let mut url = location
            .and_then(|location| started.url().join(location).ok())
            .ok_or_else(|| OciError::Invalid("the registry gave no location for the upload".to_owned()))?;
        check_scheme(&url, is_loopback(&self.base))?;
        url.query_pairs_mut().append_pair("digest", &digest.to_string());
        let request = self.http.put(url).header(CONTENT_TYPE, "application/octet-stream");
        self.send(request.timeout(TRANSFER_TIMEOUT).body(bytes.to_vec())).await.map(drop)
    }

    pub(crate) async fn put_manifest(&mut self, tag: &str, manifest: Vec<u8>) -> Result<(), OciError> {
        let request = self.request(Method::PUT, &format!("manifests/{tag}"));
        self.send(request.header(CONTENT_TYPE, MANIFEST_TYPE).body(manifest)).await.map(drop)
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base))
    }

    /// Returns the response if it is a success.
    async fn send(&mut self, request: RequestBuilder) -> Result<Response, OciError> {
        let response = self.exchange(request).await?;
        self.check_status(response).await
    }

    /// Like [`send`](Self::send), but a status in `absent` gives `None`.
    async fn send_unless(
        &mut self,
        request: RequestBuilder,
        absent: &[StatusCode],
    ) -> Result<Option<Response>, OciError> {
        match self.exchange(request).await? {
            response if absent.contains(&response.status()) => Ok(None),
            response => self.check_status(response).await.map(Some),
        }
    }

    /// Sends a request, and once more if the registry asks for authorization.
    async fn exchange(&mut self, request: RequestBuilder) -> Result<Response, OciError> {
        let response = self.attempt(&request).await?;
        // A storage service that the registry redirects to has no claim to its credentials.
        if response.status() != StatusCode::UNAUTHORIZED || response.url().origin() != self.base.origin() {
            return Ok(response);
        }
        let headers = response.headers().get_all(WWW_AUTHENTICATE);
        let Some(challenge) = headers.iter().find_map(|header| Challenge::parse(header.to_str().ok()?))
        else {
            return Ok(response);
        };
        let credentials = self.docker_config.map(|path| Credentials::read(path, &self.reference.registry));
        self.authorization = Some(match (challenge, credentials.transpose()?.flatten()) {
            (Challenge::Basic, None) => return Ok(response),
            (Challenge::Basic, Some(credentials)) => Authorization::Basic(credentials),
            (Challenge::Bearer { realm, service }, credentials) => {
                Authorization::Bearer(self.token(&realm, service, credentials).await?)
            }
        });
        self.attempt(&request).await
    }

    /// Authorizes requests to the registry only. reqwest removes the header at a redirect to another host or port.
    async fn attempt(&self, request: &RequestBuilder) -> Result<Response, OciError> {
        let copy = || request.try_clone().expect("the URL is valid and the body is in memory");
        let is_own = copy().build()?.url().origin() == self.base.origin();
        let request = match self.authorization.as_ref().filter(|_| is_own) {
            Some(Authorization::Basic(Credentials { user, password, .. })) => {
                copy().basic_auth(user, Some(password))
            }
            Some(Authorization::Bearer(token)) => copy().bearer_auth(token),
            None => copy(),
        };
        send_with_retries(request).await
    }

    async fn token(
        &self,
        realm: &str,
        service: Option<String>,
        credentials: Option<Credentials>,
    ) -> Result<String, OciError> {
        let invalid = |reason: &str| OciError::Invalid(format!("the registry's token service {reason}"));
        let url = Url::parse(realm).map_err(|error| invalid(&format!("has an invalid URL: {error}")))?;
        check_scheme(&url, is_loopback(&self.base))?;
        let scope = format!("repository:{}:{}", self.reference.name, self.actions);
        let mut parameters = Vec::from_iter(service.as_deref().map(|name| ("service", name)));
        parameters.push(("scope", &scope));
        let request = match &credentials {
            Some(Credentials { identity_token: Some(token), .. }) => {
                parameters.extend([
                    ("grant_type", "refresh_token"),
                    ("client_id", "weir"),
                    ("refresh_token", token),
                ]);
                self.http.post(url).form(&parameters)
            }
            Some(Credentials { user, password, .. }) => {
                self.http.get(url).query(&parameters).basic_auth(user, Some(password))
            }
            None => self.http.get(url).query(&parameters),
        };
        let response = self.check_status(send_with_retries(request).await?).await?;
        let body = read(response, "the token", MAX_DOCUMENT_BYTES).await?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token =
            ["token", "access_token"].iter().find_map(|name| json[name].as_str().filter(|it| !it.is_empty()));
        token.map(str::to_owned).ok_or_else(|| invalid("sent no token"))
    }

    async fn check_status(&self, response: Response) -> Result<Response, OciError> {
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let wait = retry_after(&response).filter(|_| is_busy(status));
        // The status is reported even if the body has no explanation.
        let body = read(response, "the error", MAX_DOCUMENT_BYTES).await.unwrap_or_default();
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut detail =
            json["errors"][0]["message"].as_str().map(|text| format!(": {text:.200}")).unwrap_or_default();
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let file = self.docker_config.unwrap_or(Path::new("Docker's config.json")).display();
            let registry = &self.reference.registry;
            detail += &format!(
                "; check the name, and the credentials for {registry} under \"auths\" in {file} (credential helpers \
                 are not supported)"
            );
        }
        if let Some(wait) = wait {
            detail += &format!("; try again in {} s", wait.as_secs());
        }
        Err(OciError::Status { status, detail })
    }
}

/// Sends a request, and again while the server is briefly busy. Returns the last response.
async fn send_with_retries(request: RequestBuilder) -> Result<Response, OciError> {
    for retry in 0..MAX_RETRIES {
        // A request with an invalid header has no copy, and fails below.
        let Some(copy) = request.try_clone() else { break };
        let response = copy.send().await?;
        let delay = retry_after(&response).unwrap_or(FIRST_RETRY_DELAY * (1 << retry));
        if !is_busy(response.status()) || delay > MAX_RETRY_DELAY {
            return Ok(response);
        }
        drop(response);
        tokio::time::sleep(delay).await;
    }
    Ok(request.send().await?)
}

fn is_busy(status: StatusCode) -> bool {
    matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
}

/// Returns `Retry-After` if it is a number of seconds.
fn retry_after(response: &Response) -> Option<Duration> {
    response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok().map(Duration::from_secs)
}

async fn read_referrers(response: Response) -> Result<ReferrersPage, OciError> {
    let next =
        response.headers().get_all(LINK).iter().find_map(|header| link::next_page(header.to_str().ok()?));
    let next = next.map(|target| response.url().join(target)).transpose().map_err(|error| {
        OciError::Invalid(format!("the next page of referrers has an invalid URL: {error}"))
    })?;
    let bytes = read(response, "the list of referrers", MAX_DOCUMENT_BYTES).await?;
    let index = Manifest::parse(&bytes).map_err(OciError::Invalid)?;
    Ok(ReferrersPage { referrers: index.manifests.unwrap_or_default(), next })
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Checks a URL that the registry named. Plain HTTP is allowed only from loopback to loopback.
fn check_scheme(url: &Url, is_registry_local: bool) -> Result<(), OciError> {
    match url.scheme() {
        "https" => Ok(()),
        "http" if is_registry_local && is_loopback(url) => Ok(()),
        scheme => {
            let host = url.host_str().unwrap_or_default();
            Err(OciError::Invalid(format!("the registry refers to {scheme}://{host}; only https is allowed")))
        }
    }
}

fn check_digest(bytes: &[u8], expected: &Digest) -> Result<(), OciError> {
    match Digest::of(bytes) {
        found if found == *expected => Ok(()),
        found => Err(OciError::DigestMismatch { expected: expected.to_string(), found: found.to_string() }),
    }
}

async fn read(mut response: Response, what: &str, limit: u64) -> Result<Vec<u8>, OciError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if (bytes.len() + chunk.len()) as u64 > limit {
            return Err(OciError::TooLarge { what: what.to_owned(), limit });
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}
