//! Filtered pulls. Like RocketMQ's filter server, weir pulls from the broker and responds with the messages
//! that the group's class filter accepts, byte for byte.
//!
//! A client's pull continues over several broker responses until it has the requested number of messages, has
//! scanned its limit, or has reached the end of the queue. Filtered-out messages advance the offset in the
//! response. A pull that has found nothing waits: at the broker for messages, or in weir for a filter. If it
//! has skipped any messages, it reports the new offset within a few seconds.
//!
//! A pull without a class is forwarded first, so that the broker checks the client's rights. If a binding for all consumers
//! filters the response, weir continues the pull with the consumer's own expression, provided that it knows it.
//!
//! The offset passes a message without a verdict only when the broker has confirmed its copy. If that is slow, the pull ends
//! before the client would give it up, and the next one continues with the [copy](super::copies) that it has left.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout_at};
use weir_filter::{Chain, PauseReason};
use weir_net::GaugeGuard;
use weir_net::memory::with_guard;
use weir_types::ClassName;
use weir_wire::rocketmq::header::{Header, PullMessage, PullResult};
use weir_wire::rocketmq::{Frame, Message, ResponseCode};

use super::consumer::RetryMode;
use super::copies::{PendingCopy, wait_deadline};
use super::heartbeats::Expression;
use super::pulled::{OFFSET_DELTA, offset_after};
use super::queue_hints::QueueHint;
use super::{Relay, error_response};
use crate::evaluate::{Disposition, EvaluatedBatch, probe};
use crate::frames::SharedReservation;
use crate::gateway::broker_proxies::BrokerProxy;
use crate::gateway::upstream::Response;
use crate::group_filters::Selector;
use crate::pull::{
    MAX_BYTES, MAX_PROGRESS_REPORT_DELAY, MAX_SCAN_TIME, MAX_SCANNED, long_poll_deadline, max_messages,
    status,
};
use crate::retry::Subscriber;
use crate::retry_properties::GATEWAY_GROUP;

/// Maximum number of concurrent broker pulls for one client pull. The broker returns 32 messages per pull,
/// however many are requested.
const MAX_PREFETCH_PULLS: i64 = 12;

/// Cap on the requested long-poll timeout. Clients time out after 30 seconds, and brokers respond up to five
/// seconds late.
const MAX_SUSPEND: Duration = Duration::from_secs(20);

/// Time allowed for a broker response beyond the long-poll timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long speculative responses are awaited after the first one. They may be stuck behind a response that waits for memory.
const PREFETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// Delay before retrying a message that the broker did not store in the retry queue.
const RESEND_DELAY: Duration = Duration::from_secs(1);

/// Time beyond the long poll for which a pull may wait for copies. Clients allow it, because brokers respond that late.
const MAX_LATENESS: Duration = Duration::from_secs(5);

/// Time after which the status names a message whose copy is unconfirmed, and the interval at which that is renewed.
const SLOW_COPY: Duration = Duration::from_secs(5);

struct Pull<'a> {
    request: &'a Frame,
    header: PullMessage,
    /// The filter class that the consumer names, if known.
    class: Option<ClassName>,
    /// Whether the consumer subscribes by class. If not, the broker has applied its expression.
    is_by_class: bool,
    /// What the broker applies to weir's own pulls. Without one, they get all messages.
    expression: Option<Arc<Expression>>,
    max_messages: usize,
    /// The size limit of the response, except for its first message.
    max_bytes: usize,
    /// Those of the broker's last responses. They cover `body` once the responses are gone.
    reservations: Vec<SharedReservation>,
    start: Instant,
    /// End of the long poll, if the pull may wait.
    deadline: Option<Instant>,
    /// The time by which the client must have a response.
    answer_by: Instant,
    /// When the pull began to wait for copies.
    first_copy_at: Option<Instant>,
    /// Whether it ends at a message whose copy is unconfirmed.
    has_left_copy: bool,
    /// The accepted messages, unmodified.
    body: Vec<u8>,
    /// Accepted messages that are not in `body` yet, because their broker response is still in use.
    accepted: Vec<Bytes>,
    /// The number and size of the messages in both.
    messages: usize,
    bytes: usize,
    /// The offset after the last scanned message.
    next: i64,
    /// The queue's minimum and maximum offset, as the broker reported them.
    offset_range: (i64, i64),
    /// Number of messages per broker response.
    batch_size: i64,
    /// Held by a pull that continues after its first scan, and may therefore buffer messages and prefetch.
    prefetch_permit: Option<SemaphorePermit<'a>>,
}

