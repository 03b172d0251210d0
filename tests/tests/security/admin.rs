//! The admin address: its defaults, its guard against browsers, and the audit log.

use std::io::Write as _;
use std::net::TcpStream;

use serde_json::{Value, json};
use weir_tests::security::Secrets;
use weir_tests::weir::{Home, Weir};
use weir_tests::{artifacts, http};

const CLASS: &str = "/weir/v1/extensions/demo.A";

#[test]
fn every_route_but_readiness_and_sign_in_needs_credentials() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).set("auth.metrics-roles=[\"prometheus\"]").start();
    let mut open = Vec::new();
    for (template, methods) in weir.get("/openapi.json")["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let path = template.replace(['{', '}'], "");
            let response = http::call(weir.admin, &method, &path, &[], b"").unwrap();
            open.extend((response.status != 401).then(|| format!("{method} {path}")));
        }
    }
    assert_eq!(open, ["GET /weir/v1/ready", "GET /weir/v1/sign-in", "POST /weir/v1/sign-in"]);
    let scrape = |role: &str| weir.call_as(&secrets.token(role), "GET", "/metrics", b"").status;
    assert_eq!([scrape("prometheus"), scrape("other")], [200, 403]);
}

#[test]
fn anonymous_role_has_only_its_grants() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).set("auth.anonymous-role=guest").start();
    let list =
        || http::call(weir.admin, "GET", "/admin/v2/persistent/public/default", &[], b"").unwrap().status;
    assert_eq!(list(), 403);
    let _ = weir.call("POST", "/admin/v2/namespaces/public/default/permissions/guest", b"[\"consume\"]").ok();
    assert_eq!(list(), 200);
    assert_eq!(weir.call_as("wrong", "GET", "/admin/v2/persistent/public/default", b"").status, 401);
}

