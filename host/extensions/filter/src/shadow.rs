//! Shadow mode: a candidate version re-evaluates the messages of the active version, without affecting
//! delivery.
//!
//! While a class has a candidate, each batch that the active version evaluates is offered to the candidate,
//! as the verdicts and a reference to the messages. The candidate has its own low-priority thread, which
//! decodes the messages again, evaluates them on its own instances and compares the verdicts. Delivery never
//! waits for it. If the thread falls behind or has used its CPU budget, the messages are skipped and counted.
//!
//! Submodules: comparison results (`comparison`), the CPU budget (`cpu_throttle`), calls to the
//! candidate (`evaluate`), and comparison over stored messages (`replay`).

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{error, warn};
use weir_model::{ComparedVersion, Diff};
use weir_registry::{Candidate, Reader, Registry, Snapshot};
use weir_runtime::in_shadow_mode;
use weir_types::clock::thread_cpu_time;
use weir_types::{ClassName, Field, Messages, Rewrite, Verdict};

mod comparison;
mod cpu_throttle;
mod evaluate;
mod replay;
#[cfg(test)]
mod tests;

pub use replay::ShadowReplay;

use comparison::Comparison;
use cpu_throttle::CpuThrottle;
use evaluate::CandidateEvaluator;
use weir_tasks::panic_text;

use crate::call::RowResult;
use crate::rewrites::Rewrites;

/// Maximum number of batches queued for one candidate. Further ones are skipped and counted.
const MAX_QUEUED_BATCHES: usize = 64;

/// Maximum bytes of messages queued for one candidate. The first batch is admitted regardless of its size.
const MAX_QUEUED_BYTES: usize = 4 << 20;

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
    fn view(&self, fields: &Arc<[Field]>, evaluate: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String>;

    /// Identifies the message in a row.
    fn location(&self, row: u32) -> MessageLocation;
}

/// Identifies a message in reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageLocation {
    /// The topic name, including the partition.
    pub topic: String,
    /// The subscription that the message was evaluated for, if any.
    pub subscription: Option<String>,
    /// The message ID, in the format of the protocol's clients.
    pub id: String,
}

/// The candidates that run in shadow mode, each compared with the active version of its class.
pub struct Shadows {
    extensions: Arc<Registry>,
    /// CPU budget of all candidates together, in millionths of one CPU.
    cpu_ppm: u32,
    /// By [`Candidate::id`]. Locked briefly for chain lookups and status queries.
    all: Mutex<HashMap<u64, Arc<Shadow>>>,
    /// Number of candidates that share the CPU budget.
    running: Arc<AtomicUsize>,
}

/// One running shadow candidate.
pub(crate) struct Shadow {
    candidate: Arc<Candidate>,
    /// `None` once the shadow has ended. Locked briefly.
    queue: Mutex<Option<Sender<Job>>>,
    ended: AtomicBool,
    queued_bytes: AtomicUsize,
    throttle: CpuThrottle,
    running: Arc<AtomicUsize>,
    /// Messages that the active version evaluated and the candidate skipped to stay within its limits.
    skipped: AtomicU64,
    /// Locked once per batch by the shadow thread, and by status queries.
    comparison: Mutex<Comparison>,
}

/// A chain's handle to a filter's shadow candidate.
#[derive(Clone)]
pub(crate) struct ShadowHandle {
    shadow: Arc<Shadow>,
    /// The binding's own configuration.
    config: Option<Arc<Value>>,
    /// The state from which the active version has its tables, and on whose behalf it reads them.
    tables: Option<Arc<(Snapshot, Reader)>>,
}

/// The active filter's verdicts for one batch, to be offered to its candidate along with the messages.
pub struct ShadowBatch {
    handle: ShadowHandle,
    /// Each with its row, and for a transform with its changes.
    verdicts: Vec<(u32, Verdict, Option<Rewrite>)>,
    /// What earlier transforms had changed. The candidate must not see more than the active version.
    inputs: Rewrites,
    is_confidential: bool,
    took: Duration,
}

struct Job {
    batch: ShadowBatch,
    messages: Arc<dyn Viewable + Send + Sync>,
}

impl Shadows {
    /// Creates the shadow runner for a registry's candidates. `cpu_ppm` is their combined CPU budget, in
    /// millionths of one CPU.
    pub fn new(extensions: Arc<Registry>, cpu_ppm: u32) -> Arc<Self> {
        let shadows = Arc::new(Self { extensions, cpu_ppm, all: Mutex::default(), running: Arc::default() });
        let this = Arc::downgrade(&shadows);
        shadows.extensions.on_change(move || {
            if let Some(shadows) = this.upgrade() {
                shadows.end_removed();
            }
        });
        shadows
    }

