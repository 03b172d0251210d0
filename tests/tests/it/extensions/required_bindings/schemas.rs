//! A new schema does not move a field out of a rule's reach.

use serde_json::json;
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{ANALYST, MARKER, Mode, Shop, TENANT_ADMIN, redact};

fn check(mode: Mode) {
    let shop = Shop::open(mode, "reordered");
    let (topic, mut analyst) = (shop.topic("orders"), shop.client(Client::Python, ANALYST));
    let add_schema = |names: [&str; 2]| {
        let fields = names.map(|name| json!({ "name": name, "type": "string" }));
        let definition = json!({ "type": "record", "name": "R", "fields": fields }).to_string();
        let path = format!("/admin/v2/schemas/{}/live/orders/schema", shop.tenant);
        let schema = json!({ "type": "AVRO", "schema": definition, "properties": {} });
        let _ = shop.call(TENANT_ADMIN, "POST", &path, &schema).ok();
    };
    analyst.subscribe(&topic, "before", "");
    add_schema(["id", "email"]);
    shop.require("pii", &topic, &redact(&json!([{ "path": "email", "action": "keep-last", "count": 1 }])));
    // Avro without a schema version: two strings with their lengths.
    analyst.publish(&topic, "", &[format!("\u{2}1\u{c}{MARKER}"), r#"{"email":"ab"}"#.to_owned()]);
    analyst.expect("before", &["\u{2}1\u{c}*****R"]);

    add_schema(["email", "id"]);
    analyst.subscribe(&topic, "after", "");
    analyst.expect("after", &[r#"{"email":"*b"}"#]);
    wait::until("the message to be quarantined", || {
        let list =
            shop.weir.get(&format!("/weir/v1/quarantine?topic={topic}&subscription=after")).to_string();
        if list.contains("names no schema version") { Ok(()) } else { Err(list) }
    });
}

#[test]
fn embedded_broker_withholds_avro_of_unknown_version() {
    check(Mode::Embedded);
}

#[test]
fn gateway_withholds_avro_of_unknown_version() {
    check(Mode::Gateway);
}
