//! The pattern consumer, which consumes all topics that match its patterns, including topics created later.
//!
//! A background task tracks the matching topics ([`Discovery`]) and subscribes to each once, however many
//! patterns it matches. The consumer attaches the topic on its next receive. If subscribing fails, the
//! listener is notified and the task retries without blocking other topics. A topic that disappears from the
//! listing is closed but keeps its cursor, so a topic that was omitted by mistake resumes where it left off.
//!
//! A topic that is discovered later is consumed from its first message, regardless of the options. Otherwise,
//! messages published before its discovery would be lost, as they are with Pulsar's clients
//! (apache/pulsar#7157).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;
use weir_wire::pulsar::command::InitialPosition;

use crate::client::Client;
use crate::consumer::{AtOnce, Consumer, ConsumerOptions, Started, Starter};
use crate::discovery::{Discovery, DiscoveryOptions, TopicChange};
use crate::error::Error;
use crate::message::ReceivedMessage;

/// A change in the state of a pattern consumer's topic or partition.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum TopicEvent {
    /// The topic is now being consumed.
    Gained(String),
    /// The topic is no longer consumed, because it was deleted or no longer matches.
    Lost(String),
    /// Subscribing to the topic failed and will be retried.
    Failed(String, Error),
}

/// A callback for [`TopicEvent`]s. It runs inside receive calls, so it should return quickly.
pub type TopicListener = Arc<dyn Fn(&TopicEvent) + Send + Sync>;

/// Options for a [`PatternConsumer`].
#[derive(Clone, Default)]
pub struct PatternOptions {
    /// The options for each topic. `create_topic` is ignored: topics are never auto-created.
    /// `initial_position` applies only to the topics that exist at the start; later topics are consumed from
    /// their first message.
    pub consumer: ConsumerOptions,
    /// The topic discovery options.
    pub discovery: DiscoveryOptions,
    /// The callback for topic events. Default: none.
    pub listener: Option<TopicListener>,
}

impl fmt::Debug for PatternOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PatternOptions")
            .field("consumer", &self.consumer)
            .field("discovery", &self.discovery)
            .finish_non_exhaustive()
    }
}

/// A consumer of all topics that match its patterns, under one subscription. It stays open even while no
/// topic matches.
pub struct PatternConsumer {
    consumer: Consumer,
    steps: mpsc::Receiver<Step>,
    /// Notifies the background task of topics that ended with a permanent error.
    ended: mpsc::UnboundedSender<String>,
    listener: Option<TopicListener>,
}

/// An update from the background task to the consumer.
enum Step {
    Subscribed(String, Started),
    Lost(String),
    Failed(String, Error),
}

/// Capacity of the update channel. The task waits while it is full.
const WAITING_STEPS: usize = 64;

/// Initial backoff between attempts to subscribe to a topic. It doubles up to [`MAX_BACKOFF`].
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LAST_PAUSE: Duration = Duration::from_secs(60);

impl Client {
    /// Subscribes to all current and future topics that match any of the patterns. Each pattern is
    /// `tenant/namespace/REGEX` and must match the entire topic name. The patterns can be in different
    /// namespaces.
    ///
    /// # Errors
    /// Fails if a pattern does not start with a namespace or the server rejects a listing. A failure to
    /// subscribe to a topic is reported to the listener instead.
    pub async fn subscribe_patterns(
        &self,
        patterns: &[String],
        subscription: &str,
        options: PatternOptions,
    ) -> Result<PatternConsumer, Error> {
        let PatternOptions { consumer, discovery, listener } = options;
        let consumer = ConsumerOptions { create_topic: false, ..consumer };
        let (consumer, sender) = self.consumer(subscription, consumer);
        let (tell, steps) = mpsc::channel(WAITING_STEPS);
        let (ended, has_ended) = mpsc::unbounded_channel();
        let mut all = PatternConsumer { consumer, steps, ended, listener };
        let mut discoveries = Vec::new();
        for pattern in patterns {
            discoveries.push(self.discover(pattern, discovery.clone()).await?);
        }
        let mut following = Following::new(all.consumer.starter().clone());
        let position = following.starter.options.initial_position;
        for topic in discoveries.iter().flat_map(Discovery::topics) {
            following.gained(topic.to_owned(), position);
        }
        while let Some((topic, started)) = following.starting.next().await {
            following.tried(topic, started).into_iter().for_each(|step| all.take_in(step));
        }
        tokio::spawn(async move {
            // Keep the consumer open while it has no topics.
            let _open = sender;
            let done = tell.clone();
            tokio::select! {
                _nobody_takes_it = following.run(discoveries, tell, has_ended) => {}
                () = done.closed() => {}
            }
        });
        Ok(all)
    }
}

