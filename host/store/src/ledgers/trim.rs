//! Deleting whole ledgers from a topic's beginning.
//!
//! First the topic's *floor* is raised, durably: nothing below it is seen any more. Then what lies below is
//! removed in steps. If that is interrupted, the next deletion goes on with it.

use std::collections::HashMap;
use std::ops::Bound;

use parking_lot::RwLock;

use crate::disk::{Disk, Durability, Engine};
use crate::entries::{Position, TopicId};
use crate::layout;
use crate::store::StoreError;

/// The first ledger of a topic that is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) ledger: u64,
    /// Whether something may still lie below it.
    pub(crate) pending: bool,
}

/// The topics of which ledgers were deleted; some 40 bytes each. Held for moments.
pub(crate) type Floors = RwLock<HashMap<TopicId, Floor>>;

impl Disk {
    /// Writes a floor down, durably.
    pub(crate) fn put_floor(&self, topic: TopicId, floor: Floor) -> Result<(), StoreError> {
        self.commit(Durability::Machine, |engine, batch| {
            batch.insert(&engine.topics, layout::topic_key(topic), layout::live_topic(floor));
            Ok(())
        })
    }

    /// Removes entries and rows below a floor, in steps between which `go_on` is asked. Gives back whether
    /// nothing is left there. Objects of what was offloaded are left to whoever deletes objects.
    pub(crate) fn clear_below(
        &self,
        topic: TopicId,
        floor: u64,
        go_on: &dyn Fn() -> bool,
    ) -> Result<bool, StoreError> {
        let entries = layout::entry_key(topic, Position { ledger: floor, entry: 0 });
        let rows = layout::ledger_key(topic, floor);
        let from = layout::topic_key(topic);
        let below = &from[..]..&entries[..];
        Ok(self.files.remove_below(topic, floor, go_on)?
            && self.disown_below(topic, Bound::Excluded(floor), go_on)?
            && self.remove_entries(below.clone(), below, go_on)?
            && self.remove_range(|e: &Engine| &e.ledgers, &from, &rows, go_on)?)
    }
}
