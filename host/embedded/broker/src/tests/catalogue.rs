//! Catalogue tests: creating, listing, updating and deleting tenants, namespaces and topics, and their
//! persistence across a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;
use tokio::time::timeout;

use weir_types::{NamespaceName, TopicName};

use super::harness::*;
use crate::*;

fn name(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn listed_topics(harness: &Harness) -> Vec<String> {
    let mut names: Vec<String> = harness.index.topics().map(|name| name.local().to_owned()).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn created_topics_are_listed_immediately_and_after_restart() {
    let harness = Harness::new().await;
    let broker = &harness.broker;
    broker.create_tenant("acme").await.unwrap();
    let namespace = NamespaceName::new("acme/eu").unwrap();
    broker.create_namespace(&namespace).await.unwrap();
    broker.create_topic(&name("plain"), None, properties(&[("a", "1")])).await.unwrap();
    broker.create_topic(&name("acme/eu/parts"), Some(3), BTreeMap::new()).await.unwrap();
    broker.update_properties(&name("plain"), properties(&[("b", "2")])).await.unwrap();
    broker.remove_property(&name("plain"), "a").await.unwrap();
    broker.update_partitions(&name("acme/eu/parts"), 4).await.unwrap();
    assert_eq!(listed_topics(&harness), ["parts", "plain"]);

    let harness = harness.restart().await;
    assert_eq!(listed_topics(&harness), ["parts", "plain"]);
    assert_eq!(harness.broker.tenants(), ["acme", "public"]);
    assert_eq!(harness.broker.info(&name("plain")).unwrap().properties, properties(&[("b", "2")]));
    assert_eq!(harness.broker.partitions(&name("acme/eu/parts"), false).unwrap(), Some(4));
    assert_eq!(harness.broker.partitions(&name("acme/eu/parts-partition-3"), false).unwrap(), None);
    let error = harness.broker.topic(&name("acme/eu/parts-partition-4"), true).await.err().unwrap();
    assert!(matches!(error, BrokerError::TopicNotFound(_)));
    let error = harness.broker.topic(&name("acme/eu/parts"), true).await.err().unwrap();
    assert!(matches!(error, BrokerError::NotAllowed(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_auto_creations_are_batched() {
    /// Exceeds the size of the blocking thread pool.
    const TOPIC_COUNT: usize = 600;

    let harness = Harness::new().await;
    let (end, until) = std::sync::mpsc::channel();
    let broker = Arc::clone(&harness.broker);
    let (started_tx, started_rx) = tokio::sync::oneshot::channel();
    let changing = tokio::spawn(async move { broker.hold_change_lock(started_tx, until).await });
    started_rx.await.unwrap();
    let waiting = (0..TOPIC_COUNT).map(|n| {
        let broker = Arc::clone(&harness.broker);
        async move {
            broker.topic(&name(&format!("t-{n}")), true).await.unwrap();
            broker.list(&NamespaceName::new("public/default").unwrap()).unwrap().len()
        }
    });
    let mut waiting: JoinSet<usize> = waiting.collect();
    let cancelled = tokio::spawn({
        let broker = Arc::clone(&harness.broker);
        async move { broker.topic(&name("gone"), true).await.map(drop) }
    });
    while harness.broker.pending_creations() <= TOPIC_COUNT {
        tokio::task::yield_now().await;
    }
    cancelled.abort();
    assert!(cancelled.await.unwrap_err().is_cancelled());
    // The waiting requests do not exhaust the blocking thread pool.
    timeout(TEST_TIMEOUT, tokio::task::spawn_blocking(|| ())).await.unwrap().unwrap();
    end.send(()).unwrap();
    assert_eq!(
        waiting.join_next().await.unwrap().unwrap(),
        TOPIC_COUNT,
        "the first request to complete must see all topics"
    );
    waiting.join_all().await;
    changing.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_return_specific_errors() {
    let harness = Harness::new().await;
    let broker = &harness.broker;
    broker.create_topic(&name("t"), None, BTreeMap::new()).await.unwrap();
    let create = async |text: &str, partitions| {
        broker.create_topic(&name(text), partitions, BTreeMap::new()).await.unwrap_err()
    };
    assert!(matches!(create("t", Some(2)).await, BrokerError::AlreadyExists(_)));
    assert!(matches!(create("nobody/here/t", None).await, BrokerError::NamespaceNotFound(_)));
    assert!(matches!(create("p", Some(0)).await, BrokerError::Invalid(_)));
    assert!(matches!(create("p", Some(1_000_000)).await, BrokerError::Invalid(_)));
    assert!(matches!(create("p-partition-0", None).await, BrokerError::NotAllowed(_)));
    let missing = broker.topic(&name("missing"), false).await.err().unwrap();
    assert!(matches!(missing, BrokerError::TopicNotFound(_)));
    assert!(matches!(broker.partitions(&name("missing"), false), Err(BrokerError::TopicNotFound(_))));
    assert_eq!(broker.partitions(&name("missing"), true).unwrap(), None);
    assert!(broker.info(&name("missing")).is_none(), "a lookup must not create the topic");
    let in_use = broker.delete_namespace(&NamespaceName::new("public/default").unwrap()).await;
    assert!(matches!(in_use, Err(BrokerError::InUse(_))));
    assert!(matches!(broker.delete_tenant("public").await, Err(BrokerError::InUse(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_topic_removes_its_entries_and_cursors() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    publish(&topic, [single("old")]).await;
    let producer = add_producer(&topic, Some("p")).await.unwrap();
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 0).await;
    assert!(matches!(harness.broker.delete_topic(&name("t"), false).await, Err(BrokerError::InUse(_))));
    harness.broker.delete_topic(&name("t"), true).await.unwrap();
    producer.closed().await;
    assert!(client.deliveries.next().await.is_none());
    assert!(listed_topics(&harness).is_empty());

    let topic = harness.topic("t").await;
    assert!(topic.subscriptions().is_empty());
    publish(&topic, [single("new")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 10).await;
    assert_eq!(client.read(1).await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_names_are_unique_per_topic() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let producer = add_producer(&topic, Some("p")).await.unwrap();
    let busy = add_producer(&topic, Some("p")).await;
    assert!(matches!(busy, Err(BrokerError::ProducerBusy(_))));
    drop(producer);
    let again = add_producer(&topic, Some("p")).await.unwrap();
    let unnamed = add_producer(&topic, None).await.unwrap();
    assert!(unnamed.name().starts_with("standalone-1-"));
    let too_large = again.publish_reserved(None, vec![0; 1024 * 1024 + 1].into(), 1).await;
    assert!(matches!(too_large, Err(BrokerError::TooLarge { max: 1_048_576, .. })));
    assert!(matches!(again.publish_reserved(None, single("a"), 0).await, Err(BrokerError::Invalid(_))));
    let first = again.publish_reserved(None, single("a"), 1).await.unwrap().position;
    assert!(again.publish_reserved(None, single("b"), 1).await.unwrap().position > first);
    let stats = topic.stats().await.unwrap();
    assert_eq!((stats.msg_in_counter, stats.publishers.len()), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn unsubscribe_deletes_the_cursor() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    publish(&topic, [single("a")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 10).await;
    client.read(1).await;
    client.consumer.unsubscribe(false).await.unwrap();
    assert!(client.deliveries.next().await.is_none());
    let not_made = ConsumerOptions { create: false, ..options(SubscriptionType::Exclusive) };
    let error = topic.subscribe(not_made).await.err().unwrap();
    assert!(matches!(error, BrokerError::SubscriptionNotFound(_)));
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 10).await;
    assert_eq!(client.read(1).await, ["a"], "a new subscription must start from the beginning");
}
