//! A connection to one server: handshake, request and response matching, routing of server-initiated
//! commands, and keep-alive.
//!
//! Each connection has two tasks. The reader dispatches incoming frames, and the writer coalesces and writes
//! outgoing ones. Both end when the last handle is dropped, the peer disconnects or the peer violates the
//! protocol. All pending requests then fail with the cause.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, interval_at, timeout};
use tracing::debug;
use weir_wire::pulsar::command::{
    AuthData, CommandAuthResponse, CommandConnect, CommandMessage, CommandPing, CommandPong,
    CommandSendError, CommandSendReceipt, CommandWatchTopicUpdate, FeatureFlags,
};
use weir_wire::pulsar::frame::{encode, encode_with_payload};
use weir_wire::pulsar::{
    Command, DEFAULT_MAX_MESSAGE_SIZE, Decoder, Frame, Limits, NO_REQUEST, PROTOCOL_VERSION, ServerError,
};

use crate::error::{Error, reason};
use crate::security::{TokenSource, certificate_refusal};

#[derive(Clone)]
pub(crate) struct ConnectOptions {
    /// The authentication token, if the server requires one.
    pub(crate) token: Option<TokenSource>,
    /// Whether the stream presents a client certificate.
    pub(crate) has_certificate: bool,
    /// The broker to forward to, if the server is a proxy.
    pub(crate) proxy_to: Option<String>,
    /// The timeout of each request, including the handshake.
    pub(crate) timeout: Duration,
    /// The ping interval. The connection is closed after two intervals without data from the server.
    pub(crate) keep_alive: Duration,
}

impl ConnectOptions {
    /// Returns the authentication method, and the current token if there is one.
    async fn credentials(&self) -> Result<AuthData, Error> {
        let (method, token) = match &self.token {
            Some(source) => {
                let token =
                    timeout(self.timeout, source.get()).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
                ("token", Some(token.map_err(|error| Error::Token(error.into()))?))
            }
            None if self.has_certificate => ("tls", None),
            None => ("none", None),
        };
        Ok(AuthData { auth_method_name: Some(method.to_owned()), auth_data: token.map(Bytes::from) })
    }

    /// Returns the answer to AUTH_CHALLENGE.
    async fn auth_response(&self) -> Result<Command, Error> {
        let response = Some(self.credentials().await?);
        Ok(CommandAuthResponse { response, protocol_version: Some(PROTOCOL_VERSION), ..Default::default() }
            .into())
    }
}

/// A server's response to a producer's send.
#[derive(Debug)]
pub(crate) enum ProducerEvent {
    Receipt(CommandSendReceipt),
    Error(CommandSendError),
}

/// An entry delivered to a consumer.
#[derive(Debug)]
pub(crate) struct DeliveredEntry {
    pub(crate) message: CommandMessage,
    pub(crate) entry: Bytes,
}

/// A handle to a connection. Clones share the connection.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    shared: Arc<Shared>,
    outgoing: mpsc::UnboundedSender<Bytes>,
    timeout: Duration,
    pub(crate) server: ServerInfo,
}

/// State shared by the reader task and the handles. The lock is never held across an `.await`.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    next_request: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The error that closed the connection, if it is closed.
    close_error: Option<Error>,
    requests: HashMap<u64, PendingRequest>,
    producers: HashMap<u64, mpsc::Sender<ProducerEvent>>,
    consumers: HashMap<u64, mpsc::Sender<DeliveredEntry>>,
    watchers: HashMap<u64, mpsc::Sender<CommandWatchTopicUpdate>>,
}

#[derive(Debug)]
struct PendingRequest {
    request: &'static str,
    response: oneshot::Sender<Result<Command, Error>>,
}

impl Connection {
    /// Performs the handshake over `stream` and spawns the reader and writer tasks.
    ///
    /// # Errors
    /// Fails if the server rejects the connection, sends an unexpected response or times out.
    pub(crate) async fn open<S>(mut stream: S, options: ConnectOptions) -> Result<Self, Error>
    where
        S: AsyncRead + AsyncWrite + Send + 'static + Unpin,
    {
        let mut decoder = Decoder::new(Limits::client(DEFAULT_MAX_MESSAGE_SIZE));
        let mut buffer = BytesMut::with_capacity(READ_BUFFER);
        let handshake_future = handshake(&mut stream, &options, &decoder, &mut buffer);
        let Ok(result) = timeout(options.timeout, handshake_future).await else {
            return Err(Error::Timeout { request: "CONNECT", after: options.timeout });
        };
        let server = result?;
        decoder.set_limits(Limits::client(server.max_message_size));

        let shared = Arc::new(Shared::default());
        let (outgoing, to_write) = mpsc::unbounded_channel();
        let (reader, writer) = tokio::io::split(stream);
        let timeout = options.timeout;
        let reader_task = ReaderTask {
            reader,
            decoder,
            buffer,
            shared: shared.clone(),
            outgoing: outgoing.downgrade(),
            writer: tokio::spawn(write_all(writer, to_write)),
            options,
        };
        tokio::spawn(reader_task.run());
        Ok(Self { shared, outgoing, timeout, server })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.state.lock().close_error.is_some()
    }

