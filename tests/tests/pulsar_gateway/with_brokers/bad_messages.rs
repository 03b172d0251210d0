//! Bad payloads at default settings: they must not stop the others, unless the operator asks for that.

use serde_json::{Value, json};
use weir_tests::pulsar::{Fields, entry_of};
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::stock::Client;
use weir_tests::wait;

use super::{Gateway, LATE};
use crate::driver::Driver;
use crate::pulsar_gateway::connect_through;

/// Returns a gateway, a Python client, and a topic whose filter accepts payloads that are positive numbers.
fn start(namespace: &str, on_failure: &str, settings: &[&str]) -> (Gateway, Driver, String) {
    let gateway = Gateway::start(namespace, LATE, settings);
    let ([python], topic) = (gateway.clients([Client::Python]), gateway.topic("t"));
    gateway.bind_expression(&topic, "payload > 0", on_failure);
    (gateway, python, topic)
}

fn quarantined(gateway: &Gateway, topic: &str, subscription: &str) -> u64 {
    gateway.cluster.backlog(&format!("{topic}-{subscription}-WEIR-DLQ"), "weir-quarantine")
}

#[test]
fn bad_payload_is_quarantined_at_once_on_every_subscription_type() {
    let (gateway, mut python, topic) = start("bad-payload", "withhold", &[]);
    let kinds = ["exclusive", "failover", "key-shared", "shared"];
    for kind in kinds {
        python.subscribe(&topic, kind, &format!("\ttype={kind}\tqueue=1"));
    }
    python.publish(&topic, "", &["bad", "1"]);
    python.publish(&topic, "\tbatch=4", &["2", "bad", "0", "3"]);
    for kind in kinds {
        python.consume(kind, &["1", "2", "3"]);
        gateway.cluster.wait_for_backlog(&topic, kind, 0);
        assert_eq!(quarantined(&gateway, &topic, kind), 2, "{kind}");
    }

    // An operator empties the quarantine by force, right between two bad messages.
    let letters = topic_path(&format!("{topic}-exclusive-WEIR-DLQ"));
    let subscription = format!("{letters}/subscription/weir-quarantine");
    python.run(&format!("produce\tas=open\ttopic={topic}"));
    for deleted in [&subscription, &letters, &subscription] {
        python.send("open", &["bad", "1"]);
        python.consume("exclusive", &["1"]);
        let _ = gateway.cluster.call("DELETE", &format!("{deleted}?force=true"), &Value::Null).ok();
        python.send("open", &["bad", "2"]);
        python.consume("exclusive", &["2"]);
        assert!(quarantined(&gateway, &topic, "exclusive") > 0, "{deleted}");
    }
}

#[test]
fn reader_pauses_at_a_bad_payload_until_the_binding_discards_it() {
    let (gateway, mut python, topic) = start("bad-for-reader", "withhold", &[]);
    python.run(&format!("read\tas=reader\ttopic={topic}"));
    python.publish(&topic, "\tbatch=2", &["1", "0", "bad", "2", "3", "0"]);
    python.expect("reader", &["1"]);
    wait::until("a pause", || match gateway.weir.get("/weir/v1/gateway") {
        status if status.to_string().contains("a reader cannot pass message 0 of entry") => Ok(()),
        status => Err(status),
    });
    python.expect_paused("reader", &topic);
    let metrics = String::from_utf8(gateway.weir.call("GET", "/metrics", b"").body).unwrap();
    assert!(
        metrics.lines().any(|line| line.starts_with("weir_subscription_paused{") && line.ends_with(" 1"))
    );

    gateway.bind_expression(&topic, "payload > 0", "discard");
    python.expect("reader", &["2", "3"]);
    assert!(!python.has_more("reader"));
}

#[test]
fn run_of_bad_payloads_keeps_the_backlog_until_a_newer_message_gets_a_verdict() {
    let (gateway, mut python, topic) = start("bad-run", "withhold", &[]);
    python.subscribe(&topic, "s", "\ttype=key-shared\tqueue=10");
    python.publish(&topic, "\tbatch=50", &["bad"; 300]);
    gateway.wait_for_status(&topic, "s", "paused", "fails on every message");
    assert_eq!(gateway.cluster.backlog(&topic, "s"), 6);

    python.publish(&topic, "", &["1", "bad"]);
    python.consume("s", &["1"]);
    gateway.cluster.wait_for_backlog(&topic, "s", 0);
    assert_eq!(quarantined(&gateway, &topic, "s"), 301);
}

