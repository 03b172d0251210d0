//! The RocketMQ protocol over raw connections: malformed input, suspended pulls and invalid expressions. Bad
//! input affects only its own connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::rocketmq::{Remoting, Response, bodies, frame, record, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

use super::pulls::assert_not_woken;

const SEND: i64 = 310;
const SEND_BATCH: i64 = 320;
const PULL: i64 = 11;
const HEARTBEAT: i64 = 34;

fn connect(weir: &Weir) -> Remoting {
    // The name server port also serves all broker requests.
    Remoting::connect(weir.rocketmq.expect("the RocketMQ listener is enabled"))
}

fn send(connection: &mut Remoting, topic: &str, tag: &str, body: &str) -> Response {
    let fields = send_header(topic, tag, body);
    let sent = connection.request(SEND, &fields, body.as_bytes());
    assert_eq!(sent.code, 0, "{sent:?}");
    sent
}

fn pull(offset: i64, suspend: u64, kind: &str, expression: &str) -> Value {
    json!({
        "consumerGroup": "G", "topic": "T", "queueId": "0", "queueOffset": offset.to_string(), "maxMsgNums": "32",
        "sysFlag": "6", "commitOffset": "0", "suspendTimeoutMillis": suspend.to_string(), "subVersion": "0",
        "subscription": expression, "expressionType": kind,
    })
}

#[test]
fn invalid_frame_closes_only_its_connection() {
    let weir = Home::new().start();
    let mut healthy = connect(&weir);
    let truncated = frame(b"{\"code\":105,\"opa", b"");
    let bad: [&[u8]; 9] = [
        &[0, 0, 0, 0],
        &[0, 0, 0, 3, 1, 2, 3],
        &[0xff, 0xff, 0xff, 0xff],
        &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 9],
        &[0, 0, 0, 9, 0, 0, 1, 0, 1, 2, 3],
        &[0, 0, 0, 5, 9, 0, 0, 1, 0],
        &truncated,
        b"GET / HTTP/1.1\r\nHost: weir\r\n\r\n",
        &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3],
    ];
    for bytes in bad {
        let mut connection = connect(&weir);
        connection.write(bytes);
        assert!(connection.is_closed(), "{bytes:02x?}");
        send(&mut healthy, "T", "a", "1");
    }
    assert_eq!(weir.metric("weir_rocketmq_protocol_errors_total"), 9);
}

#[test]
fn stalled_connections_do_not_affect_healthy_ones() {
    let weir = Home::new().set("limits.keep-alive=2s").start();
    let ended = AtomicBool::new(false);
    // Announce a frame of 4 MiB and never send the rest.
    let mut stalled: Vec<Remoting> = (0..200).map(|_| connect(&weir)).collect();
    for connection in &mut stalled {
        connection.write(&[0, 0x40, 0, 0, 0, 0, 0, 9, b'{']);
    }
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut healthy = connect(&weir);
            while !ended.load(Ordering::Relaxed) {
                send(&mut healthy, "T", "a", "1");
            }
        });
        let closed = stalled.iter_mut().all(Remoting::is_closed);
        ended.store(true, Ordering::Relaxed);
        assert!(closed, "the idle limit should close all stalled connections");
    });
    assert_eq!(connect(&weir).request(206, &json!({}), b"").json(), json!({ "topicList": ["T"] }));
}

