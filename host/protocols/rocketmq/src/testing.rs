//! Test fixtures.

use weir_wire::rocketmq::{Fields, Frame, Message, RequestCode};

/// Returns a message of topic `T` without properties.
pub(crate) fn message(body: &[u8]) -> Message<'_> {
    let host = ([127, 0, 0, 1], 1).into();
    Message {
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        physical_offset: 0,
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "T",
        properties: "",
    }
}

/// Returns a request with any code.
pub(crate) fn request(code: i32, fields: &[(&str, &str)], body: &str) -> Frame {
    let mut request = Frame::request(RequestCode::HeartBeat, 1, Fields::new());
    fields.iter().for_each(|(name, value)| request.fields.push(name, value));
    Frame { code, body: body.to_owned().into(), ..request }
}
