//! Candidates: how they compare with what is in force, their promotion, and replays.
//!
//! They are registered and removed as extensions are, with `?shadow=true`.

use std::net::SocketAddr;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use weir_extension::Registered;
use weir_filter::{Diff, Shadows};

use super::api::{Api, get, post};
use super::errors::Refusal;
use super::extensions::{Force, blocking};
use super::metrics::Label;
use super::names::{Class, Params};
use super::no_body::NoBody;
use super::{Shared, replay};

pub(super) fn routes() -> Api {
    let replay = post(replay::replay, "Judge stored messages by the candidate and the version in force")
        .query(&["topic", "subscription", "from", "count"])
        .body("a component, or nothing: then it is the candidate");
    Api::new()
        .route("/extensions/{class}/diff", get(diff, "How the candidate compares with the version in force"))
        .route(
            "/extensions/{class}/promote",
            post(promote, "Bring the candidate into force").query(&["force"]),
        )
        .route("/extensions/{class}/replay", replay)
}

/// How the candidate compares with the version in force, since both judge beside each other. 404 if there is
/// none.
async fn diff(State(admin): Shared, Class(class): Class) -> Result<Json<Diff>, Refusal> {
    let diff = admin.bindings.shadows().diff(&class);
    diff.map(Json).ok_or_else(|| Refusal::not_found(format!("{class} has no candidate")))
}

/// Brings the candidate into force, as a PUT of its bytes would. 404 if there is none.
async fn promote(
    State(admin): Shared,
    Class(class): Class,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Params(Force { force }): Params<Force>,
    _: NoBody,
) -> Result<Json<Registered>, Refusal> {
    let by = format!("POST from {peer}");
    Ok(Json(blocking(&admin, move |extensions| extensions.promote(&class, &by, force)).await??))
}

/// One candidate.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfCandidate {
    class: Label,
    version: Label,
}

/// What became of messages that a candidate might have judged.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    class: Label,
    version: Label,
    outcome: &'static str,
}

/// What `/metrics` says of candidates.
pub(super) fn metrics(shadows: &Shadows, registry: &mut Registry) {
    let judging = Family::<OfCandidate, Gauge>::default();
    let messages = Family::<Outcome, Counter>::default();
    for Diff { class, candidate, state, messages: both, agreements, skipped, unreached, .. } in
        shadows.diffs()
    {
        let (class, version) = (Label::new(class), Label::new(candidate.version));
        let of = OfCandidate { class: class.clone(), version: version.clone() };
        judging.get_or_create(&of).set(i64::from(state == "judging"));
        for (outcome, count) in [
            ("agreed", agreements),
            ("differed", both.saturating_sub(agreements)),
            ("skipped", skipped),
            ("unreached", unreached),
        ] {
            let of = Outcome { class: class.clone(), version: version.clone(), outcome };
            messages.get_or_create(&of).inc_by(count);
        }
    }
    let own = registry.sub_registry_with_prefix("weir_extension_candidate");
    own.register("judging", "1 while the candidate judges beside, 0 once it is stopped", judging);
    let help = "Messages by what the candidate said, beside the version in force, or why it said nothing";
    own.register("messages", help, messages);
}
