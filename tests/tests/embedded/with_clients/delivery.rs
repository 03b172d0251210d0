//! Delivery on the embedded broker at default settings: bad messages, the policy `pause`, batch index
//! acknowledgements, seeks and late messages.

mod bad_messages;
mod index_acks;
mod pause;
mod seeks;

use std::ops::Range;

use serde_json::{Value, json};
use weir_tests::pulsar::{Connection, Fields, batch_entry, entry, entry_of};
use weir_tests::stock::Client;
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

use crate::driver::Driver;

/// It accepts every payload that is a positive number, and fails on [`BAD`].
const POSITIVE: &str = "payload > 0";
const BAD: &str = "not JSON";

fn full(topic: &str) -> String {
    format!("persistent://public/default/{topic}")
}

#[track_caller]
fn run(weir: &Weir, arguments: &[&str]) -> String {
    let output = weir.command(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[track_caller]
fn bind(weir: &Weir, topic: &str, expression: &str, policy: &str) {
    run(weir, &["filter", "bind", "--topic", topic, "--cel", expression, "--on-failure", policy]);
}

fn numbers(range: Range<u32>) -> Vec<String> {
    range.map(|n| n.to_string()).collect()
}

fn single(payload: &str) -> Vec<u8> {
    entry("p", 0, &[], payload.as_bytes())
}

fn batch(payloads: &[impl AsRef<str>]) -> Vec<u8> {
    batch_entry("p", 0, &payloads.iter().map(|it| (&[][..], it.as_ref().as_bytes())).collect::<Vec<_>>())
}

/// Returns one of the two chunks of a message that was published long ago.
fn chunk(message: &str, index: u64) -> Vec<u8> {
    let metadata = Fields::new().bytes(1, "p").int(2, 0).int(3, 1).int(9, 2);
    entry_of(metadata.bytes(26, message).int(27, 2).int(28, 2).int(29, index), b"}")
}

fn publish(weir: &Weir, topic: &str, entries: &[Vec<u8>]) {
    let mut connection = Connection::open(weir.pulsar);
    connection.producer(&full(topic), 1, 1);
    for entry in entries {
        connection.publish(1, 0, entry);
    }
}

/// Waits until the statistics of all subscriptions of a topic satisfy `check`.
#[track_caller]
fn wait_for_all(weir: &Weir, topic: &str, check: impl Fn(&Value) -> bool) {
    until("the expected statistics", || {
        let all = weir.stats(&format!("public/default/{topic}"))["subscriptions"].take();
        if all != json!({}) && all.as_object().unwrap().values().all(&check) { Ok(()) } else { Err(all) }
    });
}

#[track_caller]
fn wait_for_log(weir: &Weir, text: &str) {
    until(text, || weir.log().iter().any(|line| line.contains(text)).then_some(()).ok_or("not logged"));
}

#[test]
fn give_up_overrides_a_chosen_retry_schedule() {
    let weir = Home::new().set("broker.quarantine-after=1000").set("broker.final-failures=give-up").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    client.subscribe("t", "s", "\ttype=key-shared");
    publish(&weir, "t", &["1", BAD, "2"].map(single));
    client.consume("s", &["1", "2"]);
    wait_for_all(&weir, "t", |it| it["msgBacklog"] == 0);
}

#[test]
fn cumulative_consumer_gets_a_released_message_with_the_remedy_of_the_refusal() {
    const RELEASE: [&str; 6] = ["quarantine", "release", "t", "-s", "s", "--all"];
    let weir = Home::new().start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    client.subscribe("t", "s", "");
    publish(&weir, "t", &[BAD, "1"].map(single));
    client.expect("s", &["1"]);
    client.run("acknowledge-up-to\tas=s\tpayload=1");
    wait_for_all(&weir, "t", |it| it["msgBacklog"] == 0 && it["quarantinedMsgNow"] == 1);
    run(&weir, &["filter", "unbind", "--topic", "t"]);
    let refusal = String::from_utf8(weir.command(&RELEASE).stderr).unwrap();
    assert!(refusal.contains("close it, release them, and subscribe again"), "{refusal}");
    client.run("close\tas=s");
    run(&weir, &RELEASE);
    client.subscribe("t", "s", "");
    client.consume("s", &[BAD]);
    wait_for_all(&weir, "t", |it| it["msgBacklog"] == 0);
}
