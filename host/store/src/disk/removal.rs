//! Removing what is hidden already, in steps between which others are served.

use std::ops::{Bound, Range};

use fjall::{AbstractTree as _, Keyspace};

use super::{Disk, Durability, Engine};
use crate::entries::TopicId;
use crate::layout;
use crate::store::StoreError;

/// Keys that one step of a deletion removes.
const DELETE_STEP: usize = 1024;

impl Disk {
    /// Marks a topic as being deleted, durably; from here on a crash does not bring it back.
    pub(crate) fn begin_deletion(&self, topic: TopicId) -> Result<(), StoreError> {
        self.commit(Durability::Machine, |engine, batch| {
            batch.insert(&engine.topics, layout::topic_key(topic), layout::deleting_topic());
            Ok(())
        })
    }

    /// Removes what a topic has, in steps, so that no batch grows with the topic; `go_on` is asked before
    /// each. Gives back whether nothing is left.
    pub(crate) fn finish_deletion(
        &self,
        topic: TopicId,
        go_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        if !self.files.remove_topic(topic, go_on)? || !self.disown_below(topic, Bound::Unbounded, go_on)? {
            return Ok(false);
        }
        let from = layout::topic_key(topic);
        // Behind the topic's last key: two numbers, or text, in which this byte is never found.
        let to = [&from[..], &[u8::MAX; 17]].concat();
        let all = &from[..]..&to[..];
        if !self.remove_entries(all.clone(), all, go_on)? {
            return Ok(false);
        }
        let tables: [fn(&Engine) -> &Keyspace; 4] =
            [|e| &e.cursors, |e| &e.rows, |e| &e.ledgers, |e| &e.marks];
        for table in tables {
            if !self.remove_range(table, &from, &to, go_on)? {
                return Ok(false);
            }
        }
        self.commit(Durability::Machine, |engine, batch| {
            batch.remove(&engine.topics, layout::topic_key(topic));
            Ok(())
        })?;
        Ok(true)
    }

    /// Removes entries, where none is appended any more, as [`remove_range`](Self::remove_range) does; and gives back the
    /// room of files that hold nothing but what lies `around` them, where nothing is left either, nor will be. What lies in
    /// a file together with other entries takes room until the engine merges that file.
    ///
    /// Some may be seen again until it has come to its end, so whoever hides them does so until then; those around them
    /// may be for good, after a crash.
    pub(crate) fn remove_entries(
        &self,
        gone: Range<&[u8]>,
        around: Range<&[u8]>,
        go_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        // First, so that the journal has all removals: what it has of the entries may be read again at the next start.
        if !self.remove_range(|engine| &engine.entries, gone.start, gone.end, go_on)? {
            return Ok(false);
        }
        let Range { start: from, end: to } = around;
        // Dropping none costs five fsyncs while others wait.
        let has_files = self.read(|engine| {
            let version = engine.entries.tree.current_version();
            let has_one = version.iter_tables().any(|table| {
                let keys = &table.metadata.key_range;
                **keys.min() >= *from && **keys.max() < *to
            });
            Ok(has_one)
        })?;
        if !has_files {
            return Ok(true);
        }
        // Removals are small, and would be merged with what they remove only when much else has been written.
        let dropped = self.read(|engine| {
            let before = engine.entries.disk_space();
            engine.entries.tree.drop_range::<&[u8], _>(from..to).map_err(fjall::Error::from)?;
            Ok(engine.entries.disk_space() < before)
        })?;
        // A file that went may have held the removal of what lies in one that stays.
        if !self.remove_range(|engine| &engine.entries, from, to, go_on)? {
            return Ok(false);
        }
        if dropped {
            // The engine lets go of files when it begins to write out what it holds, if it holds something.
            self.commit(Durability::Process, |engine, batch| {
                batch.remove(&engine.entries, from);
                Ok(())
            })?;
            self.read(|engine| Ok(engine.entries.rotate_memtable()?))?;
        }
        Ok(true)
    }

    /// Removes the keys from `from` (inclusive) to `to` (exclusive) of a table, in steps; `go_on` is asked
    /// before each. Gives back whether nothing is left.
    pub(crate) fn remove_range(
        &self,
        table: fn(&Engine) -> &Keyspace,
        from: &[u8],
        to: &[u8],
        go_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        let mut after: Option<fjall::UserKey> = None;
        loop {
            if !go_on() {
                return Ok(false);
            }
            after = self.commit(Durability::Process, |engine, batch| {
                let table = table(engine);
                let from = match &after {
                    None => Bound::Included(from),
                    Some(key) => Bound::Excluded(&**key),
                };
                let mut last = None;
                for guard in table.range::<&[u8], _>((from, Bound::Excluded(to))).take(DELETE_STEP) {
                    let key = guard.key()?;
                    batch.remove(table, key.clone());
                    last = Some(key);
                }
                Ok(last)
            })?;
            if after.is_none() {
                return Ok(true);
            }
        }
    }
}
