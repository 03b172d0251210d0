//! Scans of the most recent messages of some topics, bounded in count, bytes and time.
//!
//! A log can only be read forwards, so a scan reads growing windows of entries, each before the previous one. It
//! always continues with the partition whose unread messages may be the newest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use weir_filter::{Pinned, Viewable as _, Worker};
use weir_inspect::{ReplayBatch, Start, ToolError};
use weir_types::position::next;
use weir_types::{Cell, Domain, Field, Messages, Position, TopicName};

use crate::context::Instance;
use crate::error::{PlanError, PlanResult};
use crate::reader::Reader;

/// Maximum number of messages that a scan keeps.
const MAX_COUNT: usize = 10_000;

/// Maximum size of what a scan keeps, except that one message is always kept.
pub const MAX_BYTES: usize = 16 << 20;

/// Time after which a scan returns what it has found.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// Each window has at most this many times the entries of the one before. The first has one.
const GROWTH: u64 = 8;

/// Decompressed size at which windows stop growing.
const WINDOW_BYTES: u64 = 16 << 20;

/// What to keep of the message in a row.
pub struct Item<T> {
    /// The row in its batch.
    pub row: u32,
    /// The size of `value`.
    pub bytes: usize,
    /// What is kept.
    pub value: T,
}

/// The messages to scan.
pub struct Scan {
    /// Non-partitioned topics and partitions.
    pub topics: Vec<TopicName>,
    /// The number of items to keep.
    pub count: usize,
    /// The only entry to read, if not the most recent ones.
    pub entry: Option<Position>,
    /// Only what required bindings let this reader see is scanned. Without one, the caller must apply them.
    pub reader: Option<Reader>,
}

/// The order of messages: publish time, partition, start of the window, and number within the window.
type Order = (i64, usize, Position, u64);

/// The items of the newest messages.
pub struct Recent<T> {
    items: BTreeMap<Order, Item<T>>,
    count: usize,
    bytes: usize,
    /// Messages up to this one are too old to be kept.
    floor: Option<Order>,
    /// The messages that have been read.
    pub scanned: u64,
    /// Those that could not be decoded.
    pub unreadable: u64,
    /// The messages that required bindings have kept from the reader.
    pub withheld: u64,
    /// The limit that ended the scan early.
    pub stopped: Option<String>,
}

impl<T> Recent<T> {
    fn new(count: usize) -> Self {
        Self {
            items: BTreeMap::new(),
            count,
            bytes: 0,
            floor: None,
            scanned: 0,
            unreadable: 0,
            withheld: 0,
            stopped: None,
        }
    }

    fn insert(&mut self, order: Order, item: Item<T>) {
        if Some(order) <= self.floor {
            return;
        }
        self.bytes += item.bytes;
        self.items.insert(order, item);
        while (self.items.len() > self.count || (self.bytes > MAX_BYTES && self.items.len() > 1))
            && let Some((order, oldest)) = self.items.pop_first()
        {
            self.bytes -= oldest.bytes;
            self.floor = Some(order);
        }
        if self.items.len() == self.count {
            self.floor = self.items.keys().next().copied();
        }
    }

    /// Takes the values, oldest first.
    pub fn take(&mut self) -> Vec<T> {
        std::mem::take(&mut self.items).into_values().map(|item| item.value).collect()
    }
}

/// The unread part of a partition.
struct Unread {
    /// The position after the last unread entry of each ledger, oldest first.
    ends: Vec<Position>,
    /// The number of entries in the next window.
    window: u64,
}

impl Unread {
    /// Removes the last entries, and returns the first and the last of them.
    fn take_window(&mut self) -> Option<(Position, Position)> {
        self.ends.retain(|end| end.entry > 0);
        let last = self.ends.last().map(|end| Position { entry: end.entry - 1, ..*end })?;
        let (mut first, mut wanted) = (last, self.window);
        for end in self.ends.iter_mut().rev() {
            let taken = wanted.min(end.entry);
            if taken == 0 {
                break;
            }
            end.entry -= taken;
            (first, wanted) = (*end, wanted - taken);
        }
        Some((first, last))
    }

