//! Watchdog slot of a worker thread: whether a call blocks the thread, which filter is being called, and
//! which caller waits for the result.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use weir_extension::Configured;
use weir_extension::clock::{Monitor, Observed};

use super::Panicked;
use crate::chain::{Pinned, Standing};

/// A filter call that has exceeded the hang timeout. It cannot be interrupted, because a native library runs
/// in weir's process.
#[derive(Clone)]
pub struct Held {
    filter: Arc<Configured>,
    since: SystemTime,
}

impl Held {
    /// Returns the filter, with its version and configuration.
    pub fn filter(&self) -> &Arc<Configured> {
        &self.filter
    }

    /// Returns the start time of the call.
    pub fn since(&self) -> SystemTime {
        self.since
    }
}

/// Handle to an evaluation job on a worker thread. Dropping it does not cancel a job that has started.
pub struct Judging<T> {
    end: oneshot::Receiver<Result<T, Panicked>>,
    /// `None` once a hang has been reported.
    held: Option<oneshot::Receiver<Held>>,
}

impl<T> Judging<T> {
    /// Waits for the job's result. If a filter hangs first, returns that as an error, at most once.
    pub async fn end(&mut self) -> Result<Result<T, Panicked>, Held> {
        if let Some(held) = &mut self.held {
            tokio::select! {
                biased;
                end = &mut self.end => return Ok(Panicked::unless_told(end)),
                Ok(by) = held => {
                    self.held = None;
                    return Err(by);
                }
            }
        }
        Ok(Panicked::unless_told((&mut self.end).await))
    }

    /// Returns whether the job has finished, and discards its result if so.
    pub fn is_over(&mut self) -> bool {
        !matches!(self.end.try_recv(), Err(oneshot::error::TryRecvError::Empty))
    }
}

/// The worker's side of a job whose caller must be notified if a filter hangs.
pub(super) struct Watched {
    chain: Pinned,
    tell: oneshot::Sender<Held>,
}

impl Watched {
    pub(super) fn new<T>(chain: &Pinned, end: oneshot::Receiver<Result<T, Panicked>>) -> (Self, Judging<T>) {
        let (tell, held) = oneshot::channel();
        (Self { chain: chain.clone(), tell }, Judging { end, held: Some(held) })
    }

    /// Returns whether the caller has stopped waiting.
    pub(super) fn is_unwanted(&self) -> bool {
        self.tell.is_closed()
    }

    /// Returns the health of the job's filters.
    pub(super) fn standing(&self) -> Standing {
        self.chain.standing()
    }
}

/// The state of a thread's current job.
#[derive(Default)]
enum AtWork {
    /// The thread is idle, or its job needs no hang notification.
    #[default]
    Unwatched,
    Watched(Watched),
    /// A filter hangs, and this has been reported.
    Held(Arc<Configured>),
}

/// The watchdog's view of one worker thread.
pub(super) struct Seat {
    began: Instant,
    /// Start of the current call, in milliseconds since `start`, plus one. 0 while the thread is idle.
    busy_since: AtomicU64,
    /// The filter being called ([`Configured::id`]), or 0 outside a filter call.
    calling: AtomicU64,
    /// Set when a replacement has started. The thread exits after its current job.
    replaced: AtomicBool,
    /// Locked briefly, once per batch.
    at: Mutex<AtWork>,
    /// The filter whose slow call caused the replacement. Lock order: after `job`.
    slow: Mutex<Option<Arc<Configured>>>,
    thread: OnceLock<Observed>,
    /// The `busy_since` of the monitored call, and its active time. Lock order: after `job`.
    monitor: Mutex<Option<(u64, Monitor)>>,
}

impl Seat {
    pub(super) fn new(began: Instant) -> Self {
        Self {
            began,
            busy_since: AtomicU64::new(0),
            calling: AtomicU64::new(0),
            replaced: AtomicBool::new(false),
            at: Mutex::default(),
            slow: Mutex::default(),
            thread: OnceLock::new(),
            monitor: Mutex::default(),
        }
    }

