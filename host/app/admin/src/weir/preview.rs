//! Admin routes that preview a change of bindings without making it.

use axum::Json;
use serde::Deserialize;
use weir_filter::{BindingRequest, Change};
use weir_model::routes::{CheckBinding, DiffBindings, PreviewBinding};
use weir_model::{BindingId, BindingPreview, ChangePreview};
use weir_plan::preview::{self, PreviewParams};

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};
use crate::weir::bindings;

/// The default time of a dry run, and the time of a check. Their clients do not wait for a full preview.
const DRY_RUN_SECONDS: u64 = 25;
const CHECK_SECONDS: u64 = 8;

/// Maximum number of changes in one request. Each is checked as it would be by itself.
const MAX_PREVIEW_EDITS: usize = 16;

pub(super) const COMPARING: &str = "comparing recent messages";

const BODY: &str = "bindings to set and to remove";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Edits {
    #[serde(default)]
    bindings: Vec<BindingRequest>,
    #[serde(default)]
    remove: Vec<BindingId>,
}

pub(super) async fn diff(
    QueryParams(DiffBindings { count, timeout }): QueryParams<DiffBindings>,
    access: Access,

    RequestBody(body): RequestBody,
) -> ApiResult<Json<ChangePreview>> {
    let (edits, mut changes) = (from_json::<Edits>(&body, BODY)?, Vec::new());
    if !(1..=MAX_PREVIEW_EDITS).contains(&(edits.bindings.len() + edits.remove.len())) {
        return Err(ApiError::bad_request(format!(
            "expected 1 to {MAX_PREVIEW_EDITS} {BODY}; a manifest can have more"
        )));
    }
    // Another instance may just have changed something. Without the store, the preview is of the last known state.
    drop(access.admin.refresh().await);
    for id in edits.remove {
        let change = Change::remove(bindings::owned_id(&access, id).await?);
        if access.admin.bindings.find(&change.id).is_none() {
            return Err(ApiError::not_found(format!("no such binding for {}", change.id)));
        }
        changes.push(change);
    }
    for request in edits.bindings {
        let binding = request.into_binding()?;
        bindings::check(&access, &binding).await?;
        weir_plan::expressions::check(&access.requester().instance, &binding).await?;
        changes.push(Change::set(binding));
    }
    access.peer.activity.enter(COMPARING);
    Ok(Json(preview::of_bindings(&access.requester(), changes, PreviewParams { count, timeout }).await?))
}

pub(super) async fn check(
    _: QueryParams<CheckBinding>,
    access: Access,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<Vec<String>>> {
    let change = Change::set(bindings::read(&access, &body).await?);
    access.peer.activity.enter(COMPARING);
    let found = preview::of_bindings(
        &access.requester(),
        vec![change],
        PreviewParams { count: None, timeout: Some(CHECK_SECONDS) },
    )
    .await?;
    Ok(Json(found.objections().cloned().collect()))
}

pub(super) async fn dry_run(
    QueryParams(PreviewBinding { count, timeout }): QueryParams<PreviewBinding>,
    access: Access,

    RequestBody(body): RequestBody,
) -> ApiResult<Json<BindingPreview>> {
    let binding = bindings::read(&access, &body).await?;
    let params = PreviewParams { count, timeout: timeout.or(Some(DRY_RUN_SECONDS)) };
    access.peer.activity.enter(COMPARING);
    Ok(Json(preview::dry_run(&access.requester(), binding, params).await?))
}
