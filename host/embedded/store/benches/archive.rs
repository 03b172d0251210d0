//! Offload benchmark: offloading ledgers to an object store and reading them back, compared in one run with
//! plain copies and reads of the same bytes on the same disk and server.
//!
//! Entries are batches of 100 text events. Catch-up reads are cold: in both cases the files are evicted from
//! the page cache before each read. A plain copy is synced, or acknowledged by the server. An offload does
//! the same and also reads its object back. The S3 server keeps its files in memory and uses only idle CPU
//! time, because in production it runs on a separate machine.
//!
//! Run with `make bench`. Exits with 1 if a target is missed.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use crossbeam_channel::after;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::signer::Signer;
use reqwest::{Client, Method};
use rustix::fs::{Advice, fadvise};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;
use weir_store::{OffloadOptions, Options, Store, TopicId};
use weir_tests::s3::{BUCKET, KEY, S3, SECRET};
use weir_types::{Position, StoredEntry};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TOPIC: TopicId = TopicId(1);

/// Entries per ledger, about 35 MB. All ledgers have the same content.
const ENTRIES_PER_LEDGER: u64 = 4096;
const LEDGERS: u64 = 12;
/// Number of ledgers that are offloaded and read back with no other load.
const LEDGERS_WITHOUT_LOAD: usize = 6;
/// Number of ledgers offloaded in sequence while a producer publishes. This takes at least a second, because
/// a percentile of only a few appends is meaningless.
const LEDGERS_UNDER_LOAD: usize = 5;
/// Number of rounds of offloading under publish load.
const ROUNDS: usize = 4;

/// Size of one read, in bytes.
const READ_BYTES: usize = 1 << 20;

/// Minimum throughput of reads and offloads, as a fraction of plain reads and copies.
const READ_TARGET: Target = Target::AtLeast(0.5);
const OFFLOAD_TARGET: Target = Target::AtLeast(0.7);
/// Maximum slowdown that an offload may cause in the p99 latency of durable appends.
const PUBLISH_LATENCY_TARGET: Target = Target::AtMost(1.5);

/// Interval between those appends.
const APPEND_INTERVAL: Duration = Duration::from_millis(1);

/// Time to wait for throttling to end: an offload is throttled for one second after an append.
const SETTLE_INTERVAL: Duration = Duration::from_millis(1100);

/// The process counts as idle below this fraction of one CPU.
const IDLE_CPU_FRACTION: f64 = 0.05;

type Failure = Box<dyn Error + Send + Sync>;

/// Destination of the baseline's plain copies.
trait Baseline {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure>;
    fn get(&self, name: &str) -> Result<usize, Failure>;
}

struct Directory(PathBuf);

impl Baseline for Directory {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let mut file = File::create(self.0.join(name))?;
        file.write_all(&bytes)?;
        Ok(file.sync_all()?)
    }

    fn get(&self, name: &str) -> Result<usize, Failure> {
        read_file(&self.0.join(name))
    }
}

/// Minimal S3 client that only signs and sends requests.
struct S3Client {
    signer: Box<dyn Signer>,
    runtime: Runtime,
    client: Client,
}

/// HTTP connector for the signer, which never sends a request.
#[derive(Debug)]
struct NoRequests;

impl HttpConnector for NoRequests {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self))
    }
}

#[async_trait]
impl HttpService for NoRequests {
    async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
        Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other("the signer must not send requests")))
    }
}

impl S3Client {
    fn new(s3: &S3) -> Result<Self, Failure> {
        let builder = AmazonS3Builder::new().with_bucket_name(BUCKET).with_region("us-east-1");
        let builder = builder.with_endpoint(format!("http://{}", s3.address)).with_allow_http(true);
        let builder = builder.with_access_key_id(KEY).with_secret_access_key(SECRET);
        let signer = Box::new(builder.with_http_connector(NoRequests).build()?);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Self { signer, runtime, client: weir_tls::http(weir_tls::system_authorities()).build()? })
    }

    fn request(&self, method: Method, name: &str, body: Bytes) -> Result<Bytes, Failure> {
        self.runtime.block_on(async {
            let hour = Duration::from_secs(3600);
            let url = self.signer.signed_url(method.clone(), &name.into(), hour).await?;
            let response = self.client.request(method, url.as_str()).body(body).send().await?;
            Ok(response.error_for_status()?.bytes().await?)
        })
    }
}

