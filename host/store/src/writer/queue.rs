//! The write queue, which collects appends into groups for the writer thread.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Writer;
use super::bulk::Returned;
use crate::disk::Durability;
use crate::entries::{Appended, Series, TopicId};
use crate::health::Health;
use crate::store::StoreError;
use crate::traffic::Traffic;

/// Maximum total size of queued and in-flight entries. A larger entry is accepted only if the queue is empty.
pub(crate) const MAX_HELD_BYTES: usize = 128 << 20;
/// Maximum number of queued and in-flight entries.
pub(crate) const MAX_HELD_ENTRIES: usize = 128 * 1024;
/// Size at which a group is closed. It bounds the data of one fsync, of which the engine holds a second copy.
const GROUP_BYTES: usize = 8 << 20;
/// Number of entries at which a group is closed.
const GROUP_ENTRIES: usize = 8 * 1024;
/// If more appends are expected, a group waits for the duration of the last sync divided by this number.
const GATHER_PART: u32 = 8;
/// Upper limit on that wait.
const LONGEST_GATHER: Duration = Duration::from_millis(5);
/// How long a group waits if appends are not synced. Each group is a separate write.
const UNSYNCED_GATHER: Duration = Duration::from_micros(100);
/// Delay after which cursors and unsynced appends are synced. [`crate::Records::put_cursor`] promises one
/// second.
const SYNC_WITHIN: Duration = Duration::from_millis(500);

/// A request to append one entry.
pub(crate) struct Append {
    pub(crate) series: Series,
    pub(crate) topic: TopicId,
    pub(crate) bytes: Bytes,
    pub(crate) messages: u32,
    pub(crate) done: Appended,
}

/// An operation that runs on the writer thread between two groups.
pub(crate) type Task = Box<dyn FnOnce(&mut Writer) + Send>;

enum Job {
    Append(Append),
    Run(Task),
}

pub(super) enum Work {
    Group {
        appends: Vec<Append>,
        durability: Durability,
        /// Deadline for syncing earlier commits. This group's sync may satisfy it.
        sync_at: Option<Instant>,
    },
    /// A bulk write has finished. Its topic is held until [`WriteQueue::release_held`].
    Returned(Returned),
    Run(Task),
    Sync,
    /// Reopen the engine after a failure, even if there are no writes.
    Recover,
    Stop,
}

#[derive(Default)]
struct Waiting {
    /// Whether each group is synced before it is acknowledged.
    sync_appends: bool,
    jobs: VecDeque<Job>,
    /// The topic with a bulk write in progress, and its appends that have arrived since.
    held: Option<(TopicId, Vec<Append>)>,
    returned: Option<Returned>,
    /// Number and total size of queued and in-flight entries.
    entries: usize,
    bytes: usize,
    /// Deadline for syncing the commits that have not been synced yet.
    sync_at: Option<Instant>,
    closing: bool,
    /// Number of tasks in `jobs`.
    tasks: usize,
    /// The number of entries expected soon (those queued when the last group was acknowledged, plus one for
    /// each entry of that group), and how long to wait for them.
    expected: (usize, Duration),
    /// The number of jobs that the writer is waiting for. It is not woken for fewer.
    wanted: usize,
}

/// The writer's queue, bounded by [`MAX_PENDING_BYTES`] and [`MAX_PENDING_ENTRIES`].
pub(crate) struct Queue {
    /// Held only for a push or a pop. Nothing is written or called while it is held, except `health`.
    waiting: Mutex<Waiting>,
    changed: Condvar,
    health: Arc<Health>,
    /// Tracks durable appends.
    pub(crate) traffic: Arc<Traffic>,
}

impl Queue {
    pub(crate) fn new(health: Arc<Health>, sync_appends: bool) -> Self {
        let waiting = Mutex::new(Waiting { sync_appends, ..Waiting::default() });
        Self { waiting, changed: Condvar::new(), health, traffic: Arc::default() }
    }

    /// Wakes the writer so that it checks when the next retry is due.
    pub(crate) fn look_again(&self) {
        // Take the lock, so that a writer that has just checked is already waiting.
        let _looked = self.waiting.lock();
        self.changed.notify_one();
    }

    /// Queues an append, or rejects it by calling its callback immediately.
    pub(crate) fn push(&self, append: Append) {
        let mut waiting = self.waiting.lock();
        let bytes = waiting.bytes.saturating_add(append.bytes.len());
        let full = bytes > MAX_HELD_BYTES || waiting.entries >= MAX_HELD_ENTRIES;
        let refusal = if waiting.closing {
            StoreError::Closed
        } else if append.series.has_ended() {
            self.health.paused().map_or(StoreError::AfterFailure, StoreError::Paused)
        } else if full && waiting.entries > 0 {
            StoreError::Busy { entries: waiting.entries, bytes: waiting.bytes }
        } else {
            waiting.bytes = bytes;
            waiting.entries += 1;
            if let Some((_, held)) = waiting.held.as_mut().filter(|(topic, _)| *topic == append.topic) {
                return held.push(append);
            }
            waiting.jobs.push_back(Job::Append(append));
            let is_enough = waiting.jobs.len() >= waiting.wanted;
            drop(waiting);
            if is_enough {
                self.changed.notify_one();
            }
            return;
        };
        // End the sequence under the lock, so that its next append is rejected.
        append.series.end();
        drop(waiting);
        (append.done)(Err(refusal));
    }

