//! Filter scheduler: keeps busy filters from occupying every CPU and every filter worker.
//!
//! Cooperative yielding ([`weir_filter::Courtesy`]) is not enough when filters saturate all CPUs, and does
//! not help a message that waits for a worker. A subscription is *busy* if it is catching up on a backlog or
//! its batches are slow, and it then evaluates only while it holds a slot.
//!
//! While other topics receive messages, or sibling subscriptions are unfiltered or keeping up, busy
//! subscriptions share a restricted pool with one slot fewer than there are CPUs or workers. Without such
//! traffic, or if a subscription would otherwise never catch up, they use a pool that is large enough to
//! saturate all workers. Slots are needed even then: a subscription that waited for a worker instead would
//! hold the entries that it has read, and others on its connection would wait for that memory budget.
//!
//! Memory: one queue entry per busy subscription.

use std::pin::pin;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_store::{Neighbours, TopicId};

/// Observation time needed to tell that a subscription is not catching up.
const A_WHILE: Duration = Duration::from_secs(1);

/// A read that takes longer is waiting for a disk or an object store, and releases its slot.
const LONGEST_READ: Duration = Duration::from_millis(20);

/// A batch that occupies a filter worker for longer is slow.
const A_MOMENT: Duration = Duration::from_millis(1);

/// Assumed duration of a subscription's first time slice: the time limit of one worker job.
const FIRST_TURN: Duration = Duration::from_millis(200);

/// A subscription waits for a slot this many times as long as the queue would take if all others were as fast
/// as itself, and then proceeds without one. This bounds how much a slow filter delays the others.
const PATIENCE: f64 = 2.0;

/// A lagging subscription stays in the restricted pool while it evaluates at least this multiple of the
/// topic's publish rate.
const CATCHES_UP: u64 = 2;

/// Slots needed to saturate one filter worker: one subscription reads while the other evaluates.
const PLACES_PER_THREAD: usize = 2;

/// The scheduler state shared by all topics.
pub(crate) struct Scans {
    /// Slots that leave one CPU free for other work.
    few: Places,
    /// Slots that saturate all filter workers.
    plenty: Places,
    /// Subscriptions that hold or await a time slice.
    in_line: Count,
    /// Topics without busy subscriptions that recently received a message. Held briefly.
    others: Mutex<Neighbours>,
}

struct Places {
    free: Arc<Semaphore>,
    n: usize,
}

/// The scheduler state of one topic.
#[derive(Default)]
pub(crate) struct TopicScans {
    /// The topic's subscriptions that are currently busy.
    pub(crate) at_work: Count,
    /// When a subscription that is not busy last dispatched concurrently with a busy one. Held briefly.
    sibling: Mutex<Option<Instant>>,
}

/// Counts the clones of its `Arc`.
#[derive(Default)]
pub(crate) struct Count(Arc<()>);

/// The scheduler's current view of a topic.
#[derive(Clone, Copy)]
pub(crate) struct Scanned<'a> {
    pub(crate) all: &'a Scans,
    pub(crate) id: TopicId,
    pub(crate) scans: &'a TopicScans,
    /// Entries appended to the topic so far.
    pub(crate) appended: u64,
}

/// The scheduler state of one subscription.
#[derive(Default)]
pub(crate) struct Scan {
    /// Counts the subscription in [`TopicSchedule::busy`] while it is busy.
    counted: Option<Arc<()>>,
    behind: Option<Behind>,
    /// Consecutive slow batches. A single one may only have waited for a CPU.
    n_long: u32,
    turn: Option<Turn>,
    last_turn: Option<Duration>,
    /// Whether the subscription has left the budget queue since its last read.
    has_stepped_aside: bool,
}

struct Behind {
    since: Instant,
    /// [`SchedulingContext::appended`] when the lag began.
    appended: u64,
    /// Entries evaluated since the lag began.
    judged: u64,
    /// Since when the subscription has had no work or no available consumer.
    rests_since: Option<Instant>,
}

struct Turn {
    begun: Instant,
    /// `None` if the wait for a slot timed out.
    #[cfg_attr(not(test), expect(dead_code, reason = "held until the time slice ends"))]
    place: Option<OwnedSemaphorePermit>,
    _in_line: Arc<()>,
}

