//! Retry of messages that a group's filter reschedules or fails on.
//!
//! Such messages do not block their queue. They are sent back to the broker with a delay level, into the
//! retry topic of the filter servers' consumer group. When they are due, the weir instance that holds the
//! lock on that topic's queue pulls them and evaluates them again. Accepted messages go to the retry topic of
//! their own group, to which no class filter applies. Messages on which the filter keeps failing are
//! dead-lettered.
//!
//! All pending retries are therefore stored in the broker, and any instance can continue them. A message may
//! be duplicated if the broker goes down while it is being retried. Broadcasting, pull and POP consumers do not read that
//! topic, so a message that their filter does not decide immediately is dead-lettered.

mod broker;

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tracing::{error, warn};
use weir_types::ClassName;
use weir_wire::rocketmq::ResponseCode::{PullNotFound, PullOffsetMoved, PullRetryImmediately, Success};
use weir_wire::rocketmq::header::{Header, PullResult};
use weir_wire::rocketmq::message::split_messages;
use weir_wire::rocketmq::{Message, ResponseCode, properties};

use self::broker::{StoreError, commit, committed_offset, pull};
use super::Gateway;
use super::broker_proxies::BrokerProxy;
use super::upstream::Upstream;
use crate::evaluate::Disposition;
use crate::retry::{self, Destination, Subscriber};
use crate::retry_properties::{CLASS, EVALUATED_TOPIC, GROUP};

/// Delay before checking the retry queue again when another instance owns it or it does not exist yet.
const OWNERSHIP_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Delay before resending messages that the broker did not store.
const RESEND_DELAY: Duration = Duration::from_secs(1);

impl Gateway {
    /// Sends a message that has no final verdict to the retry queue or to its group's dead-letter queue.
    pub(super) async fn divert(
        &self,
        proxy: &BrokerProxy,
        subscriber: Subscriber<'_>,
        has_retries: bool,
        stored: &[u8],
        disposition: &Disposition,
    ) -> Result<(), StoreError> {
        let message = Message::decode(&mut &*stored)?;
        let policy = retry::policy(self.options.max_attempts, &self.options.delay_levels);
        match retry::divert(policy, subscriber, has_retries, &message, disposition) {
            None => Ok(()),
            Some((Destination::Level(level), text)) => {
                proxy.schedule_retry(subscriber, &message, &text, level).await
            }
            Some((Destination::DeadLetter, text)) => {
                let Subscriber { topic, group, .. } = subscriber;
                let reason = retry::dead_letter_reason(disposition);
                warn!(topic, group, %reason, "dead-lettering a message on which the filter reached no verdict");
                proxy.dead_letter(subscriber, &message, &text).await
            }
        }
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
            let may_continue = match ResponseCode::of(response.code) {
                Some(Success) => self.reevaluate_batch(proxy, upstream, response.body).await?,
                code => matches!(code, Some(PullNotFound | PullRetryImmediately | PullOffsetMoved)),
            };
            if !may_continue {
                return Ok(());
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
                        error!(%panicked, "a rescheduled message was lost because its task panicked");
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
        let log = |error: &_| error!(%error, "cannot decode a rescheduled message; skipping it");
        let Ok(message) = Message::decode(&mut &stored[..]).inspect_err(log) else { return Ok(()) };
        let property = |name| properties::get(message.properties, name);
        let (Some(topic), Some(group)) = (property(EVALUATED_TOPIC), property(GROUP)) else {
            warn!(topic = message.topic, "skipping a message in the retry queue that no filter rescheduled");
            return Ok(());
        };
        let class = property(CLASS).and_then(|name| ClassName::new(name).ok());
        let subscriber =
            Subscriber { topic, group, selector: retry::selector_of(message.properties, class.as_ref()) };
        let postpone = || self.divert(proxy, subscriber, true, stored, &Disposition::NotEvaluated);
        if (self.options.stale_reason)().is_some() {
            return postpone().await;
        }
        let Ok(chain) = self.filters.chain_for(topic, group, subscriber.selector) else {
            return postpone().await;
        };
        let record = |verdicts: &_| (self.options.on_verdicts)(topic, group, from_ref(stored), verdicts);
        let disposition = self.evaluator.reevaluate(chain, topic, stored, record).await;
        // A panic has already been logged.
        let sent = match disposition.unwrap_or(Disposition::NotEvaluated) {
            Disposition::Deliver => proxy.redeliver(subscriber, &message).await,
            other => self.divert(proxy, subscriber, true, stored, &other).await,
        };
        match sent {
            // The destination topic may reject writes while the retry topic still accepts them.
            Err(reason @ StoreError::Rejected { .. }) => {
                warn!(topic, group, %reason, "the broker rejected a rescheduled message; returning it to the retry queue");
                postpone().await
            }
            sent => sent,
        }
    }
}
