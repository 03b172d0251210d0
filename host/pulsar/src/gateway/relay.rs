//! The protocol state of a relayed connection: which frames pass unchanged, and what happens to the others.

mod subscribe;
mod watch;

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};
use weir_listing::Client;
use weir_pipeline::PartialBatches;
use weir_wire::pulsar::command::{
    Command, CommandAck, CommandAuthChallenge, CommandAuthResponse, CommandCloseConsumer,
    CommandCloseProducer, CommandConnect, CommandConnected, CommandError, CommandFlow,
    CommandGetLastMessageId, CommandGetLastMessageIdResponse, CommandGetTopicsOfNamespace,
    CommandGetTopicsOfNamespaceResponse, CommandLookupTopic, CommandLookupTopicResponse, CommandMessage,
    CommandSeek, CommandSend, CommandSendError, CommandSendReceipt, CommandSubscribe, CommandSuccess,
    CommandTopicMigrated, CommandUnsubscribe, CommandWatchTopicList, CommandWatchTopicListClose,
    CommandWatchTopicListSuccess, CommandWatchTopicUpdate, ResourceType,
};
use weir_wire::pulsar::frame::Header;
use weir_wire::pulsar::{Frame, Limits, NO_REQUEST, ServerError, entry};

use self::subscribe::HeldFrame;
use self::watch::{WatchEvent, Watchers};
use super::acks::{Acks, position};
use super::admission::Admitted;
use super::consumer::{Consumer, ConsumerEvent};
use super::listing::{self, ListingEvent, Listings, PendingListing};
use super::login::Login;
use super::memory::Memory;
use super::queue::{Received, unacked};
use super::stream::{Inbound, Outbound, Route};
use super::{Gateway, lookup, tail};
use crate::client_kind::ClientKind;
use crate::errors::{ConnectionError, RequestError};

/// Maximum number of side connections for one client connection.
const MAX_SIDE_CONNECTIONS: usize = 8;

/// The request id of the gateway's own requests on a client's connection. Their responses are dropped.
const OWN_REQUEST: u64 = NO_REQUEST - 1;

/// The result of a job.
#[derive(Default)]
pub(super) struct Event {
    /// The response to a client's request.
    response: Option<Command>,
    /// The id and serial number of a consumer, and the result for it.
    consumer: Option<(u64, u64, ConsumerEvent)>,
    /// The serial number of a new consumer, and the result of a step of its admission.
    admitted: Option<(u64, Admitted)>,
    listing: Option<ListingEvent>,
    watch: Option<Box<WatchEvent>>,
}

/// A client's request whose response the gateway needs.
enum Request {
    Lookup(Box<CommandLookupTopic>),
    Listing(Box<PendingListing>),
    Subscribe(Consumer),
    Unsubscribe(u64),
    LastMessageId(u64),
}

/// The state of one connection.
pub(super) struct Relay {
    gateway: Arc<Gateway>,
    pub(super) login: Login,
    kind: ClientKind,
    /// It has a role only once the broker has accepted it.
    client: Client,
    /// The limits for the client's frames, once the broker has accepted it.
    pub(super) client_limits: Option<Limits>,
    /// The requests by the ids that the broker sees.
    requests: HashMap<u64, Request>,
    /// The number of requests that a job will answer.
    answering: usize,
    /// The new consumers that wait for a job, by serial number.
    admitting: HashMap<u64, (Consumer, HeldFrame)>,
    consumers: HashMap<u64, Consumer>,
    /// The filtered consumers that may have something to do.
    changed: HashSet<u64>,
    side_connections: Arc<Semaphore>,
    listings: Listings,
    watchers: Watchers,
    /// The number of SENDs without a response.
    pub(super) unconfirmed: u64,
    pub(super) memory: Arc<Memory>,
    pub(super) jobs: JoinSet<Event>,
    pub(super) to_client: Outbound,
    pub(super) to_broker: Outbound,
}

impl Relay {
    /// Starts to relay a connection by forwarding its CONNECT.
    pub(super) fn new(gateway: Arc<Gateway>, login: Login, client: Client, broker: SocketAddr) -> Self {
        let mut to_broker = Outbound::default();
        to_broker.send(login.credentials.connect.clone());
        Self {
            kind: ClientKind::of(&login.credentials.connect),
            login,
            client,
            client_limits: None,
            requests: HashMap::new(),
            answering: 0,
            admitting: HashMap::new(),
            consumers: HashMap::new(),
            changed: HashSet::new(),
            side_connections: Arc::new(Semaphore::new(MAX_SIDE_CONNECTIONS)),
            listings: Listings::new(broker, OWN_REQUEST),
            watchers: Watchers::new(),
            unconfirmed: 0,
            memory: Arc::new(Memory::new(Arc::clone(&gateway.held_bytes), &gateway.limits)),
            jobs: JoinSet::new(),
            to_client: Outbound::default(),
            to_broker,
            gateway,
        }
    }

