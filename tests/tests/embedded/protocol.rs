//! Malformed and unexpected input on the Pulsar port. It affects only the offending connection, while a
//! healthy connection keeps working.

use weir_tests::pulsar::{Connection, Fields, connect, entry, error, frame, frame_with, kind};
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/beside";

/// A well-behaved connection that publishes and receives alongside the test.
struct HealthyClient {
    connection: Connection,
    sent: u64,
}

impl HealthyClient {
    fn new(weir: &Weir) -> Self {
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(connection.subscribe(TOPIC, "beside", 2, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        Self { connection, sent: 0 }
    }

    /// Publishes one message and checks that it is delivered.
    #[track_caller]
    fn check(&mut self) {
        let sent = entry("beside", self.sent, &[], format!("message {}", self.sent).as_bytes());
        let body = Fields::new().int(1, 1).int(2, self.sent);
        self.connection.write(&frame_with(kind::SEND, body, &sent));
        self.sent += 1;
        // The receipt and the delivery may arrive in either order.
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let received = self.connection.read();
            if received.kind == kind::MESSAGE {
                assert_eq!(received.entry, sent, "the entry should be delivered byte for byte");
            }
            kinds.push(received.kind);
        }
        kinds.sort_unstable();
        assert_eq!(kinds, [kind::SEND_RECEIPT, kind::MESSAGE]);
    }
}

/// Sends bytes on a new connection and asserts that it is closed, while the healthy client is unaffected.
#[track_caller]
fn check_closed(weir: &Weir, healthy: &mut HealthyClient, after_handshake: bool, bytes: &[u8]) {
    let mut bad = if after_handshake { Connection::open(weir.pulsar) } else { Connection::raw(weir.pulsar) };
    bad.write(bytes);
    for received in bad.until_closed() {
        assert_eq!(received.kind, kind::ERROR, "unexpected response to {bytes:02x?}: {received:?}");
    }
    healthy.check();
}

#[test]
fn invalid_frames_close_only_their_connection() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    let random: Vec<u8> = (0..64_u32).map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()[0]).collect();
    let mut right_length = vec![0, 0, 0, 64];
    right_length.extend_from_slice(&random);
    let cases: [&[u8]; 9] = [
        &[0, 0, 0, 0],
        &[0, 0, 0, 3, 1, 2, 3],
        &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 4],
        &[0xff, 0xff, 0xff, 0xff, 0xff],
        &[0, 0, 0, 8, 0, 0, 0, 9, 8, 18, 0x92, 1],
        &[0, 0, 0, 8, 0xff, 0xff, 0xff, 0xff, 8, 18, 0x92, 1],
        &right_length,
        b"GET / HTTP/1.1\r\nHost: here\r\n\r\n",
        &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 0x55, 0x55, 0x55, 0x55, 0x55],
    ];
    for bytes in cases {
        check_closed(&weir, &mut healthy, false, bytes);
        check_closed(&weir, &mut healthy, true, bytes);
    }
}

#[test]
fn announced_frame_size_is_not_preallocated() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    let before = weir.resident();
    let mut open = Vec::new();
    for _ in 0..200 {
        let mut connection = Connection::open(weir.pulsar);
        // Announce the maximum frame size and send nothing more. The 200 connections announce 1 GB in total.
        connection.write(&[0, 0x50, 0, 0, 0, 0, 0, 10]);
        open.push(connection);
    }
    healthy.check();
    let grown = weir.resident().saturating_sub(before);
    assert!(grown < 100 << 20, "200 announced frames of 5 MiB used {} MiB", grown >> 20);
    drop(open);
    healthy.check();
}

#[test]
fn handshake_timeout_closes_connection() {
    // With this keep-alive interval, only the handshake timeout can close a connection.
    let weir = Home::new().set("limits.handshake-timeout=5s").set("limits.keep-alive=1h").start();
    let mut healthy = HealthyClient::new(&weir);
    let mut silent = Connection::raw(weir.pulsar);
    let mut slow = Connection::raw(weir.pulsar);
    slow.write(&connect()[..5]);
    assert_eq!(silent.until_closed(), []);
    assert_eq!(slow.until_closed(), []);
    healthy.check();
}

#[test]
fn connection_over_limit_is_rejected() {
    let weir = Home::new().set("limits.connections=2").start();
    let (_one, _two) = (Connection::open(weir.pulsar), Connection::open(weir.pulsar));
    let mut three = Connection::raw(weir.pulsar);
    three.write(&connect());
    let received_commands = three.until_closed();
    assert!(received_commands.iter().all(|received| received.kind == kind::ERROR), "{received_commands:?}");
}

#[test]
fn command_before_handshake_closes_connection() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    let lookup = frame(kind::LOOKUP, Fields::new().bytes(1, TOPIC).int(2, 1));
    check_closed(&weir, &mut healthy, false, &lookup);
    check_closed(&weir, &mut healthy, true, &connect());
}

