//! Topic listing benchmark: the in-process cost from the request to the sorted names and their hash.
//!
//! Uses one namespace with 10^5, 10^6 and 10^7 topics. The largest takes about 3 GiB and a minute. Names have
//! 41 bytes, three eighths of them start with `orders-`, and each topic has four properties (with 5, 20, 1000
//! and 3 values). Queries rotate so that the previous result is not in the CPU cache. One row repeats the
//! same query, which is how the targets were set.
//!
//! Run by `make bench`. Exits with 1, after printing all results, if a target is missed.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use weir_listing::{Config, Index, Listing, Query, property_equality};
use weir_registry::{ClassRequests as _, Options, Registry, Source};
use weir_runtime::{Limits, run_child_task};
use weir_types::{ClassName, ListRequest, Mode, NamespaceName, TopicName};
use weir_units::ByteSize;

/// The allocator that the weir binary uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Memory target in bytes per topic, excluding its name.
const MEMORY_TARGET_BYTES: f64 = 30.0;

/// Returns the latency target in milliseconds for a query with properties and a prefix, including the hash.
fn latency_target_ms(topics: usize) -> f64 {
    if topics <= 1_000_000 { 0.1 } else { 1.0 }
}

/// Memory needed for ten million topics, including temporary data.
const TEN_MILLION_MEMORY: ByteSize = ByteSize(6 << 30);

/// Number of queries of each kind.
const ROUNDS: u64 = 301;
const CLIENTS: u64 = 50;

const NAMESPACE: &str = "tenant/ns";
const WORDS: [&str; 8] = ["orders", "orders", "orders", "flights", "users", "metrics", "audit", "billing"];

fn namespace() -> NamespaceName {
    NamespaceName::new(NAMESPACE).expect("valid namespace name")
}

/// A deterministic pseudo-random hash.
fn mix(mut state: u64) -> u64 {
    state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

fn name(number: u64) -> String {
    let random = mix(number);
    let word = WORDS[(random % 8) as usize];
    format!("persistent://{NAMESPACE}/{word}-{:08x}-{number:07}", (random >> 32) as u32)
}

fn properties(number: u64) -> BTreeMap<String, String> {
    let random = mix(number ^ 0x5555);
    [("env", 5), ("region", 20), ("team", 1000), ("tier", 3)]
        .into_iter()
        .enumerate()
        .map(|(at, (key, values))| {
            (key.to_owned(), format!("{key}-{}", (random >> (16 * at)) % 0x1_0000 % values))
        })
        .collect()
}

/// A kind of query: whether it has properties, which vary by round, and its pattern.
#[derive(Clone, Copy)]
struct QueryKind {
    name: &'static str,
    with_properties: bool,
    pattern: Option<&'static str>,
}

const PROPERTIES: QueryKind = QueryKind { name: "two properties", with_properties: true, pattern: None };
const PREFIX: QueryKind = QueryKind { name: "prefix", with_properties: false, pattern: Some("orders-00.*") };
const REGEX: QueryKind =
    QueryKind { name: "regular expression", with_properties: false, pattern: Some("orders-00[0-9a-f]*7-.*") };
const BOTH: QueryKind =
    QueryKind { name: "properties and prefix", with_properties: true, pattern: Some("orders-.*") };
const ALL: QueryKind = QueryKind {
    name: "properties and regular expression",
    with_properties: true,
    pattern: Some("orders-[0-9a-f]*7-.*"),
};
const EVERYTHING: QueryKind = QueryKind { name: "every topic", with_properties: false, pattern: None };

impl QueryKind {
    fn query(self, round: u64) -> Query {
        let mut properties = BTreeMap::new();
        if self.with_properties {
            properties.insert("env".to_owned(), format!("env-{}", round % 5));
            properties.insert("region".to_owned(), format!("region-{}", round * 7 % 20));
        }
        let request = ListRequest { namespace: namespace(), mode: Mode::Persistent, properties, role: None };
        let pattern = self.pattern.map(|pattern| format!("persistent://{NAMESPACE}/{pattern}"));
        Query { request, pattern, hash: None }
    }
}

/// Median and 99th percentile latency, and the number of names in the last response.
struct Measurement {
    median: Duration,
    p99: Duration,
    names: usize,
}

fn summarize(mut times: Vec<Duration>, names: usize) -> Measurement {
    times.sort();
    Measurement { median: times[times.len() / 2], p99: times[times.len() * 99 / 100], names }
}

/// Measures only the set operations that a lister performs.
fn measure_sets(index: &Index) -> Measurement {
    let mut names = 0;
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let start = Instant::now();
        let topics = index.snapshot(&namespace(), Mode::Persistent);
        let env = topics.with_property("env", &format!("env-{}", round % 5));
        let region = topics.with_property("region", &format!("region-{}", round * 7 % 20));
        let both = env.intersect(&region);
        times.push(start.elapsed());
        names = both.ranks.len() as usize;
    }
    summarize(times, names)
}

