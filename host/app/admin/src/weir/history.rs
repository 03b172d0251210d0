//! The history of each binding, and rollbacks. The entries are stored beside the audit log.

use axum::Json;
use axum::http::StatusCode;
use weir_auth::Revisions;
use weir_filter::{Binding, Change, revision};
use weir_model::{BindingRevision, RestoredBinding};
use weir_plan::bindings::{BindingRequest, details};
use weir_plan::recovery::{Subject, Undone};

use super::bindings::{self, BindingSelector};
use super::gateway::{CONFIRM_TIMEOUT, confirm};
use super::recovery::{RollbackResponse, Stored};
use crate::Shared;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, get, post};

/// Maximum number of changes in one response.
const MAX_LISTED_CHANGES: usize = 100;

pub(crate) fn routes() -> Api {
    let history = get(list, "List the last changes of a binding, oldest first").without(&["expect", "to"]);
    let rollback = post(roll_back, "Restore an earlier state of a binding");
    Api::new().route("/bindings/history", history).route("/bindings/rollback", rollback)
}

async fn read(admin: &Shared, change: &Change, wanted: Revisions) -> ApiResult<Vec<BindingRevision>> {
    let (log, key) = (admin.audit.clone(), weir_commit::key(&change.id));
    let entries = blocking(admin, move |_| log.history(&key, wanted));
    entries.await?.map_err(|error| {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot read the history: {error}"))
    })
}

async fn list(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
) -> ApiResult<Json<Vec<BindingRevision>>> {
    let newest = Revisions::Last(MAX_LISTED_CHANGES);
    read(&access.admin, &selector.removal(&access).await?, newest).await.map(Json)
}

async fn roll_back(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
    _: NoBody,
) -> RollbackResponse<RestoredBinding> {
    let (admin, to) = (&access.admin, selector.to);
    let mut change = selector.removal(&access).await?;
    admin.refresh().await?;
    let current = admin.bindings.find(&change.id);
    let undone = first_to_undo(admin, &change, to, current.as_ref()).await?;
    let restored =
        undone.before.map(|before| serde_json::from_value::<BindingRequest>(serde_json::json!(before)));
    change.binding =
        restored.transpose().map_err(ApiError::internal)?.map(BindingRequest::into_binding).transpose()?;
    if change.binding == current {
        return Err(ApiError::conflict("the binding is already in that state"));
    }
    if let Some(binding) = &change.binding {
        bindings::check(&access, binding).await?;
        if let Some(class) = admin.bindings.missing_class(binding) {
            return Err(ApiError::conflict(format!(
                "that state needs {class}, which is no longer registered; register it first"
            )));
        }
    }
    change.expected.get_or_insert_with(|| revision(current.as_ref()));
    let state = admin.bindings.draft(None);
    bindings::commit(&access, vec![change.clone()], None).await?;

    let mut restored = RestoredBinding::default();
    restored.binding = change.binding.as_ref().map(details);
    restored.since = undone.time;
    let undone = Undone {
        subject: Subject::Binding(change.id),
        restored: revision(change.binding.as_ref()),
        since: undone.time,
        state,
        is_removal: to.is_none() && current.is_none(),
    };
    let unconfirmed = confirm(&access, CONFIRM_TIMEOUT).await;
    Stored { restored, undone, is_unchanged: false, unconfirmed }.respond(&access).await
}

/// Returns the change after the one with the number `to`, or else the last.
async fn first_to_undo(
    admin: &Shared,
    change: &Change,
    to: Option<u64>,
    current: Option<&Binding>,
) -> ApiResult<BindingRevision> {
    let wanted = to.map_or(Revisions::Last(1), Revisions::After);
    match (read(admin, change, wanted).await?.into_iter().next(), to) {
        (None, None) => Err(ApiError::conflict("the binding has no recorded change to undo")),
        (None, Some(to)) => {
            Err(ApiError::conflict(format!("the binding has no recorded change after number {to}")))
        }
        (Some(last), None) if last.after != current.map(details) => Err(ApiError::conflict(
            "the binding differs from the result of its last recorded change, so that is not the one to undo; name the change to return to",
        )),
        (Some(found), _) => Ok(found),
    }
}
