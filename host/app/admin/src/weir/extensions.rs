//! Admin routes to list, register, remove and configure extensions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tokio::sync::OwnedSemaphorePermit;
use tracing::warn;
use weir_model::route::Expect;
use weir_model::routes::{
    ActivateExtension, GetConfig, GetExtension, ListExtensions, ListMissingClasses, ListRefusedFiles,
    RegisterExtension, RemoveConfig, RemoveExtension, SetConfig, UploadExtension,
};
use weir_model::{AuditRecord, Extension, ExtensionStatus, MissingClass, RefusedFile, Registered};
use weir_plan::audit::{digest, of_class};
use weir_plan::class_uses::{ClassUses, OwnConfig};
use weir_plan::recovery::ConfigHistory;
use weir_registry::{ClassChange, ClassRequests as _, Edits, ExtensionInfo, RejectedFile, Upload};
use weir_state::Needed;
use weir_types::{ClassName, Key, Scope};

use super::change::Changed;
use super::class_change::{ClassRequest, change_class, check_expected};
use super::upload::read_upload;
use super::{bindings, chosen_classes};
use crate::Shared;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams, RequestBody, from_json};

/// Maximum number of uses with their own configuration that an extension lists.
const MAX_OVERRIDES: usize = 10;

/// Lists the classes of the caller's tenants in full, and the installed ones, which every tenant may bind, in brief.
pub(super) async fn list(
    _: QueryParams<ListExtensions>,
    access: Access,
) -> ApiResult<Json<Vec<ExtensionView>>> {
    let is_brief = |info: &ExtensionInfo| !access.caller.is_superuser && is_for_everyone(info);
    let (brief, full): (Vec<_>, Vec<_>) = access.admin.extensions.list().into_iter().partition(is_brief);
    let full = access.own(full, |info| info.key.class.tenant().map(str::to_owned)).await?;
    Ok(Json(brief.into_iter().chain(full).map(|info| view(&access, info)).collect()))
}

pub(crate) fn is_for_everyone(info: &ExtensionInfo) -> bool {
    info.key.is_installed() && info.key.class.tenant().is_none()
}

/// An extension. Only superusers see more than the summary of one that is installed for all tenants.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum ExtensionView {
    Full {
        #[serde(flatten)]
        info: Box<ExtensionInfo>,
        #[serde(flatten)]
        details: Details,
    },
    Summary {
        #[serde(flatten)]
        summary: Box<Extension>,
        status: ExtensionStatus,
    },
}

impl Answers<Extension> for Json<ExtensionView> {}
impl Answers<Vec<Extension>> for Json<Vec<ExtensionView>> {}
impl Answers<Vec<RefusedFile>> for Json<Vec<RejectedFile>> {}

/// What lists leave out, and only a caller who may see configurations gets.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Details {
    /// The value of `expect` with which a change applies only to this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<String>,
    /// The class configuration that the last change has replaced, unless that is active again.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous_config: Option<Value>,
    /// Set if the configuration has a predecessor: true if the last change has been undone, by a rollback or by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    config_is_rolled_back: Option<bool>,
    /// The class configurations that changes have replaced, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    config_history: Vec<ReplacedConfig>,
    /// The first of the uses that have a configuration of their own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    overridden_by: Vec<OwnConfig>,
}

impl Details {
    fn add_history(&mut self, history: &ConfigHistory) {
        for (index, replaced) in history.configs().iter().enumerate() {
            let state = match history.active_index() {
                Some(active) if index < active => ConfigState::Undone,
                Some(active) if index == active => ConfigState::Active,
                _ => ConfigState::Earlier,
            };
            let config = replaced.config.clone().unwrap_or_else(|| json!({}));
            self.config_history.push(ReplacedConfig {
                sha256: replaced.version(),
                config,
                until: replaced.until,
                state,
            });
        }
        if let Some(last) = self.config_history.first() {
            self.config_is_rolled_back = Some(history.active_index().is_some());
            self.previous_config = (last.state != ConfigState::Active).then(|| last.config.clone());
        }
    }
}

