//! Readiness endpoint.

use std::sync::atomic::Ordering;

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use weir_listing::ListError;
use weir_model::ErrorCode;
use weir_model::route::NoContent;
use weir_model::routes::GetReadiness;
use weir_state::SharedState;

use crate::http::declared::Answers;
use crate::http::extractors::QueryParams;
use crate::{Admin, Shared};

/// Whether weir is ready, and the reason if it is not.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Readiness {
    ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl Answers<NoContent> for Json<Readiness> {}

/// Returns 200 if weir is ready for clients. Returns 503 with a reason during startup (see
/// [`startup_gate`](crate::http::startup_gate)), during shutdown, without a usable shared state, while the store is
/// not writable, while no broker answers a gateway, and until topic listing has first been available.
pub(super) async fn ready(_: QueryParams<GetReadiness>, admin: Shared) -> (StatusCode, Json<Readiness>) {
    match unready_reason(&admin).await {
        None => (StatusCode::OK, Json(Readiness { ready: true, reason: None })),
        Some(reason) => not_ready(&reason),
    }
}

pub(crate) fn not_ready(reason: &str) -> (StatusCode, Json<Readiness>) {
    (StatusCode::SERVICE_UNAVAILABLE, Json(Readiness { ready: false, reason: Some(reason.to_owned()) }))
}

/// Returns the reason why weir is not ready, or `None` if it is ready.
pub(crate) async fn unready_reason(admin: &Admin) -> Option<String> {
    if !admin.ready.load(Ordering::Relaxed) {
        return Some("weir is starting or shutting down".to_owned());
    }
    if let Some(reason) = admin.shared_state.as_ref().and_then(SharedState::unready_reason) {
        return Some(reason);
    }
    if let Some(reason) = admin.rocketmq_unready_reason.borrow().clone() {
        return Some(reason);
    }
    // Probe the store, because without writes a change in its state could go unnoticed for a long time.
    let records = admin.records.clone();
    // The check neither panics nor returns a result.
    let _result = tokio::task::spawn_blocking(move || records.check_directory()).await;
    if let Some(paused) = admin.records.paused() {
        return Some(paused.to_string());
    }
    if let Some(gateway) = admin.backend().gateway()
        && let Some(reason) = gateway.cluster_error().await
    {
        return Some(reason);
    }
    // Named topics need no listing, and a later failure of the lister usually strikes all instances at once.
    if admin.has_listed.load(Ordering::Relaxed) {
        return None;
    }
    let Err(error) = admin.listing.ready().await else {
        admin.has_listed.store(true, Ordering::Relaxed);
        return None;
    };
    let choice = admin.listing.choice();
    let origin = if choice.is_configured { "listing.class" } else { "weir listing use" };
    // A late table, and a crash, an outage or a rollback of the lister concern every new instance, so another one could not
    // take over.
    let is_excused = matches!(&error, ListError::Unavailable(it) if it.missing_part() == Some(ErrorCode::MissingTable))
        || admin.extensions.awaits_recovery(&choice.class, choice.config.as_ref())
        || admin.shared_state.as_ref().is_some_and(|state| state.excuses(&choice.class));
    (!is_excused).then(|| format!("topic listing is unavailable ({origin}): {error}"))
}
