//! Readers and seeks with the stock client. Reading must resume exactly at the requested position every time.

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, Message, entry, kind};
use weir_tests::python::{self, Script};
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/read";

/// A reader driver and the IDs of the messages that it published.
struct Reading {
    script: Script,
    ids: Vec<Value>,
}

impl Reading {
    /// Publishes `m0` to `m19` in batches of the given size.
    fn new(weir: &Weir, batch: usize) -> Option<Self> {
        let script = python::start("read.py", &[&weir.service_url(), TOPIC])?;
        let mut reading = Self { script, ids: Vec::new() };
        let texts: Vec<String> = (0..20).map(|n| format!("m{n}")).collect();
        let said = reading.tell(&json!({ "publish": texts, "batch": batch }));
        reading.ids = said["published"].as_array().expect("the reply lists the message IDs").clone();
        Some(reading)
    }

    #[track_caller]
    fn tell(&mut self, order: &Value) -> Value {
        self.script.send(&order.to_string());
        let said = self.script.json();
        assert_eq!(said["error"], Value::Null, "{order}");
        said
    }

    #[track_caller]
    fn read(&mut self, n: usize) -> Vec<String> {
        let said = self.tell(&json!({ "next": n }));
        serde_json::from_value(said["read"].clone()).expect("texts")
    }

    #[track_caller]
    fn available(&mut self) -> bool {
        self.tell(&json!({ "available": null }))["available"] == true
    }

    /// Returns the publish time of each message in Unix milliseconds. Each batch has a distinct time.
    #[track_caller]
    fn times(&mut self) -> Vec<u64> {
        let _ = self.tell(&json!({ "open": "earliest" }));
        let said = self.tell(&json!({ "next": self.ids.len() }));
        let _ = self.tell(&json!({ "close": null }));
        serde_json::from_value(said["times"].clone()).expect("times")
    }
}

/// Returns the payloads of `n` messages, starting at `first`.
fn from(first: usize, n: usize) -> Vec<String> {
    (first..first + n).map(|n| format!("m{n}")).collect()
}

/// Parameters of a seek test.
#[derive(Clone, Copy)]
struct Seeks {
    /// Whether the client is a reader. Only readers can check for available messages.
    reader: bool,
    inclusive: bool,
    /// Messages per batch.
    batch: usize,
    /// Whether other messages are published during the test.
    traffic: bool,
}

/// Performs and verifies 50 seeks of five kinds.
#[track_caller]
fn check_fifty_seeks(reading: &mut Reading, times: &[u64], seeks: Seeks) {
    let Seeks { reader, inclusive, batch, traffic } = seeks;
    for round in 0..10 {
        let at = 3 + round;
        let after = if inclusive { at } else { at + 1 };
        // All messages of a batch share one publish time.
        let begun = at / batch * batch;
        for (to, first) in [
            (reading.ids[at].clone(), after),
            (json!({ "time": times[at] }), begun),
            (json!("earliest"), 0),
            (json!({ "time": 0 }), 0),
        ] {
            let _ = reading.tell(&json!({ "seek": to }));
            assert!(!reader || reading.available(), "round {round}: after a seek to {to}");
            assert_eq!(reading.read(3), from(first, 3), "round {round}: after a seek to {to}");
        }
        let _ = reading.tell(&json!({ "seek": "latest" }));
        if traffic {
            let read: Vec<u64> = reading.read(3).iter().map(|text| text.parse().expect("traffic")).collect();
            assert_eq!(read, [read[0], read[0] + 1, read[0] + 2], "round {round}: after a seek to the end");
        } else if !inclusive {
            // For an inclusive reader, the client seeks back to the last message when it checks availability.
            assert!(!reading.available(), "round {round}: after a seek to the end");
        }
    }
}

