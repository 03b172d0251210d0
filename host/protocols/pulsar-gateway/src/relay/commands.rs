//! Every command of Pulsar's protocol: whether it can deliver messages or list topics, and what the gateway does with it.
//!
//! `tests/python/suites/gateway_version_cases.py` compares the table with `BaseCommand.Type` of the newest Pulsar.

use Handling::{Decode, Relay, Screen};
use Reach::{Messages, Neither, Topics};

/// What a client can get through a command.
enum Reach {
    /// Messages, or the address of a broker from which to consume them.
    Messages,
    /// The names of topics.
    Topics,
    Neither,
}

/// What the gateway does with a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    /// It passes undecoded.
    Relay,
    /// The gateway reads it, and may change, answer or drop it.
    Decode,
    /// It belongs to scalable topics, which neither bindings nor the lister cover. Only the layout of an ordinary
    /// topic passes. Any other request gets an error, and anything else from the broker is dropped.
    Screen,
}

const COMMANDS: &[(usize, &str, Reach, Handling)] = &[
    (2, "CONNECT", Neither, Decode),
    (3, "CONNECTED", Neither, Decode),
    (4, "SUBSCRIBE", Messages, Decode),
    (5, "PRODUCER", Neither, Relay),
    (6, "SEND", Neither, Relay),
    (7, "SEND_RECEIPT", Neither, Relay),
    (8, "SEND_ERROR", Neither, Relay),
    (9, "MESSAGE", Messages, Decode),
    (10, "ACK", Neither, Decode),
    (11, "FLOW", Messages, Decode),
    (12, "UNSUBSCRIBE", Neither, Decode),
    (13, "SUCCESS", Neither, Decode),
    (14, "ERROR", Neither, Decode),
    (15, "CLOSE_PRODUCER", Neither, Decode),
    (16, "CLOSE_CONSUMER", Messages, Decode),
    (17, "PRODUCER_SUCCESS", Neither, Relay),
    (18, "PING", Neither, Relay),
    (19, "PONG", Neither, Relay),
    (20, "REDELIVER_UNACKNOWLEDGED_MESSAGES", Messages, Decode),
    (21, "PARTITIONED_METADATA", Neither, Relay),
    (22, "PARTITIONED_METADATA_RESPONSE", Neither, Relay),
    (23, "LOOKUP", Messages, Decode),
    (24, "LOOKUP_RESPONSE", Messages, Decode),
    (25, "CONSUMER_STATS", Neither, Relay),
    (26, "CONSUMER_STATS_RESPONSE", Neither, Relay),
    (27, "REACHED_END_OF_TOPIC", Neither, Relay),
    (28, "SEEK", Messages, Decode),
    (29, "GET_LAST_MESSAGE_ID", Neither, Decode),
    (30, "GET_LAST_MESSAGE_ID_RESPONSE", Neither, Decode),
    (31, "ACTIVE_CONSUMER_CHANGE", Neither, Decode),
    (32, "GET_TOPICS_OF_NAMESPACE", Topics, Decode),
    (33, "GET_TOPICS_OF_NAMESPACE_RESPONSE", Topics, Decode),
    (34, "GET_SCHEMA", Neither, Relay),
    (35, "GET_SCHEMA_RESPONSE", Neither, Relay),
    (36, "AUTH_CHALLENGE", Neither, Decode),
    (37, "AUTH_RESPONSE", Neither, Decode),
    (38, "ACK_RESPONSE", Neither, Relay),
    (39, "GET_OR_CREATE_SCHEMA", Neither, Relay),
    (40, "GET_OR_CREATE_SCHEMA_RESPONSE", Neither, Relay),
    (50, "NEW_TXN", Neither, Relay),
    (51, "NEW_TXN_RESPONSE", Neither, Relay),
    (52, "ADD_PARTITION_TO_TXN", Neither, Relay),
    (53, "ADD_PARTITION_TO_TXN_RESPONSE", Neither, Relay),
    (54, "ADD_SUBSCRIPTION_TO_TXN", Neither, Relay),
    (55, "ADD_SUBSCRIPTION_TO_TXN_RESPONSE", Neither, Relay),
    (56, "END_TXN", Neither, Relay),
    (57, "END_TXN_RESPONSE", Neither, Relay),
    (58, "END_TXN_ON_PARTITION", Neither, Relay),
    (59, "END_TXN_ON_PARTITION_RESPONSE", Neither, Relay),
    (60, "END_TXN_ON_SUBSCRIPTION", Neither, Relay),
    (61, "END_TXN_ON_SUBSCRIPTION_RESPONSE", Neither, Relay),
    (62, "TC_CLIENT_CONNECT_REQUEST", Neither, Relay),
    (63, "TC_CLIENT_CONNECT_RESPONSE", Neither, Relay),
    (64, "WATCH_TOPIC_LIST", Topics, Decode),
    (65, "WATCH_TOPIC_LIST_SUCCESS", Topics, Decode),
    (66, "WATCH_TOPIC_UPDATE", Topics, Decode),
    (67, "WATCH_TOPIC_LIST_CLOSE", Neither, Decode),
    (68, "TOPIC_MIGRATED", Messages, Decode),
    (70, "SCALABLE_TOPIC_LOOKUP", Messages, Screen),
    (71, "SCALABLE_TOPIC_UPDATE", Messages, Screen),
    (72, "SCALABLE_TOPIC_CLOSE", Neither, Relay),
    (73, "SCALABLE_TOPIC_SUBSCRIBE", Messages, Screen),
    (74, "SCALABLE_TOPIC_SUBSCRIBE_RESPONSE", Messages, Screen),
    (75, "SCALABLE_TOPIC_ASSIGNMENT_UPDATE", Messages, Screen),
    (76, "WATCH_SCALABLE_TOPICS", Topics, Screen),
    (77, "WATCH_SCALABLE_TOPICS_UPDATE", Topics, Screen),
    (78, "WATCH_SCALABLE_TOPICS_CLOSE", Neither, Relay),
    (79, "WATCH_TC_ASSIGNMENTS", Neither, Relay),
    (80, "WATCH_TC_ASSIGNMENTS_UPDATE", Neither, Relay),
    (81, "WATCH_TC_ASSIGNMENTS_CLOSE", Neither, Relay),
    (82, "SCALABLE_TOPIC_UNSUBSCRIBE", Neither, Relay),
];

/// The handling for each type number.
const BY_NUMBER: [Option<Handling>; 128] = {
    let (mut all, mut row) = ([None; 128], 0);
    while row < COMMANDS.len() {
        let (number, _, reach, handling) = &COMMANDS[row];
        assert!(
            matches!(reach, Neither) || !matches!(handling, Relay),
            "a relayed command would bypass the bindings or the lister"
        );
        all[*number] = Some(*handling);
        row += 1;
    }
    all
};

/// Returns the handling of a command type, or `None` if it is not classified.
#[inline]
pub(super) fn handling(number: i32) -> Option<Handling> {
    *BY_NUMBER.get(usize::try_from(number).ok()?)?
}
