//! Low-priority threads for background work.

use std::collections::VecDeque;
use std::panic::resume_unwind;
use std::thread::{self, Builder, Scope, ScopedJoinHandle};
use std::{io, iter};

use crossbeam_channel::unbounded;
use rustix::process::setpriority_process;

/// Gives a thread about a tenth of a contended CPU, and all of an idle one.
const NICE: i32 = 10;

/// Number of worker threads for each [`parallel_map`] call.
const WORKERS: usize = 2;

/// Limits on the number and total size of items that were submitted but whose results have not been consumed.
const MAX_IN_FLIGHT: usize = 16;
const MAX_IN_FLIGHT_BYTES: usize = 1 << 20;

/// Runs `work` on a low-priority thread. Threads that it spawns inherit the priority.
pub(crate) fn run_low_priority<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let work = || {
            // Best effort: the work runs even if the priority cannot be lowered.
            let _ = setpriority_process(None, NICE);
            work()
        };
        let thread = spawn_thread(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Applies `work` to each item on two threads, which run ahead while the caller processes the results.
/// Results are in item order. `bytes` returns an item's memory use; no further item is started while a large
/// one is in flight.
pub(crate) fn parallel_map<'scope, I: Send + 'scope, O: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    items: impl Iterator<Item = I>,
    bytes: impl Fn(&I) -> usize,
    work: impl Fn(I) -> O + Clone + Send + 'scope,
) -> io::Result<impl Iterator<Item = O>> {
    let mut workers = Vec::new();
    for _ in 0..WORKERS {
        let ((item_sender, item_receiver), (result_sender, result_receiver)) = (unbounded(), unbounded());
        let work = work.clone();
        spawn_thread(scope, move || item_receiver.iter().all(|item| result_sender.send(work(item)).is_ok()))?;
        workers.push((item_sender, result_receiver));
    }
    // Round-robin assignment keeps the results in order.
    let mut round_robin = (0..WORKERS).cycle();
    let (mut items, mut in_flight, mut in_flight_bytes) = (items.fuse(), VecDeque::new(), 0);
    Ok(iter::from_fn(move || {
        while in_flight.len() < MAX_IN_FLIGHT && in_flight_bytes < MAX_IN_FLIGHT_BYTES {
            let Some((item, worker)) = items.next().zip(round_robin.next()) else { break };
            let bytes = bytes(&item);
            in_flight_bytes += bytes;
            in_flight.push_back((worker, bytes));
            // A worker exits early only if it panics, and then the scope panics too.
            workers[worker].0.send(item).ok()?;
        }
        let (worker, bytes) = in_flight.pop_front()?;
        in_flight_bytes -= bytes;
        workers[worker].1.recv().ok()
    }))
}

fn spawn_thread<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> io::Result<ScopedJoinHandle<'scope, T>> {
    Builder::new().name("weir-offload".to_owned()).spawn_scoped(scope, work)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn results_are_in_item_order() {
        let squares = |count: u64, taken: usize| {
            thread::scope(|scope| {
                let squares = parallel_map(scope, 0..count, |_| 1 << 17, |number| number * number).unwrap();
                squares.take(taken).collect::<Vec<_>>()
            })
        };
        for count in [0, 1, 2, 9, 1000] {
            let expected: Vec<u64> = (0..count).map(|number| number * number).collect();
            assert_eq!(run_low_priority(|| squares(count, usize::MAX)).unwrap(), expected);
        }
        assert_eq!(squares(u64::MAX, 3), [0, 1, 4], "the workers stop when the iterator is dropped");
    }

    #[test]
    fn large_items_are_processed_one_at_a_time() {
        let made = Cell::new(0);
        let items = iter::repeat_with(|| made.set(made.get() + 1));
        thread::scope(|scope| {
            let mut all = parallel_map(scope, items, |()| MAX_IN_FLIGHT_BYTES, |()| ()).unwrap();
            for taken in 1..9 {
                all.next().unwrap();
                assert_eq!(made.get(), taken);
            }
        });
    }
}
