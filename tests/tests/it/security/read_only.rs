//! What roles see without being admins: read-only roles, and consumers that ask about their own subscription.

use serde_json::json;
use weir_tests::security::Secrets;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use super::clients::grant;
use crate::driver::Driver;

#[test]
fn read_only_role_reads_every_route_except_messages_and_changes_nothing() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).set("auth.read-only-roles=[\"viewer\"]").start();
    let binding =
        json!({ "topic": "t", "filters": [{ "class": "weir.Cel", "config": { "expression": "true" } }] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let call = |method: &str, path: &str| weir.call_as(&secrets.token("viewer"), method, path, b"");
    for path in ["bindings", "bindings/history?topic=t", "manifest", "audit", "tenants"]
        .map(|it| format!("/weir/v1/{it}"))
    {
        assert_eq!(call("GET", &path).ok().json(), weir.get(&path), "{path}");
    }
    let session = call("GET", "/weir/v1/session").json();
    assert_eq!([&session["read-only"], &session["sees-all"], &session["superuser"]], [true, true, false]);
    for path in [
        "messages?topic=t",
        "message/why?topic=t&subscription=s&message=0:0",
        "filter/trace",
        "extensions/weir.Cel/logs",
    ] {
        assert_eq!(call("GET", &format!("/weir/v1/{path}")).status, 403, "{path}");
    }
    assert_eq!(call("GET", "/admin/v2/persistent/public/default/t/examinemessage").status, 403);
    for (path, methods) in weir.get("/openapi.json")["paths"].as_object().unwrap() {
        let changes = ["put", "post", "delete"].into_iter().filter(|it| {
            methods.get(it).is_some() && !path.ends_with("/sign-in") && !path.ends_with("/manifest/diff")
        });
        for method in changes {
            let response = call(&method.to_uppercase(), &path.replace(['{', '}'], ""));
            assert!(
                response.status == 403 && response.reason().contains("read-only"),
                "{method} {path}: {response}"
            );
        }
    }
}

#[test]
fn consumer_may_ask_why_but_learns_neither_the_expression_nor_the_values() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    grant(&weir, "shop");
    let filter = json!({ "class": "weir.Cel", "config": { "expression": "properties.region == 'wanted'" } });
    let _ = weir
        .put("/weir/v1/bindings", &json!({ "topic": "t", "subscription": "s", "filters": [filter] }))
        .ok();
    let mut client =
        Driver::start_as(Client::Java("4.2.4"), &weir.tls_url("pulsar+ssl"), &secrets.token_login("shop"));
    client.subscribe("t", "all", "");
    client.subscribe("t", "s", "");
    client.publish("t", "", &["a\t.region=hidden", "b\t.region=wanted"]);
    client.consume("s", &["b"]);
    client.expect("all", &["a"]);
    let path = format!(
        "/weir/v1/message/why?topic=t&subscription=s&again=true&message={}",
        client.run("identify\tpayload=a")["id"]
    );
    let ask = |role: &str| weir.call_as(&secrets.token(role), "GET", &path, b"");
    let answer = ask("shop").ok().json();
    assert_eq!(answer["decisions"], weir.get(&path)["decisions"]);
    assert!(weir.get(&path).to_string().contains("hidden"));
    assert!(["hidden", "wanted"].iter().all(|it| !answer.to_string().contains(it)), "{answer}");
    assert_eq!(ask("stranger").status, 403);
    let _ = weir
        .call("POST", "/admin/v2/namespaces/public/default/permissions/subscription/s", br#"["other"]"#)
        .ok();
    assert_eq!(ask("shop").status, 403);
}
