//! Who may read, change and bind lookup tables.

use serde_json::{Value, json};
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::security::tenants::Tenants;

fn reading(table: &str, mut binding: Value) -> Value {
    let expression = format!("properties.id in table('{table}')");
    binding["filters"] = json!([{"class": "weir.Cel", "config": {"expression": expression}}]);
    binding
}

#[test]
fn tables_are_read_only_by_their_owners() {
    let home = Home::new().set("broker.consumer-filters=all");
    let tenants = Tenants::start(home.set("auth.read-only-roles=[\"viewer\"]"));
    for (role, table, key) in [("admin", "vip", "1"), ("acme", "vip@acme", "2"), ("rival", "vip@rival", "3")]
    {
        let file = format!("id\n{key}\n");
        let _ = tenants.call(role, &format!("PUT /tables/{table}?key=id"), file.as_bytes()).ok();
    }
    let list = tenants.call("acme", "GET /tables", b"").json();
    assert_eq!(Vec::from_iter(list["tables"].as_array().unwrap().iter().map(|it| &it["name"])), ["vip@acme"]);
    let topic = "persistent://acme/shop/t";
    for table in ["vip", "vip@rival", "unknown", "unknown@rival"] {
        for request in ["GET @", "PUT @", "DELETE @", "POST @/rollback", "GET @/rows", "GET @/row?key=1"] {
            let request = request.replace('@', &format!("/tables/{table}"));
            assert_eq!(tenants.call("acme", &request, b"").status, 403, "{request}");
        }
        let binding = reading(table, json!({"topic": topic}));
        for request in ["PUT /bindings", "POST /bindings/preview"] {
            assert_eq!(tenants.call("acme", request, binding.to_string().as_bytes()).status, 403, "{table}");
        }
        for manifest in [json!({"bindings": [binding]}), json!({"tables": [{"name": table}]})] {
            let response =
                tenants.call("acme", "POST /manifest/diff?tenant=acme", manifest.to_string().as_bytes());
            assert!(response.status == 422 && !response.reason().contains("exist"), "{response}");
        }
    }
    assert_eq!(tenants.call("viewer", "GET /tables/vip", b"").ok().json()["active"]["rows"], 1);
    for request in ["GET /tables/vip/rows", "GET /tables/vip/row?key=1"] {
        assert_eq!(tenants.call("viewer", request, b"").status, 403);
    }
    // The tenant could change the table, and so lift the binding.
    let required = tenants.bind("admin", &reading("vip@acme", json!({"topic": topic, "required": "vip"})));
    assert!(required.reason().contains("the admins of acme can change"), "{required}");

    let _ = tenants.bind("acme", &reading("vip@acme", json!({"topic": topic, "subscription": "own"}))).ok();
    let _ = tenants.bind("admin", &reading("vip", json!({"topic": topic, "subscription": "global"}))).ok();
    let login = tenants.secrets.token_login("acme");
    let mut client = Driver::start_as(Client::Python, &tenants.weir.tls_url("pulsar+ssl"), &login);
    ["all", "own", "global"].iter().for_each(|name| client.subscribe(topic, name, ""));
    client.publish(topic, "", &["a\t.id=1", "b\t.id=2"]);
    client.consume("own", &["b"]);
    client.consume("global", &["a"]);
    let id = client.run("identify\tpayload=a")["id"].clone();
    for (role, subscription, key) in
        [("acme", "own", json!("1")), ("acme", "global", Value::Null), ("admin", "global", json!("1"))]
    {
        let request = format!("GET /message/why?topic={topic}&subscription={subscription}&message={id}");
        let tables = tenants.call(role, &request, b"").ok().json()["tables"].clone();
        assert!(tables[0]["at"].is_u64() && tables[1]["key"] == key, "{role}, {subscription}: {tables}");
    }
    client.subscribe(topic, "list", "\t.weir.filter=cel:properties.id in ['2']");
    let stated = format!(
        "consume\tas=c\ttopic={topic}\tsubscription=c\t.weir.filter=cel:properties.id in table('vip@acme')"
    );
    assert!(format!("{:?}", client.session.request(&stated)).contains("NotAllowed"));
}
