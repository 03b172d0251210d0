//! What a read-only role sees.

pub(crate) mod with_clients;

use serde_json::json;
use weir_tests::security::Secrets;
use weir_tests::weir::Home;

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
