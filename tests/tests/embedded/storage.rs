//! Behaviour on a full disk. weir reports it, loses no acknowledged message, and resumes when space is
//! available.

pub(crate) mod with_clients;

use serde_json::json;
use weir_tests::pulsar::{Connection, Fields, entry, error, frame_with, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

pub(crate) const TOPIC: &str = "persistent://public/default/full";

/// Returns the status and reason from the readiness endpoint.
pub(crate) fn ready(weir: &Weir) -> (u16, String) {
    let response = weir.call("GET", "/weir/v1/ready", b"");
    let fields = response.json();
    assert_eq!(fields["ready"], json!(response.status == 200), "{response}");
    (response.status, fields["reason"].as_str().unwrap_or_default().to_owned())
}

#[track_caller]
pub(crate) fn until_ready(weir: &Weir) {
    wait::until("weir to be ready", || match ready(weir) {
        (200, _) => Ok(()),
        (_, reason) => Err(reason),
    });
}

/// Asserts that `text` reports paused storage, with the cause and the time until the next attempt.
#[track_caller]
pub(crate) fn check_paused(text: &str) {
    let rest = text.strip_prefix("storage is paused: File too large (os error 27); retrying in ");
    let seconds =
        rest.and_then(|rest| rest.strip_suffix(" s")).and_then(|seconds| seconds.parse::<u64>().ok());
    assert!(seconds.is_some_and(|seconds| (1..=10).contains(&seconds)), "{text}");
}

#[test]
fn full_disk_is_reported_and_recovered_from() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let stored = entry("p", 0, &[], b"kept");
    assert_eq!(connection.publish(1, 0, &stored).kind, kind::SEND_RECEIPT);

    weir.fill_disk();
    let response = connection.publish(1, 1, &entry("p", 1, &[], b"first"));
    assert_eq!(
        (response.kind, response.body.int(3)),
        (kind::SEND_ERROR, Some(error::PERSISTENCE)),
        "{response:?}"
    );
    assert_eq!(response.body.text(4), "storage failed: File too large (os error 27)");
    for n in 2..5 {
        let response = connection.publish(1, n, &entry("p", n, &[], b"next"));
        assert_eq!(
            (response.kind, response.body.int(3)),
            (kind::SEND_ERROR, Some(error::PERSISTENCE)),
            "{response:?}"
        );
        check_paused(&response.body.text(4));
    }
    let (status, reason) = ready(&weir);
    assert_eq!(status, 503, "{reason}");
    check_paused(&reason);
    // New producers get a retriable error, on both existing and new topics.
    for (topic, request) in [(TOPIC, 2), ("persistent://public/default/new", 3)] {
        let response = connection.producer(topic, 9, request);
        let fields = (response.kind, response.body.int(1), response.body.int(2));
        assert_eq!(fields, (kind::ERROR, Some(request), Some(error::SERVICE_NOT_READY)), "{response:?}");
        check_paused(&response.body.text(3));
    }
    let response = weir.call("PUT", "/admin/v2/persistent/public/default/made", b"{}");
    assert_eq!(response.status, 503, "{response}");
    check_paused(&response.reason());
    // Stored messages can still be read.
    assert_eq!(
        connection.subscribe(TOPIC, "new", 2, 4).kind,
        kind::ERROR,
        "a new cursor cannot be persisted"
    );
    let body = Fields::new().bytes(1, TOPIC).bytes(2, "r").int(3, 0).int(4, 3);
    connection.send(kind::SUBSCRIBE, body.int(5, 5).int(8, 0).int(13, 1));
    assert_eq!(connection.read().kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 3).int(2, 10));
    assert_eq!(connection.read_kind(kind::MESSAGE).entry, stored);

    weir.free_disk();
    // Recovery does not depend on a client write.
    until_ready(&weir);
    // After a failed send, the producer must reconnect before later messages are stored, which preserves
    // their order.
    let response = connection.publish(1, 5, &entry("p", 5, &[], b"too early"));
    assert_eq!(
        (response.kind, response.body.int(3)),
        (kind::SEND_ERROR, Some(error::PERSISTENCE)),
        "{response:?}"
    );
    assert!(response.body.text(4).contains("the producer must reconnect"), "{response:?}");
    assert_eq!(connection.producer(TOPIC, 1, 6).kind, kind::PRODUCER_SUCCESS);
    let after = entry("p", 5, &[], b"after");
    connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, 5), &after));
    // The message may be delivered to the reader before the receipt arrives.
    let _ = connection.read_kind(kind::SEND_RECEIPT);
    let weir = weir.kill().start();
    let mut reader = Connection::open(weir.pulsar);
    assert_eq!(reader.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    reader.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(reader.read_kind(kind::MESSAGE).entry, stored);
    loop {
        // The failed message may have been written anyway.
        let found = reader.read_kind(kind::MESSAGE).entry;
        if found == after {
            break;
        }
        assert_eq!(found, entry("p", 1, &[], b"first"));
    }
}

