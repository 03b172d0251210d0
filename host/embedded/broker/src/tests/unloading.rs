//! Tests for unloading a topic while it is in use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_types::TopicName;

use super::harness::*;
use crate::*;

/// Publishes all texts, creating a new producer whenever one is closed.
async fn publish_all(broker: &Broker, name: &TopicName, texts: Vec<String>) {
    let mut remaining = texts.as_slice();
    while let Some((next, rest)) = remaining.split_first() {
        let topic = broker.topic(name, true).await.unwrap();
        let Ok(producer) = add_producer(&topic, None).await else { continue };
        if producer.publish_reserved(None, single(next), 1).await.is_ok() {
            remaining = rest;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_reconnect_after_unload_and_miss_nothing() {
    const MESSAGES: usize = 200;
    let harness = Harness::new().await;
    let name = TopicName::new("t").unwrap();
    drop(harness.topic("t").await);
    let (broker, is_read) = (Arc::clone(&harness.broker), Arc::new(AtomicBool::new(false)));
    let unloading = tokio::spawn({
        let (broker, name, is_read) = (Arc::clone(&broker), name.clone(), Arc::clone(&is_read));
        async move {
            while !is_read.load(Ordering::Relaxed) {
                broker.unload_topic(&name).await.unwrap();
                // Create and delete a subscription concurrently with the unload. The reloaded topic must
                // agree with the result of the deletion.
                let topic = broker.topic(&name, true).await.unwrap();
                let created = topic.create_subscription("other", SubscriptionStart::Earliest).await;
                let (same, unload) = (Arc::clone(&broker), name.clone());
                let unloaded = tokio::spawn(async move { same.unload_topic(&unload).await });
                let deleted = topic.delete_subscription("other", true).await;
                unloaded.await.unwrap().unwrap();
                let exists =
                    broker.topic(&name, true).await.unwrap().subscriptions().contains(&"other".to_owned());
                if created.is_ok() {
                    assert_eq!(exists, deleted.is_err(), "{deleted:?}");
                }
                if exists {
                    let topic = broker.topic(&name, true).await.unwrap();
                    topic.delete_subscription("other", true).await.unwrap();
                }
            }
        }
    });
    let publishing = tokio::spawn({
        let (broker, name) = (Arc::clone(&broker), name.clone());
        async move { publish_all(&broker, &name, (0..MESSAGES).map(|n| n.to_string()).collect()).await }
    });
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < MESSAGES {
        let topic = broker.topic(&name, true).await.unwrap();
        let Ok((consumer, mut deliveries)) = topic.subscribe(options(SubscriptionType::Exclusive)).await
        else {
            continue;
        };
        consumer.flow(1000);
        while seen.len() < MESSAGES
            && let Ok(Some(delivery)) = tokio::time::timeout(TEST_TIMEOUT, deliveries.next()).await
        {
            let acks = [Ack { position: delivery.position, unacked: None, batch_size: None }];
            if consumer.acknowledge(AckKind::Individual, &acks).await.is_ok() {
                seen.extend(texts(&delivery.entry));
            }
        }
    }
    is_read.store(true, Ordering::Relaxed);
    publishing.await.unwrap();
    unloading.await.unwrap();
    let topic = harness.topic("t").await;
    until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!(seen.len(), MESSAGES);
}
