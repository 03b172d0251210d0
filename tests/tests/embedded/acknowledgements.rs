//! Repeated acknowledgements of filtered batches, with weir's own client.

pub(crate) mod with_clients;

use serde_json::json;
use weir_client::{ClientOptions, ConsumerOptions, InitialPosition, ReceivedMessage, SubType};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, batch_entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};

pub(crate) const REGION: &str = "demo.Region";
pub(crate) const MISBEHAVING: &str = "demo.Misbehaving";

pub(crate) fn start() -> Weir {
    let home = Home::new().set("broker.withhold-initial-backoff=20ms").set("broker.quarantine-after=2");
    let weir = home.start();
    for (class, name) in [(REGION, "region"), (MISBEHAVING, "misbehaving")] {
        let _ = weir.register(class, &artifacts::read(name, Form::Component)).ok();
    }
    weir
}

/// A topic with the subscription `s`.
pub(crate) struct Topic<'w> {
    pub(crate) weir: &'w Weir,
    /// Short form, such as `public/default/name`.
    pub(crate) path: String,
    pub(crate) name: String,
}

impl<'w> Topic<'w> {
    pub(crate) fn new(weir: &'w Weir, name: &str) -> Self {
        let name: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
        Self {
            weir,
            path: format!("public/default/{name}"),
            name: format!("persistent://public/default/{name}"),
        }
    }

    pub(crate) fn bind(&self, class: &str, on_failure: &str) {
        self.weir.bind(&self.name, "s", class, &json!({}), on_failure);
    }

    /// Publishes one batch. Each message is given as its payload and its value of `property`.
    pub(crate) fn publish(&self, property: &str, messages: &[(&str, &str)]) {
        let properties: Vec<_> = messages.iter().map(|(_, value)| [(property, *value)]).collect();
        let batch =
            messages.iter().zip(&properties).map(|((payload, _), one)| (&one[..], payload.as_bytes()));
        let entry = batch_entry("p", 0, &batch.collect::<Vec<_>>());
        let mut connection = Connection::open(self.weir.pulsar);
        connection.producer(&self.name, 1, 1);
        connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, 0), &entry));
        connection.read_kind(kind::SEND_RECEIPT);
    }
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
