//! A marker in hidden fields reaches no restricted role, in any byte.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form, salted};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::stock::Client;
use weir_tests::wait;

use super::routes::{Walk, check_trace};
use super::shop::{ANALYST, BILLING, Shop, redact};
use super::wire::Recorder;
use super::{MARKER, MASK, Mode};
use crate::driver::Driver;

/// Messages of [`publish_dirty`] that cannot be transformed.
const FAILURES: usize = 8;

/// Returns an order with the marker in two fields and a property, and adds its id to `ids`.
fn order(ids: &mut Vec<String>) -> String {
    ids.push(format!("order-{}.", ids.len()));
    marked(&ids[ids.len() - 1])
}

fn marked(id: &str) -> String {
    format!("{}\t.phone={MARKER}", json!({ "id": id, "email": format!("{MARKER}@x"), "note": "MARKER-NOTE" }))
}

fn publish_dirty(java: &mut Driver, topic: &str, ids: &mut Vec<String>) {
    let failing = [
        format!("{}\t.mask=fail", marked("failing")),
        format!("{}\t.mask=panic", marked("panicking")),
        format!("{}\t.mask=grow", marked("growing")),
        format!("{MARKER} is not JSON"),
        json!({ "email": { "nested": MARKER } }).to_string(),
    ];
    java.publish(topic, "", &[failing[0].clone(), order(ids)]);
    // A batch takes the key of its first message.
    let batch =
        Vec::from_iter(failing.into_iter().flat_map(|it| [format!("{it}\tkey=withheld"), order(ids)]));
    java.publish(topic, "\tbatch=10\tcompression=lz4", &batch);
    java.publish(topic, "\tencrypted=yes", &[marked("encrypted")]);
    java.publish(topic, "\tchunked=yes", &[marked(&"long ".repeat(20_000))]);
    java.publish(topic, "", &[order(ids)]);
}

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "marker");
    let (topic, mut ids) = (shop.topic("orders"), Vec::new());
    let [native, component] = [Form::Native, Form::Component].map(|form| artifacts::read("mask", form));
    shop.weir.home().install_plugin("mask.so", &native);
    shop.weir.wait_until_active(MASK, &native);
    let fields = json!([{ "path": "email", "action": "hash" }, { "property": "phone", "action": "remove" }]);
    shop.require("first", &topic, &redact(&fields));
    shop.require("second", &topic, &json!({ "class": MASK, "config": { "text": "KER-NOTE" } }));
    // Neither a more specific binding nor its policy lifts them.
    shop.weir.bind(&topic, "s", "weir.Cel", &json!({ "expression": "true" }), "deliver");

    let mut producers =
        [Client::Java("4.2.4"), Client::Python, Client::Go].map(|it| shop.client(it, BILLING));
    producers[0].subscribe(&topic, "exempt", "");
    producers[0].run("close\tas=exempt");
    let record = |shop: &Shop, role, subscription| {
        let owner =
            (mode == Mode::Gateway).then(PulsarCluster::shared).map(|it| it.brokers[it.owner(&topic)].pulsar);
        Recorder::subscribe(shop, role, &topic, subscription, owner.map(|it| it.to_string()).as_deref())
    };
    let mut restricted = record(&shop, ANALYST, "s");
    let mut walk = Walk::start(&shop, &topic, "s");
    producers[1].publish(&topic, "", &[order(&mut ids)]);
    for (index, producer) in producers.iter_mut().enumerate() {
        // The Go client has no Snappy.
        for codec in
            ["none", "lz4", "zlib", "zstd", "snappy"].into_iter().take(if index == 2 { 4 } else { 5 })
        {
            producer.publish(&topic, &format!("\tcompression={codec}"), &[order(&mut ids)]);
            producer.publish(
                &topic,
                &format!("\tcompression={codec}\tbatch=3"),
                &[(); 3].map(|()| order(&mut ids)),
            );
        }
    }
    restricted.receive(&ids);
    let mut exempt = record(&shop, BILLING, "exempt");
    exempt.receive(&ids);
    assert!(exempt.seen.matches("MARKER@x").count() >= ids.len(), "the recorder must see every original");
    restricted.redeliver();
    restricted.receive(&ids);

    let mut known = ids.len();
    publish_dirty(&mut producers[0], &topic, &mut ids);
    restricted.receive(&ids[known..]);
    let quarantined = wait::until("the failures to be quarantined", || {
        let list =
            shop.weir.get(&format!("/weir/v1/quarantine?topic={topic}&subscription=s"))["messages"].take();
        list.as_array().is_some_and(|it| it.len() >= FAILURES).then(|| list.clone()).ok_or(list)
    });
    // Its ciphertext would not show the marker.
    assert!(quarantined.to_string().contains("encrypted"), "{quarantined}");
    restricted.wait_for(|| walk.read_routes(quarantined[0]["id"].as_str().unwrap()));

    // The class is missing for a moment, and then has two other versions.
    for salt in 0..2 {
        known = ids.len();
        let version = salted(&component, salt);
        if salt == 0 {
            std::fs::remove_file(shop.weir.home().plugins().join("mask.so")).unwrap();
            let _ = shop.weir.call("DELETE", &format!("/weir/v1/extensions/{MASK}?force=true"), b"");
        }
        shop.weir.home().install_plugin("mask.wasm", &version);
        producers[1].publish(&topic, "\tbatch=3", &[(); 3].map(|()| order(&mut ids)));
        restricted.wait_for(|| shop.weir.wait_until_active(MASK, &version));
        let on_trial = [format!("{}\t.mask=fail", marked("on trial")), order(&mut ids)];
        producers[1].publish(&topic, "\tbatch=2", &on_trial);
        restricted.receive(&ids[known..]);
    }

    drop(producers);
    let trace = walk.into_trace();
    let shop = shop.crash_and_restart();
    check_trace(trace);
    let mut restarted = record(&shop, ANALYST, "s");
    restarted.receive(&ids[ids.len() - 1..]);
    for seen in [restricted.seen, restarted.seen] {
        assert_eq!(
            seen.find(MARKER).map(|at| &seen[seen.floor_char_boundary(at.saturating_sub(200))..]),
            None
        );
        assert!(["long long", "withheld"].iter().all(|text| !seen.contains(text)));
    }
    let stored: Value = shop.weir.get(&format!("/weir/v1/messages?topic={topic}&count=1"));
    assert!(stored.to_string().contains("MARKER@x"), "{stored}");
    Walk::start(&shop, &topic, "s").changing_routes();
}

mod full {
    use super::*;

    #[test]
    fn embedded_broker_shows_no_restricted_role_the_marker() {
        check(Mode::Embedded);
    }
}
