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
use weir_wire::rocketmq::message::cut;
use weir_wire::rocketmq::{Message, ResponseCode, properties};

use self::broker::{FOR, NotTaken, as_it_was, commit, pull, reached};
use super::Gateway;
use super::doors::Door;
use super::judging::{Batch, Fate, judge};
use super::marks::{self, CLASS, JUDGED_IN, RETRY};
use super::remote::Remote;

/// Delay before checking the retry queue again when another instance owns it or it does not exist yet.
const LEFT_ALONE: Duration = Duration::from_secs(5);

/// Delay before resending messages that the broker did not store.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(1);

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
    pub(super) async fn put_off(
        &self,
        door: &Door,
        of: Subscriber<'_>,
        stored: &[u8],
        delay: Duration,
    ) -> Result<(), NotTaken> {
        let message = Message::decode(&mut &*stored)?;
        if of.broadcasts {
            let reason = "the filter rescheduled the message, but a broadcasting group does not support \
                     redelivery";
            return door.bury(of, &message, &reason).await;
        }
        let level = marks::level_of(&self.options.delay_levels, delay);
        door.wait(of, &message, message.properties, level).await
    }

    /// Handles a filter failure: retries the message with backoff, and dead-letters it after the last
    /// attempt.
    pub(super) async fn withhold(
        &self,
        door: &Door,
        of: Subscriber<'_>,
        stored: &[u8],
        failure: &Failure,
    ) -> Result<(), NotTaken> {
        let message = Message::decode(&mut &*stored)?;
        let broke = marks::times_broken(message.properties).saturating_add(1);
        if of.broadcasts || (self.options.tries > 0 && broke >= self.options.tries) {
            return door.bury(of, &message, failure).await;
        }
        let properties = marks::broken(message.properties, broke);
        door.wait(of, &message, &properties, broke as usize).await
    }

    /// Dead-letters a message whose body a filter cannot read.
    pub(super) async fn dead_letter(
        &self,
        door: &Door,
        of: Subscriber<'_>,
        stored: &[u8],
        reason: &str,
    ) -> Result<(), NotTaken> {
        door.bury(of, &Message::decode(&mut &*stored)?, &reason).await
    }

    /// Requeues, with backoff, a due message that could not be evaluated or delivered.
    async fn postpone(&self, door: &Door, of: Subscriber<'_>, message: &Message<'_>) -> Result<(), NotTaken> {
        let (properties, level) = marks::in_vain(message.properties, &self.options.delay_levels);
        door.wait(of, message, &properties, level).await
    }

    /// Processes a broker's retry queue until an error occurs, and returns that error. Does nothing for
    /// replicas, since only masters store messages.
    pub(super) async fn attend(self: &Arc<Self>, door: &Arc<Door>, remote: &Remote) -> String {
        if door.broker.1 != 0 {
            return std::future::pending().await;
        }
        loop {
            match self.take_out(door, remote).await {
                Ok(()) => tokio::time::sleep(LEFT_ALONE).await,
                Err(not_taken) => return not_taken.to_string(),
            }
        }
    }

    /// Consumes the retry queue until another instance owns it or it turns out not to exist.
    async fn take_out(self: &Arc<Self>, door: &Arc<Door>, remote: &Remote) -> Result<(), NotTaken> {
        let mut next = None;
        while door.is_ours(remote, &self.client_id).await? {
            let at = match next {
                Some(at) => at,
                None => reached(remote).await?,
            };
            let response = pull(remote, at).await?;
            let Ok(told) = PullResult::read(&response.fields) else { return Ok(()) };
            match ResponseCode::of(response.code) {
                Some(ResponseCode::Success) => {
                    if !self.judge_again(door, remote, response.body).await? {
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
            if told.next_begin_offset != at {
                commit(remote, told.next_begin_offset).await?;
            }
            next = Some(told.next_begin_offset);
        }
        Ok(())
    }

    /// Evaluates the messages concurrently, so that a slow one delays only later batches. Only the messages
    /// that the broker fails to store are retried, since retrying the others would duplicate them. Returns
    /// `false` if another instance took over the queue before all were stored.
    async fn judge_again(
        self: &Arc<Self>,
        door: &Arc<Door>,
        remote: &Remote,
        body: Bytes,
    ) -> Result<bool, NotTaken> {
        let mut left = cut(body)?;
        let mut told = false;
        loop {
            let mut judging = JoinSet::new();
            for stored in left.drain(..) {
                let (gateway, door) = (Arc::clone(self), Arc::clone(door));
                judging.spawn(async move {
                    let judged = gateway.judge_one(&door, &stored).await;
                    judged.map_err(|reason| (stored, reason))
                });
            }
            while let Some(judged) = judging.join_next().await {
                match judged {
                    Ok(Ok(())) => {}
                    Ok(Err((stored, reason))) => {
                        if !std::mem::replace(&mut told, true) {
                            let broker = &door.broker.0;
                            warn!(broker, %reason, "cannot store rescheduled messages in the broker; retrying");
                        }
                        left.push(stored);
                    }
                    Err(panicked) => {
                        error!(%panicked, "a rescheduled message was lost because its task panicked")
                    }
                }
            }
            if left.is_empty() {
                return Ok(true);
            }
            tokio::time::sleep(NOT_TAKEN_PAUSE).await;
            if !door.is_ours(remote, &self.client_id).await? {
                return Ok(false);
            }
        }
    }

    async fn judge_one(&self, door: &Door, stored: &Bytes) -> Result<(), NotTaken> {
        let message = match Message::decode(&mut &stored[..]) {
            Ok(message) => message,
            Err(error) => {
                error!(%error, "cannot decode a rescheduled message; skipping it");
                return Ok(());
            }
        };
        let mark = |name| properties::get(message.properties, name);
        let (Some(topic), Some(group)) = (mark(JUDGED_IN), mark(FOR)) else {
            warn!(topic = message.topic, "skipping a message in the retry queue that no filter rescheduled");
            return Ok(());
        };
        let class = mark(CLASS).and_then(|name| ClassName::new(name).ok());
        let of = Subscriber { topic, group, class: class.as_ref(), broadcasts: false };
        let Ok(chain) = self.filters.chain(topic, group, of.class) else {
            return self.postpone(door, of, &message).await;
        };
        let batch = Batch {
            topic: topic.to_owned(),
            messages: vec![stored.clone()],
            bytes: |message: &Bytes| message,
            largest_unpacked: self.options.limits.largest_unpacked,
        };
        let fate = match judge(&self.workers, Worker::judge_turn_again, chain, batch).await {
            Ok(Ok(judged)) => {
                (self.options.on_verdicts)(topic, group, &judged.messages, &judged.verdicts);
                judged.fates.into_iter().next().unwrap_or(Fate::Unreached)
            }
            Ok(Err(paused)) => Fate::Later(paused.retry_after),
            Err(_panicked_and_told) => Fate::Unreached,
        };
        let sent = match fate {
            Fate::Wanted => {
                let properties = marks::unmarked(&as_it_was(message.properties));
                let times = (message.reconsume_times, i32::MAX);
                door.store(of, &message, &format!("{RETRY}{group}"), properties, times).await
            }
            Fate::Unwanted => Ok(()),
            Fate::Broke(failure) => self.withhold(door, of, stored, &failure).await,
            Fate::Later(delay) => self.put_off(door, of, stored, delay).await,
            Fate::Unreadable(reason) => door.bury(of, &message, &reason).await,
            Fate::Unreached => self.postpone(door, of, &message).await,
        };
        match sent {
            // The destination topic may reject writes while the retry topic still accepts them.
            Err(reason @ NotTaken::Refused { .. }) => {
                warn!(topic, group, %reason, "the broker rejected a rescheduled message; returning it to the retry queue");
                self.postpone(door, of, &message).await
            }
            sent => sent,
        }
    }
}
