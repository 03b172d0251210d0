//! Admin REST client for Pulsar's API (`/admin/v2`) and weir's own (`/weir/v1`).
//!
//! [`Admin`] has a method for each of Pulsar's calls, and [calls](Admin::call) weir's by their declarations in [`routes`].
//! [`model`] has the types of bodies and responses.

mod calls;
mod json_lines;
pub mod model;
mod offload;
mod progress;
mod pulsar;
mod refusal;
mod uploads;

pub use json_lines::Lines;
pub use offload::{Planned, Progress};
pub use pulsar::join_properties;
pub use uploads::Upload;
pub use weir_model::routes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::{Method, Response, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use weir_model::{ErrorCode, Problem};

use crate::security::{Security, TokenSource, certificate_refusal};

/// Default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a download, and of a change, which can include an upload, its compilation and the wait for other instances.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size of a response body. The topic list of a namespace with a million topics is about 60 MB.
const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;

/// The error of an admin call.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The admin URL is invalid.
    #[error("invalid admin URL {url:?}: {reason}; expected http://host:port or https://host:port")]
    Url {
        /// The URL as given.
        url: String,
        /// The reason why it is invalid.
        reason: String,
    },
    /// The server is unreachable, or the connection failed during the request.
    #[error("{method} {path}: {reason}")]
    Transport {
        /// The request method.
        method: Method,
        /// The request path.
        path: String,
        /// The message of the root cause, which is the most specific one.
        reason: String,
        /// The underlying HTTP error.
        #[source]
        source: Box<reqwest::Error>,
    },
    /// The client did not accept the server's certificate, or the server did not accept the client's.
    #[error("TLS handshake failed: {0}")]
    Certificate(String),
    /// The token's file or supplier failed.
    #[error("cannot get the token: {0}")]
    Token(std::io::Error),
    /// The server returned an error status.
    #[error("{reason} ({method} {path}: {})", status.as_u16())]
    #[non_exhaustive]
    Refused {
        /// The request method.
        method: Method,
        /// The request path.
        path: String,
        /// The response status.
        status: StatusCode,
        /// The reason from the response body, or the status text if the body is empty.
        reason: String,
        /// The kind of the error. If the server sends none, as Pulsar or a proxy does, it is derived from the status.
        code: ErrorCode,
        /// The parts of the reason, if a manifest is invalid or a strict change has warnings.
        problems: Vec<Problem>,
    },
    /// The response is malformed, too large or incomplete.
    #[error("{method} {path}: unexpected response: {reason}")]
    Answer {
        /// The request method.
        method: Method,
        /// The request path.
        path: String,
        /// The problem with the response.
        reason: String,
    },
    /// A topic or namespace name is malformed.
    #[error("{name:?} is not a {expected}")]
    Name {
        /// The name as given.
        name: String,
        /// A description of the expected format.
        expected: &'static str,
    },
}

impl AdminError {
    fn transport(method: &Method, path: &str, error: reqwest::Error) -> Self {
        if let Some(reason) = certificate_refusal(&error) {
            return Self::Certificate(reason);
        }
        let (method, path, reason) = (method.clone(), path.to_owned(), root_cause(&error));
        Self::Transport { method, path, reason, source: Box::new(error) }
    }

    /// Returns whether the change is stored despite the error, because only an instance's confirmation is missing.
    pub fn is_stored(&self) -> bool {
        self.code() == Some(ErrorCode::Unconfirmed)
    }

    /// Returns the code if the server rejected the request.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Returns the HTTP status if the server rejected the request, and `None` for any other error.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            Self::Url { .. }
            | Self::Certificate(_)
            | Self::Token(_)
            | Self::Transport { .. }
            | Self::Answer { .. }
            | Self::Name { .. } => None,
        }
    }
}

type WarningHandler = Arc<dyn Fn(&str) + Send + Sync>;

/// A client of the admin REST API. Clones share the connection pool.
#[derive(Clone)]
pub struct Admin {
    base: Url,
    token: Option<TokenSource>,
    http: reqwest::Client,
    on_warning: Option<WarningHandler>,
    on_unconfirmed: Option<Arc<dyn Fn(AdminError) + Send + Sync>>,
    on_progress: Option<progress::ProgressHandler>,
}

