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
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use weir_broker::queues::{Queue, QueueEntry};
use weir_extension::ClassName;
use weir_filter::Worker;
use weir_gateway::rocketmq::judging::Fate;
use weir_gateway::rocketmq::marks::{CLASS, GATEWAY_RETRY_TOPIC, JUDGED_IN, RETRY, origin, unmarked};
use weir_wire::rocketmq::{Message, properties};

use super::super::Service;
use super::super::errors::Refused;
use super::super::groups::Subscription;
use super::super::offsets::blocking;
use super::{GROUP, Subscriber, TOPIC, anew, encoded, now, timed};

/// Maximum number of messages, and of bytes, per read.
const CHUNK: usize = 256;
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of in-flight messages per level, and of their bytes. The last message may exceed the byte
/// limit.
const MAX_OUT: usize = 1_024;
const MAX_OUT_BYTES: usize = 4 * 1024 * 1024;

/// Pause after a storage failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// In-flight messages in order: the offset and size of each, and the task that reports whether it was stored.
#[derive(Default)]
struct Out {
    messages: VecDeque<(u64, usize, JoinHandle<bool>)>,
    bytes: usize,
}

impl Out {
    fn push(&mut self, offset: u64, size: usize, task: JoinHandle<bool>) {
        self.messages.push_back((offset, size, task));
        self.bytes += size;
    }

    fn is_full(&self) -> bool {
        self.messages.len() >= MAX_OUT || self.bytes >= MAX_OUT_BYTES
    }

    /// Waits for the first message and returns whether it is finished, or `false` if shutdown interrupted it.
    /// Never returns if there is no message.
    async fn first(&mut self) -> bool {
        let Some((_, size, task)) = self.messages.front_mut() else { return pending().await };
        let arrived = task.await.unwrap_or_else(|panicked| {
            error!(%panicked, "a delayed message was lost because its task panicked");
            true
        });
        if arrived {
            self.bytes -= *size;
            self.messages.pop_front();
        }
        arrived
    }
}

/// Runs the scheduler of one level: moves each message to its destination queue when it is due.
pub(super) async fn come_out(service: Arc<Service>, waiting: Arc<Queue>, delay: Duration) {
    let stop = service.later.stop.clone();
    let delay = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    let due =
        |entry: &QueueEntry| Message::store_timestamp_of(&entry.bytes).unwrap_or(0).saturating_add(delay);
    let mut end = waiting.watch_end();
    let mut next = service.queues.offset(GROUP, &waiting).unwrap_or(0);
    let (mut read, mut out) = (VecDeque::new(), Out::default());
    let reached = |next: u64, out: &Out| {
        let offset = out.messages.front().map_or(next, |(offset, ..)| *offset);
        if let Err(error) = service.queues.commit(GROUP, &waiting, offset) {
            warn!(%error, "cannot commit the offset of released delayed messages");
        }
    };
    loop {
        end.mark_unchanged();
        let mut failed = false;
        if read.is_empty() {
            let queue = Arc::clone(&waiting);
            match blocking(move || queue.read(next, CHUNK, CHUNK_BYTES)).await {
                Ok(entries) => read.extend(entries),
                Err(_) => failed = true,
            }
        }
        let until =
            |first| Duration::from_millis(u64::try_from(due(first).saturating_sub(now())).unwrap_or(0));
        let pause = if failed { Some(FAILURE_PAUSE) } else { read.front().map(until) };
        let full = out.is_full();
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            _arrived = out.first() => {
                reached(next, &out);
                continue;
            }
            _moved = end.changed(), if pause.is_none() => continue,
            () = tokio::time::sleep(pause.unwrap_or_default()), if !full && pause.is_some() => {}
        }
        let moment = now();
        while let Some(entry) = read.pop_front_if(|entry| due(entry) <= moment) {
            next = entry.offset + 1;
            out.push(entry.offset, entry.bytes.len(), service.release(entry));
            if out.is_full() {
                break;
            }
        }
    }
    // Commit the finished messages, so that they are not released again after a restart.
    while !out.messages.is_empty() && out.first().await {}
    reached(next, &out);
}

impl Service {
    /// Starts releasing a message. Its position after earlier messages is fixed when this returns.
    fn release(self: &Arc<Self>, entry: QueueEntry) -> JoinHandle<bool> {
        let (service, stop) = (Arc::clone(self), self.later.stop.clone());
        let message = Message::decode(&mut &entry.bytes[..]).ok();
        let text = message.map_or("", |message| message.properties);
        if let (Some(message), Some(next)) = (&message, timed::go_on(text, self.later.levels(), now())) {
            return match next {
                timed::Next::Level(level) => {
                    // The delay topic may have fewer queues than there are levels now, if nothing has been
                    // sent since the configuration changed.
                    let waiting = move |service: &Self, _: &Bytes| {
                        let topic = service.queues.topic(TOPIC)?;
                        topic.queue(level.min(topic.len()) - 1).cloned()
                    };
                    tokio::spawn(self.put_into(&entry.bytes, waiting, &stop))
                }
                timed::Next::Deliver(properties) => {
                    match encoded(&Message { properties: &properties, ..*message }) {
                        Ok(message) => tokio::spawn(self.put(&message, &stop)),
                        Err(_never_longer_than_before) => tokio::spawn(self.put(&entry.bytes, &stop)),
                    }
                }
            };
        }
        let is_for_gateway = message.is_some_and(|message| message.topic == GATEWAY_RETRY_TOPIC);
        if properties::get(text, JUDGED_IN).is_some() && !is_for_gateway {
            return tokio::spawn(async move {
                loop {
                    match service.judge_again(entry.clone()).await {
                        Ok(None) => return true,
                        Ok(Some(message)) => return service.put(&message, &stop).await,
                        Err(refused) if refused.is_for_good() => {
                            error!(
                                reason = refused.remark,
                                "a delayed message was permanently rejected; skipping it"
                            );
                            return true;
                        }
                        Err(refused) => {
                            if !again(&refused, &stop).await {
                                return false;
                            }
                        }
                    }
                }
            });
        }
        let putting = self.put(&entry.bytes, &stop);
        tokio::spawn(putting)
    }

