//! Filtered pulls. Like RocketMQ's filter server, weir pulls from the broker and responds with the messages
//! that the group's class filter accepts, byte for byte.
//!
//! A client's pull continues over several broker responses until it has the requested number of messages, has
//! scanned its limit, or has reached the end of the queue. Filtered-out messages advance the offset in the
//! response. A pull that has found nothing waits: at the broker for messages, or in weir for a filter. If it
//! has skipped any messages, it reports the new offset within a few seconds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weir_extension::ClassName;
use weir_filter::{Chain, Worker};
use weir_wire::rocketmq::header::{Header, PullMessage, PullResult};
use weir_wire::rocketmq::message::cut;
use weir_wire::rocketmq::{Frame, Message, ResponseCode};

use super::classes::awaited;
use super::doors::Door;
use super::judging::{Batch, Evaluated, Fate, as_witness, judge};
use super::later::Subscriber;
use super::marks::GATEWAY_GROUP;
use super::relay::{Relay, refused};
use crate::memory::attach;
use crate::metrics::Counted;

/// Maximum number of messages in one pull response.
const MAX_MESSAGES: usize = 1_024;

/// A pull stops collecting messages at this many bytes. RocketMQ: `maxTransferBytesOnMessageInMemory`.
const MAX_BYTES: usize = 256 * 1024;

/// Maximum number of messages that one pull scans before it responds.
const MAX_SCANNED: i64 = 16_000;

/// Maximum number of concurrent broker pulls for one client pull. The broker returns 32 messages per pull,
/// however many are requested.
const MAX_AHEAD: i64 = 12;

/// Maximum number of queues in a connection's [`QueueHints`].
const MAX_KNOWN: usize = 1_024;

/// Maximum time that one pull scans before it responds.
const MAX_LOOKING: Duration = Duration::from_secs(1);

/// Maximum delay before a pull reports that it skipped messages. The client commits the reported offset
/// within five seconds.
const MAX_UNTOLD: Duration = Duration::from_secs(4);

/// Cap on the requested long-poll timeout. Clients time out after 30 seconds, and brokers respond up to five
/// seconds late.
const MAX_SUSPEND: Duration = Duration::from_secs(20);

/// Time allowed for a broker response beyond the long-poll timeout.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long speculative responses are awaited after the first one. They may be stuck behind a response that waits for memory.
const PREFETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// Delay before retrying a message that the broker did not store in the retry queue.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(1);

/// The latest state that the broker reported for each queue, by topic and queue ID. It lets the next pull
/// prefetch immediately.
#[derive(Default)]
pub(super) struct Known(Mutex<HashMap<(String, i32), Told>>);

#[derive(Clone, Copy)]
struct Told {
    /// The offset that the next stored message will get.
    end: i64,
    /// Number of messages per broker response; 0 if unknown.
    at_once: i64,
}

impl Known {
    fn get(&self, queue: &PullMessage) -> Option<Told> {
        let key = (queue.topic.clone(), queue.queue_id);
        self.0.lock().get(&key).copied()
    }

    fn set(&self, queue: &PullMessage, told: Option<Told>) {
        let (key, mut known) = ((queue.topic.clone(), queue.queue_id), self.0.lock());
        match told {
            None => drop(known.remove(&key)),
            Some(told) => {
                if known.len() >= MAX_KNOWN {
                    known.clear();
                }
                known.insert(key, told);
            }
        }
    }
}

/// State of a client's pull.
struct Pull<'a> {
    request: &'a Frame,
    header: PullMessage,
    /// The filter class that the consumer names, if known.
    named: Option<ClassName>,
    /// Number of messages requested.
    most: usize,
    /// The size limit of the response, except for its first message.
    max_bytes: usize,
    /// The bodies of the broker's last responses. Their memory reservations also cover the copies in `body`.
    fetched: Vec<Bytes>,
    start: Instant,
    /// End of the long poll, if the pull may wait.
    until: Option<Instant>,
    /// The accepted messages, unmodified.
    body: BytesMut,
    messages: usize,
    /// The offset after the last scanned message.
    next: i64,
    /// The queue's minimum and maximum offset, as the broker reported them.
    ends: (i64, i64),
    /// Number of messages per broker response.
    at_once: i64,
    /// Held by a pull that continues after its first scan, and may therefore buffer messages and prefetch.
    gathering: Option<SemaphorePermit<'a>>,
}

