//! Pauses and recoveries, and the acknowledgements that are remembered for them.

use std::ops::Range;
use std::sync::Arc;

use weir_filter::control::{Control, Pause, subscriber};
use weir_filter::recovery::{MessageSet, PartitionRecovery, RunningRecovery, Since};
use weir_filter::{OnFailure, Spans};
use weir_types::{MessagePosition, Position, TopicName};
use weir_wire::pulsar::command::{
    AckType, CommandAck, CommandFlow, CommandGetLastMessageId, CommandMessage,
    CommandRedeliverUnacknowledgedMessages, CommandSubscribe, CommandSuccess, SubType,
};
use weir_wire::pulsar::{Command, Frame};

use super::script::{BY_KEY, Connection, Script, TOPIC, ack, batch, receive, subscribe, target};
use crate::delivery::acks::whole;

fn topic() -> TopicName {
    TopicName::new(TOPIC).unwrap()
}

fn at(entry: u64) -> Position {
    Position { ledger: 7, entry }
}

fn entries(range: Range<u64>) -> Spans {
    Spans::of_entries(at(range.start), at(range.end))
}

/// Lists the first three messages of the first five entries.
fn listed(set: &MessageSet) -> Vec<(u64, u32)> {
    let all = (0..5).flat_map(|entry| (0..3).map(move |index| (entry, index)));
    all.filter(|&(entry, index)| set.contains(MessagePosition { position: at(entry), index })).collect()
}

fn redelivery(entries: &[u64], consumer_epoch: Option<u64>) -> CommandRedeliverUnacknowledgedMessages {
    let message_ids = entries.iter().map(|entry| whole(at(*entry))).collect();
    CommandRedeliverUnacknowledgedMessages { consumer_id: 1, message_ids, consumer_epoch }
}

impl Script {
    async fn filtered(kind: SubType) -> (Self, Connection) {
        let script = Self::new().await;
        script.bind(BY_KEY, OnFailure::Withhold);
        let connection = script.consumer(subscribe(kind)).await;
        (script, connection)
    }

    /// Returns a consumer of a topic that was empty when it subscribed.
    async fn consumer(&self, request: CommandSubscribe) -> Connection {
        let mut connection = self.connect().await;
        connection.subscribe(request).await;
        if connection.broker.poll.is_some() {
            connection.end_topic(6).await;
        }
        connection
    }

    fn remembered(&self) -> Vec<(u64, u32)> {
        listed(&self.gateway.bindings.acknowledgements().recall(&topic(), "s", Since::Generation(0)))
    }

    fn control(&self, pause: Option<Pause>, recovery: Option<Arc<RunningRecovery>>) {
        self.gateway.bindings.replace_controls([Control {
            subscriber: subscriber(&topic(), "s"),
            pause,
            recovery,
        }]);
    }

    fn pause(&self) {
        self.control(Some(Pause { by: "ops".to_owned(), since: 0 }), None);
    }

    /// Starts a recovery whose cursor has been moved. The argument shares what the gateway sees of it.
    fn recover(&self, partition: &PartitionRecovery) {
        self.control(
            None,
            Some(Arc::new(RunningRecovery::delivering(1, [(topic(), partition.clone())].into()))),
        );
    }
}

impl Connection {
    async fn acknowledge(&mut self, ack: CommandAck) {
        self.client.send(ack).await;
        receive!(self.broker, Ack);
    }
}

