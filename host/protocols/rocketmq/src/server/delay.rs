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

mod scheduler;
pub(super) mod timer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};
use weir_broker::queues::{QueueTopic, Queues};
use weir_filter::RetryPolicy;
use weir_tasks::essential;
use weir_wire::rocketmq::Message;
use weir_wire::rocketmq::message::MAX_BODY;

use super::Service;
use super::errors::RequestError;
use super::storage::{encode, now};
use crate::evaluate::Disposition;
use crate::retry::{self, Destination, Subscriber};
use crate::retry_properties::{self, DLQ_PREFIX, RETRY_PREFIX};

/// The delay topic, with one queue per level. RocketMQ: `TopicValidator.RMQ_SYS_SCHEDULE_TOPIC`.
pub(super) const TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// The group whose offsets record which delayed messages have been released.
pub(super) const GROUP: &str = "SCHEDULE";

/// Default maximum number of redeliveries of a message that a consumer sends back. RocketMQ: `retryMaxTimes`.
pub(super) const MAX_RECONSUME_TIMES: i32 = 16;

/// The delay levels and the tasks that release their messages.
pub(super) struct DelayService {
    queues: Arc<Queues>,
    /// The delay of each level; never empty.
    pub(super) levels: Vec<Duration>,
    /// Number of filter failures after which a message is dead-lettered; 0 means unlimited.
    max_attempts: u32,
    /// Number of levels whose scheduler task has been started.
    started_levels: Mutex<usize>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl DelayService {
    pub(super) fn new(queues: Arc<Queues>, levels: Vec<Duration>, max_attempts: u32) -> Self {
        queues.retain_for(TOPIC, GROUP);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        Self { queues, levels, max_attempts, started_levels: Mutex::new(0), tasks, stop }
    }

    /// Resumes releasing the messages that were pending at shutdown.
    pub(super) fn resume(&self, service: &Arc<Service>) {
        if let Some(topic) = service.queues.topic(TOPIC) {
            self.start_schedulers(service, &topic);
        }
    }

    fn start_schedulers(&self, service: &Arc<Service>, topic: &QueueTopic) {
        let mut started_levels = self.started_levels.lock();
        while let Some(queue) = topic.queue(*started_levels) {
            // A level that is no longer configured is drained with the last configured delay.
            let last = self.levels.last().copied().unwrap_or_default();
            let delay = self.levels.get(*started_levels).copied().unwrap_or(last);
            let scheduler = scheduler::run_level(Arc::clone(service), Arc::clone(queue), delay);
            self.tasks.spawn(essential("rocketmq-delay-level", scheduler));
            *started_levels += 1;
        }
    }

    pub(super) fn policy(&self) -> RetryPolicy<'_> {
        retry::policy(self.max_attempts, &self.levels)
    }

    /// Returns whether a group broadcasts, in which case it has no retry topic.
    pub(super) fn broadcasts(&self, group: &str) -> bool {
        self.queues.topic(&format!("{RETRY_PREFIX}{group}")).is_none()
    }

    /// Encodes a message for its delay or dead-letter queue. Returns `None` if it has a final verdict.
    pub(super) fn divert(
        &self,
        subscriber: Subscriber<'_>,
        is_push_consumer: bool,
        message: &Message<'_>,
        disposition: &Disposition,
    ) -> Result<Option<DivertedMessage>, RequestError> {
        let Subscriber { topic, group, .. } = subscriber;
        let has_retries = is_push_consumer && !self.broadcasts(group);
        let diverted = retry::divert(self.policy(), subscriber, has_retries, message, disposition);
        let Some((destination, properties)) = diverted else { return Ok(None) };
        match disposition {
            Disposition::Failed(failure) if destination == Destination::DeadLetter && has_retries => {
                warn!(topic, group, %failure, "the filter failed repeatedly on a message; dead-lettering it");
            }
            Disposition::Unreadable(reason) => {
                warn!(topic, group, reason = &**reason, "dead-lettering a message");
            }
            _ => {}
        }
        DivertedMessage::new(destination, group, message, &properties, message.reconsume_times).map(Some)
    }

