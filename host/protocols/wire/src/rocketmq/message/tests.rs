use weir_fuzz::fuzz;

use super::*;
use crate::rocketmq::batch;

fn message() -> Message<'static> {
    Message {
        queue_id: 2,
        flag: -7,
        queue_offset: 5,
        physical_offset: 2320,
        sys_flag: 0,
        born_timestamp: 1_795_990_812_969,
        born_host: "127.0.0.1:36098".parse().unwrap(),
        store_timestamp: 1_795_990_812_980,
        store_host: "127.0.0.1:20911".parse().unwrap(),
        reconsume_times: 1,
        prepared_transaction_offset: 0,
        body: b"hello 0",
        topic: "TopicFilter7",
        properties: "TAGS\u{1}TagA\u{2}",
    }
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    let mut out = BytesMut::new();
    message.encode(&mut out).unwrap();
    assert_eq!(out.len(), message.encoded_len());
    out.to_vec()
}

#[track_caller]
fn assert_decodes_to(mut bytes: &[u8], expected: Message<'_>) {
    assert_eq!(Message::decode(&mut bytes), Ok(expected));
    assert!(bytes.is_empty());
}

#[test]
fn messages_round_trip() {
    let v6 = "[2001:db8::1]:10911".parse().unwrap();
    for (born_host, store_host, flags) in
        [(v6, message().store_host, 0x10), (message().born_host, v6, 0x20), (v6, v6, 0x30)]
    {
        let sent = Message { born_host, store_host, ..message() };
        let bytes = encoded(&sent);
        assert_eq!(Message::store_timestamp_of(&bytes), Some(sent.store_timestamp));
        assert_eq!(Message::born_timestamp_of(&bytes), Some(sent.born_timestamp));
        assert_eq!(Message::properties_of(&bytes), Some(sent.properties));
        assert_eq!(Message::body_of(&bytes), Some((flags, sent.body)));
        let mut rest = &bytes[..];
        let read = Message::decode(&mut rest).unwrap();
        assert_eq!(read, Message { sys_flag: flags, ..sent });
        assert!(rest.is_empty());
    }
    let bytes = encoded(&message());
    assert_eq!(Message::store_timestamp_of(&bytes), Some(message().store_timestamp));
    assert_eq!(Message::properties_of(&bytes), Some(message().properties));
    assert!((0..bytes.len()).all(|length| Message::properties_of(&bytes[..length]).is_none()));
    assert_eq!(bytes.len(), 91 + 7 + 12 + 10);
    assert_decodes_to(&bytes, message());
}

#[test]
fn pull_body_is_split_into_messages() {
    let second = Message { queue_offset: 6, body: b"", ..message() };
    let parts = [encoded(&message()), encoded(&second)];
    let whole = Bytes::from(parts.concat());
    assert_eq!(split_messages(whole.clone()).unwrap(), parts);
    assert_eq!(split_messages(Bytes::new()), Ok(Vec::new()));
    for bad in [whole.slice(..whole.len() - 1), whole.slice(..parts[0].len() + 3), vec![0; 8].into()] {
        assert_eq!(split_messages(bad), Err(MessageError::Truncated("size")));
    }
}

#[test]
fn offset_positions_match_encoding() {
    let bytes = encoded(&message());
    assert_eq!(Message::queue_offset_of(&bytes), Some(5));
    let at = |at: usize| i64::from_be_bytes(*bytes[at..].first_chunk().unwrap());
    assert_eq!(at(Message::QUEUE_OFFSET_AT), 5);
    assert_eq!(at(Message::QUEUE_OFFSET_AT + 8), 2320);
}

#[test]
fn decodes_5_x_format_with_long_topic() {
    let mut bytes = encoded(&message());
    bytes[4..8].copy_from_slice(&MAGIC_V2.to_be_bytes());
    let topic = bytes.len() - 2 - 10 - 12 - 1;
    bytes.insert(topic, 0);
    bytes[3] += 1;
    assert_decodes_to(&bytes, message());
    assert_eq!(Message::properties_of(&bytes), Some(message().properties));
}

#[track_caller]
fn assert_rejected(change: impl FnOnce(&mut Vec<u8>), reason: &str) {
    let mut bytes = encoded(&message());
    change(&mut bytes);
    let error = Message::decode(&mut &bytes[..]).unwrap_err();
    assert_eq!(error.to_string(), reason);
}

