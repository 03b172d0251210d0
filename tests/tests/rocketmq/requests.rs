//! Raw RocketMQ requests. Every field either takes effect or is rejected, and every accepted message can be
//! delivered.

pub(crate) mod with_brokers;

use serde_json::{Value, json};
use weir_tests::rocketmq::{
    Remoting, Response, ZSTD, batch, bodies, frame, pull_header, record, send_header, with, zstd_zeros,
};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};
use weir_wire::rocketmq::requests::{Effect, REQUESTS};

const PULL: i64 = 11;
const SEND: i64 = 310;

fn connect(weir: &Weir) -> Remoting {
    Remoting::connect(weir.rocketmq.unwrap())
}

#[track_caller]
fn ok(connection: &mut Remoting, code: i64, fields: &Value, body: &[u8]) -> Response {
    let response = connection.request(code, fields, body);
    assert_eq!(response.code, 0, "{code} {fields}: {}", response.remark);
    response
}

/// Sends the numbers below `n` to a topic, as one batch.
fn fill(connection: &mut Remoting, topic: &str, n: usize) {
    let records: Vec<u8> =
        (0..n).flat_map(|n| record(n.to_string().as_bytes(), &format!("n\u{1}{n}\u{2}"))).collect();
    ok(connection, 320, &with(send_header(topic, "a", "0"), &json!({ "m": true })), &records);
}

fn heartbeat(client: &str, groups: &[&str], expression: &str, version: i64) -> Vec<u8> {
    let subscription =
        json!({ "topic": "T", "subString": expression, "expressionType": "SQL92", "subVersion": version });
    let group = |name| json!({ "groupName": name, "consumeType": 0, "subscriptionDataSet": [subscription] });
    let groups: Vec<Value> = groups.iter().map(group).collect();
    let heartbeat =
        json!({ "clientID": client, "consumerDataSet": groups, "producerDataSet": [{ "groupName": "P" }] });
    heartbeat.to_string().into_bytes()
}

fn offset(connection: &mut Remoting, group: &str, topic: &str) -> Option<i64> {
    let fields = json!({ "consumerGroup": group, "topic": topic, "queueId": 0, "setZeroIfNotFound": false });
    let response = connection.request(14, &fields, b"");
    assert!([0, 22].contains(&response.code), "{response:?}");
    (response.code == 0).then(|| response.number("offset"))
}

fn commit(group: &str, topic: &str, offset: i64) -> Value {
    json!({ "consumerGroup": group, "topic": topic, "queueId": 0, "commitOffset": offset })
}

/// The embedded broker delivers to a group only through pulls, which it filters.
fn check_unfiltered_delivery_is_unsupported(connection: &mut Remoting) {
    for (code, name, effect) in REQUESTS {
        if matches!(effect, Effect::Unfilterable(_) | Effect::Pushes) {
            assert_eq!(connection.request((*code).into(), &pull_header("T", 0), b"").code, 3, "{name}");
        }
    }
    let group = json!({ "groupName": "lite", "messageModel": "LITE_SELECTIVE" });
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [group] });
    let refused = connection.request(34, &json!({}), heartbeat.to_string().as_bytes());
    assert!(refused.code == 3 && refused.remark.contains("no lite topics"), "{refused:?}");
}

