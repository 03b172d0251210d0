//! Admin routes that choose the lister, and that preview a client's listing or a change of all.

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use weir_auth::Caller;
use weir_commit::{ChosenLister, Proposal};
use weir_listing::{Client, Query};
use weir_model::route::Expect;
use weir_model::routes::{DiffLister, GetLister, PreviewListing, ResetLister, SetLister};
use weir_model::{ActiveLister, ListingChange, ListingPreview};
use weir_plan::lister::{check_usable, record};
use weir_plan::listings::Side;
use weir_plan::ownership::check_use;
use weir_plan::{Instance, audit};
use weir_types::access::Permission;
use weir_types::{ListRequest, Mode, NamespaceName};

use super::change::{Changed, Intent, Subject, change};
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult, check_limit};
use crate::http::extractors::{NoBody, QueryParams, RequestBody, from_json};
use crate::http::{expect, properties};
use crate::pulsar::lookup::require_namespace;

const BODY: &str = "a lister such as {\"class\": \"…\", \"config\": {…}}";
const DIFF_BODY: &str =
    "a lister such as {\"class\": \"…\", \"config\": {…}}, or null for that in listing.class";

const DEFAULT_LIMIT: usize = 1000;

/// Maximum number of names in a preview.
const MAX_LIMIT: usize = 100_000;

pub(super) async fn show(_: QueryParams<GetLister>, access: Access) -> Json<ActiveLister> {
    Json(active(&access))
}

fn active(access: &Access) -> ActiveLister {
    let (admin, choice) = (&access.admin, access.admin.listing.choice());
    // A revision would confirm a guess at the configuration.
    let sees_config = access.sees_configs && access.caller.is_superuser;
    ActiveLister {
        class: choice.class.to_string(),
        origin: if choice.is_configured { "file" } else { "rest" }.to_owned(),
        configured: admin.listing.config().class.to_string(),
        revision: sees_config.then(|| Side::current(&admin.instance()).revision()),
        listings: None,
    }
}

pub(super) async fn choose(
    QueryParams(route): QueryParams<SetLister>,
    access: Access,

    RequestBody(body): RequestBody,
) -> ApiResult<Changed<Json<ActiveLister>>> {
    switch(access, route.expect, Some(from_json(&body, BODY)?), Some(&body)).await
}

pub(super) async fn reset(
    QueryParams(route): QueryParams<ResetLister>,
    access: Access,

    _: NoBody,
) -> ApiResult<Changed<Json<ActiveLister>>> {
    switch(access, route.expect, None, None).await
}

/// Validates a lister, and chooses it in a proposal. `None` is the configured one. Returns a revision that identifies the
/// lister before and after. `expect` can be that, or the revision of the lister before. Blocks.
fn propose(
    instance: &Instance,
    proposal: &mut Proposal,
    chosen: Option<&ChosenLister>,
    expect: &Expect,
) -> ApiResult<String> {
    let file = instance.listing.config();
    let (class, config) = chosen.map_or((&file.class, &file.config), |it| (&it.class, &it.config));
    chosen.map_or(Ok(()), |it| check_use(&it.class, None))?;
    check_usable(proposal, class, config.as_ref())?;
    let before = Side::planned(instance, proposal).revision();
    proposal.lister = chosen.cloned();
    let both = format!("{before}-{}", Side::planned(instance, proposal).revision());
    if expect.as_ref() != Some(&both) {
        expect::check(expect, "the lister in use or the chosen one", &before)?;
    }
    Ok(both)
}

/// Stores and activates a lister. `request` is the body that asked for it.
async fn switch(
    access: Access,
    expect: Expect,
    chosen: Option<ChosenLister>,
    request: Option<&[u8]>,
) -> ApiResult<Changed<Json<ActiveLister>>> {
    let caller = access.requester();
    let record = record(&caller.instance, chosen.as_ref(), request);
    let edit = move |proposal: &mut Proposal| {
        propose(&caller.instance, proposal, chosen.as_ref(), &expect)?;
        Ok(((), audit::of_commit(&caller, vec![record.clone()], proposal, None)))
    };
    let mut changed = change(&access, Intent::Commit, Subject::Choice, edit).await?;
    let listings = changed.compare_listings(&access).await.map(|it| it.change);
    let active = ActiveLister { listings, ..active(&access) };
    Ok(changed.map(|()| Json(active)))
}