    /// Sizes the next window from the items and bytes that the last one had. `wanted` is the number of items.
    fn resize(&mut self, items: u64, bytes: u64, wanted: u64) {
        let scaled = |target: u64, found: u64| self.window.saturating_mul(target).checked_div(found);
        let limits = [scaled(GROWTH, 1), scaled(wanted, items), scaled(WINDOW_BYTES, bytes)];
        self.window = limits.into_iter().flatten().min().unwrap_or(1).max(1);
    }
}

impl Scan {
    /// Passes batches to `select` on a dry-run thread, until it has returned items for the newest messages. The scan
    /// ends if this future is dropped.
    pub async fn run<T: Send + 'static>(
        self,
        instance: &Instance,
        mut select: impl FnMut(&mut Worker, &ReplayBatch) -> Result<Vec<Item<T>>, ToolError> + Send + 'static,
    ) -> PlanResult<Recent<T>> {
        check_count(self.count)?;
        if let Some(topic) = self.topics.iter().find(|topic| topic.domain() != Domain::Persistent) {
            return Err(PlanError::conflict(format!("{topic} is non-persistent and stores no messages")));
        }
        let mut chains = Vec::new();
        for topic in &self.topics {
            chains.push(match &self.reader {
                Some(reader) => reader.chain(topic).await?,
                None => None,
            });
        }
        let (shared, runtime, stop) = (instance.clone(), Handle::current(), instance.stop.child_token());
        let _cancel = stop.clone().drop_guard();
        let work = move |worker: &mut Worker| {
            self.read(&shared, &chains, &runtime, &stop, |batch| select(worker, batch))
        };
        Ok(instance.scans.run(work).await?)
    }

    fn read<T>(
        &self,
        instance: &Instance,
        chains: &[Option<Pinned>],
        runtime: &Handle,
        stop: &CancellationToken,
        mut select: impl FnMut(&ReplayBatch) -> Result<Vec<Item<T>>, ToolError>,
    ) -> Result<Recent<T>, ToolError> {
        let (mut recent, deadline) = (Recent::new(self.count), Instant::now() + TIME_LIMIT);
        let is_over = || stop.is_cancelled() || Instant::now() >= deadline;
        // Each partition is keyed by the oldest message that has been read from it.
        let unopened = |index| ((i64::MAX, index, Position { ledger: 0, entry: 0 }, 0), None);
        let mut pending: BTreeMap<Order, Option<Unread>> = (0..self.topics.len()).map(unopened).collect();
        while !is_over()
            && let Some((order @ (mut oldest, index, ..), unread)) = pending.pop_last()
            && Some(order) > recent.floor
        {
            let topic = &self.topics[index];
            let mut unread = unread.map_or_else(|| runtime.block_on(self.open(instance, topic)), Ok)?;
            let Some((first, last)) = unread.take_window() else { continue };
            let replay = instance.cluster.replay(topic, None, Start::At(first));
            let mut replay = runtime.block_on(replay)?.until(last).restricted(chains[index].clone());
            let (mut messages, mut items, mut bytes) = (0, 0, 0);
            while !is_over()
                && let Some(batch) = replay.read()?
            {
                let times = self.times(&batch)?;
                for item in select(&batch)? {
                    recent.insert(
                        (times[item.row as usize], index, first, messages + u64::from(item.row)),
                        item,
                    );
                    items += 1;
                }
                oldest = times.into_iter().fold(oldest, i64::min);
                messages += batch.messages();
                bytes += batch.bytes() as u64;
            }
            recent.scanned += messages;
            recent.unreadable += replay.unreadable();
            recent.withheld += replay.withheld();
            unread.resize(items, bytes, self.count as u64);
            pending.extend(self.entry.is_none().then_some(((oldest, index, first, 0), Some(unread))));
        }
        if is_over() {
            recent.stopped = Some(format!("reading stopped at the limit of {} s", TIME_LIMIT.as_secs()));
        } else if recent.floor.is_some() && recent.items.len() < self.count {
            recent.stopped = Some(format!("reading stopped at the limit of {} MiB", MAX_BYTES >> 20));
        }
        Ok(recent)
    }

    async fn open(&self, instance: &Instance, topic: &TopicName) -> Result<Unread, ToolError> {
        let ends = match instance.cluster.positions(topic, &[]).await.map(|positions| positions.ends) {
            // Pulsar may create a partition only when it is first used.
            Err(ToolError::TopicNotFound(_)) if self.topics.len() > 1 => Vec::new(),
            ends => ends?,
        };
        let ends = match self.entry {
            Some(entry) if ends.iter().any(|end| end.ledger == entry.ledger && entry < *end) => {
                vec![next(entry)]
            }
            Some(_) => Vec::new(),
            None => ends,
        };
        Ok(Unread { ends, window: 1 })
    }

    /// Returns the times by which messages are ordered. A single log keeps its order, whatever the producers' clocks say.
    fn times(&self, batch: &ReplayBatch) -> Result<Vec<i64>, ToolError> {
        with_view(batch, &[Field::PublishTime].into(), |view| {
            let time = |row| number(view.cell(row, 0)).filter(|_| self.topics.len() > 1).unwrap_or(0);
            (0..).take(view.len()).map(time).collect()
        })
    }
}

