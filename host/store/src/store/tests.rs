//! Store tests through the public API: positions, ordering, ledgers, reads, reopening, deletion and failures.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::*;
use crate::disk::Point;
use crate::entries::{Counts, Position, Search, Series, StoredEntry, TopicId};
use crate::records::CursorState;
use crate::writer::{MAX_HELD_BYTES, MAX_HELD_ENTRIES};

mod bulk;
mod deletion;
mod entries;
mod failing;
mod model;
mod opening;
mod queue;
mod records;

const TIMEOUT: Duration = Duration::from_secs(30);
const A: TopicId = TopicId(1);
const B: TopicId = TopicId(2);
const START: Position = Position { ledger: 0, entry: 0 };

fn open(folder: &TempDir) -> Store {
    open_rolling(folder, 50_000)
}

fn open_rolling(folder: &TempDir, max_entries_per_ledger: u64) -> Store {
    open_so(folder, Options { max_entries_per_ledger, ..Options::default() })
}

fn open_so(folder: &TempDir, options: Options) -> Store {
    let (store, recovered) = Store::open(folder.path(), options).unwrap();
    assert_eq!(recovered.repaired, Vec::<String>::new());
    store
}

fn folder() -> TempDir {
    tempfile::tempdir().unwrap()
}

type Answer = Result<Position, StoreError>;

fn send(log: &dyn EntryLog, topic: TopicId, bytes: &[u8], messages: u32, answers: &Sender<Answer>) {
    let answers = answers.clone();
    let done = Box::new(move |answer| answers.send(answer).unwrap());
    log.append(topic, Bytes::copy_from_slice(bytes), messages, done);
}

fn wait(answers: &Receiver<Answer>) -> Answer {
    answers.recv_timeout(TIMEOUT).expect("every append completes")
}

fn append(store: &Store, topic: TopicId, bytes: &[u8], messages: u32) -> Answer {
    let (sender, answers) = unbounded();
    send(&*store.entries(), topic, bytes, messages, &sender);
    wait(&answers)
}

fn everything(store: &Store, topic: TopicId) -> Vec<StoredEntry> {
    store.entries().read(topic, START, usize::MAX, usize::MAX).unwrap()
}

fn payloads(store: &Store, topic: TopicId) -> Vec<String> {
    everything(store, topic).iter().map(|entry| String::from_utf8(entry.bytes.to_vec()).unwrap()).collect()
}

/// Marks a topic as deleted and removes its data.
fn delete(store: &Store, topic: TopicId) {
    store.entries().forget(topic).unwrap();
    assert!(store.entries().remove(topic, &|| true).unwrap());
}
