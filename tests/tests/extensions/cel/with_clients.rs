//! `weir.Cel` on the payloads of stock clients.

use serde_json::{Value, json};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, java, python, stock, wait};

pub(crate) const CEL: &str = "weir.Cel";
pub(crate) const LARGE_ORDERS: &str =
    "payload.amount > 7 && (!has(payload.account) || payload.account != 'a9')";

#[track_caller]
pub(crate) fn run(weir: &Weir, arguments: &[&str]) -> String {
    let output = weir.command(arguments);
    assert!(output.status.success(), "weir {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a weir that quarantines a failing message quickly.
pub(crate) fn start(home: Home) -> Weir {
    home.set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start()
}

/// Checks that a batch of JSON messages is filtered, and that the two bad ones follow the failure policy.
pub(crate) fn check_json(weir: &Weir, topic: &str) {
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
pub(crate) fn check_avro(weir: &Weir, topic: &str, class: &str, config: &Value) {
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

/// Checks the warnings, the explanations and the decoded payloads that an operator sees, and that a connected consumer's
/// filter gets the default of a field that is added later. `post` sends a request to the admin API that has the schemas.
pub(crate) fn check_tools(weir: &Weir, post: impl Fn(&str, &Value), namespace: &str) {
    let topic = &format!("persistent://{namespace}/tools");
    let bind = |options: &[&str], expression| {
        weir.command(
            &[&["filter", "bind", "--topic", topic, "-s", "s", "--cel", expression], options].concat(),
        )
    };
    assert!(bind(&[], "payload.amount > 70 && key == null").status.success());
    let mut producer = stock::schemas(&weir.service_url());
    let mut send = |amount: u32| producer.request(&format!("send\t{topic}\tavro\t{amount}")).unwrap();
    let consumer = python::start("consume.py", &[&weir.service_url(), topic, "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    send(33);
    send(34);
    let peeked: Value = run(weir, &["message", "peek", topic, "-n", "1", "-o", "json"]).parse().unwrap();
    assert_eq!(peeked["messages"][0]["decoded-payload"], r#"{"amount":34}"#);

    let id = peeked["messages"][0]["id"].as_str().unwrap();
    let explained = "false: payload.amount > 70\n      payload.amount = 34\n";
    wait::until("the rejection with its explanation", || {
        let why = run(weir, &["message", "why", topic, id, "-s", "s"]);
        if why.contains("rejected") && why.contains(explained) { Ok(()) } else { Err(why) }
    });
    let tried = run(weir, &["try", "--cel", "key == null && payload.amount > 70", "--topic", topic]);
    assert!(tried.contains(r#"{"amount":34}"#) && tried.contains(explained), "{tried}");

    let refused = bind(&["--strict"], "has(payload.amuont)");
    let warnings = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && warnings.contains("did you mean amount?"), "{refused:?}");
    assert!(warnings.contains("rejects all of the recent messages (2)"), "{warnings}");
    assert!(!run(weir, &["filter", "list"]).contains("amuont"));

    let mut definition: Value = peeked["schemas"][0]["definition"].as_str().unwrap().parse().unwrap();
    definition["fields"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "name": "region", "type": "string", "default": "eu" }));
    let definition = format!("/* Pulsar stores a definition with its comments. */ {definition}");
    let schema = json!({ "type": "AVRO", "schema": definition, "properties": {} });
    post(&format!("/admin/v2/schemas/{namespace}/tools/schema"), &schema);
    assert!(bind(&["--strict"], "has(payload.region) && payload.region == 'eu'").status.success());
    send(35);
    // Avro writes 35 as the byte 70.
    assert_eq!(consumer.json()["payload"], "F");
}

#[test]
fn explanations_need_the_right_to_read_the_message() {
    let weir = Home::new().set("listen.token=sesame").acting_with("sesame").start();
    weir.bind("t", "s", CEL, &json!({ "expression": "payload.pin == 0" }), "withhold");
    let consumer = python::start("consume.py", &[&weir.service_url(), "t", "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    let mut producer = python::start("produce.py", &[&weir.service_url(), "t", "--batch", "1"]);
    producer.send(&json!({ "payload": r#"{"pin": 987654321987}"# }).to_string());
    let id = producer.rest().remove(0)["id"].take();
    let path = format!("/weir/v1/message/why?topic=t&subscription=s&message={}:{}:-1", id[0], id[1]);
    for path in [format!("{path}&again=true"), path] {
        assert_eq!(weir.get(&path)["explanations"][0]["values"], json!([["payload.pin", "987654321987"]]));
        assert_eq!(http::call(weir.admin, "GET", &path, &[], b"").unwrap().status, 401);
    }
}

#[test]
fn rocketmq_topic_is_decoded_with_a_descriptor_set() {
    let home = Home::new();
    let set = home.directory().join("m.binpb");
    // message M { optional int32 n = 8; }, in which `@A` is 65.
    std::fs::write(&set, b"\x0a\x13\x0a\x01a\x22\x0e\x0a\x01M\x12\x09\x0a\x01n\x18\x08\x20\x01\x28\x05")
        .unwrap();
    let entry = format!("[[payloads]]\nrocketmq-topic = 'T'\ndescriptor-set = {set:?}\nmessage-type = 'M'\n");
    let weir = home.config(&entry).start();
    run(&weir, &["filter", "bind", "--group", "T@G", "--cel", "payload.n % 2 == 0"]);
    java::produce(&weir, "5.4.0", "T", "one", &["@A", "@B", "@C", "@D"].map(|body| format!("Tag\t{body}")));
    assert_eq!(class_consumer_bodies(&weir, 2), ["@B", "@D"]);
}

fn class_consumer_bodies(weir: &Weir, count: usize) -> Vec<String> {
    // The client requires a source file, but this version does not upload it.
    let path = weir.home().directory().join("Unused.java");
    std::fs::write(&path, "class Unused { }").unwrap();
    let source = format!("source={}", path.display());
    let consumer = java::consume(weir, "5.4.0", &["T", "G", "CLASS", "demo.Unused", &source]);
    java::receive_all(&consumer, count).into_iter().map(|message| message.body).collect()
}

#[test]
fn embedded_broker_filters_json_and_avro() {
    let weir = start(Home::new());
    check_tools(&weir, |path, body| http::send(weir.admin, "POST", path, body), "public/default");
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
    assert_eq!(class_consumer_bodies(&weir, 3), [3, 6, 9].map(|n| json!({ "id": n }).to_string()));
}
