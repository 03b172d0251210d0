//! Filter scheduler: keeps busy filters from occupying every CPU and every filter worker.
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
use weir_filter::tenant_of;
use weir_filter::workers::RecentTenants;
use weir_store::{RecentTopics, TopicId};
use weir_types::TopicName;

use crate::ref_counter::RefCounter;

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

pub(crate) struct FilterScheduler {
    /// Slots that leave one CPU free for other work.
    restricted: SlotPool,
    /// The number of slots that saturate all filter workers.
    n_full_slots: usize,
    /// Subscriptions that hold or await a time slice.
    contenders: RefCounter,
    /// The tenants of those subscriptions. Held briefly.
    tenants: Mutex<HashMap<Arc<str>, Weak<TenantQueue>>>,
    /// Held briefly.
    quiet: Mutex<QuietTraffic>,
}

/// Topics without busy subscriptions that recently received a message, and their tenants.
#[derive(Default)]
struct QuietTraffic {
    topics: RecentTopics,
    tenants: RecentTenants,
}

/// Where a tenant's busy subscriptions wait, so that their number does not lengthen the wait of other tenants.
/// Each contender holds a reference.
struct TenantQueue {
    /// The tenant's places in the queue of the restricted pool: as many as that has slots.
    restricted: Arc<Semaphore>,
    /// The tenant's own full pool.
    full: Arc<Semaphore>,
}

struct SlotPool {
    free: Arc<Semaphore>,
    n: usize,
}

pub(crate) struct TopicSchedule {
    tenant: Arc<str>,
    pub(crate) busy: RefCounter,
    /// When a subscription that is not busy last dispatched concurrently with a busy one. Held briefly.
    sibling_active_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Copy)]
pub(crate) struct SchedulingContext<'a> {
    pub(crate) scheduler: &'a FilterScheduler,
    pub(crate) id: TopicId,
    pub(crate) topic_schedule: &'a TopicSchedule,
    /// Entries appended to the topic so far.
    pub(crate) appended: u64,
}

#[derive(Default)]
pub(crate) struct SubscriptionSchedule {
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
    /// [`SchedulingContext::appended`] when the lag began.
    appended: u64,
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

impl TopicSchedule {
    pub(crate) fn new(topic: &TopicName) -> Self {
        Self { tenant: tenant_of(topic), busy: RefCounter::default(), sibling_active_at: Mutex::default() }
    }
}

impl SlotPool {
    fn new(n: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(n)), n }
    }
}

impl FilterScheduler {
    pub(crate) fn new(worker_threads: usize) -> Self {
        let restricted =
            SlotPool::new((available_parallelism().map_or(1, usize::from).min(worker_threads) - 1).max(1));
        let n_full_slots = worker_threads * SLOTS_PER_THREAD;
        Self {
            restricted,
            n_full_slots,
            contenders: RefCounter::default(),
            tenants: Mutex::default(),
            quiet: Mutex::default(),
        }
    }

    /// Returns a tenant's queue, and the number of tenants that hold or await a time slice.
    fn join(&self, tenant: &Arc<str>) -> (Arc<TenantQueue>, usize) {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, queue| queue.strong_count() > 0);
        let queue = tenants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let [restricted, full] =
                [self.restricted.n, self.n_full_slots].map(|n| Arc::new(Semaphore::new(n)));
            let queue = Arc::new(TenantQueue { restricted, full });
            tenants.insert(Arc::clone(tenant), Arc::downgrade(&queue));
            queue
        });
        (queue, tenants.len())
    }
}

