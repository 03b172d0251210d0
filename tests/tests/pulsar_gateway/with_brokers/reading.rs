//! Readers, seeks, compacted reads and table views of filtered topics.

use serde_json::{Value, json};
use weir_tests::pulsar_cluster::topic_path;
use weir_tests::stock::Client;
use weir_tests::{python, wait};

use super::{Gateway, JAVA, LATE, OLD_JAVA, accepted, letters, rejected};
use crate::driver::Driver;

/// Reads as an application does, until `hasMessageAvailable` is false. Returns the concatenated payloads.
#[track_caller]
fn read_to_end(client: &mut Driver) -> String {
    let mut payloads = String::new();
    while client.has_more("reader") {
        payloads.push_str(&client.receive("reader")["payload"]);
    }
    payloads
}

#[test]
fn reader_finds_the_end_before_a_rejected_tail() {
    let gateway = Gateway::start("tail", LATE, &[]);
    let clients = gateway.clients([JAVA, Client::Python, Client::Go]);
    for mut client in clients {
        let topic = gateway.filtered_topic(&client.name);
        // Without a subscription that has a backlog, the cluster deletes a closed ledger.
        client.subscribe(&topic, "retention", "");
        client.run("close\tas=retention");
        client.publish(&topic, "\tbatch=3", &letters("abc def"));
        client.run(&format!("read\tas=reader\ttopic={topic}"));
        assert_eq!(read_to_end(&mut client), "", "{}: all messages are rejected", client.name);

        client.publish(&topic, "\tbatch=3", &letters("GHI jKl mno pqr"));
        assert_eq!(read_to_end(&mut client), "GHIK", "{}: the end is inside a batch", client.name);

        client.publish(&topic, "", &letters("s T u v"));
        assert_eq!(read_to_end(&mut client), "T", "{}: the end is a single message", client.name);

        // The topic continues in a new ledger, so the last accepted message is in the previous one.
        client.run("close\tas=reader");
        gateway.cluster.unload(&topic);
        client.publish(&topic, "", &letters("w x"));
        client.run(&format!("read\tas=reader\ttopic={topic}"));
        assert_eq!(read_to_end(&mut client), "GHIKT", "{}: the end is in an earlier ledger", client.name);
    }
}

#[test]
fn reader_can_tell_where_a_batch_ends() {
    let gateway = Gateway::start("batch-end", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([JAVA]), gateway.topic("t"));
    java.check_ends_of_batches(&topic, |expression| gateway.bind_expression(&topic, expression, "withhold"));
}

#[test]
fn failed_search_for_the_end_is_reported_and_hides_nothing() {
    let gateway = Gateway::start("unknown-tail", LATE, &[]);
    let ([mut go], topic) = (gateway.clients([Client::Go]), gateway.topic("t"));
    let binding = serde_json::json!({ "topic": topic, "filters": ["demo.Missing"] });
    let _ = gateway.weir.put("/weir/v1/bindings", &binding).ok();
    go.publish(&topic, "", &letters("A"));
    go.run(&format!("read\tas=reader\ttopic={topic}"));
    assert!(go.has_more("reader"));
    let status = gateway.weir.get("/weir/v1/gateway");
    let warning = status["subscriptions"][0]["warning"].as_str().unwrap_or_default();
    assert!(warning.starts_with("cannot find the last accepted message ("), "{status}");

    gateway.bind_expression(&topic, "true", "withhold");
    assert_eq!(read_to_end(&mut go), "A");
    let status = gateway.weir.get("/weir/v1/gateway");
    assert_eq!(status["subscriptions"][0]["consumers"], 1, "{status}");
    assert_eq!(status["subscriptions"][0]["warning"], Value::Null, "a later search has succeeded");
}

