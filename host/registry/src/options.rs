//! Registry options, from `[plugins]` and `[extensions."…"]` in the configuration file, and the limiter for
//! concurrent loads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::Value;
use weir_runtime::{ChildCommand, Limits, LoaderOptions};
use weir_types::ClassName;

use super::trial::TrialRule;

/// Options for [`Registry::open`](super::Registry::open).
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory for registrations, artifacts, compiled code and copies of native libraries. Created if
    /// missing.
    pub directory: PathBuf,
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
    pub fn new(directory: PathBuf, limits: Limits) -> Self {
        let defaults = LoaderOptions::new(directory);
        Self {
            child: defaults.child,
            winch_from: defaults.winch_from,
            max_native_libraries: defaults.max_libraries,
            directory: defaults.directory,
            max_artifact_size: 64 << 20,
            native_sha256: None,
            keep_versions: 2,
            trial: TrialRule::default(),
            concurrent_loads: 2,
            limits,
            classes: BTreeMap::new(),
        }
    }

    pub(super) fn loader_options(&self) -> LoaderOptions {
        LoaderOptions {
            directory: self.directory.clone(),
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
const SLOW_LOAD_THRESHOLD: Duration = Duration::from_secs(5);

/// Maximum number of slow loads that continue without a permit. Each is a low-priority child process with at
/// most 1 GiB of memory.
const MAX_SLOW_LOADS: usize = 6;

/// Semaphore for concurrent loads. A slow load does not block others: it gives its permit to the next waiter
/// and continues without one.
pub(super) struct LoadPermits {
    state: Mutex<PermitState>,
    /// Signalled when a permit is released or a slow load ends.
    changed: Condvar,
    slow_after: Duration,
}

struct PermitState {
    free: usize,
    /// Id and acquisition time of each permit holder, oldest first.
    holders: VecDeque<(u64, Instant)>,
    slow: usize,
    next_id: u64,
}

/// A permit, released on drop.
pub(super) struct Permit<'a> {
    permits: &'a LoadPermits,
    id: u64,
}

impl LoadPermits {
    pub(super) fn new(n: usize) -> Self {
        Self::with_slow_threshold(n, SLOW_LOAD_THRESHOLD)
    }

    fn with_slow_threshold(n: usize, slow_after: Duration) -> Self {
        let state = PermitState { free: n.max(1), holders: VecDeque::new(), slow: 0, next_id: 0 };
        Self { state: Mutex::new(state), changed: Condvar::new(), slow_after }
    }

    /// Waits for a permit.
    pub(super) fn acquire(&self) -> Permit<'_> {
        let mut state = self.state.lock();
        while state.free == 0 {
            match state.holders.front().map(|(_, since)| *since + self.slow_after) {
                Some(until) if state.slow < MAX_SLOW_LOADS => {
                    if self.changed.wait_until(&mut state, until).timed_out() {
                        state.reclaim_slow_permit(self.slow_after);
                    }
                }
                _ => self.changed.wait(&mut state),
            }
        }
        let id = state.next_id;
        (state.next_id, state.free) = (id + 1, state.free - 1);
        state.holders.push_back((id, Instant::now()));
        Permit { permits: self, id }
    }
}

impl PermitState {
    /// Reclaims the oldest holder's permit if that load is slow and no permit is free.
    fn reclaim_slow_permit(&mut self, slow_after: Duration) {
        let is_slow = self.holders.front().is_some_and(|(_, since)| since.elapsed() >= slow_after);
        if self.free == 0 && self.slow < MAX_SLOW_LOADS && is_slow {
            self.holders.pop_front();
            (self.free, self.slow) = (1, self.slow + 1);
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        match state.holders.iter().position(|(id, _)| *id == self.id) {
            Some(index) => {
                state.holders.remove(index);
                state.free += 1;
            }
            None => state.slow -= 1,
        }
        self.permits.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Asserts that acquiring another permit blocks until `release` is called.
    fn assert_waits(permits: &LoadPermits, release: impl FnOnce()) {
        let released = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let next_id = scope.spawn(|| {
                let _permit = permits.acquire();
                assert!(released.load(Ordering::SeqCst), "the permit was acquired too early");
            });
            released.store(true, Ordering::SeqCst);
            release();
            next_id.join().unwrap();
        });
    }

    #[test]
    fn waits_for_fast_loads() {
        let permits = LoadPermits::with_slow_threshold(2, Duration::from_secs(3600));
        let (one, _other) = (permits.acquire(), permits.acquire());
        assert_waits(&permits, || drop(one));
    }

    #[test]
    fn limited_number_of_slow_loads_give_up_their_permits() {
        let permits = LoadPermits::with_slow_threshold(2, Duration::ZERO);
        let mut slow: Vec<_> = (0..2 + MAX_SLOW_LOADS).map(|_| permits.acquire()).collect();
        assert_waits(&permits, || drop(slow.pop()));
        assert_waits(&permits, || drop(slow.remove(0)));
        drop(slow);
        let state = permits.state.lock();
        assert_eq!((state.free, state.slow, state.holders.len()), (2, 0, 0));
    }
}
