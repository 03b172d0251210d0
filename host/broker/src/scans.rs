//! Filters with much to do leave a processor, and a judging thread, to other topics.
//!
//! Giving way in between ([`weir_filter::Courtesy`]) is not enough where they keep every processor busy, and of no use to a message
//! that waits for a judging thread. So as long as other topics get messages, subscriptions that are behind or whose batches take
//! long take turns, in one place fewer than there are of those. With nobody else there they have all; as does one that would
//! not catch up otherwise.
//!
//! Growth: a place in a queue for each of them.

use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use weir_store::TopicId;

/// Others are there if they got a message within this time. And so long it takes to tell who does not catch up.
const LATELY: Duration = Duration::from_secs(1);

/// A batch that keeps a judging thread for longer takes long.
const A_MOMENT: Duration = Duration::from_millis(1);

/// What a turn is expected to take before one has: as long as a hop may.
const FIRST_TURN: Duration = Duration::from_millis(200);

/// A place is waited for so many times as long as if all in front were as quick as oneself; then it goes without. So a slow
/// filter slows the others by no more than that.
const PATIENCE: f64 = 2.0;

/// Who is behind takes turns as long as he judges so many times what his topic gets.
const CATCHES_UP: u64 = 2;

/// Of all topics.
pub(crate) struct Scans {
    places: Arc<Semaphore>,
    n_places: usize,
    /// Those who have a turn, or wait for one.
    in_line: Count,
    /// The last topic without a scan that got a message, and when. Held for moments.
    other: Mutex<Option<(TopicId, Instant)>>,
}

/// How many hold a clone of what is in it.
#[derive(Default)]
pub(crate) struct Count(Arc<()>);

/// A topic, at this moment.
#[derive(Clone, Copy)]
pub(crate) struct Scanned<'a> {
    pub(crate) all: &'a Scans,
    pub(crate) id: TopicId,
    /// Its subscriptions whose filters have much to do.
    pub(crate) scans: &'a Count,
    /// How many entries it has got so far.
    pub(crate) appended: u64,
}

/// How much the filters of one subscription have to do.
#[derive(Default)]
pub(crate) struct Scan {
    /// Among its topic's, as long as it is much.
    counted: Option<Arc<()>>,
    behind: Option<Behind>,
    /// How many batches in a row took long. One may have only waited for a processor.
    n_long: u32,
    turn: Option<Turn>,
    last_turn: Option<Duration>,
}

struct Behind {
    since: Instant,
    /// [`Scanned::appended`] at that time.
    appended: u64,
    /// Entries since.
    judged: u64,
}

struct Turn {
    begun: Instant,
    /// None if it would have had to wait too long.
    _place: Option<OwnedSemaphorePermit>,
    _in_line: Arc<()>,
}

impl Count {
    pub(crate) fn get(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Scans {
    pub(crate) fn new(judging_threads: usize) -> Self {
        let n_places = (available_parallelism().map_or(1, usize::from).min(judging_threads) - 1).max(1);
        let places = Arc::new(Semaphore::new(n_places));
        Self { places, n_places, in_line: Count::default(), other: Mutex::default() }
    }
}

impl Scanned<'_> {
    /// It has got a message.
    pub(crate) fn note_message(self) {
        if self.scans.get() == 0 {
            *self.all.other.lock() = Some((self.id, Instant::now()));
        }
    }

    fn has_others_beside(self) -> bool {
        self.all.other.lock().is_some_and(|(other, at)| other != self.id && at.elapsed() < LATELY)
    }
}

impl Scan {
    /// Before a read: who is behind reads in his turn.
    pub(crate) async fn read(&mut self, topic: Scanned<'_>) {
        if self.behind.is_some() {
            self.take_turn(topic).await;
        }
    }

    /// Before what was read is judged; `is_behind`: there was more than one read takes.
    pub(crate) async fn judge(&mut self, topic: Scanned<'_>, is_behind: bool) {
        let new = || Behind { since: Instant::now(), appended: topic.appended, judged: 0 };
        self.behind = is_behind.then(|| self.behind.take().unwrap_or_else(new));
        if is_behind || self.n_long > 1 {
            self.counted.get_or_insert_with(|| Arc::clone(&topic.scans.0));
            self.take_turn(topic).await;
        } else {
            (self.counted, self.last_turn) = (None, None);
        }
    }

    /// So many entries have kept a judging thread for so long.
    pub(crate) fn judged(&mut self, entries: usize, took: Duration) {
        self.n_long = if took > A_MOMENT { self.n_long.saturating_add(1) } else { 0 };
        if let Some(behind) = &mut self.behind {
            behind.judged += entries as u64;
        }
    }

