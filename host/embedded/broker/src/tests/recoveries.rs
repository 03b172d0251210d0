//! Tests of the broker's part in a recovery: what it remembers, what it holds back during a pause, and releases from quarantine.

use std::sync::Arc;

use weir_filter::control::{Control, Pause, subscriber};
use weir_filter::recovery::{PartitionRecovery, Phase, RunningRecovery, Since};
use weir_filter::{OnFailure, Spans, Target};
use weir_pipeline::ResumePoint;
use weir_types::position::next;
use weir_types::{MessagePosition, Position, SeekTo};

use super::harness::*;
use crate::*;

/// Returns the indexes that are remembered of an entry with up to three messages.
fn remembered(harness: &Harness, topic: &Topic, position: Position) -> Vec<u32> {
    let all = harness.bindings.acknowledgements().recall(topic.name(), "s", Since::Generation(0));
    (0..3).filter(|&index| all.contains(MessagePosition { position, index })).collect()
}

fn control(harness: &Harness, topic: &Topic, pause: Option<Pause>, recovery: Option<RunningRecovery>) {
    let (subscriber, recovery) = (subscriber(topic.name(), "s"), recovery.map(Arc::new));
    harness.bindings.replace_controls([Control { subscriber, pause, recovery }]);
}

fn recovery(topic: &Topic, start: Position, end: Position, skipped: Spans) -> RunningRecovery {
    RunningRecovery::delivering(
        0,
        [(topic.name().clone(), PartitionRecovery::new(start, end, skipped))].into(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_starts_with_the_first_filter_and_outlasts_it() {
    let harness = Harness::new().await;
    let topic = harness.topic("t").await;
    let at = publish(&topic, [batch(&["a", "b", "c"]), batch(&["d", "e", "f"])]).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    client.read(1).await;
    client.next().await;
    assert!(!harness.bindings.acknowledgements().knows(topic.name(), "s"));

    harness.bind("t", OnFailure::Withhold);
    client.ack(at[1], None).await;
    assert_eq!(remembered(&harness, &topic, at[1]), [0, 1, 2]);
    let filtered = publish(&topic, [batch(&["no", "g", "h"])]).await[0];
    client.next().await;
    client.ack(filtered, Some(vec![1])).await;
    assert_eq!(remembered(&harness, &topic, filtered), [1]);
    client.ack(filtered, None).await;
    assert_eq!(remembered(&harness, &topic, filtered), [1, 2]);

    harness.remove_binding(&Target::Topic(topic.name().clone()), Some("s"));
    drop(client);
    let unfiltered = publish(&topic, [batch(&["no", "i", "j"])]).await[0];
    Client::new(&topic, SubscriptionType::Exclusive, 100).await.read(1).await;
    assert_eq!(remembered(&harness, &topic, unfiltered), [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_that_a_client_may_acknowledge_unseen_is_not_remembered() {
    for reason in ["unreadable", "sought", "returned", "crash"] {
        let (mut harness, mut topic) = filtered(OnFailure::Withhold).await;
        let doubtful = publish(&topic, [batch(&["a", "b", "c"])]).await[0];
        let mut options = options(SubscriptionType::Exclusive);
        match reason {
            "sought" => {
                let point = ResumePoint { position: doubtful, slots: 0, prefers_mask: false };
                options.last_seek = LastSeek::Known(Some(point));
            }
            "returned" => {
                control(
                    &harness,
                    &topic,
                    None,
                    Some(recovery(&topic, doubtful, next(doubtful), Spans::default())),
                );
            }
            "crash" => {
                let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
                client.next().await;
                drop((client, topic));
                harness = harness.restart().await;
                topic = harness.topic("t").await;
            }
            _ => {}
        }
        let later = publish(&topic, [batch(&["d", "e", "f"])]).await[0];
        let mut client = Client::with(&topic, options, 100).await;
        assert_eq!([client.next().await.position, client.next().await.position], [doubtful, later]);
        if reason == "unreadable" {
            client.consumer.mark_unseen(&[Ack { position: doubtful, unacked: None, batch_size: None }]);
        }
        let held = harness.bindings.acknowledgements().unacknowledged(topic.name(), "s");
        assert_eq!(
            held,
            Spans::of_entries(doubtful, next(doubtful)).union(&Spans::of_entries(later, next(later)))
        );
        client.ack_up_to(later).await;
        let found = [doubtful, later].map(|position| remembered(&harness, &topic, position));
        assert_eq!(found, [vec![], vec![0, 1, 2]], "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn release_during_a_recovery_is_delivered_and_does_not_end_the_skipping() {
    let harness = Harness::with(2, 100).await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    let at = publish(&topic, ["bad", "no", "a", "b"].map(single)).await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(2).await, ["a", "b"]);
    harness.remove_binding(&Target::Topic(topic.name().clone()), Some("s"));

    let running = recovery(&topic, at[1], next(at[3]), Spans::of_messages([(at[0], None), (at[2], None)]));
    control(&harness, &topic, None, Some(RunningRecovery { phase: Phase::Moving, ..running.clone() }));
    let refusal = topic.release("s", QuarantineSelection::All).await.unwrap_err();
    assert!(matches!(refusal, BrokerError::NotAllowed(_)), "{refusal}");
    topic.seek("s", SeekTo::Position(at[1])).await.unwrap();
    control(&harness, &topic, None, Some(running));
    assert_eq!(topic.release("s", QuarantineSelection::All).await.unwrap(), 1);
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    assert_eq!(client.read(3).await, ["bad", "no", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn redelivery_requests_during_a_pause_do_not_count() {
    for kind in ALL_KINDS {
        let (harness, topic) = filtered(OnFailure::Withhold).await;
        let mut client = Client::new(&topic, *kind, 100).await;
        control(&harness, &topic, Some(Pause { by: "ops".to_owned(), since: 0 }), None);
        let at = publish(&topic, [single("a")]).await;
        until(&topic, |stats| stats.paused.is_some()).await;
        client.consumer.redeliver(None);
        client.consumer.redeliver(Some(&at));
        control(&harness, &topic, None, None);
        let delivery = client.next().await;
        assert_eq!((delivery.position, delivery.redelivery_count), (at[0], 0), "{kind:?}");
    }
}
