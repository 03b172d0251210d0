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

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{JoinError, JoinHandle};
use weir_extension::clock::{Monitor, Observed};
use weir_extension::{
    Broke, BrokeKind, ClassName, Configured, Extensions, Kind, ListRequest, Tally, TopicLister, Topics,
    Trial, Unavailable,
};

use super::listed::Listed;
use super::{Asked, ListError};
use crate::config::{Config, MAX_OWN_NAMES};
use crate::index::Index;
use crate::pattern::Pattern;
use crate::property_equality;
use crate::topics::View;

/// Number of hung calls at which a version is no longer called.
const MAX_CALLS_AWAY: u64 = 4;

/// Number of threads blocked by hung calls of any version at which no lister is called any more.
const MAX_HELD: usize = 16;

/// Limits for doing the built-in lister's search on the caller's thread, in about 0.1 ms: topics times
/// properties, and topics that have the rarest property. Waking another thread takes half that time.
const MOST_HERE: (u64, u64) = (4_000_000, 100_000);

/// If more topics than this have the rarest property, equal requests share one lister call.
const MOST_ALONE: u64 = 1_000_000;

pub(super) struct Lister {
    extensions: Arc<Extensions>,
    class: ClassName,
    /// The class of [`property_equality`](crate::property_equality).
    own_class: ClassName,
    config: Option<Value>,
    /// The resolved lister, and the registry generation that it was resolved in.
    found: ArcSwapOption<Found>,
    /// Time limit of one call.
    patience: Duration,
    /// One permit per running call.
    calls: Arc<Semaphore>,
    /// One permit per hung call.
    held: Arc<Semaphore>,
    /// One permit per running chunk of weir's own work.
    own: Arc<Semaphore>,
    /// Idle instances, each with the ID of its version and configuration. No more than the number of
    /// concurrent calls.
    idle: Mutex<Vec<(u64, Box<dyn TopicLister>)>>,
}

struct Found {
    generation: u64,
    lister: InForce,
}

/// The active lister.
#[derive(Clone)]
pub(super) struct InForce {
    pub(super) lister: Arc<Configured>,
    /// Set while its version is on trial.
    trial: Option<Trial>,
}

/// A lister's input. The topic snapshot is taken when the call starts.
pub(super) struct Question {
    pub(super) request: ListRequest,
    pub(super) index: Arc<Index>,
    /// Time limit for matching one pattern against the topics.
    pub(super) pattern_timeout: Duration,
}

impl Question {
    fn view(&self) -> Arc<View> {
        let view = self.index.view(&self.request.namespace, self.request.mode);
        Arc::new(view.with_patience(self.pattern_timeout))
    }
}

/// Set when a call returns or times out. Whichever happens first determines its result.
#[derive(Clone, Default)]
struct Over(Arc<AtomicBool>);

impl Over {
    fn comes_first(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

impl Lister {
    pub(super) fn new(extensions: Arc<Extensions>, config: &Config) -> Self {
        Self {
            extensions,
            class: config.class.clone(),
            own_class: property_equality::class(),
            config: config.config.clone(),
            found: ArcSwapOption::empty(),
            patience: config.call_timeout,
            calls: Arc::new(Semaphore::new(config.concurrent_calls.get())),
            held: Arc::new(Semaphore::new(MAX_HELD)),
            own: Arc::new(Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from))),
            idle: Mutex::default(),
        }
    }

    /// Returns the active version. Costs an atomic load while the registry is unchanged. Otherwise resolves
    /// it on a blocking thread, because a version may have to be configured.
    pub(super) async fn current(self: &Arc<Self>) -> Result<InForce, ListError> {
        if let Some(found) = &*self.found.load()
            && found.generation == self.extensions.generation()
        {
            return Ok(found.lister.clone());
        }
        let this = Arc::clone(self);
        let resolved = self.off_thread(move || this.resolve()).await;
        Ok(resolved.ok_or(ListError::Stopped)??)
    }

    /// Resolves the active version. Blocks.
    pub(super) fn resolve(&self) -> Result<InForce, Unavailable> {
        // Read the generation first, so that the next call detects a concurrent change.
        let generation = self.extensions.generation();
        let found = self.extensions.on_trial(&self.class, Kind::Lister, self.config.as_ref())?;
        let lister = InForce { lister: found.0, trial: found.1 };
        self.found.store(Some(Arc::new(Found { generation, lister: lister.clone() })));
        Ok(lister)
    }

