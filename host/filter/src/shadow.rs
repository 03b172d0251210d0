//! Candidates at work: they judge again what was judged, beside, and change nothing.
//!
//! While a class has a candidate, each batch that its version in force has judged is offered to it: what was
//! said, and the messages, by reference. The candidate has a thread of its own, behind everything else, which
//! opens the messages again, has them judged by instances of its own and compares the two. Whoever delivers
//! waits for nothing: when the thread is behind, or has had its share of a processor, the messages are counted
//! as skipped and forgotten.
//!
//! In `shadow/`: what is compared and told (`comparison`, `costs`), the share of a processor (`pace`), the asking
//! of a candidate (`beside`), and the same over messages that are stored (`rehearsal`).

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

/// How many batches may wait for one candidate …
const MAX_WAITING: usize = 64;

/// … and how many bytes of messages they may hold, after the first.
const MAX_WAITING_BYTES: usize = 4 << 20;

/// How far the threads of candidates stand back when the processors are busy (`nice`): a third of what others
/// get. Further back, a deadline, which goes by the clock, would be missed by waiting for a processor.
const NICE: i32 = 5;

/// Messages of which a view can be made at any time, with any fields.
pub trait Viewable {
    /// How many bytes they hold: what waits for a candidate is bounded by that.
    fn bytes(&self) -> usize;

    /// Opens them and hands a view of them to `judge`, once: rows as they were when they were judged.
    ///
    /// # Errors
    /// When they cannot be opened.
    fn view(&self, fields: &Arc<[Field]>, judge: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String>;

    /// Which message a row is.
    fn place(&self, row: u32) -> Place;
}

/// A message, as people name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The topic that it lies in, partition and all.
    pub topic: String,
    /// The subscription that it was judged for, if it was for one.
    pub subscription: Option<String>,
    /// Its id, as the protocol's clients write it.
    pub id: String,
}

/// The candidates that judge, each beside the version in force of its class.
pub struct Shadows {
    extensions: Arc<Extensions>,
    /// What all of them may have of one processor, in millionths.
    share: u32,
    /// By [`Candidate::id`]. Locked for moments, by whoever looks a chain up or asks how it stands.
    all: Mutex<HashMap<u64, Arc<Shadow>>>,
    /// How many have a share.
    active: Arc<AtomicUsize>,
}

/// One candidate that judges.
pub(crate) struct Shadow {
    candidate: Arc<Candidate>,
    /// Taken once it has ended. Locked for moments.
    queue: Mutex<Option<Sender<Job>>>,
    ended: AtomicBool,
    waiting_bytes: AtomicUsize,
    pace: Pace,
    active: Arc<AtomicUsize>,
    /// Messages that the version in force judged, and this one did not, to keep within its bounds.
    skipped: AtomicU64,
    /// Locked by its thread once a batch, and by who asks.
    seen: Mutex<Comparison>,
}

/// A filter's candidate, as a chain calls it.
#[derive(Clone)]
pub(crate) struct Beside {
    shadow: Arc<Shadow>,
    /// The binding's own configuration.
    config: Option<Arc<Value>>,
}

/// What a filter said of the messages of a batch: to be offered, with the messages, to its candidate.
pub struct Asked {
    beside: Beside,
    said: Vec<(u32, Said)>,
    took: Duration,
}

/// A batch that waits for a candidate.
struct Job {
    asked: Asked,
    messages: Arc<dyn Viewable + Send + Sync>,
}

impl Shadows {
    /// For the candidates of this table. `share` is what all of them together may have of one processor, in
    /// millionths.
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

    /// The table whose candidates they are.
    pub(crate) fn extensions(&self) -> &Arc<Extensions> {
        &self.extensions
    }

    /// What all candidates together may have of one processor, in millionths.
    pub fn share(&self) -> u32 {
        self.share
    }

