//! The command of a MESSAGE, which a gateway decodes for every entry.

use bytes::Bytes;

use super::Limits;
use crate::pulsar::command::{Command, CommandMessage, MessageIdData};
use crate::pulsar::protobuf_reader::{Field, Value, fields};

/// Validates and decodes the usual fields in one pass. Returns `None` if there is any other.
pub(super) fn decode(body: &[u8]) -> Option<CommandMessage> {
    let (mut consumer_id, mut id, mut redelivery_count, mut consumer_epoch) = (None, None, None, None);
    for field in fields(body) {
        let Field { tag, value, .. } = field.ok()?;
        match (tag, value) {
            (1, Value::Varint(number)) => consumer_id = Some(number),
            (2, Value::Bytes(bytes, _)) if id.is_none() => id = Some(bytes),
            (3, Value::Varint(number)) => redelivery_count = Some(number as u32),
            (5, Value::Varint(number)) => consumer_epoch = Some(number),
            _ => return None,
        }
    }
    let (mut ledger_id, mut entry_id, mut partition) = (None, None, None);
    for field in fields(id?) {
        let Field { tag, value, .. } = field.ok()?;
        match (tag, value) {
            (1, Value::Varint(number)) => ledger_id = Some(number),
            (2, Value::Varint(number)) => entry_id = Some(number),
            (3, Value::Varint(number)) => partition = Some(number as i32),
            _ => return None,
        }
    }
    Some(CommandMessage {
        consumer_id: consumer_id?,
        message_id: MessageIdData {
            ledger_id: ledger_id?,
            entry_id: entry_id?,
            partition,
            ..MessageIdData::default()
        },
        redelivery_count,
        ack_set: Vec::new(),
        consumer_epoch,
    })
}

/// Decodes it like every other command.
#[cold]
pub(super) fn decode_any(body: &[u8]) -> Option<CommandMessage> {
    match Command::decode(CommandMessage::TYPE, Bytes::copy_from_slice(body), Limits::MAX_REQUEST_FIELDS) {
        Ok(Some(Command::Message(message))) => Some(message),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn fuzz_both_decoders_agree() {
        let message_id =
            MessageIdData { ledger_id: 300, entry_id: 1, partition: Some(-1), ..Default::default() };
        let usual = CommandMessage {
            consumer_id: 7,
            message_id,
            redelivery_count: Some(2),
            ack_set: Vec::new(),
            consumer_epoch: Some(3),
        };
        assert_eq!(decode(&usual.encode_to_vec()).as_ref(), Some(&usual));
        let seeds = [usual.encode_to_vec(), CommandMessage { ack_set: vec![5], ..usual }.encode_to_vec()];
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if let Some(message) = decode(bytes) {
                assert_eq!(Some(message), decode_any(bytes));
            }
        });
    }
}