    pub(crate) fn extensions(&self) -> &Arc<Registry> {
        &self.extensions
    }

    /// Returns the combined CPU budget of all candidates, in millionths of one CPU.
    pub fn cpu_ppm(&self) -> u32 {
        self.cpu_ppm
    }

    /// Returns the comparison for a class's candidate, or `None` if it has no candidate.
    pub fn diff(&self, class: &ClassName) -> Option<Diff> {
        let candidate = self.extensions.candidate(class)?;
        let active = self.extensions.info(class)?.summary;
        let shadow = self.all.lock().get(&candidate.id()).cloned();
        let active = ComparedVersion { version: active.version, sha256: active.sha256 };
        Some(match shadow {
            Some(shadow) => {
                // Hold the lock while reading the candidate's state, so that the state is consistent with the
                // comparison.
                let comparison = shadow.comparison.lock();
                comparison.clone().into_diff(active, &candidate, shadow.skipped.load(Ordering::Relaxed))
            }
            // No message has been evaluated since the candidate was registered.
            None => Comparison::default().into_diff(active, &candidate, 0),
        })
    }

    /// Returns the comparisons of all candidates.
    pub fn diffs(&self) -> Vec<Diff> {
        let with_candidate =
            self.extensions.list().into_iter().filter(|extension| extension.candidate.is_some());
        with_candidate.filter_map(|extension| self.diff(&extension.key.class)).collect()
    }

    /// Returns a handle to a class's candidate, for a binding with the given configuration. The first call
    /// starts the candidate's thread.
    pub(crate) fn handle_for(&self, class: &ClassName, config: Option<&Value>) -> Option<ShadowHandle> {
        let candidate = self.extensions.candidate(class)?;
        if candidate.stopped().is_some() {
            return None;
        }
        let shadow = self.shadow(&candidate)?;
        Some(ShadowHandle { shadow, config: config.cloned().map(Arc::new), tables: None })
    }

    fn shadow(&self, candidate: &Arc<Candidate>) -> Option<Arc<Shadow>> {
        let mut all = self.all.lock();
        if let Some(shadow) = all.get(&candidate.id()) {
            return Some(Arc::clone(shadow));
        }
        let shadow = match Shadow::start(Arc::clone(candidate), self.cpu_ppm, Arc::clone(&self.running)) {
            Ok(shadow) => shadow,
            Err(error) => {
                warn!(class = %candidate.class(), %error, "failed to start the shadow thread; the candidate evaluates no messages");
                return None;
            }
        };
        all.insert(candidate.id(), Arc::clone(&shadow));
        drop(all);
        // The candidate may have been removed since the registry lookup.
        self.end_removed();
        Some(shadow)
    }

    fn end_removed(&self) {
        let is_registered = |candidate: &Candidate| {
            self.extensions.candidate(candidate.class()).is_some_and(|now| now.id() == candidate.id())
        };
        for (_, shadow) in self.all.lock().extract_if(|_, shadow| !is_registered(&shadow.candidate)) {
            shadow.end();
        }
    }
}

impl Drop for Shadows {
    fn drop(&mut self) {
        self.all.lock().values().for_each(|shadow| shadow.end());
    }
}

impl Shadow {
    fn start(
        candidate: Arc<Candidate>,
        cpu_ppm: u32,
        running: Arc<AtomicUsize>,
    ) -> std::io::Result<Arc<Self>> {
        let (queue, jobs) = bounded(MAX_QUEUED_BATCHES);
        let shadow = Arc::new(Self {
            candidate,
            queue: Mutex::new(Some(queue)),
            ended: AtomicBool::new(false),
            queued_bytes: AtomicUsize::new(0),
            throttle: CpuThrottle::new(cpu_ppm),
            running,
            skipped: AtomicU64::new(0),
            comparison: Mutex::default(),
        });
        let this = Arc::clone(&shadow);
        let thread = std::thread::Builder::new().name("weir-shadow".to_owned());
        thread.spawn(move || in_shadow_mode(|| this.work(&jobs)))?;
        shadow.running.fetch_add(1, Ordering::Relaxed);
        Ok(shadow)
    }

