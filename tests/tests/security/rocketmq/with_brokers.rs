//! TLS and ACL for stock RocketMQ clients, in the gateway.

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::NameServer;
use weir_tests::rocketmq::Remoting;
use weir_tests::security::Secrets;
use weir_tests::wait::until;

use crate::cli::gateway_check::Report;
use crate::security::rocketmq::with_clients::check_stock_clients;
use crate::security::rocketmq::{
    NO_PERMISSION, check_accepted, count_in_log, enforcing_tls, gateway_to, send, with_credentials,
};

#[test]
fn stock_clients_use_acl_and_tls_through_the_gateway() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_secured(&secrets);
    cluster.create_user(
        "shop",
        "shop-secret",
        &[("Topic:*", &["Pub", "Sub", "Get"]), ("Group:*", &["Sub", "Get"])],
    );
    // The rights that the guide lists.
    let rights: [(_, &[_]); 3] =
        [("Topic:orders", &["Sub"]), ("Group:FILTERSRV_CONSUMER", &["Sub"]), ("Group:G", &["Sub", "Get"])];
    cluster.create_user("gateway", "gateway-secret", &rights);
    let topic = json!({
        "topic": "orders", "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1", "perm": "6",
        "topicFilterType": "SINGLE_TAG", "order": "false",
    });
    check_accepted(&cluster.as_superuser().request(17, &topic, b""));
    until("a route", || {
        let route = Remoting::connect(cluster.name_server()).request(105, &json!({ "topic": "orders" }), b"");
        if route.code == 0 { Ok(()) } else { Err(route.remark) }
    });
    assert_eq!(send(&mut Remoting::connect(cluster.broker), "orders", "0").code, NO_PERMISSION);

    Report::of(&gateway_to(&cluster, &secrets)).has("error", "rocketmq.rights", "rocketmq-credentials-file");
    let check_binding = |group: &str| {
        let home = with_credentials(&secrets, gateway_to(&cluster, &secrets));
        home.install_plugin("filter.wasm", &weir_tests::artifacts::accepting("my.Filter"));
        Report::of(&home.config(&format!("[[bindings]]\ngroup = '{group}'\nfilters = ['my.Filter']")))
    };
    check_binding("orders@G").has_no("errors");
    check_binding("payments@G").has("error", "rocketmq.rights", "Sub on the topic payments");
    check_binding("orders@H").has("error", "rocketmq.rights", "Get on the group H");

    let weir = with_credentials(&secrets, enforcing_tls(&secrets, gateway_to(&cluster, &secrets))).start();
    check_stock_clients(&weir, &secrets);
    assert_eq!(count_in_log(&weir, "refuses"), 0, "{:#?}", weir.log());
}
