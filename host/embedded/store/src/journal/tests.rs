//! Journal repair tests. They append synthetic torn tails to the journal of a real store.

use bytes::Bytes;
use tempfile::TempDir;
use weir_types::Position;

use super::*;
use crate::entries::TopicId;
use crate::log::Options;
use crate::store::{ENGINE_DIR, RecoveryReport, Store};

const TOPIC: TopicId = TopicId(1);

/// A closed store with three entries `0`, `1` and `2` of 10,000 bytes, each in its own write.
struct ClosedStore {
    dir: TempDir,
    journal: PathBuf,
    /// End offset of each complete write.
    ends: Vec<u64>,
}

impl ClosedStore {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(dir.path(), Options::default()).unwrap();
        for digit in *b"012" {
            append(&store, digit);
        }
        drop(store);
        let (_, journal) = journals(&dir.path().join(ENGINE_DIR)).unwrap().pop().unwrap();
        let ends = ends(&journal);
        assert!(ends.len() >= 3);
        Self { dir, journal, ends }
    }

    /// Returns the bytes of the last complete write.
    fn last_write(&self) -> Vec<u8> {
        let [.., from, to] = self.ends[..] else { unreachable!("three writes were made") };
        fs::read(&self.journal).unwrap()[usize::try_from(from).unwrap()..usize::try_from(to).unwrap()]
            .to_vec()
    }

    /// Appends `tail` after the last complete write, followed by zeros as in a preallocated journal.
    fn append_tail(&self, tail: &[u8]) {
        let mut bytes = fs::read(&self.journal).unwrap();
        let end = usize::try_from(*self.ends.last().unwrap()).unwrap();
        bytes.truncate(end);
        bytes.extend_from_slice(tail);
        bytes.resize(bytes.len() + 100_000, 0);
        fs::write(&self.journal, bytes).unwrap();
    }

    #[track_caller]
    fn check_truncated(&self, bytes: usize) {
        let (store, RecoveryReport { repairs, .. }) =
            Store::open(self.dir.path(), Options::default()).unwrap();
        let end = self.ends.last().unwrap();
        assert_eq!(
            repairs,
            [format!(
                "truncated an incomplete, unacknowledged write at the end of journal 0.jnl: bytes \
                     {end} to {}",
                end + bytes as u64
            )]
        );
        assert_eq!(digits(&store), b"012");
        append(&store, b'3');
        drop(store);
        let (store, RecoveryReport { repairs, .. }) =
            Store::open(self.dir.path(), Options::default()).unwrap();
        assert_eq!(repairs, Vec::<String>::new(), "the truncation is reported only once");
        assert_eq!(digits(&store), b"0123");
    }

    /// Opens the engine directly, without the repair.
    fn open_without_repair(&self) -> Result<(), fjall::Error> {
        fjall::Database::builder(self.dir.path().join(ENGINE_DIR)).open().map(|_engine| ())
    }
}

fn append(store: &Store, digit: u8) {
    let (sender, receiver) = crossbeam_channel::bounded(1);
    let done = Box::new(move |result| sender.send(result).unwrap());
    store.entries().append(TOPIC, Bytes::from(vec![digit; 10_000]), 1, done);
    receiver.recv().unwrap().unwrap();
}

fn digits(store: &Store) -> Vec<u8> {
    let from = Position { ledger: 0, entry: 0 };
    let entries = store.entries().read(TOPIC, from, usize::MAX, usize::MAX).unwrap();
    entries.iter().map(|entry| entry.bytes[0]).collect()
}

fn ends(path: &Path) -> Vec<u64> {
    let file = File::open(path).unwrap();
    let length = file.metadata().unwrap().len();
    let mut journal = JournalReader {
        input: BufReader::new(file),
        position: 0,
        length,
        format: FIRST_FORMAT_WITH_SYNC_MARKER,
    };
    let mut ends = Vec::new();
    while journal.read_write().unwrap().is_some() {
        ends.push(journal.position);
    }
    ends
}

#[test]
fn clean_shutdown_needs_no_repair() {
    let closed = ClosedStore::new();
    let (_store, recovered) = Store::open(closed.dir.path(), Options::default()).unwrap();
    assert_eq!(recovered, RecoveryReport { topics: 1, repairs: Vec::new() });
}

