//! Shadow mode. A candidate evaluates the same messages as the active version without affecting delivery,
//! whatever it does, and each differing verdict is reported with its message ID.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::Weir;

use crate::extensions::shadow::{SWAP, home, put_candidate, versions};

const MISBEHAVING: &str = "demo.Misbehaving";

#[track_caller]
pub(crate) fn command(weir: &Weir, arguments: &[&str], code: i32) -> String {
    let output = weir.command(arguments);
    assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
    let text = if code == 0 { output.stdout } else { output.stderr };
    String::from_utf8_lossy(&text).into_owned()
}

fn diff(weir: &Weir, class: &str) -> Value {
    weir.get(&format!("/weir/v1/extensions/{class}/diff"))
}

/// Waits until the candidate has evaluated `messages` messages and returns the comparison.
#[track_caller]
fn wait_for_diff(weir: &Weir, class: &str, messages: usize) -> Value {
    wait::until(&format!("{messages} messages to be compared"), || match diff(weir, class) {
        diff if diff["messages"] == json!(messages) => Ok(diff),
        other => Err(other),
    })
}

/// Returns the number of differing messages for each pair of active and candidate verdicts.
fn differences(diff: &Value) -> BTreeMap<(String, String), u64> {
    let text = |of: &Value| of.as_str().unwrap().to_owned();
    let all = diff["differences"].as_array().unwrap().iter();
    let of =
        |one: &Value| ((text(&one["in-force"]), text(&one["candidate"])), one["messages"].as_u64().unwrap());
    all.map(of).collect()
}

/// Formats a driver's message ID as weir reports it.
pub(crate) fn id(message_id: &Value) -> String {
    let [ledger, entry, index] = [0, 1, 2].map(|at| message_id[at].as_i64().unwrap());
    if index < 0 { format!("{ledger}:{entry}:-1") } else { format!("{ledger}:{entry}:-1:{index}") }
}

/// A stock producer and consumer on a subscription that is bound to the class.
struct Traffic {
    producer: Script,
    consumer: Script,
    sent: usize,
}

impl Traffic {
    fn start(weir: &Weir, topic: &str, class: &str, batch: &str) -> Self {
        let topic = format!("persistent://public/default/{topic}");
        weir.bind(&topic, "s", class, &Value::Null, "withhold");
        let url = weir.service_url();
        let consumer = python::start("consume.py", &[&url, &topic, "s"]);
        assert_eq!(consumer.json(), json!({ "subscribed": true }));
        let producer = python::start("produce.py", &[&url, &topic, "--batch", batch]);
        Self { producer, consumer, sent: 0 }
    }

    /// Publishes messages and returns their IDs in order.
    fn send(&mut self, properties: impl IntoIterator<Item = Value>) -> Vec<String> {
        let first = self.sent;
        for properties in properties {
            let line = json!({ "payload": self.sent.to_string(), "properties": properties });
            self.producer.send(&line.to_string());
            self.sent += 1;
        }
        self.producer.send(&json!({ "flush": true }).to_string());
        let receipts: Vec<Value> = (first..self.sent).map(|_| self.producer.json()).collect();
        assert!(receipts.iter().all(|receipts| receipts.get("acknowledged").is_some()), "{receipts:?}");
        receipts.iter().map(|receipts| id(&receipts["id"])).collect()
    }

    /// Stops both clients and returns all received numbers. The backlog must be empty.
    fn arrived(self) -> Vec<usize> {
        assert_eq!(self.producer.rest(), Vec::<Value>::new());
        let received = self.consumer.rest();
        received.iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect()
    }
}

fn number(n: usize) -> Value {
    json!({ "n": n.to_string() })
}

/// Returns the subscription's filter counters and backlog.
fn counters(weir: &Weir, topic: &str) -> Value {
    let subscription = &weir.stats(&format!("public/default/{topic}"))["subscriptions"]["s"];
    let of = |name: &str| (name.to_owned(), subscription[name].clone());
    [
        "filterProcessedMsgCount",
        "filterAcceptedMsgCount",
        "filterRejectedMsgCount",
        "filterRescheduledMsgCount",
        "filterBrokeDeliveredMsgCount",
        "filterBrokeWithheldMsgCount",
        "filterBrokeDiscardedMsgCount",
        "msgBacklog",
    ]
    .map(of)
    .into_iter()
    .collect::<serde_json::Map<_, _>>()
    .into()
}

