//! Quarantine, end to end. A message on which a filter fails too often is quarantined, and the backlog
//! advances. Quarantined messages can be listed, shown, released and dropped, and none is lost on a crash or
//! a full disk.

use std::collections::BTreeSet;
use std::process::Output;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";
const TOPIC: &str = "persistent://public/default/poison";
const SHORT_TOPIC: &str = "public/default/poison";

fn home() -> Home {
    Home::new()
        .set("broker.withhold-initial-backoff=20ms")
        .set("broker.withhold-max-backoff=80ms")
        .set("broker.quarantine-after=4")
}

/// Starts weir with the filter registered.
fn start(home: Home) -> Weir {
    let filter = artifacts::read("misbehaving", Form::Component);
    let weir = home.start();
    let _ = weir.register(CLASS, &filter).ok();
    weir
}

#[track_caller]
fn run(weir: &Weir, arguments: &[&str], code: i32) -> String {
    let output: Output = weir.command(arguments);
    assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
    let text = if code == 0 { output.stdout } else { output.stderr };
    String::from_utf8_lossy(&text).into_owned()
}

#[track_caller]
fn json_of(weir: &Weir, arguments: &[&str]) -> Value {
    let text = run(weir, &[arguments, &["-o", "json"]].concat(), 0);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn subscribe(weir: &Weir, topic: &str, subscription: &str, options: &[&str]) -> Script {
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&[url.as_str(), topic, subscription], options].concat());
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    consumer
}

/// Publishes, in batches, messages that instruct the filter. Returns their IDs in the CLI's format.
fn publish(weir: &Weir, topic: &str, batch: usize, actions: &[&str]) -> Vec<String> {
    let url = weir.service_url();
    let mut producer = python::start("produce.py", &[&url, topic, "--batch", &batch.to_string()]);
    for (n, action) in actions.iter().enumerate() {
        let properties = json!({ "do": action, "n": n.to_string() });
        producer.send(&json!({ "payload": format!("m{n}"), "properties": properties }).to_string());
    }
    let mut receipts: Vec<(u64, String)> = producer
        .rest()
        .iter()
        .map(|receipts| {
            let part = |i: usize| receipts["id"][i].as_i64().unwrap();
            let index = if batch > 1 { format!(":{}", part(2)) } else { String::new() };
            (receipts["acknowledged"].as_u64().unwrap(), format!("{}:{}:-1{index}", part(0), part(1)))
        })
        .collect();
    receipts.sort_unstable();
    receipts.into_iter().map(|(_, id)| id).collect()
}

#[track_caller]
fn until_quarantined(weir: &Weir, subscription: &str, n: u64) -> Value {
    wait::until("messages to be quarantined", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"][subscription].clone();
        if stats["quarantinedMsgNow"] == n && stats["msgBacklog"] == 0 { Ok(stats) } else { Err(stats) }
    })
}