    /// Builds a command by calling `request` with a new request id, sends it and waits for the response.
    ///
    /// # Errors
    /// Fails if the server returns an error, the request times out or the connection closes.
    pub(crate) async fn request<C: Into<Command>>(
        &self,
        request: impl FnOnce(u64) -> C,
    ) -> Result<Command, Error> {
        let id = self.shared.next_request.fetch_add(1, Ordering::Relaxed);
        let command = request(id).into();
        let name = command.name();
        let (response, response_rx) = oneshot::channel();
        self.shared.lock_if_open()?.requests.insert(id, PendingRequest { request: name, response });
        let _guard = RequestGuard { shared: &self.shared, id };
        self.send(&command);
        match timeout(self.timeout, response_rx).await {
            Ok(Ok(response)) => response,
            // The sender was dropped without a response, which means that the connection closed concurrently.
            Ok(Err(_)) => Err(self.shared.close_error()),
            Err(_) => Err(Error::Timeout { request: name, after: self.timeout }),
        }
    }

    /// Sends a command that has no response. Does not report a closed connection; pending requests and
    /// channels do.
    pub(crate) fn send(&self, command: &Command) {
        enqueue(&self.outgoing, encoded(command));
    }

    /// Sends a command with an entry as its payload.
    pub(crate) fn send_entry(&self, command: &Command, entry: &Bytes) {
        let mut frame = BytesMut::new();
        encode_with_payload(command, entry, &mut frame);
        enqueue(&self.outgoing, frame.freeze());
    }

    /// Registers a producer and returns a channel that buffers up to `capacity` of its events. The channel
    /// closes when the producer does.
    pub(crate) fn add_producer(
        &self,
        id: u64,
        capacity: usize,
    ) -> Result<mpsc::Receiver<ProducerEvent>, Error> {
        let (events, receiver) = mpsc::channel(capacity);
        self.shared.lock_if_open()?.producers.insert(id, events);
        Ok(receiver)
    }

    /// Registers a consumer and returns a channel that buffers up to `capacity` of its deliveries. The
    /// channel closes when the consumer does.
    pub(crate) fn add_consumer(
        &self,
        id: u64,
        capacity: usize,
    ) -> Result<mpsc::Receiver<DeliveredEntry>, Error> {
        let (deliveries, receiver) = mpsc::channel(capacity);
        self.shared.lock_if_open()?.consumers.insert(id, deliveries);
        Ok(receiver)
    }

    /// Registers a topic list watcher and returns the channel of its updates. The channel closes with the
    /// connection or when it overflows; the caller must then restart the watch.
    pub(crate) fn add_watcher(&self, id: u64) -> Result<mpsc::Receiver<CommandWatchTopicUpdate>, Error> {
        let (updates, receiver) = mpsc::channel(MAX_QUEUED_UPDATES);
        self.shared.lock_if_open()?.watchers.insert(id, updates);
        Ok(receiver)
    }

    /// Unregisters a watcher. Later updates for it are ignored.
    pub(crate) fn remove_watcher(&self, id: u64) {
        self.shared.state.lock().watchers.remove(&id);
    }

    /// Unregisters a producer. Later events for it are ignored.
    pub(crate) fn remove_producer(&self, id: u64) {
        self.shared.state.lock().producers.remove(&id);
    }

    /// Unregisters a consumer. Later deliveries to it are ignored.
    pub(crate) fn remove_consumer(&self, id: u64) {
        self.shared.state.lock().consumers.remove(&id);
    }
}

/// Removes a pending request when its caller stops waiting.
struct RequestGuard<'a> {
    shared: &'a Shared,
    id: u64,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.shared.state.lock().requests.remove(&self.id);
    }
}