#[test]
fn malformed_messages_have_specific_errors() {
    assert_rejected(
        |bytes| bytes[4] = 0,
        "a message has the magic number 00a320a7; expected daa320a7 or daa320ab",
    );
    assert_rejected(|bytes| bytes[3] = 3, "a message is truncated in its size");
    assert_rejected(|bytes| bytes.truncate(50), "a message is truncated in its size");
    assert_rejected(|bytes| bytes[0] = 0x80, "a message is truncated in its size");
    assert_rejected(|bytes| bytes[84] = 0x80, "a message is truncated in its body");
    assert_rejected(|bytes| bytes[95] = 0xff, "a message is truncated in its topic");
    assert_rejected(|bytes| bytes[108] = 0xff, "a message is truncated in its properties");
    assert_rejected(|bytes| bytes[96] = 0xff, "the topic of a message is not UTF-8");
    assert_rejected(|bytes| bytes[52] = 1, "a host in a message has the invalid port 16813314");
    assert_rejected(
        |bytes| bytes[90] ^= 1,
        "a message's body has the checksum 1d882041, but the message declares 20e809f1",
    );
    let longer = |bytes: &mut Vec<u8>| {
        bytes.push(0);
        bytes[3] += 1;
    };
    assert_rejected(longer, "a message declares 121 bytes, but its fields have 120");
}

#[test]
fn oversized_fields_are_not_encoded() {
    let long = "x".repeat(40_000);
    for (sent, reason) in [
        (
            Message { topic: &long[..128], ..message() },
            "the topic field of a message has 128 bytes; the limit is 127",
        ),
        (
            Message { properties: &long, ..message() },
            "the properties field of a message has 40000 bytes; the limit is 32767",
        ),
    ] {
        let mut out = BytesMut::new();
        assert_eq!(sent.encode(&mut out).unwrap_err().to_string(), reason);
        assert!(out.is_empty());
    }
}

#[test]
fn fuzz_decoded_messages_round_trip() {
    let v6 = Message { born_host: "[::1]:1".parse().unwrap(), ..message() };
    let seeds = [encoded(&message()), encoded(&v6), [encoded(&message()), encoded(&v6)].concat()];
    fuzz(&seeds, |bytes, _| {
        let _ = Message::store_timestamp_of(bytes);
        let mut rest = bytes;
        while let Ok(message) = Message::decode(&mut rest) {
            assert_decodes_to(&encoded(&message), message);
        }
    });
}

/// Returns a stored batch, and the messages that a consumer reads from it.
fn stored_batch() -> (Bytes, [Message<'static>; 2]) {
    let inner = [message(), Message { queue_offset: 6, flag: 1, body: b"", properties: "", ..message() }];
    let mut records = BytesMut::new();
    for Message { flag, body, properties, .. } in inner {
        batch::tests::encode(&batch::Record { flag, body, properties }, &mut records);
    }
    let envelope = Message { sys_flag: 0xc0, body: &records, properties: "INNER_NUM\u{1}2", ..message() };
    (encoded(&envelope).into(), inner)
}

#[test]
fn stored_batch_unwraps_to_ordinary_messages_within_the_limit() {
    let (stored, inner) = stored_batch();
    assert_eq!(unwrap_batch(&stored, 1000).unwrap(), inner.map(|it| encoded(&it)));
    assert_eq!(unwrap_batch(&stored, 200), None);
    assert_eq!(unwrap_batch(&encoded(&message()).into(), 1000), None);
}

#[test]
fn damaged_body_is_never_decoded_unless_it_has_no_checksum() {
    let mut bytes = stored_batch().0.to_vec();
    // The first byte of the first record's body.
    bytes[Message::BODY_AT + 4 + 20] ^= 1;
    assert!(matches!(Message::decode_leniently(&bytes), Err(MessageError::Checksum { .. })));
    assert_eq!(unwrap_batch(&bytes.clone().into(), 1000), None);
    let (header, properties) = Message::decode_without_body(&bytes).unwrap();
    assert_eq!((header.queue_offset, header.body, &*properties), (5, &b""[..], "INNER_NUM\u{1}2"));
    let enclosing = Message::enclosing(&bytes);
    assert_eq!((enclosing.body, enclosing.physical_offset), (&bytes[..], 2320));

    bytes[8..12].fill(0);
    assert!(Message::decode_leniently(&bytes).is_ok());
    assert_eq!(unwrap_batch(&bytes.into(), 1000).unwrap().len(), 2);
}

#[test]
fn fuzz_unwrapped_messages_decode() {
    // With a checksum, no changed body would reach the parser.
    let mut seed = stored_batch().0.to_vec();
    seed[8..12].fill(0);
    fuzz(&[seed], |bytes, _| {
        for message in unwrap_batch(&Bytes::copy_from_slice(bytes), 1 << 20).unwrap_or_default() {
            Message::decode_leniently(&message).unwrap();
        }
    });
}
