//! The console's views of the embedded broker.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::security::Secrets;
use weir_tests::stock::Client;
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use crate::admin::console_api::{bind, cel, counts, each, funnel};
use crate::driver::Driver;

const CLASS: &str = "demo.Misbehaving";

#[track_caller]
fn eventually(expected: &Value, actual: impl Fn() -> Value) {
    wait::until(&expected.to_string(), || match actual() {
        actual if actual == *expected => Ok(()),
        actual => Err(actual),
    });
}

/// `create` sends a PUT to Pulsar's admin API.
pub(crate) fn check_views(
    home: Home,
    namespace: &str,
    is_embedded: bool,
    create: impl Fn(&Weir, &str, &Value),
) {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = home.set("broker.quarantine-after=1").start();
    let mut client = Driver::start(Client::Python, &weir.service_url());
    let get = |path: &str| weir.get(&format!("/weir/v1/{path}"));
    assert_eq!(get("session")["mode"], if is_embedded { "embedded" } else { "gateway" });
    assert!(each(&get("tenants"), "namespaces").to_string().contains(namespace));

    for (name, partitions) in [("orders", 2), ("orders-EU", 1), ("other", 1)] {
        create(&weir, &format!("/admin/v2/persistent/{namespace}/{name}/partitions"), &json!(partitions));
    }
    let topic = format!("persistent://{namespace}/orders");
    let search = |query: &str| get(&format!("topics?namespace={namespace}&{query}"));
    assert_eq!(each(&search("search=ORD")["topics"], "partitions"), json!([2, 1]));
    for (query, total) in [("search=ord&offset=1", 2), ("search=-eu&limit=1", 1)] {
        let page = search(query);
        assert_eq!(
            json!([page["total"], each(&page["topics"], "name")]),
            json!([total, [format!("{topic}-EU")]])
        );
        assert_eq!(page["topics"][0]["activity"], Value::Null, "a search loads no topic");
    }
    for (suffix, status) in [("x", 404), ("/a/b", 400), ("&limit=501", 400), ("&offset=-1", 400)] {
        let path = format!("/weir/v1/topics?namespace={namespace}{suffix}");
        assert_eq!(weir.call("GET", &path, b"").status, status, "{path}");
    }

    let _ = weir.register(CLASS, &filter).ok();
    let filters = json!([cel("key != 'first'"), CLASS]);
    bind(&weir, &json!({ "topic": topic, "filters": filters, "on-failure": "deliver" }));
    client.subscribe(&topic, "s", "\t.weir.filter=cel:key != 'last'");
    let chain = || get(&format!("subscriptions?topic={topic}"))[0]["chain"].take();
    assert_eq!(counts(&chain()), json!([0, 0, 0, 0]));
    let messages = [("k", "accept"), ("first", "accept"), ("k", "reject"), ("last", "error"), ("k", "error")];
    let messages: Vec<_> =
        messages.repeat(4).iter().map(|(key, action)| format!("m\tkey={key}\t.do={action}")).collect();
    for partition in 0..2 {
        client.publish(&format!("{topic}-partition-{partition}"), "\tbatch=20", &messages);
        client.expect("s", &["m"; 8]);
    }
    assert_eq!(funnel(&chain()), json!([[40, 32, 8, 0], [32, 8, 8, 16], [24, 16, 8, 0], [40, 8, 24, 8]]));
    assert_eq!(each(&chain()["steps"], "source"), json!(["binding", "binding", "consumer"]));
    let mut listed = get("bindings")[0].take();
    listed.as_object_mut().unwrap().remove("revision");
    assert_eq!(chain()["binding"], listed);
    let backlog = || search("search=orders&limit=1")["topics"][0]["activity"]["backlog"].take();
    eventually(&json!(is_embedded.then_some(16)), backlog);

    // A new chain starts from zero, and the totals continue.
    bind(&weir, &json!({ "topic": topic, "filters": [CLASS] }));
    client.publish(&format!("{topic}-partition-0"), "", &["a\tkey=k\t.do=accept", "b\tkey=k\t.do=error"]);
    eventually(&json!([1]), || each(&get("overview")["attention"], "count"));
    assert_eq!(funnel(&chain()), json!([[2, 1, 0, 1], [1, 1, 0, 0], [2, 1, 0, 1]]));
    assert_eq!(counts(&get("overview")["counts"]), json!([42, 9, 24, 9]));

    bind(&weir, &json!({ "topic": topic, "filters": ["demo.Absent"] }));
    client.publish(&topic, "", &["c"]);
    // An instance with a shared state also warns that it cannot use the binding.
    let mut expected = vec![json!(["paused", topic, "missing-class"]), json!(["missing-class", null, null])];
    expected.extend((!is_embedded).then(|| json!(["warning", null, null])));
    expected.push(json!(["quarantine", topic, null]));
    eventually(&json!(expected), || {
        let attention = get("overview")["attention"].take();
        attention.as_array().unwrap().iter().map(|it| json!([it["kind"], it["topic"], it["code"]])).collect()
    });
    assert_eq!(each(&get(&format!("subscriptions?topic={topic}")), "paused-code"), json!(["missing-class"]));
}

