//! Tenants' own extensions and bindings, and their separation from other tenants.

pub(crate) mod with_clients;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::http::HttpResponse;
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};

/// Two tenants, `acme` and `rival`, each with the namespace `shop` and an admin of the tenant's name.
pub(crate) struct Tenants {
    pub(crate) weir: Weir,
    pub(crate) secrets: Secrets,
}

impl Tenants {
    pub(crate) fn start(home: Home) -> Self {
        let secrets = Secrets::new();
        let weir = secrets.secure(home).start();
        for tenant in ["acme", "rival"] {
            let info = json!({ "adminRoles": [tenant], "allowedClusters": ["standalone"] });
            let _ = weir.put(&format!("/admin/v2/tenants/{tenant}"), &info).ok();
            let _ = weir.call("PUT", &format!("/admin/v2/namespaces/{tenant}/shop"), b"").ok();
        }
        Self { weir, secrets }
    }

    /// `request` is a method and a path below `/weir/v1`.
    pub(crate) fn call(&self, role: &str, request: &str, body: &[u8]) -> HttpResponse {
        let (method, path) = request.split_once(' ').unwrap();
        self.weir.call_as(&self.secrets.token(role), method, &format!("/weir/v1{path}"), body)
    }

    pub(crate) fn bind(&self, role: &str, binding: &Value) -> HttpResponse {
        self.call(role, "PUT /bindings", binding.to_string().as_bytes())
    }
}

