//! Request headers that only admin tools send.

use super::header;

header! {
    /// A consumer group to delete (207).
    DeleteGroup {
        /// The group.
        group_name: String = "groupName",
        /// Whether its offsets are deleted too.
        clean_offset: Option<bool> = "cleanOffset",
        /// The name of `clean_offset` in 4.9.
        remove_offset: Option<bool> = "removeOffset",
    }
}

header! {
    /// A producer group (204).
    ProducerGroup {
        /// The group.
        producer_group: String = "producerGroup",
    }
}

header! {
    /// A consumer group (343, 345, 352).
    NamedGroup {
        /// The group.
        group: String = "group",
    }
}

header! {
    /// A cluster (224).
    Cluster {
        /// Its name.
        cluster: String = "cluster",
    }
}

header! {
    /// A traffic statistic (315).
    ViewStats {
        /// Which statistic, such as `TOPIC_PUT_NUMS`.
        stats_name: String = "statsName",
        /// Its subject: a topic, `topic@group` or the cluster.
        stats_key: String = "statsKey",
    }
}
