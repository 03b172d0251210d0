//! System topics, which are excluded from listings and never filtered.

use super::TopicName;

const LOCAL: [&str; 4] = [
    "__change_events",
    "__transaction_buffer_snapshot",
    "__transaction_buffer_snapshot_indexes",
    "__transaction_buffer_snapshot_segments",
];
const PREFIX: [&str; 2] = [
    "persistent://pulsar/system/transaction_coordinator_assign",
    "persistent://pulsar/system/__transaction_log_",
];
const SUFFIX: &str = "__transaction_pending_ack";

impl TopicName {
    /// The end of the name of a dead-letter topic of the Pulsar gateway.
    pub const DEAD_LETTER_SUFFIX: &str = "-WEIR-DLQ";

    /// Returns whether this is a system topic or a partition of one. A `__` prefix alone does not make a
    /// system topic. weir's dead-letter topics count, so that no pattern delivers or filters their messages again.
    ///
    /// Source: Pulsar `TopicList.filterSystemTopic`, `SystemTopicNames`.
    #[must_use]
    pub fn is_system(&self) -> bool {
        let base = self.base();
        LOCAL.contains(&base.local())
            || PREFIX.iter().any(|prefix| base.as_str().starts_with(prefix))
            || base.as_str().ends_with(SUFFIX)
            || base.as_str().ends_with(Self::DEAD_LETTER_SUFFIX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_system_topics_by_name() {
        let system = [
            "persistent://a/b/__change_events",
            "persistent://a/b/__transaction_buffer_snapshot_segments",
            "non-persistent://a/b/__change_events",
            "persistent://pulsar/system/transaction_coordinator_assign",
            "persistent://pulsar/system/__transaction_log_3",
            "persistent://a/b/orders-sub__transaction_pending_ack",
            "persistent://a/b/orders-sub-WEIR-DLQ-partition-0",
        ];
        let ordinary = [
            "persistent://a/b/__compaction",
            "persistent://a/b/orders-sub-DLQ",
            "persistent://a/b/x__change_events",
            "persistent://a/b/transaction_coordinator_assign",
            "persistent://a/b/__transaction_log_3",
        ];
        for name in system {
            assert!(TopicName::new(name).unwrap().is_system(), "{name}");
        }
        for name in ordinary {
            assert!(!TopicName::new(name).unwrap().is_system(), "{name}");
        }
    }
}