impl Baseline for S3Client {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.request(Method::PUT, name, bytes).map(drop)
    }

    fn get(&self, name: &str) -> Result<usize, Failure> {
        Ok(self.request(Method::GET, name, Bytes::new())?.len())
    }
}

fn read_file(path: &Path) -> Result<usize, Failure> {
    let (mut file, mut buffer, mut read) = (File::open(path)?, vec![0; READ_BYTES], 0);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(read),
            n => read += n,
        }
    }
}

/// Evicts all files under a directory from the page cache.
fn evict_page_cache(dir: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            evict_page_cache(&path)?;
        } else if let Ok(file) = File::open(&path) {
            // Dirty pages cannot be evicted.
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Generates batches of 100 events.
fn batches() -> Vec<Bytes> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut event = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let (origin, delay) = (["SEA", "SFO", "JFK", "ORD"][state as usize % 4], state >> 8 & 0xff);
        format!(
            r#"{{"id":"{state:016x}","origin":"{origin}","delay":{delay},"carrier":"AA","status":"departed"}}"#
        )
    };
    (0..64).map(|_| (0..100).map(|_| event()).collect::<String>().into()).collect()
}

/// Appends `count` entries and waits until all are durable.
fn append(store: &Store, entries: &[Bytes], count: u64) -> Result<(), Failure> {
    let log = store.entries();
    for group in 0..count.div_ceil(1000) {
        // The std channel blocks immediately, like a client on a socket. Crossbeam's would yield the CPU
        // first.
        let (sender, responses) = mpsc::channel();
        let (first, group) = (group * 1000, (count - group * 1000).min(1000));
        for entry in entries.iter().cycle().skip(first as usize).take(group as usize) {
            let sender = sender.clone();
            log.append(TOPIC, entry.clone(), 100, Box::new(move |response| drop(sender.send(response))));
        }
        for _ in 0..group {
            responses.recv()??;
        }
    }
    Ok(())
}

/// Reads a ledger like a consumer that is catching up. Returns the total size of the entries in bytes.
fn read_ledger(store: &Store, ledger: u64) -> Result<usize, Failure> {
    let (log, mut from, mut read) = (store.entries(), Position { ledger, entry: 0 }, 0);
    while from.entry < ENTRIES_PER_LEDGER {
        let entries: Vec<StoredEntry> = log.read(TOPIC, from, usize::MAX, READ_BYTES)?;
        let Some(last) = entries.last() else { break };
        from = Position { entry: last.position.entry + 1, ..last.position };
        read += entries
            .iter()
            .filter(|one| one.position.ledger == ledger)
            .map(|one| one.bytes.len())
            .sum::<usize>();
        if last.position.ledger != ledger {
            break;
        }
    }
    Ok(read)
}

/// Waits until publishing has stopped and the engine has finished flushing and compacting.
fn settle() -> Result<(), Failure> {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    loop {
        let before = cpu_time()?;
        after(SETTLE_INTERVAL).recv()?;
        if (cpu_time()? - before).as_secs_f64() < IDLE_CPU_FRACTION * SETTLE_INTERVAL.as_secs_f64() {
            return Ok(());
        }
    }
}

