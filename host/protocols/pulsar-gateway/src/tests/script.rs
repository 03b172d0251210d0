//! The gateway under test, and peers whose every frame a test writes or expects.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use weir_filter::consumer_filter::Allowed;
use weir_filter::retry::Backoff;
use weir_filter::{Binding, Bindings, FilterRef, OnFailure, Origin, RetryPolicy, Target, Workers};
use weir_listing::Listing;
use weir_net::tls::ClientTls;
use weir_registry::{Builtin, Registry};
use weir_types::{
    CallFailure, Cell, ClassName, Field, MessageFilter, Messages, Position, TopicName, Verdict,
};
use weir_wire::pulsar::command::{
    Command, CommandAck, CommandConnect, CommandConnected, CommandFlow, CommandGetLastMessageIdResponse,
    CommandLookupTopicResponse, CommandMessage, CommandPing, CommandSubscribe, CommandSuccess,
    CompressionType, LookupType, SubType,
};
use weir_wire::pulsar::entry::{BatchBuilder, Entry};
use weir_wire::pulsar::{Decoder, Frame, MessageMetadata, PROTOCOL_VERSION, SingleMessageMetadata, frame};

use crate::delivery::acks::whole;
use crate::{ClusterAccess, ClusterTls, FailureOptions, Gateway, Options, OwnIdentity};

pub(super) const TOPIC: &str = "persistent://public/default/t";

/// The filter that accepts the keys that start with `yes`, fails on `bad` and rejects the others.
pub(super) const BY_KEY: &str = "test.ByKey";

/// Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the next command of a peer, which must have this type.
macro_rules! receive {
    ($peer:expr, $variant:ident) => {
        match $peer.command().await {
            Some(weir_wire::pulsar::Command::$variant(command)) => command,
            other => panic!("expected {}, got {other:?}", stringify!($variant)),
        }
    };
}
pub(super) use receive;

struct ByKey;

impl MessageFilter for ByKey {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        verdicts.extend(rows.iter().map(|row| match messages.cell(*row, 0) {
            Cell::Text("bad") => Verdict::Failed,
            #[expect(clippy::disallowed_methods, reason = "the filter is meant to be slow")]
            Cell::Text("slow") => {
                std::thread::sleep(Duration::from_millis(5));
                Verdict::Accept
            }
            Cell::Text(key) if key.starts_with("yes") => Verdict::Accept,
            _ => Verdict::Reject,
        }));
        Ok(())
    }
}

/// One end of a connection to the gateway.
pub(super) struct Peer {
    socket: TcpStream,
    buffer: BytesMut,
    /// The permits that the gateway has granted.
    pub(super) permits: u32,
    /// The id of the gateway's unanswered GET_LAST_MESSAGE_ID.
    pub(super) poll: Option<u64>,
}

impl Peer {
    fn new(socket: TcpStream) -> Self {
        socket.set_nodelay(true).unwrap();
        Self { socket, buffer: BytesMut::new(), permits: 0, poll: None }
    }

    pub(super) async fn send(&mut self, command: impl Into<Command>) {
        self.send_with(command, &[]).await;
    }

    pub(super) async fn send_with(&mut self, command: impl Into<Command>, entry: &[u8]) {
        let mut bytes = BytesMut::new();
        frame::encode_with_payload(&command.into(), entry, &mut bytes);
        self.write(&bytes).await;
    }

