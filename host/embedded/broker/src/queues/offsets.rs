//! Consumer group offsets. They are held in memory and persisted as cursors shortly after each change.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use weir_store::{CursorState, Records, TopicId};
use weir_tasks::{contain, essential};
use weir_types::Position;

use crate::error::BrokerError;
use crate::tasks::sleep_unless_stopped;

/// Delay between a change and its write. Further changes in that time share the write.
const WRITE_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of offsets. Each costs a few hundred bytes.
const MAX_OFFSETS: usize = 1_000_000;

pub(super) struct GroupOffsets {
    records: Records,
    state: Mutex<OffsetState>,
    /// Held across disk I/O and taken before `state`, so that a write cannot restore a deleted offset.
    write_lock: Mutex<()>,
    changed: Notify,
    stop: CancellationToken,
    writer: TaskTracker,
}

#[derive(Default)]
struct OffsetState {
    /// The next offset to consume, by queue and group.
    offsets: HashMap<TopicId, HashMap<Arc<str>, u64>>,
    count: usize,
    dirty: BTreeSet<(TopicId, Arc<str>)>,
}

impl GroupOffsets {
    /// Loads the offsets of the given queues, each paired with its end offset. Blocks on disk I/O and
    /// requires a tokio runtime.
    pub(super) fn open(
        records: Records,
        queues: impl Iterator<Item = (TopicId, u64)>,
    ) -> Result<Arc<Self>, BrokerError> {
        let mut state = OffsetState::default();
        for (id, end) in queues {
            let mut groups: HashMap<Arc<str>, u64> = records
                .cursors(id)?
                .into_iter()
                .map(|(group, cursor)| (group.into(), offset_of(&cursor)))
                .collect();
            // If appends are not synced, a crash can lose messages that a group has consumed. New messages
            // reuse their offsets.
            for (group, offset) in groups.iter_mut().filter(|(_, offset)| **offset > end) {
                *offset = end;
                records.put_cursor(id, group, &cursor(end))?;
            }
            state.count += groups.len();
            state.offsets.insert(id, groups);
        }
        let offsets = Arc::new(Self {
            records,
            state: Mutex::new(state),
            write_lock: Mutex::new(()),
            changed: Notify::new(),
            stop: CancellationToken::new(),
            writer: TaskTracker::new(),
        });
        offsets.writer.spawn(essential("the writer of group offsets", run_writer(Arc::clone(&offsets))));
        Ok(offsets)
    }

    pub(super) fn get(&self, group: &str, queue: TopicId) -> Option<u64> {
        self.state.lock().offsets.get(&queue)?.get(group).copied()
    }

    pub(super) fn for_queue(&self, queue: TopicId) -> Vec<(Arc<str>, u64)> {
        let state = self.state.lock();
        let groups = state.offsets.get(&queue).into_iter().flatten();
        groups.map(|(group, offset)| (Arc::clone(group), *offset)).collect()
    }

    pub(super) fn set(&self, group: &str, queue: TopicId, offset: u64) -> Result<(), BrokerError> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let groups = state.offsets.entry(queue).or_default();
        let group = match groups.get_key_value(group) {
            Some((_, current)) if *current == offset => return Ok(()),
            Some((group, _)) => Arc::clone(group),
            None if state.count >= MAX_OFFSETS => {
                return Err(BrokerError::TooMany(format!(
                    "cannot store another group offset: the limit of {MAX_OFFSETS} is reached"
                )));
            }
            None => {
                state.count += 1;
                group.into()
            }
        };
        groups.insert(Arc::clone(&group), offset);
        if state.dirty.insert((queue, group)) {
            self.changed.notify_one();
        }
        Ok(())
    }

    pub(super) fn groups(&self, excluded: &[TopicId]) -> BTreeSet<Arc<str>> {
        let state = self.state.lock();
        let queues = state.offsets.iter().filter(|(queue, _)| !excluded.contains(queue));
        queues.flat_map(|(_, groups)| groups.keys().cloned()).collect()
    }

    pub(super) fn queues_of(&self, group: &str, excluded: &[TopicId]) -> Vec<TopicId> {
        let state = self.state.lock();
        let queues = state.offsets.iter().filter(|(_, groups)| groups.contains_key(group));
        queues.map(|(queue, _)| *queue).filter(|queue| !excluded.contains(queue)).collect()
    }

    /// Durably deletes an offset. Blocks on disk I/O.
    pub(super) fn delete(&self, group: &str, queue: TopicId) -> Result<(), BrokerError> {
        let _writing = self.write_lock.lock();
        self.records.delete_cursor(queue, group)?;
        let mut state = self.state.lock();
        if state.offsets.get_mut(&queue).and_then(|groups| groups.remove(group)).is_some() {
            state.count -= 1;
        }
        Ok(())
    }

    /// Removes all offsets of a deleted queue from memory.
    pub(super) fn remove_queue(&self, queue: TopicId) {
        let mut state = self.state.lock();
        let groups = state.offsets.remove(&queue).map_or(0, |groups| groups.len());
        state.count -= groups;
        state.dirty.retain(|(dirty, _)| *dirty != queue);
    }

    /// Persists the changed offsets. Blocks on disk I/O. Failed writes are retried later.
    fn write(&self) {
        let dirty = std::mem::take(&mut self.state.lock().dirty);
        for (queue, group) in dirty {
            let _writing = self.write_lock.lock();
            let Some(offset) = self.get(&group, queue) else { continue };
            match contain("the write of an offset", || {
                self.records.put_cursor(queue, &group, &cursor(offset))
            }) {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => tracing::warn!(%group, %error, "failed to persist offset; will retry"),
                Err(_logged) => {}
            }
            self.state.lock().dirty.insert((queue, group));
        }
    }

    pub(super) async fn drain(&self) {
        self.stop.cancel();
        self.writer.close();
        self.writer.wait().await;
    }
}

async fn run_writer(offsets: Arc<GroupOffsets>) {
    let mut is_running = true;
    while is_running {
        offsets.stop.run_until_cancelled(offsets.changed.notified()).await;
        is_running = sleep_unless_stopped(WRITE_DELAY, &offsets.stop).await;
        let writing = Arc::clone(&offsets);
        match tokio::task::spawn_blocking(move || writing.write()).await {
            Ok(()) => {}
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_runtime_is_stopping) => break,
        }
        // Offsets whose write failed are dirty again.
        if !offsets.state.lock().dirty.is_empty() {
            offsets.changed.notify_one();
        }
    }
}

/// Encodes an offset as a cursor whose mark-delete position is the preceding entry in ledger 0.
fn cursor(offset: u64) -> CursorState {
    let mark_delete = offset.checked_sub(1).map(|entry| Position { ledger: 0, entry });
    CursorState { mark_delete, ..CursorState::default() }
}

fn offset_of(cursor: &CursorState) -> u64 {
    cursor.mark_delete.map_or(0, |position| position.entry + 1)
}
