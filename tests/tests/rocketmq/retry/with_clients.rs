//! Messages that stock RocketMQ consumers send back for a retry.

use serde_json::json;
use weir_tests::java::{check_bodies, consume, lines, produce, receive};
use weir_tests::wait::until;
use weir_tests::weir::Home;

use crate::rocketmq::retry::{DELAY_LEVELS, connect};

#[track_caller]
fn check_version(version: &str) {
    let weir = Home::new().set(DELAY_LEVELS).start();
    produce(&weir, version, "T", "one", &lines(0..3));
    let mut connection = connect(&weir);
    for topic in ["%RETRY%patient", "%RETRY%never"] {
        // Create the retry topics first, or consumers would discover them only 30 seconds later.
        let fields = json!({ "topic": topic, "readQueueNums": "1", "writeQueueNums": "1", "perm": "6" });
        assert_eq!(connection.request(17, &fields, b"").code, 0);
    }
    // One group sends each message back twice and then accepts it. The other sends it back until the retry
    // limit is exceeded.
    let retrying = consume(&weir, version, &["T", "patient", "TAG", "*", "refuse=2"]);
    let never = consume(&weir, version, &["T", "never", "TAG", "*", "refuse=9", "most=1"]);
    let mut received: Vec<_> = (0..3).map(|_| receive(&retrying)).collect();
    received.sort();
    check_bodies(&received, 0..3);
    until("the dead letters", || {
        match connection.request(30, &json!({ "topic": "%DLQ%never", "queueId": "0" }), b"").number("offset")
        {
            3 => Ok(()),
            other => Err(other),
        }
    });
    let dead = consume(&weir, version, &["%DLQ%never", "undertaker", "TAG", "*"]);
    let mut received: Vec<_> = (0..3).map(|_| receive(&dead)).collect();
    received.sort();
    check_bodies(&received, 0..3);
    assert_eq!(never.kill(), [""; 0], "a dead letter should not have been accepted");

    // Messages with a delay level reach a waiting consumer in the order of their due time.
    produce(&weir, version, "D", "one", &["TagA\tfirst".to_owned()]);
    let lines = ["TagA\tlate\tDELAY=6", "TagA\tsoon\tDELAY=1", "TagA\tnow"].map(str::to_owned);
    let prompt = consume(&weir, version, &["D", "G", "TAG", "*"]);
    assert_eq!(receive(&prompt).body, "first");
    produce(&weir, version, "D", "one", &lines);
    let order: Vec<String> = (0..3).map(|_| receive(&prompt).body).collect();
    let position = |body: &str| order.iter().position(|other| other == body).unwrap();
    assert!(position("soon") < position("late"), "{order:?}");
}

#[test]
fn client_5_retries_messages_it_sent_back() {
    check_version("5.4.0");
}

mod full {
    use super::*;

    #[test]
    fn client_4_2_retries_messages_it_sent_back() {
        check_version("4.2.0");
    }
}
