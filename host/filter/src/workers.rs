//! Filter worker pool: a fixed number of threads, each with its own cached filter instances.
//!
//! A loop in a native library cannot be interrupted. A watchdog detects a thread that is blocked for too long
//! and starts a replacement, so that only the subscription with the hung filter waits. The number of threads
//! that can be lost this way is limited.
//!
//! Filters that may not work run on separate threads: one for new filters and one for filters that failed
//! recently. A filter that worked before and now loops takes one regular thread per subscription.
//!
//! There is also one spare thread. While [scans](Workers::scan) occupy all regular threads, other jobs are
//! also offered to the spare one, so that a message of a quiet topic does not wait for a time slice to end.

mod queue;
mod seat;
mod worker;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::chain::{Pinned, Standing};
use queue::Queue;
pub use seat::{Held, Judging};
use seat::{Seat, Watched};
pub use worker::Worker;

/// Number of queued batches per thread, beyond which callers wait for a permit.
const QUEUED_PER_THREAD: usize = 16;

/// Maximum number of jobs offered to the spare thread, which may itself be blocked.
const MAX_OFFERED: usize = 256;

/// How long one extension call may run or block before it counts as hung. Components are stopped at their
/// deadline instead.
const HELD_AFTER: Duration = Duration::from_secs(10);

/// If jobs are queued, a blocked thread is replaced early, after the hang timeout divided by this.
const SOONER: u32 = 5;
/// Early replacement stops at this many blocked threads, because the filter to disable is not yet known.
const MAX_HELD_SOONER: usize = 4;

/// Maximum number of blocked threads per lane that get a replacement. Beyond this the lane shrinks.
const MAX_HELD: usize = 16;

/// Idle time after which a thread drops the instances of unloaded versions.
const IDLE: Duration = Duration::from_secs(1);

struct Job {
    work: Box<dyn FnOnce(&mut Worker) + Send>,
    /// Set if the caller must be notified when a filter hangs.
    watched: Option<Watched>,
    /// The job's queue permit, held until it finishes.
    place: Option<OwnedSemaphorePermit>,
    /// Counts the job as a scan until it finishes.
    scan: Option<Arc<()>>,
}

/// A set of threads that share a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    Of(Standing),
    Spare,
}

impl Lane {
    const WORKS: Self = Self::Of(Standing::Works);
    const ALL: [Self; 4] = [Self::WORKS, Self::Spare, Self::Of(Standing::New), Self::Of(Standing::Broke)];

    /// Returns the health of the filters that this lane runs.
    fn standing(self) -> Standing {
        match self {
            Self::Of(standing) => standing,
            Self::Spare => Standing::Works,
        }
    }
}

/// An item in a lane's queue.
enum Next {
    Job(Job),
    /// A job that is in two queues. The first thread to reach it runs it.
    Offered(Arc<Mutex<Option<Job>>>),
    End,
}

/// The pool of filter worker threads. Dropping it waits for running jobs to finish, except on threads that an
/// extension blocks.
pub struct Workers {
    n_threads: usize,
    /// One permit per queued or running batch.
    places: Arc<Semaphore>,
    /// Each queued or running scan holds a clone.
    scans: Arc<()>,
    /// Indexed by [`Lane`].
    threads: Arc<[Threads; 4]>,
    watch: Option<JoinHandle<()>>,
    /// Dropping it stops the watchdog.
    stop: Option<Sender<()>>,
}

/// The queues of all lanes, bounded by the permits. Jobs for suspect filters hold no permit, but each has a
/// waiting caller: one per subscription with such a filter, and one per RocketMQ pull.
struct Queues {
    by_standing: [Queue<Next>; 3],
    spare: Queue<Next>,
    /// Set while the pool is being dropped. Jobs are then no longer moved between lanes.
    closing: AtomicBool,
}

impl Queues {
    fn of(&self, lane: Lane) -> &Queue<Next> {
        match lane {
            Lane::Of(standing) => &self.by_standing[standing as usize],
            Lane::Spare => &self.spare,
        }
    }
}

/// The threads of one lane, with the state needed to replace blocked ones.
struct Threads {
    of: Lane,
    queues: Arc<Queues>,
    began: Instant,
    held_after: Duration,
    /// The regular threads, plus the blocked ones that were replaced.
    all: Mutex<Vec<Thread>>,
}

struct Thread {
    seat: Arc<Seat>,
    handle: JoinHandle<()>,
    /// Disconnects when the thread exits.
    end: Receiver<()>,
}

/// A job panicked. The panic is logged and the thread continues.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the filter job panicked: {0}")]
pub struct Panicked(String);

impl Panicked {
    fn unless_told<T>(told: Result<Result<T, Self>, oneshot::error::RecvError>) -> Result<T, Self> {
        told.unwrap_or_else(|_gone| Err(Self("the worker thread has exited".to_owned())))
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
        Self::held_after(n, HELD_AFTER)
    }