    /// Whether it may keep a second processor busy, by reading ahead.
    pub(crate) fn has_room(&self, all: &Scans) -> bool {
        self.turn.is_none() || all.places.available_permits() > 0
    }

    /// It needs no processor for now.
    pub(crate) fn end_turn(&mut self) {
        if let Some(turn) = self.turn.take() {
            self.last_turn = Some(turn.begun.elapsed());
        }
    }

    async fn take_turn(&mut self, topic: Scanned<'_>) {
        let is_losing = |behind: &Behind| {
            behind.since.elapsed() >= LATELY
                && behind.judged < (topic.appended - behind.appended) * CATCHES_UP
        };
        if self.turn.is_some() || !topic.has_others_beside() || self.behind.as_ref().is_some_and(is_losing) {
            return;
        }
        let Scans { places, n_places, in_line, .. } = topic.all;
        let _in_line = Arc::clone(&in_line.0);
        let rounds = PATIENCE * in_line.get() as f64 / *n_places as f64;
        let patience = self.last_turn.unwrap_or(FIRST_TURN).mul_f64(rounds);
        let place = timeout(patience, Arc::clone(places).acquire_owned()).await;
        let _place = place.ok().map(|place| place.expect("the semaphore is never closed"));
        self.turn = Some(Turn { begun: Instant::now(), _place, _in_line });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3600);
    const QUIET: TopicId = TopicId(2);

    fn hot<'a>(all: &'a Scans, scans: &'a Count) -> Scanned<'a> {
        Scanned { all, id: TopicId(1), scans, appended: 0 }
    }

    /// With one place, and another topic that is there for as long as the test takes.
    fn beside_another() -> Scans {
        Scans { other: Mutex::new(Some((QUIET, Instant::now() + LONG))), ..Scans::new(2) }
    }

    /// Whether it judges in a turn, which then ends; `None` if it waits for one.
    async fn takes_turn(scan: &mut Scan, topic: Scanned<'_>, is_behind: bool) -> Option<bool> {
        timeout(Duration::ZERO, scan.judge(topic, is_behind)).await.ok()?;
        Some(scan.turn.take().is_some())
    }

    #[tokio::test]
    async fn others_are_topics_without_a_scan_that_got_a_message_lately() {
        let (all, [of_hot, of_quiet], mut scan) = (Scans::new(2), <[Count; 2]>::default(), Scan::default());
        let hot = hot(&all, &of_hot);
        hot.note_message();
        assert_eq!(takes_turn(&mut scan, hot, true).await, Some(false));
        Scanned { id: QUIET, scans: &of_quiet, ..hot }.note_message();
        hot.note_message();
        let (other, at) = all.other.lock().unwrap();
        assert_eq!(other, QUIET);
        *all.other.lock() = Some((other, at - LATELY));
        assert_eq!(takes_turn(&mut scan, hot, true).await, Some(false));
    }

    #[tokio::test]
    async fn who_keeps_up_takes_turns_after_two_long_batches() {
        let (all, scans, mut scan) = (beside_another(), Count::default(), Scan::default());
        for (took, takes) in [(LONG, false), (LONG, true), (A_MOMENT, false)] {
            scan.judged(1, took);
            assert_eq!(takes_turn(&mut scan, hot(&all, &scans), false).await, Some(takes));
            assert_eq!(scans.get(), usize::from(takes));
        }
    }

    #[tokio::test]
    async fn who_would_not_catch_up_takes_no_turns() {
        let (all, scans, mut scan) = (beside_another(), Count::default(), Scan::default());
        assert_eq!(takes_turn(&mut scan, hot(&all, &scans), true).await, Some(true));
        scan.behind.as_mut().unwrap().since -= LATELY;
        scan.judged(100, LONG);
        for (appended, takes) in [(50, true), (51, false)] {
            let topic = Scanned { appended, ..hot(&all, &scans) };
            assert_eq!(takes_turn(&mut scan, topic, true).await, Some(takes));
        }
    }

    #[tokio::test]
    async fn a_place_is_waited_for_as_long_as_is_fair() {
        let (all, scans) = (beside_another(), Count::default());
        let topic = hot(&all, &scans);
        let [mut slow, mut other, mut quick] =
            [LONG, LONG, A_MOMENT].map(|took| Scan { last_turn: Some(took), ..Scan::default() });
        slow.judge(topic, true).await;
        assert!(!slow.has_room(&all));
        assert_eq!(takes_turn(&mut other, topic, true).await, None);
        quick.judge(topic, true).await;
        slow.end_turn();
        assert_eq!(takes_turn(&mut other, topic, true).await, Some(true));
    }
}