#[test]
fn invalid_requests_get_errors_and_connection_stays_open() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    let route = json!({ "topic": "nowhere" });
    let topic = |topic: &str, queues: &str| json!({ "topic": topic, "readQueueNums": queues, "writeQueueNums": queues, "perm": "6" });
    for (code, fields, body, expected, remark) in [
        (9999, json!({}), &b""[..], 3, " request type 9999 not supported"),
        (37, json!({}), b"", 3, " request type 37 not supported"),
        (
            36,
            json!({ "offset": "7", "group": "G", "delayLevel": "0" }),
            b"",
            1,
            "look message by offset failed, 7",
        ),
        (105, route, b"", 17, "No topic route info in name server for the topic: nowhere"),
        (105, json!({}), b"", 1, "header field topic is missing, expected a string"),
        (17, topic("a/b", "1"), b"", 1, "letters, digits"),
        (17, topic("TBW102", "1"), b"", 1, "reserved words"),
        (17, topic("T", "0"), b"", 1, "the queue count must be between 1 and 1024"),
        (34, json!({}), b"{\"clientID\"", 1, "cannot decode the request body: at byte 11: expected a colon"),
        (34, json!({}), b"{}", 1, "missing field `clientID`"),
        (38, json!({ "consumerGroup": "nobody" }), b"", 1, "no consumer for this group, nobody"),
        (11, pull(0, 0, "TAG", "*"), b"", 17, "topic[T] not exist"),
        (
            15,
            json!({ "consumerGroup": "G", "topic": "T", "queueId": "0", "commitOffset": "1" }),
            b"",
            1,
            "no queue 0",
        ),
        (310, json!({ "a": "p" }), b"x", 1, "header field topic is missing"),
    ] {
        let response = connection.request(code, &fields, body);
        assert_eq!(response.code, expected, "{code} {fields}: {response:?}");
        assert!(response.remark.contains(remark), "{code} {fields}: {response:?}");
    }
    // One-way requests and stray responses get no response, and later requests are served.
    connection.write(&frame(br#"{"code":9999,"flag":2,"opaque":77}"#, b""));
    connection.write(&frame(br#"{"code":0,"flag":1,"opaque":78}"#, b""));
    send(&mut connection, "T", "a", "1");
    assert!(!connection.has_response(77), "a one-way request should get no response");
}

#[test]
fn queue_offsets_are_reported_correctly() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    let queue = json!({ "topic": "T", "queueId": "0" });
    assert_eq!(connection.request(30, &queue, b"").number("offset"), 0, "offset of a missing topic");
    for n in 0..5 {
        let sent = send(&mut connection, "T", "a", &n.to_string());
        assert_eq!(sent.number("queueOffset"), n);
        assert_eq!(sent.fields["msgId"].len(), 32);
    }
    assert_eq!(connection.request(30, &queue, b"").number("offset"), 5);
    assert_eq!(connection.request(31, &queue, b"").number("offset"), 0);
    assert!(connection.request(32, &queue, b"").number("timestamp") > 1_700_000_000_000);
    let at = |timestamp: &str| json!({ "topic": "T", "queueId": "0", "timestamp": timestamp });
    assert_eq!(connection.request(29, &at("0"), b"").number("offset"), 0);
    assert_eq!(connection.request(29, &at("99999999999999"), b"").number("offset"), 5);
    let group = json!({ "consumerGroup": "G", "topic": "T", "queueId": "0", "commitOffset": "3" });
    assert_eq!(connection.request(14, &group, b"").number("offset"), 0, "offset of a new group");
    assert_eq!(connection.request(15, &group, b"").code, 0);
    assert_eq!(connection.request(14, &group, b"").number("offset"), 3);
    for (offset, code, next) in [(5, 19, 5), (6, 21, 0), (-1, 21, 0), (2, 0, 5)] {
        let pulled = connection.request(PULL, &pull(offset, 0, "TAG", "*"), b"");
        assert_eq!((pulled.code, pulled.number("nextBeginOffset")), (code, next), "{offset}: {pulled:?}");
        assert_eq!((pulled.number("minOffset"), pulled.number("maxOffset")), (0, 5));
    }
    // The queue offset and the physical offset are filled in when the message is read.
    let pulled = connection.request(PULL, &pull(4, 0, "TAG", "*"), b"");
    assert_eq!(i64::from_be_bytes(*pulled.body[20..].first_chunk().unwrap()), 4);
    assert_ne!(i64::from_be_bytes(*pulled.body[28..].first_chunk().unwrap()), 0);
}

#[test]
fn tags_with_colliding_hashes_are_distinguished() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    for n in 0..1000 {
        send(&mut connection, "T", "BB", &n.to_string());
    }
    send(&mut connection, "T", "Aa", "last");
    let mut at = 0;
    let mut received = Vec::new();
    while at < 1001 {
        let pulled = connection.request(PULL, &pull(at, 5_000, "TAG", "Aa"), b"");
        assert!([0, 20].contains(&pulled.code), "{pulled:?}");
        assert!(pulled.number("nextBeginOffset") > at, "the pull should advance: {pulled:?}");
        at = pulled.number("nextBeginOffset");
        received.extend(bodies(&pulled));
    }
    assert_eq!(received, ["last"]);
}

/// Waits until this many pulls are suspended. A pull that finds messages on its first scan returns immediately, even
/// if none matches.
fn until_suspended(weir: &Weir, pulls: u64) {
    until("the pulls to be suspended", || match weir.metric("weir_rocketmq_waiting_pulls") {
        n if n == pulls => Ok(()),
        n => Err(format!("{n} are suspended")),
    });
}

#[test]
fn suspended_pull_wakes_on_match_without_blocking_connection() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    send(&mut connection, "T", "a", "0");
    let waiting = connection.send(PULL, &pull(1, 30_000, "SQL92", "n > 99"), b"");
    until_suspended(&weir, 1);
    // Send 60 non-matching messages on the same connection.
    let others: Vec<u8> = (1..=60).flat_map(|n| record(b"0", &format!("n\u{1}{n}\u{2}"))).collect();
    let mut fields = send_header("T", "a", "0");
    fields["m"] = json!("true");
    let skipped_at = Instant::now();
    assert_eq!(connection.request(SEND_BATCH, &fields, &others).code, 0);
    send(&mut connection, "T", "a", "100");
    let mut woken = connection.wait_for_response(waiting);
    if woken.code == 20 {
        // On a slow machine, the pull may first return to report the messages that it skipped.
        assert_not_woken(skipped_at);
        woken = connection.request(PULL, &pull(61, 30_000, "SQL92", "n > 99"), b"");
    }
    assert_eq!(
        (woken.code, woken.number("nextBeginOffset"), bodies(&woken)),
        (0, 62, vec!["100".to_owned()])
    );
    // The marker, on an idle topic, would time out before any of the following pulls.
    send(&mut connection, "Idle", "a", "0");
    let mut marker = pull(1, 55_000, "TAG", "*");
    marker["topic"] = json!("Idle");
    connection.send(PULL, &marker, b"");
    until_suspended(&weir, 1);
    // A pull reports its scan progress long before its timeout, so that the client can commit it.
    let waiting = connection.send(PULL, &pull(62, 60_000, "SQL92", "n > 999"), b"");
    until_suspended(&weir, 2);
    let skipped_at = Instant::now();
    send(&mut connection, "T", "a", "5");
    let ended = connection.wait_for_response(waiting);
    assert_not_woken(skipped_at);
    assert_eq!((ended.code, ended.number("nextBeginOffset")), (20, 63));
    let start = Instant::now();
    let ended = connection.request(PULL, &pull(63, 300, "TAG", "*"), b"");
    assert_eq!((ended.code, ended.number("nextBeginOffset")), (19, 63));
    assert!(start.elapsed() >= Duration::from_millis(300));
    // This pull has no progress to report, so only the match can end it early.
    let waiting = connection.send(PULL, &pull(63, 60_000, "SQL92", "n > 99"), b"");
    until_suspended(&weir, 2);
    send(&mut connection, "T", "a", "101");
    assert_eq!(bodies(&connection.wait_for_response(waiting)), ["101"]);
    // A pull that reaches the limit of one scan returns, so that the client can go on to a rare match.
    for _ in 0..20 {
        assert_eq!(
            connection.request(SEND_BATCH, &fields, &record(b"0", "n\u{1}1\u{2}").repeat(1000)).code,
            0
        );
    }
    send(&mut connection, "T", "a", "102");
    let mut scanned = connection.request(PULL, &pull(64, 60_000, "SQL92", "n > 99"), b"");
    assert_eq!(scanned.code, 20);
    while scanned.code == 20 {
        scanned = connection.request(
            PULL,
            &pull(scanned.number("nextBeginOffset"), 60_000, "SQL92", "n > 99"),
            b"",
        );
    }
    assert_eq!(bodies(&scanned), ["102"]);
    // The marker is still waiting, so no pull has run into its timeout.
    until_suspended(&weir, 1);
}

