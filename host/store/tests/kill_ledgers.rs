//! Crash test: after `kill -9` during rollover and trimming, retained ledgers are complete, trimmed ledgers
//! stay deleted, and each ledger's counts match its entries.
//!
//! Like `kill.rs`, the test runs itself as a child process. It does this seven times on one directory.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use weir_store::{Counts, Options, Position, Roll, Rolling, Store, TopicId};

const TOPIC: TopicId = TopicId(1);
const OPTIONS: Options = Options { max_entries_per_ledger: 20, sync_appends: true };
const ROLLING: Rolling = Rolling { max_bytes: 3000, max_age: Duration::MAX, min_age: Duration::ZERO };
/// Number of entries that are sent together.
const GROUP: u64 = 7;
/// For each round, the number of output lines after which the child is killed.
const ROUNDS: [usize; 7] = [1, 400, 30, 2_000, 2, 900, 121];

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().collect();
    match arguments.get(1).map(String::as_str) {
        Some("work-until-killed") => work_until_killed(Path::new(&arguments[2])),
        // Test runners request a list of tests.
        Some("--list") => Ok(()),
        _ => ledgers_survive_a_kill(),
    }
}

fn open(folder: &Path) -> Result<Store, Failure> {
    let (store, _) = Store::open(folder, OPTIONS)?;
    store.set_rolling(ROLLING);
    Ok(store)
}

/// The child process. It prints `a ledger entry bytes` for each acknowledged append, `t ledger` before it
/// trims up to a ledger, and `d ledger` when that trim is done.
fn work_until_killed(folder: &Path) -> Result<(), Failure> {
    let store = open(folder)?;
    let log = store.entries();
    for turn in 0_u64.. {
        let (sender, answers) = mpsc::channel();
        for n in 0..GROUP {
            let size = usize::try_from((turn * GROUP + n) % 400)?;
            let sender = sender.clone();
            let done = Box::new(move |answer: Result<Position, _>| drop(sender.send((size, answer))));
            log.append(TOPIC, Bytes::from(vec![7; size]), 3, done);
        }
        drop(sender);
        for (size, answer) in answers {
            let at = answer?;
            writeln!(io::stdout(), "a {} {} {size}", at.ledger, at.entry)?;
        }
        if turn % 5 == 0 {
            log.roll(TOPIC, Roll::Now)?;
        }
        if turn % 11 == 3 {
            let ledgers = log.ledgers(TOPIC)?;
            if let Some(first_kept) = ledgers.iter().rev().nth(4) {
                writeln!(io::stdout(), "t {} 0 0", first_kept.ledger)?;
                log.trim(TOPIC, first_kept.ledger, &|| true)?;
                writeln!(io::stdout(), "d {} 0 0", first_kept.ledger)?;
            }
        }
    }
    Ok(())
}

/// The events that the child has reported so far.
#[derive(Default)]
struct Told {
    acknowledged: BTreeMap<Position, u64>,
    /// The floors of the last completed trim and of the last started trim.
    deleted: u64,
    deleting: u64,
}

fn ledgers_survive_a_kill() -> Result<(), Failure> {
    let folder = tempfile::tempdir()?;
    let mut told = Told::default();
    for (round, enough) in ROUNDS.into_iter().enumerate() {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("work-until-killed")
            .arg(folder.path())
            .stdout(Stdio::piped())
            .spawn()?;
        watch(&mut child, enough, &mut told)?;
        let store = open(folder.path())?;
        let ledgers = check(&store, &told)?;
        // Finishing an interrupted trim must not change anything else.
        store.entries().trim(TOPIC, told.deleted, &|| true)?;
        assert_eq!(check(&store, &told)?, ledgers);
        writeln!(
            io::stdout(),
            "round {round}: killed, {} acknowledged, {ledgers} ledgers, first retained {} or {}",
            told.acknowledged.len(),
            told.deleted,
            told.deleting
        )?;
    }
    assert!(told.deleted > 0, "at least one ledger was trimmed");
    Ok(())
}

/// Compares the store with the child's reports. Returns the number of ledgers.
fn check(store: &Store, told: &Told) -> Result<usize, Failure> {
    let log = store.entries();
    let start = Position { ledger: 0, entry: 0 };
    let mut stored = BTreeMap::new();
    for entry in log.read(TOPIC, start, usize::MAX, usize::MAX)? {
        stored.insert(entry.position, entry.bytes.len() as u64);
    }
    let first = stored.keys().next().map_or(told.deleting, |first| first.ledger);
    assert!(
        first >= told.deleted,
        "trimmed ledger {first} reappeared; the first retained ledger is {}",
        told.deleted
    );
    for (at, bytes) in &told.acknowledged {
        match stored.get(at) {
            Some(found) => assert_eq!(found, bytes, "{at:?}"),
            None => {
                assert!(at.ledger < told.deleting, "{at:?} was acknowledged and not trimmed, but is missing")
            }
        }
    }
    let ledgers = log.ledgers(TOPIC)?;
    let mut listed = Counts::default();
    for one in &ledgers {
        let at = |entry| Position { ledger: one.ledger, entry };
        let inside: Vec<u64> = stored.range(at(0)..=at(u64::MAX)).map(|(_, bytes)| *bytes).collect();
        let entries = inside.len() as u64;
        let expected = Counts { entries, messages: 3 * entries, bytes: inside.iter().sum() };
        assert_eq!(one.holds, expected, "ledger {}", one.ledger);
        if let Some((last, _)) = stored.range(at(0)..=at(u64::MAX)).next_back() {
            assert_eq!(last.entry + 1, entries, "entries count from 0 without gaps");
        }
        listed.entries += entries;
    }
    assert_eq!(listed.entries, stored.len() as u64, "every entry belongs to a listed ledger");
    assert_eq!(log.count_after(TOPIC, None)?.entries, stored.len() as u64);
    Ok(ledgers.len())
}

/// Records the child's output and kills the child after `kill_after` lines.
fn watch(child: &mut Child, enough: usize, told: &mut Told) -> Result<(), Failure> {
    let mut said = BufReader::new(child.stdout.take().ok_or("no pipe")?);
    let (mut line, mut lines, mut killed) = (String::new(), 0, false);
    while said.read_line(&mut line)? > 0 {
        // The kill may truncate the last line.
        let Some(whole) = line.strip_suffix('\n') else { break };
        let (kind, numbers) = whole.split_once(' ').ok_or("malformed line")?;
        let numbers: Vec<u64> = numbers.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let &[ledger, entry, bytes] = &numbers[..] else { return Err("expected three numbers".into()) };
        match kind {
            "a" => drop(told.acknowledged.insert(Position { ledger, entry }, bytes)),
            "t" => told.deleting = ledger,
            _ => told.deleted = ledger,
        }
        lines += 1;
        if !killed && lines >= enough {
            killed = true;
            child.kill()?;
        }
        line.clear();
    }
    let status = child.wait()?;
    assert!(killed, "the child exited before it was killed: {status}");
    Ok(())
}
