//! Pull handler, with long polling.
//!
//! A pull scans from its offset until it has enough matching messages, has scanned its limit, or has reached
//! the end of the queue. Filtered-out messages advance the offset, which the response reports immediately. At
//! the end of the queue the pull waits, if the request allows it. If only non-matching messages arrive
//! meanwhile, it responds within a few seconds. It also waits while a group that subscribes by class has no
//! filter.

mod collect;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_broker::queues::{Queue, QueueEntry, check_group_name, check_topic_name};
use weir_broker::{BrokerError, Search};
use weir_filter::Paused;
use weir_filter::groups::Unfiltered;
use weir_gateway::Counted;
use weir_gateway::rocketmq::judging::Fate;
use weir_wire::rocketmq::header::{Header, PullMessage, PullResult};
use weir_wire::rocketmq::{Fields, ResponseCode};

pub(super) use self::collect::Looked;
use super::classes::pause_of;
use super::connection::{Answer, Peer, Permits};
use super::errors::{Fault, Refused};
use super::groups::Subscription;
use super::later::DEAD;
use super::offsets::{blocking, signed};
use super::selection::{Selection, Wanted};
use super::traffic::Event;

/// Maximum number of messages in one pull response.
const MAX_MESSAGES: usize = 1_024;

/// Maximum bytes in one pull response. A larger message is sent alone. RocketMQ:
/// `maxTransferBytesOnMessageInMemory`.
const MAX_BYTES: usize = 256 * 1024;

/// Maximum number of messages that one pull scans before it responds.
pub(super) const MAX_SCANNED: u64 = 16_000;

/// Maximum time that one pull scans before it responds.
pub(super) const MAX_LOOKING: Duration = Duration::from_secs(1);

/// Maximum delay before a waiting pull reports that it skipped messages. The client commits the reported
/// offset within five seconds.
const MAX_UNTOLD: Duration = Duration::from_secs(4);

/// Number of messages that are scanned between two checks of the time limit.
const CHUNK: usize = 1_024;

/// A waiting pull takes one extra permit for each this many bytes of its expression, which it retains.
const LONG_EXPRESSION: usize = 1024;

/// Cap on the requested long-poll timeout. Clients time out after 30 seconds.
const MAX_SUSPEND: Duration = Duration::from_secs(60);

/// A validated pull request.
pub(super) struct Pull {
    pub(super) queue: Arc<Queue>,
    pub(super) topic: String,
    pub(super) group: String,
    wanted: Wanted,
    from: u64,
    /// Maximum number of messages; at least 1.
    pub(super) max: usize,
    /// The size limit of the response, except for its first message.
    max_bytes: usize,
    /// The client version from the request frame.
    pub(super) version: i32,
    /// End of the long poll, if the pull may wait.
    until: Option<Instant>,
}

/// The reason why messages cannot be evaluated.
pub(super) enum HeldUp {
    /// The group has no usable filter.
    Unfiltered(Unfiltered),
    /// The group's filter is paused.
    Paused(Paused),
}

