//! Retry of messages that a group's filter reschedules or fails on.
//!
//! Such messages do not block their queue. They are sent back to the broker with a delay level, into the
//! retry topic of the filter servers' consumer group. When they are due, the weir instance that holds the
//! lock on that topic's queue pulls them and evaluates them again. Accepted messages go to the retry topic of
//! their own group, to which no class filter applies. Messages on which the filter keeps failing are
//! dead-lettered.
//!
//! All pending retries are therefore stored in the broker, and any instance can continue them. A message may
//! be duplicated if the broker goes down while it is being retried. Broadcasting groups do not read a retry
//! topic, so a message that their filter does not decide immediately is dead-lettered.

mod broker;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tracing::{error, warn};
use weir_extension::ClassName;
use weir_filter::{Failure, Worker};
use weir_wire::rocketmq::header::{Header, PullResult};
use weir_wire::rocketmq::message::split_messages;
use weir_wire::rocketmq::{Message, ResponseCode, properties};

use self::broker::{GROUP_PROPERTY, StoreError, commit, committed_offset, pull, strip_delay_properties};
use super::Gateway;
use super::broker_proxies::BrokerProxy;
use super::upstream::Upstream;
use crate::evaluate::{Batch, Disposition, evaluate_on_worker};
use crate::retry_properties::{self, CLASS, EVALUATED_TOPIC, RETRY_PREFIX};

/// Delay before checking the retry queue again when another instance owns it or it does not exist yet.
const OWNERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Delay before resending messages that the broker did not store.
const RESEND_DELAY: Duration = Duration::from_secs(1);

/// A consumer group's subscription to a topic.
#[derive(Clone, Copy)]
pub(super) struct Subscriber<'a> {
    pub(super) topic: &'a str,
    pub(super) group: &'a str,
    /// The filter class that the consumers name, if known.
    pub(super) class: Option<&'a ClassName>,
    /// Whether the group broadcasts: each member receives every message, and nothing is redelivered.
    pub(super) broadcasts: bool,
}

impl Gateway {
    /// Schedules a message for another evaluation after `delay`, as the group's filter requested.
    pub(super) async fn reschedule(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        stored: &[u8],
        delay: Duration,
    ) -> Result<(), StoreError> {
        let message = Message::decode(&mut &*stored)?;
        if subscriber.broadcasts {
            let reason = "the filter rescheduled the message, but a broadcasting group does not support \
                     redelivery";
            return proxy.dead_letter(subscriber, &message, &reason).await;
        }
        let level = retry_properties::delay_level(&self.options.delay_levels, delay);
        proxy.schedule_retry(subscriber, &message, message.properties, level).await
    }

    /// Handles a filter failure: retries the message with backoff, and dead-letters it after the last
    /// attempt.
    pub(super) async fn withhold(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        stored: &[u8],
        failure: &Failure,
    ) -> Result<(), StoreError> {
        let message = Message::decode(&mut &*stored)?;
        let failures = retry_properties::failure_count(message.properties).saturating_add(1);
        if subscriber.broadcasts || (self.options.max_attempts > 0 && failures >= self.options.max_attempts) {
            return proxy.dead_letter(subscriber, &message, failure).await;
        }
        let properties = retry_properties::with_failure_count(message.properties, failures);
        proxy.schedule_retry(subscriber, &message, &properties, failures as usize).await
    }

    /// Dead-letters a message whose body a filter cannot read.
    pub(super) async fn dead_letter(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        stored: &[u8],
        reason: &str,
    ) -> Result<(), StoreError> {
        proxy.dead_letter(subscriber, &Message::decode(&mut &*stored)?, &reason).await
    }

    /// Requeues, with backoff, a due message that could not be evaluated or delivered.
    async fn postpone(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        message: &Message<'_>,
    ) -> Result<(), StoreError> {
        let (properties, level) =
            retry_properties::record_requeue(message.properties, &self.options.delay_levels);
        proxy.schedule_retry(subscriber, message, &properties, level).await
    }

    /// Processes a broker's retry queue until an error occurs, and returns that error. Does nothing for
    /// replicas, since only masters store messages.
    pub(super) async fn process_retries(
        self: &Arc<Self>,
        proxy: &Arc<BrokerProxy>,
        upstream: &Upstream,
    ) -> String {
        if proxy.broker.1 != 0 {
            return std::future::pending().await;
        }
        loop {
            match self.consume_retry_queue(proxy, upstream).await {
                Ok(()) => tokio::time::sleep(OWNERSHIP_CHECK_INTERVAL).await,
                Err(error) => return error.to_string(),
            }
        }
    }

