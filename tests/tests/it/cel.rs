//! Filters on payloads with stock clients: `weir.Cel`, and the Avro helper of the Rust SDK.

use std::process::Command;

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::PulsarCluster;
use weir_tests::weir::{Home, Weir};
use weir_tests::{java, python, stock, wait};

const CEL: &str = "weir.Cel";
const LARGE_ORDERS: &str = "payload.amount > 7 && (!has(payload.account) || payload.account != 'a9')";

#[track_caller]
fn run(weir: &Weir, arguments: &[&str]) -> String {
    let output = weir.command(arguments);
    assert!(output.status.success(), "weir {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a weir that quarantines a failing message quickly.
fn start(home: Home) -> Weir {
    home.set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start()
}

/// Checks that a batch of JSON messages is filtered, and that the two bad ones follow the failure policy.
fn check_json(weir: &Weir, topic: &str) {
    let url = weir.service_url();
    let config = json!({ "expression": r#"payload.priority > 7 && properties.region == "eu""# });
    let messages = [
        (r#"{"priority": 8}"#, "eu"),
        (r#"{"priority": 7}"#, "eu"),
        (r#"{"other": "confidential"}"#, "eu"),
        (r#"{"priority": 9}"#, "us"),
        ("confidential", "eu"),
        (r#"{"priority": 7.5}"#, "eu"),
    ];
    let mut consumers = Vec::new();
    for (policy, expected) in [("withhold", &[0, 5][..]), ("deliver", &[0, 2, 4, 5])] {
        weir.bind(topic, policy, CEL, &config, policy);
        let consumer = python::start("consume.py", &[&url, topic, policy]);
        assert_eq!(consumer.json(), json!({ "subscribed": true }));
        consumers.push((consumer, expected));
    }
    let mut producer = python::start("produce.py", &[&url, topic]);
    for (payload, region) in messages {
        producer.send(&json!({ "payload": payload, "properties": { "region": region } }).to_string());
    }
    producer.rest();
    for (consumer, expected) in &consumers {
        for index in *expected {
            assert_eq!(consumer.json()["payload"], messages[*index].0);
        }
    }
    let reasons = ["payload.priority is missing", "cannot decode the payload as JSON"];
    let has_reasons = |text: &str| reasons.iter().all(|reason| text.contains(reason));
    wait::until("both messages in quarantine, each with its reason", || {
        let listed = run(weir, &["quarantine", "list", topic, "-s", "withhold", "-o", "json"]);
        if has_reasons(&listed) { Ok(()) } else { Err(listed) }
    });
    let logs = run(weir, &["extension", "logs", CEL]);
    assert!(has_reasons(&logs), "{logs}");
    assert!(!weir.log().concat().contains("confidential"));
}

/// Checks a filter that is equivalent to [`LARGE_ORDERS`]. The second schema version adds a leading optional field,
/// so decoding a message with the wrong version gives a wrong amount.
fn check_avro(weir: &Weir, topic: &str, class: &str, config: &Value) {
    weir.bind(topic, "any", class, config, "withhold");
    let mut client = stock::schemas(&weir.service_url());
    let (old, new) = ("avro", "avro-account");
    for (schema, amount) in
        [(old, 1), (old, 8), (new, 3), (new, 9), (new, 10), (new, 11), (old, 2), (old, 12)]
    {
        client.request(&format!("send\t{topic}\t{schema}\t{amount}")).unwrap();
    }
    let read = client.request(&format!("read\t{topic}\t4")).unwrap().unwrap();
    let expected = [
        r#"0000000000000000:{"amount":8}"#,
        r#"0000000000000001:{"account":null,"amount":10}"#,
        r#"0000000000000001:{"account":"a11","amount":11}"#,
        r#"0000000000000000:{"amount":12}"#,
    ];
    assert_eq!(read["said"], expected.join(" "));
    assert_eq!(weir.extension(class).unwrap()["counts"]["broke"], 0);
}

#[test]
fn embedded_broker_filters_json_and_avro() {
    let weir = start(Home::new());
    check_avro(&weir, "avro", CEL, &json!({ "expression": LARGE_ORDERS }));
    check_json(&weir, "json");

    let mut client = stock::schemas(&weir.service_url());
    for (schema, expression, expected) in
        [("number", LARGE_ORDERS, r#":{"amount":8}"#), ("string", "payload > 7", ":8")]
    {
        weir.bind(schema, "any", CEL, &json!({ "expression": expression }), "withhold");
        for amount in [7, 8] {
            client.request(&format!("send\t{schema}\t{schema}\t{amount}")).unwrap();
        }
        let read = client.request(&format!("read\t{schema}\t1")).unwrap().unwrap();
        assert!(read["said"].ends_with(expected), "{read:?}");
    }
}

#[test]
fn gateway_filters_json_and_avro() {
    let cluster = PulsarCluster::shared();
    let (weir, namespace) = (start(cluster.gateway()), cluster.create_namespace("cel"));
    check_avro(&weir, &format!("persistent://{namespace}/avro"), CEL, &json!({ "expression": LARGE_ORDERS }));
    check_json(&weir, &format!("persistent://{namespace}/json"));
}

#[test]
fn rocketmq_group_keeps_its_expression_when_an_invalid_one_is_refused() {
    let weir = Home::new().start();
    let bind = |expression: &str| {
        let config = json!({ "expression": expression }).to_string();
        weir.command(&["filter", "bind", "--group", "T@G", CEL, "--config", &config])
    };
    assert!(bind("payload.id % 3 == 0 && int(properties.n) > 0").status.success());
    for (expression, reason) in [
        ("priority > 7", "write payload.priority or properties.priority"),
        ("payload.priority >", "at character 19 of the expression"),
    ] {
        let output = bind(expression);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
    let lines: Vec<_> = (0..10).map(|n| format!("Tag\t{}\tn={n}", json!({ "id": n }))).collect();
    java::produce(&weir, "5.4.0", "T", "one", &lines);
    // The client requires a source file, but this version does not upload it.
    let path = weir.home().directory().join("Unused.java");
    std::fs::write(&path, "class Unused { }").unwrap();
    let source = format!("source={}", path.display());
    let consumer = java::consume(&weir, "5.4.0", &["T", "G", "CLASS", "demo.Unused", &source]);
    let bodies: Vec<_> = java::receive_all(&consumer, 3).into_iter().map(|message| message.body).collect();
    assert_eq!(bodies, [3, 6, 9].map(|n| json!({ "id": n }).to_string()));
}

#[test]
fn rust_component_decodes_avro_across_a_schema_change() {
    const CLASS: &str = "demo.LargeOrders";
    let target = weir_tests::target().join("guest-avro");
    let built = Command::new("cargo")
        .args(["build", "--locked", "--target", "wasm32-wasip2", "--target-dir"])
        .arg(&target)
        .current_dir(weir_tests::workspace().join("tests/sdk/avro"))
        .output()
        .unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    let weir = Home::new().with_long_deadline(CLASS).start();
    let _ = weir
        .register(CLASS, &std::fs::read(target.join("wasm32-wasip2/debug/guest_avro.wasm")).unwrap())
        .ok();
    check_avro(&weir, "avro", CLASS, &Value::Null);

    weir.bind("json", "any", CLASS, &Value::Null, "deliver");
    let mut client = stock::schemas(&weir.service_url());
    for line in ["send\tjson\tnumber\t1", "read\tjson\t1"] {
        client.request(line).unwrap();
    }
    let logs = run(&weir, &["extension", "logs", CLASS]);
    for expected in ["version Some(0)", "version Some(1)", "schema type is JSON (at src/lib.rs:"] {
        assert!(logs.contains(expected), "{logs}");
    }
}
