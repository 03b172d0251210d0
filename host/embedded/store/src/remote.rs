//! The remote tier: the object store that holds offloaded ledgers, and which ledgers are read from it.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `source`, `reader` | Reading entries from objects, with caching and prefetching |
//! | `rows` | Stored rows of offloaded ledgers |
//! | `attempts` | Tracking of the objects written from this data directory |
//! | `ownership` | Which objects a copy of the data directory may delete |

pub(crate) mod attempts;
pub(crate) mod ownership;
pub(crate) mod reader;
pub(crate) mod rows;
pub(crate) mod source;

#[cfg(test)]
pub(crate) mod testing;

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use weir_bucket::OffloadAddress;

use crate::entries::TopicId;
use crate::error::StoreError;
use crate::layout::{LocalCopy, ObjectId};
use crate::object::Compression;

use attempts::Attempts;
use ownership::Ownership;
use reader::OffloadReader;

/// How long local disk is preferred after an object read has failed. An object store that hangs costs each
/// read a minute.
const DISK_FALLBACK_PERIOD: Duration = Duration::from_secs(600);

/// The tier from which an offloaded ledger is read while it still has a local copy. If that read fails, the
/// other tier is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadPriority {
    /// Local disk. Pulsar: `bookkeeper-first`.
    #[default]
    Disk,
    /// The object store, to reduce disk load. Pulsar: `tiered-storage-first`.
    Objects,
}

/// State of a store's configured object store.
pub(crate) struct Objects {
    pub(crate) address: OffloadAddress,
    pub(crate) reader: Arc<OffloadReader>,
    pub(crate) compression: Compression,
    pub(crate) attempts: Attempts,
    pub(crate) ownership: Ownership,
    /// Objects that are being uploaded. They must not be deleted, although no ledger references them yet.
    pub(crate) uploading: Mutex<HashSet<ObjectId>>,
}

/// An offloaded ledger, as located by a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteLedger {
    pub(crate) object: ObjectId,
    pub(crate) local: LocalCopy,
    /// The object of the next offloaded ledger.
    pub(crate) next: Option<ObjectId>,
}

/// Offload state of each topic that has offloaded ledgers, about 60 bytes each. The lock is held only
/// briefly.
pub(crate) struct Tiers(RwLock<HashMap<TopicId, TopicTierState>>);

#[derive(Clone, Copy, Default)]
struct TopicTierState {
    /// The last offloaded ledger, or a later one.
    last: Option<u64>,
    priority: ReadPriority,
    /// Time of the last failed object read.
    failed_at: Option<Instant>,
}

impl Tiers {
    pub(crate) fn new(last: Vec<(TopicId, u64)>) -> Self {
        let tier = |(topic, last)| (topic, TopicTierState { last: Some(last), ..TopicTierState::default() });
        Self(RwLock::new(last.into_iter().map(tier).collect()))
    }

    pub(crate) fn record_offload(&self, topic: TopicId, ledger: u64) {
        let mut tiers = self.0.write();
        let tier = tiers.entry(topic).or_default();
        tier.last = tier.last.max(Some(ledger));
    }

    pub(crate) fn set_read_priority(&self, topic: TopicId, priority: ReadPriority) {
        if self.0.read().get(&topic).copied().unwrap_or_default().priority != priority {
            self.0.write().entry(topic).or_default().priority = priority;
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.0.read().values().any(|tier| tier.last.is_some())
    }

    pub(crate) fn remove(&self, topic: TopicId) {
        self.0.write().remove(&topic);
    }

    /// Returns the topic's effective read priority, if it has offloaded ledgers at or after `ledger`.
    pub(crate) fn at(&self, topic: TopicId, ledger: u64) -> Option<ReadPriority> {
        let tier = self.0.read().get(&topic).copied().filter(|tier| tier.last >= Some(ledger))?;
        let has_failed = tier.failed_at.is_some_and(|at| at.elapsed() < DISK_FALLBACK_PERIOD);
        Some(if has_failed { ReadPriority::Disk } else { tier.priority })
    }

    pub(crate) fn object_failed(&self, topic: TopicId) {
        self.0.write().entry(topic).and_modify(|tier| tier.failed_at = Some(Instant::now()));
    }
}

fn random() -> Result<u64, StoreError> {
    getrandom::u64().map_err(|error| io::Error::other(error).into())
}
