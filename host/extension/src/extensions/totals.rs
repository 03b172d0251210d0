//! What versions have done since weir started, by class and by what they say of their own version.
//!
//! A counter that somebody watches must not fall. But artifacts come and go under one version: a build that
//! keeps the version is swapped in, or a version comes back. So what is counted is summed here over all
//! artifacts that had the class and the version, those that are gone included. Whoever counts knows nothing
//! of it: the sums are made when somebody asks.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::key::ClassName;
use super::version::{Counters, Counts, Version};

/// So many versions of a class are remembered, those that came last, beside those that still judge. One that
/// comes back after more than these begins at zero.
const MAX_VERSIONS: usize = 32;

/// So many classes are remembered; one that comes back after more than these begins at zero.
const MAX_CLASSES: usize = 10_000;

/// The class and version under which all uploads of RocketMQ groups are summed. Clients choose the real names, so
/// their number has no useful bound.
const GROUP_UPLOADS: (&str, &str) = ("weir.GroupUploads", "all");

/// What all artifacts with one class and one version have done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionTotals {
    /// The class.
    pub class: ClassName,
    /// What they say of their own version.
    pub version: String,
    /// The sums since weir started.
    pub counts: Counts,
}

/// The sums of all versions that were in force, or kept warm, since the start.
#[derive(Default)]
pub(super) struct Totals {
    /// Held for moments, by whoever registers or reads.
    classes: Mutex<HashMap<ClassName, Vec<Total>>>,
}

/// The sum of one version.
struct Total {
    version: String,
    /// Of those that count no more.
    gone: Counts,
    /// Of those that may still count.
    live: Vec<Arc<Counters>>,
}

impl Totals {
    /// Sums up what this artifact counts from now on. To be called before anybody can call it.
    pub(super) fn enroll(&self, version: &Version) {
        let description = version.description();
        self.enroll_as(&description.class, &description.version, version.counters());
    }

    /// As [`enroll`](Self::enroll), for an artifact that a RocketMQ group uploaded.
    pub(super) fn enroll_upload(&self, version: &Version) {
        let (class, label) = GROUP_UPLOADS;
        self.enroll_as(&ClassName::new(class).expect("it is a valid class name"), label, version.counters());
    }

    fn enroll_as(&self, class: &ClassName, version: &str, counters: &Arc<Counters>) {
        // An artifact that is installed and also uploaded is opened once, and must be counted once.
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
        let known = totals.iter().position(|total| total.version == version);
        let mut total = match known {
            Some(at) => totals.remove(at),
            None => Total { version: version.to_owned(), gone: Counts::default(), live: Vec::new() },
        };
        total.settle();
        total.live.push(Arc::clone(counters));
        if totals.len() >= MAX_VERSIONS
            && let Some(oldest) = totals.iter_mut().position(|total| !total.is_live())
        {
            totals.remove(oldest);
        }
        // The one that came last stands last.
        totals.push(total);
    }

    /// The sums of one version.
    pub(super) fn of(&self, class: &ClassName, version: &str) -> Counts {
        let mut classes = self.classes.lock();
        let totals = classes.get_mut(class).into_iter().flatten();
        totals.filter(|total| total.version == version).map(Total::read).next().unwrap_or_default()
    }

    /// The sums of all, by class, then in the order in which the versions came.
    pub(super) fn all(&self) -> Vec<VersionTotals> {
        let mut classes = self.classes.lock();
        let mut all = Vec::new();
        for (class, totals) in classes.iter_mut() {
            all.extend(totals.iter_mut().map(|total| VersionTotals {
                class: class.clone(),
                version: total.version.clone(),
                counts: total.read(),
            }));
        }
        drop(classes);
        all.sort_by(|one, other| one.class.cmp(&other.class));
        all
    }
}

impl Total {
    /// Adds up those that count no more: nobody else holds their counters, so nobody ever will.
    fn settle(&mut self) {
        let gone = &mut self.gone;
        self.live.retain_mut(|counters| {
            // Orders what the last of the others counted before what is read here, as a look at the count of
            // holders would not.
            let counts = Arc::get_mut(counters).is_none();
            if !counts {
                gone.add(&counters.read());
            }
            counts
        });
    }

    fn is_live(&mut self) -> bool {
        self.settle();
        !self.live.is_empty()
    }

    fn read(&mut self) -> Counts {
        self.settle();
        let mut sum = self.gone.clone();
        self.live.iter().for_each(|counters| sum.add(&counters.read()));
        sum
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::version::Tally;
    use super::*;
    use crate::builtin::Builtin;
    use crate::filter::{Broke, BrokeKind};

    fn class() -> ClassName {
        ClassName::new("test.F").unwrap()
    }

    fn version(version: &str) -> Version {
        let builtin = Builtin::filter(class(), Vec::new(), |_| {
            Err(Broke { kind: BrokeKind::Error, reason: "nobody judges here".to_owned() })
        });
        Version::new(Arc::new(builtin.with_version(version)), "", None).unwrap()
    }

    fn count(version: &Version, accepted: u64) {
        let configured = version.configured(&json!({})).unwrap();
        configured.count(&Tally { calls: 1, accepted, ..Tally::default() });
    }

    #[test]
    fn artifacts_of_one_version_count_together_and_what_is_gone_stays() {
        let totals = Totals::default();
        let (first, second) = (version("1"), version("1"));
        totals.enroll(&first);
        totals.enroll(&first);
        count(&first, 3);
        assert_eq!(totals.of(&class(), "1").accepted, 3, "enrolled twice, counted once");
        totals.enroll(&second);
        count(&second, 4);
        let late = first.configured(&json!({})).unwrap();
        drop(first);
        late.count(&Tally { calls: 1, accepted: 1, ..Tally::default() });
        assert_eq!(totals.of(&class(), "1").accepted, 8, "a batch in flight counts on");
        drop((late, second));
        let sum = totals.of(&class(), "1");
        assert_eq!((sum.accepted, sum.messages, sum.calls, sum.times.count()), (8, 8, 3, 3));
        assert_eq!(totals.of(&class(), "2"), Counts::default());
        assert_eq!(totals.all().len(), 1);
    }

    #[test]
    fn the_versions_that_came_last_are_remembered_and_those_that_judge() {
        let totals = Totals::default();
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