#[track_caller]
fn check_reader(batch: usize, inclusive: bool) {
    let weir = Home::new().start();
    let Some(mut reading) = Reading::new(&weir, batch) else { return };
    let times = reading.times();
    for traffic in [false, true] {
        if traffic {
            let _ = reading.tell(&json!({ "traffic": true }));
        }
        let _ = reading.tell(&json!({ "open": "earliest", "inclusive": inclusive }));
        check_fifty_seeks(&mut reading, &times, Seeks { reader: true, inclusive, batch, traffic });
        let _ = reading.tell(&json!({ "close": null }));
    }
    let _ = reading.tell(&json!({ "traffic": false }));
    // The subscriptions that were retained across seeks are deleted with the readers.
    assert_eq!(weir.stats("public/default/read")["subscriptions"], json!({}));
}

#[test]
fn reader_resumes_at_seek_position() {
    check_reader(1, false);
}

#[test]
fn inclusive_batch_reader_resumes_at_seek_position() {
    check_reader(5, true);
}

#[track_caller]
fn check_consumer(shared: bool) {
    let weir = Home::new().start();
    let Some(mut reading) = Reading::new(&weir, 1) else { return };
    let times = reading.times();
    // Background traffic ensures that messages are in flight at every seek.
    let _ = reading.tell(&json!({ "traffic": true }));
    let _ = reading.tell(&json!({ "subscribe": "s", "shared": shared }));
    let seeks = Seeks { reader: false, inclusive: false, batch: 1, traffic: true };
    check_fifty_seeks(&mut reading, &times, seeks);
    let _ = reading.tell(&json!({ "traffic": false }));
}

#[test]
fn consumer_seeks_with_messages_in_flight() {
    check_consumer(false);
}

#[test]
fn shared_consumer_seeks_with_messages_in_flight() {
    check_consumer(true);
}

#[test]
fn reader_starts_at_or_after_start_message() {
    for batch in [1, 5] {
        let weir = Home::new().start();
        let Some(mut reading) = Reading::new(&weir, batch) else { return };
        for at in [0, 4, 5, 7, 19] {
            for inclusive in [true, false] {
                let place = reading.ids[at].clone();
                let _ = reading.tell(&json!({ "open": place, "inclusive": inclusive }));
                let first = if inclusive { at } else { at + 1 };
                assert_eq!(reading.available(), first < 20, "{at}, inclusive: {inclusive}");
                let n = (20 - first).min(6);
                assert_eq!(reading.read(n), from(first, n), "{at}, inclusive: {inclusive}");
                let _ = reading.tell(&json!({ "close": null }));
            }
        }
        let _ = reading.tell(&json!({ "open": "latest" }));
        assert!(!reading.available());
        let _ = reading.tell(&json!({ "publish": ["one more"] }));
        assert_eq!(reading.read(1), ["one more"]);
    }
}

/// The last accepted message is followed by filtered-out ones, and all were published before the reader
/// opened.
#[test]
fn inclusive_latest_reader_starts_at_last_accepted_message() {
    let weir = Home::new().start();
    let Some(mut reading) = Reading::new(&weir, 5) else { return };
    let config = json!({ "expression": "pass = 'yes'" }).to_string();
    let command = |arguments: &[&str], line: &str| {
        let mut running = weir.start_command(arguments);
        running.type_line(line);
        let output = running.end();
        assert!(output.status.success(), "{output:?}");
    };
    command(&["filter", "bind", "--topic", TOPIC, "weir.Sql92", "--config", &config], "");
    for (text, pass) in
        [("first", "pass=yes"), ("last", "pass=yes"), ("other", "pass=no"), ("another", "pass=no")]
    {
        command(&["produce", TOPIC, "-p", pass], text);
    }
    let _ = reading.tell(&json!({ "open": "latest", "inclusive": true }));
    assert!(reading.available());
    assert_eq!(reading.read(1), ["last"]);
    assert!(!reading.available());
    let _ = reading.tell(&json!({ "close": null }));
    let _ = reading.tell(&json!({ "open": "latest" }));
    assert!(!reading.available());
}