/// Messages that the broker returned for a queue.
struct FetchedBatch {
    messages: Vec<Bytes>,
    /// The offset after the last message.
    next: i64,
}

enum ScanResult {
    /// The pull can continue at the next offset.
    Continue,
    /// The pull is complete, with this response.
    Done(Frame),
    /// The pull responds with what it has found. If it found nothing, it waits for this long or until the
    /// group's filter changes.
    Blocked(Duration),
}

#[expect(
    clippy::result_large_err,
    reason = "the error is the pull's response, and occurs once for each pull"
)]
impl Relay {
    pub(super) async fn pull(&self, proxy: &BrokerProxy, request: &Frame) -> Frame {
        let mut pull = match Pull::new(request, Instant::now()) {
            Ok(pull) => pull,
            Err(remark) => return error_response(request, remark),
        };
        if let Some(hint) = self.queue_hints.get(&pull.header) {
            (pull.offset_range.1, pull.batch_size) = (hint.end.max(pull.next), hint.batch_size);
        }
        let (topic, group) = (pull.header.topic.clone(), pull.header.consumer_group.clone());
        let mut changes = self.gateway.filters.changes();
        loop {
            changes.mark_unchanged();
            let chain = self.chain_by_class(&topic, &group, request.version).await.map(|(chain, class)| {
                pull.class = class;
                chain
            });
            let (pause, unfiltered) = match chain {
                Ok(chain) => match self.scan(&mut pull, chain, proxy).await {
                    ScanResult::Continue => continue,
                    ScanResult::Done(response) => return response,
                    ScanResult::Blocked(pause) => (pause, None),
                },
                // A pull without long polling gets the reason as an error.
                Err(unfiltered) if pull.deadline.is_none() && !pull.has_scanned() => {
                    return error_response(request, unfiltered.to_string());
                }
                Err(unfiltered) => (
                    unfiltered.retry_after.unwrap_or(MAX_SUSPEND),
                    Some(GaugeGuard::new(&self.gateway.options.metrics.rocketmq_unfiltered_pulls)),
                ),
            };
            let deadline = pull.deadline.filter(|deadline| !pull.has_scanned() && Instant::now() < *deadline);
            let Some(deadline) = deadline else { return self.build_response(&mut pull) };
            // Release the permit for other pulls while waiting. Do not prefetch afterwards, since the next
            // scan may be blocked too.
            (pull.prefetch_permit, pull.batch_size) = (None, 0);
            pull.reservations.clear();
            tokio::select! {
                _changed = changes.changed() => {}
                () = sleep_until(deadline.min(Instant::now() + pause)) => {}
                // A 4.2.0 client would wait thirty seconds for a response, even on a closed connection.
                () = self.closed.cancelled() => return error_response(request, "the connection is being closed"),
            }
            drop(unfiltered);
        }
    }