    /// Like [`new`](Self::new), with a custom hang timeout. For tests of this crate's callers.
    #[doc(hidden)]
    pub fn held_after(n: usize, held_after: Duration) -> Self {
        let n = n.max(1);
        let by_standing = std::array::from_fn(|_| Queue::new());
        let queues = Arc::new(Queues { by_standing, spare: Queue::new(), closing: AtomicBool::new(false) });
        let threads = Lane::ALL.map(|of| Threads {
            of,
            queues: Arc::clone(&queues),
            began: Instant::now(),
            held_after,
            all: Mutex::default(),
        });
        for (these, n) in threads.iter().zip([n, 1, 1, 1]) {
            let started: std::io::Result<Vec<Thread>> = (0..n).map(|_| these.start()).collect();
            *these.all.lock() = started.expect("spawn a filter worker thread");
        }
        let threads = Arc::new(threads);
        let (stop, stopped) = bounded(0);
        let watched = Arc::clone(&threads);
        let watch = std::thread::Builder::new().name("weir-judge-watch".to_owned());
        let watch = watch.spawn(move || {
            while stopped.recv_timeout(held_after / (4 * SOONER)) == Err(RecvTimeoutError::Timeout) {
                watched.iter().for_each(Threads::look_after);
            }
        });
        // Hung jobs keep their permits, so allow for them.
        let places = Arc::new(Semaphore::new(n * (1 + QUEUED_PER_THREAD) + MAX_HELD));
        let watch = Some(watch.expect("spawn the watchdog thread"));
        Self { n_threads: n, places, scans: Arc::default(), threads, watch, stop: Some(stop) }
    }

    /// Returns the number of regular threads, which run healthy filters.
    pub fn n_threads(&self) -> usize {
        self.n_threads
    }

    /// Returns the number of threads that extensions currently block, including replaced ones.
    pub fn held(&self) -> usize {
        self.threads.iter().map(Threads::held).sum()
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
        let (tell, told) = oneshot::channel();
        self.queue(work, tell, None, None).await;
        Panicked::unless_told(told.await)
    }

    /// Like [`run`](Self::run), for a job that evaluates messages with `chain`. Returns a handle, and
    /// dropping it cancels the job if it has not started. A call into a native library cannot be interrupted,
    /// so the handle reports a hung call.
    pub async fn judge<T: Send + 'static>(
        &self,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Judging<T> {
        self.queue_watched(chain, work, None).await
    }

    /// Like [`evaluate`](Self::evaluate), for bulk work. A scan never uses the spare thread.
    pub async fn scan<T: Send + 'static>(
        &self,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Judging<T> {
        self.queue_watched(chain, work, Some(Arc::clone(&self.scans))).await
    }

    async fn queue_watched<T: Send + 'static>(
        &self,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
        scan: Option<Arc<()>>,
    ) -> Judging<T> {
        let (tell, told) = oneshot::channel();
        let (watched, judging) = Watched::new(chain, told);
        self.queue(work, tell, Some(watched), scan).await;
        judging
    }

    async fn queue<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
        tell: oneshot::Sender<Result<T, Panicked>>,
        watched: Option<Watched>,
        scan: Option<Arc<()>>,
    ) {
        let place = Arc::clone(&self.places).acquire_owned().await;
        let place = place.expect("the semaphore is never closed");
        let work = Box::new(move |worker: &mut Worker| {
            let done = catch_unwind(AssertUnwindSafe(|| work(worker)));
            let done = done.map_err(|panic| {
                let text = panic_text(&*panic);
                tracing::error!(panic = text, "a filter job panicked; the worker continues");
                // The panic may have left the instances in an inconsistent state.
                worker.forget_instances();
                Panicked(text)
            });
            // Mark the thread idle first, so that the caller never sees it as blocked.
            worker.rest();
            // The caller may no longer be waiting.
            drop(tell.send(done));
        });
        let queues = &self.threads[0].queues;
        let is_behind_scans = scan.is_none() && Arc::strong_count(&self.scans) > self.n_threads;
        let job = Job { work, watched, place: Some(place), scan };
        let next = if is_behind_scans && queues.spare.len() < MAX_OFFERED {
            let offer = Arc::new(Mutex::new(Some(job)));
            queues.spare.put(Next::Offered(Arc::clone(&offer)));
            Next::Offered(offer)
        } else {
            Next::Job(job)
        };
        queues.of(Lane::WORKS).put(next);
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(watch) = self.watch.take()
            && watch.join().is_err()
        {
            tracing::error!("the filter watchdog thread panicked");
        }
        let this = std::thread::current().id();
        self.threads[0].queues.closing.store(true, Ordering::Relaxed);
        for threads in &*self.threads {
            let all: Vec<Thread> = threads.all.lock().drain(..).collect();
            all.iter().for_each(|_| threads.queues.of(threads.of).put(Next::End));
            for thread in all {
                // A job on this very thread may have held the last reference to the pool.
                if thread.handle.thread().id() != this {
                    thread.end_within(threads.held_after);
                }
            }
        }
    }
}

