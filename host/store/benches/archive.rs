//! Ledgers on their way to an object store, and back: beside plain copies and reads of the same bytes, from the same
//! disk and the same server, in one run.
//!
//! Entries are batches of a hundred events as text. Who catches up reads what nobody has in memory: before each read the
//! system is told to forget the files, for both. A plain copy is synced, or acknowledged by the server; an offload is
//! that and reads its object back, too. The server has its files in memory, and processors when nobody else wants
//! them: elsewhere it has a machine of its own.
//!
//! Run by `make bench`; exits with 1 when a bar is not held.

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
use weir_store::{OffloadOptions, Options, Position, Store, StoredEntry, TopicId};
use weir_tests::s3::{BUCKET, KEY, S3, SECRET};

/// weir's own.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TOPIC: TopicId = TopicId(1);

/// Entries of a ledger: some 35 MB, the same in each.
const ENTRIES: u64 = 4096;
const LEDGERS: u64 = 12;
/// How many are offloaded, and read from there, with nobody else about.
const TIMED: usize = 6;
/// How many are offloaded while somebody publishes, one after the other: a second or more, as one percentile of a few appends
/// would say nothing.
const BESIDE: usize = 5;
/// How often that is done.
const TURNS: usize = 4;

/// What one read takes.
const READ: usize = 1 << 20;

/// The least of plain reads and copies that weir is to have …
const READ_BAR: Bar = Bar::Least(0.5);
const OFFLOAD_BAR: Bar = Bar::Least(0.7);
/// … and by how much an offload may slow publishing down: the 99th percentile of a durable append.
const BESIDE_BAR: Bar = Bar::Most(1.5);

/// Between two of those appends.
const PAUSE: Duration = Duration::from_millis(1);

/// An offload leaves the machine to appends, if there was one within a second.
const QUIET: Duration = Duration::from_millis(1100);

/// Whoever takes less than so much of a processor has come to rest.
const AT_REST: f64 = 0.05;

type Failure = Box<dyn Error + Send + Sync>;

/// Where bytes may go, as a plain copy has it.
trait Plain {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure>;
    fn get(&self, name: &str) -> Result<usize, Failure>;
}

struct Folder(PathBuf);

impl Plain for Folder {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        let mut file = File::create(self.0.join(name))?;
        file.write_all(&bytes)?;
        Ok(file.sync_all()?)
    }

    fn get(&self, name: &str) -> Result<usize, Failure> {
        read_file(&self.0.join(name))
    }
}

/// Requests with nothing around them but a signature.
struct Server {
    signer: Box<dyn Signer>,
    runtime: Runtime,
    client: Client,
}

/// For a signature no request is made.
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
        Err(HttpError::new(HttpErrorKind::Unknown, io::Error::other("no request is made")))
    }
}

impl Server {
    fn new(s3: &S3) -> Result<Self, Failure> {
        let builder = AmazonS3Builder::new().with_bucket_name(BUCKET).with_region("us-east-1");
        let builder = builder.with_endpoint(format!("http://{}", s3.address)).with_allow_http(true);
        let builder = builder.with_access_key_id(KEY).with_secret_access_key(SECRET);
        let signer = Box::new(builder.with_http_connector(NoRequests).build()?);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Self { signer, runtime, client: Client::new() })
    }

    fn ask(&self, method: Method, name: &str, body: Bytes) -> Result<Bytes, Failure> {
        self.runtime.block_on(async {
            let hour = Duration::from_secs(3600);
            let url = self.signer.signed_url(method.clone(), &name.into(), hour).await?;
            let answer = self.client.request(method, url.as_str()).body(body).send().await?;
            Ok(answer.error_for_status()?.bytes().await?)
        })
    }
}

impl Plain for Server {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Failure> {
        self.ask(Method::PUT, name, bytes).map(drop)
    }

    fn get(&self, name: &str) -> Result<usize, Failure> {
        Ok(self.ask(Method::GET, name, Bytes::new())?.len())
    }
}

fn read_file(path: &Path) -> Result<usize, Failure> {
    let (mut file, mut buffer, mut read) = (File::open(path)?, vec![0; READ], 0);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(read),
            n => read += n,
        }
    }
}

