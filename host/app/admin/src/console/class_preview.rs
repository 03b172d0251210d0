//! Route that says what a promotion, a removal or a rollback of a class would do. It makes that change in a draft.

use axum::Json;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_commit::Proposal;
use weir_model::routes::{ClassAction, PreviewExtension};
use weir_model::{ListingChange, build_label};
use weir_registry::{ClassRequests as _, ExtensionInfo, Registry};
use weir_state::Needed;
use weir_types::{ClassName, Key};

use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::weir::change::{Changed, Intent, Subject, change};
use crate::weir::chosen_classes::check_removal;
use crate::weir::class_change::warnings;
use crate::weir::extensions::key_of;

/// A class after a change.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ClassPreview {
    /// Pass this as `expect` to make the change only if the class is still the same.
    revision: String,
    /// The active version now.
    version_before: String,
    /// The active version afterwards, unless the class is removed.
    version: Option<String>,
    /// Whether the class configuration is replaced or removed.
    changes_config: bool,
    /// The class configuration afterwards.
    config: Option<Value>,
    /// Why the change needs `force`.
    obstacle: Option<String>,
    /// Those that the change itself would give.
    warnings: Vec<String>,
    /// What it does to topic listings, if it changes the lister in use.
    listings: Option<ListingChange>,
}

impl Answers<Value> for Json<ClassPreview> {}

async fn dry_run(
    access: &Access,
    action: ClassAction,
    key: Key,
    force: bool,
) -> ApiResult<Changed<ClassPreview>> {
    let instance = access.admin.instance();
    let edit = move |proposal: &mut Proposal| {
        let Key { scope, class } = &key;
        let find = |registry: &Registry| registry.info(class).filter(|_| key.is_installed());
        let label = |info: &ExtensionInfo| build_label(&info.summary.version, &info.summary.sha256);
        let revision = instance.extensions.class_revision(&key).unwrap_or_default();
        let before = find(&instance.extensions);
        let edits = proposal.classes.edits();
        match action {
            ClassAction::Remove if scope.group().is_some() => edits.remove_from_group(scope, class)?,
            ClassAction::Remove => edits.remove(class, force)?,
            ClassAction::Promote => drop(edits.promote(class, "a preview", force)?),
            ClassAction::Rollback => drop(edits.rollback(class, "a preview", force)?),
        }
        let draft = &proposal.classes;
        let after = find(draft.registry());
        let preview = ClassPreview {
            revision,
            version_before: before.as_ref().map(label).unwrap_or_default(),
            version: after.as_ref().map(label),
            changes_config: draft.class_change().is_some_and(|change| change.changes_config),
            config: after.and_then(|info| info.config),
            warnings: warnings(&instance, draft),
            ..ClassPreview::default()
        };
        Ok((preview, ()))
    };
    change(access, Intent::Preview, Subject::Class(Needed::default()), edit).await
}

pub(super) async fn preview(
    QueryParams(PreviewExtension { change, scope, .. }): QueryParams<PreviewExtension>,
    access: Access,
    class: ClassName,

    _: NoBody,
) -> ApiResult<Json<ClassPreview>> {
    if scope.is_some() {
        access.require_owner(None).await?;
        if change != ClassAction::Remove {
            return Err(ApiError::bad_request("a RocketMQ group's registration can only be removed"));
        }
    }
    access.admin.refresh().await?;
    let of_consumers = match change == ClassAction::Remove && scope.is_none() {
        true => check_removal(&access, |chosen| *chosen == class).await.err(),
        false => None,
    };
    let key = key_of(class, scope);
    let (mut previewed, refusal) = match dry_run(&access, change, key.clone(), false).await {
        Ok(previewed) => (previewed, None),
        Err(refusal) => (dry_run(&access, change, key, true).await?, Some(refusal)),
    };
    let obstacle = of_consumers.or(refusal).map(|it| it.cause.unwrap_or(it.reason));
    let listings = previewed.compare_listings(&access).await.map(|it| it.change);
    Ok(Json(ClassPreview { obstacle, listings, ..previewed.value }))
}
