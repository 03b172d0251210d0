//! The route that rolls back the version or the configuration of a class.

use axum::Json;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_model::{Recovery, Rollback, RolledBack, timestamp};
use weir_plan::audit::{ACCEPTANCE, digest};
use weir_plan::recovery::{PreviousConfig, Subject, Undone};
use weir_registry::{ClassChange, ClassRequests as _, Edits, RollbackError};
use weir_text::ShellCommand;
use weir_types::ClassName;

use super::change::Intent;
use super::class_change::{ClassRequest, change_class};
use super::recovery::{RollbackResponse, with_recovery};
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct RollbackParams {
    /// Rolls back even if the previous version rejects a binding's configuration.
    force: bool,
    /// Accepts an automatic rollback instead, and goes no further back.
    accept: bool,
    /// The retained version to restore: its label, declared version or SHA-256. If it is active, nothing changes.
    to: Option<String>,
    /// Restores the previous class configuration instead, and keeps the version. If that is active, nothing changes.
    config: bool,
    /// The revision that the extension must have.
    expect: Option<String>,
    /// Also returns the messages that subscriptions have missed to them.
    recover: bool,
}

/// Rolls back to the previous version. Returns 409 if none is retained, or if there is nothing to accept.
pub(super) async fn rollback(
    class: ClassName,
    QueryParams(RollbackParams { force, accept, to, config, expect, recover }): QueryParams<RollbackParams>,
    access: Access,
    _: NoBody,
) -> RollbackResponse<RolledBack> {
    if accept && to.is_some() {
        return Err(ApiError::bad_request("accept and to are mutually exclusive"));
    }
    if accept && recover {
        return Err(ApiError::bad_request("accept and recover are mutually exclusive"));
    }
    if config && (accept || force || to.is_some()) {
        return Err(ApiError::bad_request("config cannot be combined with accept, force or to"));
    }
    refuse_upload_of_a_group(&access, &class)?;
    let request =
        ClassRequest { intent: Intent::Rollback, ..ClassRequest::new("extension.rollback", &class, expect) };
    if config {
        return roll_back_config(&access, class, request, recover).await;
    }
    let subject = Subject::Class(class.clone());
    access.admin.refresh().await?;
    let previous = access.admin.extensions.info(&class).map(|info| info.previous).unwrap_or_default();
    let requester = format!("a request from {}", access.peer);
    let describe = move |it: &ClassChange| {
        let config = if it.changes_config { ", and to the previous configuration" } else { "" };
        let from = it.before.as_ref().map(|sha256| format!("from {sha256}{config}"));
        (it.after.clone(), if accept { Some(ACCEPTANCE.to_owned()) } else { from })
    };
    let roll_back = move |extensions: &Edits<'_>| match accept {
        true => extensions.accept_rollback(&class),
        false => extensions.rollback_to(&class, to.as_deref(), &requester, force),
    };
    let changed = change_class(&access, request, describe, roll_back).await?;
    if accept {
        return Ok(changed.map(|restored| Json(Rollback { restored, recovery: Recovery::default() })));
    }
    let restored = &changed.value;
    let replaced_at =
        previous.iter().find(|version| version.sha256 == restored.sha256).and_then(|version| version.until);
    let undone = Undone {
        subject,
        restored: restored.sha256.clone(),
        since: replaced_at.map_or(0, timestamp),
        state: access.admin.bindings.draft(None),
        is_removal: false,
    };
    let is_unchanged = restored.sha256 == restored.from_sha256;
    Ok(with_recovery(&access, changed, undone, is_unchanged, recover).await?.allow_unconfirmed())
}

/// A group's consumers send their class again, so only they can replace it.
fn refuse_upload_of_a_group(access: &Access, class: &ClassName) -> ApiResult<()> {
    let extensions = &access.admin.extensions;
    if extensions.info(class).is_some() || !access.caller.is_superuser {
        return Ok(());
    }
    let mut scopes = extensions
        .list()
        .into_iter()
        .filter(|info| info.key.class == *class)
        .filter_map(|info| info.summary.scope);
    let Some(scope) = scopes.next() else { return Ok(()) };
    let (topic, group) = scope.split_once('@').unwrap_or((&scope, ""));
    let others = if scopes.next().is_some() { " and others" } else { "" };
    Err(ApiError::not_found(format!(
        "{class} cannot be rolled back, because the consumers of the RocketMQ group {scope}{others} have uploaded it; restart \
         them with the right class, and then reset the group's offset to a time before the mistake, in milliseconds since \
         1970: `{}`",
        ShellCommand::reset_offset(topic, group, "TIME")
    )))
}

async fn roll_back_config(
    access: &Access,
    class: ClassName,
    request: ClassRequest,
    recover: bool,
) -> RollbackResponse<RolledBack> {
    let admin = &access.admin;
    admin.refresh().await?;
    let info = admin.extensions.info(&class).ok_or_else(|| RollbackError::Missing(class.clone()))?;
    let (instance, name) = (admin.instance(), class.clone());
    let previous = blocking(admin, move |_| PreviousConfig::of(&instance, &name)).await?;
    let previous = previous
        .map_err(|error| ApiError::internal(format!("cannot read the previous configuration: {error}")))?;
    let previous = previous.ok_or_else(|| {
        let configure = ShellCommand::new("weir extension configure").arg(&class).arg("{…}");
        ApiError::conflict(format!(
            "{class} has no previous configuration; set the right one with `{configure}`, and rewind by hand"
        ))
    })?;
    let previous = previous.rollback_target(info.config.as_ref());
    let is_unchanged = previous.config == info.config;
    let undone = Undone {
        subject: Subject::Config(class.clone()),
        restored: previous.version(),
        since: previous.until,
        state: admin.bindings.draft(None),
        is_removal: false,
    };
    let sha256 = digest(previous.config.as_ref(), None);
    let describe = move |_: &ClassChange| (sha256.clone(), Some("to the previous configuration".to_owned()));
    let restore = move |extensions: &Edits<'_>| match is_unchanged {
        true => Ok(()),
        false => extensions.restore_config(&class, previous.config.clone()),
    };
    let changed = change_class(access, request, describe, restore).await?;
    let restored = RolledBack {
        class: info.summary.class,
        from_sha256: info.summary.sha256.clone(),
        from_version: info.summary.version.clone(),
        sha256: info.summary.sha256,
        version: info.summary.version,
        configuration_too: true,
    };
    Ok(with_recovery(access, changed.map(|()| restored), undone, is_unchanged, recover)
        .await?
        .allow_unconfirmed())
}