impl std::fmt::Debug for Admin {
    /// Omits the token, because debug output may end up in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").field("base", &self.base.as_str()).finish_non_exhaustive()
    }
}

/// A request that has not been sent yet.
struct Call {
    method: Method,
    url: Url,
    timeout: Duration,
    headers: Vec<(&'static str, String)>,
    body: Option<Bytes>,
}

impl Admin {
    /// Creates a client for the admin URL `http://host:port`, `https://host:port` or `host:port`. Does not
    /// connect yet.
    ///
    /// # Errors
    /// Returns [`AdminError::Url`] if the URL is invalid.
    pub fn new(url: &str, token: Option<String>) -> Result<Self, AdminError> {
        Self::with_security(url, token.map(|token| Security::default().token(token)).unwrap_or_default())
    }

    /// Like [`new`](Self::new), with TLS settings and credentials.
    ///
    /// # Errors
    /// Returns [`AdminError::Url`] if the URL is invalid.
    pub fn with_security(url: &str, security: Security) -> Result<Self, AdminError> {
        let invalid = |reason: String| AdminError::Url { url: url.to_owned(), reason };
        let with_scheme = if is_host_and_port(url) { format!("http://{url}") } else { url.to_owned() };
        let base = Url::parse(&with_scheme).map_err(|error| {
            // Replace the parser's unhelpful "relative URL without a base".
            let bare = !url.contains(':');
            invalid(if bare { "it has neither a scheme nor a port".to_owned() } else { error.to_string() })
        })?;
        let http = match base.scheme() {
            // Plain HTTP needs no root certificates, of which there are hundreds.
            "http" => weir_tls::http(rustls::RootCertStore::empty()),
            "https" => weir_tls::http_with(security.tls_config()).https_only(true),
            "pulsar" | "pulsar+ssl" => {
                return Err(invalid(
                    "this is a Pulsar service URL, but admin calls use the HTTP port".to_owned(),
                ));
            }
            _ => return Err(invalid("only HTTP and HTTPS are supported".to_owned())),
        };
        // Redirects keep the method and body, as Pulsar's 307 requires. Proxy settings are ignored, so that a
        // web proxy never sees admin requests or the token.
        let http = http.user_agent(concat!("weir/", env!("CARGO_PKG_VERSION"))).timeout(TIMEOUT).no_proxy();
        let http = http.build().map_err(|error| invalid(error.to_string()))?;
        Ok(Self {
            base,
            token: security.token,
            http,
            on_warning: None,
            on_unconfirmed: None,
            on_progress: None,
        })
    }

    /// Sets a function that receives the warning of a change that is stored, but may not be in effect on all instances.
    #[must_use]
    pub fn on_warning(self, handler: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { on_warning: Some(Arc::new(handler)), ..self }
    }

    /// Sets a function that receives the error of a change that is stored, but that an instance has not confirmed. The call
    /// then returns the change's report instead of that error, if the server sends one.
    #[must_use]
    pub fn on_unconfirmed(self, handler: impl Fn(AdminError) + Send + Sync + 'static) -> Self {
        Self { on_unconfirmed: Some(Arc::new(handler)), ..self }
    }

    /// Sends a GET request to an endpoint of Pulsar that has no method. `path` holds the path segments after
    /// the admin URL.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn get(&self, path: &[&str], query: &[(&str, &str)]) -> Result<Value, AdminError> {
        self.fetch_json(self.request(Method::GET, path, query)).await
    }

    fn request(&self, method: Method, path: &[&str], query: &[(&str, &str)]) -> Call {
        let mut url = self.base.clone();
        url.path_segments_mut()
            .expect("`Admin::new` checked that the URL can have a path")
            .pop_if_empty()
            .extend(path);
        // Pulsar and weir decode a `+` in a topic name as a space.
        url.set_path(&url.path().replace('+', "%2B"));
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let timeout = if method.is_safe() { TIMEOUT } else { LONG_TIMEOUT };
        Call { method, url, timeout, headers: Vec::new(), body: None }
    }

