//! The Node.js client pulsar-flex, which connects to the broker although it is given the gateway's address.

use std::process::Command;

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::{require, target, wait, workspace};

use crate::driver::Driver;
use crate::with_clients::extensions::shadow::command;

#[test]
fn gateway_warns_that_pulsar_flex_reads_around_a_binding() {
    let tools = target().join("tools/console");
    require(&tools.join("node_modules/pulsar-flex"), "browser");
    let cluster = PulsarCluster::shared();
    let (weir, topic) =
        (cluster.gateway().start(), format!("persistent://{}/t", cluster.create_namespace("flex")));
    command(&weir, &["filter", "bind", "--topic", &topic, "--cel", "false"], 0);
    let mut python = Driver::start(Client::Python, &weir.service_url());
    python.subscribe(&topic, "node", "");
    python.run("close\tas=node");
    python.publish(&topic, "", &["rejected"]);
    let status = || command(&weir, &["gateway", "status"], 0);
    assert!(!status().contains("pulsar-flex"));

    let output = Command::new("node")
        .arg(workspace().join("tests/pulsar/node/flex.cjs"))
        .args([&weir.pulsar.to_string(), &topic, "node"])
        .env("NODE_PATH", tools.join("node_modules"))
        .output()
        .expect("Node.js is installed");
    // If a later version honours the proxy flag, the warning must go.
    assert!(String::from_utf8_lossy(&output.stdout).contains("received: rejected"), "{output:?}");
    let warning = format!("a pulsar-flex client at 127.0.0.1 has looked up {topic}");
    wait::until("the warning in the status", || match status() {
        printed if printed.contains(&warning) => Ok(()),
        printed => Err(printed),
    });
    assert_eq!(weir.log().iter().filter(|line| line.contains(&warning)).count(), 1);
}