impl PatternConsumer {
    /// Waits for the next message from any topic, without a timeout. This method is cancel safe.
    ///
    /// # Errors
    /// Returns [`Error::Entry`] if an entry cannot be decoded. Later entries are unaffected.
    pub async fn receive(&mut self) -> Result<ReceivedMessage, Error> {
        loop {
            tokio::select! {
                biased;
                Some(step) = self.steps.recv() => self.take_in(step),
                received = self.consumer.receive() => match received {
                    Err(Error::TopicEnded { topic, source }) => {
                        info!(%topic, error = %source, "stopped consuming a topic of the pattern");
                        // This fails only if the runtime is shutting down.
                        drop(self.ended.send(topic.to_string()));
                        self.tell(&TopicEvent::Lost(topic.to_string()));
                    }
                    received => return received,
                },
            }
        }
    }

    /// Waits up to `wait` for the next message. Returns `Ok(None)` on timeout.
    ///
    /// # Errors
    /// Same as [`PatternConsumer::receive`].
    pub async fn receive_within(&mut self, wait: Duration) -> Result<Option<ReceivedMessage>, Error> {
        // A timeout is not an error here.
        timeout(wait, self.receive()).await.ok().transpose()
    }

    /// Returns the underlying consumer of the current topics. Use it to acknowledge messages and request
    /// redelivery.
    pub fn consumer(&self) -> &Consumer {
        &self.consumer
    }

    /// Closes the consumer. The subscription and its unacknowledged messages remain on the server.
    ///
    /// # Errors
    /// Fails if a server does not respond in time. The consumer is closed locally in any case.
    pub async fn close(self) -> Result<(), Error> {
        // Closing the update channel stops the background task.
        drop(self.steps);
        self.consumer.close().await
    }

    fn take_in(&mut self, step: Step) {
        match step {
            Step::Subscribed(topic, started) => {
                // An earlier subscription to the same topic may still be attached.
                self.consumer.detach(&topic);
                self.consumer.attach(started);
                self.tell(&TopicEvent::Gained(topic));
            }
            Step::Lost(topic) => {
                if self.consumer.detach(&topic) {
                    self.tell(&TopicEvent::Lost(topic));
                }
            }
            Step::Failed(topic, error) => self.tell(&TopicEvent::Failed(topic, error)),
        }
    }

    fn tell(&self, event: &TopicEvent) {
        if let Some(listener) = &self.listener {
            listener(event);
        }
    }
}

/// The state of a matching topic.
struct Followed {
    /// The number of patterns that it matches.
    patterns: usize,
    /// The initial position, if the subscription is new.
    position: InitialPosition,
    /// The delay before the retry if the next attempt fails.
    pause: Duration,
}

/// The background task's state: all matching topics and their subscription attempts.
struct Following {
    starter: Starter,
    topics: BTreeMap<String, Followed>,
    /// The next retry time of each topic that failed to subscribe or has ended.
    missing: BTreeMap<String, Instant>,
    /// Topics with a subscribe in progress. Some may no longer match.
    under_way: BTreeSet<String>,
    starting: AtOnce<(String, Result<Started, Error>)>,
}

