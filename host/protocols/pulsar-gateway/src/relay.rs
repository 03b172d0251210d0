//! The protocol state of a relayed connection: which frames pass unchanged, and what happens to the others.

mod commands;
mod consuming;
mod runs;
mod scalable;
mod seeking;
mod subscribe;
mod unsubscribe;
mod watch;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};
use weir_filter::Policy;
use weir_listing::Client;
use weir_pulsar_common::{ClientKind, ConnectionError, RequestError};
use weir_wire::pulsar::command::{
    Command, CommandAck, CommandCloseConsumer, CommandCloseProducer, CommandError, CommandLookupTopic,
    CommandPing, CommandSend, CommandSuccess, CommandTopicMigrated, ResourceType,
};
use weir_wire::pulsar::frame::Header;
use weir_wire::pulsar::{Frame, Limits, NO_REQUEST, ServerError};

use self::commands::{Handling, handling};
use self::seeking::{HeldSeek, PendingSeek, Seeks};
use self::subscribe::{HeldFrame, StrayAcks};
use self::watch::{WatchEvent, Watchers};
use crate::Gateway;
use crate::cluster::index_acks::IndexAckSupport;
use crate::cluster::lookup;
use crate::delivery::admission::Admitted;
use crate::delivery::consumer::Consumer;
use crate::delivery::filtered::ConsumerEvent;
use crate::delivery::memory::Memory;
use crate::listing::{self, ListingEvent, Listings, PendingListing};
use crate::login::Login;
use crate::stream::{Inbound, Outbound, Route};

/// Maximum number of side connections for one client connection.
const MAX_SIDE_CONNECTIONS: usize = 8;

/// Time allowed for a job that answers a request, including its wait for a side connection. Clients wait 30 seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);

/// The request id of the gateway's own requests on a client's connection. Their responses are dropped.
const OWN_REQUEST: u64 = NO_REQUEST - 1;

/// The result of a job.
#[derive(Default)]
pub(super) struct Event {
    /// The id of a client's request, and the response.
    response: Option<(u64, Command)>,
    /// The id and serial number of a consumer, and the result for it.
    consumer: Option<(u64, u64, ConsumerEvent)>,
    /// The serial number of a new consumer, and the result of a step of its admission.
    admitted: Option<(u64, Admitted)>,
    /// The id and serial number of an outdated consumer, and the policy under which it may go on.
    rechecked: Option<(u64, u64, Option<Policy>)>,
    seek: Option<Box<HeldSeek>>,
    listing: Option<ListingEvent>,
    watch: Option<Box<WatchEvent>>,
    unsubscribe: Option<Box<unsubscribe::Decided>>,
}

/// A client's request whose response the gateway needs.
enum Request {
    Lookup(Box<CommandLookupTopic>),
    Listing(Box<PendingListing>),
    /// With the frame, unless this is already its [repetition](Relay::subscribe_failed).
    Subscribe(Box<Consumer>, Option<Bytes>),
    Unsubscribe(u64),
    Seek(PendingSeek),
    LastMessageId(u64),
    /// The gateway's own GET_LAST_MESSAGE_ID, with the id and serial number of the consumer.
    Positions(u64, u64),
}

/// The state of one connection.
pub(super) struct Relay {
    gateway: Arc<Gateway>,
    pub(super) login: Login,
    pub(super) broker: SocketAddr,
    /// The number of the gateway's own PINGs that the broker has yet to answer.
    own_pings: u32,
    /// When the broker last sent a PING, unless the client has sent anything since.
    pub(super) pinged_at: Option<Instant>,
    kind: ClientKind,
    /// It has a role only once the broker has accepted it.
    client: Client,
    /// The limits for the client's frames, once the broker has accepted it.
    pub(super) client_limits: Option<Limits>,
    /// The requests by the ids that the broker sees.
    requests: HashMap<u64, Request>,
    /// The number of requests that a job will answer.
    answering: usize,
    /// The ids of those among them that the broker has answered.
    held_answers: HashSet<u64>,
    /// The new consumers that wait for a job, by serial number.
    admitting: HashMap<u64, (Consumer, HeldFrame)>,
    /// The admissions that wait for the gateway's own lookups, by the ids of those.
    permissions: HashMap<u64, oneshot::Sender<Result<(), RequestError>>>,
    /// Boxed, because up to half of the slots are empty.
    consumers: HashMap<u64, Box<Consumer>>,
    stray_acks: StrayAcks,
    seeks: Seeks,
    /// The filtered consumers that may have something to do.
    changed: HashSet<u64>,
    /// Those whose entries wait because the client's output is backed up. The broker is not read until they are done.
    backed_up: BTreeSet<u64>,
    side_connections: Arc<Semaphore>,
    index_acks: Arc<IndexAckSupport>,
    listings: Listings,
    watchers: Watchers,
    /// The number of SENDs without a response.
    pub(super) unconfirmed: u64,
    pub(super) memory: Arc<Memory>,
    pub(super) jobs: JoinSet<Event>,
    pub(super) to_client: Outbound,
    pub(super) to_broker: Outbound,
}

