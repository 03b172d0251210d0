//! Lookup tables through the Pulsar gateway. `delivery` has the flights.

use serde_json::json;
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::stock::Client;

use super::{Gateway, JAVA, LATE};
use crate::rust_only::extensions::tables::put;

#[test]
fn a_change_of_the_catalogue_reaches_the_watch_of_a_pattern_consumer() {
    let gateway = Gateway::start(
        "catalogue",
        ("demo.CatalogueLister", "catalogue-lister"),
        &["listing.watch-renewal=1h"],
    );
    let topics = ["a", "b", "c"].map(|name| gateway.topic(name));
    for topic in &topics {
        let _ = gateway.cluster.call("PUT", &topic_path(topic), &json!({})).ok();
    }
    put(&gateway.weir, "topic,team\na,red\nb,blue\nc,blue\n", " --key topic").unwrap();
    let lister = json!({"class": gateway.class, "config": {"table": "out", "property": "team"}});
    let _ = gateway.weir.put("/weir/v1/listing/lister", &lister).ok();
    let [mut java] = gateway.clients([JAVA]);
    java.run(&format!(
        "consume\tas=s\tsubscription=s\tpattern={}\tperiod=3600\t.team=red",
        gateway.topic(".*")
    ));
    for (topic, payload) in topics.iter().zip(["a", "b", "c"]) {
        java.publish(topic, "", &[payload]);
    }
    java.consume("s", &["a"]);
    put(&gateway.weir, "topic,team\na,red\nb,red\nc,blue\n", "").unwrap();
    java.consume("s", &["b"]);
    assert_eq!(gateway.cluster.get(&format!("{}/subscriptions", topic_path(&topics[2]))), json!([]));
}

/// With another filter, this is the loss `cumulative-filter-change`.
#[test]
fn a_new_version_loses_nothing_after_a_cumulative_acknowledgement_of_part_of_a_batch() {
    let gateway = Gateway::start("table-versions", LATE, &[]);
    for mut client in gateway.clients([Client::Python, Client::Go, Client::Java("4.0.9")]) {
        let topic = gateway.topic(&client.name);
        put(&gateway.weir, "id\nb\nc\nd\ne\nf\n", " --key id --force").unwrap();
        gateway.bind_expression(&topic, "properties.id in table('out')", "withhold");
        client.subscribe(&topic, "s", "\tbatch-index=yes\tungrouped=yes");
        client.publish(
            &topic,
            "\tbatch=6",
            &["a", "b", "c", "d", "e", "f"].map(|id| format!("{id}\t.id={id}")),
        );
        client.expect("s", &["b", "c", "d", "e", "f"]);
        client.run("acknowledge-up-to\tas=s\tpayload=d");
        put(&gateway.weir, "id\ne\nf\n", " --force").unwrap();
        gateway.cluster.unload(&topic);
        client.expect("s", &["e", "f"]);
    }
}