impl Peer {
    /// Serves a pull, given its header fields and the client version. It may wait a long time, so it retains
    /// nothing else of the request.
    pub(super) async fn pull(
        self: &Arc<Self>,
        fields: Fields,
        version: i32,
        permits: &mut Permits,
    ) -> Result<Answer, Refused> {
        let header = PullMessage::read(&fields)?;
        drop(fields);
        if self.is_behind(&header)
            && let Some(permit) = permits.working.take()
        {
            // Release the permit: the client's response may arrive after requests that are waiting for one.
            let working = Arc::clone(permit.semaphore());
            drop(permit);
            self.ask_subscriptions(&header).await;
            permits.working = working.acquire_owned().await.ok();
        }
        let weight = self.weight(header.subscription.as_ref().map_or(0, String::len));
        let pull = match self.check(header, version)? {
            Ok(pull) => pull,
            Err(answer) => return Ok(answer),
        };
        let (service, queue) = (&self.service, &pull.queue);
        let (mut end, mut filters) = (queue.watch_end(), service.filters.changes());
        // Set once the pull starts waiting, which frees its request permit for other requests.
        let mut waiting = None;
        let (mut at, mut passed_over, mut until) = (pull.from, false, pull.until);
        loop {
            end.mark_unchanged();
            filters.mark_unchanged();
            if self.closed.is_cancelled() {
                // After an error the client pauses. After any other response it would pull again on this connection.
                return Err(Refused::new(Fault::Stopping, "the connection is being closed"));
            }
            if queue.is_gone() {
                return Err(Refused::no_topic(&pull.topic));
            }
            let looked = match &pull.wanted {
                Wanted::Expression(selection) => self.select(&pull, selection, at).await?,
                Wanted::Class(named) => self.look(&pull, named.as_ref(), at).await?,
            };
            at = looked.next;
            if looked.messages > 0 {
                service.metrics.delivered_messages.inc_by(looked.messages as u64);
                service.metrics.delivered_bytes.inc_by(looked.body.len() as u64);
                let key = format!("{}@{}", pull.topic, pull.group);
                service.traffic.count(Event::Get, key, looked.messages, looked.body.len());
                let (body, reservation) = (looked.body.freeze(), looked.reservation);
                return Ok(Answer { body, reservation, ..answer(queue, ResponseCode::Success, "FOUND", at) });
            }
            if at > pull.from && !passed_over {
                passed_over = true;
                until = until.map(|until| until.min(Instant::now() + MAX_UNTOLD));
            }
            let until = match (until, &looked.held_up) {
                (Some(until), _) if Instant::now() < until => until,
                // A pull without long polling gets the reason as an error.
                (None, Some(HeldUp::Unfiltered(unfiltered))) => {
                    return Err(Refused::new(Fault::Request, unfiltered.to_string()));
                }
                _ => return Ok(nothing(queue, at, passed_over)),
            };
            // Report skipped messages immediately, unless the pull is already waiting.
            if passed_over && waiting.is_none() {
                return Ok(nothing(queue, at, passed_over));
            }
            if looked.held_up.is_none() && at < queue.end() {
                continue;
            }
            if waiting.is_none() {
                match Arc::clone(&self.waiting).try_acquire_many_owned(weight) {
                    Ok(permit) => {
                        permits.waiting = Some(permit);
                        waiting = Some(Counted::new(&service.metrics.rocketmq_waiting_pulls));
                    }
                    // The limit of waiting pulls is reached. The client will pull again.
                    Err(_) => return Ok(nothing(queue, at, passed_over)),
                }
            }
            (permits.working, permits.frame) = (None, None);
            let unfiltered = matches!(looked.held_up, Some(HeldUp::Unfiltered(_)));
            let _counted = unfiltered.then(|| Counted::new(&service.metrics.rocketmq_unfiltered_pulls));
            let again = looked.held_up.as_ref().and_then(pause_of).map(|pause| Instant::now() + pause);
            tokio::select! {
                _moved = end.changed(), if looked.held_up.is_none() => {}
                _changed = filters.changed(), if looked.held_up.is_some() => {}
                () = tokio::time::sleep_until(again.unwrap_or(until).min(until)) => {}
                () = self.closed.cancelled() => {}
            }
        }
    }

    /// Collects the messages that an expression selects, starting at offset `from`.
    async fn select(&self, pull: &Pull, selection: &Selection, from: u64) -> Result<Looked, Refused> {
        let mut looked = Looked::from(from);
        if from >= pull.queue.end() {
            return Ok(looked);
        }
        let reservation = self.reserve_read().await?;
        let (queue, selection) = (Arc::clone(&pull.queue), selection.clone());
        let (max, max_bytes) = (pull.max, pull.max_bytes);
        let (entries, next) = blocking(move || scan(&queue, &selection, from, max, max_bytes)).await?;
        let fates = vec![Fate::Wanted; entries.len()];
        if !self.collect(pull, None, &mut looked, entries, fates, reservation).await? {
            looked.next = next;
        }
        Ok(looked)
    }

    /// Returns whether a pull carries a newer subscription version than the group's heartbeats have reported.
    pub(super) fn is_behind(&self, header: &PullMessage) -> bool {
        let brings_its_own = header.has(PullMessage::SUBSCRIPTION) || header.has(PullMessage::CLASS_FILTER);
        let (group, topic) = (&header.consumer_group, &header.topic);
        !brings_its_own && self.service.groups.is_behind(group, topic, header.sub_version)
    }

    /// Returns the number of long-poll permits for a pull whose expression has `expression` bytes.
    fn weight(&self, expression: usize) -> u32 {
        let most = self.service.limits.handles_per_connection;
        u32::try_from((1 + expression / LONG_EXPRESSION).min(most)).unwrap_or(u32::MAX)
    }