#[test]
fn unsupported_field_values_are_rejected() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    let topic = |overrides| {
        with(json!({ "topic": "T", "readQueueNums": 2, "writeQueueNums": 2, "perm": 6 }), &overrides)
    };
    ok(&mut connection, 17, &topic(json!({ "attributes": "+message.type=NORMAL", "order": false })), b"");
    check_unfiltered_delivery_is_unsupported(&mut connection);
    let send = |overrides| with(send_header("T", "a", "1"), &overrides);
    ok(&mut connection, SEND, &send(json!({ "i": "DELAY\u{1}18\u{2}" })), b"x");
    let query = |overrides| {
        with(
            json!({ "topic": "T", "key": "k", "maxNum": 1, "beginTimestamp": 0, "endTimestamp": 9 }),
            &overrides,
        )
    };
    let reset =
        |overrides| with(json!({ "topic": "T", "group": "G", "timestamp": 0, "isForce": false }), &overrides);
    let lock = json!({ "consumerGroup": "G", "clientId": "c".repeat(2000) }).to_string().into_bytes();
    let (one, zstd) = (batch(&["a"]), zstd_zeros(1));
    let cases: Vec<(i64, Value, &[u8], &str)> = vec![
        (17, topic(json!({ "readQueueNums": 4 })), b"", "they must be equal"),
        (17, topic(json!({ "readQueueNums": 1, "writeQueueNums": 1 })), b"", "cannot be reduced to 1"),
        (17, topic(json!({ "perm": 7 })), b"", "perm is 7"),
        (17, topic(json!({ "order": true })), b"", "order is true"),
        (17, topic(json!({ "topicFilterType": "MULTI_TAG" })), b"", "topicFilterType is MULTI_TAG"),
        (17, topic(json!({ "topicSysFlag": 1 })), b"", "topicSysFlag is 1"),
        (17, topic(json!({ "attributes": "+cleanup.policy=COMPACTION" })), b"", "COMPACTION, which is not"),
        (17, topic(json!({ "topic": "SCHEDULE_TOPIC_XXXX" })), b"", "reserved"),
        (SEND, send(json!({ "b": "SCHEDULE_TOPIC_XXXX" })), b"x", "reserved"),
        (SEND, send(json!({ "i": "DELAY\u{1}soon\u{2}" })), b"x", "DELAY is \"soon\""),
        (SEND, send(json!({ "i": "TRAN_MSG\u{1}true\u{2}" })), b"x", "transactional messages"),
        (SEND, send(json!({ "f": 0xc0 })), b"x", "the bits 0xc0"),
        (SEND, send(json!({ "f": 1 })), b"plain", "the body is not valid zlib data"),
        (SEND, send(json!({ "f": ZSTD })), &zstd[..20], "the body is not valid zstd data"),
        (SEND, send(json!({ "f": 0x401 })), b"x", "codec 4"),
        (320, send(json!({ "m": true, "f": 1 })), &one, "marks the batch as compressed"),
        (320, send(json!({ "m": true, "i": "TIMER_DELAY_SEC\u{1}9\u{2}" })), &one, "cannot be delayed"),
        (
            PULL,
            with(pull_header("T", 0), &json!({ "sysFlag": 5, "commitOffset": -2 })),
            b"",
            "commitOffset is -2",
        ),
        (PULL, with(pull_header("T", 0), &json!({ "consumerGroup": "a@b" })), b"", "a group name"),
        (15, commit("SCHEDULE", "SCHEDULE_TOPIC_XXXX", 9), b"", "delayed messages"),
        (
            29,
            json!({ "topic": "T", "queueId": 0, "timestamp": 0, "boundaryType": "NEAR" }),
            b"",
            "boundaryType is NEAR",
        ),
        (12, query(json!({ "indexType": "X" })), b"", "indexType is X"),
        (12, query(json!({ "lastKey": "k" })), b"", "lastKey"),
        (12, query(json!({ "maxNum": 0 })), b"", "maxNum is 0"),
        (222, reset(json!({ "offset": 0 })), b"", "needs a queueId"),
        (222, reset(json!({ "offset": 0, "queueId": 2 })), b"", "has no queue 2"),
        (222, reset(json!({ "offset": 1, "queueId": 0 })), b"", "expected 0 to 0"),
        (34, json!({}), br#"{"clientID":"c","withoutSub":true}"#, "useHeartbeatV2"),
        (41, json!({}), &lock, "clientId may have at most 1024 bytes"),
    ];
    for (code, fields, body, remark) in cases {
        let response = connection.request(code, &fields, body);
        assert!(response.code != 0 && response.remark.contains(remark), "{code} {fields}: {response:?}");
    }
    assert_eq!(ok(&mut connection, 30, &json!({ "topic": "T", "queueId": 0 }), b"").number("offset"), 0);

    let rejected = connection.request(34, &json!({}), &heartbeat("c", &[&"g".repeat(121), "G"], "n = 1", 1));
    assert!(rejected.remark.contains("the limit is 120"), "{rejected:?}");
    ok(&mut connection, 38, &json!({ "consumerGroup": "G" }), b"");
}

