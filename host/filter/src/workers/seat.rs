//! A thread as the watch sees it: whether a call holds it, whose call that is, and who waits for its end.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use weir_extension::Configured;
use weir_extension::clock::{Monitor, Observed};

use super::Panicked;
use crate::chain::{Pinned, Standing};

/// A call of a filter that has not come back for long. Nothing ends it: a native library runs in weir itself.
#[derive(Clone)]
pub struct Held {
    filter: Arc<Configured>,
    since: SystemTime,
}

impl Held {
    /// The filter, with its version and configuration.
    pub fn filter(&self) -> &Arc<Configured> {
        &self.filter
    }

    /// When the call began.
    pub fn since(&self) -> SystemTime {
        self.since
    }
}

/// Work that judges, under way on one of the threads. Dropping it does not stop the work once it has begun.
pub struct Judging<T> {
    end: oneshot::Receiver<Result<T, Panicked>>,
    /// `None` once that was told.
    held: Option<oneshot::Receiver<Held>>,
}

impl<T> Judging<T> {
    /// What came of it; or, before that and once, that a filter holds it.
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

    /// Whether the thread is through with it. What came of it is thrown away then.
    pub fn is_over(&mut self) -> bool {
        !matches!(self.end.try_recv(), Err(oneshot::error::TryRecvError::Empty))
    }
}

/// A thread's work that somebody wants to be told of if a filter holds it.
pub(super) struct Watched {
    chain: Pinned,
    tell: oneshot::Sender<Held>,
}

impl Watched {
    pub(super) fn new<T>(chain: &Pinned, end: oneshot::Receiver<Result<T, Panicked>>) -> (Self, Judging<T>) {
        let (tell, held) = oneshot::channel();
        (Self { chain: chain.clone(), tell }, Judging { end, held: Some(held) })
    }

    /// Whether nobody waits for it any more.
    pub(super) fn is_unwanted(&self) -> bool {
        self.tell.is_closed()
    }

    /// How its filters stand.
    pub(super) fn standing(&self) -> Standing {
        self.chain.standing()
    }
}

/// What a thread is at.
#[derive(Default)]
enum AtWork {
    /// Nothing, or something that nobody wants to be told of.
    #[default]
    Unwatched,
    Watched(Watched),
    /// A filter holds it, and that was told.
    Held(Arc<Configured>),
}

/// A thread as the watch sees it.
pub(super) struct Seat {
    began: Instant,
    /// When its last call began, in milliseconds after `began` and one more; 0 while it waits for work.
    busy_since: AtomicU64,
    /// Whose call that is, by [`Configured::id`]; 0 if it is none of a filter.
    calling: AtomicU64,
    /// Another one has taken its place: it ends after the work in hand.
    replaced: AtomicBool,
    /// Held for moments, once a batch.
    at: Mutex<AtWork>,
    /// Whose call took so long that the thread was replaced. Taken after `at`.
    slow: Mutex<Option<Arc<Configured>>>,
    thread: OnceLock<Observed>,
    /// The active time of the call that began at this `busy_since`. Taken after `at`.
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

    /// Work begins.
    pub(super) fn begin(&self, watched: Option<Watched>) {
        let mut at = self.at.lock();
        *at = watched.map_or(AtWork::Unwatched, AtWork::Watched);
        self.beat(0);
    }

    /// A call of this filter begins.
    pub(super) fn beat(&self, filter: u64) {
        self.calling.store(filter, Ordering::Relaxed);
        self.busy_since.store(self.now() + 1, Ordering::Relaxed);
    }

    /// The work is done.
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

    /// Wall-clock time since the current call began.
    pub(super) fn held_for(&self) -> Duration {
        match self.busy_since.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_millis((self.now() + 1).saturating_sub(since)),
        }
    }

    /// Whether the current call has run or blocked for this long. Waiting for a processor does not count.
    pub(super) fn is_held(&self, after: Duration) -> bool {
        let call = self.busy_since.load(Ordering::Relaxed);
        matches!(&*self.monitor.lock(), Some((of, monitor)) if *of == call && monitor.active() >= after)
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    /// Another one takes its place. It may have come back by now: then it ends after its next work.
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

    /// Tells whoever waits for a thread that is held which filter holds it, once; gives back whether that was news.
    pub(super) fn tell(&self, after: Duration) -> bool {
        let mut at = self.at.lock();
        // It may have come back, and have begun something else.
        if !self.is_held(after) {
            return false;
        }
        let (held_for, calling) = (self.held_for(), self.calling.load(Ordering::Relaxed));
        if calling == 0 {
            // It is on its way to its first call.
            return false;
        }
        // A component is cut off at its deadline, however long that is configured to be.
        let is_component = |chain: &Pinned| chain.filter(calling).is_some_and(|filter| filter.is_component());
        let Watched { chain, tell } = match std::mem::take(&mut *at) {
            AtWork::Watched(watched) if !is_component(&watched.chain) => watched,
            other => {
                *at = other;
                return false;
            }
        };
        let Some(filter) = chain.filter(calling) else {
            tracing::error!(about = %chain.about(), ?held_for, "a batch is not judged, and no filter holds it");
            return false;
        };
        tracing::error!(
            class = %filter.class(), version = filter.identity().version, about = %chain.about(), ?held_for,
            "a filter does not come back from a call, and nothing can end that: put another version into force"
        );
        filter.stays_away();
        *at = AtWork::Held(Arc::clone(filter));
        drop(at);
        chain.hangs(calling);
        let since = SystemTime::now().checked_sub(held_for).unwrap_or(SystemTime::UNIX_EPOCH);
        // Whoever waited may have gone.
        drop(tell.send(Held { filter: Arc::clone(filter), since }));
        true
    }
}
