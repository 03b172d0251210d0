//! Reading and counting across local disk and objects: callers see one run of ledgers.
//!
//! A topic without offloaded ledgers pays for this with one look into a table in memory.

use std::collections::HashMap;
use std::ops::Bound;
use std::time::{Duration, Instant};

use fjall::{Guard, Readable, Snapshot};
use parking_lot::RwLock;

use super::{Batch, Local, ReadFirst, Remote, rows};
use crate::disk::Engine;
use crate::entries::{Counts, Position, TopicId};
use crate::files::Files;
use crate::layout::{self, ObjectRow, Run};
use crate::log::{FIRST, LAST, Log};
use crate::store::StoreError;

/// So long after an object could not be read, local disk comes first: a store that hangs costs each read a minute.
const DISK_FIRST_FOR: Duration = Duration::from_secs(600);

/// The topics that have offloaded ledgers; some 60 bytes each. Held for moments.
#[derive(Default)]
pub(crate) struct Tiers(RwLock<HashMap<TopicId, Tier>>);

#[derive(Clone, Copy, Default)]
struct Tier {
    /// The last offloaded ledger, or one behind it.
    last: Option<u64>,
    first: ReadFirst,
    /// When an object of it could not be read.
    failed_at: Option<Instant>,
}

impl Tiers {
    pub(crate) fn new(last: Vec<(TopicId, u64)>) -> Self {
        let tier = |(topic, last)| (topic, Tier { last: Some(last), ..Tier::default() });
        Self(RwLock::new(last.into_iter().map(tier).collect()))
    }

    pub(crate) fn offloaded(&self, topic: TopicId, ledger: u64) {
        let mut tiers = self.0.write();
        let tier = tiers.entry(topic).or_default();
        tier.last = tier.last.max(Some(ledger));
    }

    pub(crate) fn read_first(&self, topic: TopicId, first: ReadFirst) {
        if self.0.read().get(&topic).copied().unwrap_or_default().first != first {
            self.0.write().entry(topic).or_default().first = first;
        }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.0.read().values().any(|tier| tier.last.is_some())
    }

    pub(crate) fn forget(&self, topic: TopicId) {
        self.0.write().remove(&topic);
    }

    /// Where a topic is read from first, if it has offloaded ledgers at or behind this one.
    fn at(&self, topic: TopicId, ledger: u64) -> Option<ReadFirst> {
        let tier = self.0.read().get(&topic).copied().filter(|tier| tier.last >= Some(ledger))?;
        let has_failed = tier.failed_at.is_some_and(|at| at.elapsed() < DISK_FIRST_FOR);
        Some(if has_failed { ReadFirst::Disk } else { tier.first })
    }

    fn object_failed(&self, topic: TopicId) {
        self.0.write().entry(topic).and_modify(|tier| tier.failed_at = Some(Instant::now()));
    }
}

/// The runs of entries on local disk between two positions of a topic: the first may begin before `from`, and `to` is to lie
/// between two ledgers.
fn on_disk(topic: TopicId, from: Position, to: Bound<Position>) -> (Bound<[u8; 24]>, Bound<[u8; 24]>) {
    (Bound::Included(layout::entry_key(topic, from)), to.map(|to| layout::entry_key(topic, to)))
}

fn begin(ledger: u64) -> Position {
    Position { ledger, entry: 0 }
}

/// Adds entries of local disk until the batch is full.
fn read_disk(
    engine: &Engine,
    at: &Snapshot,
    files: &Files,
    topic: TopicId,
    from: Position,
    to: Bound<Position>,
    batch: &mut Batch<'_>,
) -> Result<(), StoreError> {
    let mut runs = at.range(&engine.entries, on_disk(topic, from, to));
    let mut bodies = files.bodies(topic);
    while !batch.is_full()
        && let Some(guard) = runs.next()
    {
        let (key, value) = guard.into_inner()?;
        let run = Run::decode(&key, value)?;
        let body = bodies.of(&run)?;
        let mut entries = run.entries(&body, from)?;
        batch.pass_over_lacking(&mut entries);
        while let Some(entry) = entries.next().transpose()? {
            if !batch.pass_over(entry.position, entry.bytes()) && !batch.push(entry.lend()) {
                break;
            }
            batch.pass_over_lacking(&mut entries);
        }
    }
    Ok(())
}

/// Where to read on from a position, once a batch has what it has.
fn behind(batch: &Batch<'_>, from: Position) -> Position {
    batch.found.last.map_or(from, |last| from.max(Position { entry: last.entry + 1, ..last }))
}

