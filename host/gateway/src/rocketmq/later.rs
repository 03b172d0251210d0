//! Messages that a group's filter puts off, or breaks on. Their queue does not wait for them: they go back to the
//! broker, into the retry topic of the group that filter servers pull for, with a level of delay. Whichever weir holds
//! the lock of that topic's queue takes them out again when their time has come, and has them judged again: what is
//! wanted then goes to the retry topic of its group, which no class filters, and what the filter breaks on again and
//! again is a dead letter.
//!
//! So everything that waits is kept by the broker, and any instance goes on with it. A message may come twice if the
//! broker goes away while it is on its way out. Members of a group that broadcasts read no retry topic: what their filter
//! does not decide on at once is a dead letter.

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

/// How long to leave the queue alone that another instance looks after, or that is not there yet.
const LEFT_ALONE: Duration = Duration::from_secs(5);

/// After how long messages are tried again that the broker did not take.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(1);

/// A group on a topic, whose filter is asked.
#[derive(Clone, Copy)]
pub(super) struct Subscriber<'a> {
    pub(super) topic: &'a str,
    pub(super) group: &'a str,
    /// The class that its consumers name, if that is known.
    pub(super) class: Option<&'a ClassName>,
    /// Each member gets all messages, and none again.
    pub(super) broadcasts: bool,
}

impl Gateway {
    /// A group's filter wants to be asked again about a message.
    pub(super) async fn put_off(
        &self,
        door: &Door,
        of: Subscriber<'_>,
        stored: &[u8],
        delay: Duration,
    ) -> Result<(), NotTaken> {
        let message = Message::decode(&mut &*stored)?;
        if of.broadcasts {
            let reason =
                "the filter puts it off, and the group broadcasts: nothing comes to its members again";
            return door.bury(of, &message, &reason).await;
        }
        let level = marks::level_of(&self.options.delay_levels, delay);
        door.wait(of, &message, message.properties, level).await
    }

    /// A group's filter broke on a message: it is asked again, with growing pauses, and then no more.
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

    /// Moves a message whose body a filter cannot read to the group's dead letters.
    pub(super) async fn dead_letter(
        &self,
        door: &Door,
        of: Subscriber<'_>,
        stored: &[u8],
        reason: &str,
    ) -> Result<(), NotTaken> {
        door.bury(of, &Message::decode(&mut &*stored)?, &reason).await
    }

    /// A message came out in vain: it comes out again, with growing pauses.
    async fn postpone(&self, door: &Door, of: Subscriber<'_>, message: &Message<'_>) -> Result<(), NotTaken> {
        let (properties, level) = marks::in_vain(message.properties, &self.options.delay_levels);
        door.wait(of, message, &properties, level).await
    }

    /// Looks after what waits at a broker; gives back why it does not go on. Only masters take messages.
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

    /// Takes messages out until the queue is another instance's, or turns out not to be there.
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

    /// Judges messages beside each other: one that is slow holds up none but those that come out behind it. Those that
    /// the broker does not take are tried again, and no others: they would come twice. False: the queue has become
    /// another instance's before all were taken.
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
                            warn!(broker, %reason, "messages that were put off are not taken; trying again");
                        }
                        left.push(stored);
                    }
                    Err(panicked) => error!(%panicked, "a message that was put off is lost"),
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
                error!(%error, "a message that was put off cannot be read; it is passed over");
                return Ok(());
            }
        };
        let mark = |name| properties::get(message.properties, name);
        let (Some(topic), Some(group)) = (mark(JUDGED_IN), mark(FOR)) else {
            warn!(topic = message.topic, "a message is passed over that no filter put off");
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
            // Perhaps the topic that it was for takes nothing, but the one that it came from does.
            Err(reason @ NotTaken::Refused { .. }) => {
                warn!(topic, group, %reason, "a message that was put off goes on waiting");
                self.postpone(door, of, &message).await
            }
            sent => sent,
        }
    }
}