impl SchedulingContext<'_> {
    pub(crate) fn record_message(self) {
        if self.topic_schedule.busy.get() == 0 {
            let (now, mut quiet) = (Instant::now(), self.scheduler.quiet.lock());
            quiet.topics.record(self.id, now);
            quiet.tenants.record(&self.topic_schedule.tenant, now);
        }
    }

    /// Records that a subscription which is not busy has entries to deliver.
    fn record_sibling(self) {
        if self.topic_schedule.busy.get() > 0 {
            *self.topic_schedule.sibling_active_at.lock() = Some(Instant::now());
        }
    }

    pub(crate) fn has_competing_traffic(self) -> bool {
        let now = Instant::now();
        let sibling_active_at = *self.topic_schedule.sibling_active_at.lock();
        let has_sibling = sibling_active_at.is_some_and(|at| now < at + RecentTopics::ACTIVITY_WINDOW);
        has_sibling || self.scheduler.quiet.lock().topics.has_other_than(self.id, now)
    }

    fn has_competing_tenant(self) -> bool {
        self.scheduler.quiet.lock().tenants.has_other_than(Some(&self.topic_schedule.tenant), Instant::now())
    }
}

impl SubscriptionSchedule {
    /// Acquires a time slice if the subscription is lagging. Call this before reserving memory for a read.
    pub(crate) async fn before_read(&mut self, topic: SchedulingContext<'_>) {
        // After a long suspension, the entries that arrived in the meantime do not show whether it is
        // catching up.
        self.lag.take_if(|lag| {
            lag.suspended_since.take().is_some_and(|since| since.elapsed() >= LAG_OBSERVATION_TIME)
        });
        if self.lag.is_some() {
            self.acquire_time_slice(topic).await;
        }
    }

    /// Returns whether the subscription should leave the budget queue and first wait for a time slice.
    /// Holding memory without a time slice would block others in that queue. Returns true only once per read,
    /// because it might otherwise never hold both.
    pub(crate) fn should_leave_budget_queue(&mut self) -> bool {
        self.lag.is_some() && !std::mem::replace(&mut self.has_left_budget_queue, true)
    }