impl Following {
    fn new(starter: Starter) -> Self {
        Self {
            starter,
            topics: BTreeMap::new(),
            missing: BTreeMap::new(),
            under_way: BTreeSet::new(),
            starting: AtOnce::new(),
        }
    }

    /// Records that one more pattern matches the topic, and subscribes if it is the first.
    fn gained(&mut self, topic: String, position: InitialPosition) {
        match self.topics.entry(topic.clone()) {
            Entry::Occupied(known) => known.into_mut().patterns += 1,
            Entry::Vacant(new) => {
                new.insert(Followed { patterns: 1, position, pause: FIRST_PAUSE });
                self.start(topic, position);
            }
        }
    }

    /// Records that a pattern no longer matches the topic. Returns true if no pattern does.
    fn lost(&mut self, topic: &str) -> bool {
        let Some(known) = self.topics.get_mut(topic) else { return false };
        known.patterns -= 1;
        let is_lost = known.patterns == 0;
        if is_lost {
            self.topics.remove(topic);
            self.missing.remove(topic);
        }
        is_lost
    }

    fn start(&mut self, topic: String, position: InitialPosition) {
        if !self.under_way.contains(&topic) {
            self.starting.add(self.starter.start(&topic, position));
            self.under_way.insert(topic);
        }
    }

    /// Handles the result of a subscribe. If the topic no longer matches, the subscription is closed.
    fn tried(&mut self, topic: String, started: Result<Started, Error>) -> Option<Step> {
        self.under_way.remove(&topic);
        let known = self.topics.get_mut(&topic)?;
        Some(match started {
            Ok(started) => {
                // If the topic ends and is recreated, consume the new one from its first message.
                (known.position, known.pause) = (InitialPosition::Earliest, FIRST_PAUSE);
                Step::Subscribed(topic, started)
            }
            Err(error) => {
                self.missing.insert(topic.clone(), Instant::now() + known.pause);
                known.pause = LAST_PAUSE.min(known.pause * 2);
                Step::Failed(topic, error)
            }
        })
    }

    /// Subscribes to new topics and reports lost ones until the consumer is dropped.
    async fn run(
        mut self,
        discoveries: Vec<Discovery>,
        steps: mpsc::Sender<Step>,
        mut ended: mpsc::UnboundedReceiver<String>,
    ) -> Result<Infallible, mpsc::error::SendError<Step>> {
        let (changed, mut changes) = mpsc::channel(1);
        for discovery in discoveries {
            tokio::spawn(discover(discovery, changed.clone()));
        }
        loop {
            let due = self.missing.values().min().copied();
            tokio::select! {
                Some(change) = changes.recv() => {
                    for topic in change.lost {
                        if self.lost(&topic) {
                            steps.send(Step::Lost(topic)).await?;
                        }
                    }
                    for topic in change.gained {
                        self.gained(topic, InitialPosition::Earliest);
                    }
                }
                Some((topic, started)) = self.starting.next() => {
                    if let Some(step) = self.tried(topic, started) {
                        steps.send(step).await?;
                    }
                }
                Some(topic) = ended.recv() => {
                    if self.topics.contains_key(&topic) {
                        self.missing.insert(topic, Instant::now() + FIRST_PAUSE);
                    }
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.try_again(),
            }
        }
    }

    /// Retries the topics whose backoff has elapsed.
    fn try_again(&mut self) {
        let now = Instant::now();
        let due: Vec<String> =
            self.missing.extract_if(.., |_, due| *due <= now).map(|(topic, _)| topic).collect();
        for topic in due {
            let position = self.topics.get(&topic).map(|known| known.position);
            position.into_iter().for_each(|position| self.start(topic.clone(), position));
        }
    }
}

/// Forwards a discovery's changes until the receiver is dropped.
async fn discover(mut discovery: Discovery, changes: mpsc::Sender<TopicChange>) {
    loop {
        tokio::select! {
            change = discovery.next() => if changes.send(change).await.is_err() { return },
            () = changes.closed() => return,
        }
    }
}

#[cfg(test)]
mod tests;
