//! Filtering within producer batches. Every matching message and no other is delivered, and the backlog
//! reaches 0, for every compression type and acknowledgement mode.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python::{self, Script};
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.LateFlights";
const COMPRESSIONS: [&str; 5] = ["none", "lz4", "zlib", "zstd", "snappy"];

fn start() -> Weir {
    let filter = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &filter).ok();
    weir
}

/// Delay values of four batches: three matches, no match, all matches, and a single message.
const BATCHES: [&[i64]; 4] =
    [&[5, 61, 0, 90, -3, 60, 7, 8, 1000, 10], &[1, 2, 3, 60, -5], &[61, 62, 63, 64], &[100]];

fn publish(weir: &Weir, topic: &str, compression: &str, batched: bool) -> Vec<String> {
    let mut matching = Vec::new();
    for (b, batch) in BATCHES.iter().enumerate() {
        let size = if batched { batch.len().max(2).to_string() } else { "1".to_owned() };
        let arguments = [&weir.service_url(), topic, "--compression", compression, "--batch", &size];
        let mut script = python::start("produce.py", &arguments);
        for (i, delay) in batch.iter().enumerate() {
            let payload = format!("{b}:{i}:{}", "long enough to be worth compressing ".repeat(3));
            if *delay > 60 {
                matching.push(payload.clone());
            }
            let line = json!({ "payload": payload, "properties": { "delay": delay.to_string() } });
            script.send(&line.to_string());
        }
        let receipts = script.rest();
        assert_eq!(receipts.len(), batch.len(), "{receipts:?}");
        let entries: std::collections::BTreeSet<String> =
            receipts.iter().map(|line| format!("{}:{}", line["id"][0], line["id"][1])).collect();
        assert_eq!(entries.len(), if batched { 1 } else { batch.len() }, "unexpected batching: {receipts:?}");
    }
    matching
}

fn payloads(messages: &[Value]) -> Vec<String> {
    messages.iter().map(|message| message["payload"].as_str().expect("a payload").to_owned()).collect()
}

fn consume(weir: &Weir, topic: &str, subscription: &str, options: &[&str]) -> Script {
    let url = weir.service_url();
    let mut arguments = vec![url.as_str(), topic, subscription];
    arguments.extend_from_slice(options);
    let script = python::start("consume.py", &arguments);
    assert_eq!(script.json(), json!({ "subscribed": true }));
    script
}

#[track_caller]
fn check(weir: &Weir, topic: &str, compression: &str, batched: bool) {
    let name = format!("persistent://public/default/{topic}");
    let subscriptions =
        [("default", &[][..]), ("index", &["--batch-index-ack"][..]), ("shared", &["--shared"][..])];
    for (subscription, options) in subscriptions {
        weir.bind(&name, subscription, CLASS, &json!({ "minutes": 60 }), "withhold");
        let mut only_subscribe = options.to_vec();
        only_subscribe.extend_from_slice(&["--count", "0"]);
        assert_eq!(consume(weir, &name, subscription, &only_subscribe).rest(), Vec::<Value>::new());
    }
    let matching = publish(weir, &name, compression, batched);
    let count = matching.len().to_string();
    for (subscription, options) in subscriptions {
        let mut all = options.to_vec();
        all.extend_from_slice(&["--count", &count]);
        let mut again = all.clone();
        again.push("--no-ack");
        let unacknowledged = payloads(&consume(weir, &name, subscription, &again).rest());
        assert_eq!(unacknowledged, matching, "{topic}, {subscription}, not acknowledged");
        let received = payloads(&consume(weir, &name, subscription, &all).rest());
        assert_eq!(received, matching, "{topic}, {subscription}, redelivered");
        weir.wait_for_backlog(&format!("public/default/{topic}"), subscription, 0);
    }
    let mut producer = python::start("produce.py", &[&weir.service_url(), &name, "--batch", "1"]);
    producer.send(&json!({ "payload": "marker", "properties": { "delay": "90" } }).to_string());
    assert_eq!(producer.rest().len(), 1);
    for (subscription, options) in subscriptions {
        let next = consume(weir, &name, subscription, &[options, &["--count", "1"]].concat()).rest();
        assert_eq!(payloads(&next), ["marker"], "{topic}, {subscription}, after acknowledging everything");
    }
}

