//! Delay scheduler: releases the messages of one delay level when they are due.
//!
//! Messages are appended to their destination queues in order. Those that need another filter evaluation are
//! evaluated concurrently, so that a slow one does not delay other messages.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::task::JoinHandle;
use tracing::{error, info, warn};
use weir_broker::queues::{Queue, QueueEntry};
use weir_tasks::{Problem, contain};
use weir_types::ClassName;
use weir_wire::rocketmq::{Message, properties};

use super::super::Service;
use super::super::errors::RequestError;
use super::super::groups::Subscription;
use super::super::storage::{blocking, encode, now};
use super::{GROUP, TOPIC, encode_copy, timer};
use crate::evaluate::Disposition;
use crate::retry::{Subscriber, decode_for_copy, selector_of};
use crate::retry_properties::{CLASS, EVALUATED_TOPIC, GATEWAY_RETRY_TOPIC, RETRY_PREFIX, origin, strip};

/// Maximum number of messages, and of bytes, per read.
const READ_MESSAGES: usize = 256;
const READ_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of in-flight messages per level, and of their bytes. The last message may exceed the byte
/// limit.
const MAX_IN_FLIGHT: usize = 1_024;
const MAX_IN_FLIGHT_BYTES: usize = 4 * 1024 * 1024;

const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// In-flight messages in order: the offset and size of each, and the task that reports whether it was stored.
#[derive(Default)]
struct InFlight {
    messages: VecDeque<(u64, usize, JoinHandle<bool>)>,
    bytes: usize,
}

impl InFlight {
    fn push(&mut self, offset: u64, size: usize, task: JoinHandle<bool>) {
        self.messages.push_back((offset, size, task));
        self.bytes += size;
    }

    fn is_full(&self) -> bool {
        self.messages.len() >= MAX_IN_FLIGHT || self.bytes >= MAX_IN_FLIGHT_BYTES
    }

    /// Waits for the first message and returns whether it is finished, or `false` if shutdown interrupted it.
    /// Never returns if there is no message.
    async fn wait_for_first(&mut self) -> bool {
        let Some((_, size, task)) = self.messages.front_mut() else { return pending().await };
        let is_finished = task.await.unwrap_or_else(|panicked| {
            error!(%panicked, "a delayed message was lost because its task panicked");
            true
        });
        if is_finished {
            self.bytes -= *size;
            self.messages.pop_front();
        }
        is_finished
    }
}

/// Runs the scheduler of one level: moves each message to its destination queue when it is due.
pub(super) async fn run_level(service: Arc<Service>, delay_queue: Arc<Queue>, delay: Duration) {
    let stop = service.delay.stop.clone();
    let delay = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    let due =
        |entry: &QueueEntry| Message::store_timestamp_of(&entry.bytes).unwrap_or(0).saturating_add(delay);
    let mut end = delay_queue.watch_end();
    let mut next = service.queues.offset(GROUP, &delay_queue).unwrap_or(0);
    let (mut buffered, mut in_flight) = (VecDeque::new(), InFlight::default());
    let unreadable = Problem::default();
    let commit = |next: u64, in_flight: &InFlight| {
        let offset = in_flight.messages.front().map_or(next, |(offset, ..)| *offset);
        if let Err(error) = service.queues.commit(GROUP, &delay_queue, offset) {
            warn!(%error, "cannot commit the offset of released delayed messages");
        }
    };
    loop {
        end.mark_unchanged();
        let mut failed = false;
        if buffered.is_empty() {
            let queue = Arc::clone(&delay_queue);
            match blocking(move || queue.read(next, READ_MESSAGES, READ_BYTES)).await {
                Ok(entries) => {
                    unreadable.clear();
                    buffered.extend(entries);
                }
                Err(error) => {
                    unreadable.raise(format!(
                        "cannot read a queue of {TOPIC}, so its delayed and retried messages wait: {}; check the data directory",
                        error.remark
                    ));
                    failed = true;
                }
            }
        }
        let until =
            |first| Duration::from_millis(u64::try_from(due(first).saturating_sub(now())).unwrap_or(0));
        let pause = if failed { Some(FAILURE_PAUSE) } else { buffered.front().map(until) };
        let full = in_flight.is_full();
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            _finished = in_flight.wait_for_first() => {
                commit(next, &in_flight);
                continue;
            }
            _moved = end.changed(), if pause.is_none() => continue,
            () = tokio::time::sleep(pause.unwrap_or_default()), if !full && pause.is_some() => {}
        }
        let current_time = now();
        while let Some(entry) = buffered.pop_front_if(|entry| due(entry) <= current_time) {
            next = entry.offset + 1;
            let (offset, size) = (entry.offset, entry.bytes.len());
            match contain("the release of a delayed message", || service.release(entry.bytes)) {
                Ok(task) => in_flight.push(offset, size, task),
                Err(panic) => error!(offset, %panic, "skipping a delayed message"),
            }
            if in_flight.is_full() {
                break;
            }
        }
    }
    // Commit the finished messages, so that they are not released again after a restart.
    while !in_flight.messages.is_empty() && in_flight.wait_for_first().await {}
    commit(next, &in_flight);
}

