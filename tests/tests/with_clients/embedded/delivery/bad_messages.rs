//! Final failures. Their retries would take four minutes, which is longer than any wait here.

use weir_tests::pulsar::encrypted_entry;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use super::{BAD, POSITIVE, batch, bind, chunk, publish, single, wait_for_all, wait_for_log};
use crate::driver::Driver;

#[test]
fn bad_messages_neither_block_their_key_nor_keep_a_reader_waiting() {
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

    client.run("read\tas=reader\ttopic=t");
    client.expect("reader", &["1", "2", "3", "4"]);
    assert!(!client.has_more("reader"));
    wait_for_all(&weir, "t", |it| it["isDurable"] == true || it["filterBrokeDiscardedMsgCount"] == 6);
    wait_for_log(&weir, "skipped a message");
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
