//! Ledger file tests. They simulate a power failure by combining the engine from one point in time with files
//! from another.

use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::thread;

use crossbeam_channel::unbounded;
use tempfile::TempDir;

use super::writing::{MAX_UNSYNCED, WORTH_A_SYNC, WORTH_A_WRITE};
use super::*;
use crate::disk::{Faults, Point};
use crate::entries::{Position, Search};
use crate::ledgers::Roll;
use crate::log::FIRST;
use crate::store::{Options, Store};
use crate::writer::{Syncer, Writer};

const A: TopicId = TopicId(1);
const B: TopicId = TopicId(2);

/// Entry sizes that do and do not go into a ledger file.
const LARGE: usize = WORTH_A_WRITE;
const SMALL: usize = 10;

/// File of the first ledger of topic `A`.
const FILE: &str = "ledgers/1/0";

/// A store with periodic syncing disabled.
struct Running {
    store: Store,
    folder: TempDir,
    repaired: Vec<String>,
}

impl Running {
    fn synced() -> Self {
        Self::on(tempfile::tempdir().unwrap(), &Options::default())
    }

    fn unsynced(max_entries_per_ledger: u64) -> Self {
        Self::on(tempfile::tempdir().unwrap(), &Options { sync_appends: false, max_entries_per_ledger })
    }

    fn on(folder: TempDir, options: &Options) -> Self {
        Self::with(folder, options, Faults::none())
    }

    fn with(folder: TempDir, options: &Options, faults: Faults) -> Self {
        let (store, recovered) = Store::open_with(folder.path(), options, faults).unwrap();
        let idle = Syncer::start(|| Ok(())).unwrap();
        store.log.on_writer(|writer| Ok(std::mem::replace(&mut writer.syncer, idle))).unwrap();
        Self { store, folder, repaired: recovered.repaired }
    }

    /// Appends entries as one group commit. Each tuple is the topic, the fill byte and the length.
    fn group(&self, entries: &[(TopicId, u8, usize)]) -> Vec<Result<Position, StoreError>> {
        let (log, all, (sender, answers)) = (self.store.entries(), entries.to_vec(), unbounded());
        let queue = move |_: &mut Writer| {
            for (topic, letter, length) in all {
                let sender = sender.clone();
                log.append(
                    topic,
                    vec![letter; length].into(),
                    1,
                    Box::new(move |it| sender.send(it).unwrap()),
                );
            }
            Ok(())
        };
        self.store.log.on_writer(queue).unwrap();
        answers.iter().collect()
    }

    /// Appends one entry per letter, sequentially. A capital letter gives a large entry.
    fn append(&self, letters: &str) {
        for letter in letters.bytes() {
            let length = if letter.is_ascii_uppercase() { LARGE } else { SMALL };
            self.group(&[(A, letter, length)]).remove(0).unwrap();
        }
    }

    /// Returns the first letter of each stored entry, after checking that all byte counts agree.
    #[track_caller]
    fn letters(&self) -> String {
        let log = self.store.entries();
        let entries = log.read(A, FIRST, usize::MAX, usize::MAX).unwrap();
        let bytes: u64 = entries.iter().map(|entry| entry.bytes.len() as u64).sum();
        assert_eq!(log.count_after(A, None).unwrap().bytes, bytes);
        assert_eq!(log.ledgers(A).unwrap().iter().map(|ledger| ledger.holds.bytes).sum::<u64>(), bytes);
        entries.iter().map(|entry| char::from(entry.bytes[0])).collect()
    }

    /// Appends a group while writes to the file of topic `A` fail with "no space left".
    fn fill_the_disk(&self, entries: &[(TopicId, u8, usize)]) {
        let (path, aside) = (self.folder.path().join(FILE), self.folder.path().join("aside"));
        fs::rename(&path, &aside).unwrap();
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        for answer in self.group(entries) {
            let error = answer.unwrap_err().to_string();
            assert!(error.starts_with("storage failed: No space left on device"), "{error}");
        }
        fs::rename(&aside, &path).unwrap();
    }

    fn has_file(&self, topic: TopicId) -> bool {
        let files = fs::read_dir(self.store.log.disk.files.folder_of(topic));
        files.is_ok_and(|mut files| files.next().is_some())
    }

    /// Copies the data directory in its current state.
    fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        let copied = Command::new("cp").arg("-R").arg(self.folder.path().join(".")).arg(copy.path()).status();
        assert!(copied.unwrap().success());
        copy
    }

    fn file(&self) -> Vec<u8> {
        fs::read(self.folder.path().join(FILE)).unwrap()
    }
}

