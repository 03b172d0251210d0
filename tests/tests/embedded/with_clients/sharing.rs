//! Failover, shared and key-shared subscriptions with stock clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python::{self, Script};
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

/// Publishes numbers with their last digit as the key. Odd numbers get a delay that the filter considers
/// late.
fn publish(weir: &Weir, numbers: std::ops::Range<u64>, arguments: &[&str]) {
    let url = weir.service_url();
    let mut script = python::start("produce.py", &[&[&url[..], "t"], arguments].concat());
    for n in numbers {
        let delay = if n % 2 == 1 { "100" } else { "0" };
        let line = json!({
            "payload": n.to_string(), "key": (n % 10).to_string(), "properties": { "delay": delay },
        });
        script.send(&line.to_string());
    }
    script.rest();
}

/// Starts a consumer and waits until it has subscribed.
fn consumer(weir: &Weir, kind: &str, arguments: &[&str]) -> Script {
    let url = weir.service_url();
    let script = python::start("consume.py", &[&[&url[..], "t", "s", "--type", kind], arguments].concat());
    assert_eq!(script.json()["subscribed"], true);
    script
}

fn number(message: &Value) -> u64 {
    message["payload"].as_str().and_then(|text| text.parse().ok()).expect("a number")
}

#[test]
fn failover_consumer_takes_over_unacked_messages() {
    let weir = Home::new().start();
    let first = consumer(&weir, "Failover", &["--no-ack"]);
    let second = consumer(&weir, "Failover", &["--count", "20"]);
    publish(&weir, 0..20, &["--batch", "5"]);
    for n in 0..20 {
        assert_eq!(number(&first.json()), n);
    }
    assert!(second.drain().is_empty(), "only the active consumer should receive messages");
    drop(first);
    let got: Vec<u64> = second.rest().iter().map(number).collect();
    assert_eq!(got, (0..20).collect::<Vec<_>>());
    weir.wait_for_backlog("public/default/t", "s", 0);
}

#[test]
fn delayed_message_is_delivered_when_due() {
    let weir = Home::new().start();
    let consumer = consumer(&weir, "Shared", &["--count", "2"]);
    let mut script = python::start("produce.py", &[&weir.service_url(), "t"]);
    let sent = Instant::now();
    script.send(&json!({ "payload": "1", "after": 2_000 }).to_string());
    script.send(&json!({ "payload": "0" }).to_string());
    script.rest();
    assert_eq!((number(&consumer.json()), number(&consumer.json())), (0, 1));
    assert!(sent.elapsed() >= Duration::from_secs(2), "{:?}", sent.elapsed());
}

/// Two consumers share the filtered messages, and a third joins later. Each key goes to one consumer at a
/// time, in order.
#[track_caller]
fn check_keys(arguments: &[&str]) {
    let component = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register("demo.LateFlights", &component).ok();
    weir.bind(
        "persistent://public/default/t",
        "s",
        "demo.LateFlights",
        &json!({ "minutes": 60 }),
        "withhold",
    );
    let mut consumers = vec![consumer(&weir, "KeyShared", &[]), consumer(&weir, "KeyShared", &[])];
    publish(&weir, 0..500, arguments);
    weir.wait_for_backlog("public/default/t", "s", 0);
    consumers.push(consumer(&weir, "KeyShared", &[]));
    publish(&weir, 500..1000, arguments);
    weir.wait_for_backlog("public/default/t", "s", 0);
    let got: Vec<Vec<Value>> = consumers
        .into_iter()
        .map(|mut consumer| {
            consumer.end_input();
            consumer.rest()
        })
        .collect();
    let mut by_key: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut owners: BTreeMap<(bool, u64), BTreeSet<usize>> = BTreeMap::new();
    for (consumer, messages) in got.iter().enumerate() {
        for message in messages {
            let n = number(message);
            assert_eq!(message["key"], (n % 10).to_string());
            by_key.entry(n % 10).or_default().push(n);
            owners.entry((n < 500, n % 10)).or_default().insert(consumer);
        }
    }
    assert_eq!(
        by_key.keys().copied().collect::<Vec<_>>(),
        [1, 3, 5, 7, 9],
        "only the keys of late messages should arrive"
    );
    for (key, mut numbers) in by_key {
        // If a key moved to the third consumer, its first half went to another one.
        numbers.sort_by_key(|n| *n >= 500);
        assert_eq!(numbers, (0..1000).filter(|n| n % 10 == key).collect::<Vec<_>>(), "key {key}");
    }
    assert!(owners.values().all(|consumers| consumers.len() == 1), "{owners:?}");
}

/// Each message spans four chunks. Two producers send concurrently, and two consumers share the filtered
/// messages.
#[test]
fn chunked_message_is_filtered_and_delivered_as_one() {
    const MESSAGES: usize = 20;
    const TOPIC: &str = "persistent://public/default/t";
    let component = artifacts::read("late-flights", Form::Component);
    let weir = Home::new().set("limits.max-message-size=64KiB").start();
    let mut client = Client::Java("4.2.4").start(&weir.service_url());
    let mut request = |line: &str| client.request(line).unwrap();
    let _ = weir.register("demo.LateFlights", &component).ok();
    weir.bind(TOPIC, "s", "demo.LateFlights", &json!({ "minutes": 60 }), "withhold");
    for producer in ["p", "q"] {
        request(&format!("produce\tas={producer}\ttopic={TOPIC}\tchunked=yes"));
    }
    let consumers = ["a", "b"];
    for consumer in consumers {
        request(&format!("consume\tas={consumer}\ttopic={TOPIC}\tsubscription=s\ttype=shared"));
    }
    for n in 0..MESSAGES {
        let (producer, delay) = (if n % 2 == 0 { "p" } else { "q" }, if n % 4 < 2 { 100 } else { 0 });
        let payload = format!("{n:02}-").repeat(80_000);
        request(&format!("send\tas={producer}\tpayload={payload}\t.delay={delay}"));
    }
    request("flush\tas=p");
    request("flush\tas=q");
    let mut got: [Vec<usize>; 2] = [Vec::new(), Vec::new()];
    wait::until("all late messages", || {
        for (consumer, got) in consumers.iter().zip(&mut got) {
            while let Some(message) = request(&format!("receive\tas={consumer}\twithin=100")) {
                let payload = &message["payload"];
                let n: usize = payload[..2].parse().unwrap();
                assert_eq!(*payload, format!("{n:02}-").repeat(80_000));
                request(&format!("acknowledge\tas={consumer}\tpayload={payload}"));
                got.push(n);
            }
        }
        let all = got.concat().len();
        if all == MESSAGES / 2 { Ok(()) } else { Err(all) }
    });
    assert!(got.iter().all(|got| !got.is_empty()), "both consumers should receive messages: {got:?}");
    let mut all = got.concat();
    all.sort_unstable();
    assert_eq!(all, (0..MESSAGES).filter(|n| n % 4 < 2).collect::<Vec<_>>());
    weir.wait_for_backlog("public/default/t", "s", 0);
    let stats = weir.stats("public/default/t")["subscriptions"]["s"].clone();
    assert_eq!(stats["filterProcessedMsgCount"], MESSAGES, "each chunked message should count once: {stats}");
}

#[test]
fn key_shared_keeps_each_key_ordered_on_one_consumer() {
    check_keys(&["--batch", "1"]);
}

#[test]
fn key_shared_routes_key_based_batches() {
    check_keys(&["--batch", "50", "--by-key"]);
}
