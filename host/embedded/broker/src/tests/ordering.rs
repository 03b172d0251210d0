//! Tests of the order on non-durable Exclusive and Failover subscriptions.

use std::sync::Arc;

use weir_filter::{OnFailure, Target};

use super::harness::*;
use crate::*;

async fn non_durable(topic: &Arc<Topic>, kind: SubscriptionType) -> Client {
    Client::with(topic, ConsumerOptions { durable: false, ..options(kind) }, 100).await
}

async fn with_three_attempts() -> (Harness, Arc<Topic>) {
    let harness = Harness::with(3, 100).await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    (harness, topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_overtakes_a_rescheduled_or_retried_message_and_its_batch_is_not_split() {
    for kind in [SubscriptionType::Exclusive, SubscriptionType::Failover] {
        let (harness, topic) = with_three_attempts().await;
        let entries = [single("later0"), batch(&["a", "sick", "no", "later1", "b"]), single("c")];
        let positions = publish(&topic, entries).await;
        let mut client = non_durable(&topic, kind).await;
        for (position, expected) in positions.into_iter().zip(["later0", "a sick later1 b", "c"]) {
            let delivery = client.next().await;
            assert_eq!((delivery.position, visible(&delivery).0.join(" ")), (position, expected.to_owned()));
        }
        // A filter that accepts only some messages in each attempt would otherwise never let a batch pass.
        assert!(harness.evaluated.times("a") <= 2, "an accepted message keeps its verdict");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rescheduled_message_is_never_skipped() {
    let (harness, topic) = with_three_attempts().await;
    publish(&topic, [single("a"), batch(&["b", "never"]), single("c")]).await;
    let mut client = non_durable(&topic, SubscriptionType::Exclusive).await;
    assert_eq!(client.read(1).await, ["a"]);
    let stats = until(&topic, |stats| stats.paused.is_some() && harness.evaluated.times("never") > 6).await;
    let reason = stats.paused.unwrap().reason;
    assert!(reason.contains("cannot overtake") && reason.contains("test.Words rescheduled it"), "{reason}");
    harness.remove_binding(&Target::Topic(topic.name().clone()), Some("s"));
    assert_eq!(client.read(2).await, ["b", "never", "c"]);
    assert_eq!(until(&topic, |stats| stats.paused.is_none()).await.filter.failed_discarded, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_message_is_skipped_once_its_attempts_are_used_up() {
    let (harness, topic) = with_three_attempts().await;
    publish(
        &topic,
        [single("bad0"), batch(&["a", "endless0", "bad1", "b"]), single("endless1"), single("c")],
    )
    .await;
    let mut client = non_durable(&topic, SubscriptionType::Exclusive).await;
    assert_eq!(client.read(2).await, ["a", "b", "c"]);
    assert_eq!(until(&topic, |stats| stats.msg_backlog == 0).await.filter.failed_discarded, 4);
    until(&topic, |_| harness.broker.metrics().skipped_messages == 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_message_is_skipped_only_once_a_later_one_has_a_verdict() {
    let (harness, topic) = with_three_attempts().await;
    publish(&topic, [single("bad")]).await;
    let mut client = non_durable(&topic, SubscriptionType::Exclusive).await;
    assert_eq!(until(&topic, |_| harness.evaluated.times("bad") > 6).await.filter.failed_discarded, 0);
    publish(&topic, [single("a")]).await;
    assert_eq!(client.read(1).await, ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_subscriptions_continue_past_a_rescheduled_message() {
    for (name, durable, kind) in [
        ("t", true, SubscriptionType::Exclusive),
        ("t", false, SubscriptionType::Shared),
        ("non-persistent://public/default/t", true, SubscriptionType::Exclusive),
    ] {
        let harness = Harness::with(3, 100).await;
        harness.bind(name, OnFailure::Withhold);
        let topic = harness.topic(name).await;
        let mut client = Client::with(&topic, ConsumerOptions { durable, ..options(kind) }, 100).await;
        publish(&topic, ["tomorrow", "a"].map(single)).await;
        assert_eq!(client.read(1).await, ["a"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_that_has_waited_counts_as_the_last_message() {
    let (_harness, topic) = with_three_attempts().await;
    let positions = publish(&topic, [batch(&["a", "later0", "b"])]).await;
    let mut client = non_durable(&topic, SubscriptionType::Exclusive).await;
    let last = client.consumer.topic_bounds().await.unwrap().unwrap().last;
    assert_eq!(last.map(|last| last.position), Some(positions[0]));
    assert_eq!(client.read(1).await, ["a", "later0", "b"]);
}
