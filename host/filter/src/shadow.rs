//! Shadow mode: a candidate version re-evaluates the messages of the active version, without affecting
//! delivery.
//!
//! While a class has a candidate, each batch that the active version evaluates is offered to the candidate,
//! as the verdicts and a reference to the messages. The candidate has its own low-priority thread, which
//! decodes the messages again, evaluates them on its own instances and compares the verdicts. Delivery never
//! waits for it. If the thread falls behind or has used its CPU budget, the messages are skipped and counted.
//!
//! Submodules: comparison results (`comparison`, `costs`), the CPU budget (`cpu_throttle`), calls to the
//! candidate (`evaluate`), and comparison over stored messages (`replay`).

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{error, warn};
use weir_extension::clock::thread_cpu_time;
use weir_extension::{Candidate, ClassName, Extensions, Field, Messages, aside};

mod beside;
mod comparison;
mod costs;
mod pace;
mod rehearsal;
#[cfg(test)]
mod tests;

pub use comparison::{Contender, Cost, Diff, Difference, Differing, FailureKind, Said};
pub use rehearsal::Rehearsal;

use beside::Asker;
use comparison::Comparison;
pub(crate) use pace::Pace;

use crate::workers::panic_text;

/// Maximum number of batches queued for one candidate.
const MAX_WAITING: usize = 64;

/// Maximum bytes of messages queued for one candidate. The first batch is admitted regardless of its size.
const MAX_WAITING_BYTES: usize = 4 << 20;

/// `nice` value of candidate threads, which gives them a third of the CPU share of other threads under load.
/// At a lower priority, waiting for a CPU would cause missed wall-clock deadlines.
const NICE: i32 = 5;

/// Messages from which a view with any fields can be built at any time.
pub trait Viewable {
    /// Returns their size in bytes, which counts towards the candidate's queue limit.
    fn bytes(&self) -> usize;

    /// Decodes the messages and calls `evaluate` once with a view of them. The rows are the same as in the
    /// original evaluation.
    ///
    /// # Errors
    /// If the messages cannot be decoded.
    fn view(&self, fields: &Arc<[Field]>, judge: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String>;

    /// Identifies the message in a row.
    fn place(&self, row: u32) -> Place;
}

/// Identifies a message in reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The topic name, including the partition.
    pub topic: String,
    /// The subscription that the message was evaluated for, if any.
    pub subscription: Option<String>,
    /// The message ID, in the format of the protocol's clients.
    pub id: String,
}

/// The candidates that run in shadow mode, each compared with the active version of its class.
pub struct Shadows {
    extensions: Arc<Extensions>,
    /// CPU budget of all candidates together, in millionths of one CPU.
    share: u32,
    /// By [`Candidate::id`]. Locked briefly for chain lookups and status queries.
    all: Mutex<HashMap<u64, Arc<Shadow>>>,
    /// Number of candidates that share the CPU budget.
    active: Arc<AtomicUsize>,
}

/// One running shadow candidate.
pub(crate) struct Shadow {
    candidate: Arc<Candidate>,
    /// `None` once the shadow has ended. Locked briefly.
    queue: Mutex<Option<Sender<Job>>>,
    ended: AtomicBool,
    waiting_bytes: AtomicUsize,
    pace: Pace,
    active: Arc<AtomicUsize>,
    /// Messages that the active version evaluated and the candidate skipped to stay within its limits.
    skipped: AtomicU64,
    /// Locked once per batch by the shadow thread, and by status queries.
    seen: Mutex<Comparison>,
}

/// A chain's handle to a filter's shadow candidate.
#[derive(Clone)]
pub(crate) struct Beside {
    shadow: Arc<Shadow>,
    /// The binding's own configuration.
    config: Option<Arc<Value>>,
}

/// The active filter's verdicts for one batch, to be offered to its candidate along with the messages.
pub struct Asked {
    beside: Beside,
    said: Vec<(u32, Said)>,
    took: Duration,
}

/// A batch queued for a candidate.
struct Job {
    asked: Asked,
    messages: Arc<dyn Viewable + Send + Sync>,
}

