//! Filter worker pool: a fixed number of threads, each with its own cached filter instances.
//!
//! A loop in a native library cannot be interrupted. A watchdog detects a thread that is blocked for too long
//! and starts a replacement, so that only the subscription with the hung filter waits. The number of threads
//! that can be lost this way is limited.
//!
//! Filters that may not work run on separate threads: one for new filters and one for filters that failed
//! recently. A filter that worked before and now loops takes one regular thread per subscription.
//!
//! There is also one spare thread. While [scans](Workers::submit) occupy all regular threads, other jobs are
//! also offered to the spare one, so that a message of a quiet topic does not wait for a time slice to end.
//!
//! Tenants get equal time on the threads (see `shares`). While several tenants are active, time slices are
//! short, and the spare thread serves those that use little time, whatever occupies the regular threads.
//!
//! Before a Pulsar subscription submits a job, in either mode, `scheduler` decides whether it is its turn.

mod queue;
mod scheduler;
mod shares;
mod watchdog_slot;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use weir_types::TopicName;

use crate::call::TIME_SLICE;
use crate::chain::{FilterHealth, Pinned};
use crate::evaluate::Worker;
use queue::Queue;
use scheduler::Scheduler;
pub use scheduler::{SubscriptionSchedule, TopicSchedule};
use shares::{Share, Shares, Standing};
pub use watchdog_slot::{EvaluationHandle, HungCall};
use watchdog_slot::{WatchdogSlot, WatchedJob};
use weir_tasks::{contain, panic_text, spawn_essential};

/// Number of queued batches per thread and tenant, beyond which callers wait for a permit.
const QUEUED_PER_THREAD: usize = 16;

/// The time slice while other tenants are active. A running job cannot be displaced, so with long slices a
/// tenant whose batches are short would mostly wait.
const SHARED_TIME_SLICE: Duration = Duration::from_millis(20);

/// Maximum number of jobs offered to the spare thread, which may itself be blocked.
const MAX_OFFERED: usize = 256;

/// How long one extension call may run or block before it counts as hung. Components are stopped at their
/// deadline instead.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);

/// If jobs are queued, a blocked thread is replaced early, after the hang timeout divided by this.
const EARLY_REPLACEMENT_DIVISOR: u32 = 5;
/// Early replacement stops at this many blocked threads, because the filter to disable is not yet known.
const MAX_EARLY_REPLACEMENTS: usize = 4;

/// Maximum number of blocked threads per lane that get a replacement. Beyond this the lane shrinks.
const MAX_BLOCKED_THREADS: usize = 16;

/// Idle time after which a thread drops the instances of unloaded versions.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

type Work = Box<dyn FnOnce(&mut Worker, &WatchdogSlot) + Send>;

struct Job {
    work: Work,
    /// Set if the caller must be notified when a filter hangs.
    watched: Option<WatchedJob>,
    /// Is charged with the job's duration.
    share: Arc<Share>,
    time_slice: Duration,
    /// Held until the job finishes or moves to a lane for suspect filters.
    ticket: Option<Ticket>,
}

/// A job's claim on the regular threads.
struct Ticket {
    _permit: OwnedSemaphorePermit,
    /// A clone of [`Workers::jobs`].
    _job: Arc<()>,
    /// A clone of [`Workers::scans`], if the job is a scan.
    _scan: Option<Arc<()>>,
}

/// A set of threads that share a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    ByHealth(FilterHealth),
    Spare,
}

impl Lane {
    const HEALTHY: Self = Self::ByHealth(FilterHealth::Healthy);
    const ALL: [Self; 4] = [
        Self::HEALTHY,
        Self::Spare,
        Self::ByHealth(FilterHealth::Unproven),
        Self::ByHealth(FilterHealth::Failing),
    ];

    fn health(self) -> FilterHealth {
        match self {
            Self::ByHealth(health) => health,
            Self::Spare => FilterHealth::Healthy,
        }
    }
}

enum QueueItem {
    Job(Job),
    /// A job that is in two queues. The first thread to reach it runs it.
    Offered(Arc<Mutex<Option<Job>>>),
    Shutdown,
}

/// The pool of filter worker threads. Dropping it waits for running jobs to finish, except on threads that an
/// extension blocks.
pub struct Workers {
    n_threads: usize,
    shares: Shares,
    scheduler: Arc<Scheduler>,
    /// Each queued or running job with a ticket holds a clone.
    jobs: Arc<()>,
    /// Each queued or running scan holds a clone.
    scans: Arc<()>,
    /// In the order of [`Lane::ALL`].
    threads: Arc<[LaneThreads; 4]>,
    watchdog: Option<JoinHandle<()>>,
    /// Dropping it stops the watchdog.
    stop: Option<Sender<()>>,
}

