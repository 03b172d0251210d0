//! The scheduler of Pulsar subscriptions: keeps busy filters from occupying every CPU and every filter worker.
//!
//! Cooperative yielding ([`weir_types::CpuYielder`]) is not enough when filters saturate all CPUs, and does
//! not help a message that waits for a worker. A subscription is *busy* if it is catching up on a backlog or
//! its batches are slow, and it then evaluates only while it holds a slot.
//!
//! While other topics receive messages, or sibling subscriptions are unfiltered or keeping up, busy
//! subscriptions share a restricted pool with one slot fewer than there are CPUs or workers. Without such
//! traffic, or if a subscription would otherwise never catch up, they use a pool that is large enough to
//! saturate all workers. Slots are needed even then: a subscription that waited for a worker instead would
//! hold the entries that it has read, and others on its connection would wait for that memory budget.
//!
//! Tenants take turns in the restricted pool, and a subscription that cannot catch up stays there if the other
//! traffic is another tenant's. Each tenant has its own full pool, and the workers divide their time between
//! the tenants.
//!
//! Memory: one queue entry per busy subscription.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_types::{ACTIVITY_WINDOW, Position, Recent, RefCounter, TopicName};

use crate::chain::Pinned;
use crate::tenant::tenant_of;

/// Observation time needed to tell that a subscription is not catching up.
const LAG_OBSERVATION_TIME: Duration = Duration::from_secs(1);

/// A read that takes longer is waiting for a disk or an object store, and releases its slot.
const SLOW_READ_THRESHOLD: Duration = Duration::from_millis(20);

/// A batch that occupies a filter worker for longer is slow.
const SLOW_BATCH_THRESHOLD: Duration = Duration::from_millis(1);

/// Assumed duration of a subscription's first time slice: the time limit of one worker job.
const INITIAL_TIME_SLICE: Duration = Duration::from_millis(200);

/// A subscription waits for a slot this many times as long as the queue would take if all others were as fast
/// as itself, and then proceeds without one. This bounds how much a slow filter delays the others.
const SLOT_WAIT_FACTOR: f64 = 2.0;

/// A lagging subscription stays in the restricted pool while it evaluates at least this multiple of the
/// topic's publish rate.
const CATCH_UP_FACTOR: u64 = 2;

/// Slots needed to saturate one filter worker: one subscription reads while the other evaluates.
const SLOTS_PER_THREAD: usize = 2;

pub(super) struct Scheduler {
    /// Slots that leave one CPU free for other work.
    restricted: Arc<Semaphore>,
    n_restricted_slots: usize,
    /// The number of slots that saturate all filter workers.
    n_full_slots: usize,
    /// Subscriptions that hold or await a time slice.
    contenders: RefCounter,
    /// The tenants of those subscriptions. Held briefly.
    tenants: Mutex<HashMap<Arc<str>, Weak<TenantQueue>>>,
    /// Held briefly.
    quiet: Mutex<QuietTraffic>,
    /// Held briefly.
    topics: Mutex<HashMap<TopicName, Weak<TopicSchedule>>>,
}

/// Topics without busy subscriptions that recently received a message, and their tenants.
#[derive(Default)]
struct QuietTraffic {
    topics: Recent<TopicName>,
    tenants: Recent<Arc<str>>,
}

/// Where a tenant's busy subscriptions wait, so that their number does not lengthen the wait of other tenants.
/// Each contender holds a reference.
struct TenantQueue {
    /// The tenant's places in the queue of the restricted pool: as many as that has slots.
    restricted: Arc<Semaphore>,
    /// The tenant's own full pool.
    full: Arc<Semaphore>,
}

/// What the subscriptions of one topic share.
pub struct TopicSchedule {
    scheduler: Arc<Scheduler>,
    name: TopicName,
    tenant: Arc<str>,
    busy: RefCounter,
    /// When a subscription that is not busy last dispatched concurrently with a busy one. Held briefly.
    sibling_active_at: Mutex<Option<Instant>>,
    /// The last known entry, and the number of entries published since the first that was known. Held briefly.
    end: Mutex<(Option<Position>, u64)>,
}

