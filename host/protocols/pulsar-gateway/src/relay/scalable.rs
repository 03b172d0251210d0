//! The commands of Pulsar 5's scalable topics on a relayed connection.
//!
//! The V5 client API asks for the layout of every topic. That of an ordinary topic names only its partitions, which
//! the client then uses like a classic one, so bindings apply. Everything else is refused.

use tracing::warn;
use weir_pulsar_common::ConnectionError;
use weir_types::TopicName;
use weir_wire::pulsar::frame::{Layout, layout_in, refuse_scalable, topic_of_layout_request};

use super::Relay;

const REFUSAL: &str = "the weir gateway refuses scalable topics, because its filters and its lister do not cover them; \
    use a persistent:// topic that has not been migrated, with a queue consumer, a checkpoint consumer without a \
    group, or the classic client API";

impl Relay {
    /// Forwards a request for the layout of an ordinary topic, and refuses any other request.
    pub(super) fn scalable_request(&mut self, number: i32, frame: &[u8]) -> Result<(), ConnectionError> {
        // The broker would create a `topic://` topic for this request.
        if topic_of_layout_request(frame).is_some_and(|topic| TopicName::new(topic).is_ok()) {
            self.to_broker.forward(frame);
            return Ok(());
        }
        let invalid = || ConnectionError::Violation(format!("command type {number} is not a valid request"));
        self.to_client.forward(&refuse_scalable(frame, REFUSAL).ok_or_else(invalid)?);
        Ok(())
    }

    /// Forwards the layout of an ordinary topic, or an error. An ordinary name has a scalable layout once its topic has
    /// been migrated, which the broker also announces to connected clients.
    pub(super) fn scalable_response(&mut self, frame: &[u8]) {
        match layout_in(frame) {
            Some(Layout::Absent | Layout::Ordinary) => self.to_client.forward(frame),
            Some(Layout::Scalable { topic }) => {
                warn!(
                    topic,
                    "a topic has been migrated to a scalable one, which V5 clients cannot use through weir"
                );
                if let Some(refusal) = refuse_scalable(frame, REFUSAL) {
                    self.to_client.forward(&refusal);
                }
            }
            None => {}
        }
    }
}