    /// Sends an entry of ledger 7 to consumer 1.
    pub(super) async fn deliver(&mut self, entry: u64, bytes: &[u8]) {
        let message_id = whole(Position { ledger: 7, entry });
        self.send_with(CommandMessage { consumer_id: 1, message_id, ..Default::default() }, bytes).await;
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).await.unwrap();
    }

    /// Returns `None` when the gateway closes the connection.
    pub(super) async fn frame(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = Decoder::default().decode(&mut self.buffer).unwrap() {
                return Some(frame);
            }
            if soon(self.socket.read_buf(&mut self.buffer)).await.unwrap() == 0 {
                return None;
            }
        }
    }

    /// Closes the sending direction.
    pub(super) async fn hang_up(&mut self) {
        self.socket.shutdown().await.unwrap();
    }

    /// Returns the bytes of the next frame. No part of it may have been read.
    pub(super) async fn raw_frame(&mut self) -> Vec<u8> {
        assert!(self.buffer.is_empty());
        let length = soon(self.socket.read_u32()).await.unwrap();
        let mut rest = vec![0; length as usize];
        soon(self.socket.read_exact(&mut rest)).await.unwrap();
        [&length.to_be_bytes()[..], &rest].concat()
    }

    /// Like [`frame`](Self::frame), without the gateway's permits and polls, whose timing is its own choice.
    async fn significant_frame(&mut self) -> Option<Frame> {
        loop {
            match self.frame().await? {
                Frame::Simple(Command::Flow(flow)) => self.permits += flow.message_permits,
                Frame::Simple(Command::GetLastMessageId(request)) => self.poll = Some(request.request_id),
                other => return Some(other),
            }
        }
    }

    pub(super) async fn command(&mut self) -> Option<Command> {
        match self.significant_frame().await? {
            Frame::Simple(command) => Some(command),
            other => panic!("expected a command, got {other:?}"),
        }
    }

    /// Returns the next MESSAGE or SEND with its entry.
    pub(super) async fn entry(&mut self) -> (Command, Bytes) {
        match self.significant_frame().await {
            Some(Frame::Payload(command, entry)) => (command, entry),
            other => panic!("expected an entry, got {other:?}"),
        }
    }

    /// Returns the keys in the next entry.
    pub(super) async fn keys(&mut self) -> Vec<String> {
        let batch = Entry::parse(&self.entry().await.1).unwrap().open(1 << 20).unwrap();
        batch.messages().map(|message| message.key().unwrap().to_owned()).collect()
    }

    /// Returns the entries in the next ACK.
    pub(super) async fn acknowledged(&mut self) -> Vec<u64> {
        receive!(self, Ack).message_id.iter().map(|id| id.entry_id).collect()
    }
}

/// Both ends of a relayed connection.
pub(super) struct Connection {
    pub(super) client: Peer,
    pub(super) broker: Peer,
}

impl Connection {
    /// Asserts that the gateway has sent nothing else to either peer.
    pub(super) async fn assert_quiet(&mut self) {
        self.broker.send(CommandPing {}).await;
        receive!(self.client, Ping);
        self.client.send(CommandPing {}).await;
        receive!(self.broker, Ping);
    }

    /// Answers the lookup with which the gateway checks the client's right to a topic.
    pub(super) async fn permit_lookup(&mut self) {
        let request_id = receive!(self.broker, LookupTopic).request_id;
        self.broker.send(found(request_id, LookupType::Redirect, "pulsar://elsewhere:6650")).await;
    }

    /// Passes a SUBSCRIBE to the broker, which accepts it.
    pub(super) async fn accept(&mut self) {
        let request_id = receive!(self.broker, Subscribe).request_id;
        self.broker.send(CommandSuccess { request_id, schema: None }).await;
    }

    /// Subscribes, and grants permits.
    pub(super) async fn subscribe(&mut self, request: CommandSubscribe) {
        self.client.send(request).await;
        self.accept().await;
        self.start(100).await;
    }

    /// Expects the SUCCESS of a SUBSCRIBE, and waits until the client's permits have had their effect.
    pub(super) async fn start(&mut self, message_permits: u32) {
        receive!(self.client, Success);
        self.client.send(CommandFlow { consumer_id: 1, message_permits }).await;
        self.assert_quiet().await;
    }

    /// Answers the gateway's GET_LAST_MESSAGE_ID with the first entry of a ledger.
    pub(super) async fn end_topic(&mut self, ledger: u64) {
        let request_id = self.broker.poll.take().expect("the gateway has asked");
        let last_message_id = whole(Position { ledger, entry: 0 });
        self.broker
            .send(CommandGetLastMessageIdResponse { request_id, last_message_id, ..Default::default() })
            .await;
    }

    /// Lets the broker deliver a batch with these keys, in ledger 7.
    pub(super) async fn deliver(&mut self, entry: u64, keys: &[&str]) {
        self.deliver_bytes(entry, &batch(keys)).await;
    }

    pub(super) async fn deliver_bytes(&mut self, entry: u64, bytes: &[u8]) {
        self.broker.deliver(entry, bytes).await;
    }
}

/// A gateway, and the addresses that it takes for a cluster.
pub(super) struct Script {
    pub(super) gateway: Arc<Gateway>,
    address: std::net::SocketAddr,
    broker: TcpListener,
    admin: TcpListener,
    _stop: DropGuard,
    _records: TempDir,
}