    /// Awaits a read, and releases the time slice if the read is slow.
    pub(crate) async fn read<T>(&mut self, read: impl Future<Output = T>) -> T {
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
    pub(crate) fn record_read(&mut self, topic: SchedulingContext<'_>, is_behind: bool) {
        let new =
            || Lag { since: Instant::now(), appended: topic.appended, evaluated: 0, suspended_since: None };
        self.lag = is_behind.then(|| self.lag.take().unwrap_or_else(new));
        self.has_left_budget_queue = false;
    }

    /// Acquires a time slice for evaluation if the subscription is busy.
    pub(crate) async fn before_evaluation(&mut self, topic: SchedulingContext<'_>) {
        if self.lag.is_some() || self.slow_batches > 1 {
            self.busy_token.get_or_insert_with(|| topic.topic_schedule.busy.token());
            self.acquire_time_slice(topic).await;
        } else if (self.busy_token.take(), self.last_time_slice.take()) == (None, None) {
            topic.record_sibling();
        }
    }

    pub(crate) fn record_unfiltered(&mut self, topic: SchedulingContext<'_>) {
        *self = Self::default();
        topic.record_sibling();
    }

    /// Records that evaluating `entries` entries occupied a filter worker for `elapsed`.
    pub(crate) fn record_evaluation(&mut self, entries: usize, elapsed: Duration) {
        self.slow_batches =
            if elapsed > SLOW_BATCH_THRESHOLD { self.slow_batches.saturating_add(1) } else { 0 };
        if let Some(lag) = &mut self.lag {
            lag.evaluated += entries as u64;
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.busy_token.is_some()
    }

    /// Returns whether the subscription may use a second CPU to read ahead. It may not if it would then hold
    /// those entries while waiting for its next time slice.
    pub(crate) fn may_read_ahead(&self, scheduler: &FilterScheduler) -> bool {
        self.time_slice.is_none()
            || (scheduler.restricted.free.available_permits() > 0
                && scheduler.contenders.get() <= scheduler.n_full_slots)
    }

    pub(crate) fn end_time_slice(&mut self) {
        if let Some(time_slice) = self.time_slice.take() {
            self.last_time_slice = Some(time_slice.started.elapsed());
        }
    }

    /// Records that the subscription waits for messages. If its batches are slow it still counts as busy, so
    /// that its topic is not treated as quiet.
    pub(crate) fn idle(&mut self) {
        let busy_token = self.busy_token.take().filter(|_| self.slow_batches > 1);
        self.suspend();
        self.busy_token = busy_token;
    }

    /// Records that the subscription has no work or no available consumer.
    pub(crate) fn suspend(&mut self) {
        (self.busy_token, self.time_slice) = (None, None);
        if let Some(lag) = &mut self.lag {
            lag.suspended_since.get_or_insert_with(Instant::now);
        }
    }

    async fn acquire_time_slice(&mut self, topic: SchedulingContext<'_>) {
        let is_falling_behind = |lag: &Lag| {
            lag.since.elapsed() >= LAG_OBSERVATION_TIME
                && lag.evaluated < (topic.appended - lag.appended) * CATCH_UP_FACTOR
        };
        if self.time_slice.is_some() {
            return;
        }
        let FilterScheduler { restricted, n_full_slots, contenders, .. } = topic.scheduler;
        let uses_restricted_pool = topic.has_competing_tenant()
            || (topic.has_competing_traffic() && !self.lag.as_ref().is_some_and(is_falling_behind));
        let (tenant, n_tenants) = topic.scheduler.join(&topic.topic_schedule.tenant);
        let n_slots = if uses_restricted_pool { restricted.n } else { *n_full_slots };
        let _contender = contenders.token();
        // Every tenant gets a turn for each of this tenant's contenders.
        let rounds = SLOT_WAIT_FACTOR * (Arc::strong_count(&tenant) * n_tenants) as f64 / n_slots as f64;
        let slot_timeout = self.last_time_slice.unwrap_or(INITIAL_TIME_SLICE).mul_f64(rounds);
        let wait = async {
            match uses_restricted_pool {
                true => (Some(acquire(&tenant.restricted).await), acquire(&restricted.free).await),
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
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);
    const QUIET: TopicId = TopicId(2);

    fn topic_of(tenant: &str) -> TopicSchedule {
        TopicSchedule::new(&TopicName::new(&format!("{tenant}/ns/t")).unwrap())
    }

    fn hot<'a>(scheduler: &'a FilterScheduler, topic_schedule: &'a TopicSchedule) -> SchedulingContext<'a> {
        SchedulingContext { scheduler, id: TopicId(1), topic_schedule, appended: 0 }
    }

    /// Returns a scheduler with one restricted slot, and a quiet topic that stays active for the whole test.
    fn with_quiet_topic() -> FilterScheduler {
        let scheduler = FilterScheduler::new(2);
        scheduler.quiet.lock().topics.record(QUIET, Instant::now() + LONG);
        scheduler
    }

    /// Acquires and releases a slot, and returns whether it came from the restricted pool. Returns `None` if
    /// it would have to wait.
    async fn uses_restricted_pool(
        schedule: &mut SubscriptionSchedule,
        topic: SchedulingContext<'_>,
        is_behind: bool,
    ) -> Option<bool> {
        schedule.record_read(topic, is_behind);
        timeout(Duration::ZERO, schedule.before_evaluation(topic)).await.ok()?;
        let slot = schedule.time_slice.take().and_then(|time_slice| time_slice.slot);
        Some(slot.is_some_and(|slot| Arc::ptr_eq(slot.semaphore(), &topic.scheduler.restricted.free)))
    }

    #[tokio::test]
    async fn quiet_topic_with_traffic_restricts_busy_subscriptions() {
        let (scheduler, [of_hot, of_other]) = (FilterScheduler::new(2), ["red"; 2].map(topic_of));
        let [mut schedule, mut others] = <[SubscriptionSchedule; 2]>::default();
        let hot = hot(&scheduler, &of_hot);
        let other = SchedulingContext { id: QUIET, topic_schedule: &of_other, ..hot };
        uses_restricted_pool(&mut others, other, true).await;
        hot.record_message();
        other.record_message();
        assert_eq!(uses_restricted_pool(&mut schedule, hot, true).await, Some(false));
        others.suspend();
        other.record_message();
        assert_eq!(uses_restricted_pool(&mut schedule, hot, true).await, Some(true));
    }

    #[tokio::test]
    async fn sibling_that_keeps_up_restricts_busy_subscriptions() {
        for is_filtered in [true, false] {
            let (scheduler, topic_schedule) = (FilterScheduler::new(2), topic_of("red"));
            let (topic, [mut schedule, mut sibling]) =
                (hot(&scheduler, &topic_schedule), <[SubscriptionSchedule; 2]>::default());
            for is_behind in [true, true, false] {
                uses_restricted_pool(&mut sibling, topic, is_behind).await;
                assert_eq!(uses_restricted_pool(&mut schedule, topic, true).await, Some(false));
            }
            if is_filtered {
                sibling.before_evaluation(topic).await;
            } else {
                sibling.record_unfiltered(topic);
            }
            assert_eq!(uses_restricted_pool(&mut schedule, topic, true).await, Some(true));
        }
    }

    #[tokio::test]
    async fn without_other_traffic_readers_are_limited_to_the_full_pool() {
        let (scheduler, topic_schedule) = (FilterScheduler::new(2), topic_of("red"));
        let mut many = [(); 5].map(|()| SubscriptionSchedule {
            last_time_slice: Some(LONG),
            ..SubscriptionSchedule::default()
        });
        let mut read = Vec::new();
        for schedule in &mut many {
            schedule.record_read(hot(&scheduler, &topic_schedule), true);
            read.push(
                timeout(Duration::ZERO, schedule.before_read(hot(&scheduler, &topic_schedule))).await.is_ok(),
            );
        }
        assert_eq!(read, [true, true, true, true, false]);
        assert!(many[0].may_read_ahead(&scheduler));
        let [first, .., last] = &mut many;
        let mut waits = pin!(last.before_read(hot(&scheduler, &topic_schedule)));
        assert!(timeout(Duration::ZERO, &mut waits).await.is_err());
        assert!(!first.may_read_ahead(&scheduler));
    }

    #[test]
    fn lagging_subscription_leaves_the_budget_queue_once_per_read() {
        let (scheduler, topic_schedule, mut schedule) =
            (FilterScheduler::new(2), topic_of("red"), SubscriptionSchedule::default());
        for is_behind in [true, true, false] {
            schedule.record_read(hot(&scheduler, &topic_schedule), is_behind);
            assert_eq!(
                [schedule.should_leave_budget_queue(), schedule.should_leave_budget_queue()],
                [is_behind, false]
            );
        }
    }

    #[tokio::test]
    async fn slow_read_releases_its_slot() {
        let (scheduler, topic_schedule, mut schedule) =
            (with_quiet_topic(), topic_of("red"), SubscriptionSchedule::default());
        schedule.record_read(hot(&scheduler, &topic_schedule), true);
        schedule.before_read(hot(&scheduler, &topic_schedule)).await;
        assert_eq!(schedule.read(async { scheduler.restricted.free.available_permits() }).await, 0);
        drop(
            timeout(LAG_OBSERVATION_TIME * 60, schedule.read(scheduler.restricted.free.acquire()))
                .await
                .unwrap(),
        );
    }

    #[tokio::test]
    async fn two_slow_batches_make_a_subscription_busy() {
        let (scheduler, topic_schedule, mut schedule) =
            (with_quiet_topic(), topic_of("red"), SubscriptionSchedule::default());
        for (elapsed, expected) in [(LONG, false), (LONG, true), (SLOW_BATCH_THRESHOLD, false)] {
            schedule.record_evaluation(1, elapsed);
            assert_eq!(
                uses_restricted_pool(&mut schedule, hot(&scheduler, &topic_schedule), false).await,
                Some(expected)
            );
            schedule.idle();
            assert_eq!(topic_schedule.busy.get(), usize::from(expected));
        }
    }

    #[tokio::test]
    async fn subscription_that_cannot_catch_up_uses_the_full_pool() {
        let (scheduler, topic_schedule, mut schedule) =
            (with_quiet_topic(), topic_of("red"), SubscriptionSchedule::default());
        assert_eq!(
            uses_restricted_pool(&mut schedule, hot(&scheduler, &topic_schedule), true).await,
            Some(true)
        );
        schedule.lag.as_mut().unwrap().since -= LAG_OBSERVATION_TIME;
        schedule.record_evaluation(100, LONG);
        for (appended, expected) in [(50, true), (51, false)] {
            let topic = SchedulingContext { appended, ..hot(&scheduler, &topic_schedule) };
            assert_eq!(uses_restricted_pool(&mut schedule, topic, true).await, Some(expected));
        }
        // Briefly running out of permits does not reset the lag measurement, but a long absence does.
        let topic = SchedulingContext { appended: 51, ..hot(&scheduler, &topic_schedule) };
        for (suspended_at, expected) in
            [(Instant::now() + LONG, false), (Instant::now() - LAG_OBSERVATION_TIME, true)]
        {
            schedule.suspend();
            schedule.lag.as_mut().unwrap().suspended_since = Some(suspended_at);
            schedule.before_read(topic).await;
            assert_eq!(uses_restricted_pool(&mut schedule, topic, true).await, Some(expected));
        }
    }

    #[tokio::test]
    async fn subscription_that_cannot_catch_up_leaves_a_cpu_to_another_tenant() {
        for (tenant, is_restricted) in [("red", false), ("blue", true)] {
            let (scheduler, topic_schedule) = (with_quiet_topic(), topic_of("red"));
            scheduler.quiet.lock().tenants.record(&tenant.into(), Instant::now() + LONG);
            let since = Instant::now() - LAG_OBSERVATION_TIME;
            let lag = Some(Lag { since, appended: 0, evaluated: 0, suspended_since: None });
            let mut schedule = SubscriptionSchedule { lag, ..SubscriptionSchedule::default() };
            let topic = SchedulingContext { appended: 100, ..hot(&scheduler, &topic_schedule) };
            assert_eq!(uses_restricted_pool(&mut schedule, topic, true).await, Some(is_restricted));
        }
    }

    #[tokio::test]
    async fn tenants_take_turns_for_slots() {
        let (scheduler, order) = (Arc::new(with_quiet_topic()), Arc::new(Mutex::new(Vec::new())));
        let occupied = acquire(&scheduler.restricted.free).await;
        let mut subscriptions = tokio::task::JoinSet::new();
        for tenant in ["red", "red", "red", "red", "blue", "blue"] {
            let (scheduler, order) = (Arc::clone(&scheduler), Arc::clone(&order));
            subscriptions.spawn(async move {
                let mut schedule = SubscriptionSchedule { last_time_slice: Some(LONG), ..Default::default() };
                schedule.acquire_time_slice(hot(&scheduler, &topic_of(tenant))).await;
                order.lock().push(tenant);
            });
        }
        while scheduler.contenders.get() < subscriptions.len() {
            tokio::task::yield_now().await;
        }
        drop(occupied);
        subscriptions.join_all().await;
        assert_eq!(*order.lock(), ["red", "blue", "red", "blue", "red", "red"]);
    }

    #[tokio::test]
    async fn slot_wait_is_proportional_to_own_time_slice() {
        let (scheduler, topic_schedule) = (with_quiet_topic(), topic_of("red"));
        let topic = hot(&scheduler, &topic_schedule);
        let [mut slow, mut other, mut quick] = [LONG, LONG, SLOW_BATCH_THRESHOLD].map(|elapsed| {
            SubscriptionSchedule { last_time_slice: Some(elapsed), ..SubscriptionSchedule::default() }
        });
        slow.acquire_time_slice(topic).await;
        assert!(!slow.may_read_ahead(&scheduler));
        assert_eq!(uses_restricted_pool(&mut other, topic, true).await, None);
        quick.acquire_time_slice(topic).await;
        slow.end_time_slice();
        assert_eq!(uses_restricted_pool(&mut other, topic, true).await, Some(true));
    }
}
