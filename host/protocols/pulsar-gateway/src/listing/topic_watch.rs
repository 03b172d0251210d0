//! The task of a topic list watch (PIP-145) on a relayed connection.
//!
//! The gateway opens the same watch at the broker, on the client's connection. The broker thus authorizes it and
//! signals changes, but its names never reach the client. What the client gets depends on its library:
//!
//! - One that lists without properties gets updates. Each is the difference between two listings.
//! - One that can list with properties gets [hints](weir_pulsar_common::watch_frames), and then lists on its own. A watch
//!   carries no properties, and behind a load balancer no instance can tell which listing belongs to it.
//!
//! Watches share their listings. An update is sent only if the broker has, since the change, allowed a listing with the
//! credentials of the watch's client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;
use weir_listing::{ListChange, ListError, ListResponse, WatchRequest};
use weir_net::outbox::OutboundFrame;
use weir_pulsar_common::watch_frames::{HINT_INTERVAL, hint_frame, update_frame};
use weir_pulsar_common::{RequestError, frames};
use weir_types::{Mode, NamespaceName};
use weir_wire::pulsar::command::{Command, CommandGetTopicsOfNamespace, CommandWatchTopicListSuccess};

use super::topic_cache::Listed;
use crate::Gateway;
use crate::cluster::credentials::Identity;
use crate::cluster::side_connection::unexpected;
use crate::cluster::unavailable;
use crate::shared::{InUse, Latest};

/// Time allowed for a broker's response. Clients wait 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Delays of the further listings after a change. The first listing may fail, or get a list from before the change.
const FOLLOW_UPS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];

/// Minimum interval between two listings, as a multiple of the last one's duration.
const INTERVAL_FACTOR: u32 = 4;

/// What a task needs its connection to do.
pub(crate) enum Output {
    /// Send this request to the broker with a new id, and return the response.
    Request(CommandGetTopicsOfNamespace, oneshot::Sender<Command>),
    /// Send a frame to the client. The first is the response. The channel closes when the frame is dropped.
    Frame(Bytes, oneshot::Receiver<()>),
    /// End the watch, which could not start.
    Refusal(RequestError),
    /// Close the connection, because the pattern can no longer be applied.
    Unwatchable,
}

/// Reason that a watch has no new list.
enum WatchError {
    Listing(ListError),
    Request(RequestError),
}

impl From<ListError> for WatchError {
    fn from(error: ListError) -> Self {
        Self::Listing(error)
    }
}

impl From<RequestError> for WatchError {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<WatchError> for RequestError {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Listing(error) => Self::for_watch(error),
            WatchError::Request(error) => error,
        }
    }
}

/// What the watches of all connections share.
#[derive(Default)]
pub(crate) struct SharedWatches {
    names: InUse<Names, Latest<Listed>>,
    lists: InUse<(WatchRequest, SocketAddr), Latest<Arc<ListResponse>>>,
    permissions: InUse<(Names, Identity), Latest<()>>,
}

/// The topics that a broker lists.
type Names = (NamespaceName, Mode, SocketAddr);

/// One watch's part of [`SharedWatches`].
struct Shares {
    request: WatchRequest,
    names: Arc<Latest<Listed>>,
    list: Arc<Latest<Arc<ListResponse>>>,
    permission: Arc<Latest<()>>,
}

/// One watch. Its connection aborts it when the watch ends.
pub(crate) struct WatchTask {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) broker: SocketAddr,
    pub(crate) identity: Identity,
    pub(crate) max_frame_bytes: usize,
    /// The response for a client whose list is current, with the hash of that list.
    pub(crate) unchanged: CommandWatchTopicListSuccess,
    /// Whether the request replaces a watch with the same id. Clients that do this also react to hints.
    pub(crate) is_repeated: bool,
    pub(crate) topic_changes: Arc<Notify>,
    pub(crate) lister_changes: watch::Receiver<u64>,
    /// The connection's permit to build and write a list.
    pub(crate) responding: Arc<Semaphore>,
    pub(crate) output: mpsc::Sender<Output>,
}

impl WatchTask {
    /// Responds once the broker has, and then sends updates for `request`, or hints without one.
    pub(crate) async fn run(mut self, opened: oneshot::Receiver<Command>, request: Option<WatchRequest>) {
        if let Err(error) = response(opened).await {
            return self.emit(Output::Refusal(error)).await;
        }
        let Some(request) = request else {
            self.send_small(frames::simple(self.unchanged.clone())).await;
            return self.send_hints().await;
        };
        let shares = self.share(request);
        match self.respond(&shares).await {
            Ok(list) => self.send_updates(&shares, list).await,
            // The client still relies on its watch, and does not open it again before its next poll.
            Err(error) if self.is_repeated => {
                self.send_small(frames::error(self.unchanged.request_id, error.code, error.text)).await;
                self.wait(&mut FOLLOW_UPS[1..].iter()).await;
                self.send_hints().await;
            }
            Err(error) => self.emit(Output::Refusal(error)).await,
        }
    }

    async fn send_hints(&mut self) {
        // The first hint covers the topics that were created since the client listed.
        let mut follow_ups = FOLLOW_UPS[..1].iter();
        loop {
            self.send_small(hint_frame(self.unchanged.watcher_id)).await;
            sleep(HINT_INTERVAL).await;
            self.wait(&mut follow_ups).await;
        }
    }

    fn share(&self, request: WatchRequest) -> Shares {
        let SharedWatches { names, lists, permissions } = &self.gateway.watches;
        let key = (request.request.namespace.clone(), request.request.mode, self.broker);
        Shares {
            names: names.get_or(key.clone(), Latest::default),
            list: lists.get_or((request.clone(), self.broker), Latest::default),
            permission: permissions.get_or((key, self.identity.clone()), Latest::default),
            request,
        }
    }

