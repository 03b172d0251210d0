//! End-to-end tests on real data. The stock client publishes flights, and an extension from the plugin
//! directory filters them, is replaced under traffic, and survives `kill -9`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::flights::{self, Flight};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/flights";
const SHORT_TOPIC: &str = "public/default/flights";
/// Number of rows to publish, about the first two weeks of January.
const ROWS: usize = 12_000;
const LATE: &str = "demo.LateFlights";
const SWAP: &str = "demo.Swap";

fn subscribe(weir: &Weir, subscription: &str, options: &[&str]) -> Script {
    let url = weir.service_url();
    let mut arguments = vec![url.as_str(), TOPIC, subscription];
    arguments.extend_from_slice(options);
    let script = python::start("consume.py", &arguments);
    assert_eq!(script.json(), json!({ "subscribed": true }));
    script
}

fn publish(weir: &Weir, options: &[&str]) -> Script {
    let (url, rows) = (weir.service_url(), ROWS.to_string());
    let mut arguments = vec!["publish", url.as_str(), TOPIC, "--count", &rows];
    arguments.extend_from_slice(options);
    python::start("flights.py", &arguments)
}

/// Returns the row number of a message.
fn row(message: &Value) -> u64 {
    message["properties"]["n"].as_str().and_then(|n| n.parse().ok()).expect("each flight is numbered")
}

/// Reference result: the rows delayed by more than `minutes`.
fn later_than(minutes: i64, flights: &[Flight]) -> Vec<u64> {
    let late = flights.iter().filter(|flight| flight.delay.is_some_and(|delay| delay > minutes));
    late.map(|flight| flight.row).collect()
}

/// Copies an artifact to the plugin directory and waits until it is active.
fn install(weir: &Weir, class: &str, name: &str, form: Form) {
    let artifact = artifacts::read(name, form);
    weir.home().install_plugin(&format!("{name}.{}", form.file_extension()), &artifact);
    weir.wait_until_active(class, &artifact);
}

/// Checks that exactly the late flights arrive, once and in order, even if weir is killed halfway.
fn check_late_flights(form: Form) {
    let flights = flights::read(ROWS);
    let late = later_than(60, &flights);
    assert!(late.len() > 200, "the data set should have more late flights: {}", late.len());
    let weir = Home::new().set("plugins.poll=100ms").start();
    install(&weir, LATE, "late-flights", form);
    weir.bind(TOPIC, "late", LATE, &json!({ "minutes": 60 }), "withhold");
    for subscription in ["late", "all"] {
        assert_eq!(subscribe(&weir, subscription, &["--count", "0"]).rest(), Vec::<Value>::new());
    }
    let published = publish(&weir, &["--compression", "lz4"]).rest();
    assert_eq!(published.len(), ROWS);

    // Consume half of them, kill weir, then consume the rest.
    let half = late.len() / 2;
    // Acknowledge by batch index; otherwise the client acknowledges a batch only with its last message.
    let first = subscribe(&weir, "late", &["--count", &half.to_string(), "--batch-index-ack"]).rest();
    assert_eq!(first.iter().map(row).collect::<Vec<_>>(), late[..half]);
    let backlog_before = settled_backlog(&weir, "late");
    let weir = weir.kill().start();
    let backlog = weir.backlog(SHORT_TOPIC, "late");
    assert!(
        backlog <= backlog_before,
        "acknowledgements should survive: the backlog was {backlog_before} and is now {backlog}"
    );
    let rest = subscribe(&weir, "late", &[]);
    weir.wait_for_backlog(SHORT_TOPIC, "late", 0);
    let rest = rest.rest();
    assert_eq!(
        rest.iter().map(row).collect::<Vec<_>>(),
        late[half..],
        "delivery should resume at the cursor"
    );

    // A subscription without a binding receives all rows.
    let all = subscribe(&weir, "all", &["--count", &ROWS.to_string()]).rest();
    assert_eq!(all.iter().map(row).collect::<Vec<_>>(), (0..ROWS as u64).collect::<Vec<_>>());
}

/// Returns the backlog once it is stable over several polls. The client requests no acknowledgement receipts,
/// so this is the only sign that its acknowledgements have arrived.
fn settled_backlog(weir: &Weir, subscription: &str) -> u64 {
    let (mut last, mut stable_polls) = (u64::MAX, 0);
    wait::until("the acknowledgements to arrive", || {
        let backlog = weir.backlog(SHORT_TOPIC, subscription);
        stable_polls = if backlog == last { stable_polls + 1 } else { 0 };
        last = backlog;
        if stable_polls >= 10 { Ok(backlog) } else { Err(backlog) }
    })
}

