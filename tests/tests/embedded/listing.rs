//! Namespace listing with client properties. REST and the binary protocol must return the same topics.

pub(crate) mod with_clients;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Received, kind};
use weir_tests::weir::{Home, Weir};

/// Topic names with their `env` and `region` properties, as in the tests of the Pulsar proposal.
const TOPICS: [(&str, &str, &str); 4] = [
    ("orders-eu", "prod", "eu"),
    ("orders-us", "prod", "us"),
    ("orders-test", "test", "us"),
    ("payments", "prod", "us"),
];

pub(crate) fn name(topic: &str) -> String {
    format!("persistent://public/default/{topic}")
}

fn create_all(weir: &Weir) {
    for (topic, env, region) in TOPICS {
        let properties = json!({ "env": env, "region": region });
        let path = format!("/admin/v2/persistent/public/default/{topic}");
        let _ = weir.put(&path, &properties).ok();
    }
}

/// Sends GET_TOPICS_OF_NAMESPACE on a new connection.
fn list_topics(
    weir: &Weir,
    pattern: Option<&str>,
    hash: Option<&str>,
    properties: &[(&str, &str)],
) -> Received {
    list_topics_on(&mut Connection::open(weir.pulsar), pattern, hash, properties)
}

fn list_topics_on(
    connection: &mut Connection,
    pattern: Option<&str>,
    hash: Option<&str>,
    properties: &[(&str, &str)],
) -> Received {
    let mut body = Fields::new().int(1, 7).bytes(2, "public/default").int(3, 0);
    if let Some(pattern) = pattern {
        body = body.bytes(4, pattern);
    }
    if let Some(hash) = hash {
        body = body.bytes(5, hash);
    }
    for (key, value) in properties {
        body = body.bytes(6, Fields::new().bytes(1, key).bytes(2, value).done());
    }
    connection.send(kind::GET_TOPICS_OF_NAMESPACE, body);
    connection.read()
}

#[track_caller]
fn check(weir: &Weir, properties: &[(&str, &str)], expected: &[&str]) {
    let mut expected: Vec<String> = expected.iter().map(|topic| name(topic)).collect();
    expected.sort();
    let response = list_topics(weir, None, None, properties);
    assert_eq!(response.kind, kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, "{response:?}");
    let mut listed = response.body.texts(2);
    listed.sort();
    assert_eq!(listed, expected, "binary protocol, {properties:?}");
    let query: Vec<String> = properties.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let path = format!("/admin/v2/persistent/public/default?properties={}", query.join(","));
    let listed = weir.get(&path);
    let mut listed: Vec<String> =
        listed.as_array().unwrap().iter().map(|topic| topic.as_str().unwrap().to_owned()).collect();
    listed.sort();
    assert_eq!(listed, expected, "REST, {properties:?}");
}

#[test]
fn properties_restrict_listing() {
    let weir = Home::new().start();
    create_all(&weir);
    check(&weir, &[], &["orders-eu", "orders-us", "orders-test", "payments"]);
    check(&weir, &[("env", "prod")], &["orders-eu", "orders-us", "payments"]);
    check(&weir, &[("env", "prod"), ("region", "us")], &["orders-us", "payments"]);
    check(&weir, &[("env", "staging")], &[]);
    check(&weir, &[("nobody-has-this", "x")], &[]);
}

#[test]
fn pattern_is_applied_after_lister() {
    let weir = Home::new().start();
    create_all(&weir);
    let response =
        list_topics(&weir, Some("persistent://public/default/orders-.*"), None, &[("region", "us")]);
    let mut listed = response.body.texts(2);
    listed.sort();
    assert_eq!(listed, [name("orders-test"), name("orders-us")]);
    assert_eq!(response.body.int(3), Some(1), "the response should be marked as filtered");
}

#[test]
fn unchanged_listing_is_detected_by_hash() {
    let weir = Home::new().start();
    create_all(&weir);
    let properties = [("env", "prod")];
    let first = list_topics(&weir, None, None, &properties);
    let hash = first.body.text(4);
    assert_eq!(hash.len(), 8, "{first:?}");
    let again = list_topics(&weir, None, Some(&hash), &properties);
    assert_eq!((again.body.texts(2), again.body.int(5)), (Vec::new(), Some(0)), "{again:?}");
    let path = "/admin/v2/persistent/public/default/orders-new";
    let _ = weir.put(path, &json!({ "env": "prod" })).ok();
    let changed = list_topics(&weir, None, Some(&hash), &properties);
    assert!(changed.body.texts(2).contains(&name("orders-new")), "{changed:?}");
    assert_ne!(changed.body.text(4), hash);
}

