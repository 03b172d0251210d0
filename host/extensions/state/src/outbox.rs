//! The outbox: facts that wait in the data directory until the store accepts them.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use weir_bucket::{Bucket, ListedObject};

use crate::facts::{self, Fact};
use crate::forget::is_fenced;
use crate::stores::READ_TIMEOUT;

const FOLDER: &str = "outbox";

/// Number of facts that are sent at a time.
const CONCURRENT_FACTS: usize = 16;

pub(crate) struct Outbox {
    /// Locked, so that a fact is not deleted for the one that it has just replaced.
    local: Mutex<Bucket>,
    /// The names of the files. It changes only under the lock of `local`.
    waiting: Mutex<HashSet<String>>,
    is_store_down: AtomicBool,
}

impl Outbox {
    pub(crate) fn open(local: Bucket) -> io::Result<Self> {
        let waiting = Mutex::new(local.list(FOLDER)?.into_iter().map(|object| object.name).collect());
        Ok(Self { local: Mutex::new(local), waiting, is_store_down: false.into() })
    }

    /// Returns whether a request for a record has failed since the store last answered a probe.
    pub(crate) fn is_store_down(&self) -> bool {
        self.is_store_down.load(Ordering::Acquire)
    }

    /// Returns whether that is new.
    pub(crate) fn set_store_down(&self) -> bool {
        !self.is_store_down.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn depth(&self) -> usize {
        self.waiting.lock().len()
    }

    pub(crate) fn has(&self, key: &str, name: &str) -> bool {
        self.waiting.lock().contains(&format!("{key}.{name}"))
    }

    pub(crate) fn has_any(&self, key: &str) -> bool {
        self.waiting.lock().iter().any(|name| name.starts_with(key))
    }

    /// Blocks.
    pub(crate) fn add(&self, fact: &Fact) -> io::Result<()> {
        let (local, name) = (self.local.lock(), format!("{}.{}", fact.key, fact.name));
        local.put(&format!("{FOLDER}/{name}"), &fact.content)?;
        self.waiting.lock().insert(name);
        Ok(())
    }

    /// Moves the facts to the store, except those that another instance has written since. Blocks.
    pub(crate) fn send(&self, store: &Bucket) -> io::Result<()> {
        self.probe(store)?;
        if self.depth() == 0 {
            return Ok(());
        }
        let waiting = self.local.lock().list(FOLDER)?;
        for objects in waiting.chunks(CONCURRENT_FACTS) {
            self.probe(store)?;
            std::thread::scope(|scope| {
                let start = |object| {
                    std::thread::Builder::new().spawn_scoped(scope, move || self.send_one(store, object))
                };
                let threads = objects.iter().map(start).collect::<io::Result<Vec<_>>>()?;
                let panicked = |_| io::Error::other("a thread panicked");
                threads.into_iter().try_for_each(|thread| thread.join().map_err(panicked)?)
            })?;
        }
        Ok(())
    }

    /// Lets consumers use the store again as soon as it answers, however many facts are waiting.
    fn probe(&self, store: &Bucket) -> io::Result<()> {
        if self.is_store_down() {
            let start = Instant::now();
            facts::list(store, "probe")?;
            self.is_store_down.store(start.elapsed() > READ_TIMEOUT, Ordering::Release);
        }
        Ok(())
    }

    fn send_one(&self, store: &Bucket, object: &ListedObject) -> io::Result<()> {
        let path = format!("{FOLDER}/{}", object.name);
        let content = self.local.lock().read(&path, facts::MAX_BYTES)?;
        if let (Some((key, name)), Some(content)) = (object.name.split_once('.'), &content) {
            let stored = facts::list(store, key)?;
            if is_fenced(&stored) {
                return Ok(());
            }
            if !stored.iter().any(|it| it.name == name && it.modified > object.modified) {
                Fact { key: key.to_owned(), name: name.to_owned(), content: content.to_vec() }.put(store)?;
            }
        }
        let local = self.local.lock();
        if local.read(&path, facts::MAX_BYTES)? == content {
            local.delete(&path)?;
            self.waiting.lock().remove(&object.name);
        }
        Ok(())
    }
}