#[test]
fn optional_fields_take_effect() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    for topic in ["T", "U", "V"] {
        fill(&mut connection, topic, 5);
    }
    let limited = ok(&mut connection, PULL, &with(pull_header("T", 0), &json!({ "maxMsgBytes": 300 })), b"");
    assert_eq!((bodies(&limited), limited.number("nextBeginOffset")), (vec!["0".into(), "1".into()], 2));

    let queue = json!({ "topic": "T", "queueId": 0 });
    let stored = ok(&mut connection, 32, &queue, b"").number("timestamp");
    for (boundary, time, expected) in [("LOWER", stored, 0), ("UPPER", stored, 4), ("UPPER", stored - 1, 0)] {
        let search = with(queue.clone(), &json!({ "timestamp": time, "boundaryType": boundary }));
        assert_eq!(ok(&mut connection, 29, &search, b"").number("offset"), expected, "{search}");
    }

    assert_eq!(offset(&mut connection, "G", "T"), None);
    for topic in ["T", "U", "V"] {
        let reset = json!({ "topic": topic, "group": "G", "timestamp": 0, "isForce": false, "queueId": 0, "offset": 3 });
        ok(&mut connection, 222, &reset, b"");
        assert_eq!(offset(&mut connection, "G", topic), Some(3));
    }
    let stats = ok(&mut connection, 208, &json!({ "consumerGroup": "G", "topicList": "T;V" }), b"").body;
    let stats = String::from_utf8(stats).unwrap();
    assert_eq!(["T", "U", "V"].map(|topic| stats.contains(&format!("\"{topic}\""))), [true, false, true]);

    let keyed = json!({ "i": "KEYS\u{1}key\u{2}UNIQ_KEY\u{1}id\u{2}TAGS\u{1}tag\u{2}" });
    (0..2).for_each(|_| drop(ok(&mut connection, SEND, &with(send_header("K", "a", "0"), &keyed), b"x")));
    for (overrides, found) in [
        (json!({ "key": "key", "indexType": "K" }), 1),
        (json!({ "key": "key", "indexType": "U" }), 0),
        (json!({ "key": "tag", "indexType": "T" }), 1),
        (json!({ "key": "id", "_UNIQUE_KEY_QUERY": true }), 2),
    ] {
        let query = with(
            json!({ "topic": "K", "maxNum": 1, "beginTimestamp": 0, "endTimestamp": i64::MAX }),
            &overrides,
        );
        assert_eq!(bodies(&connection.request(12, &query, b"")).len(), found, "{overrides}");
    }

    let mut member = connect(&weir);
    ok(&mut member, 34, &json!({}), &heartbeat("c", &["G"], "n = 1", 1));
    let group = json!({ "consumerGroup": "G" });
    assert_eq!(ok(&mut connection, 203, &group, b"").json()["consumeType"], "CONSUME_ACTIVELY");
    connection.send(307, &with(group.clone(), &json!({ "clientId": "c", "jstackEnable": true })), b"");
    let request_to_member = until("the member to receive the query", || {
        member.request(38, &group, b"");
        member.server_requests.iter().find(|request| request.code == 307).cloned().ok_or("no query yet")
    });
    assert_eq!(request_to_member.fields["jstackEnable"], "true");
}