    /// Fetches the next messages from the broker and evaluates them.
    async fn scan<'a>(&'a self, pull: &mut Pull<'a>, chain: Arc<Chain>, proxy: &BrokerProxy) -> ScanResult {
        let suspend = match pull.deadline {
            Some(deadline) if pull.messages == 0 && pull.is_at_end() => {
                deadline.saturating_duration_since(Instant::now())
            }
            _ => Duration::ZERO,
        };
        if pull.prefetch_permit.is_none() && pull.batch_size > 0 && !pull.is_at_end() {
            pull.prefetch_permit = self.prefetch_permits.try_acquire().ok();
        }
        let fetched = match self.fetch(pull, chain.messages_needed(pull.max_messages), suspend).await {
            Ok(fetched) => fetched,
            Err(response) => return ScanResult::Done(response),
        };
        // The filter may have changed during the long poll.
        let PullMessage { topic, consumer_group: group, .. } = &pull.header;
        let Ok((chain, class)) = self.chain_by_class(topic, group, pull.request.version).await else {
            return ScanResult::Blocked(Duration::ZERO);
        };
        pull.class = class;
        let had_scanned = pull.has_scanned();
        if let Err(ended) = self.evaluate(pull, &chain, fetched, proxy).await {
            return ended;
        }
        if !had_scanned && pull.has_scanned() {
            pull.deadline =
                pull.deadline.map(|deadline| deadline.min(Instant::now() + MAX_PROGRESS_REPORT_DELAY));
        }
        if pull.messages == 0 && pull.is_at_end() {
            // Release the permit for other pulls while this one waits.
            pull.prefetch_permit = None;
        } else if pull.prefetch_permit.is_none() {
            pull.prefetch_permit = self.prefetch_permits.try_acquire().ok();
        }
        if pull.is_complete() { ScanResult::Done(self.build_response(pull)) } else { ScanResult::Continue }
    }

    /// Filters the broker's response to a pull that was forwarded at `asked_at`.
    pub(super) async fn filter_pulled(
        &self,
        proxy: &BrokerProxy,
        request: &Frame,
        asked_at: Instant,
        Response { frame: response, reservation }: Response,
        chain: Arc<Chain>,
    ) -> Frame {
        let read = || -> Result<_, Box<dyn Error>> {
            let pull = Pull::new(request, asked_at)?;
            let messages = self.gateway.pulled_messages(&response, pull.next)?;
            Ok((pull, PullResult::read(&response.fields)?, messages))
        };
        let (mut pull, result, messages) = match read() {
            Ok(read) => read,
            Err(error) => {
                return error_response(request, format!("cannot filter the broker's response: {error}"));
            }
        };
        pull.offset_range = (result.min_offset, result.max_offset);
        pull.reservations.push(reservation);
        let is_large = response.body.len() > MAX_BYTES;
        drop(response.body);
        let fetched = FetchedBatch { messages, next: result.next_begin_offset };
        pull.batch_size = if is_large { 0 } else { fetched.next - pull.next };
        let filtered = match self.evaluate_and_continue(&mut pull, chain, fetched, proxy).await {
            Err(ScanResult::Done(filtered)) => filtered,
            Err(ScanResult::Blocked(pause)) if !pull.has_scanned() && pull.deadline.is_some() => {
                pull.reservations.clear();
                self.closed
                    .run_until_cancelled(tokio::time::sleep(pause.min(MAX_PROGRESS_REPORT_DELAY)))
                    .await;
                self.build_response(&mut pull)
            }
            _ => self.build_response(&mut pull),
        };
        let mut fields = response.fields;
        fields.set("nextBeginOffset", pull.next);
        fields.set("maxOffset", pull.offset_range.1);
        fields.remove(OFFSET_DELTA);
        Frame { fields, ..filtered }
    }

    /// Evaluates the messages of a forwarded pull, and then fetches further ones until the pull is complete. It waits for
    /// no new message, and for the broker only until [`MAX_SCAN_TIME`].
    async fn evaluate_and_continue<'a>(
        &'a self,
        pull: &mut Pull<'a>,
        mut chain: Arc<Chain>,
        mut fetched: FetchedBatch,
        proxy: &BrokerProxy,
    ) -> Result<(), ScanResult> {
        let deadline = pull.start + MAX_SCAN_TIME;
        pull.expression = self.heartbeats.expression(&pull.header);
        loop {
            let from = pull.next;
            // Where the expression skips messages, the offsets of the next responses cannot be foreseen.
            if usize::try_from(fetched.next - from) != Ok(fetched.messages.len()) {
                pull.batch_size = 0;
            }
            self.evaluate(pull, &chain, fetched, proxy).await?;
            let may_continue = pull.expression.is_some()
                && pull.next > from
                && !pull.is_at_end()
                && !self.is_memory_short()
                && Instant::now() < deadline;
            if may_continue && pull.prefetch_permit.is_none() {
                pull.prefetch_permit = self.prefetch_permits.try_acquire().ok();
            }
            if !may_continue || pull.prefetch_permit.is_none() || pull.is_complete() {
                return Ok(());
            }
            let Ok(next) = timeout_at(deadline, self.fetch(pull, 0, Duration::ZERO)).await else {
                return Ok(());
            };
            fetched = next.map_err(ScanResult::Done)?;
            let PullMessage { topic, consumer_group: group, .. } = &pull.header;
            let Some(current) = self.gateway.filters.chain_after_expression(topic, group) else {
                return Ok(());
            };
            chain = current;
        }
    }

    /// Evaluates fetched messages and applies their verdicts. Fails if the pull cannot go on after all of them.
    async fn evaluate(
        &self,
        pull: &mut Pull<'_>,
        chain: &Arc<Chain>,
        mut fetched: FetchedBatch,
        proxy: &BrokerProxy,
    ) -> Result<(), ScanResult> {
        if let Some(reason) =
            (self.gateway.options.stale_reason)().or(check_filterable(&pull.header.topic).err())
        {
            return Err(ScanResult::Done(error_response(pull.request, reason)));
        }
        // The previous pull has evaluated this message, and the queue must not wait at it again.
        if let Some(first) = fetched.messages.first()
            && let Some(copy) = self.copies.take(&pull.header.topic, &pull.header.consumer_group, first)
        {
            if !self.confirm(pull, chain, first, copy, proxy).await.map_err(ScanResult::Blocked)? {
                return Err(ScanResult::Done(self.build_response(pull)));
            }
            pull.next = offset_after(&fetched.messages).unwrap_or(pull.next);
            fetched.messages.remove(0);
            if fetched.messages.is_empty() {
                pull.next = pull.next.max(fetched.next);
                return Ok(());
            }
        }
        let (evaluator, PullMessage { topic, .. }) = (&self.gateway.evaluator, &pull.header);
        if chain.needs_probe()
            && let Some(probe_messages) = self.fetch_newest(pull, proxy).await
        {
            // An error here recurs in the evaluation below, which handles it.
            let _ = evaluator.evaluate(probe, Arc::clone(chain), topic, probe_messages).await;
        }
        let first = pull.location_of(fetched.messages.first(), proxy);
        let (header, version) = (&pull.header, pull.request.version);
        let is = move |mode| async move { self.retry_mode(proxy, header, version).await == mode };
        let (is_orderly, has_retries) = (is(RetryMode::InOrder), is(RetryMode::RetryTopic));
        let evaluated =
            evaluator.evaluate_pull(chain, topic, fetched.messages, first, is_orderly, has_retries).await;
        let EvaluatedBatch { messages, dispositions, verdicts } = match evaluated {
            Ok(Ok(evaluated)) => evaluated,
            Ok(Err(paused)) => return Err(ScanResult::Blocked(paused.retry_after)),
            Err(panicked) => {
                let remark = format!("the request was aborted: {panicked}");
                return Err(ScanResult::Done(error_response(pull.request, remark)));
            }
        };
        let passed = dispositions.iter().filter(|disposition| matches!(disposition, Disposition::Deliver));
        let reached =
            dispositions.iter().filter(|disposition| !matches!(disposition, Disposition::NotEvaluated));
        chain.record_pass_rate(passed.count(), reached.count());
        let applied = self.apply_dispositions(pull, chain, &messages, dispositions, proxy).await;
        pull.append_accepted();
        let is_handled =
            |message: &Bytes| Message::queue_offset_of(message).is_some_and(|offset| offset < pull.next);
        let (topic, group) = (&pull.header.topic, &pull.header.consumer_group);
        let handled = messages.partition_point(is_handled) + usize::from(pull.has_left_copy);
        let handled = &messages[..handled.min(messages.len())];
        (self.gateway.options.on_verdicts)(topic, group, handled, &verdicts);
        match applied {
            Ok(true) => pull.next = pull.next.max(fetched.next),
            Ok(false) => return Err(ScanResult::Done(self.build_response(pull))),
            Err(pause) => return Err(ScanResult::Blocked(pause)),
        }
        Ok(())
    }

    /// Fetches the last known message of the queue and any newer ones, as probe messages. Returns `None` if
    /// the broker does not return them; the next attempt then proceeds without a probe.
    async fn fetch_newest(&self, pull: &Pull<'_>, proxy: &BrokerProxy) -> Option<Vec<Bytes>> {
        let mut request = pull.upstream_request(GATEWAY_GROUP, None, Duration::ZERO);
        request.fields.set(PullMessage::QUEUE_OFFSET, pull.offset_range.1 - 1);
        let upstream = self.upstream_while_holding(proxy);
        let response =
            upstream.send_own(&mut request, true).await.ok()?.response(RESPONSE_TIMEOUT).await.ok()?;
        self.gateway.pulled_messages(&response.frame, 0).ok()
    }

    /// Fetches the next messages from the broker. `enough` is the estimated number of messages to scan. The
    /// error is the response for the client, if the pull is already complete.
    async fn fetch(
        &self,
        pull: &mut Pull<'_>,
        enough: usize,
        suspend: Duration,
    ) -> Result<FetchedBatch, Frame> {
        let (offset, batch_size) = (pull.next, pull.batch_size);
        // The next response may need their memory.
        pull.reservations.clear();
        // Brokers may respond late. A pull that has progress to report does not wait for that.
        let timeout =
            if pull.has_scanned() && !suspend.is_zero() { suspend } else { suspend + RESPONSE_TIMEOUT };
        // A broker of version 5 reports an offset reset once, to the group's next pull. So the request whose response
        // always reaches the client is made as its group, and no other.
        let group = if pull.has_scanned() { GATEWAY_GROUP } else { &pull.header.consumer_group };
        let expression = pull.expression.as_deref();
        let (mut pending, mut request) = (Vec::new(), pull.upstream_request(group, expression, suspend));
        // If memory is short, further responses would wait until the client has the first.
        let count = if self.is_memory_short() { 1 } else { pull.prefetch_count(enough) };
        for index in 0..count {
            if index == 1 {
                request = pull.upstream_request(GATEWAY_GROUP, expression, suspend);
            }
            request.fields.set(PullMessage::QUEUE_OFFSET, offset + index * batch_size);
            pending.push(self.upstream.send_own(&mut request, index > 0).await);
        }
        let reject = |remark: String| error_response(pull.request, remark);
        let invalid = |error: &dyn Error| reject(format!("invalid response from the broker: {error}"));
        let (mut fetched, mut has_large) = (FetchedBatch { messages: Vec::new(), next: offset }, false);
        let mut deadline = Instant::now() + timeout;
        for (index, pending) in (0..).zip(pending) {
            let is_first = index == 0;
            if !is_first && fetched.next != offset + index * batch_size {
                // The broker returned a smaller batch, so the prefetched messages are not contiguous with it.
                break;
            }
            let response = match pending {
                Ok(pending) => pending.response(deadline.saturating_duration_since(Instant::now())).await,
                Err(error) => Err(error),
            };
            deadline = deadline.min(Instant::now() + PREFETCH_TIMEOUT);
            let Response { frame: response, reservation } = match response {
                Ok(response) if response.frame.code == ResponseCode::Success.number() => response,
                _ if !is_first => break,
                _ if pull.has_scanned() => return Err(self.build_response(pull)),
                // End of the queue, an offset out of range, or an error.
                Ok(response) => {
                    self.queue_hints.set(&pull.header, None);
                    return Err(Frame { opaque: pull.request.opaque, ..response.frame });
                }
                Err(error) => return Err(reject(format!("the broker request failed: {error}"))),
            };
            let result = PullResult::read(&response.fields).map_err(|error| invalid(&error))?;
            fetched.messages.extend(
                self.gateway.pulled_messages(&response, fetched.next).map_err(|error| invalid(&*error))?,
            );
            pull.batch_size = result.next_begin_offset - fetched.next;
            pull.offset_range = (result.min_offset, result.max_offset);
            fetched.next = result.next_begin_offset;
            has_large |= response.body.len() > MAX_BYTES;
            pull.reservations.push(reservation);
        }
        // The last batch of a queue is smaller, so keep the previous batch size.
        let mut batch_size = if fetched.next < pull.offset_range.1 { pull.batch_size } else { batch_size };
        if has_large {
            // Large messages are not prefetched.
            (pull.batch_size, batch_size) = (0, 0);
        }
        self.queue_hints.set(&pull.header, Some(QueueHint { end: pull.offset_range.1, batch_size }));
        Ok(fetched)
    }

    /// Applies the dispositions in order. Returns `true` if all messages were handled, and `false` if the
    /// response is full or due. The error is the time to wait when a message must stay in its queue.
    async fn apply_dispositions(
        &self,
        pull: &mut Pull<'_>,
        chain: &Chain,
        messages: &[Bytes],
        dispositions: Vec<Disposition>,
        proxy: &BrokerProxy,
    ) -> Result<bool, Duration> {
        let may_be_retried = |disposition: &Disposition| {
            matches!(disposition, Disposition::Reschedule(_) | Disposition::Failed(_))
        };
        let mode = match dispositions.iter().any(may_be_retried) {
            true => self.retry_mode(proxy, &pull.header, pull.request.version).await,
            false => RetryMode::Never,
        };
        for (index, (message, disposition)) in messages.iter().zip(dispositions).enumerate() {
            let size =
                if matches!(disposition, Disposition::Deliver) { pull.bytes + message.len() } else { 0 };
            let is_full = pull.messages >= pull.max_messages || (pull.messages > 0 && size > pull.max_bytes);
            // Like the broker, weir does not split a stored batch, whose messages have the same ID.
            if is_full && (index == 0 || Message::id_of(message) != Message::id_of(&messages[index - 1])) {
                return Ok(false);
            }
            match disposition {
                Disposition::Deliver => {
                    pull.accepted.push(message.clone());
                    pull.messages += 1;
                    pull.bytes += message.len();
                }
                Disposition::FilterOut => {}
                Disposition::NotEvaluated => return Err(Duration::ZERO),
                Disposition::Reschedule(_) | Disposition::Failed(_) | Disposition::Unreadable(_) => {
                    // An orderly consumer gets here if it was unknown during the evaluation.
                    if matches!(mode, RetryMode::Unknown | RetryMode::InOrder) {
                        return Err(RESEND_DELAY);
                    }
                    if pull.has_scanned() && Instant::now() >= pull.copy_deadline() {
                        return Ok(false);
                    }
                    let has_retries = mode == RetryMode::RetryTopic;
                    let write =
                        self.diversion(proxy, pull.subscriber(), has_retries, message.clone(), disposition);
                    let copy = PendingCopy::spawn(&self.gateway.tasks, write);
                    if !self.confirm(pull, chain, message, copy, proxy).await? {
                        return Ok(false);
                    }
                }
            }
            pull.next = offset_after(&messages[index..]).unwrap_or(pull.next);
        }
        Ok(true)
    }

    /// Waits for the copy of a message for as long as the pull allows. Returns `true` if the broker has stored it, and `false`
    /// if it is left to the next pull. The error is the time to wait before another copy.
    async fn confirm(
        &self,
        pull: &mut Pull<'_>,
        chain: &Chain,
        message: &Bytes,
        mut copy: PendingCopy,
        proxy: &BrokerProxy,
    ) -> Result<bool, Duration> {
        let (deadline, location) = (pull.copy_deadline(), pull.location_of(Some(message), proxy));
        let stop = |cause| {
            let reason = PauseReason::NotMoved { message: location.clone(), cause };
            chain.stopped_queues().stop(location.clone(), reason);
        };
        loop {
            if copy.is_unconfirmed_after(SLOW_COPY) {
                stop("the broker has not confirmed its copy yet".to_owned());
            }
            match copy.result_by(deadline.min(Instant::now() + SLOW_COPY)).await {
                Some(Ok(())) => {
                    chain.stopped_queues().resume(&location);
                    return Ok(true);
                }
                Some(Err(cause)) => {
                    stop(cause);
                    return Err(RESEND_DELAY);
                }
                None if Instant::now() < deadline => {}
                None => {
                    self.copies.keep(&pull.header.topic, &pull.header.consumer_group, message, copy);
                    pull.has_left_copy = true;
                    return Ok(false);
                }
            }
        }
    }

    /// Builds the response with the accepted messages or, if there are none, with the offset that the scan
    /// reached.
    fn build_response(&self, pull: &mut Pull<'_>) -> Frame {
        let (code, remark) = status(pull.messages, pull.has_scanned());
        let metrics = &self.gateway.options.metrics;
        metrics.delivered_messages.inc_by(pull.messages as u64);
        metrics.delivered_bytes.inc_by(pull.bytes as u64);
        let reservations = (pull.messages > 0).then_some(std::mem::take(&mut pull.reservations));
        let result = PullResult {
            suggest_which_broker_id: 0,
            next_begin_offset: pull.next,
            min_offset: pull.offset_range.0,
            max_offset: pull.offset_range.1,
        };
        Frame {
            fields: result.write(),
            body: with_guard(std::mem::take(&mut pull.body), reservations),
            ..pull.request.response(code, Some(remark.to_owned()))
        }
    }
}

