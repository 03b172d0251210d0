//! Cache of a version's results for each configuration. Only one caller at a time tests a given
//! configuration.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use crate::configured::ConfiguredExtension;
use crate::errors::ConfigRejection;

/// Number of cached configurations at which unused ones are evicted.
///
/// Configurations in use are never evicted. Their number is bounded by the bindings and consumer filters that
/// have their own configuration.
const EVICTION_THRESHOLD: usize = 64;

/// A failure that took at least this long is cached for a backoff period.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
/// The backoff as a multiple of the failure's duration. Subscriptions retry every second and would otherwise
/// keep a CPU busy.
const BACKOFF_FACTOR: u32 = 4;
/// The backoff after a native constructor's error is the time for which it has been failing, within these bounds. It
/// therefore doubles.
const CONSTRUCTOR_BACKOFF: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// A version with a configuration applied, or its rejection of that configuration.
pub(crate) type ConfigResult = Result<Arc<ConfiguredExtension>, ConfigRejection>;

#[derive(Default)]
pub(crate) struct ConfigCache {
    /// Never locked across a call into the extension.
    entries: Mutex<HashMap<Value, CacheEntry>>,
    /// Signalled when an entry leaves [`CacheEntry::Pending`].
    completed: Condvar,
}

enum CacheEntry {
    /// A caller is testing the configuration.
    Pending,
    Ready(ConfigResult),
    /// The call failed and is not retried before this time. It has been failing for this long by then.
    Backoff(ConfigRejection, Instant, Duration),
}

impl CacheEntry {
    /// Returns the cached result, if there is a valid one.
    fn result(&self) -> Option<ConfigResult> {
        match self {
            Self::Ready(result) => Some(result.clone()),
            Self::Backoff(rejection, until, _) if Instant::now() < *until => Some(Err(rejection.clone())),
            Self::Pending | Self::Backoff(..) => None,
        }
    }

    fn is_in_use(&self) -> bool {
        match self {
            Self::Pending => true,
            Self::Ready(result) => result.as_ref().is_ok_and(|configured| Arc::strong_count(configured) > 1),
            Self::Backoff(_, until, _) => Instant::now() < *until,
        }
    }

    /// Returns the entry to cache for a result. A quick failure is not cached, because it may be transient.
    fn of(result: &ConfigResult, elapsed: Duration, failing: Duration) -> Option<Self> {
        match result {
            Err(rejection) if rejection.call_failed || rejection.may_pass => {
                let [min, max] = if rejection.may_pass { CONSTRUCTOR_BACKOFF } else { [Duration::ZERO; 2] };
                let backoff = failing.clamp(min, max).max(elapsed.saturating_mul(BACKOFF_FACTOR));
                let (until, failing) =
                    (Instant::now().checked_add(backoff)?, failing.saturating_add(backoff));
                (rejection.may_pass || elapsed >= SLOW_FAILURE)
                    .then(|| Self::Backoff(rejection.clone(), until, failing))
            }
            result => Some(Self::Ready(result.clone())),
        }
    }
}

impl ConfigCache {
    /// Returns the cached result for `config`, or runs `configure` on this thread. Concurrent callers with
    /// the same configuration wait for it.
    pub(crate) fn get(&self, config: &Value, configure: impl FnOnce() -> ConfigResult) -> ConfigResult {
        let mut entries = self.entries.lock();
        while let Some(cached) = entries.get(config) {
            match (cached.result(), cached) {
                (Some(result), _) => return result,
                (None, CacheEntry::Pending) => self.completed.wait(&mut entries),
                (None, _) => break,
            }
        }
        if entries.len() >= EVICTION_THRESHOLD {
            entries.retain(|_, cached| cached.is_in_use());
        }
        let failing = match entries.insert(config.clone(), CacheEntry::Pending) {
            Some(CacheEntry::Backoff(.., failing)) => failing,
            _ => Duration::ZERO,
        };
        drop(entries);
        let mut guard = PendingGuard { cache: self, config, outcome: None };
        let start = Instant::now();
        let result = configure();
        guard.outcome = CacheEntry::of(&result, start.elapsed(), failing);
        result
    }

