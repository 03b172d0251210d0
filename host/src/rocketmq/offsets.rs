//! Offset requests: the committed offsets of groups, and the minimum and maximum offsets of queues.
//!
//! As in RocketMQ, an unknown topic or queue reports offset 0, because clients query it before anything is
//! sent. A group that is new to a queue from which messages were deleted gets "not found", and starts at its
//! configured position.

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

    /// Returns a group's committed offset. A group without one starts at the first message, unless that has
    /// been deleted.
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

    /// Commits a group's offset.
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
            let remark = format!(
                "cannot change the offsets of {group} in {topic}: they record which delayed messages \
                     were delivered"
            );
            return Err(Refused::new(Fault::Forbidden, remark));
        }
        Ok(self.service.queues.commit(group, queue, offset)?)
    }

    /// Runs `work` on a blocking thread within the memory budget. It must read one stored message at a time
    /// and retain none.
    pub(super) async fn read_store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, weir_broker::BrokerError> + Send + 'static,
    ) -> Result<T, Refused> {
        let _reservation = self.reserve_read().await?;
        blocking(work).await
    }

    /// Returns the offset that the next message of a queue will get.
    pub(super) fn max_offset(&self, frame: &Frame) -> Result<Answer, Refused> {
        let QueueHeader { topic, queue_id } = QueueHeader::read(&frame.fields)?;
        Ok(offset(self.queue(&topic, queue_id).map_or(0, |queue| queue.end())))
    }

    /// Returns the offset of a queue's first message.
    pub(super) fn min_offset(&self, frame: &Frame) -> Result<Answer, Refused> {
        let QueueHeader { topic, queue_id } = QueueHeader::read(&frame.fields)?;
        Ok(offset(self.queue(&topic, queue_id).map_or(0, |queue| queue.begin())))
    }

    /// Returns the offset of the first message stored at or after a time, or of the last one stored at or
    /// before it.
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

    /// Returns the store time of a queue's first message, or −1 if the queue is empty.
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
    /// Reads the message at a physical offset, which is its queue's [`locator`](Queue::locator). Returns it
    /// with its memory reservation.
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

    /// Returns a message by the physical offset in its ID.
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

/// Converts an offset to `i64`. Offsets count messages, so they never reach 2^63.
pub(super) fn signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

/// Runs disk I/O on a blocking thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, weir_broker::BrokerError> + Send + 'static,
) -> Result<T, Refused> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done?),
        Err(_panicked) => Err(Refused::new(Fault::Stopping, "the broker is stopping")),
    }
}
