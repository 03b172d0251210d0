//! The outbox: facts that wait in the data directory until the store accepts them. All methods block.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use weir_bucket::Bucket;

use crate::facts::{self, Fact};

const FOLDER: &str = "outbox";

pub(crate) struct Outbox {
    /// Locked, so that a fact is not deleted for the one that it has just replaced.
    local: Mutex<Bucket>,
    is_store_down: AtomicBool,
}

impl Outbox {
    pub(crate) fn open(local: Bucket) -> io::Result<Self> {
        let has_facts = !local.list(FOLDER)?.is_empty();
        Ok(Self { local: Mutex::new(local), is_store_down: has_facts.into() })
    }

    /// Returns whether a request for a record has failed since the outbox was last emptied. Does not block.
    pub(crate) fn is_store_down(&self) -> bool {
        self.is_store_down.load(Ordering::Acquire)
    }

    /// Returns whether that is new. Does not block.
    pub(crate) fn set_store_down(&self) -> bool {
        !self.is_store_down.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn add(&self, fact: &Fact) -> io::Result<()> {
        let local = self.local.lock();
        self.set_store_down();
        local.put(&format!("{FOLDER}/{}.{}", fact.key, fact.name), &fact.content)
    }

    /// Moves the facts to the store, except those that another instance has written since.
    pub(crate) fn send(&self, store: &Bucket) -> io::Result<()> {
        if !self.is_store_down() {
            return Ok(());
        }
        // Even without facts, the store counts as down until it answers.
        facts::list(store, "probe")?;
        let waiting = self.local.lock().list(FOLDER)?;
        for object in waiting {
            let path = format!("{FOLDER}/{}", object.name);
            let content = self.local.lock().read(&path, facts::MAX_BYTES)?;
            if let (Some((key, name)), Some(content)) = (object.name.split_once('.'), &content)
                && !facts::list(store, key)?.iter().any(|it| it.name == name && it.modified > object.modified)
            {
                Fact { key: key.to_owned(), name: name.to_owned(), content: content.to_vec() }.put(store)?;
            }
            let local = self.local.lock();
            if local.read(&path, facts::MAX_BYTES)? == content {
                local.delete(&path)?;
            }
        }
        let local = self.local.lock();
        self.is_store_down.store(!local.list(FOLDER)?.is_empty(), Ordering::Release);
        Ok(())
    }
}