#[test]
fn tenant_admin_cannot_see_change_or_use_what_belongs_to_others() {
    let tenants = Tenants::start(Home::new());
    let (artifact, secret) = (artifacts::accepting("demo.A"), br#"{"password": "made-up"}"#);
    for (role, class) in [("admin", "demo.A"), ("rival", "demo.A@rival"), ("acme", "demo.A@acme")] {
        let _ = tenants.call(role, &format!("PUT /extensions/{class}"), &artifact).ok();
    }
    for (role, class) in [("admin", "demo.A"), ("rival", "demo.A@rival")] {
        let _ = tenants.call(role, &format!("PUT /extensions/{class}/config"), secret).ok();
    }
    let _ = tenants
        .bind("rival", &json!({ "topic": "rival/shop/t", "filters": ["demo.A@rival", "demo.Gone@rival"] }))
        .ok();

    let mut refused = vec![
        "GET /extensions/demo.A@rival".to_owned(),
        "GET /extensions/demo.Unknown@rival".to_owned(),
        "GET /extensions/demo.A?scope=T@g".to_owned(),
        "POST /extensions/demo.A@acme/replay?topic=rival/shop/t".to_owned(),
        "DELETE /bindings?topic=rival/shop/t".to_owned(),
        "GET /filter/trace".to_owned(),
        "GET /topics/rival/shop".to_owned(),
        "GET /rocketmq/topics".to_owned(),
        "GET /gateway".to_owned(),
    ];
    for class in ["demo.A", "demo.A@rival"] {
        let operations =
            ["PUT ", "DELETE ", "GET /config", "PUT /config", "GET /logs", "GET /diff", "POST /rollback"];
        let operations = operations.into_iter().chain(["POST /promote", "POST /replay?topic=acme/shop/t"]);
        refused.extend(operations.map(|it| it.replacen(' ', &format!(" /extensions/{class}"), 1)));
    }
    for tool in [
        "GET /filter/trace",
        "GET /quarantine",
        "GET /quarantine/message",
        "POST /quarantine/drop",
        "GET /message/why",
    ] {
        refused.push(format!("{tool}?topic=rival/shop/t&subscription=s"));
    }
    for request in refused {
        let response = tenants.call("acme", &request, b"");
        assert_eq!(response.status, 403, "{request}: {response}");
    }

    for (role, binding, status) in [
        ("acme", json!({ "topic": "acme/shop/t", "filters": ["demo.A", "demo.A@acme"] }), 204),
        ("acme", json!({ "topic": "acme/shop/t", "filters": ["demo.A@rival"] }), 403),
        ("acme", json!({ "topic": "rival/shop/u", "filters": ["demo.A"] }), 403),
        ("acme", json!({ "pattern": "acme/.*|rival/.*", "filters": ["demo.A"] }), 403),
        ("acme", json!({ "group": "T@g", "filters": ["demo.A"] }), 403),
        ("admin", json!({ "pattern": ".*", "filters": ["demo.A@acme"] }), 403),
    ] {
        let response = tenants.bind(role, &binding);
        assert_eq!(response.status, status, "{role}, {binding}: {response}");
    }
    let entry_filters = |names: &str| {
        let (token, body) = (tenants.secrets.token("acme"), json!({ "entryFilterNames": names }).to_string());
        tenants
            .weir
            .call_as(&token, "POST", "/admin/v2/namespaces/acme/shop/entryFilters", body.as_bytes())
            .status
    };
    assert_eq!([entry_filters("demo.A, demo.A@rival"), entry_filters("demo.A@acme")], [403, 204]);

    for (path, own) in [
        ("/extensions", "demo.A@acme"),
        ("/extensions/demo.A", "demo.A"),
        ("/bindings", "acme/shop/t"),
        ("/audit", "binding.set"),
        ("/missing", "[]"),
    ] {
        let seen = tenants.call("acme", &format!("GET {path}"), b"").ok().to_string();
        assert!(seen.contains(own) && !seen.contains("rival") && !seen.contains("made-up"), "{path}: {seen}");
    }
}

#[test]
fn only_an_operator_configures_a_native_library() {
    let (home, library) = (Home::new(), artifacts::read("odd", Form::Native));
    home.install_plugin("odd.so", &library);
    let tenants = Tenants::start(home);
    tenants.weir.wait_until_active("demo.Swap", &library);
    let _ = tenants.weir.register("demo.A", &artifacts::accepting("demo.A")).ok();
    let configured = |class: &str| json!({ "class": class, "config": {} });
    for (role, filter, status) in [
        ("acme", configured("demo.Swap"), 403),
        ("acme", configured("demo.Later"), 403),
        ("acme", json!("demo.Swap"), 204),
        ("acme", configured("demo.A"), 204),
        ("admin", configured("demo.Swap"), 204),
        // The binding already has it.
        ("acme", configured("demo.Swap"), 204),
    ] {
        let response = tenants.bind(role, &json!({ "topic": "acme/shop/t", "filters": [filter] }));
        assert_eq!(response.status, status, "{role}, {filter}: {response}");
    }
}

#[test]
fn tenant_is_deleted_only_when_it_leaves_nothing_to_inherit() {
    let tenants = Tenants::start(Home::new());
    let delete = |path: &str| tenants.weir.call("DELETE", &format!("/admin/v2/{path}"), b"");
    let _ = tenants.call("acme", "PUT /extensions/demo.A@acme", &artifacts::accepting("demo.A")).ok();
    let _ = tenants.call("acme", "PUT /tables/vip@acme?key=id&format=csv", b"id\n1\n").ok();
    let _ = tenants.bind("acme", &json!({ "topic": "acme/shop/t", "filters": ["demo.A@acme"] })).ok();
    for path in ["namespaces/rival/shop", "tenants/rival", "namespaces/acme/shop"] {
        let _ = delete(path).ok();
    }
    for (left, removal) in [
        ("acme/shop/t", "DELETE /bindings?topic=acme/shop/t"),
        ("demo.A@acme", "DELETE /extensions/demo.A@acme"),
        ("vip@acme", "DELETE /tables/vip@acme"),
    ] {
        let refused = delete("tenants/acme");
        assert!(refused.status == 409 && refused.reason().contains(left), "{refused}");
        let _ = tenants.call("acme", removal, b"").ok();
    }
    let records = |role: &str| {
        ["GET /audit?role=acme", "GET /bindings/history?topic=acme/shop/t"]
            .map(|request| tenants.call(role, request, b"").ok().json().as_array().unwrap().len())
    };
    let before = records("acme");
    assert!(before[0] > 0 && before[1] == 2, "{before:?}");
    let _ = delete("tenants/acme").ok();

    let info = json!({ "adminRoles": ["acme"], "allowedClusters": ["standalone"] });
    let _ = tenants.weir.put("/admin/v2/tenants/acme", &info).ok();
    assert_eq!([records("acme"), records("admin")], [[0, 0], before]);
    assert_eq!(tenants.call("acme", "POST /bindings/rollback?topic=acme/shop/t&to=1", b"").status, 409);
    let _ = tenants.bind("acme", &json!({ "topic": "acme/shop/t", "filters": ["demo.B@acme"] })).ok();
    assert_eq!(records("acme"), [1, 1]);
}

#[test]
fn uploads_are_limited_for_each_role() {
    let tenants = Tenants::start(Home::new().set("auth.uploads-per-minute=1"));
    let artifact = artifacts::accepting("demo.A");
    // An empty upload counts too, and needs no compilation.
    assert_eq!(tenants.call("acme", "PUT /extensions/demo.A@acme", b"").status, 415);
    let refused = tenants.call("acme", "PUT /extensions/demo.A@acme", &artifact);
    assert!(refused.status == 429 && refused.reason().contains("auth.uploads-per-minute"), "{refused}");
    assert_eq!(tenants.call("rival", "PUT /extensions/demo.A@rival", &artifact).status, 201);
}

#[test]
fn one_tenant_cannot_take_all_candidates() {
    let tenants = Tenants::start(Home::new());
    let shadow = |tenant: &str, class: &str| {
        let (request, artifact) = (format!("PUT /extensions/{class}@{tenant}"), artifacts::accepting(class));
        let _ = tenants.call(tenant, &request, &artifact).ok();
        tenants.call(tenant, &format!("{request}?shadow=true"), &artifacts::salted(&artifact, 1)).status
    };
    assert_eq!(["demo.A", "demo.B", "demo.C"].map(|class| shadow("acme", class)), [201, 201, 409]);
    assert_eq!(shadow("rival", "demo.A"), 201);
}
