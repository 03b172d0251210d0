//! Admin routes for candidate versions: comparison with the active version, promotion and replay.
//!
//! Candidates are registered and removed through the extension routes with `?shadow=true`.

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_model::{Diff, Registered, ReplayEvent};
use weir_registry::{ClassChange, ClassRequests as _, Edits};
use weir_types::ClassName;

use super::change::Changed;
use super::class_change::{ClassRequest, change_class};
use super::replay;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, get, post};
use crate::http::signature::Content;

pub(crate) fn routes() -> Api {
    let replay = post(replay::replay, "Replay stored messages through the candidate and the active version")
        .returns(Content::lines::<ReplayEvent>())
        .optional_component("a component; if empty, the registered candidate is used");
    Api::new()
        .route("/extensions/{class}/diff", get(diff, "Compare the candidate with the active version"))
        .route("/extensions/{class}/promote", post(promote, "Activate the candidate"))
        .route("/extensions/{class}/replay", replay)
}

/// Compares the candidate with the active version over the period in which both have been evaluating
/// messages. Returns 404 if there is no candidate.
async fn diff(admin: Shared, class: ClassName) -> ApiResult<Json<Diff>> {
    let diff = admin.bindings.shadows().diff(&class);
    diff.map(Json).ok_or_else(|| ApiError::not_found(format!("{class} has no candidate")))
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
struct PromotionParams {
    force: bool,
    /// The revision that the extension must have.
    expect: Option<String>,
}

/// Activates the candidate, like a PUT of its artifact. Returns 404 if there is no candidate.
async fn promote(
    class: ClassName,
    access: Access,
    QueryParams(PromotionParams { force, expect }): QueryParams<PromotionParams>,
    _: NoBody,
) -> ApiResult<Changed<Json<Registered>>> {
    let requester = format!("a request from {}", access.peer);
    let request =
        ClassRequest { tries_lister: !force, ..ClassRequest::new("candidate.promote", &class, expect) };
    let describe =
        |it: &ClassChange| (it.after.clone(), it.changes_config.then(|| "with a configuration".to_owned()));
    let promote = move |extensions: &Edits<'_>| extensions.promote(&class, &requester, force).map(Json);
    change_class(&access, request, describe, promote).await
}