impl Shared {
    fn lock_if_open(&self) -> Result<parking_lot::MutexGuard<'_, State>, Error> {
        let state = self.state.lock();
        match &state.close_error {
            Some(error) => Err(error.clone()),
            None => Ok(state),
        }
    }

    fn close_error(&self) -> Error {
        let error = self.state.lock().close_error.clone();
        error.unwrap_or_else(|| Error::Closed("the request was abandoned".to_owned()))
    }

    /// Marks the connection as closed. Pending and future requests fail with `error`.
    fn close(&self, error: &Error) {
        let mut state = self.state.lock();
        let previous = std::mem::take(&mut *state);
        state.close_error = Some(error.clone());
        drop(state);
        for pending in previous.requests.into_values() {
            // The caller may have stopped waiting.
            drop(pending.response.send(Err(error.clone())));
        }
    }

    /// Routes a frame to its recipient. Returns the reply to send to the server, if any.
    fn dispatch(&self, frame: Frame) -> Result<Option<Command>, Error> {
        match frame {
            Frame::Unknown(number) => debug!(number, "ignored an unknown command"),
            Frame::Payload(Command::Message(message), entry) => self.deliver(message, entry)?,
            Frame::Payload(command, _) => debug!(command = command.name(), "ignored an unexpected command"),
            Frame::Simple(command) => return self.dispatch_command(command),
        }
        Ok(None)
    }

    fn dispatch_command(&self, command: Command) -> Result<Option<Command>, Error> {
        match command {
            Command::Ping(_) => return Ok(Some(CommandPong {}.into())),
            Command::Pong(_) => {}
            Command::SendReceipt(receipt) => {
                self.notify_producer(receipt.producer_id, ProducerEvent::Receipt(receipt))?;
            }
            Command::SendError(error) => {
                self.notify_producer(error.producer_id, ProducerEvent::Error(error))?;
            }
            // This closes the channel, which makes the producer or consumer reconnect.
            Command::CloseProducer(close) => drop(self.state.lock().producers.remove(&close.producer_id)),
            Command::CloseConsumer(close) => drop(self.state.lock().consumers.remove(&close.consumer_id)),
            Command::WatchTopicUpdate(update) => self.notify_watcher(update),
            Command::Error(error) if error.request_id == NO_REQUEST => {
                return Err(match (error.error(), error.message) {
                    (error @ ServerError::AuthenticationError, message) => {
                        Error::Server { request: "AUTH_RESPONSE", error, message }
                    }
                    (error, message) => Error::Closed(reason(error, &message)),
                });
            }
            command => self.response(command),
        }
        Ok(None)
    }

    fn response(&self, command: Command) {
        let Some(id) = request_id_of(&command) else {
            debug!(command = command.name(), "ignored an unexpected command");
            return;
        };
        let Some(pending) = self.state.lock().requests.remove(&id) else {
            debug!(id, command = command.name(), "ignored a response to a request that is no longer pending");
            return;
        };
        let response = match command {
            Command::Error(error) => {
                Err(Error::Server { request: pending.request, error: error.error(), message: error.message })
            }
            response => Ok(response),
        };
        // The caller may have stopped waiting.
        drop(pending.response.send(response));
    }

    fn deliver(&self, message: CommandMessage, entry: Bytes) -> Result<(), Error> {
        let id = message.consumer_id;
        let consumer = self.state.lock().consumers.get(&id).cloned();
        // The server may still send to a consumer that has just closed.
        if consumer.is_some_and(|consumer| overflows(&consumer, DeliveredEntry { message, entry })) {
            return Err(Error::Closed(format!("the server exceeded the permits of consumer {id}")));
        }
        Ok(())
    }

    fn notify_watcher(&self, update: CommandWatchTopicUpdate) {
        let mut state = self.state.lock();
        let id = update.watcher_id;
        // Drop a watcher that falls behind. It then fetches the full list, which is smaller than all the
        // updates.
        if state.watchers.get(&id).is_some_and(|watcher| watcher.try_send(update).is_err()) {
            state.watchers.remove(&id);
        }
    }

    fn notify_producer(&self, id: u64, event: ProducerEvent) -> Result<(), Error> {
        let producer = self.state.lock().producers.get(&id).cloned();
        if producer.is_some_and(|producer| overflows(&producer, event)) {
            let reason = format!("the server sent producer {id} more receipts than it has pending entries");
            return Err(Error::Closed(reason));
        }
        Ok(())
    }
}

/// Sends without waiting, and returns whether the channel was full. A closed channel discards the item.
fn overflows<T>(channel: &mpsc::Sender<T>, item: T) -> bool {
    matches!(channel.try_send(item), Err(mpsc::error::TrySendError::Full(_)))
}

