//! `weir message why` and `weir filter trace`, which explain why a stock client did not receive a message.

use std::io::{BufRead as _, BufReader};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::weir::{Home, RunningCommand, Weir};
use weir_tests::{http, python, wait};

const CLASS: &str = "demo.Misbehaving";

#[track_caller]
fn run(weir: &Weir, arguments: &[&str], code: i32) -> String {
    let output = weir.command(arguments);
    assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
    String::from_utf8_lossy(if code == 0 { &output.stdout } else { &output.stderr }).into_owned()
}

#[track_caller]
fn diagnosis(weir: &Weir, id: &str, options: &[&str]) -> Value {
    let text = run(weir, &[&["message", "why", "t", id, "-s", "s", "-o", "json"], options].concat(), 0);
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn each_undelivered_message_has_a_diagnosis() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir =
        Home::new().set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start();
    let _ = weir.register(CLASS, &filter).ok();
    weir.bind("t", "s", CLASS, &json!({}), "withhold");
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&url, "t", "s", "--no-ack", "--shared"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    let mut producer = python::start("produce.py", &[&url, "t", "--batch", "1"]);
    for action in ["reject", "error", "reschedule", "accept"] {
        let properties = json!({ "do": action, "ms": "3600000" });
        producer.send(&json!({ "payload": action, "properties": properties }).to_string());
    }
    let mut sent: Vec<Value> = producer.rest();
    sent.sort_by_key(|output| output["acknowledged"].as_u64());
    let ids: Vec<String> =
        sent.iter().map(|output| format!("{}:{}:-1", output["id"][0], output["id"][1])).collect();
    assert_eq!(consumer.json()["payload"], "accept");

    let rejected = diagnosis(&weir, &ids[0], &[]);
    let extension = weir.extension(CLASS).unwrap();
    let filter = json!({
        "class": CLASS, "version": extension["version"], "sha256": extension["sha256"], "said": "rejected",
    });
    assert_eq!((&rejected["state"], &rejected["id"]), (&json!("rejected"), &json!(ids[0])), "{rejected}");
    assert_eq!(rejected["decisions"][0]["filters"], json!([filter]), "{rejected}");
    assert_eq!((&rejected["filters"], &rejected["again"]), (&json!([CLASS]), &Value::Null));
    let reevaluated = diagnosis(&weir, &ids[0], &["--reevaluate"]);
    assert_eq!(reevaluated["again"]["decision"]["filters"], json!([filter]), "{reevaluated}");
    assert_eq!(
        reevaluated["decisions"], rejected["decisions"],
        "a dry run should not be recorded as a decision"
    );

    wait::until("the message to be quarantined", || match diagnosis(&weir, &ids[1], &[]) {
        diagnosis if diagnosis["state"] == "quarantined" => Ok(()),
        diagnosis => Err(diagnosis),
    });
    let failed = diagnosis(&weir, &ids[1], &[]);
    assert!(failed["reason"].as_str().unwrap().contains("told to return an error"), "{failed}");
    assert_eq!(diagnosis(&weir, &ids[2], &[])["state"], "rescheduled");
    let delivered = diagnosis(&weir, &ids[3], &[]);
    assert_eq!(
        (&delivered["state"], &delivered["decisions"][0]["outcome"]),
        (&json!("out"), &json!("accepted")),
        "{delivered}"
    );

    let text = run(&weir, &["message", "why", "t", &ids[0], "-s", "s", "--reevaluate"], 0);
    for part in [&format!("was rejected by {CLASS}\n"), "now (dry run)", CLASS, "EVALUATED"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    for (id, subscription, expected) in [
        ("999:0:-1", "s", "has no message 999:0; its last message is"),
        (&ids[0], "nobody", "subscription nobody does not exist"),
    ] {
        let text = run(&weir, &["message", "why", "t", id, "-s", subscription], 1);
        assert!(text.contains(expected), "{text}");
    }

    // Decisions are not retained across a restart, and the output suggests `--reevaluate`.
    let weir = weir.kill().start();
    let text = run(&weir, &["message", "why", "t", &ids[0], "-s", "s"], 0);
    assert!(text.contains("no decision is recorded") && text.contains("--reevaluate"), "{text}");
    assert_eq!(diagnosis(&weir, &ids[0], &["--reevaluate"])["again"]["decision"]["outcome"], "rejected");
}

#[test]
fn trace_streams_decisions() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &filter).ok();
    weir.bind("t", "s", CLASS, &json!({}), "withhold");
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&url, "t", "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));

    // The stream starts with a line of spaces once the trace is attached.
    let path = "/weir/v1/filter/trace?topic=t&subscription=s&class=demo.Misbehaving&sample=1";
    let mut lines = BufReader::new(http::send_head(weir.admin, "GET", path, &[]).unwrap()).lines();
    let mut next =
        |begin: &str| lines.by_ref().map(Result::unwrap).find(|line| line.starts_with(begin)).unwrap();
    assert!(next("HTTP/1.1").contains("200"));
    next("    ");
    let mut producer = python::start("produce.py", &[&url, "t", "--batch", "2"]);
    for action in ["reject", "accept"] {
        producer.send(&json!({ "payload": action, "properties": { "do": action } }).to_string());
    }
    let sent = producer.rest();
    let (ledger, entry) = (&sent[0]["id"][0], &sent[0]["id"][1]);
    for (index, outcome) in ["rejected", "accepted"].into_iter().enumerate() {
        let line: Value = serde_json::from_str(&next("{")).unwrap();
        let decision = &line["decision"];
        assert_eq!(decision["outcome"], outcome, "{line}");
        assert_eq!(decision["id"], format!("{ledger}:{entry}:-1:{index}"), "{line}");
        assert_eq!(decision["filters"][0]["class"], CLASS, "{line}");
    }
    drop(lines);

    // With `-n`, the command exits after that many decisions.
    let trace = weir.start_command(&["filter", "trace", "--topic", "t", "-n", "1"]);
    let mut producer = python::start("produce.py", &[&url, "t", "--batch", "1"]);
    let mut trace = Some(trace);
    let output = wait::until("a decision to be printed", || {
        // Keep publishing, since the command sees no decision made before it attaches.
        producer.send(&json!({ "payload": "x", "properties": { "do": "reject" } }).to_string());
        match trace.take_if(RunningCommand::has_exited) {
            Some(trace) => Ok(trace.end()),
            None => Err("still running"),
        }
    });
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        text.contains("rejected") && text.contains("subscription s") && text.contains(CLASS),
        "{output:?}"
    );
    drop(consumer);
}
