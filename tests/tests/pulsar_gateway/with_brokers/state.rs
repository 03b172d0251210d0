//! An instance that may not know the right filter, or that no broker answers.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use weir_tests::pulsar::kind;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{Gateway, LATE, letters};
use crate::extensions::instances::{READY, run, wait_for_readiness};
use crate::pulsar_gateway::connect_through;

#[test]
fn no_message_is_rejected_under_a_filter_that_another_instance_has_removed() {
    let root = tempfile::tempdir().unwrap();
    let [state, mount] = ["state", "mount"].map(|name| root.path().join(name));
    fs::create_dir(&state).and_then(|()| symlink(&state, &mount)).unwrap();
    let settings = [&format!("gateway.state={}", mount.display()), "gateway.state-max-outage=3s"];
    let gateway = Gateway::start("cut-off", LATE, &settings);
    let [mut python] = gateway.clients([Client::Python]);
    let other = gateway.cluster.gateway().set(&format!("gateway.state={}", state.display())).start();
    let topic = gateway.filtered_topic("t");
    let unbind = || run(&other, &format!("filter unbind --topic {topic}")).unwrap();
    python.subscribe(&topic, "s", "");
    python.run(&format!("produce\tas=p\ttopic={topic}"));
    python.send("p", &letters("aB"));
    python.consume("s", &["B"]);
    unbind();
    python.send("p", &letters("cD"));
    python.consume("s", &["c", "D"]);

    gateway.filtered_topic("t");
    fs::remove_file(&mount).unwrap();
    // The change waits for the other instance until that has paused.
    unbind();
    assert_eq!(gateway.weir.call("GET", "/weir/v1/ready", b"").status, 503);
    wait_for_readiness(&gateway.weir, "gateway.state-max-outage");
    assert_eq!(connect_through(&gateway.weir, gateway.cluster.brokers[0].pulsar).1.kind, kind::ERROR);
    python.send("p", &letters("eF"));
    wait::until("delivery to pause", || {
        match gateway.subscription_status(&topic, "s")["paused"].to_string() {
            reason if reason.contains("gateway.state-max-outage") => Ok(()),
            reason => Err(reason),
        }
    });
    python.expect_paused("s", &topic);
    symlink(&state, &mount).unwrap();
    python.consume("s", &["e", "F"]);
    wait_for_readiness(&gateway.weir, READY);
}

#[test]
fn readiness_needs_an_answer_from_one_broker() {
    let cluster = PulsarCluster::shared();
    // The kernel completes the handshakes, as it does for a stopped process.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let frozen = format!("gateway.pulsar-service-url=pulsar://{}", listener.local_addr().unwrap());
    wait_for_readiness(&cluster.gateway().set(&frozen).try_listen().unwrap(), "no answer within");
    let weir = cluster.gateway().set(&format!("{frozen},{}", cluster.brokers[0].pulsar)).start();
    assert_eq!(weir.get("/weir/v1/ready")["ready"], true);
}
