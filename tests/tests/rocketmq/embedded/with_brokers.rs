//! `mqadmin` against weir's name server and broker.

use weir_tests::java::{
    GO, admin_tool, check_bodies, consume, lines, produce, receive, receive_all, wait_until_committed,
};
use weir_tests::weir::Home;

#[test]
fn admin_tool_shows_and_resets_group_progress() {
    let weir = Home::new().start();
    let _ = produce(&weir, GO, "T", "one", &lines(0..6));
    let mut consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "*"]);
    check_bodies(&receive_all(&consumer, 6), 0..6);
    let connected = admin_tool(&weir, &["consumerConnection", "-g", "G"]);
    assert!(connected.contains("V5_4_0") && connected.contains("CLUSTERING"), "{connected}");
    wait_until_committed(&weir, "G", "T");
    let broker = admin_tool(&weir, &["clusterList"]);
    assert!(broker.contains("weir") && !broker.contains("Exception"), "{broker}");
    consumer.end_input();
    assert_eq!(consumer.line(), None);
    produce(&weir, GO, "T", "one", &lines(6..9));
    let assert_lag = |n: u32| {
        let output = admin_tool(&weir, &["consumerProgress", "-g", "G"]);
        assert!(output.contains(&format!("Consume Diff Total: {n}\n")), "{output}");
    };
    assert_lag(3);
    admin_tool(&weir, &["resetOffsetByTime", "-g", "G", "-t", "T", "-s", "0", "-f", "true"]);
    assert_lag(9);
    let again = consume(&weir, "5.4.0", &["T", "G", "TAG", "*"]);
    check_bodies(&receive_all(&again, 9), 0..9);
}

/// The tool reports success for any request that is not rejected.
#[test]
fn unsupported_topic_settings_are_rejected() {
    let weir = Home::new().start();
    let update = |perm: &str| {
        let arguments = ["updateTopic", "-c", "standalone", "-t", "T", "-r", "3", "-w", "3", "-p", perm];
        admin_tool(&weir, &arguments)
    };
    let created = update("6");
    assert!(created.contains("success"), "{created}");
    let read_only = update("4");
    assert!(read_only.contains("perm is 4, expected 6") && !read_only.contains("success"), "{read_only}");
}

/// Consumers that have offsets from the deleted topic still receive all messages of the recreated one.
#[test]
fn recreated_topic_is_consumed_from_start() {
    let weir = Home::new().start();
    let _ = produce(&weir, GO, "T", "one", &lines(0..12));
    let consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "*", "quick"]);
    check_bodies(&receive_all(&consumer, 12), 0..12);
    let deleted = admin_tool(&weir, &["deleteTopic", "-c", "standalone", "-t", "T"]);
    assert!(deleted.contains("success"), "{deleted}");
    produce(&weir, GO, "T", "one", &lines(12..24));
    check_bodies(&receive_all(&consumer, 12), 12..24);
    // A new group also receives all messages.
    let another = consume(&weir, "4.2.0", &["T", "H", "TAG", "*"]);
    check_bodies(&receive_all(&another, 12), 12..24);
}

/// A broadcasting group has no retry topic, which is how the tool normally locates a group.
#[test]
fn admin_tool_finds_broadcasting_group() {
    let weir = Home::new().start();
    let _ = produce(&weir, GO, "T", "one", &lines(0..1));
    let consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "*", "broadcast"]);
    check_bodies(&receive_all(&consumer, 1), 0..1);
    let connected = admin_tool(&weir, &["consumerConnection", "-g", "G"]);
    assert!(connected.contains("BROADCASTING"), "{connected}");
}

/// The tool finds a message by its key and by its producer-assigned ID, and shows which groups consumed it.
#[test]
fn admin_tool_finds_message_and_its_consumers() {
    let weir = Home::new().start();
    let send = |body: &str, key: &str| {
        let output = admin_tool(&weir, &["sendMessage", "-t", "T", "-p", body, "-k", key]);
        output.split_whitespace().last().expect("an id").to_owned()
    };
    let first = send("one", "order-7 paid");
    let second = send("two", "order-70");
    let by_key = |key: &str| admin_tool(&weir, &["queryMsgByKey", "-t", "T", "-k", key]);
    let found = by_key("order-7");
    assert!(found.contains(&first) && !found.contains(&second), "{found}");
    assert!(by_key("paid").contains(&first));
    assert!(!by_key("order").contains(&first));

    let consumer = consume(&weir, "5.4.0", &["T", "G", "TAG", "*"]);
    let mut received = [receive(&consumer).body, receive(&consumer).body];
    received.sort();
    assert_eq!(received, ["one", "two"]);
    wait_until_committed(&weir, "G", "T");
    let output = admin_tool(&weir, &["queryMsgById", "-t", "T", "-i", &second]);
    assert!(
        output.contains("KEYS=order-70")
            && output.contains("MessageTrack [consumerGroup=G, trackType=CONSUMED"),
        "{output}"
    );
}
