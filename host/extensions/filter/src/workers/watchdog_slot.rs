//! Watchdog slot of a worker thread: whether a call blocks the thread, which filter is being called, and
//! which caller waits for the result.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use weir_registry::ConfiguredExtension;
use weir_types::clock::{Monitor, MonitorTarget};

use super::Panicked;
use crate::call::CallActivity;
use crate::chain::{Paused, Pinned};

/// A filter call that has exceeded the hang timeout. It cannot be interrupted, because a native library runs
/// in weir's process.
#[derive(Clone)]
pub struct HungCall {
    filter: Arc<ConfiguredExtension>,
    since: SystemTime,
}

impl HungCall {
    /// Returns the filter, with its version and configuration.
    pub fn filter(&self) -> &Arc<ConfiguredExtension> {
        &self.filter
    }

    /// Returns the start time of the call.
    pub fn since(&self) -> SystemTime {
        self.since
    }
}

/// Handle to an evaluation job on a worker thread. Dropping it does not cancel a job that has started.
pub struct EvaluationHandle<T> {
    result: oneshot::Receiver<Result<T, Panicked>>,
    /// `None` once a hang has been reported.
    hang: Option<oneshot::Receiver<HungCall>>,
}

impl<T> EvaluationHandle<T> {
    /// Waits for the job's result. If a filter hangs first, returns that as an error, at most once.
    pub async fn wait(&mut self) -> Result<Result<T, Panicked>, HungCall> {
        if let Some(hang) = &mut self.hang {
            tokio::select! {
                biased;
                result = &mut self.result => return Ok(Panicked::flatten(result)),
                Ok(hung_call) = hang => {
                    self.hang = None;
                    return Err(hung_call);
                }
            }
        }
        Ok(Panicked::flatten((&mut self.result).await))
    }

    /// Returns whether the job has finished, and discards its result if so.
    pub fn is_finished(&mut self) -> bool {
        !matches!(self.result.try_recv(), Err(oneshot::error::TryRecvError::Empty))
    }
}

/// The worker's side of a job whose caller must be notified if a filter hangs.
pub(super) struct WatchedJob {
    pub(super) chain: Pinned,
    hang_sender: oneshot::Sender<HungCall>,
}

impl WatchedJob {
    pub(super) fn new<T>(
        chain: &Pinned,
        result: oneshot::Receiver<Result<T, Panicked>>,
    ) -> (Self, EvaluationHandle<T>) {
        let (hang_sender, hang) = oneshot::channel();
        (Self { chain: chain.clone(), hang_sender }, EvaluationHandle { result, hang: Some(hang) })
    }

    /// Returns whether the caller has stopped waiting.
    pub(super) fn is_cancelled(&self) -> bool {
        self.hang_sender.is_closed()
    }
}

#[derive(Default)]
enum JobState {
    /// The thread is idle, or its job needs no hang notification.
    #[default]
    Unwatched,
    Watched(WatchedJob),
    /// A filter hangs, and this has been reported.
    Hung(Arc<ConfiguredExtension>),
}

#[derive(Default)]
pub(super) struct WatchdogSlot {
    pub(super) activity: Arc<CallActivity>,
    /// Set when a replacement has started. The thread exits after its current job.
    replaced: AtomicBool,
    /// Locked briefly, once per batch.
    job: Mutex<JobState>,
    /// The filter whose slow call caused the replacement. Lock order: after `job`.
    slow: Mutex<Option<Arc<ConfiguredExtension>>>,
    thread: OnceLock<MonitorTarget>,
    /// The ID of the monitored call, and its active time. Lock order: after `job`.
    monitor: Mutex<Option<(u64, Monitor)>>,
}

impl WatchdogSlot {
    /// Makes the calling thread the one that is sampled.
    pub(super) fn attach(&self) {
        self.thread.get_or_init(MonitorTarget::this_thread);
    }

    /// Updates the active time of the current call. A call is measured from the first sample that finds it.
    pub(super) fn sample(&self) {
        let call = self.activity.call_id();
        match &mut *self.monitor.lock() {
            Some((monitored_call, monitor)) if *monitored_call == call => _ = monitor.sample(),
            other => {
                let thread = self.thread.get().filter(|_| call != 0);
                *other = thread.map(|thread| (call, Monitor::start(thread.clone())));
            }
        }
    }

