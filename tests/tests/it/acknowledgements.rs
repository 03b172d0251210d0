//! Late and repeated acknowledgements of filtered batches, with every stock client and with weir's own. An
//! acknowledgement must complete only the messages that it refers to.

use std::thread;

use serde_json::json;
use weir_client::{ClientOptions, ConsumerOptions, InitialPosition, ReceivedMessage, SubType};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, batch_entry, frame_with, kind};
use weir_tests::stock::{CLIENTS, Client, Session};
use weir_tests::wait::{self, PATIENCE};
use weir_tests::weir::{Home, Weir};

const REGION: &str = "demo.Region";
const MISBEHAVING: &str = "demo.Misbehaving";

fn start() -> Option<Weir> {
    let home = Home::new().set("broker.withhold-first-pause=20ms").set("broker.quarantine-after=2");
    let weir = home.patient_with(REGION).patient_with(MISBEHAVING).start();
    for (class, name) in [(REGION, "region"), (MISBEHAVING, "misbehaving")] {
        let _ = weir.register(class, &artifacts::read(name, Form::Component)?).ok();
    }
    Some(weir)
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
        ask(client, &format!("consume\tas={name}\ttopic={}\tsubscription=s{options}", self.name));
    }
}

#[track_caller]
fn ask(client: &mut Session, line: &str) -> weir_tests::stock::Fields {
    client.ask(line).unwrap().unwrap_or_else(|| panic!("{line:?} timed out"))
}

#[track_caller]
fn receives(client: &mut Session, name: &str, payloads: &[&str]) {
    for payload in payloads {
        let line = format!("receive\tas={name}\twithin={}", PATIENCE.as_millis());
        assert_eq!(ask(client, &line)["payload"], *payload);
    }
}

#[track_caller]
fn acknowledge(client: &mut Session, name: &str, payloads: &[&str]) {
    for payload in payloads {
        ask(client, &format!("acknowledge\tas={name}\tpayload={payload}"));
    }
}

/// The west consumer acknowledges twice, while the east consumer holds its message, negatively acknowledges
/// it, and disconnects.
fn a_batch_is_split_between_consumers(topic: &Topic<'_>, client: &mut Session) {
    topic.bind(REGION, "withhold");
    topic.subscribe(client, "west", "\ttype=shared\t.region=west");
    topic.publish("region", &[("w", "west"), ("e", "east")]);
    receives(client, "west", &["w"]);
    topic.subscribe(client, "east", "\ttype=shared\t.region=east");
    receives(client, "east", &["e"]);
    acknowledge(client, "west", &["w"]);
    topic.wait_for_backlog(1);
    acknowledge(client, "west", &["w"]);
    ask(client, "close\tas=west");
    ask(client, "refuse\tas=east\tpayload=e");
    receives(client, "east", &["e"]);
    ask(client, "close\tas=east");
    wait::until("the consumers to disconnect", || {
        let consumers = topic.weir.stats(&topic.path)["subscriptions"]["s"]["consumers"].clone();
        if consumers == json!([]) { Ok(()) } else { Err(consumers) }
    });
    topic.subscribe(client, "east", "\ttype=shared\t.region=east");
    receives(client, "east", &["e"]);
    acknowledge(client, "east", &["e"]);
    topic.wait_for_backlog(0);
}

/// The batch's ID is acknowledged again after one of its messages is released from quarantine.
fn a_message_is_released_out_of_a_batch(topic: &Topic<'_>, client: &mut Session) {
    topic.bind(MISBEHAVING, "withhold");
    topic.subscribe(client, "one", "\ttype=failover");
    topic.publish("do", &[("good", "accept"), ("bad", "error")]);
    receives(client, "one", &["good"]);
    acknowledge(client, "one", &["good"]);
    topic.wait_for_backlog(0);
    topic.bind(MISBEHAVING, "deliver");
    let release = format!("/weir/v1/quarantine/release?topic={}&subscription=s&all=true", topic.name);
    let _ = topic.weir.call("POST", &release, b"").ok();
    receives(client, "one", &["bad"]);
    acknowledge(client, "one", &["good"]);
    ask(client, "close\tas=one");
    topic.subscribe(client, "other", "\ttype=failover");
    receives(client, "other", &["bad"]);
    ask(client, "acknowledge-up-to\tas=other\tpayload=bad");
    topic.wait_for_backlog(0);
}

/// Batch index acknowledgements complete a masked batch, even across consumer changes.
fn a_masked_batch_is_acknowledged_by_index(topic: &Topic<'_>, client: &mut Session) {
    const OPTIONS: &str = "\ttype=shared\tbatch-index=yes\t.weir.batch-index-ack=true";
    topic.bind(MISBEHAVING, "withhold");
    topic.publish(
        "do",
        &[("0", "reject"), ("1", "accept"), ("2", "accept"), ("3", "reject"), ("4", "accept")],
    );
    let mut left = vec!["1", "2", "4"];
    for acknowledged in ["2", "4", "1"] {
        topic.subscribe(client, "one", OPTIONS);
        receives(client, "one", &left);
        acknowledge(client, "one", &[acknowledged, acknowledged]);
        left.retain(|payload| *payload != acknowledged);
        topic.wait_for_backlog(left.len() as u64);
        ask(client, "close\tas=one");
    }
}

#[test]
fn repeated_ack_loses_no_message_with_stock_clients() {
    let Some(weir) = start() else { return };
    thread::scope(|scope| {
        for kind in CLIENTS {
            let weir = &weir;
            let run = move || {
                let Some(mut client) = kind.start(&weir.service_url()) else { return };
                let topic = |case: &str| Topic::new(weir, &format!("{case}{}", kind.title()));
                a_batch_is_split_between_consumers(&topic("split"), &mut client);
                a_message_is_released_out_of_a_batch(&topic("released"), &mut client);
                // The Rust crate has no index acknowledgements.
                if kind != Client::Rust {
                    a_masked_batch_is_acknowledged_by_index(&topic("masked"), &mut client);
                }
            };
            thread::Builder::new().name(kind.title()).spawn_scoped(scope, run).unwrap();
        }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn weir_client_keeps_batch_indexes_and_tolerates_repeated_acks() {
    let Some(weir) = start() else { return };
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
        let why = weir.get(&format!("/weir/v1/message/why?topic=own&subscription=s&message={}", message.id));
        let stored = format!("{}:0:-1:{}", message.id.ledger, message.id.batch_index);
        assert_eq!((&why["id"], &why["state"]), (&json!(stored), &json!("out")));
    }
    for _ in 0..2 {
        west.acknowledge(&w).await.unwrap();
        east.acknowledge(&e).await.unwrap();
    }
    assert_eq!(weir.backlog(&topic.path, "s"), 1);
    east.close().await.unwrap();
    let mut east = subscribe("east").await;
    let again = east.receive().await.unwrap();
    assert_eq!(again.id, f.id);
    east.acknowledge(&again).await.unwrap();
    assert_eq!(weir.backlog(&topic.path, "s"), 0);
}
