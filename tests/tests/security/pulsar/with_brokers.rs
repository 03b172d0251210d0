//! The table of Pulsar's permissions, checked against a real cluster.

use serde_json::json;
use weir_tests::pulsar_cluster::{PulsarCluster, sign};

use crate::security::pulsar::Server;

#[test]
fn real_pulsar_agrees_with_the_table() {
    let cluster = PulsarCluster::shared();
    let token = |role: &str| sign(&json!({ "sub": role }));
    let tenant = format!("roles-{}", std::process::id());
    let server = Server { addresses: cluster.brokers[0], token: &token, tenant };
    server.set_up(cluster.get("/admin/v2/clusters")[0].as_str().unwrap());
    let (differences, _) = server.differences();
    assert!(differences.is_empty(), "{differences:#?}");
}
