//! The preview of `bind`, `unbind`, `diff` and `apply`, on the real chains of subscriptions.

use std::fs;

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::security::SUPERUSER;
use weir_tests::stock::Client;

use super::Mode;
use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN, VIEWER, redact, token};
use crate::driver::Driver;

const ORDERS: [&str; 3] = [r#"{"email":"ann@shop"}"#, r#"{"email":"bob@shop"}"#, r#"{"email":"eve@else"}"#];
const OF_SHOP: &str = "payload.email.indexOf('@shop') > 0";

fn cel(expression: &str) -> Value {
    json!({ "class": "weir.Cel", "config": { "expression": expression } })
}

fn mask(path: &str, count: u32) -> Value {
    redact(&json!([{ "path": path, "action": "keep-last", "count": count }]))
}

#[track_caller]
fn row<'a>(preview: &'a Value, subscription: &str) -> &'a Value {
    let found =
        preview["subscriptions"].as_array().unwrap().iter().find(|it| it["subscription"] == subscription);
    found.unwrap_or_else(|| panic!("{subscription} is not in {preview:#}"))
}

impl Shop {
    #[track_caller]
    fn preview(&self, role: &str, binding: &Value) -> Value {
        self.call(role, "POST", "/weir/v1/bindings/diff", &json!({ "bindings": [binding] })).ok().json()
    }

    /// Returns the output of a command, and its warnings.
    #[track_caller]
    fn command(&self, line: &str, code: i32) -> (String, String) {
        let output = self.weir.command(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        let notes = String::from_utf8(output.stderr).unwrap();
        (
            String::from_utf8(output.stdout).unwrap(),
            notes.lines().filter(|it| it.contains("warning: ")).collect(),
        )
    }
}

fn check_commands(shop: &Shop, analyst: &mut Driver, topic: &str) {
    let _ = shop
        .weir
        .put(
            "/weir/v1/bindings",
            &json!({ "topic": topic, "subscription": "bound", "sees": "output", "filters": [cel(OF_SHOP)] }),
        )
        .ok();
    let stored = format!("{}/subscription/stored", topic_path(topic));
    analyst.subscribe(topic, "keep", "");
    analyst.subscribe(topic, "bound", "");
    analyst.subscribe(topic, "stated", &format!("\t.weir.filter=output:cel:{OF_SHOP}"));
    let _ = shop.weir.put(&stored, &json!({ "ledgerId": -1, "entryId": -1, "properties": { "weir.filter": format!("output:cel:{OF_SHOP}") } })).ok();
    analyst.publish(topic, "", &ORDERS);
    analyst.expect("stated", &ORDERS[..2]);

    let (directory, before) = (tempfile::tempdir().unwrap(), shop.weir.get("/weir/v1/bindings"));
    let git = directory.path().display();
    let config = &mask("email", 2)["config"];
    let manifest = format!(
        "[[bindings]]\nrequired = 'pii'\ntopic = '{topic}'\nexcept-roles = ['{BILLING}']\n\
         filters = [{{ class = 'weir.Redact', config-json = '{config}' }}]"
    );
    fs::write(directory.path().join("pii.toml"), manifest).unwrap();
    let bind = format!(
        "filter bind --strict --required pii --except-role {BILLING} --topic {topic} weir.Redact --config {config}"
    );
    let of_bind = shop.command(&bind, 1).1;
    let (listed, of_diff) = shop.command(&format!("diff --strict {git}"), 2);
    assert!(of_bind.contains("would newly reject 2 of the recent messages (3)"), "{of_bind}");
    assert_eq!([&of_diff, &shop.command(&format!("apply --strict {git}"), 1).1], [&of_bind; 2]);
    for lenient in [bind.replace(" --strict", ""), format!("apply --force {git}")] {
        shop.command(&lenient, 1);
    }
    assert_eq!(shop.weir.get("/weir/v1/bindings"), before);
    let (none, two) = (". None would be dropped", ". 2 would no longer be accepted");
    for (name, end) in [("keep", none), ("bound", two), ("stated", two), ("stored", two)] {
        let start = format!("subscription {name} ");
        assert!(
            listed.lines().any(|line| line.starts_with(&start) && line.contains(end)),
            "{name}: {listed}"
        );
    }
    assert!(!shop.command(&format!("apply --allow-rejects {git}"), 0).1.is_empty());
    assert!(shop.command("filter unbind --required pii --dry-run", 0).0.contains("3 would show something"));
    assert!(shop.command("filter unbind --required pii --strict", 1).1.contains("hidden now"));
    shop.command(&format!("filter unbind --topic {topic} -s bound --strict"), 0);
}

/// The topic has the required binding `pii`, which keeps two characters.
fn check_hidden_values(shop: &Shop, billing: &mut Driver, topic: &str) {
    billing.subscribe(topic, "exempt", "");
    let guess = json!({ "topic": topic, "subscription": "exempt", "sees": "output", "filters": [cel("payload.email == 'ann@shop'")] });
    let confirmed = [SUPERUSER, TENANT_ADMIN]
        .map(|role| row(&shop.preview(role, &guess), "exempt")["after"]["accepted"].clone());
    assert_eq!(confirmed, [1, 0]);
    assert!(shop.preview(TENANT_ADMIN, &guess)["unexamined"].to_string().contains("gets originals"));
    for body in [
        json!({ "remove": [{ "required": "pii" }] }),
        json!({ "bindings": [{ "topic": "t", "filters": [cel("true")] }] }),
    ] {
        assert_eq!(shop.call(TENANT_ADMIN, "POST", "/weir/v1/bindings/diff", &body).status, 403);
    }
}

fn check_read_only_role(shop: &Shop) {
    // Only loading the artifact or compiling the expression would show that they are invalid.
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("a.wasm"), b"\0asm\x0d\0\x01\0broken").unwrap();
    let manifest = "extensions = [{ class = 'a.A', artifact = 'a.wasm' }]\n\
        bindings = [{ topic = 't', filters = [{ class = 'weir.Cel', config = { expression = '(' } }] }]";
    fs::write(directory.path().join("m.toml"), manifest).unwrap();
    let git = directory.path().display();
    shop.command(&format!("diff {git}"), 2);
    let (listed, warnings) = shop.command(&format!("diff {git} --token {}", token(VIEWER)), 1);
    assert!(listed.contains("add the extension a.A") && warnings.contains("read-only"), "{listed}{warnings}");
}