    /// Processes what has arrived from the client.
    pub(super) fn read_client(&mut self, inbound: &mut Inbound) -> Result<(), ConnectionError> {
        loop {
            let route = |header: &Header<'_>| match header.number {
                _ if self.client_limits.is_none() => Route::Decode,
                CommandAck::TYPE
                | CommandAuthResponse::TYPE
                | CommandCloseConsumer::TYPE
                | CommandConnect::TYPE
                | CommandFlow::TYPE
                | CommandGetLastMessageId::TYPE
                | CommandGetTopicsOfNamespace::TYPE
                | CommandLookupTopic::TYPE
                | CommandSeek::TYPE
                | CommandSubscribe::TYPE
                | CommandUnsubscribe::TYPE
                | CommandWatchTopicList::TYPE
                | CommandWatchTopicListClose::TYPE => Route::Decode,
                number => {
                    self.unconfirmed += u64::from(number == CommandSend::TYPE);
                    Route::Relay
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
                Some((_, bytes)) => self.to_broker.forward(&bytes),
                None => return Ok(()),
            }
        }
    }

    fn client_command(&mut self, command: Command, bytes: &[u8]) {
        match command {
            Command::AuthResponse(response) => return self.login.receive(response),
            Command::LookupTopic(lookup) => {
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
            Command::Unsubscribe(request) => {
                return self.request(
                    request.request_id,
                    Ok(Request::Unsubscribe(request.consumer_id)),
                    bytes,
                );
            }
            Command::GetLastMessageId(request) => {
                return self.request(
                    request.request_id,
                    Ok(Request::LastMessageId(request.consumer_id)),
                    bytes,
                );
            }
            Command::CloseConsumer(CommandCloseConsumer { consumer_id, .. }) => {
                self.close_consumer(consumer_id);
                self.requests.retain(|_, request| !matches!(request, Request::Subscribe(consumer) if consumer.id == consumer_id));
            }
            Command::Flow(flow) => {
                // The broker ignores permits for a consumer that it has not accepted yet.
                let Some(consumer) = self.consumers.get_mut(&flow.consumer_id) else { return };
                if let Some(filtered) = consumer.filtered(&self.gateway, &self.memory) {
                    filtered.queue.grant(flow.message_permits);
                    self.changed.insert(flow.consumer_id);
                    return;
                }
                consumer.relayed_permits =
                    consumer.relayed_permits.saturating_add(flow.message_permits.into());
            }
            Command::Ack(ack) => {
                let translated = match self.consumers.get_mut(&ack.consumer_id) {
                    Some(consumer) => consumer
                        .filtered(&self.gateway, &self.memory)
                        .and_then(|filtered| filtered.acks.translate(&ack)),
                    // Nothing is known about the numbering of its batches.
                    None => Acks::new(PartialBatches::Rewritten).translate(&ack),
                };
                if let Some(translated) = translated {
                    translated.to_broker.into_iter().for_each(|ack| self.to_broker.send(ack));
                    return translated
                        .to_client
                        .into_iter()
                        .for_each(|response| self.to_client.send(response));
                }
            }
            Command::Seek(mut seek) => {
                // The ack set would be in the numbering of a rewritten batch.
                if let Some(consumer) = self.consumers.get_mut(&seek.consumer_id)
                    && consumer.form == PartialBatches::Rewritten
                    && consumer.filtered(&self.gateway, &self.memory).is_some()
                    && let Some(id) = &mut seek.message_id
                {
                    id.ack_set.clear();
                    return self.to_broker.send(seek);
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
        let error = match request {
            Ok(Request::Subscribe(_)) if self.consumers.len() >= limit => RequestError::not_allowed(format!(
                "too many consumers on this connection; the limit is {limit}"
            )),
            Ok(_) if !self.has_room_for_request() => RequestError::new(
                ServerError::TooManyRequests,
                format!("too many pending requests; the limit is {limit}"),
            ),
            Ok(_) if self.requests.contains_key(&id_at_broker) => {
                RequestError::not_allowed(format!("request id {id_at_broker} is in use"))
            }
            Ok(request) => {
                self.requests.insert(id_at_broker, request);
                return self.to_broker.forward(bytes);
            }
            Err(error) => error,
        };
        self.refuse(request_id, error);
    }

    fn has_room_for_request(&self) -> bool {
        self.requests.len() + self.answering < self.gateway.limits.handles_per_connection
    }

    fn refuse(&mut self, request_id: u64, error: RequestError) {
        self.to_client.send(CommandError { request_id, error: error.code.into(), message: error.text });
    }

    /// Processes what has arrived from the broker.
    pub(super) fn read_broker(&mut self, inbound: &mut Inbound) -> Result<(), ConnectionError> {
        let mut delivered = (0, 0);
        loop {
            let route = |header: &Header<'_>| match header.number {
                CommandMessage::TYPE => {
                    let Some((command, messages)) =
                        header.message().zip(entry::declared_messages(header.entry))
                    else {
                        return Route::Decode;
                    };
                    let Some(consumer) = self.consumers.get_mut(&command.consumer_id) else {
                        return Route::Decode;
                    };
                    if consumer.filtered(&self.gateway, &self.memory).is_some() {
                        return Route::Decode;
                    }
                    let charged = unacked(&command, messages).count(messages);
                    consumer.relayed_permits -= i64::from(charged);
                    delivered = (delivered.0 + u64::from(charged), delivered.1 + header.entry_len as u64);
                    Route::Relay
                }
                CommandSendReceipt::TYPE | CommandSendError::TYPE => {
                    self.unconfirmed = self.unconfirmed.saturating_sub(1);
                    Route::Relay
                }
                CommandAuthChallenge::TYPE
                | CommandCloseConsumer::TYPE
                | CommandCloseProducer::TYPE
                | CommandConnected::TYPE
                | CommandError::TYPE
                | CommandGetLastMessageIdResponse::TYPE
                | CommandGetTopicsOfNamespaceResponse::TYPE
                | CommandLookupTopicResponse::TYPE
                | CommandSuccess::TYPE
                | CommandTopicMigrated::TYPE
                | CommandWatchTopicListSuccess::TYPE
                | CommandWatchTopicUpdate::TYPE => Route::Decode,
                _ => Route::Relay,
            };
            let next = inbound.next(&mut self.to_client, route);
            match next.map_err(|error| {
                ConnectionError::Violation(format!("invalid frame from the broker: {error}"))
            })? {
                Some((Frame::Payload(Command::Message(command), entry), bytes)) => {
                    self.message(command, entry, &bytes);
                }
                Some((Frame::Simple(command), bytes)) => self.broker_command(command, &bytes),
                Some((_, bytes)) => self.to_client.forward(&bytes),
                None => break,
            }
        }
        if delivered.0 > 0 {
            self.gateway.metrics.delivered_messages.inc_by(delivered.0);
            self.gateway.metrics.delivered_bytes.inc_by(delivered.1);
        }
        Ok(())
    }

    fn message(&mut self, command: CommandMessage, entry: Bytes, bytes: &[u8]) {
        // An entry for a closed consumer must not pass unfiltered. The broker delivers it again.
        let Some(consumer) = self.consumers.get_mut(&command.consumer_id) else { return };
        let (id, entry) = (command.consumer_id, Received::new(command, entry));
        if let Some(filtered) = consumer.filtered(&self.gateway, &self.memory) {
            filtered.receive(entry);
            self.changed.insert(id);
        } else {
            consumer.relayed_permits -= i64::from(entry.charged());
            self.to_client.forward(bytes);
        }
    }

    fn broker_command(&mut self, command: Command, bytes: &[u8]) {
        let Some(command) = self.offer_to_watches(command) else { return };
        match command {
            Command::AuthChallenge(_) => self.login.broker_challenged(),
            Command::Connected(mut connected) => {
                self.client.role.clone_from(&self.login.role);
                info!(client = self.client.version, role = self.client.role.as_deref(), "connected");
                let max_message_size = connected.max_message_size.and_then(|size| usize::try_from(size).ok());
                self.client_limits = Some(max_message_size.map_or_else(Limits::default, Limits::server));
                // Scalable topics would pass unfiltered. Re-encoding also clears the flags that weir does not know.
                if let Some(flags) = &mut connected.feature_flags {
                    (flags.supports_scalable_topics, flags.supports_tc_metadata_discovery) = (None, None);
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
                Some(Request::Subscribe(consumer)) => return self.subscribed(consumer, bytes),
                Some(Request::Unsubscribe(id)) => {
                    self.consumers.remove(&id);
                    self.release_id(id);
                }
                _ => {}
            },
            Command::Error(error) if self.client_limits.is_none() => {
                info!(reason = error.message, "the broker refused the connection");
            }
            Command::Error(error) => match self.requests.remove(&error.request_id) {
                Some(Request::Subscribe(consumer)) => self.release_id(consumer.id),
                Some(Request::Listing(listing)) => {
                    return self.to_client.send(CommandError { request_id: listing.request_id, ..error });
                }
                _ => {}
            },
            Command::CloseConsumer(mut close) => {
                if !self.close_consumer(close.consumer_id) {
                    return;
                }
                let url = &self.gateway.cluster.url;
                url.align(&mut close.assigned_broker_service_url, &mut close.assigned_broker_service_url_tls);
                return self.to_client.send(close);
            }
            Command::CloseProducer(mut close) => {
                let url = &self.gateway.cluster.url;
                url.align(&mut close.assigned_broker_service_url, &mut close.assigned_broker_service_url_tls);
                return self.to_client.send(close);
            }
            Command::TopicMigrated(migrated) => return self.migrated(&migrated),
            Command::LookupTopicResponse(response) => {
                // A response that is not rewritten would lead the client to the broker.
                let Some(Request::Lookup(request)) = self.requests.remove(&response.request_id) else {
                    return;
                };
                let (gateway, credentials) = (Arc::clone(&self.gateway), self.login.credentials.clone());
                return self.answer(async move {
                    (lookup::complete(&gateway.cluster, &credentials, *request, response).await.into(), None)
                });
            }
            Command::GetTopicsOfNamespaceResponse(response) => {
                // The broker's own list must never reach the client.
                if let Some(Request::Listing(pending)) = self.requests.remove(&response.request_id) {
                    let limits = self.client_limits.unwrap_or_default();
                    self.listing_job(self.listings.complete(&self.gateway, *pending, response, limits.frame));
                }
                return;
            }
            Command::GetLastMessageIdResponse(response) => {
                if let Some(Request::LastMessageId(id)) = self.requests.remove(&response.request_id) {
                    return self.last_message_id(id, response);
                }
            }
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
            ResourceType::Consumer => {
                self.close_consumer(id);
                self.release_id(id);
                self.to_client.send(CommandCloseConsumer {
                    consumer_id: id,
                    request_id,
                    ..Default::default()
                });
            }
        }
    }

    fn last_message_id(&mut self, id: u64, mut response: CommandGetLastMessageIdResponse) {
        let end = position(&response.last_message_id);
        // An empty topic has a negative id.
        let consumer = self.consumers.get_mut(&id).filter(|_| (end.ledger | end.entry).cast_signed() >= 0);
        let search = |consumer: &mut Consumer| {
            Some((
                consumer.serial,
                consumer.filtered(&self.gateway, &self.memory)?.search(&self.login.credentials)?,
            ))
        };
        let Some((serial, (search, generations))) = consumer.and_then(search) else {
            return self.to_client.send(response);
        };
        if let Some(known) = search.known.filter(|known| known.end == end) {
            known.apply(&mut response);
            return self.to_client.send(response);
        }
        self.answer(async move {
            let found = tokio::time::timeout(tail::TIMEOUT, search.run(end)).await;
            let found = found
                .map_err(|_elapsed| "timed out".to_owned())
                .and_then(|found| found.map_err(|error| error.text));
            let tail = found.inspect_err(|error| debug!(error, "cannot find the last accepted message")).ok();
            tail.inspect(|tail| tail.apply(&mut response));
            (response.into(), tail.map(|tail| (id, serial, ConsumerEvent::Tail(tail, generations))))
        });
    }

    /// Runs a job that answers a request and may open a side connection.
    fn answer(
        &mut self,
        job: impl Future<Output = (Command, Option<(u64, u64, ConsumerEvent)>)> + Send + 'static,
    ) {
        let side_connections = Arc::clone(&self.side_connections);
        self.answering += 1;
        self.jobs.spawn(async move {
            let _permit = side_connections.acquire().await;
            let (response, consumer) = job.await;
            Event { response: Some(response), consumer, ..Event::default() }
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
            self.watch_event(*event);
        }
        if let Some((serial, result)) = event.admitted {
            self.admitted(serial, result);
        }
        if let Some(response) = event.response {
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

    /// Lets the filtered consumers react to what has been processed. Their acknowledgements and permits are thus
    /// coalesced over a whole read.
    pub(super) fn advance(&mut self) -> Result<(), ConnectionError> {
        for id in self.changed.drain() {
            let Some(consumer) = self.consumers.get_mut(&id) else { continue };
            let serial = consumer.serial;
            let Some(filtered) = consumer.filtered(&self.gateway, &self.memory) else { continue };
            let event = move |event| Event { consumer: Some((id, serial, event)), ..Event::default() };
            let outbound = (&mut self.to_client, &mut self.to_broker);
            filtered.advance(outbound, &self.login.credentials, &mut self.jobs, event);
            if filtered.queue.must_reconnect() {
                let reason = "a consumer needs its entries again: it exceeded limits.pending-deliveries while paused, or the broker \
 rewound in the middle of a chunked message";
                return Err(ConnectionError::Violation(reason.to_owned()));
            }
        }
        Ok(())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.gateway.listing.remove_connection(self.client.connection);
    }
}