/// The messages of a light message queue have the offsets of their parent queue, so filtering would skip some.
pub(super) fn check_filterable(topic: &str) -> Result<(), String> {
    match topic.starts_with("%LMQ%") {
        true => Err(format!("weir cannot filter {topic}, because it is a light message queue")),
        false => Ok(()),
    }
}

impl<'a> Pull<'a> {
    /// Parses a pull request that arrived at `asked_at`. The error is the remark for the client.
    fn new(request: &'a Frame, asked_at: Instant) -> Result<Self, String> {
        let header = PullMessage::read(&request.fields).map_err(|error| error.to_string())?;
        let (start, deadline) = (Instant::now(), long_poll_deadline(&header, MAX_SUSPEND));
        let suspend = deadline.map_or(Duration::ZERO, |deadline| deadline - start);
        Ok(Self {
            request,
            class: None,
            expression: None,
            is_by_class: header.has(PullMessage::CLASS_FILTER),
            max_messages: max_messages(&header),
            max_bytes: header.max_bytes(MAX_BYTES),
            reservations: Vec::new(),
            start,
            deadline,
            answer_by: asked_at + suspend + MAX_LATENESS,
            first_copy_at: None,
            has_left_copy: false,
            body: Vec::new(),
            accepted: Vec::new(),
            messages: 0,
            bytes: 0,
            next: header.queue_offset,
            offset_range: (0, header.queue_offset),
            batch_size: 0,
            prefetch_permit: None,
            header,
        })
    }