#[test]
fn accepted_messages_are_delivered() {
    let weir = Home::new().set("rocketmq.delay-levels=10ms 1h").start();
    let mut connection = connect(&weir);
    let waiting = json!({ "sysFlag": 6, "suspendTimeoutMillis": 60_000 });
    let retry = |times: i32, max_times: Value| json!({ "j": times, "l": max_times, "i": "DELAY\u{1}2\u{2}" });
    let marked = "DELAY\u{1}1\u{2}WEIR_JUDGED_IN\u{1}T\u{2}WEIR_DUE\u{1}9999999999999\u{2}";
    for (sent_to, overrides, arrives_in) in [
        ("%RETRY%a", retry(3, json!(2)), "%DLQ%a"),
        ("%RETRY%b", retry(16, Value::Null), "%DLQ%b"),
        ("marked", json!({ "i": marked }), "marked"),
        ("none", json!({ "i": "DELAY\u{1}-1\u{2}" }), "none"),
    ] {
        ok(&mut connection, SEND, &with(send_header(sent_to, "a", "x"), &overrides), b"x");
        let pulled = ok(&mut connection, PULL, &with(pull_header(arrives_in, 0), &waiting), b"");
        let text = String::from_utf8_lossy(&pulled.body);
        assert!(text.ends_with("MSG_REGION\u{1}DefaultRegion\u{2}TRACE_ON\u{1}true\u{2}"), "{text:?}");
    }

    // A property that is not UTF-8, as the C++ client sends it.
    let header =
        json!({ "code": SEND, "opaque": 900, "extFields": send_header("binary", "a", "?") }).to_string();
    let header: Vec<u8> = header.bytes().map(|byte| if byte == b'?' { 0xff } else { byte }).collect();
    connection.write(&frame(&header, b"x"));
    assert_eq!(connection.wait_for_response(900).code, 0);
    assert_eq!(bodies(&ok(&mut connection, PULL, &pull_header("binary", 0), b"")), ["x"]);

    // This client knows only zlib, and the second body is too large to convert.
    for mebibytes in [5, 41, 1] {
        ok(
            &mut connection,
            SEND,
            &with(send_header("Z", "a", "x"), &json!({ "f": ZSTD })),
            &zstd_zeros(mebibytes),
        );
    }
    let flags = |response: &Response| i32::from_be_bytes(*response.body[36..].first_chunk().unwrap());
    let first = ok(&mut connection, PULL, &pull_header("Z", 0), b"");
    assert_eq!((flags(&first), first.number("nextBeginOffset")), (1, 2));
    assert_eq!(bodies(&ok(&mut connection, PULL, &pull_header("Z", 2), b""))[0].len(), 1 << 20);
    connection.version = 479;
    let dead = ok(&mut connection, PULL, &pull_header("%DLQ%G", 0), b"");
    assert_eq!(flags(&dead), ZSTD);
    assert!(
        String::from_utf8_lossy(&dead.body)
            .contains("WEIR_REASON\u{1}cannot convert the message for a client before 5.0")
    );

    let large = with(send_header("large", "a", "x"), &json!({ "m": true }));
    let rejected = connection.request(320, &large, &record(b"", "").repeat(120_001));
    assert_eq!(
        (rejected.code, &rejected.remark[..]),
        (13, "the batch has 120001 messages; the limit is 120000")
    );
    let sent = ok(&mut connection, 320, &large, &record(b"", "").repeat(120_000));
    assert_eq!(sent.fields["msgId"].split(',').count(), 120_000);
}

#[test]
fn subscription_survives_disconnect_and_restart() {
    let pulled = |connection: &mut Remoting, version: i64| {
        let response = connection.request(
            PULL,
            &with(pull_header("T", 0), &json!({ "sysFlag": 0, "subVersion": version })),
            b"",
        );
        (response.code, bodies(&response).concat())
    };
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    fill(&mut connection, "T", 5);
    ok(&mut connect(&weir), 34, &json!({}), &heartbeat("old", &["G"], "n > 2", 10));
    until("the member to leave", || {
        match connection.request(38, &json!({ "consumerGroup": "G" }), b"").code {
            0 => Err("still connected"),
            _ => Ok(()),
        }
    });
    assert_eq!(pulled(&mut connection, 10), (0, "34".to_owned()));
    let weir = weir.kill().start();
    let mut connection = connect(&weir);
    assert_eq!(pulled(&mut connection, 10), (0, "34".to_owned()));
    // The subscription of a new first member applies even though its version is older. When it unregisters,
    // the subscription is removed.
    ok(&mut connection, 34, &json!({}), &heartbeat("new", &["G"], "n < 2", 5));
    assert_eq!(pulled(&mut connection, 5), (0, "01".to_owned()));
    ok(&mut connection, 35, &json!({ "clientID": "new", "consumerGroup": "G" }), b"");
    assert_eq!(pulled(&mut connect(&weir.kill().start()), 5).0, 24);
}

/// After any other response, a client would immediately pull again on a connection that is closing.
#[test]
fn shutdown_rejects_suspended_pulls() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    fill(&mut connection, "T", 1);
    let waiting = with(pull_header("T", 1), &json!({ "sysFlag": 6, "suspendTimeoutMillis": 60_000 }));
    let waiting = connection.send(PULL, &waiting, b"");
    until("the pull to wait", || match weir.metric("weir_rocketmq_waiting_pulls") {
        1 => Ok(()),
        other => Err(other),
    });
    weir.request_stop();
    assert_eq!(connection.wait_for_response(waiting).code, 14);
}

