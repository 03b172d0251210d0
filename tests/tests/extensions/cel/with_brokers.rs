//! `weir.Cel` on the payloads of stock clients, through a gateway.

use serde_json::json;
use weir_tests::pulsar_cluster::PulsarCluster;

use crate::extensions::cel::with_clients::{CEL, LARGE_ORDERS, check_avro, check_json, check_tools, start};

#[test]
fn gateway_filters_json_and_avro() {
    let cluster = PulsarCluster::shared();
    let (weir, namespace) = (start(cluster.gateway()), cluster.create_namespace("cel"));
    check_avro(&weir, &format!("persistent://{namespace}/avro"), CEL, &json!({ "expression": LARGE_ORDERS }));
    check_json(&weir, &format!("persistent://{namespace}/json"));
    check_tools(&weir, |path, body| drop(cluster.call("POST", path, body).ok()), &namespace);
}
