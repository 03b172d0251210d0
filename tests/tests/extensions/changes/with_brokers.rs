//! Every message is evaluated by a state that someone chose.
//! `tests/python/suites/changes` has the model and the scenarios.

use weir_tests::pulsar_cluster::PulsarCluster;

use crate::extensions::changes::with_clients::run;

fn run_with_cluster(scenarios: &str, size: &str) {
    let addresses =
        PulsarCluster::shared().brokers.map(|broker| format!("{} {}", broker.pulsar, broker.admin));
    run(&["--only", scenarios, size, "--cluster", &addresses.join(" ")]);
}

#[test]
fn gateways_mix_no_states_when_killed_raced_or_restarted() {
    run_with_cluster("gateway-(kill|race|roll)", "--length=1");
}

mod full {
    use super::*;

    #[test]
    fn every_scenario_holds_with_ten_seeds() {
        run_with_cluster(".", "--seeds=10");
    }
}
