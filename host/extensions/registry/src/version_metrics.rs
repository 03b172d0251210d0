//! Call statistics since startup, by class and declared version.
//!
//! Exported counters must never decrease, but several artifacts can share a version: a rebuild may keep it,
//! and a version can be activated again. This module therefore sums over all artifacts with the same class
//! and version, including unloaded ones. The sums are computed on read, so recording has no extra cost.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use weir_types::ClassName;

use crate::stats::{CallStats, VersionCounters};
use crate::version::Version;

/// Number of most recent versions retained per class, in addition to those still in use. An evicted version
/// restarts at zero.
const MAX_VERSIONS: usize = 32;

/// Number of classes retained. An evicted class restarts at zero.
const MAX_CLASSES: usize = 10_000;

/// The class and version under which all uploads of RocketMQ groups are summed. Clients choose the real names, so
/// their number has no useful bound.
const GROUP_UPLOADS: (&str, &str) = ("weir.GroupUploads", "all");

/// Statistics summed over all artifacts with one class and version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionTotals {
    /// The class.
    pub class: ClassName,
    /// The version that the artifacts declare.
    pub version: String,
    /// The sums since startup.
    pub counts: CallStats,
}

/// Statistics of all versions that were active or loaded as a fallback since startup.
#[derive(Default)]
pub(crate) struct VersionMetrics {
    /// Held briefly during registration and reads.
    classes: Mutex<HashMap<ClassName, Vec<VersionTotal>>>,
}

#[derive(Default)]
struct VersionTotal {
    version: String,
    /// Final counts of artifacts that were dropped.
    retired: CallStats,
    /// Counters that may still change.
    live: Vec<Arc<VersionCounters>>,
}

impl VersionMetrics {
    /// Includes an artifact's counters in the totals. Call this before the artifact can be called.
    pub(crate) fn enroll(&self, version: &Version) {
        self.enroll_as(version.class(), &version.description().version, &version.code.counters);
    }

    /// As [`enroll`](Self::enroll), for an artifact that a RocketMQ group uploaded.
    pub(crate) fn enroll_upload(&self, version: &Version) {
        let (class, label) = GROUP_UPLOADS;
        self.enroll_as(
            &ClassName::new(class).expect("the class name is valid"),
            label,
            &version.code.counters,
        );
    }

    fn enroll_as(&self, class: &ClassName, version: &str, counters: &Arc<VersionCounters>) {
        // An artifact that is both installed and uploaded by a group is loaded once and must be counted once.
        if counters.is_enrolled.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut classes = self.classes.lock();
        if !classes.contains_key(class) && classes.len() >= MAX_CLASSES {
            let idle = classes.iter_mut().find_map(|(class, totals)| {
                totals.iter_mut().all(|total| !total.is_live()).then(|| class.clone())
            });
            idle.and_then(|class| classes.remove(&class));
        }
        let totals = classes.entry(class.clone()).or_default();
        let mut total = match totals.iter().position(|total| total.version == version) {
            Some(index) => totals.remove(index),
            None => VersionTotal { version: version.to_owned(), ..VersionTotal::default() },
        };
        total.retire_dropped();
        total.live.push(Arc::clone(counters));
        if totals.len() >= MAX_VERSIONS
            && let Some(oldest) = totals.iter_mut().position(|total| !total.is_live())
        {
            totals.remove(oldest);
        }
        // Keep the list in order of registration.
        totals.push(total);
    }

    pub(crate) fn of(&self, class: &ClassName, version: &str) -> CallStats {
        let mut classes = self.classes.lock();
        let totals = classes.get_mut(class).into_iter().flatten();
        totals.filter(|total| total.version == version).map(VersionTotal::read).next().unwrap_or_default()
    }

    /// Returns the statistics of all versions, sorted by class and then by registration order.
    pub(crate) fn all(&self) -> Vec<VersionTotals> {
        let mut all = Vec::new();
        for (class, totals) in self.classes.lock().iter_mut() {
            all.extend(totals.iter_mut().map(|total| VersionTotals {
                class: class.clone(),
                version: total.version.clone(),
                counts: total.read(),
            }));
        }
        all.sort_by(|one, other| one.class.cmp(&other.class));
        all
    }
}

impl VersionTotal {
    /// Moves counters with no other owner into `retired`, since they can no longer change.
    fn retire_dropped(&mut self) {
        let retired = &mut self.retired;
        self.live.retain_mut(|counters| {
            // Unlike `Arc::strong_count`, `get_mut` synchronizes with the last owner's updates.
            let is_shared = Arc::get_mut(counters).is_none();
            if !is_shared {
                retired.add(&counters.read());
            }
            is_shared
        });
    }

    fn is_live(&mut self) -> bool {
        self.retire_dropped();
        !self.live.is_empty()
    }

    fn read(&mut self) -> CallStats {
        self.retire_dropped();
        let mut sum = self.retired.clone();
        self.live.iter().for_each(|counters| sum.add(&counters.read()));
        sum
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_types::{CallFailure, CallFailureKind};

    use super::*;
    use crate::builtin::Builtin;
    use crate::stats::BatchStats;

    fn class() -> ClassName {
        ClassName::new("test.F").unwrap()
    }

    fn version(version: &str) -> Version {
        let builtin = Builtin::filter(class(), Vec::new(), |_| {
            Err(CallFailure::new(CallFailureKind::Error, "this filter is never instantiated".to_owned()))
        });
        Version::new(Arc::new(builtin.with_version(version)), "", None).unwrap()
    }

    fn count(version: &Version, accepted: u64) {
        let configured = version.configured(&json!({})).unwrap();
        configured.count(&BatchStats { calls: 1, accepted, ..BatchStats::default() });
    }

    #[test]
    fn artifacts_of_one_version_are_summed_and_counts_outlive_them() {
        let totals = VersionMetrics::default();
        let (first, second) = (version("1"), version("1"));
        totals.enroll(&first);
        totals.enroll(&first);
        count(&first, 3);
        assert_eq!(totals.of(&class(), "1").accepted, 3, "enrolled twice, counted once");
        totals.enroll(&second);
        count(&second, 4);
        let late = first.configured(&json!({})).unwrap();
        drop(first);
        late.count(&BatchStats { calls: 1, accepted: 1, ..BatchStats::default() });
        assert_eq!(totals.of(&class(), "1").accepted, 8, "a batch in flight is still counted");
        drop((late, second));
        let sum = totals.of(&class(), "1");
        assert_eq!((sum.accepted, sum.messages, sum.calls, sum.latencies.count()), (8, 8, 3, 3));
        assert_eq!(totals.of(&class(), "2"), CallStats::default());
        assert_eq!(totals.all().len(), 1);
    }

    #[test]
    fn retains_recent_and_live_versions() {
        let totals = VersionMetrics::default();
        let live = version("live");
        totals.enroll(&live);
        for n in 0..=MAX_VERSIONS {
            let one = version(&n.to_string());
            totals.enroll(&one);
            count(&one, 1);
        }
        assert_eq!(totals.all().len(), MAX_VERSIONS);
        let known = |version: &str| totals.of(&class(), version).accepted == 1;
        assert!(!known("0") && !known("1") && known("2") && known(&MAX_VERSIONS.to_string()));
        count(&live, 1);
        assert!(known("live"));
    }
}