/// A class configuration that a change has replaced.
#[derive(Serialize, JsonSchema)]
struct ReplacedConfig {
    /// The value of `to` with which a rollback restores it. Its first eight digits suffice.
    sha256: String,
    config: Value,
    /// When it was replaced, in milliseconds since the Unix epoch.
    until: u64,
    state: ConfigState,
}

/// How a replaced configuration relates to the active one.
#[derive(PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum ConfigState {
    /// It came after the active one, so a rollback restores it only with `to`.
    Undone,
    /// It is active again.
    Active,
    /// It came before the active one.
    Earlier,
}

/// Returns what the caller may see of an extension. The errors and statistics of an installed class can quote any
/// tenant's messages.
fn view(access: &Access, mut info: ExtensionInfo) -> ExtensionView {
    if !access.caller.is_superuser && is_for_everyone(&info) {
        let (status, mut summary) = (info.status, Box::new(info.summary));
        (summary.source, summary.last_error, summary.last_error_at) = Default::default();
        if status != ExtensionStatus::Active {
            summary.state = status.words().to_owned();
        }
        return ExtensionView::Summary { summary, status };
    }
    if !access.sees_configs {
        info.config = None;
        // An error can quote the message.
        info.counts.last_failure = None;
        info.candidate.iter_mut().for_each(|candidate| candidate.config = None);
    }
    let reasons = info
        .rolled_back
        .iter_mut()
        .map(|it| &mut it.reason)
        .chain(info.previous.iter_mut().map(|it| &mut it.reason));
    let states = info.candidate.iter_mut().map(|it| &mut it.state).chain([&mut info.summary.state]);
    reasons.chain(states).chain(&mut info.summary.last_error).for_each(|text| access.screen(text));
    ExtensionView::Full { info: Box::new(info), details: Details::default() }
}

/// The plugin directory belongs to no tenant.
pub(super) async fn rejected_files(
    _: QueryParams<ListRefusedFiles>,
    access: Access,
) -> ApiResult<Json<Vec<RejectedFile>>> {
    let mut files = access
        .own(blocking(&access.admin, |extensions| extensions.rejected_files()).await?, |_| None)
        .await?;
    for file in &mut files {
        let mut reason = file.reason.to_string();
        access.screen(&mut reason);
        file.reason = reason.into();
    }
    Ok(Json(files))
}

pub(super) async fn list_missing(
    _: QueryParams<ListMissingClasses>,
    access: Access,
) -> ApiResult<Json<Vec<MissingClass>>> {
    missing(&access).await.map(Json)
}

/// Lists the unregistered classes that `listing.class` or a binding references, with the consequence of each.
pub(crate) async fn missing(access: &Access) -> ApiResult<Vec<MissingClass>> {
    let (admin, mut missing) = (&access.admin, Vec::new());
    let choice = admin.listing.choice();
    let lister = &choice.class;
    if access.caller.is_superuser && admin.extensions.info(lister).is_none() {
        let by = if choice.is_configured { "listing.class" } else { "weir listing use" };
        let reason = format!("referenced by {by}: topic listing fails until it is registered");
        missing.push(MissingClass { class: lister.to_string(), reason, other: Map::new() });
    }
    let mut bindings: BTreeMap<ClassName, usize> = BTreeMap::new();
    for binding in bindings::visible(access).await? {
        let classes: BTreeSet<ClassName> = binding.filters.into_iter().map(|filter| filter.class).collect();
        classes.into_iter().for_each(|class| *bindings.entry(class).or_default() += 1);
    }
    bindings.retain(|class, _| admin.extensions.info(class).is_none());
    missing.extend(bindings.into_iter().map(|(class, n)| {
        let noun = if n == 1 { "binding" } else { "bindings" };
        let reason = format!(
            "referenced by {n} {noun}: delivery to the bound subscriptions is paused until it is \
             registered, unless the failure policy is deliver"
        );
        MissingClass { class: class.to_string(), reason, other: Map::new() }
    }));
    Ok(missing)
}

