//! Selection of the ledgers to offload for a size or age threshold.

use std::fmt;

/// A ledger's ID and size, the input to [`offload_boundary`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerSize {
    /// Ledger ID. A topic's ledger IDs increase.
    pub ledger: u64,
    /// Total size of the ledger's entries, in bytes.
    pub bytes: u64,
}

/// An offload boundary: all ledgers before this one are offloaded. It is displayed as a message ID, such as
/// `7:0:-1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Before {
    /// The first ledger that is not offloaded.
    pub ledger: u64,
}

impl Before {
    /// The entry ID of the message ID.
    pub const ENTRY: u64 = 0;
    /// The partition index of the message ID; -1 means no partition.
    pub const PARTITION: i32 = -1;
}

impl fmt::Display for Before {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.ledger, Self::ENTRY, Self::PARTITION)
    }
}

/// Returns the boundary before which a topic must be offloaded so that at most `threshold` bytes remain.
/// `ledgers` are the topic's ledgers, oldest first. Returns `None` if the whole topic is within the
/// threshold.
///
/// Sizes are summed from the newest ledger to the oldest. When the sum first exceeds the threshold, the
/// boundary is the previously visited ledger, which is the oldest one that still fits. The newest ledger is
/// never offloaded, even if it exceeds the threshold.
///
/// Source: PIP-416 and Pulsar's `CmdTopics`; test vectors from `TestCmdTopics` and `PulsarAdminToolTest`.
pub fn offload_boundary(ledgers: &[LedgerSize], threshold: u64) -> Option<Before> {
    let mut first_retained = ledgers.last()?.ledger;
    let mut sum = 0_u64;
    for ledger in ledgers.iter().rev() {
        sum = sum.saturating_add(ledger.bytes);
        if sum > threshold {
            return Some(Before { ledger: first_retained });
        }
        first_retained = ledger.ledger;
    }
    None
}

/// The action that a size threshold requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The topic has no ledgers.
    NoData,
    /// The topic does not exceed the threshold.
    Nothing,
    /// An offload must be triggered up to this boundary.
    Trigger(Before),
}

impl Plan {
    /// Returns the line that `pulsar-admin` prints for this plan. It treats only `NoData` as an error.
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

/// Applies [`offload_boundary`] to the ledgers from `internalStats`. That response has no size for the last,
/// open ledger, so its size is passed as `current_ledger_bytes`.
pub fn plan(mut ledgers: Vec<LedgerSize>, current_ledger_bytes: u64, threshold: u64) -> Plan {
    let Some(current) = ledgers.last_mut() else { return Plan::NoData };
    current.bytes = current_ledger_bytes;
    offload_boundary(&ledgers, threshold).map_or(Plan::Nothing, Plan::Trigger)
}

/// The state of a ledger on which the broker bases offload decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerState {
    /// Ledger ID.
    pub ledger: u64,
    /// Total size of the ledger's entries, in bytes.
    pub bytes: u64,
    /// Close time in milliseconds since the Unix epoch, or `None` while the ledger is open.
    pub closed_at: Option<u64>,
    /// Whether the ledger is already offloaded.
    pub offloaded: bool,
}

/// Returns the ledgers that an offload up to `ledger` moves, oldest first: those before it that are closed,
/// not empty and not yet offloaded. A ledger that is only partly before a position is not included.
///
/// Source: Pulsar `ManagedLedgerImpl.asyncOffloadPrefix`.
pub fn candidates(ledgers: &[LedgerState], ledger: u64) -> Vec<u64> {
    let is_candidate = |one: &&LedgerState| {
        one.ledger < ledger && one.closed_at.is_some() && one.bytes > 0 && !one.offloaded
    };
    ledgers.iter().filter(is_candidate).map(|one| one.ledger).collect()
}

/// Thresholds for automatic offloading. They are checked when a ledger is closed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OffloadThresholds {
    /// Offload the closed ledgers beyond this many bytes, counted from the newest. With 0, each ledger is
    /// offloaded as soon as it is closed. `None` disables the size threshold. Pulsar:
    /// `managedLedgerOffloadThresholdInBytes`.
    pub bytes: Option<u64>,
    /// Offload a ledger this many seconds after it was closed. `None` disables the age threshold. Pulsar:
    /// `managedLedgerOffloadThresholdInSeconds`.
    pub seconds: Option<u64>,
}

/// Returns the ledgers that are due for automatic offloading, oldest first. `ledgers` are the topic's
/// ledgers, oldest first, and `now` is in milliseconds since the Unix epoch. The size threshold uses
/// [`offload_boundary`], counting offloaded ledgers and treating the open ledger as empty.
///
/// Source: Pulsar `ManagedLedgerImpl.maybeOffload`.
pub fn due(ledgers: &[LedgerState], policy: OffloadThresholds, now: u64) -> Vec<u64> {
    let closed = || ledgers.iter().filter_map(|one| Some((one, one.closed_at?)));
    let sizes = closed().map(|(one, _)| LedgerSize { ledger: one.ledger, bytes: one.bytes });
    let sizes: Vec<LedgerSize> = sizes.chain([LedgerSize { ledger: u64::MAX, bytes: 0 }]).collect();
    let first_retained =
        policy.bytes.and_then(|limit| offload_boundary(&sizes, limit)).map_or(0, |boundary| boundary.ledger);
    let is_old =
        |at| policy.seconds.is_some_and(|limit| now.saturating_sub(at) >= limit.saturating_mul(1000));
    let due = closed().filter(|(one, at)| one.ledger < first_retained || is_old(*at));
    due.filter(|(one, _)| one.bytes > 0 && !one.offloaded).map(|(one, _)| one.ledger).collect()
}

#[cfg(test)]
mod tests;