    fn subscriber(&self) -> Subscriber<'_> {
        let selector =
            if self.is_by_class { Selector::Class(self.class.as_ref()) } else { Selector::Expression };
        Subscriber { topic: &self.header.topic, group: &self.header.consumer_group, selector }
    }

    /// Returns until when the pull waits for copies. The first call starts that time.
    fn copy_deadline(&mut self) -> Instant {
        wait_deadline(self.answer_by, *self.first_copy_at.get_or_insert_with(Instant::now), self.messages > 0)
    }

    /// Copies the accepted messages to the body, so that the broker's responses can be freed.
    fn append_accepted(&mut self) {
        self.body.reserve_exact(self.bytes - self.body.len());
        for message in self.accepted.drain(..) {
            self.body.extend_from_slice(&message);
        }
    }

    /// Describes where a message of this queue is, or else the next one.
    fn location_of(&self, message: Option<&Bytes>, proxy: &BrokerProxy) -> String {
        let PullMessage { topic, queue_id, .. } = &self.header;
        let offset = message.and_then(|message| Message::queue_offset_of(message)).unwrap_or(self.next);
        format!("offset {offset} of {topic}, queue {queue_id} on {}", proxy.broker.0)
    }

    fn has_scanned(&self) -> bool {
        self.next > self.header.queue_offset
    }

    /// Returns whether the pull has reached the end of the queue, as last reported by the broker.
    fn is_at_end(&self) -> bool {
        self.next >= self.offset_range.1
    }

    fn is_complete(&self) -> bool {
        if self.next - self.header.queue_offset >= i64::from(MAX_SCANNED) {
            return true;
        }
        match self.deadline {
            Some(deadline) if self.messages == 0 => Instant::now() >= deadline,
            _ => {
                self.messages >= self.max_messages
                    || (self.messages > 0 && self.bytes >= self.max_bytes)
                    || (self.messages > 0 && self.prefetch_permit.is_none())
                    || self.is_at_end()
                    || self.start.elapsed() >= MAX_SCAN_TIME
            }
        }
    }

    /// Returns how many broker pulls to send at once: enough to fill the response at the acceptance rate seen
    /// so far. Before the first scan, `enough` is the estimated number of messages to scan.
    fn prefetch_count(&self, enough: usize) -> i64 {
        if self.batch_size <= 0 || self.prefetch_permit.is_none() {
            return 1;
        }
        let scanned = self.next - self.header.queue_offset;
        let signed = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        let (accepted, wanted) = (signed(self.messages), signed(self.max_messages - self.messages));
        let enough = match (scanned, accepted) {
            (0, _) => (signed(enough) + self.batch_size - 1) / self.batch_size,
            (_, 0) => MAX_PREFETCH_PULLS,
            _ => wanted * scanned / accepted / self.batch_size,
        };
        enough.min((self.offset_range.1 - self.next) / self.batch_size).clamp(1, MAX_PREFETCH_PULLS)
    }

    /// Builds the pull that a filter server would send: it commits no offset, and without an expression it subscribes to
    /// all messages. The caller sets the start offset.
    fn upstream_request(&self, group: &str, expression: Option<&Expression>, suspend: Duration) -> Frame {
        let suspends = if suspend.is_zero() { 0 } else { PullMessage::SUSPEND };
        let header = PullMessage {
            consumer_group: group.to_owned(),
            sys_flag: PullMessage::SUBSCRIPTION | suspends,
            commit_offset: 0,
            suspend_timeout_millis: i64::try_from(suspend.as_millis()).unwrap_or(i64::MAX),
            subscription: Some(expression.map_or("*", |it| &it.text).to_owned()),
            sub_version: 0,
            expression_type: Some(expression.and_then(|it| it.kind.as_deref()).unwrap_or("TAG").to_owned()),
            max_msg_bytes: self.header.max_msg_bytes.map(|_| i32::try_from(MAX_BYTES).unwrap_or(i32::MAX)),
            ..self.header.clone()
        };
        // Keep the extra fields of newer clients, which newer brokers may need.
        let mut request = self.request.clone();
        request.fields.set_all(&header.write());
        request
    }
}
