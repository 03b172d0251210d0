//! Low-overhead load generator for Pulsar protocol servers.
//!
//! It writes prebuilt frames and parses only the type of incoming ones, so measurements reflect the server.
//! Each connection lasts for one call, which ends before the server sends a keep-alive ping.

use std::io::{self, BufReader, Read, Write};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use crate::pulsar::{Connection, Fields, Message, entry, frame_with, kind};
use crate::wait;

/// Maximum number of unacknowledged entries, like a stock client's pending message queue.
const MAX_PENDING: usize = 1000;

/// Bytes buffered before each write.
const WRITE_BUFFER_SIZE: usize = 64 * 1024;

/// Flow permits of a consumer. They are replenished when half are used.
const PERMITS: u64 = 1000;

/// The entries to publish to a topic.
#[derive(Clone, Copy)]
pub struct Entries<'a> {
    /// Encoded entries, starting at the checksum magic. They are sent in rotation.
    pub templates: &'a [Vec<u8>],
    /// Messages per entry.
    pub messages: u64,
    /// Total number of entries to send.
    pub count: u64,
}

/// Frame reader that parses only the command type.
struct Frames {
    reader: BufReader<std::net::TcpStream>,
    frame: Vec<u8>,
}

impl Frames {
    /// Reads the next frame and returns its command type.
    fn next(&mut self) -> io::Result<u64> {
        let mut size = [0; 4];
        self.reader.read_exact(&mut size)?;
        self.frame.resize(u32::from_be_bytes(size) as usize, 0);
        self.reader.read_exact(&mut self.frame)?;
        // The type follows the command length and the tag of the first field.
        Ok(self.frame[5].into())
    }

    /// Reads until a command of the given type arrives.
    fn until(&mut self, expected: u64) {
        loop {
            match self.next().expect("the server responds") {
                found if found == expected => return,
                kind::ERROR | kind::SEND_ERROR | kind::CLOSE_PRODUCER | kind::CLOSE_CONSUMER => {
                    panic!("the server returned an error: {}", String::from_utf8_lossy(&self.frame))
                }
                _ => {}
            }
        }
    }

    /// Returns the ID of the message that was just read.
    fn position(&self) -> Fields {
        let length = self.frame[..4].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        let command = Message::read(&self.frame[4..4 + length]).expect("the frame contains a command");
        let id = command
            .message(kind::MESSAGE)
            .and_then(|message| message.message(2))
            .expect("the message has an ID");
        Fields::new().int(1, id.int(1).unwrap_or(0)).int(2, id.int(2).unwrap_or(0))
    }
}

/// Opens a connection and looks up the topic, as every client does first.
///
/// # Panics
/// Panics if the lookup does not succeed in time.
#[must_use]
pub fn open(address: SocketAddr, topic: &str) -> Connection {
    let mut connection = Connection::open(address);
    wait::until("the topic to be served", || {
        connection.send(kind::LOOKUP, Fields::new().bytes(1, topic).int(2, 1));
        let response = connection.read_kind(kind::LOOKUP_RESPONSE);
        // LookupType: Redirect, Connect, Failed.
        if response.body.int(3) == Some(1) { Ok(()) } else { Err(format!("{response:?}")) }
    });
    connection
}

/// Publishes the entries and returns the time until the last receipt.
///
/// # Panics
/// Panics if the server rejects an entry.
#[must_use]
pub fn publish(address: SocketAddr, topic: &str, entries: Entries<'_>) -> Duration {
    let mut connection = open(address, topic);
    let response = connection.producer(topic, 1, 2);
    assert_eq!(response.kind, kind::PRODUCER_SUCCESS, "{response:?}");
    let (mut writer, reader) = connection.split();
    let mut frames = Frames { reader, frame: Vec::new() };
    let (pending, done) = crossbeam_channel::bounded(MAX_PENDING);
    let start = Instant::now();
    thread::scope(|scope| {
        scope.spawn(move || {
            let mut buffer = Vec::with_capacity(2 * WRITE_BUFFER_SIZE);
            for (sequence, entry) in (0..entries.count).zip(entries.templates.iter().cycle()) {
                let full = pending.try_send(()).is_err();
                if full || buffer.len() > WRITE_BUFFER_SIZE {
                    writer.write_all(&buffer).expect("the write succeeds");
                    buffer.clear();
                }
                if full {
                    pending.send(()).expect("the receipt reader is running");
                }
                let body = Fields::new().int(1, 1).int(2, sequence).int(3, entries.messages);
                buffer.extend_from_slice(&frame_with(kind::SEND, body, entry));
            }
            writer.write_all(&buffer).expect("the write succeeds");
        });
        for _ in 0..entries.count {
            frames.until(kind::SEND_RECEIPT);
            done.recv().expect("every receipt matches a sent entry");
        }
    });
    start.elapsed()
}

