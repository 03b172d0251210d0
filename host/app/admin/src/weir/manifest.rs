//! The routes that export, compare and apply a manifest.

mod request;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Response};
use weir_model::routes::{ApplyManifest, DiffManifest, DownloadArtifact, ExportManifest};
use weir_model::{Manifest, Plan};
use weir_plan::manifest::{self, Drafted, Options, Wanted};
use weir_state::{Needed, SharedState};
use weir_types::ClassName;

use super::change::{Changed, Intent, Subject, change};
use super::chosen_classes;
use super::preview::COMPARING;
use crate::Shared;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::expect;
use crate::http::extractors::QueryParams;
use crate::http::warned::Warned;

/// Checks the caller's rights, and catches up with other instances.
async fn admit(options: &Options, access: &Access) -> ApiResult<()> {
    options.tenant.as_deref().map_or(Ok(()), super::extensions::check_tenant_name)?;
    access.require_owner(options.tenant.as_deref()).await?;
    if options.running {
        return Ok(());
    }
    let explain = |error| match weir_state::reports_loss(&error) {
        true => ApiError::internal(error),
        false => ApiError::internal(format!(
            "{error}; `weir export --running DIR` saves the state that this instance runs"
        )),
    };
    access.admin.refresh_or(explain).await
}

pub(super) async fn export(
    QueryParams(ExportManifest { tenant, running, all }): QueryParams<ExportManifest>,
    access: Access,
) -> ApiResult<Warned<Json<Manifest>>> {
    let options = Options { tenant, running, all, ..Options::default() };
    admit(&options, &access).await?;
    let reporter = access.admin.shared_state.as_ref().filter(|_| options.running).map(SharedState::instance);
    let warning = match reporter.map(|instance| (instance.name, instance.generation)) {
        None => None,
        Some((name, None)) => {
            return Err(ApiError::conflict(format!(
                "instance {name} has never loaded the shared state; ask one that has, with --url"
            )));
        }
        Some((name, Some(generation))) => Some(format!(
            "this is generation {generation}, which instance {name} runs; another instance may have a later one"
        )),
    };
    let instance = access.admin.instance();
    let manifest = manifest::export(&instance, &options);
    let warnings = [
        warning,
        manifest::overridden_warning(&instance, &options),
        request::size_warning(&access.admin, &manifest),
    ];
    Ok(Warned(Json(manifest), warnings.into_iter().flatten().reduce(|all, next| all + "; " + &next)))
}

pub(super) async fn artifact(
    _: QueryParams<DownloadArtifact>,
    admin: Shared,
    class: ClassName,
) -> ApiResult<Response> {
    let missing = || ApiError::not_found(format!("{class} has no uploaded version"));
    let (sha256, _) = admin.extensions.upload_of(&class).ok_or_else(missing)?;
    let bytes = blocking(&admin, move |extensions| extensions.artifact(&sha256)).await?;
    let bytes = bytes
        .ok_or_else(|| ApiError::internal(format!("the stored artifact of {class} is missing or damaged")))?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

/// Validates a manifest, also against the classes that consumers use.
async fn draft(access: &Access, options: &Options, wanted: Wanted) -> ApiResult<Drafted> {
    let drafted = manifest::draft(&access.requester(), options.clone(), wanted).await?;
    let mut removed = Vec::from_iter(access.admin.extensions.list().into_iter().map(|info| info.key));
    removed.retain(|key| key.is_installed() && !drafted.has_class(&key.class));
    if !options.force && !removed.is_empty() {
        chosen_classes::check_removal(access, |class| removed.iter().any(|key| key.class == *class)).await?;
    }
    Ok(drafted)
}

pub(super) async fn diff(
    QueryParams(route): QueryParams<DiffManifest>,
    access: Access,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<Plan>> {
    let DiffManifest { tenant, prune, force, count, timeout } = route;
    let mut options = Options { tenant, prune, force, count, timeout, ..Options::default() };
    admit(&options, &access).await?;
    options.check()?;
    let (wanted, permit) = request::read(&access, &options, &headers, body).await?;
    let requester = access.requester();
    let authenticator = &access.admin.authenticator;
    let with_warning = |mut plan: Plan| {
        plan.warnings.extend(access.admin.shared_state.as_ref().and_then(SharedState::warning_of_lost_peers));
        plan.revision = revision(&plan);
        Json(plan)
    };
    if authenticator.is_enabled() && authenticator.is_read_only(&access.caller) {
        let plan =
            blocking(&access.admin, move |_| manifest::diff_structure(&requester.instance, &options, wanted));
        return Ok(with_warning(plan.await??));
    }
    let mut drafted = draft(&access, &options, wanted).await?;
    drop(permit);
    access.peer.activity.enter(COMPARING);
    options.preview = true;
    drafted.add_preview(&requester, &options).await?;
    Ok(with_warning(drafted.plan))
}

pub(super) async fn apply(
    QueryParams(route): QueryParams<ApplyManifest>,
    access: Access,

    headers: HeaderMap,
    body: Body,
) -> ApiResult<Changed<Json<Plan>>> {
    let ApplyManifest { tenant, prune, force, count, timeout, preview, strict, allow_rejects, expect } =
        route;
    let options = Options {
        tenant,
        prune,
        force,
        count,
        timeout,
        preview,
        strict,
        allow_rejects,
        ..Options::default()
    };
    admit(&options, &access).await?;
    let (wanted, permit) = request::read(&access, &options, &headers, body).await?;
    let requester = access.requester();
    let mut drafted = draft(&access, &options, wanted.clone()).await?;
    access.peer.activity.enter(COMPARING);
    drafted.add_preview(&requester, &options).await?;
    access.peer.activity.enter("storing the change");
    let tables = wanted.tables_with_rows().iter().map(ToString::to_string).collect();
    let needed = Needed { classes: wanted.class_names(), tables };
    let mut apply = manifest::edit(requester, options, wanted, drafted)?;
    let edit = move |proposal: &mut _| {
        // The upload's memory is in use until the edit is dropped.
        let _permit = &permit;
        let (mut plan, recorder) = apply(proposal)?;
        plan.revision = revision(&plan);
        expect::check(&expect, "the difference from the manifest", &plan.revision)?;
        Ok((plan, recorder))
    };
    Ok(change(&access, Intent::Commit, Subject::Bulk(needed), edit).await?.map(Json))
}

fn revision(plan: &Plan) -> String {
    weir_registry::digest_of(serde_json::json!(plan.changes).to_string().as_bytes())
}
