//! Side connections: short-lived connections on which the gateway makes requests of its own, with a client's
//! credentials or its own. Callers put a time limit on their work. A broker that falls silent is pinged, and then given up.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;
use tracing::warn;
use weir_net::watchdog::{Silence, Watchdog};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;
use weir_wire::pulsar::command::{
    Command, CommandLookupTopic, CommandLookupTopicResponse, CommandMessage, CommandPartitionedTopicMetadata,
    CommandPing, CommandPong, CommandSubscribe, LookupType, MetadataLookupType, SubType,
};
use weir_wire::pulsar::{Decoder, Frame, ServerError, frame};

use super::credentials::Credentials;
use super::{BrokerSocket, Cluster, unavailable, until};
use crate::stream::{BROKER_LIMITS, READ_BYTES};

/// Maximum number of redirects of one lookup. Beyond it, the lookup is rejected and the client retries.
const MAX_REDIRECTS: usize = 10;

/// Silence after which a broker is pinged, and the time allowed for its answer. Pulsar: `keepAliveIntervalSeconds`.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The same for the first request after an idle time. It leaves the caller time to use a new connection instead.
const RESUMED_KEEP_ALIVE: Duration = Duration::from_secs(2);

/// Time after which a write that has made no progress fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The lowest publish limit that is waited for. After a large entry, a broker reads nothing until its limit allows for it.
const MIN_BYTES_PER_SECOND: usize = 10_000;

/// A connection to a broker that has accepted its credentials. One request is in flight at a time.
pub(crate) struct SideConnection {
    broker: BrokerSocket,
    buffer: BytesMut,
    watchdog: Watchdog,
    /// Whether the watchdog has the interval [`RESUMED_KEEP_ALIVE`].
    is_resumed: bool,
    /// The size of the last entry that was stored, for which the broker may be throttling this connection.
    pub(super) recent_bytes: usize,
    /// As the broker states it, such as `Pulsar Server4.0.8`.
    pub(crate) server_version: String,
}

impl SideConnection {
    /// Takes a connection whose first request must be CONNECT.
    pub(crate) fn new(broker: BrokerSocket) -> Self {
        let watchdog = Watchdog::new(KEEP_ALIVE);
        Self {
            broker,
            buffer: BytesMut::new(),
            watchdog,
            is_resumed: false,
            recent_bytes: 0,
            server_version: String::new(),
        }
    }

    /// Prepares a connection that has been kept for reuse. If the network has forgotten it, the next request fails soon.
    pub(crate) fn resume(&mut self) {
        self.watchdog = Watchdog::new(RESUMED_KEEP_ALIVE);
        self.is_resumed = true;
    }

    /// Returns by when a write must make progress, or have its receipt.
    pub(super) fn stall_deadline(&self) -> Instant {
        Instant::now()
            + STALL_TIMEOUT
            + Duration::from_secs((self.recent_bytes / MIN_BYTES_PER_SECOND) as u64)
    }

    /// Returns whether the broker has left a PING unanswered.
    pub(crate) fn is_dead(&self) -> bool {
        self.watchdog.has_expired()
    }

    /// Sends CONNECT on a connection that was made for these credentials.
    pub(crate) async fn open(broker: BrokerSocket, credentials: &Credentials) -> Result<Self, RequestError> {
        let mut connection = Self::new(broker);
        match connection.request(credentials.connect.clone()).await {
            Ok(Command::Connected(connected)) => {
                Ok(Self { server_version: connected.server_version, ..connection })
            }
            Ok(other) => Err(unexpected(&other)),
            // A client's token may have expired and be refreshed soon, so let it retry.
            Err(error) => {
                Err(unavailable(format!("a broker refused the gateway's connection: {}", error.text)))
            }
        }
    }

    /// Connects to a broker of the service URL.
    pub(crate) async fn to_any(cluster: &Cluster, credentials: &Credentials) -> Result<Self, RequestError> {
        Self::open(cluster.connect_to_any(credentials.presenter).await?, credentials).await
    }

