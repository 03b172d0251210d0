//! Clients of filtered subscriptions that outlive a restart.

use weir_filter::OnFailure;

use super::rig::*;
use crate::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_still_passes_over_what_lies_before_its_cumulative_acknowledgement() {
    let (rig, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, ["tomorrow", "a", "b"].map(single)).await;
    let mut client = Client::new(&topic, SubscriptionType::Failover, 1).await;
    assert_eq!(client.next().await.position, positions[1]);
    client.ack_up_to(positions[1]).await;
    // That one of the same name goes says nothing of this one.
    Client::new(&topic, SubscriptionType::Failover, 0).await.consumer.end();
    client.ack(positions[1], None).await;
    drop((client, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    rig.broker.remove_binding(&Target::Topic(topic.name().clone()), Some("s")).await.unwrap();
    let mut last = positions[2];
    // The second one has the same name, and is another one.
    for backlog in [1, 0] {
        let mut client = Client::new(&topic, SubscriptionType::Exclusive, 2).await;
        assert_eq!([client.next().await.position, client.next().await.position], [positions[0], last]);
        client.ack_up_to(last).await;
        assert_eq!(until(&topic, |_| true).await.msg_backlog, backlog);
        client.consumer.end();
        last = publish(&topic, [single("c")]).await[0];
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cumulative_acknowledgement_covers_all_where_nothing_was_kept_back() {
    let (rig, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [single("a"), batch(&["b", "no"]), single("c"), single("d")]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    while client.next().await.position < positions[2] {}
    drop((client, topic));
    let rig = rig.restart().await;
    let topic = rig.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 0).await;
    client.ack_up_to(positions[2]).await;
    client.consumer.flow(100);
    assert_eq!(client.read(1).await, ["d"]);
    until(&topic, |stats| stats.msg_backlog == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_count_in_a_batch_that_nobody_can_have_had() {
    let (rig, topic) = filtered(OnFailure::Withhold).await;
    let positions = publish(&topic, [batch(&["no", "a", "b"]), batch(&["no", "c", "d"])]).await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 1).await;
    client.next().await;
    rig.broker.unload_topic(topic.name()).await.unwrap();
    let topic = rig.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Shared, 100).await;
    for position in positions {
        assert_eq!(client.next().await.position, position);
        client.ack(position, Some(vec![1])).await;
    }
    client.consumer.redeliver(None);
    assert_eq!(client.read(2).await, ["a", "b", "d"], "the first one may have been meant in another shape");
}

/// For a part of a batch, clients acknowledge up to the entry before it.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_kept_back_after_a_restart_is_not_taken_for_sent_before_it() {
    let rig = Rig::new().await;
    let topic = rig.topic("t").await;
    topic.create_subscription("s", Start::Earliest).await.unwrap();
    let positions = publish(&topic, [single("tomorrow0"), single("tomorrow1"), batch(&["a", "b"])]).await;
    drop(topic);
    let rig = rig.restart().await;
    rig.bind("t", OnFailure::Withhold).await;
    let topic = rig.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.next().await.position, positions[2]);
    client.ack_up_to(positions[1]).await;
    assert_eq!(until(&topic, |_| true).await.msg_backlog, 4);
}
