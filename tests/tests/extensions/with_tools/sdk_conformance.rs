//! One suite for the SDKs of all languages. `tests/sdk/README.md` specifies the guests.
//!
//! `weir try` evaluates each case alone and in a batch, and fails unless both verdicts are as expected.

mod compiled;
mod java;
mod limits;
mod tables;
mod time;

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use weir_tests::projects::{Project, succeeded};
use weir_tests::weir::Home;
use weir_tests::{python, wait};

const FILTER: &str = "conformance.Filter";

/// Has characters of every UTF-8 length, and some that are special in JSON and in format strings.
const TEXT: &str = "Zürich 東京 🚀 \"q\" \\ %s";

/// The largest integer that JavaScript's `number` tells from its neighbours.
const MAX_INTEGER: i64 = (1 << 53) - 1;

fn run(project: &Project, lines: &[Value], config: &Value) -> Vec<Value> {
    run_with(project, lines, config, &[])
}

fn run_with(project: &Project, lines: &[Value], config: &Value, arguments: &[&str]) -> Vec<Value> {
    let input = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
    fs::write(project.path("messages.jsonl"), input).unwrap();
    let results = project.try_artifact_with("wasm", config, arguments);
    assert_eq!(results.len(), lines.iter().filter(|line| line.get("expect").is_some()).count());
    assert!(results.iter().all(|result| result["matches"] == true), "{results:#?}");
    results
}

/// Returns a case in which the value `name` of a message must be rendered as `want`.
fn reads(name: &str, mut message: Value, want: &str) -> Value {
    message["properties"]["do"] = name.into();
    message["properties"]["want"] = want.into();
    message["expect"] = "accept".into();
    message
}

fn action(name: &str, number: u32, expect: &str) -> Value {
    let properties = json!({"do": name, "text": TEXT, "number": number.to_string()});
    json!({"payload": name, "properties": properties, "expect": expect})
}

fn checksum(bytes: &[u8]) -> String {
    format!("{}:{}", bytes.len(), bytes.iter().copied().map(u64::from).sum::<u64>())
}

/// Cases for the fields that differ between the messages of one batch.
fn message_cases() -> Vec<Value> {
    let mut cases = Vec::new();
    for text in [TEXT, "", "plain", "a\nb", &"é".repeat(3000)] {
        cases.extend(["text", "größe"].map(|name| reads(name, json!({"properties": {name: text}}), text)));
        cases.push(reads("key", json!({"key": text}), text));
    }
    for name in ["text", "größe", "number", "key", "ordering-key", "event-time"] {
        cases.push(reads(name, json!({}), "missing"));
    }
    let number = |text: &str, want: &str| reads("number", json!({"properties": {"number": text}}), want);
    for text in
        [0, -1, 1 << 31, -(1 << 32), MAX_INTEGER, -MAX_INTEGER, i64::MAX, i64::MIN].map(|n| n.to_string())
    {
        cases.push(number(&text, &text));
    }
    cases.extend(["", "1.5", "high"].map(|text| number(text, "missing")));
    for (name, n) in ["publish-time", "event-time", "sequence-id"].into_iter().zip(1_700_000_000_123_i64..) {
        cases.push(reads(name, json!({name: n}), &n.to_string()));
    }
    cases.push(reads("sequence-id", json!({"sequence-id": i64::MAX}), &i64::MAX.to_string()));
    cases.push(reads("producer", json!({"producer": TEXT}), TEXT));

    // A guest has to fetch payloads of more than 4 KiB from the host.
    let payloads = [0, 1, 4096, 4097, 100_000, 300, 9000].map(|len| ("payload", len));
    for (name, len) in payloads.into_iter().chain([("ordering-key", 0), ("ordering-key", 300)]) {
        let bytes = Vec::from_iter((0..=u8::MAX).rev().cycle().take(len));
        let message = json!({format!("{name}-base64"): BASE64_STANDARD.encode(&bytes)});
        cases.push(reads(name, message, &checksum(&bytes)));
    }
    cases
}

fn schema_cases() -> Vec<Value> {
    let names = ["schema-type", "schema-definition", "schema-version"];
    let mut cases = Vec::from(names.map(|name| reads(name, json!({}), "missing")));
    let record = r#"{"type":"record","name":"Order","doc":"Größe","fields":[]}"#;
    for (kind, definition, version) in [("AVRO", record, 0), ("STRING", "", 0), ("JSON", record, 3)] {
        let message =
            json!({"schema-type": kind, "schema-definition": definition, "schema-version": version});
        let wanted = [kind.to_owned(), checksum(definition.as_bytes()), version.to_string()];
        cases.extend(names.iter().zip(wanted).map(|(name, want)| reads(name, message.clone(), &want)));
    }
    cases
}

