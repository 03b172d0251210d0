//! Replay of stored messages through the active version and a candidate. Its result must match a reference
//! computation, and it must have no side effects.

use std::io::{BufRead as _, BufReader, Write as _};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, python, wait};

use crate::extensions::shadow::put_candidate;
use crate::extensions::shadow::with_clients::{command, id};

const CLASS: &str = "demo.Misbehaving";
const TOPIC: &str = "persistent://public/default/stored";
const MESSAGES: usize = 500;

/// Returns the action that message `n` requests from the misbehaving filter.
fn action(n: usize) -> &'static str {
    match n % 7 {
        2 => "reject",
        4 => "reschedule",
        5 if n.is_multiple_of(10) => "error",
        6 if n % 100 == 90 => "panic",
        _ => "accept",
    }
}

/// Returns the verdict that the misbehaving filter gives message `n`.
fn expected_verdict(n: usize) -> &'static str {
    match action(n) {
        "reject" => "reject",
        "reschedule" => "reschedule in 7 ms",
        "error" | "panic" => "broke",
        _ => "accept",
    }
}

/// Starts weir with a stored topic that one subscription has partly consumed, and returns the message IDs.
/// The active version accepts everything.
fn start_with_messages(home: Home) -> (Weir, Vec<String>) {
    let weir = home.start();
    let _ = weir.register(CLASS, &artifacts::accepting(CLASS)).ok();
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let url = weir.service_url();
    let arguments = [&url, TOPIC, "--batch", "25", "--compression", "zlib"];
    let mut producer = python::start("produce.py", &arguments);
    for n in 0..MESSAGES {
        let line = json!({ "payload": n.to_string(), "properties": { "do": action(n), "ms": "7" } });
        producer.send(&line.to_string());
    }
    let output = producer.rest();
    let mut ids = vec![String::new(); MESSAGES];
    for one in &output {
        ids[usize::try_from(one["acknowledged"].as_u64().unwrap()).unwrap()] = id(&one["id"]);
    }
    let read = python::start("consume.py", &[&url, TOPIC, "s", "--count", "300"]).rest();
    assert_eq!(read.len(), 301, "part of the topic should be consumed");
    (weir, ids)
}

/// Runs a replay and returns the verdict differences and the final summary.
#[track_caller]
fn replay(weir: &Weir, arguments: &[&str]) -> (Vec<(String, String, String)>, Value) {
    let arguments = [&["extension", "replay", CLASS, "--topic", TOPIC, "-o", "json"], arguments].concat();
    let lines = command(weir, &arguments, 0);
    let mut lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let end = lines.pop().expect("the output ends with a summary");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let differences = lines.iter().map(|line| &line["difference"]);
    let differences =
        differences.map(|one| (text(&one["id"]), text(&one["in-force"]), text(&one["candidate"])));
    (differences.collect(), end)
}

fn expected(ids: &[String], numbers: std::ops::Range<usize>) -> Vec<(String, String, String)> {
    let differ = numbers.filter(|n| expected_verdict(*n) != "accept");
    differ.map(|n| (ids[n].clone(), "accept".to_owned(), expected_verdict(n).to_owned())).collect()
}

/// Captures all state that a replay could have changed.
fn observable_state(weir: &Weir) -> (Value, Value, u64) {
    let extension = weir.extension(CLASS).unwrap();
    let mut stats = weir.stats("public/default/stored");
    // Rates vary over time.
    for part in ["", "/subscriptions/s"] {
        let fields = stats.pointer_mut(part).unwrap().as_object_mut().unwrap();
        fields.retain(|name, _| !name.contains("Rate") && !name.contains("Throughput"));
    }
    let mut counts = extension["counts"].clone();
    counts.as_object_mut().unwrap().retain(|name, _| !["instances", "memory"].contains(&name.as_str()));
    (stats, counts, weir.backlog("public/default/stored", "s"))
}