#[test]
fn missing_required_field_closes_connection() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    for (kind, body) in [
        (kind::PRODUCER, Fields::new().int(2, 1).int(3, 1)),
        (kind::SUBSCRIBE, Fields::new().bytes(1, TOPIC).int(4, 1).int(5, 1)),
        (kind::LOOKUP, Fields::new().bytes(1, TOPIC)),
        (kind::GET_TOPICS_OF_NAMESPACE, Fields::new().int(1, 1)),
        (kind::FLOW, Fields::new().int(1, 1)),
    ] {
        check_closed(&weir, &mut healthy, true, &frame(kind, body));
    }
}

#[test]
fn unknown_command_affects_only_its_connection() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    for kind in [49, 69, 999] {
        let mut connection = Connection::open(weir.pulsar);
        connection.send(kind, Fields::new().int(1, 1));
        connection.send(kind::PING, Fields::new());
        match connection.receive().unwrap() {
            None => {}
            Some(received) => assert!([kind::PONG, kind::ERROR].contains(&received.kind), "{received:?}"),
        }
        healthy.check();
    }
}

#[test]
fn malformed_names_get_errors_and_connection_stays_open() {
    let weir = Home::new().start();
    let mut healthy = HealthyClient::new(&weir);
    let long = "x".repeat(100_000);
    let bad =
        ["persistent://", "persistent://a/b", "://public/default/t", "bogus://public/default/t", "", &long];
    let connection = &mut healthy.connection;
    for (i, name) in bad.into_iter().enumerate() {
        let request = 100 + i as u64;
        let shown = &name[..name.len().min(40)];
        let response = connection.producer(name, 50, request);
        assert_eq!(
            (response.kind, response.body.int(1), response.body.int(2)),
            (kind::ERROR, Some(request), Some(error::INVALID_TOPIC_NAME)),
            "producer on {shown:?}: {response:?}"
        );
        assert!(!response.body.text(3).is_empty(), "the error for {shown:?} should have a message");
        let response = connection.subscribe(name, "s", 51, request);
        assert_eq!(
            (response.kind, response.body.int(1), response.body.int(2)),
            (kind::ERROR, Some(request), Some(error::INVALID_TOPIC_NAME)),
            "subscribe to {shown:?}: {response:?}"
        );
        connection.send(kind::LOOKUP, Fields::new().bytes(1, name).int(2, request));
        let response = connection.read();
        assert_eq!(
            (response.kind, response.body.int(4), response.body.int(3), response.body.int(6)),
            (kind::LOOKUP_RESPONSE, Some(request), Some(2), Some(error::INVALID_TOPIC_NAME)),
            "lookup of {shown:?}: {response:?}"
        );
    }
    for namespace in ["", "public", "a/b/c/d", "public/default/", "pub lic/default\u{0}"] {
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, Fields::new().int(1, 7).bytes(2, namespace));
        let response = connection.read();
        assert_eq!(
            (response.kind, response.body.int(1)),
            (kind::ERROR, Some(7)),
            "{namespace:?}: {response:?}"
        );
    }
    healthy.check();
}

#[test]
fn corrupt_entry_is_rejected_and_not_stored() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let good = entry("p", 0, &[("k", "v")], b"payload");
    let mut damaged = good.clone();
    let last = damaged.len() - 1;
    damaged[last] ^= 1;
    let response = connection.publish(1, 0, &damaged);
    assert_eq!(
        (response.kind, response.body.int(3)),
        (kind::SEND_ERROR, Some(error::CHECKSUM)),
        "{response:?}"
    );
    assert_eq!(connection.publish(1, 0, &good).kind, kind::SEND_RECEIPT);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(connection.read_kind(kind::MESSAGE).entry, good);
}

#[test]
fn pipelined_requests_get_ordered_responses() {
    let weir = Home::new().start();
    let mut segment = connect();
    segment.extend(frame(kind::PARTITIONED_METADATA, Fields::new().bytes(1, TOPIC).int(2, 11)));
    segment.extend(frame(kind::LOOKUP, Fields::new().bytes(1, TOPIC).int(2, 12)));
    segment.extend(frame(kind::PING, Fields::new()));
    let mut connection = Connection::raw(weir.pulsar);
    connection.write(&segment);
    let mut responses: Vec<_> = (0..4).map(|_| connection.read()).collect();
    assert_eq!(responses[0].kind, kind::CONNECTED, "CONNECTED should come first: {responses:?}");
    // PONG is sent immediately, so it may overtake other responses.
    responses.retain(|response| response.kind != kind::PONG);
    let kinds: Vec<u64> = responses.iter().map(|response| response.kind).collect();
    assert_eq!(kinds, [kind::CONNECTED, kind::PARTITIONED_METADATA_RESPONSE, kind::LOOKUP_RESPONSE]);
    assert_eq!(responses[1].body.int(2), Some(11));
    assert_eq!(responses[2].body.int(4), Some(12));
    assert_eq!(responses[2].body.text(1), weir.service_url());
}