#[test]
fn short_write_is_truncated() {
    let write = ClosedStore::new().last_write();
    for length in [1, START_BYTES as usize, 40, write.len() / 2, write.len() - 1] {
        let closed = ClosedStore::new();
        closed.append_tail(&write[..length]);
        // The reported range ends where the zeros begin, and the write itself may end in zeros.
        let zeros = write[..length].iter().rev().take_while(|&&byte| byte == 0).count();
        closed.check_truncated(length - zeros);
    }
}

#[test]
fn write_with_a_missing_page_is_truncated() {
    let closed = ClosedStore::new();
    let mut write = closed.last_write();
    write[4096..8192].fill(0);
    closed.append_tail(&write);
    closed.check_truncated(write.len());
}

/// A flush that was already queued can start a new journal after a sync has failed.
#[test]
fn torn_journal_before_an_empty_one_is_truncated() {
    let closed = ClosedStore::new();
    let mut write = closed.last_write();
    write[4096..8192].fill(0);
    closed.append_tail(&write);
    fs::write(closed.journal.with_file_name("1.jnl"), [0; 1000]).unwrap();
    closed.check_truncated(write.len());
}

#[test]
fn write_after_a_lost_one_is_not_verified() {
    let closed = ClosedStore::new();
    let engine = closed.dir.path().join(ENGINE_DIR);
    verify(&engine).unwrap();
    closed.append_tail(&[vec![0; 4096], closed.last_write()].concat());
    let error = verify(&engine).unwrap_err();
    assert_eq!(error.to_string(), "storage failed: an earlier write to the journal was lost");
}

#[test]
fn engine_rejects_a_missing_page_without_the_repair() {
    let closed = ClosedStore::new();
    let mut write = closed.last_write();
    write[4096..8192].fill(0);
    closed.append_tail(&write);
    let error = closed.open_without_repair().unwrap_err();
    assert!(
        matches!(error, fjall::Error::JournalRecovery(_)),
        "{error:?}: the torn-tail repair may no longer be needed"
    );
}

#[test]
fn one_intact_write_after_a_corrupt_one_is_a_torn_tail() {
    let closed = ClosedStore::new();
    let mut tail = closed.last_write();
    tail[5000] ^= 1;
    tail.extend(closed.last_write());
    closed.append_tail(&tail);
    closed.check_truncated(tail.len());
}

#[test]
fn two_intact_writes_after_a_corrupt_one_are_corruption() {
    let closed = ClosedStore::new();
    let mut tail = closed.last_write();
    tail[5000] ^= 1;
    tail.extend(closed.last_write());
    tail.extend(closed.last_write());
    closed.append_tail(&tail);
    let before = fs::read(&closed.journal).unwrap();
    let error = Store::open(closed.dir.path(), Options::default()).err().expect("opening fails").to_string();
    assert!(error.starts_with("stored data is damaged: journal "), "{error}");
    assert!(error.ends_with("are intact, so this is not a torn tail"), "{error}");
    assert!(fs::read(&closed.journal).unwrap() == before, "the journal was changed");
}

#[test]
fn intact_unsynced_writes_after_a_corrupt_one_are_a_torn_tail() {
    let closed = ClosedStore::new();
    let options = Options { sync_appends: false, ..Options::default() };
    append(&Store::open(closed.dir.path(), options).unwrap().0, b'?');
    let [.., from, to, _synced] = ends(&closed.journal)[..] else { unreachable!("more writes were made") };
    let mut tail = fs::read(&closed.journal).unwrap()[from as usize..to as usize].repeat(9);
    tail[5000] ^= 1;
    closed.append_tail(&tail);
    let with_older_format = repair(&closed.dir.path().join(ENGINE_DIR), FIRST_FORMAT_WITH_SYNC_MARKER - 1);
    assert!(
        matches!(with_older_format, Err(StoreError::Damaged(_))),
        "in an older format these writes may have been synced"
    );
    closed.check_truncated(tail.len());
}

#[test]
fn value_length_beyond_the_end_of_the_journal_is_a_torn_tail() {
    let closed = ClosedStore::new();
    let mut write = closed.last_write();
    // Set the stored length of the first item's value to 4 GiB.
    let at = START_BYTES as usize + 1 + 1 + 1 + 8 + 2 + 4;
    write[at..at + 4].fill(0xff);
    closed.append_tail(&write);
    closed.check_truncated(write.len());
}
