//! The console's views of a gateway.

use weir_tests::pulsar_cluster::PulsarCluster;

use crate::admin::console_api::with_clients::check_views;

#[test]
fn gateway_views_follow_a_stock_client() {
    let cluster = PulsarCluster::shared();
    let namespace = cluster.create_namespace("console-api");
    check_views(cluster.gateway(), &namespace, false, |_, path, body| {
        drop(cluster.call("PUT", path, body).ok());
    });
}
