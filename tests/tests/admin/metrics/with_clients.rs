//! `/metrics` is accepted by Prometheus' own parser, follows its naming conventions, and reports correct
//! values.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};
use weir_tests::{python, wait};

use crate::admin::metrics::{CLASS, TOPIC};

/// Scrapes and parses the metrics.
fn scrape(weir: &Weir) -> Vec<Value> {
    python::start("metrics.py", &[&format!("http://{}/metrics", weir.admin)]).rest()
}

/// Returns the sum of the samples with this name and these labels.
#[track_caller]
fn value(scraped: &[Value], name: &str, labels: &[(&str, &str)]) -> f64 {
    let has = |sample: &&Value| {
        sample["sample"] == name && labels.iter().all(|(label, value)| sample["labels"][label] == *value)
    };
    let found: Vec<f64> = scraped.iter().filter(has).filter_map(|sample| sample["value"].as_f64()).collect();
    assert!(!found.is_empty(), "there is no {name} with {labels:?} in {scraped:#?}");
    found.iter().sum()
}

/// Source: <https://prometheus.io/docs/practices/naming/>.
fn check_conventions(scraped: &[Value]) {
    const LABELS: [&str; 7] = ["reason", "cluster", "class", "version", "form", "outcome", "le"];
    // These have Pulsar's and RocketMQ's names. `monitoring.rs` tests the limit on their series.
    let is_borrowed = |name: &str| name.starts_with("pulsar_") || name.starts_with("rocketmq_");
    // These have the same limit, and `weir_steps_left_out` counts what exceeds it.
    let is_of_step = |name: &str| {
        ["weir_filter_stopped_accepting", "weir_filter_path_missing", "weir_step_", "weir_redaction_rule_"]
            .iter()
            .any(|it| name.starts_with(it))
    };
    let is_limited =
        |name: &str| is_borrowed(name) || is_of_step(name) || name.starts_with("weir_subscription_");
    let mut names = BTreeSet::new();
    for family in scraped.iter().filter(|line| line["name"].is_string()) {
        let (name, unit) = (family["name"].as_str().unwrap(), family["unit"].as_str().unwrap_or_default());
        assert!(name.starts_with("weir_") || is_borrowed(name), "{family}");
        assert!(names.insert(name.to_owned()), "duplicate metric family: {family}");
        assert!(!family["help"].as_str().unwrap().is_empty(), "{family}");
        assert_ne!(family["type"], "unknown", "{family}");
        if is_borrowed(name) {
            continue;
        }
        for wrong in ["microseconds", "milliseconds", "_ms", "kib", "_total"] {
            assert!(
                !name.contains(wrong),
                "{family} is not in a base unit, or its name contains a sample suffix"
            );
        }
        assert!(unit.is_empty() || name.ends_with(&format!("_{unit}")), "{family}");
    }
    assert!(names.len() > 25, "{names:?}");
    let is_weir_metric = |line: &&Value| line["sample"].as_str().is_some_and(|name| !is_limited(name));
    for sample in scraped.iter().filter(is_weir_metric) {
        for label in sample["labels"].as_object().unwrap().keys() {
            assert!(LABELS.contains(&label.as_str()), "label with unbounded cardinality: {sample}");
        }
    }
}

