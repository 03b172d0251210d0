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
const UNDER_WAY: usize = 16;
const UNDER_WAY_BYTES: usize = 1 << 20;

/// Runs `work` on a low-priority thread. Threads that it spawns inherit the priority.
///
/// # Errors
/// Fails if the thread cannot be spawned.
pub(crate) fn aside<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let work = || {
            // Best effort: the work runs even if the priority cannot be lowered.
            let _ = setpriority_process(None, NICE);
            work()
        };
        let thread = start(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Applies `work` to each item on two threads, which run ahead while the caller processes the results.
/// Results are in item order. `bytes` returns an item's memory use; no further item is started while a large
/// one is in flight.
///
/// # Errors
/// Fails if the threads cannot be spawned.
pub(crate) fn mapped<'scope, I: Send + 'scope, O: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    items: impl Iterator<Item = I>,
    bytes: impl Fn(&I) -> usize,
    work: impl Fn(I) -> O + Clone + Send + 'scope,
) -> io::Result<impl Iterator<Item = O>> {
    let mut workers = Vec::new();
    for _ in 0..WORKERS {
        let ((give, take), (done, ready)) = (unbounded(), unbounded());
        let work = work.clone();
        start(scope, move || take.iter().all(|item| done.send(work(item)).is_ok()))?;
        workers.push((give, ready));
    }
    // Round-robin assignment keeps the results in order.
    let mut turns = (0..WORKERS).cycle();
    let (mut items, mut under_way, mut taken) = (items.fuse(), VecDeque::new(), 0);
    Ok(iter::from_fn(move || {
        while under_way.len() < UNDER_WAY && taken < UNDER_WAY_BYTES {
            let Some((item, worker)) = items.next().zip(turns.next()) else { break };
            let bytes = bytes(&item);
            taken += bytes;
            under_way.push_back((worker, bytes));
            // A worker exits early only if it panics, and then the scope panics too.
            workers[worker].0.send(item).ok()?;
        }
        let (worker, bytes) = under_way.pop_front()?;
        taken -= bytes;
        workers[worker].1.recv().ok()
    }))
}

fn start<'scope, T: Send + 'scope>(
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
                let squares = mapped(scope, 0..count, |_| 1 << 17, |number| number * number).unwrap();
                squares.take(taken).collect::<Vec<_>>()
            })
        };
        for count in [0, 1, 2, 9, 1000] {
            let expected: Vec<u64> = (0..count).map(|number| number * number).collect();
            assert_eq!(aside(|| squares(count, usize::MAX)).unwrap(), expected);
        }
        assert_eq!(squares(u64::MAX, 3), [0, 1, 4], "the workers stop when the iterator is dropped");
    }

    #[test]
    fn large_items_are_processed_one_at_a_time() {
        let made = Cell::new(0);
        let items = iter::repeat_with(|| made.set(made.get() + 1));
        thread::scope(|scope| {
            let mut all = mapped(scope, items, |()| UNDER_WAY_BYTES, |()| ()).unwrap();
            for taken in 1..9 {
                all.next().unwrap();
                assert_eq!(made.get(), taken);
            }
        });
    }
}