/// What a switch would do.
#[derive(Serialize, JsonSchema)]
pub(super) struct SwitchPreview {
    /// Pass this as `expect` to switch only if neither lister has changed.
    revision: String,
    #[serde(flatten)]
    change: ListingChange,
}

impl Answers<ListingChange> for Json<SwitchPreview> {}

/// Returns what a switch would do, and changes nothing.
pub(super) async fn diff(
    QueryParams(route): QueryParams<DiffLister>,
    access: Access,
    RequestBody(body): RequestBody,
) -> ApiResult<Json<SwitchPreview>> {
    let chosen: Option<ChosenLister> = from_json(&body, DIFF_BODY)?;
    access.admin.refresh().await?;
    let instance = access.admin.instance();
    let edit = move |proposal: &mut Proposal| {
        Ok((propose(&instance, proposal, chosen.as_ref(), &route.expect)?, ()))
    };
    let mut previewed = change(&access, Intent::Preview, Subject::Choice, edit).await?;
    let change = previewed.compare_listings(&access).await.map_or_else(
        || {
            let mut same = ListingChange::default();
            "this lister is already in use".clone_into(&mut same.summary);
            same
        },
        |it| it.change,
    );
    Ok(Json(SwitchPreview { revision: previewed.value, change }))
}

pub(super) async fn preview(
    QueryParams(params): QueryParams<PreviewListing>,
    access: Access,
    namespace: NamespaceName,
) -> ApiResult<Json<ListingPreview>> {
    /// No real connection has this id.
    const CONNECTION: u64 = u64::MAX - 1;
    let (admin, limit) = (&access.admin, check_limit(params.limit, DEFAULT_LIMIT, MAX_LIMIT)?);
    let mut properties =
        properties::parse(&params.properties.unwrap_or_default()).map_err(ApiError::bad_request)?;
    require_namespace(admin, &namespace)?;
    let mut warnings = Vec::from_iter(role_warning(&access, params.role.as_deref(), &namespace).await?);
    let role = params.role.map(Into::into);
    let version = params.client_version.unwrap_or_default();
    let client = Client { connection: CONNECTION, peer: String::new(), version, role };
    if client.never_sends_properties() && !properties.is_empty() {
        properties.clear();
        warnings.push(format!(
            "{:.100} sends no properties with a listing, so they are left out; listing.rules can supply some",
            client.version
        ));
    }
    let request = ListRequest { namespace, mode: Mode::Persistent, properties, role: client.role.clone() };
    let query = admin
        .listing
        .accept(Some(&client), Query { request, pattern: params.pattern.clone(), hash: None })?
        .for_preview();
    admin.listing.remove_connection(CONNECTION);
    let (lister, properties) = (query.lister().to_string(), query.request().properties.clone());
    let list = admin.backend().list(query).await?;
    if params.pattern.is_some() && !list.filtered {
        warnings.push("the pattern was not applied; the client would apply it to this list".to_owned());
    }
    warnings.extend_from_slice(&list.warnings);
    let topics = list.topics.iter().take(limit).map(str::to_owned).collect();
    Ok(Json(ListingPreview { lister, properties, topics, total: list.topics.len() as u64, warnings }))
}

/// Returns why no real client with this role would reach the lister, if that is so.
async fn role_warning(
    access: &Access,
    role: Option<&str>,
    namespace: &NamespaceName,
) -> ApiResult<Option<String>> {
    let authenticator = &access.admin.authenticator;
    let Some(role) = role else { return Ok(None) };
    if !authenticator.is_enabled() {
        return Ok(Some("authentication is off, so real clients have no role".to_owned()));
    }
    let is_superuser = authenticator.config().superuser_roles.iter().any(|it| it == role);
    let client =
        Access { caller: Caller { role: Some(role.into()), is_superuser, expires: None }, ..access.clone() };
    let permission = Permission::List(namespace.clone());
    let is_allowed = client.has(&permission).await?;
    Ok((!is_allowed).then(|| format!("the client would be refused: {}", permission.refusal(role))))
}