/// The queues of all lanes, bounded by the permits. Jobs for suspect filters hold no permit, but each has a
/// waiting caller: one per subscription with such a filter, and one per RocketMQ pull.
#[derive(Default)]
struct Queues {
    by_health: [Queue<QueueItem>; 3],
    spare: Queue<QueueItem>,
    /// Set while the pool is being dropped. Jobs are then no longer moved between lanes.
    closing: AtomicBool,
}

impl Queues {
    fn for_lane(&self, lane: Lane) -> &Queue<QueueItem> {
        match lane {
            Lane::ByHealth(health) => &self.by_health[health as usize],
            Lane::Spare => &self.spare,
        }
    }
}

/// The threads of one lane, with the state needed to replace blocked ones.
struct LaneThreads {
    lane: Lane,
    queues: Arc<Queues>,
    hang_timeout: Duration,
    /// The regular threads, plus the blocked ones that were replaced.
    all: Mutex<Vec<Thread>>,
}

struct Thread {
    slot: Arc<WatchdogSlot>,
    handle: JoinHandle<()>,
    /// Disconnects when the thread exits.
    end: Receiver<()>,
}

/// A job panicked. The panic is logged and the thread continues.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the filter job panicked: {0}")]
pub struct Panicked(String);

impl Panicked {
    fn flatten<T>(received: Result<Result<T, Self>, oneshot::error::RecvError>) -> Result<T, Self> {
        received.unwrap_or_else(|_gone| Err(Self("the worker thread has exited".to_owned())))
    }
}

/// For callers that run part of the job outside the filter workers.
impl From<tokio::task::JoinError> for Panicked {
    fn from(error: tokio::task::JoinError) -> Self {
        Self(error.to_string())
    }
}

impl Workers {
    /// Starts a pool with `n` regular threads, and at least one.
    ///
    /// # Panics
    /// If a thread cannot be spawned.
    pub fn new(n: usize) -> Self {
        Self::with_hang_timeout(n, HANG_TIMEOUT)
    }

