//! Test fixtures.

use bytes::BytesMut;
use weir_wire::rocketmq::{Fields, Frame, Message, RequestCode};

/// Returns a message of topic `T` without properties.
pub(crate) fn message(body: &[u8]) -> Message<'_> {
    Message { topic: "T", ..Message::with_body(body) }
}

/// Returns an encoded message whose body does not match its checksum.
pub(crate) fn damaged() -> BytesMut {
    let mut stored = BytesMut::new();
    message(b"fine").encode(&mut stored).unwrap();
    let body = stored.windows(4).position(|bytes| bytes == b"fine").unwrap();
    stored[body] = b'F';
    stored
}

/// Returns a request with any code.
pub(crate) fn request(code: i32, fields: &[(&str, &str)], body: &str) -> Frame {
    let mut request = Frame::request(RequestCode::HeartBeat, 1, Fields::new());
    fields.iter().for_each(|(name, value)| request.fields.push(name, value));
    Frame { code, body: body.to_owned().into(), ..request }
}
