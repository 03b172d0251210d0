//! Start-up benchmark: opens the store, the broker and the listing index with a million topics of four
//! properties each.
//!
//! Run by `make bench`. Exits with 1 if the target is missed.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::json;
use weir_broker::{Broker, BrokerOptions};
use weir_filter::{Bindings, Workers};
use weir_listing::Index;
use weir_pipeline::{DecodeError, DecodedMessages, DeliveryMetadata, EntryDecoder, KeyHash, Sequence};
use weir_registry::Registry;
use weir_store::Store;
use weir_types::NamespaceName;

/// The allocator that the weir binary uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TOPICS: u64 = 1_000_000;
const TARGET: Duration = Duration::from_secs(3);

/// Records per write.
const WRITE_BATCH_SIZE: u64 = 10_000;

/// Stub decoder: this benchmark reads no messages.
struct StubDecoder;

impl EntryDecoder for StubDecoder {
    fn sequence(&self, _: &Bytes) -> Option<(String, Sequence)> {
        None
    }

    fn decode(&self, _: &Bytes) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn decode_chunked(&self, _: &Bytes, _: &[Bytes]) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn publish_time(&self, _: &Bytes) -> Result<u64, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn delivery_metadata(&self, _: &Bytes) -> DeliveryMetadata {
        DeliveryMetadata::default()
    }

    fn key(&self, _: &Bytes) -> KeyHash {
        0
    }
}

fn open(store: &Store) -> (Arc<Broker>, Arc<Index>) {
    let index = Arc::new(Index::default());
    let bindings = Arc::new(Bindings::new(Registry::with_builtins(Vec::new())));
    let (workers, decoder) = (Arc::new(Workers::new(1)), Arc::new(StubDecoder));
    let options = BrokerOptions::default();
    let broker = Broker::open(store, Arc::clone(&index), bindings, workers, decoder, options);
    (broker.expect("the broker opens"), index)
}

/// Writes topic records in the broker's format, but in batches, because each write waits for the disk.
fn fill(store: &Store) {
    let records = store.records();
    for first in (0..TOPICS).step_by(WRITE_BATCH_SIZE as usize) {
        let topics = (first..first + WRITE_BATCH_SIZE).map(|number| {
            let name =
                format!("persistent://public/default/orders-{number:08}-{:04x}", number * 40_503 % 65_536);
            let property = |key: &str, values: u64| (key.to_owned(), format!("{key}-{}", number % values));
            let properties: BTreeMap<String, String> =
                [property("env", 5), property("region", 20), property("team", 1000), property("tier", 3)]
                    .into();
            (name, json!({ "ids": [number + 1000], "partitioned": false, "properties": properties }))
        });
        records.put_all("topics", topics).expect("the records are written");
    }
}

/// Returns the CPU time of this process in seconds. On a busy machine it is more reliable than wall-clock
/// time.
fn cpu_time() -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // User and system time are fields 12 and 13 after the process name, which may contain any character.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let _entered = runtime.enter();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("store");
    let options = weir_store::Options::default;
    {
        let (store, _) = Store::open(&path, options()).expect("the store opens");
        let (broker, _) = open(&store);
        runtime.block_on(broker.drain());
        fill(&store);
    }
    let closed = Instant::now();
    // The storage engine releases its directory shortly after it is dropped. Only the successful attempt is
    // timed.
    let (started, cpu, store) = loop {
        let (started, cpu) = (Instant::now(), cpu_time());
        match Store::open(&path, options()) {
            Ok((store, _)) => break (started, cpu, store),
            Err(error) => assert!(closed.elapsed() < Duration::from_secs(60), "{error}"),
        }
    };
    let opened = started.elapsed();
    let (broker, index) = open(&store);
    let (elapsed, cpu) = (started.elapsed(), cpu_time() - cpu);
    let (bytes, topics) =
        index.memory(&NamespaceName::new("public/default").expect("the namespace name is valid"));
    println!(
        "{topics} topics: store and broker opened in {elapsed:?} (store {opened:?}; CPU time {cpu:.1} \
             s), target {TARGET:?}; index size {bytes} bytes"
    );
    runtime.block_on(broker.drain());
    assert_eq!(topics, TOPICS, "all topics are indexed");
    if elapsed <= TARGET { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