impl Service {
    /// Starts releasing a message. Its position after earlier messages is fixed when this returns.
    fn release(self: &Arc<Self>, stored: Bytes) -> JoinHandle<bool> {
        let header = Message::decode_without_body(&stored).ok();
        let text = header.as_ref().map_or("", |(_, text)| text);
        if let Some(next) = timer::next_step(text, &self.delay.levels, now()) {
            return match next {
                timer::TimerStep::Level(level) => {
                    // The delay topic may have fewer queues than there are levels now, if nothing has been
                    // sent since the configuration changed.
                    let next_queue = move |service: &Self, _: &Bytes| {
                        let topic = service.queues.topic(TOPIC)?;
                        topic.queue(level.min(topic.len()) - 1).cloned()
                    };
                    tokio::spawn(self.put(&stored, next_queue))
                }
                timer::TimerStep::Deliver(properties) => {
                    // Encoding cannot fail, because the message is never longer than before. A damaged message
                    // moves unchanged, so that it keeps its checksum.
                    let message = Message::decode(&mut &stored[..]).ok();
                    let encoded =
                        message.and_then(|it| encode(&Message { properties: &properties, ..it }).ok());
                    tokio::spawn(self.put(encoded.as_ref().unwrap_or(&stored), Self::queue_of))
                }
            };
        }
        let is_for_gateway = header.as_ref().is_some_and(|(header, _)| header.topic == GATEWAY_RETRY_TOPIC);
        if properties::get(text, EVALUATED_TOPIC).is_none() || is_for_gateway {
            return tokio::spawn(self.put(&stored, Self::queue_of));
        }
        let service = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                let rejection = match service.reevaluate(&stored).await {
                    Ok(None) => return true,
                    Ok(Some(message)) => return service.put(&message, Self::queue_of).await,
                    Err(rejection) => rejection,
                };
                if rejection.is_permanent() {
                    error!(
                        reason = rejection.remark,
                        "a delayed message was permanently rejected; skipping it"
                    );
                    return true;
                }
                if !service.wait_before_retry(&rejection).await {
                    return false;
                }
            }
        })
    }

    /// Appends a message to the queue that `queue_of` selects. The future returns `false` if weir shuts down first.
    fn put<F>(self: &Arc<Self>, message: &Bytes, queue_of: F) -> impl Future<Output = bool> + Send + use<F>
    where
        F: Fn(&Self, &Bytes) -> Option<Arc<Queue>> + Send + 'static,
    {
        let mut stamped = BytesMut::from(&message[..]);
        Message::set_store_timestamp(&mut stamped, now());
        let message = stamped.freeze();
        let append = |queue: Arc<Queue>| queue.append(vec![message.clone()]);
        let mut appending = queue_of(self, &message).map(append);
        let service = Arc::clone(self);
        async move {
            while let Some(appended) = appending {
                let Err(error) = appended.await else { return true };
                if !service.wait_before_retry(&error.into()).await {
                    return false;
                }
                // The topic may have been deleted.
                appending = queue_of(&service, &message).map(|queue| queue.append(vec![message.clone()]));
            }
            true
        }
    }

    /// Returns the queue that a message names.
    fn queue_of(&self, message: &Bytes) -> Option<Arc<Queue>> {
        let decoded = Message::decode_without_body(message);
        let (message, _) =
            decoded.inspect_err(|error| error!(%error, "cannot decode a delayed message")).ok()?;
        let topic = self.queues.topic(message.topic);
        let queue = topic.and_then(|topic| topic.queue(usize::try_from(message.queue_id).ok()?).cloned());
        if queue.is_none() {
            let topic = message.topic;
            info!(topic, "the topic of a delayed message no longer exists; dropping the message");
        }
        queue
    }

    /// Evaluates a message again. If the filter accepts it, returns it encoded for the group's retry topic.
    async fn reevaluate(self: &Arc<Self>, stored: &Bytes) -> Result<Option<Bytes>, RequestError> {
        let (message, text) = Message::decode_without_body(stored)?;
        let message = Message { properties: &text, ..message };
        let topic = properties::get(message.properties, EVALUATED_TOPIC).unwrap_or(message.topic);
        let group = message.topic.trim_prefix(RETRY_PREFIX);
        let class = self.groups.subscription(group, topic).ok().and_then(Subscription::class);
        // If the consumers have disconnected, use the class that was stored with the message.
        let stored_class = || ClassName::new(properties::get(message.properties, CLASS)?).ok();
        let class = class.or_else(stored_class);
        let subscriber =
            Subscriber { group, topic, selector: selector_of(message.properties, class.as_ref()) };
        let record = |verdicts: &_| {
            if let Some(origin) = origin(message.properties) {
                self.record(topic, group, verdicts, message.store_host, [origin]);
            }
        };
        let disposition = match self.filters.chain_for(topic, group, subscriber.selector).await {
            // Like the group's pulls, the message waits until the group has a filter.
            Err(_) => Disposition::NotEvaluated,
            Ok(chain) => self.evaluator.reevaluate(chain, topic, stored, record).await?,
        };
        let (message, text, disposition) = decode_for_copy(stored, &disposition);
        let message = Message { properties: &text, ..message };
        if matches!(disposition, Disposition::Deliver) {
            let properties = strip(message.properties);
            return encode_copy(&message, message.topic, &properties, message.reconsume_times).map(Some);
        }
        let diverted = self.delay.divert(subscriber, true, &message, &disposition)?;
        self.store_diverted(group, Vec::from_iter(diverted)).await.map(|()| None)
    }

    /// Returns `false` if weir shuts down first.
    async fn wait_before_retry(&self, rejection: &RequestError) -> bool {
        warn!(reason = rejection.remark, "cannot store a delayed message; retrying");
        self.delay.stop.run_until_cancelled(tokio::time::sleep(FAILURE_PAUSE)).await.is_some()
    }
}
