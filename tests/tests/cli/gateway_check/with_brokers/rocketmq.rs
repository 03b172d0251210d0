//! RocketMQ. The test of ACL in `security` also checks the gateway's rights.

use serde_json::{Value, json};
use weir_tests::cluster::{Cluster, NEWEST};
use weir_tests::java::NameServer as _;
use weir_tests::rocketmq::Remoting;
use weir_tests::wait;

use crate::cli::gateway_check::Report;
use crate::rocketmq::with_brokers::gateway::gateway_to;

/// The requests for all of a broker's topics, offsets and groups.
const INVENTORY: [i64; 3] = [21, 43, 201];
const UPDATE_BROKER_CONFIG: i64 = 25;
const GET_RUNTIME_INFO: i64 = 28;
const UPDATE_GROUP: i64 = 200;

#[test]
fn check_compares_a_broker_with_the_configuration_and_changes_nothing() {
    check_broker(NEWEST);
}

fn check_broker(version: &str) {
    let mut cluster = Cluster::start(version);
    let mut broker = Remoting::connect(cluster.broker);
    // RocketMQ fails this request, which reports its version, until it has taken its first sample of statistics.
    wait::until("the broker's statistics", || {
        let response = broker.request(GET_RUNTIME_INFO, &json!({}), b"");
        if response.code == 0 { Ok(()) } else { Err(response.remark) }
    });
    let mut request = |code, fields: &Value, body: &str| {
        let response = broker.request(code, fields, body.as_bytes());
        assert_eq!(response.code, 0, "{response:?}");
        String::from_utf8_lossy(&response.body).into_owned()
    };
    let home = gateway_to(&cluster).config("[[bindings]]\ngroup = 'orders@shipping'\nfilters = [{ class = 'weir.Cel', config = { expression = 'true' } }]");
    let before = INVENTORY.map(|code| request(code, &json!({}), ""));
    Report::of(&home)
        .has_no("errors")
        .has_no("not-checked")
        .has("ok", "rocketmq.version", version)
        .has("ok", "rocketmq.address", &cluster.broker.to_string())
        .has("ok", "state", "can be written");
    assert_eq!(INVENTORY.map(|code| request(code, &json!({}), "")), before);

    request(UPDATE_GROUP, &json!({}), r#"{"groupName":"FILTERSRV_CONSUMER","consumeEnable":false}"#);
    let settings = "messageDelayLevel=2s 1d\nenablePropertyFilter=false\nautoCreateSubscriptionGroup=false";
    request(UPDATE_BROKER_CONFIG, &json!({}), settings);
    let home = home
        .set(&format!("gateway.rocketmq-name-servers=['{}', '{}']", cluster.broker, cluster.name_server()))
        .set("listen.rocketmq-name-server=");
    Report::of(&home)
        .has("warning", "rocketmq.name-server", &cluster.broker.to_string())
        .has("error", "rocketmq.version", "listen.rocketmq-name-server")
        .has("error", "rocketmq.settings", "2s 1d")
        .has("error", "rocketmq.settings", "FILTERSRV_CONSUMER may not consume")
        .has("warning", "rocketmq.settings", "enablePropertyFilter")
        .has("warning", "rocketmq.settings", "shipping does not exist");

    request(UPDATE_GROUP, &json!({}), r#"{"groupName":"FILTERSRV_CONSUMER","consumeEnable":true}"#);
    let home = gateway_to(&cluster).set("rocketmq.delay-levels=2s 1d");
    Report::of(&home).has_no("errors");
    cluster.kill_broker();
    Report::of(&home).has("error", "rocketmq.name-server", "no brokers").has(
        "not-checked",
        "rocketmq.rights",
        "no broker",
    );
}

mod full {
    use super::*;

    #[test]
    fn check_works_with_version_4_9() {
        check_broker("4.9.7");
    }
}
