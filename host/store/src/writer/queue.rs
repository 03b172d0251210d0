//! What waits for the writing thread, in groups.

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

/// Bytes of entries that may wait or be under way. An entry larger than that is taken alone.
pub(crate) const MAX_HELD_BYTES: usize = 128 << 20;
/// Entries that may wait or be under way, however small.
pub(crate) const MAX_HELD_ENTRIES: usize = 128 * 1024;
/// A group is closed once it has so many bytes: what one fsync writes, and the engine holds once more.
const GROUP_BYTES: usize = 8 << 20;
/// A group is closed once it has so many entries.
const GROUP_ENTRIES: usize = 8 * 1024;
/// A group waits for this part of the time that the last sync took, if there are fewer entries than may soon be.
const GATHER_PART: u32 = 8;
/// … and no longer than that.
const LONGEST_GATHER: Duration = Duration::from_millis(5);
/// Where nobody waits for the disk, a group waits so long: each is a write of its own.
const UNSYNCED_GATHER: Duration = Duration::from_micros(100);
/// Cursors, and appends that need not wait for it, are synced after so long; [`crate::Records::put_cursor`] promises a second.
const SYNC_WITHIN: Duration = Duration::from_millis(500);

/// One entry to be appended.
pub(crate) struct Append {
    pub(crate) series: Series,
    pub(crate) topic: TopicId,
    pub(crate) bytes: Bytes,
    pub(crate) messages: u32,
    pub(crate) done: Appended,
}

/// Something that has to be done between two groups.
pub(crate) type Task = Box<dyn FnOnce(&mut Writer) + Send>;

enum Job {
    Append(Append),
    Run(Task),
}

pub(super) enum Work {
    Group {
        appends: Vec<Append>,
        durability: Durability,
        /// When what was committed before has to be synced; this group may do that.
        sync_at: Option<Instant>,
    },
    /// What was written beside. Its topic is held until [`Queue::let_on`].
    Returned(Returned),
    Run(Task),
    Sync,
    /// To open the engine anew after a failure, whether or not anybody writes.
    Recover,
    Stop,
}

#[derive(Default)]
struct Waiting {
    /// Whether each group is synced before it is answered.
    sync_appends: bool,
    jobs: VecDeque<Job>,
    /// The topic of which a group is written beside, and what has come for it since.
    held: Option<(TopicId, Vec<Append>)>,
    returned: Option<Returned>,
    /// Entries waiting or under way, and their bytes.
    entries: usize,
    bytes: usize,
    /// When something that only survives the process has to be synced.
    sync_at: Option<Instant>,
    closing: bool,
    /// Tasks among the jobs.
    tasks: usize,
    /// How many entries may soon wait: those that did when the last group was answered, and one for each of it. And how
    /// long they are worth waiting for.
    expected: (usize, Duration),
    /// So many jobs the writer waits for, which is not to be woken for fewer.
    wanted: usize,
}

/// What waits for the writer. Bounded by [`MAX_HELD_BYTES`] and [`MAX_HELD_ENTRIES`].
pub(crate) struct Queue {
    /// Held for a push or a pop, never while something is written or called but `health`.
    waiting: Mutex<Waiting>,
    changed: Condvar,
    health: Arc<Health>,
    /// What was appended durably.
    pub(crate) traffic: Arc<Traffic>,
}

impl Queue {
    pub(crate) fn new(health: Arc<Health>, sync_appends: bool) -> Self {
        let waiting = Mutex::new(Waiting { sync_appends, ..Waiting::default() });
        Self { waiting, changed: Condvar::new(), health, traffic: Arc::default() }
    }

    /// Wakes the writer: it is to look when the next try is due.
    pub(crate) fn look_again(&self) {
        // Under the lock, so that a writer that has just looked is waiting by now.
        let _looked = self.waiting.lock();
        self.changed.notify_one();
    }

    /// Takes an append, or answers it at once with the reason why not.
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
        // Under the lock: whoever queues the next one of it finds it ended.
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
            // A task finds no group under way.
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

    /// Waits a moment for those who were answered, as they send the next one: whoever is first would have a sync for
    /// himself, and the others wait for that and another one.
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

    /// Holds what comes for a topic, unless another one is held or a task waits. Gives back whether it does.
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

    /// Has the writer settle what was written beside.
    pub(super) fn hand_back(&self, returned: Returned) {
        self.waiting.lock().returned = Some(returned);
        self.changed.notify_one();
    }

    /// What was held comes next.
    pub(super) fn let_on(&self) {
        let mut waiting = self.waiting.lock();
        for append in waiting.held.take().into_iter().flat_map(|(_, held)| held).rev() {
            waiting.jobs.push_front(Job::Append(append));
        }
    }

    /// So many are about to be answered, after a sync that took so long, if they had one.
    pub(super) fn expect_again(&self, entries: usize, sync: Option<Duration>) {
        let mut waiting = self.waiting.lock();
        let worth = sync.map_or(UNSYNCED_GATHER, |sync| (sync / GATHER_PART).min(LONGEST_GATHER));
        waiting.expected = ((entries + waiting.jobs.len()).min(GROUP_ENTRIES), worth);
    }

    /// The room of a group that is done with.
    pub(super) fn give_back(&self, entries: usize, bytes: usize) {
        let mut waiting = self.waiting.lock();
        waiting.entries -= entries;
        waiting.bytes -= bytes;
    }
}

impl Waiting {
    /// What may go with `first` into one batch.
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