impl Count {
    pub(crate) fn get(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Places {
    fn new(n: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(n)), n }
    }
}

impl Scans {
    pub(crate) fn new(judging_threads: usize) -> Self {
        let few =
            Places::new((available_parallelism().map_or(1, usize::from).min(judging_threads) - 1).max(1));
        let plenty = Places::new(judging_threads * PLACES_PER_THREAD);
        Self { few, plenty, in_line: Count::default(), others: Mutex::default() }
    }
}

impl Scanned<'_> {
    /// Records that the topic has received a message.
    pub(crate) fn note_message(self) {
        if self.scans.at_work.get() == 0 {
            self.all.others.lock().note(self.id, Instant::now());
        }
    }

    /// Records that a subscription which is not busy has entries to deliver.
    fn note_sibling(self) {
        if self.scans.at_work.get() > 0 {
            *self.scans.sibling.lock() = Some(Instant::now());
        }
    }

    pub(crate) fn has_others_beside(self) -> bool {
        let now = Instant::now();
        let has_sibling = self.scans.sibling.lock().is_some_and(|at| now < at + Neighbours::LATELY);
        has_sibling || self.all.others.lock().are_beside(self.id, now)
    }
}

impl Scan {
    /// Acquires a time slice if the subscription is lagging. Call this before reserving memory for a read.
    pub(crate) async fn before_read(&mut self, topic: Scanned<'_>) {
        // After a long suspension, the entries that arrived in the meantime do not show whether it is
        // catching up.
        self.behind
            .take_if(|behind| behind.rests_since.take().is_some_and(|since| since.elapsed() >= A_WHILE));
        if self.behind.is_some() {
            self.take_turn(topic).await;
        }
    }

    /// Returns whether the subscription should leave the budget queue and first wait for a time slice.
    /// Holding memory without a time slice would block others in that queue. Returns true only once per read,
    /// because it might otherwise never hold both.
    pub(crate) fn steps_aside(&mut self) -> bool {
        self.behind.is_some() && !std::mem::replace(&mut self.has_stepped_aside, true)
    }

    /// Awaits a read, and releases the time slice if the read is slow.
    pub(crate) async fn read<T>(&mut self, read: impl Future<Output = T>) -> T {
        let mut read = pin!(read);
        if self.turn.is_some()
            && let Ok(read) = timeout(LONGEST_READ, &mut read).await
        {
            return read;
        }
        self.turn = None;
        read.await
    }

    /// Records a read of new entries. `is_behind` means that more entries were available than one read
    /// returns.
    pub(crate) fn note_read(&mut self, topic: Scanned<'_>, is_behind: bool) {
        let new = || Behind { since: Instant::now(), appended: topic.appended, judged: 0, rests_since: None };
        self.behind = is_behind.then(|| self.behind.take().unwrap_or_else(new));
        self.has_stepped_aside = false;
    }

    /// Acquires a time slice for evaluation if the subscription is busy.
    pub(crate) async fn before_judging(&mut self, topic: Scanned<'_>) {
        if self.behind.is_some() || self.n_long > 1 {
            self.counted.get_or_insert_with(|| Arc::clone(&topic.scans.at_work.0));
            self.take_turn(topic).await;
        } else if (self.counted.take(), self.last_turn.take()) == (None, None) {
            topic.note_sibling();
        }
    }

    /// Records that entries are dispatched without a filter.
    pub(crate) fn unfiltered(&mut self, topic: Scanned<'_>) {
        *self = Self::default();
        topic.note_sibling();
    }

    /// Records that evaluating `entries` entries occupied a filter worker for `elapsed`.
    pub(crate) fn judged(&mut self, entries: usize, took: Duration) {
        self.n_long = if took > A_MOMENT { self.n_long.saturating_add(1) } else { 0 };
        if let Some(behind) = &mut self.behind {
            behind.judged += entries as u64;
        }
    }

    /// Returns whether the subscription is currently busy.
    pub(crate) fn is_at_work(&self) -> bool {
        self.counted.is_some()
    }

