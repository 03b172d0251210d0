//! Send handler: stores one message or a batch in one queue.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueTopic};
use weir_wire::rocketmq::batch::Record;
use weir_wire::rocketmq::header::{SendMessage, SendResult};
use weir_wire::rocketmq::message::{MessageError, sys_flag};
use weir_wire::rocketmq::properties::MAX_PROPERTIES;
use weir_wire::rocketmq::{Frame, Message, MessageId, RequestCode, batch, compression, properties};

use super::delay::{MAX_RECONSUME_TIMES, timer};
use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use super::route::{DEFAULT_TOPIC, check_not_reserved};
use super::storage::{encode, now, signed};
use super::traffic::Event;
use crate::retry_properties::{self, DLQ_PREFIX, GATEWAY_RETRY_TOPIC, RETRY_PREFIX};

/// Maximum number of messages per batch: as many as the store can queue at once. A stock client's message has
/// over 70 bytes, so its batches reach `limits.max-message-size` first.
const MAX_BATCH_MESSAGES: usize = 120_000;

/// The broker's region. RocketMQ: the default of `regionId`.
const REGION: &str = "DefaultRegion";

/// The properties that the broker adds to each message.
const TRACE_PROPERTIES: [(&str, &str); 2] = [(properties::REGION, REGION), (properties::TRACE_ON, "true")];

/// Maximum number of bytes that [`TRACE_PROPERTIES`] add to a message.
const TRACE_BYTES: usize = 40;

/// The flags that a producer may set.
const SENDER_FLAGS: i32 = sys_flag::COMPRESSED
    | sys_flag::COMPRESSION_TYPE
    | sys_flag::MULTI_TAGS
    | sys_flag::BORN_HOST_V6
    | sys_flag::STORE_HOST_V6;

/// A future that yields the response to a send once its messages are durable.
type SendFuture = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send>>;

impl Peer {
    /// Appends the request's messages to their queue. The returned future yields the response once they are
    /// durable.
    pub(super) async fn send(
        self: &Arc<Self>,
        code: RequestCode,
        frame: &Frame,
    ) -> Result<SendFuture, RequestError> {
        let mut header = SendMessage::parse(code, &frame.fields)?;
        // Validate before the topic is auto-created.
        self.check_message(&header, &frame.body).await?;
        let text = header.properties.take().unwrap_or_default();
        if header.batch == Some(true) && (delay_level(&text)? > 0 || timer::is_timed(&text)) {
            return Err(RequestError::new(ErrorKind::InvalidMessage, "a batch cannot be delayed"));
        }
        let (text, level) = if self.redirect_exhausted_retry(&mut header).await? {
            // The delay was meant for a retry.
            (properties::without(&text, properties::DELAY), 0)
        } else {
            match delay_level(&text)? {
                0 => timer::schedule(&text, &self.service.delay.levels, now())?,
                level => (properties::without(&text, timer::DUE_PROPERTY), level),
            }
        };
        let records = || records(&header, &text, &frame.body);
        let (n, content) = measure(&header, records())?;

        let topic = self.topic_for(&header).await?;
        let queue_id = queue_for(&header, &topic, frame.opaque)?;
        // A delayed message is stored unchanged in the delay topic until it is due.
        let (topic, queue_number) =
            if level > 0 { self.service.delay_queue(level).await? } else { (topic, queue_id) };
        let queue =
            Arc::clone(topic.queue(queue_number).ok_or_else(|| RequestError::topic_not_found(topic.name()))?);

        // A batch of small messages grows severalfold, so its memory is reserved before it is encoded.
        let template = self.template(&header, queue_id);
        let size = content + n * (template.encoded_len() + TRACE_BYTES);
        let permit = self.reserve_publish(size).await.map_err(|closed| RequestError::internal(&closed))?;
        let reservation = self.service.queues.write_budget().reserve(n, size).await;
        let entries = records().map(|record| {
            let Record { flag, body, properties } = record?;
            let properties = &stored_properties(properties, &header.topic);
            encode(&Message { flag, body, properties, ..template })
        });
        let entries = entries.collect::<Result<Vec<Bytes>, RequestError>>()?;
        let bytes = entries.iter().map(Bytes::len).sum();
        let appending = queue.append_reserved(Some(reservation), entries);
        let (peer, topic) = (Arc::clone(self), header.topic.clone());
        Ok(Box::pin(async move {
            let first = appending.await?;
            drop(permit);
            peer.service.traffic.count(Event::Put, topic, n, bytes);
            peer.service.options.metrics.published_messages.inc_by(n as u64);
            peer.service.options.metrics.published_bytes.inc_by(bytes as u64);
            Ok(peer.send_response(&queue, queue_id, first, n))
        }))
    }