/// Opens `dir` with `file` as its ledger file and checks the entries and the reported truncation. Then checks
/// that new appends work and survive another restart.
#[track_caller]
fn check(folder: TempDir, file: Option<&[u8]>, letters: &str, cut: Option<&str>) {
    let path = folder.path().join(FILE);
    file.map_or_else(|| fs::remove_file(&path), |file| fs::write(&path, file)).unwrap();
    let again = Running::on(folder, &Options::default());
    let cut = cut.map(|cut| cut.replace("FILE", &path.display().to_string()));
    assert_eq!((again.letters(), &again.repaired[..]), (letters.to_owned(), cut.as_slice()));
    again.append("Yz");
    let later = Running::on(again.copy(), &Options::default());
    assert_eq!((later.letters(), later.repaired), (format!("{letters}Yz"), vec![]));
}

#[test]
fn only_large_writes_go_to_ledger_files() {
    let filed = |running: Running, entries: &[(TopicId, u8, usize)]| {
        assert!(running.group(entries).iter().all(Result::is_ok));
        assert_eq!(running.letters().len(), entries.iter().filter(|(topic, ..)| *topic == A).count());
        [A, B].map(|topic| running.has_file(topic))
    };
    assert_eq!(filed(Running::synced(), &[(A, 0, LARGE - 1)]), [false, false]);
    assert_eq!(filed(Running::synced(), &[(A, 0, 100); 2000]), [true, false]);
    assert_eq!(filed(Running::synced(), &[(A, 0, LARGE), (B, 0, WORTH_A_SYNC)]), [false, true]);
    assert_eq!(filed(Running::unsynced(9), &[(A, 0, LARGE), (B, 0, LARGE)]), [true, true]);
}

#[test]
fn number_of_unsynced_files_is_bounded() {
    let running = Running::unsynced(9);
    let entries: Vec<_> = (0..2 * MAX_UNSYNCED as u64).map(|topic| (TopicId(topic), 0, LARGE)).collect();
    assert!(running.group(&entries).iter().all(Result::is_ok));
    assert_eq!(entries.iter().filter(|(topic, ..)| running.has_file(*topic)).count(), MAX_UNSYNCED);
}

#[test]
fn journal_is_synced_only_for_new_files_and_inline_entries() {
    let (folder, (count, syncs)) = (tempfile::tempdir().unwrap(), unbounded());
    let faults = Faults::new(move |point| {
        count.send(point).unwrap();
        Ok(())
    });
    let running = Running::with(folder, &Options::default(), faults);
    let is_synced = |letter| {
        running.append(letter);
        syncs.try_iter().last() == Some(Point::Sync)
    };
    assert_eq!(["a", "B", "C", "d", "E"].map(is_synced), [true, true, false, true, false]);
}

#[test]
fn headers_missing_from_the_journal_are_restored_from_the_file() {
    let running = Running::synced();
    running.append("Ab");
    let earlier = running.copy();
    running.append("C");
    assert!(running.group(&[(A, b'd', 1000); 200]).iter().all(Result::is_ok));
    check(earlier, Some(&running.file()), &format!("AbC{}", "d".repeat(200)), None);
}

#[test]
fn torn_tail_is_truncated() {
    let running = Running::synced();
    running.append("A");
    let earlier = [(); 6].map(|()| running.copy());
    running.append("B");
    let whole = running.file().len();
    running.append("C");
    let file = running.file();
    let changed = |at: usize| [&file[..at], &[!file[at]], &file[at + 1..]].concat();
    let ends_early = [whole + 1, whole + 30, file.len() - 1].map(|length| file[..length].to_vec());
    let has_holes = [whole, whole + 30, file.len() - 1].map(changed);
    for (earlier, torn) in earlier.into_iter().zip(ends_early.iter().chain(&has_holes)) {
        let cut = format!(
            "truncated an incomplete write at the end of ledger FILE: bytes {whole} to {}",
            torn.len()
        );
        check(earlier, Some(torn), "AB", Some(&cut));
    }
}

#[test]
fn corrupt_write_is_a_torn_tail_only_if_it_is_the_last() {
    let running = Running::synced();
    running.append("A");
    let (torn, damaged, whole) = (running.copy(), running.copy(), running.file().len());
    let broken = || [&running.file()[..whole], &[0; 512], &running.file()[whole + 512..]].concat();
    assert!(running.group(&[(A, b'B', 100_000); 3]).iter().all(Result::is_ok));
    let cut = format!(
        "truncated an incomplete write at the end of ledger FILE: bytes {whole} to {}",
        broken().len()
    );
    check(torn, Some(&broken()), "A", Some(&cut));
    running.append("C");
    fs::write(damaged.path().join(FILE), broken()).unwrap();
    let error = Store::open(damaged.path(), Options::default()).err().expect("opening fails").to_string();
    assert!(error.ends_with("was synced beyond that point, so this is not a torn tail"), "{error}");
    assert!(fs::read(damaged.path().join(FILE)).unwrap() == broken(), "the file was changed");
}

