//! Messages that are sent: one, or a batch, into one queue.

use std::fmt::Write as _;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueTopic};
use weir_gateway::rocketmq::marks::RETRY;
use weir_wire::rocketmq::header::{SendMessage, SendResult};
use weir_wire::rocketmq::message::sys_flag;
use weir_wire::rocketmq::{Frame, Message, MessageId, RequestCode, batch, properties};

use super::connection::{Answer, Peer};
use super::errors::{Fault, Refused};
use super::later::{DEAD, encoded, now, timed};
use super::offsets::signed;
use super::route::{DEFAULT_TOPIC, check_not_reserved};

/// The most messages of one batch: their ids, 33 bytes each, go back in a header.
const MAX_BATCH: usize = 4_096;

/// What a request that sends is answered with, once it is durable.
type Sending = Pin<Box<dyn Future<Output = Result<Answer, Refused>> + Send>>;

/// What was found out before anything is stored.
struct Checked {
    topic: Arc<QueueTopic>,
    queue_id: usize,
    /// The queue that its sender is told: the one that it is for, also while it waits in another.
    told: usize,
    entries: Vec<Bytes>,
    bytes: usize,
}

impl Peer {
    /// Puts what is sent into its queue; the future is its answer, once it is durable.
    pub(super) async fn send(self: &Arc<Self>, code: RequestCode, frame: &Frame) -> Result<Sending, Refused> {
        let mut header = SendMessage::of(code, &frame.fields)?;
        self.give_up(&mut header).await?;
        let Checked { topic, queue_id, told, entries, bytes } = self.checked(&header, frame).await?;
        let held = self.publish(bytes).await.map_err(|closed| Refused::internal(&closed))?;
        let queue = topic.queue(queue_id).ok_or_else(|| Refused::no_topic(topic.name()))?;
        let n = entries.len();
        let room = self.service.queues.room().take(n, bytes).await;
        let appending = queue.append_in(Some(room), entries);
        let (peer, queue) = (Arc::clone(self), Arc::clone(queue));
        Ok(Box::pin(async move {
            let first = appending.await;
            drop(held);
            peer.sent(&queue, told, first?, n, bytes)
        }))
    }

    fn sent(
        &self,
        queue: &Queue,
        queue_id: usize,
        first: u64,
        n: usize,
        bytes: usize,
    ) -> Result<Answer, Refused> {
        self.service.metrics.published_messages.inc_by(n as u64);
        self.service.metrics.published_bytes.inc_by(bytes as u64);
        let mut msg_id = String::with_capacity(33 * n);
        for offset in first..first + n as u64 {
            let id = MessageId { store_host: self.store_host(), physical_offset: queue.locator(offset) };
            let comma = if offset > first { "," } else { "" };
            write!(msg_id, "{comma}{id}").expect("a String takes everything");
        }
        Ok(Answer::header(&SendResult {
            msg_id,
            queue_id: i32::try_from(queue_id).unwrap_or(i32::MAX),
            queue_offset: signed(first),
            region: "DefaultRegion".to_owned(),
            trace_on: true,
        }))
    }

    /// A consumer that cannot give a message back sends it to its retry topic itself: after so many times it is a
    /// dead letter.
    async fn give_up(&self, header: &mut SendMessage) -> Result<(), Refused> {
        let times = header.reconsume_times.unwrap_or(0);
        let is_given_up = header.max_reconsume_times.is_some_and(|most| times >= most);
        if let Some(group) = header.topic.strip_prefix(RETRY).filter(|_| is_given_up) {
            header.topic = format!("{DEAD}{group}");
            header.queue_id = 0;
            self.service.queues.create(&header.topic, 1).await?;
        }
        Ok(())
    }