impl Script {
    /// Starts a gateway without an admin URL.
    pub(super) async fn new() -> Self {
        Self::with(|options| options.cluster.admin_url = None).await
    }

    pub(super) async fn with(change: impl FnOnce(&mut Options)) -> Self {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (own, broker, admin) = (bind().await, bind().await, bind().await);
        let [address, broker_address, admin_address] =
            [&own, &broker, &admin].map(|it| it.local_addr().unwrap());
        let mut builtins = weir_filter::builtins();
        builtins.push(Builtin::filter(ClassName::new(BY_KEY).unwrap(), vec![Field::Key], |_| {
            Ok(Box::new(ByKey))
        }));
        let (extensions, records) = (Registry::with_builtins(builtins), TempDir::new().unwrap());
        let tls = ClientTls::open(Path::new(""), Path::new(""), Path::new("")).unwrap();
        let backoff =
            Backoff::Exponential { initial: Duration::from_millis(1), max: Duration::from_millis(20) };
        let mut options = Options {
            cluster: ClusterAccess {
                service_url: format!("pulsar://{broker_address}").parse().unwrap(),
                admin_url: Some(format!("http://{admin_address}").parse().unwrap()),
                allowed_brokers: [broker_address.to_string().parse().unwrap()].into_iter().collect(),
                identity: OwnIdentity::default(),
                tls: ClusterTls { own: tls.clone(), anonymous: tls },
                listener_name: None,
            },
            authenticator: Arc::default(),
            brokers_verify_tokens: false,
            index: crate::IndexOptions { refresh: PATIENCE, rate: 200, memory: 1 << 20 },
            limits: weir_net::Limits::default(),
            metrics: weir_net::Metrics::default(),
            failures: FailureOptions {
                retry: RetryPolicy::new(2, backoff),
                retries_final_failures: false,
                max_withheld: 100,
            },
            consumer_filters: Allowed::All,
            bindings: Arc::new(Bindings::new(Arc::clone(&extensions))),
            workers: Arc::new(Workers::new(2)),
            listing: Arc::new(Listing::new(extensions, Arc::default(), weir_listing::Config::default())),
            shared_state: super::shared_state(records.path()),
        };
        change(&mut options);
        let (gateway, stop) = (Gateway::new(options), CancellationToken::new());
        tokio::spawn(Arc::clone(&gateway).serve(vec![own.into()], stop.clone()));
        Self { gateway, address, broker, admin, _stop: stop.drop_guard(), _records: records }
    }

    pub(super) fn bind(&self, class: &str, on_failure: OnFailure) {
        let filters = vec![FilterRef { class: ClassName::new(class).unwrap(), config: None }];
        let binding = Binding {
            target: target(),
            subscription: None,
            filters,
            on_failure,
            all_consumers: false,
            required: None,
            except_roles: Vec::new(),
            copies_in: Vec::new(),
            no_copies_in: Vec::new(),
            sees: None,
            origin: Origin::Rest,
        };
        self.gateway.bindings.put(binding, []).unwrap();
    }

    pub(super) fn broker_url(&self) -> String {
        format!("pulsar://{}", self.broker.local_addr().unwrap())
    }

    /// Opens a client's connection, and sends its CONNECT.
    pub(super) async fn dial(&self, connect: CommandConnect) -> Peer {
        let mut client = Peer::new(TcpStream::connect(self.address).await.unwrap());
        client.send(connect).await;
        client
    }

    /// Returns the gateway's next connection to the broker, and its CONNECT.
    pub(super) async fn accept_silently(&self) -> (Peer, CommandConnect) {
        let mut broker = Peer::new(soon(self.broker.accept()).await.unwrap().0);
        let connect = receive!(broker, Connect);
        (broker, connect)
    }

    /// Like [`accept_silently`](Self::accept_silently), and answers the CONNECT.
    pub(super) async fn accept(&self) -> (Peer, CommandConnect) {
        let (mut broker, connect) = self.accept_silently().await;
        broker.send(CommandConnected::default()).await;
        (broker, connect)
    }

    /// Returns an established connection, and the CONNECT that the broker got.
    pub(super) async fn login(&self, connect: CommandConnect) -> (Connection, CommandConnect) {
        let mut client = self.dial(connect).await;
        let (broker, connect) = self.accept().await;
        receive!(client, Connected);
        (Connection { client, broker }, connect)
    }

