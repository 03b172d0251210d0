//! Final failures. Their retries would take four minutes, which is longer than any wait here.

use serde_json::json;
use weir_tests::pulsar::encrypted_entry;
use weir_tests::python;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use super::{BAD, POSITIVE, batch, bind, chunk, publish, run, single, wait_for_all, wait_for_log};
use crate::driver::Driver;

#[test]
fn bad_messages_block_no_key_and_no_reader_that_may_discard_them() {
    let weir = Home::new().start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    client.subscribe("t", "s", "\ttype=key-shared");
    // No verdict shows yet that the filter works.
    publish(&weir, "t", &[single(BAD)]);
    wait_for_all(&weir, "t", |it| it["withheldMsgNow"] == 1);
    publish(
        &weir,
        "t",
        &[single("1"), batch(&["2", BAD, "0", "3"]), chunk("abandoned", 0), chunk("stray", 1)],
    );
    publish(&weir, "t", &[encrypted_entry("p", 0, b"secret"), single("4"), single(BAD)]);
    client.consume("s", &["1", "2", "3", "4"]);
    wait_for_all(&weir, "t", |it| it["msgBacklog"] == 0 && it["quarantinedMsgNow"] == 6);

    bind(&weir, "t", POSITIVE, "discard");
    client.run("read\tas=reader\ttopic=t");
    client.expect("reader", &["1", "2", "3", "4"]);
    assert!(!client.has_more("reader"));
    wait_for_all(&weir, "t", |it| it["isDurable"] == true || it["filterBrokeDiscardedMsgCount"] == 6);
    wait_for_log(&weir, "skipped a message");
}

fn is_reader_paused(stats: &serde_json::Value) -> bool {
    stats["paused"]["reason"]
        .as_str()
        .is_some_and(|it| it.starts_with("a reader cannot pass batch index 0 of"))
}

#[test]
fn table_view_and_reader_wait_at_a_bad_message_until_the_filter_is_fixed() {
    let weir = Home::new().start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    publish(&weir, "t", &[chunk("abandoned", 0), single("1")]);
    let mut view = python::start("read.py", &[&weir.service_url(), "t"]);
    view.send(&json!({ "table": { "a": BAD, "b": "2" } }).to_string());
    wait_for_all(&weir, "t", is_reader_paused);
    client.run("read\tas=reader\ttopic=t");
    client.expect("reader", &["1"]);
    wait_for_all(&weir, "t", is_reader_paused);
    let status = run(&weir, &["subscription", "list", "t"]);
    assert!(status.contains("seek past the message"), "{status}");
    bind(&weir, "t", "true", "withhold");
    assert_eq!(view.json()["table"], json!({ "a": BAD, "b": "2" }));
    client.expect("reader", &[BAD, "2"]);
}

#[test]
fn reader_waits_at_a_failure_of_its_own_filter() {
    let weir = Home::new().start();
    publish(&weir, "t", &["1", BAD, "2"].map(single));
    let mut client = Driver::start(Client::Java("4.2.4"), &weir.service_url());
    client.subscribe("t", "s", &format!("\tnon-durable=yes\t.weir.filter=cel:{POSITIVE}"));
    client.consume("s", &["1"]);
    wait_for_all(&weir, "t", is_reader_paused);
    // The binding's policy also covers the consumer's filter.
    bind(&weir, "t", "true", "discard");
    client.consume("s", &["2"]);
}

#[test]
fn run_of_bad_payloads_is_kept_until_a_later_message_gets_a_verdict() {
    let weir = Home::new().start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    publish(&weir, "t", &vec![batch(&[BAD; 100]); 50]);
    let kinds = ["exclusive", "shared", "key-shared"];
    kinds.iter().for_each(|kind| client.subscribe("t", kind, &format!("\ttype={kind}")));
    wait_for_all(&weir, "t", |it| it["paused"].is_object() && it["msgBacklog"] == 5000);
    publish(&weir, "t", &["1", BAD, BAD, BAD].map(single));
    kinds.iter().for_each(|kind| client.consume(kind, &["1"]));
    let count = |value: &serde_json::Value| value.as_u64().unwrap();
    wait_for_all(&weir, "t", |it| count(&it["msgBacklog"]) + count(&it["quarantinedMsgNow"]) == 5003);
}

#[test]
fn limit_of_withheld_messages_gives_way_to_a_good_message() {
    let weir = Home::new().set("broker.max-withheld=4").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    client.subscribe("t", "s", "\ttype=shared");
    publish(&weir, "t", &vec![encrypted_entry("p", 0, b"secret"); 4]);
    wait_for_all(&weir, "t", |it| it["withheldMsgNow"] == 4);
    publish(&weir, "t", &[single(BAD)]);
    wait_for_all(&weir, "t", |it| it["paused"].is_object() && it["quarantinedMsgNow"] == 0);
    publish(&weir, "t", &[single("1")]);
    client.consume("s", &["1"]);
}

#[test]
fn chosen_retry_schedule_applies_to_final_failures() {
    let weir = Home::new().set("broker.withhold-initial-backoff=1ms").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    bind(&weir, "t", POSITIVE, "withhold");
    client.subscribe("t", "s", "\ttype=key-shared");
    publish(&weir, "t", &["1", BAD, "2"].map(single));
    client.consume("s", &["1", "2"]);
    wait_for_all(&weir, "t", |it| it["filterWithheldAttemptCount"] == 10 && it["quarantinedMsgNow"] == 1);
}
