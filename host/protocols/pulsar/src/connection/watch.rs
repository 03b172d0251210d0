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

use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use weir_listing::{ChangeSignal, Client, ListError, Watch};
use weir_pulsar_common::topic_list::{
    NAME_OVERHEAD_BYTES, NARROW_REQUEST_ADVICE, check_list_size, plausible_hash,
};
use weir_pulsar_common::watch_frames::{HINT_INTERVAL, LIST_INSTEAD, hint_frame, update_frame};
use weir_pulsar_common::{ConnectionError, RequestError, frames};
use weir_types::NamespaceName;
use weir_wire::pulsar::command::{
    CommandWatchTopicList, CommandWatchTopicListClose, CommandWatchTopicListSuccess,
};

use super::Connection;
use super::session::Lease;
use crate::Service;
use crate::errors::refusal;
use crate::memory::SharedMemory;
use crate::outbox::{Closed, OutboundFrame};
use crate::response_queue::ResponseQueue;

/// A watch of this connection. Dropping it ends the watch.
pub(super) struct Watcher {
    task: AbortOnDropHandle<()>,
    /// Set while the next WATCH_TOPIC_LIST with this ID must be rejected, which makes the client request a
    /// listing.
    must_list: Arc<AtomicBool>,
    _lease: Lease,
}

impl Connection<'_> {
    /// Starts or restarts a watch. A client that is unsure of its list repeats the request with the same
    /// watcher ID.
    pub(super) async fn watch_topics(
        &mut self,
        request: CommandWatchTopicList,
        lease: Lease,
    ) -> Result<(), ConnectionError> {
        let CommandWatchTopicList { request_id, watcher_id, namespace, topics_pattern, topics_hash } =
            request;
        self.watchers.retain(|_, watcher| !watcher.task.is_finished());
        let previous = self.watchers.remove(&watcher_id).map(|watcher| watcher.must_list);
        let namespace = match self.check_watch(&namespace) {
            Ok(namespace) => namespace,
            Err(error) => return self.reject(request_id, error).await,
        };
        let permit = self.admit_large_request().await;
        let is_repeated = previous.is_some();
        let must_list = previous.unwrap_or_default();
        let task = WatchTask {
            service: Arc::clone(self.service),
            client: self.client.clone(),
            responses: self.responses.clone(),
            memory: Arc::clone(&self.memory),
            request_id,
            watcher_id,
            known_hash: plausible_hash(topics_hash),
            is_repeated,
            must_list: Arc::clone(&must_list),
        };
        let (slot_sender, response_slot) = oneshot::channel();
        let task = self.panics.watch("a topic watch", task.run(namespace, topics_pattern, response_slot));
        let task = AbortOnDropHandle::new(tokio::spawn(task));
        self.watchers.insert(watcher_id, Watcher { task, must_list, _lease: lease });
        let response = async move {
            let _permit = permit;
            let (respond, response) = oneshot::channel();
            // If the watch was closed or restarted first, its task has ended and the receive below fails.
            let _task_ended = slot_sender.send(respond);
            let closed = RequestError::not_allowed("the watch was closed before it started");
            let closed = |_task_ended| frames::error(request_id, closed.code, closed.text);
            Some(response.await.unwrap_or_else(closed))
        };
        Ok(self.responses.push_large(response).await?)
    }

    fn check_watch(&self, namespace: &str) -> Result<NamespaceName, RequestError> {
        if !self.can_open_handle() {
            let limit = self.service.limits.handles_per_connection;
            return Err(RequestError::not_allowed(format!(
                "too many producers, consumers and watchers on this connection; the limit is {limit}"
            )));
        }
        let namespace = NamespaceName::new(namespace)?;
        self.require_namespace(&namespace).map_err(refusal)?;
        Ok(namespace)
    }

    /// Closes a watch. An unknown watch is treated as already closed.
    pub(super) async fn close_watch(
        &mut self,
        request: CommandWatchTopicListClose,
    ) -> Result<(), ConnectionError> {
        self.watchers.remove(&request.watcher_id);
        Ok(self.responses.push_ready(frames::success(request.request_id)).await?)
    }
}

/// Yields the sender for a response once that response reaches the front of the queue.
type ResponseSlot = oneshot::Receiver<oneshot::Sender<OutboundFrame>>;

