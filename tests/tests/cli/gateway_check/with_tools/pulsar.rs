//! Readiness during an outage of Pulsar's admin API.

use weir_tests::proxies::Proxy;
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::security::setting;
use weir_tests::stock::Client;

use crate::cli::gateway_check::with_brokers::pulsar::with_token;
use crate::driver::Driver;
use crate::extensions::instances::wait_for_readiness;

#[test]
fn outage_of_an_admin_url_that_has_answered_leaves_old_and_new_instances_ready() {
    let (cluster, state) = (PulsarCluster::shared(), tempfile::tempdir().unwrap());
    let (balancer, [admin]) = Proxy::haproxy([&format!("\nserver s {}", cluster.brokers[0].admin)]);
    let alone = || cluster.gateway().set(&format!("gateway.pulsar-admin-url=http://{admin}"));
    let sharing = || alone().set(&setting("gateway.state", state.path()));
    let (old, single) = (sharing().start(), alone().start());
    let topic = format!("persistent://{}/t", cluster.create_namespace("admin-outage"));
    let mut client = Driver::start(Client::Python, &old.service_url());
    client.subscribe(&topic, "s", "");
    client.run("close\tas=s");
    wait_for_readiness(&with_token(sharing(), "a.b.c").try_listen().unwrap(), "a valid token");

    drop(balancer);
    let new = sharing().start();
    let mut client = Driver::start(Client::Python, &new.service_url());
    client.subscribe(&topic, "s", "");
    client.publish(&topic, "", &["a"]);
    client.consume("s", &["a"]);
    for weir in [old, single.kill().start(), alone().set("broker.consumer-filters=off").start()] {
        assert_eq!(weir.get("/weir/v1/ready")["ready"], true);
    }
    for home in [alone(), sharing().set(&format!("gateway.pulsar-admin-url=http://{admin}/other"))] {
        wait_for_readiness(&home.try_listen().unwrap(), "answers for the first time");
    }
}