    /// Returns whether the subscription may use a second CPU to read ahead. It may not if it would then hold
    /// those entries while waiting for its next time slice.
    pub(crate) fn has_room(&self, all: &Scans) -> bool {
        self.turn.is_none() || (all.few.free.available_permits() > 0 && all.in_line.get() <= all.plenty.n)
    }

    /// Releases the time slice.
    pub(crate) fn end_turn(&mut self) {
        if let Some(turn) = self.turn.take() {
            self.last_turn = Some(turn.begun.elapsed());
        }
    }

    /// Records that the subscription waits for messages. If its batches are slow it still counts as busy, so
    /// that its topic is not treated as quiet.
    pub(crate) fn idle(&mut self) {
        let counted = self.counted.take().filter(|_| self.n_long > 1);
        self.rest();
        self.counted = counted;
    }

    /// Records that the subscription has no work or no available consumer.
    pub(crate) fn rest(&mut self) {
        (self.counted, self.turn) = (None, None);
        if let Some(behind) = &mut self.behind {
            behind.rests_since.get_or_insert_with(Instant::now);
        }
    }

    async fn take_turn(&mut self, topic: Scanned<'_>) {
        let is_losing = |behind: &Behind| {
            behind.since.elapsed() >= A_WHILE
                && behind.judged < (topic.appended - behind.appended) * CATCHES_UP
        };
        if self.turn.is_some() {
            return;
        }
        let Scans { few, plenty, in_line, .. } = topic.all;
        let leaves_room = topic.has_others_beside() && !self.behind.as_ref().is_some_and(is_losing);
        let places = if leaves_room { few } else { plenty };
        let _in_line = Arc::clone(&in_line.0);
        let rounds = PATIENCE * in_line.get() as f64 / places.n as f64;
        let patience = self.last_turn.unwrap_or(FIRST_TURN).mul_f64(rounds);
        let place = timeout(patience, Arc::clone(&places.free).acquire_owned()).await;
        let place = place.ok().map(|place| place.expect("the semaphore is never closed"));
        self.turn = Some(Turn { begun: Instant::now(), place, _in_line });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);
    const QUIET: TopicId = TopicId(2);

    fn hot<'a>(all: &'a Scans, scans: &'a TopicScans) -> Scanned<'a> {
        Scanned { all, id: TopicId(1), scans, appended: 0 }
    }

    /// Returns a scheduler with one restricted slot, and a quiet topic that stays active for the whole test.
    fn beside_another() -> Scans {
        let all = Scans::new(2);
        all.others.lock().note(QUIET, Instant::now() + LONG);
        all
    }

    /// Acquires and releases a slot, and returns whether it came from the restricted pool. Returns `None` if
    /// it would have to wait.
    async fn leaves_room(scan: &mut Scan, topic: Scanned<'_>, is_behind: bool) -> Option<bool> {
        scan.note_read(topic, is_behind);
        timeout(Duration::ZERO, scan.before_judging(topic)).await.ok()?;
        let place = scan.turn.take().and_then(|turn| turn.place);
        Some(place.is_some_and(|place| Arc::ptr_eq(place.semaphore(), &topic.all.few.free)))
    }

    #[tokio::test]
    async fn quiet_topic_with_traffic_restricts_busy_subscriptions() {
        let (all, [of_hot, of_other]) = (Scans::new(2), <[TopicScans; 2]>::default());
        let [mut scan, mut others] = <[Scan; 2]>::default();
        let hot = hot(&all, &of_hot);
        let other = Scanned { id: QUIET, scans: &of_other, ..hot };
        leaves_room(&mut others, other, true).await;
        hot.note_message();
        other.note_message();
        assert_eq!(leaves_room(&mut scan, hot, true).await, Some(false));
        others.rest();
        other.note_message();
        assert_eq!(leaves_room(&mut scan, hot, true).await, Some(true));
    }

