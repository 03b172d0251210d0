//! How far each group has come in each queue. Kept in memory; written down as cursors a moment later.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use weir_store::{CursorState, Position, Records, TopicId};

use crate::error::BrokerError;

/// Between a change and its being written: what changes meanwhile is written with it.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

/// The most offsets that are remembered, some hundred bytes each.
const MAX_OFFSETS: usize = 1_000_000;

pub(super) struct Offsets {
    records: Records,
    state: Mutex<State>,
    /// Held across the disk, before `state`, so that a write does not bring back a deleted offset.
    writing: Mutex<()>,
    changed: Notify,
    stop: CancellationToken,
    /// Told when the task that writes has ended.
    ended: Mutex<Option<oneshot::Receiver<()>>>,
}

#[derive(Default)]
struct State {
    /// By queue and group: the next offset that is wanted.
    offsets: HashMap<TopicId, HashMap<Arc<str>, u64>>,
    count: usize,
    dirty: BTreeSet<(TopicId, Arc<str>)>,
}

impl Offsets {
    /// Reads what was written of queues, each given with its end. Blocks on the disk; needs a tokio runtime around it.
    pub(super) fn open(
        records: Records,
        queues: impl Iterator<Item = (TopicId, u64)>,
    ) -> Result<Arc<Self>, BrokerError> {
        let mut state = State::default();
        for (id, end) in queues {
            let mut groups: HashMap<Arc<str>, u64> =
                records.cursors(id)?.into_iter().map(|(group, cursor)| (group.into(), of(&cursor))).collect();
            // Where appends do not wait for the disk, a crash may take messages that a group has had. Others get their offsets.
            for (group, offset) in groups.iter_mut().filter(|(_, offset)| **offset > end) {
                *offset = end;
                records.put_cursor(id, group, &cursor(end))?;
            }
            state.count += groups.len();
            state.offsets.insert(id, groups);
        }
        let (end, ended) = oneshot::channel();
        let offsets = Arc::new(Self {
            records,
            state: Mutex::new(state),
            writing: Mutex::new(()),
            changed: Notify::new(),
            stop: CancellationToken::new(),
            ended: Mutex::new(Some(ended)),
        });
        tokio::spawn(keep_written(Arc::clone(&offsets), end));
        Ok(offsets)
    }

    pub(super) fn get(&self, group: &str, queue: TopicId) -> Option<u64> {
        self.state.lock().offsets.get(&queue)?.get(group).copied()
    }

    /// The groups that have reached something in a queue, with what they have.
    pub(super) fn of_queue(&self, queue: TopicId) -> Vec<(Arc<str>, u64)> {
        let state = self.state.lock();
        let groups = state.offsets.get(&queue).into_iter().flatten();
        groups.map(|(group, offset)| (Arc::clone(group), *offset)).collect()
    }

    pub(super) fn set(&self, group: &str, queue: TopicId, offset: u64) -> Result<(), BrokerError> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let groups = state.offsets.entry(queue).or_default();
        let group = match groups.get_key_value(group) {
            Some((_, known)) if *known == offset => return Ok(()),
            Some((group, _)) => Arc::clone(group),
            None if state.count >= MAX_OFFSETS => {
                return Err(BrokerError::TooMany(format!("{MAX_OFFSETS} offsets of groups are remembered")));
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

    /// The groups with an offset in any queue but the `excluded` ones.
    pub(super) fn groups(&self, excluded: &[TopicId]) -> BTreeSet<Arc<str>> {
        let state = self.state.lock();
        let queues = state.offsets.iter().filter(|(queue, _)| !excluded.contains(queue));
        queues.flat_map(|(_, groups)| groups.keys().cloned()).collect()
    }

    /// The queues in which a group has an offset, without the `excluded` ones.
    pub(super) fn queues_of(&self, group: &str, excluded: &[TopicId]) -> Vec<TopicId> {
        let state = self.state.lock();
        let queues = state.offsets.iter().filter(|(_, groups)| groups.contains_key(group));
        queues.map(|(queue, _)| *queue).filter(|queue| !excluded.contains(queue)).collect()
    }

    /// Deletes an offset, durably. Blocks on the disk.
    pub(super) fn delete(&self, group: &str, queue: TopicId) -> Result<(), BrokerError> {
        let _writing = self.writing.lock();
        self.records.delete_cursor(queue, group)?;
        let mut state = self.state.lock();
        if state.offsets.get_mut(&queue).and_then(|groups| groups.remove(group)).is_some() {
            state.count -= 1;
        }
        Ok(())
    }

    /// A queue is deleted: nobody has reached anything there.
    pub(super) fn forget(&self, queue: TopicId) {
        let mut state = self.state.lock();
        let groups = state.offsets.remove(&queue).map_or(0, |groups| groups.len());
        state.count -= groups;
        state.dirty.retain(|(dirty, _)| *dirty != queue);
    }

    /// Writes what has changed. Blocks on the disk; what cannot be written is tried again.
    fn write(&self) {
        let dirty = std::mem::take(&mut self.state.lock().dirty);
        for (queue, group) in dirty {
            let _writing = self.writing.lock();
            let Some(offset) = self.get(&group, queue) else { continue };
            if let Err(error) = self.records.put_cursor(queue, &group, &cursor(offset)) {
                tracing::warn!(%group, %error, "an offset is not written; trying again");
                self.state.lock().dirty.insert((queue, group));
            }
        }
    }

    pub(super) async fn drain(&self) {
        self.stop.cancel();
        let ended = self.ended.lock().take();
        if let Some(ended) = ended {
            // Its end is all that is told, and it is told in any case.
            let _ = ended.await;
        }
    }
}

async fn keep_written(offsets: Arc<Offsets>, end: oneshot::Sender<()>) {
    let mut stopping = false;
    while !stopping {
        tokio::select! {
            () = offsets.changed.notified() => {}
            () = offsets.stop.cancelled() => stopping = true,
        }
        tokio::select! {
            () = tokio::time::sleep(WRITE_PAUSE) => {}
            () = offsets.stop.cancelled() => stopping = true,
        }
        let writing = Arc::clone(&offsets);
        if tokio::task::spawn_blocking(move || writing.write()).await.is_err() {
            break;
        }
        // What could not be written is in there again.
        if !offsets.state.lock().dirty.is_empty() {
            offsets.changed.notify_one();
        }
    }
    drop(end);
}

/// An offset as a cursor: the number of the entry before it, in ledger 0.
fn cursor(offset: u64) -> CursorState {
    let mark_delete = offset.checked_sub(1).map(|entry| Position { ledger: 0, entry });
    CursorState { mark_delete, ..CursorState::default() }
}

fn of(cursor: &CursorState) -> u64 {
    cursor.mark_delete.map_or(0, |position| position.entry + 1)
}