    /// Like [`new`](Self::new), with a custom hang timeout. For tests of this crate's callers.
    #[doc(hidden)]
    pub fn with_hang_timeout(n: usize, hang_timeout: Duration) -> Self {
        let n = n.max(1);
        let queues = Arc::new(Queues::default());
        let threads = Lane::ALL.map(|lane| LaneThreads {
            lane,
            queues: Arc::clone(&queues),
            hang_timeout,
            all: Mutex::default(),
        });
        for (lane_threads, n) in threads.iter().zip([n, 1, 1, 1]) {
            let started: std::io::Result<Vec<Thread>> = (0..n).map(|_| lane_threads.start()).collect();
            *lane_threads.all.lock() = started.expect("spawn a filter worker thread");
        }
        let threads = Arc::new(threads);
        let (stop, stopped) = bounded(0);
        let watched = Arc::clone(&threads);
        let watchdog = spawn_essential("weir-judge-watch", move || {
            let interval = hang_timeout / (4 * EARLY_REPLACEMENT_DIVISOR);
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                watched.iter().for_each(LaneThreads::replace_blocked);
            }
        });
        // Hung jobs keep their permits, so allow for them.
        let shares = Shares::new(n * (1 + QUEUED_PER_THREAD) + MAX_BLOCKED_THREADS);
        let watchdog = Some(watchdog.expect("spawn the watchdog thread"));
        Self {
            n_threads: n,
            shares,
            scheduler: Scheduler::new(n),
            jobs: Arc::default(),
            scans: Arc::default(),
            threads,
            watchdog,
            stop: Some(stop),
        }
    }

    /// Returns the scheduling state of a topic, which lives for as long as someone holds it.
    pub fn schedule_of(&self, topic: &TopicName) -> Arc<TopicSchedule> {
        self.scheduler.topic(topic)
    }

    /// Returns the number of threads that extensions currently block, including replaced ones.
    pub fn n_blocked(&self) -> usize {
        self.threads.iter().map(LaneThreads::n_blocked).sum()
    }

    /// Runs `work` on a worker thread and returns its result. Use one job per batch.
    ///
    /// Waits for a permit first, in FIFO order. After that, dropping the future does not cancel the job.
    ///
    /// # Errors
    /// If the job panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let (sender, receiver) = oneshot::channel();
        self.queue(work, sender, None, None).await;
        Panicked::flatten(receiver.await)
    }

    /// Like [`run`](Self::run), for a job that evaluates messages with `chain`. Returns a handle, and
    /// dropping it cancels the job if it has not started. A call into a native library cannot be interrupted,
    /// so the handle reports a hung call.
    pub async fn evaluate<T: Send + 'static>(
        &self,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> EvaluationHandle<T> {
        self.submit(false, chain, work).await
    }

    /// Like [`evaluate`](Self::evaluate). A scan is the job of a busy subscription, and never uses the spare thread.
    pub async fn submit<T: Send + 'static>(
        &self,
        is_scan: bool,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> EvaluationHandle<T> {
        let (sender, receiver) = oneshot::channel();
        let (watched, handle) = WatchedJob::new(chain, receiver);
        self.queue(work, sender, Some(watched), is_scan.then(|| Arc::clone(&self.scans))).await;
        handle
    }

    async fn queue<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
        sender: oneshot::Sender<Result<T, Panicked>>,
        watched: Option<WatchedJob>,
        scan: Option<Arc<()>>,
    ) {
        let tenant = watched.as_ref().and_then(|watched| watched.chain.tenant());
        let (share, standing) = self.shares.enter(tenant, Instant::now());
        let permit = Arc::clone(&share.permits).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let work = Box::new(move |worker: &mut Worker, slot: &WatchdogSlot| {
            let done = catch_unwind(AssertUnwindSafe(|| work(worker))).map_err(|panic| {
                let text = panic_text(&*panic);
                tracing::error!(panic = text, "a filter job panicked; the worker continues");
                // The panic may have left the instances in an inconsistent state.
                worker.caller.instances.clear();
                Panicked(text)
            });
            // Mark the thread idle first, so that the caller never sees it as blocked.
            slot.finish();
            // The caller may no longer be waiting.
            drop(sender.send(done));
        });
        let queues = &self.threads[0].queues;
        let occupy_threads = |jobs: &Arc<()>| Arc::strong_count(jobs) > self.n_threads;
        let (needs_spare, time_slice) = match standing {
            Standing::Alone => (occupy_threads(&self.scans), TIME_SLICE),
            Standing::Light => (occupy_threads(&self.jobs), SHARED_TIME_SLICE),
            Standing::Heavy => (false, SHARED_TIME_SLICE),
        };
        let is_offered = needs_spare && scan.is_none();
        let ticket = Some(Ticket { _permit: permit, _job: Arc::clone(&self.jobs), _scan: scan });
        let job = Job { work, watched, share: Arc::clone(&share), time_slice, ticket };
        let next = if is_offered && queues.spare.len() < MAX_OFFERED {
            let offer = Arc::new(Mutex::new(Some(job)));
            queues.spare.put(&share, QueueItem::Offered(Arc::clone(&offer)));
            QueueItem::Offered(offer)
        } else {
            QueueItem::Job(job)
        };
        queues.for_lane(Lane::HEALTHY).put(&share, next);
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(watchdog) = self.watchdog.take()
            && watchdog.join().is_err()
        {
            tracing::error!("the filter watchdog thread panicked");
        }
        let this = std::thread::current().id();
        self.threads[0].queues.closing.store(true, Ordering::Relaxed);
        for threads in &*self.threads {
            let all: Vec<Thread> = threads.all.lock().drain(..).collect();
            all.iter().for_each(|_| threads.queues.for_lane(threads.lane).put_last(QueueItem::Shutdown));
            for thread in all {
                // A job on this very thread may have held the last reference to the pool.
                if thread.handle.thread().id() != this {
                    thread.join_unless_blocked(threads.hang_timeout);
                }
            }
        }
    }
}

impl LaneThreads {
    fn start(&self) -> std::io::Result<Thread> {
        let slot = Arc::new(WatchdogSlot::default());
        let (running, end) = bounded(0);
        let (lane, queues, thread_slot) = (self.lane, Arc::clone(&self.queues), Arc::clone(&slot));
        let handle = spawn_essential("weir-judge", move || {
            let _running: Sender<()> = running;
            thread_slot.attach();
            // Instances are also dropped outside a job, which calls into their extensions.
            while contain("a filter worker's clean-up", || work(lane, &queues, &thread_slot)).is_err() {
                thread_slot.finish();
            }
        })?;
        Ok(Thread { slot, handle, end })
    }