fn encode(command: impl Into<Command>) -> Bytes {
    let mut bytes = bytes::BytesMut::new();
    weir_wire::pulsar::frame::encode_with_payload(&command.into(), &[], &mut bytes);
    bytes.freeze()
}

/// Returns the route of a command that only its type decides. One that is not classified passes, with a warning.
#[inline]
fn route_by_type(gateway: &Gateway, number: i32) -> Route {
    match handling(number) {
        Some(Handling::Relay) => Route::Relay,
        Some(Handling::Decode | Handling::Screen) => Route::Decode,
        None => {
            gateway.unclassified.record(number);
            Route::Relay
        }
    }
}

impl Relay {
    /// Starts to relay a connection by forwarding its CONNECT.
    pub(super) fn new(gateway: Arc<Gateway>, login: Login, client: Client, broker: SocketAddr) -> Self {
        let mut to_broker = Outbound::default();
        to_broker.send(login.credentials.connect.clone());
        Self {
            kind: ClientKind::of(&login.credentials.connect),
            login,
            broker,
            own_pings: 0,
            pinged_at: None,
            client,
            client_limits: None,
            requests: HashMap::new(),
            answering: 0,
            held_answers: HashSet::new(),
            admitting: HashMap::new(),
            permissions: HashMap::new(),
            consumers: HashMap::new(),
            stray_acks: StrayAcks::default(),
            seeks: Seeks::default(),
            changed: HashSet::new(),
            backed_up: BTreeSet::new(),
            side_connections: Arc::new(Semaphore::new(MAX_SIDE_CONNECTIONS)),
            listings: Listings::new(broker, OWN_REQUEST),
            index_acks: Arc::default(),
            watchers: Watchers::new(),
            unconfirmed: 0,
            memory: Arc::new(Memory::new(Arc::clone(&gateway.memory), &gateway.limits)),
            jobs: JoinSet::new(),
            to_client: Outbound::default(),
            to_broker,
            gateway,
        }
    }

    /// Sends a PING whose PONG does not reach the client. The handshake has a time limit instead.
    pub(super) fn ping_broker(&mut self) {
        if self.client_limits.is_some() {
            self.own_pings += 1;
            self.to_broker.send(CommandPing {});
        }
    }