    pub(crate) fn run(&self, task: Task) {
        let mut waiting = self.waiting.lock();
        waiting.jobs.push_back(Job::Run(task));
        waiting.tasks += 1;
        waiting.wanted = 0;
        drop(waiting);
        self.changed.notify_one();
    }

    pub(crate) fn sync_soon(&self) {
        self.sync_by(Instant::now() + SYNC_WITHIN);
    }

    pub(super) fn sync_by(&self, deadline: Instant) {
        let mut waiting = self.waiting.lock();
        if waiting.sync_at.is_none_or(|at| deadline < at) {
            waiting.sync_at = Some(deadline);
            drop(waiting);
            self.changed.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        self.waiting.lock().closing = true;
        self.changed.notify_one();
    }

    pub(super) fn next(&self) -> Work {
        let mut waiting = self.waiting.lock();
        loop {
            if let Some(returned) = waiting.returned.take() {
                return Work::Returned(returned);
            }
            let is_over = waiting.closing && waiting.jobs.is_empty() && waiting.held.is_none();
            if waiting.sync_at.take_if(|at| is_over || *at <= Instant::now()).is_some() {
                return Work::Sync;
            }
            if let Some(Job::Append(_)) = waiting.jobs.front() {
                self.gather(&mut waiting);
            }
            // A task must not run while a bulk write is in progress.
            let may_run = waiting.held.is_none();
            match waiting.jobs.pop_front_if(|job| may_run || matches!(job, Job::Append(_))) {
                Some(Job::Run(task)) => {
                    waiting.tasks -= 1;
                    return Work::Run(task);
                }
                Some(Job::Append(first)) => return waiting.group(first),
                None => {}
            }
            if is_over {
                return Work::Stop;
            }
            let retry_at = self.health.retry_at();
            if retry_at.is_some_and(|at| at <= Instant::now()) {
                return Work::Recover;
            }
            match waiting.sync_at.into_iter().chain(retry_at).min() {
                Some(at) => drop(self.changed.wait_until(&mut waiting, at)),
                None => self.changed.wait(&mut waiting),
            }
        }
    }

    /// Briefly waits for the producers that were just acknowledged to send again. Otherwise the first would
    /// get a sync of its own, and the rest would wait for that sync and the next.
    fn gather(&self, waiting: &mut MutexGuard<'_, Waiting>) {
        let (entries, worth) = waiting.expected;
        if waiting.jobs.len() >= entries || waiting.tasks > 0 || waiting.bytes >= GROUP_BYTES {
            return;
        }
        let until = Instant::now() + worth;
        waiting.wanted = entries;
        while waiting.jobs.len() < waiting.wanted
            && !waiting.closing
            && !self.changed.wait_until(waiting, until).timed_out()
        {}
        waiting.wanted = 0;
    }

    /// Starts holding back a topic's appends, unless another topic is held or a task is queued. Returns
    /// whether it did.
    pub(super) fn hold(&self, topic: TopicId) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.held.is_some() || waiting.tasks > 0 {
            return false;
        }
        let mut held = Vec::new();
        for job in mem::take(&mut waiting.jobs) {
            match job {
                Job::Append(append) if append.topic == topic => held.push(append),
                other => waiting.jobs.push_back(other),
            }
        }
        waiting.held = Some((topic, held));
        true
    }

    /// Passes the result of a bulk write to the main writer.
    pub(super) fn hand_back(&self, returned: Returned) {
        self.waiting.lock().returned = Some(returned);
        self.changed.notify_one();
    }

    /// Moves the held appends to the front of the queue.
    pub(super) fn let_on(&self) {
        let mut waiting = self.waiting.lock();
        for append in waiting.held.take().into_iter().flat_map(|(_, held)| held).rev() {
            waiting.jobs.push_front(Job::Append(append));
        }
    }

    /// Records that `entries` appends are about to be acknowledged. `sync` is the duration of their sync, if
    /// they had one.
    pub(super) fn expect_again(&self, entries: usize, sync: Option<Duration>) {
        let mut waiting = self.waiting.lock();
        let worth = sync.map_or(UNSYNCED_GATHER, |sync| (sync / GATHER_PART).min(LONGEST_GATHER));
        waiting.expected = ((entries + waiting.jobs.len()).min(GROUP_ENTRIES), worth);
    }

    /// Releases the capacity of a completed group.
    pub(super) fn give_back(&self, entries: usize, bytes: usize) {
        let mut waiting = self.waiting.lock();
        waiting.entries -= entries;
        waiting.bytes -= bytes;
    }
}

impl Waiting {
    /// Builds a group from `first` and the following appends that fit into one batch.
    fn group(&mut self, first: Append) -> Work {
        let mut bytes = first.bytes.len();
        let mut appends = vec![first];
        while bytes < GROUP_BYTES && appends.len() < GROUP_ENTRIES {
            match self.jobs.pop_front() {
                Some(Job::Append(append)) => {
                    bytes += append.bytes.len();
                    appends.push(append);
                }
                Some(task) => {
                    self.jobs.push_front(task);
                    break;
                }
                None => break,
            }
        }
        let durability = if self.sync_appends { Durability::Machine } else { Durability::Process };
        Work::Group { appends, durability, sync_at: self.sync_at.take() }
    }
}