    /// Returns the number of threads that extensions block, including replaced ones.
    fn n_blocked(&self) -> usize {
        let timeout = self.hang_timeout;
        let is_blocked = |slot: &WatchdogSlot| {
            slot.is_blocked(if slot.is_replaced() { timeout / EARLY_REPLACEMENT_DIVISOR } else { timeout })
        };
        self.all.lock().iter().filter(|thread| is_blocked(&thread.slot)).count()
    }

    /// Replaces blocked threads and notifies the callers that wait for them.
    fn replace_blocked(&self) {
        let mut all = self.all.lock();
        all.retain(|thread| !(thread.slot.is_replaced() && thread.handle.is_finished()));
        let mut n_blocked = all.iter().filter(|thread| thread.slot.is_replaced()).count();
        let mut started = Vec::new();
        for Thread { slot, .. } in &*all {
            slot.sample();
            let is_early = !self.queues.for_lane(self.lane).is_empty() && n_blocked < MAX_EARLY_REPLACEMENTS;
            let after =
                if is_early { self.hang_timeout / EARLY_REPLACEMENT_DIVISOR } else { self.hang_timeout };
            let newly_reported = slot.report_hang(self.hang_timeout);
            if slot.is_replaced() || !slot.is_blocked(after) {
                continue;
            }
            n_blocked += 1;
            if n_blocked > MAX_BLOCKED_THREADS {
                if newly_reported {
                    tracing::error!(
                        n_blocked,
                        "too many filter workers are blocked by extensions; not starting a replacement"
                    );
                }
                continue;
            }
            match self.start() {
                Ok(thread) => {
                    started.push(thread);
                    slot.replace(after);
                    tracing::warn!(n_blocked, "started a replacement for a blocked filter worker");
                }
                Err(error) => {
                    tracing::error!(%error, "failed to start a replacement for a blocked filter worker");
                }
            }
        }
        all.append(&mut started);
    }
}

impl Thread {
    fn join_unless_blocked(self, hang_timeout: Duration) {
        loop {
            // Use wall-clock time, because shutdown must also finish promptly on a busy machine.
            if self.slot.activity.duration() >= hang_timeout {
                tracing::error!("abandoning a filter worker that is blocked by an extension");
                return;
            }
            if self.end.recv_timeout(hang_timeout / 8) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        if self.handle.join().is_err() {
            tracing::error!("a filter worker thread panicked");
        }
    }
}

/// Main loop of a worker thread. Moves a job to another lane if the health of its filters belongs there.
fn work(lane: Lane, queues: &Queues, slot: &WatchdogSlot) {
    let (mut worker, jobs) = (Worker::default(), queues.for_lane(lane));
    worker.caller.activity = Some(Arc::clone(&slot.activity));
    while !slot.is_replaced() {
        let job = match jobs.take(IDLE_TIMEOUT) {
            Some(QueueItem::Job(job)) => job,
            Some(QueueItem::Offered(offer)) => match offer.lock().take() {
                Some(job) => job,
                None => continue,
            },
            Some(QueueItem::Shutdown) => break,
            None => {
                slot.watch(|| worker.caller.instances.evict_unloaded());
                continue;
            }
        };
        if job.watched.as_ref().is_some_and(WatchedJob::is_cancelled) {
            continue;
        }
        let health = job.watched.as_ref().map_or(FilterHealth::Healthy, |watched| watched.chain.health());
        if health != lane.health() && !queues.closing.load(Ordering::Relaxed) {
            // Release the permit, so that the moved job does not block jobs of healthy filters.
            let (share, job) = (Arc::clone(&job.share), Job { ticket: None, ..job });
            queues.for_lane(Lane::ByHealth(health)).put(&share, QueueItem::Job(job));
            continue;
        }
        slot.begin(job.watched);
        worker.caller.time_slice = job.time_slice;
        let started = Instant::now();
        // The job marks the thread idle before it sends its result.
        (job.work)(&mut worker, slot);
        let ended = Instant::now();
        job.share.charge(ended - started, ended);
        drop(job.ticket);
        if lane.health() != FilterHealth::Healthy && jobs.is_empty() {
            // Filters that proved healthy now run in another lane.
            slot.watch(|| worker.caller.instances.clear());
        }
    }
    slot.watch(|| drop(worker));
}

#[cfg(test)]
mod tests;