#[test]
fn ledger_ends_before_the_first_lost_body() {
    let running = Running::unsynced(99);
    running.append("aBc");
    let cut = |first| format!("entries {first} to 5 of ledger FILE were not synced and are lost");
    let earlier = running.file();
    running.append("DeF");
    check(running.copy(), Some(&running.file()), "aBcDeF", None);
    check(running.copy(), Some(&earlier), "aBc", Some(&cut(3)));
    check(running.copy(), None, "a", Some(&cut(1)));
}

#[test]
fn corruption_of_synced_data_is_reported_and_not_truncated() {
    let (each, in_time, closed) = (Running::synced(), Running::unsynced(99), Running::unsynced(3));
    let noted = Running::unsynced(99);
    [&each, &in_time, &closed, &noted].into_iter().for_each(|running| running.append("aBCd"));
    in_time.store.log.disk.sync().unwrap();
    noted.store.records().put("table", "key", &1).unwrap();
    for running in [each, in_time, closed, noted] {
        let folder = running.copy();
        let path = folder.path().join(FILE);
        File::options().write(true).open(&path).unwrap().write_all_at(b"?", 1000).unwrap();
        let again = Running::on(folder, &Options::default());
        let read = |entry| again.store.entries().read(A, Position { ledger: 0, entry }, 9, usize::MAX);
        assert_eq!((read(0).unwrap().len(), read(2).unwrap().len(), again.repaired.len()), (1, 2, 0));
        let expected = format!("{} is corrupt at bytes 78 to 16462", path.display());
        assert_eq!(read(1).unwrap_err().to_string(), format!("stored data is damaged: {expected}"));
    }
}

#[test]
fn group_that_hits_a_full_disk_leaves_no_entries() {
    let running = Running::unsynced(99);
    // With this many topics, the failing file is unlikely to be written first.
    let group = |letter| (1..40).map(|topic| (TopicId(topic), letter, LARGE)).collect::<Vec<_>>();
    assert!(running.group(&group(b'A')).iter().all(Result::is_ok));
    running.store.log.disk.sync().unwrap();
    running.fill_the_disk(&group(b'B'));
    assert!(running.group(&group(b'C')).iter().all(Result::is_ok));
    assert_eq!(running.letters(), "AC");
    for (topic, ..) in group(0) {
        assert_eq!(running.store.entries().count_after(topic, None).unwrap().entries, 2);
    }
}

#[test]
fn losing_acknowledged_entries_requires_a_restart() {
    let running = Running::unsynced(99);
    running.append("A");
    running.store.log.disk.sync().unwrap();
    running.group(&[(B, b'B', LARGE)]).remove(0).unwrap();
    fs::write(running.folder.path().join("ledgers/2/1"), "never written out").unwrap();
    running.fill_the_disk(&[(A, b'C', LARGE)]);
    let error = running.group(&[(A, b'd', SMALL)]).remove(0).unwrap_err().to_string();
    assert!(error.contains("were not synced and are lost; restart weir"), "{error}");
}

#[test]
fn read_continues_after_its_files_are_removed() {
    let running = Running::synced();
    let log = running.store.entries();
    for letter in ["A", "B", "C"] {
        running.append(letter);
        log.roll(A, Roll::Now).unwrap();
    }
    let is_first = AtomicBool::new(true);
    let wanted = |_: &[u8]| {
        let trim = || log.trim(A, 2, &|| true).unwrap();
        !is_first.swap(false, Ordering::SeqCst) || thread::scope(|scope| scope.spawn(trim).join().unwrap())
    };
    let found = log.search(A, FIRST, Search { wanted: &wanted, ..Search::default() }).unwrap();
    assert_eq!(found.entries.iter().map(|entry| entry.bytes[0]).collect::<Vec<_>>(), b"AC");
}

#[test]
fn files_are_removed_with_their_ledger_or_topic() {
    let running = Running::unsynced(2);
    running.append("ABCDE");
    assert_eq!(running.letters(), "ABCDE");
    let (log, folder) = (running.store.entries(), running.folder.path().join("ledgers/1"));
    assert!(log.trim(A, 1, &|| true).unwrap());
    assert_eq!(["0", "1", "2"].map(|ledger| folder.join(ledger).exists()), [false, true, true]);
    log.forget(A).unwrap();
    assert!(log.remove(A, &|| true).unwrap());
    assert!(!folder.exists() && running.store.log.disk.files.read_lately.lock().is_empty());
    running.store.log.disk.sync().unwrap();
    let again = Running::on(running.copy(), &Options::default());
    assert_eq!((again.letters(), again.repaired), (String::new(), vec![]));
}
