//! Topic list watches: WATCH_TOPIC_LIST (PIP-145).
//!
//! Each watch is a task. Its response and its updates go through the connection's response queue, so no
//! update overtakes the response.
//!
//! The command carries no properties, so weir takes them from the client's listing. After a reconnect there
//! is no listing yet, and a list built with the wrong properties would subscribe the client to the wrong
//! topics. Such a watch returns no topics and sends *hints* instead: empty updates with a hash that matches
//! no list. The Java client reacts to a hint by repeating its WATCH_TOPIC_LIST, and lists with its properties
//! if that is rejected.
//!
//! Source: Pulsar `TopicListService` and `PatternMultiTopicsConsumerImpl.recheckTopicsChange`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use weir_broker::{BrokerError, NamespaceName};
use weir_listing::{ChangeSignal, Client, ListChange, ListError, ListUpdate, Watch};
use weir_wire::pulsar::command::{
    CommandWatchTopicList, CommandWatchTopicListClose, CommandWatchTopicListSuccess, CommandWatchTopicUpdate,
};

use super::Service;
use super::connection::{Connection, Ended};
use super::errors::Refused;
use super::frames;
use super::lane::Lane;
use super::memory::SharedMemory;
use super::outbox::{Closed, Outgoing};
use super::topics::{FRAMED, NARROW, fits, plausible_hash};

/// The hash in a hint. Real hashes are hexadecimal.
const HINT_HASH: &str = "unknown";

/// Minimum interval between two hints of one watch. Each hint causes a listing.
const HINT_INTERVAL: Duration = Duration::from_millis(250);

/// A watch of this connection. Dropping it ends the watch.
pub(super) struct Watcher {
    task: AbortOnDropHandle<()>,
    /// Set while the next WATCH_TOPIC_LIST with this ID must be rejected, which makes the client request a
    /// listing.
    must_list: Arc<AtomicBool>,
}

impl Connection<'_> {
    /// Starts or restarts a watch. A client that is unsure of its list repeats the request with the same
    /// watcher ID.
    pub(super) async fn watch_topics(&mut self, request: CommandWatchTopicList) -> Result<(), Ended> {
        let CommandWatchTopicList { request_id, watcher_id, namespace, topics_pattern, topics_hash } =
            request;
        self.watchers.retain(|_, watcher| !watcher.task.is_finished());
        let previous = self.watchers.remove(&watcher_id).map(|watcher| watcher.must_list);
        let namespace = match self.check_watch(&namespace) {
            Ok(namespace) => namespace,
            Err(refused) => return self.refuse(request_id, refused).await,
        };
        let admitted = self.admit_large_request().await;
        let is_repeated = previous.is_some();
        let must_list = previous.unwrap_or_default();
        let task = WatchTask {
            service: Arc::clone(self.service),
            client: self.client.clone(),
            answers: self.answers.clone(),
            memory: Arc::clone(&self.memory),
            request_id,
            watcher_id,
            known_hash: plausible_hash(topics_hash),
            is_repeated,
            must_list: Arc::clone(&must_list),
        };
        let (ask, turn) = oneshot::channel();
        let task = AbortOnDropHandle::new(tokio::spawn(task.run(namespace, topics_pattern, turn)));
        self.watchers.insert(watcher_id, Watcher { task, must_list });
        let response = async move {
            let _admitted = admitted;
            let (respond, response) = oneshot::channel();
            // If the watch was closed or restarted first, its task has ended and the receive below fails.
            let _gone = ask.send(respond);
            let closed = Refused::not_allowed("the watch was closed before it started");
            Some(response.await.unwrap_or_else(|_gone| frames::error(request_id, closed.code, closed.text)))
        };
        Ok(self.answers.push_large(response).await?)
    }

    fn check_watch(&self, namespace: &str) -> Result<NamespaceName, Refused> {
        if !self.has_room() {
            let most = self.service.limits.handles_per_connection;
            return Err(Refused::not_allowed(format!(
                "too many producers, consumers and watchers on this connection; the limit is {most}"
            )));
        }
        let namespace = NamespaceName::new(namespace)?;
        match self.service.broker.has_namespace(&namespace) {
            true => Ok(namespace),
            false => Err(BrokerError::NamespaceNotFound(namespace.to_string()).into()),
        }
    }

    /// Closes a watch. An unknown watch is treated as already closed.
    pub(super) async fn close_watch(&mut self, request: CommandWatchTopicListClose) -> Result<(), Ended> {
        self.watchers.remove(&request.watcher_id);
        Ok(self.answers.answer(frames::success(request.request_id)).await?)
    }
}

/// Yields the sender for a response once that response reaches the front of the queue.
type Turn = oneshot::Receiver<oneshot::Sender<Outgoing>>;

/// The task of one watch.
struct WatchTask {
    service: Arc<Service>,
    client: Client,
    answers: Lane,
    memory: Arc<SharedMemory>,
    request_id: u64,
    watcher_id: u64,
    /// The hash of the list that the client has.
    known_hash: Option<String>,
    /// Whether the request replaces a watch with the same id.
    is_repeated: bool,
    must_list: Arc<AtomicBool>,
}