#[test]
fn empty_topic_has_no_last_message() {
    let weir = Home::new().start();
    let Some(script) = python::start("read.py", &[&weir.service_url(), TOPIC]) else { return };
    let mut reading = Reading { script, ids: Vec::new() };
    for place in ["earliest", "latest"] {
        let _ = reading.tell(&json!({ "open": place }));
        assert!(!reading.available(), "{place}");
        let _ = reading.tell(&json!({ "close": null }));
    }
    let _ = reading.tell(&json!({ "subscribe": "s" }));
    assert_eq!(reading.tell(&json!({ "last": null }))["last"], json!([-1, -1, -1]));
    let published = reading.tell(&json!({ "publish": ["a", "b"], "batch": 2 }));
    assert_eq!(reading.tell(&json!({ "last": null }))["last"], published["published"][1]);
}

/// The client acknowledges the entry before the first batch, which does not exist.
#[test]
fn cumulative_ack_within_first_batch_loses_nothing() {
    let weir = Home::new().start();
    let Some(_published) = Reading::new(&weir, 10) else { return };
    let url = weir.service_url();
    let consume = |more: &[&str]| -> Vec<String> {
        let script = python::start("consume.py", &[&[url.as_str(), TOPIC, "s"], more].concat()).unwrap();
        assert_eq!(script.json()["subscribed"], true);
        let received = script.rest();
        received.iter().map(|message| message["payload"].as_str().expect("a payload").to_owned()).collect()
    };
    assert_eq!(consume(&["--cumulative", "--count", "3"]), from(0, 3));
    assert_eq!(consume(&["--cumulative", "--count", "13"]), from(0, 13));
    assert_eq!(consume(&["--count", "10"]), from(10, 10));
}

/// weir never compacts topics, and Pulsar serves an uncompacted topic the same way.
#[test]
fn read_compacted_returns_all_messages() {
    let weir = Home::new().start();
    let Some(mut reading) = Reading::new(&weir, 1) else { return };
    let _ = reading.tell(&json!({ "open": "earliest", "compacted": true }));
    assert_eq!(reading.read(20), from(0, 20));
    let _ = reading.tell(&json!({ "close": null }));
    assert_eq!(reading.tell(&json!({ "table": { "a": "old" } }))["table"], json!({ "a": "old" }));
    let table = reading.tell(&json!({ "table": { "b": "other", "a": "new" } }));
    assert_eq!(table["table"], json!({ "a": "new", "b": "other" }));
}

/// Builds the SUBSCRIBE command of a reader.
fn reader(consumer: u64, request: u64) -> Fields {
    let body = Fields::new().bytes(1, TOPIC).bytes(2, "reader").int(3, 0).int(4, consumer);
    body.int(5, request).int(8, 0)
}

#[test]
fn close_consumer_precedes_seek_response() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 0..300 {
        assert_eq!(connection.publish(1, n, &entry("p", n, &[], b"x")).kind, kind::SEND_RECEIPT);
    }
    connection.send(kind::SUBSCRIBE, reader(2, 2));
    assert_eq!(connection.read().kind, kind::SUCCESS);
    for round in 3..103 {
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        connection.send(kind::SEEK, Fields::new().int(1, 2).int(2, round).int(4, 0));
        let mut ends = Vec::new();
        while ends.len() < 2 {
            let received = connection.read();
            if received.kind != kind::MESSAGE {
                ends.push(received.kind);
            }
        }
        assert_eq!(ends, [kind::CLOSE_CONSUMER, kind::SUCCESS]);
        // Subscribe from the latest position, as a stock reader does after a seek by time.
        connection.send(kind::SUBSCRIBE, reader(2, round));
        assert_eq!(connection.read().kind, kind::SUCCESS);
        connection.send(kind::GET_LAST_MESSAGE_ID, Fields::new().int(1, 2).int(2, round));
        let answer = connection.read();
        let id = |field| answer.body.message(field).map(|id: Message| (id.int(1), id.int(2)));
        let (last, mark_delete) = (id(1).unwrap(), id(3).unwrap());
        assert_eq!(
            (last.1, mark_delete.1),
            (Some(299), Some(u64::MAX)),
            "the cursor should be before the first entry: {answer:?}"
        );
        assert_eq!(last.0, mark_delete.0, "the cursor should be in the same ledger");
    }
}
