//! Tests of consumers that are assumed to acknowledge by index, as Java from 4.1.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_filter::OnFailure;

use super::harness::*;
use crate::*;

async fn java(topic: &Arc<Topic>, kind: SubscriptionType) -> Client {
    let options = ConsumerOptions {
        partial_batches: MASKED,
        index_acked_batches: MASKED,
        assumes_index_acks: true,
        keeps_masked_timers: true,
        ..options(kind)
    };
    Client::with(topic, options, 100).await
}

/// Lets the silence last for longer than any resend waits.
fn wait_an_hour(topic: &Topic) {
    let subscription = topic.subscription("s").unwrap();
    subscription.state.lock().start_resends(Instant::now() + Duration::from_secs(3600));
    subscription.wake_dispatcher();
}

/// Returns the slots of the next delivery, with `-` for an empty one.
async fn slots(client: &mut Client) -> String {
    texts(&client.next().await.entry).iter().map(|text| if text.is_empty() { "-" } else { text }).collect()
}

async fn warning(topic: &Topic) -> String {
    until(topic, |_| true).await.warning.unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_that_acknowledges_by_index_gets_only_masked_batches() {
    let (harness, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [batch(&["no", "a", "b"])]).await;
    let mut client = java(&topic, SubscriptionType::Shared).await;
    assert_eq!(slots(&mut client).await, "-ab-");
    client.ack(positions[0], Some(vec![0, 2, 3])).await;
    wait_an_hour(&topic);
    publish(&topic, [batch(&["no", "c"])]).await;
    assert_eq!(slots(&mut client).await, "-c");
    assert_eq!(warning(&topic).await, "");

    drop((client, topic));
    let harness = harness.restart().await;
    let mut client = java(&harness.topic("t").await, SubscriptionType::Shared).await;
    assert_eq!(visible(&client.next().await), (vec!["b".to_owned()], vec![2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_without_index_acks_empties_its_backlog_after_a_resend() {
    for kind in ALL_KINDS {
        let (_harness, topic) = filtered(OnFailure::Withhold).await;
        let positions = publish(&topic, [batch(&["no", "a"]), batch(&["no", "b", "no"])]).await;
        let mut client = java(&topic, *kind).await;
        assert_eq!([slots(&mut client).await, slots(&mut client).await], ["-a-", "-b-"]);
        wait_an_hour(&topic);
        assert_eq!(slots(&mut client).await, "bb");
        client.ack(positions[1], None).await;
        assert_eq!(slots(&mut client).await, "aa");
        client.ack(positions[0], None).await;
        let later = publish(&topic, [batch(&["no", "c", "d"])]).await;
        assert_eq!(slots(&mut client).await, "cd");
        assert!(warning(&topic).await.contains("weir.batch-index-ack=false"));

        // The conclusion was wrong. A batch keeps the numbering that the client has, and new ones are masked.
        client.ack(later[0], Some(vec![1])).await;
        client.consumer.redeliver(None);
        assert_eq!(visible(&client.next().await), (vec!["d".to_owned()], vec![1]));
        client.ack(later[0], None).await;
        until(&topic, |stats| stats.msg_backlog == 0).await;
        publish(&topic, [batch(&["no", "e"])]).await;
        assert_eq!(slots(&mut client).await, "-e");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resend_goes_to_the_silent_consumer_and_outlives_a_batch_that_has_moved() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [batch(&["no", "a"]), batch(&["no", "b"])]).await;
    let mut silent = java(&topic, SubscriptionType::Shared).await;
    assert_eq!([slots(&mut silent).await, slots(&mut silent).await], ["-a-", "-b-"]);
    let preferred = ConsumerOptions { priority: -1, ..options(SubscriptionType::Shared) };
    let mut other = Client::with(&topic, preferred, 100).await;
    silent.consumer.redeliver(Some(&positions[1..]));
    assert_eq!(other.read(1).await, ["b"]);
    wait_an_hour(&topic);
    assert_eq!(slots(&mut silent).await, "aa");
    silent.ack(positions[0], None).await;
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_close_gives_the_next_consumer_rewritten_batches_unless_one_has_acknowledged_by_index() {
    for (acks_by_index, expected) in [(false, "b"), (true, "-b-")] {
        let (_harness, topic) = filtered(OnFailure::Withhold).await;
        let positions = publish(&topic, [batch(&["no", "a"]), batch(&["no", "b"])]).await;
        let mut first = java(&topic, SubscriptionType::Exclusive).await;
        first.next().await;
        first.ack(positions[0], acks_by_index.then(|| vec![0, 2])).await;
        drop(first);
        let mut second = java(&topic, SubscriptionType::Exclusive).await;
        second.next().await;
        second.consumer.mark_closed_by_client();
        drop(second);
        assert_eq!(slots(&mut java(&topic, SubscriptionType::Exclusive).await).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_a_timeout_may_have_caused_gets_a_warning() {
    for kind in [SubscriptionType::Shared, SubscriptionType::Exclusive] {
        let (_harness, topic) = filtered(OnFailure::Withhold).await;
        let positions = publish(&topic, [batch(&["no", "a"])]).await;
        let mut client = java(&topic, kind).await;
        let request = |client: &Client| client.consumer.redeliver(kind.is_shared().then_some(&positions[..]));
        client.next().await;
        request(&client);
        client.next().await;
        assert_eq!(warning(&topic).await, "");
        client.ack(positions[0], Some(vec![0, 2])).await;
        request(&client);
        assert!(warning(&topic).await.contains("ackTimeout"));
    }
}
