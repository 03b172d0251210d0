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
struct Case {
    name: &'static str,
    bytes: usize,
    messages: usize,
    /// Number of in-flight messages.
    pending: usize,
    /// Minimum throughput of durable appends, as a fraction of the plain file's throughput.
    target: Option<f64>,
}

const CASES: [Case; 5] = [
    Case { name: "1 KiB, serial", bytes: 1024, messages: 1, pending: 1, target: Some(0.25) },
    Case { name: "100 B", bytes: 100, messages: 1, pending: MAX_PENDING_MESSAGES, target: None },
    Case { name: "1 KiB", bytes: 1024, messages: 1, pending: MAX_PENDING_MESSAGES, target: Some(0.25) },
    Case {
        name: "100 x 100 B",
        bytes: 100 * 100,
        messages: 100,
        pending: MAX_PENDING_MESSAGES,
        target: Some(0.5),
    },
    Case {
        name: "100 x 1 KiB",
        bytes: 100 * 1024,
        messages: 100,
        pending: MAX_PENDING_MESSAGES,
        target: Some(0.5),
    },
];

/// Number of in-flight messages: a default client's limit on pending messages.
const MAX_PENDING_MESSAGES: usize = 1000;

const ROUNDS: usize = 7;
/// Approximate duration of one round.
const ROUND_DURATION: Duration = Duration::from_millis(150);

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> Result<ExitCode, Failure> {
    let mut out = io::stdout();
    writeln!(
        out,
        "{:>14} {:>8} {:>14} {:>14} {:>7}  target",
        "entries", "synced", "store/s", "plain file/s", "ratio"
    )?;
    let mut all_met = true;
    for synced in [true, false] {
        for case in CASES {
            let [store, plain, ratio] = measure(&case, synced)?;
            let target = case.target.filter(|_| synced).map(|target| {
                all_met &= ratio >= target;
                format!("{target}x {}", if ratio >= target { "met" } else { "NOT MET" })
            });
            let (name, target) = (case.name, target.unwrap_or_default());
            writeln!(out, "{name:>14} {synced:>8} {store:>14.0} {plain:>14.0} {ratio:>6.2}x  {target}")?;
        }
    }
    Ok(if all_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns entries per second for the store and for a plain file, and their ratio.
fn measure(case: &Case, synced: bool) -> Result<[f64; 3], Failure> {
    let dir = tempfile::tempdir()?;
    let options = Options { sync_appends: synced, ..Options::default() };
    let (store, _) = Store::open(&dir.path().join("store"), options)?;
    let (payload, pending) = (Bytes::from(pattern(case.bytes)), case.pending / case.messages);
    let (mut store_rates, mut plain_rates, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let through_store = through_store(&store, &payload, pending)?;
        let plain = plain_file(dir.path(), &payload, pending, synced)?;
        ratios.push(through_store / plain);
        store_rates.push(through_store);
        plain_rates.push(plain);
    }
    Ok([store_rates, plain_rates, ratios].map(median))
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
fn plain_file(dir: &Path, payload: &[u8], pending: usize, synced: bool) -> Result<f64, Failure> {
    let mut file = File::create(dir.join("bare"))?;
    let mut buffer = Vec::with_capacity(payload.len() * pending);
    let (mut written, start) = (0, Instant::now());
    while start.elapsed() < ROUND_DURATION {
        buffer.clear();
        (0..pending).for_each(|_| buffer.extend_from_slice(payload));
        file.write_all(&buffer)?;
        if synced {
            file.sync_data()?;
        }
        written += pending;
    }
    Ok(written as f64 / start.elapsed().as_secs_f64())
}

/// Appends a new entry for each acknowledged one, as a client does. Returns entries per second.
fn through_store(store: &Store, payload: &Bytes, pending: usize) -> Result<f64, Failure> {
    let log = store.entries();
    let (sender, results) = unbounded();
    let (mut written, mut in_flight, start) = (0_usize, 0, Instant::now());
    loop {
        while in_flight < pending && start.elapsed() < ROUND_DURATION {
            let sender = sender.clone();
            // The receiver lives until all appends have completed.
            let done = Box::new(move |result| drop(sender.send(result)));
            log.append(TopicId(1), payload.clone(), 1, done);
            in_flight += 1;
        }
        if in_flight == 0 {
            return Ok(written as f64 / start.elapsed().as_secs_f64());
        }
        for result in std::iter::once(results.recv()?).chain(results.try_iter()) {
            result?;
            in_flight -= 1;
            written += 1;
        }
    }
}
