//! Tests for exclusive producer access modes.

use std::sync::Arc;

use tokio::time::timeout;

use super::rig::*;
use crate::*;

async fn topic(rig: &Rig) -> Arc<Topic> {
    rig.broker.topic(&TopicName::new("t").unwrap(), true).await.unwrap()
}

async fn admit(
    topic: &Arc<Topic>,
    name: &str,
    access: AccessMode,
    epoch: Option<u64>,
) -> Result<Admitted, BrokerError> {
    let name = Some(name.to_owned());
    topic.admit(ProducerOptions { name, access, epoch, ..ProducerOptions::default() }).await
}

fn now(admitted: Result<Admitted, BrokerError>) -> Producer {
    match admitted.unwrap() {
        Admitted::Now(producer) => producer,
        Admitted::Later(queued) => panic!("{} was queued instead of admitted", queued.name()),
    }
}

fn later(admitted: Result<Admitted, BrokerError>) -> Queued {
    match admitted.unwrap() {
        Admitted::Now(producer) => panic!("{} was admitted instead of queued", producer.name()),
        Admitted::Later(queued) => queued,
    }
}

#[track_caller]
fn is_fenced<T>(result: Result<T, BrokerError>) {
    assert!(matches!(result.err(), Some(BrokerError::ProducerFenced(_))));
}

#[track_caller]
fn is_busy<T>(result: Result<T, BrokerError>) {
    assert!(matches!(result.err(), Some(BrokerError::ProducerBusy(_))));
}

use AccessMode::{Exclusive, ExclusiveWithFencing, Shared, WaitForExclusive};

#[tokio::test(flavor = "multi_thread")]
async fn exclusive_producer_excludes_others() {
    let rig = Rig::new().await;
    let topic = topic(&rig).await;
    let first = now(admit(&topic, "first", Exclusive, None).await);
    assert_eq!(first.epoch(), Some(0));
    is_busy(admit(&topic, "other", Shared, None).await);
    is_fenced(admit(&topic, "other", Exclusive, None).await);
    drop(first);
    let shared = now(admit(&topic, "other", Shared, None).await);
    assert_eq!(shared.epoch(), None);
    is_fenced(admit(&topic, "first", Exclusive, None).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_producers_are_admitted_in_order_when_the_topic_is_free() {
    let rig = Rig::new().await;
    let topic = topic(&rig).await;
    let shared = now(admit(&topic, "shared", Shared, None).await);
    let given_up = later(admit(&topic, "a", WaitForExclusive, None).await);
    let second = later(admit(&topic, "b", WaitForExclusive, None).await);
    let third = later(admit(&topic, "c", WaitForExclusive, None).await);
    assert_eq!(topic.stats().await.unwrap().waiting_publishers, 3);
    is_busy(admit(&topic, "d", Shared, None).await);
    drop(given_up);
    drop(shared);
    let second = timeout(PATIENCE, second.ready()).await.unwrap().unwrap();
    assert_eq!((second.name(), second.epoch()), ("b", Some(0)));
    second.publish(single("a"), 1).await.unwrap();
    drop(second);
    let third = timeout(PATIENCE, third.ready()).await.unwrap().unwrap();
    assert_eq!((third.name(), third.epoch()), ("c", Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_producer_cannot_publish_or_reconnect() {
    let rig = Rig::new().await;
    let before = topic(&rig).await;
    let old = now(admit(&before, "old", Exclusive, None).await);
    let waiting = later(admit(&before, "waiting", WaitForExclusive, None).await);
    old.publish(single("a"), 1).await.unwrap();
    let new = now(admit(&before, "new", ExclusiveWithFencing, None).await);
    assert_eq!(new.epoch(), Some(1));
    timeout(PATIENCE, old.closed()).await.unwrap();
    old.publish(single("b"), 1).await.unwrap_err();
    is_fenced(timeout(PATIENCE, waiting.ready()).await.unwrap());
    is_fenced(admit(&before, "old", ExclusiveWithFencing, old.epoch()).await);
    new.publish(single("c"), 1).await.unwrap();
    drop((old, new, before));

    // The fenced producer is also rejected after a restart, even though the topic has no producer.
    let rig = rig.restart().await;
    let after = topic(&rig).await;
    is_fenced(admit(&after, "old", Exclusive, Some(0)).await);
    let new = now(admit(&after, "new", Exclusive, Some(1)).await);
    assert_eq!(new.epoch(), Some(1));
    // The producer reconnects before the broker has noticed that its old connection is dead.
    let again = now(admit(&after, "new", Exclusive, Some(1)).await);
    timeout(PATIENCE, new.closed()).await.unwrap();
    new.publish(single("d"), 1).await.unwrap_err();
    again.publish(single("e"), 1).await.unwrap();
}