/// The scheduling state of one subscription, or in a gateway of one consumer.
pub struct SubscriptionSchedule {
    topic: Arc<TopicSchedule>,
    /// Counts the subscription in [`TopicSchedule::busy`] while it is busy.
    busy_token: Option<Arc<()>>,
    lag: Option<Lag>,
    /// Consecutive slow batches. A single one may only have waited for a CPU.
    slow_batches: u32,
    time_slice: Option<TimeSlice>,
    last_time_slice: Option<Duration>,
    /// Whether the subscription has left the budget queue since its last read.
    has_left_budget_queue: bool,
}

struct Lag {
    since: Instant,
    /// The count in [`TopicSchedule::end`] when the lag began.
    published: u64,
    /// Entries evaluated since the lag began.
    evaluated: u64,
    /// Since when the subscription has had no work or no available consumer.
    suspended_since: Option<Instant>,
}

struct TimeSlice {
    started: Instant,
    /// `None` if the wait for a slot timed out.
    #[cfg_attr(not(test), expect(dead_code, reason = "held until the time slice ends"))]
    slot: Option<OwnedSemaphorePermit>,
    /// The tenant's place in the restricted pool, held together with the slot.
    _place: Option<OwnedSemaphorePermit>,
    _tenant: Arc<TenantQueue>,
    _contender: Arc<()>,
}

impl Scheduler {
    pub(super) fn new(worker_threads: usize) -> Arc<Self> {
        let n_restricted_slots =
            (available_parallelism().map_or(1, usize::from).min(worker_threads) - 1).max(1);
        Arc::new(Self {
            restricted: Arc::new(Semaphore::new(n_restricted_slots)),
            n_restricted_slots,
            n_full_slots: worker_threads * SLOTS_PER_THREAD,
            contenders: RefCounter::default(),
            tenants: Mutex::default(),
            quiet: Mutex::default(),
            topics: Mutex::default(),
        })
    }

    pub(super) fn topic(self: &Arc<Self>, name: &TopicName) -> Arc<TopicSchedule> {
        let mut topics = self.topics.lock();
        // Forgets unused topics instead of growing. The spare room spreads that cost.
        if topics.len() == topics.capacity() {
            topics.retain(|_, topic| topic.strong_count() > 0);
            let used = topics.len();
            topics.reserve(used);
        }
        topics.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let topic = Arc::new(TopicSchedule {
                scheduler: Arc::clone(self),
                name: name.clone(),
                tenant: tenant_of(name),
                busy: RefCounter::default(),
                sibling_active_at: Mutex::default(),
                end: Mutex::default(),
            });
            topics.insert(name.clone(), Arc::downgrade(&topic));
            topic
        })
    }

    /// Returns a tenant's queue, and the number of tenants that hold or await a time slice.
    fn join(&self, tenant: &Arc<str>) -> (Arc<TenantQueue>, usize) {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, queue| queue.strong_count() > 0);
        let queue = tenants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let [restricted, full] =
                [self.n_restricted_slots, self.n_full_slots].map(|n| Arc::new(Semaphore::new(n)));
            let queue = Arc::new(TenantQueue { restricted, full });
            tenants.insert(Arc::clone(tenant), Arc::downgrade(&queue));
            queue
        });
        (queue, tenants.len())
    }
}

impl TopicSchedule {
    /// Returns the number of busy subscriptions.
    pub fn n_busy(&self) -> usize {
        self.busy.get()
    }

    /// Records that the topic has messages. Unless it has a busy subscription, busy ones elsewhere then leave a CPU.
    pub fn record_traffic(&self) {
        if self.n_busy() == 0 {
            let (now, mut quiet) = (Instant::now(), self.scheduler.quiet.lock());
            quiet.topics.record(&self.name, now);
            quiet.tenants.record(&self.tenant, now);
        }
    }