pub(super) async fn show(
    QueryParams(GetExtension { scope, .. }): QueryParams<GetExtension>,
    admin: Shared,
    access: Access,
    class: ClassName,
) -> ApiResult<Json<ExtensionView>> {
    if scope.is_some() || class.tenant().is_some() {
        access.require_owner(class.tenant().filter(|_| scope.is_none())).await?;
    }
    // In this order, a change in between makes the revision stale, instead of the rest.
    let revision = admin.extensions.class_revision(&key_of(class.clone(), scope.clone()));
    let info = match &scope {
        None => admin.extensions.info(&class),
        Some(_) => admin
            .extensions
            .list()
            .into_iter()
            .find(|info| info.key.class == class && info.summary.scope == scope),
    };
    let Some(info) = info else {
        let may_see_groups = access.require_owner(None).await.is_ok();
        let own = |info: ExtensionInfo| info.summary.scope.filter(|_| info.key.class == class);
        let registered = admin.extensions.list().into_iter().find_map(own).filter(|_| scope.is_none());
        let detail = match (admin.extensions.unbuilt(&class, scope.as_deref()), registered) {
            (Some((group, reason)), _) if may_see_groups => format!("; the upload of {group}: {reason}"),
            (_, Some(group)) if may_see_groups => {
                format!(" for everyone; a group has its own, in the scope {group}")
            }
            _ => admin.extensions.suggestion(&class),
        };
        return Err(ApiError::missing_class(format!("{class} is not registered{detail}")));
    };
    let mut view = view(&access, info);
    if let ExtensionView::Full { info, details } = &mut view
        && access.sees_configs
    {
        details.revision = revision;
        if scope.is_none() {
            let (instance, name) = (admin.instance(), class.clone());
            details.overridden_by =
                blocking(&admin, move |_| ClassUses::of(&instance, &name).overrides).await?;
            details.overridden_by.truncate(MAX_OVERRIDES);
            if let Some(history) = read_config_history(&admin, class, info.config.clone()).await {
                details.add_history(&history);
            }
        }
    }
    Ok(Json(view))
}

/// Returns the key of an installed class, or of a group's own registration.
pub(crate) fn key_of(class: ClassName, group: Option<String>) -> Key {
    Key { scope: group.map_or(Scope::Installed, Scope::Group), class }
}

/// Returns `None` also if the store does not answer, because the status of a class must not depend on it.
async fn read_config_history(
    admin: &Shared,
    class: ClassName,
    active: Option<Value>,
) -> Option<ConfigHistory> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let instance = admin.instance();
    let read = blocking(admin, move |_| ConfigHistory::of(&instance, &class, active.as_ref()));
    let Ok(Ok(Ok(history))) = tokio::time::timeout(TIMEOUT, read).await else { return None };
    Some(history)
}