#[test]
fn property_changes_affect_next_listing() {
    let weir = Home::new().start();
    create_all(&weir);
    let path = "/admin/v2/persistent/public/default/payments/properties";
    let _ = weir.put(path, &json!({ "env": "test" })).ok();
    check(&weir, &[("env", "test")], &["orders-test", "payments"]);
    let weir = weir.kill().start();
    check(&weir, &[("env", "test")], &["orders-test", "payments"]);
}

#[test]
fn cli_listing_applies_properties() {
    let weir = Home::new().start();
    create_all(&weir);
    let output =
        weir.command(&["topic", "list", "public/default", "-p", "env=prod", "-p", "region=eu", "-o", "json"]);
    assert!(output.status.success(), "{output:?}");
    let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
    let text = listed.to_string();
    assert!(text.contains("orders-eu") && !text.contains("orders-us"), "{text}");
}

#[test]
fn missing_lister_fails_startup_and_is_named() {
    let failure =
        Home::new().set("listing.class=demo.NoSuchLister").try_start().err().expect("startup should fail");
    assert!(!failure.status.success());
    assert!(failure.log.contains("demo.NoSuchLister"), "{}", failure.log);
}

/// Checks that REST and the binary protocol agree when an extension replaces the built-in lister.
fn check_custom_lister(form: Form) {
    let lister = artifacts::read("tenant-lister", form);
    let home = Home::new().config(
        "[listing]\nclass = \"demo.TenantLister\"\nconfig = { rules = [{ property = \"team\", topic_property = \"region\" }] }\n",
    );
    home.install_plugin(&format!("tenant-lister.{}", form.file_extension()), &lister);
    let weir = home.start();
    create_all(&weir);
    check(&weir, &[("team", "us")], &["orders-us", "orders-test", "payments"]);
    check(&weir, &[("team", "eu")], &["orders-eu"]);
    check(&weir, &[], &[]);
    // With `--all`, an operator sees every topic, including system topics.
    let _ = weir.put("/admin/v2/persistent/public/default/__change_events", &json!({})).ok();
    let all = weir.command(&["topic", "list", "public/default", "--all"]);
    assert!(all.status.success(), "{all:?}");
    let all = String::from_utf8(all.stdout).unwrap();
    assert_eq!(all.lines().collect::<BTreeSet<_>>().len(), TOPICS.len() + 1, "{all}");
    assert!(TOPICS.iter().all(|(topic, ..)| all.lines().any(|line| line == name(topic))), "{all}");
}

#[test]
fn component_can_be_lister() {
    check_custom_lister(Form::Component);
}

#[test]
fn library_can_be_lister() {
    check_custom_lister(Form::Native);
}

#[test]
fn lister_results_are_validated_and_failures_reported() {
    const LISTER: &str = "demo.AnyLister";
    let lister = artifacts::read("any-lister", Form::Component);
    let home = Home::new().set(&format!("listing.class={LISTER}"));
    home.install_plugin("any-lister.wasm", &lister);
    let weir = home.start();
    create_all(&weir);
    let names = [
        &*name("orders-eu"),
        "persistent://public/default/orders-of-its-own",
        "persistent://other/namespace/orders-foreign",
        "non-persistent://public/default/orders-volatile",
        "persistent://public/default/__change_events",
        "persistent://public/default/payments",
        "orders-short",
        "http://public/default/orders",
    ];
    let pattern = Some("persistent://public/default/orders-.*");
    // Two of the names are valid results. One of them also matches the lister's pattern and must be listed
    // only once.
    let properties =
        [("do", "named-or-matching"), ("names", &names.join(" ")), ("pattern", "public/default/orders-eu")];
    let mut connection = Connection::open(weir.pulsar);
    let response = list_topics_on(&mut connection, pattern, None, &properties);
    assert_eq!(response.body.texts(2), [name("orders-eu"), name("orders-of-its-own")]);
    assert_eq!(response.body.int(3), Some(1));
    // A lister failure returns an error for that request, not an empty list.
    for action in ["error", "panic"] {
        let failure = list_topics_on(&mut connection, pattern, None, &[("do", action)]);
        assert_eq!((failure.kind, failure.body.int(1)), (kind::ERROR, Some(7)), "{failure:?}");
    }
    let none = list_topics_on(&mut connection, pattern, None, &[("do", "none")]);
    assert_eq!((none.kind, none.body.texts(2)), (kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, Vec::new()));
    let all = list_topics_on(&mut connection, pattern, None, &[("do", "all")]);
    assert_eq!(all.body.texts(2).len(), 3);
}
