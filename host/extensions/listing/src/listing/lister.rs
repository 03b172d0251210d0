//! Calls to the active lister. They run on blocking threads with bounded concurrency, each on its own
//! instance. weir's own listing work has separate permits, so a lister cannot block it.
//!
//! A loop in a native library cannot be interrupted. A call that times out fails for its callers and releases
//! its permit, and its thread is lost until the call returns. The number of threads that can be lost is
//! limited.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{JoinError, JoinHandle};
use weir_registry::{BatchStats, ConfiguredExtension, Place, Reader, Registry, Unavailable};
use weir_text::{Reason, Remedy, reason};
use weir_types::clock::{Monitor, MonitorTarget};
use weir_types::{CallFailure, CallFailureKind, ClassName, Key, Kind, ListRequest, TopicLister, Topics};

use super::CallResult;
use super::choice::{ActiveLister, Choice};
use super::error::ListError;
use super::lister_result::ListerResult;
use crate::client_keys::ClientKeys;
use crate::config::{Config, MAX_CUSTOM_NAMES};
use crate::index::Index;
use crate::index::view::View;
use crate::pattern::Pattern;
use crate::property_equality;

/// Number of hung calls at which a version is no longer called.
const MAX_HUNG_CALLS: u64 = 4;

/// Number of threads blocked by hung calls of any version at which no lister is called any more.
const MAX_BLOCKED_THREADS: usize = 16;

/// Limits for doing the built-in lister's search on the caller's thread, in about 0.1 ms: topics times
/// properties, and topics that have the rarest property. Waking another thread takes half that time.
const INLINE_SEARCH_LIMITS: (u64, u64) = (4_000_000, 100_000);

/// If more topics than this have the rarest property, equal requests share one lister call.
const MAX_UNCOALESCED_TOPICS: u64 = 1_000_000;

pub(super) struct Lister {
    pub(super) extensions: Arc<Registry>,
    builtin_class: ClassName,
    pattern_timeout: Duration,
    call_timeout: Duration,
    /// One permit per running call.
    call_permits: Arc<Semaphore>,
    /// One permit per hung call.
    hung_permits: Arc<Semaphore>,
    /// One permit per running chunk of weir's own work.
    work_permits: Arc<Semaphore>,
    /// Idle instances, each with the ID of its version and configuration. No more than the number of
    /// concurrent calls.
    idle: Mutex<Vec<(u64, Box<dyn TopicLister>)>>,
}

/// Set when a call returns or times out. Whichever happens first determines its result.
#[derive(Clone, Default)]
struct CallEnded(Arc<AtomicBool>);

impl CallEnded {
    fn claim(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

impl Lister {
    pub(super) fn new(extensions: Arc<Registry>, config: &Config) -> Self {
        let n_cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            extensions,
            builtin_class: property_equality::class(),
            pattern_timeout: config.pattern_timeout,
            call_timeout: config.call_timeout,
            call_permits: Arc::new(Semaphore::new(config.concurrent_calls.get())),
            hung_permits: Arc::new(Semaphore::new(MAX_BLOCKED_THREADS)),
            work_permits: Arc::new(Semaphore::new(n_cpus)),
            idle: Mutex::default(),
        }
    }

    /// Returns the active version. Costs an atomic load while the registry is unchanged. Otherwise resolves
    /// it on a blocking thread, because a version may have to be configured.
    pub(super) async fn current(
        self: &Arc<Self>,
        choice: &Arc<Choice>,
    ) -> Result<Arc<ActiveLister>, ListError> {
        if let Some(resolved) = self.resolved(choice) {
            return Ok(resolved);
        }
        let (this, choice) = (Arc::clone(self), Arc::clone(choice));
        self.run_blocking(move || this.resolve(&choice)).await?
    }

    /// Returns the configuration of the built-in lister, or `None` if another one is chosen. Configuring it runs no
    /// extension, so this needs no blocking thread.
    pub(super) fn client_keys(&self, choice: &Choice) -> Result<Option<Arc<ClientKeys>>, ListError> {
        if !choice.is_builtin {
            return Ok(None);
        }
        let active = self.resolved(choice).map_or_else(|| self.resolve(choice), Ok)?;
        Ok(active.client_keys.clone())
    }

    fn classes_of<'a>(&'a self, choice: &'a Choice) -> &'a Registry {
        choice.draft.as_ref().unwrap_or(&self.extensions)
    }

    /// Returns the version that was last resolved, unless it is out of date.
    fn resolved(&self, choice: &Choice) -> Option<Arc<ActiveLister>> {
        choice.resolved.load_full().filter(|resolved| {
            resolved.generation == self.classes_of(choice).generation()
                && resolved.expires.is_none_or(|expires| Instant::now() < expires)
        })
    }

    fn resolve(&self, choice: &Choice) -> Result<Arc<ActiveLister>, ListError> {
        let (current, last) = self.classes_of(choice).snapshot_with(|| choice.last_classes.get());
        let (classes, generation) = (last.unwrap_or(&current), current.generation());
        let (key, config) = (Key::installed(choice.class.clone()), choice.config.as_ref());
        classes.check_chosen(&key, config, Place::Ordinary, choice)?;
        let (lister, trial) = classes.configured(&key, Kind::Lister, config, choice)?;
        let (reader, expires) = (Reader::Operator(None), current.tables_expire(&lister));
        let (lister, trial) =
            (current.with_tables(&lister, &reader)?, trial.map(|it| current.trial_with_tables(it, &reader)));
        // The class has accepted this configuration, so it parses.
        let client_keys: Option<Arc<ClientKeys>> =
            choice.is_builtin.then(|| Arc::new(serde_json::from_str(lister.config()).unwrap_or_default()));
        let active = Arc::new(ActiveLister { generation, expires, lister, trial, client_keys });
        choice.resolved.store(Some(Arc::clone(&active)));
        Ok(active)
    }

    /// Runs weir's own work on a blocking thread once a permit is free. Fails if the work panicked,
    /// which is logged, or if the runtime is shutting down.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ListError> {
        let permit = Arc::clone(&self.work_permits).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        Self::log_panic(done.await)
    }

