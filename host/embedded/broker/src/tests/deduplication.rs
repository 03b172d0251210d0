//! Deduplication tests: a resent message is stored once, even across reconnects and restarts.

use std::sync::Arc;
use std::time::Duration;

use weir_types::TopicName;

use super::harness::*;
use crate::*;

fn name(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

async fn set_deduplication(harness: &Harness, enabled: Option<bool>) {
    let scope = PolicyScope::Namespace(name("t").namespace());
    harness.broker.change_topic_policy(scope, move |policy| policy.deduplication = enabled).await.unwrap();
}

async fn admit(topic: &Arc<Topic>, name: &str) -> Producer {
    let options = ProducerOptions { name: Some(name.to_owned()), ..ProducerOptions::default() };
    match topic.admit(options).await.unwrap() {
        Admission::Connected(producer) => producer,
        Admission::Queued(_) => panic!("the producer was not admitted immediately"),
    }
}

/// Publishes `texts` and returns, for each, whether it was stored.
async fn send(producer: &Producer, texts: &[&str]) -> Vec<bool> {
    let sent: Vec<_> = texts.iter().map(|text| producer.publish_reserved(None, single(text), 1)).collect();
    let mut stored = Vec::new();
    for sent in sent {
        stored.push(sent.await.unwrap().position.is_some());
    }
    stored
}

async fn stored(harness: &Harness) -> u64 {
    harness.broker.internal_stats(&name("t")).await.unwrap().number_of_entries
}

#[tokio::test(flavor = "multi_thread")]
async fn resent_messages_are_stored_once_across_a_crash() {
    let harness = Harness::new().await;
    set_deduplication(&harness, Some(true)).await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), None);
    assert_eq!(send(&producer, &["a:0", "a:1", "a:1", "a:5"]).await, [true, true, false, true]);
    let other = admit(&topic, "b").await;
    assert_eq!(send(&other, &["b:0"]).await, [true]);
    drop(producer);
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), Some(5));
    assert_eq!(send(&producer, &["a:5", "a:6"]).await, [false, true]);
    drop((producer, other, topic));

    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), Some(6));
    assert_eq!(send(&producer, &["a:6", "a:7"]).await, [false, true]);
    assert_eq!(admit(&topic, "b").await.last_sequence_id(), Some(0));
    assert_eq!(stored(&harness).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_message_counts_only_after_its_last_chunk() {
    let harness = Harness::new().await;
    set_deduplication(&harness, Some(true)).await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1…", "a:1…"]).await, [true, true]);
    drop((producer, topic));
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), None);
    assert_eq!(send(&producer, &["a:1…", "a:1", "a:1…", "a:1"]).await, [true, true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_enables_and_disables_deduplication() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1", "a:1"]).await, [true, true]);
    set_deduplication(&harness, Some(true)).await;
    assert_eq!(send(&producer, &["a:1", "a:1"]).await, [true, false]);
    set_deduplication(&harness, None).await;
    assert_eq!(send(&producer, &["a:1"]).await, [true]);
    let topic_scope = PolicyScope::Topic(name("t"));
    harness
        .broker
        .change_topic_policy(topic_scope, |policy| policy.deduplication = Some(true))
        .await
        .unwrap();
    assert!(harness.broker.topic_rule(&name("t")).deduplication);
    assert_eq!(topic.stats().await.unwrap().deduplication_status, "Enabled");
    drop(producer);
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), None, "sequence ids must be reset");
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_ids_are_persisted_before_their_ledger_is_deleted() {
    let harness = Harness::new().await;
    set_deduplication(&harness, Some(true)).await;
    let topic = harness.topic("t").await;
    let producer = admit(&topic, "a").await;
    send(&producer, &["a:1", "a:2"]).await;
    // No subscription needs the entries, so the ledger is deleted once it is closed.
    let closed = topic.core().log.roll(topic.core().id, weir_store::RolloverCondition::Now).unwrap();
    assert!(closed);
    let now = clock::now();
    let maintain = Arc::clone(&topic);
    let maintain = move || maintain.run_maintenance(Retention::default(), now + 60_000, &|| true);
    tokio::task::spawn_blocking(maintain).await.unwrap().unwrap();
    assert_eq!(stored(&harness).await, 0);
    drop((producer, topic));
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn deduplication_can_be_toggled_while_publishing() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let switch = async {
        for n in 0..20 {
            tokio::join!(
                set_deduplication(&harness, Some(n % 2 == 0)),
                set_deduplication(&harness, Some(n % 3 == 0))
            );
        }
    };
    let send_chunks = async {
        for n in 0..500 {
            // The producer reconnects while its last message is in flight, and must wait for it.
            let producer = admit(&topic, "a").await;
            drop(producer.publish_reserved(None, single(&format!("a:{n}…")), 1));
        }
    };
    let both = async { tokio::join!(switch, send_chunks) };
    tokio::time::timeout(Duration::from_secs(120), both)
        .await
        .expect("publishing and toggling should not deadlock");
    set_deduplication(&harness, Some(true)).await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1000", "a:1000"]).await, [true, false]);
    drop((producer, topic));
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), Some(1000));
}
