//! Tests for a filter that hangs in a call: what is blocked, what is reported, and how a replacement takes
//! over.

use std::sync::Arc;

use weir_filter::OnFailure;

use weir_filter::Target;

use super::harness::*;
use crate::*;

/// Creates a subscription whose filter hangs on the second of three messages.
async fn with_hung_filter(on_failure: OnFailure) -> (Harness, Arc<Topic>, Client) {
    let harness = Harness::with_short_hang_timeout().await;
    harness.bind("t", on_failure);
    let topic = harness.topic("t").await;
    publish(&topic, ["a", "hang0", "b"].map(single)).await;
    let client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    (harness, topic, client)
}

async fn until_paused(topic: &Topic) -> String {
    let stats = until(topic, |stats| stats.paused.is_some()).await;
    assert_eq!(stats.msg_backlog, 3, "nothing may be acknowledged while the filter hangs");
    stats.paused.unwrap().reason
}

#[tokio::test(flavor = "multi_thread")]
async fn replacement_filter_resumes_without_loss_or_duplicates() {
    let (harness, topic, mut client) = with_hung_filter(OnFailure::Withhold).await;
    let reason = until_paused(&topic).await;
    let version = env!("CARGO_PKG_VERSION");
    assert!(reason.starts_with(&format!("test.Words (version {version}) hangs in a call")), "{reason}");
    assert!(
        reason.contains("weir extension rollback test.Words"),
        "the reason must name the remedy: {reason}"
    );
    let metrics = harness.broker.metrics();
    assert_eq!((harness.broker.context().workers.n_blocked(), metrics.paused_subscriptions), (1, 1));

    let successor = Arc::new(EvaluatedTexts::default());
    successor.unblock();
    harness.extensions.put_builtin(words(&successor).with_version("2"));
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!(
        (stats.paused, harness.broker.context().workers.n_blocked()),
        (None, 1),
        "the worker must still be blocked"
    );
    // The hung call now returns, and its verdicts are discarded.
    harness.evaluated.unblock();
    publish(&topic, ["no1", "c"].map(single)).await;
    assert_eq!(client.read(1).await, ["c"]);
    assert_eq!(*successor.0.lock(), ["a", "hang0", "b", "no1", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn verdicts_of_a_call_that_finally_returns_are_used() {
    let (harness, topic, mut client) = with_hung_filter(OnFailure::Discard).await;
    until_paused(&topic).await;
    harness.evaluated.unblock();
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.paused, stats.filter.accepted), (None, 3));
    assert_eq!(harness.evaluated.times("b"), 1, "no message may be evaluated twice");
}

#[tokio::test(flavor = "multi_thread")]
async fn deliver_policy_bypasses_a_hung_filter_until_it_returns() {
    let (harness, topic, mut client) = with_hung_filter(OnFailure::Deliver).await;
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    publish(&topic, [single("no1")]).await;
    assert_eq!(client.read(1).await, ["no1"], "must bypass the filter");
    let stats = until(&topic, |stats| stats.msg_backlog == 0).await;
    assert_eq!((stats.filter.failed_delivered, stats.paused), (4, None));
    assert!(stats.filter.last_failure.unwrap().contains("hangs in a call"));
    harness.evaluated.unblock();
    while harness.broker.context().workers.n_blocked() > 0 {
        tokio::task::yield_now().await;
    }
    // The hung call's batch completes shortly after its worker is free. Only then is the filter called again.
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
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
    let (harness, topic, mut client) = with_hung_filter(OnFailure::Withhold).await;
    until_paused(&topic).await;
    let target = Target::Topic(topic.name().clone());
    harness.remove_binding(&target, Some("s"));
    assert_eq!(client.read(3).await, ["a", "hang0", "b"]);
    harness.bind("t", OnFailure::Withhold);
    publish(&topic, [single("hang1")]).await;
    until(&topic, |stats| stats.paused.is_some()).await;
    harness.broker.drain().await;
    harness.evaluated.unblock();
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_on_the_only_worker_does_not_block_a_quiet_topic() {
    let harness = Harness::with_one_thread().await;
    for topic in ["busy", "quiet"] {
        harness.bind(topic, OnFailure::Withhold);
    }
    let (busy, quiet) = (harness.topic("busy").await, harness.topic("quiet").await);
    let mut client = Client::new(&quiet, SubscriptionType::Exclusive, 100).await;
    // A filter runs on a dedicated thread until it has returned its first verdict.
    publish(&quiet, [single("a")]).await;
    assert_eq!(client.read(1).await, ["a"]);

    publish(&busy, ["hang0"].into_iter().chain(["no"; 1000]).map(single)).await;
    let _scanning = Client::new(&busy, SubscriptionType::Exclusive, 100).await;
    while harness.evaluated.times("hang0") == 0 {
        tokio::task::yield_now().await;
    }
    publish(&quiet, [single("b")]).await;
    assert_eq!(client.read(1).await, ["b"]);
    harness.evaluated.unblock();
}
