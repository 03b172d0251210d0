//! Explanations and warnings.

use serde_json::json;
use weir_schema::decode::Format;
use weir_types::MessageFilter;

use super::{ORDER, batch, compile, format};

#[test]
fn an_explanation_has_the_deciding_condition_and_its_values() {
    for (expression, condition, values) in [
        (
            "payload.priority > 7 && properties.region == 'eu'",
            None,
            r#"payload.priority=8 properties.region="eu""#,
        ),
        (
            "(true && (payload.customer.tier == '&&')) && payload.absent",
            Some("payload.customer.tier == '&&'"),
            r#"payload.customer.tier="gold""#,
        ),
        ("true && payload.absent > 1", Some("payload.absent > 1"), "payload.absent=(missing)"),
        (
            "key == 'a' || true && 'z' in payload.tags",
            Some("key == 'a' || true && 'z' in payload.tags"),
            r#"key=null payload.tags=["x","y"]"#,
        ),
        (
            "true && false ? true : 'a.b' in properties",
            Some("true && false ? true : 'a.b' in properties"),
            r#"properties["a.b"]=(missing)"#,
        ),
        (
            "payload.absent && // && true\n payload.`a-b` == false",
            Some("payload.`a-b` == false"),
            r#"payload["a-b"]=true"#,
        ),
    ] {
        let mut filter = compile(expression).unwrap();
        let explanation = filter.explain(&batch(&filter, ORDER, None, 1), 0).unwrap();
        let shown: Vec<_> =
            explanation.values.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(
            (explanation.condition.as_deref(), shown.join(" ").as_str()),
            (condition, values),
            "{expression}"
        );
        assert_eq!(explanation.result == "failed", condition == Some("payload.absent > 1"));
    }
}

pub(super) fn order_format() -> Format {
    let item = json!({ "type": "record", "name": "Item", "fields": [{ "name": "price", "type": "double" }] });
    let definition = json!({ "type": "record", "name": "Order", "fields": [
        { "name": "order_id", "type": "long" },
        { "name": "status", "type": ["null", { "type": "enum", "name": "S", "symbols": ["NEW", "PAID"] }] },
        { "name": "items", "type": { "type": "array", "items": item } },
        { "name": "tags", "type": { "type": "map", "values": "string" } },
    ]});
    format("AVRO", &definition)
}

#[test]
fn warnings_name_the_field_and_suggest_another() {
    let warnings = |expression| compile(expression).unwrap().warnings(&order_format());
    for (expression, expected) in [
        (
            "has(payload.stauts) && payload.stauts == 'PAID'",
            "payload.stauts is not in the topic's latest schema; did you mean status?",
        ),
        ("payload.?orderId.orValue(0) > 1", "did you mean order_id?"),
        ("'zzz' in payload", "its fields are items, order_id, status, tags"),
        (
            "payload.order_id == '7'",
            "payload.order_id is a number in the topic's schema, and is compared with a string",
        ),
        (
            "payload.status in ['NEW', 'paid']",
            "payload.status has no symbol \"paid\" in the topic's schema; did you mean PAID?",
        ),
        ("1 == payload.status", "is an enum"),
        ("payload.items.exists(item, item.prize > 1)", "payload.items[…].prize is not"),
        ("cel.bind(first, payload.items[0], first.price == true)", "compared with a bool"),
        ("has(payload.items.price)", "because payload.items is a list"),
        ("payload.tags.any == 1", "payload.tags.any is a string"),
        ("publish_time > int(timestamp(0))", "seconds in standard CEL"),
    ] {
        let warnings = warnings(expression);
        assert!(warnings.len() == 1 && warnings[0].text().contains(expected), "{expression}: {warnings:?}");
    }
    let right =
        "payload.status != null && payload.status == 'NEW' && payload.items.all(payload, payload.price > 1)";
    assert_eq!(warnings(right), []);
    assert!(
        compile("payload > 1").unwrap().warnings(&format("INT32", &json!(null)))[0]
            .text()
            .contains("set byte-order")
    );
}