    /// Stops evaluation and discards the queued batches.
    fn end(&self) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.running.fetch_sub(1, Ordering::Relaxed);
        }
        *self.queue.lock() = None;
    }

    /// Returns whether another batch can be queued. If not, counts its messages as skipped.
    fn has_capacity(&self, messages: usize) -> bool {
        if self.ended.load(Ordering::Relaxed) {
            return false;
        }
        let waiting = self.queued_bytes.load(Ordering::Relaxed);
        let has_capacity = waiting < MAX_QUEUED_BYTES && self.throttle.delay().is_zero();
        if !has_capacity {
            self.skip(messages);
        }
        has_capacity
    }

    fn skip(&self, messages: usize) {
        self.skipped.fetch_add(messages as u64, Ordering::Relaxed);
    }

    fn work(&self, jobs: &Receiver<Job>) {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            warn!(class = %self.candidate.class(), %error, "failed to lower the priority of the shadow thread");
        }
        let mut evaluator = CandidateEvaluator::new(Arc::clone(&self.candidate));
        while let Ok(Job { batch, messages }) = jobs.recv() {
            if self.ended.load(Ordering::Relaxed) {
                return;
            }
            let start = thread_cpu_time();
            // Shadow results do not affect delivery, so partial state after a panic is harmless.
            let result = catch_unwind(AssertUnwindSafe(|| self.evaluate(&mut evaluator, &batch, &*messages)));
            if let Err(panic) = result {
                error!(class = %self.candidate.class(), panic = panic_text(&*panic), "shadow thread panicked");
                self.candidate.stop(format!("evaluation panicked: {}", panic_text(&*panic)));
            }
            self.queued_bytes.fetch_sub(messages.bytes() + batch.bytes(), Ordering::Relaxed);
            self.throttle
                .spend(thread_cpu_time().saturating_sub(start), self.running.load(Ordering::Relaxed));
            if let Some(reason) = self.candidate.stopped() {
                let (class, version) = (self.candidate.class(), self.candidate.version());
                warn!(%class, version, sha256 = self.candidate.sha256(), reason, "candidate stopped; the active version is unaffected");
                self.end();
                return;
            }
        }
    }

    fn evaluate(&self, evaluator: &mut CandidateEvaluator, batch: &ShadowBatch, messages: &dyn Viewable) {
        let rows: Vec<u32> = batch.verdicts.iter().map(|(row, ..)| *row).collect();
        evaluator.set_confidential(batch.is_confidential);
        let (results, took) = evaluator.evaluate(&batch.handle, (messages, &batch.inputs), &rows);
        let mut comparison = self.comparison.lock();
        comparison.record_cost(batch.verdicts.len(), batch.took, took);
        for ((row, verdict, rewrite), result) in batch.verdicts.iter().zip(&results) {
            // The comparison retains the latest differences for status queries.
            let _difference =
                comparison.compare((*verdict, rewrite.as_ref()), result, || messages.location(*row));
        }
        evaluator.stop_if_due();
    }
}

impl ShadowHandle {
    /// Lets the candidate read the same versions of tables as the active version.
    pub(crate) fn reading(self, classes: &Snapshot, reader: Reader) -> Self {
        Self { tables: Some(Arc::new((classes.clone(), reader))), ..self }
    }

    /// Records the active filter's verdicts, if the candidate has capacity for the batch.
    pub(crate) fn record(
        &self,
        (inputs, is_confidential): (&Rewrites, bool),
        rows: &[u32],
        results: &[RowResult],
        took: Duration,
    ) -> Option<ShadowBatch> {
        if !self.shadow.has_capacity(results.len()) {
            return None;
        }
        // A message that was not evaluated has no verdict.
        let verdict =
            |(row, result): (&u32, &RowResult)| Some((*row, result.to_verdict()?, result.rewrite().cloned()));
        let verdicts = rows.iter().zip(results).filter_map(verdict).collect();
        Some(ShadowBatch { handle: self.clone(), verdicts, inputs: inputs.clone(), is_confidential, took })
    }
}

impl ShadowBatch {
    /// Returns the size of the changes that it holds.
    fn bytes(&self) -> usize {
        let size = |(row, _, rewrite): &(u32, Verdict, Option<Rewrite>)| {
            self.inputs.of(*row as usize).size() + rewrite.as_ref().map_or(0, Rewrite::size)
        };
        self.verdicts.iter().map(size).sum()
    }

    /// Drops the verdicts from row `end` onwards.
    pub(crate) fn end_at(&mut self, end: u32) {
        self.verdicts.retain(|(row, ..)| *row < end);
    }

    /// Queues the messages for the candidate without blocking, or skips them if the queue is full.
    pub fn offer(self, messages: &Arc<dyn Viewable + Send + Sync>) {
        let shadow = Arc::clone(&self.handle.shadow);
        let (bytes, count) = (messages.bytes() + self.bytes(), self.verdicts.len());
        shadow.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let job = Job { batch: self, messages: Arc::clone(messages) };
        let queued = shadow.queue.lock().as_ref().map(|queue| queue.try_send(job).is_ok());
        if queued != Some(true) {
            shadow.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        if queued == Some(false) {
            shadow.skip(count);
        }
    }
}