/// Checks the decoded fields, with an undecodable message between others.
fn check_decoded(project: &Project) {
    let avro = |payload| json!({"schema-type": "AVRO", "schema-definition": {"type": "long"}, "payload-base64": payload});
    let pair = json!({
        "schema-type": "KEY_VALUE", "schema-definition-base64": "AAAAAAAAAAA=", "key-base64": "AAABAg==", "payload": "7",
        "schema-properties": {"kv.encoding.type": "SEPARATED", "key.schema.type": "INT32", "value.schema.type": "JSON"},
    });
    let cases = [
        json!({"payload": "not JSON", "properties": {"do": "accept"}, "expect": "fail"}),
        reads("decoded-payload", avro("/v//////////AQ=="), &i64::MAX.to_string()),
        reads("decoded-payload", pair.clone(), "7"),
        reads("decoded-key", pair, "258"),
        json!({"schema-type": "PROTOBUF", "properties": {"do": "accept"}, "expect": "fail"}),
        reads("decoded-payload", json!({"tombstone": true}), "missing"),
        reads("decoded-key", avro("Ag=="), "missing"),
        reads("text", json!({"payload": "1", "properties": {"text": TEXT}}), TEXT),
        reads("number", json!({"payload": "1", "properties": {"number": "-3"}}), "-3"),
        reads("payload", json!({"payload": "1"}), &checksum(b"1")),
    ];
    let results = run(project, &cases, &json!({"label": "decoded"}));
    assert!(
        results[0]["failure"]["reason"].to_string().contains("cannot decode the payload as JSON"),
        "{}",
        results[0]
    );
}

/// Checks the declared paths, with messages of another type between others.
fn check_paths(project: &Project) {
    let names = ["path-text", "path-number", "path-float", "path-bool", "path-value"];
    let fails =
        |payload: Value| json!({"payload": payload, "properties": {"do": "accept"}, "expect": "fail"});
    let mut cases = vec![fails(json!({"a": {"text": 7}}))];
    for (text, number, float, flag) in
        [(TEXT, i64::MIN + 1, -2.25, true), ("", 0, 0.0, false), ("a", MAX_INTEGER + 2, 0.5, true)]
    {
        let payload =
            json!({"a": {"text": text, "the number": number}, "float": float, "flag": flag, "value": 7});
        let wanted = [
            text.to_owned(),
            number.to_string(),
            (float * 4.0).to_string(),
            u8::from(flag).to_string(),
            "7".to_owned(),
        ];
        cases.extend(
            names.iter().zip(wanted).map(|(name, want)| reads(name, json!({"payload": payload}), &want)),
        );
        cases.push(fails(json!({"a": [1]})));
    }
    for message in [json!({"payload": {"a": null, "flag": null}}), json!({"tombstone": true})] {
        cases.extend(names.map(|name| reads(name, message.clone(), "missing")));
    }
    let avro = |field: &str| {
        let record = json!({"type": "record", "name": "R", "fields": [{"name": field, "type": "long"}]});
        json!({"schema-type": "AVRO", "schema-definition": record, "payload-base64": "Ag=="})
    };
    // Only `float` is required.
    cases.extend(
        names.map(|name| reads(name, avro("float"), if name == "path-float" { "4" } else { "missing" })),
    );
    let mut renamed = reads("path-float", avro("double"), "missing");
    renamed["expect"] = "fail".into();
    cases.push(renamed);
    let results = run(project, &cases, &json!({"label": "paths"}));
    let [reason, gone] = [0, cases.len() - 1].map(|case| results[case]["failure"]["reason"].to_string());
    assert!(gone.contains("payload.float"), "{gone}");
    assert!(
        reason.contains("payload.a.text is an integer, but the extension reads it as a string"),
        "{reason}"
    );

    let undeclared =
        json!({"payload": {}, "properties": {"do": "path-text", "want": "missing"}, "expect": "fail"});
    assert!(run(project, &[undeclared], &json!({}))[0]["failure"].to_string().contains("a.text"));
}