    pub(super) async fn connect(&self) -> Connection {
        self.login(connect()).await.0
    }

    /// Answers the gateway's own lookup, and returns its connection to the topic's owner.
    pub(super) async fn owner(&self) -> Peer {
        let mut seed = self.accept().await.0;
        let request_id = receive!(seed, LookupTopic).request_id;
        seed.send(found(request_id, LookupType::Connect, &self.broker_url())).await;
        self.accept().await.0
    }

    /// Answers the next request to the admin API, and returns its first line.
    pub(super) async fn answer_admin(&self, status: u16, body: &str) -> String {
        answer(soon(self.admin.accept()).await.unwrap().0, |_| (status, body)).await
    }

    /// Gives every request to the admin API this answer, until the event has happened.
    pub(super) async fn with_admin<T>(&self, status: u16, body: &str, event: impl Future<Output = T>) -> T {
        self.with_admin_answers(|_| (status, body), event).await
    }

    /// Like [`with_admin`](Self::with_admin), with an answer that depends on the head of the request.
    pub(super) async fn with_admin_answers<'a, T>(
        &self,
        mut respond: impl FnMut(&str) -> (u16, &'a str),
        event: impl Future<Output = T>,
    ) -> T {
        let (mut event, mut result) = (std::pin::pin!(event), None);
        while result.is_none() {
            tokio::select! {
                value = &mut event => result = Some(value),
                accepted = self.admin.accept() => drop(answer(accepted.unwrap().0, &mut respond).await),
            }
        }
        result.unwrap()
    }

    /// Waits until delivery is paused, and returns the reason.
    pub(super) async fn pause_reason(&self) -> String {
        let topic = TopicName::new(TOPIC).unwrap();
        soon(async {
            loop {
                match self.gateway.pauses(&topic).pop() {
                    Some((_, pause)) => break pause.reason,
                    None => tokio::time::sleep(Duration::from_millis(1)).await,
                }
            }
        })
        .await
    }
}

async fn answer<'a>(socket: TcpStream, respond: impl FnOnce(&str) -> (u16, &'a str)) -> String {
    let (mut socket, mut request) = (BufReader::new(socket), String::new());
    while !request.ends_with("\r\n\r\n") {
        assert_ne!(socket.read_line(&mut request).await.unwrap(), 0);
    }
    let (status, body) = respond(&request);
    let response =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    socket.write_all(response.as_bytes()).await.unwrap();
    request.lines().next().unwrap().to_owned()
}

pub(super) async fn soon<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, event).await.expect("the gateway did nothing")
}

pub(super) fn target() -> Target {
    Target::Topic(TopicName::new(TOPIC).unwrap())
}

/// Returns the CONNECT of an unknown client, which gets rewritten batches.
pub(super) fn connect() -> CommandConnect {
    CommandConnect {
        client_version: "script".into(),
        protocol_version: Some(PROTOCOL_VERSION),
        ..Default::default()
    }
}

/// Returns a request for consumer 1 on the subscription `s`.
pub(super) fn subscribe(kind: SubType) -> CommandSubscribe {
    let (topic, subscription) = (TOPIC.to_owned(), "s".to_owned());
    CommandSubscribe {
        topic,
        subscription,
        sub_type: kind.into(),
        consumer_id: 1,
        request_id: 5,
        ..Default::default()
    }
}

pub(super) fn ack(entry: u64, ack_set: &[i64]) -> CommandAck {
    let mut id = whole(Position { ledger: 7, entry });
    id.ack_set = ack_set.into();
    crate::delivery::acks::individual(1, vec![id])
}

pub(super) fn found(request_id: u64, kind: LookupType, url: &str) -> CommandLookupTopicResponse {
    let (response, broker_service_url) = (Some(kind.into()), Some(url.to_owned()));
    CommandLookupTopicResponse { request_id, response, broker_service_url, ..Default::default() }
}

pub(super) fn batch(keys: &[&str]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for key in keys {
        batch.push(
            SingleMessageMetadata { partition_key: Some((*key).to_owned()), ..Default::default() },
            key.as_bytes(),
        );
    }
    batch
        .finish(MessageMetadata { producer_name: "p".into(), ..Default::default() }, CompressionType::None)
        .unwrap()
}
