//! Client for the cluster's admin REST API, with the gateway's own credentials or a client's.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode, Url, header};
use rustls::ClientConfig;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::ServerError;

use super::allow_list::AllowList;
use super::credentials::{Credentials, NO_METHOD, Presenter, TOKEN_METHOD};
use super::{Cluster, unavailable};

/// Time allowed for each request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which an idle connection is kept. HTTP has no probe, so this is less than [`TIMEOUT`]: once a request has
/// timed out on a connection that the network has forgotten, the others from that time are gone too.
const MAX_IDLE_TIME: Duration = Duration::from_secs(5);

/// A broker that does not own a topic redirects to one that may.
const MAX_REDIRECTS: usize = 10;

const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Number of HTTP clients at which all are discarded.
const MAX_CLIENTS: usize = 256;

/// The cause of an error for a 404 that lacks the reason which Pulsar gives for a missing resource.
const UNKNOWN_ROUTE: &str =
    "404 Not Found, from a proxy in front of the admin API or a Pulsar without this route";

/// The `http://` or `https://` URL of a cluster's admin API.
#[derive(Clone, Debug)]
pub struct AdminUrl(Url);

impl FromStr for AdminUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_valid = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && url.query().is_none() && url.password().is_none()
        };
        Url::parse(text)
            .ok()
            .filter(is_valid)
            .map(Self)
            .ok_or("expected http://host:port or https://host:port")
    }
}

/// The host of a redirect, and the allowed address that it must resolve to.
type Pinned = (String, SocketAddr);

/// An HTTP client, and the TLS settings that it was built with.
type Built = (Arc<ClientConfig>, Client);

/// Whether a client has no certificate, and the host of the redirect that it follows.
type ClientKey = (bool, Option<Pinned>);

/// The cluster's admin API.
pub(crate) struct Rest {
    cluster: Arc<Cluster>,
    url: Option<AdminUrl>,
    /// The credentials to use instead of the gateway's own.
    caller: Option<Credentials>,
    /// The clients for the configured URL and for each redirect's host.
    clients: Arc<Mutex<HashMap<ClientKey, Built>>>,
}

impl Rest {
    pub(crate) fn new(cluster: Arc<Cluster>, url: Option<AdminUrl>) -> Self {
        Self { cluster, url, caller: None, clients: Arc::default() }
    }

    /// Returns the API with the rights of a client, or else with those of `self`.
    pub(crate) fn acting_as(self: &Arc<Self>, caller: Option<Credentials>) -> Arc<Self> {
        match caller {
            Some(_) => Arc::new(Self {
                caller,
                clients: Arc::clone(&self.clients),
                ..Self::new(Arc::clone(&self.cluster), self.url.clone())
            }),
            None => Arc::clone(self),
        }
    }

    /// Returns whether `gateway.pulsar-admin-url` is set.
    pub(crate) fn has_url(&self) -> bool {
        self.url.is_some()
    }

    pub(crate) fn is_for_client(&self) -> bool {
        self.caller.is_some()
    }

    /// Returns whether a failed request may succeed later without a change of configuration. One that lacks admin
    /// access fails with `AuthorizationError`.
    pub(crate) fn is_outage(error: &RequestError) -> bool {
        error.code == ServerError::ServiceNotReady
    }

    /// Returns whether a request has found no route. That is an outage, unless some versions of Pulsar lack the route.
    pub(crate) fn is_unknown_route(error: &RequestError) -> bool {
        error.http_status == Some(StatusCode::NOT_FOUND.as_u16())
    }

    /// Creates a non-partitioned topic, or the resource at these path segments below it, unless it exists.
    pub(crate) async fn create(
        &self,
        topic: &TopicName,
        path: &[&str],
        body: Option<&Value>,
    ) -> Result<(), RequestError> {
        let is_found = self.change(Method::PUT, topic, path, None, body).await?;
        is_found.ok_or_else(|| unavailable(format!("the admin API does not know {topic}")))
    }

    /// Creates a subscription at the earliest position, unless it exists.
    pub(crate) async fn create_subscription(
        &self,
        topic: &TopicName,
        name: &str,
    ) -> Result<(), RequestError> {
        self.create(topic, &["subscription", name], Some(&json!({ "ledgerId": -1, "entryId": -1 }))).await
    }