pub(crate) fn check_count(count: usize) -> PlanResult<usize> {
    let valid = Some(count).filter(|count| (1..=MAX_COUNT).contains(count));
    valid.ok_or_else(|| PlanError::malformed(format!("count is {count}, expected 1 to {MAX_COUNT}")))
}

/// Returns the result of `read` for a view of a batch.
pub fn with_view<T>(
    batch: &ReplayBatch,
    fields: &Arc<[Field]>,
    mut read: impl FnMut(&Messages<'_>) -> T,
) -> Result<T, ToolError> {
    let mut result = None;
    batch.view(fields, &mut |view| result = Some(read(view))).map_err(ToolError::Invalid)?;
    Ok(result.expect("a successful view calls back once"))
}

/// Returns the value of a numeric cell.
pub fn number(cell: Cell<'_>) -> Option<i64> {
    if let Cell::Number(number) = cell { Some(number) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_cover_each_entry_once_from_the_end() {
        let ends = [(2, 20), (3, 0), (7, 3), (9, 0)].map(|(ledger, entry)| Position { ledger, entry });
        let (mut unread, mut windows) = (Unread { ends: ends.into(), window: 1 }, Vec::new());
        while let Some((first, last)) = unread.take_window() {
            windows.push([first, last].map(|at| (at.ledger, at.entry)));
            unread.resize(0, 100, 10);
        }
        assert_eq!(windows, [[(7, 2), (7, 2)], [(2, 14), (7, 1)], [(2, 0), (2, 13)]]);
    }

    #[test]
    fn limits_keep_the_newest_messages_without_gaps() {
        let kept = |count, messages: &[(i64, usize)]| {
            let mut recent = Recent::new(count);
            for &(value, bytes) in messages {
                recent.insert((value, 0, Position { ledger: 0, entry: 0 }, 0), Item { row: 0, bytes, value });
            }
            recent.take()
        };
        assert_eq!(kept(2, &[(4, 1), (1, 1), (2, 1), (3, 1), (0, 1)]), [3, 4]);
        assert_eq!(kept(9, &[(4, 1), (3, MAX_BYTES), (2, 1)]), [4]);
        assert_eq!(kept(9, &[(4, 2 * MAX_BYTES), (3, 1)]), [4]);
    }
}
