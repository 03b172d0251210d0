//! Transforms for one subscription.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::stock::Client;

use super::shop::{ANALYST, BILLING, Shop, redact};
use super::{MARKER, MASK, Mode};
use crate::driver::Driver;

fn order(id: u32) -> String {
    json!({ "id": id, "note": MARKER }).to_string()
}

fn view(id: u32) -> String {
    json!({ "id": id }).to_string()
}

/// Binds `weir.Redact` to the subscription `slim`, and returns what the command prints.
#[track_caller]
fn bind(shop: &Shop, topic: &str, allowed: &[&str], options: &[&str], code: i32) -> String {
    let config = json!({ "allow": allowed }).to_string();
    let arguments = ["filter", "bind", "--topic", topic, "-s", "slim", "weir.Redact", "--config", &config];
    shop.run(&[&arguments, options].concat(), code)
}

fn check_delivery(shop: &Shop, analyst: &mut Driver) {
    let topic = shop.topic("orders");
    assert!(bind(shop, &topic, &["id"], &["--on-failure", "deliver"], 1).contains("cannot be deliver"));
    assert!(bind(shop, &topic, &["id"], &[], 0).contains("protects nothing"));
    analyst.subscribe(&topic, "full", "");
    analyst.subscribe(&topic, "slim", "\ttype=shared");
    analyst.publish(&topic, "\tbatch=3", &[1, 2, 3].map(order));
    analyst.expect("full", &[1, 2, 3].map(order));
    analyst.expect("slim", &[1, 2, 3].map(view));
    assert!(shop.run(&["message", "peek", &topic, "--as", ANALYST], 0).contains(MARKER));
    assert!(bind(shop, &topic, &["note"], &["--dry-run"], 0).contains("3 of 3 recent messages would pass"));

    analyst.run("redeliver\tas=slim");
    analyst.expect("slim", &[1, 2, 3].map(view));
    analyst.run("close\tas=slim");
    analyst.subscribe(&topic, "slim", "\ttype=shared");
    analyst.expect("slim", &[1, 2, 3].map(view));
    shop.run(&["filter", "unbind", "--topic", &topic, "-s", "slim"], 0);
    analyst.run("redeliver\tas=slim");
    analyst.consume("slim", &[1, 2, 3].map(order));
    analyst.run("close\tas=slim");
}

/// The consumer has acknowledged the wrong views, and needs those messages again.
fn check_recovery(shop: &Shop, analyst: &mut Driver) {
    let topic = shop.topic("recovered");
    analyst.subscribe(&topic, "retains", "");
    analyst.subscribe(&topic, "slim", "\tungrouped=yes\treceipts=yes");
    bind(shop, &topic, &["id"], &[], 0);
    analyst.publish(&topic, "", &[order(1)]);
    analyst.consume("slim", &[view(1)]);
    bind(shop, &topic, &["note"], &[], 0);
    analyst.publish(&topic, "", &[order(2)]);
    analyst.consume("slim", &[json!({ "note": MARKER }).to_string()]);
    analyst.run("close\tas=slim");
    shop.run(&["filter", "rollback", "--topic", &topic, "-s", "slim", "--rewind"], 0);
    analyst.subscribe(&topic, "slim", "");
    analyst.expect("slim", &[view(2)]);
    analyst.run("close\tas=slim");
}

fn check_output_under_a_schema(shop: &Shop, analyst: &mut Driver) {
    let topic = shop.topic("typed");
    analyst.subscribe(&topic, "masked", "\ttype=shared");
    shop.add_schema("typed", "AVRO", &json!([{ "name": "note", "type": "string" }]));
    let _ = shop.weir.register(MASK, &artifacts::read("mask", Form::Component)).ok();
    shop.run(
        &[
            "filter",
            "bind",
            "--topic",
            &topic,
            "-s",
            "masked",
            MASK,
            "--config",
            &json!({ "text": MARKER }).to_string(),
        ],
        0,
    );
    // An Avro string follows its length. The label empties the payload, and the last message is no Avro.
    let [valid, other] = [format!("\u{c}{MARKER}"), MARKER.to_owned()];
    analyst.publish(&topic, "", &[format!("{valid}\t.mask=label"), valid, other]);
    analyst.expect("masked", &["\u{c}******", "******"]);
    shop.expect_quarantined(&topic, "masked", "its output is not valid under the message's schema");
}

fn check_listing_of_an_exempt_subscription(shop: &Shop) {
    let topic = shop.topic("private-s-DLQ");
    shop.require("pii", &shop.topic("private"), &redact(&json!([{ "path": "note", "action": "remove" }])));
    shop.require("other", &shop.topic("other"), &redact(&json!([{ "path": "note", "action": "remove" }])));
    shop.client(Client::Python, BILLING).subscribe(&topic, "billing", "");
    let listed = shop.weir.get(&format!("/weir/v1/subscriptions?topic={topic}"));
    assert_eq!(
        [&listed[0]["filters"], &listed[0]["exempt-from"], &listed[0]["chain"]],
        [&json!([]), &json!(["pii"]), &Value::Null]
    );
    assert!(shop.run(&["subscription", "list", &topic], 0).contains("billing (exempt from pii)"));
}

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "views");
    let mut analyst = shop.client(Client::Java("4.2.4"), ANALYST);
    check_delivery(&shop, &mut analyst);
    check_recovery(&shop, &mut analyst);
    check_output_under_a_schema(&shop, &mut analyst);
    check_listing_of_an_exempt_subscription(&shop);
}

#[test]
fn embedded_gives_one_subscription_its_view() {
    check(Mode::Embedded);
}
