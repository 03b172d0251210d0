//! Pattern subscriptions with topics that are created, deleted and recreated, and with unusual names. Checks
//! both the listings and what the stock Python client receives.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, error, kind};
use weir_tests::python::{self, Script};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::{Home, Weir};

use crate::embedded::patterns::{TOPICS, create, encoded, full_name, list, listed, publish};

fn delete(weir: &Weir, local: &str, more: &str) {
    let path = format!("{TOPICS}/{}{more}?force=true", encoded(local));
    let _ = weir.call("DELETE", &path, b"").ok();
}

/// Starts a stock pattern consumer that discovers topics every second and reads from the earliest position.
fn follow(weir: &Weir, pattern: &str, subscription: &str) -> Script {
    let (url, pattern) = (weir.service_url(), full_name(pattern));
    let consumer = python::start("consume.py", &[&url, &pattern, subscription, "--pattern", "--period", "1"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    consumer
}

fn payload(message: &Value) -> String {
    message["payload"].as_str().unwrap().to_owned()
}

#[test]
fn topic_names_are_preserved_everywhere() {
    let weir = Home::new().start();
    let consumer = follow(&weir, ".*", "all");
    let mut connection = Connection::open(weir.pulsar);
    let names = ["a:b", "a b", "100%", "a%2Fb", "a+b", "grüße", "𝛼", "a/b"];
    for (n, name) in names.iter().enumerate() {
        // Half of the topics are created through REST; the others are auto-created by a producer.
        if n % 2 == 0 {
            create(&weir, name, None);
        }
        publish(&mut connection, &full_name(name), n as u64 + 1, name);
    }
    let mut expected = names.map(full_name);
    expected.sort();
    assert_eq!(listed(&weir), expected);
    let mut by_binary = list(&mut connection, 1, None).body.texts(2);
    by_binary.sort();
    assert_eq!(by_binary, expected);

    let mut received: Vec<String> = names.iter().map(|_| payload(&consumer.json())).collect();
    received.sort();
    let mut sorted = names;
    sorted.sort_unstable();
    assert_eq!(received, sorted);
    drop(consumer);
    for name in names {
        let stats = weir.stats(&format!("public/default/{}", encoded(name)));
        assert_eq!(stats["msgInCounter"], 1, "{name}: {stats}");
        delete(&weir, name, "");
    }
    assert_eq!(listed(&weir), [""; 0]);
    // Names that could not be addressed later are rejected.
    for name in ["", "a\u{7}b", ".."] {
        let response = connection.producer(&full_name(name), 99, 99);
        assert_eq!(response.body.int(2), Some(error::INVALID_TOPIC_NAME), "{name:?}: {response:?}");
    }
}

#[test]
fn pattern_matches_whole_base_name() {
    let weir = Home::new().start();
    create(&weir, "tp", Some(3));
    let partitions = ["tp-partition-0", "tp-partition-1", "tp-partition-2"];
    let mut connection = Connection::open(weir.pulsar);
    for (n, topic) in partitions.iter().chain(&["tp2", "xtp"]).enumerate() {
        publish(&mut connection, &full_name(topic), n as u64 + 1, topic);
    }
    let cases = [("tp", vec![]), ("tp$", vec![]), ("tp.*", vec!["tp2"]), (".*tp", vec!["xtp"])];
    let consumers = cases.clone().map(|(pattern, _)| follow(&weir, pattern, &format!("s{pattern}")));
    for ((pattern, more), consumer) in cases.into_iter().zip(consumers) {
        let expected = [&partitions[..], &more].concat();
        for start in ["", "^"] {
            let response = list(&mut connection, 1, Some(&format!("{start}{}", full_name(pattern))));
            let mut names = response.body.texts(2);
            names.sort();
            let expected: Vec<String> = expected.iter().map(|local| full_name(local)).collect();
            assert_eq!((names, response.body.int(3)), (expected, Some(1)), "{start}{pattern}");
        }
        let subscription = format!("s{pattern}");
        for topic in partitions.iter().chain(&["tp2", "xtp"]) {
            let path = format!("public/default/{topic}");
            if expected.contains(topic) {
                weir.wait_for_backlog(&path, &subscription, 0);
            } else {
                assert_eq!(weir.stats(&path)["subscriptions"].get(&subscription), None, "{pattern}, {topic}");
            }
        }
        // Each message arrives exactly once.
        let mut received: Vec<String> = consumer.rest().iter().map(payload).collect();
        received.sort();
        assert_eq!(received, expected, "{pattern}");
    }
}

/// Deletes and recreates a topic while a consumer of `x.*` is running. `next` returns that consumer's next
/// payload within a timeout.
pub(crate) fn check_recreated_topic(weir: &Weir, mut next: impl FnMut(Duration) -> Option<String>) {
    let mut connection = Connection::open(weir.pulsar);
    publish(&mut connection, &full_name("x1-partition-1"), 1, "old");
    assert_eq!(next(TEST_TIMEOUT).as_deref(), Some("old"));

    delete(weir, "x1", "/partitions");
    let (mut sent, mut received) = (0, Vec::new());
    // Discovering a topic created after the deletion proves that the client has refreshed its list.
    publish(&mut connection, &full_name("x3"), 2, "x3");
    while !received.contains(&"x3".to_owned()) {
        sent += 1;
        publish(&mut connection, &full_name("x2"), 3, &format!("x2 {sent}"));
        received.extend(next(Duration::from_millis(100)));
    }
    assert_eq!(listed(weir), [full_name("x2"), full_name("x3")]);
    let body = Fields::new().bytes(1, full_name("x1")).bytes(2, "s").int(3, 0).int(4, 7).int(5, 8).int(15, 0);
    connection.send(kind::SUBSCRIBE, body);
    let rejected = connection.read();
    assert_eq!((rejected.body.int(1), rejected.body.int(2)), (Some(8), Some(error::TOPIC_NOT_FOUND)));

    create(weir, "x1", Some(3));
    for partition in 0..3 {
        let topic = full_name(&format!("x1-partition-{partition}"));
        publish(&mut connection, &topic, 10 + partition, &format!("new {partition}"));
    }
    let is_new = |payload: &String| payload.starts_with("new");
    while received.iter().filter(|payload| is_new(payload)).count() < 3 {
        received.push(next(TEST_TIMEOUT).expect("the recreated topic is consumed"));
    }
    // Whatever else a topic delivers precedes its marker.
    let topics = ["x1-partition-0", "x1-partition-1", "x1-partition-2", "x2", "x3"];
    for topic in topics {
        publish(&mut connection, &full_name(topic), 20, "marker");
    }
    while received.iter().filter(|payload| *payload == "marker").count() < topics.len() {
        received.push(next(TEST_TIMEOUT).expect("each topic delivers its marker"));
    }
    received.retain(|payload| payload != "marker");
    let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
    received.iter().for_each(|payload| *counts.entry(payload).or_default() += 1);
    assert!(counts.values().all(|counts| *counts == 1), "each message should arrive once: {counts:?}");
    assert_eq!(counts.len(), sent + 4, "no message should be lost: {counts:?}");
    let other_topic: Vec<&String> = received.iter().filter(|payload| payload.starts_with("x2")).collect();
    let expected: Vec<String> = (1..=sent).map(|n| format!("x2 {n}")).collect();
    assert_eq!(other_topic, expected.iter().collect::<Vec<_>>(), "the other topic should be unaffected");
}

#[test]
fn deleted_topic_stays_deleted_and_recreated_one_is_consumed_from_start() {
    // Uses a client that is not JVM-based.
    let weir = Home::new().start();
    create(&weir, "x1", Some(2));
    create(&weir, "x2", None);
    let consumer = follow(&weir, "x.*", "s");
    check_recreated_topic(&weir, |time| {
        consumer.line_within(time).map(|line| payload(&serde_json::from_str(&line).unwrap()))
    });
}

#[test]
fn failed_listing_does_not_make_client_unsubscribe() {
    let weir = Home::new().set("listing.max-topics=3").start();
    create(&weir, "x", Some(1));
    let consumer = follow(&weir, "x.*", "s");
    let mut connection = Connection::open(weir.pulsar);
    publish(&mut connection, &full_name("x-partition-0"), 1, "before");
    assert_eq!(payload(&consumer.json()), "before");
    // Exceed the listing limit, so that several of the client's discoveries fail.
    create(&weir, "more", Some(5));
    let failed = weir.metric("weir_listings_failed_total");
    wait::until("listings to fail", || match weir.metric("weir_listings_failed_total") {
        now if now >= failed + 3 => Ok(()),
        now => Err(now),
    });
    assert!(weir.stats("public/default/x-partition-0")["subscriptions"]["s"].is_object());
    publish(&mut connection, &full_name("x-partition-0"), 1, "meanwhile");
    assert_eq!(payload(&consumer.json()), "meanwhile");
    delete(&weir, "more", "/partitions");
    publish(&mut connection, &full_name("x2"), 2, "after");
    assert_eq!(payload(&consumer.json()), "after");
    assert_eq!(consumer.rest(), Vec::<Value>::new());
}

#[test]
fn non_persistent_topic_delivers_to_connected_consumers() {
    let weir = Home::new().start();
    let (url, topic) = (weir.service_url(), "non-persistent://public/default/now");
    let consumer = python::start("consume.py", &[&*url, topic, "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    let mut producing = python::start("produce.py", &[&*url, topic, "--batch", "2"]);
    for n in 0..4 {
        producing.send(&json!({ "payload": n.to_string() }).to_string());
    }
    assert_eq!(producing.rest().len(), 4, "the producer should get a receipt for each message");
    for n in 0..4 {
        assert_eq!(payload(&consumer.json()), n.to_string());
    }
    let stats = weir.get("/admin/v2/non-persistent/public/default/now/stats");
    assert_eq!((&stats["msgInCounter"], &stats["msgDropCounter"]), (&json!(4), &json!(0)), "{stats}");
    // Each listing mode returns the topics of its domain.
    let topics = |mode: &str| weir.get(&format!("/admin/v2/namespaces/public/default/topics?mode={mode}"));
    create(&weir, "stored", None);
    assert_eq!(topics("PERSISTENT"), json!([full_name("stored")]));
    assert_eq!(topics("NON_PERSISTENT"), json!([topic]));
    assert_eq!(topics("ALL"), json!([topic, full_name("stored")]));

    // A filter that is slower than a burst loses none of it.
    weir.bind(topic, "s", "weir.Cel", &json!({ "expression": "payload >= 0" }), "withhold");
    let mut producing = python::start("produce.py", &[&*url, topic, "--batch", "100"]);
    (0..900).for_each(|n| producing.send(&json!({ "payload": n.to_string() }).to_string()));
    assert_eq!(producing.rest().len(), 900);
    (0..900).for_each(|n| assert_eq!(payload(&consumer.json()), n.to_string()));
    assert_eq!(consumer.rest(), Vec::<Value>::new());
}
