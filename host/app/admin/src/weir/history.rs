//! The history of each binding, and rollbacks. The entries are stored beside the audit log.

use axum::Json;
use axum::http::StatusCode;
use weir_auth::Revisions;
use weir_filter::{
    Binding, BindingId, BindingRequest, Bindings, Change, FilterRef, Target, owner_of, revision,
};
use weir_model::routes::{GetBindingHistory, RollBackBinding};
use weir_model::{BindingRevision, RestoredBinding};
use weir_plan::bindings::details;
use weir_plan::recovery::{Subject, Undone};
use weir_text::ShellCommand;
use weir_types::ClassName;

use super::bindings::{self, check_expected, owned_id};
use super::recovery::{RollbackResponse, with_recovery};
use crate::Shared;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};

/// Maximum number of changes in one response. Older ones are omitted, but a rollback can still name them.
const MAX_LISTED_CHANGES: usize = 100;

async fn read(access: &Access, id: &BindingId, wanted: Revisions) -> ApiResult<Vec<BindingRevision>> {
    let (caller, id) = (access.clone(), id.clone());
    let read = move |_: &_| -> ApiResult<_> {
        let since = owner_of(&id).map_or(Ok(0), |tenant| caller.records_since(&tenant))?;
        let mut entries = caller.admin.audit.history(&weir_commit::key(&id), wanted).map_err(|error| {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot read the history: {error}"))
        })?;
        entries.retain(|entry| entry.time >= since);
        Ok(entries)
    };
    blocking(&access.admin, read).await?
}

pub(super) async fn list(
    QueryParams(route): QueryParams<GetBindingHistory>,
    access: Access,
) -> ApiResult<Json<Vec<BindingRevision>>> {
    let newest = Revisions::Last(MAX_LISTED_CHANGES);
    read(&access, &owned_id(&access, route.binding).await?, newest).await.map(Json)
}

pub(super) async fn roll_back(
    QueryParams(route): QueryParams<RollBackBinding>,
    access: Access,

    _: NoBody,
) -> RollbackResponse<RestoredBinding> {
    let (admin, to, recover) = (&access.admin, route.to, route.recover);
    let for_rewind = route.for_rewind || recover;
    let mut change = Change::remove(owned_id(&access, route.binding).await?);
    admin.refresh().await?;
    let current = admin.bindings.find(&change.id);
    check_expected(&route.expect, &change.id, current.as_ref())?;
    let undone = first_to_undo(&access, &change, to, current.as_ref()).await?;
    let undoes_rollback = undone.restores.filter(|_| to.is_none());
    if for_rewind && let Some(restored) = undoes_rollback {
        // If it has undone another rollback, the rewind must reach back as far as that one's.
        let before = undone.number.saturating_sub(1);
        let earlier = read(&access, &change.id, Revisions::After(before.saturating_sub(1))).await?;
        let before =
            earlier.first().filter(|it| it.number == before).and_then(|it| it.restores).unwrap_or(before);
        return Err(repeated_rollback(&change.id, restored, before));
    }
    change.binding = stored_binding(undone.before)?;
    let is_unchanged = change.binding == current;
    let (state, changes) = match is_unchanged {
        true if !for_rewind => return Err(ApiError::conflict("the binding is already in that state")),
        true => (state_with(admin, stored_binding(undone.after)?).await?, Vec::new()),
        false => {
            let state = admin.bindings.draft(None);
            change.expected = Some(revision(current.as_ref()));
            change.restores = Some(undone.number.saturating_sub(1));
            check_restorable(&access, &change).await?;
            (state, vec![change.clone()])
        }
    };
    let changed = bindings::commit(&access, changes, None).await?;

    let mut restored = RestoredBinding::default();
    restored.binding = change.binding.as_ref().map(details);
    restored.since = undone.time;
    restored.undone_rollback = undoes_rollback.map(|_| undone.number);
    let undone = Undone {
        subject: Subject::Binding(change.id),
        restored: revision(change.binding.as_ref()),
        since: undone.time,
        state,
        is_removal: to.is_none() && current.is_none(),
    };
    Ok(with_recovery(&access, changed.map(|_| restored), undone, is_unchanged, recover)
        .await?
        .allow_unconfirmed())
}

fn stored_binding(details: Option<weir_model::Binding>) -> ApiResult<Option<Binding>> {
    let Some(details) = details else { return Ok(None) };
    let request: BindingRequest =
        serde_json::from_value(serde_json::json!(details)).map_err(ApiError::internal)?;
    Ok(Some(request.into_binding()?))
}

async fn check_restorable(access: &Access, change: &Change) -> ApiResult<()> {
    if let Some(binding) = &change.binding {
        bindings::check(access, binding).await?;
        if let Some(class) = access.admin.bindings.missing_class(binding) {
            return Err(ApiError::conflict(format!(
                "that state needs {class}, which is no longer registered; register it first"
            )));
        }
    }
    Ok(())
}

/// Returns the bindings with one that has been corrected since, so that the subscriptions it covered are found.
async fn state_with(admin: &Shared, wrong: Option<Binding>) -> ApiResult<Bindings> {
    let state = admin.bindings.draft(None);
    let Some(mut wrong) = wrong else { return Ok(state) };
    // Only its scope matters, and its own filters may no longer be valid.
    wrong.filters = vec![FilterRef {
        class: ClassName::new("weir.Cel").map_err(ApiError::internal)?,
        config: Some(serde_json::json!({ "expression": "false" })),
    }];
    let change = Change { restores: Some(0), ..Change::set(wrong) };
    Ok(blocking(admin, move |_| state.change(&[change], &[]).map(|_| state))
        .await?
        .map_err(|(_, error)| error)?)
}

/// Refuses to undo a rollback that has gone from the result of change `before` to that of change `restored`.
fn repeated_rollback(id: &BindingId, restored: u64, before: u64) -> ApiError {
    let command = ShellCommand::new("weir filter rollback");
    let command = match id {
        BindingId::Required(name) => command.option("--required", name),
        BindingId::Ordinary(target, subscription) => {
            let command = match target {
                Target::Topic(topic) => command.option("--topic", topic),
                Target::Pattern(pattern) => command.option("--pattern", pattern),
                Target::Group(group) => command.option("--group", group),
            };
            subscription.iter().fold(command, |command, name| command.option("--subscription", name))
        }
    };
    let [keep, undo] = [restored, before].map(|to| command.clone().option("--to", to).flags("--rewind"));
    ApiError::conflict(format!(
        "the last change of the binding was a rollback, and repeating it would restore what it has undone; nothing has \
         changed. To keep that rollback and rewind, run `{keep}`. To undo it, run `{undo}`"
    ))
}

/// Returns the change after the one with the number `to`, or else the last.
async fn first_to_undo(
    access: &Access,
    change: &Change,
    to: Option<u64>,
    current: Option<&Binding>,
) -> ApiResult<BindingRevision> {
    let wanted = to.map_or(Revisions::Last(1), Revisions::After);
    match (read(access, &change.id, wanted).await?.into_iter().next(), to) {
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
