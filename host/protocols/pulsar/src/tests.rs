//! Wire-level tests of the Pulsar listener, with a real broker and store on an ephemeral port.

mod damage;
mod dead_connection;
mod options;
mod resubscribe;
mod slow_response;
mod topic_watch;
mod unsubscribe;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use weir_broker::{Broker, BrokerOptions};
use weir_filter::{Bindings, Workers};
use weir_listing::{Index, Listing};
use weir_pulsar_common::PulsarEntryDecoder;
use weir_registry::Registry;
use weir_store::Store;
use weir_wire::pulsar::command::{
    AckType, Command, CommandAck, CommandCloseProducer, CommandConnect, CommandFlow,
    CommandGetTopicsOfNamespace, CommandLookupTopic, CommandPartitionedTopicMetadata, CommandPing,
    CommandProducer, CommandSend, CommandSubscribe, MessageIdData, SubType,
};
use weir_wire::pulsar::metadata::MessageMetadata;
use weir_wire::pulsar::{Decoder, Frame, Limits as FrameLimits, ServerError, entry, frame};

use super::{Service, serve};
use weir_net::Metrics;
use weir_net::{AdvertisedAddress, Limits, ServiceUrls};
use weir_units::ByteSize;

/// Timeout for any expected event.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Host {
    address: SocketAddr,
    broker: Arc<Broker>,
    bindings: Arc<Bindings>,
    listing: Arc<Listing>,
    stop: CancellationToken,
    _dir: TempDir,
}

impl Host {
    async fn start(limits: Limits) -> Self {
        Self::start_with(limits, weir_listing::Config::default()).await
    }