fn ids(listed: &Value) -> Vec<String> {
    listed.as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

fn payloads(received: &[Value]) -> Vec<String> {
    received.iter().map(|message| message["payload"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn poison_messages_are_quarantined_shown_released_and_dropped() {
    const POISON: [usize; 3] = [10, 500, 999];
    let weir = start(home());
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let consumer = subscribe(&weir, TOPIC, "s", &["--batch-index-ack"]);
    let other = subscribe(&weir, TOPIC, "other", &["--count", "1000"]);
    let actions: Vec<&str> =
        (0..1000).map(|n| if POISON.contains(&n) { "error" } else { "accept" }).collect();
    let sent = publish(&weir, TOPIC, 50, &actions);
    let numbers = |wanted: &dyn Fn(&usize) -> bool| -> Vec<String> {
        (0..1000).filter(|n| wanted(n)).map(|n| format!("m{n}")).collect()
    };
    assert_eq!(payloads(&other.rest()), numbers(&|_| true), "the other subscription should be unaffected");
    let stats = until_quarantined(&weir, "s", 3);
    assert_eq!(stats["filterBrokeWithheldMsgCount"], 3, "{stats}");
    assert!(stats["filterWithheldAttemptCount"].as_u64() >= Some(12), "expected four attempts each: {stats}");
    assert_eq!(
        payloads(&consumer.rest()),
        numbers(&|n| !POISON.contains(n)),
        "the other messages should arrive in order"
    );
    assert_eq!(weir.metric("weir_quarantined_messages"), 3);
    let log = weir.log().join("\n");
    let quarantines_logged = log.lines().filter(|line| line.contains("quarantined a message")).count();
    assert_eq!(quarantines_logged, 3, "{log}");
    let failures_logged = log.lines().filter(|line| line.contains("filter failed on a message")).count();
    assert_eq!(failures_logged, 3, "each failure should be logged once, regardless of retries: {log}");
    assert!(log.contains("kind=\"error\"") && log.contains("told to return an error"), "{log}");

    // The quarantine survives a kill.
    let weir = weir.kill().start();
    let listed = json_of(&weir, &["quarantine", "list", TOPIC, "-s", "s"]);
    assert_eq!(ids(&listed), POISON.map(|n| sent[n].clone()));
    let one = &listed[0];
    assert_eq!((&one["times"], &one["kind"], &one["class"]), (&json!(4), &json!("error"), &json!(CLASS)));
    assert_eq!(
        one["sha256"],
        weir.extension(CLASS).unwrap()["sha256"],
        "the entry should name the filter version"
    );
    let table = run(&weir, &["quarantine", "list", "poison"], 0);
    assert!(table.contains(&sent[500]) && table.contains("told to return an error"), "{table}");
    assert_eq!(json_of(&weir, &["quarantine", "list", TOPIC, "-s", "other"]), json!([]));
    let stats = run(&weir, &["topic", "stats", "poison"], 0);
    assert!(stats.contains("QUARANTINED"), "{stats}");

    let shown = json_of(&weir, &["quarantine", "show", "poison", &sent[500], "-s", "s"]);
    assert_eq!((&shown["id"], &shown["message"]["payload"]), (&json!(sent[500]), &json!("m500")));
    assert_eq!(shown["message"]["properties"], json!({ "do": "error", "n": "500" }));
    assert_eq!(
        (&shown["message"]["size"], &shown["message"]["payload-encoding"]),
        (&json!(4), &json!("text"))
    );
    let sample = json_of(&weir, &["quarantine", "show", "poison", &sent[500], "-s", "s", "--as-sample"]);
    let mut peeked = json_of(&weir, &["message", "peek", "poison", &sent[500], "--as-sample"]);
    peeked["subscription"] = json!("s");
    assert_eq!((&sample["payload"], &sample), (&json!("m500"), &peeked));
    let shown = run(&weir, &["quarantine", "show", "poison", &sent[500], "-s", "s"], 0);
    for part in ["property n", "500", "4 bytes: m500", "4 times", "sha256", CLASS] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }

    // A released message is evaluated with the current binding, so fix the filter or its policy first.
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    let output = run(&weir, &["quarantine", "release", "poison", &sent[500], "-s", "s"], 0);
    assert_eq!(output, "1 message of subscription s released\n");
    assert_eq!(weir.backlog(SHORT_TOPIC, "s"), 1);
    let weir = weir.kill().start();
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    until_quarantined(&weir, "s", 2);
    assert_eq!(payloads(&consumer.rest()), ["m500"]);
    let dropped = json_of(&weir, &["quarantine", "drop", "poison", "-s", "s", "--all"]);
    assert_eq!(dropped, json!({ "messages": 2 }));
    let weir = weir.kill().start();
    assert_eq!(json_of(&weir, &["quarantine", "list", TOPIC]), json!([]));
    assert_eq!(weir.backlog(SHORT_TOPIC, "s"), 0, "dropped messages should stay acknowledged");
}

#[test]
fn invalid_requests_are_rejected_without_changes() {
    let weir = start(home());
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    let sent = publish(&weir, TOPIC, 3, &["error", "panic", "accept"]);
    until_quarantined(&weir, "s", 2);
    let entry = sent[0].rsplit_once(':').unwrap().0;
    for (arguments, expected) in [
        (&["quarantine", "list", "nowhere"][..], "does not exist"),
        (&["quarantine", "list", "poison", "-s", "nobody"], "subscription nobody does not exist"),
        (
            &["quarantine", "show", "poison", "1:2:-1", "-s", "s"],
            "is not in the quarantine of subscription s",
        ),
        (
            &["quarantine", "show", "poison", &sent[2], "-s", "s"],
            "is not in the quarantine of subscription s",
        ),
        (
            &["quarantine", "show", "poison", entry, "-s", "s"],
            "2 messages of that entry are quarantined; specify one of",
        ),
        (&["quarantine", "show", "poison", "1:2:3", "-s", "s"], "has no partition 3"),
        (&["quarantine", "release", "poison", "1:2:-1", "-s", "s"], "is not in the quarantine"),
        (&["quarantine", "release", "poison", "-s", "nobody", "--all"], "subscription nobody does not exist"),
        (&["quarantine", "drop", "poison", &sent[0], "1:2:-1", "-s", "s"], "1 message dropped, then: "),
    ] {
        let text = run(&weir, arguments, 1);
        assert!(text.starts_with("weir: ") && text.contains(expected), "{arguments:?}: {text}");
    }
    for wrong in [
        &["quarantine", "release", "poison", "-s", "s"][..],
        &["quarantine", "release", "poison", "5:3", "--all", "-s", "s"],
        &["quarantine", "drop", "poison", "--all"],
        &["quarantine", "show", "poison", "-s", "s"],
        &["quarantine", "show", "poison", "nonsense", "-s", "s"],
        &["quarantine", "list", "a/b"],
    ] {
        run(&weir, wrong, 2);
    }
    for (query, expected) in [
        ("", "either message or all=true is required"),
        ("&message=1:2&all=true", "message and all=true are mutually exclusive"),
        ("&all=true&unknown=1", "unknown query parameter \"unknown\""),
        ("&message=nonsense", "is not a message id; expected ledger:entry"),
    ] {
        let path = format!("/weir/v1/quarantine/release?topic=poison&subscription=s{query}");
        let response = weir.call("POST", &path, b"");
        assert!(response.status == 400 && response.reason().contains(expected), "{query}: {response}");
    }
    assert_eq!(ids(&json_of(&weir, &["quarantine", "list", "poison"])), [sent[1].clone()]);
    // An ID without a batch index refers to all quarantined messages of that entry.
    let printed = run(&weir, &["quarantine", "drop", "poison", entry, "-s", "s"], 0);
    assert_eq!(printed, "1 message of subscription s dropped\n");
    drop(consumer);
}

#[test]
fn partitioned_topic_quarantine_is_listed_in_pages() {
    let weir = start(home());
    run(&weir, &["topic", "create", "poison", "--partitions", "3"], 0);
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    let actions: Vec<&str> = (0..32).map(|n| if n % 4 == 0 { "accept" } else { "error" }).collect();
    publish(&weir, TOPIC, 1, &actions);
    let all = wait::until("all failing messages to be quarantined", || {
        let listed = json_of(&weir, &["quarantine", "list", "poison", "-s", "s"]);
        if listed.as_array().unwrap().len() == 24 { Ok(listed) } else { Err(listed) }
    });
    let (mut paged, mut next) = (Vec::new(), String::new());
    loop {
        let page = weir.get(&format!("/weir/v1/quarantine?topic=poison&limit=3{next}"));
        let messages = page["messages"].as_array().unwrap();
        assert!(messages.len() <= 3);
        paged.extend(messages.iter().map(|one| one["id"].as_str().unwrap().to_owned()));
        let Some(after) = page["next"].as_str() else { break };
        next = format!("&after={after}");
    }
    assert_eq!(paged, ids(&all));
    let some = weir.command(&["quarantine", "list", "poison", "-n", "4", "-o", "json"]);
    let listed: Value = serde_json::from_slice(&some.stdout).unwrap();
    assert_eq!(ids(&listed), paged[..4]);
    assert!(String::from_utf8_lossy(&some.stderr).contains("showing the first 4 messages"), "{some:?}");
    let partitions: BTreeSet<&str> = paged.iter().map(|id| id.rsplit(':').next().unwrap()).collect();
    assert_eq!(partitions.len(), 3, "{paged:?}");
    // A message can be addressed through its partition or through the partitioned topic.
    let shown = json_of(&weir, &["quarantine", "show", "poison", &paged[0], "-s", "s"]);
    assert_eq!(shown["topic"], format!("{TOPIC}-partition-0"));
    run(&weir, &["quarantine", "drop", "poison-partition-0", &paged[0], "-s", "s"], 0);
    let unnamed = paged[1].rsplit_once(':').unwrap().0;
    let output = run(&weir, &["quarantine", "drop", "poison", unnamed, "-s", "s"], 1);
    assert!(output.contains("has 3 partitions, but message ID"), "{output}");
    let output = run(&weir, &["quarantine", "drop", "poison", "-s", "s", "--all"], 0);
    assert_eq!(output, "23 messages of subscription s dropped\n");
    for partition in 0..3 {
        weir.wait_for_backlog(&format!("{SHORT_TOPIC}-partition-{partition}"), "s", 0);
    }
    assert_eq!(payloads(&consumer.rest()).len(), 8);
}

#[test]
fn kill_at_any_time_neither_loses_nor_duplicates() {
    /// Number of quarantined messages to wait for before the kill in each round.
    const QUARANTINED_BEFORE_KILL: [u64; 6] = [0, 1, 3, 5, 2, 6];
    const MESSAGES_PER_ROUND: usize = 12;
    let mut weir = start(home());
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let mut acknowledged: Vec<String> = Vec::new();
    let mut poison = BTreeSet::new();
    let mut released = 0;
    for (round, threshold) in QUARANTINED_BEFORE_KILL.into_iter().enumerate() {
        let actions: Vec<&str> =
            (0..MESSAGES_PER_ROUND).map(|n| if n % 2 == 0 { "error" } else { "accept" }).collect();
        let consumer = subscribe(&weir, TOPIC, "s", &["--batch-index-ack"]);
        let batch = if round % 2 == 0 { 1 } else { 4 };
        let sent = publish(&weir, TOPIC, batch, &actions);
        poison.extend(sent.into_iter().step_by(2));
        // Kill at varying stages: with none, some or all of the messages quarantined, or during their
        // release.
        wait::until("enough messages to be quarantined", || {
            let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
            if stats["filterQuarantinedMsgCount"].as_u64() >= Some(threshold) { Ok(()) } else { Err(stats) }
        });
        if round % 3 == 2 {
            // Kill weir during a release request, which may or may not take effect.
            let release_command =
                weir.start_command(&["quarantine", "release", "poison", "-s", "s", "--all"]);
            released += 1;
            let home = weir.kill();
            drop(release_command.end());
            weir = home.start();
        } else {
            weir = weir.kill().start();
        }
        acknowledged.extend(payloads(&consumer.drain()));
    }
    assert!(released > 0);
    let consumer = subscribe(&weir, TOPIC, "s", &["--batch-index-ack"]);
    until_quarantined(&weir, "s", poison.len() as u64);
    let listed = ids(&json_of(&weir, &["quarantine", "list", "poison", "-s", "s"]));
    assert_eq!(
        listed.iter().cloned().collect::<BTreeSet<_>>(),
        poison,
        "every poison message should be quarantined"
    );
    assert_eq!(listed.len(), poison.len(), "no message should be listed twice");
    acknowledged.extend(payloads(&consumer.rest()));
    let good: BTreeSet<String> = acknowledged.into_iter().collect();
    let expected: BTreeSet<String> =
        (0..MESSAGES_PER_ROUND).filter(|n| n % 2 == 1).map(|n| format!("m{n}")).collect();
    assert_eq!(good, expected);

    // Release them all, and kill weir as soon as it confirms.
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    let output = json_of(&weir, &["quarantine", "release", "poison", "-s", "s", "--all"]);
    assert_eq!(output["messages"], poison.len());
    let weir = weir.kill().start();
    let consumer = subscribe(&weir, TOPIC, "s", &["--count", &poison.len().to_string()]);
    let delivered: Vec<Value> = consumer.rest();
    assert!(delivered.iter().all(|message| message["properties"]["do"] == "error"), "{delivered:?}");
    let positions: BTreeSet<String> = delivered.iter().map(|message| message["id"].to_string()).collect();
    assert_eq!(positions.len(), poison.len(), "each message should arrive once: {delivered:?}");
    until_quarantined(&weir, "s", 0);
}

#[test]
fn full_disk_changes_and_loses_nothing() {
    let home = home().set("broker.withhold-initial-backoff=700ms").set("broker.withhold-max-backoff=700ms");
    let weir = start(home);
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    let mut sent = publish(&weir, TOPIC, 1, &["error", "accept"]);
    until_quarantined(&weir, "s", 1);
    sent.extend(publish(&weir, TOPIC, 1, &["accept", "panic"]));
    weir.fill_disk();
    let stats = wait::until("the second message to be quarantined", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["quarantinedMsgNow"] == 2 { Ok(stats) } else { Err(stats) }
    });
    assert_eq!(stats["withheldMsgNow"], 0, "{stats}");
    let response = wait::until("weir to report that storage is paused", || {
        // Trigger a write so that weir notices the full disk.
        let _rejected = weir.call("PUT", "/admin/v2/persistent/public/default/made", b"{}");
        match weir.call("GET", "/weir/v1/ready", b"") {
            response if response.status == 503 => Ok(response),
            response => Err(response),
        }
    });
    assert!(response.reason().starts_with("storage is paused"), "{response}");
    for command in ["release", "drop"] {
        let output = run(&weir, &["quarantine", command, "poison", "-s", "s", "--all"], 1);
        assert!(output.contains("storage is paused"), "{output}");
    }
    let poison = [sent[0].clone(), sent[3].clone()];
    assert_eq!(
        ids(&json_of(&weir, &["quarantine", "list", "poison"])),
        poison,
        "both messages should still be listed"
    );
    drop(consumer);

    // The second message's quarantine was not persisted, so it is retried and quarantined again.
    let weir = weir.kill().start();
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    until_quarantined(&weir, "s", 2);
    let weir = weir.stop().0.start();
    assert_eq!(ids(&json_of(&weir, &["quarantine", "list", "poison"])), poison);
    drop(consumer);
}

#[test]
fn full_quarantine_pauses_delivery_until_space_is_freed() {
    let weir = start(home().set("broker.max-quarantined=2"));
    weir.bind(TOPIC, "s", CLASS, &json!({}), "withhold");
    let consumer = subscribe(&weir, TOPIC, "s", &[]);
    publish(&weir, TOPIC, 1, &["error", "panic", "grow", "accept"]);
    wait::until("the quarantine to fill up", || {
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["quarantinedMsgNow"] == 2 && stats["withheldMsgNow"] == 1 { Ok(()) } else { Err(stats) }
    });
    let paused = wait::until("delivery to pause", || {
        publish(&weir, TOPIC, 1, &["accept"]);
        let stats = weir.stats(SHORT_TOPIC)["subscriptions"]["s"].clone();
        if stats["paused"].is_object() { Ok(stats) } else { Err(stats) }
    });
    let reason = paused["paused"]["reason"].as_str().unwrap();
    assert!(reason.contains("the quarantine is full with 2 messages (broker.max-quarantined)"), "{reason}");
    assert_eq!(weir.metric("weir_subscriptions_paused"), 1);
    run(&weir, &["quarantine", "drop", "poison", "-s", "s", "--all"], 0);
    until_quarantined(&weir, "s", 1);
    assert_eq!(weir.metric("weir_subscriptions_paused"), 0);
    assert!(payloads(&consumer.rest()).len() >= 2);
}