fn heartbeat(kind: &str, expression: &str, version: i64) -> Vec<u8> {
    json!({
        "clientID": "client", "producerDataSet": [],
        "consumerDataSet": [{
            "groupName": "G", "messageModel": "CLUSTERING", "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [{
                "topic": "T", "subString": expression, "expressionType": kind, "subVersion": version,
            }],
        }],
    })
    .to_string()
    .into_bytes()
}

/// Builds a pull that uses the subscription from the group's heartbeat.
fn pull_of_group(version: i64) -> Value {
    let mut pull = pull(0, 0, "", "");
    pull["sysFlag"] = json!("0");
    pull["subVersion"] = json!(version.to_string());
    pull
}

#[test]
fn invalid_expression_is_rejected_and_keeps_previous_one() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    (0..5).for_each(|n| drop(send(&mut connection, "T", "a", &n.to_string())));
    assert_eq!(
        connection.request(PULL, &pull_of_group(0), b"").code,
        24,
        "no subscription has been registered yet"
    );
    assert_eq!(connection.request(HEARTBEAT, &json!({}), &heartbeat("SQL92", "n >= 3", 10)).code, 0);
    assert_eq!(bodies(&connection.request(PULL, &pull_of_group(10), b"")), ["3", "4"]);
    let bad = [
        "n/m = 1",
        "n BETWEEN 1",
        "n BETWEEN 9 AND 1",
        "n = 'x",
        "n > 'x'",
        &"x".repeat(1 << 20),
        &"(".repeat(10_000),
    ];
    for (i, expression) in bad.into_iter().enumerate() {
        let version = 20 + i as i64;
        let checked = json!({
            "clientId": "client", "group": "G",
            "subscriptionData": { "topic": "T", "subString": expression, "expressionType": "SQL92" },
        });
        let response = connection.request(46, &json!({}), checked.to_string().as_bytes());
        assert_eq!(response.code, 23, "{response:?}");
        assert!(!response.remark.is_empty());
        // The longest expression does not fit in a header.
        if expression.len() < 100_000 {
            let inline = connection.request(PULL, &pull(0, 0, "SQL92", expression), b"");
            assert_eq!(
                inline.code, 23,
                "an invalid expression must never return unfiltered messages: {inline:?}"
            );
        }
        assert_eq!(
            connection.request(HEARTBEAT, &json!({}), &heartbeat("SQL92", expression, version)).code,
            0
        );
        let rejected = connection.request(PULL, &pull_of_group(version), b"");
        assert_eq!(rejected.code, 27, "{rejected:?}");
        assert!(rejected.remark.contains(&response.remark), "the reason should be the same: {rejected:?}");
        assert_eq!(
            bodies(&connection.request(PULL, &pull_of_group(10), b"")),
            ["3", "4"],
            "the valid expression should still apply"
        );
    }
    assert_eq!(connection.request(HEARTBEAT, &json!({}), &heartbeat("SQL92", "n = 1", 90)).code, 0);
    assert_eq!(bodies(&connection.request(PULL, &pull_of_group(90), b"")), ["1"]);
    assert_eq!(
        connection.request(PULL, &pull_of_group(91), b"").code,
        25,
        "this subscription version is not known yet"
    );
    // A group that never had a valid expression also gets the reason.
    let fresh = String::from_utf8(heartbeat("SQL92", "n >", 1)).unwrap().replace("\"G\"", "\"H\"");
    assert_eq!(connection.request(HEARTBEAT, &json!({}), fresh.as_bytes()).code, 0);
    let mut pull = pull_of_group(1);
    pull["consumerGroup"] = json!("H");
    let rejected = connection.request(PULL, &pull, b"");
    assert_eq!(rejected.code, 27, "{rejected:?}");
    assert!(rejected.remark.contains("at character 4"), "{rejected:?}");
}