impl Shadows {
    /// Creates the shadow runner for a registry's candidates. `cpu_ppm` is their combined CPU budget, in
    /// millionths of one CPU.
    pub fn new(extensions: Arc<Extensions>, share: u32) -> Arc<Self> {
        let shadows = Arc::new(Self { extensions, share, all: Mutex::default(), active: Arc::default() });
        let this = Arc::downgrade(&shadows);
        shadows.extensions.on_change(move || {
            if let Some(shadows) = Weak::upgrade(&this) {
                shadows.end_those_gone();
            }
        });
        shadows
    }

    /// Returns the registry that holds the candidates.
    pub(crate) fn extensions(&self) -> &Arc<Extensions> {
        &self.extensions
    }

    /// Returns the combined CPU budget of all candidates, in millionths of one CPU.
    pub fn share(&self) -> u32 {
        self.share
    }

    /// Returns the comparison for a class's candidate, or `None` if it has no candidate.
    pub fn diff(&self, class: &ClassName) -> Option<Diff> {
        let candidate = self.extensions.candidate(class)?;
        let in_force = self.extensions.info(class)?;
        let shadow = self.all.lock().get(&candidate.id()).cloned();
        let in_force = Contender { version: in_force.version, sha256: in_force.sha256 };
        Some(match shadow {
            Some(shadow) => {
                // Hold the lock while reading the candidate's state, so that the state is consistent with the
                // comparison.
                let seen = shadow.seen.lock();
                seen.clone().told(in_force, &candidate, shadow.skipped.load(Ordering::Relaxed))
            }
            // No message has been evaluated since the candidate was registered.
            None => Comparison::default().told(in_force, &candidate, 0),
        })
    }

    /// Returns the comparisons of all candidates.
    pub fn diffs(&self) -> Vec<Diff> {
        let with_one = self.extensions.list().into_iter().filter(|extension| extension.candidate.is_some());
        with_one.filter_map(|extension| self.diff(&extension.class)).collect()
    }

    /// Returns a handle to a class's candidate, for a binding with the given configuration. The first call
    /// starts the candidate's thread.
    pub(crate) fn beside(&self, class: &ClassName, config: Option<&Value>) -> Option<Beside> {
        let candidate = self.extensions.candidate(class)?;
        if candidate.stopped().is_some() {
            return None;
        }
        let shadow = self.shadow(&candidate)?;
        Some(Beside { shadow, config: config.cloned().map(Arc::new) })
    }

    fn shadow(&self, candidate: &Arc<Candidate>) -> Option<Arc<Shadow>> {
        let mut all = self.all.lock();
        if let Some(shadow) = all.get(&candidate.id()) {
            return Some(Arc::clone(shadow));
        }
        let shadow = match Shadow::start(Arc::clone(candidate), self.share, Arc::clone(&self.active)) {
            Ok(shadow) => shadow,
            Err(error) => {
                warn!(class = %candidate.class(), %error, "failed to start the shadow thread; the candidate evaluates no messages");
                return None;
            }
        };
        all.insert(candidate.id(), Arc::clone(&shadow));
        drop(all);
        // The candidate may have been removed since the registry lookup.
        self.end_those_gone();
        Some(shadow)
    }

    fn end_those_gone(&self) {
        let is_there = |candidate: &Candidate| {
            self.extensions.candidate(candidate.class()).is_some_and(|now| now.id() == candidate.id())
        };
        self.all.lock().retain(|_, shadow| {
            let stays = is_there(&shadow.candidate);
            if !stays {
                shadow.end();
            }
            stays
        });
    }
}

impl Drop for Shadows {
    fn drop(&mut self) {
        self.all.lock().values().for_each(|shadow| shadow.end());
    }
}

impl Shadow {
    fn start(candidate: Arc<Candidate>, share: u32, active: Arc<AtomicUsize>) -> std::io::Result<Arc<Self>> {
        let (queue, jobs) = bounded(MAX_WAITING);
        let shadow = Arc::new(Self {
            candidate,
            queue: Mutex::new(Some(queue)),
            ended: AtomicBool::new(false),
            waiting_bytes: AtomicUsize::new(0),
            pace: Pace::new(share),
            active,
            skipped: AtomicU64::new(0),
            seen: Mutex::default(),
        });
        let this = Arc::clone(&shadow);
        let thread = std::thread::Builder::new().name("weir-shadow".to_owned());
        thread.spawn(move || aside(|| this.work(&jobs)))?;
        shadow.active.fetch_add(1, Ordering::Relaxed);
        Ok(shadow)
    }