    /// Like `run_blocking`, for several chunks of work. Runs them in parallel if there are permits for all,
    /// otherwise sequentially. Returns the results in order.
    pub(super) async fn run_blocking_parallel<T: Send + 'static>(
        &self,
        chunks: Vec<impl FnOnce() -> T + Send + 'static>,
    ) -> Result<Vec<T>, ListError> {
        // Waiting for several permits would withhold the free ones from other callers.
        let n = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        let Ok(permits) = Arc::clone(&self.work_permits).try_acquire_many_owned(n) else {
            return self.run_blocking(|| chunks.into_iter().map(|chunk| chunk()).collect()).await;
        };
        let mut pending = spawn_chain(chunks.into_iter(), permits);
        let mut done = Vec::new();
        while let Some(chunk) = pending {
            let ChunkResult { value, next } = Self::log_panic(chunk.await)?;
            done.push(value);
            pending = next;
        }
        Ok(done)
    }

    /// Returns the best number of chunks for parallel work: the number of free permits, and at least one.
    pub(super) fn parallelism(&self) -> usize {
        self.work_permits.available_permits().max(1)
    }

    fn log_panic<T>(done: Result<T, JoinError>) -> Result<T, ListError> {
        done.map_err(|error| {
            if error.is_panic() {
                tracing::error!(%error, "a listing panicked; its callers receive an error");
            }
            ListError::Aborted
        })
    }

    /// Calls the active lister. While its version is on trial, a failed request falls back to the last good
    /// version.
    pub(super) async fn call_with_fallback(
        self: &Arc<Self>,
        active: &ActiveLister,
        index: &Arc<Index>,
        request: &Arc<ListRequest>,
    ) -> CallResult {
        let result = self.call_with_timeout(&active.lister, index, request).await;
        let needs_properties = |result: &CallResult| matches!(result, Err(ListError::NeedsProperties));
        let Some(trial) = active.trial.as_ref().filter(|_| !needs_properties(&result)) else { return result };
        let Err(error) = result else {
            trial.count(1, 0, None);
            return result;
        };
        if active.lister.hung_calls() > 0 {
            trial.report_hang();
        }
        let Some(last_good) = trial.last_good() else { return Err(error) };
        // A request that fails on both versions does not count against the new one.
        let fallback = match self.call_with_timeout(last_good, index, request).await {
            Ok(fallback) => fallback,
            again if needs_properties(&again) => return again,
            Err(_) => return Err(error),
        };
        let failure = match &error {
            ListError::Failed { cause, .. } => cause.clone(),
            other => CallFailure::new(CallFailureKind::Error, Reason::of(&other)),
        };
        trial.count(0, 1, Some(&failure));
        if trial.may_fall_back() { Ok(fallback) } else { Err(error) }
    }

    /// Computes the built-in lister's result without calling it, if it is the active lister. Returns `None`
    /// if the result is large enough to be worth coalescing, or if the snapshot is out of date.
    pub(super) fn try_builtin(
        &self,
        active: &ActiveLister,
        index: &Index,
        request: &ListRequest,
        pattern: Option<&Pattern>,
    ) -> Option<ListerResult> {
        if *active.lister.class() != self.builtin_class {
            return None;
        }
        let view = index.ready_view(&request.namespace, request.mode)?;
        let view = view.with_pattern_timeout(self.pattern_timeout);
        let work = view.snapshot.len().saturating_mul(request.properties.len() as u64);
        let rarest_count = view.rarest_count(&request.properties);
        if rarest_count > MAX_UNCOALESCED_TOPICS {
            return None;
        }
        let view = Arc::new(view);
        if work > INLINE_SEARCH_LIMITS.0 || rarest_count > INLINE_SEARCH_LIMITS.1 {
            // The duration is recorded when the search runs.
            let lister = Arc::clone(&active.lister);
            return Some(ListerResult::with_properties_deferred(view, request, rarest_count, lister));
        }
        let start = Instant::now();
        let listed = ListerResult::with_properties(view, request, pattern);
        let tally = BatchStats { calls: 1, answered: 1, elapsed: start.elapsed(), ..BatchStats::default() };
        active.lister.count(&tally);
        Some(listed)
    }

    /// Fails if a version may not be called, because too many calls hang.
    pub(super) fn check(&self, lister: &ConfiguredExtension) -> Result<(), ListError> {
        let reason = if lister.exceeds_hung_limit(MAX_HUNG_CALLS) {
            format!("{MAX_HUNG_CALLS} of its calls hang; activate another version")
        } else if self.hung_permits.available_permits() == 0 {
            format!("{MAX_BLOCKED_THREADS} lister calls hang; restart weir")
        } else {
            return Ok(());
        };
        Err(Unavailable::Rejected { class: lister.class().clone(), reason: reason.into() }.into())
    }

    pub(super) async fn call_with_timeout(
        self: &Arc<Self>,
        lister: &Arc<ConfiguredExtension>,
        index: &Arc<Index>,
        request: &Arc<ListRequest>,
    ) -> CallResult {
        let _permit = self.call_permits.acquire().await.expect("the semaphore is never closed");
        // The calls that held the permits may have hung in the meantime.
        self.check(lister)?;
        let ended_flag = CallEnded::default();
        let (this, version, index, request, ended) = (
            Arc::clone(self),
            Arc::clone(lister),
            Arc::clone(index),
            Arc::clone(request),
            ended_flag.clone(),
        );
        let (started_sender, started) = oneshot::channel();
        let mut call = tokio::task::spawn_blocking(move || {
            // The caller may no longer be waiting.
            drop(started_sender.send(MonitorTarget::this_thread()));
            this.call(&version, &index, &request, &ended)
        });
        // Start the timeout only now. Waiting for a thread is not the lister's fault.
        let thread = started.await.ok();
        let done = tokio::select! {
            biased;
            done = &mut call => done,
            () = active_for(thread, self.call_timeout) => match ended_flag.claim() {
                true => return Err(self.abandon(lister, call)),
                // The call is returning at this moment.
                false => call.await,
            },
        };
        Self::log_panic(done)?
    }

    /// Abandons a hung call and its thread.
    fn abandon(&self, lister: &Arc<ConfiguredExtension>, call: JoinHandle<CallResult>) -> ListError {
        let mut tally = BatchStats { calls: 1, elapsed: self.call_timeout, ..BatchStats::default() };
        tally.add_failed_call(CallFailureKind::Deadline);
        lister.count(&tally);
        lister.begin_hung_call();
        let (class, version) = (lister.class().clone(), lister.identity().to_string());
        tracing::error!(%class, version, after = ?self.call_timeout, "a lister call hangs");
        let (lister, hung_permit) = (Arc::clone(lister), Arc::clone(&self.hung_permits).try_acquire_owned());
        tokio::spawn(async move {
            // The result is discarded.
            drop(call.await);
            lister.end_hung_call();
            drop(hung_permit);
        });
        let reason = reason!(
            "the call did not return within {} s{note}",
            self.call_timeout.as_secs_f32(),
            note = Remedy::ServerNote("listing.call-timeout")
        );
        ListError::Failed { class, cause: CallFailure::new(CallFailureKind::Deadline, reason) }
    }

    /// Calls the lister on an exclusive instance, which is dropped if the call fails.
    fn call(
        &self,
        lister: &Arc<ConfiguredExtension>,
        index: &Index,
        request: &ListRequest,
        ended_flag: &CallEnded,
    ) -> CallResult {
        let create = || {
            lister.lister().map_err(|failure| Unavailable::Rejected {
                class: lister.class().clone(),
                reason: reason!("failed to create an instance: {failure}"),
            })
        };
        let cached = self.take_instance(lister.id());
        let is_used = cached.is_some();
        let mut instance = cached.map_or_else(create, Ok)?;
        let view = index.view(&request.namespace, request.mode);
        let view = Arc::new(view.with_pattern_timeout(self.pattern_timeout));
        let topics: Arc<dyn Topics> = Arc::<View>::clone(&view);
        // An instance that panicked is never reused, so no partial state is observed.
        let answer = |instance: &mut Box<dyn TopicLister>| {
            catch_unwind(AssertUnwindSafe(|| instance.answer(request, &topics)))
                .unwrap_or_else(|_| Err(CallFailure::new(CallFailureKind::Panic, "the lister panicked")))
        };
        let mut start = Instant::now();
        let mut result = answer(&mut instance);
        if let Err(failure) = &result
            && is_used
            && self.deserves_new_instance(failure, start.elapsed())
        {
            let mut tally = BatchStats { calls: 1, elapsed: start.elapsed(), ..BatchStats::default() };
            tally.add_failed_call(failure.kind);
            lister.count(&tally);
            lister.warn(&format!("weir repeats this listing on a new instance after a failure ({failure})"));
            // The new instance may need the memory.
            drop(instance);
            instance = create()?;
            start = Instant::now();
            result = answer(&mut instance);
        }
        let result = result.and_then(|set| match set.names.len() {
            0..=MAX_CUSTOM_NAMES => Ok(set),
            n => Err(CallFailure::new(
                CallFailureKind::InvalidResponse,
                format!("the lister returned {n} names; the limit is {MAX_CUSTOM_NAMES}"),
            )),
        });
        if !ended_flag.claim() {
            return Err(ListError::Aborted);
        }
        // The lister has seen no topic with the property, so neither its list nor its failure counts.
        if view.has_read_properties.load(Ordering::Relaxed) && !index.use_properties() {
            if result.is_ok() {
                self.cache_instance(lister.id(), instance);
            }
            return Err(ListError::NeedsProperties);
        }
        let mut tally = BatchStats { calls: 1, elapsed: start.elapsed(), ..BatchStats::default() };
        match &result {
            Ok(_) => tally.answered = 1,
            Err(failure) => tally.add_failed_call(failure.kind),
        }
        lister.count(&tally);
        match result {
            Ok(set) => {
                self.cache_instance(lister.id(), instance);
                Ok(Arc::new(ListerResult::new(view, request, &set, |text| lister.warn(text))))
            }
            Err(failure) => {
                let class = lister.class().clone();
                tracing::warn!(%class, %failure, namespace = %request.namespace, "lister failed");
                Err(ListError::Failed { class, cause: failure })
            }
        }
    }

    /// Returns whether earlier listings may have caused the failure of a used instance, by using up its memory or its
    /// time for initialization. Two long calls together would count as one that hangs.
    fn deserves_new_instance(&self, failure: &CallFailure, elapsed: Duration) -> bool {
        matches!(failure.kind, CallFailureKind::Memory | CallFailureKind::Deadline)
            && elapsed < self.call_timeout / 3
    }

    fn take_instance(&self, id: u64) -> Option<Box<dyn TopicLister>> {
        let mut idle = self.idle.lock();
        let at = idle.iter().position(|(instance_id, _)| *instance_id == id)?;
        Some(idle.swap_remove(at).1)
    }

    /// Caches an instance for the next call, and drops the instances of other versions. Either those have
    /// been replaced, or this version is about to be.
    fn cache_instance(&self, id: u64, instance: Box<dyn TopicLister>) {
        let mut idle = self.idle.lock();
        let others: Vec<_> = idle.extract_if(.., |(instance_id, _)| *instance_id != id).collect();
        idle.push((id, instance));
        // Dropping an instance calls into the extension, so release the lock first.
        drop(idle);
        drop(others);
    }
}

