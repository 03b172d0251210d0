//! Delayed messages: those sent with a delay level, sent back by a consumer, or rescheduled by a group's
//! filter.
//!
//! Each delay level has its own queue in the delay topic. Messages are stored there in their final form,
//! ordered by due time. Progress is recorded as a consumer group offset, so messages are delivered twice if a
//! crash loses the latest offset.
//!
//! A message that a filter rescheduled or failed on is evaluated again when it is due. If accepted, it goes
//! to the group's retry topic, to which no class filter applies. A message that is retried too often is
//! dead-lettered.
//!
//! `scheduler` releases due messages. `timer` handles messages with an arbitrary delivery time instead of a
//! level.

mod coming;
pub(super) mod timed;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};
use weir_broker::queues::{QueueTopic, Queues, check_group_name};
use weir_extension::ClassName;
use weir_filter::Failure;
use weir_gateway::rocketmq::marks::{self, RETRY};
use weir_wire::rocketmq::header::{Header, SendBack};
use weir_wire::rocketmq::{Frame, Message, MessageId, properties};

use super::Service;
use super::connection::{Answer, Peer};
use super::errors::Refused;
use super::offsets::signed;
use super::traffic::Event;

/// The delay topic, with one queue per level. RocketMQ: `TopicValidator.RMQ_SYS_SCHEDULE_TOPIC`.
pub(super) const TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// The group whose offsets record which delayed messages have been released.
pub(super) const GROUP: &str = "SCHEDULE";

/// Prefix of a consumer group's dead-letter topic.
pub(super) const DEAD: &str = "%DLQ%";

/// Default maximum number of redeliveries of a message that a consumer sends back. RocketMQ: `retryMaxTimes`.
pub(super) const MAX_RECONSUME_TIMES: i32 = 16;

/// Delay level of a message that a consumer sends back for the first time. RocketMQ: `3 + reconsumeTimes`.
const FIRST_LEVEL: usize = 3;

/// The delay levels and the tasks that release their messages.
pub(super) struct Later {
    /// The delay of each level; never empty.
    levels: Vec<Duration>,
    /// Number of levels whose scheduler task has been started.
    attended: Mutex<usize>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Later {
    pub(super) fn new(queues: &Queues, levels: Vec<Duration>) -> Self {
        queues.keep_for(TOPIC, GROUP);
        Self { levels, attended: Mutex::new(0), tasks: TaskTracker::new(), stop: CancellationToken::new() }
    }

    /// Resumes releasing the messages that were pending at shutdown.
    pub(super) fn go_on(&self, service: &Arc<Service>) {
        if let Some(topic) = service.queues.topic(TOPIC) {
            self.attend(service, &topic);
        }
    }

    fn attend(&self, service: &Arc<Service>, topic: &QueueTopic) {
        let mut attended = self.attended.lock();
        while let Some(queue) = topic.queue(*attended) {
            // A level that is no longer configured is drained with the last configured delay.
            let last = self.levels.last().copied().unwrap_or_default();
            let delay = self.levels.get(*attended).copied().unwrap_or(last);
            self.tasks.spawn(coming::come_out(Arc::clone(service), Arc::clone(queue), delay));
            *attended += 1;
        }
    }

    pub(super) fn levels(&self) -> &[Duration] {
        &self.levels
    }

    pub(super) async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// A consumer group's subscription to a topic.
#[derive(Clone, Copy)]
pub(super) struct Subscriber<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    /// The filter class that the consumers name, if known.
    pub(super) class: Option<&'a ClassName>,
}

impl Service {
    /// Returns the delay topic and the queue number for a level (from 1).
    pub(super) async fn level(
        self: &Arc<Self>,
        delay_level: usize,
    ) -> Result<(Arc<QueueTopic>, usize), Refused> {
        let levels = self.later.levels.len();
        let topic = self.queues.create(TOPIC, u32::try_from(levels).unwrap_or(u32::MAX)).await?;
        self.later.attend(self, &topic);
        Ok((topic, delay_level.clamp(1, levels) - 1))
    }

