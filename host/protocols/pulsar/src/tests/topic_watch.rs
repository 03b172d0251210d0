//! Tests of topic list watches (PIP-145), and of listings with properties from listing rules.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use weir_client::{
    Client, ClientOptions, ConsumerOptions, DiscoveryOptions, InitialPosition, OutgoingMessage,
    PatternConsumer, PatternOptions, ProducerOptions, TopicEvent, TopicListener,
};
use weir_listing::{Config, Rule};
use weir_types::{NamespaceName, TopicName};
use weir_wire::pulsar::command::{
    CommandWatchTopicList, CommandWatchTopicListClose, CommandWatchTopicListSuccess, CommandWatchTopicUpdate,
    KeyValue,
};

use super::*;

const PATTERN: &str = "persistent://public/default/orders.*";

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn full_names(locals: &[&str]) -> Vec<String> {
    locals.iter().map(|local| format!("persistent://public/default/{local}")).collect()
}

fn watch(watcher_id: u64, pattern: &str, hash: Option<&str>) -> CommandWatchTopicList {
    CommandWatchTopicList {
        request_id: 100 + watcher_id,
        watcher_id,
        namespace: "public/default".into(),
        topics_pattern: pattern.into(),
        topics_hash: hash.map(str::to_owned),
    }
}

impl Host {
    async fn create(&self, topic: &str, partitions: Option<u32>, pairs: &[(&str, &str)]) {
        self.broker
            .create_topic(&TopicName::new(topic).unwrap(), partitions, properties(pairs))
            .await
            .unwrap();
    }

    async fn delete(&self, topic: &str) {
        self.broker.delete_topic(&TopicName::new(topic).unwrap(), true).await.unwrap();
    }
}

impl Peer {
    async fn start_watch(&mut self, watch: CommandWatchTopicList) -> CommandWatchTopicListSuccess {
        let ids = (watch.request_id, watch.watcher_id);
        self.send(watch).await;
        match self.command().await {
            Command::WatchTopicListSuccess(success) => {
                assert_eq!((success.request_id, success.watcher_id), ids);
                success
            }
            other => panic!("{other:?}"),
        }
    }

    async fn update(&mut self) -> CommandWatchTopicUpdate {
        match self.command().await {
            Command::WatchTopicUpdate(update) => update,
            other => panic!("{other:?}"),
        }
    }

    /// Reads an update, asserts its new and deleted topics, and returns its hash.
    async fn expect_update(&mut self, new: &[&str], deleted: &[&str]) -> String {
        let update = self.update().await;
        assert_eq!((update.new_topics, update.deleted_topics), (full_names(new), full_names(deleted)));
        update.topics_hash
    }