    /// Sends a request and decodes the JSON response.
    async fn fetch_json<T: DeserializeOwned>(&self, call: Call) -> Result<T, AdminError> {
        let (method, path) = (call.method.clone(), call.url.path().to_owned());
        let body = self.send(call).await?;
        // Treat an empty body as `null`.
        let json = if body.is_empty() { &b"null"[..] } else { &body };
        weir_model::json::from_slice(json).map_err(|error| AdminError::Answer {
            method,
            path,
            reason: error.to_string(),
        })
    }

    /// Sends a request and discards the body of a successful response.
    async fn execute(&self, call: Call) -> Result<(), AdminError> {
        self.send(call).await.map(|_| ())
    }

    async fn send(&self, call: Call) -> Result<Vec<u8>, AdminError> {
        if let Some(handler) = self.on_progress.as_ref().filter(|_| call.may_take_long()) {
            return Box::pin(self.send_with_progress(call, handler)).await;
        }
        let (method, path) = (call.method.clone(), call.url.path().to_owned());
        let response = self.start_request(call).await?;
        self.receive(method, path, response).await
    }

    async fn receive(&self, method: Method, path: String, response: Response) -> Result<Vec<u8>, AdminError> {
        let warning = response.headers().get(model::WARNING_HEADER);
        let warning = warning.map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
        let (status, code) = (response.status(), refusal::code_in_header(&response));
        let body = read(response).await.map_err(|error| AdminError::transport(&method, &path, error))?;
        let Some(body) = body else {
            let reason = format!("the body exceeds {MAX_RESPONSE_BYTES} bytes");
            return Err(AdminError::Answer { method, path, reason });
        };
        let outcome = self.outcome(method, path, status, code, body);
        self.warn(warning.as_deref());
        outcome
    }

    /// Passes a response's warning on. That follows the error of an unconfirmed change, to which it belongs.
    fn warn(&self, warning: Option<&str>) {
        if let Some((handler, warning)) = self.on_warning.as_ref().zip(warning) {
            handler(warning);
        }
    }

    /// Returns the body of a successful response, or else its error. `code` is that in its header.
    fn outcome(
        &self,
        method: Method,
        path: String,
        status: StatusCode,
        code: Option<ErrorCode>,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, AdminError> {
        if status.is_success() {
            return Ok(body);
        }
        let error = refusal::error(method, path, status, code, &body);
        if let Some(handler) = self.on_unconfirmed.as_ref().filter(|_| error.is_stored())
            && let Some(report) = refusal::report(&body)
        {
            handler(error);
            return Ok(report);
        }
        Err(error)
    }

    /// Sends a request and returns the response without checking its status or reading its body.
    async fn start_request(&self, call: Call) -> Result<Response, AdminError> {
        let Call { method, url, timeout, headers, body } = call;
        let path = url.path().to_owned();
        let mut request = self.http.request(method.clone(), url).timeout(timeout);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token.get().await.map_err(AdminError::Token)?);
        }
        for (name, value) in headers {
            request = request.header(name, value);
        }
        if let Some(body) = body {
            request = request.body(body);
        }
        request.send().await.map_err(|error| AdminError::transport(&method, &path, error))
    }
}

impl Call {
    fn json(mut self, body: &impl Serialize) -> Self {
        let json = serde_json::to_vec(body)
            .expect("request bodies contain only maps with string keys, lists and strings");
        self.headers.push(("Content-Type", "application/json".to_owned()));
        self.body = Some(json.into());
        self
    }
}

/// Reads a response body. Returns `None` if it is too large.
async fn read(mut response: Response) -> Result<Option<Vec<u8>>, reqwest::Error> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

/// Returns whether `address` is a host and port without a scheme, such as `localhost:8080` or `[::1]:8080`.
pub(crate) fn is_host_and_port(address: &str) -> bool {
    let parts = address.trim_end_matches('/').rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests;
