//! Tiered reads and counts. Callers see one sequence of ledgers across local disk and the object store.
//!
//! For a topic without offloaded ledgers, the only overhead is one in-memory lookup.

use std::ops::Bound;

use fjall::{Guard, Readable, Snapshot};
use weir_types::Position;

use super::Log;
use crate::engine::Engine;
use crate::entries::{Counts, TopicId};
use crate::error::StoreError;
use crate::layout::{self, LedgerRow, LocalCopy, ObjectId, ObjectRow, Run};
use crate::ledger_files::LedgerFiles;
use crate::remote::{ReadPriority, RemoteLedger, rows};
use crate::search::SearchCollector;

/// Returns the key range of a topic's local runs between two positions. The first run may start before
/// `from`, and `to` must be a ledger boundary.
fn on_disk(topic: TopicId, from: Position, to: Bound<Position>) -> (Bound<[u8; 24]>, Bound<[u8; 24]>) {
    (Bound::Included(layout::entry_key(topic, from)), to.map(|to| layout::entry_key(topic, to)))
}

/// Adds entries from local disk until the batch is full.
fn read_disk(
    engine: &Engine,
    at: &Snapshot,
    files: &LedgerFiles,
    topic: TopicId,
    from: Position,
    to: Bound<Position>,
    batch: &mut SearchCollector<'_>,
) -> Result<(), StoreError> {
    let mut runs = at.range(&engine.entries, on_disk(topic, from, to));
    let mut bodies = files.body_reader(topic);
    while !batch.is_full()
        && let Some(guard) = runs.next()
    {
        let run = Run::read(guard)?;
        let body = bodies.body(&run)?;
        let mut entries = run.entries(&body, from)?;
        batch.skip_without_required(&mut entries);
        while let Some(entry) = entries.next().transpose()? {
            if !batch.skip_if_unmatched(entry.position, entry.bytes()) && !batch.push(entry.into_shared()) {
                break;
            }
            batch.skip_without_required(&mut entries);
        }
    }
    Ok(())
}

/// Returns the position at which to continue, given the entries that the batch has already scanned.
fn resume_position(batch: &SearchCollector<'_>, from: Position) -> Position {
    batch.result.last.map_or(from, |last| from.max(Position { entry: last.entry + 1, ..last }))
}

/// Returns the first remote-only ledger with an entry at or after `from`, together with its rows.
fn first_remote_only(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    from: Position,
) -> Result<Option<(u64, LedgerRow, ObjectRow)>, StoreError> {
    for found in rows::offloaded_from(engine, at, topic, from.ledger).filter(is_remote_only) {
        let (ledger, object) = found?;
        let row = rows::offloaded_ledger(engine, at, topic, ledger)?;
        if ledger > from.ledger || from.entry < row.contents.entries {
            return Ok(Some((ledger, row, object)));
        }
    }
    Ok(None)
}

fn is_remote_only(row: &Result<(u64, ObjectRow), StoreError>) -> bool {
    row.as_ref().map_or(true, |(_, row)| row.local != LocalCopy::Present)
}

/// Returns the last remote-only ledger at or after `from`, and its row.
fn last_remote_only(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    from: Position,
) -> Result<Option<(u64, LedgerRow)>, StoreError> {
    let last = rows::offloaded_from(engine, at, topic, from.ledger).rfind(is_remote_only).transpose()?;
    last.map(|(ledger, _)| Ok((ledger, rows::offloaded_ledger(engine, at, topic, ledger)?))).transpose()
}