impl Threads {
    fn start(&self) -> std::io::Result<Thread> {
        let seat = Arc::new(Seat::new(self.began));
        let (running, end) = bounded(0);
        let (own, queues, of) = (self.of, Arc::clone(&self.queues), Arc::clone(&seat));
        let handle = std::thread::Builder::new().name("weir-judge".to_owned()).spawn(move || {
            let _running: Sender<()> = running;
            of.attach();
            work(own, &queues, &of);
        })?;
        Ok(Thread { seat, handle, end })
    }

    /// Returns the number of threads that extensions block, including replaced ones.
    fn held(&self) -> usize {
        let long = self.held_after;
        let is_held = |seat: &Seat| seat.is_held(if seat.is_replaced() { long / SOONER } else { long });
        self.all.lock().iter().filter(|thread| is_held(&thread.seat)).count()
    }

    /// Replaces blocked threads and notifies the callers that wait for them.
    fn look_after(&self) {
        let mut all = self.all.lock();
        all.retain(|thread| !(thread.seat.is_replaced() && thread.handle.is_finished()));
        let mut held = all.iter().filter(|thread| thread.seat.is_replaced()).count();
        let mut started = Vec::new();
        for Thread { seat, .. } in &*all {
            seat.sample();
            let is_soon = !self.queues.of(self.of).is_empty() && held < MAX_HELD_SOONER;
            let after = if is_soon { self.held_after / SOONER } else { self.held_after };
            let is_news = seat.tell(self.held_after);
            if seat.is_replaced() || !seat.is_held(after) {
                continue;
            }
            held += 1;
            if held > MAX_HELD {
                if is_news {
                    tracing::error!(
                        held,
                        "too many filter workers are blocked by extensions; not starting a replacement"
                    );
                }
                continue;
            }
            match self.start() {
                Ok(thread) => {
                    started.push(thread);
                    seat.replace(after);
                    tracing::warn!(held, "started a replacement for a blocked filter worker");
                }
                Err(error) => {
                    tracing::error!(%error, "failed to start a replacement for a blocked filter worker")
                }
            }
        }
        all.append(&mut started);
    }
}

impl Thread {
    /// Joins the thread, unless an extension blocks it.
    fn end_within(self, held_after: Duration) {
        loop {
            // Use wall-clock time, because shutdown must also finish promptly on a busy machine.
            if self.seat.held_for() >= held_after {
                tracing::error!("abandoning a filter worker that is blocked by an extension");
                return;
            }
            if self.end.recv_timeout(held_after / 8) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        if self.handle.join().is_err() {
            tracing::error!("a filter worker thread panicked");
        }
    }
}

/// Main loop of a worker thread. Moves a job to another lane if the health of its filters belongs there.
fn work(own: Lane, queues: &Queues, seat: &Arc<Seat>) {
    let (mut worker, jobs) = (Worker::on(seat), queues.of(own));
    while !seat.is_replaced() {
        let job = match jobs.take(IDLE) {
            Some(Next::Job(job)) => job,
            Some(Next::Offered(offer)) => match offer.lock().take() {
                Some(job) => job,
                None => continue,
            },
            Some(Next::End) => break,
            None => {
                seat.begin(None);
                worker.forget_gone();
                seat.rest();
                continue;
            }
        };
        if job.watched.as_ref().is_some_and(Watched::is_unwanted) {
            continue;
        }
        let standing = job.watched.as_ref().map_or(Standing::Works, Watched::standing);
        if standing != own.standing() && !queues.closing.load(Ordering::Relaxed) {
            // Release the permit, so that the moved job does not block jobs of healthy filters.
            queues.of(Lane::Of(standing)).put(Next::Job(Job { place: None, scan: None, ..job }));
            continue;
        }
        seat.begin(job.watched);
        // The job marks the thread idle before it sends its result.
        (job.work)(&mut worker);
        drop((job.place, job.scan));
        if own.standing() != Standing::Works && jobs.is_empty() {
            // Filters that proved healthy now run in another lane. Dropping their instances calls into
            // extensions, so the watchdog must see it.
            seat.begin(None);
            worker.forget_instances();
            seat.rest();
        }
    }
    // Dropping the worker also calls into extensions.
    seat.begin(None);
    drop(worker);
    seat.rest();
}

/// Extracts the message from a panic payload.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

#[cfg(test)]
mod tests;
