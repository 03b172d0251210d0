//! Delayed, retried and deleted RocketMQ messages: delay levels, retry topics, dead letters, filter failures,
//! retention and topic deletion.

pub(crate) mod with_clients;

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::rocketmq::{Remoting, bodies, send_header};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

const SEND: i64 = 310;
const PULL: i64 = 11;

/// Delay levels that are short enough for a test.
pub(crate) const DELAY_LEVELS: &str = "rocketmq.delay-levels=50ms 100ms 150ms 200ms 250ms 4s";

pub(crate) fn connect(weir: &Weir) -> Remoting {
    Remoting::connect(weir.rocketmq.unwrap())
}

fn send(connection: &mut Remoting, body: &str) {
    let sent = connection.request(SEND, &send_header("T", "a", body), body.as_bytes());
    assert_eq!(sent.code, 0, "{sent:?}");
}

fn pull(topic: &str, offset: i64, flags: &str) -> Value {
    json!({
        "consumerGroup": "G", "topic": topic, "queueId": "0", "queueOffset": offset.to_string(), "maxMsgNums": "32",
        "sysFlag": flags, "commitOffset": "0", "suspendTimeoutMillis": "60000", "subVersion": "0",
        "subscription": "*",
    })
}

#[test]
fn delayed_messages_survive_restart() {
    let weir = Home::new().set("rocketmq.delay-levels=5s").start();
    let mut connection = connect(&weir);
    let mut fields = send_header("T", "a", "1");
    fields["i"] = json!("DELAY\u{1}1\u{2}");
    let start = Instant::now();
    for n in 0..5 {
        assert_eq!(connection.request(SEND, &fields, n.to_string().as_bytes()).code, 0);
    }
    let weir = weir.kill().start();
    let response = connect(&weir).request(PULL, &pull("T", 0, "6"), b"");
    assert!(start.elapsed() >= Duration::from_secs(5) || response.body.is_empty());
    let mut found = bodies(&response);
    until("all delayed messages to be delivered", || {
        let next = i64::try_from(found.len()).unwrap();
        if found.len() < 5 {
            found.extend(bodies(&connect(&weir).request(PULL, &pull("T", next, "6"), b"")));
        }
        if found.len() < 5 { Err(found.join(" ")) } else { Ok(()) }
    });
    assert_eq!(found, ["0", "1", "2", "3", "4"]);
}

/// Registers a filter for group `G` that fails on every message of `T`.
fn register_failing_filter(connection: &mut Remoting) {
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{
        "groupName": "G", "subscriptionDataSet": [{ "topic": "T", "subString": "demo.Bad", "classFilterMode": true }],
    }] });
    assert_eq!(connection.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    let filter = artifacts::constant_filter_wat("demo.Bad", 3);
    let fields = json!({ "consumerGroup": "G", "topic": "T", "className": "demo.Bad", "classCRC": "0" });
    let registered = connection.request(302, &fields, filter.as_bytes());
    assert_eq!(registered.code, 0, "{registered:?}");
}

#[test]
fn filter_failures_are_eventually_dead_lettered() {
    let weir = Home::new().set(DELAY_LEVELS).set("broker.quarantine-after=3").start();
    let mut connection = connect(&weir);
    (0..3).for_each(|n| send(&mut connection, &n.to_string()));
    register_failing_filter(&mut connection);
    // The queue advances despite the filter failures.
    let pulled = connection.request(PULL, &pull("T", 0, "10"), b"");
    assert_eq!((pulled.code, pulled.number("nextBeginOffset")), (20, 3), "{pulled:?}");
    let dead = until("the dead letters", || {
        let response = connection.request(PULL, &pull("%DLQ%G", 0, "4"), b"");
        if bodies(&response).len() == 3 { Ok(response) } else { Err(format!("{response:?}")) }
    });
    let mut numbers = bodies(&dead);
    // Each message has its own backoff, so the order varies.
    numbers.sort();
    assert_eq!(numbers, ["0", "1", "2"]);
    let text = String::from_utf8_lossy(&dead.body).into_owned();
    assert!(text.contains("WEIR_REASON\u{1}demo.Bad failed"), "{text:?}");
    let retry = connection.request(30, &json!({ "topic": "%RETRY%G", "queueId": "0" }), b"");
    assert_eq!(retry.number("offset"), 0, "messages without a verdict should not be delivered");
}

