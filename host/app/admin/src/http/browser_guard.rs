//! Middleware that refuses requests which a web page could have made the operator's browser send.
//!
//! A page can send a request to any address, and the browser marks it as cross-site. A page can also point its own
//! host name at the loopback address, which shows in `Host`. Other clients send neither mark.

use axum::extract::{ConnectInfo, Request};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::errors::{ApiError, ApiResult};
use super::listener::Peer;
use crate::Shared;

pub(crate) async fn guard(
    admin: Shared,
    ConnectInfo(peer): ConnectInfo<Peer>,
    request: Request,
    next: Next,
) -> Response {
    match admit(&admin, &peer, request.method(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

pub(crate) fn admit(admin: &Shared, peer: &Peer, method: &Method, headers: &HeaderMap) -> ApiResult<()> {
    // With TLS, the browser itself refuses a name that the certificate lacks.
    let checks_host = peer.listener.ip().is_loopback() && !peer.is_tls;
    check(method, headers, checks_host, &admin.options.allowed_hosts)
        .map_err(|reason| ApiError::new(StatusCode::FORBIDDEN, reason))
}

fn check(
    method: &Method,
    headers: &HeaderMap,
    checks_host: bool,
    allowed: &[String],
) -> Result<(), &'static str> {
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let name_of = |authority: &str| {
        Some(authority.parse::<Authority>().ok()?.host().trim_end_matches('.').to_ascii_lowercase())
    };
    let is_listed = |name: &str| allowed.iter().any(|it| it.trim_end_matches('.').eq_ignore_ascii_case(name));
    let is_local = |name: String| {
        let is_address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
        is_address || name == "localhost" || name.ends_with(".localhost") || is_listed(&name)
    };
    if checks_host && header("host").is_some_and(|host| !name_of(host).is_some_and(is_local)) {
        return Err(
            "this loopback address does not serve the name in the Host header; add it to listen.allowed-hosts",
        );
    }
    let is_same_site = match (header("sec-fetch-site"), header("origin")) {
        (Some("same-origin" | "none"), _) | (None, None) => true,
        // Following a link changes nothing, and shows the response only to the operator.
        (Some(_), _) => method.is_safe() && header("sec-fetch-dest") == Some("document"),
        // Browsers send `Sec-Fetch-Site` only to HTTPS and loopback addresses. A reverse proxy may change `Host`.
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, authority)| {
            Some(authority) == header("host") || name_of(authority).is_some_and(|name| is_listed(&name))
        }),
    };
    is_same_site.ok_or("cross-site requests from web pages are refused")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_pages_and_names_are_refused() {
        for (method, headers, is_allowed) in [
            ("POST", "", true),
            ("POST", "host=LocalHost:8080", true),
            ("POST", "host=[::1]:8080", true),
            ("POST", "host=Proxy.example.", true),
            ("GET", "host=site.example:8080", false),
            ("GET", "host=localhost.site.example", false),
            ("GET", "host=", false),
            ("POST", "host=localhost:8080 origin=http://localhost:8080", true),
            ("POST", "host=localhost:8080 origin=https://proxy.example", true),
            ("POST", "host=localhost:8080 origin=http://localhost:3000", false),
            ("POST", "host=localhost:8080 origin=null", false),
            ("POST", "sec-fetch-site=same-origin", true),
            ("POST", "sec-fetch-site=same-site", false),
            ("POST", "sec-fetch-site=cross-site sec-fetch-dest=document", false),
            ("GET", "sec-fetch-site=cross-site sec-fetch-dest=document", true),
            ("GET", "sec-fetch-site=cross-site sec-fetch-dest=script", false),
        ] {
            let pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
            let map = pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let result = check(&method.parse().unwrap(), &map, true, &["proxy.example".to_owned()]);
            assert_eq!(result.is_ok(), is_allowed, "{method} {headers}");
        }
    }
}