/// Messages that the broker returned for a queue.
struct Fetched {
    messages: Vec<Bytes>,
    /// The offset after the last message.
    next: i64,
}

/// The result of one scan step.
enum Looked {
    /// The pull can continue at the next offset.
    GoOn,
    /// The pull is complete, with this response.
    Done(Frame),
    /// The pull responds with what it has found. If it found nothing, it waits for this long or until the
    /// group's filter changes.
    HeldUp(Duration),
}

impl Relay {
    /// Serves a filtered pull and returns its response.
    pub(super) async fn pull(&self, door: &Door, request: &Frame) -> Frame {
        let mut pull = match Pull::new(request) {
            Ok(pull) => pull,
            Err(refused) => return *refused,
        };
        if let Some(told) = self.known.get(&pull.header) {
            (pull.ends.1, pull.at_once) = (told.end.max(pull.next), told.at_once);
        }
        let (topic, group) = (pull.header.topic.clone(), pull.header.consumer_group.clone());
        let named = self.named(&topic, &group);
        // Consumers in one process may share a connection and start at different times.
        let began = named.as_ref().map_or(self.connected, |(_, since)| self.connected.max(*since));
        pull.named = named.map(|(class, _)| class);
        let mut changes = self.gateway.filters.changes();
        loop {
            changes.mark_unchanged();
            let (filters, named) = (&self.gateway.filters, pull.named.as_ref());
            let chain = filters.chain_of_pull(&topic, &group, named, awaited(request.version, began));
            let (pause, unfiltered) = match chain {
                Ok(chain) => match self.look(&mut pull, chain, door).await {
                    Looked::GoOn => continue,
                    Looked::Done(answer) => return answer,
                    Looked::HeldUp(pause) => (pause, None),
                },
                // A pull without long polling gets the reason as an error.
                Err(unfiltered) if pull.until.is_none() && !pull.has_looked() => {
                    return refused(request, unfiltered.to_string());
                }
                Err(unfiltered) => (
                    unfiltered.again.unwrap_or(MAX_SUSPEND),
                    Some(Counted::new(&self.gateway.options.metrics.unfiltered_pulls)),
                ),
            };
            let until = pull.until.filter(|until| !pull.has_looked() && Instant::now() < *until);
            let Some(until) = until else { return self.found(&mut pull) };
            // Release the permit for other pulls while waiting. Do not prefetch afterwards, since the next
            // scan may be blocked too.
            (pull.gathering, pull.at_once) = (None, 0);
            pull.fetched.clear();
            tokio::select! {
                _changed = changes.changed() => {}
                () = sleep_until(until.min(Instant::now() + pause)) => {}
                // A 4.2.0 client would wait thirty seconds for a response, even on a closed connection.
                () = self.gone.cancelled() => return refused(request, "the connection is being closed".to_owned()),
            }
            drop(unfiltered);
        }
    }

