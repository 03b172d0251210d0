//! Resource limits and capabilities of an extension.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A capability that a component has only if the configuration file grants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Grant {
    /// Clocks with their full precision. Without it, they advance in milliseconds.
    Clock,
}

/// The set of capabilities granted to a component.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    clock: bool,
}

impl Grants {
    /// The empty set.
    pub const NONE: Self = Self { clock: false };

    /// Returns whether the set contains `grant`.
    pub fn has(self, grant: Grant) -> bool {
        match grant {
            Grant::Clock => self.clock,
        }
    }

    /// Returns the grants in the set.
    pub fn list(self) -> Vec<Grant> {
        [Grant::Clock].into_iter().filter(|grant| self.has(*grant)).collect()
    }
}

impl FromIterator<Grant> for Grants {
    fn from_iter<T: IntoIterator<Item = Grant>>(grants: T) -> Self {
        Self { clock: grants.into_iter().any(|grant| grant == Grant::Clock) }
    }
}

/// Resource limits of one extension, from `[extensions."…"]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Time limit for one message or listing. A batch gets this limit per message, up to this limit plus 500
    /// ms.
    pub deadline: Duration,
    /// Time for an instance to initialize itself lazily. Its calls may overrun their deadlines by what `configure` has
    /// left of it.
    pub initialization: Duration,
    /// Limit on the total memory of one instance, in bytes.
    pub memory: usize,
    /// Granted capabilities. A native library needs none, because it runs with weir's permissions.
    pub grants: Grants,
    /// Whether every error of a native library is temporary.
    pub temporary_errors: bool,
}

impl Limits {
    /// The default limits.
    pub const DEFAULT: Self = Self {
        deadline: Duration::from_millis(50),
        memory: 64 << 20,
        initialization: Self::CREATION_TIMEOUT,
        grants: Grants::NONE,
        temporary_errors: false,
    };

    /// Minimum time limit for `configure`, which may compile patterns and build tables.
    const CREATION_TIMEOUT: Duration = Duration::from_secs(1);

    /// Returns the time limit for a component's start functions, and for `configure`.
    pub(crate) fn creation_timeout(&self) -> Duration {
        Self::CREATION_TIMEOUT.max(self.deadline)
    }

    /// A message gets the deadline once more for each this many bytes.
    const BYTES_PER_DEADLINE: usize = 64 << 10;

    /// Maximum extra time for a large message. It keeps a call well below the time at which it counts as hung.
    const SIZE_ALLOWANCE: Duration = Duration::from_secs(5);

    /// Returns the time that a call gets beyond its [deadline](Self::batch_deadline), if its largest input has this size.
    pub(crate) fn size_allowance(&self, bytes: usize) -> Duration {
        let times = u32::try_from(bytes / Self::BYTES_PER_DEADLINE).unwrap_or(u32::MAX);
        self.deadline.saturating_mul(times).min(Self::SIZE_ALLOWANCE)
    }

    /// Maximum extra time for a batch over a single message. Bounds the dispatcher's wait for any batch size.
    const BATCH_ALLOWANCE: Duration = Duration::from_millis(500);

    /// Returns the time limit for a call with `n` messages.
    pub fn batch_deadline(&self, n: usize) -> Duration {
        let all = self.deadline.saturating_mul(u32::try_from(n).unwrap_or(u32::MAX));
        all.min(self.deadline.saturating_add(Self::BATCH_ALLOWANCE))
    }
}

impl std::fmt::Display for Limits {
    /// Formats the limits with their configuration key names. Rollback records store this text and compare
    /// it.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { deadline, memory, grants, .. } = self;
        write!(f, "deadline {deadline:?}, memory {memory}, grants {:?}", grants.list())
    }
}

impl Default for Limits {
    fn default() -> Self {
        // The harness of the integration tests sets these, so that they do not depend on the machine's speed.
        #[cfg(feature = "testing")]
        if std::env::var_os("NO_LAZY_INITIALIZATION").is_some() {
            return Self { initialization: Duration::ZERO, ..Self::DEFAULT };
        } else if std::env::var_os("LONG_DEFAULT_DEADLINE").is_some() {
            return Self { deadline: Duration::from_secs(10), ..Self::DEFAULT };
        }
        Self::DEFAULT
    }
}

/// Limits that components share, from `[plugins]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedLimits {
    /// Limit on the memory of the code and all instances of one tenant's components, in bytes.
    pub tenant_memory: usize,
    /// Limit on the memory of the code and all instances of all components, in bytes. Tenants together may use three
    /// quarters of it.
    pub total_memory: usize,
}

impl Default for SharedLimits {
    fn default() -> Self {
        Self { tenant_memory: 512 << 20, total_memory: 8 << 30 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_grows_with_the_largest_input() {
        let allowances =
            [65_535, 1 << 20, 5 << 20, usize::MAX].map(|bytes| Limits::DEFAULT.size_allowance(bytes));
        assert_eq!(allowances, [0, 800, 4000, 5000].map(Duration::from_millis));
    }

    #[test]
    fn batch_deadline_exceeds_message_deadline_by_at_most_500_ms() {
        for (message_ms, n, batch_ms) in
            [(50, 1, 50), (50, 10, 500), (50, 12, 550), (50, usize::MAX, 550), (10_000, 2, 10_500)]
        {
            let limits = Limits { deadline: Duration::from_millis(message_ms), ..Limits::default() };
            assert_eq!(
                limits.batch_deadline(n),
                Duration::from_millis(batch_ms),
                "{n} messages at {message_ms} ms each"
            );
        }
    }
}