impl WatchTask {
    /// Sends the response, then updates or hints until the watch or its connection ends.
    async fn run(self, namespace: NamespaceName, pattern: String, turn: Turn) {
        // Subscribe before responding, so that the client's next listing misses no change.
        let changes = self.service.listing.changes(&namespace);
        let begun = self.begin(namespace, pattern).await;
        let Ok(place) = turn.await else { return };
        // Sending fails only when the connection is closed, which also ends this task.
        let respond = |frame| drop(place.send(frame));
        match begun {
            Ok(Some(watch)) => match self.first_list(&watch).await {
                Ok(frame) => {
                    respond(frame);
                    let _closed = self.send_updates(watch).await;
                }
                Err(refused) => respond(self.refusal(refused)),
            },
            Ok(None) if self.is_repeated => {
                let text = "a watch carries no properties; list the topics of the namespace instead";
                respond(self.refusal(Refused::not_allowed(text)));
                let _closed = self.send_hints(changes, false).await;
            }
            Ok(None) => {
                self.must_list.store(true, Ordering::Relaxed);
                respond(frames::simple(self.success(self.known_hash.clone().unwrap_or_default())));
                let _closed = self.send_hints(changes, true).await;
            }
            Err(refused) => respond(self.refusal(refused)),
        }
    }

    /// Starts the watch. Returns `None` if the client's properties are uncertain and it must get hints
    /// instead.
    async fn begin(&self, namespace: NamespaceName, pattern: String) -> Result<Option<Watch>, Refused> {
        if self.must_list.swap(false, Ordering::Relaxed) {
            return Ok(None);
        }
        let takes_hints = self.client.can_send_properties() && self.known_hash.is_some();
        match self.service.listing.watch_for(&self.client, namespace, pattern).await {
            // The properties may be those of another consumer of the same client.
            Ok(watch) if takes_hints && !self.is_repeated && !self.is_known(&watch) => Ok(None),
            Ok(watch) => Ok(Some(watch)),
            Err(ListError::UnlistedWatch { .. } | ListError::AmbiguousWatch { .. }) if takes_hints => {
                Ok(None)
            }
            Err(error) => Err(Refused::of_watch(error)),
        }
    }

    fn is_known(&self, watch: &Watch) -> bool {
        self.known_hash.as_deref() == Some(watch.hash())
    }

    fn success(&self, topics_hash: String) -> CommandWatchTopicListSuccess {
        let (request_id, watcher_id) = (self.request_id, self.watcher_id);
        CommandWatchTopicListSuccess { request_id, watcher_id, topic: Vec::new(), topics_hash }
    }

    fn refusal(&self, refused: Refused) -> Outgoing {
        debug!(request_id = self.request_id, code = %refused.code, text = refused.text, "watch rejected");
        frames::error(self.request_id, refused.code, refused.text)
    }

    async fn first_list(&self, watch: &Watch) -> Result<Outgoing, Refused> {
        let success = self.success(watch.hash().to_owned());
        if self.is_known(watch) {
            return Ok(frames::simple(success));
        }
        let topics = watch.topics();
        fits(&self.service, topics, NARROW)?;
        let room = self.service.listing.room(topics.bytes() + FRAMED * topics.len()).await?;
        Ok(frames::with_names(success, 3, topics.iter(), self.memory.track(room)))
    }

    async fn send_updates(&self, mut watch: Watch) -> Result<(), Closed> {
        let (watcher_id, max_frame) = (self.watcher_id, frames::max_frame_bytes(&self.service));
        while let Some(change) = watch.changed().await {
            let (encoded, is_encoded) = oneshot::channel::<()>();
            let memory = Arc::clone(&self.memory);
            let update = async move {
                let _encoded = encoded;
                let reservation = memory.reserve(change.max_bytes().min(max_frame)).await;
                Some(frames::holding(update_frame(watcher_id, &change, max_frame), reservation))
            };
            self.answers.push_large(update).await?;
            // Changes in the meantime are merged into one update.
            let _dropped = is_encoded.await;
        }
        Ok(())
    }

    /// Sends a hint after each change, and also at the start if `immediately` is set.
    async fn send_hints(&self, mut changes: ChangeSignal, at_once: bool) -> Result<(), Closed> {
        let hint = || frames::simple(empty_update(self.watcher_id, HINT_HASH));
        if at_once {
            self.answers.answer(hint()).await?;
        }
        loop {
            tokio::time::sleep(HINT_INTERVAL).await;
            if !changes.changed().await {
                return Ok(());
            }
            self.answers.answer(hint()).await?;
        }
    }
}

fn empty_update(watcher_id: u64, hash: &str) -> CommandWatchTopicUpdate {
    let topics_hash = hash.to_owned();
    CommandWatchTopicUpdate { watcher_id, new_topics: Vec::new(), deleted_topics: Vec::new(), topics_hash }
}

fn update_frame(watcher_id: u64, change: &ListChange, max_frame: usize) -> Outgoing {
    let ListUpdate { new, deleted, hash } = change.update();
    let empty = empty_update(watcher_id, &hash);
    let frame =
        frames::simple(CommandWatchTopicUpdate { new_topics: new, deleted_topics: deleted, ..empty.clone() });
    // An empty update with the new hash makes the client request the whole list.
    if frame.head.len() > max_frame { frames::simple(empty) } else { frame }
}