fn run_queries(runtime: &Runtime, listing: &Listing, kind: QueryKind, rounds: u64) -> Measurement {
    run_rounds(runtime, listing, kind, 0..rounds)
}

fn run_repeated_query(runtime: &Runtime, listing: &Listing, kind: QueryKind) -> Measurement {
    run_rounds(runtime, listing, kind, std::iter::repeat_n(1, ROUNDS as usize))
}

fn run_rounds(
    runtime: &Runtime,
    listing: &Listing,
    kind: QueryKind,
    rounds: impl Iterator<Item = u64>,
) -> Measurement {
    let mut names = 0;
    let mut times = Vec::new();
    for round in rounds {
        let query = kind.query(round);
        let start = Instant::now();
        let answer = runtime.block_on(listing.list(query)).expect("the listing succeeds");
        times.push(start.elapsed());
        names = answer.topics.len();
    }
    summarize(times, names)
}

/// Runs all clients concurrently. Also returns the responses per second.
fn run_concurrently(
    runtime: &Runtime,
    listing: &Listing,
    kind: QueryKind,
    rounds: u64,
) -> (Measurement, f64) {
    let start = Instant::now();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| {
            let listing = listing.clone();
            runtime.spawn(async move {
                let mut times = Vec::new();
                let mut names = 0;
                for round in 0..rounds {
                    let query = kind.query(round + client * 7);
                    let start = Instant::now();
                    names = listing.list(query).await.expect("the listing succeeds").topics.len();
                    times.push(start.elapsed());
                }
                (times, names)
            })
        })
        .collect();
    let mut times = Vec::new();
    let mut names = 0;
    for client in clients {
        let (client_times, n_names) = runtime.block_on(client).expect("client task panicked");
        times.extend(client_times);
        names = n_names;
    }
    let per_second = times.len() as f64 / start.elapsed().as_secs_f64();
    (summarize(times, names), per_second)
}

/// Creates or deletes a thousand topics per second until stopped. Returns the number of changes.
fn churn(index: &Index, stop: &AtomicBool) -> u64 {
    let start = Instant::now();
    let mut changes = 0;
    while !stop.load(Ordering::Relaxed) {
        let topic = TopicName::new(&name((1 << 40) + changes / 2 % 5000)).expect("valid topic name");
        if changes.is_multiple_of(2) {
            index.put(&topic, None, properties(changes));
        } else {
            index.remove(&topic);
        }
        changes += 1;
        let due = Duration::from_millis(changes);
        std::thread::park_timeout(due.saturating_sub(start.elapsed()));
    }
    changes
}

/// Creates a listing with the sample component lister, which selects topics with the same `env` and `region`.
fn component(index: &Arc<Index>, config: &Config, dir: &Path) -> Listing {
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .unwrap_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target").into());
    let path = Path::new(&target).join("guests").join("tenant-lister.wasm");
    let bytes =
        std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}: run `make guests`", path.display()));
    let limits = Limits { deadline: Duration::from_secs(10), ..Limits::default() };
    let extensions = Registry::open(Options::new(dir.to_owned(), limits), vec![property_equality()])
        .expect("open the extension registry");
    let class = ClassName::new("demo.TenantLister").expect("valid class name");
    let source = Source::Upload {
        class: class.clone(),
        bytes: bytes.into(),
        crc32: None,
        sha256: None,
        signature: None,
        config: None,
        force: false,
        from: "a benchmark".into(),
    };
    extensions.register(source).expect("register the component");
    let rules = serde_json::json!({ "rules": [{ "property": "env" }, { "property": "region" }] });
    Listing::new(extensions, Arc::clone(index), Config { class, config: Some(rules), ..config.clone() })
}

struct Targets {
    missed: Vec<String>,
}

