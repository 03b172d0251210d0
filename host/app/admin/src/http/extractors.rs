//! Axum extractors for names, query parameters and request bodies.
//!
//! A handler's argument of type [`TopicName`], [`NamespaceName`], [`PolicyScope`], [`ClassName`] or [`TableName`]
//! comes from the path. After normalization by [`paths`](super::paths), each name is one path segment, percent-encoded once.

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use weir_broker::PolicyScope;
use weir_table::TableName;
use weir_types::{ClassName, Domain, NamespaceName, TopicName};

use super::errors::{ApiError, ApiResult};
use crate::Shared;

/// The unparsed names in the path. A name that the route does not have is empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PathNames {
    pub(crate) cluster: String,
    /// Only lookups have this segment. Topic routes carry their [`Domain`] as a request extension.
    pub(crate) domain: String,
    pub(crate) tenant: String,
    namespace: String,
    pub(crate) topic: String,
    pub(crate) subscription: String,
    pub(crate) role: String,
    class: String,
    table: String,
}

impl PathNames {
    pub(crate) fn topic_in(&self, domain: &str) -> ApiResult<TopicName> {
        Ok(TopicName::new(&format!("{domain}://{}/{}/{}", self.tenant, self.namespace, self.topic))?)
    }
}

/// Path parameters, deserialized by name.
pub(crate) struct PathParams<T>(pub(crate) T);

/// Query parameters. If they are a route of `weir-model`, its fields from the path stay empty, because a handler takes those
/// as names.
pub(crate) struct QueryParams<T>(pub(crate) T);

/// Parses the text of a query parameter as a name, such as a [`TopicName`].
pub(crate) fn parse<T: DeserializeOwned>(parameter: &str, text: &str) -> ApiResult<T> {
    T::deserialize(Value::from(text)).map_err(|error| ApiError::bad_request(format!("{parameter}: {error}")))
}

/// Like [`parse`], for a parameter that may be absent.
pub(crate) fn parse_optional<T: DeserializeOwned>(
    parameter: &str,
    text: Option<&str>,
) -> ApiResult<Option<T>> {
    text.map(|text| parse(parameter, text)).transpose()
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ForceParams {
    #[serde(default)]
    pub(crate) force: bool,
}

/// The complete request body.
pub(crate) struct RequestBody(pub(crate) Bytes);

/// Requires the body of a mutating request to be absent or blank, because ignoring a body could turn a narrow
/// deletion into a broad one. Clients send `null`, `""` or `{}` in place of an empty body.
pub(crate) struct NoBody;

/// Parses a JSON body regardless of its content type, because `pulsar-admin` sends several different ones.
///
/// Where an object is expected, `null` is treated as an empty object: Go's admin library sends it for an
/// empty map.
pub(crate) fn from_json<T: DeserializeOwned>(body: &[u8], expected: &str) -> ApiResult<T> {
    parse_json(body).map_err(|error| {
        let (text, place) =
            (error.to_string(), format!(" at line {} column {}", error.line(), error.column()));
        let cause = error.is_data().then(|| text.trim_end_matches(&place).to_owned());
        ApiError { cause, ..ApiError::bad_request(format!("the body is not {expected}: {text}")) }
    })
}

/// Like [`from_json`], for JSON that is not the whole body.
pub(crate) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    weir_text::json::from_slice(body).or_else(|error| match weir_text::json::from_slice::<()>(body) {
        Ok(()) => serde_json::from_slice(b"{}").or(Err(error)),
        Err(_) => Err(error),
    })
}

impl FromRequestParts<Shared> for Shared {
    type Rejection = ApiError;
    async fn from_request_parts(_: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        Ok(admin.clone())
    }
}

impl<T: DeserializeOwned + Send> FromRequestParts<Shared> for PathParams<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        match Path::from_request_parts(parts, admin).await {
            Ok(Path(params)) => Ok(Self(params)),
            Err(rejection) => Err(ApiError::new(rejection.status(), rejection.body_text())),
        }
    }
}

impl FromRequestParts<Shared> for PathNames {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        Ok(PathParams::from_request_parts(parts, admin).await?.0)
    }
}

impl FromRequestParts<Shared> for TopicName {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        let domain: Domain =
            *parts.extensions.get().expect("topic routes have a layer that sets their domain");
        PathNames::from_request_parts(parts, admin).await?.topic_in(domain.as_str())
    }
}

impl FromRequestParts<Shared> for NamespaceName {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        let PathNames { tenant, namespace, .. } = PathNames::from_request_parts(parts, admin).await?;
        Ok(Self::new(&format!("{tenant}/{namespace}"))?)
    }
}

/// The topic on a topic route, which has a domain, and otherwise the namespace.
impl FromRequestParts<Shared> for PolicyScope {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        match parts.extensions.get::<Domain>() {
            Some(_) => TopicName::from_request_parts(parts, admin).await.map(Self::Topic),
            None => NamespaceName::from_request_parts(parts, admin).await.map(Self::Namespace),
        }
    }
}

impl FromRequestParts<Shared> for ClassName {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        Self::new(&PathNames::from_request_parts(parts, admin).await?.class).map_err(ApiError::bad_request)
    }
}

impl FromRequestParts<Shared> for TableName {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        Self::new(&PathNames::from_request_parts(parts, admin).await?.table).map_err(ApiError::bad_request)
    }
}

impl FromRequest<Shared> for RequestBody {
    type Rejection = ApiError;
    async fn from_request(request: Request, admin: &Shared) -> ApiResult<Self> {
        Bytes::from_request(request, admin).await.map(Self).map_err(|rejection| match rejection.status() {
            StatusCode::PAYLOAD_TOO_LARGE => ApiError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body is larger than {} (limits.admin-body)", admin.options.limits.admin_body),
            ),
            status => ApiError::new(status, format!("cannot read the body: {}", rejection.body_text())),
        })
    }
}

impl FromRequest<Shared> for NoBody {
    type Rejection = ApiError;
    async fn from_request(request: Request, admin: &Shared) -> ApiResult<Self> {
        let RequestBody(body) = RequestBody::from_request(request, admin).await?;
        let is_blank = |json: Value| json.is_null() || json == "" || json == Value::Object(Map::new());
        match body.trim_ascii().is_empty() || weir_text::json::from_slice(&body).is_ok_and(is_blank) {
            true => Ok(Self),
            false => Err(ApiError::bad_request(
                "this operation does not accept a body; pass its options as query parameters",
            )),
        }
    }
}

impl<T: DeserializeOwned + Send> FromRequestParts<Shared> for QueryParams<T> {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        let query = Query::<T>::from_request_parts(parts, admin).await.or_else(|error| {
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
        query.map(|Query(params)| Self(params)).map_err(|rejection| {
            let text = rejection.body_text();
            // The text after the prefix describes the problem.
            let reason = text.trim_prefix("Failed to deserialize query string: ");
            ApiError::new(rejection.status(), reason)
        })
    }
}
