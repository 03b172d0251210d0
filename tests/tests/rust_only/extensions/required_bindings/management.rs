//! Required bindings that weir refuses.

use serde_json::{Value, json};
use weir_tests::weir::Home;

use super::{Shop, redact};

pub(crate) const BINDINGS: &str = "/weir/v1/bindings";

pub(crate) fn replace(path: &str, value: &str) -> Value {
    redact(&json!([{ "path": path, "action": "replace", "value": value }]))
}

#[test]
fn binding_that_cannot_hold_is_refused() {
    let shop = Shop::start(Home::new(), "refused");
    let topic = shop.topic("typed");
    let fields = json!([{ "name": "email", "type": "string" }, { "name": "age", "type": "int" }]);
    let schema = json!({ "type": "AVRO", "schema": json!({ "type": "record", "name": "R", "fields": fields }).to_string() });
    let path = format!("{}/live/typed", shop.tenant);
    let _ = shop.weir.call("PUT", &format!("/admin/v2/persistent/{path}"), b"").ok();
    let _ = shop
        .weir
        .call("POST", &format!("/admin/v2/schemas/{path}/schema"), schema.to_string().as_bytes())
        .ok();
    let valid = json!({ "required": "pii", "topic": topic, "filters": [replace("email", "x")] });
    for (change, reason) in [
        (json!({ "subscription": "s" }), "covers every subscription"),
        (json!({ "topic": null, "group": "T@G" }), "RocketMQ"),
        (json!({ "on-failure": "deliver" }), "never delivers"),
        (json!({ "required": null }), "required binding"),
        (json!({ "required": "pii@other" }), "other"),
        (json!({ "filters": [replace("emial", "x")] }), "has no field emial"),
        (json!({ "filters": [replace("age", "x")] }), "must have the field's type"),
        (json!({ "filters": [redact(&json!([{ "path": "email", "action": "remove" }]))] }), "null or absent"),
        (json!({ "filters": [replace("email...x", "x")] }), "invalid path"),
    ] {
        let mut binding = valid.clone();
        binding.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let response = shop.weir.put(BINDINGS, &binding);
        assert!(response.status >= 400 && response.reason().contains(reason), "{change}: {response}");
    }
    assert_eq!(shop.weir.get(BINDINGS), json!([]));
    let _ = shop.weir.put(BINDINGS, &valid).ok();
}