#[test]
fn candidate_has_no_effect_and_differences_are_reported() {
    const MESSAGES: usize = 60;
    let (odd, even) = versions();
    let weir = home().start();
    let _ = weir.register(SWAP, &odd).ok();
    // The baseline is the same traffic without a candidate.
    let mut expected = Value::Null;
    for topic in ["alone", "beside"] {
        if topic == "beside" {
            let response = put_candidate(&weir, SWAP, &even);
            assert_eq!((response.status, &response.json()["candidate"]), (201, &json!(true)));
        }
        let mut traffic = Traffic::start(&weir, topic, SWAP, "10");
        let ids = traffic.send((0..MESSAGES).map(number));
        weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 0);
        let counters = counters(&weir, topic);
        assert_eq!(traffic.arrived(), (0..MESSAGES).filter(|n| n % 2 == 1).collect::<Vec<_>>());
        if topic == "alone" {
            expected = counters;
            continue;
        }
        assert_eq!(counters, expected, "the counters should match the baseline");
        let diff = wait_for_diff(&weir, SWAP, MESSAGES);
        assert_eq!(
            (&diff["agreements"], &diff["skipped"], &diff["unreached"]),
            (&json!(0), &json!(0), &json!(0))
        );
        let half = MESSAGES as u64 / 2;
        let pair = |one: &str, other: &str| (one.to_owned(), other.to_owned());
        let both = [(pair("accept", "reject"), half), (pair("reject", "accept"), half)];
        assert_eq!(differences(&diff), BTreeMap::from(both));
        let last = diff["last"].as_array().unwrap();
        let reported: Vec<(&str, &str)> =
            last.iter().map(|one| (one["id"].as_str().unwrap(), one["in-force"].as_str().unwrap())).collect();
        let verdict = |n: usize| if n % 2 == 1 { "accept" } else { "reject" };
        let all: Vec<(&str, &str)> =
            ids.iter().enumerate().map(|(n, id)| (id.as_str(), verdict(n))).collect();
        assert_eq!(reported, all, "each difference should include its batch index");
        assert_eq!(last[0]["topic"], "persistent://public/default/beside");
        assert_eq!(last[0]["subscription"], "s");
        for of in ["in-force-cost", "candidate-cost"] {
            assert!(diff[of]["mean-ns"].as_u64() > Some(0), "{diff}");
            assert!(diff[of]["p99-ns"].as_u64() > Some(0), "{diff}");
        }
    }
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!(extension["crc32"], json!(artifacts::crc32(&odd)));
    assert_eq!(extension["counts"]["messages"], json!(2 * MESSAGES));
    assert_eq!(extension["candidate"]["crc32"], json!(artifacts::crc32(&even)));

    let table = command(&weir, &["extension", "diff", SWAP], 0);
    for expected in
        ["evaluated by both", "accept -> reject", "time per message, p99", "state: running; compared since"]
    {
        assert!(table.contains(expected), "{table}");
    }
    let list = command(&weir, &["extension", "list"], 0);
    assert!(list.contains("(running); to compare it, run weir extension diff demo.Swap"), "{list}");
    let shown = command(&weir, &["extension", "show", SWAP], 0);
    assert!(shown.lines().any(|line| line.starts_with("candidate ") && line.ends_with("running")), "{shown}");
    let metrics = weir.call("GET", "/metrics", b"").ok().to_string();
    let differed = metrics.lines().find(|line| {
        line.starts_with("weir_extension_candidate_messages_total{") && line.contains("differed")
    });
    assert!(differed.is_some_and(|line| line.ends_with(&format!(" {MESSAGES}"))), "{metrics}");
}