#[test]
fn frame_sent_byte_by_byte_is_decoded() {
    let weir = Home::new().start();
    let mut connection = Connection::raw(weir.pulsar);
    for byte in connect() {
        connection.write(&[byte]);
    }
    assert_eq!(connection.read().kind, kind::CONNECTED);
}

/// Command types of the transaction requests and their responses.
const TRANSACTIONS: [(u64, u64); 7] = [(50, 51), (52, 53), (54, 55), (56, 57), (58, 59), (60, 61), (62, 63)];

#[test]
fn transaction_requests_get_errors_in_matching_responses() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    // The partition count of this topic is the number of transaction coordinators, which is zero.
    let coordinators = "persistent://pulsar/system/transaction_coordinator_assign";
    connection.send(kind::PARTITIONED_METADATA, Fields::new().bytes(1, coordinators).int(2, 1));
    let response = connection.read_kind(kind::PARTITIONED_METADATA_RESPONSE).body;
    assert_eq!((response.int(1), response.int(3), response.int(4)), (Some(0), Some(0), None));

    for (request, response) in TRANSACTIONS {
        // The fields are the IDs of a transaction or of its coordinator.
        connection.send(request, Fields::new().int(1, request).int(2, 7).int(3, 8));
        let rejected = connection.read();
        assert_eq!((rejected.kind, rejected.body.int(1)), (response, Some(request)));
        let (code, text) = if response == 63 { (2, 3) } else { (4, 5) };
        assert_eq!(rejected.body.int(code), Some(error::NOT_ALLOWED), "{rejected:?}");
        assert_eq!(rejected.body.text(text), "transactions are not supported");
    }
    // Transactional producers and sends are rejected; ordinary ones still work.
    let producer = Fields::new().bytes(1, TOPIC).int(2, 1).int(3, 1).int(12, 1);
    connection.send(kind::PRODUCER, producer);
    assert_eq!(connection.read().body.int(2), Some(error::NOT_ALLOWED));
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let message = entry("p", 0, &[], b"of a transaction");
    let send = Fields::new().int(1, 1).int(2, 0).int(4, 7).int(5, 8);
    connection.write(&frame_with(kind::SEND, send, &message));
    assert_eq!(connection.read().kind, kind::SEND_ERROR);
    assert_eq!(connection.publish(1, 1, &message).kind, kind::SEND_RECEIPT);
}

#[test]
fn replicated_subscription_is_rejected_and_connection_stays_open() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    let mut subscribe = |request, replicated| {
        let body = Fields::new().bytes(1, TOPIC).bytes(2, "s").int(3, 0).int(4, 1);
        connection.send(kind::SUBSCRIBE, body.int(5, request).int(14, replicated));
        connection.read()
    };
    let rejected = subscribe(7, 1);
    assert_eq!(
        (rejected.kind, rejected.body.int(1), rejected.body.int(2)),
        (kind::ERROR, Some(7), Some(error::NOT_ALLOWED))
    );
    assert!(rejected.body.text(3).starts_with("geo-replication is not supported"), "{rejected:?}");
    let stats = weir.call("GET", "/admin/v2/persistent/public/default/beside/stats", b"");
    assert_eq!(stats.status, 404, "the topic should not be auto-created: {stats}");
    // Several stock clients always send the field, as false.
    assert_eq!(subscribe(8, 0).kind, kind::SUCCESS);
}

/// A client uses the epoch to discard messages that were in flight when it requested redelivery.
#[test]
fn messages_carry_consumer_epoch() {
    const TOPIC: &str = "persistent://public/default/epochs";
    let weir = Home::new().start();
    let mut client = Connection::open(weir.pulsar);
    assert_eq!(client.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(client.publish(1, 0, &entry("p", 0, &[], b"a")).kind, kind::SEND_RECEIPT);
    let exclusive = Fields::new().bytes(1, TOPIC).bytes(2, "s").int(3, 0).int(4, 2).int(5, 2).int(13, 1);
    client.send(kind::SUBSCRIBE, exclusive.int(19, 7));
    client.read_kind(kind::SUCCESS);
    client.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    assert_eq!(client.read_kind(kind::MESSAGE).body.int(5), Some(7));
    for (epoch, expected) in [(8, 8), (3, 8), (u64::MAX, 8)] {
        client.send(kind::REDELIVER, Fields::new().int(1, 2).int(3, epoch));
        assert_eq!(client.read_kind(kind::MESSAGE).body.int(5), Some(expected));
    }
}