#[test]
fn group_deletion_removes_classes_and_optionally_offsets() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    let groups =
        [("a", json!({ "cleanOffset": true })), ("b", json!({ "removeOffset": true })), ("c", json!({}))];
    for topic in ["T", "U"] {
        fill(&mut connection, topic, 5);
        for group in ["a", "b", "c", "aa"] {
            ok(&mut connection, 15, &commit(group, topic, 3), b"");
            let class = json!({ "consumerGroup": group, "topic": topic, "className": "a.B", "classCRC": 0 });
            ok(&mut connection, 302, &class, b"sql92:n > 1");
        }
    }
    for (group, overrides) in groups {
        ok(&mut connection, 207, &with(json!({ "groupName": group }), &overrides), b"");
    }
    let weir = weir.stop().0.start();
    let mut connection = connect(&weir);
    for topic in ["T", "U"] {
        assert_eq!(
            ["a", "b", "c", "aa"].map(|group| offset(&mut connection, group, topic)),
            [None, None, Some(3), Some(3)]
        );
    }
    let extensions = weir.get("/weir/v1/extensions");
    let scopes: Vec<&str> =
        extensions.as_array().unwrap().iter().filter_map(|one| one["scope"].as_str()).collect();
    assert_eq!(scopes, ["T@aa", "U@aa"]);
}

#[test]
fn dashboard_requests_return_real_data() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    fill(&mut connection, "T", 5);
    ok(&mut connection, 34, &json!({}), &heartbeat("c", &["G"], "n > 2", 1));
    ok(&mut connection, 15, &commit("offline", "T", 1), b"");
    let pulled = ok(&mut connection, PULL, &pull_header("T", 2), b"");
    let physical_offset = i64::from_be_bytes(*pulled.body[28..].first_chunk().unwrap());
    ok(&mut connection, 36, &json!({ "offset": physical_offset, "group": "G", "delayLevel": -1 }), b"");
    let stats = |name, key| json!({ "statsName": name, "statsKey": key });
    for (code, fields, pointer, expected) in [
        (21, json!({}), "/topicConfigTable/T/writeQueueNums", json!(1)),
        (201, json!({}), "/subscriptionGroupTable/G/retryMaxTimes", json!(16)),
        (201, json!({}), "/subscriptionGroupTable/offline/groupName", json!("offline")),
        (204, json!({ "producerGroup": "P" }), "/connectionSet/0/clientId", json!("c")),
        (224, json!({ "cluster": "standalone" }), "/topicList", json!(["%DLQ%G", "%RETRY%G", "T"])),
        (224, json!({ "cluster": "other" }), "/topicList", json!([])),
        (304, json!({}), "/topicList/0", json!("TBW102")),
        (315, stats("TOPIC_PUT_NUMS", "T"), "/statsDay/sum", json!(5)),
        (315, stats("BROKER_PUT_NUMS", "standalone"), "/statsHour/avgpt", json!(5.0)),
        (315, stats("GROUP_GET_NUMS", "T@G"), "/statsHour/sum", json!(3)),
        (315, stats("GROUP_GET_SIZE", "T@G"), "/statsHour/sum", json!(pulled.body.len())),
        (315, stats("SNDBCK_PUT_NUMS", "T@G"), "/statsHour/sum", json!(1)),
        (28, json!({}), "/table/msgGetTotalTodayNow", json!("3")),
        (328, json!({}), "/data/P/0/clientId", json!("c")),
        (343, json!({ "group": "offline" }), "/topicList", json!(["T"])),
        (345, json!({ "group": "G", "topic": "T" }), "/subscriptionData/subString", json!("n > 2")),
    ] {
        let body = ok(&mut connection, code, &fields, b"").json();
        assert_eq!(body.pointer(pointer), Some(&expected), "{code} {fields}: {body}");
    }
    ok(&mut connection, 35, &json!({ "clientID": "c", "producerGroup": "P" }), b"");
    assert_eq!(
        connection.request(204, &json!({ "producerGroup": "P" }), b"").remark,
        "the producer group[P] not exist"
    );
}
