//! Route that says what a promotion, a removal or a rollback of a class would do. It makes that change in a draft.

use std::cell::RefCell;
use std::io;

use axum::Json;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_model::{ListingChange, build_label};
use weir_plan::Instance;
use weir_plan::listings::{Side, compare};
use weir_registry::{ClassRequests, Draft, Registry};
use weir_types::{ClassName, Key};

use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, post};
use crate::weir::chosen_classes::check_removal;
use crate::weir::class_change::warnings;
use crate::weir::extensions::key_of;

pub(super) fn routes() -> Api {
    let preview = post(preview, "Show what a promotion, a removal or a rollback of an extension would do");
    Api::new().route("/extensions/{class}/preview", preview)
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum ClassAction {
    Promote,
    Remove,
    Rollback,
}

#[derive(Deserialize, JsonSchema)]
struct ClassPreviewParams {
    change: ClassAction,
    /// `TOPIC@GROUP` selects a RocketMQ group's own registration, which can only be removed.
    scope: Option<String>,
}

/// A class after a change.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct ClassPreview {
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

/// Describes a draft instead of committing it.
struct DryRun {
    instance: Instance,
    key: Key,
    preview: RefCell<ClassPreview>,
    /// The lister before and after the change.
    sides: RefCell<Option<[Side; 2]>>,
}

impl ClassRequests for DryRun {
    fn registry(&self) -> &Registry {
        &self.instance.extensions
    }

    fn commit_draft<T, E>(
        &self,
        mut edit: impl FnMut(&mut Draft) -> Result<T, E>,
    ) -> io::Result<Result<T, E>> {
        let revision = self.registry().class_revision(&self.key).unwrap_or_default();
        let mut proposal = self.instance.committer.propose();
        let lister = Side::planned(&self.instance, &proposal);
        let find = |registry: &Registry| registry.info(&self.key.class).filter(|_| self.key.is_installed());
        let label =
            |info: &weir_registry::ExtensionInfo| build_label(&info.summary.version, &info.summary.sha256);
        let before = find(self.registry());
        Ok(edit(&mut proposal.classes).inspect(|_| {
            self.sides.replace(Some([lister, Side::planned(&self.instance, &proposal)]));
            let draft = &proposal.classes;
            let after = find(draft.registry());
            self.preview.replace(ClassPreview {
                revision,
                version_before: before.as_ref().map(label).unwrap_or_default(),
                version: after.as_ref().map(label),
                changes_config: draft.class_change().is_some_and(|change| change.changes_config),
                config: after.and_then(|info| info.config),
                obstacle: None,
                warnings: warnings(&self.instance, draft),
                listings: None,
            });
        }))
    }
}

impl DryRun {
    fn run(&self, action: ClassAction, force: bool) -> ApiResult<ClassPreview> {
        let Key { scope, class } = &self.key;
        match action {
            ClassAction::Remove if scope.group().is_some() => self.remove_from_group(scope, class)?,
            ClassAction::Remove => self.remove(class, force)?,
            ClassAction::Promote => drop(self.promote(class, "a preview", force)?),
            ClassAction::Rollback => drop(self.rollback(class, "a preview", force)?),
        }
        Ok(self.preview.take())
    }
}

async fn preview(
    access: Access,
    class: ClassName,
    QueryParams(ClassPreviewParams { change, scope }): QueryParams<ClassPreviewParams>,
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
    let (instance, key) = (access.admin.instance(), key_of(class, scope));
    let dry_run = DryRun { instance, key, preview: RefCell::default(), sides: RefCell::default() };
    let work = move |_: &_| -> ApiResult<_> {
        let (preview, refusal) = match dry_run.run(change, false) {
            Ok(preview) => (preview, None),
            Err(refusal) => (dry_run.run(change, true)?, Some(refusal)),
        };
        let obstacle = of_consumers.or(refusal).map(|it| it.cause.unwrap_or(it.reason));
        Ok((ClassPreview { obstacle, ..preview }, dry_run.sides.take()))
    };
    let (mut preview, sides) = blocking(&access.admin, work).await??;
    // No tenant's class can concern the lister.
    if let Some(sides) = sides.filter(|_| access.caller.is_superuser) {
        preview.listings = compare(&access.admin.instance(), sides).await.map(|it| it.change);
    }
    Ok(Json(preview))
}
