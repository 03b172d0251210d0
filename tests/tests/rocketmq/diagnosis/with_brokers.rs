//! `weir message why` and `weir filter trace` for RocketMQ messages.

use weir_tests::java::{admin_tool, consume, wait_until_committed};
use weir_tests::weir::Home;

use crate::rocketmq::diagnosis::diagnosis;

#[test]
fn message_is_explained_by_producer_assigned_id() {
    let weir = Home::new().start();
    let sent = admin_tool(&weir, &["sendMessage", "-t", "T", "-p", "x", "-c", "other"]);
    let _consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "wanted"]);
    wait_until_committed(&weir, "G", "T");
    let diagnosis = diagnosis(&weir, "T", sent.split_whitespace().last().unwrap(), "G");
    assert_eq!(diagnosis["state"], "rejected", "{diagnosis}");
    assert_eq!(diagnosis["again"]["decision"]["filters"][0]["class"], "weir.Tag", "{diagnosis}");
}
