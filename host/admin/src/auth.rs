//! Token authentication for changes to extensions, bindings and configurations. It applies only if the server
//! has a token.

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::errors::{ApiError, ApiResult};
use super::{Admin, Shared};

/// Middleware that requires the token for every method except GET and HEAD.
pub(super) async fn require_token_for_writes(admin: Shared, request: Request, next: Next) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    match check(&admin, request.headers()) {
        Err(error) if !is_read => error.into_response(),
        _ => next.run(request).await,
    }
}

/// Extractor that requires the token. Used by the few routes of Pulsar's API that change extensions, bindings
/// or configurations.
pub(super) struct Authorized;

impl FromRequestParts<Shared> for Authorized {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        check(admin, &parts.headers).map(|()| Self)
    }
}

fn check(admin: &Admin, headers: &HeaderMap) -> ApiResult<()> {
    if !admin.authenticator.has_admin_token() {
        return Ok(());
    }
    let header = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let reason = match header.and_then(bearer) {
        Some(offered) if admin.authenticator.authenticate_admin(offered, [127, 0, 0, 1].into()).is_ok() => {
            return Ok(());
        }
        Some(_) => "invalid admin token",
        None => {
            "changing extensions, bindings or configurations requires the admin token \
                 (\"Authorization: Bearer TOKEN\")"
        }
    };
    Err(ApiError::new(StatusCode::UNAUTHORIZED, reason))
}

/// Returns the token of an `Authorization` header, or `None` for a scheme other than `Bearer`. Schemes are
/// case-insensitive (RFC 9110).
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("Bearer").then_some(token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_case_insensitive_and_token_keeps_its_case() {
        for (header, token) in [
            ("Bearer Abc", Some("Abc")),
            ("bearer Abc", Some("Abc")),
            ("BEARER  Abc ", Some("Abc")),
            ("Basic Abc", None),
            ("BearerAbc", None),
            ("Bearer", None),
            ("", None),
        ] {
            assert_eq!(bearer(header), token, "{header:?}");
        }
    }
}