/// The task of one watch.
struct WatchTask {
    service: Arc<Service>,
    client: Client,
    responses: ResponseQueue,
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
    async fn run(self, namespace: NamespaceName, pattern: String, response_slot: ResponseSlot) {
        // Subscribe before responding, so that the client's next listing misses no change.
        let changes = self.service.listing.changes(&namespace);
        let started = self.begin(namespace, pattern).await;
        let Ok(sender) = response_slot.await else { return };
        // Sending fails only when the connection is closed, which also ends this task.
        let respond = |frame| drop(sender.send(frame));
        match started {
            Ok(Some(watch)) => match self.first_list(&watch).await {
                Ok(frame) => {
                    respond(frame);
                    let _closed = self.send_updates(watch).await;
                }
                Err(error) => respond(self.error_frame(error)),
            },
            Ok(None) if self.is_repeated => {
                respond(self.error_frame(RequestError::not_allowed(LIST_INSTEAD)));
                let _closed = self.send_hints(changes, false).await;
            }
            Ok(None) => {
                self.must_list.store(true, Ordering::Relaxed);
                respond(frames::simple(self.success(self.known_hash.clone().unwrap_or_default())));
                let _closed = self.send_hints(changes, true).await;
            }
            Err(error) => respond(self.error_frame(error)),
        }
    }

    /// Starts the watch. Returns `None` if the client's properties are uncertain and it must get hints
    /// instead.
    async fn begin(&self, namespace: NamespaceName, pattern: String) -> Result<Option<Watch>, RequestError> {
        if self.must_list.swap(false, Ordering::Relaxed) {
            return Ok(None);
        }
        let supports_hints = self.client.can_send_properties() && self.known_hash.is_some();
        match self.service.listing.watch_for(&self.client, namespace, pattern).await {
            // The properties may be those of another consumer of the same client.
            Ok(watch) if supports_hints && !self.is_repeated && !self.matches_known_hash(&watch) => Ok(None),
            Ok(watch) => Ok(Some(watch)),
            Err(ListError::UnlistedWatch { .. } | ListError::AmbiguousWatch { .. }) if supports_hints => {
                Ok(None)
            }
            Err(error) => Err(RequestError::for_watch(error)),
        }
    }

    fn matches_known_hash(&self, watch: &Watch) -> bool {
        self.known_hash.as_deref() == Some(watch.hash())
    }

    fn success(&self, topics_hash: String) -> CommandWatchTopicListSuccess {
        let (request_id, watcher_id) = (self.request_id, self.watcher_id);
        CommandWatchTopicListSuccess { request_id, watcher_id, topic: Vec::new(), topics_hash }
    }

    fn error_frame(&self, error: RequestError) -> OutboundFrame {
        debug!(request_id = self.request_id, code = %error.code, text = error.text, "watch rejected");
        frames::error(self.request_id, error.code, error.text)
    }

    async fn first_list(&self, watch: &Watch) -> Result<OutboundFrame, RequestError> {
        let success = self.success(watch.hash().to_owned());
        if self.matches_known_hash(watch) {
            return Ok(frames::simple(success));
        }
        let topics = watch.topics();
        check_list_size(frames::max_frame_bytes(&self.service.limits), topics, NARROW_REQUEST_ADVICE)?;
        let reservation =
            self.service.listing.reserve_memory(topics.bytes() + NAME_OVERHEAD_BYTES * topics.len()).await?;
        Ok(frames::with_names(success, 3, topics.iter(), self.memory.track(reservation)))
    }

    async fn send_updates(&self, mut watch: Watch) -> Result<(), Closed> {
        let (watcher_id, max_frame) = (self.watcher_id, frames::max_frame_bytes(&self.service.limits));
        while let Some(change) = watch.changed().await {
            let (encoded, is_encoded) = oneshot::channel::<()>();
            let memory = Arc::clone(&self.memory);
            let update = async move {
                let _encoded = encoded;
                let reservation = memory.reserve(change.max_bytes().min(max_frame)).await;
                Some(frames::attach_guard(update_frame(watcher_id, &change, max_frame), reservation))
            };
            self.responses.push_large(update).await?;
            // Changes in the meantime are merged into one update.
            let _dropped = is_encoded.await;
        }
        Ok(())
    }

    /// Sends a hint after each change, and also at the start if `immediately` is set.
    async fn send_hints(&self, mut changes: ChangeSignal, immediately: bool) -> Result<(), Closed> {
        let hint = || hint_frame(self.watcher_id);
        if immediately {
            self.responses.push_ready(hint()).await?;
        }
        loop {
            tokio::time::sleep(HINT_INTERVAL).await;
            if !changes.changed().await {
                return Ok(());
            }
            self.responses.push_ready(hint()).await?;
        }
    }
}
