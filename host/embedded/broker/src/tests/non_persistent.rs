//! Non-persistent topic tests.

use std::collections::{BTreeMap, BTreeSet};

use weir_filter::OnFailure;

use weir_types::TopicName;

use super::harness::*;
use crate::*;

const TOPIC: &str = "non-persistent://public/default/t";

#[tokio::test(flavor = "multi_thread")]
async fn delivers_to_consumers_with_permits_and_counts_drops() {
    let harness = Harness::new().await;
    let topic = harness.topic(TOPIC).await;
    harness.bind(TOPIC, OnFailure::Discard);
    publish(&topic, [single("for nobody")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 0).await;
    // The consumer has not granted permits yet, so these few messages are buffered for it.
    publish(&topic, [single("a"), single("no"), batch(&["b", "no b", "c"]), single("later")]).await;
    client.consumer.flow(4);
    assert_eq!(client.read(3).await, ["a", "b", "c", "later"]);

    publish(&topic, [single("too much"), batch(&["by", "three"])]).await;
    until(&topic, |stats| stats.msg_drop_counter == Some(3)).await;
    client.consumer.flow(10);
    publish(&topic, [single("d")]).await;
    assert_eq!(client.read(1).await, ["d"]);
    // Delivered messages count as acknowledged and are not redelivered.
    client.consumer.redeliver(None);
    publish(&topic, [single("e")]).await;
    assert_eq!(client.read(1).await, ["e"]);

    let stats = topic.stats().await.unwrap();
    assert_eq!((stats.msg_in_counter, stats.msg_drop_counter, stats.storage_size), (12, Some(3), 0));
    let subscription = &stats.subscriptions["s"];
    assert_eq!((subscription.msg_backlog, subscription.durable), (0, false));
    drop(client);
    let stats = topic.stats().await.unwrap();
    assert_eq!((stats.subscriptions.len(), stats.msg_drop_counter), (0, Some(3)));
    let result = topic.create_subscription("kept", SubscriptionStart::Latest).await;
    assert!(matches!(result, Err(BrokerError::NotAllowed(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn unsent_messages_of_a_closed_consumer_go_to_the_next() {
    let harness = Harness::new().await;
    let topic = harness.topic(TOPIC).await;
    let first = Client::new(&topic, SubscriptionType::Shared, 10).await;
    publish(&topic, [single("a"), single("b")]).await;
    let mut second = Client::new(&topic, SubscriptionType::Shared, 10).await;
    drop(first);
    let mut read = second.read(2).await;
    read.sort();
    assert_eq!(read, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_created_topic_is_removed_when_unused() {
    let harness = Harness::new().await;
    let explicit = TopicName::new("non-persistent://public/default/made").unwrap();
    harness.broker.create_topic(&explicit, Some(2), BTreeMap::new()).await.unwrap();
    let name = TopicName::new(TOPIC).unwrap();
    let producer = add_producer(&harness.topic(TOPIC).await, None).await.unwrap();
    let mut unused = BTreeSet::new();
    for _ in 0..3 {
        harness.broker.delete_inactive_topics(&mut unused);
    }
    assert!(harness.broker.info(&name).is_some(), "the topic must stay while it is in use");
    drop(producer);
    harness.broker.delete_inactive_topics(&mut unused);
    assert!(
        harness.broker.info(&name).is_some(),
        "the topic must stay for one more pass, in case its producer reconnects"
    );
    harness.broker.delete_inactive_topics(&mut unused);
    assert!(harness.broker.info(&name).is_none());

    // An auto-created topic is not persisted; an explicitly created one is.
    harness.topic(TOPIC).await;
    let harness = harness.restart().await;
    assert!(harness.broker.info(&name).is_none());
    assert_eq!(harness.broker.partitions(&explicit, false).unwrap(), Some(2));
    harness.broker.delete_topic(&explicit, false).await.unwrap();
    let harness = harness.restart().await;
    assert!(harness.broker.info(&explicit).is_none());
}