/// The first ledger that has an entry at or behind a position and of which only the object is left; with its own row.
fn first_gone(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    from: Position,
) -> Result<Option<(u64, layout::Row, ObjectRow)>, StoreError> {
    for found in rows::from(engine, at, topic, from.ledger).filter(is_gone) {
        let found = with_row(engine, at, topic, Some(found?))?;
        if found.is_some_and(|(ledger, row, _)| ledger > from.ledger || from.entry < row.holds.entries) {
            return Ok(found);
        }
    }
    Ok(None)
}

fn is_gone(row: &Result<(u64, ObjectRow), StoreError>) -> bool {
    row.as_ref().map_or(true, |(_, row)| row.local != Local::Kept)
}

fn with_row(
    engine: &Engine,
    at: &Snapshot,
    topic: TopicId,
    found: Option<(u64, ObjectRow)>,
) -> Result<Option<(u64, layout::Row, ObjectRow)>, StoreError> {
    let Some((ledger, object)) = found else { return Ok(None) };
    let row = rows::ledger(engine, at, topic, ledger)?;
    let row = row.ok_or_else(|| StoreError::damaged("an offloaded ledger has no row"))?;
    Ok(Some((ledger, row, object)))
}

impl Log {
    /// Adds entries from `from` on until the batch is full, wherever they lie.
    pub(crate) fn read_into(
        &self,
        topic: TopicId,
        from: Position,
        batch: &mut Batch<'_>,
    ) -> Result<(), StoreError> {
        // Where it is read from first has failed, and then the other.
        let (mut from, mut fell_back, mut damage) = (from, None, None);
        while !batch.is_full() {
            let n_removals = self.disk.files.n_removals();
            if self.is_deleted(topic) {
                break;
            }
            from = self.not_below_floor(topic, from);
            let read = self.disk.read(|engine| {
                let at = engine.snapshot();
                // After the snapshot: what is not offloaded by now is whole in it.
                let first = self.tiers.at(topic, from.ledger);
                let first = first.map(|first| fell_back.unwrap_or(first));
                let remote = match first {
                    Some(first) => rows::next_remote(engine, &at, topic, from.ledger, first)?,
                    None => None,
                };
                let to = match &remote {
                    Some(remote) => Bound::Excluded(begin(remote.object.ledger)),
                    None => Bound::Included(LAST),
                };
                if remote.is_none_or(|remote| remote.object.ledger > from.ledger) {
                    read_disk(engine, &at, &self.disk.files, topic, from, to, batch)?;
                }
                Ok(remote)
            });
            let remote = match read {
                Ok(remote) => remote,
                Err(_) if self.disk.files.n_removals() != n_removals => {
                    from = behind(batch, from);
                    continue;
                }
                Err(error) if fell_back.is_none() && self.tiers.at(topic, from.ledger).is_some() => {
                    tracing::warn!(topic = topic.0, %error, "read from its object instead, if it has one");
                    (fell_back, damage) = (Some(ReadFirst::Objects), Some(error));
                    from = behind(batch, from);
                    continue;
                }
                // What came before it is good. The next read begins with it, and tells.
                Err(_) if batch.found.last.is_some() => return Ok(()),
                Err(error) => return Err(error),
            };
            let Some(remote) = remote.filter(|_| !batch.is_full()) else { return Ok(()) };
            let ledger = remote.object.ledger;
            let entry = if ledger == from.ledger { from.entry } else { 0 };
            let read = self.read_remote(&remote, entry, batch);
            // What came before the part that cannot be read is good.
            from = behind(batch, Position { ledger, entry });
            match read {
                Ok(()) => from = begin(ledger + 1),
                Err(error) if remote.local == Local::Kept && fell_back.is_none() => {
                    if !matches!(error, StoreError::ObjectsBusy) {
                        tracing::warn!(object = %remote.object, %error, "local disk is read first for a while");
                        self.tiers.object_failed(topic);
                    }
                    fell_back = Some(ReadFirst::Disk);
                }
                // Deleted meanwhile, or offloaded once more: looked at again.
                Err(_) if self.has_changed(&remote)? => {}
                Err(error) if batch.found.last.is_none() => return Err(damage.unwrap_or(error)),
                // The next read begins with it, and tells.
                Err(_) => return Ok(()),
            }
        }
        Ok(())
    }

    fn read_remote(&self, remote: &Remote, entry: u64, batch: &mut Batch<'_>) -> Result<(), StoreError> {
        let objects = self.objects.get().ok_or(StoreError::NoObjectStore)?;
        objects.reader.read(remote, entry, batch)
    }

