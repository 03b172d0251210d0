//! REST representation of a stored entry, as in Pulsar's admin API: the decompressed payload as the body, and
//! the metadata as headers.
//!
//! Source: Pulsar's `PersistentTopicsBase.generateResponseWithEntry`, and the headers that its admin client
//! reads.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use weir_units::MAX_TIMESTAMP_MILLIS;
use weir_wire::pulsar::SingleMessageMetadata;
use weir_wire::pulsar::entry::{BatchBuilder, Entry};

use super::decoder::decode_error;
use weir_net::MAX_DECOMPRESSION_RATIO;

/// HTTP header names and values.
pub(crate) type Headers = Vec<(&'static str, String)>;

/// Returns the headers and body for an entry. An encrypted payload is returned as stored.
///
/// # Errors
/// With an error message, when the entry cannot be decoded.
pub fn as_http(entry: &Bytes, max_message_size: usize) -> Result<(Headers, Bytes), String> {
    let parsed = Entry::parse_verified(entry).map_err(|error| decode_error(&error).to_string())?;
    let metadata = parsed.metadata().map_err(|error| decode_error(&error).to_string())?;
    let is_encrypted = !metadata.encryption_keys.is_empty();
    let payload = match is_encrypted {
        true => parsed.payload(),
        false => parsed
            .decompressed_payload(max_message_size.saturating_mul(MAX_DECOMPRESSION_RATIO))
            .map_err(|error| decode_error(&error).to_string())?,
    };
    let format_time = |millis: u64| {
        let since = Duration::from_millis(millis.min(MAX_TIMESTAMP_MILLIS));
        humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string()
    };
    // The client matches the properties header case-sensitively, but header names are sent in lower case. A
    // batch carries its properties in the payload, so a message with properties is returned as a batch of
    // one.
    let is_plain = !is_encrypted && !parsed.is_batch() && !parsed.is_chunk() && !parsed.is_marker();
    let (payload, messages) = if is_plain && !metadata.properties.is_empty() {
        let mut batch = BatchBuilder::new();
        let single = SingleMessageMetadata {
            properties: metadata.properties.clone(),
            partition_key: metadata.partition_key.clone(),
            partition_key_b64_encoded: metadata.partition_key_b64_encoded,
            ordering_key: metadata.ordering_key.clone(),
            event_time: metadata.event_time,
            null_value: metadata.null_value,
            ..SingleMessageMetadata::default()
        };
        batch.push(single, &payload);
        (batch.into_body(), Some(1))
    } else {
        (payload, metadata.num_messages_in_batch)
    };
    let event_time = metadata.event_time.filter(|time| *time != 0);
    let deliver_at = metadata.deliver_at_time.and_then(|time| u64::try_from(time).ok());
    let headers = [
        ("X-Pulsar-publish-time", Some(format_time(metadata.publish_time))),
        ("X-Pulsar-producer-name", Some(metadata.producer_name)),
        ("X-Pulsar-sequence-id", Some(metadata.sequence_id.to_string())),
        ("X-Pulsar-Is-Encrypted", Some(is_encrypted.to_string())),
        ("X-Pulsar-event-time", event_time.map(format_time)),
        ("X-Pulsar-deliver-at-time", deliver_at.map(format_time)),
        ("X-Pulsar-num-batch-message", messages.map(|n| n.to_string())),
        ("X-Pulsar-partition-key", metadata.partition_key),
        ("X-Pulsar-partition-key-b64-encoded", metadata.partition_key_b64_encoded.map(|is| is.to_string())),
        ("X-Pulsar-null-value", metadata.null_value.map(|is| is.to_string())),
        ("X-Pulsar-Base64-ordering-key", metadata.ordering_key.map(|key| STANDARD.encode(key))),
    ];
    let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    Ok((headers, payload))
}