#[test]
fn admin_token_guards_configurations_and_is_never_printed() {
    let weir = Home::new().set("listen.token=sesame").acting_with("sesame").start();
    let secret = json!({ "password": "made-up" });
    let _ = weir.register("demo.A", &artifacts::accepting("demo.A")).ok();
    let _ = weir.put(&format!("{CLASS}/config"), &secret).ok();
    let binding = json!({ "topic": "t", "filters": [{ "class": "demo.A", "config": secret }] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    for (path, status) in [
        ("/weir/v1/extensions", 200),
        (CLASS, 200),
        (&format!("{CLASS}/config"), 401),
        ("/weir/v1/bindings", 200),
    ] {
        let without = http::call(weir.admin, "GET", path, &[], b"").unwrap();
        assert!(without.status == status && !without.to_string().contains("made-up"), "{path}: {without}");
        assert!(weir.get(path).to_string().contains("made-up"), "{path}");
    }
    assert_eq!(http::call(weir.admin, "GET", "/weir/v1/audit", &[], b"").unwrap().status, 401);

    let printed = weir.command(&["config", "print", "--set", "listen.token=sesame"]);
    let printed = String::from_utf8(printed.stdout).unwrap();
    assert!(printed.contains("token = \"(hidden)\""), "{printed}");
    let metrics = weir.call("GET", "/metrics", b"").to_string();
    let everything = [printed, metrics, weir.log().concat(), weir.get("/weir/v1/audit").to_string()].concat();
    assert!(!everything.contains("sesame") && !everything.contains("made-up"), "{everything}");
}

#[test]
fn web_page_cannot_use_a_loopback_address() {
    let weir = Home::new().set("listen.allowed-hosts=[\"weir.example\"]").start();
    let create = |topic: &str, headers: &str| {
        let mut stream = TcpStream::connect(weir.admin).unwrap();
        let head =
            format!("PUT /admin/v2/persistent/public/default/{topic} HTTP/1.1\r\nConnection: close\r\n");
        write!(stream, "{head}{headers}\r\n\r\n").unwrap();
        http::read_response(stream).unwrap()
    };
    let rebound = create("a", "Host: site.example\r\nOrigin: http://site.example");
    assert!(rebound.status == 403 && rebound.reason().contains("listen.allowed-hosts"), "{rebound}");
    assert_eq!(
        create("b", "Host: localhost\r\nOrigin: http://site.example\r\nSec-Fetch-Site: cross-site").status,
        403
    );
    assert_eq!(create("c", "Host: weir.example:8080").status, 204);
    assert_eq!(weir.get("/admin/v2/persistent/public/default"), json!(["persistent://public/default/c"]));
}

#[test]
fn open_listeners_are_reported_at_startup_and_by_config_check() {
    const OPEN: &str = "listen.pulsar (0.0.0.0:0) is open to the network without authentication";
    let weir = Home::new().config("bindings = []").set("listen.pulsar=0.0.0.0:0").start();
    weir.wait_for_log(OPEN);
    let (secrets, file) = (Secrets::new(), weir.home().directory().join("host.toml"));
    let check = |settings: &[&str]| {
        let mut arguments = vec!["config", "check", "--file-only", file.to_str().unwrap()];
        arguments.extend(settings.iter().flat_map(|setting| ["--set", setting]));
        let output = weir.command(&arguments);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!check(&[]).contains("warning"));
    assert!(check(&["listen.pulsar=0.0.0.0:0"]).contains(OPEN));
    let key = format!("auth.token-secret-key={}", secrets.path("secret.key").display());
    assert!(check(&["listen.pulsar=0.0.0.0:0", &key]).contains("without TLS"));
}

#[test]
fn generated_admin_token_stays_valid_when_authentication_is_turned_on() {
    let home = Home::new().set("listen.admin=0.0.0.0:0").start().kill();
    let (secrets, token) = (Secrets::new(), std::fs::read_to_string(home.data().join("token")).unwrap());
    let weir = secrets.secure(home).start();
    assert_eq!(weir.call_as(token.trim(), "GET", "/admin/v2/tenants", b"").status, 200);

    // Only the file reaches the Pulsar address.
    let inline = weir.command(&["produce", "t", "--token", token.trim()]);
    assert!(String::from_utf8_lossy(&inline.stderr).contains("authentication is required"), "{inline:?}");
    let from_file =
        weir.command(&["produce", "t", "--token-file", weir.home().data().join("token").to_str().unwrap()]);
    assert!(from_file.status.success(), "{from_file:?}");
}

#[test]
fn large_change_stays_in_the_audit_log() {
    let weir = Home::new().start();
    let roles = json!(["real", "\"".repeat(300_000)]).to_string();
    let _ = weir
        .call("POST", "/admin/v2/namespaces/public/default/permissions/subscription/s", roles.as_bytes())
        .ok();
    assert_eq!(audit(&weir, "")[0]["action"], "grant.set");
}

fn audit(weir: &Weir, query: &str) -> Vec<Value> {
    weir.get(&format!("/weir/v1/audit{query}")).as_array().unwrap().clone()
}

#[test]
fn audit_log_says_who_changed_what_and_survives_a_restart() {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let first = artifacts::accepting("demo.A");
    let digests = [&first, &first, &artifacts::salted(&first, 1)]
        .map(|artifact| weir.register("demo.A", artifact).ok().json()["sha256"].clone());
    for (method, path, body) in [
        ("POST", &*format!("{CLASS}/rollback"), ""),
        ("PUT", &format!("{CLASS}/config"), "{}"),
        ("PUT", "/weir/v1/bindings", r#"{"topic": "t", "subscription": "s", "filters": ["demo.A"]}"#),
        ("DELETE", "/weir/v1/bindings?topic=t&subscription=s", ""),
        ("POST", "/admin/v2/namespaces/public/default/permissions/app", r#"["consume"]"#),
        ("DELETE", "/admin/v2/namespaces/public/default/permissions/app", ""),
        ("DELETE", CLASS, ""),
    ] {
        assert_eq!(
            weir.call_as(&secrets.token("other"), method, path, body.as_bytes()).status,
            403,
            "{path}"
        );
        let _ = weir.call(method, path, body.as_bytes()).ok();
    }

    let weir = weir.kill().start();
    let records = audit(&weir, "");
    let summary = records
        .iter()
        .map(|it| ["role", "action", "target"].map(|field| it[field].as_str().unwrap()).join(" "));
    assert_eq!(
        Vec::from_iter(summary),
        [
            "admin extension.register demo.A",
            "admin extension.register demo.A",
            "admin extension.rollback demo.A",
            "admin config.set demo.A",
            "admin binding.set persistent://public/default/t",
            "admin binding.remove persistent://public/default/t",
            "admin grant.set public/default",
            "admin grant.revoke public/default",
            "admin extension.remove demo.A",
        ]
    );
    assert_eq!([0, 1, 2].map(|index| &records[index]["sha256"]), [0, 2, 0].map(|index| &digests[index]));
    assert!(records[0]["source"].as_str().unwrap().starts_with("127.0.0.1:"), "{}", records[0]);
    assert_eq!(audit(&weir, "?limit=1&target=public/default"), records[7..8]);
    assert_eq!(audit(&weir, "?since=0"), records);
    assert!(
        audit(&weir, &format!("?since={}", u64::MAX)).is_empty() && audit(&weir, "?role=other").is_empty()
    );
}
