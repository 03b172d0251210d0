//! Admin routes for bindings, which attach filters to topics and subscriptions.

use axum::Json;
use axum::http::StatusCode;
use weir_commit::Proposal;
use weir_filter::{Binding, BindingId, BindingRequest, Change, Target, owner_of, revision};
use weir_model::route::Expect;
use weir_model::routes::{ListBindings, PutBinding, RemoveBinding, SetBinding};
use weir_model::{BindingChange, Overrides};
use weir_plan::audit;
use weir_plan::bindings::{details, overridden};
use weir_plan::preview::guard;

use super::change::{self, Changed, Intent, Subject};
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;
use crate::http::extractors::{NoBody, QueryParams, RequestBody, from_json, parse_optional};

const BODY: &str = "a binding such as {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}";

/// Checks that the caller owns a binding, and returns its id.
pub(crate) async fn owned_id(access: &Access, id: weir_model::BindingId) -> ApiResult<BindingId> {
    let weir_model::BindingId { topic, pattern, group, subscription, required } = id;
    let topic = parse_optional("topic", topic.as_deref())?;
    let id = match parse_optional("required", required.as_deref())? {
        Some(name) => BindingId::Required(name),
        None => BindingId::Ordinary(Target::one_of(topic, pattern, group)?, subscription),
    };
    require_owner(access, &id).await?;
    Ok(id)
}

/// Refuses a change if its binding is not the one that the caller has seen.
pub(crate) fn check_expected(expect: &Expect, id: &BindingId, present: Option<&Binding>) -> ApiResult<()> {
    expect::check(expect, format_args!("the binding of {id}"), &revision(present))
}

pub(super) async fn list(
    _: QueryParams<ListBindings>,
    access: Access,
) -> ApiResult<Json<Vec<weir_model::Binding>>> {
    let show = |mut binding: Binding| {
        // A revision would confirm a guess at the configuration.
        let revision = access.sees_configs.then(|| revision(Some(&binding)));
        binding.filters.iter_mut().for_each(|filter| drop(filter.config.take_if(|_| !access.sees_configs)));
        let mut shown = details(&binding);
        shown.revision = revision;
        shown
    };
    Ok(Json(visible(&access).await?.into_iter().map(show).collect()))
}

/// Returns the bindings of the caller's tenants.
pub(crate) async fn visible(access: &Access) -> ApiResult<Vec<Binding>> {
    access.own(access.admin.bindings.list(), |binding| owner_of(&binding.id())).await
}

/// Checks that the caller may change a binding, and returns its tenant.
async fn require_owner(access: &Access, id: &BindingId) -> ApiResult<Option<String>> {
    let tenant = owner_of(id);
    access.require_owner(tenant.as_deref()).await.map_err(|error| {
        let exception = match (id, &tenant) {
            (BindingId::Ordinary(Target::Pattern(_), _), None) => {
                "the pattern starts with the literal text TENANT/"
            }
            (BindingId::Required(_), None) => "the required binding is named NAME@TENANT",
            _ => return error,
        };
        ApiError { reason: format!("{}, unless {exception}", error.reason), ..error }
    })?;
    Ok(tenant)
}

/// Checks that the caller may set a binding.
pub(crate) async fn check(access: &Access, binding: &Binding) -> ApiResult<()> {
    require_owner(access, &binding.id()).await?;
    Ok(weir_plan::bindings::check(&access.requester(), binding).await?)
}

/// Parses a binding, and checks that the caller may set it.
pub(crate) async fn read(access: &Access, body: &[u8]) -> ApiResult<Binding> {
    let binding = from_json::<BindingRequest>(body, BODY)?.into_binding()?;
    check(access, &binding).await?;
    weir_plan::expressions::check(&access.requester().instance, &binding).await?;
    Ok(binding)
}

/// Makes changes that the caller may make, all or none, and records them. Returns the bindings before them. `request` is
/// the body that asked for them, if there is one.
pub(crate) async fn commit(
    access: &Access,
    changes: Vec<Change>,
    request: Option<&[u8]>,
) -> ApiResult<Changed<Vec<Option<Binding>>>> {
    let (caller, request) = (access.requester(), request.map(<[u8]>::to_vec));
    let topics = access.admin.backend().known_topics();
    let plan = move |proposal: &mut Proposal| -> ApiResult<_> {
        for Change { id, expected, .. } in &changes {
            check_expected(expected, id, proposal.bindings().find(id).as_ref())?;
        }
        weir_plan::conflicts::check_rights(&caller, &changes)?;
        proposal.change_bindings(&changes, &topics).map_err(|(_, error)| error)?;
        Ok((
            proposal.bindings_before().to_vec(),
            audit::of_commit(&caller, Vec::new(), proposal, request.as_deref()),
        ))
    };
    change::change(access, Intent::Commit, Subject::Choice, plan).await
}

pub(super) async fn put(
    QueryParams(PutBinding { force, allow_rejects, expect }): QueryParams<PutBinding>,
    access: Access,
    body: RequestBody,
) -> ApiResult<Changed<StatusCode>> {
    let changed = post(QueryParams(SetBinding { force, allow_rejects, expect }), access, body).await?;
    Ok(changed.map(|_| StatusCode::NO_CONTENT))
}

/// Creates a binding, or replaces the one with the same target and subscription. The binding is active and
/// persisted before the response is sent.
pub(super) async fn post(
    QueryParams(SetBinding { force, allow_rejects, expect }): QueryParams<SetBinding>,
    access: Access,
    RequestBody(body): RequestBody,
) -> ApiResult<Changed<Json<BindingChange>>> {
    let binding = read(&access, &body).await?;
    let mut report = BindingChange::default();
    let (caller, new) = (access.requester(), binding.clone());
    let others = blocking(&access.admin, move |_| overridden(&caller, &caller.instance.bindings, &new));
    report.overrides = others.await?.iter().map(details).collect();
    let change = Change { expected: expect, ..Change::set(binding.clone()) };
    guard(&access.requester(), &change, Overrides { force, allow_rejects }).await?;
    let changed = commit(&access, vec![change], Some(&body)).await?;
    let before = &changed.value[0];
    let outcome = match before {
        None => "created",
        Some(before) if *before == binding => "unchanged",
        Some(_) => "replaced",
    };
    (report.outcome, report.before) = (outcome.to_owned(), before.as_ref().map(details));
    Ok(changed.map(|_| Json(report)))
}

pub(super) async fn remove(
    QueryParams(RemoveBinding { binding, allow_rejects, expect }): QueryParams<RemoveBinding>,
    access: Access,

    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let change = Change { expected: expect, ..Change::remove(owned_id(&access, binding).await?) };
    guard(&access.requester(), &change, Overrides { allow_rejects, force: false }).await?;
    let missing = ApiError::not_found(format!("no such binding for {}", change.id));
    // A mistake waits for no other instance.
    access.admin.refresh().await?;
    if access.admin.bindings.find(&change.id).is_none() {
        return Err(missing);
    }
    let changed = commit(&access, vec![change], None).await?;
    if changed.value[0].is_none() { Err(missing) } else { Ok(changed.map(|_| StatusCode::NO_CONTENT)) }
}
