//! Metrics of candidates in shadow mode.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use weir_filter::Shadows;
use weir_model::Diff;

use super::series::{Labels, version_labels};

pub(super) fn register(shadows: &Shadows, registry: &mut Registry) {
    let evaluating = Family::<Labels, Gauge>::default();
    let messages = Family::<Labels, Counter>::default();
    for Diff { class, candidate, state, messages: compared, agreements, skipped, unreached, .. } in
        shadows.diffs()
    {
        let labels = version_labels(&class, &candidate.version, None);
        evaluating.get_or_create(&labels).set(i64::from(state == "judging"));
        for (outcome, count) in [
            ("agreed", agreements),
            ("differed", compared.saturating_sub(agreements)),
            ("skipped", skipped),
            ("unreached", unreached),
        ] {
            let labels = version_labels(&class, &candidate.version, Some(("outcome", outcome)));
            messages.get_or_create(&labels).inc_by(count);
        }
    }
    let sub_registry = registry.sub_registry_with_prefix("weir_extension_candidate");
    let help = "1 while the candidate evaluates messages in shadow mode, 0 after it has been stopped";
    sub_registry.register("judging", help, evaluating);
    let help = "Messages by outcome: the candidate agreed with or differed from the active version, or did not \
         evaluate them";
    sub_registry.register("messages", help, messages);
}
