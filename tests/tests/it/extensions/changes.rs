//! Every message is evaluated by a state that someone chose. `tests/python/changes` has the model and the scenarios.

use std::process::Command;

use weir_tests::projects::is_full_run;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::binary;
use weir_tests::{python, require, target, workspace};

fn run(arguments: &[&str]) {
    require(&target().join("guests/odd.wasm"), "guests");
    let mut command = Command::new(python::interpreter());
    command.arg(workspace().join("tests/python/gateway_changes.py")).args(arguments);
    command.args(["--seeds", if is_full_run() { "10" } else { "1" }]);
    let output = command.arg("--weir").arg(binary()).arg("--target").arg(target()).output().unwrap();
    let printed = [output.stderr, output.stdout].concat();
    assert!(output.status.success(), "{}\n{}", output.status, String::from_utf8_lossy(&printed));
}

#[test]
fn every_route_gives_the_old_outcome_or_the_previewed_one() {
    run(&["--only", "embedded"]);
}

fn run_with_cluster(scenarios: &str) {
    let addresses =
        PulsarCluster::shared().brokers.map(|broker| format!("{} {}", broker.pulsar, broker.admin));
    run(&["--only", scenarios, "--cluster", &addresses.join(" ")]);
}

#[test]
fn gateways_mix_no_states_when_killed() {
    run_with_cluster("gateway-kill");
}

#[test]
fn gateways_mix_no_states_when_raced_restarted_or_redelivering() {
    run_with_cluster("gateway-(?!kill)");
}