/// Has the system forget what it holds of the files of a folder.
fn forget(folder: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            forget(&path)?;
        } else if let Ok(file) = File::open(&path) {
            // What is not on disk yet is kept.
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Batches of a hundred events.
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

/// Appends so many; all are durable then.
fn append(store: &Store, entries: &[Bytes], count: u64) -> Result<(), Failure> {
    let log = store.entries();
    for group in 0..count.div_ceil(1000) {
        // It sleeps at once, as a client at its socket does; crossbeam's would yield the processor first.
        let (sender, answers) = mpsc::channel();
        let (first, group) = (group * 1000, (count - group * 1000).min(1000));
        for entry in entries.iter().cycle().skip(first as usize).take(group as usize) {
            let sender = sender.clone();
            log.append(TOPIC, entry.clone(), 100, Box::new(move |answer| drop(sender.send(answer))));
        }
        for _ in 0..group {
            answers.recv()??;
        }
    }
    Ok(())
}

/// Reads a ledger as a consumer that catches up does; how many bytes of entries.
fn read_ledger(store: &Store, ledger: u64) -> Result<usize, Failure> {
    let (log, mut from, mut read) = (store.entries(), Position { ledger, entry: 0 }, 0);
    while from.entry < ENTRIES {
        let entries: Vec<StoredEntry> = log.read(TOPIC, from, usize::MAX, READ)?;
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

/// Waits until nobody publishes any more, and the engine has sorted what was appended.
fn settle() -> Result<(), Failure> {
    let taken = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    loop {
        let before = taken()?;
        after(QUIET).recv()?;
        if (taken()? - before).as_secs_f64() < AT_REST * QUIET.as_secs_f64() {
            return Ok(());
        }
    }
}

fn timed<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<(T, f64), Failure> {
    let begun = Instant::now();
    let done = work()?;
    Ok((done, begun.elapsed().as_secs_f64()))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The 99th percentile of durable appends, one after the other, until `enough`; in milliseconds.
fn publish(store: &Store, entry: &Bytes, enough: &AtomicBool) -> Result<f64, Failure> {
    let mut times = Vec::new();
    while times.is_empty() || !enough.load(Ordering::Relaxed) {
        let begun = Instant::now();
        append(store, std::slice::from_ref(entry), 1)?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
        after(PAUSE.saturating_sub(begun.elapsed())).recv()?;
    }
    times.sort_by(f64::total_cmp);
    Ok(times[times.len() * 99 / 100])
}

/// Has somebody publish meanwhile; the 99th percentile of that.
fn beside(store: &Store, entry: &Bytes, work: impl FnOnce() -> Result<(), Failure>) -> Result<f64, Failure> {
    let enough = AtomicBool::new(false);
    thread::scope(|scope| {
        let publishing = scope.spawn(|| publish(store, entry, &enough));
        let done = work();
        enough.store(true, Ordering::Relaxed);
        let tail = publishing.join().expect("publishing goes on");
        done.and(tail)
    })
}

/// What a ratio is held to.
#[derive(Clone, Copy)]
enum Bar {
    Least(f64),
    Most(f64),
}

/// What is printed, and whether all bars were held.
struct Table(bool);

impl Table {
    fn row(&mut self, what: &str, [weir, plain]: [f64; 2], unit: &str, ratio: f64, bar: Bar) {
        let (is_held, bar) = match bar {
            Bar::Least(bar) => (ratio >= bar, bar),
            Bar::Most(bar) => (ratio <= bar, bar),
        };
        self.0 &= is_held;
        let said = if is_held { "held" } else { "NOT HELD" };
        let line = format!("{what:<38}{weir:>10.1}{plain:>10.1} {unit:<5}{ratio:>7.2}x  {bar}x {said}\n");
        // Whoever reads it may have gone.
        let _ = io::stdout().write_all(line.as_bytes());
    }
}

/// Offloads ledgers, has them read from there, and does the same by plain means. All of that lies in `files`.
fn measure(
    table: &mut Table,
    name: &str,
    to: &str,
    variables: &[(String, String)],
    plain: &dyn Plain,
    files: &Path,
) -> Result<(), Failure> {
    let folder = tempfile::tempdir()?;
    let options = Options { max_entries_per_ledger: ENTRIES, sync_appends: true };
    let (store, _) = Store::open(folder.path(), options)?;
    store.offload_to(&to.parse()?, variables, OffloadOptions::default())?;
    let entries = batches();
    append(&store, &entries, (TIMED + BESIDE * TURNS) as u64 * ENTRIES + 1)?;
    let ledgers: Vec<u64> = store
        .entries()
        .ledgers(TOPIC)?
        .iter()
        .filter(|one| one.closed_at.is_some())
        .map(|one| one.ledger)
        .collect();
    let whole: Bytes =
        entries.iter().cycle().take(ENTRIES as usize).flatten().copied().collect::<Vec<u8>>().into();
    let megabytes = whole.len() as f64 / 1e6;
    let offload = store.offload();
    let (mut times, mut tails): (Vec<[f64; 4]>, Vec<[f64; 3]>) = (Vec::new(), Vec::new());
    let (alone, crowded) = ledgers.split_at(TIMED);
    settle()?;
    for &ledger in alone {
        let ((), offloaded) = timed(|| Ok(offload.offload(TOPIC, ledger, "t", &|_| true).map(drop)?))?;
        let ((), copied) = timed(|| plain.put(&format!("plain-{ledger}"), whole.clone()))?;
        while !offload.drop_local(TOPIC, ledger, &|| true)? {}
        forget(files)?;
        let (read, back) = timed(|| read_ledger(&store, ledger))?;
        let (_, got) = timed(|| plain.get(&format!("plain-{ledger}")))?;
        assert_eq!(read, whole.len(), "all of it comes back");
        times.push([offloaded, copied, back, got]);
    }
    for ledgers in crowded.chunks_exact(BESIDE) {
        let begun = Instant::now();
        let busy = beside(&store, &entries[0], || {
            ledgers
                .iter()
                .try_for_each(|ledger| Ok(offload.offload(TOPIC, *ledger, "t", &|_| true).map(drop)?))
        })?;
        let as_long = begun.elapsed();
        let quiet = beside(&store, &entries[0], || Ok(after(as_long).recv().map(drop)?))?;
        tails.push([busy, quiet, megabytes * BESIDE as f64 / as_long.as_secs_f64()]);
    }
    let rate = |nth: usize| megabytes / median(times.iter().map(|times| times[nth]).collect());
    let ratio =
        |one: usize, other: usize| median(times.iter().map(|times| times[other] / times[one]).collect());
    table.row(&format!("offload to {name}"), [rate(0), rate(1)], "MB/s", ratio(0, 1), OFFLOAD_BAR);
    table.row(&format!("catch up from {name}"), [rate(2), rate(3)], "MB/s", ratio(2, 3), READ_BAR);
    let tail = |nth: usize| median(tails.iter().map(|tails| tails[nth]).collect());
    let slower = median(tails.iter().map(|[busy, quiet, _]| busy / quiet).collect());
    table.row(&format!("publish, p99, beside {name}"), [tail(0), tail(1)], "ms", slower, BESIDE_BAR);
    writeln!(io::stdout(), "{:<38}{:>10.1}{:>10} MB/s", "  the offload meanwhile", tail(2), "")?;
    Ok(())
}

/// Catching up from local disk, beside a file with the same bytes. The engine has the last ledgers in memory.
fn local(table: &mut Table) -> Result<(), Failure> {
    let folder = tempfile::tempdir()?;
    let options = Options { max_entries_per_ledger: ENTRIES, sync_appends: false };
    let (store, _) = Store::open(&folder.path().join("store"), options)?;
    let entries = batches();
    append(&store, &entries, LEDGERS * ENTRIES)?;
    let path = folder.path().join("plain");
    fs::write(&path, entries.iter().cycle().take(ENTRIES as usize).flatten().copied().collect::<Vec<u8>>())?;
    let (mut store_times, mut plain_times) = (Vec::new(), Vec::new());
    for ledger in store.entries().ledgers(TOPIC)?.iter().take(5) {
        forget(folder.path())?;
        let (read, time) = timed(|| read_ledger(&store, ledger.ledger))?;
        let (plain, plain_time) = timed(|| read_file(&path))?;
        assert_eq!(read, plain, "the same bytes");
        store_times.push(time);
        plain_times.push(plain_time);
    }
    let megabytes = fs::metadata(&path)?.len() as f64 / 1e6;
    let ratio = median(store_times.iter().zip(&plain_times).map(|(store, plain)| plain / store).collect());
    let rate = |times| megabytes / median(times);
    table.row("catch up from disk", [rate(store_times), rate(plain_times)], "MB/s", ratio, READ_BAR);
    Ok(())
}

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn main() -> Result<ExitCode, Failure> {
    println!("{:<38}{:>10}{:>10} {:<5}{:>8}  bar", "", "weir", "plain", "", "ratio");
    let mut table = Table(true);
    local(&mut table)?;
    let folder = tempfile::tempdir()?;
    let to = folder.path().join("objects").display().to_string();
    measure(&mut table, "a folder", &to, &[], &Folder(folder.path().to_owned()), folder.path())?;
    let memory = tempfile::tempdir_in("/dev/shm")?;
    if let Some(s3) = S3::start(memory.path()) {
        s3.stand_back();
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
            &Server::new(&s3)?,
            memory.path(),
        )?;
    }
    Ok(if table.0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
