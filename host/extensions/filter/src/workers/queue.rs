//! Multi-consumer job queue that is fair to tenants, and whose threads sleep immediately when it is empty.
//!
//! Crossbeam channels first yield the CPU a few times. If another process is busy, even at low priority, a
//! thread that has yielded loses the CPU for a scheduler tick and cannot be woken.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::shares::Share;

/// A queue that serves the share with the least usage first, and the items of one share in FIFO order. Its
/// users enforce the size limit.
pub(super) struct Queue<T> {
    items: Mutex<Items<T>>,
    filled: Condvar,
}

struct Items<T> {
    /// The shares that have items.
    by_share: Vec<(Arc<Share>, VecDeque<T>)>,
    /// Items that come after all others.
    last: Vec<T>,
    len: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            items: Mutex::new(Items { by_share: Vec::new(), last: Vec::new(), len: 0 }),
            filled: Condvar::new(),
        }
    }
}

impl<T> Queue<T> {
    pub(super) fn put(&self, share: &Arc<Share>, item: T) {
        self.add(|items| match items.by_share.iter_mut().find(|(other, _)| Arc::ptr_eq(other, share)) {
            Some((_, queued)) => queued.push_back(item),
            None => items.by_share.push((Arc::clone(share), [item].into())),
        });
    }

    /// Adds an item that is taken only when no share has any.
    pub(super) fn put_last(&self, item: T) {
        self.add(|items| items.last.push(item));
    }

    fn add(&self, insert: impl FnOnce(&mut Items<T>)) {
        let mut items = self.items.lock();
        insert(&mut items);
        items.len += 1;
        drop(items);
        self.filled.notify_one();
    }

    /// Removes the next item, or returns `None` if none arrives within `timeout`.
    pub(super) fn take(&self, timeout: Duration) -> Option<T> {
        let mut items = self.items.lock();
        self.filled.wait_while_for(&mut items, |items| items.len == 0, timeout);
        items.len = items.len.checked_sub(1)?;
        let ranks = items.by_share.iter().map(|(share, _)| share.rank()).enumerate();
        let Some((at, _)) = ranks.min_by(|(_, one), (_, other)| one.total_cmp(other)) else {
            return items.last.pop();
        };
        let queued = &mut items.by_share[at].1;
        let item = queued.pop_front();
        if queued.is_empty() {
            items.by_share.remove(at);
        }
        item
    }

    pub(super) fn len(&self) -> usize {
        self.items.lock().len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::super::shares::Shares;
    use super::*;

    #[test]
    fn waiting_tenants_get_equal_time_whatever_their_jobs() {
        let (shares, queue, mut now) = (Shares::new(1), Queue::default(), Instant::now());
        // Each tenant's number of waiting jobs, and the milliseconds that one takes.
        let tenants = [("many", 500, 20), ("one", 1, 20), ("quick", 1, 1)];
        let of_tenant = tenants.map(|(tenant, ..)| shares.enter(Some(&tenant.into()), now).0);
        for (tenant, (_, jobs, _)) in tenants.iter().enumerate() {
            (0..*jobs).for_each(|_| queue.put(&of_tenant[tenant], tenant));
        }
        let mut millis = [0; 3];
        while millis.iter().sum::<u64>() < 30_000 {
            let tenant = queue.take(Duration::ZERO).unwrap();
            let used = Duration::from_millis(tenants[tenant].2);
            now += used;
            of_tenant[tenant].charge(used, now);
            millis[tenant] += tenants[tenant].2;
            queue.put(&of_tenant[tenant], tenant);
        }
        assert!(millis.iter().all(|millis| (9_500..10_500).contains(millis)), "{millis:?}");
    }

    #[test]
    fn least_usage_comes_first_and_a_tenant_keeps_its_order() {
        let (shares, queue, now) = (Shares::new(1), Queue::default(), Instant::now());
        let [red, blue] = ["red", "blue"].map(|tenant| shares.enter(Some(&tenant.into()), now).0);
        red.charge(Duration::from_millis(1), now);
        queue.put_last("last");
        for (share, item) in [(&red, "red 1"), (&red, "red 2"), (&blue, "blue 1"), (&blue, "blue 2")] {
            queue.put(share, item);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.take(Duration::ZERO)).collect();
        assert_eq!(order, ["blue 1", "blue 2", "red 1", "red 2", "last"]);
    }
}
