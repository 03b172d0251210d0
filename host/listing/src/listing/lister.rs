//! The lister in force, and the calls to it: on blocking threads, a bounded number at once, each with an
//! instance of its own. What weir does itself has places of its own: no lister keeps it waiting.
//!
//! Nothing ends a loop in a native library. A call that takes too long has broken for whoever waits for it; its
//! thread is lost until it comes back, and another call takes its place. How many threads may be lost has a ceiling.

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

/// With so many calls of a version that do not come back, it is not called any more.
const MAX_CALLS_AWAY: u64 = 4;

/// The most threads that calls may hold so, of whatever version, before no lister is called any more.
const MAX_HELD: usize = 16;

/// The topics that weir's own lister would say are found on the caller's thread, in some 0.1 ms, if these are not
/// exceeded: topics times properties, and topics that have the rarest of them. To wake another thread takes half of that.
const MOST_HERE: (u64, u64) = (4_000_000, 100_000);

/// If so many topics have the rarest property, it is done once for all who ask.
const MOST_ALONE: u64 = 1_000_000;

pub(super) struct Lister {
    extensions: Arc<Extensions>,
    class: ClassName,
    /// [`property_equality`](crate::property_equality)'s.
    own_class: ClassName,
    config: Option<Value>,
    /// What was found, and in which generation of the table.
    found: ArcSwapOption<Found>,
    /// How long a call may take.
    patience: Duration,
    /// One for each call that may run.
    calls: Arc<Semaphore>,
    /// One for each call that may stay away.
    held: Arc<Semaphore>,
    /// One for each piece of weir's own work that may run.
    own: Arc<Semaphore>,
    /// Instances that nobody uses, with the id of what they were made from; no more than may run.
    idle: Mutex<Vec<(u64, Box<dyn TopicLister>)>>,
}

struct Found {
    generation: u64,
    lister: InForce,
}

/// The lister in force.
#[derive(Clone)]
pub(super) struct InForce {
    pub(super) lister: Arc<Configured>,
    /// While its version is on trial.
    trial: Option<Trial>,
}

/// What a lister is asked, about the topics that there are when it is called.
pub(super) struct Question {
    pub(super) request: ListRequest,
    pub(super) index: Arc<Index>,
    /// How long one pattern may be matched with the topics.
    pub(super) pattern_timeout: Duration,
}

impl Question {
    fn view(&self) -> Arc<View> {
        let view = self.index.view(&self.request.namespace, self.request.mode);
        Arc::new(view.with_patience(self.pattern_timeout))
    }
}