#[test]
fn non_persistent_topic_delivers_a_first_burst_and_resumes_after_a_run_of_bad_payloads() {
    let (gateway, mut python, topic) = start("bad-run-unstored", "withhold", &[]);
    let topic = format!("non-{topic}");
    gateway.bind_expression(&topic, "payload > 0", "withhold");
    // A broker drops what exceeds the permits, so those that it has for an idle consumer decide on the first burst.
    let burst = Vec::from_iter((1..=900).map(|n| n.to_string()));
    python.subscribe(&topic, "burst", "\tqueue=1000");
    for is_reconnected in [false, true] {
        if is_reconnected {
            gateway.cluster.unload(&topic);
        }
        wait::until("all the client's permits at the broker", || {
            let stats = gateway
                .cluster
                .call("GET", &format!("{}/stats", topic_path(&topic)), &Value::Null)
                .to_string();
            if stats.contains("\"availablePermits\":1000,") { Ok(()) } else { Err(stats) }
        });
        python.publish(&topic, "\tbatch=100", &burst);
        python.expect("burst", &burst);
    }
    python.run("close\tas=burst");

    python.subscribe(&topic, "s", "\tqueue=10");
    wait::until("a pause", || {
        python.publish(&topic, "\tbatch=50", &["bad"; 50]);
        gateway.subscription_status(&topic, "s").get("paused").map(drop).ok_or("none")
    });
    wait::until("a good message", || {
        python.publish(&topic, "", &["1"]);
        python.session.request("receive\tas=s\twithin=500").unwrap().ok_or("none")
    });
}

#[test]
fn pause_policy_stops_until_the_operator_skips_the_message() {
    let (gateway, mut python, topic) = start("pause-policy", "pause", &["broker.quarantine-after=1"]);
    let kinds = ["exclusive", "shared"];
    for kind in kinds {
        python.subscribe(&topic, kind, &format!("\ttype={kind}"));
    }
    python.publish(&topic, "", &["1", "bad", "2"]);
    for kind in kinds {
        python.consume(kind, &["1"]);
        gateway.wait_for_status(&topic, kind, "paused", "the failure policy is pause");
        python.expect_paused(kind, &topic);
        gateway.cluster.wait_for_backlog(&topic, kind, 2);
        let skip = format!("{}/subscription/{kind}/skip/1", topic_path(&topic));
        let _ = gateway.cluster.call("POST", &skip, &Value::Null).ok();
    }
    for kind in kinds {
        python.consume(kind, &["2"]);
    }
}

#[test]
fn corrected_filter_decides_everything_from_the_paused_batch_on() {
    let (gateway, mut python, topic) = start("pause-corrected", "pause", &[]);
    let kinds = ["exclusive", "shared"];
    for kind in kinds {
        python.subscribe(&topic, kind, &format!("\ttype={kind}"));
    }
    python.publish(&topic, "\tbatch=3", &["1", "-1", "true"]);
    python.publish(&topic, "", &["2", "-2"]);
    for kind in kinds {
        gateway.wait_for_status(&topic, kind, "paused", "the failure policy is pause");
        python.expect_paused(kind, &topic);
    }
    gateway.bind_expression(&topic, "payload == true || payload < 0", "pause");
    for kind in kinds {
        python.consume(kind, &["-1", "true", "-2"]);
        gateway.cluster.wait_for_backlog(&topic, kind, 0);
    }
}

