//! Offsets: those that groups have reached, and the ends of queues.
//!
//! Of a topic or queue that is not there, offset 0 is told, as RocketMQ does: clients ask before anything is
//! sent. A group that is new to a queue of which messages were deleted is told so, and begins where it is configured to.

use std::sync::Arc;

use bytes::BytesMut;
use weir_broker::queues::{Queue, QueueEntry};
use weir_gateway::memory::Reservation;
use weir_wire::rocketmq::header::{
    Header, Offset, QueryConsumerOffset, Queue as QueueHeader, SearchOffset, Timestamp, UpdateConsumerOffset,
};
use weir_wire::rocketmq::{Frame, Message};

use super::connection::{Answer, Peer};
use super::errors::{Fault, Refused};
use super::later;

impl Peer {
    fn queue(&self, topic: &str, number: i32) -> Option<Arc<Queue>> {
        let number = usize::try_from(number).ok()?;
        self.service.queues.topic(topic)?.queue(number).cloned()
    }

    /// The offset that a group has reached. One that has none yet begins with the first message, as long as that is there.
    pub(super) fn consumer_offset(&self, frame: &Frame) -> Result<Answer, Refused> {
        let header = QueryConsumerOffset::read(&frame.fields)?;
        let queue = self.queue(&header.topic, header.queue_id);
        let reached =
            queue.as_ref().and_then(|queue| self.service.queues.offset(&header.consumer_group, queue));
        match (reached, queue, header.set_zero_if_not_found) {
            (Some(reached), ..) => Ok(offset(reached)),
            (None, Some(queue), None | Some(true)) if queue.is_whole() => Ok(offset(queue.begin())),
            (None, None, None) | (None, _, Some(true)) => Ok(offset(0)),
            (None, ..) => {
                let remark = "Not found, V3_0_6_SNAPSHOT maybe this group consumer boot first";
                Err(Refused::new(Fault::NotFound, remark))
            }
        }
    }

    /// A group has reached an offset.
    pub(super) fn commit(&self, frame: &Frame) -> Result<Answer, Refused> {
        let header = UpdateConsumerOffset::read(&frame.fields)?;
        let refuse = |remark| Err(Refused::new(Fault::Request, remark));
        let Some(queue) = self.queue(&header.topic, header.queue_id) else {
            return refuse(format!("topic {} has no queue {}", header.topic, header.queue_id));
        };
        self.store_offset(&header.consumer_group, &header.topic, &queue, header.commit_offset)?;
        Ok(Answer::done())
    }

    /// Stores an offset that a client has sent.
    pub(super) fn store_offset(
        &self,
        group: &str,
        topic: &str,
        queue: &Queue,
        offset: i64,
    ) -> Result<(), Refused> {
        let Ok(offset) = u64::try_from(offset) else {
            return Err(Refused::new(
                Fault::Request,
                format!("commitOffset is {offset}, expected at least 0"),
            ));
        };
        if (topic, group) == (later::TOPIC, later::GROUP) {
            let remark =
                format!("the offsets of {group} in {topic} record which delayed messages were delivered");
            return Err(Refused::new(Fault::Forbidden, remark));
        }
        Ok(self.service.queues.commit(group, queue, offset)?)
    }