/// Cases for the fields of the delivery, whose columns are constant.
fn delivery_cases() -> Vec<Value> {
    let topic = "persistent://shop/eu/orders";
    let delivery = json!({
        "topic": topic, "subscription": "billing", "consumer": "zoë", "role": "alice", "redelivery-count": 2,
        "subscription-properties": {"tier": TEXT}, "consumer-properties": {"zone": ""},
    });
    let present = [
        ("topic", topic),
        ("subscription", "billing"),
        ("consumer", "zoë"),
        ("role", "alice"),
        ("redelivery-count", "2"),
        ("tier", TEXT),
        ("zone", ""),
    ];
    let mut cases = Vec::from(present.map(|(name, want)| reads(name, delivery.clone(), want)));
    cases.extend(["consumer", "role", "tier", "zone"].map(|name| reads(name, json!({}), "missing")));
    cases
}

/// Cases for the maps of all properties, and for the fields that only one protocol has.
fn map_and_rocketmq_cases() -> Vec<Value> {
    let mut cases = vec![reads("consumer-properties", json!({}), "missing")];
    for name in ["properties", "subscription-properties", "consumer-properties"] {
        cases.push(reads(name, json!({name: {"b": "東京", "a b": "1"}}), "a b=1,b=東京"));
        cases.push(reads(name, json!({"consumer": "c"}), ""));
    }
    let stored = json!({"rocketmq-message-id": "7F01", "rocketmq-queue": 3, "rocketmq-offset": MAX_INTEGER,
        "replicated-from": "west", "deliver-at-time": 1_700_000_000_123_u64});
    for (name, value) in stored.as_object().unwrap() {
        cases.push(reads(name, stored.clone(), value.to_string().trim_matches('"')));
        cases.push(reads(name, json!({}), "missing"));
    }
    cases
}

fn check_filter(language: &str) -> Project {
    let project = Project::guest(language, "filter");
    let actions = vec![
        action("reschedule", 1500, "reschedule"),
        action("throw", 0, "fail"),
        action("log", 0, "accept"),
        action("print", 0, "accept"),
        action("reschedule", u32::MAX, "reschedule"),
        json!({"properties": {"do": "text", "text": "this", "want": "that"}, "expect": "fail"}),
        action("reschedule", 0, "reschedule"),
        action("reject", 0, "reject"),
        json!({"expect": "reject"}),
        reads("label", json!({}), TEXT),
        reads("limit", json!({}), "0"),
    ];
    let cases =
        [actions, message_cases(), schema_cases(), delivery_cases(), map_and_rocketmq_cases()].concat();
    let results = run(&project, &cases, &json!({"label": TEXT, "limit": 0}));
    let [delayed, thrown, logged, printed, longest, mismatch, ..] = &results[..] else { unreachable!() };

    assert_eq!([&delayed["delay-ms"], &longest["delay-ms"]], [1500, u32::MAX]);
    assert_eq!(thrown["failure"]["kind"], "error", "{thrown}");
    assert!(thrown["failure"]["reason"].to_string().contains("thrown on purpose"), "{thrown}");
    let source = fs::read_to_string(project.path(&project.source)).unwrap();
    let line = source.lines().position(|line| line.contains("thrown on purpose")).unwrap() + 1;
    // A class file has the name of its source without the directory.
    let file = project.source.trim_start_matches("src/main/java/my/");
    assert!(thrown["logs"].to_string().contains(&format!("{file}:{line}")), "{thrown}");
    assert!(mismatch["failure"]["reason"].to_string().contains("got this"), "{mismatch}");
    let lines =
        ["info", "warn", "error"].map(|level| json!({"level": level, "text": format!("{level}: {TEXT}")}));
    assert_eq!(logged["logs"], json!(lines));
    assert_eq!(printed["logs"], json!([{"level": "info", "text": format!("printed: {TEXT}")}]));

    if matches!(language, "python" | "typescript") {
        check_interpreter(&project);
    }
    time::check(&project, language);
    check_decoded(&project);
    check_paths(&project);
    tables::check_filter(&project);
    check_filter_in_server(&project);
    limits::check(&project, language);
    project
}

/// Runs a language's own cases. The guest runs the property `text` as code, and the result must mention `want`.
fn check_interpreter(project: &Project) {
    let lines = fs::read_to_string(project.path("interpreter.jsonl")).unwrap();
    let cases: Vec<Value> = lines.lines().map(|line| line.parse().unwrap()).collect();
    for (case, result) in cases.iter().zip(run(project, &cases, &json!({}))) {
        assert!(
            result.to_string().contains(case["properties"]["want"].as_str().unwrap()),
            "{case}: {result}"
        );
    }
}

