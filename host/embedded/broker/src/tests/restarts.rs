//! Tests for clients of filtered subscriptions that outlive a broker restart.

use weir_filter::OnFailure;

use weir_filter::Target;

use super::harness::*;
use crate::*;

#[tokio::test(flavor = "multi_thread")]
async fn clients_last_cumulative_ack_is_remembered_across_restart() {
    let (harness, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, ["tomorrow", "a", "b"].map(single)).await;
    let mut client = Client::new(&topic, SubscriptionType::Failover, 1).await;
    assert_eq!(client.next().await.position, positions[1]);
    client.ack_up_to(positions[1]).await;
    // Closing another consumer with the same name must not affect this one.
    Client::new(&topic, SubscriptionType::Failover, 0).await.consumer.mark_closed_by_client();
    client.ack(positions[1], None).await;
    drop((client, topic));
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    harness.remove_binding(&Target::Topic(topic.name().clone()), Some("s"));
    let mut last = positions[2];
    // The second consumer has the same name but is a different client.
    for backlog in [1, 0] {
        let mut client = Client::new(&topic, SubscriptionType::Exclusive, 2).await;
        assert_eq!([client.next().await.position, client.next().await.position], [positions[0], last]);
        client.ack_up_to(last).await;
        assert_eq!(until(&topic, |_| true).await.msg_backlog, backlog);
        client.consumer.mark_closed_by_client();
        last = publish(&topic, [single("c")]).await[0];
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cumulative_ack_covers_everything_if_nothing_was_withheld() {
    let (harness, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [single("a"), batch(&["b", "no"]), single("c"), single("d")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    while client.next().await.position < positions[2] {}
    drop((client, topic));
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 0).await;
    client.ack_up_to(positions[2]).await;
    client.consumer.flow(100);
    assert_eq!(client.read(1).await, ["d"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn index_acks_apply_to_a_batch_that_was_never_delivered_before() {
    let (harness, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [batch(&["no", "a", "b"]), batch(&["no", "c", "d"])]).await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 1).await;
    client.next().await;
    harness.broker.unload_topic(topic.name()).await.unwrap();
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 100).await;
    for position in positions {
        assert_eq!(client.next().await.position, position);
        client.ack(position, Some(vec![1])).await;
    }
    client.consumer.redeliver(None);
    assert_eq!(
        client.read(2).await,
        ["a", "b", "d"],
        "the first batch's ack may refer to a different batch format"
    );
}

/// To acknowledge part of a batch cumulatively, clients acknowledge up to the preceding entry.
#[tokio::test(flavor = "multi_thread")]
async fn messages_withheld_after_restart_are_not_treated_as_sent_before_it() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    topic.create_subscription("s", SubscriptionStart::Earliest).await.unwrap();
    let positions = publish(&topic, [single("tomorrow0"), single("tomorrow1"), batch(&["a", "b"])]).await;
    drop(topic);
    let harness = harness.restart().await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.next().await.position, positions[2]);
    client.ack_up_to(positions[1]).await;
    assert_eq!(until(&topic, |_| true).await.msg_backlog, 4);
}
