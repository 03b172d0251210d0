//! Invalid expressions for RocketMQ's filters on Pulsar subscriptions.

pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::weir::{Home, Weir};

pub(crate) const TOPIC: &str = "persistent://public/default/orders";

pub(crate) fn bind(weir: &Weir, subscription: &str, filters: &Value) {
    let binding = json!({ "topic": TOPIC, "subscription": subscription, "filters": filters });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
}

pub(crate) fn tag(expression: &str) -> Value {
    json!({ "class": "weir.Tag", "config": { "expression": expression } })
}

pub(crate) fn sql92(expression: &str) -> Value {
    json!({ "class": "weir.Sql92", "config": { "expression": expression } })
}

#[test]
fn invalid_expression_is_rejected_and_binding_is_unchanged() {
    let weir = Home::new().start();
    bind(&weir, "s", &json!([sql92("amount > 3")]));
    for (filter, reason) in [
        (sql92("amount > 'x'"), "at character 10 of the expression: expected a number or a property"),
        (sql92("amount BETWEEN 1"), "expected AND between the bounds of BETWEEN, found the end"),
        (sql92(&"(".repeat(10_000)), "nesting is deeper than 100 levels"),
        (sql92(&"a".repeat(100_000)), "the expression has 100000 bytes; the limit is 65536"),
        (tag("||"), "contains no tag"),
        (json!({ "class": "weir.Sql92", "config": {} }), "\"expression\" is a required property"),
        (json!({ "class": "weir.Cel", "config": { "expression": "int(timestamp(0)) > 0" } }), "standard CEL"),
        (json!("weir.Sql92"), "\"expression\" is a required property"),
    ] {
        let binding = json!({ "topic": TOPIC, "subscription": "s", "filters": [filter] });
        let response = weir.put("/weir/v1/bindings", &binding);
        assert_eq!(response.status, 422, "{response}");
        assert!(response.to_string().contains(&reason.replace('"', "\\\"")), "{reason}: {response}");
        let bindings = weir.get("/weir/v1/bindings");
        assert_eq!(bindings[0]["filters"], json!([sql92("amount > 3")]), "{bindings}");
    }
}