    /// Fetches the next messages from the broker and evaluates them.
    async fn look<'a>(&'a self, pull: &mut Pull<'a>, chain: Arc<Chain>, door: &Door) -> Looked {
        let suspend = match pull.until {
            Some(until) if pull.messages == 0 && pull.is_at_end() => {
                until.saturating_duration_since(Instant::now())
            }
            _ => Duration::ZERO,
        };
        if pull.gathering.is_none() && pull.at_once > 0 && !pull.is_at_end() {
            pull.gathering = self.gathering.try_acquire().ok();
        }
        let fetched = match self.fetch(pull, chain.enough_for(pull.most), suspend).await {
            Ok(fetched) => fetched,
            Err(answer) => return Looked::Done(answer),
        };
        let batch = |messages| Batch {
            topic: pull.header.topic.clone(),
            messages,
            bytes: |message: &Bytes| message,
            largest_unpacked: self.gateway.options.limits.largest_unpacked,
        };
        let workers = &self.gateway.workers;
        if chain.wants_witness()
            && let Some(newest) = self.newest(pull).await
        {
            // An error here recurs in the evaluation below, which handles it.
            let _ = judge(workers, as_witness, Arc::clone(&chain), batch(newest)).await;
        }
        let judged = judge(workers, Worker::judge_turn, Arc::clone(&chain), batch(fetched.messages)).await;
        let Evaluated { messages, fates, verdicts } = match judged {
            Ok(Ok(judged)) => judged,
            Ok(Err(paused)) => return Looked::HeldUp(paused.retry_after),
            Err(panicked) => {
                return Looked::Done(refused(pull.request, format!("the request was aborted: {panicked}")));
            }
        };
        let reached = fates.iter().filter(|fate| !matches!(fate, Fate::Unreached));
        chain.let_through(fates.iter().filter(|fate| matches!(fate, Fate::Wanted)).count(), reached.count());
        let had_looked = pull.has_looked();
        let sorted = self.sort(pull, &messages, fates, door).await;
        let is_passed = |message: &Bytes| Message::queue_offset_of(message).is_some_and(|at| at < pull.next);
        let (topic, group) = (&pull.header.topic, &pull.header.consumer_group);
        let passed = &messages[..messages.partition_point(is_passed)];
        (self.gateway.options.on_verdicts)(topic, group, passed, &verdicts);
        match sorted {
            Ok(true) => pull.next = pull.next.max(fetched.next),
            Ok(false) => return Looked::Done(self.found(pull)),
            Err(pause) => return Looked::HeldUp(pause),
        }
        if !had_looked && pull.has_looked() {
            pull.until = pull.until.map(|until| until.min(Instant::now() + MAX_UNTOLD));
        }
        if pull.messages == 0 && pull.is_at_end() {
            // Release the permit for other pulls while this one waits.
            pull.gathering = None;
        } else if pull.gathering.is_none() {
            pull.gathering = self.gathering.try_acquire().ok();
        }
        if pull.is_over() { Looked::Done(self.found(pull)) } else { Looked::GoOn }
    }

    /// Fetches the last known message of the queue and any newer ones, as probe messages. Returns `None` if
    /// the broker does not return them; the next attempt then proceeds without a probe.
    async fn newest(&self, pull: &Pull<'_>) -> Option<Vec<Bytes>> {
        let mut request = pull.of_ours(Duration::ZERO);
        request.opaque = self.remote.own_number();
        request.fields.set(PullMessage::QUEUE_OFFSET, pull.ends.1 - 1);
        let response = self.remote.send(&request, true).await.ok()?.response(PATIENCE).await.ok()?;
        cut(response.frame.body).ok()
    }

    /// Fetches the next messages from the broker. `enough` is the estimated number of messages to scan. The
    /// error is the response for the client, if the pull is already complete.
    async fn fetch(&self, pull: &mut Pull<'_>, enough: usize, suspend: Duration) -> Result<Fetched, Frame> {
        let (at, at_once) = (pull.next, pull.at_once);
        // The next response may need their memory.
        pull.fetched.clear();
        // Brokers may respond late. A pull that has progress to report does not wait for that.
        let patience = if pull.has_looked() && !suspend.is_zero() { suspend } else { suspend + PATIENCE };
        let (mut asked, mut request) = (Vec::new(), pull.of_ours(suspend));
        for nth in 0..pull.ahead(enough) {
            request.opaque = self.remote.own_number();
            request.fields.set(PullMessage::QUEUE_OFFSET, at + nth * at_once);
            asked.push(self.remote.send(&request, nth > 0).await);
        }
        let refuse = |remark: String| refused(pull.request, remark);
        let (mut fetched, mut has_large) = (Fetched { messages: Vec::new(), next: at }, false);
        let mut deadline = Instant::now() + patience;
        for (nth, asked) in (0..).zip(asked) {
            let is_first = nth == 0;
            if !is_first && fetched.next != at + nth * at_once {
                // The broker returned a smaller batch, so the prefetched messages are not contiguous with it.
                break;
            }
            let response = match asked {
                Ok(asked) => asked.response(deadline.saturating_duration_since(Instant::now())).await,
                Err(unanswered) => Err(unanswered),
            };
            deadline = deadline.min(Instant::now() + PREFETCH_TIMEOUT);
            let response = match response {
                Ok(response) if response.frame.code == ResponseCode::Success.number() => response,
                _ if !is_first => break,
                _ if pull.has_looked() => return Err(self.found(pull)),
                // End of the queue, an offset out of range, or an error.
                Ok(response) => {
                    self.known.set(&pull.header, None);
                    return Err(Frame { opaque: pull.request.opaque, ..response.frame });
                }
                Err(unanswered) => return Err(refuse(format!("the broker request failed: {unanswered}"))),
            };
            let told = PullResult::read(&response.frame.fields);
            let told = told.map_err(|error| refuse(format!("invalid response from the broker: {error}")))?;
            let messages = cut(response.frame.body.clone());
            let messages =
                messages.map_err(|error| refuse(format!("invalid response from the broker: {error}")))?;
            fetched.messages.extend(messages);
            pull.at_once = told.next_begin_offset - fetched.next;
            pull.ends = (told.min_offset, told.max_offset);
            fetched.next = told.next_begin_offset;
            has_large |= response.frame.body.len() > MAX_BYTES;
            pull.fetched.push(response.frame.body);
        }
        // The last batch of a queue is smaller, so keep the previous batch size.
        let mut at_once = if fetched.next < pull.ends.1 { pull.at_once } else { at_once };
        if has_large {
            // Large messages are not prefetched.
            (pull.at_once, at_once) = (0, 0);
        }
        self.known.set(&pull.header, Some(Told { end: pull.ends.1, at_once }));
        Ok(fetched)
    }

    /// Applies the dispositions in order. Returns `true` if all messages were handled, and `false` if the
    /// response is full. The error is the time to wait when a message must stay in its queue.
    async fn sort(
        &self,
        pull: &mut Pull<'_>,
        messages: &[Bytes],
        fates: Vec<Fate>,
        door: &Door,
    ) -> Result<bool, Duration> {
        let (topic, group) = (&pull.header.topic, &pull.header.consumer_group);
        let is_undecided = |fate: &Fate| matches!(fate, Fate::Later(_) | Fate::Broke(_));
        let broadcasts = fates.iter().any(is_undecided) && door.broadcasts(group).await;
        let of = Subscriber { topic, group, class: pull.named.as_ref(), broadcasts };
        for (message, fate) in messages.iter().zip(fates) {
            if pull.messages >= pull.most {
                return Ok(false);
            }
            let taken = match fate {
                Fate::Wanted if pull.messages > 0 && pull.body.len() + message.len() > pull.max_bytes => {
                    return Ok(false);
                }
                Fate::Wanted => {
                    pull.body.put_slice(message);
                    pull.messages += 1;
                    Ok(())
                }
                Fate::Unwanted => Ok(()),
                Fate::Unreached => return Err(Duration::ZERO),
                Fate::Later(delay) => self.gateway.put_off(door, of, message, delay).await,
                Fate::Broke(failure) => self.gateway.withhold(door, of, message, &failure).await,
                Fate::Unreadable(reason) => self.gateway.dead_letter(door, of, message, &reason).await,
            };
            if let Err(reason) = taken {
                warn!(topic = of.topic, group = of.group, %reason, "cannot move a message without a verdict to the retry or dead-letter queue; it stays \
                     in its queue");
                return Err(NOT_TAKEN_PAUSE);
            }
            pull.next = Message::queue_offset_of(message).map_or(pull.next, |offset| offset + 1);
        }
        Ok(true)
    }

    /// Builds the response with the accepted messages or, if there are none, with the offset that the scan
    /// reached.
    fn found(&self, pull: &mut Pull<'_>) -> Frame {
        let (code, remark) = match (pull.messages, pull.has_looked()) {
            (0, false) => (ResponseCode::PullNotFound, "OFFSET_OVERFLOW_ONE"),
            (0, true) => (ResponseCode::PullRetryImmediately, "NO_MATCHED_MESSAGE"),
            _ => (ResponseCode::Success, "FOUND"),
        };
        let metrics = &self.gateway.options.metrics;
        metrics.delivered_messages.inc_by(pull.messages as u64);
        metrics.delivered_bytes.inc_by(pull.body.len() as u64);
        let fetched = Some(std::mem::take(&mut pull.fetched)).filter(|_| pull.messages > 0);
        let result = PullResult {
            suggest_which_broker_id: 0,
            next_begin_offset: pull.next,
            min_offset: pull.ends.0,
            max_offset: pull.ends.1,
        };
        Frame {
            fields: result.write(),
            body: attach(pull.body.split().freeze(), fetched),
            ..pull.request.response(code, Some(remark.to_owned()))
        }
    }
}