fn timed<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<(T, f64), Failure> {
    let start = Instant::now();
    let done = work()?;
    Ok((done, start.elapsed().as_secs_f64()))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Makes sequential durable appends until `stop` is set. Returns their p99 latency in milliseconds.
fn publish(store: &Store, entry: &Bytes, stop: &AtomicBool) -> Result<f64, Failure> {
    let mut times = Vec::new();
    while times.is_empty() || !stop.load(Ordering::Relaxed) {
        let start = Instant::now();
        append(store, std::slice::from_ref(entry), 1)?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
        after(APPEND_INTERVAL.saturating_sub(start.elapsed())).recv()?;
    }
    times.sort_by(f64::total_cmp);
    Ok(times[times.len() * 99 / 100])
}

/// Runs `work` while another thread publishes. Returns the p99 publish latency.
fn with_publisher(
    store: &Store,
    entry: &Bytes,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<f64, Failure> {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let publishing = scope.spawn(|| publish(store, entry, &stop));
        let done = work();
        stop.store(true, Ordering::Relaxed);
        let tail = publishing.join().expect("the publishing thread does not panic");
        done.and(tail)
    })
}

/// Limit that a ratio must meet.
#[derive(Clone, Copy)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

/// Prints the result rows and tracks whether all targets were met.
struct Table(bool);

impl Table {
    fn row(&mut self, label: &str, [weir, plain]: [f64; 2], unit: &str, ratio: f64, target: Target) {
        let (is_met, target) = match target {
            Target::AtLeast(target) => (ratio >= target, target),
            Target::AtMost(target) => (ratio <= target, target),
        };
        self.0 &= is_met;
        let status = if is_met { "met" } else { "NOT MET" };
        let line =
            format!("{label:<38}{weir:>10.1}{plain:>10.1} {unit:<5}{ratio:>7.2}x  {target}x {status}\n");
        // The reader may have closed stdout.
        let _ = io::stdout().write_all(line.as_bytes());
    }
}

/// Offloads ledgers and reads them back, then does the same with plain copies. The backend stores both under
/// `files`.
fn measure(
    table: &mut Table,
    name: &str,
    to: &str,
    variables: &[(String, String)],
    plain: &dyn Baseline,
    files: &Path,
) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let options = Options { max_entries_per_ledger: ENTRIES_PER_LEDGER, ..Options::default() };
    let (store, _) = Store::open(dir.path(), options)?;
    store.offload_to(&to.parse()?, variables, OffloadOptions::default())?;
    let entries = batches();
    append(
        &store,
        &entries,
        (LEDGERS_WITHOUT_LOAD + LEDGERS_UNDER_LOAD * ROUNDS) as u64 * ENTRIES_PER_LEDGER + 1,
    )?;
    let ledgers: Vec<u64> = store
        .entries()
        .ledgers(TOPIC)?
        .iter()
        .filter(|one| one.closed_at.is_some())
        .map(|one| one.ledger)
        .collect();
    let ledger_bytes: Bytes = entries
        .iter()
        .cycle()
        .take(ENTRIES_PER_LEDGER as usize)
        .flatten()
        .copied()
        .collect::<Vec<u8>>()
        .into();
    let megabytes = ledger_bytes.len() as f64 / 1e6;
    let offload = store.offload();
    let (mut times, mut tails): (Vec<[f64; 4]>, Vec<[f64; 3]>) = (Vec::new(), Vec::new());
    let (without_load, under_load) = ledgers.split_at(LEDGERS_WITHOUT_LOAD);
    settle()?;
    for &ledger in without_load {
        let ((), offloaded) = timed(|| Ok(offload.offload(TOPIC, ledger, "t", &|_| true).map(drop)?))?;
        let ((), copied) = timed(|| plain.put(&format!("plain-{ledger}"), ledger_bytes.clone()))?;
        while !offload.drop_local(TOPIC, ledger, &|| true)? {}
        evict_page_cache(files)?;
        let (read, read_time) = timed(|| read_ledger(&store, ledger))?;
        let (_, get_time) = timed(|| plain.get(&format!("plain-{ledger}")))?;
        assert_eq!(read, ledger_bytes.len(), "the whole ledger is read back");
        times.push([offloaded, copied, read_time, get_time]);
    }
    for ledgers in under_load.as_chunks::<LEDGERS_UNDER_LOAD>().0 {
        let start = Instant::now();
        let busy = with_publisher(&store, &entries[0], || {
            ledgers
                .iter()
                .try_for_each(|ledger| Ok(offload.offload(TOPIC, *ledger, "t", &|_| true).map(drop)?))
        })?;
        let elapsed = start.elapsed();
        let quiet = with_publisher(&store, &entries[0], || Ok(after(elapsed).recv().map(drop)?))?;
        tails.push([busy, quiet, megabytes * LEDGERS_UNDER_LOAD as f64 / elapsed.as_secs_f64()]);
    }
    let rate = |index: usize| megabytes / median(times.iter().map(|times| times[index]).collect());
    let ratio =
        |one: usize, other: usize| median(times.iter().map(|times| times[other] / times[one]).collect());
    table.row(&format!("offload to {name}"), [rate(0), rate(1)], "MB/s", ratio(0, 1), OFFLOAD_TARGET);
    table.row(&format!("catch up from {name}"), [rate(2), rate(3)], "MB/s", ratio(2, 3), READ_TARGET);
    let tail = |index: usize| median(tails.iter().map(|tails| tails[index]).collect());
    let slower = median(tails.iter().map(|[busy, quiet, _]| busy / quiet).collect());
    table.row(
        &format!("publish p99, offload to {name}"),
        [tail(0), tail(1)],
        "ms",
        slower,
        PUBLISH_LATENCY_TARGET,
    );
    writeln!(io::stdout(), "{:<38}{:>10.1}{:>10} MB/s", "  concurrent offload", tail(2), "")?;
    Ok(())
}

