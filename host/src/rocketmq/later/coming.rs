//! What waits comes out: the messages of one level, each when its time has come.
//!
//! Messages are put where they belong in their order. What a filter is to be asked about again is judged beside the
//! others: one that is slow holds up nobody else's messages.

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

/// How many messages, and bytes of them, are read at once.
const CHUNK: usize = 256;
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// How many messages of one level may be on their way out, and how many bytes of them before the last one.
const MAX_OUT: usize = 1_024;
const MAX_OUT_BYTES: usize = 4 * 1024 * 1024;

/// After a failure of the store.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Messages on their way out, in order: the offset and size of each, and the task that says whether it has arrived.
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

    /// Waits until the first one has arrived, or was given up; for ever, if there is none.
    async fn first(&mut self) -> bool {
        let Some((_, size, task)) = self.messages.front_mut() else { return pending().await };
        let arrived = task.await.unwrap_or_else(|panicked| {
            error!(%panicked, "a delayed message is lost");
            true
        });
        if arrived {
            self.bytes -= *size;
            self.messages.pop_front();
        }
        arrived
    }
}

/// Waits for the messages of one level, and puts each where it belongs when its time has come.
pub(super) async fn come_out(service: Arc<Service>, waiting: Arc<Queue>, delay: Duration) {
    let stop = service.later.stop.clone();
    let delay = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    let due =
        |entry: &QueueEntry| Message::store_timestamp_of(&entry.bytes).unwrap_or(0).saturating_add(delay);
    let mut end = waiting.watch_end();
    let mut next = service.queues.offset(GROUP, &waiting).unwrap_or(0);
    let (mut read, mut out) = (VecDeque::new(), Out::default());
    let reached = |next: u64, out: &Out| {
        let reached = out.messages.front().map_or(next, |(offset, ..)| *offset);
        if let Err(error) = service.queues.commit(GROUP, &waiting, reached) {
            warn!(%error, "what has come out is not written down");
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
    // Those that have arrived need not come again.
    while !out.messages.is_empty() && out.first().await {}
    reached(next, &out);
}

impl Service {
    /// Sends a message on its way. Its place behind those before it is taken when this returns.
    fn release(self: &Arc<Self>, entry: QueueEntry) -> JoinHandle<bool> {
        let (service, stop) = (Arc::clone(self), self.later.stop.clone());
        let message = Message::decode(&mut &entry.bytes[..]).ok();
        let text = message.map_or("", |message| message.properties);
        if let (Some(message), Some(next)) = (&message, timed::go_on(text, self.later.levels(), now())) {
            return match next {
                timed::Next::Level(level) => {
                    // There may have been fewer levels when it was sent, and nothing was since.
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
                                "a delayed message is refused for good; it is passed over"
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

    /// Puts a message into the queue that it names. False: weir stops first.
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
                // Its topic may have gone.
                appending = queue_of(&service, &message).map(|queue| queue.append(vec![message.clone()]));
            }
            true
        }
    }

    fn queue_of(&self, message: &Bytes) -> Option<Arc<Queue>> {
        let message = Message::decode(&mut &message[..]);
        let message = message.inspect_err(|error| error!(%error, "a delayed message cannot be read")).ok()?;
        let topic = self.queues.topic(message.topic);
        let queue = topic.and_then(|topic| topic.queue(usize::try_from(message.queue_id).ok()?).cloned());
        if queue.is_none() {
            info!(topic = message.topic, "a delayed message has no topic any more; it is dropped");
        }
        queue
    }

    /// Asks a group's filter again; gives back the message as its group gets it, if it does now.
    async fn judge_again(self: &Arc<Self>, entry: QueueEntry) -> Result<Option<Bytes>, Refused> {
        let bytes = entry.bytes.clone();
        let message = Message::decode(&mut &bytes[..])?;
        let topic = properties::get(message.properties, JUDGED_IN).unwrap_or(message.topic);
        let group = message.topic.strip_prefix(RETRY).unwrap_or(message.topic);
        let named = self.groups.subscription(group, topic).ok().and_then(Subscription::class);
        // Its consumers may be gone: then they have named it before.
        let marked = || ClassName::new(properties::get(message.properties, CLASS)?).ok();
        let named = named.or_else(marked);
        let of = Subscriber { group, topic, class: named.as_ref() };
        let Ok(chain) = self.filters.chain(topic, group, of.class) else {
            // As the group's pulls, it waits until something judges.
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

/// Waits before something is tried again; false if weir stops.
async fn again(refused: &Refused, stop: &CancellationToken) -> bool {
    warn!(reason = refused.remark, "a delayed message cannot be stored; trying again");
    tokio::select! {
        () = stop.cancelled() => false,
        () = tokio::time::sleep(FAILURE_PAUSE) => true,
    }
}