#[test]
fn installed_class_failure_is_dead_lettered_after_group_disconnects() {
    let misbehaving = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().set(DELAY_LEVELS).set("broker.quarantine-after=3").start();
    let _ = weir.register("demo.Misbehaving", &misbehaving).ok();
    let mut connection = connect(&weir);
    let mut fields = send_header("T", "a", "x");
    fields["i"] = json!("do\u{1}panic\u{2}");
    assert_eq!(connection.request(SEND, &fields, b"x").code, 0);
    let mut member = connect(&weir);
    member.version = 435;
    let heartbeat = json!({ "clientID": "c", "consumerDataSet": [{ "groupName": "G", "subscriptionDataSet": [
        { "topic": "T", "subString": "demo.Misbehaving", "classFilterMode": true },
    ] }] });
    assert_eq!(member.request(34, &json!({}), heartbeat.to_string().as_bytes()).code, 0);
    let pulled = member.request(PULL, &pull("T", 0, "10"), b"");
    assert_eq!((pulled.code, pulled.number("nextBeginOffset")), (20, 1), "{pulled:?}");
    drop(member);
    until("the dead letter", || {
        let response = connection.request(PULL, &pull("%DLQ%G", 0, "4"), b"");
        if bodies(&response) == ["x"] { Ok(()) } else { Err(format!("{response:?}")) }
    });
}

#[test]
fn timer_message_is_delivered_at_its_due_time() {
    let weir = Home::new().set(DELAY_LEVELS).start();
    let mut connection = connect(&weir);
    let mut send = |property: &str| {
        let mut fields = send_header("T", "a", "x");
        fields["i"] = json!(property);
        let (start, sent) = (Instant::now(), connection.request(SEND, &fields, b"x"));
        (start, sent.code, sent.remark)
    };
    let (start, code, _) = send("TIMER_DELAY_MS\u{1}420\u{2}");
    assert_eq!(code, 0);
    assert_eq!(bodies(&connect(&weir).request(PULL, &pull("T", 0, "6"), b"")), ["x"]);
    assert!(start.elapsed() >= Duration::from_millis(420));
    let code_and_remark = |(_, code, remark): (Instant, i64, String)| (code, remark);
    assert_eq!(
        code_and_remark(send("TIMER_DELAY_SEC\u{1}soon\u{2}")),
        (13, "TIMER_DELAY_SEC is \"soon\", expected a whole number".to_owned())
    );
    // Request-reply messages are rejected, since the sender would never get a reply.
    let request_reply = code_and_remark(send("REPLY_TO_CLIENT\u{1}c\u{2}"));
    assert_eq!(request_reply, (3, "request-reply messages are not supported".to_owned()));
}

