//! Routes with which the console signs in at an OpenID Connect issuer. They need no credentials.

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_auth::{Authenticator, Grant};
use weir_model::routes::{AuthorizationCode, GetIssuer, SignIn};

use crate::Shared;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};

const BODY: &str = "{\"code\": \"…\", \"code-verifier\": \"…\", \"redirect-uri\": \"…\"}";

/// The parameters of an authorization request.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Issuer {
    authorization_endpoint: String,
    client_id: String,
    scope: String,
}

impl Answers<Value> for Json<Issuer> {}

/// A token for this API.
#[derive(Serialize, JsonSchema)]
pub(super) struct SignedIn {
    token: String,
}

impl Answers<Value> for Json<SignedIn> {}

fn authenticator(admin: &Shared) -> ApiResult<&Authenticator> {
    match admin.authenticator.config().console_client_id.as_str() {
        "" => Err(ApiError::not_found("auth.console-client-id is not set")),
        _ => Ok(&admin.authenticator),
    }
}

pub(super) async fn describe(_: QueryParams<GetIssuer>, admin: Shared) -> ApiResult<Json<Issuer>> {
    let authorization_endpoint = authenticator(&admin)?.authorization_endpoint().await?;
    let config = admin.authenticator.config();
    Ok(Json(Issuer {
        authorization_endpoint,
        client_id: config.console_client_id.clone(),
        scope: config.console_scopes.join(" "),
    }))
}

pub(super) async fn redeem(
    _: QueryParams<SignIn>,
    access: Access,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<SignedIn>> {
    let AuthorizationCode { code, code_verifier, redirect_uri } = &from_json(&body, BODY)?;
    let grant = Grant { code, verifier: code_verifier, redirect_uri };
    Ok(Json(SignedIn { token: authenticator(&access.admin)?.redeem(grant, access.peer.address.ip()).await? }))
}
