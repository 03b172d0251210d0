//! The commands of Pulsar 5's scalable topics: what a gateway needs to read of them, and their error responses.
//!
//! Source: `PulsarApi.proto` of Pulsar 5.0.1.

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{LENGTH_BYTES, base_command, length_at};
use crate::pulsar::ServerError;
use crate::pulsar::protobuf_reader::{Value, fields, put_bytes_key, put_varint_field};

/// The field of each request and response that has the id which connects them.
const ID_TAG: u32 = 1;

/// The types SCALABLE_TOPIC_LOOKUP and SCALABLE_TOPIC_UPDATE.
const LOOKUP: i32 = 70;
const UPDATE: i32 = 71;

const LOOKUP_TOPIC_TAG: u32 = 2;
const UPDATE_LAYOUT_TAG: u32 = 2;
const UPDATE_TOPIC_TAG: u32 = 5;
const LAYOUT_SEGMENTS_TAG: u32 = 2;
/// The fields of a layout that have the addresses of its segments' brokers and of its controller.
const LAYOUT_ADDRESS_TAGS: [u32; 3] = [3, 4, 5];
/// The name of the ordinary topic or partition that a segment stands for.
const SEGMENT_LEGACY_NAME_TAG: u32 = 11;

/// What a SCALABLE_TOPIC_UPDATE describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout<'a> {
    /// Nothing: it reports an error.
    Absent,
    /// An ordinary topic. Each segment is one of its partitions, and no broker is named.
    Ordinary,
    /// Anything else.
    Scalable {
        /// The topic's name, or an empty one.
        topic: &'a str,
    },
}

/// Returns the topic that a SCALABLE_TOPIC_LOOKUP names, or `None` for any other frame.
pub fn topic_of_layout_request(frame: &[u8]) -> Option<&str> {
    let (LOOKUP, body) = command_in(frame)? else { return None };
    text(body, LOOKUP_TOPIC_TAG)
}

/// Returns what a SCALABLE_TOPIC_UPDATE describes, or `None` for any other frame.
pub fn layout_in(frame: &[u8]) -> Option<Layout<'_>> {
    let (UPDATE, body) = command_in(frame)? else { return None };
    let layouts = values(body, UPDATE_LAYOUT_TAG)?;
    Some(if layouts.is_empty() {
        Layout::Absent
    } else if layouts.into_iter().all(is_ordinary) {
        Layout::Ordinary
    } else {
        Layout::Scalable { topic: text(body, UPDATE_TOPIC_TAG).unwrap_or_default() }
    })
}

fn is_ordinary(layout: &[u8]) -> bool {
    let is_partition =
        |segment: &&[u8]| text(segment, SEGMENT_LEGACY_NAME_TAG).is_some_and(|name| !name.is_empty());
    values(layout, LAYOUT_SEGMENTS_TAG).is_some_and(|segments| segments.iter().all(is_partition))
        && !fields(layout).flatten().any(|field| LAYOUT_ADDRESS_TAGS.contains(&field.tag))
}

/// Returns the type and the body of a frame's command.
fn command_in(frame: &[u8]) -> Option<(i32, &[u8])> {
    let command = frame.get(2 * LENGTH_BYTES..)?.get(..length_at(frame, LENGTH_BYTES)?)?;
    let (number, body) = base_command(command).ok()?;
    Some((number, body?))
}

/// Returns the values of a string or message field, or `None` if the message is malformed.
fn values(message: &[u8], tag: u32) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    for field in fields(message) {
        let field = field.ok()?;
        if field.tag == tag {
            let Value::Bytes(value, _) = field.value else { return None };
            values.push(value);
        }
    }
    Some(values)
}

fn text(message: &[u8], tag: u32) -> Option<&str> {
    std::str::from_utf8(values(message, tag)?.pop()?).ok()
}

/// Returns the frame with which a broker refuses the request in `frame`, or `None` unless that is a well-formed
/// SCALABLE_TOPIC_LOOKUP, SCALABLE_TOPIC_SUBSCRIBE or WATCH_SCALABLE_TOPICS. For a SCALABLE_TOPIC_UPDATE, returns the
/// refusal that takes its place.
pub fn refuse_scalable(frame: &[u8], reason: &str) -> Option<Bytes> {
    let (request, body) = command_in(frame)?;
    let (response, error_tag, message_tag) = match request {
        LOOKUP | UPDATE => (71, 3, 4),
        73 => (74, 2, 3),
        76 => (77, 4, 5),
        _ => return None,
    };
    let id = fields(body).map_while(Result::ok).filter(|field| field.tag == ID_TAG).last()?;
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

    fn field(tag: u32, value: &[u8]) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        put_bytes_key(tag, value.len(), &mut bytes);
        [&bytes, value].concat()
    }

    fn update(layout: &[&[u8]]) -> Vec<u8> {
        frame_of(71, &[vec![8, 7], field(2, &layout.concat()), field(5, b"topic://a/b/c")].concat()).to_vec()
    }

    #[test]
    fn layout_is_ordinary_only_with_nothing_but_partitions() {
        let (partition, segment) = (field(2, &field(11, b"persistent://a/b/c")), field(2, &[8, 1]));
        assert_eq!(layout_in(&update(&[&[8, 0], &partition, &partition])), Some(Layout::Ordinary));
        let addresses = LAYOUT_ADDRESS_TAGS.map(|tag| field(tag, b"pulsar://broker"));
        for other in addresses.into_iter().chain([segment, field(2, &field(11, b"")), vec![0x12, 9]]) {
            let expected = Layout::Scalable { topic: "topic://a/b/c" };
            assert_eq!(layout_in(&update(&[&partition, &other])), Some(expected), "{other:?}");
        }
        let refusal = refuse_scalable(&update(&[&partition]), "no").unwrap();
        assert_eq!(layout_in(&refusal), Some(Layout::Absent));
        assert_eq!(layout_in(&frame_of(74, &[8, 7])), None);
    }

    #[test]
    fn fuzz_refusals_have_no_layout() {
        let seeds = [update(&[&field(2, &field(11, b"t"))]), frame_of(70, b"\x08\x07\x12\x01t").to_vec()];
        assert_eq!(topic_of_layout_request(&seeds[1]), Some("t"));
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if (layout_in(bytes).is_some() || topic_of_layout_request(bytes).is_some())
                && let Some(refusal) = refuse_scalable(bytes, "no")
            {
                assert_eq!(layout_in(&refusal), Some(Layout::Absent));
            }
        });
    }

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