    /// Prepares a message for another evaluation after `delay`, as the group's filter requested.
    pub(super) fn put_off(
        &self,
        of: Subscriber<'_>,
        stored: &[u8],
        delay: Duration,
    ) -> Result<Aside, Refused> {
        let message = Message::decode(&mut &*stored)?;
        self.again(of, &message, message.properties, marks::level_of(&self.later.levels, delay))
    }

    /// Prepares a due message that could not be evaluated for another attempt, with backoff.
    fn postpone(&self, of: Subscriber<'_>, stored: &[u8]) -> Result<Aside, Refused> {
        let message = Message::decode(&mut &*stored)?;
        let (properties, level) = marks::in_vain(message.properties, &self.later.levels);
        self.again(of, &message, &properties, level)
    }

    /// Handles a filter failure: prepares the message for a retry with backoff, or for the dead-letter queue
    /// after the last attempt.
    pub(super) fn withhold(
        &self,
        of: Subscriber<'_>,
        stored: &[u8],
        failure: &Failure,
    ) -> Result<Aside, Refused> {
        let Subscriber { group, topic, .. } = of;
        let message = Message::decode(&mut &*stored)?;
        let broke = marks::times_broken(message.properties).saturating_add(1);
        if self.tries > 0 && broke >= self.tries {
            warn!(topic, group, %failure, "the filter failed repeatedly on a message; dead-lettering it");
            let properties = marks::buried(message.properties, failure);
            return Aside::new(Place::Dead, group, &message, &properties, message.reconsume_times);
        }
        self.again(of, &message, &marks::broken(message.properties, broke), broke as usize)
    }

    /// Prepares the dead letter for a message that cannot be evaluated or delivered because of its body.
    pub(super) fn dead_letter(of: Subscriber<'_>, stored: &[u8], reason: &str) -> Result<Aside, Refused> {
        let message = Message::decode(&mut &*stored)?;
        warn!(topic = of.topic, group = of.group, reason, "dead-lettering a message");
        let properties = marks::buried(message.properties, &reason);
        Aside::new(Place::Dead, of.group, &message, &properties, message.reconsume_times)
    }

    fn again(
        &self,
        of: Subscriber<'_>,
        message: &Message<'_>,
        properties: &str,
        level: usize,
    ) -> Result<Aside, Refused> {
        let Subscriber { group, topic, class } = of;
        let properties = marks::judged_in(properties, topic, message.physical_offset);
        let mut properties = marks::named(&properties, class.map(ClassName::as_str));
        if self.queues.topic(&format!("{RETRY}{group}")).is_none() {
            // A broadcasting group has no retry topic, so the message cannot be redelivered.
            let properties = marks::unmarked(&properties);
            return Aside::new(Place::Dead, group, message, &properties, message.reconsume_times);
        }
        if properties::get(&properties, properties::RETRY_TOPIC).is_none() {
            properties::push(&mut properties, properties::RETRY_TOPIC, topic);
        }
        Aside::new(Place::Level(level), group, message, &properties, message.reconsume_times)
    }

    /// Stores a group's messages in their delay or dead-letter queues, concurrently.
    pub(super) async fn set_aside(
        self: &Arc<Self>,
        group: &str,
        messages: Vec<Aside>,
    ) -> Result<(), Refused> {
        let mut by_place = BTreeMap::<Place, Vec<Bytes>>::new();
        for Aside { place, message } in messages {
            by_place.entry(place).or_default().push(message);
        }
        let mut storing = Vec::with_capacity(by_place.len());
        for (place, messages) in by_place {
            let (topic, number) = match place {
                Place::Level(level) => self.level(level).await?,
                Place::Dead => (self.queues.create(&format!("{DEAD}{group}"), 1).await?, 0),
            };
            let queue = topic.queue(number).ok_or_else(|| Refused::no_topic(topic.name()))?;
            let room = self.queues.room().take(messages.len(), messages.iter().map(Bytes::len).sum()).await;
            storing.push(queue.append_in(Some(room), messages));
        }
        for stored in storing {
            stored.await?;
        }
        Ok(())
    }
}

/// An encoded message of a group, with the delay or dead-letter queue to store it in.
pub(super) struct Aside {
    place: Place,
    message: Bytes,
}

/// The destination of a message that leaves its queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// The delay queue of this level (from 1).
    Level(usize),
    /// The group's dead-letter queue.
    Dead,
}

