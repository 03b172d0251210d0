//! Message expiry (TTL) tests.

use std::sync::Arc;
use std::time::Duration;

use weir_store::RolloverCondition;

use super::harness::*;
use crate::clock::now;
use crate::*;

fn entry_at(time: u64, text: &str) -> bytes::Bytes {
    encode(b'S', time, &[text])
}

async fn run_maintenance(topic: &Arc<Topic>, now: u64) {
    let topic = Arc::clone(topic);
    // No ledger is closed, so nothing is deleted.
    let maintain = move || topic.run_maintenance(Retention::default(), now, &|| true);
    tokio::task::spawn_blocking(maintain).await.unwrap().unwrap();
}

async fn set_ttl(harness: &Harness, scope: PolicyScope, seconds: Option<u32>) {
    harness
        .broker
        .change_topic_policy(scope, move |policy| policy.message_ttl_seconds = seconds)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_messages_are_acked_whether_delivered_or_not() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    // Publish times are minutes apart, because nothing expires until its ledger is old enough too.
    let start = now();
    topic.create_subscription("idle", SubscriptionStart::Earliest).await.unwrap();
    let mut client = Client::new(&topic, SubscriptionType::Shared, 2).await;
    publish(
        &topic,
        ["a", "b", "c", "d"].iter().zip(0..).map(|(text, n)| entry_at(start + n * 600_000, text)),
    )
    .await;
    // Two messages are delivered and two are unread.
    for text in ["a", "b"] {
        assert_eq!(texts(&client.next().await.entry), [text]);
    }

    let scope = PolicyScope::Topic(topic.name().clone());
    run_maintenance(&topic, start + 10_000_000).await;
    assert_eq!(backlogs(&topic).await, [4, 4], "nothing may expire without a TTL");
    set_ttl(&harness, scope.clone(), Some(60)).await;
    run_maintenance(&topic, start + 960_000).await;
    assert_eq!(backlogs(&topic).await, [2, 2]);
    run_maintenance(&topic, start + 1_560_000).await;
    assert_eq!(backlogs(&topic).await, [1, 1]);
    // The message that has not expired is still delivered.
    client.consumer.flow(10);
    assert_eq!(client.read(1).await, ["d"]);
    let stats = topic.stats().await.unwrap();
    assert_eq!(stats.subscriptions["s"].total_msg_expired, 3);
    drop((client, topic));

    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    assert_eq!(harness.broker.topic_rule(topic.name()).message_ttl, Some(Duration::from_secs(60)));
    set_ttl(&harness, scope, Some(0)).await;
    assert_eq!(harness.broker.topic_rule(topic.name()).message_ttl, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_does_not_read_from_the_object_store() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    for name in ["idle", "s"] {
        topic.create_subscription(name, SubscriptionStart::Earliest).await.unwrap();
    }
    // The producer's clock is ahead.
    let positions = publish(&topic, ["a", "b", "c"].map(|text| entry_at(now() + 50_000_000, text))).await;
    let (core, offload) = (Arc::clone(topic.core()), &topic.core().context.offloads.store);
    assert!(core.log.roll(core.id, RolloverCondition::Now).unwrap());
    publish(&topic, [entry_at(now() + 50_000_000, "d")]).await;
    // This subscription has read part of the ledger that will exist only in the object store.
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 1).await;
    assert_eq!(client.read(1).await, ["a"]);
    let ledger = positions[0].ledger;
    offload.offload(core.id, ledger, "t", &|_| true).unwrap();
    assert!(offload.drop_local(core.id, ledger, &|| true).unwrap());
    std::fs::rename(harness.dir.path.join(OFFLOAD_DIR), harness.dir.path.join("elsewhere")).unwrap();

    set_ttl(&harness, PolicyScope::Topic(topic.name().clone()), Some(60)).await;
    assert_eq!(backlogs(&topic).await, [4, 3]);
    run_maintenance(&topic, now() + 10_000_000).await;
    assert_eq!(backlogs(&topic).await, [1, 1], "the open ledger's message is too recent by its publish time");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_can_be_skipped_and_expired_on_request() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    topic.create_subscription("idle", SubscriptionStart::Earliest).await.unwrap();
    let mut client = Client::new(&topic, SubscriptionType::Shared, 3).await;
    // All but the last message are an hour old.
    let hour = 3_600_000;
    let times = [now() - hour, now() - hour, now() - hour, now() + hour];
    publish(&topic, ["a", "b", "c", "d"].iter().zip(times).map(|(text, time)| entry_at(time, text))).await;
    let mut read = Vec::new();
    for _ in 0..3 {
        read.push(client.next().await);
    }
    // The skip does not count acknowledged messages, but does count delivered, unacknowledged ones.
    client.ack(read[0].position, None).await;
    topic.skip("s", 1).await.unwrap();
    assert_eq!(backlogs(&topic).await, [4, 2]);
    topic.skip("s", 0).await.unwrap();
    topic.expire_older("idle", Duration::from_secs(7200)).await.unwrap();
    assert_eq!(backlogs(&topic).await, [4, 2]);
    // The ledger must also be older than the limit.
    let written = now();
    while now() <= written {}
    topic.expire_older("idle", Duration::ZERO).await.unwrap();
    assert_eq!(backlogs(&topic).await, [1, 2]);
    topic.skip("s", 100).await.unwrap();
    assert_eq!(backlogs(&topic).await, [1, 0]);
    let stats = topic.stats().await.unwrap();
    assert_eq!(["idle", "s"].map(|name| stats.subscriptions[name].total_msg_expired), [3, 0]);
    let missing = topic.skip("none", 1).await.unwrap_err();
    assert!(matches!(missing, BrokerError::SubscriptionNotFound(_)), "{missing}");
}

/// Returns the backlogs of the subscriptions `idle` and `s`.
async fn backlogs(topic: &Topic) -> [u64; 2] {
    let stats = topic.stats().await.unwrap();
    ["idle", "s"].map(|name| stats.subscriptions[name].msg_backlog)
}
