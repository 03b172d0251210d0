//! Filters with much to do leave a processor, and a judging thread, to others.
//!
//! Giving way in between ([`weir_filter::Courtesy`]) is not enough where they keep every processor busy, and of no use to a message
//! that waits for a judging thread. So as long as other topics get messages, or siblings that have no filter or keep up,
//! those that are behind or whose batches take long take turns, in one place fewer than there are of those. With nobody else
//! there they have all; as does one that would not catch up otherwise. They take turns then, too, in places enough for that:
//! who waited for a judging thread instead would hold what he has read, and others on his connection would wait for the room.
//!
//! Growth: a place in a queue for each of them.

use std::pin::pin;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use weir_store::{Neighbours, TopicId};

/// So long it takes to tell who does not catch up.
const A_WHILE: Duration = Duration::from_secs(1);

/// A read that takes longer waits for a disk or an object store, and needs no place for that.
const LONGEST_READ: Duration = Duration::from_millis(20);

/// A batch that keeps a judging thread for longer takes long.
const A_MOMENT: Duration = Duration::from_millis(1);

/// What a turn is expected to take before one has: as long as a hop may.
const FIRST_TURN: Duration = Duration::from_millis(200);

/// A place is waited for so many times as long as if all in front were as quick as oneself; then it goes without. So a slow
/// filter slows the others by no more than that.
const PATIENCE: f64 = 2.0;

/// Who is behind takes turns as long as he judges so many times what his topic gets.
const CATCHES_UP: u64 = 2;

/// So many places keep a judging thread busy: one reads while the other one is judged.
const PLACES_PER_THREAD: usize = 2;

/// Of all topics.
pub(crate) struct Scans {
    /// Leave a processor to others.
    few: Places,
    /// Keep all judging threads busy.
    plenty: Places,
    /// Those who have a turn, or wait for one.
    in_line: Count,
    /// Topics without a scan that got a message. Held for moments.
    others: Mutex<Neighbours>,
}

struct Places {
    free: Arc<Semaphore>,
    n: usize,
}

/// Of one topic.
#[derive(Default)]
pub(crate) struct TopicScans {
    /// Its subscriptions whose filters have much to do, and are at it.
    pub(crate) at_work: Count,
    /// When another one of its subscriptions last had something beside them. Held for moments.
    sibling: Mutex<Option<Instant>>,
}

/// How many hold a clone of what is in it.
#[derive(Default)]
pub(crate) struct Count(Arc<()>);

/// A topic, at this moment.
#[derive(Clone, Copy)]
pub(crate) struct Scanned<'a> {
    pub(crate) all: &'a Scans,
    pub(crate) id: TopicId,
    pub(crate) scans: &'a TopicScans,
    /// How many entries it has got so far.
    pub(crate) appended: u64,
}

/// How much the filters of one subscription have to do.
#[derive(Default)]
pub(crate) struct Scan {
    /// Among its topic's, as long as it is much and it is at it.
    counted: Option<Arc<()>>,
    behind: Option<Behind>,
    /// How many batches in a row took long. One may have only waited for a processor.
    n_long: u32,
    turn: Option<Turn>,
    last_turn: Option<Duration>,
    /// Since its last read.
    has_stepped_aside: bool,
}

struct Behind {
    since: Instant,
    /// [`Scanned::appended`] at that time.
    appended: u64,
    /// Entries since.
    judged: u64,
    /// Since when it has nothing to do, or nobody to do it for.
    rests_since: Option<Instant>,
}

struct Turn {
    begun: Instant,
    /// None if it would have had to wait too long.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is held"))]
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
    /// It has got a message.
    pub(crate) fn note_message(self) {
        if self.scans.at_work.get() == 0 {
            self.all.others.lock().note(self.id, Instant::now());
        }
    }

    /// One of its subscriptions that has little to do has something to deliver.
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
    /// Before room is taken for a read: who is behind reads in his turn.
    pub(crate) async fn before_read(&mut self, topic: Scanned<'_>) {
        // After a long rest, what has come meanwhile does not tell whether it catches up.
        self.behind
            .take_if(|behind| behind.rests_since.take().is_some_and(|since| since.elapsed() >= A_WHILE));
        if self.behind.is_some() {
            self.take_turn(topic).await;
        }
    }

    /// Whether it leaves the line for room, to wait for its turn first: with room and without a turn, it would keep others in
    /// that line. Once a read, or it might never have both.
    pub(crate) fn steps_aside(&mut self) -> bool {
        self.behind.is_some() && !std::mem::replace(&mut self.has_stepped_aside, true)
    }

    /// Waits for a read; in its turn as long as that is quick.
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

    /// New entries were read; `is_behind`: there were more than one read takes.
    pub(crate) fn note_read(&mut self, topic: Scanned<'_>, is_behind: bool) {
        let new = || Behind { since: Instant::now(), appended: topic.appended, judged: 0, rests_since: None };
        self.behind = is_behind.then(|| self.behind.take().unwrap_or_else(new));
        self.has_stepped_aside = false;
    }

