//! Readers and seeks with the stock client. Reading must resume exactly at the requested position every time.

use serde_json::{Value, json};
use weir_tests::python::{self, Script};
use weir_tests::stock::Client;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;
use crate::embedded::readers::TOPIC;

/// A reader driver and the IDs of the messages that it published.
struct ReaderDriver {
    script: Script,
    ids: Vec<Value>,
}

impl ReaderDriver {
    /// Publishes `m0` to `m19` in batches of the given size.
    fn new(weir: &Weir, batch: usize) -> Self {
        let script = python::start("read.py", &[&weir.service_url(), TOPIC]);
        let mut driver = Self { script, ids: Vec::new() };
        let texts: Vec<String> = (0..20).map(|n| format!("m{n}")).collect();
        let reply = driver.command(&json!({ "publish": texts, "batch": batch }));
        driver.ids = reply["published"].as_array().expect("the reply lists the message IDs").clone();
        driver
    }

    #[track_caller]
    fn command(&mut self, request: &Value) -> Value {
        self.script.send(&request.to_string());
        let reply = self.script.json();
        assert_eq!(reply["error"], Value::Null, "{request}");
        reply
    }

    #[track_caller]
    fn read(&mut self, n: usize) -> Vec<String> {
        let reply = self.command(&json!({ "next": n }));
        serde_json::from_value(reply["read"].clone()).expect("texts")
    }

    #[track_caller]
    fn available(&mut self) -> bool {
        self.command(&json!({ "available": null }))["available"] == true
    }

    /// Returns the publish time of each message in Unix milliseconds. Each batch has a distinct time.
    #[track_caller]
    fn times(&mut self) -> Vec<u64> {
        let _ = self.command(&json!({ "open": "earliest" }));
        let reply = self.command(&json!({ "next": self.ids.len() }));
        let _ = self.command(&json!({ "close": null }));
        serde_json::from_value(reply["times"].clone()).expect("times")
    }
}

/// Returns the payloads of `n` messages, starting at `first`.
fn payload_range(first: usize, n: usize) -> Vec<String> {
    (first..first + n).map(|n| format!("m{n}")).collect()
}

/// Parameters of a seek test.
#[derive(Clone, Copy)]
struct SeekOptions {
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
fn check_fifty_seeks(driver: &mut ReaderDriver, times: &[u64], options: SeekOptions) {
    let SeekOptions { reader, inclusive, batch, traffic } = options;
    for round in 0..10 {
        let at = 3 + round;
        let after = if inclusive { at } else { at + 1 };
        // All messages of a batch share one publish time.
        let batch_start = at / batch * batch;
        for (to, first) in [
            (driver.ids[at].clone(), after),
            (json!({ "time": times[at] }), batch_start),
            (json!("earliest"), 0),
            (json!({ "time": 0 }), 0),
        ] {
            let _ = driver.command(&json!({ "seek": to }));
            assert!(!reader || driver.available(), "round {round}: after a seek to {to}");
            assert_eq!(driver.read(3), payload_range(first, 3), "round {round}: after a seek to {to}");
        }
        let _ = driver.command(&json!({ "seek": "latest" }));
        if traffic {
            let read: Vec<u64> = driver.read(3).iter().map(|text| text.parse().expect("traffic")).collect();
            assert_eq!(read, [read[0], read[0] + 1, read[0] + 2], "round {round}: after a seek to the end");
        } else if !inclusive {
            // For an inclusive reader, the client seeks back to the last message when it checks availability.
            assert!(!driver.available(), "round {round}: after a seek to the end");
        }
    }
}

#[track_caller]
fn check_reader(batch: usize, inclusive: bool) {
    let weir = Home::new().start();
    let mut driver = ReaderDriver::new(&weir, batch);
    let times = driver.times();
    for traffic in [false, true] {
        if traffic {
            let _ = driver.command(&json!({ "traffic": true }));
        }
        let _ = driver.command(&json!({ "open": "earliest", "inclusive": inclusive }));
        check_fifty_seeks(&mut driver, &times, SeekOptions { reader: true, inclusive, batch, traffic });
        let _ = driver.command(&json!({ "close": null }));
    }
    let _ = driver.command(&json!({ "traffic": false }));
    // The subscriptions that were retained across seeks are deleted with the readers.
    assert_eq!(weir.stats("public/default/read")["subscriptions"], json!({}));
}

#[test]
fn reader_can_tell_where_a_batch_ends() {
    let weir = Home::new().start();
    Driver::start(Client::Java("4.2.4"), &weir.service_url()).check_ends_of_batches(TOPIC, |expression| {
        let filter = json!({ "class": "weir.Cel", "config": { "expression": expression } });
        let _ = weir.put("/weir/v1/bindings", &json!({ "topic": TOPIC, "filters": [filter] })).ok();
    });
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
    let mut driver = ReaderDriver::new(&weir, 1);
    let times = driver.times();
    // Background traffic ensures that messages are in flight at every seek.
    let _ = driver.command(&json!({ "traffic": true }));
    let _ = driver.command(&json!({ "subscribe": "s", "shared": shared }));
    let options = SeekOptions { reader: false, inclusive: false, batch: 1, traffic: true };
    check_fifty_seeks(&mut driver, &times, options);
    let _ = driver.command(&json!({ "traffic": false }));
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
        let mut driver = ReaderDriver::new(&weir, batch);
        for at in [0, 4, 5, 7, 19] {
            for inclusive in [true, false] {
                let position = driver.ids[at].clone();
                let _ = driver.command(&json!({ "open": position, "inclusive": inclusive }));
                let first = if inclusive { at } else { at + 1 };
                assert_eq!(driver.available(), first < 20, "{at}, inclusive: {inclusive}");
                let n = (20 - first).min(6);
                assert_eq!(driver.read(n), payload_range(first, n), "{at}, inclusive: {inclusive}");
                let _ = driver.command(&json!({ "close": null }));
            }
        }
        let _ = driver.command(&json!({ "open": "latest" }));
        assert!(!driver.available());
        let _ = driver.command(&json!({ "publish": ["one more"] }));
        assert_eq!(driver.read(1), ["one more"]);
    }
}

