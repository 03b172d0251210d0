//! Tests for exclusive producer access modes.

use std::sync::Arc;

use tokio::time::timeout;

use weir_types::TopicName;

use super::harness::*;
use crate::*;

async fn topic(harness: &Harness) -> Arc<Topic> {
    harness.broker.topic(&TopicName::new("t").unwrap(), true).await.unwrap()
}

async fn admit(
    topic: &Arc<Topic>,
    name: &str,
    access: AccessMode,
    epoch: Option<u64>,
) -> Result<Admission, BrokerError> {
    let name = Some(name.to_owned());
    topic.admit(ProducerOptions { name, access, epoch, ..ProducerOptions::default() }).await
}

fn expect_admitted(admitted: Result<Admission, BrokerError>) -> Producer {
    match admitted.unwrap() {
        Admission::Connected(producer) => producer,
        Admission::Queued(queued) => panic!("{} was queued instead of admitted", queued.name()),
    }
}

fn expect_queued(admitted: Result<Admission, BrokerError>) -> QueuedProducer {
    match admitted.unwrap() {
        Admission::Connected(producer) => panic!("{} was admitted instead of queued", producer.name()),
        Admission::Queued(queued) => queued,
    }
}

#[track_caller]
fn assert_fenced<T>(result: Result<T, BrokerError>) {
    assert!(matches!(result.err(), Some(BrokerError::ProducerFenced(_))));
}

#[track_caller]
fn assert_busy<T>(result: Result<T, BrokerError>) {
    assert!(matches!(result.err(), Some(BrokerError::ProducerBusy(_))));
}

use AccessMode::{Exclusive, ExclusiveWithFencing, Shared, WaitForExclusive};

#[tokio::test(flavor = "multi_thread")]
async fn exclusive_producer_excludes_others() {
    let harness = Harness::new().await;
    let topic = topic(&harness).await;
    let first = expect_admitted(admit(&topic, "first", Exclusive, None).await);
    assert_eq!(first.epoch(), Some(0));
    assert_busy(admit(&topic, "other", Shared, None).await);
    assert_fenced(admit(&topic, "other", Exclusive, None).await);
    drop(first);
    let shared = expect_admitted(admit(&topic, "other", Shared, None).await);
    assert_eq!(shared.epoch(), None);
    assert_fenced(admit(&topic, "first", Exclusive, None).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_producers_are_admitted_in_order_when_the_topic_is_free() {
    let harness = Harness::new().await;
    let topic = topic(&harness).await;
    let shared = expect_admitted(admit(&topic, "shared", Shared, None).await);
    let cancelled = expect_queued(admit(&topic, "a", WaitForExclusive, None).await);
    let second = expect_queued(admit(&topic, "b", WaitForExclusive, None).await);
    let third = expect_queued(admit(&topic, "c", WaitForExclusive, None).await);
    assert_eq!(topic.stats().await.unwrap().waiting_publishers, 3);
    assert_busy(admit(&topic, "d", Shared, None).await);
    drop(cancelled);
    drop(shared);
    let second = timeout(TEST_TIMEOUT, second.ready()).await.unwrap().unwrap();
    assert_eq!((second.name(), second.epoch()), ("b", Some(0)));
    second.publish_reserved(None, single("a"), 1).await.unwrap();
    drop(second);
    let third = timeout(TEST_TIMEOUT, third.ready()).await.unwrap().unwrap();
    assert_eq!((third.name(), third.epoch()), ("c", Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_producer_cannot_publish_or_reconnect() {
    let harness = Harness::new().await;
    let before = topic(&harness).await;
    let old = expect_admitted(admit(&before, "old", Exclusive, None).await);
    let waiting = expect_queued(admit(&before, "waiting", WaitForExclusive, None).await);
    old.publish_reserved(None, single("a"), 1).await.unwrap();
    let new = expect_admitted(admit(&before, "new", ExclusiveWithFencing, None).await);
    assert_eq!(new.epoch(), Some(1));
    timeout(TEST_TIMEOUT, old.closed()).await.unwrap();
    old.publish_reserved(None, single("b"), 1).await.unwrap_err();
    assert_fenced(timeout(TEST_TIMEOUT, waiting.ready()).await.unwrap());
    assert_fenced(admit(&before, "old", ExclusiveWithFencing, old.epoch()).await);
    new.publish_reserved(None, single("c"), 1).await.unwrap();
    drop((old, new, before));

    // The fenced producer is also rejected after a restart, even though the topic has no producer.
    let harness = harness.restart().await;
    let after = topic(&harness).await;
    assert_fenced(admit(&after, "old", Exclusive, Some(0)).await);
    let new = expect_admitted(admit(&after, "new", Exclusive, Some(1)).await);
    assert_eq!(new.epoch(), Some(1));
    // The producer reconnects before the broker has noticed that its old connection is dead.
    let again = expect_admitted(admit(&after, "new", Exclusive, Some(1)).await);
    timeout(TEST_TIMEOUT, new.closed()).await.unwrap();
    new.publish_reserved(None, single("d"), 1).await.unwrap_err();
    again.publish_reserved(None, single("e"), 1).await.unwrap();
}
