//! Pulls that a group's class filter judges: weir pulls from the broker as RocketMQ's filter server does, and answers
//! with what the filter accepts, byte for byte.
//!
//! A pull goes on from one answer of the broker to the next until it has as many messages as are wanted, has looked at
//! enough, or has come to the end. What was looked at and is not wanted moves the offset on, which the answer says.
//! A pull that has found nothing waits: at the broker for messages, here for a filter. It tells of what it passed over a
//! few seconds later, however much that is.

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

/// The most messages that one pull gets.
const MAX_MESSAGES: usize = 1_024;

/// A pull that has so many bytes gathers no more. RocketMQ: `maxTransferBytesOnMessageInMemory`.
const MAX_BYTES: usize = 256 * 1024;

/// How many messages one pull looks at before it says how far it has come.
const MAX_SCANNED: i64 = 16_000;

/// How many pulls go to the broker at once: it answers each with 32 messages, whatever is asked for.
const MAX_AHEAD: i64 = 12;

/// Of how many queues a connection remembers what the broker told.
const MAX_KNOWN: usize = 1_024;

/// How long one pull looks at messages before it says so.
const MAX_LOOKING: Duration = Duration::from_secs(1);

/// How long a pull may keep to itself that it passed over a message: its client commits an offset that it is told, five
/// seconds later at most.
const MAX_UNTOLD: Duration = Duration::from_secs(4);

/// The longest that a pull waits, whatever it asks for: clients give up after thirty seconds, and brokers answer up to
/// five later than they are asked to.
const MAX_SUSPEND: Duration = Duration::from_secs(20);

/// How much later than that an answer may come.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long speculative responses are awaited after the first one. They may be stuck behind a response that waits for memory.
const PREFETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// After how long a message is tried again that the broker did not take back.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(1);

/// What the broker told last of queues, by topic and number: whoever goes on there asks at once for all that it will look
/// at.
#[derive(Default)]
pub(super) struct Known(Mutex<HashMap<(String, i32), Told>>);

#[derive(Clone, Copy)]
struct Told {
    /// The offset of the next message that comes.
    end: i64,
    /// How many messages the broker sends at once; 0 if that is not known yet.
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

/// A pull under way.
struct Pull<'a> {
    request: &'a Frame,
    header: PullMessage,
    /// The class that its consumer names, if that is known.
    named: Option<ClassName>,
    /// How many messages are wanted.
    most: usize,
    /// The size limit of the response, except for its first message.
    max_bytes: usize,
    /// The bodies of the broker's last responses. Their memory reservations also cover the copies in `body`.
    fetched: Vec<Bytes>,
    start: Instant,
    /// Until when it may wait.
    until: Option<Instant>,
    /// The messages that are wanted, as they came.
    body: BytesMut,
    messages: usize,
    /// The offset behind the last one that was looked at.
    next: i64,
    /// The offsets of the queue's first message and of the next one that comes, as the broker has told.
    ends: (i64, i64),
    /// How many messages the broker sends at once.
    at_once: i64,
    /// Held by a pull that goes on after its first look: it may have messages, and pulls ahead.
    gathering: Option<SemaphorePermit<'a>>,
}

/// What the broker sent of a queue.
struct Fetched {
    messages: Vec<Bytes>,
    /// The offset behind them.
    next: i64,
}

/// What a look at messages came to.
enum Looked {
    /// It can go on at the next offset.
    GoOn,
    /// This is the answer.
    Done(Frame),
    /// What was found is the answer; if nothing was, it waits so long, or until another filter may judge.
    HeldUp(Duration),
}

impl Relay {
    /// The answer to a pull.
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
        // Consumers of one process may share a connection, and begin one after the other.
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
                // Whoever cannot wait is told why there is nothing.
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
            // Others gather meanwhile; and what it looks at next may be held up, too.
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

