use bytes::Bytes;
use weir_filter::OnFailure;
use weir_wire::pulsar::command::{KeyValue, SubType};
use weir_wire::pulsar::entry::Entry;
use weir_wire::pulsar::{MessageMetadata, entry};

use super::dead_letter::open_producer;
use super::script::{BY_KEY, Connection, Script, batch, subscribe};

/// Returns an entry whose last byte has changed.
fn damaged(entry: &[u8]) -> Bytes {
    let mut bytes = entry.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    bytes.into()
}

/// Returns one of the two chunks of a message.
fn chunk(key: &str, index: i32) -> Bytes {
    let metadata = MessageMetadata {
        partition_key: Some(key.into()),
        uuid: Some(key.into()),
        num_chunks_from_msg: Some(2),
        chunk_id: Some(index),
        ..Default::default()
    };
    entry::write(&metadata, b"half")
}

async fn filtered(on_failure: OnFailure) -> (Script, Connection) {
    let script = Script::new().await;
    script.bind(BY_KEY, on_failure);
    let mut connection = script.connect().await;
    connection.subscribe(subscribe(SubType::Shared)).await;
    (script, connection)
}

/// Expects a dead letter that has this entry as its payload.
async fn expect_letter(script: &Script, damaged: &Bytes) {
    let letter = Entry::parse_verified(&open_producer(script).await.entry().await.1).unwrap();
    assert_eq!((&letter.payload(), letter.is_batch(), letter.is_chunk()), (damaged, false, false));
    assert!(letter.metadata().unwrap().properties.contains(&KeyValue::new("WEIR_DAMAGED", "true")));
}

#[tokio::test]
async fn damaged_entry_follows_the_failure_policy_whatever_its_verdicts_would_be() {
    for keys in [["yes", "yes"], ["yes", "no"], ["no", "no"]] {
        for policy in [OnFailure::Deliver, OnFailure::Pause, OnFailure::Withhold, OnFailure::Discard] {
            let ((script, mut connection), entry) = (filtered(policy).await, damaged(&batch(&keys)));
            connection.deliver(0, &["yes"]).await;
            assert_eq!(connection.client.keys().await, ["yes"]);
            connection.deliver_bytes(1, &entry).await;
            match policy {
                OnFailure::Deliver => assert_eq!(connection.client.entry().await.1, entry),
                OnFailure::Pause => assert!(script.pause_reason().await.contains("damaged")),
                OnFailure::Withhold | OnFailure::Discard => expect_letter(&script, &entry).await,
            }
            connection.assert_quiet().await;
        }
    }
}

#[tokio::test]
async fn damaged_chunk_neither_follows_nor_restarts_its_message() {
    for (key, index) in [("yes", 1), ("no", 1), ("yes", 0)] {
        let ((script, mut connection), entry) =
            (filtered(OnFailure::Withhold).await, damaged(&chunk(key, index)));
        connection.deliver_bytes(0, &chunk(key, 0)).await;
        connection.deliver_bytes(1, &entry).await;
        match key {
            "yes" => assert_eq!(connection.client.entry().await.1, chunk(key, 0)),
            _ => assert_eq!(connection.broker.acknowledged().await, [0]),
        }
        expect_letter(&script, &entry).await;
        connection.assert_quiet().await;
    }
}
