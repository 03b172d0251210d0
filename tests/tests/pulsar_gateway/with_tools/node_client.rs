//! The Node.js client pulsar-flex, which connects to the address that a lookup names.

use std::process::Command;

use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::{require, target, workspace};

use crate::driver::Driver;
use crate::extensions::shadow::with_clients::command;

#[test]
fn pulsar_flex_fails_instead_of_reading_around_a_binding() {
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

    let output = Command::new("node")
        .arg(workspace().join("tests/pulsar/node/flex.cjs"))
        .args([&weir.pulsar.to_string(), &topic, "node"])
        .env("NODE_PATH", tools.join("node_modules"))
        .output()
        .expect("Node.js is installed");
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("dialled: 127.0.0.1.via-weir.invalid"),
        "{output:?}"
    );
}
