//! Who may set which required binding, and the commands that show, export and undo them.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form, salted};
use weir_tests::stock::Client;
use weir_tests::wait;

use super::shop::{ANALYST, BILLING, Shop, TENANT_ADMIN, redact};
use super::{MASK, Mode};
use crate::extensions::shadow::with_clients::command;

const BINDINGS: &str = "/weir/v1/bindings";

fn replace(path: &str, value: &str) -> Value {
    redact(&json!([{ "path": path, "action": "replace", "value": value }]))
}

#[test]
fn tenant_admin_adds_to_a_superusers_binding_but_cannot_lift_it() {
    let shop = Shop::open(Mode::Embedded, "tenant");
    let (topic, own) = (shop.topic("orders"), format!("a@{}", shop.tenant));
    shop.require("z", &topic, &replace("email", "superuser"));
    let binding = |name: &str| {
        let step = redact(&json!([{ "path": "email", "action": "keep-last", "count": 4 }]));
        json!({ "required": name, "topic": topic, "filters": [step] })
    };
    for (method, path, body) in [
        ("PUT", BINDINGS, binding("z")),
        ("DELETE", "/weir/v1/bindings?required=z", Value::Null),
        ("POST", "/weir/v1/bindings/rollback?required=z", Value::Null),
        (
            "POST",
            &format!("/weir/v1/manifest/apply?tenant={}", shop.tenant),
            json!({ "bindings": [binding("z")] }),
        ),
    ] {
        let response = shop.call(TENANT_ADMIN, method, path, &body);
        assert!([403, 422].contains(&response.status), "{method} {path}: {response}");
    }
    let prune = format!("/weir/v1/manifest/apply?tenant={}&prune=true", shop.tenant);
    let _ = shop.call(TENANT_ADMIN, "POST", &prune, &json!({ "bindings": [binding(&own)] })).ok();
    let mut client = shop.client(Client::Python, ANALYST);
    client.subscribe(&topic, "s", "");
    client.publish(&topic, "", &[r#"{"email":"ann@x"}"#]);
    client.expect("s", &[r#"{"email":"*****user"}"#]);
}

#[test]
fn commands_show_export_and_undo_a_required_binding() {
    let shop = Shop::open(Mode::Embedded, "commands");
    let (topic, directory) = (shop.topic("orders"), tempfile::tempdir().unwrap());
    let git = directory.path().to_str().unwrap();
    let run = |line: &str, code| command(&shop.weir, &Vec::from_iter(line.split(' ')), code);
    let config = &replace("email", "hidden")["config"];
    run(
        &format!(
            "filter bind --required pii --topic {topic} --except-role {BILLING} weir.Redact --config {config}"
        ),
        0,
    );
    let mut client = shop.client(Client::Python, ANALYST);
    client.subscribe(&topic, "s", "");
    client.publish(&topic, "", &[r#"{"email":"ann@x"}"#]);
    let is_hidden = |role| !run(&format!("message peek {topic} --as {role}"), 0).contains("ann@x");
    assert_eq!([ANALYST, BILLING].map(is_hidden), [true, false]);
    let misspelled = format!(
        "filter bind --strict --required typo --topic {topic} weir.Redact --config {}",
        replace("emial", "x")["config"]
    );
    assert!(run(&misspelled, 1).contains("no recent message has emial"));
    assert!(run("filter list", 0).contains("(required: pii, except billing)"));

    run(&format!("export {git}"), 0);
    run(&format!("diff {git}"), 0);
    run("filter unbind --required pii", 0);
    assert!(!is_hidden(ANALYST));
    let diff = shop.weir.command(&["diff", git]);
    assert!(String::from_utf8_lossy(&diff.stdout).contains("pii"), "{diff:?}");
    run(&format!("apply {git}"), 0);
    assert_eq!([ANALYST, BILLING].map(is_hidden), [true, false]);
    run(&format!("filter bind --required pii --topic {topic} weir.Redact --config {config}"), 0);
    assert!(is_hidden(BILLING));
    run("filter rollback --required pii", 0);
    assert_eq!([ANALYST, BILLING].map(is_hidden), [true, false]);
}

#[test]
fn transform_is_shadowed_promoted_and_rolled_back() {
    let shop = Shop::open(Mode::Embedded, "versions");
    let (topic, component) = (shop.topic("notes"), artifacts::read("mask", Form::Component));
    let register = |salt, text: &str, options: &[&str]| {
        let file = shop.write("mask.wasm", salted(&component, salt));
        let config = json!({ "text": text }).to_string();
        let arguments = ["extension", "register", file.to_str().unwrap(), "--config", &config];
        command(&shop.weir, &[&arguments, options].concat(), 0);
    };
    register(0, "a", &[]);
    shop.require("notes", &topic, &json!(MASK));
    let mut client = shop.client(Client::Python, ANALYST);
    client.subscribe(&topic, "s", "");
    let mut check = |expected: &str| {
        client.publish(&topic, "", &["abc", "c"]);
        client.consume("s", &[expected, "c"]);
    };
    register(1, "b", &["--shadow"]);
    check("*bc");
    // On a busy machine, the candidate's share of the processor can leave out the second message.
    let differences = json!([{ "in-force": "accept", "candidate": "other-output", "messages": 1 }]);
    wait::until("the comparison", || {
        let diff = shop.weir.get(&format!("/weir/v1/extensions/{MASK}/diff"));
        if diff["differences"] == differences { Ok(()) } else { Err(diff) }
    });
    command(&shop.weir, &["extension", "promote", MASK], 0);
    check("a*c");
    command(&shop.weir, &["extension", "rollback", MASK], 0);
    shop.weir.wait_until_active(MASK, &salted(&component, 0));
    // The class keeps its configuration.
    check("a*c");
    let filter = shop.weir.register(MASK, &artifacts::accepting(MASK));
    assert!(filter.status >= 400 && filter.reason().contains("transform"), "{filter}");
}
