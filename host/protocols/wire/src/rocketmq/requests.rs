//! Every request of RocketMQ, classified by whether it can deliver messages or list topics.
//!
//! Source: RocketMQ 5.5.1 `RequestCode` and the processors that its servers register; for codes 50 to 54, 4.9.7.
//! `make test-full` compares the table with those jars.

use Effect::{DeliversWithoutGroup, Filterable, ListsTopics, Other, Pushes, Unfilterable};

/// What a request means for bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Its response has messages of `topic` for `consumerGroup`, and weir can filter them.
    Filterable,
    /// Likewise, but weir cannot filter them. The text says what the consumer does.
    Unfilterable(&'static str),
    /// When a broker sends it to a client, its body is a message for `consumerGroup`.
    Pushes,
    /// It delivers messages to an admin tool or a producer. Those have no consumer group, and so no binding.
    DeliversWithoutGroup,
    /// Its response names topics. No lister applies to RocketMQ.
    ListsTopics,
    /// It delivers no messages and lists no topics.
    Other,
}

/// The text of [`Effect::Unfilterable`] for the lite topics of RocketMQ 5.5.
pub const READS_LITE_TOPICS: &str = "reads lite topics";

/// Returns the effect of a request, or `None` if its code is unknown.
pub fn effect_of(code: i32) -> Option<Effect> {
    let index = REQUESTS.binary_search_by_key(&code, |(code, ..)| *code).ok()?;
    Some(REQUESTS[index].2)
}

/// Returns whether a request may change the state of a name server, as an unknown one may.
///
/// Source: RocketMQ 5.5.1 `DefaultRequestProcessor`.
pub fn may_change_name_server(code: i32) -> bool {
    NAME_SERVER_CHANGES.contains(&code) || effect_of(code).is_none()
}

/// The requests that write a name server's key-value pairs, brokers, topics, write permissions or configuration.
const NAME_SERVER_CHANGES: [i32; 10] = [100, 102, 103, 104, 205, 216, 217, 318, 327, 904];