    /// Makes the calling thread the one that is sampled.
    pub(super) fn attach(&self) {
        self.thread.get_or_init(Observed::this_thread);
    }

    /// Updates the active time of the current call. A call is measured from the first sample that finds it.
    pub(super) fn sample(&self) {
        let call = self.busy_since.load(Ordering::Relaxed);
        match &mut *self.monitor.lock() {
            Some((of, monitor)) if *of == call => _ = monitor.sample(),
            other => {
                let thread = self.thread.get().filter(|_| call != 0);
                *other = thread.map(|thread| (call, Monitor::start(thread.clone())));
            }
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records the start of a job.
    pub(super) fn begin(&self, watched: Option<Watched>) {
        let mut at = self.at.lock();
        *at = watched.map_or(AtWork::Unwatched, AtWork::Watched);
        self.beat(0);
    }

    /// Records the start of a call to this filter.
    pub(super) fn beat(&self, filter: u64) {
        self.calling.store(filter, Ordering::Relaxed);
        self.busy_since.store(self.now() + 1, Ordering::Relaxed);
    }

    /// Records the end of the job.
    pub(super) fn rest(&self) {
        let was = {
            let mut at = self.at.lock();
            self.busy_since.store(0, Ordering::Relaxed);
            if let Some(slow) = self.slow.lock().take() {
                slow.was_slow();
            }
            std::mem::take(&mut *at)
        };
        if let AtWork::Held(filter) = was {
            filter.came_back();
        }
    }

    /// Returns the wall-clock time since the current call began.
    pub(super) fn held_for(&self) -> Duration {
        match self.busy_since.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_millis((self.now() + 1).saturating_sub(since)),
        }
    }

    /// Returns whether the current call has run or blocked for at least `after`. Waiting for a CPU does not
    /// count.
    pub(super) fn is_held(&self, after: Duration) -> bool {
        let call = self.busy_since.load(Ordering::Relaxed);
        matches!(&*self.monitor.lock(), Some((of, monitor)) if *of == call && monitor.active() >= after)
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    /// Marks the thread as replaced. If its call has already returned, it exits after its next job.
    pub(super) fn replace(&self, after: Duration) {
        self.replaced.store(true, Ordering::Relaxed);
        let at = self.at.lock();
        if self.is_held(after)
            && let AtWork::Watched(Watched { chain, .. }) = &*at
            && let Some(filter) = chain.filter(self.calling.load(Ordering::Relaxed))
        {
            filter.is_slow();
            *self.slow.lock() = Some(Arc::clone(filter));
        }
    }

    /// Notifies the waiting caller of a hung filter, once. Returns whether this call sent the notification.
    pub(super) fn tell(&self, after: Duration) -> bool {
        let mut at = self.at.lock();
        // The call may have returned, and another may have started.
        if !self.is_held(after) {
            return false;
        }
        let (held_for, calling) = (self.held_for(), self.calling.load(Ordering::Relaxed));
        if calling == 0 {
            // The job has not yet made its first filter call.
            return false;
        }
        // A component is stopped at its deadline, however long that is configured to be.
        let is_component = |chain: &Pinned| chain.filter(calling).is_some_and(|filter| filter.is_component());
        let Watched { chain, tell } = match std::mem::take(&mut *at) {
            AtWork::Watched(watched) if !is_component(&watched.chain) => watched,
            other => {
                *at = other;
                return false;
            }
        };
        let Some(filter) = chain.filter(calling) else {
            tracing::error!(about = %chain.about(), ?held_for, "a batch is stalled outside any filter call");
            return false;
        };
        tracing::error!(
            class = %filter.class(), version = filter.identity().version, about = %chain.about(), ?held_for,
            "a filter call hangs and cannot be interrupted; activate another version"
        );
        filter.stays_away();
        *at = AtWork::Held(Arc::clone(filter));
        drop(at);
        chain.hangs(calling);
        let since = SystemTime::now().checked_sub(held_for).unwrap_or(SystemTime::UNIX_EPOCH);
        // The caller may no longer be waiting.
        drop(tell.send(Held { filter: Arc::clone(filter), since }));
        true
    }
}