    async fn list(&mut self, pattern: &str, pairs: &[(&str, &str)]) -> (Vec<String>, String) {
        let pairs = pairs.iter().map(|(key, value)| KeyValue { key: (*key).into(), value: (*value).into() });
        self.send(CommandGetTopicsOfNamespace {
            request_id: 7,
            namespace: "public/default".into(),
            topics_pattern: Some(pattern.into()),
            properties: pairs.collect(),
            ..CommandGetTopicsOfNamespace::default()
        })
        .await;
        match self.command().await {
            Command::GetTopicsOfNamespaceResponse(list) => (list.topics, list.topics_hash.unwrap()),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn watcher_receives_created_and_deleted_topics() {
    let host = Host::start(Limits::default()).await;
    host.create("orders", None, &[]).await;
    host.create("users", None, &[]).await;
    let mut peer = host.connect_with_handshake().await;
    assert_eq!(peer.list(PATTERN, &[]).await.0, full_names(&["orders"]));
    let success = peer.start_watch(watch(1, PATTERN, None)).await;
    assert_eq!((success.topic, &success.topics_hash), (full_names(&["orders"]), &"3b616a66".to_owned()));

    host.create("users-2", None, &[]).await;
    host.create("orders-p", Some(2), &[]).await;
    peer.expect_update(&["orders-p-partition-0", "orders-p-partition-1"], &[]).await;
    host.delete("orders").await;
    let hash = peer.expect_update(&[], &["orders"]).await;
    assert_eq!(peer.list(PATTERN, &[]).await.1, hash);
    // Recreate the topic with a different number of partitions.
    host.delete("orders-p").await;
    peer.expect_update(&[], &["orders-p-partition-0", "orders-p-partition-1"]).await;
    host.create("orders-p", None, &[]).await;
    let hash = peer.expect_update(&["orders-p"], &[]).await;

    // A client that reconnects with the current hash gets no topics. Repeating a watcher ID restarts that
    // watch.
    let mut again = host.connect_with_handshake().await;
    let success = again.start_watch(watch(5, PATTERN, Some(&hash))).await;
    assert_eq!((success.topic, success.topics_hash), (vec![], hash));
    let success = peer.start_watch(watch(1, PATTERN, Some("00000000"))).await;
    assert_eq!(success.topic, full_names(&["orders-p"]));

    // A closed watch gets no updates.
    again.send(CommandWatchTopicListClose { request_id: 9, watcher_id: 5 }).await;
    assert!(matches!(again.command().await, Command::Success(success) if success.request_id == 9));
    host.create("orders-q", None, &[]).await;
    peer.expect_update(&["orders-q"], &[]).await;
    again.assert_alive().await;
}

#[tokio::test]
async fn rejected_watch_fails_only_its_request() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    let long = format!("persistent://{}", "x".repeat(1001));
    let cases = [
        ("(", ServerError::InvalidTopicName, "Invalid topics pattern: unclosed group"),
        ("public/default/(?>x).*", ServerError::NotAllowedError, "independent group"),
        (&long, ServerError::NotAllowedError, "longer than the maximum: 1000"),
    ];
    for (pattern, code, text) in cases {
        peer.send(watch(3, pattern, None)).await;
        let Command::Error(error) = peer.command().await else { panic!("{pattern} was not rejected") };
        assert_eq!((error.request_id, error.error), (103, code as i32), "{pattern}");
        assert!(error.message.contains(text), "{}", error.message);
    }
    let bad = CommandWatchTopicList { namespace: "nonsense".into(), ..watch(3, PATTERN, None) };
    peer.send(bad).await;
    assert!(matches!(peer.command().await, Command::Error(error) if error.request_id == 103));
    // The watcher ID is free and the connection still works.
    peer.list(PATTERN, &[]).await;
    peer.start_watch(watch(3, PATTERN, None)).await;
}

#[tokio::test]
async fn watch_that_passes_a_limit_closes_only_its_connection() {
    const COSTLY: &str = "public/default/(a|aa)*(?<!a)b";
    let host = Host::start(Limits::default()).await;
    let (mut peer, mut healthy) = (host.connect_with_handshake().await, host.connect_with_handshake().await);
    peer.start_watch(watch(1, COSTLY, None)).await;
    healthy.start_watch(watch(1, "public/default/(?!b).*", None)).await;
    host.create("b", None, &[]).await;
    peer.expect_update(&["b"], &[]).await;
    let name = "a".repeat(60);
    host.create(&name, None, &[]).await;
    peer.expect_closed().await;
    healthy.expect_update(&[&name], &[]).await;
    healthy.send(watch(2, COSTLY, None)).await;
    let Command::Error(error) = healthy.command().await else { panic!("the watch was not refused") };
    assert!(
        error.error() == ServerError::NotAllowedError && error.message.contains("backtracking"),
        "{error:?}"
    );
}

#[tokio::test]
async fn client_without_properties_resumes_watch_after_reconnect() {
    let host = Host::start(Limits::default()).await;
    host.create("orders", None, &[]).await;
    let mut peer = host.connect_with_handshake().await;
    assert_eq!(peer.start_watch(watch(1, PATTERN, Some("00000000"))).await.topic, full_names(&["orders"]));
    host.create("orders-2", None, &[]).await;
    peer.expect_update(&["orders-2"], &[]).await;
}

#[tokio::test]
async fn client_that_can_send_properties_gets_hints_for_any_pattern() {
    let host = Host::start(Limits::default()).await;
    for (n, pattern) in [PATTERN, "public/default/(?>x).*"].into_iter().enumerate() {
        let mut peer = host.connect().await;
        peer.send(CommandConnect { client_version: "Pulsar-Java-v4.2.4".into(), ..connect() }).await;
        assert!(matches!(peer.command().await, Command::Connected(_)));
        // Without a hash, the response would have to name the topics.
        peer.send(watch(1, pattern, None)).await;
        assert!(matches!(peer.command().await, Command::Error(_)));
        let again = || watch(1, pattern, Some("00000000"));
        let success = peer.start_watch(again()).await;
        assert_eq!((success.topic, &*success.topics_hash), (vec![], "00000000"));
        for _hint_at_the_start in 0..2 {
            assert_eq!(peer.expect_update(&[], &[]).await, "unknown");
        }
        // The refusal of the repeated request makes the client list, and leaves the watch open.
        peer.send(again()).await;
        let Command::Error(error) = peer.command().await else { panic!("the watch was not rejected") };
        assert_eq!(error.error, ServerError::MetadataError as i32);
        host.create(&format!("orders-{n}"), None, &[]).await;
        assert_eq!(peer.expect_update(&[], &[]).await, "unknown");
    }
}

#[tokio::test]
async fn single_topic_pattern_can_be_watched() {
    let rule = Rule { properties: properties(&[("env", "prod")]), ..Rule::default() };
    let host = Host::start_with(Limits::default(), Config { rules: vec![rule], ..Config::default() }).await;
    for (version, topic, pattern) in [
        ("test", "a.1", r"^\Qpersistent://public/default/a.1\E$"),
        ("Pulsar-Java-v4.1.1", "b.1", r"^persistent://public/default/b\.1$"),
    ] {
        let mut peer = host.connect().await;
        peer.send(CommandConnect { client_version: version.into(), ..connect() }).await;
        assert!(matches!(peer.command().await, Command::Connected(_)));
        let (_, hash) = peer.list(pattern, &[]).await;
        peer.start_watch(watch(1, pattern, Some(&hash))).await;
        host.create(topic, Some(1), &[]).await;
        let hash = peer.expect_update(&[&format!("{topic}-partition-0")], &[]).await;
        assert_eq!(peer.list(pattern, &[]).await.1, hash);
    }
}

#[tokio::test]
async fn unknown_client_that_lists_with_properties_must_poll() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    let (_, hash) = peer.list(PATTERN, &[("env", "prod")]).await;
    peer.send(watch(1, PATTERN, Some(&hash))).await;
    let Command::Error(error) = peer.command().await else { panic!("the watch was not rejected") };
    assert_eq!(error.error, ServerError::NotAllowedError as i32);
    assert!(error.message.contains("lists with properties"), "{}", error.message);
}

#[tokio::test]
async fn rule_properties_apply_to_listings_and_watches() {
    let rule = Rule {
        client_version: Some("te".to_owned()),
        properties: properties(&[("env", "prod")]),
        ..Rule::default()
    };
    let config = Config { rules: vec![rule], watchers: false, ..Config::default() };
    let host = Host::start_with(Limits::default(), config).await;
    host.create("orders-a", Some(1), &[("env", "prod")]).await;
    host.create("orders-b", Some(1), &[("env", "test")]).await;
    let mut peer = host.connect().await;
    peer.send(connect()).await;
    let Command::Connected(connected) = peer.command().await else { panic!("expected CONNECTED") };
    let flags = connected.feature_flags.unwrap();
    // Watches are not advertised but are still served, as in Pulsar.
    assert_eq!(flags.supports_topic_watchers, Some(false));
    let (listed, hash) = peer.list(PATTERN, &[]).await;
    assert_eq!(listed, full_names(&["orders-a-partition-0"]));
    let success = peer.start_watch(watch(1, PATTERN, None)).await;
    assert_eq!((success.topic, success.topics_hash), (listed, hash));
    // The client's own properties take precedence, and a Java client's partition query finds the partitions.
    assert_eq!(peer.list(PATTERN, &[("env", "test")]).await.0, full_names(&["orders-b-partition-0"]));
    let quoted = r"^\Qpersistent://public/default/orders-b\E$";
    assert_eq!(peer.list(quoted, &[]).await.0, full_names(&["orders-b-partition-0"]));
}

/// Publishes one message on a new connection.
async fn publish(host: &Host, topic: &str, payload: &[u8]) {
    publish_to(host, &format!("persistent://public/default/{topic}"), payload).await;
}

async fn publish_to(host: &Host, topic: &str, payload: &[u8]) {
    let mut peer = host.connect_with_handshake().await;
    peer.producer(topic, 1).await;
    peer.publish(1, 0, &message(payload)).await;
    let response = peer.command().await;
    assert!(matches!(response, Command::SendReceipt(_)), "{response:?}");
}

/// Returns a topic listener and a channel with its events as strings.
fn listener() -> (TopicListener, UnboundedReceiver<String>) {
    let (sender, event_receiver) = unbounded_channel();
    let listener: TopicListener = Arc::new(move |event| {
        let local = |topic: &str| topic.rsplit('/').next().unwrap_or_default().to_owned();
        let text = match event {
            TopicEvent::Gained(topic) => format!("+{}", local(topic)),
            TopicEvent::Lost(topic) => format!("-{}", local(topic)),
            TopicEvent::Failed(topic, _) => format!("!{}", local(topic)),
            other => format!("{other:?}"),
        };
        sender.send(text).unwrap();
    });
    (listener, event_receiver)
}

/// Receives and acknowledges one message, and returns its topic and payload.
async fn received(consumer: &mut PatternConsumer) -> (String, String) {
    let message = tokio::time::timeout(TEST_TIMEOUT, consumer.receive())
        .await
        .expect("timed out waiting for a message")
        .unwrap();
    consumer.consumer().acknowledge(&message).await.unwrap();
    let topic = message.topic.rsplit('/').next().unwrap().to_owned();
    (topic, String::from_utf8(message.payload.to_vec()).unwrap())
}

/// Collects events up to `last` and asserts that no message arrives. The listener is called only while the
/// consumer is receiving.
async fn events_until(
    consumer: &mut PatternConsumer,
    event_receiver: &mut UnboundedReceiver<String>,
    last: &str,
) -> Vec<String> {
    let mut events = Vec::new();
    while events.last().is_none_or(|event| event != last) {
        tokio::select! {
            event = event_receiver.recv() => events.push(event.expect("the listener is still registered")),
            received = consumer.receive() => panic!("expected no message, got {received:?}"),
            () = tokio::time::sleep(TEST_TIMEOUT) => panic!("timed out waiting for {last}; got {events:?}"),
        }
    }
    events
}

async fn check_pattern_consumer(watch: bool) {
    let host = Host::start(Limits::default()).await;
    host.create("orders-x1", Some(1), &[]).await;
    host.create("orders-x2", None, &[]).await;
    host.create("users", None, &[]).await;
    let client =
        Client::connect(&format!("pulsar://{}", host.address), ClientOptions::default()).await.unwrap();
    let (listener, mut event_receiver) = listener();
    let options = PatternOptions {
        consumer: ConsumerOptions {
            initial_position: InitialPosition::Earliest,
            ..ConsumerOptions::default()
        },
        discovery: DiscoveryOptions {
            period: if watch { Duration::from_secs(600) } else { Duration::from_millis(50) },
            watch,
            ..DiscoveryOptions::default()
        },
        listener: Some(listener),
    };
    let patterns = [PATTERN.to_owned()];
    let mut consumer = client.subscribe_patterns(&patterns, "follow", options).await.unwrap();
    assert_eq!(consumer.consumer().topics().len(), 2);
    publish(&host, "orders-x2", b"1").await;
    assert_eq!(received(&mut consumer).await, ("orders-x2".to_owned(), "1".to_owned()));

    // One topic appears. Another is deleted and recreated with different partitions.
    publish(&host, "orders-x3", b"2").await;
    assert_eq!(received(&mut consumer).await, ("orders-x3".to_owned(), "2".to_owned()));
    host.delete("orders-x1").await;
    let mut events = events_until(&mut consumer, &mut event_receiver, "-orders-x1-partition-0").await;
    publish(&host, "orders-x2", b"3").await;
    assert_eq!(received(&mut consumer).await, ("orders-x2".to_owned(), "3".to_owned()));
    host.create("orders-x1", Some(2), &[]).await;
    publish(&host, "orders-x1-partition-1", b"4").await;
    assert_eq!(received(&mut consumer).await, ("orders-x1-partition-1".to_owned(), "4".to_owned()));
    // No message is delivered twice: a later one is the next of each topic.
    for topic in ["orders-x1-partition-1", "orders-x2", "orders-x3"] {
        publish(&host, topic, b"5").await;
        assert_eq!(received(&mut consumer).await, (topic.to_owned(), "5".to_owned()));
    }
    events.extend(std::iter::from_fn(|| event_receiver.try_recv().ok()));
    // The initial topics are subscribed concurrently.
    events[..2].sort();
    assert_eq!(events[..2], ["+orders-x1-partition-0", "+orders-x2"]);
    for event in ["+orders-x3", "-orders-x1-partition-0", "+orders-x1-partition-1"] {
        assert!(events.iter().any(|event_receiver| event_receiver == event), "{event} is not in {events:?}");
    }
    assert!(!events.iter().any(|event_receiver| event_receiver.contains("users")), "{events:?}");
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_consumer_tracks_topics_by_watch() {
    check_pattern_consumer(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pattern_consumer_tracks_topics_by_polling() {
    check_pattern_consumer(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_patterns_across_namespaces_lose_no_messages() {
    let host = Host::start(Limits::default()).await;
    host.broker.create_namespace(&NamespaceName::new("public/other").unwrap()).await.unwrap();
    host.create("orders-a", None, &[]).await;
    let client =
        Client::connect(&format!("pulsar://{}", host.address), ClientOptions::default()).await.unwrap();
    let (listener, mut event_receiver) = listener();
    // Use the defaults: an Exclusive subscription that starts at the latest message.
    let options = PatternOptions { listener: Some(listener), ..PatternOptions::default() };
    let patterns = ["public/default/orders.*", "public/default/.*", "public/other/.*"].map(str::to_owned);
    let mut consumer = client.subscribe_patterns(&patterns, "all", options).await.unwrap();
    assert_eq!(consumer.consumer().topics().collect::<Vec<_>>(), full_names(&["orders-a"]));
    // The first messages auto-create the topics, before any consumer can subscribe.
    let mut expected = Vec::new();
    for topic in ["default/orders-b", "default/users", "other/orders"] {
        publish_to(&host, &format!("persistent://public/{topic}"), topic.as_bytes()).await;
        expected.push((topic.rsplit('/').next().unwrap().to_owned(), topic.to_owned()));
    }
    let mut all = Vec::new();
    for _ in &expected {
        all.push(received(&mut consumer).await);
    }
    all.sort();
    expected.sort();
    assert_eq!(all, expected);
    let events: Vec<String> = std::iter::from_fn(|| event_receiver.try_recv().ok()).collect();
    assert_eq!(events.len(), 4, "each topic was added once, and none failed: {events:?}");
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_are_added_while_producing_and_consuming() {
    let host = Host::start(Limits::default()).await;
    host.create("parts", Some(1), &[]).await;
    let options = ClientOptions { partitions_period: Duration::from_millis(50), ..ClientOptions::default() };
    let client = Client::connect(&format!("pulsar://{}", host.address), options).await.unwrap();
    let mut consumer =
        client.subscribe(&full_names(&["parts"]), "s", ConsumerOptions::default()).await.unwrap();
    let producer = client.producer(&full_names(&["parts"])[0], ProducerOptions::default()).await.unwrap();
    host.broker.update_partitions(&TopicName::new("parts").unwrap(), 3).await.unwrap();
    let (mut sent, mut reached) = (0, BTreeSet::new());
    while reached.len() < 3 {
        reached.insert(producer.send(OutgoingMessage::new("x")).await.unwrap().partition);
        sent += 1;
    }
    let mut from = BTreeSet::new();
    for _ in 0..sent {
        let message = tokio::time::timeout(TEST_TIMEOUT, consumer.receive())
            .await
            .expect("a message was lost")
            .unwrap();
        consumer.acknowledge(&message).await.unwrap();
        from.insert(message.id.partition);
    }
    assert_eq!(from, reached);
    producer.close().await.unwrap();
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_added_and_removed_while_consuming() {
    let host = Host::start(Limits::default()).await;
    let client =
        Client::connect(&format!("pulsar://{}", host.address), ClientOptions::default()).await.unwrap();
    let options =
        ConsumerOptions { initial_position: InitialPosition::Earliest, ..ConsumerOptions::default() };
    let mut consumer = client.subscribe(&full_names(&["a"]), "s", options.clone()).await.unwrap();
    // Subscribing to a topic that another consumer holds fails without affecting the rest.
    let busy = client.subscribe(&full_names(&["busy"]), "s", options).await.unwrap();
    consumer.subscribe_topic(&full_names(&["busy"])[0]).await.unwrap_err();
    consumer.subscribe_topic(&full_names(&["b"])[0]).await.unwrap();
    consumer.subscribe_topic(&full_names(&["b"])[0]).await.unwrap();
    assert_eq!(consumer.topics().collect::<Vec<_>>(), full_names(&["a", "b"]));
    publish(&host, "b", b"1").await;
    let first = tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap();
    assert_eq!(&*first.topic, full_names(&["b"])[0]);
    // Closing a topic keeps its cursor, but its received messages can no longer be acknowledged.
    consumer.close_topic(&full_names(&["b"])[0]).await.unwrap();
    let error = consumer.acknowledge(&first).await.unwrap_err();
    assert!(error.to_string().contains("is not subscribed"), "{error}");
    consumer.subscribe_topic(&full_names(&["b"])[0]).await.unwrap();
    let again = tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap();
    assert_eq!(again.payload, first.payload);
    // Unsubscribing deletes the cursor.
    consumer.unsubscribe_topic(&full_names(&["b"])[0]).await.unwrap();
    let stats = host.broker.stats(&TopicName::new("b").unwrap()).await.unwrap();
    assert!(stats.subscriptions.is_empty(), "{stats:?}");
    publish(&host, "a", b"2").await;
    let other = tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap();
    assert_eq!(&*other.topic, full_names(&["a"])[0]);
    consumer.close().await.unwrap();
    busy.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redelivery_applies_to_one_topic_only() {
    let host = Host::start(Limits::default()).await;
    let client =
        Client::connect(&format!("pulsar://{}", host.address), ClientOptions::default()).await.unwrap();
    let options = ConsumerOptions {
        sub_type: SubType::Shared,
        initial_position: InitialPosition::Earliest,
        ..ConsumerOptions::default()
    };
    let mut consumer = client.subscribe(&full_names(&["a", "b"]), "s", options).await.unwrap();
    publish(&host, "a", b"1").await;
    publish(&host, "b", b"2").await;
    let mut received = Vec::new();
    for _ in 0..2 {
        received.push(tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap());
    }
    let from_b = received.iter().filter(|message| *message.topic == *full_names(&["b"])[0]);
    consumer.redeliver_messages(from_b).await.unwrap();
    let again = tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap();
    assert_eq!((&*again.payload, again.redelivery_count), (&b"2"[..], 1));
    publish(&host, "a", b"3").await;
    let later = tokio::time::timeout(TEST_TIMEOUT, consumer.receive()).await.unwrap().unwrap();
    assert_eq!(&*later.payload, b"3", "the other topic should redeliver nothing");
    consumer.close().await.unwrap();
}