/// Checks configuration errors and defaults, and a stock client's batch in which one message throws.
fn check_filter_in_server(project: &Project) {
    let weir = Home::new().start();
    succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    for (config, expected) in [
        (json!({"limit": -1}), "limit must not be negative"),
        (json!({"limit": "many"}), "integer"),
        (json!({"label": 1}), "string"),
        (json!({"colour": "red"}), "colour"),
    ] {
        let binding = json!({"topic": "t", "filters": [{"class": FILTER, "config": config}]});
        let response = weir.put("/weir/v1/bindings", &binding);
        assert!(response.status >= 400 && response.reason().contains(expected), "{config}: {response}");
    }

    weir.bind("t", "s", FILTER, &json!({}), "withhold");
    let large = "x".repeat(50_000);
    let messages = [
        reads("label", json!({"payload": ""}), "none"),
        action("throw", 0, "fail"),
        reads("limit", json!({"payload": ""}), "5"),
        action("reject", 0, "reject"),
        reads("payload", json!({"payload": large}), &checksum(large.as_bytes())),
        reads("subscription", json!({"payload": ""}), "s"),
        action("print", 0, "accept"),
    ];
    let consumer = python::start("consume.py", &[&weir.service_url(), "t", "s", "--shared"]);
    assert_eq!(consumer.json()["subscribed"], true);
    let mut producer = python::start("produce.py", &[&weir.service_url(), "t"]);
    producer.send(&messages.map(|message| message.to_string()).join("\n"));
    producer.rest();
    for expected in ["label", "limit", "payload", "subscription", "print"] {
        assert_eq!(consumer.json()["properties"]["do"], expected);
    }
    wait::until("the printed line and the exception in the log", || {
        let log = succeeded(&weir.command(&["extension", "logs", FILTER]));
        if log.contains("printed: Zürich") && log.contains("thrown on purpose") { Ok(()) } else { Err(log) }
    });
    assert_eq!(weir.extension(FILTER).unwrap()["counts"]["broken-calls"], json!({}));
}

fn check_lister(language: &str) {
    let list = |action: &str, arg: &str, expect: Value| json!({"list": {"properties": {"do": action, "arg": arg}}, "expect": expect});
    let request = json!({"do": "request"});
    let lines = [
        json!({"topic": "a", "properties": {"owner": TEXT}}),
        json!({"topic": "b", "properties": {"owner": TEXT, "tier": "gold"}}),
        json!({"topic": "cé", "properties": {"tier": "gold"}}),
        json!({"topic": "d", "properties": {"request": "public/default PERSISTENT missing"}}),
        json!({"topic": "persistent://shop/eu/e", "properties": {"request": "shop/eu ALL alice"}}),
        list("throw", "", json!("fail")),
        list("matching", "(", json!("fail")),
        list("all", "", json!(["a", "b", "cé", "d"])),
        list("property", TEXT, json!(["a", "b"])),
        list("property", "nobody", json!([])),
        list("union", TEXT, json!(["a", "b", "cé"])),
        list("intersect", TEXT, json!(["b"])),
        list("difference", TEXT, json!(["a"])),
        list("matching", "public/default/(a|.é)", json!(["a", "cé"])),
        list("page", "", json!(["b", "cé"])),
        json!({"list": {"mode": "PERSISTENT", "properties": request}, "expect": ["d"]}),
        json!({
            "list": {"namespace": "shop/eu", "mode": "ALL", "role": "alice", "properties": request},
            "expect": ["persistent://shop/eu/e"],
        }),
    ];
    let project = Project::guest(language, "lister");
    tables::check_lister(&project);
    let results = run(&project, &lines, &json!({"key": "owner"}));
    let (thrown, bad_pattern) = (&results[0]["failure"], &results[1]["failure"]);
    assert_eq!([&thrown["kind"], &bad_pattern["kind"]], ["error"; 2], "{thrown} {bad_pattern}");
    assert!(thrown["reason"].to_string().contains("thrown on purpose"), "{thrown}");
}

#[test]
fn rust_filter_conforms() {
    check_filter("rust");
}

#[test]
fn rust_lister_conforms() {
    check_lister("rust");
}

#[test]
fn python_filter_conforms() {
    check_filter("python");
}

#[test]
fn typescript_filter_conforms() {
    check_filter("typescript");
}

#[test]
fn java_filter_conforms() {
    check_filter("java");
}

#[test]
fn go_filter_conforms() {
    compiled::check(&check_filter("go"));
}

#[test]
fn c_filter_conforms() {
    compiled::check(&check_filter("c"));
}

mod full {
    use super::*;

    #[test]
    fn python_lister_conforms() {
        check_lister("python");
    }

    #[test]
    fn typescript_lister_conforms() {
        check_lister("typescript");
    }

    #[test]
    fn java_lister_conforms() {
        check_lister("java");
    }
}
