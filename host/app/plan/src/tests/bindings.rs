//! The checks of a single binding.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_schema::{Schema, SchemaKind};

use super::{Site, assert_refused, redact, required, with};
use crate::ErrorKind::{Forbidden, Invalid, Malformed};

#[test]
fn binding_that_cannot_hold_is_refused() {
    let site = Site::new();
    let fields = json!([{ "name": "email", "type": "string" }, { "name": "age", "type": "int" }]);
    let data = json!({ "type": "record", "name": "R", "fields": fields }).to_string().into_bytes();
    let schema = Schema { kind: SchemaKind::Avro, data, properties: BTreeMap::new() };
    *site.cluster.schema.lock() = Some(Arc::new(schema));
    let replace = |path| required(redact(json!({ "path": path, "action": "replace", "value": "x" })));
    let valid = || replace("email");
    let without_target = || with(valid(), "topic", Value::Null);
    for (request, kind, fragment) in [
        (without_target(), Malformed, "is required"),
        (with(valid(), "pattern", "acme/.*"), Malformed, "only one of"),
        (with(valid(), "subscription", "s"), Malformed, "covers every subscription"),
        (with(without_target(), "group", "T@G"), Malformed, "RocketMQ"),
        (with(valid(), "on-failure", "deliver"), Malformed, "never delivers"),
        (with(valid(), "required", Value::Null), Malformed, "required binding"),
        (with(valid(), "required", "pii@other"), Forbidden, "other/"),
        (replace("emial"), Invalid, "no field emial"),
        (replace("age"), Invalid, "the field's type"),
        (required(redact(json!({ "path": "email", "action": "remove" }))), Invalid, "null or absent"),
        (replace("email...x"), Invalid, "invalid path"),
    ] {
        assert_refused(site.try_bind(&request), kind, fragment);
    }
    assert_eq!(site.instance().bindings.list(), []);
    site.bind(&valid());
}

#[test]
fn expression_is_checked_against_the_schema_of_its_topics() {
    let site = Site::new();
    drop(site.cluster.topic("acme/shop/orders"));
    drop(site.cluster.topic("acme/shop/parts-partition-0"));
    let check = |expression: &str| {
        let binding =
            super::binding(&json!({ "pattern": "acme/shop/.*", "filters": [super::cel(expression)] }));
        site.runtime.block_on(crate::expressions::check(site.instance(), &binding))
    };
    check("topic != 'persistent://acme/shop/parts' && topic != 'orders'").unwrap();
    let quoted = "payload >= '2025-06-01T00:00:00Z'";
    assert_refused(check(quoted), Invalid, "write timestamp(\"2025-06-01T00:00:00Z\")");
    check(
        "payload == '2025-06-01T00:00:00Z' || payload > '2025-06-01' || event_time > '2025-06-01T00:00:00Z'",
    )
    .unwrap();
    for (kind, is_refused) in
        [(SchemaKind::Instant, true), (SchemaKind::Timestamp, false), (SchemaKind::Int64, false)]
    {
        *site.cluster.schema.lock() = Some(Arc::new(Schema { kind, ..Schema::default() }));
        assert_eq!(check("int(payload) > 5").is_err(), is_refused, "{kind}");
        assert_eq!(check(quoted).is_err(), kind == SchemaKind::Int64, "{kind}");
    }
}
