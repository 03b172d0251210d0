//! Aliased parts: messages that leave their batch's id because they cannot be delivered with the rest of it.

use tokio::time::Instant;
use weir_store::{AliasedPart, MessagePlace, Position};

use super::super::cursor::before;
use super::super::part::is_alias;
use super::numbering::Numbering;
use super::{Deferred, Open, Part, Place, Waiting, Window};

impl Window {
    /// Returns the open part with this client-visible id.
    pub(super) fn find(&self, id: Position) -> Option<Part> {
        match is_alias(id) {
            true => self.aliases.get(&id).copied(),
            false => Some(Part::of(id)).filter(|part| self.open.contains_key(part)),
        }
    }

    /// Returns the stored message that a consumer received under an alias. Returns `None` once the alias is
    /// complete, or if the index is ambiguous.
    pub(crate) fn resolve(&self, alias: Position, index: u32) -> Option<MessagePlace> {
        let part = self.find(alias)?;
        let Numbering::Only(counted) = &self.open.get(&part)?.numbering else { return None };
        Some(MessagePlace { position: part.position, index: counted.original(index)? })
    }

    /// Moves the waiting messages of a part to a new one, so that its accepted messages can be sent.
    pub(super) fn split_off_waiting(&mut self, part: Part) {
        let Some(open) = self.open.get_mut(&part) else { return };
        let (Some(until), Some(first)) = (open.next_due(), open.waiting.iter().map(|one| one.index).min())
        else {
            return;
        };
        let rest = Open {
            redeliveries: open.redeliveries,
            waiting: std::mem::take(&mut open.waiting),
            declined: std::mem::take(&mut open.declined),
            ..Open::new(open.previous, open.messages, Numbering::Unsent)
        };
        open.is_reduced = true;
        let aliased = Part::new_aliased(part.position, first, self.limits.incarnation);
        if let Some(keys) = &mut self.keys {
            keys.open_beside(aliased, part);
        }
        self.open_deferred(aliased, rest, Place::Waiting(until));
        self.note_reduced(part.position);
        if !self.is_shared() {
            self.note_deferred(part.position);
        }
        self.need_written();
    }

    /// Opens a part for evaluation that is listed in the cursor or released from quarantine.
    pub(super) fn open_for_evaluation(
        &mut self,
        part: Part,
        messages: u32,
        indexes: &[u32],
        numbering: Numbering,
    ) {
        let now = Instant::now();
        let waiting = indexes.iter().map(|index| Waiting { was_judged: true, ..Waiting::new(*index, now) });
        let open =
            Open { waiting: waiting.collect(), ..Open::new(before(part.position), messages, numbering) };
        self.count_waiting(&open.waiting, true);
        self.open_deferred(part, open, Place::Ready);
    }

    /// Opens the stored aliased parts of entries that have now been read.
    pub(super) fn open_resumed_aliases(&mut self, frontier: Position) {
        for AliasedPart { position, messages, alias, indexes } in self.resumed.take_aliased_up_to(frontier) {
            let part = Part::aliased(position, indexes.first().copied().unwrap_or(0), alias);
            if let Some(keys) = &mut self.keys {
                keys.open(part);
            }
            self.open_for_evaluation(part, messages, &indexes, self.numbering_of_new(position));
        }
    }

    fn open_deferred(&mut self, part: Part, open: Open, place: Place) {
        self.open_messages += u64::from(open.messages);
        self.open.insert(part, Open { is_reduced: true, deferred: Some(Deferred::default()), ..open });
        if part.alias.is_some() {
            self.aliases.insert(part.id(), part);
        }
        self.put(part, place);
    }
}