    async fn start_with(limits: Limits, listing: weir_listing::Config) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(&dir.path().join("store"), weir_store::Options::default()).unwrap();
        let mut builtins = weir_filter::builtins();
        builtins.push(weir_listing::property_equality());
        let extensions = Registry::with_builtins(builtins);
        let bindings = Arc::new(Bindings::new(Arc::clone(&extensions)));
        let index = Arc::new(Index::default());
        let listing = Arc::new(Listing::new(extensions, Arc::clone(&index), listing));
        let size = limits.max_message_size.bytes();
        let options = BrokerOptions { max_message_size: size, ..BrokerOptions::default() };
        let workers = Arc::new(Workers::new(1));
        let decoder = Arc::new(PulsarEntryDecoder::new(size));
        let broker = Broker::open(&store, index, Arc::clone(&bindings), workers, decoder, options).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let urls = ServiceUrls { plain: Some(AdvertisedAddress::new("", address.port())), tls: None };
        let authenticator = Arc::default();
        let service = Service {
            broker: Arc::clone(&broker),
            listing: Arc::clone(&listing),
            limits,
            urls,
            authenticator,
            metrics: Metrics::default(),
        };
        let stop = CancellationToken::new();
        tokio::spawn(serve(vec![listener.into()], Arc::new(service), stop.clone()));
        Self { address, broker, bindings, listing, stop, _dir: dir }
    }

    async fn connect(&self) -> Peer {
        let socket = TcpStream::connect(self.address).await.unwrap();
        Peer { socket, buffer: BytesMut::new(), decoder: Decoder::new(FrameLimits::client(5 << 20)) }
    }

    async fn connect_with_handshake(&self) -> Peer {
        self.connect_as("test").await
    }

    async fn connect_as(&self, version: &str) -> Peer {
        let mut peer = self.connect().await;
        peer.send(CommandConnect { client_version: version.into(), ..connect() }).await;
        assert!(matches!(peer.command().await, Command::Connected(_)));
        peer
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

struct Peer {
    socket: TcpStream,
    buffer: BytesMut,
    decoder: Decoder,
}

impl Peer {
    async fn write(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).await.unwrap();
    }

    async fn send(&mut self, command: impl Into<Command>) {
        self.write(&frame_of(command)).await;
    }

    async fn publish(&mut self, producer_id: u64, sequence_id: u64, entry: &[u8]) {
        let send = CommandSend { producer_id, sequence_id, ..CommandSend::default() };
        let mut out = BytesMut::new();
        frame::encode_with_payload(&send.into(), entry, &mut out);
        self.write(&out).await;
    }

    /// Returns the next frame, or `None` when the connection is closed.
    async fn frame(&mut self) -> Option<Frame> {
        let next = async {
            loop {
                if let Some(frame) = self.decoder.decode(&mut self.buffer).unwrap() {
                    return Some(frame);
                }
                match self.socket.read_buf(&mut self.buffer).await {
                    Ok(0) | Err(_) => return None,
                    Ok(_) => {}
                }
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, next).await.expect("timed out waiting for a frame or a close")
    }

    async fn command(&mut self) -> Command {
        match self.frame().await {
            Some(Frame::Simple(command)) => command,
            other => panic!("expected a command, got {other:?}"),
        }
    }

    async fn expect_closed(&mut self) {
        let frame = self.frame().await;
        assert!(frame.is_none(), "expected the connection to close, got {frame:?}");
    }

    async fn assert_alive(&mut self) {
        self.send(CommandPing {}).await;
        assert!(matches!(self.command().await, Command::Pong(_)));
    }

    async fn producer(&mut self, topic: &str, producer_id: u64) {
        self.send(CommandProducer {
            topic: topic.into(),
            producer_id,
            request_id: 900,
            ..CommandProducer::default()
        })
        .await;
        let response = self.command().await;
        assert!(matches!(response, Command::ProducerSuccess(_)), "{response:?}");
    }
}

fn frame_of(command: impl Into<Command>) -> Bytes {
    let mut out = BytesMut::new();
    frame::encode(&command.into(), &mut out);
    out.freeze()
}

fn connect() -> CommandConnect {
    CommandConnect { client_version: "test".into(), protocol_version: Some(21), ..CommandConnect::default() }
}

fn message(payload: &[u8]) -> Bytes {
    let metadata = MessageMetadata {
        producer_name: "p".into(),
        sequence_id: 0,
        publish_time: 1_700_000_000_000,
        ..MessageMetadata::default()
    };
    entry::write(&metadata, payload)
}

fn lookup(topic: &str, request_id: u64) -> CommandLookupTopic {
    CommandLookupTopic { topic: topic.into(), request_id, ..CommandLookupTopic::default() }
}

fn subscribe(topic: &str, consumer_id: u64, request_id: u64) -> CommandSubscribe {
    CommandSubscribe {
        topic: topic.into(),
        subscription: "s".into(),
        sub_type: SubType::Exclusive as i32,
        consumer_id,
        request_id,
        initial_position: Some(1),
        ..CommandSubscribe::default()
    }
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect().await;
    let mut pipelined = frame_of(connect()).to_vec();
    pipelined.extend(frame_of(CommandGetTopicsOfNamespace {
        request_id: 1,
        namespace: "public/default".into(),
        ..CommandGetTopicsOfNamespace::default()
    }));
    pipelined.extend(frame_of(lookup("a", 2)));
    pipelined.extend(frame_of(CommandPartitionedTopicMetadata {
        topic: "a".into(),
        request_id: 3,
        ..CommandPartitionedTopicMetadata::default()
    }));
    pipelined.extend(frame_of(CommandPing {}));
    peer.write(&pipelined).await;

    // A PONG may overtake responses, but never CONNECTED.
    let Command::Connected(connected) = peer.command().await else { panic!("expected CONNECTED") };
    assert_eq!(connected.protocol_version, Some(21));
    assert_eq!(connected.max_message_size, Some(5 << 20));
    let flags = connected.feature_flags.unwrap();
    assert_eq!(
        (flags.supports_topic_watchers, flags.supports_topic_watcher_reconcile),
        (Some(true), Some(true))
    );
    let mut responses = Vec::new();
    while responses.len() < 3 {
        match peer.command().await {
            Command::Pong(_) => {}
            response => responses.push(response),
        }
    }
    let mut responses = responses.into_iter();
    let mut next = || responses.next().expect("three were collected");
    let Command::GetTopicsOfNamespaceResponse(list) = next() else { panic!("expected a topic list") };
    assert_eq!((list.request_id, list.topics_hash.as_deref()), (1, Some("00000000")));
    let Command::LookupTopicResponse(found) = next() else { panic!("expected a lookup response") };
    assert_eq!((found.request_id, found.response), (2, Some(1)));
    assert_eq!(found.broker_service_url, Some(format!("pulsar://{}", host.address)));
    let Command::PartitionedTopicMetadataResponse(partitions) = next() else {
        panic!("expected partition metadata")
    };
    assert_eq!((partitions.request_id, partitions.response, partitions.partitions), (3, Some(0), Some(0)));
}

#[tokio::test]
async fn protocol_violation_closes_only_that_connection() {
    let host = Host::start(Limits::default()).await;
    let mut normal = host.connect_with_handshake().await;
    let mut send_to_unknown_producer = BytesMut::new();
    let send = CommandSend { producer_id: 7, ..CommandSend::default() };
    frame::encode_with_payload(&send.into(), &message(b"x"), &mut send_to_unknown_producer);
    let bad: [(&str, bool, &[u8]); 13] = [
        ("a command before CONNECT", false, &frame_of(lookup("a", 1))),
        ("a second CONNECT", true, &frame_of(connect())),
        ("an unknown command type", true, b"\x00\x00\x00\x06\x00\x00\x00\x02\x08\x63"),
        (
            "a server-to-client command",
            true,
            &frame_of(weir_wire::pulsar::command::CommandSuccess::default()),
        ),
        ("LOOKUP without its topic", true, b"\x00\x00\x00\x0b\x00\x00\x00\x07\x08\x17\xba\x01\x02\x10\x01"),
        ("SEND for an unknown producer", true, &send_to_unknown_producer),
        ("FLOW with zero permits", true, &frame_of(CommandFlow { consumer_id: 1, message_permits: 0 })),
        ("a frame that is too large", true, b"\x7f\xff\xff\xff\x00\x00\x00\x05"),
        ("a negative length", true, b"\xff\xff\xff\xff\x00\x00\x00\x05"),
        ("a command larger than its frame", true, b"\x00\x00\x00\x08\x00\x00\x00\x99\x08\x12\x92\x01"),
        ("a length of zero", true, b"\x00\x00\x00\x00"),
        ("random bytes", true, b"\x00\x00\x00\x09\x00\x00\x00\x05\x9c\x11\xfe\xc0\x7b"),
        ("an HTTP request", false, b"GET / HTTP/1.1\r\nHost: weir\r\n\r\n"),
    ];
    for (what, after_handshake, bytes) in bad {
        let mut peer =
            if after_handshake { host.connect_with_handshake().await } else { host.connect().await };
        peer.write(bytes).await;
        let frame = peer.frame().await;
        assert!(frame.is_none(), "{what}: expected the connection to close, got {frame:?}");
        normal.assert_alive().await;
    }
}

#[tokio::test]
async fn invalid_name_fails_only_its_request() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("good", 1).await;
    let invalid = ServerError::InvalidTopicName as i32;

    peer.send(lookup("x://a/b/c", 10)).await;
    let Command::LookupTopicResponse(response) = peer.command().await else {
        panic!("expected a lookup response")
    };
    assert_eq!((response.request_id, response.response, response.error), (10, Some(2), Some(invalid)));

    let metadata =
        CommandPartitionedTopicMetadata { topic: "a/b".into(), request_id: 11, ..Default::default() };
    peer.send(metadata).await;
    let Command::PartitionedTopicMetadataResponse(response) = peer.command().await else {
        panic!("expected partition metadata")
    };
    assert_eq!((response.request_id, response.response, response.error), (11, Some(1), Some(invalid)));

    let requests: [Command; 3] = [
        subscribe("persistent://a b/c/d", 5, 12).into(),
        CommandProducer { topic: String::new(), producer_id: 6, request_id: 12, ..Default::default() }.into(),
        CommandGetTopicsOfNamespace { namespace: "no-slash".into(), request_id: 12, ..Default::default() }
            .into(),
    ];
    for request in requests {
        peer.send(request.clone()).await;
        let Command::Error(error) = peer.command().await else { panic!("{request:?} was not rejected") };
        assert_eq!((error.request_id, error.error), (12, invalid), "{request:?}");
    }
    peer.publish(1, 0, &message(b"still here")).await;
    assert!(matches!(peer.command().await, Command::SendReceipt(_)));
}

