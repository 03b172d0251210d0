//! Bindings that cover every consumer of a RocketMQ group: by class, tags or SQL92, with pull, POP or gRPC.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::{NameServer, bodies, check_bodies, consume, lines, produce, receive_all, start_java};
use weir_tests::python::Script;
use weir_tests::rocketmq::{Remoting, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};
use weir_tests::workspace;

use crate::extensions::instances::run;
use crate::extensions::tables;
use crate::rocketmq::gateway::{gateway_to, messages, send};

const CREATE_TOPIC: i64 = 17;
const QUERY_OFFSET: i64 = 14;
const SEND: i64 = 310;
const SET_REQUEST_MODE: i64 = 401;

/// Passes the numbers from 6 on, and fails on a message whose property `n` is no number.
fn bind(weir: &Weir, group: &str, flag: &str) {
    run(weir, &format!("filter bind --group T@{group} --cel int(properties.n)>=6{flag}")).unwrap();
}

/// Checks consumers that pull, and that one which bypasses a binding is logged.
fn check_pulls(weir: &Weir) {
    produce(weir, "5.4.0", "T", "one", &lines(0..10));
    for group in ["tags", "old"] {
        bind(weir, group, " --all-consumers");
    }
    tables::put(weir, "n\n6\n7\n8\n9\n", " --key n").unwrap();
    run(weir, "filter bind --group T@sql --all-consumers --cel (properties.n)in(table('out'))").unwrap();
    bind(weir, "bypassing", "");
    for (version, group, kind, expression, expected) in [
        ("5.4.0", "tags", "TAG", "TagA", vec![6, 8]),
        ("5.4.0", "sql", "SQL92", "n < 8", vec![6, 7]),
        ("4.2.0", "old", "TAG", "*", vec![6, 7, 8, 9]),
        ("5.4.0", "bypassing", "TAG", "TagB", vec![1, 3, 5, 7, 9]),
    ] {
        let consumer = consume(weir, version, &["T", group, kind, expression]);
        check_bodies(&receive_all(&consumer, expected.len()), expected.into_iter());
        assert_eq!(consumer.line_within(Duration::from_millis(300)), None, "{group}");
    }
    let warnings = Vec::from_iter(weir.log().into_iter().filter(|line| line.contains("--all-consumers")));
    assert!(matches!(&warnings[..], [only] if only.contains("T@bypassing")), "{warnings:?}");

    // A preview covers only the messages that the group's own tag selects.
    let consumer = consume(weir, "5.4.0", &["T", "previewed", "TAG", "TagA"]);
    check_bodies(&receive_all(&consumer, 5), (0..10).step_by(2));
    let line = "filter bind --group T@previewed --all-consumers --cel int(properties.n)";
    let printed = run(weir, &format!("{line}>=6 --dry-run")).unwrap();
    assert!(printed.contains("of 5 recent messages, 3 would get another verdict; 3 would no"), "{printed}");
    assert!(run(weir, &format!("{line}>=9 --strict")).unwrap_err().contains("rejects all"));
}

#[test]
fn binding_covers_every_consumer_of_the_embedded_broker() {
    let weir = Home::new().with_long_deadline("weir.Cel").start();
    check_pulls(&weir);
}

/// Expects these numbers for each group, in any order.
#[track_caller]
fn expect(consumer: &Script, groups: &[(&str, &[u32])]) {
    let of_group = |(group, numbers): &(&str, &[u32])| {
        Vec::from_iter(bodies(numbers.iter().copied()).iter().map(|body| format!("{group}\t{body}")))
    };
    let mut missing = BTreeSet::from_iter(groups.iter().flat_map(of_group));
    while !missing.is_empty() {
        let line = consumer.line().unwrap();
        assert!(missing.remove(&line) || line == "idle", "got {line:?}, with {missing:?} to come");
    }
}

fn driver(file: &str) -> String {
    workspace().join("tests/java").join(file).display().to_string()
}

#[test]
fn binding_covers_every_consumer_of_the_gateway() {
    let mut cluster = Cluster::start("5.4.0");
    let mut broker = Remoting::connect(cluster.broker);
    let topic = json!({
        "topic": "T", "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1", "perm": "6",
        "topicFilterType": "SINGLE_TAG", "order": "false", "attributes": "+message.type=NORMAL",
    });
    assert_eq!(broker.request(CREATE_TOPIC, &topic, b"").code, 0);
    let weir = gateway_to(&cluster).with_long_deadline("weir.Cel").start();
    check_pulls(&weir);
    let refusal = run(&weir, "filter bind --group %LMQ%x@G --cel true --all-consumers").unwrap_err();
    assert!(refusal.contains("light message queue"), "{refusal}");

    // The broker closes a connection that has been idle for two minutes.
    broker = Remoting::connect(cluster.broker);
    for (group, flag) in [("pop", " --all-consumers"), ("pop-sql", " --all-consumers"), ("pop-class", "")] {
        bind(&weir, group, flag);
        let mode = json!({ "topic": "T", "consumerGroup": group, "mode": "POP", "popShareQueueNum": 8 });
        assert_eq!(broker.request(SET_REQUEST_MODE, &json!({}), mode.to_string().as_bytes()).code, 0);
    }
    let name_server = weir.name_server().to_string();
    let arguments =
        [&name_server, "T", "pop", "TAG", "*", "pop-sql", "SQL92", "n < 8", "pop-class", "CLASS", "Large"];
    let popping = start_java("5.4.0", &driver("Popping.java"), &arguments);
    expect(&popping, &[("pop", &[6, 7, 8, 9]), ("pop-sql", &[6, 7]), ("pop-class", &[6, 7, 8, 9])]);

    // A new gRPC group starts at the end of the topic.
    bind(&weir, "grpc", " --all-consumers");
    let proxy = cluster.start_proxy(weir.name_server()).to_string();
    let grpc = start_java("grpc", &driver("grpc/Receiving.java"), &[&proxy, "T", "grpc"]);
    while grpc.line().unwrap() != "idle" {}
    broker = Remoting::connect(cluster.broker);
    assert_eq!(broker.request(SEND, &send_header("T", "TagA", "many"), b"no verdict").code, 0);
    send(&cluster, 4..8);
    expect(&grpc, &[("grpc", &[6, 7])]);
    expect(&popping, &[("pop", &[6, 7]), ("pop-sql", &[6, 7]), ("pop-class", &[6, 7])]);

    // The broker moves an offset over messages that are acknowledged, and over others once they are due again.
    for group in ["pop", "pop-class", "grpc"] {
        let queue = json!({ "topic": "T", "queueId": "0", "consumerGroup": group });
        until("the offset and the dead letter", || {
            let offset = broker.request(QUERY_OFFSET, &queue, b"").number("offset");
            match (offset, messages(&cluster, &format!("%DLQ%{group}"))) {
                (15, 1) => Ok(()),
                other => Err(format!("{group}: {other:?}")),
            }
        });
    }
    assert_eq!(popping.line_within(Duration::from_millis(300)), None);
}