#[test]
fn replay_matches_reference_and_has_no_side_effects() {
    let misbehaving = artifacts::read("misbehaving", Form::Component);
    let home = Home::new().set("plugins.replay-share=100%");
    let (weir, ids) = start_with_messages(home);
    let path = artifacts::path("misbehaving", Form::Component);
    let file = ["--file", path.to_str().unwrap()];
    let before = wait::until("the statistics to settle", || {
        let (one, other) = (observable_state(&weir), observable_state(&weir));
        if one == other { Ok(one) } else { Err("still changing") }
    });

    // Replay with a component that is not stored.
    let (differences, end) = replay(&weir, &file);
    assert_eq!(differences, expected(&ids, 0..MESSAGES));
    let diff = &end["diff"];
    assert_eq!(
        (&diff["messages"], &diff["skipped"], &diff["unreached"]),
        (&json!(MESSAGES), &json!(0), &json!(0))
    );
    assert_eq!(diff["agreements"], json!(MESSAGES - differences.len()));
    assert_eq!((&end["unreadable"], &end["ended"]), (&json!(0), &json!("end of stored messages reached")));
    assert_eq!(weir.extension(CLASS).unwrap()["candidate"], Value::Null);

    // Replay with the candidate, given a start entry, a message count and a subscription.
    let _ = put_candidate(&weir, CLASS, &misbehaving).ok();
    let (entry, _index) = ids[100].rsplit_once(':').unwrap();
    let some = ["--from", entry, "--count", "130", "-s", "s", "--candidate"];
    let (differences, end) = replay(&weir, &some);
    assert_eq!(differences, expected(&ids, 100..230));
    assert_eq!(end["ended"], "requested message count reached");
    let (differences, end) = replay(&weir, &["--from", "2999-01-01T00:00:00Z"]);
    assert_eq!((differences.len(), &end["diff"]["messages"]), (0, &json!(0)));
    let (differences, _) = replay(&weir, &["--from", "2001-01-01 00:00:00", "--count", "1000000"]);
    assert_eq!(differences, expected(&ids, 0..MESSAGES));

    assert_eq!(observable_state(&weir), before, "nothing should be delivered, acknowledged or counted");
    assert_eq!(weir.get(&format!("/weir/v1/extensions/{CLASS}/diff"))["messages"], json!(0));

    let arguments = ["extension", "replay", CLASS, "--topic", TOPIC, "--count", "20"];
    let table = command(&weir, &arguments, 0);
    let first = format!("{TOPIC} {} accept -> reject", ids[2]);
    assert!(table.lines().next() == Some(&first), "{table}");
    for expected in ["evaluated by both", "accept -> reschedule", "ended: requested message count reached"] {
        assert!(table.contains(expected), "{table}");
    }
}

#[test]
fn invalid_replay_requests_are_explained() {
    let (weir, _) = start_with_messages(Home::new());
    let native = artifacts::path("misbehaving", Form::Native);
    let path = artifacts::path("misbehaving", Form::Component);
    let component = ["--file", path.to_str().unwrap()];
    let expect_error = |topic: &str, arguments: &[&str], message: &str| {
        let arguments = [&["extension", "replay", CLASS, "--topic", topic], arguments].concat();
        let output = command(&weir, &arguments, 1);
        assert!(output.contains(message), "{arguments:?}: {output}");
    };
    expect_error(TOPIC, &[], "demo.Misbehaving has no candidate, and the request contains no component");
    expect_error(TOPIC, &["--file", native.to_str().unwrap()], "is a native library");
    expect_error("nowhere", &component, "nowhere");
    expect_error(
        TOPIC,
        &[&component[..], &["--from", "yesterday"]].concat(),
        "expected earliest, a message id",
    );
    expect_error(
        TOPIC,
        &[&component[..], &["-s", "other"]].concat(),
        "demo.Misbehaving is not bound to subscription",
    );
    expect_error(TOPIC, &[&component[..], &["--config", "{\"new\": \"sideways\"}"]].concat(), "at /new");
}

#[test]
fn replay_stops_on_disconnect_and_on_failing_candidate() {
    let slow = Home::new().set("plugins.replay-share=0.001%");
    let (weir, _) = start_with_messages(slow);
    let trapping = artifacts::trapping(CLASS);
    let file = weir.home().directory().join("trapping.wasm");
    std::fs::write(&file, &trapping).unwrap();
    let component = artifacts::read("misbehaving", Form::Component);
    let path = |count: u32| format!("/weir/v1/extensions/{CLASS}/replay?topic=stored&count={count}");
    let client = || {
        let length = component.len().to_string();
        let head = [("Content-Length", length.as_str())];
        let mut stream = http::send_head(weir.admin, "POST", &path(MESSAGES as u32), &head).unwrap();
        stream.write_all(&component).unwrap();
        let mut response = BufReader::new(stream);
        let mut line = String::new();
        response.read_line(&mut line).unwrap();
        assert!(line.starts_with("HTTP/1.1 200"), "{line}");
        response
    };
    let clients = [client(), client()];
    let another = || weir.try_call("POST", &path(0), &[], &component).unwrap();
    let rejected = another();
    assert_eq!(rejected.status, 503, "{rejected}");
    assert!(rejected.reason().contains("too many replays are running (the limit is 2)"), "{rejected}");
    drop(clients);
    wait::until("a replay slot to become free", || match another() {
        response if response.status == 200 => Ok(()),
        other => Err(other),
    });

    let (home, _) = weir.stop();
    let weir = home.without_settings().set("plugins.replay-share=100%").start();
    let (differences, end) = replay(&weir, &["--file", file.to_str().unwrap()]);
    let ended = end["ended"].as_str().unwrap();
    assert!(ended.starts_with("the candidate was stopped: the candidate returned no verdict for"), "{end}");
    assert!(
        differences
            .iter()
            .all(|(_, active, candidate)| (active.as_str(), candidate.as_str()) == ("accept", "broke"))
    );
    assert!((100..=MESSAGES).contains(&differences.len()), "{}", differences.len());
    assert_eq!(weir.extension(CLASS).unwrap()["counts"]["calls"], json!(0));
}
