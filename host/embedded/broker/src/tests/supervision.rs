//! Tests of a panic in a subscription's task.

use std::sync::atomic::{AtomicBool, Ordering};

use super::harness::*;
use crate::fault_points::{FaultHook, FaultPoint};
use crate::*;

#[tokio::test(flavor = "multi_thread")]
async fn panic_stops_one_subscription_with_a_reason_and_keeps_its_backlog() {
    let is_armed = AtomicBool::new(true);
    let hook = FaultHook::new(move |point| {
        assert!(
            point != FaultPoint::BeforeDispatch || !is_armed.swap(false, Ordering::SeqCst),
            "a planted bug"
        );
    });
    let harness = Harness::open(TestDir::new(), 0, 100, hook).await;
    let topic = harness.topic("t").await;
    let other =
        || ConsumerOptions { subscription: "other".to_owned(), ..options(SubscriptionType::Exclusive) };
    let mut bystander = Client::with(&topic, other(), 0).await;
    let client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    publish(&topic, [single("a")]).await;

    let stats = until(&topic, |stats| stats.paused.is_some() && stats.consumers.is_empty()).await;
    let reason = stats.paused.unwrap().reason;
    assert!(reason.ends_with("`pulsar-admin topics unload persistent://public/default/t`"), "{reason}");
    drop(client);
    let refusal = topic.subscribe(options(SubscriptionType::Exclusive)).await.err().unwrap();
    assert!(refusal.to_string().contains(&reason), "{refusal}");
    bystander.consumer.flow(1);
    assert_eq!(bystander.read(1).await, ["a"]);

    harness.broker.unload_topic(topic.name()).await.unwrap();
    let topic = harness.topic("t").await;
    assert_eq!(Client::new(&topic, SubscriptionType::Exclusive, 100).await.read(1).await, ["a"]);
}
