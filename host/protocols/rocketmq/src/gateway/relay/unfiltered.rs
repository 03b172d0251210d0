//! Requests that deliver messages which weir cannot filter. They are refused if the group's binding covers all consumers.

use bytes::BytesMut;
use weir_net::outbox::Closed;
use weir_wire::rocketmq::frame::encode;
use weir_wire::rocketmq::requests::{Effect, READS_LITE_TOPICS, effect_of};
use weir_wire::rocketmq::{Frame, Message, ResponseCode};

use super::Relay;

impl Relay {
    /// Checks a client's request. The error is the response.
    pub(super) fn check_unfiltered(&self, request: &Frame) -> Result<(), Box<Frame>> {
        let Some(topic) = request.fields.get("topic") else { return Ok(()) };
        match (effect_of(request.code), parent_of_lite_topic(topic)) {
            (Some(Effect::Filterable | Effect::Unfilterable(_)), Some(parent)) => {
                self.admit(request, parent, READS_LITE_TOPICS)
            }
            (Some(Effect::Unfilterable(how)), None) => self.admit(request, topic, how),
            _ => Ok(()),
        }
    }

    /// Checks a request that a broker sends to the client, and returns whether to forward it. If not, it is answered.
    pub(super) async fn admit_server_request(&self, request: &Frame) -> Result<bool, Closed> {
        match effect_of(request.code) {
            Some(Effect::Pushes) => {}
            Some(_) => return Ok(true),
            None => {
                self.gateway.unclassified.report(Some(request.code));
                return Ok(true);
            }
        }
        // A client cannot read a message that weir cannot.
        let Ok((message, _)) = Message::decode_without_body(&request.body) else { return Ok(true) };
        let Err(refusal) = self.admit(request, message.topic, "is sent a message directly by an admin tool")
        else {
            return Ok(true);
        };
        let mut bytes = BytesMut::new();
        if !request.is_one_way() && encode(&refusal, &mut bytes).is_ok() {
            self.upstream.forward(bytes.freeze()).await?;
        }
        Ok(false)
    }

    fn admit(&self, request: &Frame, topic: &str, how: &str) -> Result<(), Box<Frame>> {
        let Some(group) = request.fields.get("consumerGroup") else { return Ok(()) };
        let admitted = self.gateway.filters.admit_unfiltered(topic, group, how);
        admitted.map_err(|reason| Box::new(request.response(ResponseCode::NoPermission, Some(reason))))
    }
}

/// Returns the topic whose messages a queue has, if that is a lite topic: `%LMQ%$PARENT$NAME`.
///
/// Source: RocketMQ `LiteUtil.getParentTopic`.
fn parent_of_lite_topic(name: &str) -> Option<&str> {
    Some(name.strip_prefix("%LMQ%$")?.split_once('$')?.0)
}
