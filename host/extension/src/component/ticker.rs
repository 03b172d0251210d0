//! What ends calls: a thread that counts the engines' epochs up, and once a second closes the account of what
//! extensions have said; and the time that each call has used. A long call gives way to other threads at each epoch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use wasmtime::{Engine, Store, Trap, UpdateDeadline};

use super::imports::State;
use crate::clock::thread_cpu_time;
use crate::courtesy::{BETWEEN_TIMED_OFFERS, give_way};
use crate::said;

/// How often the epochs grow: a call ends at most this much after its deadline. Two hundred wakings a
/// second take 0.7 % of a virtual core.
const TICK: Duration = Duration::from_millis(5);

/// For so long after a long call was seen they grow every [`BETWEEN_TIMED_OFFERS`] instead.
const QUICK_FOR: Duration = Duration::from_millis(100);

/// How often [`said::settle`] is called.
const SETTLE: Duration = Duration::from_secs(1);

/// Grows whenever a long call looks at its time.
static LONG_LOOKS: AtomicU64 = AtomicU64::new(0);

/// Imports look at the time after so many bytes: as many empty lines take some milliseconds.
pub(super) const BETWEEN_LOOKS: usize = 64 << 10;

/// The running clock; dropping it ends its thread.
pub(super) struct Ticker {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// How quickly epochs follow each other.
#[derive(Default)]
struct Pace {
    /// [`LONG_LOOKS`] when it was last asked.
    long_looks: u64,
    quick_until: Option<Instant>,
}

impl Pace {
    fn until_next(&mut self, now: Instant, looks: u64) -> Duration {
        if std::mem::replace(&mut self.long_looks, looks) != looks {
            self.quick_until = Some(now + QUICK_FOR);
        }
        if Some(now) < self.quick_until { BETWEEN_TIMED_OFFERS } else { TICK }
    }
}

impl Ticker {
    pub(super) fn start(engines: Vec<Engine>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = std::thread::Builder::new()
            .name("weir-epoch".into())
            .spawn(move || {
                let (mut settled, mut pace) = (Instant::now(), Pace::default());
                while !stopped.load(Ordering::Relaxed) {
                    let now = Instant::now();
                    if now >= settled + SETTLE {
                        settled = now;
                        said::settle();
                    }
                    std::thread::park_timeout(pace.until_next(now, LONG_LOOKS.load(Ordering::Relaxed)));
                    engines.iter().for_each(Engine::increment_epoch);
                }
            })
            .expect("the system gives a thread");
        Self { stop, thread: Some(thread) }
    }
}

/// The time of a call. Deadlines are of the time that its thread has run, not of the time that went by: on a
/// machine with more to do than it has cores, a thread waits longer than a filter may take, and the filter is
/// not to blame for that.
///
/// Asking for a thread's time costs more than judging a message, so only those calls ask that are still running
/// when the epoch grows.
#[derive(Default)]
pub(super) struct Allowance {
    deadline: Duration,
    /// At the first look: what the thread had run since it began.
    first_look: Option<Duration>,
    /// Bytes that imports have handled since they looked last.
    handled: usize,
}

impl Allowance {
    /// Ends whatever the guest does next once that has run for `deadline`, or up to three ticks longer.
    #[inline]
    pub(super) fn begin(store: &mut Store<State>, deadline: Duration) {
        store.data_mut().allowance = Self { deadline, ..Self::default() };
        store.set_epoch_deadline(1);
    }

    /// Has the store ask [`look`](Self::look) each time that its epoch comes.
    pub(super) fn watch(store: &mut Store<State>) {
        store.epoch_deadline_callback(|mut store| Ok(store.data_mut().allowance.look()));
    }

    /// An import is about to do something that may take long. Epochs are only looked at in the guest's own loops and
    /// functions, and it may call imports one after the other without either.
    ///
    /// # Errors
    /// When the time of the call is up.
    pub(super) fn check(&mut self) -> wasmtime::Result<()> {
        self.handled = 0;
        match self.look() {
            UpdateDeadline::Interrupt => Err(Trap::Interrupt.into()),
            _ => Ok(()),
        }
    }

    /// As [`check`](Self::check), for what takes as long as it has bytes.
    pub(super) fn handle(&mut self, bytes: usize) -> wasmtime::Result<()> {
        /// What a call of an import counts as.
        const CALL_BYTES: usize = 64;
        self.handled += bytes + CALL_BYTES;
        if self.handled < BETWEEN_LOOKS { Ok(()) } else { self.check() }
    }

    fn look(&mut self) -> UpdateDeadline {
        let now = thread_cpu_time();
        let ran = now.saturating_sub(*self.first_look.get_or_insert(now));
        if ran >= self.deadline {
            return UpdateDeadline::Interrupt;
        }
        if ran >= BETWEEN_TIMED_OFFERS {
            LONG_LOOKS.fetch_add(1, Ordering::Relaxed);
            give_way();
        }
        UpdateDeadline::Continue(1)
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            if thread.join().is_err() {
                tracing::error!("the epoch thread panicked; calls of extensions were not ended");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_are_quick_for_a_while_after_a_long_call_has_looked() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert_eq!(pace.until_next(now, 0), TICK);
        for (later, pause) in
            [(Duration::ZERO, BETWEEN_TIMED_OFFERS), (TICK, BETWEEN_TIMED_OFFERS), (QUICK_FOR, TICK)]
        {
            assert_eq!(pace.until_next(now + later, 1), pause);
        }
    }

    #[test]
    fn a_long_call_says_so_before_its_deadline() {
        let before = LONG_LOOKS.load(Ordering::Relaxed);
        let mut allowance = Allowance { deadline: Duration::from_millis(50), ..Allowance::default() };
        while allowance.check().is_ok() {}
        assert!(LONG_LOOKS.load(Ordering::Relaxed) > before);
    }
}
