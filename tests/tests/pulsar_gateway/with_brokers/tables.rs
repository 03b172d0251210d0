//! Lookup tables through the Pulsar gateway. `delivery` has the flights.

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar_cluster::{PulsarCluster, topic_path};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::Home;

use super::{Gateway, JAVA, LATE};
use crate::driver::Driver;
use crate::extensions::tables::put;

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

#[test]
fn a_put_evaluates_only_its_readers_early_and_uses_up_no_attempt() {
    let cluster = PulsarCluster::shared();
    let in_cluster = format!("persistent://{}/t", cluster.create_namespace("early"));
    for (home, topic) in [(cluster.gateway(), &*in_cluster), (Home::new(), "t")] {
        let weir = home.set("broker.quarantine-after=2").start();
        let _ = weir.register("demo.Misbehaving", &artifacts::read("misbehaving", Form::Component)).ok();
        put(&weir, "id,n\nlater,first\nnow,\n", " --key id").unwrap();
        let lookup = json!({"class": "weir.Cel", "config": {"expression": "properties.id in table('out')"}});
        let _ = weir
            .put("/weir/v1/bindings", &json!({"topic": topic, "filters": [lookup, "demo.Misbehaving"]}))
            .ok();
        let mut client = Driver::start(Client::Python, &weir.service_url());
        client.subscribe(topic, "s", "\ttype=shared");
        client.publish(topic, "", &["later\t.id=later\t.do=reschedule\t.ms=3600000", "now\t.id=now"]);
        client.consume("s", &["now"]);
        let evaluations = || weir.get("/weir/v1/tables/out")["lookups"]["hits"].as_u64().unwrap();
        for n in 0..4 {
            let before = evaluations();
            let _ = weir
                .call("PUT", "/weir/v1/tables/unrelated?key=id", format!("id,n\n1,{n}\n").as_bytes())
                .ok();
            client.publish(topic, "", &["now\t.id=now"]);
            client.consume("s", &["now"]);
            assert_eq!(evaluations(), before + 1);
            put(&weir, &format!("id,n\nlater,{n}\nnow,\n"), "").unwrap();
            wait::until("the early evaluation", || {
                if evaluations() == before + 2 { Ok(()) } else { Err(evaluations()) }
            });
        }
        weir.bind(topic, "s", "weir.Cel", &json!({"expression": "true"}), "withhold");
        client.consume("s", &["later"]);
    }
}