/// Resolves when a thread has run or blocked for `limit`. Waiting for a CPU does not count.
async fn active_for(thread: Option<MonitorTarget>, limit: Duration) {
    let Some(thread) = thread else { return std::future::pending().await };
    let interval = (limit / 20).min(Duration::from_millis(500));
    // Most calls finish within the first interval and are never sampled.
    tokio::time::sleep(interval).await;
    let mut monitor = Monitor::start(thread);
    while interval + monitor.sample() < limit {
        tokio::time::sleep(interval).await;
    }
}

/// The result of one chunk, and the handle of the next.
struct ChunkResult<T> {
    value: T,
    next: Option<JoinHandle<Self>>,
}

/// Spawns the first chunk, which spawns the next, and so on. If the caller woke all threads itself, it would
/// stay runnable meanwhile, and on a small machine two of the threads would compete for one CPU.
fn spawn_chain<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
    mut chunks: std::vec::IntoIter<W>,
    mut permits: OwnedSemaphorePermit,
) -> Option<JoinHandle<ChunkResult<T>>> {
    let work = chunks.next()?;
    Some(tokio::task::spawn_blocking(move || {
        let next = permits.split(chunks.len()).and_then(|permits| spawn_chain(chunks, permits));
        let value = work();
        drop(permits);
        ChunkResult { value, next }
    }))
}