#[test]
fn candidate_failures_are_reported_and_harmless() {
    let misbehaving = artifacts::read("misbehaving", Form::Component);
    let actions = [
        ("accept", None),
        ("reject", Some("reject")),
        ("reschedule", Some("reschedule in 7 ms")),
        ("error", Some("broke")),
        ("panic", Some("broke")),
        ("accept", None),
        ("loop", Some("broke")),
        ("grow", Some("broke")),
        ("sleep", Some("broke")),
        ("recurse", Some("broke")),
        ("print-for-ever", Some("broke")),
        ("accept", None),
    ];
    let weir = home().with_strict_deadline().start();
    let _ = weir.register(MISBEHAVING, &artifacts::accepting(MISBEHAVING)).ok();
    let _ = put_candidate(&weir, MISBEHAVING, &misbehaving).ok();
    let mut traffic = Traffic::start(&weir, "hostile", MISBEHAVING, "1");
    let mut expected = Vec::new();
    for (n, (action, verdict)) in actions.iter().enumerate() {
        // Send one at a time, since a message that shares a batch with failing ones may not be evaluated.
        let ids = traffic.send([json!({ "do": action, "ms": "7" })]);
        wait_for_diff(&weir, MISBEHAVING, n + 1);
        if let Some(verdict) = verdict {
            expected.push((ids[0].clone(), (*verdict).to_owned()));
        }
    }
    weir.wait_for_backlog("public/default/hostile", "s", 0);
    assert_eq!(traffic.arrived(), (0..actions.len()).collect::<Vec<_>>());
    let diff = diff(&weir, MISBEHAVING);
    assert_eq!((&diff["agreements"], &diff["state"]), (&json!(3), &json!("judging")));
    let reported: Vec<(String, String)> = diff["last"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (one["id"].as_str().unwrap().to_owned(), one["candidate"].as_str().unwrap().to_owned()))
        .collect();
    assert_eq!(reported, expected);
    let kinds: BTreeMap<&str, u64> = diff["failures"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (one["kind"].as_str().unwrap(), one["messages"].as_u64().unwrap()))
        .collect();
    assert_eq!(kinds.get("error"), Some(&1), "{diff}");
    assert_eq!(kinds.values().sum::<u64>(), 7, "{diff}");
    assert!(kinds.contains_key("deadline") && kinds.contains_key("trap"), "{diff}");
    let counts = &weir.extension(MISBEHAVING).unwrap()["counts"];
    assert_eq!((&counts["broke"], &counts["broken-calls"]), (&json!(0), &json!({})), "{counts}");
    assert_eq!(counters(&weir, "hostile")["filterAcceptedMsgCount"], json!(actions.len()));
}

#[test]
fn always_failing_candidate_is_stopped() {
    let (odd, _) = versions();
    let weir = home().with_strict_deadline().start();
    let _ = weir.register(SWAP, &odd).ok();
    let mut traffic = Traffic::start(&weir, "stops", SWAP, "1");
    for (hostile, kind) in [
        (artifacts::trapping(SWAP), "trap"),
        (artifacts::looping(SWAP), "deadline"),
        (artifacts::growing(SWAP), "memory"),
    ] {
        let _ = put_candidate(&weir, SWAP, &hostile).ok();
        let stopped = wait::until("the candidate to stop", || {
            let first = traffic.sent;
            traffic.send((first..first + 20).map(number));
            match diff(&weir, SWAP) {
                diff if diff["state"] != "judging" => Ok(diff),
                other => Err(other),
            }
        });
        let state = stopped["state"].as_str().unwrap();
        assert!(state.starts_with("stopped: the candidate returned no verdict for "), "{state}");
        assert!(state.contains(&format!("last failure: {kind}: ")), "{state}");
        assert!(
            command(&weir, &["extension", "list"], 0).contains("(stopped: the candidate returned no verdict")
        );
        assert!(
            weir.log().iter().any(|line| line.contains("WARN") && line.contains("candidate stopped")),
            "the stop should be logged"
        );
    }
    // The active version is unaffected.
    let sent = traffic.sent;
    weir.wait_for_backlog("public/default/stops", "s", 0);
    assert_eq!(traffic.arrived(), (0..sent).filter(|n| n % 2 == 1).collect::<Vec<_>>());
    let counters = counters(&weir, "stops");
    assert_eq!(
        (&counters["filterProcessedMsgCount"], &counters["filterBrokeWithheldMsgCount"]),
        (&json!(sent), &json!(0))
    );
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!((&extension["counts"]["broke"], &extension["trial"]), (&json!(0), &Value::Null));
    assert_eq!((&extension["taken-back"], &extension["last-error"]), (&json!([]), &Value::Null));
}