/// Consumes a topic from the earliest position and returns the time to receive `count` entries of `messages`
/// messages each.
///
/// # Panics
/// Panics if the server returns an error.
#[must_use]
pub fn consume(address: SocketAddr, topic: &str, subscription: &str, count: u64, messages: u64) -> Duration {
    let mut connection = open(address, topic);
    let start = Instant::now();
    let response = connection.subscribe(topic, subscription, 1, 2);
    assert_eq!(response.kind, kind::SUCCESS, "{response:?}");
    let (mut writer, reader) = connection.split();
    let mut frames = Frames { reader, frame: Vec::new() };
    let permits = PERMITS.max(2 * messages);
    let mut grant = |permits: u64| {
        let flow = crate::pulsar::frame(kind::FLOW, Fields::new().int(1, 1).int(2, permits));
        writer.write_all(&flow).expect("the write succeeds");
    };
    grant(permits);
    let mut used = 0;
    for n in 1..=count {
        frames.until(kind::MESSAGE);
        used += messages;
        if used * 2 >= permits || n == count {
            grant(std::mem::take(&mut used));
            let all = Fields::new().int(1, 1).int(2, 1).bytes(3, frames.position().done());
            frames
                .reader
                .get_ref()
                .write_all(&crate::pulsar::frame(kind::ACK, all))
                .expect("the write succeeds");
        }
    }
    start.elapsed()
}

/// A producer and a consumer on one topic that measure the latency of individual messages.
pub struct LatencyProbe {
    producer: Connection,
    consumer: Connection,
    sequence: u64,
}

impl LatencyProbe {
    /// Creates the producer and the consumer on separate connections.
    ///
    /// # Panics
    /// Panics if the server returns an error.
    #[must_use]
    pub fn new(address: SocketAddr, topic: &str) -> Self {
        let mut producer = open(address, topic);
        assert_eq!(producer.producer(topic, 1, 2).kind, kind::PRODUCER_SUCCESS);
        let mut consumer = open(address, topic);
        assert_eq!(consumer.subscribe(topic, "s", 2, 2).kind, kind::SUCCESS);
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, PERMITS));
        Self { producer, consumer, sequence: 0 }
    }

    /// Publishes one message with these properties per `interval` for `duration`. Returns each message's
    /// publish-to-delivery latency.
    ///
    /// # Panics
    /// Panics if a message does not arrive.
    pub fn measure(
        &mut self,
        duration: Duration,
        interval: Duration,
        properties: &[(&str, &str)],
    ) -> Vec<Duration> {
        let base = Instant::now();
        let count = u64::try_from(duration.as_micros() / interval.as_micros())
            .expect("the message count fits in u64");
        let first = self.sequence;
        self.sequence += count;
        let Self { producer, consumer, .. } = self;
        thread::scope(|scope| {
            scope.spawn(move || {
                for n in first..first + count {
                    let due = interval * u32::try_from(n - first).expect("the message count fits in u32");
                    thread::park_timeout(due.saturating_sub(base.elapsed()));
                    let sent =
                        u64::try_from(base.elapsed().as_nanos()).expect("the elapsed time fits in u64");
                    // 100 bytes, as in the other benchmark scenarios.
                    let payload = [vec![b'x'; 92], sent.to_be_bytes().to_vec()].concat();
                    let message = entry("p", n, properties, &payload);
                    producer.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, n), &message));
                }
                for _ in 0..count {
                    producer.read_kind(kind::SEND_RECEIPT);
                }
            });
            (first..first + count).map(|n| delivery(consumer, base, n)).collect()
        })
    }
}

/// Receives and acknowledges the next message and returns its latency.
fn delivery(consumer: &mut Connection, base: Instant, n: u64) -> Duration {
    let received = consumer.read_kind(kind::MESSAGE);
    let now = base.elapsed();
    let (_, sent) = received.entry.split_last_chunk().expect("the payload ends with a timestamp");
    let id = received.body.message(2).expect("the message has an ID");
    let id = Fields::new().int(1, id.int(1).unwrap_or(0)).int(2, id.int(2).unwrap_or(0)).done();
    consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
    if n % (PERMITS / 2) == PERMITS / 2 - 1 {
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, PERMITS / 2));
    }
    now.saturating_sub(Duration::from_nanos(u64::from_be_bytes(*sent)))
}

/// Sorts `times` and returns the given quantile in microseconds.
///
/// # Panics
/// Panics if `times` is empty.
pub fn percentile(times: &mut [Duration], quantile: f64) -> f64 {
    times.sort();
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "an index, rounded down")]
    #[expect(clippy::cast_precision_loss, reason = "sample counts are small")]
    let at = ((times.len() - 1) as f64 * quantile) as usize;
    times[at].as_secs_f64() * 1e6
}

/// Returns the median.
///
/// # Panics
/// Panics if there are no values.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