    async fn checked(&self, header: &SendMessage, frame: &Frame) -> Result<Checked, Refused> {
        check_not_reserved(&header.topic)?;
        if header.sys_flag & sys_flag::TRANSACTION != 0 {
            let remark = "messages of transactions are not served";
            return Err(Refused::new(Fault::NotServed, remark));
        }
        // Checked before a topic is made for it.
        let largest = self.service.limits.max_message_size.bytes();
        if frame.body.len() > largest {
            return Err(BrokerError::TooLarge { size: frame.body.len(), max: largest }.into());
        }
        let text = header.properties.as_deref().unwrap_or_default();
        if properties::get(text, properties::REPLY_TO).is_some() {
            let remark = "requests that wait for a reply are not served";
            return Err(Refused::new(Fault::NotServed, remark));
        }
        let delay = properties::get(text, properties::DELAY).and_then(|level| level.parse().ok());
        let (text, level) = match delay.unwrap_or(0) {
            0 if header.batch != Some(true) => timed::begin(text, self.service.later.levels(), now())?,
            level => (text.to_owned(), level),
        };
        let topic = self.topic_for(header).await?;
        let queue_id = match usize::try_from(header.queue_id) {
            // The broker chooses: any will do.
            Err(_negative) => (frame.opaque.unsigned_abs() as usize) % topic.len(),
            Ok(queue_id) if queue_id < topic.len() => queue_id,
            Ok(queue_id) => {
                let remark = format!(
                    "request queueId[{queue_id}] is illegal, topic {} has {}",
                    topic.name(),
                    topic.len()
                );
                return Err(Refused::new(Fault::Request, remark));
            }
        };
        let entries = self.entries(header, &text, &frame.body, queue_id)?;
        let bytes = entries.iter().map(Bytes::len).sum();
        if level > 0 {
            // As it is, it waits in another topic for its time.
            let (topic, waits_in) = self.service.level(level).await?;
            return Ok(Checked { topic, queue_id: waits_in, told: queue_id, entries, bytes });
        }
        Ok(Checked { topic, queue_id, told: queue_id, entries, bytes })
    }

    /// The topic, made like the default one if it is not there. That of retries is always made, with one queue, as by RocketMQ.
    async fn topic_for(&self, header: &SendMessage) -> Result<Arc<QueueTopic>, Refused> {
        let queues = &self.service.queues;
        if let Some(topic) = queues.topic(&header.topic) {
            return Ok(topic);
        }
        if header.topic.starts_with(RETRY) {
            return Ok(queues.create(&header.topic, 1).await?);
        }
        if !self.service.auto_create_topics || header.default_topic != DEFAULT_TOPIC {
            return Err(Refused::no_topic(&header.topic));
        }
        let wanted = u32::try_from(header.default_topic_queue_nums).unwrap_or(1).max(1);
        Ok(queues.create(&header.topic, wanted.min(self.service.config.default_queues)).await?)
    }

    /// What is stored of each message: all but its offsets, which are put in when it is read.
    fn entries(
        &self,
        header: &SendMessage,
        properties: &str,
        body: &[u8],
        queue_id: usize,
    ) -> Result<Vec<Bytes>, Refused> {
        let message = Message {
            queue_id: i32::try_from(queue_id).unwrap_or(i32::MAX),
            flag: header.flag,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: header.sys_flag,
            born_timestamp: header.born_timestamp,
            born_host: self.remote,
            store_timestamp: now(),
            store_host: self.store_host(),
            reconsume_times: header.reconsume_times.unwrap_or(0),
            prepared_transaction_offset: 0,
            body,
            topic: &header.topic,
            properties,
        };
        if header.batch != Some(true) {
            return Ok(vec![encoded(&message)?]);
        }
        let mut entries = Vec::new();
        for record in batch::records(body) {
            let record = record?;
            if entries.len() == MAX_BATCH {
                let remark = format!("a batch has at most {MAX_BATCH} messages");
                return Err(Refused::new(Fault::Message, remark));
            }
            let (flag, body, properties) = (record.flag, record.body, record.properties);
            if properties::get(properties, properties::DELAY).is_some() || timed::is_timed(properties) {
                let remark = "a message of a batch cannot be delayed";
                return Err(Refused::new(Fault::Message, remark));
            }
            entries.push(encoded(&Message { flag, body, properties, ..message })?);
        }
        if entries.is_empty() {
            return Err(Refused::new(Fault::Message, "the batch holds no message"));
        }
        Ok(entries)
    }
}