/// Open files remain writable after their directory is removed, but the data could never be read again.
#[test]
fn missing_data_directory_is_reported_and_sends_fail() {
    let weir = Home::new().start();
    let mut peer = Connection::open(weir.pulsar);
    assert_eq!(peer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(peer.publish(1, 0, &entry("p", 0, &[], b"kept")).kind, kind::SEND_RECEIPT);
    let (data, moved) = (weir.home().data(), weir.home().directory().join("away"));
    std::fs::rename(&data, &moved).unwrap();
    // Detection does not depend on a client write.
    let (status, reason) = ready(&weir);
    assert_eq!(status, 503, "{reason}");
    let gone = format!("data directory {} is missing or has been replaced", data.join("store").display());
    assert!(reason.contains(&gone), "{reason}");
    let response = peer.publish(1, 1, &entry("p", 1, &[], b"lost"));
    assert_eq!(
        (response.kind, response.body.int(3)),
        (kind::SEND_ERROR, Some(error::PERSISTENCE)),
        "{response:?}"
    );
    // A different directory at the same path is not accepted.
    std::fs::create_dir_all(data.join("store")).unwrap();
    assert_eq!(ready(&weir).0, 503);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&moved, &data).unwrap();
    until_ready(&weir);
    assert_eq!(peer.producer(TOPIC, 1, 2).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(peer.publish(1, 1, &entry("p", 1, &[], b"after")).kind, kind::SEND_RECEIPT);
    let weir = weir.kill().start();
    let mut reader = Connection::open(weir.pulsar);
    assert_eq!(reader.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    reader.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    for payload in [&b"kept"[..], b"after"] {
        assert!(reader.read_kind(kind::MESSAGE).entry.ends_with(payload));
    }
}

#[test]
fn failed_deletion_deletes_nothing() {
    const PATH: &str = "/admin/v2/persistent/public/default/full?force=true";
    let weir = Home::new().start();
    let mut peer = Connection::open(weir.pulsar);
    assert_eq!(peer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let sent: Vec<Vec<u8>> = (0..3).map(|n| entry("p", n, &[], &[b'0' + n as u8])).collect();
    for (n, sent) in (0..).zip(&sent) {
        assert_eq!(peer.publish(1, n, sent).kind, kind::SEND_RECEIPT);
    }
    let subscribe = |weir: &Weir| {
        let mut consumer = Connection::open(weir.pulsar);
        assert_eq!(consumer.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
        consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
        consumer
    };
    let mut consumer = subscribe(&weir);
    let id = consumer.read_kind(kind::MESSAGE).body.message(2).expect("the message has an ID");
    let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
    consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id).int(8, 3));
    consumer.read_kind(kind::ACK_RESPONSE);

    weir.fill_disk();
    // The first request fails on the write; the second is rejected without attempting one.
    for _ in 0..2 {
        let failed = weir.call("DELETE", PATH, b"");
        assert!(failed.status >= 500 && failed.reason().contains("File too large"), "{failed}");
        assert!(failed.reason().contains("cannot delete persistent://public/default/full:"), "{failed}");
    }
    // Connected consumers are closed, and find everything unchanged when they reconnect.
    consumer.read_kind(kind::CLOSE_CONSUMER);
    weir.free_disk();
    until_ready(&weir);
    let mut consumer = subscribe(&weir);
    for sent in &sent[1..] {
        assert_eq!(consumer.read_kind(kind::MESSAGE).entry, *sent, "the acknowledgement should be preserved");
    }
    assert_eq!(weir.call("DELETE", PATH, b"").status, 204);
    let weir = weir.kill().start();
    assert_eq!(weir.call("GET", "/admin/v2/persistent/public/default/full/stats", b"").status, 404);
}

#[test]
fn failed_seek_does_not_move_cursor() {
    let weir = Home::new().start();
    let mut peer = Connection::open(weir.pulsar);
    assert_eq!(peer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let [first, second] = [b"1", b"2"].map(|payload| entry("p", 0, &[], payload));
    assert_eq!(peer.publish(1, 0, &first).kind, kind::SEND_RECEIPT);
    let mut consumer = Connection::open(weir.pulsar);
    assert_eq!(consumer.subscribe(TOPIC, "s", 2, 1).kind, kind::SUCCESS);
    consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(consumer.read_kind(kind::MESSAGE).entry, first);

    weir.fill_disk();
    // A successful seek to the latest position would skip the unacknowledged message.
    let latest = Fields::new().int(1, i64::MAX as u64).int(2, i64::MAX as u64);
    consumer.send(kind::SEEK, Fields::new().int(1, 2).int(2, 2).bytes(3, latest.done()));
    // No CLOSE_CONSUMER precedes the error.
    let response = consumer.read();
    assert_eq!((response.kind, response.body.int(1)), (kind::ERROR, Some(2)), "{response:?}");
    weir.free_disk();
    until_ready(&weir);
    assert_eq!(peer.publish(1, 1, &second).kind, kind::SEND_RECEIPT);
    let received = consumer.read();
    assert_eq!(received.entry, second, "the consumer should keep working");
    // The next acknowledgement overwrites whatever the failed write left on disk.
    let id = received.body.message(2).expect("the message has an ID");
    let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
    consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id).int(8, 3));
    consumer.read_kind(kind::ACK_RESPONSE);
    drop(consumer);

    let weir = weir.kill().start();
    let mut consumer = Connection::open(weir.pulsar);
    assert_eq!(consumer.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(consumer.read_kind(kind::MESSAGE).entry, first, "the cursor should be unchanged");
}