    /// Before what was read is judged.
    pub(crate) async fn before_judging(&mut self, topic: Scanned<'_>) {
        if self.behind.is_some() || self.n_long > 1 {
            self.counted.get_or_insert_with(|| Arc::clone(&topic.scans.at_work.0));
            self.take_turn(topic).await;
        } else if (self.counted.take(), self.last_turn.take()) == (None, None) {
            topic.note_sibling();
        }
    }

    /// What was read goes out without a filter.
    pub(crate) fn unfiltered(&mut self, topic: Scanned<'_>) {
        *self = Self::default();
        topic.note_sibling();
    }

    /// So many entries have kept a judging thread for so long.
    pub(crate) fn judged(&mut self, entries: usize, took: Duration) {
        self.n_long = if took > A_MOMENT { self.n_long.saturating_add(1) } else { 0 };
        if let Some(behind) = &mut self.behind {
            behind.judged += entries as u64;
        }
    }

    /// Whether it has much to do, and is at it.
    pub(crate) fn is_at_work(&self) -> bool {
        self.counted.is_some()
    }

    /// Whether it may keep a second processor busy, by reading ahead. Not if it would wait for its next turn with that.
    pub(crate) fn has_room(&self, all: &Scans) -> bool {
        self.turn.is_none() || (all.few.free.available_permits() > 0 && all.in_line.get() <= all.plenty.n)
    }

    /// It needs no processor for now.
    pub(crate) fn end_turn(&mut self) {
        if let Some(turn) = self.turn.take() {
            self.last_turn = Some(turn.begun.elapsed());
        }
    }

    /// It waits for messages. If its batches take long it is at work all the same: its topic is no quiet one.
    pub(crate) fn idle(&mut self) {
        let counted = self.counted.take().filter(|_| self.n_long > 1);
        self.rest();
        self.counted = counted;
    }

    /// It has nothing to do, or nobody to do it for.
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

    /// With one place, and another topic that is there for as long as the test takes.
    fn beside_another() -> Scans {
        let all = Scans::new(2);
        all.others.lock().note(QUIET, Instant::now() + LONG);
        all
    }

    /// Whether it judges in one of the few places, which it then leaves; `None` if it waits for a place.
    async fn leaves_room(scan: &mut Scan, topic: Scanned<'_>, is_behind: bool) -> Option<bool> {
        scan.note_read(topic, is_behind);
        timeout(Duration::ZERO, scan.before_judging(topic)).await.ok()?;
        let place = scan.turn.take().and_then(|turn| turn.place);
        Some(place.is_some_and(|place| Arc::ptr_eq(place.semaphore(), &topic.all.few.free)))
    }

    #[tokio::test]
    async fn others_are_topics_without_a_scan_at_work_that_got_a_message() {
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
    async fn others_are_siblings_that_keep_up() {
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
    async fn with_nobody_beside_them_only_so_many_read_as_keep_the_threads_busy() {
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
    fn who_is_behind_steps_aside_once_a_read() {
        let (all, scans, mut scan) = (Scans::new(2), TopicScans::default(), Scan::default());
        for is_behind in [true, true, false] {
            scan.note_read(hot(&all, &scans), is_behind);
            assert_eq!([scan.steps_aside(), scan.steps_aside()], [is_behind, false]);
        }
    }

    #[tokio::test]
    async fn a_read_that_waits_keeps_no_place() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        scan.note_read(hot(&all, &scans), true);
        scan.before_read(hot(&all, &scans)).await;
        assert_eq!(scan.read(async { all.few.free.available_permits() }).await, 0);
        drop(timeout(A_WHILE * 60, scan.read(all.few.free.acquire())).await.unwrap());
    }

    #[tokio::test]
    async fn who_keeps_up_leaves_room_after_two_long_batches() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        for (took, takes) in [(LONG, false), (LONG, true), (A_MOMENT, false)] {
            scan.judged(1, took);
            assert_eq!(leaves_room(&mut scan, hot(&all, &scans), false).await, Some(takes));
            scan.idle();
            assert_eq!(scans.at_work.get(), usize::from(takes));
        }
    }

    #[tokio::test]
    async fn who_would_not_catch_up_leaves_no_room() {
        let (all, scans, mut scan) = (beside_another(), TopicScans::default(), Scan::default());
        assert_eq!(leaves_room(&mut scan, hot(&all, &scans), true).await, Some(true));
        scan.behind.as_mut().unwrap().since -= A_WHILE;
        scan.judged(100, LONG);
        for (appended, takes) in [(50, true), (51, false)] {
            let topic = Scanned { appended, ..hot(&all, &scans) };
            assert_eq!(leaves_room(&mut scan, topic, true).await, Some(takes));
        }
        // A consumer that runs out of permits does not make that forgotten; one that was away does.
        let topic = Scanned { appended: 51, ..hot(&all, &scans) };
        for (rested, takes) in [(Instant::now() + LONG, false), (Instant::now() - A_WHILE, true)] {
            scan.rest();
            scan.behind.as_mut().unwrap().rests_since = Some(rested);
            scan.before_read(topic).await;
            assert_eq!(leaves_room(&mut scan, topic, true).await, Some(takes));
        }
    }

    #[tokio::test]
    async fn a_place_is_waited_for_as_long_as_is_fair() {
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