pub(crate) fn check(mode: Mode) {
    let shop = Shop::open(mode, "preview");
    let [mut analyst, mut billing] = [ANALYST, BILLING].map(|role| shop.client(Client::Python, role));
    check_commands(&shop, &mut analyst, &shop.topic("orders"));
    check_hidden_values(&shop, &mut billing, &shop.topic("orders"));
    check_read_only_role(&shop);

    let topic = shop.topic("mixed");
    analyst.subscribe(&topic, "both", "\ttype=shared\tname=one");
    billing.subscribe(&topic, "both", "\ttype=shared\tname=two");
    let refused = || {
        let binding = json!({ "required": "split", "topic": topic, "except-roles": [BILLING], "filters": [cel("true")] });
        let warnings = shop.preview(SUPERUSER, &binding)["warnings"].to_string();
        ["one", "two"].map(|name| warnings.contains(&format!(r#"consumer \"{name}\" would be refused"#)))
    };
    assert_eq!(refused(), [true, true]);
    shop.command(&format!("subscription assign {topic} -s both --role {ANALYST}"), 0);
    assert_eq!(refused(), [false, true]);
}

mod full {
    use weir_tests::artifacts::{self, Form};

    use super::*;

    const LATE: &str = "demo.LateFlights";

    #[test]
    fn embedded_preview_covers_whole_chains() {
        check(Mode::Embedded);
    }

    #[test]
    fn class_is_previewed_on_consumer_filters_and_read_only_role_gets_only_the_changes() {
        let shop = Shop::open(Mode::Embedded, "classes");
        let (topic, mut client) = (shop.topic("flights"), shop.client(Client::Python, ANALYST));
        let _ = shop.weir.register(LATE, &artifacts::read("late-flights", Form::Component)).ok();
        let _ = shop.weir.put(&format!("/weir/v1/extensions/{LATE}/config"), &json!({ "minutes": 30 })).ok();
        client.subscribe(&topic, "late", &format!("\t.weir.filter={LATE}"));
        client.publish(&topic, "", &["a\t.delay=45", "b\t.delay=90"]);
        client.expect("late", &["a", "b"]);
        let binding = |topic: &str, expression| json!({ "topic": topic, "filters": [cel(expression)] });
        for topic in ["changed", "dropped"] {
            let _ = shop.weir.put("/weir/v1/bindings", &binding(topic, "true")).ok();
        }
        let diff = |query: &str, manifest: Value| {
            let path = format!("/weir/v1/manifest/diff{query}");
            let [full, listed] =
                [SUPERUSER, VIEWER].map(|role| shop.call(role, "POST", &path, &manifest).ok().json());
            assert_eq!([&listed["changes"], &listed["kept"]], [&full["changes"], &full["kept"]]);
            assert_eq!(listed["preview"]["subscriptions"], json!([]));
            assert!(listed["preview"]["unexamined"].to_string().contains("read-only"));
            row(&full["preview"], "late").clone()
        };
        let bindings = [binding("changed", "false"), binding("added", "true")];
        let stricter = diff(
            "",
            json!({ "extensions": [{ "class": LATE, "config": { "minutes": 60 } }], "bindings": bindings }),
        );
        assert_eq!(stricter["newly-rejected"]["messages"], 1);
        // The consumer uses the class.
        let removed = diff("?prune=true&force=true", json!({}));
        assert!(
            ["paused", "refused"].iter().all(|it| removed[it].to_string().contains("not registered")),
            "{removed}"
        );
    }
}