/// The last accepted message is followed by filtered-out ones, and all were published before the reader
/// opened.
#[test]
fn inclusive_latest_reader_starts_at_last_accepted_message() {
    let weir = Home::new().start();
    let mut driver = ReaderDriver::new(&weir, 5);
    let config = json!({ "expression": "pass = 'yes'" }).to_string();
    let command = |arguments: &[&str], line: &str| {
        let mut running = weir.start_command(arguments);
        running.write_line(line);
        let output = running.end();
        assert!(output.status.success(), "{output:?}");
    };
    command(&["filter", "bind", "--topic", TOPIC, "weir.Sql92", "--config", &config], "");
    for (text, pass) in
        [("first", "pass=yes"), ("last", "pass=yes"), ("other", "pass=no"), ("another", "pass=no")]
    {
        command(&["produce", TOPIC, "-p", pass], text);
    }
    let _ = driver.command(&json!({ "open": "latest", "inclusive": true }));
    assert!(driver.available());
    assert_eq!(driver.read(1), ["last"]);
    assert!(!driver.available());
    let _ = driver.command(&json!({ "close": null }));
    let _ = driver.command(&json!({ "open": "latest" }));
    assert!(!driver.available());
}

#[test]
fn empty_topic_has_no_last_message() {
    let weir = Home::new().start();
    let script = python::start("read.py", &[&weir.service_url(), TOPIC]);
    let mut driver = ReaderDriver { script, ids: Vec::new() };
    for position in ["earliest", "latest"] {
        let _ = driver.command(&json!({ "open": position }));
        assert!(!driver.available(), "{position}");
        let _ = driver.command(&json!({ "close": null }));
    }
    let _ = driver.command(&json!({ "subscribe": "s" }));
    assert_eq!(driver.command(&json!({ "last": null }))["last"], json!([-1, -1, -1]));
    let published = driver.command(&json!({ "publish": ["a", "b"], "batch": 2 }));
    assert_eq!(driver.command(&json!({ "last": null }))["last"], published["published"][1]);
}

/// The client acknowledges the entry before the first batch, which does not exist.
#[test]
fn cumulative_ack_within_first_batch_loses_nothing() {
    let weir = Home::new().start();
    let _published = ReaderDriver::new(&weir, 10);
    let url = weir.service_url();
    let consume = |extra_arguments: &[&str]| -> Vec<String> {
        let script = python::start("consume.py", &[&[url.as_str(), TOPIC, "s"], extra_arguments].concat());
        assert_eq!(script.json()["subscribed"], true);
        let received = script.rest();
        received.iter().map(|message| message["payload"].as_str().expect("a payload").to_owned()).collect()
    };
    assert_eq!(consume(&["--cumulative", "--count", "3"]), payload_range(0, 3));
    assert_eq!(consume(&["--cumulative", "--count", "13"]), payload_range(0, 13));
    assert_eq!(consume(&["--count", "10"]), payload_range(10, 10));
}

/// weir never compacts topics, and Pulsar serves an uncompacted topic the same way.
#[test]
fn read_compacted_returns_all_messages() {
    let weir = Home::new().start();
    let mut driver = ReaderDriver::new(&weir, 1);
    let _ = driver.command(&json!({ "open": "earliest", "compacted": true }));
    assert_eq!(driver.read(20), payload_range(0, 20));
    let _ = driver.command(&json!({ "close": null }));
    assert_eq!(driver.command(&json!({ "table": { "a": "old" } }))["table"], json!({ "a": "old" }));
    let table = driver.command(&json!({ "table": { "b": "other", "a": "new" } }));
    assert_eq!(table["table"], json!({ "a": "new", "b": "other" }));
}
