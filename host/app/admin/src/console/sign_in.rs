//! Routes with which the console signs in at an OpenID Connect issuer. They need no credentials.

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_auth::{Authenticator, Grant};

use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{RequestBody, from_json};
use crate::http::route_builder::{Api, get};

const BODY: &str = "{\"code\": \"…\", \"code-verifier\": \"…\", \"redirect-uri\": \"…\"}";

pub(super) fn routes() -> Api {
    let methods = get(describe, "Get what a browser needs to sign in at the issuer")
        .post(redeem, "Exchange an authorization code for a token")
        .body::<Redemption>(BODY);
    Api::new().route("/sign-in", methods)
}

/// The parameters of an authorization request.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct SignIn {
    authorization_endpoint: String,
    client_id: String,
    scope: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Redemption {
    code: String,
    code_verifier: String,
    redirect_uri: String,
}

/// A token for this API.
#[derive(Serialize, JsonSchema)]
struct SignedIn {
    token: String,
}

fn authenticator(admin: &Shared) -> ApiResult<&Authenticator> {
    match admin.authenticator.config().console_client_id.as_str() {
        "" => Err(ApiError::not_found("auth.console-client-id is not set")),
        _ => Ok(&admin.authenticator),
    }
}

async fn describe(admin: Shared) -> ApiResult<Json<SignIn>> {
    let authorization_endpoint = authenticator(&admin)?.authorization_endpoint().await?;
    let config = admin.authenticator.config();
    Ok(Json(SignIn {
        authorization_endpoint,
        client_id: config.console_client_id.clone(),
        scope: config.console_scopes.join(" "),
    }))
}

async fn redeem(access: Access, RequestBody(body): RequestBody) -> ApiResult<Json<SignedIn>> {
    let Redemption { code, code_verifier, redirect_uri } = &from_json(&body, BODY)?;
    let grant = Grant { code, verifier: code_verifier, redirect_uri };
    Ok(Json(SignedIn { token: authenticator(&access.admin)?.redeem(grant, access.peer.address.ip()).await? }))
}