/// Checks that exactly one version evaluates each row. `odd` passes odd numbers and `even` even ones, so the
/// deliveries reveal the version. A lost or twice-evaluated row appears as an extra version change.
fn check_swaps_under_traffic(form: Form) {
    const STEP: usize = 1_000;
    let swaps = [("even", false), ("odd", true), ("even", true), ("odd", false), ("even", false)];
    let weir = Home::new().set("plugins.poll=100ms").start();
    install(&weir, SWAP, "odd", form);
    weir.bind(TOPIC, "swap", SWAP, &Value::Null, "withhold");
    let consumer = subscribe(&weir, "swap", &[]);
    let mut producer = publish(&weir, &["--step", &STEP.to_string()]);
    let file = format!("odd.{}", form.file_extension());
    // The driver publishes one step immediately and another for each line that it receives.
    let mut published = 0;
    let mut wait_until_evaluated = |producer: &Script, rows: usize| {
        while published < rows {
            assert!(producer.json()["acknowledged"].is_u64());
            published += 1;
        }
        weir.wait_for_backlog(SHORT_TOPIC, "swap", 0);
    };
    wait_until_evaluated(&producer, STEP);
    for (i, (name, by_put)) in swaps.into_iter().enumerate() {
        // Publish rows both during and after the version change.
        producer.send("go on");
        let artifact = artifacts::read(name, form);
        if by_put && form == Form::Component {
            let _ = weir.register(SWAP, &artifact).ok();
        } else {
            weir.home().install_plugin(&file, &artifact);
        }
        weir.wait_until_active(SWAP, &artifact);
        producer.send("go on");
        wait_until_evaluated(&producer, STEP * (2 * i + 3));
    }
    producer.send("go on");
    wait_until_evaluated(&producer, ROWS);
    // The driver waits for one more line after publishing everything.
    producer.send("go on");
    assert_eq!(producer.rest(), Vec::<Value>::new());
    let delivered: Vec<u64> = consumer.rest().iter().map(row).collect();
    let unique: BTreeSet<u64> = delivered.iter().copied().collect();
    assert_eq!(unique.len(), delivered.len(), "no row should be delivered twice");
    let version = |row: u64| if unique.contains(&row) { row % 2 } else { 1 - row % 2 };
    let versions: Vec<u64> = (0..ROWS as u64).map(version).collect();
    let changes = versions.windows(2).filter(|pair| pair[0] != pair[1]).count();
    assert_eq!(versions[0], 1, "the first version should pass odd numbers");
    assert_eq!(changes, swaps.len(), "there should be one version change per swap");
}

#[test]
fn component_delivers_exactly_the_late_flights() {
    check_late_flights(Form::Component);
}

#[test]
fn component_swap_under_traffic_evaluates_each_row_once() {
    check_swaps_under_traffic(Form::Component);
}

#[test]
fn library_swap_under_traffic_evaluates_each_row_once() {
    check_swaps_under_traffic(Form::Native);
}

#[test]
fn pattern_consumer_discovers_new_topics() {
    let weir = Home::new().start();
    let publish = |topic: &str, payload: &str| {
        let url = weir.service_url();
        let name = format!("persistent://public/default/{topic}");
        let mut script = python::start("produce.py", &[&url, &name, "--batch", "1"]);
        script.send(&json!({ "payload": payload }).to_string());
        assert_eq!(script.rest().len(), 1);
    };
    publish("found-a", "a");
    publish("other", "never seen");
    let url = weir.service_url();
    let pattern = "persistent://public/default/found-.*";
    let arguments = [&*url, pattern, "pattern", "--pattern", "--period", "1", "--count", "2"];
    let consumer = python::start("consume.py", &arguments);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    assert_eq!(consumer.json()["payload"], "a");
    publish("found-b", "b");
    assert_eq!(consumer.json()["payload"], "b");
    assert_eq!(consumer.rest(), Vec::<Value>::new());
}

mod full {
    use super::*;

    #[test]
    fn library_delivers_exactly_the_late_flights() {
        check_late_flights(Form::Native);
    }
}
