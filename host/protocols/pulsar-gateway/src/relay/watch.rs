//! The topic list watches of a connection: starts and ends their [tasks](WatchTask), and carries their frames.
//!
//! The broker sees only ids that the gateway never repeats, for the same reason as with [listings](listing).

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;
use weir_listing::WatchRequest;
use weir_pulsar_common::watch_frames::{list_instead, unwatchable_error, watch_request};
use weir_pulsar_common::{ConnectionError, RequestError};
use weir_wire::pulsar::command::{
    Command, CommandGetTopicsOfNamespace, CommandSuccess, CommandWatchTopicList, CommandWatchTopicListClose,
    CommandWatchTopicListSuccess,
};

use super::{Event, OWN_REQUEST, Relay};
use crate::listing;
use crate::listing::topic_watch::{Output, WatchTask};

/// A longer hash matches no list, and is not retained.
const MAX_HASH_BYTES: usize = 8;

/// The watches of a connection, by the client's ids.
pub(super) type Watchers = HashMap<u64, Watcher>;

/// An open watch.
pub(super) struct Watcher {
    /// The id of the watch at the broker.
    own_id: u64,
    gets_hints: bool,
    /// The id of the client's request, until it has a response.
    unanswered: Option<u64>,
    /// The id of the request whose response the task waits for.
    pending: Option<(u64, oneshot::Sender<Command>)>,
    topic_changes: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

/// An output of a watch's task, and the channel of the further ones.
pub(super) struct WatchEvent {
    id: u64,
    own_id: u64,
    /// `None` if the task has ended.
    output: Option<Output>,
    outputs: mpsc::Receiver<Output>,
}

impl Relay {
    /// Starts or restarts a watch. A client that is unsure of its list repeats the request with the same id.
    pub(super) fn watch(&mut self, mut command: CommandWatchTopicList) {
        command.topics_hash.take_if(|hash| hash.len() > MAX_HASH_BYTES);
        let (id, request_id) = (command.watcher_id, command.request_id);
        let request = match self.check_watch(&command) {
            Ok(request) => request,
            Err(error) => return self.refuse(request_id, error),
        };
        let is_repeated = self.watchers.contains_key(&id);
        self.end_watch(id, RequestError::not_allowed("the watch was restarted"));
        let (own_id, topic_changes) = (self.listings.next_id(), Arc::new(Notify::new()));
        let ((output, outputs), (open, opened)) = (mpsc::channel(1), oneshot::channel());
        let task = WatchTask {
            gateway: Arc::clone(&self.gateway),
            broker: self.listings.broker,
            identity: self.login.credentials.identity(self.client.role.clone()),
            max_frame_bytes: self.client_limits.unwrap_or_default().frame,
            unchanged: CommandWatchTopicListSuccess {
                request_id,
                watcher_id: id,
                topic: Vec::new(),
                topics_hash: command.topics_hash.clone().unwrap_or_default(),
            },
            is_repeated,
            topic_changes: Arc::clone(&topic_changes),
            lister_changes: self.gateway.listing.lister_changes(),
            responding: Arc::clone(&self.listings.responding),
            output,
        };
        let watcher = Watcher {
            own_id,
            gets_hints: request.is_none(),
            unanswered: Some(request_id),
            pending: Some((own_id, open)),
            topic_changes,
            _task: AbortOnDropHandle::new(tokio::spawn(task.run(opened, request).in_current_span())),
        };
        self.watchers.insert(id, watcher);
        self.to_broker.send(CommandWatchTopicList { request_id: own_id, watcher_id: own_id, ..command });
        self.await_output(id, own_id, outputs);
    }

