//! Deduplication tests: a resent message is stored once, even across reconnects and restarts.

use std::sync::Arc;
use std::time::Duration;

use super::rig::*;
use crate::*;

fn name(text: &str) -> TopicName {
    TopicName::new(text).unwrap()
}

async fn say(rig: &Rig, on: Option<bool>) {
    let of = PolicyOf::Namespace(name("t").namespace());
    rig.broker.change_topic_policy(of, move |policy| policy.deduplication = on).await.unwrap();
}

async fn admit(topic: &Arc<Topic>, name: &str) -> Producer {
    let options = ProducerOptions { name: Some(name.to_owned()), ..ProducerOptions::default() };
    match topic.admit(options).await.unwrap() {
        Admitted::Now(producer) => producer,
        Admitted::Later(_) => panic!("the producer was not admitted immediately"),
    }
}

/// Publishes `texts` and returns, for each, whether it was stored.
async fn send(producer: &Producer, texts: &[&str]) -> Vec<bool> {
    let sent: Vec<_> = texts.iter().map(|text| producer.publish(single(text), 1)).collect();
    let mut stored = Vec::new();
    for sent in sent {
        stored.push(sent.await.unwrap().position.is_some());
    }
    stored
}

async fn stored(rig: &Rig) -> u64 {
    rig.broker.internal_stats(&name("t")).await.unwrap().number_of_entries
}

#[tokio::test(flavor = "multi_thread")]
async fn resent_messages_are_stored_once_across_a_crash() {
    let rig = Rig::new().await;
    say(&rig, Some(true)).await;
    let topic = rig.topic("t").await;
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

    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), Some(6));
    assert_eq!(send(&producer, &["a:6", "a:7"]).await, [false, true]);
    assert_eq!(admit(&topic, "b").await.last_sequence_id(), Some(0));
    assert_eq!(stored(&rig).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_message_counts_only_after_its_last_chunk() {
    let rig = Rig::new().await;
    say(&rig, Some(true)).await;
    let topic = rig.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1…", "a:1…"]).await, [true, true]);
    drop((producer, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(producer.last_sequence_id(), None);
    assert_eq!(send(&producer, &["a:1…", "a:1", "a:1…", "a:1"]).await, [true, true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_enables_and_disables_deduplication() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1", "a:1"]).await, [true, true]);
    say(&rig, Some(true)).await;
    assert_eq!(send(&producer, &["a:1", "a:1"]).await, [true, false]);
    say(&rig, None).await;
    assert_eq!(send(&producer, &["a:1"]).await, [true]);
    let of_topic = PolicyOf::Topic(name("t"));
    rig.broker.change_topic_policy(of_topic, |policy| policy.deduplication = Some(true)).await.unwrap();
    assert!(rig.broker.topic_rule(&name("t")).deduplication);
    assert_eq!(topic.stats().await.unwrap().deduplication_status, "Enabled");
    drop(producer);
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), None, "sequence ids must be reset");
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_ids_are_persisted_before_their_ledger_is_deleted() {
    let rig = Rig::new().await;
    say(&rig, Some(true)).await;
    let topic = rig.topic("t").await;
    let producer = admit(&topic, "a").await;
    send(&producer, &["a:1", "a:2"]).await;
    // No subscription needs the entries, so the ledger is deleted once it is closed.
    let closed = topic.core().log.roll(topic.core().id, weir_store::Roll::Now).unwrap();
    assert!(closed);
    let now = retention::now();
    let look = Arc::clone(&topic);
    let look = move || look.look_after(Retention::default(), now + 60_000, &|| true);
    tokio::task::spawn_blocking(look).await.unwrap().unwrap();
    assert_eq!(stored(&rig).await, 0);
    drop((producer, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn deduplication_can_be_toggled_while_publishing() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    let switch = async {
        for n in 0..20 {
            tokio::join!(say(&rig, Some(n % 2 == 0)), say(&rig, Some(n % 3 == 0)));
        }
    };
    let send_parts = async {
        for n in 0..500 {
            // The producer reconnects while its last message is in flight, and must wait for it.
            let producer = admit(&topic, "a").await;
            drop(producer.publish(single(&format!("a:{n}…")), 1));
        }
    };
    let both = async { tokio::join!(switch, send_parts) };
    tokio::time::timeout(Duration::from_secs(120), both)
        .await
        .expect("publishing and toggling should not deadlock");
    say(&rig, Some(true)).await;
    let producer = admit(&topic, "a").await;
    assert_eq!(send(&producer, &["a:1000", "a:1000"]).await, [true, false]);
    drop((producer, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    assert_eq!(admit(&topic, "a").await.last_sequence_id(), Some(1000));
}
