//! Listings with a pattern: their size limit, and patterns that weir cannot apply.

pub(crate) mod with_clients;

use std::thread;

use serde_json::json;
use weir_tests::process;
use weir_tests::pulsar::{Connection, Fields, Received, entry, error, kind};
use weir_tests::weir::{Home, Weir};

pub(crate) const TOPICS: &str = "/admin/v2/persistent/public/default";

pub(crate) fn full_name(local: &str) -> String {
    format!("persistent://public/default/{local}")
}

/// Percent-encodes a URL path segment.
pub(crate) fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}

pub(crate) fn create(weir: &Weir, local: &str, partitions: Option<u32>) {
    let (path, body) = match partitions {
        None => (format!("{TOPICS}/{}", encoded(local)), json!({})),
        Some(n) => (format!("{TOPICS}/{}/partitions", encoded(local)), json!(n)),
    };
    let _ = weir.put(&path, &body).ok();
}

/// Returns the sorted full topic names from the REST listing.
pub(crate) fn listed(weir: &Weir) -> Vec<String> {
    let listed = weir.get(TOPICS);
    let mut names: Vec<String> =
        listed.as_array().unwrap().iter().map(|name| name.as_str().unwrap().to_owned()).collect();
    names.sort();
    names
}

/// Sends GET_TOPICS_OF_NAMESPACE and returns the response, which may be an error.
pub(crate) fn list(connection: &mut Connection, request: u64, pattern: Option<&str>) -> Received {
    let mut body = Fields::new().int(1, request).bytes(2, "public/default");
    if let Some(pattern) = pattern {
        body = body.bytes(4, pattern);
    }
    connection.send(kind::GET_TOPICS_OF_NAMESPACE, body);
    connection.read()
}

pub(crate) fn publish(connection: &mut Connection, topic: &str, producer: u64, payload: &str) {
    let response = connection.producer(topic, producer, producer);
    assert_eq!(response.kind, kind::PRODUCER_SUCCESS, "{topic}: {response:?}");
    let response = connection.publish(producer, 0, &entry("p", 0, &[], payload.as_bytes()));
    assert_eq!(response.kind, kind::SEND_RECEIPT, "{topic}: {response:?}");
    connection.send(kind::CLOSE_PRODUCER, Fields::new().int(1, producer).int(2, 1));
    connection.read();
}

#[test]
fn oversized_listing_fails_but_succeeds_with_pattern() {
    // 60,000 names of about 100 bytes each. The memory budget fits two full lists, so 50 concurrent requests
    // must queue.
    const LISTING_MEMORY: u64 = 32 << 20;
    let weir = Home::new().set("listing.memory=32MiB").set("listing.memory-timeout=2m").start();
    for n in 0..60 {
        create(&weir, &format!("{}-{n:02}", "x".repeat(60)), Some(1000));
    }
    create(&weir, "few", Some(10));
    let check = |connection: &mut Connection, request: u64| {
        let all = list(connection, request, None);
        assert_eq!((all.kind, all.body.int(1)), (kind::ERROR, Some(request)));
        assert!(all.body.text(3).contains("narrow the request with a pattern or properties"), "{all:?}");
        let few = list(connection, request + 1, Some(&full_name("few")));
        assert_eq!((few.body.int(1), few.body.texts(2).len()), (Some(request + 1), 10));
    };
    check(&mut Connection::open(weir.pulsar), 1);
    assert_eq!(listed(&weir).len(), 60_010);
    let mut consumer = Connection::open(weir.pulsar);
    assert_eq!(consumer.subscribe(&full_name("beside"), "s", 1, 1).kind, kind::SUCCESS);
    consumer.send(kind::FLOW, Fields::new().int(1, 1).int(2, 1000));
    let before = weir.resident();
    thread::scope(|scope| {
        let requesters = (0..50).map(|_| scope.spawn(|| check(&mut Connection::open(weir.pulsar), 7)));
        let requesters: Vec<_> = requesters.collect();
        // Other traffic continues meanwhile.
        let mut connection = Connection::open(weir.pulsar);
        for n in 1..=20 {
            publish(&mut connection, &full_name("beside"), n, "x");
            consumer.read_kind(kind::MESSAGE);
            let grown = weir.resident().saturating_sub(before);
            assert!(grown < 6 * LISTING_MEMORY, "weir grew by {} MiB", grown >> 20);
        }
        requesters.into_iter().for_each(|requester| requester.join().unwrap());
    });
}

#[test]
fn unsupported_pattern_is_reported_as_not_applied() {
    let weir = Home::new().start();
    let long = "a".repeat(200);
    create(&weir, "few", None);
    for n in 0..10 {
        create(&weir, &format!("{long}{n}"), Some(100));
    }
    let mut connection = Connection::open(weir.pulsar);
    let watch = |connection: &mut Connection, pattern: &str| {
        let body = Fields::new().int(1, 9).int(2, 1).bytes(3, "public/default").bytes(4, pattern);
        connection.send(kind::WATCH_TOPIC_LIST, body);
        connection.read()
    };
    // A listing returns all topics and leaves filtering to the client. A watch has no such flag, so it is
    // rejected.
    for pattern in [full_name(&"x".repeat(1000)), full_name("(?<!x.*).*"), full_name(r"(f)e\1.*")] {
        let response = list(&mut connection, 1, Some(&pattern));
        assert_eq!((response.body.texts(2).len(), response.body.int(3)), (1001, Some(0)), "{pattern}");
        let rejected = watch(&mut connection, &pattern);
        let code = (rejected.kind, rejected.body.int(1), rejected.body.int(2));
        assert_eq!(code, (kind::ERROR, Some(9), Some(error::NOT_ALLOWED)), "{pattern}");
    }
    let invalid = list(&mut connection, 2, Some(&full_name("(")));
    assert_eq!((invalid.kind, invalid.body.int(1)), (kind::ERROR, Some(2)));
    assert_eq!(watch(&mut connection, &full_name("(")).body.int(2), Some(error::INVALID_TOPIC_NAME));
    // Bounded repetitions are evaluated, and nested quantifiers cannot tie up a CPU.
    let few = list(&mut connection, 3, Some(&full_name("[a-z]{1,8}")));
    assert_eq!((few.body.texts(2), few.body.int(3)), (vec![full_name("few")], Some(1)));
    assert_eq!(list(&mut connection, 3, Some(&full_name("f{1,8}.*"))).body.texts(2), [full_name("few")]);
    assert_eq!(watch(&mut connection, &full_name("f{1,8}.*")).kind, kind::WATCH_TOPIC_LIST_SUCCESS);
    let cpu_before = process::cpu(weir.pid());
    let nested = list(&mut connection, 4, Some(&full_name("(a+)+!")));
    assert_eq!(nested.kind, kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, "{nested:?}");
    let cpu_seconds = process::cpu(weir.pid()) - cpu_before;
    assert!(cpu_seconds < 10.0, "{cpu_seconds}");
}