impl Aside {
    /// Encodes a message for its destination. A message that is too large with the added properties must not
    /// block later ones, so it is dead-lettered with its original properties.
    fn new(
        place: Place,
        group: &str,
        message: &Message<'_>,
        properties: &str,
        reconsume_times: i32,
    ) -> Result<Self, Refused> {
        let dead = format!("{DEAD}{group}");
        let stored = match place {
            Place::Level(_) => anew(message, &format!("{RETRY}{group}"), properties, reconsume_times),
            Place::Dead => anew(message, &dead, properties, reconsume_times),
        };
        match stored {
            Err(refused) if refused.is_for_good() => {
                let (topic, reason) = (message.topic, refused.remark);
                error!(topic, group, reason, "cannot schedule a message for redelivery; dead-lettering it");
                let properties = marks::unmarked(message.properties);
                let message = anew(message, &dead, &properties, message.reconsume_times)?;
                Ok(Self { place: Place::Dead, message })
            }
            stored => Ok(Self { place, message: stored? }),
        }
    }
}

impl Peer {
    /// Handles a message that a consumer sends back: schedules its redelivery or dead-letters it.
    pub(super) async fn send_back(&self, frame: &Frame) -> Result<Answer, Refused> {
        let header = SendBack::read(&frame.fields)?;
        check_group_name(&header.group)?;
        let service = &self.service;
        let (entry, _reservation) = self.located(header.offset).await?;
        let message = Message::decode(&mut &entry.bytes[..])?;

        let mut properties = properties::without(message.properties, properties::DELAY);
        if properties::get(&properties, properties::RETRY_TOPIC).is_none() {
            properties::push(&mut properties, properties::RETRY_TOPIC, message.topic);
        }
        if properties::get(&properties, properties::ORIGIN_MESSAGE_ID).is_none() {
            let own =
                || MessageId { store_host: self.store_host(), physical_offset: header.offset }.to_string();
            let id = header.origin_msg_id.clone().filter(|id| !id.is_empty()).unwrap_or_else(own);
            properties::push(&mut properties, properties::ORIGIN_MESSAGE_ID, &id);
        }
        let most = header.max_reconsume_times.unwrap_or(MAX_RECONSUME_TIMES);
        let (place, times) = if header.delay_level < 0 || message.reconsume_times >= most {
            (Place::Dead, message.reconsume_times)
        } else {
            let level = match usize::try_from(header.delay_level) {
                Ok(0) | Err(_) => FIRST_LEVEL + usize::try_from(message.reconsume_times).unwrap_or(0),
                Ok(level) => level,
            };
            properties::push(&mut properties, properties::DELAY, &level.to_string());
            service.queues.create(&format!("{RETRY}{}", header.group), 1).await?;
            (Place::Level(level), message.reconsume_times.saturating_add(1))
        };
        let aside = Aside::new(place, &header.group, &message, &properties, times)?;
        service.set_aside(&header.group, vec![aside]).await?;
        let topic = properties::get(&properties, properties::RETRY_TOPIC).unwrap_or(message.topic);
        // A producer may have set this property, so it may be long.
        let key = format!("{topic:.127}@{}", header.group);
        service.traffic.count(Event::SendBack, key, 1, entry.bytes.len());
        Ok(Answer::done())
    }
}

/// Encodes a copy of a message for queue 0 of another topic.
fn anew(
    message: &Message<'_>,
    topic: &str,
    properties: &str,
    reconsume_times: i32,
) -> Result<Bytes, Refused> {
    let store_timestamp = now();
    let message = Message { topic, queue_id: 0, properties, reconsume_times, store_timestamp, ..*message };
    encoded(&message)
}

/// Encodes a message in the storage format.
pub(super) fn encoded(message: &Message<'_>) -> Result<Bytes, Refused> {
    let mut out = BytesMut::with_capacity(message.encoded_len());
    message.encode(&mut out)?;
    Ok(out.freeze())
}

/// Returns the current time in milliseconds since the Unix epoch.
pub(super) fn now() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::SystemTime::UNIX_EPOCH);
    // A clock before 1970 is treated as 0.
    signed(u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX))
}