    /// Runs `work`, which reads stored messages one at a time and keeps none, within the memory budget.
    pub(super) async fn read_store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, weir_broker::BrokerError> + Send + 'static,
    ) -> Result<T, Refused> {
        let _reservation = self.reserve_read().await?;
        blocking(work).await
    }

    /// The offset that the next message of a queue will have.
    pub(super) fn max_offset(&self, frame: &Frame) -> Result<Answer, Refused> {
        let QueueHeader { topic, queue_id } = QueueHeader::read(&frame.fields)?;
        Ok(offset(self.queue(&topic, queue_id).map_or(0, |queue| queue.end())))
    }

    /// The offset of a queue's first message.
    pub(super) fn min_offset(&self, frame: &Frame) -> Result<Answer, Refused> {
        let QueueHeader { topic, queue_id } = QueueHeader::read(&frame.fields)?;
        Ok(offset(self.queue(&topic, queue_id).map_or(0, |queue| queue.begin())))
    }

    /// The offset of the first message that was stored at a time or later, or of the last one stored at that time or earlier.
    pub(super) async fn offset_at(&self, frame: &Frame) -> Result<Answer, Refused> {
        let SearchOffset { topic, queue_id, timestamp, boundary_type } = SearchOffset::read(&frame.fields)?;
        let is_upper = match boundary_type.map(|kind| kind.to_ascii_uppercase()).as_deref() {
            None | Some("LOWER") => false,
            Some("UPPER") => true,
            Some(other) => {
                return Err(Refused::new(
                    Fault::Request,
                    format!("boundaryType is {other}, expected LOWER or UPPER"),
                ));
            }
        };
        let Some(queue) = self.queue(&topic, queue_id) else { return Ok(offset(0)) };
        let search = move || {
            let is_before = |stored| stored < timestamp || (is_upper && stored == timestamp);
            let found = queue.find(|stored| Message::store_timestamp_of(stored).is_some_and(is_before))?;
            Ok(if is_upper { found.saturating_sub(1).max(queue.begin()) } else { found })
        };
        Ok(offset(self.read_store(search).await?))
    }

    /// When a queue's first message was stored; −1 if it has none.
    pub(super) async fn earliest_time(&self, frame: &Frame) -> Result<Answer, Refused> {
        let QueueHeader { topic, queue_id } = QueueHeader::read(&frame.fields)?;
        let mut timestamp = -1;
        if let Some(queue) = self.queue(&topic, queue_id) {
            let first = self.read_store(move || queue.read(queue.begin(), 1, 0)).await?;
            let first = first.first().and_then(|first| Message::store_timestamp_of(&first.bytes));
            timestamp = first.unwrap_or(timestamp);
        }
        Ok(Answer::header(&Timestamp { timestamp }))
    }
}

impl Peer {
    /// The message that a client names by its place in the store: its queue's [`locator`](Queue::locator). Its memory is
    /// reserved.
    pub(super) async fn located(&self, locator: i64) -> Result<(QueueEntry, Reservation), Refused> {
        let missing = || Refused::new(Fault::Request, format!("look message by offset failed, {locator}"));
        let (topic, number, offset) = self.service.queues.locate(locator).ok_or_else(missing)?;
        let queue = topic.queue(number).cloned().ok_or_else(missing)?;
        let mut reservation = self.reserve_read().await?;
        let read = blocking(move || queue.read(offset, 1, 0)).await?;
        let entry = read.into_iter().next().filter(|entry| entry.offset == offset).ok_or_else(missing)?;
        reservation.shrink(entry.bytes.len());
        Ok((entry, reservation))
    }

    /// A message, by its place in the store, which its id holds.
    pub(super) async fn view(&self, frame: &Frame) -> Result<Answer, Refused> {
        let Offset { offset: locator } = Offset::read(&frame.fields)?;
        let (entry, reservation) = self.located(locator).await?;
        let mut message = BytesMut::from(&entry.bytes[..]);
        Message::place(&mut message, signed(entry.offset), locator);
        Ok(Answer { body: message.freeze(), reservation: Some(reservation), ..Answer::done() })
    }
}

fn offset(offset: u64) -> Answer {
    Answer::header(&Offset { offset: signed(offset) })
}

/// Offsets count messages: none is beyond the half of 64 bits.
pub(super) fn signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

/// Runs something that blocks on the disk.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, weir_broker::BrokerError> + Send + 'static,
) -> Result<T, Refused> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done?),
        Err(_panicked) => Err(Refused::new(Fault::Stopping, "the broker is stopping")),
    }
}
