//! Recipients: the consumers of an Exclusive or Failover subscription, tracked by name across reconnections.
//!
//! A client silently drops messages below its last cumulative acknowledgement, even if it has not sent that
//! acknowledgement yet. A part is therefore known to have reached the application only if its recipient had
//! not received a higher id before.

use std::collections::BTreeMap;

use weir_types::Position;

use crate::subscription::part::client_order;

/// Maximum number of disconnected recipients that are tracked. Beyond it, the oldest counts as new if it returns.
const MAX_DISCONNECTED: usize = 16;

/// A client's consumer, across reconnections.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    /// Distinguishes this recipient from an earlier, closed consumer of the same name. It also changes with an
    /// [id from another consumer](Recipients::record_acked_up_to).
    pub number: u64,
    /// The highest id that the recipient may hold, in client order.
    pub highest: Option<Position>,
}

impl Recipient {
    /// Returns whether the recipient may hold this id or a higher one.
    pub(super) fn has_reached(self, id: Position) -> bool {
        self.highest.map(client_order) >= Some(client_order(id))
    }
}

#[derive(Debug, Default)]
pub(super) struct Recipients {
    by_name: BTreeMap<String, Recipient>,
    added: u64,
}

impl Recipients {
    /// Restores the recipients of the previous process, which may have sent them entries up to `sent_up_to`.
    pub(super) fn resume(names: Vec<String>, sent_up_to: Option<Position>) -> Self {
        let mut recipients = Self::default();
        names.into_iter().for_each(|name| recipients.insert(name, sent_up_to));
        recipients
    }

    fn insert(&mut self, name: String, highest: Option<Position>) {
        self.added += 1;
        self.by_name.insert(name, Recipient { number: self.added, highest });
    }

    /// Adds a consumer unless it is already tracked, and returns whether it is new. `connected` names the
    /// other consumers.
    pub(super) fn add(&mut self, name: &str, connected: &[&str]) -> bool {
        if self.by_name.contains_key(name) {
            return false;
        }
        if self.by_name.len() >= connected.len() + MAX_DISCONNECTED {
            let disconnected = self.by_name.iter().filter(|(name, _)| !connected.contains(&name.as_str()));
            let oldest = disconnected.min_by_key(|(_, recipient)| recipient.number).map(|(_, it)| it.number);
            self.by_name.retain(|_, recipient| Some(recipient.number) != oldest);
        }
        self.insert(name.to_owned(), None);
        true
    }

    /// Removes a consumer that its client has closed.
    pub(super) fn remove(&mut self, name: &str) {
        self.by_name.remove(name);
    }

    /// Records that a consumer holds an id, and returns the recipient's previous state.
    pub(super) fn record_received(&mut self, name: &str, id: Position) -> Option<Recipient> {
        let recipient = self.by_name.get_mut(name)?;
        let before = *recipient;
        if !before.has_reached(id) {
            recipient.highest = Some(id);
        }
        Some(before)
    }

    /// Records a cumulative acknowledgement, and returns the recipient's new state.
    ///
    /// An id that the recipient was not sent came from another consumer, at an unknown time. The recipient may have
    /// dropped any lower id since then, so it gets a new number, for which no part has arrived in order.
    pub(super) fn record_acked_up_to(&mut self, name: &str, id: Position) -> Option<Recipient> {
        if !self.by_name.get(name)?.has_reached(id) {
            self.insert(name.to_owned(), Some(id));
        }
        self.by_name.get(name).copied()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }
}
