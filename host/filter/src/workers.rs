//! The threads that judge: a fixed number, each with warm instances of its own.
//!
//! Nothing ends a loop in a native library. A watch notices a thread that is held for long and starts
//! another in its place, so that only the subscription waits whose filter it is; how many threads may be
//! lost that way has a ceiling.
//!
//! Work by filters that may not work at all has threads of its own, one for those that are new and one for those that have
//! broken lately. One that has worked, and loops now, takes a thread from those that work once for each subscription.
//!
//! One more thread is spare: while [scans](Workers::scan) keep all of those, other work is offered to it as well, so that a
//! message of a quiet topic does not wait for the end of somebody's turn.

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

/// How many batches wait for each thread before callers wait in turn.
const QUEUED_PER_THREAD: usize = 16;

/// How many offers wait for the spare thread, at most: it may be held.
const MAX_OFFERED: usize = 256;

/// How long one call of an extension runs or blocks before it counts as one that does not come back. Components end
/// at their deadline instead.
const HELD_AFTER: Duration = Duration::from_secs(10);

/// Another thread is started in place of one that is held, where work waits for it after this part of that time …
const SOONER: u32 = 5;
/// … if no more than this many are held: it is not known yet which filter is to be given up.
const MAX_HELD_SOONER: usize = 4;

/// The most threads of one lane that may be held at once and have another in their place. Beyond, there are fewer.
const MAX_HELD: usize = 16;

/// A thread without work closes the instances of versions that have gone after so long.
const IDLE: Duration = Duration::from_secs(1);

struct Job {
    work: Box<dyn FnOnce(&mut Worker) + Send>,
    /// Who wants to be told if a filter holds it.
    watched: Option<Watched>,
    /// What it takes in the queue, until it is done.
    place: Option<OwnedSemaphorePermit>,
    /// Counts it among the scans, as long.
    scan: Option<Arc<()>>,
}

/// Threads that share a queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    Of(Standing),
    Spare,
}

impl Lane {
    const WORKS: Self = Self::Of(Standing::Works);
    const ALL: [Self; 4] = [Self::WORKS, Self::Spare, Self::Of(Standing::New), Self::Of(Standing::Broke)];

    /// Of the filters that they ask.
    fn standing(self) -> Standing {
        match self {
            Self::Of(standing) => standing,
            Self::Spare => Standing::Works,
        }
    }
}

/// What a thread takes from its queue.
enum Next {
    Job(Job),
    /// It stands in two queues, and is his who comes first.
    Offered(Arc<Mutex<Option<Job>>>),
    End,
}

/// The pool of judging threads. Dropping it waits until they have finished the work in hand, but not for
/// one that an extension holds.
pub struct Workers {
    n_threads: usize,
    /// One for each batch that may wait or run.
    places: Arc<Semaphore>,
    /// Each scan that waits or runs has a clone.
    scans: Arc<()>,
    /// By [`Lane`].
    threads: Arc<[Threads; 4]>,
    watch: Option<JoinHandle<()>>,
    /// Dropped, it ends the watch.
    stop: Option<Sender<()>>,
}

/// The queues of all lanes. Bounded by the places, but for what waits for filters that may not work: those are batches
/// that somebody waits for, one for each subscription that has such a filter, and one for each pull of RocketMQ's.
struct Queues {
    by_standing: [Queue<Next>; 3],
    spare: Queue<Next>,
    /// The pool is being dropped: nothing is handed on.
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

/// Those of one lane, and what replaces those that are held.
struct Threads {
    of: Lane,
    queues: Arc<Queues>,
    began: Instant,
    held_after: Duration,
    /// As many as there should be, and those that are held.
    all: Mutex<Vec<Thread>>,
}

struct Thread {
    seat: Arc<Seat>,
    handle: JoinHandle<()>,
    /// Disconnected when it ends.
    end: Receiver<()>,
}

/// The work panicked. The panic is in the log and its thread goes on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the work panicked: {0}")]
pub struct Panicked(String);

impl Panicked {
    fn unless_told<T>(told: Result<Result<T, Self>, oneshot::error::RecvError>) -> Result<T, Self> {
        told.unwrap_or_else(|_gone| Err(Self("its thread has ended".to_owned())))
    }
}

/// For those who do a part of the work off the judging threads.
impl From<tokio::task::JoinError> for Panicked {
    fn from(error: tokio::task::JoinError) -> Self {
        Self(error.to_string())
    }
}

impl Workers {
    /// Starts `n` threads, at least one.
    ///
    /// # Panics
    /// When the system gives no thread.
    pub fn new(n: usize) -> Self {
        Self::held_after(n, HELD_AFTER)
    }