    fn send_response(&self, queue: &Queue, queue_id: usize, first: u64, n: usize) -> Response {
        let mut msg_id = String::with_capacity(33 * n);
        for offset in first..first + n as u64 {
            let id = MessageId { store_host: self.store_host(), physical_offset: queue.locator(offset) };
            let comma = if offset > first { "," } else { "" };
            write!(msg_id, "{comma}{id}").expect("writing to a String cannot fail");
        }
        Response::header(&SendResult {
            msg_id,
            queue_id: i32::try_from(queue_id).unwrap_or(i32::MAX),
            queue_offset: signed(first),
            region: REGION.to_owned(),
            trace_on: true,
        })
    }

    /// Redirects a retried message to the dead-letter topic once it has reached its maximum reconsume count,
    /// and returns whether it did. A consumer sends a message to its retry topic itself when the send-back
    /// request fails.
    async fn redirect_exhausted_retry(&self, header: &mut SendMessage) -> Result<bool, RequestError> {
        let max_times = header.max_reconsume_times.unwrap_or(MAX_RECONSUME_TIMES);
        let is_exhausted = header.reconsume_times.unwrap_or(0) >= max_times;
        let Some(group) = header.topic.strip_prefix(RETRY_PREFIX).filter(|_| is_exhausted) else {
            return Ok(false);
        };
        header.topic = format!("{DLQ_PREFIX}{group}");
        header.queue_id = 0;
        self.service.queues.create(&header.topic, 1).await?;
        Ok(true)
    }

    /// Rejects a request that is not supported, or that consumers could not decode.
    async fn check_message(&self, header: &SendMessage, body: &Bytes) -> Result<(), RequestError> {
        check_not_reserved(&header.topic)?;
        let (flags, text) = (header.sys_flag, header.properties.as_deref().unwrap_or_default());
        // Clients before 4.6.1 leave the property on a message that they send to their retry topic.
        let is_half = is_half_message(text) && header.reconsume_times.unwrap_or(0) == 0;
        let unsupported = |remark| Err(RequestError::new(ErrorKind::Unsupported, remark));
        if flags & sys_flag::TRANSACTION != 0 || is_half {
            return unsupported("transactional messages are not supported");
        }
        if properties::get(text, properties::REPLY_TO).is_some() {
            return unsupported("request-reply messages are not supported");
        }
        let reject = |remark: String| Err(RequestError::new(ErrorKind::InvalidMessage, remark));
        let unknown = flags & !SENDER_FLAGS;
        if unknown != 0 {
            return reject(format!("sysFlag has the bits {unknown:#x}, which are not supported"));
        }
        let max_size = self.service.options.limits.max_message_size.bytes();
        if body.len() > max_size {
            return Err(BrokerError::TooLarge { size: body.len(), max: max_size }.into());
        }
        if flags & sys_flag::COMPRESSED == 0 {
            return Ok(());
        }
        // A client that fails to decompress a message also drops the messages after it in the pull response.
        if header.batch == Some(true) {
            return reject("sysFlag marks the batch as compressed, which is not supported".to_owned());
        }
        let (body, limit) = (body.clone(), self.service.evaluator.max_decompressed_size);
        match self.service.decompress(move || compression::verify(flags, &body, limit)).await? {
            Ok(()) => Ok(()),
            Err(error) => reject(format!("sysFlag marks the message as compressed, but {error}")),
        }
    }

    /// Returns the request's topic, auto-creating it from the default topic if allowed. As in RocketMQ, a
    /// retry topic is always created, with one queue.
    async fn topic_for(&self, header: &SendMessage) -> Result<Arc<QueueTopic>, RequestError> {
        let queues = &self.service.queues;
        if let Some(topic) = queues.topic(&header.topic) {
            return Ok(topic);
        }
        if header.topic.starts_with(RETRY_PREFIX) {
            return Ok(queues.create(&header.topic, 1).await?);
        }
        if !self.service.options.auto_create_topics || header.default_topic != DEFAULT_TOPIC {
            return Err(RequestError::topic_not_found(&header.topic));
        }
        let requested = u32::try_from(header.default_topic_queue_nums).unwrap_or(1).max(1);
        Ok(queues.create(&header.topic, requested.min(self.service.options.config.default_queues)).await?)
    }

