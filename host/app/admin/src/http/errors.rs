//! Admin API errors and the mapping from internal errors to HTTP status codes.

use std::fmt::Display;

use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use weir_auth::{AuthError, RateLimited};
use weir_broker::BrokerError;
use weir_filter::BindingError;
use weir_inspect::ToolError;
use weir_listing::ListError;
use weir_model::{ERROR_CODE_HEADER, ErrorCode, Problem, Refusal};
use weir_plan::{ErrorKind, PlanError};
use weir_pulsar_gateway::AdminListError;
use weir_registry::{ActivateError, ConfigError, RegisterError, RemoveError, RollbackError};
use weir_schema::SchemaError;
use weir_store::StoreError;
use weir_types::NameError;

/// An error response of the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) code: ErrorCode,
    pub(crate) reason: String,
    /// See [`Refusal::cause`].
    pub(crate) cause: Option<String>,
    pub(crate) problems: Vec<Problem>,
    /// See [`Refusal::revision`].
    pub(crate) revision: Option<Box<str>>,
    /// The value of `Retry-After`, in seconds.
    pub(crate) retry_after: Option<u64>,
}

pub(crate) type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        let code = ErrorCode::of_status(status.as_u16());
        let reason = reason.into();
        Self { status, code, reason, cause: None, problems: Vec::new(), revision: None, retry_after: None }
    }

    /// Replaces the code that follows from the status.
    pub(crate) fn with_code(self, code: impl Into<Option<ErrorCode>>) -> Self {
        Self { code: code.into().unwrap_or(self.code), ..self }
    }

    /// Refuses a malformed argument with the status that Pulsar uses for it.
    pub(crate) fn invalid_for_pulsar(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, reason).with_code(ErrorCode::Invalid)
    }

    pub(crate) fn missing_class(reason: impl Into<String>) -> Self {
        Self::not_found(reason).with_code(ErrorCode::MissingClass)
    }

    pub(crate) fn missing_namespace(reason: impl Into<String>) -> Self {
        Self::not_found(reason).with_code(ErrorCode::MissingNamespace)
    }

    pub(crate) fn bad_request(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    pub(crate) fn not_found(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, reason)
    }

    pub(crate) fn conflict(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, reason)
    }

    /// Rejects an option or operation that Pulsar supports and weir does not. Uses 405 because Pulsar's
    /// clients display the reason for that status.
    pub(crate) fn unsupported(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, reason)
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, reason)
    }

    pub(crate) fn internal(reason: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, reason.to_string())
    }

    pub(crate) fn unavailable() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "weir is shutting down")
    }

    pub(crate) fn too_large(subject: &str, bytes: u64, limit: u64, key: &str) -> Self {
        let reason = format!("{subject} is {bytes} bytes, the limit is {limit} ({key})");
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
    }
}

/// Returns the `limit` parameter of a request, or `default` if there is none. Fails if it exceeds `max`.
pub(crate) fn check_limit(limit: Option<usize>, default: usize, max: usize) -> ApiResult<usize> {
    match limit.unwrap_or(default) {
        limit if limit > max => {
            Err(ApiError::bad_request(format!("limit is {limit}, expected at most {max}")))
        }
        limit => Ok(limit),
    }
}

/// Produces the body of Pulsar's routes, which has only the reason. [`add_codes`] completes it for weir's own.
impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut refusal = Refusal::default();
        refusal.reason = self.reason;
        let code = [(ERROR_CODE_HEADER, self.code.to_string())];
        let mut response = (self.status, code, Json(&refusal)).into_response();
        refusal.code = Some(self.code);
        refusal.cause = self.cause;
        refusal.problems = self.problems;
        refusal.revision = self.revision.map(String::from);
        response.extensions_mut().insert(refusal);
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = header::HeaderValue::from_static("Bearer realm=\"weir\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        if let Some(seconds) = self.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        }
        response
    }
}

/// Middleware that adds the code and the problems to the body of an error of weir's own routes.
pub(crate) async fn add_codes(request: Request, next: Next) -> Response {
    let is_own_route = request.uri().path().starts_with("/weir/");
    let mut response = next.run(request).await;
    if is_own_route && let Some(refusal) = response.extensions_mut().remove::<Refusal>() {
        response.headers_mut().remove(header::CONTENT_LENGTH);
        *response.body_mut() = Body::from(serde_json::json!(refusal).to_string());
    }
    response
}

impl From<RateLimited> for ApiError {
    fn from(limited: RateLimited) -> Self {
        let retry_after = Some(limited.retry_seconds());
        Self { retry_after, ..Self::new(StatusCode::TOO_MANY_REQUESTS, limited.to_string()) }
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Limited(limited) => limited.into(),
            AuthError::Unavailable(reason) => Self::new(StatusCode::SERVICE_UNAVAILABLE, reason),
            other => Self::new(StatusCode::UNAUTHORIZED, other.to_string()),
        }
    }
}