    /// Runs weir's own work on a blocking thread once a permit is free. Returns `None` if the work panicked,
    /// which is logged, or if the runtime is shutting down.
    pub(super) async fn off_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let place = Arc::clone(&self.own).acquire_owned().await;
        let place = place.expect("the semaphore is never closed");
        let done = tokio::task::spawn_blocking(move || {
            let _place = place;
            work()
        });
        self.unless_panicked(done.await)
    }

    /// Like `run_blocking`, for several chunks of work. Runs them in parallel if there are permits for all,
    /// otherwise sequentially. Returns the results in order.
    pub(super) async fn off_threads<T: Send + 'static>(
        &self,
        pieces: Vec<impl FnOnce() -> T + Send + 'static>,
    ) -> Option<Vec<T>> {
        // Waiting for several permits would withhold the free ones from other callers.
        let n = u32::try_from(pieces.len()).unwrap_or(u32::MAX);
        let Ok(places) = Arc::clone(&self.own).try_acquire_many_owned(n) else {
            return self.off_thread(|| pieces.into_iter().map(|piece| piece()).collect()).await;
        };
        let mut begun = begin(pieces.into_iter(), places);
        let mut done = Vec::new();
        while let Some(piece) = begun {
            let Done { value, next } = self.unless_panicked(piece.await)?;
            done.push(value);
            begun = next;
        }
        Some(done)
    }

    /// Returns the best number of chunks for parallel work: the number of free permits, and at least one.
    pub(super) fn places(&self) -> usize {
        self.own.available_permits().max(1)
    }

    fn unless_panicked<T>(&self, done: Result<T, JoinError>) -> Option<T> {
        if let Err(error) = &done
            && error.is_panic()
        {
            tracing::error!(class = %self.class, %error, "a listing panicked; its callers receive an error");
        }
        done.ok()
    }

    /// Calls the active lister. While its version is on trial, a failed request falls back to the last good
    /// version.
    pub(super) async fn ask(self: &Arc<Self>, in_force: &InForce, question: &Arc<Question>) -> Asked {
        let answer = self.ask_one(&in_force.lister, question).await;
        let Some(trial) = &in_force.trial else { return answer };
        let error = match answer {
            Ok(listed) => {
                trial.count(1, 0, None);
                return Ok(listed);
            }
            Err(error) => error,
        };
        if in_force.lister.calls_away() > 0 {
            trial.stays_away();
        }
        let Some(last_good) = trial.last_good() else { return Err(error) };
        // A request that fails on both versions does not count against the new one.
        let Ok(second) = self.ask_one(last_good, question).await else { return Err(error) };
        let broke = match error {
            ListError::Broke { broke, .. } => broke,
            other => Broke { kind: BrokeKind::Error, reason: other.to_string() },
        };
        trial.count(0, 1, Some(&broke));
        Ok(second)
    }

    /// Computes the built-in lister's result without calling it, if it is the active lister. Returns `None`
    /// if the result is large enough to be worth coalescing, or if the snapshot is out of date.
    pub(super) fn spare(
        &self,
        in_force: &InForce,
        question: &Question,
        pattern: Option<&Pattern>,
    ) -> Option<Listed> {
        if *in_force.lister.class() != self.own_class {
            return None;
        }
        let Question { request, index, pattern_timeout } = question;
        let view = index.ready_view(&request.namespace, request.mode)?.with_patience(*pattern_timeout);
        let work = view.snapshot().len().saturating_mul(request.properties.len() as u64);
        let fewest = view.fewest(&request.properties);
        if fewest > MOST_ALONE {
            return None;
        }
        let view = Arc::new(view);
        if work > MOST_HERE.0 || fewest > MOST_HERE.1 {
            // The duration is recorded when the search runs.
            return Some(Listed::having_later(view, request, fewest, Arc::clone(&in_force.lister)));
        }
        let began = Instant::now();
        let listed = Listed::having(view, request, pattern);
        let tally = Tally { calls: 1, answered: 1, elapsed: began.elapsed(), ..Tally::default() };
        in_force.lister.count(&tally);
        Some(listed)
    }

    /// Checks that a version may be called.
    ///
    /// # Errors
    /// If too many calls hang.
    pub(super) fn check(&self, lister: &Configured) -> Result<(), ListError> {
        let reason = if lister.is_given_up(MAX_CALLS_AWAY) {
            format!("{MAX_CALLS_AWAY} of its calls hang; activate another version")
        } else if self.held.available_permits() == 0 {
            format!("{MAX_HELD} lister calls hang; restart weir")
        } else {
            return Ok(());
        };
        Err(Unavailable::Refused { class: lister.class().clone(), reason }.into())
    }

    async fn ask_one(self: &Arc<Self>, lister: &Arc<Configured>, question: &Arc<Question>) -> Asked {
        let _place = self.calls.acquire().await.expect("the semaphore is never closed");
        // The calls that held the permits may have hung in the meantime.
        self.check(lister)?;
        let over = Over::default();
        let (this, of, asked, ended) =
            (Arc::clone(self), Arc::clone(lister), Arc::clone(question), over.clone());
        let (begins, begun) = oneshot::channel();
        let mut call = tokio::task::spawn_blocking(move || {
            // The caller may no longer be waiting.
            drop(begins.send(Observed::this_thread()));
            this.call(&of, &asked, &ended)
        });
        // Start the timeout only now. Waiting for a thread is not the lister's fault.
        let thread = begun.await.ok();
        let done = tokio::select! {
            biased;
            done = &mut call => done,
            () = active_for(thread, self.patience) => match over.comes_first() {
                true => return Err(self.give_up(lister, call)),
                // The call is returning at this moment.
                false => call.await,
            },
        };
        self.unless_panicked(done).unwrap_or(Err(ListError::Stopped))
    }

    /// Abandons a hung call and its thread.
    fn give_up(&self, lister: &Arc<Configured>, call: JoinHandle<Asked>) -> ListError {
        let mut tally = Tally { calls: 1, elapsed: self.patience, ..Tally::default() };
        tally.broken_call(BrokeKind::Deadline);
        lister.count(&tally);
        lister.stays_away();
        let (class, version) = (lister.class().clone(), &lister.identity().version);
        tracing::error!(%class, version, after = ?self.patience, "a lister call hangs");
        let (lister, held) = (Arc::clone(lister), Arc::clone(&self.held).try_acquire_owned());
        tokio::spawn(async move {
            // The result is discarded.
            drop(call.await);
            lister.came_back();
            drop(held);
        });
        let reason = format!(
            "the call did not return within {} s (listing.call-timeout)",
            self.patience.as_secs_f32()
        );
        ListError::Broke { class, broke: Broke { kind: BrokeKind::Deadline, reason } }
    }

    /// Calls the lister on an exclusive instance, which is dropped if the call fails.
    fn call(&self, lister: &Arc<Configured>, question: &Question, over: &Over) -> Asked {
        let mut instance = match self.take(lister.id()) {
            Some(instance) => instance,
            None => lister.lister().map_err(|broke| Unavailable::Refused {
                class: lister.class().clone(),
                reason: format!("failed to create an instance: {broke}"),
            })?,
        };
        let view = question.view();
        let topics: Arc<dyn Topics> = Arc::<View>::clone(&view);
        let request = &question.request;
        let began = Instant::now();
        // An instance that panicked is never reused, so no partial state is observed.
        let answer = catch_unwind(AssertUnwindSafe(|| instance.answer(request, &topics)))
            .unwrap_or_else(|_| broke(BrokeKind::Panic, "the lister panicked".to_owned()));
        let answer = answer.and_then(|set| match set.names.len() {
            0..=MAX_OWN_NAMES => Ok(set),
            n => broke(
                BrokeKind::BadAnswer,
                format!("the lister returned {n} names; the limit is {MAX_OWN_NAMES}"),
            ),
        });
        if !over.comes_first() {
            return Err(ListError::Stopped);
        }
        let mut tally = Tally { calls: 1, elapsed: began.elapsed(), ..Tally::default() };
        match &answer {
            Ok(_) => tally.answered = 1,
            Err(broke) => tally.broken_call(broke.kind),
        }
        lister.count(&tally);
        match answer {
            Ok(set) => {
                self.keep(lister.id(), instance);
                Ok(Arc::new(Listed::new(view, request, &set)))
            }
            Err(broke) => {
                let class = lister.class().clone();
                tracing::warn!(%class, %broke, namespace = %request.namespace, "lister failed");
                Err(ListError::Broke { class, broke })
            }
        }
    }

    fn take(&self, id: u64) -> Option<Box<dyn TopicLister>> {
        let mut idle = self.idle.lock();
        let at = idle.iter().position(|(of, _)| *of == id)?;
        Some(idle.swap_remove(at).1)
    }

    /// Caches an instance for the next call, and drops the instances of other versions. Either those have
    /// been replaced, or this version is about to be.
    fn keep(&self, id: u64, instance: Box<dyn TopicLister>) {
        let mut idle = self.idle.lock();
        let (same, others): (Vec<_>, Vec<_>) = idle.drain(..).partition(|(of, _)| *of == id);
        *idle = same;
        idle.push((id, instance));
        // Dropping an instance calls into the extension, so release the lock first.
        drop(idle);
        drop(others);
    }
}

/// Resolves when a thread has run or blocked for `limit`. Waiting for a CPU does not count.
async fn active_for(thread: Option<Observed>, limit: Duration) {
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
struct Done<T> {
    value: T,
    next: Option<JoinHandle<Self>>,
}

/// Spawns the first chunk, which spawns the next, and so on. If the caller woke all threads itself, it would
/// stay runnable meanwhile, and on a small machine two of the threads would compete for one CPU.
fn begin<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
    mut pieces: std::vec::IntoIter<W>,
    mut places: OwnedSemaphorePermit,
) -> Option<JoinHandle<Done<T>>> {
    let work = pieces.next()?;
    Some(tokio::task::spawn_blocking(move || {
        let next = places.split(pieces.len()).and_then(|places| begin(pieces, places));
        let value = work();
        drop(places);
        Done { value, next }
    }))
}

fn broke<T>(kind: BrokeKind, reason: String) -> Result<T, Broke> {
    Err(Broke { kind, reason })
}