/// Registers the component in the request body. Returns 201 for a new class or a first candidate, and 200 if a version was
/// replaced or nothing changed.
pub(super) async fn register(
    QueryParams(RegisterExtension { force, shadow, expect, .. }): QueryParams<RegisterExtension>,
    class: ClassName,
    access: Access,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Changed<(StatusCode, Json<Registered>)>> {
    let params = UploadExtension { tenant: None, force, shadow, expect };
    register_as(Some(class), &access, params, &headers, body).await
}

/// Like [`register`], for the class that the component declares. With `?tenant=`, that is `CLASS@TENANT`.
pub(super) async fn register_declared(
    QueryParams(params): QueryParams<UploadExtension>,
    access: Access,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Changed<(StatusCode, Json<Registered>)>> {
    params.tenant.as_deref().map_or(Ok(()), check_tenant_name)?;
    access.require_owner(params.tenant.as_deref()).await?;
    register_as(None, &access, params, &headers, body).await
}

pub(crate) fn check_tenant_name(tenant: &str) -> ApiResult<()> {
    let class = ClassName::new(&format!("C@{tenant}"));
    class.map(drop).map_err(|_reason| ApiError::bad_request(format!("{tenant:?} is not a valid tenant name")))
}

async fn register_as(
    class: Option<ClassName>,
    access: &Access,
    UploadExtension { tenant, force, shadow, expect }: UploadExtension,
    headers: &HeaderMap,
    body: Body,
) -> ApiResult<Changed<(StatusCode, Json<Registered>)>> {
    if force && shadow {
        return Err(ApiError::bad_request(
            "force does not apply to a candidate; use it when promoting the candidate",
        ));
    }
    access.admit_upload()?;
    let Access { admin, peer, .. } = access;
    let from = format!("an upload from {peer}");
    let (upload, permit) = read_upload(admin, force, from, headers, body).await?;
    let class = match class {
        Some(class) => class,
        None => {
            let upload = upload.clone();
            let class = blocking(admin, move |extensions| extensions.class_of(&upload, tenant.as_deref()));
            class.await?.inspect_err(|error| warn!(%peer, %error, "upload rejected"))?
        }
    };
    check_tenant_exists(access, &class).await?;
    Ok(activate(access, class, (upload, permit), shadow, expect).await?.map(|registered| {
        let is_new = !registered.unchanged && !registered.replaced;
        (if is_new { StatusCode::CREATED } else { StatusCode::OK }, Json(registered))
    }))
}

/// Refuses a new class of a tenant that is known not to exist. Uploads must also work while the cluster does not answer.
async fn check_tenant_exists(access: &Access, class: &ClassName) -> ApiResult<()> {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let admin = &access.admin;
    // Any other caller has proven to be the tenant's admin.
    if let Some(tenant) = class.tenant().filter(|_| access.caller.is_superuser)
        && admin.extensions.info(class).is_none()
        && let Ok(Ok(tenants)) = tokio::time::timeout(TIMEOUT, admin.backend().tenants()).await
        && !tenants.iter().any(|name| name == tenant)
    {
        return Err(ApiError::missing_namespace(format!("tenant {tenant} does not exist; create it first")));
    }
    Ok(())
}

/// Registers an upload as the active version or as the candidate.
async fn activate(
    access: &Access,
    class: ClassName,
    (upload, permit): (Upload, OwnedSemaphorePermit),
    shadow: bool,
    expect: Expect,
) -> ApiResult<Changed<Registered>> {
    access.peer.activity.enter("compiling and registering the component");
    let action = if shadow { "candidate.register" } else { "extension.register" };
    let detail = upload.config.is_some().then(|| "with a configuration".to_owned());
    let describe =
        move |it: &ClassChange| (if shadow { &it.candidate } else { &it.after }.clone(), detail.clone());
    let request =
        ClassRequest { tries_lister: !shadow && !upload.force, ..ClassRequest::new(action, &class, expect) };
    let received =
        blocking(&access.admin, move |extensions| extensions.receive(upload.into_source(class), shadow))
            .await??;
    let register = move |extensions: &Edits<'_>| {
        // The upload's memory is in use until the edit is dropped.
        let _permit = &permit;
        if shadow {
            extensions.put_received_candidate(&received)
        } else {
            extensions.register_received(&received)
        }
    };
    change_class(access, request, describe, register).await
}

/// Removes the mark of a crash on this instance. Returns 409 if the active version has none.
pub(super) async fn clear_crash(
    QueryParams(route): QueryParams<ActivateExtension>,
    access: Access,
    class: ClassName,
    _: NoBody,
) -> ApiResult<StatusCode> {
    check_expected(&route.expect, &access.admin.extensions, &Key::installed(class.clone()))?;
    let sha256 = access.admin.extensions.info(&class).map(|info| info.summary.sha256);
    let announcer = access.announcer("extension.activate", AuditRecord { sha256, ..of_class(&class) });
    blocking(&access.admin, move |extensions| extensions.activate(&class, &announcer)).await??;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes an extension. `?shadow=true` removes only its candidate, and `?scope=TOPIC@GROUP` removes that
/// group's registration.
pub(super) async fn remove(
    QueryParams(RemoveExtension { force, shadow, scope, expect, .. }): QueryParams<RemoveExtension>,
    access: Access,
    class: ClassName,

    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    if shadow && scope.is_some() {
        return Err(ApiError::bad_request(
            "shadow and scope are mutually exclusive: a RocketMQ group cannot have a candidate",
        ));
    }
    let action = if shadow { "candidate.remove" } else { "extension.remove" };
    let request = ClassRequest {
        key: key_of(class.clone(), scope.clone()),
        needed: Needed::default(),
        ..ClassRequest::new(action, &class, expect)
    };
    let removed = match scope {
        Some(group) => {
            access.require_owner(None).await?;
            let detail = Some(format!("of {group}"));
            let remove = move |extensions: &Edits<'_>| {
                extensions.remove_from_group(&Scope::Group(group.clone()), &class)
            };
            change_class(&access, request, move |_| (None, detail.clone()), remove).await?
        }
        None if shadow => {
            let remove = move |extensions: &Edits<'_>| extensions.remove_candidate(&class);
            change_class(&access, request, |_| (None, None), remove).await?
        }
        None => {
            if !force {
                chosen_classes::check_removal(&access, |chosen| *chosen == class).await?;
            }
            let describe = |it: &ClassChange| {
                (it.before.clone(), it.changes_config.then(|| "with its configuration".to_owned()))
            };
            let remove = move |extensions: &Edits<'_>| extensions.remove(&class, force);
            change_class(&access, request, describe, remove).await?
        }
    };
    Ok(removed.map(|()| StatusCode::NO_CONTENT))
}

pub(super) async fn config(
    _: QueryParams<GetConfig>,
    admin: Shared,
    class: ClassName,
) -> ApiResult<Json<Value>> {
    // The registry is locked while a change is written to the disk.
    let queried = class.clone();
    match blocking(&admin, move |extensions| extensions.config(&queried)).await? {
        Some(set) => Ok(Json(set.config)),
        None => Err(ApiError::not_found(format!("no configuration is set for {class}"))),
    }
}

pub(super) async fn set_config(
    QueryParams(SetConfig { expect, .. }): QueryParams<SetConfig>,
    access: Access,
    class: ClassName,

    RequestBody(body): RequestBody,
) -> ApiResult<Changed<StatusCode>> {
    let config: Value = from_json(&body, "a JSON configuration")?;
    let (name, new) = (class.clone(), config.clone());
    let checked = blocking(&access.admin, move |extensions| {
        let is_stored = extensions.config(&name).is_some_and(|set| set.config == new);
        weir_filter::NewExpression::check_class_config(&name, (!is_stored).then_some(&new))
    });
    checked.await?.map_err(|reason| ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, reason))?;
    configure(&access, class, expect, Some(config), Some(&body)).await
}

pub(super) async fn clear_config(
    QueryParams(RemoveConfig { expect, .. }): QueryParams<RemoveConfig>,
    access: Access,
    class: ClassName,

    _: NoBody,
) -> ApiResult<Changed<StatusCode>> {
    configure(&access, class, expect, None, None).await
}

/// Sets or removes the configuration of a class. `request` is the body that asked for it, if there is one.
async fn configure(
    access: &Access,
    class: ClassName,
    expect: Expect,
    config: Option<Value>,
    request: Option<&[u8]>,
) -> ApiResult<Changed<StatusCode>> {
    let sha256 = digest(config.as_ref(), request);
    let action = if config.is_some() { "config.set" } else { "config.remove" };
    let suggestion = access.admin.extensions.suggestion(&class);
    let request = ClassRequest::new(action, &class, expect);
    let change = move |extensions: &Edits<'_>| match &config {
        Some(config) => extensions.set_config(&class, config.clone()),
        None => extensions.clear_config(&class),
    };
    let changed = change_class(access, request, move |_| (sha256.clone(), None), change).await;
    let changed =
        changed.map_err(|error| ApiError { reason: format!("{}{suggestion}", error.reason), ..error })?;
    Ok(changed.map(|()| StatusCode::NO_CONTENT))
}
