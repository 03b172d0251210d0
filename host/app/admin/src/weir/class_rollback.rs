//! The route that rolls back the version or the configuration of a class.

use axum::Json;
use axum::http::StatusCode;
use serde_json::json;
use weir_model::routes::RollBackExtension;
use weir_model::{Recovery, RestoredConfig, Rollback, RolledBack, timestamp};
use weir_plan::audit::{ACCEPTANCE, digest};
use weir_plan::recovery::{ConfigHistory, PreviousConfig, Subject, Undone};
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

/// Rolls back to the previous version. Returns 409 if none is retained, or if there is nothing to accept.
pub(super) async fn rollback(
    QueryParams(route): QueryParams<RollBackExtension>,
    class: ClassName,

    access: Access,
    _: NoBody,
) -> RollbackResponse<RolledBack> {
    let RollBackExtension { force, accept, to, config, expect, recover, .. } = route;
    if accept && to.is_some() {
        return Err(ApiError::bad_request("accept and to are mutually exclusive"));
    }
    if accept && recover {
        return Err(ApiError::bad_request("accept and recover are mutually exclusive"));
    }
    if config && (accept || force) {
        return Err(ApiError::bad_request("config cannot be combined with accept or force"));
    }
    refuse_upload_of_a_group(&access, &class)?;
    let request =
        ClassRequest { intent: Intent::Rollback, ..ClassRequest::new("extension.rollback", &class, expect) };
    if config {
        return roll_back_config(&access, class, to.as_deref(), request, recover).await;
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

/// Returns the configuration with this name, or else the previous one.
fn choose_config(class: &ClassName, history: &ConfigHistory, to: Option<&str>) -> ApiResult<PreviousConfig> {
    if let Some(wanted) = to {
        return history.find(wanted).map_err(|reason| {
            let reason = format!("cannot roll back {class} to the configuration {wanted}: {reason}");
            ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, reason)
        });
    }
    if let Some(previous) = history.previous() {
        return Ok(previous.clone());
    }
    let advice = if history.active_index().is_some() {
        let rollback = ShellCommand::new("weir extension rollback").arg(class).flags("--config");
        let repeat = rollback.option("--to", history.active_label()).flags("--rewind");
        format!("to return the messages that were missed before its last rollback, run `{repeat}`")
    } else {
        let configure = ShellCommand::new("weir extension configure").arg(class).arg("{…}");
        format!("set the right one with `{configure}`, and rewind by hand")
    };
    Err(ApiError::conflict(format!("{class} has no previous configuration; {advice}")))
}

async fn roll_back_config(
    access: &Access,
    class: ClassName,
    to: Option<&str>,
    request: ClassRequest,
    recover: bool,
) -> RollbackResponse<RolledBack> {
    let admin = &access.admin;
    admin.refresh().await?;
    let info = admin.extensions.info(&class).ok_or_else(|| RollbackError::Missing(class.clone()))?;
    let (instance, name, active) = (admin.instance(), class.clone(), info.config);
    let history = blocking(admin, move |_| ConfigHistory::of(&instance, &name, active.as_ref())).await?;
    let history = history
        .map_err(|error| ApiError::internal(format!("cannot read the earlier configurations: {error}")))?;
    let previous = choose_config(&class, &history, to)?;
    let is_unchanged = history.is_active(&previous);
    let undone = Undone {
        subject: Subject::Config(class.clone()),
        restored: previous.version(),
        since: previous.until,
        state: admin.bindings.draft(None),
        is_removal: false,
    };
    let mut restored_config = RestoredConfig::default();
    restored_config.config = previous.config.clone().unwrap_or_else(|| json!({}));
    restored_config.sha256 = previous.version();
    let (configured, version) = (class.clone(), previous.version());
    let sha256 = digest(previous.config.as_ref(), None);
    let describe = move |_: &ClassChange| (sha256.clone(), Some("to the previous configuration".to_owned()));
    let restore = move |extensions: &Edits<'_>| match is_unchanged {
        true => Ok(()),
        false => extensions.restore_config(&configured, previous.config.clone()),
    };
    let changed = change_class(access, request, describe, restore).await?;
    if !is_unchanged {
        let instance = admin.instance();
        blocking(admin, move |_| ConfigHistory::record_rollback(&instance, &class, &version)).await?;
    }
    let restored = RolledBack {
        class: info.summary.class,
        from_sha256: info.summary.sha256.clone(),
        from_version: info.summary.version.clone(),
        sha256: info.summary.sha256,
        version: info.summary.version,
        configuration_too: true,
        restored_config: Some(restored_config),
    };
    Ok(with_recovery(access, changed.map(|()| restored), undone, is_unchanged, recover)
        .await?
        .allow_unconfirmed())
}
