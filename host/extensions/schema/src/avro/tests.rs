//! Avro compatibility tests, including results recorded from the Pulsar broker.

use super::resolution::TooComplex;
use super::{AvroSchema, StepBudget};

fn can_read(reader: &AvroSchema, writer: &AvroSchema) -> Result<bool, TooComplex> {
    super::can_read(reader, writer, &mut StepBudget::default())
}

/// Each line has a writer schema, a reader schema, and whether Pulsar 4.2.4 accepts the second after the
/// first (`AvroSchemaCompatibilityCheck`, BACKWARD).
const PAIRS: &str = include_str!("pairs.txt");

#[test]
fn compatibility_matches_pulsar() {
    let mut wrong = Vec::new();
    for line in PAIRS.lines() {
        let mut words = line.split('\t');
        let mut schema = || AvroSchema::parse(words.next().expect("a schema").as_bytes());
        let (writer, reader) = (schema().unwrap(), schema().unwrap());
        if can_read(&reader, &writer).unwrap() != (words.next() == Some("yes")) {
            wrong.push(line);
        }
    }
    assert!(
        wrong.is_empty(),
        "{} pairs differ from Pulsar:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(10)].join("\n")
    );
}

#[track_caller]
fn assert_invalid(definition: &str, expected: &str) {
    let error = AvroSchema::parse(definition.as_bytes()).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn invalid_definitions_report_the_cause() {
    assert_invalid("{", "invalid JSON");
    assert_invalid("7", "7 is not a schema");
    assert_invalid(r#"{"name":"R"}"#, "has no type");
    assert_invalid(r#""Other""#, "used before it is defined");
    assert_invalid(r#"[["int"]]"#, "directly contains another");
    assert_invalid(r#"{"type":"record","name":"R","fields":[{"name":"a"}]}"#, r#"field "a" has no type"#);
    let twice = r#"{"type":"fixed","name":"F","size":1}"#;
    assert_invalid(&format!("[{twice},{twice}]"), "defined twice");
    // Exceeds the JSON parser's nesting limit.
    assert_invalid(&format!("{}1{}", "[".repeat(500), "]".repeat(500)), "invalid JSON");
}

#[test]
fn recursive_record_is_accepted() {
    let list = r#"{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}"#;
    let list = AvroSchema::parse(list.as_bytes()).unwrap();
    assert!(can_read(&list, &list).unwrap());
}

#[test]
fn comparison_stops_at_the_step_limit() {
    // Every record of one union is compared with every record of the other.
    let union = |offset: usize| {
        let records = (0..3_000).map(|n| {
            let field = r#"{"name":"a","type":"int"}"#;
            format!(r#"{{"type":"record","name":"R{}","fields":[{field}]}}"#, n + offset)
        });
        let records = records.collect::<Vec<_>>().join(",");
        AvroSchema::parse(format!("[{records}]").as_bytes()).unwrap()
    };
    can_read(&union(10_000), &union(0)).unwrap_err();
}

/// Builds a record with a chain of `length` records, each referring to the previous one by name. The
/// definitions are in a field that is not compared, so the comparison starts at the last record.
fn chain(length: usize, definitions: &str, link: fn(String) -> String) -> AvroSchema {
    let record = |n: usize| {
        let field = match n {
            0 => String::new(),
            _ => format!(r#"{{"name":"a","type":{}}}"#, link(format!(r#""R{}""#, n - 1))),
        };
        format!(r#"{{"type":"record","name":"R{n}","fields":[{field}]}}"#)
    };
    let records = (0..length).map(record).collect::<Vec<_>>().join(",");
    let last = link(format!(r#""R{}""#, length - 1));
    let fields = format!(
        r#"{{"name":"{definitions}","type":[{records}],"default":{{}}}},{{"name":"last","type":{last}}}"#
    );
    let chain = format!(r#"{{"type":"record","name":"T","fields":[{fields}]}}"#);
    AvroSchema::parse(chain.as_bytes()).unwrap()
}

#[test]
fn long_reference_chain_does_not_overflow_the_stack() {
    let plain: fn(String) -> String = |name| name;
    let optional: fn(String) -> String = |name| format!(r#"["null",{name}]"#);
    let reversed: fn(String) -> String = |name| format!(r#"[{name},"null"]"#);
    let compare = move || {
        for (written, read) in [(plain, plain), (optional, optional), (optional, reversed)] {
            let compare = |length| can_read(&chain(length, "b", read), &chain(length, "c", written));
            assert!(compare(100).unwrap());
            compare(20_000).unwrap_err();
        }
    };
    // Half the stack size of the threads that run comparisons in production.
    let thread = std::thread::Builder::new().stack_size(1024 * 1024).spawn(compare).unwrap();
    thread.join().unwrap();
}