    pub(super) async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Service {
    /// Returns the delay topic and the queue number for a level (from 1).
    pub(super) async fn delay_queue(
        self: &Arc<Self>,
        delay_level: usize,
    ) -> Result<(Arc<QueueTopic>, usize), RequestError> {
        let levels = self.delay.levels.len();
        let topic = self.queues.create(TOPIC, u32::try_from(levels).unwrap_or(u32::MAX)).await?;
        self.delay.start_schedulers(self, &topic);
        Ok((topic, delay_level.clamp(1, levels) - 1))
    }

    /// Stores a group's messages in their delay or dead-letter queues, concurrently.
    pub(super) async fn store_diverted(
        self: &Arc<Self>,
        group: &str,
        messages: Vec<DivertedMessage>,
    ) -> Result<(), RequestError> {
        let mut by_destination = BTreeMap::<Destination, Vec<Bytes>>::new();
        for DivertedMessage { destination, message } in messages {
            by_destination.entry(destination).or_default().push(message);
        }
        let mut appends = Vec::with_capacity(by_destination.len());
        for (destination, messages) in by_destination {
            let (topic, number) = match destination {
                Destination::Level(level) => self.delay_queue(level).await?,
                Destination::DeadLetter => (self.queues.create(&format!("{DLQ_PREFIX}{group}"), 1).await?, 0),
            };
            let queue = topic.queue(number).ok_or_else(|| RequestError::topic_not_found(topic.name()))?;
            let bytes = messages.iter().map(Bytes::len).sum();
            let reservation = self.queues.write_budget().reserve(messages.len(), bytes).await;
            appends.push(queue.append_reserved(Some(reservation), messages));
        }
        for stored in appends {
            stored.await?;
        }
        Ok(())
    }
}

/// An encoded message of a group, with the delay or dead-letter queue to store it in.
pub(super) struct DivertedMessage {
    destination: Destination,
    message: Bytes,
}

impl DivertedMessage {
    /// Encodes a message for its destination. A message that is too large with the added properties must not
    /// block later ones, so it is dead-lettered with its original properties.
    pub(super) fn new(
        destination: Destination,
        group: &str,
        message: &Message<'_>,
        properties: &str,
        reconsume_times: i32,
    ) -> Result<Self, RequestError> {
        let dead_letter_topic = format!("{DLQ_PREFIX}{group}");
        let topic = match destination {
            Destination::Level(_) => &format!("{RETRY_PREFIX}{group}"),
            Destination::DeadLetter => &dead_letter_topic,
        };
        match encode_copy(message, topic, properties, reconsume_times) {
            Err(error) if error.is_permanent() => {
                let (topic, reason) = (message.topic, error.remark);
                error!(topic, group, reason, "cannot schedule a message for redelivery; dead-lettering it");
                let properties = retry_properties::strip(message.properties);
                let message = encode_copy(message, &dead_letter_topic, &properties, message.reconsume_times)?;
                Ok(Self { destination: Destination::DeadLetter, message })
            }
            stored => Ok(Self { destination, message: stored? }),
        }
    }
}

/// Encodes a copy of a message for queue 0 of another topic.
fn encode_copy(
    message: &Message<'_>,
    topic: &str,
    properties: &str,
    reconsume_times: i32,
) -> Result<Bytes, RequestError> {
    // Only the body that encloses a damaged message can be longer.
    let body = &message.body[..message.body.len().min(MAX_BODY)];
    encode(&Message {
        topic,
        queue_id: 0,
        properties,
        body,
        reconsume_times,
        store_timestamp: now(),
        ..*message
    })
}

#[cfg(test)]
mod tests {
    use weir_broker::queues::QueueOptions;
    use weir_filter::Failure;
    use weir_store::{Options, Store};
    use weir_types::ClassName;
    use weir_wire::rocketmq::properties;

    use super::*;
    use crate::group_filters::Selector;
    use crate::testing::message;

    #[tokio::test]
    async fn broadcasting_group_gets_a_dead_letter_with_a_reason() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        let open = move || Queues::open(&store, QueueOptions::default()).unwrap();
        let queues = tokio::task::spawn_blocking(open).await.unwrap();
        queues.create("%RETRY%clustering", 1).await.unwrap();
        let delay = DelayService::new(queues, vec![Duration::from_secs(1)], 3);
        let failure = Arc::new(Failure::Hung { class: ClassName::new("demo.Bad").unwrap() });
        for disposition in [Disposition::Failed(failure), Disposition::Reschedule(Duration::ZERO)] {
            let reason = retry::dead_letter_reason(&disposition);
            for (group, expected) in [
                ("clustering", (Destination::Level(1), "%RETRY%clustering", None)),
                ("broadcasting", (Destination::DeadLetter, "%DLQ%broadcasting", Some(&*reason))),
            ] {
                let subscriber = Subscriber { topic: "T", group, selector: Selector::Class(None) };
                let diverted = delay.divert(subscriber, true, &message(b"x"), &disposition).unwrap().unwrap();
                let stored = Message::decode(&mut &diverted.message[..]).unwrap();
                let reason = properties::get(stored.properties, "WEIR_REASON");
                assert_eq!((diverted.destination, stored.topic, reason), expected);
            }
        }
    }
}
