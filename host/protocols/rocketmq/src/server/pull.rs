//! Pull handler, with long polling.
//!
//! A pull scans from its offset until it has enough matching messages, has scanned its limit, or has reached
//! the end of the queue. Filtered-out messages advance the offset, which the response reports immediately. At
//! the end of the queue the pull waits, if the request allows it. If only non-matching messages arrive
//! meanwhile, it responds within a few seconds. It also waits while a group that subscribes by class has no
//! filter.

mod collect;
mod filter;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueEntry, check_group_name, check_topic_name};
use weir_filter::Paused;
use weir_net::GaugeGuard;
use weir_store::Search;
use weir_wire::rocketmq::header::{Header, PullMessage, PullResult};
use weir_wire::rocketmq::{Fields, ResponseCode};

use self::collect::ScanResult;
use super::errors::{ErrorKind, RequestError};
use super::groups::Subscription;
use super::message_selector::{CompiledExpression, MessageSelector};
use super::peer::{Peer, Permits, Response};
use super::storage::{blocking, signed};
use super::traffic::Event;
use crate::evaluate::Disposition;
use crate::group_filters::NoGroupFilter;
use crate::pull::{
    MAX_BYTES, MAX_PROGRESS_REPORT_DELAY, MAX_SCAN_TIME, MAX_SCANNED, long_poll_deadline, max_messages,
    status,
};
use crate::retry_properties::DLQ_PREFIX;

/// Number of messages that are scanned between two checks of the time limit.
const SCAN_STEP_MESSAGES: usize = 1_024;

/// A waiting pull takes one extra permit for each this many bytes of its expression, which it retains.
const EXPRESSION_BYTES_PER_PERMIT: usize = 1024;

/// Cap on the requested long-poll timeout. Clients time out after 30 seconds.
const MAX_SUSPEND: Duration = Duration::from_secs(60);

/// A validated pull request.
struct Pull {
    queue: Arc<Queue>,
    queue_id: i32,
    topic: String,
    group: String,
    selector: MessageSelector,
    from: u64,
    /// Maximum number of messages; at least 1.
    max_messages: usize,
    /// The size limit of the response, except for its first message.
    max_bytes: usize,
    /// The client version from the request frame.
    version: i32,
    /// End of the long poll, if the pull may wait.
    deadline: Option<Instant>,
}

