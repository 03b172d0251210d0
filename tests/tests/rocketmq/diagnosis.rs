//! `weir message why` and `weir filter trace` for RocketMQ messages.

pub(crate) mod with_brokers;

use std::io::{BufRead as _, BufReader};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::http;
use weir_tests::rocketmq::{Remoting, broker_of, pull_header, send_header, with};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";

pub(crate) fn diagnosis(weir: &Weir, topic: &str, id: &str, group: &str) -> Value {
    let output = weir.command(&["message", "why", topic, id, "-s", group, "--reevaluate", "-o", "json"]);
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Opens a trace and returns a function that yields its next decision.
fn trace(weir: &Weir, query: &str) -> impl FnMut() -> Value + use<> {
    let stream = http::send_head(weir.admin, "GET", &format!("/weir/v1/filter/trace?{query}"), &[]).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines.find(|line| line.starts_with("    ")).unwrap();
    move || {
        let line = lines.find(|line| line.starts_with('{')).unwrap();
        serde_json::from_str::<Value>(&line).unwrap()["decision"].take()
    }
}

/// Sends a message with these properties and returns its ID.
fn send(connection: &mut Remoting, properties: &str) -> String {
    let fields = with(
        send_header("T", "a", "x"),
        &json!({ "i": properties.replace('=', "\u{1}").replace(',', "\u{2}") }),
    );
    connection.request(310, &fields, b"x").fields["msgId"].clone()
}

fn register(connection: &mut Remoting, source: &str) {
    let fields = json!({ "consumerGroup": "G", "topic": "T", "className": CLASS, "classCRC": 0 });
    assert_eq!(connection.request(302, &fields, source.as_bytes()).code, 0);
}

#[test]
fn class_filter_verdicts_are_traced_and_explained() {
    let filter = artifacts::read("misbehaving", Form::Component);
    let home = Home::new().set("broker.quarantine-after=2");
    let weir = home.set("rocketmq.delay-levels=10ms 1h").start();
    let _ = weir.register(CLASS, &filter).ok();
    let mut connection = Remoting::connect(weir.rocketmq.unwrap());
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{ "groupName": "G" }] });
    assert_eq!(connection.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    register(&mut connection, &format!("weir:class={CLASS}"));
    let cases = [
        ("do=accept", "accepted", "acknowledged"),
        ("do=reject", "rejected", "rejected"),
        ("do=error", "withheld", "quarantined"),
        ("do=reschedule,ms=60000", "rescheduled", "rescheduled"),
        ("do=accept", "accepted", "out"),
    ];
    let ids = cases.map(|(properties, ..)| send(&mut connection, properties));
    let mut next_decision = trace(&weir, "topic=T&subscription=G");
    let mut next = 0;
    while next < 5 {
        let pull = with(pull_header("T", next), &json!({ "sysFlag": 9, "commitOffset": 1 }));
        next = connection.request(11, &pull, b"").number("nextBeginOffset");
    }
    let traced: Vec<Value> = (0..6).map(|_| next_decision()).collect();
    for ((_, outcome, state), id) in cases.into_iter().zip(&ids) {
        let traced = traced.iter().find(|traced| traced["id"] == *id).unwrap();
        assert_eq!((&traced["topic"], &traced["outcome"]), (&json!("T"), &json!(outcome)));
        let diagnosis = until(state, || {
            Some(diagnosis(&weir, "T", id, "G"))
                .filter(|diagnosis| diagnosis["state"] == state)
                .ok_or("in another state")
        });
        assert_eq!(diagnosis["decisions"][0]["outcome"], outcome, "{diagnosis}");
        assert_eq!(diagnosis["again"]["decision"]["outcome"], outcome, "{diagnosis}");
        assert_eq!(diagnosis["filters"], json!([CLASS]), "{diagnosis}");
    }
    for (properties, state) in [("do=accept", "unread"), ("DELAY=2", "delayed")] {
        assert_eq!(diagnosis(&weir, "T", &send(&mut connection, properties), "G")["state"], state);
    }
    let unknown = "0".repeat(32);
    for (topic, id, group, reason) in [
        ("U", &ids[0], "G", "topic U"),
        ("T", &ids[0], "H", "subscription H"),
        ("T", &unknown, "G", "no stored message"),
    ] {
        let response = weir.call(
            "GET",
            &format!("/weir/v1/message/why?topic={topic}&message={id}&subscription={group}"),
            b"",
        );
        assert!(response.status == 404 && response.reason().contains(reason), "{}", response.reason());
    }
}

#[test]
fn gateway_traces_its_verdicts() {
    let broker = Home::new().start();
    let mut producer = Remoting::connect(broker.rocketmq.unwrap());
    let ids = ["n=1", "n=2"].map(|properties| send(&mut producer, properties));
    let gateway =
        Home::new().set(&format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap())).start();
    let mut consumer = Remoting::connect(broker_of(gateway.rocketmq.unwrap(), "T"));
    register(&mut consumer, "sql92:n = 2");
    let mut next_decision = trace(&gateway, &format!("class={CLASS}"));
    assert_eq!(consumer.request(11, &with(pull_header("T", 0), &json!({ "sysFlag": 8 })), b"").code, 0);
    for (id, outcome) in ids.iter().zip(["rejected", "accepted"]) {
        let traced = next_decision();
        assert_eq!((&traced["id"], &traced["outcome"]), (&json!(id), &json!(outcome)));
    }
}
