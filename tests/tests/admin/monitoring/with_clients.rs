//! Backlog, rate and storage metrics.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::python::{self, Script};
use weir_tests::weir::{Home, Weir};
use weir_tests::{java, wait};

const TOPIC: &str = "persistent://public/default/orders";
const BROKER: &str = r#"{cluster="standalone"}"#;

/// Values by series, which is a name with its labels.
pub(crate) type Samples = BTreeMap<String, f64>;

pub(crate) fn parse(body: &[u8]) -> Samples {
    let text = String::from_utf8_lossy(body);
    let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    samples.map(|(series, value)| (series.to_owned(), value.parse().unwrap())).collect()
}

pub(crate) fn scrape(weir: &Weir) -> Samples {
    parse(&weir.call("GET", "/metrics", b"").ok().body)
}

fn labels(topic: &str, subscription: Option<&str>) -> String {
    let namespace = topic.trim_start_matches("persistent://").rsplit_once('/').unwrap().0;
    let subscription = subscription.map(|name| format!(r#",subscription="{name}""#)).unwrap_or_default();
    format!(r#"{{cluster="standalone",namespace="{namespace}",topic="{topic}"{subscription}}}"#)
}

/// Waits for a scrape that has all of these names, labels and values.
#[track_caller]
pub(crate) fn wait_for(weir: &Weir, expected: &[(&str, &str, f64)]) -> Samples {
    wait::until("the expected metrics", || {
        let samples = scrape(weir);
        for (name, labels, value) in expected {
            let found = samples.get(&format!("{name}{labels}"));
            if found != Some(value) {
                return Err(format!("{name}{labels} is {found:?}, not {value}"));
            }
        }
        Ok(samples)
    })
}

#[track_caller]
pub(crate) fn wait_until_positive(weir: &Weir, series: &str) -> Samples {
    wait::until(series, || {
        let samples = scrape(weir);
        if samples.get(series) > Some(&0.0) { Ok(samples) } else { Err("not positive") }
    })
}

fn create_subscription(weir: &Weir, topic: &str, name: &str) {
    let path = format!("{}/subscription/{name}", topic_path(topic));
    let _ = weir.put(&path, &json!({ "ledgerId": -1, "entryId": -1 })).ok();
}

/// Publishes `{"n": 0}` and so on in batches of five. The last payload is not JSON.
fn produce(weir: &Weir, topic: &str, count: usize) {
    let mut producer = python::start("produce.py", &[&weir.service_url(), topic, "--batch", "5"]);
    for n in 0..count - 1 {
        producer.send(&json!({ "payload": json!({ "n": n }).to_string() }).to_string());
    }
    producer.send(r#"{"payload": "text"}"#);
    assert_eq!(producer.rest().len(), count);
}

pub(crate) fn quarantining(home: Home) -> Weir {
    home.set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2").start()
}

/// Publishes 20 messages. The subscription `filtered` receives 4, rejects 15 and quarantines one, and `paused`
/// has a filter that is missing. Returns their consumers.
pub(crate) fn filter_messages(weir: &Weir, topic: &str) -> [Script; 2] {
    weir.bind(topic, "filtered", "weir.Cel", &json!({ "expression": "payload.n < 4" }), "withhold");
    weir.bind(topic, "paused", "demo.Missing", &Value::Null, "withhold");
    let consume = |name| python::start("consume.py", &[&weir.service_url(), topic, name]);
    let consumers = [consume("filtered"), consume("paused")];
    consumers.iter().for_each(|consumer| assert_eq!(consumer.json()["subscribed"], true));
    produce(weir, topic, 20);
    let filtered = labels(topic, Some("filtered"));
    wait_for(
        weir,
        &[
            ("pulsar_subscription_filter_accepted_msg_count", &filtered, 4.0),
            ("pulsar_subscription_filter_rejected_msg_count", &filtered, 15.0),
            ("weir_subscription_paused", &filtered, 0.0),
            ("weir_subscription_paused", &labels(topic, Some("paused")), 1.0),
            ("weir_ready", "", 1.0),
        ],
    );
    consumers
}

/// Starts an embedded broker that has series for topics, subscriptions and RocketMQ groups.
pub(crate) fn busy_broker() -> (Weir, [Script; 2]) {
    let weir = quarantining(Home::new());
    java::produce(&weir, java::PYTHON, "T", "one", &java::lines(0..7));
    let commit = json!({ "topic": "T", "consumerGroup": "G", "queueId": "0", "commitOffset": "1" });
    let mut connection = weir_tests::rocketmq::Remoting::connect(weir.rocketmq.unwrap());
    assert_eq!(connection.request(15, &commit, b"").code, 0);
    let rules = json!({ "class": "weir.Redact", "config": { "fields": [{ "property": "phone", "action": "remove" }] } });
    let _ = weir.call("PUT", "/weir/v1/tables/plans?key=id", b"id\n1\n").ok();
    let lookup = json!({ "class": "weir.Cel", "config": { "expression": "!(topic in table('plans'))" } });
    let binding = json!({ "required": "pii", "topic": TOPIC, "filters": [lookup, rules] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let consumers = filter_messages(&weir, TOPIC);
    let renamed = "persistent://public/default/renamed";
    weir.bind(renamed, "s", "weir.Cel", &json!({ "expression": "has(payload.n)" }), "withhold");
    let _ = weir.put(&topic_path(renamed), &json!({})).ok();
    create_subscription(&weir, renamed, "s");
    let schema = json!({ "type": "AVRO", "schema": r#"{"type": "record", "name": "R", "fields": []}"# });
    let _ = weir
        .call("POST", "/admin/v2/schemas/public/default/renamed/schema", schema.to_string().as_bytes())
        .ok();
    let path = labels(renamed, Some("s")).replace('}', r#",class="weir.Cel",path="payload.n"}"#);
    wait_for(
        &weir,
        &[
            ("weir_filter_path_missing", &path, 1.0),
            ("rocketmq_consumer_lag_messages", r#"{topic="T",consumer_group="G"}"#, 6.0),
            ("weir_rocketmq_lag_messages", "", 6.0),
            ("weir_subscription_quarantined_messages", &labels(TOPIC, Some("filtered")), 1.0),
        ],
    );
    (weir, consumers)
}

#[test]
fn backlog_and_storage_are_reported_whether_or_not_the_topic_is_loaded() {
    let started = std::time::Instant::now();
    let (weir, consumers) = busy_broker();
    let [topic, filtered, partial] =
        [None, Some("filtered"), Some("partial")].map(|name| labels(TOPIC, name));
    let arguments = [&weir.service_url(), TOPIC, "partial", "--count", "7", "--batch-index-ack"];
    assert_eq!(python::start("consume.py", &arguments).rest().len(), 8);
    let size = weir.stats("public/default/orders")["storageSize"].as_f64().unwrap();
    let stored = [
        ("pulsar_subscription_back_log", &*partial, 13.0),
        ("pulsar_subscription_back_log", &filtered, 0.0),
        ("weir_subscription_backlog_age_seconds", &filtered, -1.0),
        ("weir_subscription_quarantined_messages", &filtered, 1.0),
        ("pulsar_msg_backlog", &topic, 33.0),
        ("pulsar_broker_msg_backlog", BROKER, 33.0),
        ("pulsar_storage_size", &topic, size),
        ("pulsar_storage_backlog_size", &topic, size),
        ("pulsar_broker_storage_size", BROKER, size),
    ];
    let live = [
        ("pulsar_in_messages_total", &*topic, 20.0),
        ("pulsar_in_bytes_total", &topic, size),
        ("pulsar_out_messages_total", &filtered, 4.0),
        ("pulsar_consumers_count", &topic, 2.0),
    ];
    wait_for(&weir, &[&stored[..], &live].concat());

    drop(consumers);
    let weir = weir.stop().0.start();
    wait_for(&weir, &stored);
    let age = format!("pulsar_storage_backlog_age_seconds{topic}");
    let samples = wait_until_positive(&weir, &age);
    assert!(samples[&age] <= started.elapsed().as_secs_f64(), "no message is older than the test");
    assert_eq!(samples[&format!("weir_backlog_age_seconds{BROKER}")], samples[&age]);
    assert_eq!(samples["weir_topics_loaded"], 0.0);
    assert!(samples["weir_rocketmq_storage_bytes"] > 0.0);
    assert!((1.0..samples["weir_disk_size_bytes"]).contains(&samples["weir_disk_available_bytes"]));

    let _consumer = python::start("consume.py", &[&weir.service_url(), TOPIC, "partial"]);
    for direction in ["out", "in"] {
        if direction == "in" {
            produce(&weir, TOPIC, 5);
        }
        let samples = wait_until_positive(&weir, &format!("pulsar_rate_{direction}{topic}"));
        let [rate, throughput] = ["rate", "throughput"].map(|name| {
            let value = samples[&format!("pulsar_{name}_{direction}{topic}")];
            assert_eq!(samples[&format!("pulsar_broker_{name}_{direction}{BROKER}")], value);
            value
        });
        assert!(rate <= 2.0 && throughput > rate, "at most 20 messages in a sample: {rate}, {throughput}");
    }
}

#[test]
fn series_limit_retains_the_largest_backlog_and_the_totals() {
    let weir = Home::new().start();
    let last = "persistent://public/default/z";
    let _ = weir.put(&format!("{}/partitions", topic_path(TOPIC)), &json!(1000)).ok();
    create_subscription(&weir, TOPIC, "s");
    produce(&weir, last, 3);
    create_subscription(&weir, last, "s");
    let first = format!("{TOPIC}-partition-0");
    produce(&weir, &first, 1);
    (0..1000).for_each(|n| create_subscription(&weir, &first, &n.to_string()));
    let samples = wait_for(
        &weir,
        &[
            ("weir_topics_left_out", "", 1.0),
            ("weir_subscriptions_left_out", "", 1001.0),
            ("pulsar_broker_msg_backlog", BROKER, 1004.0),
            ("pulsar_msg_backlog", &labels(&first, None), 1001.0),
            ("pulsar_msg_backlog", &labels(last, None), 3.0),
            ("pulsar_subscription_back_log", &labels(last, Some("s")), 3.0),
        ],
    );
    for name in ["pulsar_msg_backlog{", "pulsar_subscription_back_log{"] {
        assert_eq!(samples.keys().filter(|series| series.starts_with(name)).count(), 1000);
    }
}

#[test]
fn offloaded_backlog_is_reported_without_the_objects() {
    let weir = crate::embedded::offload::home().set("offload.deletion-lag=0s").start();
    produce(&weir, TOPIC, 60);
    python::start("consume.py", &[&weir.service_url(), TOPIC, "s", "--count", "15"]).rest();
    assert!(weir.command(&["topic", "offload", TOPIC, "-s", "0", "-w"]).status.success());
    wait::until("the local copy to be deleted", || {
        weir.log().concat().contains("deleted the local copy").then_some(()).ok_or("not logged")
    });
    let offloaded = weir.stats("public/default/orders")["offloadedStorageSize"].as_f64().unwrap();
    let home = weir.stop().0;
    let mut objects = weir_tests::s3::files(&home.directory().join("archive"));
    objects.retain(|path| path.extension().is_some_and(|extension| extension == "ledger"));
    assert_eq!(objects.len(), 1);
    std::fs::remove_file(&objects[0]).unwrap();

    let (weir, topic) = (home.start(), labels(TOPIC, None));
    wait_for(
        &weir,
        &[("pulsar_msg_backlog", &topic, 45.0), ("pulsar_storage_offloaded_size", &topic, offloaded)],
    );
    wait_until_positive(&weir, &format!("pulsar_storage_backlog_age_seconds{topic}"));
}
