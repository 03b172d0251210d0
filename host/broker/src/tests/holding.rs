//! A filter that does not come back from a call: who waits for it, who is told, and what comes in its place.

use std::sync::Arc;

use weir_filter::OnFailure;

use super::rig::*;
use crate::*;

/// A subscription whose filter has just been held by the second of three messages.
async fn held(on_failure: OnFailure) -> (Rig, Arc<Topic>, Client) {
    let rig = Rig::impatient().await;
    rig.bind("t", on_failure).await;
    let topic = rig.topic("t").await;
    publish(&topic, ["a", "hang0", "b"].map(single)).await;
    let client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    (rig, topic, client)
}

async fn until_paused(topic: &Topic) -> String {
    let stats = until(topic, |stats| stats.paused.is_some()).await;
    assert_eq!(stats.msg_backlog, 3, "nothing is acknowledged meanwhile");
    stats.paused.unwrap().reason
}

#[tokio::test(flavor = "multi_thread")]
async fn what_comes_in_its_place_goes_on_and_nothing_is_lost_or_comes_twice() {
    let (rig, topic, mut client) = held(OnFailure::Withhold).await;
    let reason = until_paused(&topic).await;
    let version = env!("CARGO_PKG_VERSION");
    assert!(reason.starts_with(&format!("test.Words (version {version}) does not come back")), "{reason}");
    assert!(reason.contains("weir extension rollback test.Words"), "it says what to do: {reason}");
    let figures = rig.broker.figures();
    assert_eq!((figures.held_threads, figures.paused_subscriptions), (1, 1));

    let successor = Arc::new(Judged::default());
    successor.let_go();
    rig.extensions.put_builtin(words(&successor).with_version("2"));
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.paused, rig.broker.figures().held_threads), (None, 1), "its thread is still held");
    // What it says now is said to nobody.
    rig.judged.let_go();
    publish(&topic, ["no1", "c"].map(single)).await;
    assert_eq!(client.read(1).await, ["c"]);
    assert_eq!(*successor.0.lock(), ["a", "hang0", "b", "no1", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_comes_back_is_heard() {
    let (rig, topic, mut client) = held(OnFailure::Discard).await;
    until_paused(&topic).await;
    rig.judged.let_go();
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.paused, stats.filter.accepted), (None, 3));
    assert_eq!(rig.judged.times("b"), 1, "nothing is judged twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_policy_to_deliver_messages_pass_it_until_it_comes_back() {
    let (rig, topic, mut client) = held(OnFailure::Deliver).await;
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    publish(&topic, [single("no1")]).await;
    assert_eq!(client.read(1).await, ["no1"], "unjudged");
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.filter.broke_delivered, stats.paused), (4, None));
    assert!(stats.filter.last_failure.unwrap().contains("does not come back"));
    rig.judged.let_go();
    while rig.broker.figures().held_threads > 0 {
        tokio::task::yield_now().await;
    }
    // Its batch comes a moment after its thread is free; then it is asked again.
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        publish(&topic, ["no2", "c"].map(single)).await;
        if client.read(1).await == ["c"] {
            break;
        }
        assert_eq!(client.read(1).await, ["c"]);
        assert!(tokio::time::Instant::now() < deadline, "it is not asked again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unbinding_it_or_stopping_does_not_wait_for_it() {
    let (rig, topic, mut client) = held(OnFailure::Withhold).await;
    until_paused(&topic).await;
    let target = Target::Topic(topic.name().clone());
    rig.broker.remove_binding(&target, Some("s")).await.unwrap();
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    rig.bind("t", OnFailure::Withhold).await;
    publish(&topic, [single("hang1")]).await;
    until(&topic, |stats| stats.paused.is_some()).await;
    rig.broker.drain().await;
    rig.judged.let_go();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_keeps_the_only_thread_holds_up_no_quiet_topic() {
    let rig = Rig::with_one_thread().await;
    for topic in ["busy", "quiet"] {
        rig.bind(topic, OnFailure::Withhold).await;
    }
    let (busy, quiet) = (rig.topic("busy").await, rig.topic("quiet").await);
    let mut client = Client::new(&quiet, SubscriptionType::Exclusive, 100).await;
    // A filter that has yet to give a verdict has a thread of its own.
    publish(&quiet, [single("a")]).await;
    assert_eq!(client.read(1).await, ["a"]);

    publish(&busy, ["hang0"].into_iter().chain(["no"; 1000]).map(single)).await;
    let _scanning = Client::new(&busy, SubscriptionType::Exclusive, 100).await;
    while rig.judged.times("hang0") == 0 {
        tokio::task::yield_now().await;
    }
    publish(&quiet, [single("b")]).await;
    assert_eq!(client.read(1).await, ["b"]);
    rig.judged.let_go();
}
