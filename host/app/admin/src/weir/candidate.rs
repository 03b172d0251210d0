//! Admin routes for candidate versions: comparison with the active version, and promotion.
//!
//! Candidates are registered and removed through the extension routes with `?shadow=true`.

use axum::Json;
use weir_model::routes::{DiffCandidate, PromoteCandidate};
use weir_model::{Diff, Registered};
use weir_registry::{ClassChange, ClassRequests as _, Edits};
use weir_types::ClassName;

use super::change::Changed;
use super::class_change::{ClassRequest, change_class};
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};

/// Compares the candidate with the active version over the period in which both have been evaluating
/// messages. Returns 404 if there is no candidate.
pub(super) async fn diff(
    _: QueryParams<DiffCandidate>,
    admin: Shared,
    class: ClassName,
) -> ApiResult<Json<Diff>> {
    let diff = admin.bindings.shadows().diff(&class);
    diff.map(Json).ok_or_else(|| ApiError::not_found(format!("{class} has no candidate")))
}

/// Activates the candidate, like a PUT of its artifact. Returns 404 if there is no candidate.
pub(super) async fn promote(
    QueryParams(PromoteCandidate { force, expect, .. }): QueryParams<PromoteCandidate>,
    class: ClassName,
    access: Access,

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