/// Returns the request id of a response, or `None` if the command is not a response.
fn request_id_of(command: &Command) -> Option<u64> {
    match command {
        Command::Success(response) => Some(response.request_id),
        Command::Error(response) => Some(response.request_id),
        Command::ProducerSuccess(response) => Some(response.request_id),
        Command::LookupTopicResponse(response) => Some(response.request_id),
        Command::PartitionedTopicMetadataResponse(response) => Some(response.request_id),
        Command::GetTopicsOfNamespaceResponse(response) => Some(response.request_id),
        Command::GetLastMessageIdResponse(response) => Some(response.request_id),
        Command::ConsumerStatsResponse(response) => Some(response.request_id),
        Command::WatchTopicListSuccess(response) => Some(response.request_id),
        Command::AckResponse(response) => response.request_id,
        _ => None,
    }
}

/// Request id for requests whose response is ignored. Regular request ids count up from 0.
pub(crate) const IGNORED_REQUEST_ID: u64 = u64::MAX - 1;

/// Size of the read buffer, which grows only for larger frames.
const READ_BUFFER: usize = 64 * 1024;

/// Capacity of a watcher's update channel.
const MAX_QUEUED_UPDATES: usize = 64;

/// Maximum number of bytes of small frames that are coalesced into one write.
const WRITE_BUFFER: usize = 64 * 1024;

/// Marker in weir's server version, which starts like Pulsar's.
const WEIR_VERSION_MARKER: &str = "(weir ";

/// The server's capabilities, from its CONNECTED response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerInfo {
    /// The negotiated protocol version.
    pub(crate) protocol_version: i32,
    /// The size limit for a payload with its metadata.
    pub(crate) max_message_size: usize,
    /// Whether the server supports topic list watchers (PIP-145).
    pub(crate) supports_watchers: bool,
    /// Whether the server is weir, which applies a listing's properties to watches too.
    pub(crate) is_weir: bool,
}

/// Sends CONNECT and returns the server's capabilities.
async fn handshake<S>(
    stream: &mut S,
    options: &ConnectOptions,
    decoder: &Decoder,
    buffer: &mut BytesMut,
) -> Result<ServerInfo, Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let AuthData { auth_method_name, auth_data } = options.credentials().await?;
    let connect = CommandConnect {
        client_version: concat!("weir-", env!("CARGO_PKG_VERSION")).to_owned(),
        auth_data,
        protocol_version: Some(PROTOCOL_VERSION),
        auth_method_name,
        proxy_to_broker_url: options.proxy_to.clone(),
        feature_flags: Some(FeatureFlags {
            supports_auth_refresh: Some(true),
            supports_topic_watchers: Some(true),
            supports_topic_watcher_reconcile: Some(true),
            ..Default::default()
        }),
        ..Default::default()
    };
    write_command(stream, &connect.into()).await?;
    loop {
        let frame = loop {
            if let Some(frame) = decoder.decode(buffer)? {
                break frame;
            }
            let read = match stream.read_buf(buffer).await {
                // A server that closes without reading CONNECT, as a TLS port does, resets the connection.
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => 0,
                read => read.map_err(|error| connection_lost(&error))?,
            };
            if read == 0 {
                return Err(Error::closed_in_handshake());
            }
        };
        match frame {
            Frame::Simple(Command::Connected(connected)) => {
                let size = connected.max_message_size.and_then(|size| usize::try_from(size).ok());
                let size = size.filter(|size| *size > 0).unwrap_or(DEFAULT_MAX_MESSAGE_SIZE);
                let flags = connected.feature_flags.as_ref();
                return Ok(ServerInfo {
                    protocol_version: connected.protocol_version().min(PROTOCOL_VERSION),
                    max_message_size: size,
                    supports_watchers: flags.is_some_and(FeatureFlags::supports_topic_watchers),
                    is_weir: connected.server_version.contains(WEIR_VERSION_MARKER),
                });
            }
            Frame::Simple(Command::AuthChallenge(_)) => {
                write_command(stream, &options.auth_response().await?).await?;
            }
            Frame::Simple(Command::Error(error)) => {
                let (error, message) = (error.error(), error.message);
                return Err(Error::Server { request: "CONNECT", error, message });
            }
            Frame::Simple(other) | Frame::Payload(other, _) => {
                return Err(Error::Answer { request: "CONNECT", answer: other.name() });
            }
            Frame::Unknown(_) => {
                return Err(Error::Answer { request: "CONNECT", answer: "an unknown command" });
            }
        }
    }
}