/// The reason why messages cannot be evaluated.
enum BlockReason {
    Unfiltered(NoGroupFilter),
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
    ) -> Result<Response, RequestError> {
        let header = PullMessage::read(&fields)?;
        drop(fields);
        if self.has_newer_subscription(&header)
            && let Some(permit) = permits.request.take()
        {
            // Release the permit: the client's response may arrive after requests that are waiting for one.
            let request_permits = Arc::clone(permit.semaphore());
            drop(permit);
            self.query_subscriptions(&header).await;
            permits.request = request_permits.acquire_owned().await.ok();
        }
        let weight = self.weight(header.subscription.as_ref().map_or(0, String::len));
        let mut pull = match self.validate(header, version)? {
            Ok(pull) => pull,
            Err(response) => return Ok(response),
        };
        let (service, queue) = (&self.service, &Arc::clone(&pull.queue));
        let (mut end, mut filters) = (queue.watch_end(), service.filters.changes());
        // Set once the pull starts waiting, which frees its request permit for other requests.
        let mut waiting = None;
        let (mut offset, mut has_skipped, mut deadline) = (pull.from, false, pull.deadline);
        loop {
            end.mark_unchanged();
            filters.mark_unchanged();
            if self.closed.is_cancelled() {
                // After an error the client pauses. After any other response it would pull again on this connection.
                return Err(RequestError::new(ErrorKind::Unavailable, "the connection is being closed"));
            }
            if queue.is_deleted() {
                return Err(RequestError::topic_not_found(&pull.topic));
            }
            let scanned = match &pull.selector {
                MessageSelector::Expression(expression) => {
                    match service.filters.chain_after_expression(&pull.topic, &pull.group) {
                        Some(chain) => self.scan_with_filter(&pull, chain, offset).await?,
                        None => self.select(&pull, expression, offset).await?,
                    }
                }
                MessageSelector::Class(_) => self.scan_by_class(&mut pull, offset).await?,
            };
            offset = scanned.next;
            if scanned.messages > 0 {
                service.options.metrics.delivered_messages.inc_by(scanned.messages as u64);
                service.options.metrics.delivered_bytes.inc_by(scanned.body.len() as u64);
                let key = format!("{}@{}", pull.topic, pull.group);
                service.traffic.count(Event::Get, key, scanned.messages, scanned.body.len());
                let (body, reservation) = (scanned.body.freeze(), scanned.reservation);
                let (code, remark) = status(scanned.messages, has_skipped);
                return Ok(Response { body, reservation, ..pull_response(queue, code, remark, offset) });
            }
            if offset > pull.from && !has_skipped {
                has_skipped = true;
                deadline = deadline.map(|deadline| deadline.min(Instant::now() + MAX_PROGRESS_REPORT_DELAY));
            }
            let deadline = match (deadline, &scanned.blocked) {
                (Some(deadline), _) if Instant::now() < deadline => deadline,
                // A pull without long polling gets the reason as an error.
                (None, Some(BlockReason::Unfiltered(unfiltered))) => {
                    return Err(RequestError::invalid(unfiltered.to_string()));
                }
                _ => return Ok(empty_response(queue, offset, has_skipped)),
            };
            // Report skipped messages immediately, unless the pull is already waiting.
            if has_skipped && waiting.is_none() {
                return Ok(empty_response(queue, offset, has_skipped));
            }
            if scanned.blocked.is_none() && offset < queue.end() {
                continue;
            }
            if waiting.is_none() {
                match Arc::clone(&self.long_poll_permits).try_acquire_many_owned(weight) {
                    Ok(permit) => {
                        permits.long_poll = Some(permit);
                        waiting = Some(GaugeGuard::new(&service.options.metrics.rocketmq_waiting_pulls));
                    }
                    // The limit of waiting pulls is reached. The client will pull again.
                    Err(_) => return Ok(empty_response(queue, offset, has_skipped)),
                }
            }
            (permits.request, permits.frame) = (None, None);
            let (retry_after, _gauge_guard) = match &scanned.blocked {
                None => (None, None),
                Some(BlockReason::Paused(paused)) => (Some(paused.retry_after), None),
                Some(BlockReason::Unfiltered(unfiltered)) => (
                    unfiltered.retry_after,
                    Some(GaugeGuard::new(&service.options.metrics.rocketmq_unfiltered_pulls)),
                ),
            };
            let retry_at = retry_after.map(|pause| Instant::now() + pause);
            tokio::select! {
                _moved = end.changed(), if scanned.blocked.is_none() => {}
                _changed = filters.changed(), if scanned.blocked.is_some() => {}
                () = tokio::time::sleep_until(retry_at.unwrap_or(deadline).min(deadline)) => {}
                () = self.closed.cancelled() => {}
            }
        }
    }

    /// Collects the messages that an expression selects, starting at offset `from`.
    async fn select(
        &self,
        pull: &Pull,
        expression: &CompiledExpression,
        from: u64,
    ) -> Result<ScanResult, RequestError> {
        let mut scanned = ScanResult::from(from);
        if from >= pull.queue.end() {
            return Ok(scanned);
        }
        let reservation = self.reserve_read().await?;
        let (queue, expression) = (Arc::clone(&pull.queue), expression.clone());
        let (max, max_bytes) = (pull.max_messages, pull.max_bytes);
        let (entries, next) = blocking(move || scan(&queue, &expression, from, max, max_bytes)).await?;
        let dispositions = vec![Disposition::Deliver; entries.len()];
        if !self.collect(pull, &mut scanned, entries, dispositions, reservation).await? {
            scanned.next = next;
        }
        Ok(scanned)
    }

    /// Returns whether a pull carries a newer subscription version than the group's heartbeats have reported.
    pub(super) fn has_newer_subscription(&self, header: &PullMessage) -> bool {
        let is_self_contained =
            header.has(PullMessage::SUBSCRIPTION) || header.has(PullMessage::CLASS_FILTER);
        let (group, topic) = (&header.consumer_group, &header.topic);
        !is_self_contained && self.service.groups.is_outdated(group, topic, header.sub_version)
    }

    /// Returns the number of long-poll permits for a pull whose expression has `expression` bytes.
    fn weight(&self, expression: usize) -> u32 {
        let limit = self.service.options.limits.handles_per_connection;
        u32::try_from((1 + expression / EXPRESSION_BYTES_PER_PERMIT).min(limit)).unwrap_or(u32::MAX)
    }

    /// Validates a pull. The inner error is the immediate response for an offset outside the queue.
    fn validate(&self, header: PullMessage, version: i32) -> Result<Result<Pull, Response>, RequestError> {
        let service = &self.service;
        let topic = service.topic(&header.topic)?;
        let number = usize::try_from(header.queue_id).ok();
        let Some(queue) = number.and_then(|number| topic.queue(number)) else {
            let PullMessage { queue_id, topic: name, .. } = header;
            let (queues, remote) = (topic.len(), self.remote);
            return Err(RequestError::invalid(format!(
                "queueId[{queue_id}] is illegal, topic:[{name}] topicConfig.readQueueNums:[{queues}] consumer:[/{remote}]"
            )));
        };
        let max_messages = max_messages(&header);
        check_group_name(&header.consumer_group)?;
        let selector = self.selector(&header)?;
        if header.has(PullMessage::COMMIT_OFFSET) {
            self.store_offset(&header.consumer_group, &header.topic, queue, header.commit_offset)?;
        }
        let (begin, end) = (queue.begin(), queue.end());
        let moved = |remark, next| Ok(Err(pull_response(queue, ResponseCode::PullOffsetMoved, remark, next)));
        let from = match u64::try_from(header.queue_offset) {
            Ok(from) if from > end => {
                return moved("OFFSET_OVERFLOW_BADLY", if queue.is_untrimmed() { begin } else { end });
            }
            Ok(from) if from >= begin => from,
            // No message was ever deleted, and clients that store their own offsets start at 0.
            Ok(_) if queue.is_untrimmed() => begin,
            _ => return moved("OFFSET_TOO_SMALL", begin),
        };
        let (queue, deadline) = (Arc::clone(queue), long_poll_deadline(&header, MAX_SUSPEND));
        let max_bytes = header.max_bytes(MAX_BYTES);
        let PullMessage { topic, queue_id, consumer_group: group, .. } = header;
        Ok(Ok(Pull {
            queue,
            queue_id,
            topic,
            group,
            selector,
            from,
            max_messages,
            max_bytes,
            version,
            deadline,
        }))
    }

    /// Returns the pull's selector: the expression in the request, or the subscription from the group's
    /// heartbeats.
    fn selector(&self, header: &PullMessage) -> Result<MessageSelector, RequestError> {
        let subscription = self.service.groups.subscription(&header.consumer_group, &header.topic);
        if header.has(PullMessage::CLASS_FILTER) {
            // The group name must be valid in the names of its retry and dead-letter topics.
            check_topic_name(&format!("{DLQ_PREFIX}{}", header.consumer_group))?;
            // Unlike a standalone filter server, weir receives heartbeats, which name the class.
            return Ok(MessageSelector::Class(subscription.ok().and_then(Subscription::class)));
        }
        if header.has(PullMessage::SUBSCRIPTION) {
            let expression = header.subscription.as_deref().unwrap_or_default();
            let cache = &self.service.expression_cache;
            return cache.get(header.expression_type.as_deref(), expression).map(MessageSelector::Expression);
        }
        subscription?.for_version(header.sub_version)
    }
}

