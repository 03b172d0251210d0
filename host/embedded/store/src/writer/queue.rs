//! The write queue, which collects appends into groups for the writer thread.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use weir_bucket::IoThrottle;

use super::{BulkResult, Writer};
use crate::engine::Durability;
use crate::entries::TopicId;
use crate::entry_log::{AppendCallback, AppendSequence};
use crate::error::StoreError;
use crate::health::Health;

/// Maximum total size of queued and in-flight entries. A larger entry is accepted only if the queue is empty.
pub(crate) const MAX_PENDING_BYTES: usize = 128 << 20;
/// Maximum number of queued and in-flight entries.
pub(crate) const MAX_PENDING_ENTRIES: usize = 128 * 1024;
/// Size at which a group is closed. It bounds the data of one fsync, of which the engine holds a second copy.
const MAX_GROUP_BYTES: usize = 8 << 20;
/// Number of entries at which a group is closed.
const MAX_GROUP_ENTRIES: usize = 8 * 1024;
/// If more appends are expected, a group waits for the duration of the last sync divided by this number.
const GATHER_SYNC_DIVISOR: u32 = 8;
/// Upper limit on that wait.
const MAX_GATHER_DELAY: Duration = Duration::from_millis(5);
/// How long a group waits if appends are not synced. Each group is a separate write.
const UNSYNCED_GATHER_DELAY: Duration = Duration::from_micros(100);
/// Delay after which cursors and unsynced appends are synced. [`crate::Records::put_cursor`] promises one
/// second.
const SYNC_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Append {
    pub(crate) sequence: AppendSequence,
    pub(crate) topic: TopicId,
    pub(crate) bytes: Bytes,
    pub(crate) messages: u32,
    pub(crate) done: AppendCallback,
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
    BulkFinished(BulkResult),
    Run(Task),
    Sync,
    /// Reopen the engine after a failure, even if there are no writes.
    Recover,
    Stop,
}

#[derive(Default)]
struct QueueState {
    /// Whether each group is synced before it is acknowledged.
    sync_appends: bool,
    jobs: VecDeque<Job>,
    /// The topic with a bulk write in progress, and its appends that have arrived since.
    held: Option<(TopicId, Vec<Append>)>,
    bulk_result: Option<BulkResult>,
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
    wake_threshold: usize,
}

/// The writer's queue, bounded by [`MAX_PENDING_BYTES`] and [`MAX_PENDING_ENTRIES`].
pub(crate) struct WriteQueue {
    /// Held only for a push or a pop. Nothing is written or called while it is held, except `health`.
    state: Mutex<QueueState>,
    changed: Condvar,
    health: Arc<Health>,
    /// Tracks durable appends.
    pub(crate) throttle: Arc<IoThrottle>,
}

impl WriteQueue {
    pub(crate) fn new(health: Arc<Health>, sync_appends: bool) -> Self {
        let state = Mutex::new(QueueState { sync_appends, ..QueueState::default() });
        Self { state, changed: Condvar::new(), health, throttle: Arc::default() }
    }

    /// Wakes the writer so that it checks when the next retry is due.
    pub(crate) fn wake_writer(&self) {
        // Take the lock, so that a writer that has just checked is already waiting.
        let _guard = self.state.lock();
        self.changed.notify_one();
    }

    /// Queues an append, or rejects it by calling its callback immediately.
    pub(crate) fn push(&self, append: Append) {
        let mut state = self.state.lock();
        let bytes = state.bytes.saturating_add(append.bytes.len());
        let full = bytes > MAX_PENDING_BYTES || state.entries >= MAX_PENDING_ENTRIES;
        let rejection = if state.closing {
            StoreError::Closed
        } else if append.sequence.has_ended() {
            self.health.paused().map_or(StoreError::AfterFailure, StoreError::Paused)
        } else if full && state.entries > 0 {
            StoreError::Busy { entries: state.entries, bytes: state.bytes }
        } else {
            state.bytes = bytes;
            state.entries += 1;
            if let Some((_, held)) = state.held.as_mut().filter(|(topic, _)| *topic == append.topic) {
                return held.push(append);
            }
            state.jobs.push_back(Job::Append(append));
            let is_enough = state.jobs.len() >= state.wake_threshold;
            drop(state);
            if is_enough {
                self.changed.notify_one();
            }
            return;
        };
        // End the sequence under the lock, so that its next append is rejected.
        append.sequence.end();
        drop(state);
        (append.done)(Err(rejection));
    }

    pub(crate) fn run(&self, task: Task) {
        let mut state = self.state.lock();
        state.jobs.push_back(Job::Run(task));
        state.tasks += 1;
        state.wake_threshold = 0;
        drop(state);
        self.changed.notify_one();
    }

    pub(crate) fn sync_soon(&self) {
        self.sync_by(Instant::now() + SYNC_DELAY);
    }