#[tokio::test]
async fn entries_are_delivered_byte_for_byte() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    let entries = [message(b"one"), message(b"two"), message(&[0xff; 100_000])];
    for (sequence_id, entry) in entries.iter().enumerate() {
        peer.publish(1, sequence_id as u64, entry).await;
    }
    for sequence_id in 0..entries.len() as u64 {
        let Command::SendReceipt(receipt) = peer.command().await else { panic!("expected a receipt") };
        assert_eq!((receipt.producer_id, receipt.sequence_id), (1, sequence_id));
    }
    peer.send(subscribe("t", 3, 20)).await;
    assert!(matches!(peer.command().await, Command::Success(_)));
    peer.send(CommandFlow { consumer_id: 3, message_permits: 10 }).await;
    let mut ids = Vec::new();
    for entry in &entries {
        let Some(Frame::Payload(Command::Message(delivery), payload)) = peer.frame().await else {
            panic!("expected a message")
        };
        assert_eq!((delivery.consumer_id, delivery.message_id.partition), (3, Some(-1)));
        assert_eq!(&payload, entry);
        ids.push(delivery.message_id);
    }
    for (request_id, id) in (30..).zip(ids) {
        let ack = CommandAck {
            consumer_id: 3,
            ack_type: AckType::Individual as i32,
            message_id: vec![id],
            request_id: Some(request_id),
            ..CommandAck::default()
        };
        peer.send(ack).await;
        let Command::AckResponse(response) = peer.command().await else { panic!("expected an ACK response") };
        assert_eq!((response.request_id, response.error), (Some(request_id), None));
    }
}