/// The code, RocketMQ's name and the effect of each request, sorted by code.
pub const REQUESTS: &[(i32, &str, Effect)] = &[
    (10, "SEND_MESSAGE", Other),
    (11, "PULL_MESSAGE", Filterable),
    (12, "QUERY_MESSAGE", DeliversWithoutGroup),
    (13, "QUERY_BROKER_OFFSET", Other),
    (14, "QUERY_CONSUMER_OFFSET", Other),
    (15, "UPDATE_CONSUMER_OFFSET", Other),
    (17, "UPDATE_AND_CREATE_TOPIC", Other),
    (18, "UPDATE_AND_CREATE_TOPIC_LIST", Other),
    (21, "GET_ALL_TOPIC_CONFIG", ListsTopics),
    (22, "GET_TOPIC_CONFIG_LIST", ListsTopics),
    (23, "GET_TOPIC_NAME_LIST", ListsTopics),
    (25, "UPDATE_BROKER_CONFIG", Other),
    (26, "GET_BROKER_CONFIG", Other),
    (27, "TRIGGER_DELETE_FILES", Other),
    (28, "GET_BROKER_RUNTIME_INFO", Other),
    (29, "SEARCH_OFFSET_BY_TIMESTAMP", Other),
    (30, "GET_MAX_OFFSET", Other),
    (31, "GET_MIN_OFFSET", Other),
    (32, "GET_EARLIEST_MSG_STORETIME", Other),
    (33, "VIEW_MESSAGE_BY_ID", DeliversWithoutGroup),
    (34, "HEART_BEAT", Other),
    (35, "UNREGISTER_CLIENT", Other),
    (36, "CONSUMER_SEND_MSG_BACK", Other),
    (37, "END_TRANSACTION", Other),
    (38, "GET_CONSUMER_LIST_BY_GROUP", Other),
    (39, "CHECK_TRANSACTION_STATE", DeliversWithoutGroup),
    (40, "NOTIFY_CONSUMER_IDS_CHANGED", Other),
    (41, "LOCK_BATCH_MQ", Other),
    (42, "UNLOCK_BATCH_MQ", Other),
    (43, "GET_ALL_CONSUMER_OFFSET", ListsTopics),
    (45, "GET_ALL_DELAY_OFFSET", Other),
    (46, "CHECK_CLIENT_CONFIG", Other),
    (47, "GET_CLIENT_CONFIG", Other),
    (50, "UPDATE_AND_CREATE_ACL_CONFIG", Other),
    (51, "DELETE_ACL_CONFIG", Other),
    (52, "GET_BROKER_CLUSTER_ACL_INFO", Other),
    (53, "UPDATE_GLOBAL_WHITE_ADDRS_CONFIG", Other),
    (54, "GET_BROKER_CLUSTER_ACL_CONFIG", Other),
    (60, "GET_TIMER_CHECK_POINT", Other),
    (61, "GET_TIMER_METRICS", ListsTopics),
    (100, "PUT_KV_CONFIG", Other),
    (101, "GET_KV_CONFIG", Other),
    (102, "DELETE_KV_CONFIG", Other),
    (103, "REGISTER_BROKER", Other),
    (104, "UNREGISTER_BROKER", Other),
    (105, "GET_ROUTEINFO_BY_TOPIC", Other),
    (106, "GET_BROKER_CLUSTER_INFO", Other),
    (200, "UPDATE_AND_CREATE_SUBSCRIPTIONGROUP", Other),
    (201, "GET_ALL_SUBSCRIPTIONGROUP_CONFIG", Other),
    (202, "GET_TOPIC_STATS_INFO", Other),
    (203, "GET_CONSUMER_CONNECTION_LIST", ListsTopics),
    (204, "GET_PRODUCER_CONNECTION_LIST", Other),
    (205, "WIPE_WRITE_PERM_OF_BROKER", Other),
    (206, "GET_ALL_TOPIC_LIST_FROM_NAMESERVER", ListsTopics),
    (207, "DELETE_SUBSCRIPTIONGROUP", Other),
    (208, "GET_CONSUME_STATS", ListsTopics),
    (209, "SUSPEND_CONSUMER", Other),
    (210, "RESUME_CONSUMER", Other),
    (211, "RESET_CONSUMER_OFFSET_IN_CONSUMER", Other),
    (212, "RESET_CONSUMER_OFFSET_IN_BROKER", Other),
    (213, "ADJUST_CONSUMER_THREAD_POOL", Other),
    (214, "WHO_CONSUME_THE_MESSAGE", Other),
    (215, "DELETE_TOPIC_IN_BROKER", Other),
    (216, "DELETE_TOPIC_IN_NAMESRV", Other),
    (217, "REGISTER_TOPIC_IN_NAMESRV", Other),
    (219, "GET_KVLIST_BY_NAMESPACE", ListsTopics),
    (220, "RESET_CONSUMER_CLIENT_OFFSET", Other),
    (221, "GET_CONSUMER_STATUS_FROM_CLIENT", Other),
    (222, "INVOKE_BROKER_TO_RESET_OFFSET", Other),
    (223, "INVOKE_BROKER_TO_GET_CONSUMER_STATUS", Other),
    (224, "GET_TOPICS_BY_CLUSTER", ListsTopics),
    (225, "UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST", Other),
    (300, "QUERY_TOPIC_CONSUME_BY_WHO", Other),
    (301, "REGISTER_FILTER_SERVER", Other),
    (302, "REGISTER_MESSAGE_FILTER_CLASS", Other),
    (303, "QUERY_CONSUME_TIME_SPAN", Other),
    (304, "GET_SYSTEM_TOPIC_LIST_FROM_NS", ListsTopics),
    (305, "GET_SYSTEM_TOPIC_LIST_FROM_BROKER", ListsTopics),
    (306, "CLEAN_EXPIRED_CONSUMEQUEUE", Other),
    (307, "GET_CONSUMER_RUNNING_INFO", ListsTopics),
    (308, "QUERY_CORRECTION_OFFSET", Other),
    (309, "CONSUME_MESSAGE_DIRECTLY", Pushes),
    (310, "SEND_MESSAGE_V2", Other),
    (311, "GET_UNIT_TOPIC_LIST", ListsTopics),
    (312, "GET_HAS_UNIT_SUB_TOPIC_LIST", ListsTopics),
    (313, "GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST", ListsTopics),
    (314, "CLONE_GROUP_OFFSET", Other),
    (315, "VIEW_BROKER_STATS_DATA", Other),
    (316, "CLEAN_UNUSED_TOPIC", Other),
    (317, "GET_BROKER_CONSUME_STATS", ListsTopics),
    (318, "UPDATE_NAMESRV_CONFIG", Other),
    (319, "GET_NAMESRV_CONFIG", Other),
    (320, "SEND_BATCH_MESSAGE", Other),
    (321, "QUERY_CONSUME_QUEUE", Other),
    (322, "QUERY_DATA_VERSION", Other),
    (323, "RESUME_CHECK_HALF_MESSAGE", Other),
    (324, "SEND_REPLY_MESSAGE", Other),
    (325, "SEND_REPLY_MESSAGE_V2", Other),
    (326, "PUSH_REPLY_MESSAGE_TO_CLIENT", DeliversWithoutGroup),
    (327, "ADD_WRITE_PERM_OF_BROKER", Other),
    (328, "GET_ALL_PRODUCER_INFO", Other),
    (329, "DELETE_EXPIRED_COMMITLOG", Other),
    (343, "QUERY_TOPICS_BY_CONSUMER", ListsTopics),
    (345, "QUERY_SUBSCRIPTION_BY_CONSUMER", Other),
    (351, "GET_TOPIC_CONFIG", Other),
    (352, "GET_SUBSCRIPTIONGROUP_CONFIG", Other),
    (353, "UPDATE_AND_GET_GROUP_FORBIDDEN", Other),
    (354, "CHECK_ROCKSDB_CQ_WRITE_PROGRESS", Other),
    (355, "EXPORT_ROCKSDB_CONFIG_TO_JSON", Other),
    (361, "LITE_PULL_MESSAGE", Filterable),
    (370, "RECALL_MESSAGE", Other),
    (400, "QUERY_ASSIGNMENT", Other),
    (401, "SET_MESSAGE_REQUEST_MODE", Other),
    (402, "GET_ALL_MESSAGE_REQUEST_MODE", ListsTopics),
    (513, "UPDATE_AND_CREATE_STATIC_TOPIC", Other),
    (901, "GET_BROKER_MEMBER_GROUP", Other),
    (902, "ADD_BROKER", Other),
    (903, "REMOVE_BROKER", Other),
    (904, "BROKER_HEARTBEAT", Other),
    (905, "NOTIFY_MIN_BROKER_ID_CHANGE", Other),
    (906, "EXCHANGE_BROKER_HA_INFO", Other),
    (907, "GET_BROKER_HA_STATUS", Other),
    (908, "RESET_MASTER_FLUSH_OFFSET", Other),
    (1001, "CONTROLLER_ALTER_SYNC_STATE_SET", Other),
    (1002, "CONTROLLER_ELECT_MASTER", Other),
    (1003, "CONTROLLER_REGISTER_BROKER", Other),
    (1004, "CONTROLLER_GET_REPLICA_INFO", Other),
    (1005, "CONTROLLER_GET_METADATA_INFO", Other),
    (1006, "CONTROLLER_GET_SYNC_STATE_DATA", Other),
    (1007, "GET_BROKER_EPOCH_CACHE", Other),
    (1008, "NOTIFY_BROKER_ROLE_CHANGED", Other),
    (1009, "UPDATE_CONTROLLER_CONFIG", Other),
    (1010, "GET_CONTROLLER_CONFIG", Other),
    (1011, "CLEAN_BROKER_DATA", Other),
    (1012, "CONTROLLER_GET_NEXT_BROKER_ID", Other),
    (1013, "CONTROLLER_APPLY_BROKER_ID", Other),
    (1014, "BROKER_CLOSE_CHANNEL_REQUEST", Other),
    (1015, "CHECK_NOT_ACTIVE_BROKER_REQUEST", Other),
    (1016, "GET_BROKER_LIVE_INFO_REQUEST", Other),
    (1017, "GET_SYNC_STATE_DATA_REQUEST", Other),
    (1018, "RAFT_BROKER_HEART_BEAT_EVENT_REQUEST", Other),
    (2001, "UPDATE_COLD_DATA_FLOW_CTR_CONFIG", Other),
    (2002, "REMOVE_COLD_DATA_FLOW_CTR_CONFIG", Other),
    (2003, "GET_COLD_DATA_FLOW_CTR_INFO", Other),
    (2004, "SET_COMMITLOG_READ_MODE", Other),
    (3001, "AUTH_CREATE_USER", Other),
    (3002, "AUTH_UPDATE_USER", Other),
    (3003, "AUTH_DELETE_USER", Other),
    (3004, "AUTH_GET_USER", Other),
    (3005, "AUTH_LIST_USER", Other),
    (3006, "AUTH_CREATE_ACL", Other),
    (3007, "AUTH_UPDATE_ACL", Other),
    (3008, "AUTH_DELETE_ACL", Other),
    (3009, "AUTH_GET_ACL", Other),
    (3010, "AUTH_LIST_ACL", Other),
    (5001, "SWITCH_TIMER_ENGINE", Other),
    (5002, "DELETE_TOPIC_IN_BROKER_LIST", Other),
    (5003, "DELETE_SUBSCRIPTION_GROUP_LIST", Other),
    (200050, "POP_MESSAGE", Filterable),
    (200051, "ACK_MESSAGE", Other),
    (200052, "PEEK_MESSAGE", Unfilterable("peeks at messages")),
    (200053, "CHANGE_MESSAGE_INVISIBLETIME", Other),
    (200054, "NOTIFICATION", Other),
    (200055, "POLLING_INFO", Other),
    (200056, "POP_ROLLBACK", Other),
    (200070, "POP_LITE_MESSAGE", Unfilterable(READS_LITE_TOPICS)),
    (200071, "LITE_SUBSCRIPTION_CTL", Other),
    (200072, "ACK_LITE_MESSAGE", Other),
    (200073, "NOTIFY_UNSUBSCRIBE_LITE", Other),
    (200074, "GET_BROKER_LITE_INFO", ListsTopics),
    (200075, "GET_PARENT_TOPIC_INFO", Other),
    (200076, "GET_LITE_TOPIC_INFO", Other),
    (200077, "GET_LITE_CLIENT_INFO", ListsTopics),
    (200078, "GET_LITE_GROUP_INFO", ListsTopics),
    (200079, "TRIGGER_LITE_DISPATCH", Other),
    (200151, "BATCH_ACK_MESSAGE", Other),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocketmq::RequestCode;

    #[test]
    fn name_server_requests_are_changes_unless_they_get_or_query() {
        // The codes that `DefaultRequestProcessor` and `ClientRequestProcessor` serve.
        let served = (100..=106)
            .chain(311..=313)
            .chain([205, 206, 216, 217, 219, 224, 304, 318, 319, 322, 327, 901, 904]);
        for code in served {
            let (_, name, _) = REQUESTS.iter().find(|request| request.0 == code).unwrap();
            let is_read = name.starts_with("GET_") || name.starts_with("QUERY_");
            assert_eq!(may_change_name_server(code), !is_read, "{name}");
        }
        assert!(may_change_name_server(9999));
    }

    #[test]
    fn table_is_sorted_and_has_every_code_that_weir_names() {
        assert!(REQUESTS.is_sorted_by(|before, after| before.0 < after.0));
        for code in (0..300_000).filter_map(RequestCode::of) {
            assert!(effect_of(code.number()).is_some(), "{code:?}");
        }
    }
}
