//! Who may use `weir message` and `weir subscription`.

pub(crate) mod with_brokers;
pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::security::Secrets;
use weir_tests::wait;
use weir_tests::weir::Home;

#[test]
fn tenant_admin_is_limited_to_its_own_topics() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let _ = weir
        .put("/admin/v2/tenants/acme", &json!({ "adminRoles": ["acme"], "allowedClusters": ["standalone"] }))
        .ok();
    for path in ["namespaces/acme/shop", "persistent/acme/shop/t/subscription/s"] {
        let _ = weir.call("PUT", &format!("/admin/v2/{path}"), b"").ok();
    }
    let filters = json!([{ "class": "weir.Cel", "config": { "expression": "true" } }]);
    let binding = |kind: &str, name: &str| json!({ kind: name, "filters": filters });
    for (method, path, body, expected) in [
        ("GET", "messages?topic=acme/shop/t", Value::Null, 200),
        ("GET", "subscriptions?topic=acme/shop/t", Value::Null, 200),
        ("POST", "subscriptions/rewind?topic=acme/shop/t&subscription=s&position=latest", Value::Null, 204),
        ("DELETE", "subscriptions?topic=acme/shop/t&subscription=s", Value::Null, 204),
        ("POST", "bindings/check", binding("topic", "acme/shop/t"), 200),
        ("POST", "bindings/preview", binding("pattern", "acme/.*"), 200),
        ("POST", "bindings/preview", binding("pattern", ".*"), 403),
        ("GET", "listing/preview/acme/shop", Value::Null, 200),
        ("PUT", "listing/lister", json!({ "class": "weir.PropertyEquality" }), 403),
        ("DELETE", "listing/lister", Value::Null, 403),
    ] {
        let call = |role| {
            weir.call_as(
                &secrets.token(role),
                method,
                &format!("/weir/v1/{path}"),
                body.to_string().as_bytes(),
            )
        };
        assert_eq!([call("rival").status, call("acme").status], [403, expected], "{method} {path}");
    }
    assert_eq!(weir.put("/weir/v1/listing/lister", &json!({ "class": "own.Lister@acme" })).status, 403);
    let warnings =
        |role| weir.get(&format!("/weir/v1/listing/preview/acme/shop?role={role}"))["warnings"].to_string();
    assert!(warnings("rival").contains("would be refused"));
    assert_eq!(warnings("acme"), "[]");
}

#[test]
fn admin_token_guards_stored_messages() {
    let token = "made-up-token-of-this-test";
    let weir = Home::new().set(&format!("listen.token={token}")).start();
    let status = |token: &str, path: &str| weir.call_as(token, "GET", path, b"").status;
    let topic = "/admin/v2/persistent/public/default/missing";
    for path in [
        "/weir/v1/messages?topic=missing",
        "/weir/v1/quarantine?topic=missing",
        "/weir/v1/quarantine/message?topic=missing&subscription=s&message=1:0",
        "/weir/v1/message/why?topic=missing&subscription=s&message=1:0",
        "/weir/v1/filter/trace?topic=missing",
        "/weir/v1/extensions/demo.Missing/diff",
        "/weir/v1/extensions/demo.Missing/logs",
        &format!("{topic}/examinemessage"),
        &format!("{topic}/ledger/1/entry/0"),
        &format!("{topic}/subscription/s/position/1"),
    ] {
        assert_eq!(status("wrong", path), 401, "{path}");
        // A trace does not end.
        assert!(path.contains("trace") || status(token, path) == 404, "{path}");
    }
    for path in ["/weir/v1/ready", "/metrics", "/admin/v2/persistent/public/default"] {
        assert_eq!(status("wrong", path), 200, "{path}");
    }
}

#[test]
fn reason_for_a_pause_quotes_a_message_only_with_the_admin_token() {
    const CLASS: &str = "demo.Misbehaving";
    let token = "made-up-token-of-this-test";
    let home = Home::new().set(&format!("listen.token={token}")).acting_with(token);
    home.install_plugin("f.wasm", &artifacts::read("misbehaving", Form::Component));
    let weir = home.start();
    let _ = weir
        .put("/weir/v1/bindings", &json!({ "topic": "t", "filters": [CLASS], "on-failure": "pause" }))
        .ok();
    let mut connection = Connection::open(weir.pulsar);
    let _ = connection.producer("persistent://public/default/t", 1, 1);
    let _ = connection.publish(1, 0, &entry("p", 0, &[("do", "error-with-text"), ("text", "ann@shop")], b""));
    let _ = connection.subscribe("persistent://public/default/t", "s", 1, 2);
    connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 1));
    let read = |token: &str, path: &str| weir.call_as(token, "GET", path, b"").ok().json().to_string();
    for path in ["/weir/v1/subscriptions?topic=t", "/weir/v1/overview"] {
        wait::until("the pause", || match read(token, path) {
            text if text.contains("ann@shop") => Ok(()),
            text => Err(text),
        });
    }
    let stats = "/admin/v2/persistent/public/default/t/stats";
    for path in ["/weir/v1/subscriptions?topic=t", "/weir/v1/overview", "/weir/v1/extensions", stats] {
        let text = read("wrong", path);
        assert!(
            !text.contains("ann@shop") && (path.ends_with("extensions") || text.contains("admin token")),
            "{text}"
        );
    }
}