/// Converts axum's own error responses, which are plain text or empty, to the JSON error format.
pub(crate) async fn to_json_error(response: Response) -> Response {
    /// Axum's error bodies are a single sentence.
    const MAX_BODY_BYTES: usize = 4096;
    let status = response.status();
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if is_json || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }
    let (parts, body) = response.into_parts();
    // An unreadable body is treated as empty.
    let body_text = to_bytes(body, MAX_BODY_BYTES).await.unwrap_or_default();
    let reason = match String::from_utf8_lossy(&body_text).trim() {
        "" => status.canonical_reason().unwrap_or("rejected").to_owned(),
        body_text => body_text.to_owned(),
    };
    let mut json_response = ApiError::new(status, reason).into_response();
    // Preserve headers such as `Allow`.
    for (name, value) in &parts.headers {
        if name != header::CONTENT_TYPE && name != header::CONTENT_LENGTH {
            json_response.headers_mut().insert(name, value.clone());
        }
    }
    json_response
}

/// Source: the status codes of Pulsar's admin resources.
impl From<BrokerError> for ApiError {
    fn from(error: BrokerError) -> Self {
        let status = match &error {
            BrokerError::TopicNotFound(_)
            | BrokerError::NamespaceNotFound(_)
            | BrokerError::TenantNotFound(_)
            | BrokerError::SubscriptionNotFound(_)
            | BrokerError::MessageNotFound(_)
            | BrokerError::NotQuarantined(_) => StatusCode::NOT_FOUND,
            BrokerError::TooSlow(_) => StatusCode::GATEWAY_TIMEOUT,
            BrokerError::AlreadyExists(_)
            | BrokerError::ProducerBusy(_)
            | BrokerError::ProducerFenced(_)
            | BrokerError::ConsumerBusy(_)
            | BrokerError::NotAllowed(_) => StatusCode::CONFLICT,
            BrokerError::Schema(SchemaError::Incompatible(_)) => StatusCode::CONFLICT,
            BrokerError::Schema(SchemaError::Invalid { .. }) => StatusCode::UNPROCESSABLE_ENTITY,
            BrokerError::InvalidName(error) => name_status(error),
            BrokerError::InUse(_) => StatusCode::PRECONDITION_FAILED,
            BrokerError::Invalid(_) | BrokerError::TooMany(_) | BrokerError::FilterUnavailable(_) => {
                StatusCode::UNPROCESSABLE_ENTITY
            }
            BrokerError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            BrokerError::Closing(_)
            | BrokerError::Storage(StoreError::Paused(_) | StoreError::DirectoryMissing { .. }) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let code = match &error {
            BrokerError::NamespaceNotFound(_) | BrokerError::TenantNotFound(_) => {
                Some(ErrorCode::MissingNamespace)
            }
            BrokerError::MessageNotFound(_) | BrokerError::NotQuarantined(_) => {
                Some(ErrorCode::MissingMessage)
            }
            BrokerError::InvalidName(_) => Some(ErrorCode::Invalid),
            BrokerError::InUse(_) => Some(ErrorCode::NeedsForce),
            _ => None,
        };
        Self::new(status, error.to_string()).with_code(code)
    }
}

impl From<PlanError> for ApiError {
    fn from(PlanError { kind, reason, cause, code, problems }: PlanError) -> Self {
        let status = match kind {
            ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Precondition => StatusCode::PRECONDITION_FAILED,
            ErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            ErrorKind::Malformed => StatusCode::BAD_REQUEST,
            ErrorKind::Conflict => StatusCode::CONFLICT,
            ErrorKind::Invalid => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            ErrorKind::Busy => StatusCode::TOO_MANY_REQUESTS,
        };
        Self { cause, problems, ..Self::new(status, reason).with_code(code) }
    }
}

impl From<ToolError> for ApiError {
    fn from(error: ToolError) -> Self {
        match error {
            ToolError::Embedded(_) => BrokerError::from(error).into(),
            error => PlanError::from(error).into(),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        BrokerError::from(error).into()
    }
}

impl From<BindingError> for ApiError {
    fn from(error: BindingError) -> Self {
        PlanError::from(error).into()
    }
}

impl From<ListError> for ApiError {
    fn from(error: ListError) -> Self {
        PlanError::from(error).into()
    }
}

impl From<AdminListError> for ApiError {
    fn from(error: AdminListError) -> Self {
        PlanError::from(error).into()
    }
}

impl From<RegisterError> for ApiError {
    fn from(error: RegisterError) -> Self {
        let status = match &error {
            RegisterError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            RegisterError::NotAnArtifact { .. } | RegisterError::NativeOverSocket => {
                StatusCode::UNSUPPORTED_MEDIA_TYPE
            }
            RegisterError::ChecksumConflict { .. }
            | RegisterError::ConfigSetByFile { .. }
            | RegisterError::ClassMismatch { .. }
            | RegisterError::RolledBack { .. }
            | RegisterError::BuiltIn { .. }
            | RegisterError::NoActiveVersion { .. }
            | RegisterError::AlreadyActive { .. }
            | RegisterError::TooManyCandidates
            | RegisterError::TooManyTenantCandidates
            | RegisterError::SourceConflict { .. } => StatusCode::CONFLICT,
            RegisterError::NoCandidate { .. } => StatusCode::NOT_FOUND,
            RegisterError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        let code = match &error {
            RegisterError::NoActiveVersion(_) => Some(ErrorCode::MissingClass),
            RegisterError::RolledBack { .. } | RegisterError::BindingConfigRejected(..) => {
                Some(ErrorCode::NeedsForce)
            }
            _ => None,
        };
        let cause = match &error {
            RegisterError::RolledBack { class, version, reason, .. } => {
                Some(format!("{class}: version {version} was rolled back: {reason}"))
            }
            _ => None,
        };
        Self { cause, ..Self::new(status, error.to_string()).with_code(code) }
    }
}

impl From<ConfigError> for ApiError {
    fn from(error: ConfigError) -> Self {
        let status = match &error {
            ConfigError::Missing(_) => return Self::missing_class(error.to_string()),
            ConfigError::SetByFile { .. } => StatusCode::CONFLICT,
            ConfigError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        Self::new(status, error.to_string())
    }
}

impl From<RollbackError> for ApiError {
    fn from(error: RollbackError) -> Self {
        let status = match &error {
            RollbackError::Missing(_) => return Self::missing_class(error.to_string()),
            RollbackError::Rejected { .. } => StatusCode::UNPROCESSABLE_ENTITY,
            RollbackError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::CONFLICT,
        };
        Self::new(status, error.to_string())
    }
}

impl From<ActivateError> for ApiError {
    fn from(error: ActivateError) -> Self {
        let status = match &error {
            ActivateError::Missing(_) => return Self::missing_class(error.to_string()),
            ActivateError::NotFailed(_) => StatusCode::CONFLICT,
            ActivateError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<RemoveError> for ApiError {
    fn from(error: RemoveError) -> Self {
        let status = match &error {
            RemoveError::Missing { .. } | RemoveError::NoCandidate { .. } => StatusCode::NOT_FOUND,
            RemoveError::Store(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::CONFLICT,
        };
        let code = match &error {
            RemoveError::Missing(_) => Some(ErrorCode::MissingClass),
            RemoveError::InUse { .. } => Some(ErrorCode::NeedsForce),
            _ => None,
        };
        Self { cause: error.without_commands(), ..Self::new(status, error.to_string()).with_code(code) }
    }
}

impl From<NameError> for ApiError {
    fn from(error: NameError) -> Self {
        Self::new(name_status(&error), error.to_string()).with_code(ErrorCode::Invalid)
    }
}

fn name_status(error: &NameError) -> StatusCode {
    if error.is_too_long { StatusCode::BAD_REQUEST } else { StatusCode::PRECONDITION_FAILED }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    /// The end of the page. `failure/codes.rs` in `weir-cli` assigns these codes.
    const COMMAND_ERRORS: &str = "
## Errors that a command finds itself

| Code | Examples |
| --- | --- |
| `invalid` | A malformed argument, file or message; a project that does not compile; an unmet expectation of `weir try` |
| `not-found` | A file, an image or a build tool that does not exist |
| `unavailable` | weir, a registry or a store is down; a disk is full; `weir gateway check` has found an error outside the configuration |
| `busy`, `timed-out` | A registry's rate limit; no answer in time |
| `unauthenticated`, `forbidden` | A registry refuses the credentials; a TLS handshake fails; a file may not be read or written |
| `conflict` | A file that must not be replaced, or that changed while it was read; a rewind that leaves something to do |
| `unconfirmed` | Nothing was rewound, because an instance has not confirmed the rollback |
| `strict-refusal` | A warning of a preview or a build, with `--strict` |
| `missing-table`, `missing-message`, `failing-filter` | `weir try` lacks a table or messages, or a native filter hangs |

A build that fails because the project's own package manager cannot reach its registry is also `invalid`.
";

    #[test]
    fn error_code_reference_is_current() {
        let mut page = "# Error codes\n\n<!-- Generated by `make docs`. -->\n\n\
            Errors and pauses have [one of these codes](../configuration.md#errors).\n\n| Code | Meaning |\n| --- | --- |\n"
            .to_owned();
        for code in schemars::schema_for!(ErrorCode).as_value()["oneOf"].as_array().unwrap() {
            let [name, meaning] = ["const", "description"].map(|key| code[key].as_str().unwrap());
            writeln!(page, "| `{name}` | {} |", meaning.trim_end_matches('.')).unwrap();
        }
        page.push_str(COMMAND_ERRORS);
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/error-codes.md");
        if std::env::var_os("WEIR_TESTS_WRITE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(std::fs::read_to_string(path).is_ok_and(|stored| stored == page), "run `make docs`");
    }
}