    /// Records that a subscription which is not busy has entries to deliver.
    pub fn record_sibling(&self) {
        if self.n_busy() > 0 {
            *self.sibling_active_at.lock() = Some(Instant::now());
        }
    }

    /// Records the topic's last entry, from which the publish rate follows. Entries count from 0 in each ledger.
    pub fn record_end(&self, last: Position) {
        let (known, published) = &mut *self.end.lock();
        *published += match *known {
            Some(known) if known.ledger == last.ledger => last.entry.saturating_sub(known.entry),
            Some(known) if known < last => last.entry + 1,
            _ => 0,
        };
        *known = Some(last).max(*known);
    }

    /// Returns whether the topic is known to have later entries.
    pub fn continues_after(&self, position: Position) -> bool {
        self.end.lock().0 > Some(position)
    }

    /// Returns whether another topic, or a subscription of this one that is not busy, was active recently.
    pub fn has_competing_traffic(&self) -> bool {
        let now = Instant::now();
        let has_sibling = self.sibling_active_at.lock().is_some_and(|at| now < at + ACTIVITY_WINDOW);
        has_sibling || self.scheduler.quiet.lock().topics.has_other_than(Some(&self.name), now)
    }

    fn has_competing_tenant(&self) -> bool {
        self.scheduler.quiet.lock().tenants.has_other_than(Some(&self.tenant), Instant::now())
    }
}

impl SubscriptionSchedule {
    /// Creates the state of a subscription that is not busy.
    pub fn new(topic: &Arc<TopicSchedule>) -> Self {
        Self {
            topic: Arc::clone(topic),
            busy_token: None,
            lag: None,
            slow_batches: 0,
            time_slice: None,
            last_time_slice: None,
            has_left_budget_queue: false,
        }
    }

    /// Acquires a time slice if the subscription is lagging. Call this before reserving memory for a read.
    pub async fn before_read(&mut self) {
        // After a long suspension, the entries that arrived in the meantime do not show whether it is
        // catching up.
        self.lag.take_if(|lag| {
            lag.suspended_since.take().is_some_and(|since| since.elapsed() >= LAG_OBSERVATION_TIME)
        });
        if self.lag.is_some() {
            self.acquire_time_slice().await;
        }
    }

    /// Returns whether the subscription should leave the budget queue and first wait for a time slice.
    /// Holding memory without a time slice would block others in that queue. Returns true only once per read,
    /// because it might otherwise never hold both.
    pub fn should_leave_budget_queue(&mut self) -> bool {
        self.lag.is_some() && !std::mem::replace(&mut self.has_left_budget_queue, true)
    }

    /// Awaits a read, and releases the time slice if the read is slow.
    pub async fn read<T>(&mut self, read: impl Future<Output = T>) -> T {
        let mut read = pin!(read);
        if self.time_slice.is_some()
            && let Ok(read) = timeout(SLOW_READ_THRESHOLD, &mut read).await
        {
            return read;
        }
        self.time_slice = None;
        read.await
    }

    /// Records a read of new entries. `is_behind` means that more entries were available than one read
    /// returns.
    pub fn record_read(&mut self, is_behind: bool) {
        let new = || Lag {
            since: Instant::now(),
            published: self.topic.end.lock().1,
            evaluated: 0,
            suspended_since: None,
        };
        self.lag = is_behind.then(|| self.lag.take().unwrap_or_else(new));
        self.has_left_budget_queue = false;
    }

    /// Acquires a time slice for a batch if the subscription is busy. Unfiltered batches need none, and filters that
    /// may be failing or hung run on separate threads.
    pub async fn before_evaluation(&mut self, chain: Option<&Pinned>) {
        match chain {
            Some(chain) if !chain.is_suspect() => self.before_filtering().await,
            Some(_) => *self = Self::new(&self.topic),
            None => {
                *self = Self::new(&self.topic);
                self.topic.record_sibling();
            }
        }
    }

