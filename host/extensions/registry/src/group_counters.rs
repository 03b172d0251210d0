//! The call statistics of each RocketMQ group. Groups with the same artifact share one loaded version, whose counters have
//! only their sum.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::{CallFailure, Key};

use crate::registry::Registry;
use crate::stats::{BatchStats, CallStats, VersionCounters};

/// The calls for one group with one artifact.
#[derive(Clone, Default)]
pub struct GroupCounters(Arc<VersionCounters>);

impl GroupCounters {
    /// Adds a batch, with its last failure.
    pub fn count(&self, stats: &BatchStats, failure: Option<&CallFailure>) {
        self.0.add(stats);
        if let Some(failure) = failure {
            *self.0.last_failure.lock() = Some(failure.to_string());
        }
    }
}

/// The counters of the groups that have been served.
#[derive(Default)]
pub(crate) struct GroupDirectory(Mutex<Directory>);

#[derive(Default)]
struct Directory {
    /// With the digest of the artifact that they count.
    counters: HashMap<Key, (String, GroupCounters)>,
    /// Their number after the last pruning.
    pruned: usize,
}

impl GroupDirectory {
    /// Returns a group's statistics. Its instances and their memory are those of the `shared` version.
    pub(crate) fn read(&self, key: &Key, sha256: &str, shared: &CallStats) -> CallStats {
        let directory = self.0.lock();
        let own = directory.counters.get(key).filter(|(counted, _)| counted == sha256);
        let CallStats { late_calls, instances, hung_calls, memory, compile_micros, .. } = *shared;
        let own = own.map(|(_, own)| own.0.read()).unwrap_or_default();
        CallStats { late_calls, instances, hung_calls, memory, compile_micros, ..own }
    }
}

impl Registry {
    /// Returns the counters of a group's active registration, if it has one.
    pub fn group_counters(&self, key: &Key) -> Option<GroupCounters> {
        let classes = self.state.classes.load();
        let sha256 = classes.get(key).filter(|_| !key.is_installed())?.sha256();
        let mut directory = self.state.groups.0.lock();
        if directory.counters.len() > 2 * directory.pruned {
            directory.counters.retain(|key, _| classes.get(key).is_some());
            directory.pruned = directory.counters.len();
        }
        let own = directory.counters.entry(key.clone()).or_default();
        if own.0 != sha256 {
            *own = (sha256.to_owned(), GroupCounters::default());
        }
        Some(own.1.clone())
    }
}