    /// Connects to the broker that a lookup has named.
    async fn to_named(
        cluster: &Cluster,
        credentials: &Credentials,
        response: &CommandLookupTopicResponse,
    ) -> Result<Self, RequestError> {
        let broker = named_broker(cluster, response)?;
        Self::open(cluster.connect_to(broker, credentials.presenter).await?, credentials).await
    }

    /// Connects to the broker that owns a topic.
    pub(crate) async fn to_owner(
        cluster: &Cluster,
        credentials: &Credentials,
        topic: &TopicName,
    ) -> Result<Self, RequestError> {
        let request = CommandLookupTopic {
            topic: topic.to_string(),
            advertised_listener_name: cluster.listener_name.clone(),
            ..CommandLookupTopic::default()
        };
        let response = Self::to_any(cluster, credentials).await?.lookup(&request).await?;
        let owner = follow_redirects(cluster, credentials, request, response).await?;
        if owner.response() == LookupType::Failed {
            return Err(RequestError::new(
                owner.error(),
                format!("cannot look up {topic}: {}", owner.message()),
            ));
        }
        Self::to_named(cluster, credentials, &owner).await
    }

    pub(crate) async fn lookup(
        &mut self,
        request: &CommandLookupTopic,
    ) -> Result<CommandLookupTopicResponse, RequestError> {
        match self.request(request.clone()).await? {
            Command::LookupTopicResponse(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a command and returns the next command from the broker that is not a delivery.
    pub(crate) async fn request(&mut self, command: impl Into<Command>) -> Result<Command, RequestError> {
        self.send(command).await?;
        let response = self.response().await;
        if self.is_resumed && !self.is_dead() {
            self.watchdog = Watchdog::new(KEEP_ALIVE);
            self.is_resumed = false;
        }
        response
    }

    /// Returns the next command from the broker that is not a delivery.
    pub(crate) async fn response(&mut self) -> Result<Command, RequestError> {
        loop {
            if let Frame::Simple(response) = self.receive().await? {
                return Ok(response);
            }
        }
    }

    /// Returns a topic's number of partitions, which is 0 if it is not partitioned, or `None` if it does not exist.
    /// With `may_create`, a missing topic is what the namespace's automatic creation makes it.
    pub(crate) async fn partitions(
        &mut self,
        topic: &TopicName,
        may_create: bool,
    ) -> Result<Option<u32>, RequestError> {
        let request = CommandPartitionedTopicMetadata {
            topic: topic.to_string(),
            metadata_auto_creation_enabled: Some(may_create),
            ..CommandPartitionedTopicMetadata::default()
        };
        let response = match self.request(request).await? {
            Command::PartitionedTopicMetadataResponse(response) => response,
            other => return Err(unexpected(&other)),
        };
        match (response.response(), response.error()) {
            (MetadataLookupType::Success, _) => Ok(Some(response.partitions())),
            (MetadataLookupType::Failed, ServerError::TopicNotFound) => Ok(None),
            (MetadataLookupType::Failed, code) => Err(RequestError::new(code, response.message())),
        }
    }

    /// Subscribes with the strictest type that the topic's policies allow, and returns the consumer's id. Each
    /// attempt takes a new id, because a broker may still remember the previous one.
    pub(crate) async fn subscribe(&mut self, mut request: CommandSubscribe) -> Result<u64, RequestError> {
        request.set_sub_type(SubType::Exclusive);
        let mut others = [SubType::Failover, SubType::Shared, SubType::KeyShared].into_iter();
        while let Err(error) = self.request(request.clone()).await {
            // Source: Pulsar `PersistentTopic.internalSubscribe`.
            let is_disabled = error.code == ServerError::NotAllowedError && error.text.contains("sub type");
            request.set_sub_type(others.next().filter(|_| is_disabled).ok_or(error)?);
            request.consumer_id += 1;
        }
        Ok(request.consumer_id)
    }

    /// Sends a command that has no response.
    pub(crate) async fn send(&mut self, command: impl Into<Command>) -> Result<(), RequestError> {
        self.write(&command.into(), &[]).await
    }

    /// Returns the next delivery.
    pub(crate) async fn message(&mut self) -> Result<(CommandMessage, Bytes), RequestError> {
        match self.receive().await? {
            Frame::Payload(Command::Message(command), entry) => Ok((command, entry)),
            Frame::Simple(other) | Frame::Payload(other, _) => Err(unexpected(&other)),
            Frame::Unknown(number) => {
                Err(unavailable(format!("the broker sent the unknown command {number}")))
            }
        }
    }

    /// Sends a command with an entry, which may be empty.
    pub(crate) async fn write(&mut self, command: &Command, entry: &[u8]) -> Result<(), RequestError> {
        let mut bytes = BytesMut::new();
        frame::encode_with_payload(command, entry, &mut bytes);
        for part in bytes.chunks(READ_BYTES) {
            let deadline = self.stall_deadline();
            let socket = &mut self.broker.socket;
            let write = async {
                socket.write_all(part).await?;
                socket.flush().await
            };
            until(deadline, async { write.await.map_err(|error| lost(&error)) }).await?;
        }
        Ok(())
    }

    /// Returns the next frame that is not a mere notification. Turns error responses into errors.
    async fn receive(&mut self) -> Result<Frame, RequestError> {
        loop {
            match Decoder::new(BROKER_LIMITS).decode(&mut self.buffer).map_err(|error| lost(&error))? {
                Some(Frame::Simple(Command::Ping(_))) => self.send(CommandPong {}).await?,
                Some(Frame::Simple(
                    Command::Pong(_) | Command::ActiveConsumerChange(_) | Command::ReachedEndOfTopic(_),
                )) => {}
                Some(Frame::Simple(Command::Error(error))) => {
                    return Err(RequestError::new(error.error(), error.message));
                }
                Some(Frame::Simple(Command::SendError(error))) => {
                    return Err(RequestError::new(error.error(), error.message));
                }
                Some(frame) => return Ok(frame),
                None => self.read().await?,
            }
        }
    }

    /// Reads more bytes, or pings a silent broker.
    async fn read(&mut self) -> Result<(), RequestError> {
        self.buffer.reserve(READ_BYTES);
        match self.watchdog.watch(self.broker.socket.read_buf(&mut self.buffer)).await {
            Ok(Ok(0)) => Err(lost(&"the broker closed it")),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(lost(&error)),
            Err(Silence::ProbeDue) => self.send(CommandPing {}).await,
            Err(Silence::Unanswered(waited)) => {
                let cause = format!("the broker has not answered a PING within {waited:?}");
                warn!(broker = %self.broker.address, "closing one of the gateway's own connections: {cause}");
                Err(lost(&cause))
            }
        }
    }
}

/// Follows lookup redirects, starting with `response`, and returns the first response that is not one.
///
/// Clients would follow a redirect directly, even if it tells them to use the proxy.
pub(crate) async fn follow_redirects(
    cluster: &Cluster,
    credentials: &Credentials,
    mut request: CommandLookupTopic,
    mut response: CommandLookupTopicResponse,
) -> Result<CommandLookupTopicResponse, RequestError> {
    for _ in 0..=MAX_REDIRECTS {
        if response.response() != LookupType::Redirect {
            return Ok(response);
        }
        request.authoritative = response.authoritative;
        response = SideConnection::to_named(cluster, credentials, &response).await?.lookup(&request).await?;
    }
    Err(unavailable(format!(
        "the lookup of {} was redirected more than {MAX_REDIRECTS} times",
        request.topic
    )))
}

/// Returns the `host:port` at which the gateway reaches the broker that a lookup has named.
pub(crate) fn named_broker<'r>(
    cluster: &Cluster,
    response: &'r CommandLookupTopicResponse,
) -> Result<&'r str, RequestError> {
    cluster.url.broker(response.broker_service_url(), response.broker_service_url_tls())
}

/// Returns the error for a response of the wrong type.
pub(crate) fn unexpected(response: &Command) -> RequestError {
    unavailable(format!("the broker unexpectedly sent {}", response.name()))
}

fn lost(cause: &dyn std::fmt::Display) -> RequestError {
    unavailable(format!("the gateway's connection to a broker failed: {cause}"))
}
