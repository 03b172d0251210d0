//! Tests for a filter that hangs in a call: what is blocked, what is reported, and how a replacement takes
//! over.

use std::sync::Arc;

use weir_filter::OnFailure;

use super::rig::*;
use crate::*;

/// Creates a subscription whose filter hangs on the second of three messages.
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
    assert_eq!(stats.msg_backlog, 3, "nothing may be acknowledged while the filter hangs");
    stats.paused.unwrap().reason
}

#[tokio::test(flavor = "multi_thread")]
async fn replacement_filter_resumes_without_loss_or_duplicates() {
    let (rig, topic, mut client) = held(OnFailure::Withhold).await;
    let reason = until_paused(&topic).await;
    let version = env!("CARGO_PKG_VERSION");
    assert!(reason.starts_with(&format!("test.Words (version {version}) does not come back")), "{reason}");
    assert!(
        reason.contains("weir extension rollback test.Words"),
        "the reason must name the remedy: {reason}"
    );
    let figures = rig.broker.figures();
    assert_eq!((figures.held_threads, figures.paused_subscriptions), (1, 1));

    let successor = Arc::new(Judged::default());
    successor.let_go();
    rig.extensions.put_builtin(words(&successor).with_version("2"));
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!(
        (stats.paused, rig.broker.figures().held_threads),
        (None, 1),
        "the worker must still be blocked"
    );
    // The hung call now returns, and its verdicts are discarded.
    rig.judged.let_go();
    publish(&topic, ["no1", "c"].map(single)).await;
    assert_eq!(client.read(1).await, ["c"]);
    assert_eq!(*successor.0.lock(), ["a", "hang0", "b", "no1", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn verdicts_of_a_call_that_finally_returns_are_used() {
    let (rig, topic, mut client) = held(OnFailure::Discard).await;
    until_paused(&topic).await;
    rig.judged.let_go();
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.paused, stats.filter.accepted), (None, 3));
    assert_eq!(rig.judged.times("b"), 1, "no message may be evaluated twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn deliver_policy_bypasses_a_hung_filter_until_it_returns() {
    let (rig, topic, mut client) = held(OnFailure::Deliver).await;
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    publish(&topic, [single("no1")]).await;
    assert_eq!(client.read(1).await, ["no1"], "must bypass the filter");
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.filter.broke_delivered, stats.paused), (4, None));
    assert!(stats.filter.last_failure.unwrap().contains("does not come back"));
    rig.judged.let_go();
    while rig.broker.figures().held_threads > 0 {
        tokio::task::yield_now().await;
    }
    // The hung call's batch completes shortly after its worker is free. Only then is the filter called again.
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        publish(&topic, ["no2", "c"].map(single)).await;
        if client.read(1).await == ["c"] {
            break;
        }
        assert_eq!(client.read(1).await, ["c"]);
        assert!(tokio::time::Instant::now() < deadline, "the filter was never called again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unbind_and_drain_do_not_wait_for_a_hung_filter() {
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
async fn backlog_on_the_only_worker_does_not_block_a_quiet_topic() {
    let rig = Rig::with_one_thread().await;
    for topic in ["busy", "quiet"] {
        rig.bind(topic, OnFailure::Withhold).await;
    }
    let (busy, quiet) = (rig.topic("busy").await, rig.topic("quiet").await);
    let mut client = Client::new(&quiet, SubscriptionType::Exclusive, 100).await;
    // A filter runs on a dedicated thread until it has returned its first verdict.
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
