//! An estimate of the stored messages that a consumer of a shared subscription has yet to get.
//!
//! Permits cannot be revoked. A wide window must therefore end within the backlog, or the consumer would take more than
//! its share of whatever is published next.

use weir_types::Position;

/// Number of received entries after which the broker is asked for the topic's end, and the estimate forgets half of its past.
const PERIOD_ENTRIES: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The topic's last entry, as the broker has last reported it.
    pub(super) end: Option<Position>,
    pub(super) is_end_due: bool,
    newest: Option<Position>,
    /// The messages that have arrived lately.
    messages: u64,
    /// The entries of the topic that they were among. The others went to other consumers, or were already acknowledged.
    entries: u64,
    received_in_period: u32,
}

impl Backlog {
    /// Records an entry from the broker. One that is delivered again does not count.
    pub(super) fn received(&mut self, position: Position, messages: u32) {
        if Some(position) <= self.newest {
            return;
        }
        let Some(previous) = self.newest.replace(position) else { return };
        self.messages += u64::from(messages);
        self.entries = self.entries.saturating_add(distance(previous, position));
        self.received_in_period += 1;
        if self.received_in_period == PERIOD_ENTRIES {
            self.received_in_period = 0;
            self.messages /= 2;
            self.entries /= 2;
            self.is_end_due = true;
        }
    }

    /// Returns the consumer's share of the messages up to the end, or 0 if that is unknown.
    pub(super) fn expected(&self) -> i64 {
        let left = self.newest.zip(self.end).map_or(0, |(newest, end)| distance(newest, end));
        let share = left.saturating_mul(self.messages).checked_div(self.entries).unwrap_or(0);
        i64::try_from(share).unwrap_or(i64::MAX)
    }
}

/// Returns how many entries are known to follow `from`, up to and including `to`. The lengths of earlier ledgers are unknown.
fn distance(from: Position, to: Position) -> u64 {
    match from.ledger.cmp(&to.ledger) {
        std::cmp::Ordering::Less => to.entry.saturating_add(1),
        std::cmp::Ordering::Equal => to.entry.saturating_sub(from.entry),
        std::cmp::Ordering::Greater => 0,
    }
}