    pub(super) fn sync_by(&self, deadline: Instant) {
        let mut state = self.state.lock();
        if state.sync_at.is_none_or(|at| deadline < at) {
            state.sync_at = Some(deadline);
            drop(state);
            self.changed.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        self.state.lock().closing = true;
        self.changed.notify_one();
    }

    pub(super) fn next(&self) -> Work {
        let mut state = self.state.lock();
        loop {
            if let Some(bulk_result) = state.bulk_result.take() {
                return Work::BulkFinished(bulk_result);
            }
            let is_drained = state.closing && state.jobs.is_empty() && state.held.is_none();
            if state.sync_at.take_if(|at| is_drained || *at <= Instant::now()).is_some() {
                return Work::Sync;
            }
            if let Some(Job::Append(_)) = state.jobs.front() {
                self.gather(&mut state);
            }
            // A task must not run while a bulk write is in progress.
            let may_run = state.held.is_none();
            match state.jobs.pop_front_if(|job| may_run || matches!(job, Job::Append(_))) {
                Some(Job::Run(task)) => {
                    state.tasks -= 1;
                    return Work::Run(task);
                }
                Some(Job::Append(first)) => return state.group(first),
                None => {}
            }
            if is_drained {
                return Work::Stop;
            }
            let retry_at = self.health.retry_at();
            if retry_at.is_some_and(|at| at <= Instant::now()) {
                return Work::Recover;
            }
            match state.sync_at.into_iter().chain(retry_at).min() {
                Some(at) => drop(self.changed.wait_until(&mut state, at)),
                None => self.changed.wait(&mut state),
            }
        }
    }

    /// Briefly waits for the producers that were just acknowledged to send again. Otherwise the first would
    /// get a sync of its own, and the rest would wait for that sync and the next.
    fn gather(&self, state: &mut MutexGuard<'_, QueueState>) {
        let (entries, delay) = state.expected;
        if state.jobs.len() >= entries || state.tasks > 0 || state.bytes >= MAX_GROUP_BYTES {
            return;
        }
        let deadline = Instant::now() + delay;
        state.wake_threshold = entries;
        while state.jobs.len() < state.wake_threshold
            && !state.closing
            && !self.changed.wait_until(state, deadline).timed_out()
        {}
        state.wake_threshold = 0;
    }

    /// Starts holding back a topic's appends, unless another topic is held or a task is queued. Returns
    /// whether it did.
    pub(super) fn hold(&self, topic: TopicId) -> bool {
        let mut state = self.state.lock();
        if state.held.is_some() || state.tasks > 0 {
            return false;
        }
        let mut held = Vec::new();
        for job in mem::take(&mut state.jobs) {
            match job {
                Job::Append(append) if append.topic == topic => held.push(append),
                other => state.jobs.push_back(other),
            }
        }
        state.held = Some((topic, held));
        true
    }

    /// Passes the result of a bulk write to the main writer.
    pub(super) fn finish_bulk(&self, bulk_result: BulkResult) {
        self.state.lock().bulk_result = Some(bulk_result);
        self.changed.notify_one();
    }

    /// Moves the held appends to the front of the queue.
    pub(super) fn release_held(&self) {
        let mut state = self.state.lock();
        for append in state.held.take().into_iter().flat_map(|(_, held)| held).rev() {
            state.jobs.push_front(Job::Append(append));
        }
    }

    /// Records that `entries` appends are about to be acknowledged. `sync` is the duration of their sync, if
    /// they had one.
    pub(super) fn expect_again(&self, entries: usize, sync: Option<Duration>) {
        let mut state = self.state.lock();
        let delay =
            sync.map_or(UNSYNCED_GATHER_DELAY, |sync| (sync / GATHER_SYNC_DIVISOR).min(MAX_GATHER_DELAY));
        state.expected = ((entries + state.jobs.len()).min(MAX_GROUP_ENTRIES), delay);
    }

    pub(super) fn release_capacity(&self, entries: usize, bytes: usize) {
        let mut state = self.state.lock();
        state.entries -= entries;
        state.bytes -= bytes;
    }
}

impl QueueState {
    /// Builds a group from `first` and the following appends that fit into one batch.
    fn group(&mut self, first: Append) -> Work {
        let mut bytes = first.bytes.len();
        let mut appends = vec![first];
        while bytes < MAX_GROUP_BYTES
            && appends.len() < MAX_GROUP_ENTRIES
            && let Some(Job::Append(append)) = self.jobs.pop_front_if(|job| matches!(job, Job::Append(_)))
        {
            bytes += append.bytes.len();
            appends.push(append);
        }
        let durability = if self.sync_appends { Durability::Machine } else { Durability::Process };
        Work::Group { appends, durability, sync_at: self.sync_at.take() }
    }
}
