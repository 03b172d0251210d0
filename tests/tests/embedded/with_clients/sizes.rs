//! Messages up to a stock client's size limit, and larger ones sent in chunks.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, entry_of, error, kind};
use weir_tests::python;
use weir_tests::stock::Client;
use weir_tests::wait::TEST_TIMEOUT;
use weir_tests::weir::Home;

/// The default size limit that weir announces to clients.
const MAX_MESSAGE_SIZE: i64 = 5 << 20;

#[test]
fn every_size_the_stock_client_allows_is_accepted() {
    let weir = Home::new().start();
    // The client counts the payload and metadata but not the checksum or frame. An entry just below its limit
    // therefore exceeds the limit on the wire, as does every full chunk.
    let sizes = [
        MAX_MESSAGE_SIZE - 100,
        MAX_MESSAGE_SIZE - 40,
        MAX_MESSAGE_SIZE - 36,
        MAX_MESSAGE_SIZE - 33,
        MAX_MESSAGE_SIZE - 30,
        MAX_MESSAGE_SIZE - 25,
        MAX_MESSAGE_SIZE + 1,
    ];
    let sizes = sizes.map(|size| size.to_string());
    let mut arguments = vec![weir.service_url(), "persistent://public/default/large".to_owned()];
    arguments.extend(["--chunked".to_owned(), (12 << 20).to_string(), "--sizes".to_owned()]);
    arguments.extend(sizes);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let script = python::start("sizes.py", &arguments);
    let report = script.rest();
    let sizes_of =
        |field: &str| -> Vec<i64> { report.iter().filter_map(|line| line[field].as_i64()).collect() };
    let (sent, received) = (sizes_of("sent"), sizes_of("received"));
    assert!(sent.len() >= 4 && sent.contains(&(12 << 20)), "{report:?}");
    assert_eq!(sent, received, "{report:?}");
    assert!(report.iter().filter(|line| line["received"].is_i64()).all(|line| line["same"] == json!(true)));
    assert!(
        sizes_of("refused").contains(&(MAX_MESSAGE_SIZE + 1)),
        "the client should enforce the limit: {report:?}"
    );
    assert_eq!(report.iter().filter(|line| line["failed"] != Value::Null).count(), 0);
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
        let response = connection.publish(1, 0, &entry);
        let expected = if is_stored { kind::SEND_RECEIPT } else { kind::SEND_ERROR };
        assert_eq!(response.kind, expected, "{} bytes: {response:?}", entry.len());
        assert!(is_stored || response.body.int(3) == Some(error::NOT_ALLOWED), "{response:?}");
    }
    let mut java = Client::Java("4.2.4").start(&weir.service_url());
    java.request(&format!("consume\tas=c\ttopic={TOPIC}\tsubscription=s")).unwrap();
    let received =
        java.request(&format!("receive\tas=c\twithin={}", (TEST_TIMEOUT / 2).as_millis())).unwrap();
    assert_eq!(received.unwrap()["payload"].len(), LIMIT);
}