impl Targets {
    fn check(&mut self, label: &str, found: f64, target: f64) -> String {
        if found <= target {
            return format!("target {target}: met");
        }
        self.missed.push(format!("{label}: {found:.3}, target {target}"));
        format!("target {target}: NOT MET")
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn measure(topics: usize, targets: &mut Targets) {
    println!("\n{topics} topics");
    let mut numbers: Vec<(String, u64)> = (0..topics as u64).map(|number| (name(number), number)).collect();
    numbers.sort_unstable();
    let bytes_of_names: usize = numbers.iter().map(|(name, _)| name.len()).sum();
    let index = Arc::new(Index::default());
    let start = Instant::now();
    index.load(
        numbers.into_iter().map(|(name, number)| {
            (TopicName::new(&name).expect("valid topic name"), None, properties(number))
        }),
    );
    println!("  {:<38}{:>10.0} ms", "build from sorted names", ms(start.elapsed()));
    let (bytes, count) = index.memory(&namespace());
    let overhead = (bytes - bytes_of_names) as f64 / count as f64;
    let verdict = targets.check(&format!("{topics} topics, memory"), overhead, MEMORY_TARGET_BYTES);
    println!("  {:<38}{overhead:>10.1} bytes per topic   {verdict}", "memory excluding names");

    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("build the runtime");
    let config = Config { max_topics: 100_000_000, memory: ByteSize(8 << 30), ..Config::default() };
    let extensions = Registry::with_builtins(vec![property_equality()]);
    let listing = Listing::new(extensions, Arc::clone(&index), config.clone());
    // Warm up: the allocator stalls once after a large deallocation.
    run_queries(&runtime, &listing, BOTH, 20);
    let row = |name: &str, found: &Measurement, verdict: &str| {
        println!(
            "  {name:<38}{:>10.3} ms (99%: {:.3}), {} names   {verdict}",
            ms(found.median),
            ms(found.p99),
            found.names
        );
    };
    row("intersection of two sets only", &measure_sets(&index), "");
    for kind in [PROPERTIES, PREFIX, REGEX, BOTH, ALL] {
        let found = run_queries(&runtime, &listing, kind, ROUNDS);
        let verdict = match kind.name == BOTH.name {
            true => targets.check(
                &format!("{topics} topics, {}", kind.name),
                ms(found.median),
                latency_target_ms(topics),
            ),
            false => String::new(),
        };
        row(kind.name, &found, &verdict);
    }
    let repeated = run_repeated_query(&runtime, &listing, BOTH);
    let verdict = targets.check(
        &format!("{topics} topics, repeated query"),
        ms(repeated.median),
        latency_target_ms(topics),
    );
    row("properties and prefix, repeated", &repeated, &verdict);
    row(EVERYTHING.name, &run_queries(&runtime, &listing, EVERYTHING, 5), "");

    let rounds = 10_000_000 / topics as u64 + 5;
    let (found, per_second) = run_concurrently(&runtime, &listing, BOTH, rounds);
    row(&format!("{CLIENTS} clients, {}", BOTH.name), &found, &format!("{per_second:.0} responses/s"));
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let changing = scope.spawn(|| churn(&index, &stop));
        let start = Instant::now();
        let found = run_queries(&runtime, &listing, BOTH, ROUNDS);
        row("one client, with topic churn", &found, "");
        let (found, per_second) = run_concurrently(&runtime, &listing, BOTH, rounds);
        row(&format!("{CLIENTS} clients, with topic churn"), &found, &format!("{per_second:.0} responses/s"));
        let elapsed = start.elapsed();
        stop.store(true, Ordering::Relaxed);
        let changes = changing.join().expect("churn thread panicked");
        println!("  {:<38}{:>10.0} concurrent changes/s", "", changes as f64 / elapsed.as_secs_f64());
    });

    let dir = tempfile::tempdir().expect("create a temporary directory");
    let by_component = component(&index, &config, dir.path());
    run_queries(&runtime, &by_component, BOTH, 20);
    row("component lister, properties and prefix", &run_queries(&runtime, &by_component, BOTH, ROUNDS), "");
    row("component lister, two properties", &run_queries(&runtime, &by_component, PROPERTIES, ROUNDS), "");
}

/// Returns the available system memory.
fn available() -> ByteSize {
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    ByteSize(kib.unwrap_or_default() << 10)
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    run_child_task();
    let mut targets = Targets { missed: Vec::new() };
    println!("in-process listings, including names and hash: median and 99th percentile");
    measure(100_000, &mut targets);
    measure(1_000_000, &mut targets);
    if available() >= TEN_MILLION_MEMORY {
        measure(10_000_000, &mut targets);
    } else {
        println!(
            "\nSKIPPED, TEN MILLION TOPICS WERE NOT MEASURED: {} available, {TEN_MILLION_MEMORY} needed",
            available()
        );
    }
    if targets.missed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("\nmissed targets:\n  {}", targets.missed.join("\n  "));
    ExitCode::FAILURE
}
