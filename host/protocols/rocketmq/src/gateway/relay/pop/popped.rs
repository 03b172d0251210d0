//! The messages of a POP response, with what is needed to acknowledge each or to leave it out.
//!
//! Source: RocketMQ 5.4.0 `MQClientAPIImpl.processPopResponse` and `ExtraInfoUtil`.

use std::collections::BTreeMap;
use std::error::Error;

use bytes::Bytes;
use weir_wire::rocketmq::header::{AckMessage, Header, PopMessage, PopResult};
use weir_wire::rocketmq::message::split_messages;
use weir_wire::rocketmq::{Frame, Message, properties};

use crate::retry_properties::RETRY_PREFIX;

pub(super) struct Popped {
    pub(super) messages: Vec<Bytes>,
    /// One for each message.
    pub(super) acknowledgements: Vec<AckMessage>,
    /// For each message, `MARK QUEUE`.
    queues: Vec<String>,
    result: PopResult,
}

impl Popped {
    pub(super) fn new(request: &PopMessage, broker: &str, response: &Frame) -> Result<Self, Box<dyn Error>> {
        let (result, messages) = (PopResult::read(&response.fields)?, split_messages(response.body.clone())?);
        let starts = result.start_offsets.as_deref().unwrap_or_default().split(';');
        let starts: BTreeMap<_, _> = starts.filter_map(|entry| entry.rsplit_once(' ')).collect();
        let PopMessage { topic, consumer_group: group, .. } = request;
        // The names of the topics that the marks 0, 1 and 2 stand for.
        let topics = [
            topic.clone(),
            format!("{RETRY_PREFIX}{group}_{topic}"),
            format!("{RETRY_PREFIX}{group}+{topic}"),
        ];
        let (mut acknowledgements, mut queues) = (Vec::new(), Vec::new());
        for bytes in &messages {
            let (Message { queue_id, queue_offset: offset, topic: stored_in, .. }, text) =
                Message::decode_without_body(bytes)?;
            let receipt = match properties::get(&text, properties::POP_RECEIPT) {
                Some(receipt) => receipt.to_owned(),
                None => {
                    let mark = topics
                        .iter()
                        .position(|name| name == stored_in)
                        .ok_or("a message is of another topic")?;
                    let start =
                        starts.get(&*format!("{mark} {queue_id}")).ok_or("a queue has no start offset")?;
                    let PopResult { pop_time, invisible_time, revive_queue, .. } = result;
                    format!(
                        "{start} {pop_time} {invisible_time} {revive_queue} {mark} {broker} {queue_id} {offset}"
                    )
                }
            };
            let mark = receipt.split(' ').nth(4).and_then(|mark| mark.parse::<usize>().ok());
            let (mark, topic) = mark
                .and_then(|mark| Some((mark, topics.get(mark)?.clone())))
                .ok_or("a receipt is invalid")?;
            queues.push(format!("{mark} {queue_id}"));
            acknowledgements.push(AckMessage {
                consumer_group: group.clone(),
                topic,
                queue_id,
                receipt,
                offset,
            });
        }
        Ok(Self { messages, acknowledgements, queues, result })
    }

    /// Returns the header of a response with only these messages. A client pairs messages and offsets by their order, so
    /// with the original list it would acknowledge the wrong ones.
    pub(super) fn result_for(&self, indexes: &[usize]) -> PopResult {
        let mut offsets = BTreeMap::<_, Vec<_>>::new();
        for &index in indexes {
            offsets
                .entry(&self.queues[index])
                .or_default()
                .push(self.acknowledgements[index].offset.to_string());
        }
        let entries =
            Vec::from_iter(offsets.iter().map(|(queue, offsets)| format!("{queue} {}", offsets.join(","))));
        PopResult { message_offsets: Some(entries.join(";")), ..self.result.clone() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use weir_wire::rocketmq::frame::encode;
    use weir_wire::rocketmq::{Decoder, RequestCode};

    use super::*;
    use crate::testing::message;

    fn request() -> PopMessage {
        PopMessage { topic: "T".into(), consumer_group: "G".into(), ..PopMessage::default() }
    }

    /// Two messages of queue 3, and one of the retry topic.
    fn response() -> Frame {
        let mut body = BytesMut::new();
        for (queue_id, queue_offset, properties) in
            [(3, 10, ""), (3, 12, ""), (0, 5, "POP_CK\u{1}5 7 60 2 1 b 0 5\u{2}")]
        {
            Message { topic: "T", queue_id, queue_offset, properties, ..message(b"x") }
                .encode(&mut body)
                .unwrap();
        }
        let result = PopResult {
            pop_time: 7,
            invisible_time: 60,
            revive_queue: 2,
            remaining: 0,
            start_offsets: Some("0 3 9;1 0 5".into()),
            message_offsets: Some("0 3 10,12;1 0 5".into()),
        };
        Frame { body: body.freeze(), ..Frame::request(RequestCode::PopMessage, 1, result.write()) }
    }

    #[test]
    fn receipts_and_offsets_belong_to_their_messages() {
        let popped = Popped::new(&request(), "b", &response()).unwrap();
        let receipts = Vec::from_iter(popped.acknowledgements.iter().map(|it| (&*it.topic, &*it.receipt)));
        assert_eq!(receipts[1..], [("T", "9 7 60 2 0 b 3 12"), ("%RETRY%G_T", "5 7 60 2 1 b 0 5")]);
        assert_eq!(popped.result_for(&[1, 2]).message_offsets.unwrap(), "0 3 12;1 0 5");
    }

    #[test]
    fn fuzz_pop_response() {
        let mut seed = BytesMut::new();
        encode(&response(), &mut seed).unwrap();
        weir_fuzz::fuzz(&[seed.to_vec()], |input, _| {
            let Ok(Some(response)) = Decoder::default().decode(&mut input.into()) else { return };
            let Ok(popped) = Popped::new(&request(), "b", &response) else { return };
            let all = popped.result_for(&Vec::from_iter(0..popped.messages.len())).message_offsets.unwrap();
            assert_eq!(all.split([';', ',']).filter(|it| !it.is_empty()).count(), popped.messages.len());
        });
    }
}
