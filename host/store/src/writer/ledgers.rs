//! Ledger operations. They run on the writer thread between group commits, so that no append can interleave.

use super::Writer;
use super::placing::{NEXT_LEDGER, begin, close};
use crate::disk::Durability;
use crate::entries::TopicId;
use crate::ledgers::Roll;
use crate::ledgers::rows::View;
use crate::ledgers::trim::Floor;
use crate::store::StoreError;

impl Writer {
    /// Writes the missing rows of a topic's ledgers.
    pub(crate) fn adopt(&mut self, topic: TopicId) -> Result<(), StoreError> {
        let now = (self.placing.clock)();
        self.disk.commit(Durability::Machine, |engine, batch| View::new(engine, topic).adopt(batch, now))
    }

    /// Closes the open ledger, unless it is empty, and starts the next one. Returns whether it did.
    pub(crate) fn roll(&mut self, topic: TopicId, when: Roll) -> Result<bool, StoreError> {
        if self.placing.deleted.read().contains(&topic) {
            return Ok(false);
        }
        let (rolling, now) = (*self.placing.rolling.read(), (self.placing.clock)());
        let open = match self.tails.get(&topic) {
            Some(tail) => Some((tail.holds(), tail.row.created_at)),
            None => {
                if self.disk.read(|engine| View::new(engine, topic).is_missing_rows())? {
                    self.adopt(topic)?;
                }
                self.disk.read(|engine| View::new(engine, topic).open())?
            }
        };
        let Some((holds, created_at)) = open.filter(|(holds, _)| holds.entries > 0) else { return Ok(false) };
        let due = rolling.is_full(holds, self.placing.max_entries_per_ledger, now.saturating_sub(created_at));
        if when == Roll::IfDue && !due {
            return Ok(false);
        }
        let tail = self.disk.commit_entries(Durability::Machine, |engine, batch| {
            let mut pieces = Vec::new();
            let taken = close(engine, batch, topic, now, &mut pieces)?;
            let mut next_ledger = engine.counter(NEXT_LEDGER)?;
            let tail = begin(engine, batch, topic, &mut next_ledger, now, taken);
            batch.insert(&engine.counters, NEXT_LEDGER, next_ledger.to_be_bytes());
            Ok((tail, pieces))
        });
        match tail {
            Ok((tail, _)) => self.tails.insert(topic, tail),
            // The failed commit may reappear when the engine is reopened.
            Err(_) => self.tails.remove(&topic),
        };
        tail.map(|_begun| true)
    }

    /// Hides the ledgers before `first_retained`, except the open ledger. Returns the resulting floor.
    pub(crate) fn raise_floor(&mut self, topic: TopicId, first_kept: u64) -> Result<Floor, StoreError> {
        let floor = self.floors.read().get(&topic).copied().unwrap_or_default();
        if self.placing.deleted.read().contains(&topic) {
            return Ok(Floor { pending: false, ..floor });
        }
        let current = match self.tails.get(&topic) {
            Some(tail) => Some(tail.ledger),
            None => self.disk.read(|engine| View::new(engine, topic).current())?,
        };
        let ledger = first_kept.min(current.unwrap_or(0));
        if ledger <= floor.ledger {
            return Ok(floor);
        }
        let raised = Floor { ledger, pending: true };
        self.disk.put_floor(topic, raised)?;
        self.floors.write().insert(topic, raised);
        Ok(raised)
    }

    /// Records that no data remains below `floor`.
    pub(crate) fn cleared_below(&mut self, topic: TopicId, floor: u64) -> Result<(), StoreError> {
        let now = self.floors.read().get(&topic).copied().unwrap_or_default();
        // The floor may have been raised again, or the topic deleted.
        if now.ledger == floor && !self.placing.deleted.read().contains(&topic) {
            let cleared = Floor { pending: false, ..now };
            self.disk.put_floor(topic, cleared)?;
            self.floors.write().insert(topic, cleared);
        }
        Ok(())
    }
}