    /// Appends a message to the queue that it names. The future returns `false` if weir shuts down first.
    fn put(
        self: &Arc<Self>,
        message: &Bytes,
        stop: &CancellationToken,
    ) -> impl Future<Output = bool> + Send + use<> {
        self.put_into(message, Self::queue_of, stop)
    }

    fn put_into<F>(
        self: &Arc<Self>,
        message: &Bytes,
        queue_of: F,
        stop: &CancellationToken,
    ) -> impl Future<Output = bool> + Send + use<F>
    where
        F: Fn(&Self, &Bytes) -> Option<Arc<Queue>> + Send + 'static,
    {
        let mut stamped = BytesMut::from(&message[..]);
        Message::stamp(&mut stamped, now());
        let message = stamped.freeze();
        let append = |queue: Arc<Queue>| queue.append(vec![message.clone()]);
        let mut appending = queue_of(self, &message).map(append);
        let (service, stop) = (Arc::clone(self), stop.clone());
        async move {
            while let Some(appended) = appending {
                let Err(error) = appended.await else { return true };
                if !again(&error.into(), &stop).await {
                    return false;
                }
                // The topic may have been deleted.
                appending = queue_of(&service, &message).map(|queue| queue.append(vec![message.clone()]));
            }
            true
        }
    }

    fn queue_of(&self, message: &Bytes) -> Option<Arc<Queue>> {
        let message = Message::decode(&mut &message[..]);
        let message = message.inspect_err(|error| error!(%error, "cannot decode a delayed message")).ok()?;
        let topic = self.queues.topic(message.topic);
        let queue = topic.and_then(|topic| topic.queue(usize::try_from(message.queue_id).ok()?).cloned());
        if queue.is_none() {
            info!(
                topic = message.topic,
                "the topic of a delayed message no longer exists; dropping the message"
            );
        }
        queue
    }

    /// Evaluates a message again. If the filter accepts it, returns it encoded for the group's retry topic.
    async fn judge_again(self: &Arc<Self>, entry: QueueEntry) -> Result<Option<Bytes>, Refused> {
        let bytes = entry.bytes.clone();
        let message = Message::decode(&mut &bytes[..])?;
        let topic = properties::get(message.properties, JUDGED_IN).unwrap_or(message.topic);
        let group = message.topic.strip_prefix(RETRY).unwrap_or(message.topic);
        let named = self.groups.subscription(group, topic).ok().and_then(Subscription::class);
        // If the consumers have disconnected, use the class that was stored with the message.
        let marked = || ClassName::new(properties::get(message.properties, CLASS)?).ok();
        let named = named.or_else(marked);
        let of = Subscriber { group, topic, class: named.as_ref() };
        let Ok(chain) = self.filters.chain(topic, group, of.class) else {
            // Like the group's pulls, the message waits until the group has a filter.
            return self.set_aside(group, vec![self.postpone(of, &bytes)?]).await.map(|()| None);
        };
        let judged = self.judged(Worker::judge_turn_again, chain, topic, vec![entry]).await?;
        if let (Ok(judged), Some(origin)) = (&judged, origin(message.properties)) {
            self.record(topic, group, &judged.verdicts, message.store_host, [origin]);
        }
        let aside = match judged.map(|judged| judged.fates.into_iter().next()) {
            Ok(Some(Fate::Wanted)) => {
                let properties = unmarked(message.properties);
                return anew(&message, message.topic, &properties, message.reconsume_times).map(Some);
            }
            Ok(Some(Fate::Unwanted) | None) => return Ok(None),
            Ok(Some(Fate::Broke(failure))) => self.withhold(of, &bytes, &failure)?,
            Ok(Some(Fate::Later(delay))) => self.put_off(of, &bytes, delay)?,
            Ok(Some(Fate::Unreadable(reason))) => Self::dead_letter(of, &bytes, &reason)?,
            Ok(Some(Fate::Unreached)) => self.postpone(of, &bytes)?,
            Err(paused) => self.put_off(of, &bytes, paused.retry_after)?,
        };
        self.set_aside(group, vec![aside]).await.map(|()| None)
    }
}

/// Waits before a retry. Returns `false` if weir shuts down.
async fn again(refused: &Refused, stop: &CancellationToken) -> bool {
    warn!(reason = refused.remark, "cannot store a delayed message; retrying");
    tokio::select! {
        () = stop.cancelled() => false,
        () = tokio::time::sleep(FAILURE_PAUSE) => true,
    }
}
