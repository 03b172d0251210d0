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
use weir_broker::{
    Bindings, Broker, BrokerOptions, DecodeError, EntryDecoder, Head, Index, KeyHash, NamespaceName,
    OpenedEntry, Sequence, Store, Workers,
};
use weir_extension::Extensions;

/// The allocator that the weir binary uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TOPICS: u64 = 1_000_000;
const BAR: Duration = Duration::from_secs(3);

/// Records per write.
const TOGETHER: u64 = 10_000;

/// Stub decoder: this benchmark reads no messages.
struct Nothing;

impl EntryDecoder for Nothing {
    fn sequence(&self, _: &Bytes) -> Option<(String, Sequence)> {
        None
    }

    fn open(&self, _: &Bytes) -> Result<Box<dyn OpenedEntry>, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn open_whole(&self, _: &Bytes, _: &[Bytes]) -> Result<Box<dyn OpenedEntry>, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn publish_time(&self, _: &Bytes) -> Result<u64, DecodeError> {
        Err(DecodeError("the stub decoder cannot decode entries".to_owned()))
    }

    fn head(&self, _: &Bytes) -> Head {
        Head::default()
    }

    fn key(&self, _: &Bytes) -> KeyHash {
        0
    }
}

fn open(store: &Store) -> (Arc<Broker>, Arc<Index>) {
    let index = Arc::new(Index::default());
    let bindings = Arc::new(Bindings::new(Extensions::with_builtins(Vec::new())));
    let (workers, decoder) = (Arc::new(Workers::new(1)), Arc::new(Nothing));
    let options = BrokerOptions::default();
    let broker = Broker::open(store, Arc::clone(&index), bindings, workers, decoder, options);
    (broker.expect("the broker opens"), index)
}

/// Writes topic records in the broker's format, but in batches, because each write waits for the disk.
fn fill(store: &Store) {
    let records = store.records();
    for first in (0..TOPICS).step_by(TOGETHER as usize) {
        let topics = (first..first + TOGETHER).map(|number| {
            let name =
                format!("persistent://public/default/orders-{number:08}-{:04x}", number * 40_503 % 65_536);
            let of = |key: &str, values: u64| (key.to_owned(), format!("{key}-{}", number % values));
            let properties: BTreeMap<String, String> =
                [of("env", 5), of("region", 20), of("team", 1000), of("tier", 3)].into();
            (name, json!({ "ids": [number + 1000], "partitioned": false, "properties": properties }))
        });
        records.put_all("topics", topics).expect("the records are written");
    }
}

/// Returns the CPU time of this process in seconds. On a busy machine it is more reliable than wall-clock
/// time.
fn processor_time() -> f64 {
    const TICKS_A_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // User and system time are fields 12 and 13 after the process name, which may contain any character.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_A_SECOND
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let _entered = runtime.enter();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("store");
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
    let (begun, spent, store) = loop {
        let (begun, spent) = (Instant::now(), processor_time());
        match Store::open(&path, options()) {
            Ok((store, _)) => break (begun, spent, store),
            Err(error) => assert!(closed.elapsed() < Duration::from_secs(60), "{error}"),
        }
    };
    let opened = begun.elapsed();
    let (broker, index) = open(&store);
    let (took, spent) = (begun.elapsed(), processor_time() - spent);
    let (bytes, topics) =
        index.memory(&NamespaceName::new("public/default").expect("the namespace name is valid"));
    println!(
        "{topics} topics: store and broker opened in {took:?} (store {opened:?}; CPU time {spent:.1} \
             s), target {BAR:?}; index size {bytes} bytes"
    );
    runtime.block_on(broker.drain());
    assert_eq!(topics, TOPICS, "all topics are indexed");
    if took <= BAR { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