    /// Validates a pull. The inner error is the immediate response for an offset outside the queue.
    fn check(&self, header: PullMessage, version: i32) -> Result<Result<Pull, Answer>, Refused> {
        let service = &self.service;
        let refuse = |remark: String| Err(Refused::new(Fault::Request, remark));
        let topic = service.queues.topic(&header.topic).ok_or_else(|| Refused::no_topic(&header.topic))?;
        let number = usize::try_from(header.queue_id).ok();
        let Some(queue) = number.and_then(|number| topic.queue(number)) else {
            return refuse(format!(
                "queueId[{}] is illegal, topic:[{}] topicConfig.readQueueNums:[{}] consumer:[/{}]",
                header.queue_id,
                header.topic,
                topic.len(),
                self.remote
            ));
        };
        let max = usize::try_from(header.max_msg_nums).ok().filter(|max| *max > 0);
        let Some(max) = max else {
            return refuse(format!("maxMsgNums is {}, expected at least 1", header.max_msg_nums));
        };
        check_group_name(&header.consumer_group)?;
        let wanted = self.wanted(&header)?;
        if header.has(PullMessage::COMMIT_OFFSET) {
            self.store_offset(&header.consumer_group, &header.topic, queue, header.commit_offset)?;
        }
        let (begin, end) = (queue.begin(), queue.end());
        let moved = |remark, next| Ok(Err(answer(queue, ResponseCode::PullOffsetMoved, remark, next)));
        let from = match u64::try_from(header.queue_offset) {
            Ok(from) if from > end => {
                return moved("OFFSET_OVERFLOW_BADLY", if queue.is_whole() { begin } else { end });
            }
            Ok(from) if from >= begin => from,
            // No message was ever deleted, and clients that store their own offsets start at 0.
            Ok(_) if queue.is_whole() => begin,
            _ => return moved("OFFSET_TOO_SMALL", begin),
        };
        let suspend = u64::try_from(header.suspend_timeout_millis).unwrap_or(0);
        let suspend = Duration::from_millis(suspend).min(MAX_SUSPEND);
        let until = header.has(PullMessage::SUSPEND).then(|| Instant::now() + suspend);
        let (queue, max) = (Arc::clone(queue), max.min(MAX_MESSAGES));
        let max_bytes = header.max_bytes(MAX_BYTES);
        let PullMessage { topic, consumer_group: group, .. } = header;
        Ok(Ok(Pull { queue, topic, group, wanted, from, max, max_bytes, version, until }))
    }

    /// Returns the pull's selector: the expression in the request, or the subscription from the group's
    /// heartbeats.
    fn wanted(&self, header: &PullMessage) -> Result<Wanted, Refused> {
        let known = self.service.groups.subscription(&header.consumer_group, &header.topic);
        if header.has(PullMessage::CLASS_FILTER) {
            // The group name must be valid in the names of its retry and dead-letter topics.
            check_topic_name(&format!("{DEAD}{}", header.consumer_group))?;
            // Unlike a standalone filter server, weir receives heartbeats, which name the class.
            return Ok(Wanted::Class(known.ok().and_then(Subscription::class)));
        }
        if header.has(PullMessage::SUBSCRIPTION) {
            let expression = header.subscription.as_deref().unwrap_or_default();
            let compiled = &self.service.compiled;
            return compiled.get(header.expression_type.as_deref(), expression).map(Wanted::Expression);
        }
        known?.for_version(header.sub_version)
    }
}

/// Scans from offset `from`. Returns the selected messages and the offset after the last scanned one. Blocks
/// on the disk.
fn scan(
    queue: &Queue,
    selection: &Selection,
    from: u64,
    max: usize,
    max_bytes: usize,
) -> Result<(Vec<QueueEntry>, u64), BrokerError> {
    let (mut selected, mut bytes, mut at) = (Vec::new(), 0, from);
    let start = Instant::now();
    while at - from < MAX_SCANNED && start.elapsed() < MAX_LOOKING {
        let search = Search {
            max_entries: max - selected.len(),
            max_bytes: MAX_BYTES,
            max_looked: CHUNK,
            required: selection.required().as_bytes(),
            wanted: &|stored| selection.wants(stored),
        };
        let (entries, next) = match queue.search(at, search) {
            // Return the progress so far. The next pull starts at the failing message and reports the error.
            Err(_) if at > from => break,
            found => found?,
        };
        if next <= at {
            break;
        }
        bytes += entries.iter().map(|entry| entry.bytes.len()).sum::<usize>();
        selected.extend(entries);
        at = next;
        if selected.len() == max || bytes > max_bytes {
            break;
        }
    }
    Ok((selected, at))
}

fn nothing(queue: &Queue, next: u64, passed_over: bool) -> Answer {
    let (code, remark) = match passed_over {
        true => (ResponseCode::PullRetryImmediately, "NO_MATCHED_MESSAGE"),
        false => (ResponseCode::PullNotFound, "OFFSET_OVERFLOW_ONE"),
    };
    answer(queue, code, remark, next)
}

fn answer(queue: &Queue, code: ResponseCode, remark: &str, next: u64) -> Answer {
    let header = PullResult {
        suggest_which_broker_id: 0,
        next_begin_offset: signed(next),
        min_offset: signed(queue.begin()),
        max_offset: signed(queue.end()),
    };
    Answer { code, remark: Some(remark.to_owned()), fields: header.write(), ..Answer::done() }
}
