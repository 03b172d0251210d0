//! Admin routes for bindings, which attach filters to topics and subscriptions.

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_commit::Proposal;
use weir_filter::{Binding, BindingId, BindingRequest, Change, RequiredName, Target, owner_of, revision};
use weir_model::{BindingChange, Overrides};
use weir_plan::audit;
use weir_plan::bindings::{details, overridden};
use weir_plan::preview::guard;
use weir_types::TopicName;

use super::change::{self, Changed, Intent, Subject};
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, get};

const BODY: &str = "a binding such as {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}";

pub(crate) fn routes() -> Api {
    let methods = get(list, "List bindings")
        .put(put, "Create or replace a binding")
        .body::<BindingRequest>(BODY)
        .without(&["expect"])
        .post(post, "Create or replace a binding, and report what has changed")
        .body::<BindingRequest>(BODY)
        .delete(remove, "Delete a binding")
        .without(&["for-rewind", "recover", "to"]);
    Api::new().route("/bindings", methods)
}

/// Query parameters that identify a binding. Each method accepts only those that its route declares.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct BindingSelector {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
    /// The name of a required binding, which identifies it without the other parameters.
    required: Option<RequiredName>,
    /// The revision that the binding must have, or `none`.
    expect: Option<String>,
    /// The number of the last change to keep.
    pub(crate) to: Option<u64>,
    /// Returns the rewinds even if the binding is in the state `to`. Without `to`, refuses to undo a rollback.
    #[serde(default)]
    pub(crate) for_rewind: bool,
    /// Like `for-rewind`, and also returns the messages that subscriptions have missed to them.
    #[serde(default)]
    pub(crate) recover: bool,
    /// Removes it even if that makes an unchanged filter reject recent messages.
    #[serde(default)]
    allow_rejects: bool,
}

impl BindingSelector {
    /// Checks that the caller owns the binding, and returns its removal.
    pub(crate) async fn removal(self, access: &Access) -> ApiResult<Change> {
        let id = match self.required {
            Some(name) => BindingId::Required(name),
            None => {
                BindingId::Ordinary(Target::one_of(self.topic, self.pattern, self.group)?, self.subscription)
            }
        };
        require_owner(access, &id).await?;
        Ok(Change { expected: self.expect, ..Change::remove(id) })
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Conditions {
    /// The revision that the existing binding must have, or `none`.
    expect: Option<String>,
    /// Sets a required binding even if its field or topic looks mistaken.
    force: bool,
    /// Sets a required binding even if it makes an unchanged filter reject recent messages.
    allow_rejects: bool,
}

impl Conditions {
    /// Returns the change that sets a binding, unless its preview refuses that.
    async fn change(self, access: &Access, binding: Binding) -> ApiResult<Change> {
        let Self { expect, force, allow_rejects } = self;
        let change = Change { expected: expect, ..Change::set(binding) };
        guard(&access.requester(), &change, Overrides { force, allow_rejects }).await?;
        Ok(change)
    }
}

async fn list(access: Access) -> ApiResult<Json<Vec<weir_model::Binding>>> {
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
        weir_plan::conflicts::check_rights(&caller, &changes)?;
        proposal.change_bindings(&changes, &topics).map_err(|(_, error)| error)?;
        Ok((
            proposal.bindings_before().to_vec(),
            audit::of_commit(&caller, Vec::new(), proposal, request.as_deref()),
        ))
    };
    change::change(access, Intent::Commit, Subject::Choice, plan).await
}

/// Creates a binding, or replaces the one with the same target and subscription. The binding is active and
/// persisted before the response is sent.
async fn put(
    access: Access,
    QueryParams(conditions): QueryParams<Conditions>,
    RequestBody(body): RequestBody,
) -> ApiResult<Changed<StatusCode>> {
    let change = conditions.change(&access, read(&access, &body).await?).await?;
    Ok(commit(&access, vec![change], Some(&body)).await?.map(|_| StatusCode::NO_CONTENT))
}

async fn post(
    access: Access,
    QueryParams(conditions): QueryParams<Conditions>,
    RequestBody(body): RequestBody,
) -> ApiResult<Changed<Json<BindingChange>>> {
    let binding = read(&access, &body).await?;
    let mut report = BindingChange::default();
    let (caller, new) = (access.requester(), binding.clone());
    let others = blocking(&access.admin, move |_| overridden(&caller, &caller.instance.bindings, &new));
    report.overrides = others.await?.iter().map(details).collect();
    let change = conditions.change(&access, binding.clone()).await?;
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

async fn remove(
    access: Access,
    QueryParams(selector): QueryParams<BindingSelector>,
    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    let overrides = Overrides { allow_rejects: selector.allow_rejects, force: false };
    let change = selector.removal(&access).await?;
    guard(&access.requester(), &change, overrides).await?;
    let missing = ApiError::not_found(format!("no such binding for {}", change.id));
    // A mistake waits for no other instance.
    access.admin.refresh().await?;
    if access.admin.bindings.find(&change.id).is_none() {
        return Err(missing);
    }
    let changed = commit(&access, vec![change], None).await?;
    if changed.value[0].is_none() { Err(missing) } else { Ok(changed.map(|_| StatusCode::NO_CONTENT)) }
}
