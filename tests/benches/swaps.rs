//! Benchmark of 1,000 filter hot swaps under 50,000 messages per second.
//!
//! It checks that no message is lost or duplicated, and that the memory of old versions is released. Two
//! components built from the same source, both in the compile cache, are registered alternately as fast as
//! weir accepts them. A second weir instance gets the same traffic without swaps, so the store's memory use
//! appears in both results.
//!
//! Run with `make bench`. Exits with 1 if the target was missed.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Message, batch_entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/swaps";
const CLASS: &str = "demo.UrgentWest";

const SWAPS: usize = 1000;
const PAIRS: usize = 3;
/// Warm-up swaps on both instances before any traffic. They start threads and let the allocators reserve
/// memory that is reused later.
const WARMUP_SWAPS: usize = 200;
const BATCH: u64 = 100;
/// Interval between batches, which gives 50,000 messages per second.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);

const PERMITS: u64 = 100_000;

/// Maximum ratio of the memory after the swaps to that of the instance without swaps, as the median over all
/// pairs.
const MEMORY_TARGET: f64 = 1.05;

/// Publishes until `stop` is set, advancing `sequence` for each batch. Returns the elapsed time.
fn publish(producer: &mut Connection, sequence: &mut u64, stop: &AtomicBool, sent: &dyn Fn(u64)) -> Duration {
    let passing: &[(&str, &str)] = &[("region", "us-west"), ("priority", "7")];
    let messages: Vec<_> = (0..BATCH).map(|_| (passing, b"0123456789".as_slice())).collect();
    let start = Instant::now();
    let first = *sequence;
    while !stop.load(Ordering::Relaxed) {
        let due = BATCH_INTERVAL * u32::try_from(*sequence - first).expect("the batch count fits in u32");
        thread::park_timeout(due.saturating_sub(start.elapsed()));
        let message = batch_entry("p", *sequence, &messages);
        let body = Fields::new().int(1, 1).int(2, *sequence).int(3, BATCH);
        producer.write(&frame_with(kind::SEND, body, &message));
        *sequence += 1;
        sent(*sequence);
    }
    for _ in first..*sequence {
        producer.read_kind(kind::SEND_RECEIPT);
    }
    start.elapsed()
}

/// Receives and acknowledges the batch with the expected sequence number.
///
/// # Panics
/// Panics if a different batch arrives.
fn receive_batch(consumer: &mut Connection, expected: u64) {
    let received = consumer.read_kind(kind::MESSAGE);
    // The entry starts with the magic number, the checksum and the metadata size.
    let size = received.entry[6..10].iter().fold(0, |size, byte| size << 8 | usize::from(*byte));
    let metadata = Message::read(&received.entry[10..10 + size]).expect("the entry has valid metadata");
    assert_eq!(
        (metadata.int(2), metadata.int(11)),
        (Some(expected), Some(BATCH)),
        "a batch was lost or duplicated"
    );
    let id = received.body.message(2).expect("the message has an ID");
    let id = Fields::new().int(1, id.int(1).unwrap_or(0)).int(2, id.int(2).unwrap_or(0)).done();
    consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
    let half = PERMITS / 2 / BATCH;
    if expected % half == half - 1 {
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, PERMITS / 2));
    }
}

/// The producer and the consumer of the topic.
struct Clients {
    producer: Connection,
    consumer: Connection,
    sequence: u64,
}

impl Clients {
    fn new(weir: &Weir) -> Self {
        let mut producer = Connection::open(weir.pulsar);
        assert_eq!(producer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
        let mut consumer = Connection::open(weir.pulsar);
        assert_eq!(consumer.subscribe(TOPIC, "s", 2, 1).kind, kind::SUCCESS);
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, PERMITS));
        Self { producer, consumer, sequence: 0 }
    }

    /// Runs traffic while `work` executes and returns the rate in messages per second.
    fn run_during(&mut self, work: impl FnOnce()) -> f64 {
        let stop = AtomicBool::new(false);
        let first = self.sequence;
        let (sender, sent) = crossbeam_channel::unbounded();
        let Self { producer, consumer, sequence } = self;
        let time = thread::scope(|scope| {
            let publishing = scope.spawn(|| {
                let progress = sender;
                publish(producer, sequence, &stop, &|next| {
                    progress.send(next).expect("the consumer is running");
                })
            });
            scope.spawn(move || sent.iter().for_each(|next| receive_batch(consumer, next - 1)));
            work();
            stop.store(true, Ordering::Relaxed);
            publishing.join().expect("the producer thread succeeds")
        });
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let messages = ((self.sequence - first) * BATCH) as f64;
        messages / time.as_secs_f64()
    }
}

fn swap(weir: &Weir, artifacts: [&[u8]; 2], times: usize) {
    for artifact in artifacts.iter().cycle().take(times) {
        let _ = weir.register(CLASS, artifact).ok();
    }
}

/// Result of one run.
struct Row {
    elapsed: Duration,
    rate: f64,
    resident: f64,
}

/// Runs traffic for the duration of `work` on a new weir instance that has compiled both components.
fn run(artifacts: [&[u8]; 2], work: impl FnOnce(&Weir)) -> Row {
    let weir = Home::new().start();
    swap(&weir, artifacts, WARMUP_SWAPS);
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut clients = Clients::new(&weir);
    let start = Instant::now();
    let mut elapsed = Duration::ZERO;
    let rate = clients.run_during(|| {
        work(&weir);
        elapsed = start.elapsed();
        // Old versions are released when their last batch finishes.
        thread::park_timeout(Duration::from_secs(1));
    });
    Row { elapsed, rate, resident: weir.resident() as f64 / 1_048_576.0 }
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() -> bool {
    let one = artifacts::read("urgent-west", Form::Component);
    let other = artifacts::salted(&one, 1);
    let both = [other.as_slice(), &one];
    println!(
        "{SWAPS} component swaps under traffic, compared with none; each batch of {BATCH} arrived \
             once, in order\n"
    );
    println!(
        "{:>10}{:>16}{:>16}{:>16}{:>16}",
        "seconds", "messages/s", "baseline", "resident, MiB", "baseline"
    );
    let mut ratios: Vec<f64> = (0..PAIRS)
        .map(|_| {
            let swapped = run(both, |weir| swap(weir, both, SWAPS));
            let baseline = run(both, |_| thread::park_timeout(swapped.elapsed));
            println!(
                "{:>10.1}{:>16.0}{:>16.0}{:>16.1}{:>16.1}",
                swapped.elapsed.as_secs_f64(),
                swapped.rate,
                baseline.rate,
                swapped.resident,
                baseline.resident
            );
            swapped.resident / baseline.resident
        })
        .collect();
    ratios.sort_by(f64::total_cmp);
    let ratio = ratios[PAIRS / 2];
    let target_met = ratio <= MEMORY_TARGET;
    println!(
        "memory relative to the baseline: {ratio:.2}x  target {MEMORY_TARGET}x {}",
        if target_met { "met" } else { "MISSED" }
    );
    target_met
}

fn main() -> ExitCode {
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
