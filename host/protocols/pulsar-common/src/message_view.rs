//! Human-readable view of a stored message.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use weir_model::MessageView;
use weir_wire::pulsar::entry::Entry;

use super::decoder::decode_error;
use weir_net::MAX_DECOMPRESSION_RATIO;

/// Number of payload bytes in the preview.
const PREVIEW_BYTES: usize = 1024;

/// Returns the view of message `index` of an entry. `max_message_size` is the producers' size limit in bytes.
///
/// For an entry that cannot be opened, such as an encrypted one, the view has only the metadata and the
/// reason.
///
/// # Errors
/// With an error message, when the entry is damaged, its metadata cannot be decoded, or the index is out of range.
pub fn view_message(entry: &Bytes, index: u32, max_message_size: usize) -> Result<MessageView, String> {
    let parsed = Entry::parse_verified(entry).map_err(|error| decode_error(&error).to_string())?;
    let metadata = parsed.metadata().map_err(|error| decode_error(&error).to_string())?;
    let payload = parsed.payload();
    let limit = max_message_size.saturating_mul(MAX_DECOMPRESSION_RATIO);
    let opened = match parsed.open(limit) {
        Ok(opened) => opened,
        Err(error) => {
            let pairs = metadata.properties.into_iter().map(|pair| (pair.key, pair.value));
            return Ok(MessageView {
                producer: metadata.producer_name,
                sequence_id: metadata.sequence_id,
                publish_time: metadata.publish_time,
                event_time: metadata.event_time.filter(|time| *time != 0),
                key: metadata.partition_key,
                ordering_key: metadata.ordering_key.map(|key| HEXLOWER.encode(&key)),
                properties: pairs.collect(),
                size: payload.len() as u64,
                unreadable: Some(decode_error(&error).to_string()),
                ..MessageView::default()
            });
        }
    };
    let count = opened.len();
    let Some(message) = opened.messages().nth(index as usize) else {
        return Err(format!("the entry has {count} messages, so there is no message with index {index}"));
    };
    let payload = message.payload();
    let (encoding, preview) = preview(&payload);
    Ok(MessageView {
        producer: message.producer_name().to_owned(),
        sequence_id: message.sequence_id(),
        publish_time: message.publish_time(),
        event_time: message.event_time(),
        key: message.key().map(str::to_owned),
        ordering_key: message.ordering_key().map(|key| HEXLOWER.encode(key)),
        properties: message.properties().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        size: payload.len() as u64,
        payload: preview,
        payload_encoding: encoding.to_owned(),
        payload_is_cut: payload.len() > PREVIEW_BYTES,
        unreadable: None,
    })
}

/// Returns the encoding and the start of a payload: as text if it is UTF-8, otherwise as hex.
fn preview(payload: &[u8]) -> (&'static str, String) {
    let prefix = &payload[..payload.len().min(PREVIEW_BYTES)];
    match std::str::from_utf8(prefix) {
        Ok(text) => ("text", text.to_owned()),
        // The preview ends in the middle of a character.
        Err(error) if error.error_len().is_none() && payload.len() > prefix.len() => {
            ("text", String::from_utf8_lossy(&prefix[..error.valid_up_to()]).into_owned())
        }
        Err(_) => ("hex", HEXLOWER.encode(prefix)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(payload: &[u8], encoding: &str, prefix: &str) {
        assert_eq!(preview(payload), (encoding, prefix.to_owned()));
    }

    #[test]
    fn preview_is_text_for_utf8_and_hex_otherwise() {
        check(b"", "text", "");
        check("grüße".as_bytes(), "text", "grüße");
        check(b"\xff\x00a", "hex", "ff0061");
        check(&[b'x'; PREVIEW_BYTES + 1], "text", &"x".repeat(PREVIEW_BYTES));
        let split = format!("{}ü…", "x".repeat(PREVIEW_BYTES - 1));
        check(split.as_bytes(), "text", &"x".repeat(PREVIEW_BYTES - 1));
        let mut invalid = [b'x'; PREVIEW_BYTES].to_vec();
        invalid[PREVIEW_BYTES - 1] = 0xc3;
        check(&invalid, "hex", &("78".repeat(PREVIEW_BYTES - 1) + "c3"));
    }

    #[test]
    fn malformed_entry_is_an_error() {
        let error = view_message(&Bytes::from_static(b"\0\0"), 0, 1024).unwrap_err();
        assert!(error.contains("entry cannot be read"), "{error}");
    }
}
