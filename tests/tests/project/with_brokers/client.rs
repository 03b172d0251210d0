//! weir's client library against a real Pulsar broker, where it must behave as it does with weir.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_client::{
    Admin, Client, ClientOptions, ConsumerOptions, DiscoveryOptions, InitialPosition, OutgoingMessage,
    PatternConsumer, PatternOptions, ProducerOptions, TopicEvent, TopicsMode,
};
use weir_tests::standalone::Standalone;
use weir_tests::wait::TEST_TIMEOUT;

const SECOND_NAMESPACE: &str = "public/second";

fn env(value: &str) -> BTreeMap<String, String> {
    [("env".to_owned(), value.to_owned())].into()
}

async fn publish(client: &Client, topic: &str, payloads: impl IntoIterator<Item = String>) {
    let producer = client.producer(topic, ProducerOptions::default()).await.unwrap();
    let mut receipts = Vec::new();
    for payload in payloads {
        let message = OutgoingMessage::new(payload.clone()).property("of", payload);
        receipts.push(producer.enqueue(message).await.unwrap());
    }
    for receipt in receipts {
        receipt.wait().await.unwrap();
    }
    producer.close().await.unwrap();
}

/// Receives and acknowledges `count` messages and returns their sorted payloads.
async fn receive(consumer: &mut PatternConsumer, count: usize) -> Vec<String> {
    let mut payloads = Vec::new();
    while payloads.len() < count {
        let message =
            consumer.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
        let payload = String::from_utf8(message.payload.to_vec()).unwrap();
        assert_eq!(message.property("of"), Some(&*payload));
        consumer.consumer().acknowledge(&message).await.unwrap();
        payloads.push(payload);
    }
    payloads.sort();
    payloads
}

/// Checks pattern subscriptions in two namespaces, restricted by properties, while topics are created and
/// deleted.
async fn check_pattern_subscription(client: &Client, admin: &Admin) {
    let topics = [
        ("public/default/orders-eu", "prod", None),
        ("public/default/orders-test", "test", None),
        ("public/second/orders-us", "prod", Some(2)),
    ];
    for (topic, value, partitions) in topics {
        admin.create_topic(topic, partitions, &env(value)).await.unwrap();
        publish(client, topic, [format!("first of {topic}")]).await;
    }
    let prod = vec![("env".to_owned(), "prod".to_owned())];
    let listed = client
        .topics_of_namespace("public/default", TopicsMode::Persistent, None, &prod, None)
        .await
        .unwrap();
    assert_eq!(listed.topics, ["persistent://public/default/orders-eu"]);

    let events = Arc::new(Mutex::new(BTreeSet::new()));
    let listener_events = Arc::clone(&events);
    let options = PatternOptions {
        consumer: ConsumerOptions { initial_position: InitialPosition::Earliest, ..Default::default() },
        discovery: DiscoveryOptions {
            properties: prod,
            period: Duration::from_secs(1),
            ..Default::default()
        },
        listener: Some(Arc::new(move |event: &TopicEvent| {
            listener_events.lock().insert(match event {
                TopicEvent::Gained(topic) => format!("+{topic}"),
                TopicEvent::Lost(topic) => format!("-{topic}"),
                other => format!("{other:?}"),
            });
        })),
    };
    let patterns = ["public/default/orders-.*", "public/second/orders-.*"].map(str::to_owned);
    let mut consumer = client.subscribe_patterns(&patterns, "all", options).await.unwrap();
    let firsts = ["first of public/default/orders-eu", "first of public/second/orders-us"];
    assert_eq!(receive(&mut consumer, 2).await, firsts);

    // A topic created later is read from its first message. Then another topic is deleted.
    admin.create_topic("public/default/orders-late", None, &env("prod")).await.unwrap();
    publish(client, "public/default/orders-late", ["late".to_owned()]).await;
    assert_eq!(receive(&mut consumer, 1).await, ["late"]);
    admin.delete_topic("public/default/orders-eu", true).await.unwrap();
    let lost = "-persistent://public/default/orders-eu";
    let start = std::time::Instant::now();
    while !events.lock().contains(lost) {
        assert!(start.elapsed() < TEST_TIMEOUT, "{:?}", events.lock());
        assert!(consumer.receive_within(Duration::from_millis(100)).await.unwrap().is_none());
    }
    let gained = ["default/orders-eu", "default/orders-late", "second/orders-us-partition-0"];
    for topic in gained.map(|topic| format!("+persistent://public/{topic}")) {
        assert!(events.lock().contains(&topic), "{topic}: {:?}", events.lock());
    }
    assert!(!events.lock().iter().any(|event| event.contains("orders-test")), "{:?}", events.lock());
    consumer.close().await.unwrap();
}

/// Checks a topic list that changes during consumption. Only unacknowledged messages are redelivered.
async fn check_topic_list(client: &Client) {
    let topics = ["public/default/a", "public/default/b"].map(str::to_owned);
    let options = ConsumerOptions { initial_position: InitialPosition::Earliest, ..Default::default() };
    let mut consumer = client.subscribe(&topics[..1], "list", options.clone()).await.unwrap();
    publish(client, &topics[0], (0..100).map(|n| format!("{n:02}"))).await;
    for n in 0..100 {
        let message =
            consumer.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
        assert_eq!(message.payload, format!("{n:02}"));
        if n % 2 == 0 {
            consumer.acknowledge(&message).await.unwrap();
        }
    }
    consumer.subscribe_topic(&topics[1]).await.unwrap();
    publish(client, &topics[1], ["of b".to_owned()]).await;
    let message = consumer.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
    assert_eq!(message.payload, "of b");
    consumer.acknowledge(&message).await.unwrap();
    consumer.unsubscribe_topic(&topics[1]).await.unwrap();
    assert_eq!(consumer.topics().len(), 1);

    consumer.redeliver().await.unwrap();
    for n in (0..100).filter(|n| n % 2 == 1) {
        let message =
            consumer.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
        assert_eq!(message.payload, format!("{n:02}"));
        consumer.acknowledge(&message).await.unwrap();
    }
    consumer.close().await.unwrap();
    let mut resubscribed = client.subscribe(&topics, "list", options).await.unwrap();
    // The subscription on the second topic was deleted, so it starts from the beginning.
    let message =
        resubscribed.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
    assert_eq!(message.payload, "of b");
    // A later message is the next of each topic, so nothing else is redelivered.
    for topic in &topics {
        publish(client, topic, [topic.clone()]).await;
        let message =
            resubscribed.receive_within(TEST_TIMEOUT).await.unwrap().expect("a message arrives in time");
        assert_eq!(message.payload, *topic);
    }
}

#[test]
fn client_works_with_real_pulsar() {
    let pulsar = Standalone::start(&[]);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let admin = Admin::new(&format!("http://{}", pulsar.admin), None).unwrap();
        admin.create_namespace(SECOND_NAMESPACE).await.unwrap();
        let url = format!("pulsar://{}", pulsar.pulsar);
        let client = Client::connect(&url, ClientOptions::default()).await.unwrap();
        check_pattern_subscription(&client, &admin).await;
        check_topic_list(&client).await;
    });
}
