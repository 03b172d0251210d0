//! Concurrent subscribing to a consumer's topics, and the permit budget that they share.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use weir_wire::pulsar::command::InitialPosition;

use super::task::{Ending, Subject, Task};
use super::{ConsumerOptions, Source};
use crate::client::Client;
use crate::error::Error;
use crate::message::ReceivedMessage;

/// Subscribes to topics on behalf of a consumer.
#[derive(Clone, Debug)]
pub(crate) struct Starter {
    pub(super) client: Client,
    pub(super) subscription: String,
    pub(crate) options: ConsumerOptions,
    /// The next source number.
    numbers: Arc<AtomicUsize>,
    room: Arc<Room>,
    /// Weak, so that the channel closes when the last topic ends.
    messages: mpsc::WeakSender<Result<ReceivedMessage, Error>>,
}

/// A subscribed topic that is not yet attached to its consumer. Dropping it closes the topic's consumer.
#[derive(Debug)]
pub(crate) struct Started {
    number: usize,
    source: Source,
    attached: oneshot::Sender<()>,
}

impl Started {
    /// Starts delivery, and returns the source with the number that its messages carry.
    pub(super) fn attach(self) -> (usize, Source) {
        // This fails only if the runtime is shutting down.
        let _gone = self.attached.send(());
        (self.number, self.source)
    }
}

impl Starter {
    pub(super) fn new(
        client: Client,
        subscription: String,
        options: ConsumerOptions,
        messages: mpsc::WeakSender<Result<ReceivedMessage, Error>>,
    ) -> Self {
        let (each, together) = (options.queue.max(1), options.total_queue);
        let room = Arc::new(Room { each, together, topics: AtomicU32::new(0) });
        Self { client, subscription, options, numbers: Arc::default(), room, messages }
    }

    /// Calls [`Client::partitions`] and returns the result with the topic's name.
    pub(super) fn partitions(
        &self,
        topic: String,
    ) -> impl Future<Output = (String, Result<Vec<String>, Error>)> + use<> {
        let (client, create) = (self.client.clone(), self.options.create_topic);
        async move {
            let partitions = client.partitions(&topic, create).await;
            (topic, partitions)
        }
    }

    /// Subscribes to a non-partitioned topic or a single partition, and returns the result with the topic's
    /// name.
    ///
    /// The topic joins the permit budget before the future is polled, so topics that are subscribed together
    /// get equal shares from the start.
    pub(crate) fn start(
        &self,
        topic: &str,
        initial_position: InitialPosition,
    ) -> impl Future<Output = (String, Result<Started, Error>)> + use<> {
        let name = topic.to_owned();
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let subject = Subject {
            client: self.client.clone(),
            topic: Arc::from(topic),
            subscription: self.subscription.clone(),
            id: self.client.next_id(),
            source: number,
            options: ConsumerOptions { initial_position, ..self.options.clone() },
            share: Share::of(&self.room),
        };
        let messages = self.messages.clone();
        async move {
            let Some(messages) = messages.upgrade() else { return (name, Err(Error::Ended("consumer"))) };
            (name, subscribe(subject, messages).await)
        }
    }
}

async fn subscribe(
    subject: Subject,
    messages: mpsc::Sender<Result<ReceivedMessage, Error>>,
) -> Result<Started, Error> {
    let (topic, id, number) = (Arc::clone(&subject.topic), subject.id, subject.source);
    let (subscribed, connection) = watch::channel(None);
    let (close, ordered) = oneshot::channel();
    let closing = Arc::<AtomicBool>::default();
    let ending = Ending { ordered, closing: Arc::clone(&closing) };
    let task = Task::start(subject, messages, subscribed, ending).await?;
    let (attached, is_attached) = oneshot::channel();
    tokio::spawn(async move {
        // Deliver no message until the consumer has attached the topic. If the topic is dropped instead, the
        // task detects that itself.
        drop(is_attached.await);
        task.run().await;
    });
    Ok(Started { number, source: Source { topic, id, connection, close, closing }, attached })
}

/// The limits on messages in flight for a consumer's topics.
#[derive(Debug)]
struct Room {
    /// The limit per topic.
    each: u32,
    /// The limit across all topics.
    together: u32,
    topics: AtomicU32,
}

/// A topic's share of the permit budget, released on drop.
#[derive(Debug)]
pub(super) struct Share(Arc<Room>);

impl Share {
    fn of(room: &Arc<Room>) -> Self {
        room.topics.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(room))
    }

    /// Returns the current share in messages, at least 1. It shrinks when topics are added and grows when
    /// they are removed.
    pub(super) fn messages(&self) -> u32 {
        let topics = self.0.topics.load(Ordering::Relaxed).max(1);
        self.0.each.min(self.0.together / topics).max(1)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.topics.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Maximum number of concurrent requests of one kind, so that the server can still respond to other requests.
const AT_ONCE: usize = 16;

/// A queue of futures, of which at most [`MAX_CONCURRENT_REQUESTS`] run concurrently. Dropping it cancels all
/// of them.
pub(crate) struct AtOnce<T> {
    waiting: VecDeque<Pin<Box<dyn Future<Output = T> + Send>>>,
    running: JoinSet<T>,
}

impl<T: Send + 'static> AtOnce<T> {
    pub(crate) fn new() -> Self {
        Self { waiting: VecDeque::new(), running: JoinSet::new() }
    }

    pub(crate) fn add(&mut self, future: impl Future<Output = T> + Send + 'static) {
        self.waiting.push_back(Box::pin(future));
    }

    /// Returns the output of the next future to complete, or `None` if there are none. This method is cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Option<T> {
        loop {
            while self.running.len() < AT_ONCE
                && let Some(future) = self.waiting.pop_front()
            {
                self.running.spawn(future);
            }
            match self.running.join_next().await? {
                Ok(given) => return Some(given),
                // Propagate a panic. Any other join error means that the runtime is shutting down, which also
                // ends the caller.
                Err(error) => drop(error.try_into_panic().map(|panic| resume_unwind(panic))),
            }
        }
    }
}