/// Scans from offset `from`. Returns the selected messages and the offset after the last scanned one. Blocks
/// on the disk.
fn scan(
    queue: &Queue,
    expression: &CompiledExpression,
    from: u64,
    max: usize,
    max_bytes: usize,
) -> Result<(Vec<QueueEntry>, u64), BrokerError> {
    let (mut selected, mut bytes, mut offset) = (Vec::new(), 0, from);
    let start = Instant::now();
    while offset - from < u64::from(MAX_SCANNED) && start.elapsed() < MAX_SCAN_TIME {
        let search = Search {
            max_entries: max - selected.len(),
            max_bytes: MAX_BYTES,
            max_scanned: SCAN_STEP_MESSAGES,
            required_bytes: expression.required.as_bytes(),
            predicate: &|stored| expression.matches(stored),
        };
        let (entries, next) = match queue.search(offset, search) {
            // Return the progress so far. The next pull starts at the failing message and reports the error.
            Err(_) if offset > from => break,
            found => found?,
        };
        if next <= offset {
            break;
        }
        bytes += entries.iter().map(|entry| entry.bytes.len()).sum::<usize>();
        selected.extend(entries);
        offset = next;
        if selected.len() == max || bytes > max_bytes {
            break;
        }
    }
    Ok((selected, offset))
}

fn empty_response(queue: &Queue, next: u64, has_skipped: bool) -> Response {
    let (code, remark) = status(0, has_skipped);
    pull_response(queue, code, remark, next)
}

fn pull_response(queue: &Queue, code: ResponseCode, remark: &str, next: u64) -> Response {
    let header = PullResult {
        suggest_which_broker_id: 0,
        next_begin_offset: signed(next),
        min_offset: signed(queue.begin()),
        max_offset: signed(queue.end()),
    };
    Response { code, remark: Some(remark.to_owned()), fields: header.write(), ..Response::success() }
}
