//! A candidate judges beside the version in force: it changes nothing, whatever it does, and what differs is told
//! by name.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::http::Answer;
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const SWAP: &str = "demo.Swap";
const MISBEHAVING: &str = "demo.Misbehaving";

/// The two versions of the class that the tests go between; `None` without them or the stock client.
fn versions() -> Option<(Vec<u8>, Vec<u8>)> {
    python::interpreter()?;
    Some((artifacts::read("odd", Form::Component)?, artifacts::read("even", Form::Component)?))
}

/// A weir whose candidates judge all that they can.
fn start() -> Weir {
    Home::new().set("plugins.shadow-share=100%").start()
}

pub(crate) fn put_candidate(weir: &Weir, class: &str, artifact: &[u8]) -> Answer {
    let headers = [("Content-Type", "application/wasm")];
    let path = format!("/weir/v1/extensions/{class}?shadow=true");
    weir.try_call("PUT", &path, &headers, artifact).unwrap()
}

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

/// How the candidate compares once it has judged so many messages.
#[track_caller]
fn diff_of(weir: &Weir, class: &str, messages: usize) -> Value {
    wait::until(&format!("{messages} messages to be compared"), || match diff(weir, class) {
        diff if diff["messages"] == json!(messages) => Ok(diff),
        other => Err(other),
    })
}

/// What was said differently, by both words.
fn differences(diff: &Value) -> BTreeMap<(String, String), u64> {
    let text = |of: &Value| of.as_str().unwrap().to_owned();
    let all = diff["differences"].as_array().unwrap().iter();
    let of =
        |one: &Value| ((text(&one["in-force"]), text(&one["candidate"])), one["messages"].as_u64().unwrap());
    all.map(of).collect()
}

/// A message's id, as it is told.
pub(crate) fn id(place: &Value) -> String {
    let [ledger, entry, index] = [0, 1, 2].map(|at| place[at].as_i64().unwrap());
    if index < 0 { format!("{ledger}:{entry}:-1") } else { format!("{ledger}:{entry}:-1:{index}") }
}

/// A producer and a subscription of the stock client, with the class between them.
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
        let consumer = python::start("consume.py", &[&url, &topic, "s"]).expect("was asked for before");
        assert_eq!(consumer.json(), json!({ "subscribed": true }));
        let producer = python::start("produce.py", &[&url, &topic, "--batch", batch]);
        Self { producer: producer.expect("was asked for before"), consumer, sent: 0 }
    }

    /// Publishes messages and gives back their ids, in order.
    fn send(&mut self, properties: impl IntoIterator<Item = Value>) -> Vec<String> {
        let first = self.sent;
        for properties in properties {
            let line = json!({ "payload": self.sent.to_string(), "properties": properties });
            self.producer.send(&line.to_string());
            self.sent += 1;
        }
        self.producer.send(&json!({ "flush": true }).to_string());
        let said: Vec<Value> = (first..self.sent).map(|_| self.producer.json()).collect();
        assert!(said.iter().all(|said| said.get("acknowledged").is_some()), "{said:?}");
        said.iter().map(|said| id(&said["id"])).collect()
    }

    /// All that arrived, up to the end.
    fn arrived(self) -> Vec<usize> {
        assert_eq!(self.producer.rest(), Vec::<Value>::new());
        let received = self.consumer.rest();
        received.iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect()
    }
}

fn number(n: usize) -> Value {
    json!({ "n": n.to_string() })
}