#[tokio::test]
async fn only_the_consumers_own_final_acknowledgements_are_remembered() {
    type Case = (&'static str, SubType, CommandAck, &'static [(u64, u32)]);
    let cumulative = |ack| CommandAck { ack_type: AckType::Cumulative.into(), ..ack };
    let in_transaction = CommandAck { txnid_most_bits: Some(0), txnid_least_bits: Some(1), ..ack(1, &[]) };
    let cases: [Case; 8] = [
        ("a whole batch", SubType::Shared, ack(1, &[]), &[(1, 1), (1, 2)]),
        ("an index", SubType::Shared, ack(1, &[0b10]), &[(1, 1)]),
        ("a rejected entry", SubType::Shared, ack(0, &[]), &[]),
        ("cumulative", SubType::Exclusive, cumulative(ack(2, &[])), &[(1, 1), (1, 2), (2, 0)]),
        ("cumulative, but shared", SubType::Shared, cumulative(ack(2, &[])), &[]),
        ("the entry -1", SubType::Exclusive, cumulative(ack(u64::MAX, &[])), &[]),
        ("a transaction", SubType::Shared, in_transaction, &[]),
        ("unreadable", SubType::Shared, CommandAck { validation_error: Some(1), ..ack(1, &[]) }, &[]),
    ];
    for (name, kind, ack, expected) in cases {
        let (script, mut connection) = Script::filtered(kind).await;
        connection.deliver(0, &["no"]).await;
        assert_eq!(connection.broker.acknowledged().await, [0]);
        for (entry, keys) in [(1, ["no", "yes1", "yes2"]), (2, ["yes0", "no", "no"])] {
            connection.deliver(entry, &keys).await;
            connection.client.entry().await;
        }
        connection.acknowledge(ack).await;
        assert_eq!(script.remembered(), expected, "{name}");
    }
}

#[tokio::test]
async fn subscription_is_remembered_from_its_first_filter_on() {
    let script = Script::new().await;
    let consume = async |entry| {
        let mut connection = script.consumer(subscribe(SubType::Shared)).await;
        connection.deliver(entry, &["yes"]).await;
        connection.client.entry().await;
        connection.acknowledge(ack(entry, &[])).await;
    };
    consume(0).await;
    assert!(!script.gateway.bindings.acknowledgements().knows(&topic(), "s"));
    script.bind(BY_KEY, OnFailure::Withhold);
    consume(1).await;
    assert!(script.gateway.bindings.remove(&target(), None).unwrap());
    consume(2).await;
    let remembered = Vec::from_iter(script.remembered().into_iter().filter(|(_, index)| *index == 0));
    assert_eq!(remembered, [(1, 0), (2, 0)]);
    script.gateway.bindings.acknowledgements().forget(&topic(), "s");
    assert_eq!(script.remembered(), []);
}

#[tokio::test]
async fn released_message_is_handled_when_it_is_rejected_or_acknowledged() {
    let (script, mut connection) = Script::filtered(SubType::Shared).await;
    let mut recovery = PartitionRecovery::new(at(0), at(3), Spans::default());
    recovery.released = Spans::of_messages([(at(0), Some(1)), (at(1), Some(1))]);
    script.recover(&recovery);
    // The broker offers only the first two messages.
    let command = CommandMessage {
        consumer_id: 1,
        message_id: whole(at(0)),
        ack_set: vec![0b011],
        ..Default::default()
    };
    connection.broker.send_with(command, &batch(&["no", "no", "no"])).await;
    assert_eq!(connection.broker.acknowledged().await, [0]);
    connection.deliver(1, &["no", "yes1", "no"]).await;
    connection.client.entry().await;
    assert_eq!(listed(&recovery.take_handled()), [(0, 0), (0, 1)]);
    connection.acknowledge(ack(1, &[])).await;
    assert_eq!(listed(&recovery.take_handled()), [(1, 0), (1, 1), (1, 2)]);
    assert_eq!(script.remembered(), []);
}

#[tokio::test]
async fn only_an_entry_from_the_cursor_shows_a_reset() {
    let (script, mut connection) = Script::filtered(SubType::Exclusive).await;
    let recovery = PartitionRecovery::new(at(1), at(3), entries(1..3));
    script.recover(&recovery);
    // The search for the last message reads an entry from before the start.
    connection.client.send(CommandGetLastMessageId { consumer_id: 1, request_id: 100 }).await;
    connection.assert_quiet().await;
    connection.end_topic(7).await;
    let mut owner = script.owner().await;
    let request = receive!(owner, Subscribe);
    owner.send(CommandSuccess { request_id: request.request_id, schema: None }).await;
    let command =
        CommandMessage { consumer_id: request.consumer_id, message_id: whole(at(0)), ..Default::default() };
    owner.send_with(command, &batch(&["yes"])).await;
    assert_eq!(receive!(connection.client, GetLastMessageIdResponse).last_message_id.batch_index, Some(0));
    connection.deliver(1, &["yes"]).await;
    assert_eq!((connection.broker.acknowledged().await, recovery.was_reset()), (vec![1], false));
    for (entry, key) in [(0, "yes0"), (1, "yes1")] {
        connection.deliver(entry, &[key]).await;
        assert_eq!(connection.client.keys().await, [key]);
    }
    assert!(recovery.was_reset());
}