impl Log {
    /// Adds entries from either tier, starting at `from`, until the batch is full.
    pub(super) fn read_into(
        &self,
        topic: TopicId,
        from: Position,
        batch: &mut SearchCollector<'_>,
    ) -> Result<(), StoreError> {
        // `fell_back` is the other tier once the preferred one has failed. `damage` is the local read error.
        let (mut from, mut fell_back, mut damage) = (from, None, None);
        while !batch.is_full() {
            let removal_count = self.disk.files.removal_count();
            if self.is_deleted(topic) {
                break;
            }
            from = from.max(self.floor(topic));
            let read = self.disk.read(|engine| {
                let at = engine.snapshot();
                // Check after taking the snapshot: any ledger that is not offloaded by now is complete in it.
                let priority = self.tiers.at(topic, from.ledger);
                let priority = priority.map(|priority| fell_back.unwrap_or(priority));
                let remote = match priority {
                    Some(priority) => rows::next_remote(engine, &at, topic, from.ledger, priority)?,
                    None => None,
                };
                let to = match &remote {
                    Some(remote) => Bound::Excluded(Position::start_of(remote.object.ledger)),
                    None => Bound::Included(Position::MAX),
                };
                if remote.is_none_or(|remote| remote.object.ledger > from.ledger) {
                    read_disk(engine, &at, &self.disk.files, topic, from, to, batch)?;
                }
                Ok(remote)
            });
            let remote = match read {
                Ok(remote) => remote,
                Err(_) if self.disk.files.removal_count() != removal_count => {
                    from = resume_position(batch, from);
                    continue;
                }
                Err(error) if fell_back.is_none() && self.tiers.at(topic, from.ledger).is_some() => {
                    tracing::warn!(topic = topic.0, %error, "local read failed; falling back to the offloaded copy, if there is one");
                    (fell_back, damage) = (Some(ReadPriority::Objects), Some(error));
                    from = resume_position(batch, from);
                    continue;
                }
                // Return the entries read so far. The next read starts at the failing entry and reports the
                // error.
                Err(_) if batch.result.last.is_some() => return Ok(()),
                Err(error) => return Err(error),
            };
            let Some(remote) = remote.filter(|_| !batch.is_full()) else { return Ok(()) };
            let ledger = remote.object.ledger;
            let entry = if ledger == from.ledger { from.entry } else { 0 };
            let objects = self.objects.get().ok_or(StoreError::NoObjectStore);
            let read = objects.and_then(|objects| objects.reader.read(&remote, entry, batch));
            // The entries before the unreadable part are valid.
            from = resume_position(batch, Position { ledger, entry });
            match read {
                Ok(()) => from = Position::start_of(ledger + 1),
                Err(error) if remote.local == LocalCopy::Present && fell_back.is_none() => {
                    if !matches!(error, StoreError::ObjectsBusy) {
                        tracing::warn!(object = %remote.object, %error, "object read failed; temporarily preferring local disk");
                        self.tiers.object_failed(topic);
                    }
                    fell_back = Some(ReadPriority::Disk);
                }
                // The ledger was deleted or offloaded again in the meantime, so retry.
                Err(_) if self.has_changed(&remote)? => {}
                Err(error) if batch.result.last.is_none() => return Err(damage.unwrap_or(error)),
                // The next read starts at the failing entry and reports the error.
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }

    /// Returns whether the ledger was deleted or its object was replaced since the read located it.
    fn has_changed(&self, remote: &RemoteLedger) -> Result<bool, StoreError> {
        let object = remote.object;
        if self.is_deleted(object.topic) || self.floor(object.topic).ledger > object.ledger {
            return Ok(true);
        }
        Ok(!self.disk.is_recorded(object)?)
    }

    /// Returns the first and last entries at or after `from`, across both tiers.
    pub(super) fn bounds_from(
        &self,
        topic: TopicId,
        from: Position,
    ) -> Result<Option<(Position, Position)>, StoreError> {
        self.disk.read(|engine| {
            let at = engine.snapshot();
            let mut runs = at.range(&engine.entries, on_disk(topic, from, Bound::Included(Position::MAX)));
            let on_disk = match runs.next() {
                None => None,
                Some(first) => {
                    let (key, value) = first.into_inner()?;
                    let last = runs.next_back().map(Guard::key).transpose()?;
                    let last = layout::decode_entry_key(last.as_ref().unwrap_or(&key))?;
                    Some((Run::decode(&key, value)?.first().max(from), last))
                }
            };
            if self.tiers.at(topic, from.ledger).is_none() {
                return Ok(on_disk);
            }
            let Some((remote_only, ..)) = first_remote_only(engine, &at, topic, from)? else {
                return Ok(on_disk);
            };
            let (last, row) = last_remote_only(engine, &at, topic, from)?
                .ok_or_else(|| StoreError::damaged("the object rows of a topic are inconsistent"))?;
            let last = Position { ledger: last, entry: row.contents.entries.saturating_sub(1) };
            Ok(Some(match on_disk {
                Some((first, on_disk)) => (first.min(Position::start_of(remote_only)), on_disk.max(last)),
                None => (Position::start_of(remote_only), last),
            }))
        })
    }

    /// Counts the entries at and after `from` across both tiers, using the cumulative counts stored in each
    /// local entry and each ledger row. `before_inside` supplies those counts for an entry inside a
    /// remote-only ledger.
    pub(super) fn count_from(
        &self,
        topic: TopicId,
        from: Position,
        before_inside: impl FnOnce(&LedgerRow, &ObjectRow) -> Counts,
    ) -> Result<Counts, StoreError> {
        /// The topic's cumulative counts before the start position.
        enum CountsBefore {
            Known(Counts),
            /// The start position is inside a remote-only ledger.
            Inside(LedgerRow, ObjectRow),
        }
        let found = self.disk.read(|engine| {
            let at = engine.snapshot();
            // Check after taking the snapshot, as in `read_into`.
            let offloaded = self.tiers.at(topic, from.ledger).is_some();
            let remote_only = if offloaded { first_remote_only(engine, &at, topic, from)? } else { None };
            let mut runs = at.range(&engine.entries, on_disk(topic, from, Bound::Included(Position::MAX)));
            let (first, last) = match runs.next() {
                Some(first) => {
                    let first = first.into_inner()?;
                    let last = runs.next_back().map(Guard::into_inner).transpose()?;
                    let last = last.unwrap_or_else(|| first.clone());
                    let (first, last) = (Run::decode(&first.0, first.1)?, Run::decode(&last.0, last.1)?);
                    (
                        Some((first.first().ledger, first.before(from)?)),
                        Some((last.first().ledger, last.after()?)),
                    )
                }
                None => (None, None),
            };
            let before = match (&remote_only, &first) {
                (Some((ledger, row, object)), _) if *ledger == from.ledger && from.entry > 0 => {
                    CountsBefore::Inside(*row, *object)
                }
                (Some((ledger, row, _)), first) if first.is_none_or(|(first, _)| *ledger <= first) => {
                    CountsBefore::Known(row.before)
                }
                (_, Some((_, before))) => CountsBefore::Known(*before),
                (_, None) => return Ok(None),
            };
            let last_remote =
                if remote_only.is_some() { last_remote_only(engine, &at, topic, from)? } else { None };
            let through = match (last_remote, last) {
                (Some((ledger, row)), last) if last.is_none_or(|(last, _)| ledger >= last) => row.through(),
                (_, Some((_, through))) => through,
                (_, None) => return Ok(None),
            };
            Ok(Some((before, through)))
        })?;
        let Some((before, through)) = found else { return Ok(Counts::default()) };
        let before = match before {
            CountsBefore::Known(before) => before,
            CountsBefore::Inside(row, object) => before_inside(&row, &object),
        };
        Ok(through.since(before))
    }

    /// Returns the topic's cumulative counts before an entry of a remote-only ledger. If the object cannot be
    /// read, the entry count is exact and the other counts are estimated from averages, so that backlog
    /// queries still succeed.
    pub(super) fn before_inside(
        &self,
        topic: TopicId,
        from: Position,
        row: &LedgerRow,
        object: &ObjectRow,
    ) -> Counts {
        let object = ObjectId { topic, ledger: from.ledger, attempt: object.attempt };
        match self.objects.get().map(|objects| objects.reader.before(object, from.entry)) {
            Some(Ok(Some(before))) => before,
            _ => average_before(from, row),
        }
    }
}

/// Estimates the topic's cumulative counts before an entry, assuming that all entries of its ledger have the
/// same size.
pub(super) fn average_before(at: Position, row: &LedgerRow) -> Counts {
    let share = |total: u64| {
        let share = u128::from(total) * u128::from(at.entry) / u128::from(row.contents.entries.max(1));
        u64::try_from(share).unwrap_or(total)
    };
    row.before.plus(Counts {
        entries: at.entry,
        messages: share(row.contents.messages),
        bytes: share(row.contents.bytes),
    })
}