#[test]
fn candidate_stays_candidate_after_restart() {
    let (odd, even) = versions();
    let weir = home().start();
    let _ = weir.register(SWAP, &odd).ok();
    let path = artifacts::path("even", Form::Component);
    let output =
        command(&weir, &["extension", "register", path.to_str().unwrap(), "--class", SWAP, "--shadow"], 0);
    assert!(output.contains("the candidate of demo.Swap is running in shadow mode"), "{output}");
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(SWAP), Some(artifacts::crc32(&odd)));
    let mut traffic = Traffic::start(&weir, "restarted", SWAP, "1");
    traffic.send((0..10).map(number));
    wait_for_diff(&weir, SWAP, 10);
    weir.wait_for_backlog("public/default/restarted", "s", 0);
    assert_eq!(traffic.arrived(), [1, 3, 5, 7, 9]);

    command(&weir, &["extension", "remove", SWAP, "--shadow"], 0);
    assert!(command(&weir, &["extension", "diff", SWAP], 1).contains("demo.Swap has no candidate"));
    let weir = weir.kill().start();
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!(
        (&extension["candidate"], weir.active_checksum(SWAP)),
        (&Value::Null, Some(artifacts::crc32(&odd)))
    );
    assert_eq!(
        put_candidate(&weir, SWAP, &odd).status,
        409,
        "the active artifact should be rejected as a candidate"
    );
    assert_eq!(put_candidate(&weir, SWAP, &even).status, 201);
}

#[test]
fn promotion_under_traffic_evaluates_each_message_once() {
    let (odd, even) = versions();
    let weir = home().start();
    let _ = weir.register(SWAP, &odd).ok();
    let _ = put_candidate(&weir, SWAP, &even).ok();
    let mut traffic = Traffic::start(&weir, "promoted", SWAP, "1");
    traffic.send((0..50).map(number));
    let output = std::thread::scope(|scope| {
        let promote = scope.spawn(|| command(&weir, &["extension", "promote", SWAP], 0));
        while !promote.is_finished() {
            let first = traffic.sent;
            traffic.send((first..first + 20).map(number));
        }
        promote.join().unwrap()
    });
    assert!(output.contains("the candidate's version of demo.Swap is now active"), "{output}");
    let first = traffic.sent;
    traffic.send((first..first + 50).map(number));
    let sent = traffic.sent;
    weir.wait_for_backlog("public/default/promoted", "s", 0);
    let counters = counters(&weir, "promoted");
    assert_eq!(counters["filterProcessedMsgCount"], json!(sent), "each message should be evaluated once");
    let arrived = traffic.arrived();
    // The deliveries do not identify the exact swap point, because the next message may have been filtered
    // out by either version.
    let expected_with_swap_at =
        |swap| (0..sent).filter(|n| n % 2 == usize::from(*n < swap)).collect::<Vec<_>>();
    assert!(
        (1..sent).any(|swap| expected_with_swap_at(swap) == arrived),
        "expected one version up to some message and the other after it: {arrived:?}"
    );
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!(extension["crc32"], json!(artifacts::crc32(&even)));
    assert_eq!((&extension["candidate"], &extension["versions-kept"]), (&Value::Null, &json!(1)));
    assert!(command(&weir, &["extension", "promote", SWAP], 1).contains("demo.Swap has no candidate"));
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(SWAP), Some(artifacts::crc32(&even)));
    let output = command(&weir, &["extension", "rollback", SWAP], 0);
    assert!(output.contains("rolled back demo.Swap to version"), "{output}");
}
