//! Reads a [`Sample`] or the start of a backlog from the embedded broker's queues.

use bytes::BytesMut;
use weir_broker::BrokerError;
use weir_wire::rocketmq::Message;

use super::Service;
use super::message_selector::MessageSelector;
use crate::sample::{Sample, Selection, store_time};

impl Service {
    /// Returns the store time of the oldest message that a group has not consumed, if there is one. Blocks.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn backlog_time(&self, topic: &str, group: &str) -> Result<Option<u64>, BrokerError> {
        let Some(topic) = self.queues.topic(topic) else { return Ok(None) };
        let mut oldest = Vec::new();
        for queue in (0..topic.len()).filter_map(|id| topic.queue(id)) {
            let first = queue.read(self.queues.offset(group, queue).unwrap_or(0), 1, usize::MAX)?;
            oldest.extend(first.iter().map(|entry| store_time(&entry.bytes)));
        }
        Ok(oldest.into_iter().min())
    }

    /// Reads up to `count` messages, or none if the topic does not exist yet. Blocks.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn sample(&self, topic: &str, group: &str, count: usize) -> Result<Sample, BrokerError> {
        let mut sample = Sample::new(topic, group, self.evaluator.max_decompressed_size);
        let stored = self.queues.topic(topic);
        let mut queues =
            Vec::from_iter(stored.iter().flat_map(|it| (0..it.len()).filter_map(|id| it.queue(id))));
        // Short queues leave the rest of their share to the longer ones.
        queues.sort_by_cached_key(|queue| queue.end().saturating_sub(queue.begin()));
        for (left, queue) in (1..=queues.len()).rev().zip(queues) {
            let (share @ 1.., bytes @ 1..) = sample.share(count, left) else { continue };
            for entry in queue.read(queue.end().saturating_sub(share as u64), share, bytes)? {
                let mut message = BytesMut::from(&entry.bytes[..]);
                Message::set_offsets(&mut message, entry.offset.cast_signed(), queue.locator(entry.offset));
                sample.messages.push(message.freeze());
            }
        }
        let selector = self.groups.subscription(group, topic).and_then(|it| it.for_version(i64::MIN));
        sample.selection = selector.ok().map(|selector| match selector {
            MessageSelector::Class(named) => Selection::Class(named),
            MessageSelector::Expression(expression) => {
                sample.messages.retain(|message| expression.matches(message));
                Selection::Expression
            }
        });
        sample.has_topic = stored.is_some();
        sample.exists = sample.has_consumers() || self.queues.topics_of(group).contains(topic);
        Ok(sample)
    }
}