#[test]
fn reader_that_seeks_past_a_failed_message_finds_the_end() {
    let gateway = Gateway::start("failed-tail", LATE, &[]);
    let ([mut java], topic) = (gateway.clients([JAVA]), gateway.topic("t"));
    java.publish(&topic, "", &["1", "bad", "0", "2", "3", "0"]);
    java.run(&format!("read\tas=unfiltered\ttopic={topic}"));
    java.expect("unfiltered", &["1", "bad", "0"]);
    gateway.bind_expression(&topic, "payload > 0", "withhold");
    java.run(&format!("read\tas=reader\ttopic={topic}"));
    java.expect("reader", &["1"]);
    assert!(java.has_more("reader"));
    java.run("seek\tas=reader\tpayload=0");
    assert_eq!(read_to_end(&mut java), "23");
}

#[test]
fn seek_delivers_every_later_accepted_message_and_no_rejected_one() {
    let gateway = Gateway::start("seek", LATE, &[]);
    let clients = gateway.clients([JAVA, OLD_JAVA, Client::Python]);
    for mut client in clients {
        let topic = gateway.filtered_topic(&client.name);
        client.subscribe(&topic, "s", "");
        client.publish(&topic, "\tbatch=6", &letters("AbCdef ghIjKL mnopqZ"));
        let all = ["A", "C", "I", "K", "L", "Z"];
        client.expect("s", &all);

        client.run("rewind\tas=s");
        client.expect("s", &all);

        // Clients differ in whether they repeat the target and the earlier messages of its batch.
        let is_masked = client.id("K").1 == 4;
        client.run("seek\tas=s\tpayload=K");
        let mut received = String::new();
        while !received.ends_with('Z') {
            received.push_str(&client.receive("s")["payload"]);
        }
        // In a rewritten batch, a message may also fill the slots before it.
        let expected: &[&str] =
            if is_masked { &["KLZ", "LZ"] } else { &["IIIKLZ", "IIKLZ", "IKLZ", "KLZ", "LZ"] };
        assert!(expected.contains(&received.as_str()), "{}: {received}", client.name);
        client.run("acknowledge-up-to\tas=s\tpayload=Z");
        gateway.cluster.wait_for_backlog(&topic, "s", 0);
    }
}

#[test]
fn compacted_read_filters_the_latest_message_of_each_key() {
    let gateway = Gateway::start("compaction", LATE, &[]);
    let [mut java] = gateway.clients([JAVA]);
    let topic = gateway.topic("t");
    let messages = [
        accepted("A\tkey=1"),
        accepted("B\tkey=2"),
        rejected("c\tkey=3"),
        rejected("d\tkey=4"),
        // The second batch replaces the keys 1 and 3.
        accepted("E\tkey=3"),
        rejected("f\tkey=1"),
    ];
    java.publish(&topic, "\tbatch=4", &messages);
    let mut read = |options: &str| {
        java.run(&format!("read\tas=reader\ttopic={topic}{options}"));
        let payloads = read_to_end(&mut java);
        java.run("close\tas=reader");
        payloads
    };
    // A compaction that starts before the new topic is readable can succeed without compacting anything.
    assert_eq!(read(""), "ABcdEf");
    let compaction = format!("{}/compaction", topic_path(&topic));
    let _ = gateway.cluster.call("PUT", &compaction, &Value::Null).ok();
    wait::until("the compaction", || match gateway.cluster.get(&compaction) {
        status if status["status"] == "SUCCESS" => Ok(()),
        status => Err(status),
    });
    assert_eq!(read("\tcompacted=yes"), "BdEf");
    gateway.filtered_topic("t");
    assert_eq!(read("\tcompacted=yes"), "BE");
}

#[test]
fn table_view_has_the_latest_accepted_value_of_each_key() {
    let gateway = Gateway::start("table-view", LATE, &[]);
    let [mut java] = gateway.clients([JAVA]);
    let (url, topic) = (gateway.weir.service_url(), gateway.topic("t"));
    java.subscribe(&topic, "retain", "");
    let messages = [accepted("A\tkey=1"), accepted("B\tkey=2"), accepted("C\tkey=2"), rejected("d\tkey=1")];
    java.publish(&topic, "", &messages);
    let view = || python::start("gateway_table_view.py", &[&url, &topic]).json();
    let unfiltered = view();
    assert_eq!(unfiltered, json!({ "1": "d", "2": "C" }));
    gateway.filtered_topic("t");
    assert_eq!(view(), json!({ "1": "A", "2": "C" }));
}