#[test]
fn unbatched_messages_are_filtered() {
    let weir = start();
    check(&weir, "unbatched-none", "none", false);
    check(&weir, "unbatched-lz4", "lz4", false);
}

/// The batches are large enough for the subscriptions to share the decoded cache.
#[test]
fn subscriptions_filter_shared_batches_independently() {
    const TOPIC: &str = "persistent://public/default/viewed";
    let delay = |n: usize| (!n.is_multiple_of(7)).then_some(n * 37 % 120);
    for (form, file) in [(Form::Component, "late.wasm"), (Form::Native, "late.so")] {
        let filter = artifacts::read("late-flights", form);
        let weir = Home::new().start();
        weir.home().install_plugin(file, &filter);
        weir.wait_until_active(CLASS, &filter);
        let consumers = [5, 60, 100].map(|minutes| {
            let subscription = format!("over-{minutes}");
            weir.bind(TOPIC, &subscription, CLASS, &json!({ "minutes": minutes }), "discard");
            let late: Vec<_> =
                (0..1000).filter(|n| delay(*n) > Some(minutes)).map(|n| n.to_string()).collect();
            (consume(&weir, TOPIC, &subscription, &["--count", &late.len().to_string()]), late)
        });
        let mut producer = python::start("produce.py", &[&weir.service_url(), TOPIC, "--batch", "100"]);
        for n in 0..1000 {
            let properties = delay(n).map_or(json!({}), |delay| json!({ "delay": delay.to_string() }));
            producer.send(&json!({ "payload": n.to_string(), "properties": properties }).to_string());
        }
        assert_eq!(producer.rest().len(), 1000);
        for (consumer, late) in consumers {
            assert_eq!(payloads(&consumer.rest()), late, "{file}");
        }
    }
}

/// Subscriptions that read the same unbatched messages each get their own verdicts.
#[test]
fn subscriptions_filter_unbatched_messages_independently() {
    const TOPIC: &str = "persistent://public/default/siblings";
    let weir = start();
    let delay = |n: u64| (!n.is_multiple_of(11)).then_some(n * 37 % 101);
    let subscriptions = [30, 60, 99].map(|minutes| {
        let (subscription, late) = (format!("s{minutes}"), (0..3000).filter(|n| delay(*n) > Some(minutes)));
        weir.bind(TOPIC, &subscription, CLASS, &json!({ "minutes": minutes }), "discard");
        assert_eq!(consume(&weir, TOPIC, &subscription, &["--count", "0"]).rest(), Vec::<Value>::new());
        (subscription, late.map(|n| n.to_string()).collect::<Vec<_>>())
    });
    let mut producer = python::start("produce.py", &[&weir.service_url(), TOPIC, "--batch", "1"]);
    for n in 0..3000 {
        let properties = delay(n).map_or(json!({}), |delay| json!({ "delay": delay.to_string() }));
        producer.send(&json!({ "payload": n.to_string(), "properties": properties }).to_string());
    }
    assert_eq!(producer.rest().len(), 3000);
    // Keep all consumers connected until each has received its messages.
    let consumers = subscriptions.map(|(name, late)| (consume(&weir, TOPIC, &name, &[]), late, name));
    for (consumer, late, subscription) in &consumers {
        let got: Vec<Value> = late.iter().map(|_| consumer.json()).collect();
        assert_eq!(payloads(&got), *late, "{subscription}");
    }
    for (consumer, _, subscription) in consumers {
        weir.wait_for_backlog("public/default/siblings", &subscription, 0);
        assert_eq!(consumer.rest(), Vec::<Value>::new(), "{subscription}");
    }
}

mod full {
    use super::*;

    #[test]
    fn batches_are_filtered_with_every_compression() {
        let weir = start();
        for compression in COMPRESSIONS {
            check(&weir, &format!("batched-{compression}"), compression, true);
        }
    }
}