    /// Stops evaluation and discards the queued batches.
    fn end(&self) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.active.fetch_sub(1, Ordering::Relaxed);
        }
        *self.queue.lock() = None;
    }

    /// Returns whether another batch can be queued. If not, counts its messages as skipped.
    fn has_room(&self, messages: usize) -> bool {
        if self.ended.load(Ordering::Relaxed) {
            return false;
        }
        let waiting = self.waiting_bytes.load(Ordering::Relaxed);
        let room = waiting < MAX_WAITING_BYTES && !self.pace.is_spent();
        if !room {
            self.skip(messages);
        }
        room
    }

    fn skip(&self, messages: usize) {
        self.skipped.fetch_add(messages as u64, Ordering::Relaxed);
    }

    /// Queues a batch, or skips it if the queue is full.
    fn take(&self, asked: Asked, messages: Arc<dyn Viewable + Send + Sync>) {
        let (bytes, count) = (messages.bytes(), asked.said.len());
        self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let queue = self.queue.lock();
        let taken = queue.as_ref().map(|queue| queue.try_send(Job { asked, messages }).is_ok());
        drop(queue);
        if taken != Some(true) {
            self.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        if taken == Some(false) {
            self.skip(count);
        }
    }

    /// Main loop of the shadow thread.
    fn work(&self, jobs: &Receiver<Job>) {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            warn!(class = %self.candidate.class(), %error, "failed to lower the priority of the shadow thread");
        }
        let mut asker = Asker::new(Arc::clone(&self.candidate));
        while let Ok(Job { asked, messages }) = jobs.recv() {
            if self.ended.load(Ordering::Relaxed) {
                return;
            }
            let began = thread_cpu_time();
            // Shadow results do not affect delivery, so partial state after a panic is harmless.
            let judged = catch_unwind(AssertUnwindSafe(|| self.judge(&mut asker, &asked, &*messages)));
            if let Err(panic) = judged {
                error!(class = %self.candidate.class(), panic = panic_text(&*panic), "shadow thread panicked");
                self.candidate.stop(format!("evaluation panicked: {}", panic_text(&*panic)));
            }
            self.waiting_bytes.fetch_sub(messages.bytes(), Ordering::Relaxed);
            self.pace.spend(thread_cpu_time().saturating_sub(began), self.active.load(Ordering::Relaxed));
            if let Some(reason) = self.candidate.stopped() {
                let (class, version) = (self.candidate.class(), self.candidate.version());
                warn!(%class, version, reason, "candidate stopped; the active version is unaffected");
                self.end();
                return;
            }
        }
    }

    fn judge(&self, asker: &mut Asker, asked: &Asked, messages: &dyn Viewable) {
        let rows: Vec<u32> = asked.said.iter().map(|(row, _)| *row).collect();
        let answered = asker.ask(asked.beside.config.as_deref(), messages, &rows);
        let mut seen = self.seen.lock();
        seen.cost(asked.said.len(), asked.took, answered.took);
        for ((row, said), answer) in asked.said.iter().zip(&answered.answers) {
            // The comparison retains the latest differences for status queries.
            let _kept = seen.compare(*said, answer, || messages.place(*row));
        }
        asker.stop_if_due();
    }
}

impl Beside {
    /// Records the active filter's verdicts, if the candidate has capacity for the batch.
    pub(crate) fn asked(
        &self,
        said: impl ExactSizeIterator<Item = (u32, Option<Said>)>,
        took: Duration,
    ) -> Option<Asked> {
        if !self.shadow.has_room(said.len()) {
            return None;
        }
        // A message that was not evaluated has no verdict.
        let said = said.filter_map(|(row, said)| Some((row, said?))).collect();
        Some(Asked { beside: self.clone(), said, took })
    }
}

impl Asked {
    /// Drops the verdicts from row `end` onwards.
    pub(crate) fn end_at(&mut self, end: u32) {
        self.said.retain(|(row, _)| *row < end);
    }

    /// Queues the messages for the candidate without blocking.
    pub fn offer(self, messages: &Arc<dyn Viewable + Send + Sync>) {
        let shadow = Arc::clone(&self.beside.shadow);
        shadow.take(self, Arc::clone(messages));
    }
}
