//! From a number of bytes that are to stay to the first ledger that does.

use std::fmt;

/// A ledger as [`before`] looks at it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerSize {
    /// Its number. A topic's ledgers have growing ones.
    pub ledger: u64,
    /// Bytes of its entries.
    pub bytes: u64,
}

/// Everything in front of this ledger is to be offloaded. As text it is a message id: `7:0:-1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Before {
    /// The first that stays.
    pub ledger: u64,
}

impl Before {
    /// The entry of the message id.
    pub const ENTRY: u64 = 0;
    /// The partition of the message id: none.
    pub const PARTITION: i32 = -1;
}

impl fmt::Display for Before {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.ledger, Self::ENTRY, Self::PARTITION)
    }
}

/// The position before which a topic is to be offloaded, so that at most `threshold` bytes stay. `ledgers`
/// are the topic's, oldest first. `None`: all of it fits, so there is nothing to offload.
///
/// Sizes are added from the newest ledger to the oldest. The first time that the sum exceeds the threshold,
/// the answer is the ledger visited before: the oldest that still fits. The newest ledger always stays, even
/// if it is larger than the threshold.
///
/// Source: PIP-416 and Pulsar's `CmdTopics`; vectors from `TestCmdTopics` and `PulsarAdminToolTest`.
pub fn before(ledgers: &[LedgerSize], threshold: u64) -> Option<Before> {
    let mut kept = ledgers.last()?.ledger;
    let mut sum = 0_u64;
    for ledger in ledgers.iter().rev() {
        sum = sum.saturating_add(ledger.bytes);
        if sum > threshold {
            return Some(Before { ledger: kept });
        }
        kept = ledger.ledger;
    }
    None
}

/// What to do about a size threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The topic has no ledgers.
    NoData,
    /// It is not larger than the threshold.
    Nothing,
    /// Ask for an offload.
    Trigger(Before),
}

impl Plan {
    /// Its line on a terminal, in Pulsar's words. `NoData` is an error there, the others are not.
    pub fn tell(&self, topic: &str) -> String {
        match self {
            Self::NoData => "Topic doesn't have any data".to_owned(),
            Self::Nothing => "Nothing to offload".to_owned(),
            Self::Trigger(before) => {
                format!("Offload triggered for {topic} for messages before {before}")
            }
        }
    }
}

/// As [`before`], from what `internalStats` answers: there the last ledger, which is open, has no size, and
/// `current_ledger_bytes` is what it holds.
pub fn plan(mut ledgers: Vec<LedgerSize>, current_ledger_bytes: u64, threshold: u64) -> Plan {
    let Some(current) = ledgers.last_mut() else { return Plan::NoData };
    current.bytes = current_ledger_bytes;
    before(&ledgers, threshold).map_or(Plan::Nothing, Plan::Trigger)
}

/// A ledger as the broker decides about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    /// Its number.
    pub ledger: u64,
    /// Bytes of its entries.
    pub bytes: u64,
    /// Milliseconds since 1970 at which it was closed; `None` while it is open.
    pub closed_at: Option<u64>,
    /// Whether it has been offloaded already.
    pub offloaded: bool,
}

/// The ledgers, oldest first, that an offload of everything before `ledger` moves: closed, not empty, not
/// offloaded yet. One that is only partly before a position is not among them.
///
/// Source: Pulsar `ManagedLedgerImpl.asyncOffloadPrefix`.
pub fn candidates(ledgers: &[Closed], ledger: u64) -> Vec<u64> {
    let moves =
        |one: &&Closed| one.ledger < ledger && one.closed_at.is_some() && one.bytes > 0 && !one.offloaded;
    ledgers.iter().filter(moves).map(|one| one.ledger).collect()
}

/// What is offloaded without being asked for; checked when a ledger has been closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Automatic {
    /// Offload what is beyond so many bytes of closed ledgers, counted from the newest; 0: each ledger as soon
    /// as it is closed. `None`: never for its size. Pulsar: `managedLedgerOffloadThresholdInBytes`.
    pub bytes: Option<u64>,
    /// Offload a ledger that was closed so many seconds ago. `None`: never for its age. Pulsar:
    /// `managedLedgerOffloadThresholdInSeconds`.
    pub seconds: Option<u64>,
}

impl Automatic {
    /// From Pulsar's numbers, in which anything negative is *off*.
    pub fn from_policy(bytes: i64, seconds: i64) -> Self {
        Self { bytes: u64::try_from(bytes).ok(), seconds: u64::try_from(seconds).ok() }
    }
}

/// The ledgers, oldest first, that are to be offloaded by themselves. `ledgers` are the topic's, oldest
/// first; `now` is in milliseconds since 1970. By size it is what lies [`before`], with offloaded ledgers counted
/// and the open one taken for empty.
///
/// Source: Pulsar `ManagedLedgerImpl.maybeOffload`.
pub fn due(ledgers: &[Closed], policy: Automatic, now: u64) -> Vec<u64> {
    let closed = || ledgers.iter().filter_map(|one| Some((one, one.closed_at?)));
    let sizes = closed().map(|(one, _)| LedgerSize { ledger: one.ledger, bytes: one.bytes });
    let sizes: Vec<LedgerSize> = sizes.chain([LedgerSize { ledger: u64::MAX, bytes: 0 }]).collect();
    let first_kept = policy.bytes.and_then(|most| before(&sizes, most)).map_or(0, |kept| kept.ledger);
    let is_old = |at| policy.seconds.is_some_and(|most| now.saturating_sub(at) >= most.saturating_mul(1000));
    let due = closed().filter(|(one, at)| one.ledger < first_kept || is_old(*at));
    due.filter(|(one, _)| one.bytes > 0 && !one.offloaded).map(|(one, _)| one.ledger).collect()
}

#[cfg(test)]
mod tests;