    pub(crate) fn end_backoffs(&self) {
        self.entries.lock().retain(|_, cached| !matches!(cached, CacheEntry::Backoff(..)));
    }

    pub(crate) fn cached(&self, config: &Value) -> Option<ConfigResult> {
        self.entries.lock().get(config)?.result()
    }
}

/// Guard for a pending entry. On drop, even during a panic, it wakes the waiting callers.
struct PendingGuard<'a> {
    cache: &'a ConfigCache,
    config: &'a Value,
    outcome: Option<CacheEntry>,
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        let mut entries = self.cache.entries.lock();
        match self.outcome.take() {
            Some(cached) => entries.insert(self.config.clone(), cached),
            None => entries.remove(self.config),
        };
        self.cache.completed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc;

    use serde_json::json;

    use super::*;

    fn rejection(call_failed: bool) -> ConfigResult {
        Err(ConfigRejection { call_failed, ..ConfigRejection::whole("no".to_owned()) })
    }

    /// Returns whether a result that took this long is computed again on the next lookup.
    fn is_retried(result: &ConfigResult, elapsed: Duration) -> bool {
        let (cache, config) = (ConfigCache::default(), json!({}));
        drop(PendingGuard {
            cache: &cache,
            config: &config,
            outcome: CacheEntry::of(result, elapsed, Duration::ZERO),
        });
        let mut called = false;
        let again = cache.get(&config, || {
            called = true;
            rejection(false)
        });
        assert!(again.is_err());
        called
    }

    #[test]
    fn slow_failures_back_off() {
        let (short, long) = (Duration::from_millis(1), Duration::from_secs(3600));
        assert!(is_retried(&rejection(true), short), "a quick failure may be transient");
        assert!(!is_retried(&rejection(true), long));
        assert!(!is_retried(&rejection(false), short), "a rejection is cached");
    }

    #[test]
    fn backoff_of_a_native_constructor_doubles_up_to_a_limit() {
        let result = Err(ConfigRejection { may_pass: true, ..ConfigRejection::whole("no file".to_owned()) });
        let next = |failing: &Duration| match CacheEntry::of(&result, Duration::ZERO, *failing) {
            Some(CacheEntry::Backoff(.., failing)) => Some(failing),
            _ => None,
        };
        let attempts = std::iter::successors(Some(Duration::ZERO), next).take(9).map(|at| at.as_secs());
        assert_eq!(Vec::from_iter(attempts), [0, 1, 2, 4, 8, 16, 32, 62, 92]);
    }

    #[test]
    fn expired_backoffs_are_evicted() {
        let (cache, now) = (ConfigCache::default(), Instant::now());
        let backoff =
            |until| CacheEntry::Backoff(ConfigRejection::whole("no".to_owned()), until, Duration::ZERO);
        cache.entries.lock().extend((0..EVICTION_THRESHOLD).map(|n| (json!(n), backoff(now))));
        cache.entries.lock().insert(json!("running"), backoff(now + Duration::from_secs(3600)));
        assert!(cache.get(&json!("new"), || rejection(false)).is_err());
        assert_eq!(cache.entries.lock().len(), 2);
    }

    #[test]
    fn concurrent_callers_share_one_call() {
        let (cache, config, calls) = (ConfigCache::default(), json!({}), AtomicU32::new(0));
        let (release, released) = mpsc::channel();
        std::thread::scope(|scope| {
            let (started_tx, started_rx) = mpsc::channel();
            let configure = |wait: Option<mpsc::Receiver<()>>| {
                calls.fetch_add(1, Ordering::Relaxed);
                wait.map_or(Ok(()), |wait| wait.recv()).unwrap();
                rejection(false)
            };
            let (cache, config) = (&cache, &config);
            scope.spawn(move || {
                cache.get(config, || {
                    started_tx.send(()).unwrap();
                    configure(Some(released))
                })
            });
            started_rx.recv().unwrap();
            let others: Vec<_> =
                (0..3).map(|_| scope.spawn(move || cache.get(config, || configure(None)))).collect();
            release.send(()).unwrap();
            assert!(others.into_iter().all(|other| other.join().unwrap().is_err()));
        });
        assert_eq!(calls.into_inner(), 1);
    }
}
