use std::sync::Arc;

use weir_filter::Spans;
use weir_filter::recovery::Since;
use weir_types::{MessagePosition, Position, TopicName};
use weir_wire::pulsar::command::{
    CommandAckResponse, CommandGetLastMessageIdResponse, CommandMessage, CommandSuccess, KeyValue,
};
use weir_wire::pulsar::{MessageMetadata, entry};

use super::script::{Script, TOPIC, receive};
use crate::delivery::acks::whole;
use crate::delivery::dead_letter::property;

const LETTER: Position = Position { ledger: 9, entry: 0 };

/// The answer to both requests about the dead-letter topic: its partitions, and its cursors.
const ADMIN_ANSWER: &str = r#"{"partitions": 0, "ledgers": [], "currentLedgerSize": 0, "lastConfirmedEntry": "9:0",
    "cursors": {"weir-quarantine": {"markDeletePosition": "9:-1", "individuallyDeletedMessages": "[]"}}}"#;

/// Plays the broker while the gateway reads and acknowledges the dead letter of message 1 of entry 7:0.
async fn serve_letter(script: &Script) {
    let mut reader = script.owner().await;
    let consumer_id = receive!(reader, Subscribe).consumer_id;
    reader.send(CommandSuccess::default()).await;
    reader.frame().await;
    reader
        .send(CommandGetLastMessageIdResponse { last_message_id: whole(LETTER), ..Default::default() })
        .await;
    let properties =
        [(property::TOPIC, TOPIC), (property::SUBSCRIPTION, "s"), (property::MESSAGE_ID, "7:0:-1:1")];
    let properties = properties.map(|(key, value)| KeyValue::new(key, value)).into();
    let letter = entry::write(&MessageMetadata { properties, ..Default::default() }, b"bad");
    reader
        .send_with(CommandMessage { consumer_id, message_id: whole(LETTER), ..Default::default() }, &letter)
        .await;
    let mut owner = script.owner().await;
    receive!(owner, Subscribe);
    owner.send(CommandSuccess::default()).await;
    assert_eq!(owner.acknowledged().await, [LETTER.entry]);
    owner.send(CommandAckResponse { request_id: Some(0), ..Default::default() }).await;
    receive!(owner, CloseConsumer);
    owner.send(CommandSuccess::default()).await;
}

#[tokio::test]
async fn drop_is_remembered_only_if_an_operator_has_asked_for_it() {
    for is_by_operator in [false, true] {
        let (script, topic) = (Script::with(|_| {}).await, TopicName::new(TOPIC).unwrap());
        let (gateway, name) = (Arc::clone(&script.gateway), topic.clone());
        let request = tokio::spawn(async move {
            if is_by_operator {
                assert_eq!(
                    gateway
                        .drop_quarantined(&name, "s", &crate::LetterSelection::All)
                        .await
                        .unwrap()
                        .messages,
                    1
                );
            } else {
                gateway.drop_letters(&name, "s", &Spans::of_messages([(LETTER, None)])).await.unwrap();
            }
        });
        script.with_admin(200, ADMIN_ANSWER, serve_letter(&script)).await;
        request.await.unwrap();
        let remembered = script.gateway.bindings.acknowledgements().recall(&topic, "s", Since::Generation(0));
        let has = |index| {
            remembered.contains(MessagePosition { position: Position { ledger: 7, entry: 0 }, index })
        };
        assert_eq!([has(0), has(1)], [false, is_by_operator]);
    }
}