    /// As [`new`](Self::new), with another time after which a thread counts as held: for tests of those who judge.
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
            *these.all.lock() = started.expect("the system gives a thread");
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
        // Work that is held keeps its place.
        let places = Arc::new(Semaphore::new(n * (1 + QUEUED_PER_THREAD) + MAX_HELD));
        let watch = Some(watch.expect("the system gives a thread"));
        Self { n_threads: n, places, scans: Arc::default(), threads, watch, stop: Some(stop) }
    }

    /// How many threads judge by filters that work.
    pub fn n_threads(&self) -> usize {
        self.n_threads
    }

    /// How many threads an extension holds at this moment, those that have another in their place included.
    pub fn held(&self) -> usize {
        self.threads.iter().map(Threads::held).sum()
    }

    /// Runs `work` on one of the threads and gives back what it returns: one hop a batch.
    ///
    /// Waits for a place first, in the order of callers. Once it has one, dropping the future does not
    /// stop the work.
    ///
    /// # Errors
    /// When the work panicked.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let (tell, told) = oneshot::channel();
        self.queue(work, tell, None, None).await;
        Panicked::unless_told(told.await)
    }

    /// As [`run`](Self::run), for work that judges by this chain: gives back what is under way. Dropping that stops what has not
    /// begun. Nothing ends a call of
    /// a native library, so whoever waits is told if one does not come back.
    pub async fn judge<T: Send + 'static>(
        &self,
        chain: &Pinned,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Judging<T> {
        self.queue_watched(chain, work, None).await
    }

    /// As [`judge`](Self::judge), for who has much to do: it leaves the spare thread to others.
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
                tracing::error!(panic = text, "a judging thread caught a panic and goes on");
                // Whatever it was about to do with its instances, it has not done.
                worker.forget_instances();
                Panicked(text)
            });
            // Whoever is told finds that no filter holds the thread.
            worker.rest();
            // The caller may have gone: then nobody wants to know.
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
            tracing::error!("the watch of the judging threads had panicked");
        }
        let this = std::thread::current().id();
        self.threads[0].queues.closing.store(true, Ordering::Relaxed);
        for threads in &*self.threads {
            let all: Vec<Thread> = threads.all.lock().drain(..).collect();
            all.iter().for_each(|_| threads.queues.of(threads.of).put(Next::End));
            for thread in all {
                // The last reference may lie in the work of one of them.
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

    /// How many an extension holds, those that have another in their place included.
    fn held(&self) -> usize {
        let long = self.held_after;
        let is_held = |seat: &Seat| seat.is_held(if seat.is_replaced() { long / SOONER } else { long });
        self.all.lock().iter().filter(|thread| is_held(&thread.seat)).count()
    }

    /// Starts others in place of those that are held, and tells who waits for them.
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
                    tracing::error!(held, "no thread is started in place of one that an extension holds");
                }
                continue;
            }
            match self.start() {
                Ok(thread) => {
                    started.push(thread);
                    seat.replace(after);
                    tracing::warn!(held, "another judging thread is started in place of one that is held");
                }
                Err(error) => tracing::error!(%error, "no thread in place of one that is held"),
            }
        }
        all.append(&mut started);
    }
}

impl Thread {
    /// Waits for its end, unless an extension holds it.
    fn end_within(self, held_after: Duration) {
        loop {
            // By the wall clock: a shutdown must end in time on a busy machine, too.
            if self.seat.held_for() >= held_after {
                tracing::error!("a judging thread is left behind: an extension holds it");
                return;
            }
            if self.end.recv_timeout(held_after / 8) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        if self.handle.join().is_err() {
            tracing::error!("a judging thread had panicked");
        }
    }
}

/// What one thread does. Work whose filters stand otherwise than when it was queued it hands on.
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
            // It takes no place there that work of others waits for.
            queues.of(Lane::Of(standing)).put(Next::Job(Job { place: None, scan: None, ..job }));
            continue;
        }
        seat.begin(job.watched);
        // It rests before it tells what has come of it.
        (job.work)(&mut worker);
        drop((job.place, job.scan));
        if own.standing() != Standing::Works && jobs.is_empty() {
            // Filters that work are asked elsewhere from now on. This calls into extensions.
            seat.begin(None);
            worker.forget_instances();
            seat.rest();
        }
    }
    // As does this.
    seat.begin(None);
    drop(worker);
    seat.rest();
}

/// What a panic said.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

#[cfg(test)]
mod tests;