    /// Returns the fields that all messages of a request share. Their offsets are filled in when they are
    /// read.
    fn template<'a>(&self, header: &'a SendMessage, queue_id: usize) -> Message<'a> {
        Message {
            queue_id: i32::try_from(queue_id).unwrap_or(i32::MAX),
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: header.sys_flag,
            born_timestamp: header.born_timestamp,
            born_host: SocketAddr::new(self.remote.ip().to_canonical(), self.remote.port()),
            store_timestamp: now(),
            store_host: self.store_host(),
            reconsume_times: header.reconsume_times.unwrap_or(0),
            prepared_transaction_offset: 0,
            body: &[],
            topic: &header.topic,
            properties: "",
        }
    }
}

/// Returns the messages of a request: those of its batch, or a single message with these properties.
fn records<'a>(
    header: &SendMessage,
    properties: &'a str,
    body: &'a [u8],
) -> impl Iterator<Item = Result<Record<'a>, MessageError>> + use<'a> {
    let single = (header.batch != Some(true)).then_some(Record { flag: header.flag, body, properties });
    let batch = batch::records(if single.is_some() { &[] } else { body });
    single.map(Ok).into_iter().chain(batch)
}

/// Validates the messages of a request. Returns their number and the total bytes of their bodies and
/// properties.
fn measure<'a>(
    header: &SendMessage,
    records: impl Iterator<Item = Result<Record<'a>, MessageError>>,
) -> Result<(usize, usize), RequestError> {
    let reject = |remark: &str| Err(RequestError::new(ErrorKind::InvalidMessage, remark));
    let (mut n, mut bytes) = (0, 0);
    for record in records {
        let Record { body, properties: text, .. } = record?;
        if header.batch == Some(true) {
            if delay_level(text)? > 0 || timer::is_timed(text) {
                return reject("a message in a batch cannot be delayed");
            }
            if is_half_message(text) || properties::get(text, properties::REPLY_TO).is_some() {
                return reject(
                    "a message in a batch cannot be transactional or a request that expects a reply",
                );
            }
        }
        (n, bytes) = (n + 1, bytes + body.len() + text.len());
    }
    match n {
        0 => reject("the batch is empty"),
        1..=MAX_BATCH_MESSAGES => Ok((n, bytes)),
        _ => reject(&format!("the batch has {n} messages; the limit is {MAX_BATCH_MESSAGES}")),
    }
}

fn is_half_message(text: &str) -> bool {
    properties::get(text, properties::TRANSACTION_PREPARED)
        .is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
}

/// Returns the delay level of a message, or 0 if it has none. RocketMQ also writes −1 for none.
fn delay_level(text: &str) -> Result<usize, RequestError> {
    let Some(level) = properties::get(text, properties::DELAY) else { return Ok(0) };
    let invalid = || {
        RequestError::new(ErrorKind::InvalidMessage, format!("DELAY is {level:?}, expected a whole number"))
    };
    Ok(usize::try_from(level.parse::<i32>().ok().ok_or_else(invalid)?).unwrap_or(0))
}

fn queue_for(header: &SendMessage, topic: &QueueTopic, opaque: i32) -> Result<usize, RequestError> {
    match usize::try_from(header.queue_id) {
        // A negative queue ID lets the broker choose any queue.
        Err(_negative) => Ok((opaque.unsigned_abs() as usize) % topic.len()),
        Ok(queue_id) if queue_id < topic.len() => Ok(queue_id),
        Ok(queue_id) => {
            let remark =
                format!("request queueId[{queue_id}] is illegal, topic {} has {}", topic.name(), topic.len());
            Err(RequestError::invalid(remark))
        }
    }
}

/// Returns the properties to store: without forged retry properties, and with the trace properties if they
/// fit.
fn stored_properties(sent: &str, topic: &str) -> String {
    let has_retry_properties = sent.contains("WEIR_") && topic != GATEWAY_RETRY_TOPIC;
    let mut text = if has_retry_properties { retry_properties::strip(sent) } else { sent.to_owned() };
    if text.len() + TRACE_BYTES <= MAX_PROPERTIES {
        text.reserve(TRACE_BYTES);
        for (name, value) in TRACE_PROPERTIES {
            if properties::get(sent, name).is_none() {
                properties::push(&mut text, name, value);
            }
        }
    }
    text
}