    #[tokio::test]
    async fn sibling_that_keeps_up_restricts_busy_subscriptions() {
        for is_filtered in [true, false] {
            let (all, scans) = (Scans::new(2), TopicScans::default());
            let (topic, [mut scan, mut sibling]) = (hot(&all, &scans), <[Scan; 2]>::default());
            for is_behind in [true, true, false] {
                leaves_room(&mut sibling, topic, is_behind).await;
                assert_eq!(leaves_room(&mut scan, topic, true).await, Some(false));
            }
            if is_filtered {
                sibling.before_judging(topic).await;
            } else {
                sibling.unfiltered(topic);
            }
            assert_eq!(leaves_room(&mut scan, topic, true).await, Some(true));
        }
    }

    #[tokio::test]
    async fn without_other_traffic_readers_are_limited_to_the_full_pool() {
        let (all, scans) = (Scans::new(2), TopicScans::default());
        let mut many = [(); 5].map(|()| Scan { last_turn: Some(LONG), ..Scan::default() });
        let mut read = Vec::new();
        for scan in &mut many {
            scan.note_read(hot(&all, &scans), true);
            read.push(timeout(Duration::ZERO, scan.before_read(hot(&all, &scans))).await.is_ok());
        }
        assert_eq!(read, [true, true, true, true, false]);
        assert!(many[0].has_room(&all));
        let [first, .., last] = &mut many;
        let mut waits = pin!(last.before_read(hot(&all, &scans)));
        assert!(timeout(Duration::ZERO, &mut waits).await.is_err());
        assert!(!first.has_room(&all));
    }

    #[test]
    fn lagging_subscription_leaves_the_budget_queue_once_per_read() {
        let (all, scans, mut scan) = (Scans::new(2), TopicScans::default(), Scan::default());
        for is_behind in [true, true, false] {
            scan.note_read(hot(&all, &scans), is_behind);
            assert_eq!([scan.steps_aside(), scan.steps_aside()], [is_behind, false]);
        }
    }

    #[tokio::test]
    async fn slow_read_releases_its_slot() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        scan.note_read(hot(&all, &scans), true);
        scan.before_read(hot(&all, &scans)).await;
        assert_eq!(scan.read(async { all.few.free.available_permits() }).await, 0);
        drop(timeout(A_WHILE * 60, scan.read(all.few.free.acquire())).await.unwrap());
    }

    #[tokio::test]
    async fn two_slow_batches_make_a_subscription_busy() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        for (took, takes) in [(LONG, false), (LONG, true), (A_MOMENT, false)] {
            scan.judged(1, took);
            assert_eq!(leaves_room(&mut scan, hot(&all, &scans), false).await, Some(takes));
            scan.idle();
            assert_eq!(scans.at_work.get(), usize::from(takes));
        }
    }

    #[tokio::test]
    async fn subscription_that_cannot_catch_up_uses_the_full_pool() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        assert_eq!(leaves_room(&mut scan, hot(&all, &scans), true).await, Some(true));
        scan.behind.as_mut().unwrap().since -= A_WHILE;
        scan.judged(100, LONG);
        for (appended, takes) in [(50, true), (51, false)] {
            let topic = Scanned { appended, ..hot(&all, &scans) };
            assert_eq!(leaves_room(&mut scan, topic, true).await, Some(takes));
        }
        // Briefly running out of permits does not reset the lag measurement, but a long absence does.
        let topic = Scanned { appended: 51, ..hot(&all, &scans) };
        for (rested, takes) in [(Instant::now() + LONG, false), (Instant::now() - A_WHILE, true)] {
            scan.rest();
            scan.behind.as_mut().unwrap().rests_since = Some(rested);
            scan.before_read(topic).await;
            assert_eq!(leaves_room(&mut scan, topic, true).await, Some(takes));
        }
    }

    #[tokio::test]
    async fn slot_wait_is_proportional_to_own_time_slice() {
        let (all, scans) = (beside_another(), TopicScans::default());
        let topic = hot(&all, &scans);
        let [mut slow, mut other, mut quick] =
            [LONG, LONG, A_MOMENT].map(|took| Scan { last_turn: Some(took), ..Scan::default() });
        slow.take_turn(topic).await;
        assert!(!slow.has_room(&all));
        assert_eq!(leaves_room(&mut other, topic, true).await, None);
        quick.take_turn(topic).await;
        slow.end_turn();
        assert_eq!(leaves_room(&mut other, topic, true).await, Some(true));
    }
}
