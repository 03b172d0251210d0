//! Append benchmark: the store compared with a plain file that is synced equally often, to measure the
//! engine's overhead.
//!
//! The number of in-flight messages matches a default client, sent individually or in batches of 100. Each
//! acknowledgement triggers the next append. The plain file gets one write and one sync for the same number
//! of messages; in one row that is a single message. Rounds alternate between the two, so a change in disk
//! speed affects both. The reported ratio is the median of the ratios of adjacent rounds.
//!
//! Run with `make bench`. Exits with 1 if a target is missed.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::unbounded;
use weir_store::{Options, Store, TopicId};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// One benchmark case: an entry size and the number of messages per entry.
struct Kind {
    name: &'static str,
    bytes: usize,
    messages: usize,
    /// Number of in-flight messages.
    pending: usize,
    /// Minimum throughput of durable appends, as a fraction of the plain file's throughput.
    bar: Option<f64>,
}

const KINDS: [Kind; 5] = [
    Kind { name: "1 KiB, serial", bytes: 1024, messages: 1, pending: 1, bar: Some(0.25) },
    Kind { name: "100 B", bytes: 100, messages: 1, pending: PENDING, bar: None },
    Kind { name: "1 KiB", bytes: 1024, messages: 1, pending: PENDING, bar: Some(0.25) },
    Kind { name: "100 x 100 B", bytes: 100 * 100, messages: 100, pending: PENDING, bar: Some(0.5) },
    Kind { name: "100 x 1 KiB", bytes: 100 * 1024, messages: 100, pending: PENDING, bar: Some(0.5) },
];

/// Number of in-flight messages: a default client's limit on pending messages.
const PENDING: usize = 1000;

const TURNS: usize = 7;
/// Approximate duration of one round.
const TURN: Duration = Duration::from_millis(150);

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> Result<ExitCode, Failure> {
    let mut out = io::stdout();
    writeln!(
        out,
        "{:>14} {:>8} {:>14} {:>14} {:>7}  target",
        "entries", "synced", "store/s", "plain file/s", "ratio"
    )?;
    let mut held = true;
    for synced in [true, false] {
        for kind in KINDS {
            let [store, bare, ratio] = measure(&kind, synced)?;
            let bar = kind.bar.filter(|_| synced).map(|bar| {
                held &= ratio >= bar;
                format!("{bar}x {}", if ratio >= bar { "met" } else { "NOT MET" })
            });
            let (name, bar) = (kind.name, bar.unwrap_or_default());
            writeln!(out, "{name:>14} {synced:>8} {store:>14.0} {bare:>14.0} {ratio:>6.2}x  {bar}")?;
        }
    }
    Ok(if held { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns entries per second for the store and for a plain file, and their ratio.
fn measure(kind: &Kind, synced: bool) -> Result<[f64; 3], Failure> {
    let folder = tempfile::tempdir()?;
    let options = Options { sync_appends: synced, ..Options::default() };
    let (store, _) = Store::open(&folder.path().join("store"), options)?;
    let (payload, pending) = (Bytes::from(pattern(kind.bytes)), kind.pending / kind.messages);
    let (mut stores, mut bares, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..TURNS {
        let through_store = through_store(&store, &payload, pending)?;
        let bare = bare_file(folder.path(), &payload, pending, synced)?;
        ratios.push(through_store / bare);
        stores.push(through_store);
        bares.push(bare);
    }
    Ok([stores, bares, ratios].map(median))
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns pseudo-random, incompressible bytes.
fn pattern(size: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_u32;
    let next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    std::iter::repeat_with(next).take(size).collect()
}

/// Writes `pending` entries at a time to a plain file. Returns entries per second.
fn bare_file(folder: &Path, payload: &[u8], pending: usize, synced: bool) -> Result<f64, Failure> {
    let mut file = File::create(folder.join("bare"))?;
    let mut buffer = Vec::with_capacity(payload.len() * pending);
    let (mut written, begin) = (0, Instant::now());
    while begin.elapsed() < TURN {
        buffer.clear();
        (0..pending).for_each(|_| buffer.extend_from_slice(payload));
        file.write_all(&buffer)?;
        if synced {
            file.sync_data()?;
        }
        written += pending;
    }
    Ok(written as f64 / begin.elapsed().as_secs_f64())
}

/// Appends a new entry for each acknowledged one, as a client does. Returns entries per second.
fn through_store(store: &Store, payload: &Bytes, pending: usize) -> Result<f64, Failure> {
    let log = store.entries();
    let (sender, answers) = unbounded();
    let (mut written, mut under_way, begin) = (0_usize, 0, Instant::now());
    loop {
        while under_way < pending && begin.elapsed() < TURN {
            let sender = sender.clone();
            // The receiver lives until all appends have completed.
            let done = Box::new(move |answer| drop(sender.send(answer)));
            log.append(TopicId(1), payload.clone(), 1, done);
            under_way += 1;
        }
        if under_way == 0 {
            return Ok(written as f64 / begin.elapsed().as_secs_f64());
        }
        for answer in std::iter::once(answers.recv()?).chain(answers.try_iter()) {
            answer?;
            under_way -= 1;
            written += 1;
        }
    }
}
