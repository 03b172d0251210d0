//! Late and repeated acknowledgements of filtered batches, with every stock client and with weir's own. An
//! acknowledgement must complete only the messages that it refers to.

use std::thread;

use serde_json::json;
use weir_client::{ClientOptions, ConsumerOptions, InitialPosition, ReceivedMessage, SubType};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, batch_entry, frame_with, kind};
use weir_tests::stock::{CLIENTS, Client, Session};
use weir_tests::wait::{self, TEST_TIMEOUT};
use weir_tests::weir::{Home, Weir};

const REGION: &str = "demo.Region";
const MISBEHAVING: &str = "demo.Misbehaving";

fn start() -> Weir {
    let home = Home::new().set("broker.withhold-first-pause=20ms").set("broker.quarantine-after=2");
    let weir = home.with_long_deadline(REGION).with_long_deadline(MISBEHAVING).start();
    for (class, name) in [(REGION, "region"), (MISBEHAVING, "misbehaving")] {
        let _ = weir.register(class, &artifacts::read(name, Form::Component)).ok();
    }
    weir
}

/// A topic with the subscription `s`.
struct Topic<'w> {
    weir: &'w Weir,
    /// Short form, such as `public/default/name`.
    path: String,
    name: String,
}

impl<'w> Topic<'w> {
    fn new(weir: &'w Weir, name: &str) -> Self {
        let name: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
        Self {
            weir,
            path: format!("public/default/{name}"),
            name: format!("persistent://public/default/{name}"),
        }
    }

    fn bind(&self, class: &str, on_failure: &str) {
        self.weir.bind(&self.name, "s", class, &json!({}), on_failure);
    }

    /// Publishes one batch. Each message is given as its payload and its value of `property`.
    fn publish(&self, property: &str, messages: &[(&str, &str)]) {
        let properties: Vec<_> = messages.iter().map(|(_, value)| [(property, *value)]).collect();
        let batch =
            messages.iter().zip(&properties).map(|((payload, _), one)| (&one[..], payload.as_bytes()));
        let entry = batch_entry("p", 0, &batch.collect::<Vec<_>>());
        let mut connection = Connection::open(self.weir.pulsar);
        connection.producer(&self.name, 1, 1);
        connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, 0), &entry));
        connection.read_kind(kind::SEND_RECEIPT);
    }

    #[track_caller]
    fn wait_for_backlog(&self, messages: u64) {
        self.weir.wait_for_backlog(&self.path, "s", messages);
    }

    #[track_caller]
    fn subscribe(&self, client: &mut Session, name: &str, options: &str) {
        request(client, &format!("consume\tas={name}\ttopic={}\tsubscription=s{options}", self.name));
    }
}

#[track_caller]
fn request(client: &mut Session, line: &str) -> weir_tests::stock::Fields {
    client.request(line).unwrap().unwrap_or_else(|| panic!("{line:?} timed out"))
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
    let weir = start();
    thread::scope(|scope| {
        for kind in CLIENTS {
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

#[tokio::test(flavor = "multi_thread")]
async fn weir_client_keeps_batch_indexes_and_tolerates_repeated_acks() {
    let weir = start();
    let topic = Topic::new(&weir, "own");
    topic.bind(REGION, "withhold");
    let client = weir_client::Client::connect(&weir.service_url(), ClientOptions::default()).await.unwrap();
    let subscribe = async |region: &str| {
        let options = ConsumerOptions {
            sub_type: SubType::Shared,
            initial_position: InitialPosition::Earliest,
            properties: vec![("region".to_owned(), region.to_owned())],
            ..ConsumerOptions::default()
        };
        client.subscribe(std::slice::from_ref(&topic.name), "s", options).await.unwrap()
    };
    let seen = |message: &ReceivedMessage| (message.payload.to_vec(), message.id.batch_index);
    let (mut west, mut east) = (subscribe("west").await, subscribe("east").await);
    topic.publish("region", &[("e", "east"), ("w", "west"), ("f", "east")]);
    let w = west.receive().await.unwrap();
    let (e, f) = (east.receive().await.unwrap(), east.receive().await.unwrap());
    assert_eq!([&e, &w, &f].map(seen), [(b"e".to_vec(), 0), (b"w".to_vec(), 1), (b"f".to_vec(), 2)]);
    for message in [&w, &e] {
        let diagnosis =
            weir.get(&format!("/weir/v1/message/why?topic=own&subscription=s&message={}", message.id));
        let stored = format!("{}:0:-1:{}", message.id.ledger, message.id.batch_index);
        assert_eq!((&diagnosis["id"], &diagnosis["state"]), (&json!(stored), &json!("out")));
    }
    for _ in 0..2 {
        west.acknowledge(&w).await.unwrap();
        east.acknowledge(&e).await.unwrap();
    }
    assert_eq!(weir.backlog(&topic.path, "s"), 1);
    east.close().await.unwrap();
    let mut east = subscribe("east").await;
    let redelivered = east.receive().await.unwrap();
    assert_eq!(redelivered.id, f.id);
    east.acknowledge(&redelivered).await.unwrap();
    assert_eq!(weir.backlog(&topic.path, "s"), 0);
}