#[test]
fn group_members_are_notified_of_changes() {
    let weir = Home::new().start();
    let mut first = connect(&weir);
    assert_eq!(first.request(HEARTBEAT, &json!({}), &heartbeat("TAG", "*", 1)).code, 0);
    let other = String::from_utf8(heartbeat("TAG", "*", 1)).unwrap().replace("\"client\"", "\"other\"");
    let mut second = connect(&weir);
    assert_eq!(second.request(HEARTBEAT, &json!({}), other.as_bytes()).code, 0);
    let group = json!({ "consumerGroup": "G" });
    let members =
        |connection: &mut Remoting| connection.request(38, &group, b"").json()["consumerIdList"].clone();
    assert_eq!(members(&mut first), json!(["client", "other"]));
    drop(second);
    until("the member to leave", || match members(&mut first) {
        members if members == json!(["client"]) => Ok(()),
        members => Err(members.to_string()),
    });
    // Expect three notifications: this member joined, the other joined, and the other left.
    until("all three notifications", || {
        first.request(38, &group, b"");
        if first.server_requests.len() >= 3 { Ok(()) } else { Err(first.server_requests.len()) }
    });
    assert!(
        first
            .server_requests
            .iter()
            .all(|notification| notification.code == 40 && notification.fields["consumerGroup"] == "G")
    );
    assert_eq!(first.request(35, &json!({ "clientID": "client", "consumerGroup": "G" }), b"").code, 0);
    assert_eq!(first.request(38, &group, b"").code, 1);
}
