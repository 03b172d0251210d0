//! A new schema, or a serializer's own names, do not move a field out of a rule's reach.

use serde_json::{Value, json};
use weir_tests::stock::Client;

use super::shop::{ANALYST, Shop, redact};
use super::{MARKER, Mode};

fn optional(names: &[&str]) -> Value {
    names.iter().map(|name| json!({ "name": name, "type": ["null", "string"], "default": null })).collect()
}

fn removing(paths: &[&str], is_optional: bool) -> Value {
    let rules = paths.iter().map(|path| json!({ "path": path, "action": "remove", "optional": is_optional }));
    json!({ "fields": Value::from_iter(rules) })
}

fn avro_of_unknown_version_needs_an_unchanged_order(shop: &Shop) {
    let (topic, mut analyst) = (shop.topic("orders"), shop.client(Client::Python, ANALYST));
    let add_schema = |names: &[&str]| {
        let fields = names.iter().map(|name| json!({ "name": name, "type": "string", "default": "" }));
        shop.add_schema("orders", "AVRO", &fields.collect());
    };
    analyst.subscribe(&topic, "before", "");
    add_schema(&["id", "email"]);
    shop.require("pii", &topic, &redact(&json!([{ "path": "email", "action": "keep-last", "count": 1 }])));
    add_schema(&["id", "email", "note"]);
    // Avro without a schema version: strings with their lengths.
    let [old, new] = ["", "\u{2}n"].map(|note| format!("\u{2}1\u{c}{MARKER}{note}"));
    analyst.publish(&topic, "", &[&old, &new]);
    analyst.expect("before", &["\u{2}1\u{c}*****R", "\u{2}1\u{c}*****R\u{2}n"]);

    // The connected consumer must notice the new order at once.
    add_schema(&["email", "id", "note"]);
    analyst.publish(&topic, "", &[format!("\u{c}{MARKER}\u{2}1\u{2}n"), r#"{"email":"ab"}"#.to_owned()]);
    analyst.expect("before", &[r#"{"email":"*b"}"#]);
    shop.expect_quarantined(&topic, "before", "names no schema version");
}

fn every_stored_version_is_checked(shop: &Shop) {
    let topic = shop.topic("customers");
    shop.client(Client::Python, ANALYST).subscribe(&topic, "s", "");
    shop.add_schema("customers", "AVRO", &optional(&["id", "ssn", "mail"]));
    shop.add_schema("customers", "AVRO", &optional(&["id", "email"]));
    let bind = |config: Value, code| shop.bind("customers", &["--topic", &topic], &config, code);
    assert!(bind(removing(&["ssn"], false), 1).contains("optional"));
    assert!(bind(removing(&["snn"], true), 1).contains("has no field snn"));
    let printed = bind(removing(&["ssn", "email"], true), 0);
    assert!(printed.contains("schema version 0: it has no field email, but has mail,"), "{printed}");
    assert!(!bind(removing(&["ssn", "email", "mail"], true), 0).contains("schema version"));
}

fn json_is_checked_by_the_names_of_its_messages(shop: &Shop) {
    let (topic, mut analyst) = (shop.topic("cards"), shop.client(Client::Python, ANALYST));
    analyst.subscribe(&topic, "retains", "");
    analyst.run("close\tas=retains");
    shop.add_schema("cards", "JSON", &optional(&["id", "cardNumber", "SSN"]));
    analyst.publish(&topic, "", &[json!({ "id": "1", "pan": MARKER, "ssn": MARKER }).to_string()]);
    let bind = |paths: &[&str], code| {
        shop.bind("cards", &["--strict", "--topic", &topic], &removing(paths, false), code)
    };
    assert!(bind(&["pan", "SSN"], 1).contains("spells it"));
    assert!(bind(&["cardNumber", "ssn"], 1).contains("pan has a value that the binding hides"));
    assert!(bind(&["pna", "ssn"], 1).contains("no recent message has it"));
    shop.bind("cards", &["--topic", &topic], &removing(&["pan", "ssn"], false), 0);
    analyst.subscribe(&topic, "retains", "");
    analyst.expect("retains", &[r#"{"id":"1"}"#]);
}

fn each_rule_is_checked_on_each_topic(shop: &Shop) {
    let mut analyst = shop.client(Client::Python, ANALYST);
    for (name, payload) in [("a", r#"{"email":"x","ssn":"y"}"#), ("b", r#"{"email":"x"}"#), ("c", "text")] {
        let topic = shop.topic(&format!("each-{name}"));
        analyst.subscribe(&topic, name, "");
        analyst.run(&format!("close\tas={name}"));
        analyst.publish(&topic, "", &[payload]);
    }
    let printed = shop.bind(
        "each",
        &["--strict", "--pattern", &shop.topic("each-.")],
        &removing(&["email", "ssn"], false),
        1,
    );
    assert!(
        printed.contains("each-b: ssn matches none") && printed.contains("each-c: the binding fails on all"),
        "{printed}"
    );
    assert!(!printed.contains("each-a: ssn") && !printed.contains("email matches none"), "{printed}");
}

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "schemas");
    avro_of_unknown_version_needs_an_unchanged_order(&shop);
    every_stored_version_is_checked(&shop);
    json_is_checked_by_the_names_of_its_messages(&shop);
    each_rule_is_checked_on_each_topic(&shop);
}

#[test]
fn embedded_rules_follow_schemas_and_messages() {
    check(Mode::Embedded);
}