    async fn send_updates(&mut self, shares: &Shares, mut list: Arc<ListResponse>) {
        let mut follow_ups = FOLLOW_UPS[..1].iter();
        loop {
            let since = self.wait(&mut follow_ups).await;
            let start = Instant::now();
            match self.update(shares, &list, since).await {
                Ok(now) => list = now,
                Err(WatchError::Listing(error @ ListError::UnwatchablePattern { .. })) => {
                    warn!(%error, "ending a topic watch");
                    return self.emit(Output::Unwatchable).await;
                }
                Err(error) => {
                    warn!(namespace = %shares.request.request.namespace, error = RequestError::from(error).text,
                    "failed to refresh a watched topic list; the watcher keeps the previous list");
                }
            }
            sleep((start.elapsed() * INTERVAL_FACTOR).clamp(HINT_INTERVAL, FOLLOW_UPS[1])).await;
        }
    }

    /// Waits for a change, the next follow-up or the renewal. Returns the time from which another's listing will do.
    async fn wait(&mut self, follow_ups: &mut std::slice::Iter<'static, Duration>) -> Instant {
        let renewal = self.gateway.listing.config().watch_renewal;
        let (start, delay) = (Instant::now(), follow_ups.next().map_or(renewal, |delay| renewal.min(*delay)));
        tokio::select! {
            () = self.topic_changes.notified() => {}
            Ok(()) = self.lister_changes.changed() => {}
            () = sleep(delay) => return start + delay / 2,
        }
        *follow_ups = FOLLOW_UPS.iter();
        Instant::now()
    }

    /// Sends the first list, and returns it.
    async fn respond(&self, shares: &Shares) -> Result<Arc<ListResponse>, RequestError> {
        let list = self.list(&shares.request, &self.request_names(shares).await?, true).await?;
        let success =
            CommandWatchTopicListSuccess { topics_hash: list.hash.clone(), ..self.unchanged.clone() };
        if success == self.unchanged {
            self.send_small(frames::simple(success)).await;
        } else {
            let turn = Arc::clone(&self.responding).acquire_owned().await;
            let memory = self.gateway.listing.reserve_memory(list.topics.bytes()).await?;
            let frame = frames::with_names(success, 3, list.topics.iter(), memory);
            if frame.head.len() > self.max_frame_bytes {
                return Err(RequestError::not_allowed(format!(
                    "the topic list exceeds the {} bytes that clients accept; narrow the pattern",
                    self.max_frame_bytes
                )));
            }
            self.send(frame, turn).await;
        }
        Ok(list)
    }

    /// Sends the difference from `before`, if any, and returns the current list.
    async fn update(
        &self,
        shares: &Shares,
        before: &Arc<ListResponse>,
        since: Instant,
    ) -> Result<Arc<ListResponse>, WatchError> {
        let list = async {
            let (_, listed) = shares.names.since(since, self.request_names(shares)).await?;
            self.list(&shares.request, &listed, false).await
        };
        let (_, now) = shares.list.since(since, list).await?;
        // Keeping the shared list frees this watch's own copy.
        let Some(change) = ListChange::between(before, &now) else { return Ok(now) };
        shares.permission.since(since, async { self.request_names(shares).await.map(drop) }).await?;
        let turn = Arc::clone(&self.responding).acquire_owned().await;
        let memory =
            self.gateway.listing.reserve_memory(change.max_bytes().min(self.max_frame_bytes)).await?;
        self.send(update_frame(self.unchanged.watcher_id, &change, self.max_frame_bytes), (turn, memory))
            .await;
        Ok(now)
    }

    /// Lists the names as the client would, so the broker authorizes it.
    async fn request_names(&self, shares: &Shares) -> Result<Listed, RequestError> {
        let (began, names) =
            (Instant::now(), self.gateway.topics.request(&shares.request.request, self.broker));
        let (sender, receiver) = oneshot::channel();
        self.emit(Output::Request(names.command(0), sender)).await;
        let listed = match response(receiver).await? {
            Command::GetTopicsOfNamespaceResponse(listed) => listed,
            other => return Err(unexpected(&other)),
        };
        shares.permission.set(began, ());
        self.gateway.topics.apply(names, listed).await
    }

    async fn list(
        &self,
        request: &WatchRequest,
        listed: &Listed,
        is_first: bool,
    ) -> Result<Arc<ListResponse>, WatchError> {
        let listing = &self.gateway.listing;
        let list = |index| listing.list_watched(request, is_first, index);
        listed.serve(listing.watch_needs_properties(request), list).await.map(Arc::new)
    }

    async fn send_small(&self, frame: OutboundFrame) {
        self.send(frame, Arc::clone(&self.responding).acquire_owned().await).await;
    }

    /// Sends a frame that holds `guard` until it has been written.
    async fn send(&self, frame: OutboundFrame, guard: impl Send + 'static) {
        let (sender, written) = oneshot::channel();
        self.emit(Output::Frame(frames::attach_guard(frame, (guard, sender)).head, written)).await;
    }

    async fn emit(&self, output: Output) {
        // This fails only if the watch has ended, and the task is then being aborted.
        let _ended = self.output.send(output).await;
    }
}

async fn response(receiver: oneshot::Receiver<Command>) -> Result<Command, RequestError> {
    match timeout(TIMEOUT, receiver).await {
        Ok(Ok(Command::Error(error))) => Err(RequestError::new(error.error(), error.message)),
        Ok(Ok(response)) => Ok(response),
        _ => Err(unavailable("the broker did not list the topics in time")),
    }
}