/// Whether a call is over: it has come back, or was given up. What comes first decides what it counts as.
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

    /// The version in force. An atomic load as long as the table has not changed; else it is found off
    /// the thread, since a version may have to be configured.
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

    /// Finds the version in force. Blocks.
    pub(super) fn resolve(&self) -> Result<InForce, Unavailable> {
        // Read first: a change that comes between the two is found at the next call.
        let generation = self.extensions.generation();
        let found = self.extensions.on_trial(&self.class, Kind::Lister, self.config.as_ref())?;
        let lister = InForce { lister: found.0, trial: found.1 };
        self.found.store(Some(Arc::new(Found { generation, lister: lister.clone() })));
        Ok(lister)
    }

    /// Runs something of weir's own that takes its time, when there is a place for it. `None` if it
    /// panicked, which is logged, or the runtime is ending.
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

    /// The same in several pieces, side by side if there are places for all, else one after the other; what came of each, in
    /// order.
    pub(super) async fn off_threads<T: Send + 'static>(
        &self,
        pieces: Vec<impl FnOnce() -> T + Send + 'static>,
    ) -> Option<Vec<T>> {
        // To wait for several would keep those that are free from everybody else.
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

    /// In how many pieces work is best done: as many as there are places now. While all are taken, nothing is won by
    /// several.
    pub(super) fn places(&self) -> usize {
        self.own.available_permits().max(1)
    }

    fn unless_panicked<T>(&self, done: Result<T, JoinError>) -> Option<T> {
        if let Err(error) = &done
            && error.is_panic()
        {
            tracing::error!(class = %self.class, %error, "a listing panicked; its callers get an error");
        }
        done.ok()
    }

    /// Asks the lister in force. While its version is on trial, what breaks it is answered by the last good one.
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
        // What breaks both says nothing about the new one.
        let Ok(second) = self.ask_one(last_good, question).await else { return Err(error) };
        let broke = match error {
            ListError::Broke { broke, .. } => broke,
            other => Broke { kind: BrokeKind::Error, reason: other.to_string() },
        };
        trial.count(0, 1, Some(&broke));
        Ok(second)
    }

    /// Does what weir's own lister does, if that one is in force, without a call to it. `None` if there is so much of it
    /// that it is better done once for all who ask, or the topics have just changed.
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
            // How long it takes is counted when it is done.
            return Some(Listed::having_later(view, request, fewest, Arc::clone(&in_force.lister)));
        }
        let began = Instant::now();
        let listed = Listed::having(view, request, pattern);
        let tally = Tally { calls: 1, answered: 1, elapsed: began.elapsed(), ..Tally::default() };
        in_force.lister.count(&tally);
        Some(listed)
    }

    /// Whether a version may be called.
    ///
    /// # Errors
    /// When too many calls do not come back.
    pub(super) fn check(&self, lister: &Configured) -> Result<(), ListError> {
        let reason = if lister.is_given_up(MAX_CALLS_AWAY) {
            format!("{MAX_CALLS_AWAY} calls of it do not come back: put another version into force")
        } else if self.held.available_permits() == 0 {
            format!("{MAX_HELD} calls to listers do not come back: start weir anew")
        } else {
            return Ok(());
        };
        Err(Unavailable::Refused { class: lister.class().clone(), reason }.into())
    }

    async fn ask_one(self: &Arc<Self>, lister: &Arc<Configured>, question: &Arc<Question>) -> Asked {
        let _place = self.calls.acquire().await.expect("the semaphore is never closed");
        // Those who had the places may not have come back.
        self.check(lister)?;
        let over = Over::default();
        let (this, of, asked, ended) =
            (Arc::clone(self), Arc::clone(lister), Arc::clone(question), over.clone());
        let (begins, begun) = oneshot::channel();
        let mut call = tokio::task::spawn_blocking(move || {
            // The caller may have gone.
            drop(begins.send(Observed::this_thread()));
            this.call(&of, &asked, &ended)
        });
        // Until then it waits for a thread, which is not the lister's fault.
        let thread = begun.await.ok();
        let done = tokio::select! {
            biased;
            done = &mut call => done,
            () = active_for(thread, self.patience) => match over.comes_first() {
                true => return Err(self.give_up(lister, call)),
                // It comes back just now.
                false => call.await,
            },
        };
        self.unless_panicked(done).unwrap_or(Err(ListError::Stopped))
    }

    /// Leaves a call alone, and its thread to it.
    fn give_up(&self, lister: &Arc<Configured>, call: JoinHandle<Asked>) -> ListError {
        let mut tally = Tally { calls: 1, elapsed: self.patience, ..Tally::default() };
        tally.broken_call(BrokeKind::Deadline);
        lister.count(&tally);
        lister.stays_away();
        let (class, version) = (lister.class().clone(), &lister.identity().version);
        tracing::error!(%class, version, after = ?self.patience, "a lister does not come back from a call");
        let (lister, held) = (Arc::clone(lister), Arc::clone(&self.held).try_acquire_owned());
        tokio::spawn(async move {
            // Nobody waits for what it says.
            drop(call.await);
            lister.came_back();
            drop(held);
        });
        let reason =
            format!("it has not come back for {} s (listing.call-timeout)", self.patience.as_secs_f32());
        ListError::Broke { class, broke: Broke { kind: BrokeKind::Deadline, reason } }
    }

    /// Calls it, on an instance that nobody else uses. One that broke is thrown away.
    fn call(&self, lister: &Arc<Configured>, question: &Question, over: &Over) -> Asked {
        let mut instance = match self.take(lister.id()) {
            Some(instance) => instance,
            None => lister.lister().map_err(|broke| Unavailable::Refused {
                class: lister.class().clone(),
                reason: format!("no instance of it could be made: {broke}"),
            })?,
        };
        let view = question.view();
        let topics: Arc<dyn Topics> = Arc::<View>::clone(&view);
        let request = &question.request;
        let began = Instant::now();
        // An instance that panicked is not used again, so nobody sees what it left half done.
        let answer = catch_unwind(AssertUnwindSafe(|| instance.answer(request, &topics)))
            .unwrap_or_else(|_| broke(BrokeKind::Panic, "it panicked".to_owned()));
        let answer = answer.and_then(|set| match set.names.len() {
            0..=MAX_OWN_NAMES => Ok(set),
            n => broke(
                BrokeKind::BadAnswer,
                format!("it returned {n} names, at most {MAX_OWN_NAMES} are taken"),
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
                tracing::warn!(%class, %broke, namespace = %request.namespace, "lister broke");
                Err(ListError::Broke { class, broke })
            }
        }
    }

    fn take(&self, id: u64) -> Option<Box<dyn TopicLister>> {
        let mut idle = self.idle.lock();
        let at = idle.iter().position(|(of, _)| *of == id)?;
        Some(idle.swap_remove(at).1)
    }

    /// Keeps an instance for the next call, and drops those of other versions: a newer one is in force,
    /// or this one is about to go.
    fn keep(&self, id: u64, instance: Box<dyn TopicLister>) {
        let mut idle = self.idle.lock();
        let (same, others): (Vec<_>, Vec<_>) = idle.drain(..).partition(|(of, _)| *of == id);
        *idle = same;
        idle.push((id, instance));
        // Dropping an instance is a call into the extension: not under the lock.
        drop(idle);
        drop(others);
    }
}

/// Resolves when a thread has run or blocked for this long. Waiting for a processor does not count.
async fn active_for(thread: Option<Observed>, limit: Duration) {
    let Some(thread) = thread else { return std::future::pending().await };
    let interval = (limit / 20).min(Duration::from_millis(500));
    // Most calls end within the first interval, and are never sampled.
    tokio::time::sleep(interval).await;
    let mut monitor = Monitor::start(thread);
    while interval + monitor.sample() < limit {
        tokio::time::sleep(interval).await;
    }
}

/// A piece of work that is done, and the one behind it.
struct Done<T> {
    value: T,
    next: Option<JoinHandle<Self>>,
}

/// Begins the first of some pieces of work, which begins the next one. If their caller woke all threads by itself, it would
/// be awake itself meanwhile, and on a small machine two of them would come to wait for one processor.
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
