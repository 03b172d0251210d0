//! Late and repeated acknowledgements of filtered batches, with every stock client.
//! An acknowledgement must complete only the messages that it refers to.

use std::thread;

use serde_json::json;
use weir_tests::stock::{CLIENTS, Client, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};

use crate::embedded::acknowledgements::{MISBEHAVING, REGION, Topic, start};

#[track_caller]
fn request(client: &mut Session, line: &str) -> weir_tests::stock::Fields {
    client.request(line).unwrap().unwrap_or_else(|| panic!("{line:?} timed out"))
}

impl Topic<'_> {
    #[track_caller]
    fn subscribe(&self, client: &mut Session, name: &str, options: &str) {
        request(client, &format!("consume\tas={name}\ttopic={}\tsubscription=s{options}", self.name));
    }

    #[track_caller]
    fn wait_for_backlog(&self, messages: u64) {
        self.weir.wait_for_backlog(&self.path, "s", messages);
    }
}

#[track_caller]
fn expect_payloads(client: &mut Session, name: &str, payloads: &[&str]) {
    for payload in payloads {
        let line = format!("receive\tas={name}\twithin={}", TEST_TIMEOUT.as_millis());
        assert_eq!(request(client, &line)["payload"], *payload);
    }
}

#[track_caller]
fn acknowledge(client: &mut Session, name: &str, payloads: &[&str]) {
    for payload in payloads {
        request(client, &format!("acknowledge\tas={name}\tpayload={payload}"));
    }
}

/// The west consumer acknowledges twice, while the east consumer holds its message, negatively acknowledges
/// it, and disconnects.
fn check_batch_split_between_consumers(topic: &Topic<'_>, client: &mut Session) {
    topic.bind(REGION, "withhold");
    topic.subscribe(client, "west", "\ttype=shared\t.region=west");
    topic.publish("region", &[("w", "west"), ("e", "east")]);
    expect_payloads(client, "west", &["w"]);
    topic.subscribe(client, "east", "\ttype=shared\t.region=east");
    expect_payloads(client, "east", &["e"]);
    acknowledge(client, "west", &["w"]);
    topic.wait_for_backlog(1);
    acknowledge(client, "west", &["w"]);
    request(client, "close\tas=west");
    request(client, "refuse\tas=east\tpayload=e");
    expect_payloads(client, "east", &["e"]);
    request(client, "close\tas=east");
    wait::until("the consumers to disconnect", || {
        let consumers = topic.weir.stats(&topic.path)["subscriptions"]["s"]["consumers"].clone();
        if consumers == json!([]) { Ok(()) } else { Err(consumers) }
    });
    topic.subscribe(client, "east", "\ttype=shared\t.region=east");
    expect_payloads(client, "east", &["e"]);
    acknowledge(client, "east", &["e"]);
    topic.wait_for_backlog(0);
}

/// The batch's ID is acknowledged again after one of its messages is released from quarantine.
fn check_release_from_batch(topic: &Topic<'_>, client: &mut Session) {
    topic.bind(MISBEHAVING, "withhold");
    topic.subscribe(client, "one", "\ttype=failover");
    topic.publish("do", &[("good", "accept"), ("bad", "error")]);
    expect_payloads(client, "one", &["good"]);
    acknowledge(client, "one", &["good"]);
    topic.wait_for_backlog(0);
    topic.bind(MISBEHAVING, "deliver");
    let release = format!("/weir/v1/quarantine/release?topic={}&subscription=s&all=true", topic.name);
    let _ = topic.weir.call("POST", &release, b"").ok();
    expect_payloads(client, "one", &["bad"]);
    acknowledge(client, "one", &["good"]);
    request(client, "close\tas=one");
    topic.subscribe(client, "other", "\ttype=failover");
    expect_payloads(client, "other", &["bad"]);
    request(client, "acknowledge-up-to\tas=other\tpayload=bad");
    topic.wait_for_backlog(0);
}

/// Batch index acknowledgements complete a masked batch, even across consumer changes.
fn check_masked_batch_index_acks(topic: &Topic<'_>, client: &mut Session) {
    const OPTIONS: &str = "\ttype=shared\tbatch-index=yes\t.weir.batch-index-ack=true";
    topic.bind(MISBEHAVING, "withhold");
    topic.publish(
        "do",
        &[("0", "reject"), ("1", "accept"), ("2", "accept"), ("3", "reject"), ("4", "accept")],
    );
    let mut remaining = vec!["1", "2", "4"];
    for acknowledged in ["2", "4", "1"] {
        topic.subscribe(client, "one", OPTIONS);
        expect_payloads(client, "one", &remaining);
        acknowledge(client, "one", &[acknowledged, acknowledged]);
        remaining.retain(|payload| *payload != acknowledged);
        topic.wait_for_backlog(remaining.len() as u64);
        request(client, "close\tas=one");
    }
}

#[test]
fn repeated_ack_loses_no_message_with_stock_clients() {
    check_repeated_acks(&CLIENTS);
}

fn check_repeated_acks(clients: &[Client]) {
    let weir = start();
    thread::scope(|scope| {
        for &kind in clients {
            let weir = &weir;
            let run = move || {
                let mut client = kind.start(&weir.service_url());
                let topic = |case: &str| Topic::new(weir, &format!("{case}{}", kind.title()));
                check_batch_split_between_consumers(&topic("split"), &mut client);
                check_release_from_batch(&topic("released"), &mut client);
                // The Rust crate has no index acknowledgements.
                if kind != Client::Rust {
                    check_masked_batch_index_acks(&topic("masked"), &mut client);
                }
            };
            thread::Builder::new().name(kind.title()).spawn_scoped(scope, run).unwrap();
        }
    });
}

mod full {
    use super::*;

    #[test]
    fn repeated_ack_loses_no_message_with_the_rust_client() {
        check_repeated_acks(&[Client::Rust]);
    }
}