    /// Has the broker send what comes next, and the filter judge it.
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
            // Whatever keeps the filter from being asked does so below, too.
            let _ = judge(workers, as_witness, Arc::clone(&chain), batch(newest)).await;
        }
        let judged = judge(workers, Worker::judge_turn, Arc::clone(&chain), batch(fetched.messages)).await;
        let Evaluated { messages, fates, verdicts } = match judged {
            Ok(Ok(judged)) => judged,
            Ok(Err(paused)) => return Looked::HeldUp(paused.retry_after),
            Err(panicked) => {
                return Looked::Done(refused(pull.request, format!("it was given up: {panicked}")));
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
            // It waits, and others gather meanwhile.
            pull.gathering = None;
        } else if pull.gathering.is_none() {
            pull.gathering = self.gathering.try_acquire().ok();
        }
        if pull.is_over() { Looked::Done(self.found(pull)) } else { Looked::GoOn }
    }

    /// The last message of the queue, and what has come since; `None` if the broker does not send it: the next try does without.
    async fn newest(&self, pull: &Pull<'_>) -> Option<Vec<Bytes>> {
        let mut request = pull.of_ours(Duration::ZERO);
        request.opaque = self.remote.own_number();
        request.fields.set(PullMessage::QUEUE_OFFSET, pull.ends.1 - 1);
        let response = self.remote.send(&request, true).await.ok()?.response(PATIENCE).await.ok()?;
        cut(response.frame.body).ok()
    }

    /// Has the broker send what comes next, of a queue of which so many messages are thought to be enough. The error is the
    /// answer, if that is known by then.
    async fn fetch(&self, pull: &mut Pull<'_>, enough: usize, suspend: Duration) -> Result<Fetched, Frame> {
        let (at, at_once) = (pull.next, pull.at_once);
        // The next response may need their memory.
        pull.fetched.clear();
        // Brokers may answer later than they are asked to; whoever has something to tell does not wait for that.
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
                // The broker sent fewer at once: what was pulled ahead does not follow them.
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
                // The end, an offset outside of the queue, or a refusal.
                Ok(response) => {
                    self.known.set(&pull.header, None);
                    return Err(Frame { opaque: pull.request.opaque, ..response.frame });
                }
                Err(unanswered) => return Err(refuse(format!("the broker: {unanswered}"))),
            };
            let told = PullResult::read(&response.frame.fields);
            let told = told.map_err(|error| refuse(format!("the broker's answer: {error}")))?;
            let messages = cut(response.frame.body.clone());
            let messages = messages.map_err(|error| refuse(format!("the broker's answer: {error}")))?;
            fetched.messages.extend(messages);
            pull.at_once = told.next_begin_offset - fetched.next;
            pull.ends = (told.min_offset, told.max_offset);
            fetched.next = told.next_begin_offset;
            has_large |= response.frame.body.len() > MAX_BYTES;
            pull.fetched.push(response.frame.body);
        }
        // The last ones are fewer.
        let mut at_once = if fetched.next < pull.ends.1 { pull.at_once } else { at_once };
        if has_large {
            // Large messages are not pulled ahead.
            (pull.at_once, at_once) = (0, 0);
        }
        self.known.set(&pull.header, Some(Told { end: pull.ends.1, at_once }));
        Ok(fetched)
    }

    /// Takes what is wanted and leaves the rest behind, up to a message that has to stay where it is for a while. Gives
    /// back whether it came to the end: else the pull has enough.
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
                warn!(topic = of.topic, group = of.group, %reason, "a message that its filter did not decide on stays in its queue");
                return Err(NOT_TAKEN_PAUSE);
            }
            pull.next = Message::queue_offset_of(message).map_or(pull.next, |offset| offset + 1);
        }
        Ok(true)
    }

    /// The answer with what was found; if nothing was, with how far the pull has looked.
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
    /// Reads a pull. The error is its answer.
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

    /// Whether it has looked at any message.
    fn has_looked(&self) -> bool {
        self.next > self.header.queue_offset
    }

    /// Whether it has come to the end of its queue, as far as the broker has told.
    fn is_at_end(&self) -> bool {
        self.next >= self.ends.1
    }

    /// Whether what was found is to be told now.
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

    /// How many pulls go to the broker at once: as many as it takes to find what is still wanted, if the queue goes on
    /// as it began; before it has, so many messages are thought to be enough.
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

    /// The same pull as a filter server sends it: all messages, for nobody's offsets. Its number, and the offset that it
    /// begins at, are still to be set.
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
        // What else newer clients say of it, brokers of their time may want to know.
        let mut request = self.request.clone();
        request.fields.set_all(&ours.write());
        request
    }
}
