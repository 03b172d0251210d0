//! Admin routes that preview a change of bindings without making it.

use std::collections::BTreeSet;

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_filter::{Binding, Change, OnFailure, Target};
use weir_model::{BindingDryRun, BindingPreview, ChangePreview};
use weir_types::Domain;

use super::report::Report;
use super::{Extent, run};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, post};
use crate::weir::bindings::{self, BindingRequest, BindingSelector};
use crate::weir::extensions::blocking;
use crate::weir::ownership::owner_of;

/// The default time of a dry run, and the time of a check. Their clients do not wait for a full preview.
const DRY_RUN_SECONDS: u64 = 25;
const CHECK_SECONDS: u64 = 8;

/// Maximum number of changes in one request. Each is checked as it would be by itself.
const MAX_PREVIEW_EDITS: usize = 16;

const BODY: &str = "bindings to set and to remove";

pub(crate) fn routes() -> Api {
    let diff = post(diff, "Preview what setting and removing bindings would do to each subscription");
    let dry_run = post(dry_run, "Evaluate recent messages with a binding, without setting it");
    let check = post(check, "List likely mistakes in a binding, without setting it");
    Api::new()
        .route("/bindings/diff", diff.body::<Edits>(BODY))
        .route("/bindings/preview", dry_run.body::<BindingRequest>("a binding"))
        .route("/bindings/check", check.body::<BindingRequest>("a binding"))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PreviewParams {
    /// The number of recent messages of each topic.
    count: Option<usize>,
    /// The seconds after which the preview returns what it has found.
    timeout: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Edits {
    #[serde(default)]
    bindings: Vec<BindingRequest>,
    #[serde(default)]
    remove: Vec<BindingSelector>,
}

async fn diff(
    access: Access,
    QueryParams(params): QueryParams<PreviewParams>,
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
    for selector in edits.remove {
        let change = selector.removal(&access).await?;
        if access.admin.bindings.find(&change.id).is_none() {
            return Err(ApiError::not_found(format!("no such binding for {}", change.id)));
        }
        changes.push(change);
    }
    for request in edits.bindings {
        let binding = request.into_binding()?;
        bindings::check(&access, &binding).await?;
        changes.push(Change::set(binding));
    }
    Ok(Json(preview(&access, changes, params).await?.preview))
}

async fn check(access: Access, RequestBody(body): RequestBody) -> ApiResult<Json<Vec<String>>> {
    let change = Change::set(bindings::read(&access, &body).await?);
    let report =
        preview(&access, vec![change], PreviewParams { count: None, timeout: Some(CHECK_SECONDS) }).await?;
    Ok(Json(report.preview.objections().cloned().collect()))
}

async fn dry_run(
    access: Access,
    QueryParams(mut params): QueryParams<PreviewParams>,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<BindingDryRun>> {
    let binding = bindings::read(&access, &body).await?;
    check_has_verdicts(&access, &binding)?;
    params.timeout.get_or_insert(DRY_RUN_SECONDS);
    let Report { preview, mut tallies, failure, .. } =
        preview(&access, vec![Change::set(binding.clone())], params).await?;
    let tally = tallies.remove(&binding.id()).unwrap_or_default();
    let pause = || preview.subscriptions.first().and_then(|row| row.paused.as_ref()).map(ApiError::invalid);
    if let Some(error) = failure.or_else(pause).filter(|_| tally.counts.messages == 0) {
        return Err(error);
    }
    let warnings = preview.objections().chain(&preview.overrides).cloned().collect();
    let mut result = BindingDryRun::default();
    result.binding = BindingPreview { counts: tally.counts, filters: tally.into_filters(&binding), warnings };
    result.subscriptions = preview.subscriptions;
    Ok(Json(result))
}

/// Refuses a dry run that could evaluate no message.
fn check_has_verdicts(access: &Access, binding: &Binding) -> ApiResult<()> {
    match (&binding.target, access.admin.bindings.missing_class(binding)) {
        (Target::Topic(topic), _) if topic.is_system() => {
            Err(ApiError::conflict(format!("the system topic {topic} is never filtered")))
        }
        (Target::Topic(topic), _) if topic.domain() != Domain::Persistent => {
            Err(ApiError::conflict(format!("{topic} is non-persistent and stores no messages")))
        }
        (_, Some(class)) if binding.on_failure != OnFailure::Deliver => {
            Err(ApiError::invalid(format!("{class} is not registered")))
        }
        _ => Ok(()),
    }
}

/// Previews changes that the caller may make.
async fn preview(access: &Access, mut changes: Vec<Change>, params: PreviewParams) -> ApiResult<Report> {
    let mut owners = BTreeSet::from_iter(changes.iter().map(|change| owner_of(&change.id)));
    let tenant = owners.pop_first().flatten().filter(|_| owners.is_empty());
    if tenant.is_none() && !access.caller.is_superuser {
        return Err(ApiError::bad_request(
            "the bindings belong to several tenants; preview those of each tenant separately",
        ));
    }
    let focus = changes.iter().map(|change| change.id.clone()).collect();
    let extent = Extent { focus, ..Extent::new(params.count, params.timeout, tenant)? };
    let admin = access.admin.clone();
    let draft = blocking(&access.admin, move |_| {
        let table = admin.bindings.draft(None);
        // A change to a binding of the configuration file can be previewed too.
        for binding in changes.iter_mut().filter_map(|change| change.binding.as_mut()) {
            binding.origin = table.find(&binding.id()).map_or(binding.origin, |old| old.origin);
        }
        table.change(&changes, &admin.backend().known_topics()).map_err(|(_, error)| error)?;
        ApiResult::Ok(table)
    });
    run(access, draft.await??, extent).await
}
