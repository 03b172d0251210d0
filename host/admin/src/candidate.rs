//! Admin routes for candidate versions: comparison with the active version, promotion and replay.
//!
//! Candidates are registered and removed through the extension routes with `?shadow=true`.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use weir_filter::Shadows;
use weir_model::{Diff, Registered};

use super::errors::ApiError;
use super::extensions::{ForceParams, blocking};
use super::extractors::{ClassPath, QueryParams};
use super::metrics::Label;
use super::no_body::NoBody;
use super::route_builder::{Api, get, post};
use super::{Shared, replay};

pub(super) fn routes() -> Api {
    let replay = post(replay::replay, "Replay stored messages through the candidate and the active version")
        .query(&["topic", "subscription", "from", "count"])
        .body("a component; if empty, the registered candidate is used");
    Api::new()
        .route("/extensions/{class}/diff", get(diff, "Compare the candidate with the active version"))
        .route("/extensions/{class}/promote", post(promote, "Activate the candidate").query(&["force"]))
        .route("/extensions/{class}/replay", replay)
}

/// Compares the candidate with the active version over the period in which both have been evaluating
/// messages. Returns 404 if there is no candidate.
async fn diff(State(admin): Shared, ClassPath(class): ClassPath) -> Result<Json<Diff>, ApiError> {
    let diff = admin.bindings.shadows().diff(&class);
    diff.map(Json).ok_or_else(|| ApiError::not_found(format!("{class} has no candidate")))
}

/// Activates the candidate, like a PUT of its artifact. Returns 404 if there is no candidate.
async fn promote(
    State(admin): Shared,
    ClassPath(class): ClassPath,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    QueryParams(ForceParams { force }): QueryParams<ForceParams>,
    _: NoBody,
) -> Result<Json<Registered>, ApiError> {
    let requester = format!("POST from {peer}");
    Ok(Json(blocking(&admin, move |extensions| extensions.promote(&class, &requester, force)).await??))
}

/// Metric labels that identify a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CandidateLabels {
    class: Label,
    version: Label,
}

/// Metric labels for the outcome of a message offered to a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    class: Label,
    version: Label,
    outcome: &'static str,
}

/// Registers the candidate metrics.
pub(super) fn metrics(shadows: &Shadows, registry: &mut Registry) {
    let evaluating = Family::<CandidateLabels, Gauge>::default();
    let messages = Family::<OutcomeLabels, Counter>::default();
    for Diff { class, candidate, state, messages: compared, agreements, skipped, unreached, .. } in
        shadows.diffs()
    {
        let (class, version) = (Label::new(class), Label::new(candidate.version));
        let labels = CandidateLabels { class: class.clone(), version: version.clone() };
        evaluating.get_or_create(&labels).set(i64::from(state == "judging"));
        for (outcome, count) in [
            ("agreed", agreements),
            ("differed", compared.saturating_sub(agreements)),
            ("skipped", skipped),
            ("unreached", unreached),
        ] {
            let labels = OutcomeLabels { class: class.clone(), version: version.clone(), outcome };
            messages.get_or_create(&labels).inc_by(count);
        }
    }
    let sub_registry = registry.sub_registry_with_prefix("weir_extension_candidate");
    sub_registry.register(
        "judging",
        "1 while the candidate evaluates messages in shadow mode, 0 after it has been stopped",
        evaluating,
    );
    let help = "Messages by outcome: the candidate agreed with or differed from the active version, or did not \
         evaluate them";
    sub_registry.register("messages", help, messages);
}