impl<'a> Pull<'a> {
    /// Parses a pull request. The error is the response for the client.
    fn new(request: &'a Frame) -> Result<Self, Box<Frame>> {
        let refused = |remark| Box::new(refused(request, remark));
        let header = PullMessage::read(&request.fields).map_err(|error| refused(error.to_string()))?;
        let most = usize::try_from(header.max_msg_nums).ok().filter(|most| *most > 0);
        let most = most
            .ok_or_else(|| refused(format!("maxMsgNums is {}, expected at least 1", header.max_msg_nums)))?;
        let suspend = Duration::from_millis(u64::try_from(header.suspend_timeout_millis).unwrap_or(0));
        let start = Instant::now();
        Ok(Self {
            request,
            named: None,
            most: most.min(MAX_MESSAGES),
            max_bytes: header.max_bytes(MAX_BYTES),
            fetched: Vec::new(),
            start,
            until: header.has(PullMessage::SUSPEND).then(|| start + suspend.min(MAX_SUSPEND)),
            body: BytesMut::new(),
            messages: 0,
            next: header.queue_offset,
            ends: (0, header.queue_offset),
            at_once: 0,
            gathering: None,
            header,
        })
    }

    /// Returns whether the pull has scanned any message.
    fn has_looked(&self) -> bool {
        self.next > self.header.queue_offset
    }

