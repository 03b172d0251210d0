//! Checks real requests and responses against the OpenAPI document that weir serves.

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::admin::openapi::Checker;
use crate::admin::openapi::with_clients::{GATEWAY_ONLY, install, publish, with_quarantine};
use crate::driver::Driver;

#[test]
fn responses_of_a_gateway_match() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let cluster = PulsarCluster::shared();
    let state = tempfile::tempdir().unwrap();
    let home = with_quarantine(cluster.gateway()).set(&format!("gateway.state={}", state.path().display()));
    let api = &mut Checker::new(home.start());
    let mut client = Driver::start(Client::Python, &api.weir.service_url());
    let namespace = cluster.create_namespace("openapi");
    api.values.extend(["tenant", "namespace"].into_iter().zip(namespace.split('/').map(str::to_owned)));
    install(api, &filter);
    publish(api, &mut client, &format!("persistent://{namespace}/t"));
    api.get_all("/");
    let other = Home::new().set(&format!("gateway.state={}", state.path().display())).start();
    api.values.insert("instance", crate::extensions::instances::name(&other));
    drop(other.kill());
    api.run("/weir/v1/gateway", &["POST /init", "DELETE /instances"]);
    assert!(GATEWAY_ONLY.iter().all(|operation| api.seen.contains(*operation)));
}