#[tokio::test]
async fn wrong_checksum_rejects_only_that_message() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    let mut corrupt = message(b"hello").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    peer.publish(1, 4, &corrupt).await;
    let Command::SendError(error) = peer.command().await else { panic!("expected a send error") };
    assert_eq!((error.sequence_id, error.error), (4, ServerError::ChecksumError as i32));
    peer.publish(1, 5, &message(b"hello")).await;
    assert!(matches!(peer.command().await, Command::SendReceipt(_)));
}

#[tokio::test]
async fn sends_to_recently_closed_producer_are_ignored() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    peer.publish(1, 0, &message(b"before")).await;
    peer.send(CommandCloseProducer { producer_id: 1, request_id: 40, ..CommandCloseProducer::default() })
        .await;
    peer.publish(1, 1, &message(b"after")).await;
    // The receipt precedes the close response, so earlier messages are durable by then.
    assert!(matches!(peer.command().await, Command::SendReceipt(_)));
    assert!(matches!(peer.command().await, Command::Success(_)));
    peer.assert_alive().await;
    // The producer's name is free immediately.
    peer.producer("t", 1).await;
}

#[tokio::test]
async fn concurrent_producers_share_initial_subscription() {
    let host = Host::start(Limits::default()).await;
    let mut peers = Vec::new();
    for _ in 0..8 {
        peers.push(host.connect_with_handshake().await);
    }
    for i in 0..20 {
        let producer = CommandProducer {
            topic: format!("t{i}"),
            producer_id: i,
            request_id: 7,
            initial_subscription_name: Some("s".into()),
            ..CommandProducer::default()
        };
        for peer in &mut peers {
            peer.send(producer.clone()).await;
        }
        for peer in &mut peers {
            let response = peer.command().await;
            assert!(matches!(response, Command::ProducerSuccess(_)), "{response:?}");
        }
    }
}

#[tokio::test]
async fn stalled_handshakes_do_not_affect_other_clients() {
    let limits = Limits { handshake_timeout: Duration::from_secs(3), ..Limits::default() };
    let host = Host::start(limits).await;
    let mut normal = host.connect_with_handshake().await;
    let mut bad = Vec::new();
    for i in 0..200_u32 {
        let mut peer = host.connect().await;
        // Send only part of a frame, at most its length field.
        peer.write(&[0x00, 0x00, 0x40, 0x00][..1 + i as usize % 4]).await;
        bad.push(peer);
    }
    normal.assert_alive().await;
    host.connect_with_handshake().await.assert_alive().await;
    for mut peer in bad {
        peer.expect_closed().await;
    }
    normal.assert_alive().await;
}

#[tokio::test]
async fn silent_peer_is_pinged_then_closed() {
    let limits = Limits {
        handshake_timeout: Duration::from_secs(2),
        keep_alive: Duration::from_millis(100),
        ..Limits::default()
    };
    let host = Host::start(limits).await;
    let mut peer = host.connect_with_handshake().await;
    assert!(matches!(peer.command().await, Command::Ping(_)));
    while let Some(frame) = peer.frame().await {
        assert!(matches!(frame, Frame::Simple(Command::Ping(_))), "{frame:?}");
    }
}

