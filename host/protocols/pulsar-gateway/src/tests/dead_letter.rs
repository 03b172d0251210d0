use std::time::Duration;

use weir_filter::OnFailure;
use weir_types::Position;
use weir_wire::pulsar::command::{
    CommandPartitionedTopicMetadataResponse, CommandPing, CommandPong, CommandProducerSuccess,
    CommandSendError, CommandSendReceipt, CommandSuccess, MessageIdData, MetadataLookupType, SubType,
};
use weir_wire::pulsar::entry::Entry;
use weir_wire::pulsar::{Command, ServerError};

use super::script::{BY_KEY, Connection, Peer, Script, TOPIC, receive, subscribe};
use crate::delivery::acks::whole;

/// Returns a consumer that holds a batch with one bad message, which is entry 0.
async fn holding_a_bad_message() -> (Script, Connection) {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Shared)).await;
    connection.deliver(0, &["no", "bad"]).await;
    connection.deliver(1, &["yes"]).await;
    assert_eq!(connection.client.keys().await, ["yes"]);
    (script, connection)
}

/// Plays the broker while the gateway creates the dead-letter topic, and returns the producer's connection.
pub(super) async fn open_producer(script: &Script) -> Peer {
    let mut seed = script.accept().await.0;
    let topic = receive!(seed, PartitionedTopicMetadata).topic;
    let (response, partitions) = (Some(MetadataLookupType::Success.into()), Some(0));
    seed.send(CommandPartitionedTopicMetadataResponse { response, partitions, ..Default::default() }).await;
    let mut owner = script.owner().await;
    // Without this subscription, the cluster would delete the letters.
    let request = receive!(owner, Subscribe);
    assert_eq!((&request.topic, &*request.subscription), (&topic, "weir-quarantine"));
    owner.send(CommandSuccess::default()).await;
    receive!(owner, CloseConsumer);
    owner.send(CommandSuccess::default()).await;
    assert_eq!(receive!(owner, Producer).topic, topic);
    owner.send(CommandProducerSuccess { producer_name: "q".into(), ..Default::default() }).await;
    owner
}

fn receipt(id: MessageIdData) -> Command {
    CommandSendReceipt { message_id: Some(id), ..Default::default() }.into()
}

const STORED: Position = Position { ledger: 9, entry: 0 };

#[tokio::test]
async fn bad_message_is_acknowledged_only_after_its_letter_is_stored() {
    let (script, mut connection) = holding_a_bad_message().await;
    let mut producer = open_producer(&script).await;
    let letter = Entry::parse(&producer.entry().await.1).unwrap();
    let properties = letter.metadata().unwrap().properties;
    let property = |key: &str| properties.iter().find(|pair| pair.key == key).unwrap().value.as_str();
    assert_eq!(["REAL_TOPIC", "ORIGIN_MESSAGE_ID", "WEIR_CLASS"].map(property), [TOPIC, "7:0:-1:1", BY_KEY]);
    assert_eq!((letter.key(), &letter.payload()[..]), (Some("bad"), &b"bad"[..]));
    connection.assert_quiet().await;
    producer.send(receipt(whole(STORED))).await;
    assert_eq!(connection.broker.acknowledged().await, [0]);
    assert_eq!(script.gateway.quarantined_messages(), 1);
}

#[tokio::test]
async fn letter_that_was_not_stored_is_published_again() {
    let refused = CommandSendError { error: ServerError::PersistenceError.into(), ..Default::default() };
    let deduplicated = receipt(whole(Position { ledger: u64::MAX, entry: u64::MAX }));
    for answer in [Some(refused.into()), Some(deduplicated), None] {
        let (script, mut connection) = holding_a_bad_message().await;
        let mut producer = open_producer(&script).await;
        producer.entry().await;
        if let Some(answer) = answer {
            producer.send(answer).await;
        }
        drop(producer);
        let mut producer = open_producer(&script).await;
        assert_eq!(producer.keys().await, ["bad"]);
        connection.assert_quiet().await;
        producer.send(receipt(whole(STORED))).await;
        assert_eq!(connection.broker.acknowledged().await, [0]);
    }
}

#[tokio::test]
async fn kept_producer_is_replaced_only_if_its_broker_leaves_a_ping_unanswered() {
    let (script, mut connection) = holding_a_bad_message().await;
    let mut producer = open_producer(&script).await;
    producer.entry().await;
    producer.send(receipt(whole(STORED))).await;
    assert_eq!(connection.broker.acknowledged().await, [0]);

    connection.deliver(2, &["bad"]).await;
    connection.deliver(3, &["yes"]).await;
    receive!(producer, Subscribe);
    receive!(producer, Ping);
    producer.send(CommandPong {}).await;
    receive!(producer, Ping);
    // No letter is written to a connection from which it could still reach the broker later.
    assert_eq!(producer.command().await, None);
    let mut producer = open_producer(&script).await;
    assert_eq!(producer.keys().await, ["bad"]);
    producer.send(receipt(whole(STORED))).await;
    assert_eq!(connection.broker.acknowledged().await, [2]);
}

#[tokio::test]
async fn letters_are_repeated_only_if_their_own_receipts_fail_to_come() {
    let script = Script::new().await;
    script.bind(BY_KEY, OnFailure::Withhold);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Shared)).await;
    connection.deliver(0, &["bad"; 4]).await;
    connection.deliver(1, &["yes"]).await;
    assert_eq!(connection.client.keys().await, ["yes"]);
    let mut producer = open_producer(&script).await;
    for _ in 0..4 {
        producer.entry().await;
    }
    for sequence_id in 0..3 {
        // Together, these delays exceed the time allowed for one receipt.
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(9)).await;
        tokio::time::resume();
        producer
            .send(CommandSendReceipt { sequence_id, message_id: Some(whole(STORED)), ..Default::default() })
            .await;
        producer.send(CommandPing {}).await;
        receive!(producer, Pong);
    }
    drop(producer);
    let mut producer = open_producer(&script).await;
    let letter = Entry::parse(&producer.entry().await.1).unwrap().metadata().unwrap();
    assert!(letter.properties.iter().any(|pair| pair.value == "7:0:-1:3"), "{letter:?}");
    producer.send(receipt(whole(STORED))).await;
    while !matches!(connection.broker.command().await.unwrap(), Command::Ack(_)) {}
    assert_eq!(script.gateway.quarantined_messages(), 4);
}
