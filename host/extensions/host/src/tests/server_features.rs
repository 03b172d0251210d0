//! Tables, payload settings and counters, and the errors that name them.

use serde_json::Value;

use super::{assert_fails, builder, home};
use crate::ErrorKind::{InvalidInput, NotFound, Paused, Refused};
use crate::Outcome::{Accept, Fail, Reject, Transform};
use crate::{Message, Step, TableFile, json};

fn cel(expression: &str) -> [Step; 1] {
    [Step::new("weir.Cel").config(json!({ "expression": expression }))]
}

/// `extensions::same_outcomes` runs the same cases in the other two.
#[test]
fn outcomes_are_those_of_weir_try_and_the_server() {
    let all: Value = serde_json::from_str(include_str!("../../../../../tests/same-outcomes.json")).unwrap();
    let cases = all["cases"].as_array().unwrap();
    let home = home(&Vec::from_iter(cases.iter().filter_map(|case| case["file"].as_str())));
    let host = builder(&home).open().unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    host.put_table("plans", &TableFile::new(text(&all["table"]), "id")).unwrap();
    for case in cases {
        let mut chain = host.chain([Step::new(text(&case["class"])).config(case["config"].clone())]).unwrap();
        if let Some(message_type) = case["protobuf"].as_str() {
            chain = chain.protobuf(text(&all["descriptor-set"]).as_bytes(), message_type).unwrap();
        }
        let lines = case["messages"].as_array().unwrap();
        let messages = Vec::from_iter(lines.iter().map(|line| {
            let properties = line["properties"].as_object().unwrap().iter();
            properties.fold(Message::new(text(&line["payload"])), |message, (name, value)| {
                message.property(name, text(value))
            })
        }));
        for (line, outcome) in lines.iter().zip(chain.evaluate(&messages).unwrap()) {
            let actual = match outcome {
                Accept => json!("accept"),
                Reject => json!("reject"),
                Fail { .. } => json!("fail"),
                Transform { payload, .. } => json!({"payload": String::from_utf8(payload).unwrap()}),
                other => panic!("{other:?}"),
            };
            assert_eq!(actual, line["expect"], "{line}");
        }
    }
    let counters = host.counters("demo.Misbehaving").unwrap();
    assert_eq!([counters.accepted, counters.rejected, counters.failed], [1, 1, 2]);
}

#[test]
fn chain_follows_tables_which_survive_a_restart() {
    let home = home(&[]);
    let host = builder(&home).open().unwrap();
    let steps = cel("key in table('out')");
    let messages = ["a", "é"].map(|key| Message::new("").key(key));
    assert_fails(host.chain(steps.clone()), Refused, "create it with Host::put_table");
    host.put_table("out", &TableFile::new("id\na\n", "id")).unwrap();
    let mut chain = host.chain(steps.clone()).unwrap();
    assert_eq!(chain.evaluate(&messages).unwrap(), [Accept, Reject]);

    let file = TableFile::new(b"\xe9\n", "id").format("csv");
    assert_fails(host.put_table("out", &file), InvalidInput, "TableFile::encoding");
    let file = file.encoding("windows-1252");
    assert_fails(host.put_table("out", &file), InvalidInput, "TableFile::columns");
    let file = file.columns(["id"]);
    assert_fails(host.put_table("out", &file), Refused, "TableFile::force");
    host.put_table("out", &file.force()).unwrap();
    assert_eq!(chain.evaluate(&messages).unwrap(), [Reject, Accept]);

    drop((chain, host));
    let host = builder(&home).open().unwrap();
    assert_eq!(host.tables()["out"], 1);
    let mut chain = host.chain(steps).unwrap();
    host.rollback_table("out").unwrap();
    assert_eq!(chain.evaluate(&messages).unwrap(), [Accept, Reject]);
    assert_eq!(host.rollback_table("out").unwrap_err().to_string(), "the table out has no previous version");
    host.remove_table("out").unwrap();
    assert!(matches!(chain.evaluate(&messages).unwrap_err().kind(), Paused { .. }));
    assert_fails(host.remove_table("out"), NotFound, "does not exist");
}

#[test]
fn payloads_are_read_with_their_settings_and_the_latest_schema() {
    let home = home(&[]);
    let host = builder(&home).open().unwrap();
    let chain = |expression| host.chain(cel(expression)).unwrap();
    let numbers = [[0, 1], [1, 0]].map(|bytes| Message::new(bytes).schema("INT16", "").unwrap());
    assert_eq!(chain("payload == 1").big_endian().evaluate(&numbers).unwrap(), [Accept, Reject]);
    assert_eq!(chain("payload == 1").little_endian().evaluate(&numbers).unwrap(), [Reject, Accept]);
    assert_eq!(chain("payload == null").evaluate(&[Message::new("1").tombstone()]).unwrap(), [Accept]);

    let record = |fields| json!({"type": "record", "name": "R", "fields": fields}).to_string();
    let old = Message::new([2]).schema("AVRO", record(json!([{"name": "a", "type": "int"}]))).unwrap();
    let message = old.latest_schema(record(json!([{"name": "b", "type": "int", "default": 7}])));
    assert_eq!(chain("payload.b == 7").evaluate(&[message]).unwrap(), [Accept]);
}

#[test]
fn remedies_name_methods() {
    let home = home(&["misbehaving.wasm"]);
    let host = builder(&home).configure("demo.Misbehavin", json!({})).open().unwrap();
    assert_eq!(host.missing_classes(), ["demo.Misbehavin"]);
    let hash = json!({"fields": [{"path": "a", "action": "hash"}]});
    assert_fails(host.configure("weir.Redact", hash), Refused, "Builder::hash_key");
    let typed = |kind| Message::new([0, 1]).schema(kind, "").unwrap();
    for (steps, message, method) in [
        (cel("payload == 1"), typed("INT16"), "Chain::little_endian"),
        (cel("payload.a == 1"), typed("PROTOBUF"), "Chain::protobuf"),
    ] {
        let outcomes = host.chain(steps).unwrap().evaluate(&[message]).unwrap();
        assert!(matches!(&outcomes[0], Fail { reason, .. } if reason.contains(method)), "{outcomes:?}");
    }
}

#[test]
fn a_filters_own_words_are_not_rewritten() {
    let home = home(&["misbehaving.wasm"]);
    let host = builder(&home).open().unwrap();
    let text = "too late (plugins.max-artifact-size); run weir extension rollback, or pass --format csv";
    let message = Message::new("").property("do", "error-with-text").property("text", text);
    let outcomes = host.chain(["demo.Misbehaving"]).unwrap().evaluate(&[message]).unwrap();
    assert!(matches!(&outcomes[0], Fail { reason, .. } if reason.contains(text)), "{outcomes:?}");
}