fn encoded(command: &Command) -> Bytes {
    let mut frame = BytesMut::new();
    encode(command, &mut frame);
    frame.freeze()
}

fn enqueue(outgoing: &mpsc::UnboundedSender<Bytes>, frame: Bytes) {
    if outgoing.send(frame).is_err() {
        debug!("dropped an outgoing frame because the connection is closed");
    }
}

async fn write_command<S: AsyncWrite + Unpin>(stream: &mut S, command: &Command) -> Result<(), Error> {
    stream.write_all(&encoded(command)).await.map_err(|error| connection_lost(&error))?;
    stream.flush().await.map_err(|error| connection_lost(&error))
}

fn connection_lost(error: &std::io::Error) -> Error {
    match certificate_refusal(error) {
        // In TLS 1.3, a client learns only at its first read that its certificate was refused.
        Some(reason) => Error::Certificate(reason),
        // Many servers close without TLS's `close_notify`.
        None if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            Error::Closed("closed by the server".to_owned())
        }
        None => Error::Closed(error.to_string()),
    }
}

/// Writes frames until the last handle is dropped or the peer disconnects.
async fn write_all<W: AsyncWrite + Unpin>(
    mut writer: W,
    mut frames: mpsc::UnboundedReceiver<Bytes>,
) -> std::io::Result<()> {
    let mut small = BytesMut::new();
    while let Some(frame) = frames.recv().await {
        let mut next = Some(frame);
        while let Some(frame) = next {
            if small.len() + frame.len() > WRITE_BUFFER {
                writer.write_all(&small).await?;
                small.clear();
            }
            if frame.len() > WRITE_BUFFER {
                writer.write_all(&frame).await?;
            } else {
                small.extend_from_slice(&frame);
            }
            next = frames.try_recv().ok();
        }
        writer.write_all(&small).await?;
        small.clear();
        writer.flush().await?;
    }
    writer.shutdown().await
}

struct ReaderTask<R> {
    reader: R,
    decoder: Decoder,
    buffer: BytesMut,
    shared: Arc<Shared>,
    outgoing: mpsc::WeakUnboundedSender<Bytes>,
    writer: JoinHandle<std::io::Result<()>>,
    options: ConnectOptions,
}

impl<R: AsyncRead + Unpin> ReaderTask<R> {
    async fn run(mut self) {
        let error = self.read().await;
        debug!(%error, "connection closed");
        self.shared.close(&error);
        self.writer.abort();
    }

    /// Reads frames until the connection closes, and returns the cause.
    async fn read(&mut self) -> Error {
        let keep_alive = self.options.keep_alive;
        let mut tick = interval_at(Instant::now() + keep_alive, keep_alive);
        let mut has_received = true;
        loop {
            match self.dispatch_frames().await {
                Ok(0) => {}
                Ok(_) => has_received = true,
                Err(error) => return error,
            }
            tokio::select! {
                read = self.reader.read_buf(&mut self.buffer) => match read {
                    Ok(0) => return Error::Closed("closed by the server".to_owned()),
                    Ok(_) => {}
                    Err(error) => return connection_lost(&error),
                },
                _ = tick.tick() => {
                    if !has_received {
                        return Error::Closed(format!("the server sent nothing for {keep_alive:?}"));
                    }
                    has_received = false;
                    self.reply(&CommandPing {}.into());
                }
                written = &mut self.writer => return match written {
                    Ok(Ok(())) => Error::Closed("closed by the client".to_owned()),
                    Ok(Err(error)) => connection_lost(&error),
                    Err(error) => Error::Closed(error.to_string()),
                },
            }
        }
    }

    /// Dispatches all complete frames in the buffer and returns their count.
    async fn dispatch_frames(&mut self) -> Result<usize, Error> {
        let mut frames = 0;
        while let Some(frame) = self.decoder.decode(&mut self.buffer)? {
            frames += 1;
            let reply = match frame {
                Frame::Simple(Command::AuthChallenge(_)) => Some(self.options.auth_response().await?),
                frame => self.shared.dispatch(frame)?,
            };
            if let Some(reply) = reply {
                self.reply(&reply);
            }
        }
        Ok(frames)
    }

    fn reply(&self, command: &Command) {
        // If the last handle was dropped, the writer is ending, and this task ends with it.
        let Some(outgoing) = self.outgoing.upgrade() else { return };
        enqueue(&outgoing, encoded(command));
    }
}

#[cfg(test)]
mod tests;
