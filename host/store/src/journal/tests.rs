//! Journal repair tests. They append synthetic torn tails to the journal of a real store.

use bytes::Bytes;
use tempfile::TempDir;

use super::*;
use crate::entries::{Position, TopicId};
use crate::store::{ENGINE_FOLDER, Options, Recovered, Store};

const TOPIC: TopicId = TopicId(1);

/// A closed store with three entries `0`, `1` and `2` of 10,000 bytes, each in its own write.
struct Closed {
    folder: TempDir,
    journal: PathBuf,
    /// End offset of each complete write.
    ends: Vec<u64>,
}

impl Closed {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), Options::default()).unwrap();
        for digit in [b'0', b'1', b'2'] {
            append(&store, digit);
        }
        drop(store);
        let journal = newest_journal(&folder.path().join(ENGINE_FOLDER)).unwrap().unwrap();
        let ends = ends(&journal);
        assert!(ends.len() >= 3);
        Self { folder, journal, ends }
    }

    /// Returns the bytes of the last complete write.
    fn last_write(&self) -> Vec<u8> {
        let [.., from, to] = self.ends[..] else { unreachable!("three writes were made") };
        fs::read(&self.journal).unwrap()[usize::try_from(from).unwrap()..usize::try_from(to).unwrap()]
            .to_vec()
    }

    /// Appends `tail` after the last complete write, followed by zeros as in a preallocated journal.
    fn add(&self, tail: &[u8]) {
        let mut bytes = fs::read(&self.journal).unwrap();
        let end = usize::try_from(*self.ends.last().unwrap()).unwrap();
        bytes.truncate(end);
        bytes.extend_from_slice(tail);
        bytes.resize(bytes.len() + 100_000, 0);
        fs::write(&self.journal, bytes).unwrap();
    }

    #[track_caller]
    fn check_cut(&self, bytes: usize) {
        let (store, Recovered { repaired, .. }) =
            Store::open(self.folder.path(), Options::default()).unwrap();
        let end = self.ends.last().unwrap();
        assert_eq!(
            repaired,
            [format!(
                "truncated an incomplete, unacknowledged write at the end of journal 0.jnl: bytes \
                     {end} to {}",
                end + bytes as u64
            )]
        );
        assert_eq!(digits(&store), b"012");
        append(&store, b'3');
        drop(store);
        let (store, Recovered { repaired, .. }) =
            Store::open(self.folder.path(), Options::default()).unwrap();
        assert_eq!(repaired, Vec::<String>::new(), "the truncation is reported only once");
        assert_eq!(digits(&store), b"0123");
    }

    /// Opens the engine directly, without the repair.
    fn engine_alone(&self) -> Result<(), fjall::Error> {
        fjall::Database::builder(self.folder.path().join(ENGINE_FOLDER)).open().map(|_engine| ())
    }
}

fn append(store: &Store, digit: u8) {
    let (sender, answer) = crossbeam_channel::bounded(1);
    let done = Box::new(move |result| sender.send(result).unwrap());
    store.entries().append(TOPIC, Bytes::from(vec![digit; 10_000]), 1, done);
    answer.recv().unwrap().unwrap();
}

fn digits(store: &Store) -> Vec<u8> {
    let from = Position { ledger: 0, entry: 0 };
    let entries = store.entries().read(TOPIC, from, usize::MAX, usize::MAX).unwrap();
    entries.iter().map(|entry| entry.bytes[0]).collect()
}

fn ends(path: &Path) -> Vec<u64> {
    let file = File::open(path).unwrap();
    let length = file.metadata().unwrap().len();
    let mut journal = Journal { input: BufReader::new(file), position: 0, length, format: SAYS_SYNCED };
    let mut ends = Vec::new();
    while journal.write().unwrap().is_some() {
        ends.push(journal.position);
    }
    ends
}

#[test]
fn clean_shutdown_needs_no_repair() {
    let closed = Closed::new();
    let (_store, recovered) = Store::open(closed.folder.path(), Options::default()).unwrap();
    assert_eq!(recovered, Recovered { topics: 1, repaired: Vec::new() });
}

#[test]
fn short_write_is_truncated() {
    let write = Closed::new().last_write();
    for length in [1, START_BYTES as usize, 40, write.len() / 2, write.len() - 1] {
        let closed = Closed::new();
        closed.add(&write[..length]);
        // The reported range ends where the zeros begin, and the write itself may end in zeros.
        let zeros = write[..length].iter().rev().take_while(|&&byte| byte == 0).count();
        closed.check_cut(length - zeros);
    }
}

#[test]
fn write_with_a_missing_page_is_truncated() {
    let closed = Closed::new();
    let mut write = closed.last_write();
    write[4096..8192].fill(0);
    closed.add(&write);
    closed.check_cut(write.len());
}

#[test]
fn engine_rejects_a_missing_page_without_the_repair() {
    let closed = Closed::new();
    let mut write = closed.last_write();
    write[4096..8192].fill(0);
    closed.add(&write);
    let error = closed.engine_alone().unwrap_err();
    assert!(
        matches!(error, fjall::Error::JournalRecovery(_)),
        "{error:?}: the torn-tail repair may no longer be needed"
    );
}

#[test]
fn one_intact_write_after_a_corrupt_one_is_a_torn_tail() {
    let closed = Closed::new();
    let mut tail = closed.last_write();
    tail[5000] ^= 1;
    tail.extend(closed.last_write());
    closed.add(&tail);
    closed.check_cut(tail.len());
}

#[test]
fn two_intact_writes_after_a_corrupt_one_are_corruption() {
    let closed = Closed::new();
    let mut tail = closed.last_write();
    tail[5000] ^= 1;
    tail.extend(closed.last_write());
    tail.extend(closed.last_write());
    closed.add(&tail);
    let before = fs::read(&closed.journal).unwrap();
    let error =
        Store::open(closed.folder.path(), Options::default()).err().expect("opening fails").to_string();
    assert!(error.starts_with("stored data is damaged: journal "), "{error}");
    assert!(error.ends_with("are intact, so this is not a torn tail"), "{error}");
    assert!(fs::read(&closed.journal).unwrap() == before, "the journal was changed");
}

#[test]
fn intact_unsynced_writes_after_a_corrupt_one_are_a_torn_tail() {
    let closed = Closed::new();
    let options = Options { sync_appends: false, ..Options::default() };
    append(&Store::open(closed.folder.path(), options).unwrap().0, b'?');
    let [.., from, to, _synced] = ends(&closed.journal)[..] else { unreachable!("more writes were made") };
    let mut tail = fs::read(&closed.journal).unwrap()[from as usize..to as usize].repeat(9);
    tail[5000] ^= 1;
    closed.add(&tail);
    let of_before = cut_torn_tail(&closed.folder.path().join(ENGINE_FOLDER), SAYS_SYNCED - 1);
    assert!(
        matches!(of_before, Err(StoreError::Damaged(_))),
        "in an older format these writes may have been synced"
    );
    closed.check_cut(tail.len());
}

#[test]
fn value_length_beyond_the_end_of_the_journal_is_a_torn_tail() {
    let closed = Closed::new();
    let mut write = closed.last_write();
    // Set the stored length of the first item's value to 4 GiB.
    let at = START_BYTES as usize + 1 + 1 + 1 + 8 + 2 + 4;
    write[at..at + 4].fill(0xff);
    closed.add(&write);
    closed.check_cut(write.len());
}
