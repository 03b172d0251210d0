//! Offloading of older ledgers to an object store, transparently to readers.

mod admin;

use serde_json::json;
use weir_tests::s3::files;
use weir_tests::weir::Weir;
use weir_tests::{python, wait};

use crate::embedded::offload::{
    TOPIC, archive, home, last_ledger, offloaded, run_cli, until_local_copies_deleted, until_offloaded,
};

#[test]
fn stock_consumer_reads_across_object_store_and_disk() {
    let weir = home().set("offload.deletion-lag=0s").start();
    let url = weir.service_url();
    let mut producer = python::start("produce.py", &[&url, TOPIC, "--batch", "10"]);
    for n in 0..950 {
        producer.send(&json!({ "payload": n.to_string() }).to_string());
    }
    assert_eq!(producer.rest().len(), 950);
    let expected = format!(
        "Offload triggered for {TOPIC} for messages before {}:0:-1\nOffload was a success\n",
        last_ledger(&weir, TOPIC)
    );
    assert_eq!(run_cli(&weir, &["topic", "offload", "old", "-s", "0", "-w"]), (true, expected));
    let flags = [vec![true; 9], vec![false]].concat();
    assert_eq!(offloaded(&weir, TOPIC), flags);
    until_local_copies_deleted(&weir, 9);
    let consume = |weir: &Weir, subscription: &str| {
        let consumer =
            python::start("consume.py", &[&weir.service_url(), TOPIC, subscription, "--count", "950"]);
        let lines = consumer.rest();
        let payloads = lines[1..].iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap());
        payloads.collect::<Vec<u64>>()
    };
    assert_eq!(consume(&weir, "s"), (0..950).collect::<Vec<_>>());
    weir.wait_for_backlog("public/default/old", "s", 0);
    let weir = weir.kill().start();
    assert_eq!(consume(&weir, "after"), (0..950).collect::<Vec<_>>());
    let stats = weir.stats("public/default/old");
    let [in_objects, all] = ["offloadedStorageSize", "storageSize"].map(|name| stats[name].as_u64().unwrap());
    assert!(in_objects > all / 2 && in_objects < all, "{stats}");

    // Deleting a topic deletes its objects.
    assert_eq!(files(&archive(weir.home())).len(), 9);
    assert!(run_cli(&weir, &["topic", "delete", "old"]).0);
    wait::until("the topic's objects to be deleted", || match files(&archive(weir.home())) {
        none if none.is_empty() => Ok(()),
        some => Err(format!("{some:?}")),
    });
}

#[test]
fn filter_evaluates_across_object_store_and_disk() {
    let weir = home().set("offload.threshold-size=0B").set("offload.deletion-lag=0s").start();
    let url = weir.service_url();
    let mut producer = python::start("produce.py", &[&url, TOPIC, "--batch", "10"]);
    for n in 0..250 {
        producer.send(&json!({ "payload": n.to_string(), "properties": { "n": n.to_string() } }).to_string());
    }
    assert_eq!(producer.rest().len(), 250);
    until_offloaded(&weir, TOPIC, &[true, true, false]);
    until_local_copies_deleted(&weir, 2);
    // Messages from 200 on are on local disk. Both locations have batches that pass fully, partly and not at
    // all.
    let wanted = json!({ "expression": "n BETWEEN 185 AND 214 OR n < 5 OR n > 248" });
    weir.bind(TOPIC, "s", "weir.Sql92", &wanted, "withhold");
    let lines = python::start("consume.py", &[&url, TOPIC, "s", "--count", "36"]).rest();
    let payloads = lines[1..].iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap());
    assert_eq!(payloads.collect::<Vec<u64>>(), (0..5).chain(185..215).chain([249]).collect::<Vec<u64>>());
    weir.wait_for_backlog("public/default/old", "s", 0);
}
