//! A consumer that keeps every byte that it receives, including those that a stock client would not show.

use std::io::Read as _;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use weir_tests::pulsar::{Connection, Fields, Message, kind};

use super::shop::{Shop, token};

pub(super) struct Recorder {
    connection: Connection,
    /// All commands, metadata and decompressed payloads.
    pub(super) seen: String,
}

impl Recorder {
    /// Subscribes from the earliest message. `owner` is the URL of the topic's broker, for a gateway.
    pub(super) fn subscribe(
        shop: &Shop,
        role: &str,
        topic: &str,
        subscription: &str,
        owner: Option<&str>,
    ) -> Self {
        let mut connection = Connection::raw(shop.weir.pulsar);
        let connect = Fields::new().bytes(1, "weir-tests").int(4, 21).bytes(5, "token").bytes(3, token(role));
        connection.send(kind::CONNECT, owner.into_iter().fold(connect, |connect, url| connect.bytes(6, url)));
        assert_eq!(connection.read().kind, kind::CONNECTED);
        let subscribed = connection.subscribe(topic, subscription, 1, 1);
        assert_eq!(subscribed.kind, kind::SUCCESS, "{}", subscribed.body.text(3));
        connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 100_000));
        Self { connection, seen: String::new() }
    }

    /// Keeps the connection open during work that can take longer than two pings.
    pub(super) fn wait_for(&mut self, work: impl FnOnce()) {
        let (running, finished) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while finished.recv_timeout(Duration::from_secs(5)) == Err(RecvTimeoutError::Timeout) {
                    self.connection.send(kind::PONG, Fields::new());
                }
            });
            let _running = running;
            work();
        });
    }

    /// Receives until each of the texts has arrived, from now on.
    pub(super) fn receive(&mut self, texts: &[String]) {
        let mut missing = Vec::from_iter(texts);
        while !missing.is_empty() {
            let received = self.connection.read();
            let text =
                format!("{}{}", received.body.text(3), String::from_utf8_lossy(&expand(&received.entry)));
            missing.retain(|it| !text.contains(*it));
            self.seen += &text;
        }
    }

    pub(super) fn redeliver(&mut self) {
        self.connection.send(kind::REDELIVER, Fields::new().int(1, 1));
    }
}

/// Returns an entry, followed by its decompressed payload.
fn expand(entry: &[u8]) -> Vec<u8> {
    let Some((_checksum, rest)) = entry.split_at_checked(6) else { return Vec::new() };
    let (size, rest) = rest.split_first_chunk().unwrap();
    let (metadata, payload) = rest.split_at(u32::from_be_bytes(*size) as usize);
    let metadata = Message::read(metadata).unwrap();
    let plain = match metadata.int(8).unwrap_or(0) {
        0 => Vec::new(),
        1 => lz4_flex::block::decompress(payload, metadata.int(9).unwrap() as usize).unwrap(),
        2 => {
            let mut plain = Vec::new();
            // The Java client does not finish its stream.
            let _ = flate2::read::ZlibDecoder::new(payload).read_to_end(&mut plain);
            plain
        }
        3 => zstd::decode_all(payload).unwrap(),
        _ => snap::raw::Decoder::new().decompress_vec(payload).unwrap(),
    };
    [entry, &plain].concat()
}