    /// Returns whether the pull has reached the end of the queue, as last reported by the broker.
    fn is_at_end(&self) -> bool {
        self.next >= self.ends.1
    }

    /// Returns whether the pull should respond now.
    fn is_over(&self) -> bool {
        if self.next - self.header.queue_offset >= MAX_SCANNED {
            return true;
        }
        match self.until {
            Some(until) if self.messages == 0 => Instant::now() >= until,
            _ => {
                self.messages >= self.most
                    || (self.messages > 0 && self.body.len() >= self.max_bytes)
                    || (self.messages > 0 && self.gathering.is_none())
                    || self.is_at_end()
                    || self.start.elapsed() >= MAX_LOOKING
            }
        }
    }

    /// Returns how many broker pulls to send at once: enough to fill the response at the acceptance rate seen
    /// so far. Before the first scan, `enough` is the estimated number of messages to scan.
    fn ahead(&self, enough: usize) -> i64 {
        if self.at_once <= 0 || self.gathering.is_none() {
            return 1;
        }
        let looked = self.next - self.header.queue_offset;
        let signed = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        let (found, wanted) = (signed(self.messages), signed(self.most - self.messages));
        let enough = match (looked, found) {
            (0, _) => (signed(enough) + self.at_once - 1) / self.at_once,
            (_, 0) => MAX_AHEAD,
            _ => wanted * looked / found / self.at_once,
        };
        enough.min((self.ends.1 - self.next) / self.at_once).clamp(1, MAX_AHEAD)
    }

    /// Builds the pull that a filter server would send: it subscribes to all messages and commits no offset.
    /// The caller sets the request ID and the start offset.
    fn of_ours(&self, suspend: Duration) -> Frame {
        let suspends = if suspend.is_zero() { 0 } else { PullMessage::SUSPEND };
        let ours = PullMessage {
            consumer_group: GATEWAY_GROUP.to_owned(),
            sys_flag: PullMessage::SUBSCRIPTION | suspends,
            commit_offset: 0,
            suspend_timeout_millis: i64::try_from(suspend.as_millis()).unwrap_or(i64::MAX),
            subscription: Some("*".to_owned()),
            sub_version: 0,
            expression_type: Some("TAG".to_owned()),
            max_msg_bytes: self.header.max_msg_bytes.map(|_| i32::try_from(MAX_BYTES).unwrap_or(i32::MAX)),
            ..self.header.clone()
        };
        // Keep the extra fields of newer clients, which newer brokers may need.
        let mut request = self.request.clone();
        request.fields.set_all(&ours.write());
        request
    }
}