    /// Consumes the retry queue until another instance owns it or it turns out not to exist.
    async fn consume_retry_queue(
        self: &Arc<Self>,
        proxy: &Arc<BrokerProxy>,
        upstream: &Upstream,
    ) -> Result<(), StoreError> {
        let mut next = None;
        while proxy.lock_retry_queue(upstream, &self.client_id).await? {
            let offset = match next {
                Some(offset) => offset,
                None => committed_offset(upstream).await?,
            };
            let response = pull(upstream, offset).await?;
            let Ok(result) = PullResult::read(&response.fields) else { return Ok(()) };
            match ResponseCode::of(response.code) {
                Some(ResponseCode::Success) => {
                    if !self.reevaluate_batch(proxy, upstream, response.body).await? {
                        return Ok(());
                    }
                }
                Some(
                    ResponseCode::PullNotFound
                    | ResponseCode::PullRetryImmediately
                    | ResponseCode::PullOffsetMoved,
                ) => {}
                _ => return Ok(()),
            }
            if result.next_begin_offset != offset {
                commit(upstream, result.next_begin_offset).await?;
            }
            next = Some(result.next_begin_offset);
        }
        Ok(())
    }

    /// Evaluates the messages concurrently, so that a slow one delays only later batches. Only the messages
    /// that the broker fails to store are retried, since retrying the others would duplicate them. Returns
    /// `false` if another instance took over the queue before all were stored.
    async fn reevaluate_batch(
        self: &Arc<Self>,
        proxy: &Arc<BrokerProxy>,
        upstream: &Upstream,
        body: Bytes,
    ) -> Result<bool, StoreError> {
        let mut remaining = split_messages(body)?;
        let mut logged = false;
        loop {
            let mut tasks = JoinSet::new();
            for stored in remaining.drain(..) {
                let (gateway, proxy) = (Arc::clone(self), Arc::clone(proxy));
                tasks.spawn(async move {
                    let result = gateway.reevaluate(&proxy, &stored).await;
                    result.map_err(|reason| (stored, reason))
                });
            }
            while let Some(result) = tasks.join_next().await {
                match result {
                    Ok(Ok(())) => {}
                    Ok(Err((stored, reason))) => {
                        if !std::mem::replace(&mut logged, true) {
                            let broker = &proxy.broker.0;
                            warn!(broker, %reason, "cannot store rescheduled messages in the broker; retrying");
                        }
                        remaining.push(stored);
                    }
                    Err(panicked) => {
                        error!(%panicked, "a rescheduled message was lost because its task panicked")
                    }
                }
            }
            if remaining.is_empty() {
                return Ok(true);
            }
            tokio::time::sleep(RESEND_DELAY).await;
            if !proxy.lock_retry_queue(upstream, &self.client_id).await? {
                return Ok(false);
            }
        }
    }

    async fn reevaluate(&self, proxy: &BrokerProxy, stored: &Bytes) -> Result<(), StoreError> {
        let message = match Message::decode(&mut &stored[..]) {
            Ok(message) => message,
            Err(error) => {
                error!(%error, "cannot decode a rescheduled message; skipping it");
                return Ok(());
            }
        };
        let property = |name| properties::get(message.properties, name);
        let (Some(topic), Some(group)) = (property(EVALUATED_TOPIC), property(GROUP_PROPERTY)) else {
            warn!(topic = message.topic, "skipping a message in the retry queue that no filter rescheduled");
            return Ok(());
        };
        let class = property(CLASS).and_then(|name| ClassName::new(name).ok());
        let subscriber = Subscriber { topic, group, class: class.as_ref(), broadcasts: false };
        let Ok(chain) = self.filters.chain(topic, group, subscriber.class) else {
            return self.postpone(proxy, subscriber, &message).await;
        };
        let batch = Batch {
            topic: topic.to_owned(),
            messages: vec![stored.clone()],
            bytes: |message: &Bytes| message,
            max_decompressed_size: self.options.limits.max_decompressed_size,
        };
        let disposition =
            match evaluate_on_worker(&self.workers, Worker::evaluate_retry_slice, chain, batch).await {
                Ok(Ok(result)) => {
                    (self.options.on_verdicts)(topic, group, &result.messages, &result.verdicts);
                    result.dispositions.into_iter().next().unwrap_or(Disposition::NotEvaluated)
                }
                Ok(Err(paused)) => Disposition::Reschedule(paused.retry_after),
                Err(_panic_already_logged) => Disposition::NotEvaluated,
            };
        let sent = match disposition {
            Disposition::Deliver => {
                let properties = retry_properties::strip(&strip_delay_properties(message.properties));
                let times = (message.reconsume_times, i32::MAX);
                proxy.store(subscriber, &message, &format!("{RETRY_PREFIX}{group}"), properties, times).await
            }
            Disposition::FilterOut => Ok(()),
            Disposition::Failed(failure) => self.withhold(proxy, subscriber, stored, &failure).await,
            Disposition::Reschedule(delay) => self.reschedule(proxy, subscriber, stored, delay).await,
            Disposition::Unreadable(reason) => proxy.dead_letter(subscriber, &message, &reason).await,
            Disposition::NotEvaluated => self.postpone(proxy, subscriber, &message).await,
        };
        match sent {
            // The destination topic may reject writes while the retry topic still accepts them.
            Err(reason @ StoreError::Rejected { .. }) => {
                warn!(topic, group, %reason, "the broker rejected a rescheduled message; returning it to the retry queue");
                self.postpone(proxy, subscriber, &message).await
            }
            sent => sent,
        }
    }
}
