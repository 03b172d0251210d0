//! Stock client features beyond publishing and receiving in order.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};
use weir_tests::{python, wait};

const LATE: &str = "demo.LateFlights";

/// Publishes numbered messages. The even ones have a delay that the filter considers late.
fn publish(weir: &Weir, topic: &str, numbers: u64, batch: &str) {
    let mut script = python::start("produce.py", &[&weir.service_url(), topic, "--batch", batch]);
    for n in 0..numbers {
        let delay = if n % 2 == 0 { "100" } else { "0" };
        script.send(&json!({ "payload": n.to_string(), "properties": { "delay": delay } }).to_string());
    }
    assert_eq!(script.rest().len() as u64, numbers);
}

fn number(message: &Value) -> u64 {
    message["payload"].as_str().and_then(|text| text.parse().ok()).expect("a number")
}

/// The application negatively acknowledges each message on first delivery and acknowledges it on redelivery.
#[track_caller]
fn check_negative_acknowledgement(batch: &str, filtered: bool) {
    let topic = "persistent://public/default/again";
    let weir = Home::new().start();
    let mut expected: Vec<u64> = (0..10).collect();
    if filtered {
        let component = artifacts::read("late-flights", Form::Component);
        let _ = weir.register(LATE, &component).ok();
        weir.bind(topic, "again", LATE, &json!({ "minutes": 60 }), "withhold");
        expected.retain(|n| n % 2 == 0);
    }
    publish(&weir, topic, 10, batch);
    let count = (2 * expected.len()).to_string();
    let arguments = [&weir.service_url(), topic, "again", "--shared", "--nack-first", "--count", &count];
    let consumer = python::start("consume.py", &arguments);
    let messages = consumer.rest().split_off(1);
    for redelivered in [0, 1] {
        let mut once: Vec<u64> =
            messages.iter().filter(|message| message["redelivered"] == redelivered).map(number).collect();
        once.sort_unstable();
        assert_eq!(once, expected, "with redelivery count {redelivered}: {messages:?}");
    }
    weir.wait_for_backlog("public/default/again", "again", 0);
}

#[test]
fn nacked_messages_are_redelivered() {
    check_negative_acknowledgement("1", false);
}

#[test]
fn nacked_batch_is_redelivered() {
    check_negative_acknowledgement("10", false);
}

#[test]
fn nacked_filtered_batch_is_redelivered_unchanged() {
    check_negative_acknowledgement("10", true);
}

#[test]
fn partitioned_topic_delivers_all_messages() {
    let topic = "persistent://public/default/parts";
    let weir = Home::new().start();
    let response = weir.call("PUT", "/admin/v2/persistent/public/default/parts/partitions", b"3");
    assert_eq!(response.status, 204, "{response}");
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&url, topic, "sub", "--count", "60"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    publish(&weir, topic, 60, "5");
    let messages = consumer.rest();
    let mut by_partition = BTreeMap::<String, Vec<u64>>::new();
    for message in &messages {
        by_partition.entry(message["topic"].as_str().unwrap().to_owned()).or_default().push(number(message));
    }
    let partitions: Vec<String> = (0..3).map(|n| format!("{topic}-partition-{n}")).collect();
    assert_eq!(by_partition.keys().cloned().collect::<Vec<_>>(), partitions);
    for (partition, numbers) in &by_partition {
        assert!(numbers.is_sorted(), "out of order within {partition}: {numbers:?}");
    }
    let all: BTreeSet<u64> = by_partition.into_values().flatten().collect();
    assert_eq!((messages.len(), all.len()), (60, 60), "each message should arrive once");
    for n in 0..3 {
        weir.wait_for_backlog(&format!("public/default/parts-partition-{n}"), "sub", 0);
    }
}

/// A stock client skips a message that precedes its last cumulative acknowledgement, so nothing may overtake a withheld one.
#[test]
fn cumulative_consumer_gets_a_withheld_message_first() {
    const CLASS: &str = "demo.Misbehaving";
    const TOPIC: &str = "persistent://public/default/cumulative";
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new()
        .set("broker.withhold-initial-backoff=20ms")
        .set("broker.withhold-max-backoff=80ms")
        .set("broker.quarantine-after=0")
        .start();
    let _ = weir.register(CLASS, &filter).ok();
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&url, TOPIC, "s", "--cumulative"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    let publish = |payload: &str, action: &str| {
        let mut producer = python::start("produce.py", &[&url, TOPIC, "--batch", "1"]);
        producer.send(&json!({ "payload": payload, "properties": { "do": action } }).to_string());
        assert_eq!(producer.rest().len(), 1);
    };
    publish("withheld", "error");
    publish("a", "accept");
    wait::until("the later message to be accepted", || {
        let stats = weir.stats("public/default/cumulative")["subscriptions"]["s"].take();
        if stats["filterAcceptedMsgCount"] == 1 && stats["paused"].is_object() { Ok(()) } else { Err(stats) }
    });
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "deliver");
    for payload in ["withheld", "a"] {
        assert_eq!(consumer.json()["payload"], payload);
    }
    weir.wait_for_backlog("public/default/cumulative", "s", 0);
}