    /// Whether a ledger is gone, or has another object than when a read found it.
    fn has_changed(&self, remote: &Remote) -> Result<bool, StoreError> {
        let object = remote.object;
        if self.is_deleted(object.topic) || self.not_below_floor(object.topic, FIRST).ledger > object.ledger {
            return Ok(true);
        }
        let row = self.disk.read(|engine| rows::object(engine, object.topic, object.ledger))?;
        Ok(row.is_none_or(|row| row.attempt != object.attempt))
    }

    /// The first and the last entry from a position on, wherever they lie.
    pub(crate) fn ends(
        &self,
        topic: TopicId,
        from: Position,
    ) -> Result<Option<(Position, Position)>, StoreError> {
        self.disk.read(|engine| {
            let at = engine.snapshot();
            let mut runs = at.range(&engine.entries, on_disk(topic, from, Bound::Included(LAST)));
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
            let Some((gone, ..)) = first_gone(engine, &at, topic, from)? else { return Ok(on_disk) };
            let last = rows::from(engine, &at, topic, from.ledger).rfind(is_gone).transpose()?;
            let (last, row, _) = with_row(engine, &at, topic, last)?
                .ok_or_else(|| StoreError::damaged("a ledger is offloaded and is not"))?;
            let last = Position { ledger: last, entry: row.holds.entries.saturating_sub(1) };
            Ok(Some(match on_disk {
                Some((first, on_disk)) => (first.min(begin(gone)), on_disk.max(last)),
                None => (begin(gone), last),
            }))
        })
    }

    /// What lies at and behind a position, wherever that is: each entry on disk, and each row of a ledger, says how much
    /// came before it. `before_inside` tells that of an entry of which only the object is left.
    pub(crate) fn count_from(
        &self,
        topic: TopicId,
        from: Position,
        before_inside: impl FnOnce(&layout::Row, &ObjectRow) -> Counts,
    ) -> Result<Counts, StoreError> {
        /// What the topic had taken before something.
        enum Before {
            Known(Counts),
            /// Before an entry of a ledger of which only the object is left.
            Inside(layout::Row, ObjectRow),
        }
        let found = self.disk.read(|engine| {
            let at = engine.snapshot();
            // After the snapshot, as above.
            let offloaded = self.tiers.at(topic, from.ledger).is_some();
            let gone = if offloaded { first_gone(engine, &at, topic, from)? } else { None };
            let mut runs = at.range(&engine.entries, on_disk(topic, from, Bound::Included(LAST)));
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
            let before = match (&gone, &first) {
                (Some((ledger, row, object)), _) if *ledger == from.ledger && from.entry > 0 => {
                    Before::Inside(*row, *object)
                }
                (Some((ledger, row, _)), first) if first.is_none_or(|(first, _)| *ledger <= first) => {
                    Before::Known(row.before)
                }
                (_, Some((_, before))) => Before::Known(*before),
                (_, None) => return Ok(None),
            };
            let last_gone = match gone {
                Some(_) => {
                    let last = rows::from(engine, &at, topic, from.ledger).rfind(is_gone).transpose()?;
                    with_row(engine, &at, topic, last)?
                }
                None => None,
            };
            let through = match (last_gone, last) {
                (Some((ledger, row, _)), last) if last.is_none_or(|(last, _)| ledger >= last) => {
                    row.through()
                }
                (_, Some((_, through))) => through,
                (_, None) => return Ok(None),
            };
            Ok(Some((before, through)))
        })?;
        let Some((before, through)) = found else { return Ok(Counts::default()) };
        let before = match before {
            Before::Known(before) => before,
            Before::Inside(row, object) => before_inside(&row, &object),
        };
        Ok(through.since(before))
    }

    /// What a topic had taken before an entry of which only the object is left. If that cannot be read now, entries
    /// are right and the rest is what they have on average: whoever asks how much is left gets an answer.
    pub(crate) fn before_inside(
        &self,
        topic: TopicId,
        from: Position,
        row: &layout::Row,
        object: &ObjectRow,
    ) -> Counts {
        let object = super::ObjectId { topic, ledger: from.ledger, attempt: object.attempt };
        match self.objects.get().map(|objects| objects.reader.before(object, from.entry)) {
            Some(Ok(Some(before))) => before,
            _ => average_before(from, row),
        }
    }
}

/// What a topic had taken before an entry, if those of its ledger are all alike.
pub(crate) fn average_before(at: Position, row: &layout::Row) -> Counts {
    let share = |of: u64| {
        let share = u128::from(of) * u128::from(at.entry) / u128::from(row.holds.entries.max(1));
        u64::try_from(share).unwrap_or(of)
    };
    row.before.plus(Counts {
        entries: at.entry,
        messages: share(row.holds.messages),
        bytes: share(row.holds.bytes),
    })
}
