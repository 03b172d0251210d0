//! Error responses to the requests for Pulsar 5's scalable topics, which are not otherwise decoded.
//!
//! Source: `PulsarApi.proto` of Pulsar 5.0.1.

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{LENGTH_BYTES, base_command, length_at};
use crate::pulsar::ServerError;
use crate::pulsar::protobuf_reader::{Value, fields, put_bytes_key, put_varint_field};

/// The field of each request and response that has the id which connects them.
const ID_TAG: u32 = 1;

/// Returns the frame with which a broker refuses the request in `frame`, or `None` unless that is a well-formed
/// SCALABLE_TOPIC_LOOKUP, SCALABLE_TOPIC_SUBSCRIBE or WATCH_SCALABLE_TOPICS.
pub fn refuse_scalable(frame: &[u8], reason: &str) -> Option<Bytes> {
    let command = frame.get(2 * LENGTH_BYTES..)?.get(..length_at(frame, LENGTH_BYTES)?)?;
    let (request, body) = base_command(command).ok()?;
    let (response, error_tag, message_tag) = match request {
        70 => (71, 3, 4),
        73 => (74, 2, 3),
        76 => (77, 4, 5),
        _ => return None,
    };
    let id = fields(body?).map_while(Result::ok).filter(|field| field.tag == ID_TAG).last()?;
    let Value::Varint(id) = id.value else { return None };

    let mut body = BytesMut::new();
    put_varint_field(ID_TAG, id, &mut body);
    put_varint_field(error_tag, ServerError::NotAllowedError as u64, &mut body);
    put_bytes_key(message_tag, reason.len(), &mut body);
    body.put_slice(reason.as_bytes());
    Some(frame_of(response, &body))
}

fn frame_of(number: u32, body: &[u8]) -> Bytes {
    let mut command = BytesMut::new();
    put_varint_field(1, number.into(), &mut command);
    put_bytes_key(number, body.len(), &mut command);
    command.put_slice(body);
    let length = command.len() as u32;
    [&(length + LENGTH_BYTES as u32).to_be_bytes()[..], &length.to_be_bytes(), &command].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pulsar::{Decoder, Frame};

    #[test]
    fn fuzz_refusals_are_valid_frames() {
        let seeds = [70, 73, 76].map(|number| frame_of(number, b"\x08\x07\x12\x01t").to_vec());
        assert!(seeds.iter().all(|request| refuse_scalable(request, "no").is_some()));
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if let Some(response) = refuse_scalable(bytes, "no") {
                let decoded = Decoder::default().decode(&mut response.into());
                assert!(matches!(decoded, Ok(Some(Frame::Unknown(71 | 74 | 77)))), "{decoded:?}");
            }
        });
    }
}
