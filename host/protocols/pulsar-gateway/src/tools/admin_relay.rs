//! Clients' requests to Pulsar's admin API. Brokers get the same credentials as on that client's binary connections,
//! so the relay adds no rights.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap};
use reqwest::{Method, RequestBuilder, StatusCode};
use weir_pulsar_common::RequestError;
use weir_wire::pulsar::ServerError;
use weir_wire::pulsar::command::CommandConnect;

use crate::Gateway;
use crate::cluster::credentials::{NO_METHOD, TOKEN_METHOD};

/// Time allowed for a request. `pulsar-admin` waits as long.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A client's request.
pub struct Relayed<'a> {
    /// The method.
    pub method: &'a Method,
    /// The encoded path, which the caller has checked.
    pub path: &'a str,
    /// The encoded query.
    pub query: Option<&'a str>,
    /// All headers. Only those that describe content are passed on.
    pub headers: &'a HeaderMap,
    /// The body.
    pub body: Bytes,
    /// What the client has presented.
    pub credentials: weir_auth::Credentials<'a>,
    /// The client's address.
    pub peer: IpAddr,
}

/// The status and reason of a request that has no response from the cluster.
pub struct RelayError(pub StatusCode, pub String);

impl From<RequestError> for RelayError {
    fn from(RequestError { code, text, .. }: RequestError) -> Self {
        let is_refused = code == ServerError::AuthenticationError;
        Self(if is_refused { StatusCode::UNAUTHORIZED } else { StatusCode::BAD_GATEWAY }, text)
    }
}

impl Gateway {
    /// Sends a request to the cluster as its client, and returns the status, headers and body of the response.
    ///
    /// # Errors
    /// Fails if the client's credentials cannot be passed on, or no allowed broker answers.
    pub async fn relay_admin(
        &self,
        request: Relayed<'_>,
    ) -> Result<(StatusCode, HeaderMap, impl Stream<Item = reqwest::Result<Bytes>> + use<>), RelayError> {
        let weir_auth::Credentials { token, certificate } = request.credentials;
        let connect = CommandConnect {
            auth_method_name: Some(if token.is_some() { TOKEN_METHOD } else { NO_METHOD }.to_owned()),
            auth_data: token.map(|token| Bytes::copy_from_slice(token.as_bytes())),
            ..CommandConnect::default()
        };
        let login = self.logins.admit(&self.cluster, connect, certificate, request.peer).await?;
        let rest = self.rest.acting_as(Some(login.credentials));
        let complete = |builder: RequestBuilder| {
            let headers = request.headers.iter().filter(|(name, _)| [ACCEPT, CONTENT_TYPE].contains(name));
            let headers = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
            builder.headers(headers).body(request.body.clone()).timeout(TIMEOUT)
        };
        let response =
            rest.exchange(request.method, &rest.url_of(request.path, request.query)?, complete).await?;
        Ok((response.status(), response.headers().clone(), response.bytes_stream()))
    }
}