#[tokio::test]
async fn peer_that_never_reads_is_closed() {
    let host = Host::start(Limits { keep_alive: Duration::from_millis(500), ..Limits::default() }).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    let large = message(&vec![7; 4 << 20]);
    for sequence_id in 0..10 {
        peer.publish(1, sequence_id, &large).await;
        while !matches!(peer.command().await, Command::SendReceipt(_)) {}
    }
    peer.send(subscribe("t", 2, 3)).await;
    let flow = frame_of(CommandFlow { consumer_id: 2, message_permits: 100 });
    let sending = async { while peer.socket.write_all(&flow).await.is_ok() {} };
    tokio::time::timeout(TEST_TIMEOUT, sending)
        .await
        .expect("the connection is closed although the peer keeps sending");
}

#[tokio::test]
async fn connection_over_limit_gets_an_error() {
    let host = Host::start(Limits { connections: 1, ..Limits::default() }).await;
    let mut first = host.connect_with_handshake().await;
    let mut second = host.connect().await;
    let Command::Error(error) = second.command().await else { panic!("expected an error") };
    assert_eq!((error.request_id, error.error), (u64::MAX, ServerError::ServiceNotReady as i32));
    second.expect_closed().await;
    first.assert_alive().await;
}

#[tokio::test]
async fn oversized_entry_is_rejected() {
    let limits = Limits { max_message_size: ByteSize(2000), ..Limits::default() };
    let host = Host::start(limits).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    peer.publish(1, 0, &message(&[0; 3000])).await;
    let Command::SendError(error) = peer.command().await else { panic!("expected a send error") };
    assert_eq!(error.error, ServerError::NotAllowedError as i32);
    peer.assert_alive().await;
}

#[tokio::test]
async fn listings_beyond_pending_limit_are_all_answered() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    let list = |request_id| CommandGetTopicsOfNamespace {
        request_id,
        namespace: "public/default".into(),
        ..CommandGetTopicsOfNamespace::default()
    };
    let pipelined: Vec<u8> = (0..100).flat_map(|request_id| frame_of(list(request_id))).collect();
    peer.write(&pipelined).await;
    for request_id in 0..100 {
        let Command::GetTopicsOfNamespaceResponse(response) = peer.command().await else {
            panic!("expected a topic list")
        };
        assert_eq!(response.request_id, request_id);
    }
}

#[tokio::test]
async fn batch_with_excessive_message_count_is_rejected() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    let metadata = MessageMetadata {
        producer_name: "p".into(),
        publish_time: 1_700_000_000_000,
        num_messages_in_batch: Some(i32::MAX),
        ..MessageMetadata::default()
    };
    peer.publish(1, 0, &entry::write(&metadata, b"none of them")).await;
    let Command::SendError(error) = peer.command().await else { panic!("expected a send error") };
    assert_eq!(error.error, ServerError::NotAllowedError as i32);
    assert!(error.message.contains("2147483647 messages"), "{}", error.message);
    peer.assert_alive().await;
}

#[tokio::test]
async fn unacked_messages_are_redelivered_after_close() {
    let host = Host::start(Limits::default()).await;
    let mut peer = host.connect_with_handshake().await;
    peer.producer("t", 1).await;
    peer.publish(1, 0, &message(b"x")).await;
    assert!(matches!(peer.command().await, Command::SendReceipt(_)));
    let mut seen = Vec::<MessageIdData>::new();
    for consumer_id in [1, 2] {
        peer.send(subscribe("t", consumer_id, 50)).await;
        assert!(matches!(peer.command().await, Command::Success(_)));
        peer.send(CommandFlow { consumer_id, message_permits: 1 }).await;
        let Some(Frame::Payload(Command::Message(delivery), _)) = peer.frame().await else {
            panic!("expected a message")
        };
        seen.push(delivery.message_id);
        let close = weir_wire::pulsar::command::CommandCloseConsumer {
            consumer_id,
            request_id: 51,
            ..Default::default()
        };
        peer.send(close).await;
        assert!(matches!(peer.command().await, Command::Success(_)));
    }
    assert_eq!(seen[0], seen[1]);
}

#[track_caller]
fn check_advertised(configured: &str, address: &str) {
    let local = "10.0.0.7:40000".parse().unwrap();
    assert_eq!(AdvertisedAddress::new(configured, 6650).address(local), address);
}

#[test]
fn advertised_address_formats() {
    check_advertised("", "10.0.0.7:6650");
    check_advertised("weir.example", "weir.example:6650");
    check_advertised("weir.example:7000", "weir.example:7000");
    check_advertised("::1", "[::1]:6650");
    check_advertised("[::1]", "[::1]:6650");
    check_advertised("[::1]:7000", "[::1]:7000");
}
