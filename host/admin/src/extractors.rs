//! Axum extractors for names, query parameters and request bodies.
//!
//! After normalization by [`paths`](super::paths), each name is one path segment, percent-encoded once.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use weir_types::{ClassName, Domain, NamespaceName, TopicName};

use super::Admin;
use super::errors::ApiError;

/// The namespace named by the `{tenant}/{namespace}` path segments.
pub(super) struct NamespacePath(pub(super) NamespaceName);

/// The topic named by the `{tenant}/{namespace}/{topic}` path segments, in the domain of the route.
pub(super) struct TopicPath(pub(super) TopicName);

/// The unparsed `{topic}` path segment.
pub(super) struct TopicSegment(pub(super) String);

/// The topic domain of the route.
pub(super) struct RouteDomain(pub(super) Domain);

/// The class named by the `{class}` path segment.
pub(super) struct ClassPath(pub(super) ClassName);

/// Query parameters. A parse error uses the common JSON error format.
pub(super) struct QueryParams<T>(pub(super) T);

/// Path parameters, deserialized by name.
pub(super) struct PathParams<T>(pub(super) T);

/// The only path parameter of a route.
pub(super) struct SinglePathParam(pub(super) String);

/// The complete request body.
pub(super) struct RequestBody(pub(super) Bytes);

/// Parses a JSON body regardless of its content type, because `pulsar-admin` sends several different ones.
///
/// Where an object is expected, `null` is treated as an empty object: Go's admin library sends it for an
/// empty map.
pub(super) fn from_json<T: DeserializeOwned>(body: &[u8], expected: &str) -> Result<T, ApiError> {
    weir_text::json::from_slice(body)
        .or_else(|error| match weir_text::json::from_slice::<()>(body) {
            Ok(()) => serde_json::from_slice(b"{}").or(Err(error)),
            Err(_) => Err(error),
        })
        .map_err(|error| ApiError::bad_request(format!("the body is not {expected}: {error}")))
}

async fn path<T: DeserializeOwned + Send, S: Send + Sync>(
    parts: &mut Parts,
    state: &S,
) -> Result<T, ApiError> {
    let Path(path) = Path::<T>::from_request_parts(parts, state)
        .await
        .map_err(|error: PathRejection| ApiError::from(error))?;
    Ok(path)
}

impl<S: Send + Sync> FromRequestParts<S> for TopicPath {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct PathParams {
            tenant: String,
            namespace: String,
            topic: String,
        }
        let RouteDomain(domain) = RouteDomain::from_request_parts(parts, state).await?;
        let PathParams { tenant, namespace, topic } = path(parts, state).await?;
        Ok(Self(TopicName::new(&format!("{}://{tenant}/{namespace}/{topic}", domain.as_str()))?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for TopicSegment {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct PathParams {
            topic: String,
        }
        let PathParams { topic } = path(parts, state).await?;
        Ok(Self(topic))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for RouteDomain {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let domain = parts.extensions.get::<Domain>().copied();
        Ok(Self(domain.expect("topic routes have a layer that sets their domain")))
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathParams<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        path(parts, state).await.map(Self)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for SinglePathParam {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        path(parts, state).await.map(Self)
    }
}

impl FromRequest<Arc<Admin>> for RequestBody {
    type Rejection = ApiError;
    async fn from_request(request: Request, admin: &Arc<Admin>) -> Result<Self, ApiError> {
        Bytes::from_request(request, admin).await.map(Self).map_err(|rejection| match rejection.status() {
            StatusCode::PAYLOAD_TOO_LARGE => ApiError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body is larger than {} (limits.admin-body)", admin.options.limits.admin_body),
            ),
            status => ApiError::new(status, format!("cannot read the body: {}", rejection.body_text())),
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NamespacePath {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct PathParams {
            tenant: String,
            namespace: String,
        }
        let PathParams { tenant, namespace } = path(parts, state).await?;
        Ok(Self(NamespaceName::new(&format!("{tenant}/{namespace}"))?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ClassPath {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct ClassSegment {
            class: String,
        }
        let ClassSegment { class } = path(parts, state).await?;
        match ClassName::new(&class) {
            Ok(class) => Ok(Self(class)),
            Err(reason) => Err(ApiError::new(StatusCode::BAD_REQUEST, reason)),
        }
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let query = Query::<T>::from_request_parts(parts, state).await.or_else(|error| {
            // Pulsar accepts booleans in any case, and Python sends `True`.
            let is_boolean = |value: &str| ["true", "false"].iter().any(|it| it.eq_ignore_ascii_case(value));
            let pairs =
                parts.uri.query().unwrap_or_default().split('&').map(|pair| match pair.split_once('=') {
                    Some((name, value)) if is_boolean(value) => {
                        format!("{name}={}", value.to_ascii_lowercase())
                    }
                    _ => pair.to_owned(),
                });
            let uri = format!("/?{}", pairs.collect::<Vec<_>>().join("&")).parse().ok();
            uri.and_then(|uri| Query::try_from_uri(&uri).ok()).ok_or(error)
        });
        let Query(params) = query.map_err(|error: QueryRejection| ApiError::from(error))?;
        Ok(Self(params))
    }
}