    async fn before_filtering(&mut self) {
        if self.lag.is_some() || self.slow_batches > 1 {
            self.busy_token.get_or_insert_with(|| self.topic.busy.token());
            self.acquire_time_slice().await;
        } else if (self.busy_token.take(), self.last_time_slice.take()) == (None, None) {
            self.topic.record_sibling();
        }
    }

    /// Records that evaluating `entries` entries occupied a filter worker for `elapsed`.
    pub fn record_evaluation(&mut self, entries: usize, elapsed: Duration) {
        self.slow_batches =
            if elapsed > SLOW_BATCH_THRESHOLD { self.slow_batches.saturating_add(1) } else { 0 };
        if let Some(lag) = &mut self.lag {
            lag.evaluated += entries as u64;
        }
    }

    /// Returns whether the subscription counts as busy.
    pub fn is_busy(&self) -> bool {
        self.busy_token.is_some()
    }

    /// Returns whether the subscription may use a second CPU to read ahead. It may not if it would then hold
    /// those entries while waiting for its next time slice.
    pub fn may_read_ahead(&self) -> bool {
        let scheduler = &self.topic.scheduler;
        self.time_slice.is_none()
            || (scheduler.restricted.available_permits() > 0
                && scheduler.contenders.get() <= scheduler.n_full_slots)
    }

    /// Releases the time slice after a batch.
    pub fn end_time_slice(&mut self) {
        if let Some(time_slice) = self.time_slice.take() {
            self.last_time_slice = Some(time_slice.started.elapsed());
        }
    }

    /// Records that the subscription waits for messages. If its batches are slow it still counts as busy, so
    /// that its topic is not treated as quiet.
    pub fn idle(&mut self) {
        let busy_token = self.busy_token.take().filter(|_| self.slow_batches > 1);
        self.suspend();
        self.busy_token = busy_token;
    }

    /// Records that the subscription has no work or no available consumer.
    pub fn suspend(&mut self) {
        (self.busy_token, self.time_slice) = (None, None);
        if let Some(lag) = &mut self.lag {
            lag.suspended_since.get_or_insert_with(Instant::now);
        }
    }

    async fn acquire_time_slice(&mut self) {
        let topic = &self.topic;
        let is_falling_behind = |lag: &Lag| {
            lag.since.elapsed() >= LAG_OBSERVATION_TIME
                && lag.evaluated < (topic.end.lock().1 - lag.published) * CATCH_UP_FACTOR
        };
        if self.time_slice.is_some() {
            return;
        }
        let Scheduler { restricted, n_restricted_slots, n_full_slots, contenders, .. } = &*topic.scheduler;
        let uses_restricted_pool = topic.has_competing_tenant()
            || (topic.has_competing_traffic() && !self.lag.as_ref().is_some_and(is_falling_behind));
        let (tenant, n_tenants) = topic.scheduler.join(&topic.tenant);
        let n_slots = if uses_restricted_pool { *n_restricted_slots } else { *n_full_slots };
        let _contender = contenders.token();
        // Every tenant gets a turn for each of this tenant's contenders.
        let rounds = SLOT_WAIT_FACTOR * (Arc::strong_count(&tenant) * n_tenants) as f64 / n_slots as f64;
        let slot_timeout = self.last_time_slice.unwrap_or(INITIAL_TIME_SLICE).mul_f64(rounds);
        let wait = async {
            match uses_restricted_pool {
                true => (Some(acquire(&tenant.restricted).await), acquire(restricted).await),
                false => (None, acquire(&tenant.full).await),
            }
        };
        let acquired = timeout(slot_timeout, wait).await;
        let (_place, slot) = acquired.map_or((None, None), |(place, slot)| (place, Some(slot)));
        self.time_slice =
            Some(TimeSlice { started: Instant::now(), slot, _place, _tenant: tenant, _contender });
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests;
