//! Declarative management: the routes that export, compare and apply a manifest.
//!
//! | Module | Job |
//! | --- | --- |
//! | `request` | Reads a manifest and its artifacts |
//! | `difference` | Finds its changes |
//! | `tables` | The same for its lookup tables, and their export |
//! | `plan` | Makes them in a proposal, which validates them |
//! | `structure` | Lists them without a proposal, for read-only roles |
//! | `apply` | Commits the proposal |

mod apply;
mod difference;
mod plan;
mod request;
mod structure;
mod tables;

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use weir_commit::ChosenLister;
use weir_filter::{Binding, Bindings, Origin};
use weir_model::{Manifest, ManifestExtension, ManifestLister, Plan};
use weir_types::ClassName;

use super::bindings;
use super::extensions::blocking;
use super::ownership::owner_of;
use super::preview::{self, Extent};
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::http::route_builder::{Api, get, post};
use crate::http::signature::Content;
use crate::{Admin, Shared};

const BODY: &str =
    "a manifest; with X-Weir-Manifest-Bytes, the artifacts and then the tables whose size it gives follow it";

pub(crate) fn routes() -> Api {
    let export =
        get(export, "Get the extensions, tables, bindings and lister that are managed through this API");
    let diff =
        post(diff, "Validate a manifest, and list what applying it would change").body::<Manifest>(BODY);
    let apply = post(apply, "Validate a manifest and apply it").body::<Manifest>(BODY);
    let artifact = get(artifact, "Download the active version of an uploaded class").returns(Content::Bytes);
    Api::new()
        .route(
            "/manifest",
            export.without(&["prune", "force", "allow-mixed-state", "count", "timeout", "preview", "strict"]),
        )
        .route("/manifest/diff", diff.without(&["preview", "strict"]))
        .route("/manifest/apply", apply)
        .route("/extensions/{class}/artifact", artifact)
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct Options {
    /// The only tenant that the manifest is about.
    tenant: Option<String>,
    /// Removes what the manifest lacks.
    prune: bool,
    /// Activates new versions without a trial, even if they were rolled back, and accepts tables that look incomplete.
    force: bool,
    /// Accepts that instances of an earlier release filter with a mixture of the old and the new state for a moment.
    allow_mixed_state: bool,
    /// The number of recent messages of each topic that the preview compares.
    count: Option<usize>,
    /// The seconds after which the preview returns what it has found.
    timeout: Option<u64>,
    /// Previews the change before applying it.
    preview: bool,
    /// Applies only if the preview is complete and has no warning.
    strict: bool,
}

impl Options {
    fn covers(&self, tenant: Option<&str>) -> bool {
        self.tenant.is_none() || self.tenant.as_deref() == tenant
    }

    fn check_tenant(&self, tenant: Option<&str>, remedy: &str) -> Result<(), String> {
        let own = self.tenant.as_ref().filter(|_| !self.covers(tenant));
        own.map_or(Ok(()), |own| {
            Err(format!("it does not belong to tenant {own}{}", remedy.replace("TENANT", own)))
        })
    }

    fn extent(&self) -> ApiResult<Extent> {
        Extent::new(self.count, self.timeout, self.tenant.clone())
    }

    /// Checks the caller's rights, and catches up with other instances.
    async fn admit(&self, access: &Access) -> ApiResult<()> {
        self.tenant.as_deref().map_or(Ok(()), super::extensions::check_tenant_name)?;
        access.require_owner(self.tenant.as_deref()).await?;
        access.admin.refresh().await
    }
}

/// What has been set through the API.
struct Managed {
    classes: BTreeMap<ClassName, ManagedClass>,
    bindings: Vec<Binding>,
    lister: Option<ChosenLister>,
}

struct ManagedClass {
    /// The digest and the signature.
    upload: Option<(String, Option<String>)>,
    config: Option<Value>,
}

impl Managed {
    fn of(admin: &Admin, options: &Options) -> Self {
        let mut classes = BTreeMap::new();
        for info in admin
            .extensions
            .list()
            .into_iter()
            .filter(|it| it.key.is_installed() && options.covers(it.key.class.tenant()))
        {
            let config = info.config.filter(|_| info.config_set_by.as_deref() == Some("rest"));
            let upload = admin.extensions.upload_of(&info.key.class);
            classes.extend(
                (upload.is_some() || config.is_some())
                    .then_some((info.key.class, ManagedClass { upload, config })),
            );
        }
        let mut bindings = [admin.bindings.list(), admin.bindings.hidden()].concat();
        bindings.retain(|it| it.origin == Origin::Rest && options.covers(owner_of(&it.id()).as_deref()));
        let choice =
            Some(admin.listing.choice()).filter(|choice| !choice.is_configured && options.covers(None));
        Self {
            classes,
            bindings,
            lister: choice.map(|it| ChosenLister { class: it.class.clone(), config: it.config.clone() }),
        }
    }
}

async fn export(access: Access, QueryParams(options): QueryParams<Options>) -> ApiResult<Json<Manifest>> {
    options.admit(&access).await?;
    let (Managed { classes, bindings, lister }, mut manifest) =
        (Managed::of(&access.admin, &options), Manifest::default());
    for (class, ManagedClass { upload, config }) in classes {
        let mut entry = ManifestExtension::default();
        (entry.class, entry.config) = (class.to_string(), config);
        (entry.sha256, entry.signature) =
            upload.map_or((None, None), |(sha256, signature)| (Some(sha256), signature));
        manifest.extensions.push(entry);
    }
    manifest.tables = tables::export(&access.admin, &options);
    manifest.bindings = bindings.iter().map(bindings::details).collect();
    manifest.lister = lister.map(|chosen| {
        let mut lister = ManifestLister::default();
        (lister.class, lister.config) = (chosen.class.to_string(), chosen.config);
        lister
    });
    Ok(Json(manifest))
}

async fn artifact(admin: Shared, class: ClassName) -> ApiResult<Response> {
    let missing = || ApiError::not_found(format!("{class} has no uploaded version"));
    let (sha256, _) = admin.extensions.upload_of(&class).ok_or_else(missing)?;
    let bytes = blocking(&admin, move |extensions| extensions.artifact(&sha256)).await?;
    let bytes = bytes
        .ok_or_else(|| ApiError::internal(format!("the stored artifact of {class} is missing or damaged")))?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

async fn diff(
    access: Access,
    QueryParams(options): QueryParams<Options>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<Plan>> {
    options.admit(&access).await?;
    options.extent()?;
    let (wanted, permit) = request::read(&access, &options, &headers, body).await?;
    let admin = access.admin.clone();
    if admin.authenticator.is_enabled() && admin.authenticator.is_read_only(&access.caller) {
        return blocking(&access.admin, move |_| structure::diff(&admin, &options, wanted)).await?.map(Json);
    }
    let plan::Drafted { mut plan, proposal, .. } = plan::draft(&access, options.clone(), wanted).await?;
    drop(permit);
    add_preview(&access, &Options { preview: true, ..options }, proposal.bindings(), &mut plan).await?;
    Ok(Json(plan))
}

/// Adds the preview of a drafted table to its plan, if the options ask for one. Fails if `strict` forbids the change.
async fn add_preview(access: &Access, options: &Options, table: &Bindings, plan: &mut Plan) -> ApiResult<()> {
    if !options.preview && !options.strict {
        return Ok(());
    }
    let report = preview::run(access, table.draft(None), options.extent()?).await?;
    let objections = Vec::from_iter(report.preview.objections().map(|it| it.replace('\n', " ")));
    if options.strict && !objections.is_empty() {
        let reason = format!("{}\n{}", weir_model::STRICT_REFUSAL, objections.join("\n"));
        return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason));
    }
    (plan.verdicts, plan.preview) = (report.verdicts.into_values().collect(), Some(report.preview));
    Ok(())
}

async fn apply(
    access: Access,
    QueryParams(options): QueryParams<Options>,
    headers: HeaderMap,
    body: Body,
) -> ApiResult<Json<Plan>> {
    options.admit(&access).await?;
    let (wanted, _permit) = request::read(&access, &options, &headers, body).await?;
    let mut drafted = plan::draft(&access, options.clone(), wanted.clone()).await?;
    add_preview(&access, &options, drafted.proposal.bindings(), &mut drafted.plan).await?;
    access.peer.activity.enter("storing the change");
    let with_rows =
        Vec::from_iter(wanted.tables.iter().filter(|it| it.rows.is_some()).map(|it| it.name.clone()));
    let plan = apply::commit(&access, options, wanted, drafted).await?;
    super::tables::confirm(&access, &with_rows, "has been applied with the rest of the manifest")
        .await
        .map(|()| Json(plan))
}