    /// Gets the resource at these path segments below a topic. Returns `None` if it does not exist.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        topic: &TopicName,
        path: &[&str],
    ) -> Result<Option<T>, RequestError> {
        self.get_path(&topic_path(topic, path), None).await
    }

    /// Like [`get`](Self::get), with a query.
    pub(crate) async fn query<T: DeserializeOwned>(
        &self,
        topic: &TopicName,
        path: &[&str],
        query: &str,
    ) -> Result<Option<T>, RequestError> {
        self.get_path(&topic_path(topic, path), Some(query)).await
    }

    /// Returns whether this version of Pulsar has a route below topics, even if the topic does not exist.
    pub(crate) async fn has_route(&self, topic: &TopicName, resource: &str) -> Result<bool, RequestError> {
        let url = self.url_of(&format!("/admin/v2/{}", topic_path(topic, &[resource])), None)?;
        match self.exchange(&Method::OPTIONS, &url, |request| request).await?.status() {
            StatusCode::NOT_FOUND => Ok(false),
            status if status.is_success() => Ok(true),
            status => Err(unavailable(format!("OPTIONS {url} failed: {status}"))),
        }
    }

    /// Changes the resource at these path segments below a topic. Returns whether it existed.
    pub(crate) async fn change(
        &self,
        method: Method,
        topic: &TopicName,
        path: &[&str],
        query: Option<&str>,
        body: Option<&Value>,
    ) -> Result<bool, RequestError> {
        Ok(self.send::<IgnoredAny>(method, &topic_path(topic, path), query, body).await?.is_some())
    }

    /// Gets the resource at an encoded path below `/admin/v2/`. Returns `None` if it does not exist.
    pub(crate) async fn get_path<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Option<&str>,
    ) -> Result<Option<T>, RequestError> {
        self.send(Method::GET, path, query, None).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: Option<&str>,
        body: Option<&Value>,
    ) -> Result<Option<T>, RequestError> {
        // A URL resolves these segments: deleting the subscription `..` would delete its topic.
        if let Some(name) = path.split('/').find(|segment| matches!(*segment, "." | "..")) {
            return Err(unavailable(format!("the cluster's admin API cannot address the name {name:?}")));
        }
        let url = self.url_of(&format!("/admin/v2/{path}"), query)?;
        let failed = |cause: &dyn std::fmt::Display| unavailable(format!("{method} {url} failed: {cause}"));
        let identity = &self.cluster.identity;
        let is_renewable =
            self.caller.is_none() && (identity.token_file.is_some() || identity.has_certificate);
        let with_body = |request: RequestBuilder| match body {
            Some(body) => request.header(header::CONTENT_TYPE, "application/json").body(body.to_string()),
            None => request,
        };
        let response = self.exchange(&method, &url, with_body).await?;
        let status = response.status();
        let status = if method == Method::PUT && status == StatusCode::CONFLICT {
            StatusCode::NO_CONTENT
        } else {
            status
        };
        let body = read_body(response).await.map_err(|cause| failed(&cause))?;
        let http_status = Some(status.as_u16());
        match status {
            StatusCode::NOT_FOUND => match serde_json::from_slice::<Value>(&body) {
                Ok(Value::Object(error)) if error.keys().eq(["reason"]) => Ok(None),
                _ => Err(RequestError { http_status, ..failed(&UNKNOWN_ROUTE) }),
            },
            StatusCode::NO_CONTENT => serde_json::from_str("{}").map(Some).map_err(|error| failed(&error)),
            // Pulsar answers thus for a policy that is not set.
            StatusCode::OK if body.is_empty() => {
                serde_json::from_str("null").map(Some).map_err(|error| failed(&error))
            }
            StatusCode::OK => serde_json::from_slice(&body).map(Some).map_err(|error| failed(&error)),
            _ => {
                let body = String::from_utf8_lossy(&body[..body.len().min(300)]);
                let code = error_code(status, &body, is_renewable);
                Err(RequestError { code, http_status, ..failed(&format_args!("{status} {body}")) })
            }
        }
    }

    /// Returns the URL of an encoded path of the cluster's web service.
    pub(crate) fn url_of(&self, path: &str, query: Option<&str>) -> Result<Url, RequestError> {
        let AdminUrl(mut url) =
            self.url.clone().ok_or_else(|| no_access("gateway.pulsar-admin-url is not set"))?;
        url.set_path(&format!("{}{path}", url.path().trim_end_matches('/')));
        url.set_query(query);
        Ok(url)
    }

    /// Sends a request, which `complete` gives its body and further headers, and follows redirects to allowed brokers.
    pub(crate) async fn exchange(
        &self,
        method: &Method,
        target: &Url,
        complete: impl Fn(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, RequestError> {
        let failed =
            |cause: &dyn std::fmt::Display| unavailable(format!("{method} {target} failed: {cause}"));
        let ((token, principal), mut url, mut pinned) = (self.login().await?, target.clone(), None);
        for _ in 0..=MAX_REDIRECTS {
            let client = self.client(pinned.take()).map_err(|error| failed(root_cause(&error)))?;
            let mut request = complete(client.request(method.clone(), url.clone()));
            if let Some(token) = &token {
                request = request.bearer_auth(token);
                // Otherwise the broker could choose the certificate, which may have another role.
                if self.cluster.identity.has_certificate {
                    request = request.header("X-Pulsar-Auth-Method-Name", TOKEN_METHOD);
                }
            }
            if let Some(principal) = principal {
                request = request.header("X-Original-Principal", principal);
            }
            let response = request.send().await.map_err(|error| failed(root_cause(&error)))?;
            let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
            let next =
                location.filter(|_| response.status().is_redirection()).and_then(|to| url.join(to).ok());
            let Some(next) = next else { return Ok(response) };
            pinned = Some(check_redirect(&self.cluster.allowed, &url, &next).await?);
            url = next;
        }
        Err(failed(&"too many redirects"))
    }

    /// Returns the token and the original principal for a request.
    async fn login(&self) -> Result<(Option<String>, Option<&str>), RequestError> {
        let identity = &self.cluster.identity;
        let Some(Credentials { presenter, connect }) = &self.caller else {
            return Ok((identity.token().await?, identity.principal()));
        };
        let token = match (presenter, connect.auth_method_name()) {
            (Presenter::Gateway, _) => identity.token().await?,
            (Presenter::Client, NO_METHOD | "") => None,
            (Presenter::Client, TOKEN_METHOD) => {
                Some(String::from_utf8_lossy(connect.auth_data()).trim().to_owned())
            }
            (Presenter::Client, _) => {
                return Err(no_access(
                    "the client's credentials are not a token, so the admin API cannot be used",
                ));
            }
        };
        Ok((token, connect.original_principal.as_deref()))
    }

    fn client(&self, pinned: Option<Pinned>) -> reqwest::Result<Client> {
        let is_anonymous = self.caller.as_ref().is_some_and(|caller| caller.presenter == Presenter::Client);
        let tls =
            if is_anonymous { self.cluster.tls.anonymous.config() } else { self.cluster.tls.own.config() };
        let key = (is_anonymous, pinned);
        let mut clients = self.clients.lock();
        if let Some((_, client)) = clients.get(&key).filter(|(used, _)| Arc::ptr_eq(used, &tls)) {
            return Ok(client.clone());
        }
        // Redirects are followed here, so that the allow list applies. A web proxy must not see the token.
        let mut builder = weir_tls::http_with(ClientConfig::clone(&tls))
            .user_agent(concat!("weir/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .pool_idle_timeout(MAX_IDLE_TIME)
            .no_proxy();
        // The URL keeps its host, because the certificate is verified against that.
        if let Some((host, address)) = &key.1 {
            builder = builder.resolve(host, *address);
        }
        let client = builder.timeout(TIMEOUT).build()?;
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(key, (tls, client.clone()));
        Ok(client)
    }
}

fn no_access(text: &str) -> RequestError {
    RequestError::new(ServerError::AuthorizationError, text)
}

/// Classifies an error response. Pulsar answers 401 both to a role without the right and to expired credentials,
/// which is an outage if they can be renewed.
fn error_code(status: StatusCode, body: &str, is_renewable: bool) -> ServerError {
    let lacks_right = ["Unauthorized to", "not authorized", "have permission", "requires super-user"];
    match status {
        StatusCode::UNAUTHORIZED if is_renewable && !lacks_right.iter().any(|text| body.contains(text)) => {
            ServerError::ServiceNotReady
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ServerError::AuthorizationError,
        StatusCode::BAD_REQUEST | StatusCode::METHOD_NOT_ALLOWED | StatusCode::PRECONDITION_FAILED => {
            ServerError::NotAllowedError
        }
        _ => ServerError::ServiceNotReady,
    }
}

/// Checks that a redirect keeps TLS and leads to an allowed broker.
async fn check_redirect(allowed: &AllowList, from: &Url, to: &Url) -> Result<Pinned, RequestError> {
    let host = to.host_str().unwrap_or_default();
    let broker = format!("{host}:{}", to.port_or_known_default().unwrap_or(80));
    if from.scheme() == "https" && to.scheme() != "https" {
        return Err(unavailable(format!("the admin API redirects to {broker} without TLS")));
    }
    Ok((host.to_owned(), allowed.resolve(&broker).await?[0]))
}

fn topic_path(topic: &TopicName, path: &[&str]) -> String {
    // Pulsar decodes the topic's name once, and further segments twice.
    let below: String = path.iter().map(|segment| format!("/{}", encode(&encode(segment)))).collect();
    format!("{}/{}/{}{below}", topic.domain().as_str(), topic.namespace(), encode(topic.local()))
}

pub(crate) fn encode(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

pub(crate) async fn read_body(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error).to_string())? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(format!("the response exceeds {MAX_RESPONSE_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

fn root_cause<'e>(error: &'e (dyn std::error::Error + 'static)) -> &'e (dyn std::error::Error + 'static) {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn redirect_must_keep_tls_and_be_allowed() {
        let allowed: AllowList = ["127.0.0.1:8443".parse().unwrap()].into_iter().collect();
        let from = Url::parse("https://127.0.0.1:1").unwrap();
        let check = async |to: &str| check_redirect(&allowed, &from, &Url::parse(to).unwrap()).await;
        let pinned = ("localhost".to_owned(), "127.0.0.1:8443".parse().unwrap());
        assert_eq!(check("https://localhost:8443/a").await, Ok(pinned));
        for (to, reason) in
            [("http://localhost:8443", "without TLS"), ("https://localhost", "allowed-brokers")]
        {
            let text = check(to).await.unwrap_err().text;
            assert!(text.contains(reason), "{text}");
        }
    }
}
