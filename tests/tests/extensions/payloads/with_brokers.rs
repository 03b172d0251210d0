//! A gateway's filters agree with what a stock consumer decodes.

use serde_json::json;
use weir_tests::pulsar_cluster::PulsarCluster;

use crate::extensions::payloads::with_clients::check;

#[test]
fn gateway_filters_what_stock_consumers_decode() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("payloads");
    let path = format!("/admin/v2/namespaces/{namespace}");
    let _ = cluster.call("PUT", &format!("{path}/schemaCompatibilityStrategy"), &json!("BACKWARD")).ok();
    check(cluster.gateway(), &namespace);
    // The other tests share the brokers' small heaps with these topics.
    let _ = cluster.call("PUT", &format!("{path}/unload"), &json!(null)).ok();
}
