//! Registry options, from `[plugins]` and `[extensions."…"]` in the configuration file, and the limiter for
//! concurrent loads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use super::key::ClassName;
use super::trial::TrialRule;
use crate::artifact::{Limits, LoaderOptions};
use crate::child::ChildCommand;

/// Options for [`Registry::open`](super::Registry::open).
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory for registrations, artifacts, compiled code and copies of native libraries. Created if
    /// missing.
    pub folder: PathBuf,
    /// Command for the child processes that compile components and probe libraries. It is always the current
    /// executable with the argument `child`.
    pub child: ChildCommand,
    /// Components of at least this many bytes run Winch code until the Cranelift code is ready. Default:
    /// [`LoaderOptions::WINCH_FROM`].
    pub winch_from: usize,
    /// Maximum number of loaded native libraries. They are never unloaded. Default: 256.
    pub max_native_libraries: usize,
    /// Maximum artifact size in bytes. Default: 64 MiB.
    pub max_artifact_size: u64,
    /// Allow list of native library digests, in lower-case hex. `None` allows all libraries.
    pub native_sha256: Option<BTreeSet<String>>,
    /// Number of previous versions to retain. Default: 2.
    pub keep_versions: usize,
    /// The rule for automatic rollback of a new version. Requires a retained previous version.
    pub trial: TrialRule,
    /// Maximum number of concurrent artifact loads. Compiling a large component can take a core and several
    /// hundred MiB. A load that runs longer than five seconds stops counting towards this limit. Default: 2.
    pub concurrent_loads: usize,
    /// Limits for extensions that are not listed in `classes`.
    pub limits: Limits,
    /// Per-class settings from the configuration file.
    pub classes: BTreeMap<ClassName, ClassOptions>,
}

/// The configuration file's settings for one extension.
#[derive(Clone, Debug)]
pub struct ClassOptions {
    /// Resource limits.
    pub limits: Limits,
    /// Class configuration. It overrides one set through the REST API and cannot be changed there.
    pub config: Option<Value>,
}

impl Options {
    /// Returns the default options with the given directory and limits.
    pub fn new(folder: PathBuf, limits: Limits) -> Self {
        let loader = LoaderOptions::new(folder);
        Self {
            child: loader.child,
            winch_from: loader.winch_from,
            max_native_libraries: loader.max_libraries,
            folder: loader.folder,
            max_artifact_size: 64 << 20,
            native_sha256: None,
            keep_versions: 2,
            trial: TrialRule::default(),
            concurrent_loads: 2,
            limits,
            classes: BTreeMap::new(),
        }
    }

    pub(super) fn loader(&self) -> LoaderOptions {
        LoaderOptions {
            folder: self.folder.clone(),
            child: self.child.clone(),
            winch_from: self.winch_from,
            max_libraries: self.max_native_libraries,
        }
    }

    pub(super) fn limits_of(&self, class: Option<&ClassName>) -> Limits {
        match class {
            Some(class) => self.classes.get(class).map_or(self.limits, |options| options.limits),
            // The class is not known yet and may need a grant, so use the union of all grants.
            None => {
                let granted = self.classes.values().flat_map(|options| options.limits.grants.list());
                Limits { grants: granted.collect(), ..self.limits }
            }
        }
    }

    pub(super) fn config_of(&self, class: &ClassName) -> Option<&Value> {
        self.classes.get(class)?.config.as_ref()
    }
}

/// A load that takes longer than this gives its permit to a waiting load. Most loads take a fraction of this.
const QUICK: Duration = Duration::from_secs(5);

/// Maximum number of slow loads that continue without a permit. Each is a low-priority child process with at
/// most 1 GiB of memory.
const MOST_SLOW: usize = 6;

/// Semaphore for concurrent loads. A slow load does not block others: it gives its permit to the next waiter
/// and continues without one.
pub(super) struct Permits {
    places: Mutex<Places>,
    /// Signalled when a permit is released or a slow load ends.
    changed: Condvar,
    quick: Duration,
}

struct Places {
    free: usize,
    /// Id and acquisition time of each permit holder, oldest first.
    held: VecDeque<(u64, Instant)>,
    slow: usize,
    next: u64,
}

/// A permit, released on drop.
pub(super) struct Permit<'a> {
    of: &'a Permits,
    number: u64,
}

impl Permits {
    pub(super) fn new(n: usize) -> Self {
        Self::with_quick(n, QUICK)
    }

    fn with_quick(n: usize, quick: Duration) -> Self {
        let places = Places { free: n.max(1), held: VecDeque::new(), slow: 0, next: 0 };
        Self { places: Mutex::new(places), changed: Condvar::new(), quick }
    }

    /// Waits for a permit.
    pub(super) fn take(&self) -> Permit<'_> {
        let mut places = self.places.lock();
        while places.free == 0 {
            match places.held.front().map(|(_, since)| *since + self.quick) {
                Some(until) if places.slow < MOST_SLOW => {
                    if self.changed.wait_until(&mut places, until).timed_out() {
                        places.make_room(self.quick);
                    }
                }
                _ => self.changed.wait(&mut places),
            }
        }
        let number = places.next;
        (places.next, places.free) = (number + 1, places.free - 1);
        places.held.push_back((number, Instant::now()));
        Permit { of: self, number }
    }
}

impl Places {
    /// Reclaims the oldest holder's permit if that load is slow and no permit is free.
    fn make_room(&mut self, quick: Duration) {
        let is_slow = self.held.front().is_some_and(|(_, since)| since.elapsed() >= quick);
        if self.free == 0 && self.slow < MOST_SLOW && is_slow {
            self.held.pop_front();
            (self.free, self.slow) = (1, self.slow + 1);
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut places = self.of.places.lock();
        match places.held.iter().position(|(number, _)| *number == self.number) {
            Some(at) => {
                places.held.remove(at);
                places.free += 1;
            }
            None => places.slow -= 1,
        }
        self.of.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Asserts that acquiring another permit blocks until `release` is called.
    fn waits(permits: &Permits, give_back: impl FnOnce()) {
        let given_back = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let next = scope.spawn(|| {
                let _permit = permits.take();
                assert!(given_back.load(Ordering::SeqCst), "the permit was acquired too early");
            });
            given_back.store(true, Ordering::SeqCst);
            give_back();
            next.join().unwrap();
        });
    }

    #[test]
    fn waits_for_fast_loads() {
        let permits = Permits::with_quick(2, Duration::from_secs(3600));
        let (one, _other) = (permits.take(), permits.take());
        waits(&permits, || drop(one));
    }

    #[test]
    fn limited_number_of_slow_loads_give_up_their_permits() {
        let permits = Permits::with_quick(2, Duration::ZERO);
        let mut slow: Vec<_> = (0..2 + MOST_SLOW).map(|_| permits.take()).collect();
        waits(&permits, || drop(slow.pop()));
        waits(&permits, || drop(slow.remove(0)));
        drop(slow);
        let places = permits.places.lock();
        assert_eq!((places.free, places.slow, places.held.len()), (2, 0, 0));
    }
}