#[tokio::test]
async fn recovery_acknowledges_what_compaction_has_removed() {
    for reads_compacted in [false, true] {
        let request =
            CommandSubscribe { read_compacted: Some(reads_compacted), ..subscribe(SubType::Failover) };
        let script = Script::new().await;
        script.bind(BY_KEY, OnFailure::Withhold);
        let mut connection = script.consumer(request.clone()).await;
        let mut recovery = PartitionRecovery::new(at(0), at(3000), Spans::default());
        recovery.awaited = Some(entries(0..2).union(&entries(3..3000)));
        script.recover(&recovery);
        if reads_compacted {
            // What it has received so far may be from before the cursor moved.
            receive!(connection.broker, CloseConsumer);
            receive!(connection.client, CloseConsumer);
            connection.subscribe(request).await;
        }
        for entry in [1, 1500] {
            connection.deliver(entry, &["yes"]).await;
            connection.client.entry().await;
        }
        if reads_compacted {
            for expected in [0..1, 3..1003, 1003..1500] {
                assert_eq!(connection.broker.acknowledged().await, Vec::from_iter(expected));
            }
        }
        connection.assert_quiet().await;
    }
}

#[tokio::test]
async fn pause_grants_no_permits_and_postpones_redelivery_requests() {
    let (script, mut connection) = Script::filtered(SubType::Exclusive).await;
    script.pause();
    assert!(script.pause_reason().await.contains("paused by ops"));
    connection.broker.permits = 0;
    connection.deliver(0, &["yes"]).await;
    connection.client.send(CommandFlow { consumer_id: 1, message_permits: 1000 }).await;
    for epoch in [1, 2] {
        connection.client.send(redelivery(&[], Some(epoch))).await;
    }
    connection.assert_quiet().await;
    assert_eq!(connection.broker.permits, 0);
    script.control(None, None);
    assert_eq!(receive!(connection.broker, RedeliverUnacknowledgedMessages), redelivery(&[], Some(2)));
    connection.deliver(0, &["yes again"]).await;
    assert_eq!(connection.client.keys().await, ["yes again"]);
    connection.assert_quiet().await;
    assert!(connection.broker.permits > 0);
}

#[tokio::test]
async fn consumer_that_subscribes_during_a_pause_starts_at_the_resume() {
    let script = Script::new().await;
    script.pause();
    let mut connection = script.consumer(subscribe(SubType::Shared)).await;
    assert_eq!(connection.broker.permits, 0);
    script.control(None, None);
    assert!(matches!(connection.broker.frame().await, Some(Frame::Simple(Command::Flow(_)))));
    assert!(!script.gateway.bindings.acknowledgements().knows(&topic(), "s"));
}

#[tokio::test]
async fn filter_that_stops_a_shared_consumer_postpones_its_redelivery_requests() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Pause);
    let mut connection = script.consumer(subscribe(SubType::Shared)).await;
    for (entry, key) in (0..).zip(["yes0", "yes1", "bad"]) {
        connection.deliver(entry, &[key]).await;
    }
    assert_eq!([connection.client.keys().await, connection.client.keys().await], [["yes0"], ["yes1"]]);
    script.pause_reason().await;
    for entry in [1, 0, 1] {
        connection.client.send(redelivery(&[entry], None)).await;
    }
    connection.assert_quiet().await;
    script.bind(BY_KEY, OnFailure::Deliver);
    assert_eq!(receive!(connection.broker, RedeliverUnacknowledgedMessages), redelivery(&[0, 1], None));
    assert_eq!(connection.client.keys().await, ["bad"]);
}