/// Compares catch-up reads from local disk with reading a file of the same bytes. The engine holds the most
/// recent ledgers in memory.
fn local(table: &mut Table) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let options =
        Options { max_entries_per_ledger: ENTRIES_PER_LEDGER, sync_appends: false, ..Options::default() };
    let (store, _) = Store::open(&dir.path().join("store"), options)?;
    let entries = batches();
    append(&store, &entries, LEDGERS * ENTRIES_PER_LEDGER)?;
    let path = dir.path().join("plain");
    fs::write(
        &path,
        entries.iter().cycle().take(ENTRIES_PER_LEDGER as usize).flatten().copied().collect::<Vec<u8>>(),
    )?;
    let (mut store_times, mut plain_times) = (Vec::new(), Vec::new());
    for ledger in store.entries().ledgers(TOPIC)?.iter().take(5) {
        evict_page_cache(dir.path())?;
        let (read, time) = timed(|| read_ledger(&store, ledger.ledger))?;
        let (plain, plain_time) = timed(|| read_file(&path))?;
        assert_eq!(read, plain, "both reads return the same number of bytes");
        store_times.push(time);
        plain_times.push(plain_time);
    }
    let megabytes = fs::metadata(&path)?.len() as f64 / 1e6;
    let ratio = median(store_times.iter().zip(&plain_times).map(|(store, plain)| plain / store).collect());
    let rate = |times| megabytes / median(times);
    table.row("catch up from disk", [rate(store_times), rate(plain_times)], "MB/s", ratio, READ_TARGET);
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> Result<ExitCode, Failure> {
    println!("{:<38}{:>10}{:>10} {:<5}{:>8}  target", "", "weir", "plain", "", "ratio");
    let mut table = Table(true);
    local(&mut table)?;
    let dir = tempfile::tempdir()?;
    let to = dir.path().join("objects").display().to_string();
    measure(&mut table, "a directory", &to, &[], &Directory(dir.path().to_owned()), dir.path())?;
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let s3 = S3::start(memory.path());
    s3.lower_priority();
    let endpoint = format!("http://{}", s3.address);
    let variables = [
        ("AWS_ACCESS_KEY_ID", KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_ENDPOINT_URL_S3", &endpoint),
        ("AWS_ALLOW_HTTP", "true"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    measure(
        &mut table,
        "an S3 server",
        &format!("s3://{BUCKET}/weir"),
        &variables,
        &S3Client::new(&s3)?,
        memory.path(),
    )?;
    Ok(if table.0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