    /// Processes what has arrived from the client.
    pub(super) fn read_client(&mut self, inbound: &mut Inbound) -> Result<(), ConnectionError> {
        loop {
            let route = |header: &Header<'_>| match header.number {
                _ if self.client_limits.is_none() => Route::Decode,
                CommandAck::TYPE => {
                    let Some(id) = header.acknowledging_consumer() else { return Route::Decode };
                    let Some(consumer) = self.consumers.get_mut(&id) else {
                        if header.acknowledges_into_batch() {
                            self.stray_acks.add(id);
                        }
                        return Route::Decode;
                    };
                    if consumer.filtered(&self.gateway, &self.memory).is_some() {
                        return Route::Decode;
                    }
                    if header.acknowledges_into_batch() {
                        consumer.acknowledged_into_batch(&self.gateway);
                    }
                    Route::Relay
                }
                number => {
                    self.unconfirmed += u64::from(number == CommandSend::TYPE);
                    route_by_type(&self.gateway, number)
                }
            };
            match inbound
                .next(&mut self.to_broker, route)
                .map_err(|error| ConnectionError::Violation(error.to_string()))?
            {
                Some((Frame::Simple(Command::Connect(_)), _)) => {
                    return Err(ConnectionError::Violation("received a second CONNECT".into()));
                }
                // Until the peer has shown that it is a broker and accepts the client, nothing else may reach it.
                Some((frame, _))
                    if self.client_limits.is_none()
                        && !matches!(
                            frame,
                            Frame::Simple(Command::AuthResponse(_) | Command::Ping(_) | Command::Pong(_))
                        ) =>
                {
                    return Err(ConnectionError::Violation("received a request before CONNECTED".into()));
                }
                Some((Frame::Simple(command), bytes)) => self.client_command(command, &bytes),
                Some((Frame::Unknown(number), bytes)) if handling(number) == Some(Handling::Screen) => {
                    self.scalable_request(number, &bytes)?;
                }
                Some((_, bytes)) => self.to_broker.forward(&bytes),
                None => return Ok(()),
            }
        }
    }

    fn client_command(&mut self, command: Command, bytes: &[u8]) {
        match command {
            Command::AuthResponse(response) => return self.login.receive(response),
            Command::LookupTopic(mut lookup) => {
                // It is the gateway that connects to the broker, so its choice counts.
                let renamed = self.gateway.cluster.listener_name.clone().map(|name| {
                    lookup.advertised_listener_name = Some(name);
                    encode(lookup.clone())
                });
                let bytes = renamed.as_deref().unwrap_or(bytes);
                return self.request(lookup.request_id, Ok(Request::Lookup(Box::new(lookup))), bytes);
            }
            Command::GetTopicsOfNamespace(request) => {
                let request_id = request.request_id;
                let pending = self.listings.begin(&self.gateway, &self.client, request, bytes.len());
                let frame = pending.as_ref().map(|pending| pending.frame()).unwrap_or_default();
                return self.request(request_id, pending.map(Request::Listing), &frame);
            }
            Command::WatchTopicList(request) => return self.watch(request),
            Command::WatchTopicListClose(request) => return self.close_watch(&request),
            Command::Subscribe(request) => return self.subscribe(request, bytes),
            Command::Unsubscribe(request) => return self.unsubscribe(request),
            Command::GetLastMessageId(request) => {
                return self.request(
                    request.request_id,
                    Ok(Request::LastMessageId(request.consumer_id)),
                    bytes,
                );
            }
            Command::CloseConsumer(CommandCloseConsumer { consumer_id, .. }) => {
                self.before_close(consumer_id);
                self.seeks.forget(consumer_id);
                self.close_consumer(consumer_id);
                self.requests.retain(|_, request| !matches!(request, Request::Subscribe(consumer, _) if consumer.id == consumer_id));
            }
            Command::Flow(flow) => return self.flow(flow.consumer_id, flow.message_permits, bytes),
            Command::Ack(ack) => return self.acknowledge(ack, bytes),
            Command::Seek(seek) => return self.seek(seek),
            Command::RedeliverUnacknowledgedMessages(request) => {
                let filtered = self.filtered(request.consumer_id);
                if filtered.is_some_and(|filtered| !filtered.redeliver(&request)) {
                    return;
                }
            }
            _ => {}
        }
        self.to_broker.forward(bytes);
    }

    /// Forwards a request and remembers it until the broker responds.
    fn request(&mut self, request_id: u64, request: Result<Request, RequestError>, bytes: &[u8]) {
        let limit = self.gateway.limits.handles_per_connection;
        let id_at_broker = match &request {
            Ok(Request::Listing(listing)) => listing.own_id,
            _ => request_id,
        };
        let is_lookup = matches!(request, Ok(Request::Lookup(_)));
        let error = match request {
            Ok(Request::Subscribe(consumer, _)) if self.consumers.len() >= limit => {
                let reason = format!(
                    "too many consumers on this connection; the limit is {limit} (limits.handles-per-connection)"
                );
                self.gateway.bindings.refusals().refused(consumer.admission.applicant(), &reason);
                RequestError::temporary(reason)
            }
            Ok(_) if !self.has_room_for_request() => {
                RequestError::temporary(format!("too many pending requests; the limit is {limit}"))
            }
            Ok(_) if self.requests.contains_key(&id_at_broker) => {
                RequestError::not_allowed(format!("request id {id_at_broker} is in use"))
            }
            Ok(request) => {
                self.requests.insert(id_at_broker, request);
                return self.to_broker.forward(bytes);
            }
            Err(error) => error,
        };
        if is_lookup {
            return self.to_client.send(lookup::failed(request_id, error));
        }
        self.refuse(request_id, error);
    }

    fn has_room_for_request(&self) -> bool {
        self.requests.len() + self.answering < self.gateway.limits.handles_per_connection
    }

    fn refuse(&mut self, request_id: u64, error: RequestError) {
        self.to_client.send(CommandError { request_id, error: error.code.into(), message: error.text });
    }

    fn broker_command(&mut self, command: Command, bytes: &[u8]) {
        let Some(command) = self.offer_to_watches(command) else { return };
        let Some(command) = self.offer_to_admissions(command) else { return };
        match command {
            Command::ActiveConsumerChange(change) => {
                if let Some(filtered) = self.filtered(change.consumer_id) {
                    filtered.set_active(change.is_active());
                }
            }
            Command::AuthChallenge(_) => self.login.broker_challenged(),
            Command::Pong(_) if self.own_pings > 0 => {
                self.own_pings -= 1;
                return;
            }
            Command::Connected(mut connected) => {
                self.client.role.clone_from(&self.login.role);
                info!(client = self.client.version, role = self.client.role.as_deref(), "connected");
                let max_message_size = connected.max_message_size.and_then(|size| usize::try_from(size).ok());
                self.client_limits = Some(max_message_size.map_or_else(Limits::default, Limits::server));
                // Discovery would lead clients to the brokers. Re-encoding also clears the flags that weir does not know.
                if let Some(flags) = &mut connected.feature_flags {
                    flags.supports_tc_metadata_discovery = None;
                    self.listings.broker_offers_watches = flags.supports_topic_watchers();
                    // The gateway answers repeated watch requests itself, even if the broker is too old for that.
                    let watches =
                        Some(flags.supports_topic_watchers() && self.gateway.listing.offers_watches());
                    (flags.supports_topic_watchers, flags.supports_topic_watcher_reconcile) =
                        (watches, watches);
                }
                return self.to_client.send(connected);
            }
            Command::Success(CommandSuccess { request_id: OWN_REQUEST, .. })
            | Command::Error(CommandError { request_id: OWN_REQUEST, .. }) => return,
            Command::Success(CommandSuccess { request_id, .. }) => match self.requests.remove(&request_id) {
                Some(Request::Subscribe(consumer, _)) => return self.subscribed(*consumer, bytes),
                Some(Request::Seek(pending)) => self.sought(pending),
                Some(Request::Unsubscribe(id)) => {
                    if let Some(consumer) = self.consumers.remove(&id) {
                        // The job must outlive the connection.
                        let job = consumer.unsubscribed(Arc::clone(&self.gateway));
                        tokio::spawn(weir_tasks::contain_async("the removal of a record", job));
                    }
                    self.release_id(id);
                }
                _ => {}
            },
            Command::Error(error) if self.client_limits.is_none() => {
                info!(reason = error.message, "the broker refused the connection");
                // A broker that is starting answers like this.
                if error.error() == ServerError::ServiceNotReady
                    && self.kind.retries_only_unanswered_connect()
                {
                    return;
                }
            }
            Command::Error(error) => match self.requests.remove(&error.request_id) {
                Some(Request::Subscribe(consumer, frame)) => {
                    return self.subscribe_failed(*consumer, frame, error);
                }
                Some(Request::Positions(..)) => return,
                // Pulsar 3.0 and 4.0 follow the last id of a compacted topic with an error. The first answer counts.
                None if self.held_answers.contains(&error.request_id)
                    || self.is_positions_request(error.request_id) =>
                {
                    return;
                }
                Some(Request::Listing(listing)) => {
                    return self.to_client.send(CommandError { request_id: listing.request_id, ..error });
                }
                _ => {}
            },
            Command::CloseConsumer(mut close) => {
                if !self.close_consumer(close.consumer_id) {
                    return;
                }
                let (plain, tls) =
                    (&mut close.assigned_broker_service_url, &mut close.assigned_broker_service_url_tls);
                self.gateway.cluster.url.align(plain, tls);
                return self.to_client.send(close);
            }
            Command::CloseProducer(mut close) => {
                let (plain, tls) =
                    (&mut close.assigned_broker_service_url, &mut close.assigned_broker_service_url_tls);
                self.gateway.cluster.url.align(plain, tls);
                return self.to_client.send(close);
            }
            Command::TopicMigrated(migrated) => return self.migrated(&migrated),
            Command::LookupTopicResponse(response) => {
                // A response that is not rewritten would lead the client to the broker.
                let Some(Request::Lookup(request)) = self.requests.remove(&response.request_id) else {
                    return;
                };
                let (gateway, credentials) = (Arc::clone(&self.gateway), self.login.credentials.clone());
                return self.answer(response.request_id, |deadline| async move {
                    let lookup =
                        lookup::complete(&gateway.cluster, &credentials, *request, response, deadline);
                    (lookup.await.into(), None)
                });
            }
            Command::GetTopicsOfNamespaceResponse(response) => {
                // The broker's own list must never reach the client.
                if let Some(Request::Listing(pending)) = self.requests.remove(&response.request_id) {
                    let limits = self.client_limits.unwrap_or_default();
                    let (gateway, credentials) = (&self.gateway, self.login.credentials.clone());
                    self.listing_job(self.listings.complete(
                        gateway,
                        credentials,
                        *pending,
                        response,
                        limits.frame,
                    ));
                }
                return;
            }
            Command::GetLastMessageIdResponse(response) => match self.requests.remove(&response.request_id) {
                Some(Request::LastMessageId(id)) => return self.last_message_id(id, response),
                Some(Request::Positions(id, serial)) => return self.positions(id, serial, &response),
                _ => {}
            },
            _ => {}
        }
        self.to_client.forward(bytes);
    }

    /// Closes the producer or consumer, because the client would go to the other cluster directly.
    fn migrated(&mut self, migrated: &CommandTopicMigrated) {
        let (id, request_id) = (migrated.resource_id, NO_REQUEST);
        warn!(
            to = migrated.broker_service_url(),
            "a topic has migrated to another cluster; point its clients at a gateway for that cluster"
        );
        match migrated.resource_type() {
            ResourceType::Producer => self.to_client.send(CommandCloseProducer {
                producer_id: id,
                request_id,
                ..Default::default()
            }),
            ResourceType::Consumer => self.dismiss_consumer(id),
        }
    }

    /// Closes a consumer on both sides.
    fn dismiss_consumer(&mut self, id: u64) {
        self.close_consumer(id);
        self.release_id(id);
        self.notify_closed(id);
    }

    /// Tells the client that a consumer is closed, so that it subscribes again.
    fn notify_closed(&mut self, id: u64) {
        self.to_client.send(CommandCloseConsumer {
            consumer_id: id,
            request_id: NO_REQUEST,
            ..Default::default()
        });
    }

    /// Runs a job that answers a request and may open a side connection.
    ///
    /// The job must end by the deadline that it is given. Jobs start in order, so none waits beyond its own deadline.
    fn answer<F>(&mut self, request_id: u64, job: impl FnOnce(Instant) -> F)
    where
        F: Future<Output = (Command, Option<(u64, u64, ConsumerEvent)>)> + Send + 'static,
    {
        let job = job(Instant::now() + ANSWER_TIMEOUT);
        let side_connections = Arc::clone(&self.side_connections);
        self.answering += 1;
        self.held_answers.insert(request_id);
        self.jobs.spawn(async move {
            let _permit = side_connections.acquire().await;
            let (response, consumer) = job.await;
            Event { response: Some((request_id, response)), consumer, ..Event::default() }
        });
    }

    fn listing_job(&mut self, job: impl Future<Output = ListingEvent> + Send + 'static) {
        self.jobs.spawn(async { Event { listing: Some(job.await), ..Event::default() } });
    }

    /// Processes the result of a job.
    pub(super) fn handle(&mut self, event: Event) -> Result<(), ConnectionError> {
        match event.listing {
            Some(ListingEvent::Response(frame, written)) => {
                self.to_client.send_guarded(frame);
                self.listing_job(listing::await_written(Arc::clone(&self.gateway), written));
            }
            Some(ListingEvent::Written(result)) => result?,
            None => {}
        }
        if let Some(event) = event.watch {
            self.watch_event(*event)?;
        }
        if let Some(decided) = event.unsubscribe {
            self.unsubscribe_decided(*decided);
        }
        if let Some((serial, result)) = event.admitted {
            self.admitted(serial, result);
        }
        if let Some((id, serial, policy)) = event.rechecked {
            self.rechecked(id, serial, policy);
        }
        if let Some(seek) = event.seek {
            self.answering -= 1;
            self.release_seek(*seek);
        }
        if let Some((request_id, response)) = event.response {
            self.held_answers.remove(&request_id);
            self.answering -= 1;
            self.to_client.send(response);
        }
        if let Some((id, serial, event)) = event.consumer
            && let Some(consumer) = self.consumers.get_mut(&id).filter(|consumer| consumer.serial == serial)
            && let Some(filtered) = consumer.filtered(&self.gateway, &self.memory)
        {
            filtered.handle(event);
            self.changed.insert(id);
        }
        Ok(())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.gateway.listing.remove_connection(self.client.connection);
    }
}