#[test]
fn embedded_views_follow_a_stock_client() {
    check_views(Home::new(), "public/default", true, |weir, path, body| drop(weir.put(path, body).ok()));
}

#[test]
fn tenant_admin_sees_only_its_own() {
    let secrets = Secrets::new();
    let home = secrets.secure(Home::new());
    home.install_plugin("broken.wasm", b"not a component");
    let weir = home.start();
    let login = secrets.token_login("acme");
    let mut client = Driver::start_as(Client::Python, &weir.tls_url("pulsar+ssl"), &login);
    for tenant in ["acme", "rival"] {
        let info = json!({ "adminRoles": [tenant], "allowedClusters": ["standalone"] });
        let _ = weir.put(&format!("/admin/v2/tenants/{tenant}"), &info).ok();
    }
    for path in ["namespaces/acme/shop", "persistent/acme/shop/t/subscription/waiting"] {
        let _ = weir.call("PUT", &format!("/admin/v2/{path}"), b"").ok();
    }
    bind(&weir, &json!({ "pattern": "(acme|secret)/.*", "filters": [cel("key != 'secret'")] }));
    bind(
        &weir,
        &json!({ "topic": "acme/shop/t", "subscription": "waiting", "filters": ["own.Absent@acme"] }),
    );
    for salt in [1, 2] {
        let _ =
            weir.register("own.All@acme", &artifacts::salted(&artifacts::accepting("own.All"), salt)).ok();
    }
    let _ = weir.call("POST", "/weir/v1/extensions/own.All@acme/rollback", b"").ok();
    client.subscribe("acme/shop/t", "s", "");
    client.publish("acme/shop/t", "", &["a"]);
    client.consume("s", &["a"]);

    let call = |role, path: &str| weir.call_as(&secrets.token(role), "GET", &format!("/weir/v1/{path}"), b"");
    let get = |role, path| call(role, path).ok().json();
    let session = get("acme", "session");
    assert_eq!(
        json!([session["role"], session["superuser"], session["authentication"]]),
        json!(["acme", false, "on"])
    );
    assert_eq!(get("acme", "tenants"), json!([{ "name": "acme", "namespaces": ["acme/shop"] }]));
    assert_eq!(get("rival", "tenants"), json!([{ "name": "rival", "namespaces": [] }]));
    let seen = |it: Value| {
        json!([
            it["counts"]["accepted"],
            it["bindings"],
            it["filtered-subscriptions"],
            each(&it["attention"], "kind")
        ])
    };
    let all = json!([1, 2, 2, ["paused", "missing-class", "refused-file", "rollback"]]);
    eventually(&all, || seen(weir.get("/weir/v1/overview")));
    assert_eq!(seen(get("acme", "overview")), json!([1, 1, 2, ["paused", "missing-class", "rollback"]]));
    assert_eq!(seen(get("rival", "overview")), json!([0, 0, 0, []]));
    let subscriptions = get("acme", "subscriptions?topic=acme/shop/t");
    assert_eq!(subscriptions[0]["chain"]["steps"][0]["accepted"], 1);
    assert!(!subscriptions.to_string().contains("secret"), "{subscriptions}");
    assert_eq!(get("rival", "extensions/weir.Cel/schema")["required"], json!(["expression"]));
    for (path, status) in [
        ("topics?namespace=acme/shop", 200),
        ("topics?namespace=acme/absent", 404),
        ("extensions/own.All@acme/schema", 200),
        ("extensions/own.Absent@acme/schema", 404),
        ("rocketmq/groups", 403),
    ] {
        assert_eq!([call("rival", path).status, call("acme", path).status], [403, status], "{path}");
    }
}
