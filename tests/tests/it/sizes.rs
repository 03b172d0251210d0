//! Messages up to a stock client's size limit, and larger ones sent in chunks.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, entry_of, error, kind};
use weir_tests::python;
use weir_tests::stock::Client;
use weir_tests::wait::PATIENCE;
use weir_tests::weir::Home;

/// The default size limit that weir announces to clients.
const MAX: i64 = 5 << 20;

#[test]
fn every_size_the_stock_client_allows_is_accepted() {
    let weir = Home::new().start();
    // The client counts the payload and metadata but not the checksum or frame. An entry just below its limit
    // therefore exceeds the limit on the wire, as does every full chunk.
    let sizes = [MAX - 100, MAX - 40, MAX - 36, MAX - 33, MAX - 30, MAX - 25, MAX + 1];
    let sizes = sizes.map(|size| size.to_string());
    let mut arguments = vec![weir.service_url(), "persistent://public/default/large".to_owned()];
    arguments.extend(["--chunked".to_owned(), (12 << 20).to_string(), "--sizes".to_owned()]);
    arguments.extend(sizes);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let Some(script) = python::start("sizes.py", &arguments) else { return };
    let said = script.rest();
    let of = |what: &str| -> Vec<i64> { said.iter().filter_map(|line| line[what].as_i64()).collect() };
    let (sent, received) = (of("sent"), of("received"));
    assert!(sent.len() >= 4 && sent.contains(&(12 << 20)), "{said:?}");
    assert_eq!(sent, received, "{said:?}");
    assert!(said.iter().filter(|line| line["received"].is_i64()).all(|line| line["same"] == json!(true)));
    assert!(of("refused").contains(&(MAX + 1)), "the client should enforce the limit: {said:?}");
    assert_eq!(said.iter().filter(|line| line["failed"] != Value::Null).count(), 0);
}

#[test]
fn largest_stored_entry_reaches_stock_consumer() {
    const TOPIC: &str = "persistent://public/default/largest";
    const LIMIT: usize = 64 << 10;
    /// The largest frame that clients accept, less the overhead of a MESSAGE without an `ack_set`.
    const LARGEST: usize = LIMIT + 10_240 - 128;
    let weir = Home::new().set("limits.max-message-size=64KiB").start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let metadata = || Fields::new().bytes(1, "p").int(2, 0).int(3, 1);
    let payload = vec![b'x'; LIMIT];
    // Pad the key so that the entry has the given size.
    let padded = |metadata: Fields, bytes: usize| {
        let with_key = |length| entry_of(metadata.clone().bytes(6, "k".repeat(length)), &payload);
        with_key(1000 + bytes - with_key(1000).len())
    };
    // An `ack_set` needs 11 bytes per 64 messages of a batch.
    for (entry, is_stored) in [
        (entry_of(metadata(), &vec![b'x'; LIMIT + 1]), false),
        (padded(metadata(), LARGEST - 10), false),
        (padded(metadata(), LARGEST - 11), true),
        (padded(metadata().int(11, 6400), LARGEST - 1099), false),
        (padded(metadata().int(11, 6400), LARGEST - 1100), true),
    ] {
        let answer = connection.publish(1, 0, &entry);
        let expected = if is_stored { kind::SEND_RECEIPT } else { kind::SEND_ERROR };
        assert_eq!(answer.kind, expected, "{} bytes: {answer:?}", entry.len());
        assert!(is_stored || answer.body.int(3) == Some(error::NOT_ALLOWED), "{answer:?}");
    }
    let Some(mut java) = Client::Java("4.2.4").start(&weir.service_url()) else { return };
    java.ask(&format!("consume\tas=c\ttopic={TOPIC}\tsubscription=s")).unwrap();
    let received = java.ask(&format!("receive\tas=c\twithin={}", (PATIENCE / 2).as_millis())).unwrap();
    assert_eq!(received.unwrap()["payload"].len(), LIMIT);
}
