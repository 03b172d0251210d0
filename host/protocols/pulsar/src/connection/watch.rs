//! Topic list watches: WATCH_TOPIC_LIST (PIP-145).
//!
//! Each watch is a task. Its response and its updates go through the connection's response queue, so no
//! update overtakes the response.
//!
//! As through the gateway, a client that can list with properties gets [hints](weir_pulsar_common::watch_frames), and
//! any other gets updates.
//!
//! Source: Pulsar `TopicListService`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};
use weir_listing::{ListError, Watch, WatchRequest};
use weir_pulsar_common::topic_list::{
    NAME_OVERHEAD_BYTES, NARROW_REQUEST_ADVICE, check_list_size, plausible_hash,
};
use weir_pulsar_common::watch_frames::{
    HINT_INTERVAL, hint_frame, list_instead, update_frame, watch_request,
};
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

/// Delay of a watch's second hint. The Java client ignores a hint until it has processed the response.
const SECOND_HINT_DELAY: Duration = Duration::from_secs(1);

/// A watch of this connection. Dropping it ends the watch.
pub(super) struct Watcher {
    task: AbortOnDropHandle<()>,
    gets_hints: bool,
    _lease: Lease,
}

impl Connection<'_> {
    /// Starts or restarts a watch. A client that is unsure of its list repeats the request with the same
    /// watcher ID.
    pub(super) async fn watch_topics(
        &mut self,
        mut command: CommandWatchTopicList,
        lease: Lease,
    ) -> Result<(), ConnectionError> {
        command.topics_hash = plausible_hash(command.topics_hash.take());
        let (request_id, watcher_id) = (command.request_id, command.watcher_id);
        self.watchers.retain(|_, watcher| !watcher.task.is_finished());
        if self.watchers.get(&watcher_id).is_some_and(|watcher| watcher.gets_hints) {
            return self.reject(request_id, list_instead()).await;
        }
        self.watchers.remove(&watcher_id);
        let (namespace, request) = match self.check_watch(&command) {
            Ok(checked) => checked,
            Err(error) => return self.reject(request_id, error).await,
        };
        let permit = self.admit_large_request().await;
        let task = WatchTask {
            service: Arc::clone(self.service),
            responses: self.responses.clone(),
            memory: Arc::clone(&self.memory),
            unwatchable: self.unwatchable.clone(),
            request_id,
            watcher_id,
            known_hash: command.topics_hash,
        };
        let gets_hints = request.is_none();
        let (slot_sender, response_slot) = oneshot::channel();
        let task = self.panics.watch("a topic watch", task.run(namespace, request, response_slot));
        let task = AbortOnDropHandle::new(tokio::spawn(task));
        self.watchers.insert(watcher_id, Watcher { task, gets_hints, _lease: lease });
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

    /// Returns the namespace, and what to list unless the watch gets hints.
    fn check_watch(
        &self,
        command: &CommandWatchTopicList,
    ) -> Result<(NamespaceName, Option<WatchRequest>), RequestError> {
        if !self.can_open_handle() {
            let limit = self.service.limits.handles_per_connection;
            return Err(RequestError::not_allowed(format!(
                "too many producers, consumers and watchers on this connection; the limit is {limit}"
            )));
        }
        let namespace = NamespaceName::new(&command.namespace)?;
        self.require_namespace(&namespace).map_err(refusal)?;
        Ok((namespace, watch_request(&self.service.listing, &self.client, command)?))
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
    responses: ResponseQueue,
    memory: Arc<SharedMemory>,
    /// Closes the connection.
    unwatchable: CancellationToken,
    request_id: u64,
    watcher_id: u64,
    /// The hash of the list that the client has.
    known_hash: Option<String>,
}

impl WatchTask {
    /// Sends the response, then updates for `request` or hints without one, until the watch or its connection ends.
    async fn run(self, namespace: NamespaceName, request: Option<WatchRequest>, response_slot: ResponseSlot) {
        let started = match request {
            Some(request) => self.service.listing.watch(request).await.map(Some),
            None => Ok(None),
        };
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
            Ok(None) => {
                respond(frames::simple(self.success(self.known_hash.clone().unwrap_or_default())));
                let _closed = self.send_hints(&namespace).await;
            }
            Err(error) => respond(self.error_frame(RequestError::for_watch(error))),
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
        loop {
            let change = match watch.changed().await {
                Ok(change) => change,
                Err(ListError::Aborted) => return Ok(()),
                Err(error) => {
                    warn!(%error, "ending a topic watch");
                    self.unwatchable.cancel();
                    return Ok(());
                }
            };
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
    }

    /// Sends a hint at the start, for the topics that were created since the client listed, and then after each change and
    /// each `listing.watch-renewal`.
    async fn send_hints(&self, namespace: &NamespaceName) -> Result<(), Closed> {
        let mut changes = self.service.listing.changes(namespace);
        let mut delay = SECOND_HINT_DELAY;
        loop {
            self.responses.push_ready(hint_frame(self.watcher_id)).await?;
            sleep(HINT_INTERVAL).await;
            if timeout(delay, changes.changed()).await == Ok(false) {
                return Ok(());
            }
            delay = self.service.listing.config().watch_renewal;
        }
    }
}