#[test]
fn metrics_parse_with_prometheus_and_are_correct() {
    let (odd, native) =
        (artifacts::read("odd", Form::Component), artifacts::read("urgent-west", Form::Native));
    let weir = Home::new()
        .with_own_code_cache()
        .set("plugins.poll=100ms")
        .set("plugins.max-native-libraries=7")
        .start();
    let scraped = scrape(&weir);
    check_conventions(&scraped);
    assert_eq!(value(&scraped, "weir_topics", &[]), 0.0);
    assert_eq!(value(&scraped, "weir_extension_native_libraries", &[]), 0.0);
    assert_eq!(value(&scraped, "weir_build_info", &[("version", env!("CARGO_PKG_VERSION"))]), 1.0);

    let _ = weir.register(CLASS, &odd).ok();
    weir.home().install_plugin("urgent-west.so", &native);
    wait::until("the library to become active", || match weir.get("/weir/v1/extensions") {
        Value::Array(all) if all.iter().any(|one| one["form"] == "native") => Ok(()),
        other => Err(other),
    });
    let _ = weir.put("/admin/v2/persistent/public/default/parts/partitions", &json!(3)).ok();
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.subscribe_shared(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
    // Three odd numbers, two even numbers and one non-number.
    for (i, n) in (0..).zip(["1", "2", "3", "4", "5", "six"]) {
        let sent = entry("p", i, &[("n", n)], n.as_bytes());
        connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, i), &sent));
        if i == 0 {
            // No thread retains an instance until the filter has returned a verdict.
            let _ = connection.read_kind(kind::MESSAGE);
        }
    }
    for _ in 0..2 {
        let _ = connection.read_kind(kind::MESSAGE);
    }

    let scraped = wait::until("the last message to be withheld", || {
        let scraped = scrape(&weir);
        match value(&scraped, "weir_withheld_messages", &[]) {
            1.0 => Ok(scraped),
            other => Err(other),
        }
    });
    check_conventions(&scraped);
    for (name, expected) in [
        ("weir_topics", 2.0),
        ("weir_topic_partitions", 4.0),
        ("weir_subscriptions", 1.0),
        ("weir_subscriptions_paused", 0.0),
        ("weir_quarantined_messages", 0.0),
        ("weir_producers", 1.0),
        ("weir_consumers", 1.0),
        ("weir_unacked_messages", 3.0),
        ("weir_published_messages_total", 6.0),
        ("weir_delivered_messages_total", 3.0),
        ("weir_pulsar_connections", 1.0),
        ("weir_extension_native_libraries", 1.0),
        ("weir_extension_native_libraries_limit", 7.0),
        ("weir_filter_threads_blocked", 0.0),
        ("weir_store_failing", 0.0),
    ] {
        assert_eq!(value(&scraped, name, &[]), expected, "{name}");
    }
    // Winch has compiled the component; the background Cranelift compilation may not have finished.
    let compilations = value(&scraped, "weir_extension_compilations_total", &[]);
    assert!((1.0..=2.0).contains(&compilations), "{compilations}");
    let messages =
        |outcome| value(&scraped, "weir_extension_messages_total", &[("class", CLASS), ("outcome", outcome)]);
    assert_eq!((messages("accepted"), messages("rejected"), messages("rescheduled")), (3.0, 2.0, 0.0));
    assert!(messages("broke") >= 1.0, "failures should be counted separately from filtered-out messages");
    assert!(
        value(&scraped, "weir_extension_calls_total", &[("class", CLASS), ("outcome", "answered")]) >= 2.0
    );
    assert!(value(&scraped, "weir_extension_call_seconds_sum", &[("class", CLASS)]) > 0.0);
    let timed = value(&scraped, "weir_extension_call_seconds_count", &[("class", CLASS)]);
    assert!((1.0..=7.0).contains(&timed), "expected at most one call per message and one retry: {timed}");
    let longest = value(&scraped, "weir_extension_call_seconds_bucket", &[("class", CLASS), ("le", "+Inf")]);
    assert_eq!(longest, timed, "buckets should be cumulative");
    assert!(value(&scraped, "weir_extension_instances", &[("class", CLASS)]) >= 1.0);
    assert!(value(&scraped, "weir_extension_compile_seconds_total", &[]) > 0.0);
    assert!(value(&scraped, "weir_extension_version_compile_seconds_total", &[("class", CLASS)]) > 0.0);
    assert!(value(&scraped, "weir_extension_memory_bytes", &[("class", CLASS)]) >= 65536.0);
    let version = weir.extension(CLASS).unwrap()["version"].as_str().unwrap().to_owned();
    let counts = weir.extension(CLASS).unwrap()["counts"].clone();
    let (p50, p99) = (counts["p50-micros"].as_u64().unwrap(), counts["p99-micros"].as_u64().unwrap());
    assert!(0 < p50 && p50 <= p99, "{counts}");
    let shown = weir.command(&["extension", "show", CLASS]);
    let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(shown.contains(", p99 ") && shown.contains("\ninstances "), "{shown}");
    let active_labels = [("class", CLASS), ("version", &version), ("form", "component")];
    assert_eq!(value(&scraped, "weir_extension_active", &active_labels), 1.0);
}
