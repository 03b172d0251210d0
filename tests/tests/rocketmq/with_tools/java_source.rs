//! Java source that RocketMQ consumers upload, compared with RocketMQ's own filter server.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use weir_tests::cluster::Cluster;
use weir_tests::java::{
    NameServer, check_bodies, compiler, consume, lines, produce, receive, receive_all, settle,
};
use weir_tests::python::Script;
use weir_tests::rocketmq::{Remoting, Response, send_header, with};
use weir_tests::security::setting;
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};
use weir_tests::{target, workspace};

use crate::extensions::instances::run;
use crate::rocketmq::with_brokers::gateway::{gateway_to, source};

const REGISTER_CLASS: i64 = 302;
const SEND: i64 = 310;

fn filter(name: &str) -> String {
    fs::read_to_string(workspace().join(format!("tests/java/filters/{name}.java"))).unwrap()
}

fn compiling(home: Home) -> Home {
    home.set(&setting("rocketmq.java-compiler", compiler()))
}

fn builds(weir: &Weir) -> usize {
    weir.log().iter().filter(|line| line.contains("compiled Java source")).count()
}

/// The tag, region and body of orders, and the total that the filter reads from those that it may accept. The last
/// is accepted, so a consumer that has it has pulled all others.
const ORDERS: [(&str, &str, &str, u32); 17] = [
    ("order", "eu-west", r#"{"total": 100}"#, 100),
    ("order", "EU-West ", r#"{"total": 250.50}"#, 250),
    ("order", "us-east", r#"{"total": "1e3"}"#, 1000),
    ("order", "us-east", r#"{"total": 99.999999999999999999}"#, 99),
    ("order", "us-east", r#"{"total": 12345678901234567890123, "to": "Zürich 🚀"}"#, u32::MAX),
    ("order", "us-east", r#"{"total": 1, "total": 700}"#, 700),
    ("order", "us-east", r#"{"total": 800, "test": "false"}"#, 800),
    ("order", "us-east", r#"{"total": 800, "test": 1}"#, 0),
    ("order", "us-east", r#"{"total": null}"#, 0),
    ("order", "us-east", r#"{"total": "many"}"#, 0),
    ("order", "us-east", r#"{"total": 900"#, 0),
    ("order", "us-east", "no JSON", 0),
    ("order", "eu-zürich", r#"{"total": 901}"#, 0),
    ("order", "ap-south", r#"{"total": 902}"#, 0),
    ("order", "eu-", r#"{"total": 903}"#, 0),
    ("refund", "eu-west", r#"{"total": 904}"#, 0),
    ("order", "eu-west", r#"{"total": 905}"#, 905),
];

fn send(cluster: &Cluster, topic: &str, (tag, region, body): (&str, &str, &str)) {
    let properties = json!({ "i": format!("TAGS\u{1}{tag}\u{2}region\u{1}{region}\u{2}") });
    let fields = with(send_header(topic, tag, ""), &properties);
    assert_eq!(Remoting::connect(cluster.broker).request(SEND, &fields, body.as_bytes()).code, 0);
}

/// Only the second version of the filter accepts it.
const PROBE: (&str, &str, &str) = ("order", "eu-west", r#"{"total": 60, "probe": 1}"#);

/// Sends the orders, and expects those with at least this total.
#[track_caller]
fn check_orders(cluster: &Cluster, topic: &str, consumer: &mut Script, minimum: u32) {
    for (tag, region, body, _) in ORDERS {
        send(cluster, topic, (tag, region, body));
    }
    let mut missing = BTreeSet::from_iter(ORDERS.iter().filter(|it| it.3 >= minimum).map(|it| it.2));
    while !missing.is_empty() {
        let body = receive(consumer).body;
        assert!(missing.remove(&*body) || minimum <= 60 && body == PROBE.2, "{topic}: {body}");
    }
    for line in settle(consumer) {
        assert!(minimum <= 60 && line.starts_with(PROBE.2), "{topic}: {line}");
    }
}

/// Consumes the orders with two versions of the filter, and returns the second.
fn check_replacement(cluster: &Cluster, server: &impl NameServer, topic: &str) -> String {
    let (directory, second) = (tempfile::tempdir().unwrap(), filter("Orders").replace("\"100\"", "\"50\""));
    let first = source(directory.path(), "first", &filter("Orders"));
    let mut consumer = consume(server, "4.2.0", &[topic, "billing", "CLASS", "shop.Orders", &first, "quick"]);
    check_orders(cluster, topic, &mut consumer, 100);
    consumer.send(&source(directory.path(), "second", &second));
    until("the second version", || {
        send(cluster, topic, PROBE);
        consumer.line_within(Duration::from_millis(500)).ok_or("no probe has passed")
    });
    check_orders(cluster, topic, &mut consumer, 50);
    second
}

/// Returns whether a log file under this directory contains the text.
fn is_logged(directory: &Path, text: &str) -> bool {
    let mut files = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    files.any(|file| fs::read(file).is_ok_and(|log| String::from_utf8_lossy(&log).contains(text)))
}

#[test]
fn source_is_built_once_and_its_faults_stay_in_its_group() {
    const CLASS: &str = "shop.ByGroup";
    let settings = |home: Home| home.set("extensions.\"shop.ByGroup\".deadline=1s");
    let weir = compiling(settings(Home::new())).start();
    let directory = weir.home().directory().to_owned();
    let good = source(&directory, "good", &filter("ByGroup"));
    produce(&weir, "4.9.8", "T", "one", &lines(0..10));
    // Pulls do not fall back to this during the first build.
    run(&weir, "filter bind --group T@even --all-consumers=false --cel true").unwrap();
    let start = |weir: &Weir, group| consume(weir, "4.9.8", &["T", group, "CLASS", CLASS, &good, "quick"]);
    let [mut even, looping, throwing] = ["even", "looping", "throwing"].map(|group| start(&weir, group));
    weir.wait_for_log("compiled Java source");
    check_bodies(&receive_all(&even, 5), (0..10).step_by(2));
    for (group, expected) in [("looping", "deadline"), ("throwing", "thrown on purpose")] {
        until("the failure", || {
            let shown = run(&weir, &format!("extension show {CLASS} --scope T@{group}"))
                .unwrap_or_else(|error| error);
            if shown.contains(expected) { Ok(()) } else { Err(shown) }
        });
    }
    assert_eq!(builds(&weir), 1);

    let variable = format!("missing{}", weir.pid());
    even.send(&source(&directory, "bad", &filter("ByGroup").replace("number % 2", &variable)));
    until("javac's message", || {
        let shown = run(&weir, &format!("extension show {CLASS} --scope T@even")).unwrap();
        let is_shown =
            ["ByGroup.java:18", "cannot find symbol", &variable].iter().all(|it| shown.contains(it));
        let is_logged = is_logged(&target().join("java/4.9.8/logs/rocketmqlogs"), &variable);
        if is_shown && is_logged {
            Ok(())
        } else {
            Err(format!("logged by the client: {is_logged}; {shown}"))
        }
    });
    produce(&weir, "4.9.8", "T", "one", &lines(10..20));
    check_bodies(&receive_all(&even, 5), (10..20).step_by(2));
    weir_tests::java::wait_until_committed(&weir, "even", "T");
    for consumer in [even, looping, throwing] {
        assert_eq!(consumer.kill(), [""; 0]);
    }

    let weir = settings(weir.stop().0.without_settings()).start();
    assert_eq!(upload(&weir, "even", &filter("ByGroup")).code, 0);
    let even = start(&weir, "even");
    produce(&weir, "4.9.8", "T", "one", &lines(20..24));
    check_bodies(&receive_all(&even, 2), [20, 22].into_iter());
    let refusal = upload(&weir, "other", &filter("Orders")).remark;
    assert!(refusal.contains("weir java install") && refusal.contains("rocketmq.java-compiler"), "{refusal}");
}

fn upload(weir: &Weir, group: &str, source: &str) -> Response {
    let fields =
        json!({ "consumerGroup": group, "topic": "T", "className": "shop.ByGroup", "classCRC": "0" });
    Remoting::connect(weir.name_server()).request(REGISTER_CLASS, &fields, source.as_bytes())
}

mod full {
    use super::*;

    #[test]
    fn consumer_receives_the_same_from_rocketmqs_filter_server_and_from_weir() {
        let mut cluster = Cluster::start("4.2.0");
        cluster.start_filter_server();
        for topic in ["Before", "After"] {
            send(&cluster, topic, PROBE);
        }
        until("RocketMQ's filter server in the route", || {
            cluster.force_registration();
            let route =
                Remoting::connect(cluster.name_server()).request(105, &json!({ "topic": "Before" }), b"");
            let route = String::from_utf8_lossy(&route.body).into_owned();
            if route.contains("\"filterServerTable\":{\"") { Ok(()) } else { Err(route) }
        });
        check_replacement(&cluster, &cluster, "Before");

        let state = tempfile::tempdir().unwrap();
        let sharing = || gateway_to(&cluster).set(&setting("gateway.state", state.path()));
        let weir = compiling(sharing()).start();
        let second = check_replacement(&cluster, &weir, "After");
        assert_eq!(builds(&weir), 2);

        // Another instance, which has no compiler, uses the stored component.
        drop(weir);
        let weir = sharing().start();
        let second = source(weir.home().directory(), "second", &second);
        let consumer =
            consume(&weir, "4.2.0", &["After", "billing", "CLASS", "shop.Orders", &second, "quick"]);
        send(&cluster, "After", ("order", "eu-west", r#"{"total": 51}"#));
        while receive(&consumer).body != r#"{"total": 51}"# {}
        assert!(!weir.log().iter().any(|line| line.contains("upload rejected")));
    }
}
