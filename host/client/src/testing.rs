//! A mock Pulsar server that tests script frame by frame.

use std::future::Future;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use weir_wire::pulsar::command::{
    CommandConnected, CommandLookupTopicResponse, CommandPartitionedTopicMetadataResponse, CommandPong,
    FeatureFlags, LookupType, MetadataLookupType,
};
use weir_wire::pulsar::frame::{encode, encode_with_payload};
use weir_wire::pulsar::{Command, Decoder, Frame};

/// Timeout for every wait. It is far longer than any working step takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits a future and panics if it times out.
pub(crate) async fn with_timeout<F: Future>(future: F) -> F::Output {
    timeout(TEST_TIMEOUT, future).await.expect("timed out")
}

/// The server's end of a connection.
pub(crate) struct Peer<S> {
    stream: S,
    buffer: BytesMut,
    /// The broker URL returned by lookups.
    url: String,
    /// The partition count returned for every topic.
    pub(crate) partitions: u32,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Peer<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, buffer: BytesMut::new(), url: String::new(), partitions: 0 }
    }

    /// Returns the next frame, or `None` if the client has closed the connection.
    pub(crate) async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = Decoder::default().decode(&mut self.buffer).unwrap() {
                return Some(frame);
            }
            if with_timeout(self.stream.read_buf(&mut self.buffer)).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// Returns the next command. Partition metadata requests, lookups and pings are answered automatically
    /// and skipped.
    pub(crate) async fn command(&mut self) -> Command {
        match self.request().await {
            (command, None) => command,
            (command, Some(_)) => panic!("{} has an unexpected payload", command.name()),
        }
    }

    /// Like [`command`](Self::command), but also returns the payload.
    pub(crate) async fn request(&mut self) -> (Command, Option<Bytes>) {
        loop {
            match self.next().await.expect("the client should still be connected") {
                Frame::Simple(Command::PartitionedTopicMetadata(request)) => {
                    self.send(CommandPartitionedTopicMetadataResponse {
                        partitions: Some(self.partitions),
                        request_id: request.request_id,
                        response: Some(MetadataLookupType::Success.into()),
                        ..Default::default()
                    })
                    .await;
                }
                Frame::Simple(Command::LookupTopic(request)) => {
                    self.send(CommandLookupTopicResponse {
                        broker_service_url: Some(self.url.clone()),
                        response: Some(LookupType::Connect.into()),
                        request_id: request.request_id,
                        ..Default::default()
                    })
                    .await;
                }
                Frame::Simple(Command::Ping(_)) => self.send(CommandPong {}).await,
                Frame::Simple(command) => return (command, None),
                Frame::Payload(command, entry) => return (command, Some(entry)),
                Frame::Unknown(number) => panic!("the client sent the unknown command {number}"),
            }
        }
    }

    pub(crate) async fn send(&mut self, command: impl Into<Command>) {
        let mut frame = BytesMut::new();
        encode(&command.into(), &mut frame);
        self.send_bytes(&frame).await;
    }

    pub(crate) async fn send_entry(&mut self, command: impl Into<Command>, entry: &[u8]) {
        let mut frame = BytesMut::new();
        encode_with_payload(&command.into(), entry, &mut frame);
        self.send_bytes(&frame).await;
    }

    pub(crate) async fn send_bytes(&mut self, bytes: &[u8]) {
        with_timeout(self.stream.write_all(bytes)).await.unwrap();
    }

    /// Expects CONNECT and responds with the given server version and feature flags.
    pub(crate) async fn handshake(&mut self, server_version: &str, flags: FeatureFlags) {
        let Some(Frame::Simple(Command::Connect(_))) = self.next().await else { panic!("expected CONNECT") };
        self.send(CommandConnected {
            server_version: server_version.into(),
            protocol_version: Some(21),
            max_message_size: Some(1 << 20),
            feature_flags: Some(flags),
        })
        .await;
    }
}

/// A mock server on an ephemeral port.
pub(crate) struct Server {
    listener: TcpListener,
    pub(crate) url: String,
}

impl Server {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("pulsar://{}", listener.local_addr().unwrap());
        Self { listener, url }
    }

    /// Accepts a connection and completes the handshake.
    pub(crate) async fn accept(&self) -> Peer<TcpStream> {
        self.accept_with(FeatureFlags::default()).await
    }

    /// Accepts a connection as a weir server with the given feature flags.
    pub(crate) async fn accept_with(&self, flags: FeatureFlags) -> Peer<TcpStream> {
        self.accept_as("Pulsar Server (weir 0.1.0)", flags).await
    }

    /// Accepts a connection as a server with the given version and feature flags.
    pub(crate) async fn accept_as(&self, server_version: &str, flags: FeatureFlags) -> Peer<TcpStream> {
        let (stream, _) = with_timeout(self.listener.accept()).await.unwrap();
        let mut peer = Peer { url: self.url.clone(), ..Peer::new(stream) };
        peer.handshake(server_version, flags).await;
        peer
    }
}