#[test]
fn run_of_bad_payloads_ends_under_policies_that_hinder_a_reader() {
    let policies = [("maxConsumers", json!(1)), ("subscriptionTypesEnabled", json!(["Failover"]))];
    for (policy, value) in policies {
        let (gateway, mut python, topic) = start(&format!("bad-run-{policy}"), "withhold", &[]);
        let path = format!("{}/{policy}", topic_path(&topic));
        let _ = gateway.cluster.call("PUT", &topic_path(&topic), &Value::Null).ok();
        let _ = gateway.cluster.call("POST", &path, &value).ok();
        wait::until("the policy", || {
            let found = gateway.cluster.call("GET", &path, &Value::Null).body;
            (found == value.to_string().as_bytes()).then_some(()).ok_or("it is not set")
        });
        python.subscribe(&topic, "s", "\ttype=failover\tqueue=10");
        python.publish(&topic, "\tbatch=2", &["bad"; 300]);
        gateway.wait_for_status(&topic, "s", "paused", "fails on every message");
        python.publish(&topic, "", &["1"]);
        python.consume("s", &["1"]);
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
        assert_eq!(quarantined(&gateway, &topic, "s"), 300, "{policy}");
    }
}

#[test]
fn paused_consumers_stay_within_the_total_limit_and_lose_nothing() {
    let limits = [
        "limits.max-message-size=1MiB",
        "limits.pending-deliveries=6MiB",
        "limits.total-pending-deliveries=6MiB",
    ];
    let (gateway, mut python, topic) = start("paused-memory", "pause", &limits);
    let names = ["a", "b", "c", "d"];
    names.iter().for_each(|name| python.subscribe(&topic, name, ""));
    python.publish(&topic, "", &["bad"]);
    names.iter().for_each(|name| gateway.wait_for_status(&topic, name, "paused", "policy"));
    let numbers: Vec<String> = (1..=60).map(|n| n.to_string()).collect();
    let large: Vec<String> = numbers.iter().map(|n| format!("{n}\t.text={}", "x".repeat(50_000))).collect();
    python.publish(&topic, "", &large);

    let other = gateway.topic("other");
    gateway.bind_expression(&other, "payload > 0", "withhold");
    python.subscribe(&other, "other", "\ttype=shared");
    python.publish(&other, "", &["bad", "1"]);
    python.consume("other", &["1"]);
    let held = gateway.weir.get("/weir/v1/gateway")["held-bytes"].as_u64().unwrap();
    assert!((1 << 20..6 << 20).contains(&held), "{held}");

    gateway.bind_expression(&topic, "payload > 0", "withhold");
    // The client reconnects for the discarded entries, which repeats earlier ones.
    let mut next = 1;
    while next <= 60 {
        let number: u32 = python.receive("a")["payload"].parse().unwrap();
        assert!(number <= next, "{number} overtook {next}");
        next = next.max(number + 1);
    }
}

#[test]
fn stray_chunk_blocks_nothing() {
    let (gateway, mut python, topic) = start("stray-chunk", "withhold", &[]);
    python.subscribe(&topic, "bound", "");
    python.subscribe(&topic, "own", "\t.weir.filter=cel:payload < 9");
    let broker = gateway.cluster.brokers[gateway.cluster.owner(&topic)];
    let (mut producer, _) = connect_through(&gateway.weir, broker.pulsar);
    producer.producer(&topic, 1, 1);
    let second_of_three =
        Fields::new().bytes(1, "p").int(2, 0).int(3, 1).bytes(26, "u").int(27, 3).int(28, 3).int(29, 1);
    producer.publish(1, 0, &entry_of(second_of_three, b"2"));
    python.publish(&topic, "", &["1"]);
    python.consume("bound", &["1"]);
    python.consume("own", &["1"]);
}

#[test]
fn batch_for_two_consumers_stays_in_the_backlog() {
    let settings = ["broker.quarantine-after=1", "broker.withhold-initial-backoff=20ms"];
    let gateway = Gateway::start("audiences", ("demo.Region", "region"), &settings);
    let ([mut python], topic) = (gateway.clients([Client::Python]), gateway.filtered_topic("t"));
    python.subscribe(&topic, "s", "\ttype=shared\t.region=eu");
    python.publish(&topic, "\tbatch=2", &["a\t.region=eu", "b\t.region=us", "c\t.region=eu"]);
    python.consume("s", &["c"]);
    gateway.wait_for_status(&topic, "s", "paused", "one subscription for each audience");
    python.publish(&topic, "", &["marker\t.region=eu"]);
    python.consume("s", &["marker"]);
    gateway.cluster.wait_for_backlog(&topic, "s", 1);
    assert_eq!(gateway.subscription_status(&topic, "s")["quarantined"], json!(0));
}
