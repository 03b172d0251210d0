//! Request headers that only admin tools send.

use super::header;

header! {
    /// A request to delete a consumer group (207).
    DeleteGroup {
        group_name: String = "groupName",
        /// Whether the group's offsets are deleted too.
        clean_offset: Option<bool> = "cleanOffset",
        /// The name of `clean_offset` in 4.9.
        remove_offset: Option<bool> = "removeOffset",
    }
}

header! {
    /// A request that names a producer group (204).
    ProducerGroup {
        producer_group: String = "producerGroup",
    }
}

header! {
    /// A request that names a consumer group (343, 345, 352).
    NamedGroup {
        group: String = "group",
    }
}

header! {
    /// A request that names a cluster (224).
    Cluster {
        cluster: String = "cluster",
    }
}

header! {
    /// A request for a traffic statistic (315).
    ViewStats {
        /// The name of the statistic, such as `TOPIC_PUT_NUMS`.
        stats_name: String = "statsName",
        /// The subject of the statistic: a topic, `topic@group` or the cluster.
        stats_key: String = "statsKey",
    }
}