    /// Returns what to list for a watch, or `None` if it gets hints.
    fn check_watch(&self, command: &CommandWatchTopicList) -> Result<Option<WatchRequest>, RequestError> {
        let limit = self.gateway.limits.handles_per_connection;
        match self.watchers.get(&command.watcher_id) {
            Some(watcher) if watcher.gets_hints && watcher.unanswered.is_none() => {
                return Err(list_instead());
            }
            None if self.watchers.len() >= limit => {
                let text = format!("too many watchers on this connection; the limit is {limit}");
                return Err(RequestError::not_allowed(text));
            }
            _ => {}
        }
        watch_request(&self.gateway.listing, &self.client, command)
    }

    /// Closes a watch. An unknown watch is treated as already closed.
    pub(super) fn close_watch(&mut self, command: &CommandWatchTopicListClose) {
        self.end_watch(
            command.watcher_id,
            RequestError::not_allowed("the watch was closed before it started"),
        );
        self.to_client.send(CommandSuccess { request_id: command.request_id, schema: None });
    }

    /// Ends a watch, and responds with `error` if its request has no response yet.
    fn end_watch(&mut self, id: u64, error: RequestError) {
        let Some(watcher) = self.watchers.remove(&id) else { return };
        self.close_at_broker(watcher.own_id);
        if let Some(request_id) = watcher.unanswered {
            self.refuse(request_id, error);
        }
    }

    fn close_at_broker(&mut self, watcher_id: u64) {
        self.to_broker.send(CommandWatchTopicListClose { request_id: OWN_REQUEST, watcher_id });
    }

    /// Takes a broker's command if it concerns a watch, and otherwise returns it.
    pub(super) fn offer_to_watches(&mut self, command: Command) -> Option<Command> {
        let request_id = match &command {
            Command::WatchTopicUpdate(update) => {
                let watcher = self.watchers.values().find(|watcher| watcher.own_id == update.watcher_id)?;
                watcher.topic_changes.notify_one();
                return None;
            }
            Command::WatchTopicListSuccess(success) => success.request_id,
            Command::GetTopicsOfNamespaceResponse(response) => response.request_id,
            Command::Error(error) => error.request_id,
            _ => return Some(command),
        };
        let take = |watcher: &mut Watcher| watcher.pending.take_if(|(id, _)| *id == request_id);
        match (self.watchers.values_mut().find_map(take), command) {
            // The task may have stopped waiting.
            (Some((_, task)), command) => drop(task.send(command)),
            // The broker ignores a close that arrives while it authorizes the watch.
            (None, Command::WatchTopicListSuccess(success)) => self.close_at_broker(success.watcher_id),
            (None, command) => return Some(command),
        }
        None
    }

    fn await_output(&mut self, id: u64, own_id: u64, mut outputs: mpsc::Receiver<Output>) {
        self.jobs.spawn(async move {
            let output = outputs.recv().await;
            let watch = Some(Box::new(WatchEvent { id, own_id, output, outputs }));
            Event { watch, ..Event::default() }
        });
    }

    /// Does what a watch's task needs, unless the watch has ended. Fails if the task of an open watch has died or given
    /// up, so that the client reconnects and watches again.
    pub(super) fn watch_event(
        &mut self,
        WatchEvent { id, own_id, output, outputs }: WatchEvent,
    ) -> Result<(), ConnectionError> {
        let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| watcher.own_id == own_id) else {
            return Ok(());
        };
        match output
            .ok_or_else(|| ConnectionError::Violation("the task of a topic watch failed".to_owned()))?
        {
            Output::Request(request, task) => {
                let request_id = self.listings.next_id();
                watcher.pending = Some((request_id, task));
                self.to_broker.send(CommandGetTopicsOfNamespace { request_id, ..request });
            }
            Output::Frame(frame, written) => {
                watcher.unanswered = None;
                self.to_client.send_guarded(frame);
                self.listing_job(listing::await_written(Arc::clone(&self.gateway), written));
            }
            Output::Refusal(error) => {
                self.end_watch(id, error);
                return Ok(());
            }
            Output::Unwatchable => return Err(unwatchable_error()),
        }
        self.await_output(id, own_id, outputs);
        Ok(())
    }
}