/// What the subscription counted.
fn counted(weir: &Weir, topic: &str) -> Value {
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
fn a_candidate_changes_nothing_and_its_differences_are_named() {
    const MESSAGES: usize = 60;
    let Some((odd, even)) = versions() else { return };
    let weir = start();
    let _ = weir.register(SWAP, &odd).ok();
    // The same traffic without a candidate is what it is compared with.
    let mut expected = Value::Null;
    for topic in ["alone", "beside"] {
        if topic == "beside" {
            let answer = put_candidate(&weir, SWAP, &even);
            assert_eq!((answer.status, &answer.json()["candidate"]), (201, &json!(true)));
        }
        let mut traffic = Traffic::start(&weir, topic, SWAP, "10");
        let ids = traffic.send((0..MESSAGES).map(number));
        weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 0);
        let counted = counted(&weir, topic);
        assert_eq!(traffic.arrived(), (0..MESSAGES).filter(|n| n % 2 == 1).collect::<Vec<_>>());
        if topic == "alone" {
            expected = counted;
            continue;
        }
        assert_eq!(counted, expected, "every counter is as without a candidate");
        let diff = diff_of(&weir, SWAP, MESSAGES);
        assert_eq!(
            (&diff["agreements"], &diff["skipped"], &diff["unreached"]),
            (&json!(0), &json!(0), &json!(0))
        );
        let half = MESSAGES as u64 / 2;
        let pair = |one: &str, other: &str| (one.to_owned(), other.to_owned());
        let both = [(pair("accept", "reject"), half), (pair("reject", "accept"), half)];
        assert_eq!(differences(&diff), BTreeMap::from(both));
        let last = diff["last"].as_array().unwrap();
        let named: Vec<(&str, &str)> =
            last.iter().map(|one| (one["id"].as_str().unwrap(), one["in-force"].as_str().unwrap())).collect();
        let said = |n: usize| if n % 2 == 1 { "accept" } else { "reject" };
        let all: Vec<(&str, &str)> = ids.iter().enumerate().map(|(n, id)| (id.as_str(), said(n))).collect();
        assert_eq!(named, all, "each with its place in its batch");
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
    for expected in ["judged by both", "accept -> reject", "ns a message, p99", "judging, compared since"] {
        assert!(table.contains(expected), "{table}");
    }
    let list = command(&weir, &["extension", "list"], 0);
    assert!(list.contains("is judging beside it (weir extension diff demo.Swap)"), "{list}");
    assert!(command(&weir, &["extension", "show", SWAP], 0).contains("candidate state"), "{list}");
    let metrics = weir.call("GET", "/metrics", b"").ok().to_string();
    let differed = metrics.lines().find(|line| {
        line.starts_with("weir_extension_candidate_messages_total{") && line.contains("differed")
    });
    assert!(differed.is_some_and(|line| line.ends_with(&format!(" {MESSAGES}"))), "{metrics}");
}

#[test]
fn whatever_a_candidate_does_is_told_and_harms_nobody() {
    let Some(misbehaving) = artifacts::read("misbehaving", Form::Component) else { return };
    if python::interpreter().is_none() {
        return;
    }
    let acts = [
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
    let weir = start();
    let _ = weir.register(MISBEHAVING, &artifacts::accepting(MISBEHAVING)).ok();
    let _ = put_candidate(&weir, MISBEHAVING, &misbehaving).ok();
    let mut traffic = Traffic::start(&weir, "hostile", MISBEHAVING, "1");
    let mut expected = Vec::new();
    for (n, (act, said)) in acts.iter().enumerate() {
        // One after the other: what comes with others that break may not be reached.
        let ids = traffic.send([json!({ "do": act, "ms": "7" })]);
        diff_of(&weir, MISBEHAVING, n + 1);
        if let Some(said) = said {
            expected.push((ids[0].clone(), (*said).to_owned()));
        }
    }
    assert_eq!(traffic.arrived(), (0..acts.len()).collect::<Vec<_>>());
    let diff = diff(&weir, MISBEHAVING);
    assert_eq!((&diff["agreements"], &diff["state"]), (&json!(3), &json!("judging")));
    let named: Vec<(String, String)> = diff["last"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| (one["id"].as_str().unwrap().to_owned(), one["candidate"].as_str().unwrap().to_owned()))
        .collect();
    assert_eq!(named, expected);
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
    assert_eq!(counted(&weir, "hostile")["filterAcceptedMsgCount"], json!(acts.len()));
}

#[test]
fn a_candidate_that_breaks_on_everything_stops_by_itself() {
    let Some((odd, _)) = versions() else { return };
    let weir = start();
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
        assert!(state.starts_with("stopped: it gave no verdict on "), "{state}");
        assert!(state.contains(&format!("the last time: {kind}: ")), "{state}");
        assert!(command(&weir, &["extension", "list"], 0).contains("is stopped: it gave no verdict"));
        assert!(
            weir.log().iter().any(|line| line.contains("WARN") && line.contains("candidate stopped")),
            "it is in the log"
        );
    }
    // What is in force has not noticed.
    let sent = traffic.sent;
    weir.wait_for_backlog("public/default/stops", "s", 0);
    assert_eq!(traffic.arrived(), (0..sent).filter(|n| n % 2 == 1).collect::<Vec<_>>());
    let counted = counted(&weir, "stops");
    assert_eq!(
        (&counted["filterProcessedMsgCount"], &counted["filterBrokeWithheldMsgCount"]),
        (&json!(sent), &json!(0))
    );
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!((&extension["counts"]["broke"], &extension["trial"]), (&json!(0), &Value::Null));
    assert_eq!((&extension["taken-back"], &extension["last-error"]), (&json!([]), &Value::Null));
}

#[test]
fn a_restart_keeps_the_candidate_a_candidate() {
    let Some((odd, even)) = versions() else { return };
    let weir = start();
    let _ = weir.register(SWAP, &odd).ok();
    let path = artifacts::path("even", Form::Component);
    let said =
        command(&weir, &["extension", "register", path.to_str().unwrap(), "--class", SWAP, "--shadow"], 0);
    assert!(said.contains("the candidate of demo.Swap judges beside the version in force"), "{said}");
    let weir = weir.kill().start();
    assert_eq!(weir.in_force(SWAP), Some(artifacts::crc32(&odd)));
    let mut traffic = Traffic::start(&weir, "restarted", SWAP, "1");
    traffic.send((0..10).map(number));
    diff_of(&weir, SWAP, 10);
    assert_eq!(traffic.arrived(), [1, 3, 5, 7, 9]);

    command(&weir, &["extension", "remove", SWAP, "--shadow"], 0);
    assert!(command(&weir, &["extension", "diff", SWAP], 1).contains("demo.Swap has no candidate"));
    let weir = weir.kill().start();
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!((&extension["candidate"], weir.in_force(SWAP)), (&Value::Null, Some(artifacts::crc32(&odd))));
    assert_eq!(put_candidate(&weir, SWAP, &odd).status, 409, "it is in force");
    assert_eq!(put_candidate(&weir, SWAP, &even).status, 201);
}

#[test]
fn a_promotion_under_traffic_has_each_message_judged_by_one_version() {
    let Some((odd, even)) = versions() else { return };
    let weir = start();
    let _ = weir.register(SWAP, &odd).ok();
    let _ = put_candidate(&weir, SWAP, &even).ok();
    let mut traffic = Traffic::start(&weir, "promoted", SWAP, "1");
    traffic.send((0..50).map(number));
    let said = std::thread::scope(|scope| {
        let promote = scope.spawn(|| command(&weir, &["extension", "promote", SWAP], 0));
        while !promote.is_finished() {
            let first = traffic.sent;
            traffic.send((first..first + 20).map(number));
        }
        promote.join().unwrap()
    });
    assert!(said.contains("the candidate's version of demo.Swap is in force"), "{said}");
    let first = traffic.sent;
    traffic.send((first..first + 50).map(number));
    let sent = traffic.sent;
    weir.wait_for_backlog("public/default/promoted", "s", 0);
    let counted = counted(&weir, "promoted");
    assert_eq!(counted["filterProcessedMsgCount"], json!(sent), "each was judged once");
    let arrived = traffic.arrived();
    // What the last one let through tells nothing of the next message, which the other may have rejected.
    let by_both = |swap| (0..sent).filter(|n| n % 2 == usize::from(*n < swap)).collect::<Vec<_>>();
    assert!(
        (1..sent).any(|swap| by_both(swap) == arrived),
        "up to some message by the one, from then on by the other: {arrived:?}"
    );
    let extension = weir.extension(SWAP).unwrap();
    assert_eq!(extension["crc32"], json!(artifacts::crc32(&even)));
    assert_eq!((&extension["candidate"], &extension["versions-kept"]), (&Value::Null, &json!(1)));
    assert!(command(&weir, &["extension", "promote", SWAP], 1).contains("demo.Swap has no candidate"));
    let weir = weir.kill().start();
    assert_eq!(weir.in_force(SWAP), Some(artifacts::crc32(&even)));
    let said = command(&weir, &["extension", "rollback", SWAP], 0);
    assert!(said.contains("demo.Swap is back to version"), "{said}");
}

#[test]
fn what_may_not_judge_beside_is_refused() {
    let Some((odd, even)) = versions() else { return };
    let Some(native) = artifacts::read("even", Form::Native) else { return };
    let weir = start();
    let nothing = put_candidate(&weir, SWAP, &even);
    assert_eq!(nothing.status, 409);
    assert!(nothing.reason().contains("a candidate judges beside the version in force"), "{nothing}");
    let _ = weir.register(SWAP, &odd).ok();
    let native = put_candidate(&weir, SWAP, &native);
    assert_eq!(native.status, 415, "{native}");
    assert!(native.reason().contains("this is a native library"), "{native}");
    let lister = artifacts::read("any-lister", Form::Component).unwrap();
    assert_eq!(put_candidate(&weir, SWAP, &lister).status, 409);
    for (method, path) in [("GET", "diff"), ("POST", "promote"), ("POST", "replay?topic=t")] {
        let answer = weir.call(method, &format!("/weir/v1/extensions/{SWAP}/{path}"), b"");
        assert_eq!(answer.status, 404, "{method} {path}: {answer}");
        assert!(answer.reason().contains("demo.Swap has no candidate"), "{answer}");
    }
    let gone = weir.call("DELETE", &format!("/weir/v1/extensions/{SWAP}?shadow=true"), b"");
    assert_eq!(gone.status, 404);
    assert_eq!(weir.in_force(SWAP), Some(artifacts::crc32(&odd)));
}