#[test]
fn message_without_space_for_retry_properties_does_not_block() {
    /// RocketMQ's limit on the size of a message's properties, in bytes.
    const MAX_PROPERTIES_SIZE: usize = 32_767;
    let weir = Home::new().set(DELAY_LEVELS).set("broker.quarantine-after=3").start();
    let mut connection = connect(&weir);
    // The first message has no spare space. The second has enough for the retry properties (topic, attempts
    // and origin), but not for the dead-letter reason.
    for (body, spare) in [("0", 0), ("1", 44), ("2", MAX_PROPERTIES_SIZE / 2)] {
        let mut fields = send_header("T", "a", body);
        let pad = "x".repeat(MAX_PROPERTIES_SIZE - spare - "pad\u{1}\u{2}".len());
        fields["i"] = json!(format!("pad\u{1}{pad}\u{2}"));
        assert_eq!(connection.request(SEND, &fields, body.as_bytes()).code, 0);
    }
    register_failing_filter(&mut connection);
    let pulled = connection.request(PULL, &pull("T", 0, "10"), b"");
    assert_eq!((pulled.code, pulled.number("nextBeginOffset")), (20, 3), "{pulled:?}");
    let dead = |connection: &mut Remoting, n: usize| {
        until("the dead letters", || {
            let mut found = bodies(&connection.request(PULL, &pull("%DLQ%G", 0, "4"), b""));
            found.sort();
            if found.len() == n { Ok(found) } else { Err(format!("{found:?}")) }
        })
    };
    assert_eq!(dead(&mut connection, 3), ["0", "1", "2"]);
    // If a consumer sends such a message back, it is dead-lettered too.
    let message = connection.request(PULL, &pull("T", 0, "4"), b"");
    let position = i64::from_be_bytes(*message.body[28..].first_chunk().unwrap());
    let back = json!({ "offset": position.to_string(), "group": "G", "delayLevel": "0" });
    assert_eq!(connection.request(36, &back, b"").code, 0);
    assert_eq!(dead(&mut connection, 4), ["0", "0", "1", "2"]);
}

#[test]
fn retention_deletes_ledgers_and_preserves_offsets() {
    let home = Home::new()
        .set("storage.max-entries-per-ledger=10")
        .set("storage.min-ledger-age=0s")
        .set("storage.retention-check=50ms")
        .set("rocketmq.retention-time=1ms");
    let weir = home.start();
    let mut connection = connect(&weir);
    (0..25).for_each(|n| send(&mut connection, &n.to_string()));
    let queue = json!({ "topic": "T", "queueId": "0" });
    let first = until("the closed ledgers to be deleted", || {
        match connection.request(31, &queue, b"").number("offset") {
            20 => Ok(20),
            other => Err(other),
        }
    });
    let check = |connection: &mut Remoting| {
        let moved = connection.request(PULL, &pull("T", 3, "4"), b"");
        assert_eq!((moved.code, moved.number("nextBeginOffset")), (21, first), "{moved:?}");
        assert_eq!(
            bodies(&connection.request(PULL, &pull("T", first, "4"), b"")),
            ["20", "21", "22", "23", "24"]
        );
        // A new group has no offset, so it starts at its configured position.
        let group = json!({ "consumerGroup": "new", "topic": "T", "queueId": "0" });
        assert_eq!(connection.request(14, &group, b"").code, 22);
    };
    check(&mut connection);
    let weir = weir.kill().start();
    let mut connection = connect(&weir);
    // A restart opens a new ledger. Earlier ledgers can then be deleted, and the offsets continue.
    send(&mut connection, "25");
    assert_eq!(connection.request(30, &queue, b"").number("offset"), 26);
    until("all but the last ledger to be deleted", || {
        match connection.request(31, &queue, b"").number("offset") {
            25 => Ok(()),
            other => Err(other),
        }
    });
    assert_eq!(bodies(&connection.request(PULL, &pull("T", 25, "4"), b"")), ["25"]);
}

#[test]
fn deleted_topic_can_be_recreated() {
    let weir = Home::new().start();
    let mut connection = connect(&weir);
    (0..5).for_each(|n| send(&mut connection, &n.to_string()));
    let topic = json!({ "topic": "T" });
    assert_eq!(connection.request(215, &topic, b"").code, 0);
    assert_eq!(connection.request(216, &topic, b"").code, 0);
    assert_eq!(connection.request(215, &topic, b"").code, 17);
    assert_eq!(connection.request(105, &topic, b"").code, 17);
    send(&mut connection, "again");
    let check = |connection: &mut Remoting| {
        assert_eq!(bodies(&connection.request(PULL, &pull("T", 0, "4"), b"")), ["again"]);
    };
    check(&mut connection);
    check(&mut connect(&weir.kill().start()));
}
