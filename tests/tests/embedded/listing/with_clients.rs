//! Listing rules for a stock client that sends no properties.

use serde_json::{Value, json};
use weir_tests::weir::Home;
use weir_tests::{python, wait};

use crate::embedded::listing::name;

#[test]
fn listing_rule_applies_to_client_without_properties() {
    let weir = Home::new()
        .config("[listing]\nrules = [{ namespace = \"public/default\", properties = { env = \"prod\" } }]\n")
        .start();
    let set = |topic: &str, env: &str| {
        let path = format!("/admin/v2/persistent/public/default/{topic}/properties");
        let _ = weir.put(&path, &json!({ "env": env })).ok();
    };
    // The C++ client never drops a non-partitioned topic, because it looks for a partition to unsubscribe
    // from (`MultiTopicsConsumerImpl::unsubscribeOneTopicAsync`).
    for (topic, env) in [("orders-test", "test"), ("orders-eu", "prod")] {
        let path = format!("/admin/v2/persistent/public/default/{topic}/partitions");
        let _ = weir.put(&path, &json!(1)).ok();
        set(topic, env);
    }
    let publish = |topic: &str| {
        let arguments = [&weir.service_url(), &name(topic), "--batch", "1"];
        let mut script = python::start("produce.py", &arguments);
        script.send(&json!({ "payload": topic }).to_string());
        assert_eq!(script.rest().len(), 1);
    };
    publish("orders-test");
    publish("orders-eu");
    let (url, pattern) = (weir.service_url(), name("orders-.*"));
    let arguments = [&*url, &pattern, "ruled", "--pattern", "--period", "1"];
    let consumer = python::start("consume.py", &arguments);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    assert_eq!(consumer.json()["payload"], "orders-eu");

    // One topic becomes visible and one is hidden. Like all C++-based clients, this one unsubscribes from the
    // hidden topic.
    set("orders-test", "prod");
    assert_eq!(consumer.json()["payload"], "orders-test");
    set("orders-eu", "test");
    wait::until("the client to unsubscribe from the topic", || {
        let stats = weir.stats("public/default/orders-eu-partition-0");
        if stats["subscriptions"]["ruled"]["consumers"] == json!([]) {
            Ok(())
        } else {
            Err(stats.to_string())
        }
    });
    publish("orders-eu");
    publish("orders-test");
    assert_eq!(consumer.json()["payload"], "orders-test");
    wait::until("the report of the subscription", || {
        let listed = weir.get("/weir/v1/subscriptions?topic=orders-eu").to_string();
        if listed.contains("the subscription was kept") { Ok(()) } else { Err(listed) }
    });

    // The consumer returns with the topic, and gets what was published meanwhile.
    set("orders-eu", "prod");
    assert_eq!(consumer.json()["payload"], "orders-eu");
    assert_eq!(consumer.rest(), Vec::<Value>::new());
}