    pub(super) fn begin(&self, watched: Option<WatchedJob>) {
        let mut job = self.job.lock();
        *job = watched.map_or(JobState::Unwatched, JobState::Watched);
        self.activity.begin(0);
    }

    pub(super) fn finish(&self) {
        let previous = {
            let mut job = self.job.lock();
            self.activity.finish();
            if let Some(slow) = self.slow.lock().take() {
                slow.end_slow_call();
            }
            std::mem::take(&mut *job)
        };
        if let JobState::Hung(filter) = previous {
            filter.end_hung_call();
        }
    }

    /// Runs work outside a job. Dropping instances calls into extensions, so the watchdog must see it.
    pub(super) fn watch(&self, work: impl FnOnce()) {
        self.begin(None);
        work();
        self.finish();
    }

    /// Returns whether the current call has run or blocked for at least `after`. Waiting for a CPU does not
    /// count.
    pub(super) fn is_blocked(&self, after: Duration) -> bool {
        let call = self.activity.call_id();
        matches!(&*self.monitor.lock(), Some((monitored_call, monitor)) if *monitored_call == call && monitor.active() >= after)
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    /// Marks the thread as replaced. If its call has already returned, it exits after its next job.
    pub(super) fn replace(&self, after: Duration) {
        self.replaced.store(true, Ordering::Relaxed);
        let job = self.job.lock();
        if self.is_blocked(after)
            && let JobState::Watched(WatchedJob { chain, .. }) = &*job
            && let Some(filter) = chain.filter(self.activity.filter())
        {
            filter.begin_slow_call();
            *self.slow.lock() = Some(Arc::clone(filter));
        }
    }

    /// Notifies the waiting caller of a hung filter, once. Returns whether this call sent the notification.
    pub(super) fn report_hang(&self, after: Duration) -> bool {
        let mut job = self.job.lock();
        // The call may have returned, and another may have started.
        if !self.is_blocked(after) {
            return false;
        }
        let (call_duration, calling) = (self.activity.duration(), self.activity.filter());
        if calling == 0 {
            // The job has not yet made its first filter call.
            return false;
        }
        // A component is stopped at its deadline, however long that is configured to be.
        let is_component = |chain: &Pinned| chain.filter(calling).is_some_and(|filter| filter.is_component());
        let WatchedJob { chain, hang_sender } = match std::mem::take(&mut *job) {
            JobState::Watched(watched) if !is_component(&watched.chain) => watched,
            other => {
                *job = other;
                return false;
            }
        };
        let Some(filter) = chain.filter(calling) else {
            tracing::error!(about = %chain.log_context(), ?call_duration, "a batch is stalled outside any filter call");
            return false;
        };
        tracing::error!(
            class = %filter.class(), version = filter.identity().version, sha256 = filter.identity().sha256,
            about = %chain.log_context(), ?call_duration,
            "a filter call hangs and cannot be interrupted; activate another version"
        );
        filter.begin_hung_call();
        *job = JobState::Hung(Arc::clone(filter));
        drop(job);
        chain.fail_trial(calling);
        let since = SystemTime::now().checked_sub(call_duration).unwrap_or(SystemTime::UNIX_EPOCH);
        // The caller may no longer be waiting.
        drop(hang_sender.send(HungCall { filter: Arc::clone(filter), since }));
        true
    }
}

impl<T: Send + 'static> EvaluationHandle<T> {
    /// Waits for the job. If a filter hangs, the job is abandoned: its late result is discarded, and until then the
    /// filter gets no further batch from `chain`.
    ///
    /// # Errors
    /// The pause to report, if a filter hangs.
    pub async fn wait_or_abandon(mut self, chain: &Pinned) -> Result<Result<T, Panicked>, Paused> {
        self.wait().await.map_err(|hung| {
            let (paused, chain) = (chain.abandon(hung.filter()), chain.clone());
            tokio::spawn(async move {
                drop(self.wait().await);
                chain.release_abandoned(hung.filter());
            });
            paused
        })
    }
}