    /// How the candidate of a class compares; `None` if there is none.
    pub fn diff(&self, class: &ClassName) -> Option<Diff> {
        let candidate = self.extensions.candidate(class)?;
        let in_force = self.extensions.info(class)?;
        let shadow = self.all.lock().get(&candidate.id()).cloned();
        let in_force = Contender { version: in_force.version, sha256: in_force.sha256 };
        Some(match shadow {
            Some(shadow) => {
                // Locked until it is known whether the candidate was stopped for what is seen.
                let seen = shadow.seen.lock();
                seen.clone().told(in_force, &candidate, shadow.skipped.load(Ordering::Relaxed))
            }
            // Nothing has been judged since it came.
            None => Comparison::default().told(in_force, &candidate, 0),
        })
    }

    /// How all candidates compare.
    pub fn diffs(&self) -> Vec<Diff> {
        let with_one = self.extensions.list().into_iter().filter(|extension| extension.candidate.is_some());
        with_one.filter_map(|extension| self.diff(&extension.class)).collect()
    }

    /// The candidate of a class, for a binding that brings this configuration or none. Starts its thread, if
    /// this is the first one to ask.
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
                warn!(class = %candidate.class(), %error, "no thread for a candidate; it does not judge");
                return None;
            }
        };
        all.insert(candidate.id(), Arc::clone(&shadow));
        drop(all);
        // It may have gone between the two looks at the table.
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

    /// Nothing more is judged; what waits is forgotten.
    fn end(&self) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.active.fetch_sub(1, Ordering::Relaxed);
        }
        *self.queue.lock() = None;
    }

    /// Whether one more batch may come, of so many messages; they are counted if not.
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

    /// Queues a batch, unless there is no place.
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

    /// Its thread.
    fn work(&self, jobs: &Receiver<Job>) {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            warn!(class = %self.candidate.class(), %error, "a candidate's thread does not stand back");
        }
        let mut asker = Asker::new(Arc::clone(&self.candidate));
        while let Ok(Job { asked, messages }) = jobs.recv() {
            if self.ended.load(Ordering::Relaxed) {
                return;
            }
            let began = thread_cpu_time();
            // It judges for nobody: what is half done is nothing that anybody sees.
            let judged = catch_unwind(AssertUnwindSafe(|| self.judge(&mut asker, &asked, &*messages)));
            if let Err(panic) = judged {
                error!(class = %self.candidate.class(), panic = panic_text(&*panic), "a candidate's thread panicked");
                self.candidate.stop(format!("judging it panicked: {}", panic_text(&*panic)));
            }
            self.waiting_bytes.fetch_sub(messages.bytes(), Ordering::Relaxed);
            self.pace.spend(thread_cpu_time().saturating_sub(began), self.active.load(Ordering::Relaxed));
            if let Some(reason) = self.candidate.stopped() {
                let (class, version) = (self.candidate.class(), self.candidate.version());
                warn!(%class, version, reason, "candidate stopped; what is in force goes on");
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
            // The last differences are kept there, for who asks.
            let _kept = seen.compare(*said, answer, || messages.place(*row));
        }
        asker.stop_if_due();
    }
}

impl Beside {
    /// Notes what the filter said, if the candidate has room for it.
    pub(crate) fn asked(
        &self,
        said: impl ExactSizeIterator<Item = (u32, Option<Said>)>,
        took: Duration,
    ) -> Option<Asked> {
        if !self.shadow.has_room(said.len()) {
            return None;
        }
        // Of a message that was not reached, nothing was said.
        let said = said.filter_map(|(row, said)| Some((row, said?))).collect();
        Some(Asked { beside: self.clone(), said, took })
    }
}

impl Asked {
    /// Leaves out what was said of the messages from `end` on.
    pub(crate) fn end_at(&mut self, end: u32) {
        self.said.retain(|(row, _)| *row < end);
    }

    /// Hands the messages to the candidate, and does not wait for it.
    pub fn offer(self, messages: &Arc<dyn Viewable + Send + Sync>) {
        let shadow = Arc::clone(&self.beside.shadow);
        shadow.take(self, Arc::clone(messages));
    }
}
