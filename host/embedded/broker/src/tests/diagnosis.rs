//! Delivery diagnosis tests, covering each state that a message can be in.

use std::sync::Arc;

use weir_filter::OnFailure;
use weir_inspect::{OutcomeKind, Reevaluation};
use weir_types::{MessagePosition, Position, SeekTo};

use super::harness::*;
use crate::*;

async fn state(topic: &Topic, position: Position, index: Option<u32>) -> DeliveryState {
    topic.diagnose("s", position, index).await.unwrap().state
}

/// Returns the single filter's verdicts on a message, most recent first.
async fn verdicts(topic: &Topic, position: Position, index: Option<u32>) -> Vec<&'static str> {
    let diagnosis = topic.diagnose("s", position, index).await.unwrap();
    assert!(diagnosis.decisions.iter().all(|decision| decision.filters[0].class.as_str() == "test.Words"));
    diagnosis.decisions.iter().map(|decision| decision.verdicts().next().unwrap().1).collect()
}

/// Starts a broker that quarantines a message after two attempts.
async fn withholding() -> (Harness, Arc<Topic>) {
    let harness = Harness::with(2, 100).await;
    harness.bind("t", OnFailure::Withhold);
    let topic = harness.topic("t").await;
    (harness, topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn diagnosis_reports_each_messages_state_and_verdicts() {
    let (harness, topic) = withholding().await;
    let old = publish(&topic, [single("old")]).await[0];
    let options = ConsumerOptions { start: SubscriptionStart::Latest, ..options(SubscriptionType::Shared) };
    let mut client = Client::with(&topic, options, 0).await;
    let sent = [single("no1"), batch(&["no2", "a"]), single("bad1"), single("b")];
    let sent = publish(&topic, sent).await;
    assert_eq!(state(&topic, old, None).await, DeliveryState::BeforeInitialPosition);
    assert_eq!(
        state(&topic, sent[0], None).await,
        DeliveryState::Unread { before: 0, consumers: 1, available_consumers: 0 }
    );
    assert_eq!(
        state(&topic, sent[3], None).await,
        DeliveryState::Unread { before: 4, consumers: 1, available_consumers: 0 }
    );
    assert_eq!(verdicts(&topic, sent[0], None).await, [""; 0]);

    client.consumer.flow(1);
    assert_eq!(texts(&client.next().await.entry), ["a"]);
    assert_eq!(state(&topic, sent[0], None).await, DeliveryState::Rejected);
    assert_eq!(verdicts(&topic, sent[0], None).await, ["rejected"]);
    let batch_error = topic.diagnose("s", sent[1], None).await.unwrap_err().to_string();
    assert!(batch_error.contains("is a batch of 2 messages; specify one"), "{batch_error}");
    assert_eq!(state(&topic, sent[1], Some(0)).await, DeliveryState::Rejected);
    assert_eq!(
        state(&topic, sent[1], Some(1)).await,
        DeliveryState::Dispatched { consumer: "c".to_owned(), times: 1 }
    );
    assert_eq!(state(&topic, sent[3], None).await, DeliveryState::AwaitingConsumer { consumers: 1 });
    client.ack(sent[1], None).await;
    assert_eq!(state(&topic, sent[1], Some(1)).await, DeliveryState::Acknowledged);
    assert_eq!(verdicts(&topic, sent[1], Some(1)).await, ["accepted"]);

    client.consumer.flow(100);
    assert_eq!(client.read(1).await, ["b"]);
    until(&topic, |stats| stats.filter.quarantined_now == 1).await;
    let DeliveryState::Quarantined(row) = state(&topic, sent[2], None).await else {
        panic!("the message should be quarantined")
    };
    assert_eq!((row.attempts, verdicts(&topic, sent[2], None).await), (2, vec!["failed", "failed"]));

    for (position, index, reason) in [
        (Position { ledger: sent[3].ledger, entry: sent[3].entry + 1 }, None, "its last message is"),
        (sent[1], Some(2), "has 2 messages, so index 2 does not exist"),
    ] {
        let error = topic.diagnose("s", position, index).await.unwrap_err();
        assert!(matches!(&error, BrokerError::MessageNotFound(text) if text.contains(reason)), "{error}");
    }
    until_rows_are_written(&topic).await;
    drop((client, topic));

    // A restart clears the decision log, and the diagnosis reflects that.
    let harness = harness.restart().await;
    let topic = harness.topic("t").await;
    assert_eq!(state(&topic, sent[0], None).await, DeliveryState::Completed);
    assert_eq!(verdicts(&topic, sent[0], None).await, [""; 0]);
    assert!(matches!(state(&topic, sent[2], None).await, DeliveryState::Quarantined(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn reevaluation_is_a_dry_run() {
    let (harness, topic) = withholding().await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    let sent = publish(&topic, [single("no1"), batch(&["a", "bad1"]), sealed(), single("b")]).await;
    assert_eq!(client.read(2).await, ["a", "b"]);
    let before = until(&topic, |stats| stats.filter.quarantined_now == 2).await;
    for (position, index, outcome, verdict) in [
        (sent[0], None, OutcomeKind::Rejected, "rejected"),
        (sent[1], Some(0), OutcomeKind::Accepted, "accepted"),
        (sent[1], Some(1), OutcomeKind::Withheld, "failed"),
        (sent[2], None, OutcomeKind::Withheld, "not-asked"),
    ] {
        let again = topic.reevaluate("s", position, index).await.unwrap();
        let Reevaluation::Evaluated(decision, _) = again else { panic!("{again:?}") };
        assert_eq!(
            (decision.outcome, decision.verdicts().next().unwrap().1),
            (outcome, verdict),
            "{decision:?}"
        );
    }
    assert_eq!(harness.evaluated.times("no1"), 2, "the filter must have been called again");
    assert_eq!(until(&topic, |_| true).await, before, "a dry run must not change the stats");
    harness.remove_binding(&binding("t", "test.Words", OnFailure::Withhold).target, Some("s"));
    assert_eq!(topic.reevaluate("s", sent[0], None).await.unwrap(), Reevaluation::Unfiltered);
}

#[tokio::test(flavor = "multi_thread")]
async fn diagnosis_names_the_message_that_blocks_a_key() {
    let (_harness, topic) = filtered(OnFailure::Withhold).await;
    let sent = publish(&topic, [batch(&["0k", "tomorrow1k", "2k"]), single("3k"), single("4x")]).await;
    let mut client = Client::new(&topic, SubscriptionType::KeyShared, 100).await;
    assert_eq!(client.read(2).await, ["0k", "4x"]);
    let in_line = DeliveryState::BlockedByKey(MessagePosition { position: sent[0], index: 1 });
    assert_eq!(state(&topic, sent[0], Some(1)).await.as_str(), "rescheduled");
    assert_eq!(state(&topic, sent[0], Some(2)).await, in_line);
    assert_eq!(state(&topic, sent[1], None).await, in_line);
}

#[tokio::test(flavor = "multi_thread")]
async fn seek_is_blamed_only_for_messages_that_were_never_read() {
    let harness = Harness::with(2, 100).await;
    let topic = harness.topic("t").await;
    let mut client = Client::new(&topic, SubscriptionType::Exclusive, 100).await;
    let consumed = publish(&topic, [single("a")]).await[0];
    assert_eq!(client.read(1).await, ["a"]);
    client.ack(consumed, None).await;
    drop(client);
    until(&topic, |stats| stats.consumers.is_empty()).await;
    let later = publish(&topic, [single("b"), single("c")]).await;
    topic.seek("s", SeekTo::Position(later[1])).await.unwrap();
    assert_eq!(state(&topic, consumed, None).await, DeliveryState::Acknowledged);
    assert_eq!(state(&topic, later[0], None).await, DeliveryState::SkippedBySeek);
}
