//! Limits on numbers and lengths that a client controls. Exceeding a limit returns an error that names it.
//! The connection stays open unless the command has no error response.

use weir_tests::pulsar::{Connection, Fields, Received, entry, entry_of, error, frame_with, kind};
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/bounds";
const MAX_NAME_LENGTH: usize = 4096;

fn pairs(mut body: Fields, field: u64, count: usize, value: &str) -> Fields {
    for n in 0..count {
        body = body.bytes(field, Fields::new().bytes(1, format!("key {n}")).bytes(2, value).done());
    }
    body
}

fn producer(id: u64, request: u64) -> Fields {
    Fields::new().bytes(1, TOPIC).int(2, id).int(3, request)
}

fn subscribe(subscription: &str, id: u64, request: u64) -> Fields {
    Fields::new().bytes(1, TOPIC).bytes(2, subscription).int(3, 1).int(4, id).int(5, request)
}

/// Asserts an error response to `request` with this code and a message that contains all of `words`.
#[track_caller]
fn assert_rejected(response: &Received, request: u64, code: u64, words: &[&str]) {
    let actual = (response.kind, response.body.int(1), response.body.int(2));
    assert_eq!(actual, (kind::ERROR, Some(request), Some(code)), "{response:?}");
    let text = response.body.text(3);
    assert!(words.iter().all(|word| text.contains(word)), "{text:?} does not contain all of {words:?}");
}

#[test]
fn client_names_and_properties_are_limited() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    let (longest, longer) = ("n".repeat(MAX_NAME_LENGTH), "n".repeat(MAX_NAME_LENGTH + 1));
    let large = "v".repeat(100);
    let accepted = [
        (kind::PRODUCER, producer(1, 1).bytes(4, &longest)),
        (kind::PRODUCER, pairs(producer(2, 2), 6, 1000, "")),
        (kind::SUBSCRIBE, subscribe(&longest, 3, 3).bytes(6, &longest)),
        (kind::SUBSCRIBE, pairs(subscribe("many", 4, 4), 10, 1000, "")),
    ];
    for (command, body) in accepted {
        connection.send(command, body);
        let response = connection.read();
        assert!([kind::PRODUCER_SUCCESS, kind::SUCCESS].contains(&response.kind), "{response:?}");
    }
    let name: &[&str] = &["name", "at most 4096 bytes", "4097"];
    let subscription: &[&str] = &["subscription name", "1 to 4096 bytes"];
    let count: &[&str] = &["properties are limited to 1000 entries", "got 1001 entries"];
    let size: &[&str] = &["65536 bytes", "got 800 entries and "];
    let rejected = [
        (kind::PRODUCER, producer(5, 5).bytes(4, &longer), name),
        (kind::PRODUCER, pairs(producer(6, 6), 6, 1001, ""), count),
        (kind::PRODUCER, pairs(producer(7, 7), 6, 800, &large), size),
        (kind::PRODUCER, producer(8, 8).bytes(13, &longer), subscription),
        (kind::SUBSCRIBE, subscribe("s", 9, 9).bytes(6, &longer), name),
        (kind::SUBSCRIBE, pairs(subscribe("s", 10, 10), 10, 1001, ""), count),
        (kind::SUBSCRIBE, pairs(subscribe("s", 11, 11), 10, 800, &large), size),
        (kind::SUBSCRIBE, subscribe("", 12, 12), subscription),
        (kind::SUBSCRIBE, subscribe(&longer, 13, 13), subscription),
    ];
    for (n, (command, body, words)) in rejected.into_iter().enumerate() {
        connection.send(command, body);
        assert_rejected(&connection.read(), 5 + n as u64, error::NOT_ALLOWED, words);
    }
}

#[test]
fn overlong_topic_or_namespace_gets_non_retriable_error() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    // The error for a malformed name quotes it, which must not produce an oversized frame.
    for long in ["n".repeat(5000), format!("{}/b/c", "\u{1}".repeat(4 << 20))] {
        let named = Fields::new().bytes(1, &long).int(2, 1);
        let in_namespace = || Fields::new().int(1, 1).int(2, 1).bytes(3, &long).bytes(4, ".*");
        // Each case is a command, its body, and the response fields that hold the error code and message.
        for (command, body, code, text) in [
            (kind::LOOKUP, named.clone(), 6, 7),
            (kind::PARTITIONED_METADATA, named.clone(), 4, 5),
            (kind::PRODUCER, named.clone().int(3, 1), 2, 3),
            (
                kind::SUBSCRIBE,
                Fields::new().bytes(1, &long).bytes(2, "s").int(3, 0).int(4, 1).int(5, 1),
                2,
                3,
            ),
            (kind::GET_TOPICS_OF_NAMESPACE, Fields::new().int(1, 1).bytes(2, &long), 2, 3),
            (kind::WATCH_TOPIC_LIST, in_namespace(), 2, 3),
        ] {
            connection.send(command, body);
            let response = connection.read().body;
            // Java does not retry either code. C++ retries InvalidTopicName, but requests the partition
            // metadata first.
            let is_first = command == kind::PARTITIONED_METADATA;
            let expected = if is_first { error::NOT_ALLOWED } else { error::INVALID_TOPIC_NAME };
            assert_eq!(response.int(code), Some(expected), "command {command}");
            assert!(response.text(text).ends_with("longer than 4096 bytes"), "{}", response.text(text));
        }
    }
}

/// Publishes a batch whose metadata claims `claimed` messages and returns the response.
fn publish_batch(connection: &mut Connection, sequence: u64, claimed: i64) -> Received {
    let metadata = Fields::new().bytes(1, "p").int(2, sequence).int(3, 1).int(11, claimed.cast_unsigned());
    let single = Fields::new().int(3, 1).done();
    let mut payload = Vec::new();
    payload.extend_from_slice(&u32::try_from(single.len()).unwrap().to_be_bytes());
    payload.extend_from_slice(&single);
    payload.push(b'x');
    connection.publish(1, sequence, &entry_of(metadata, &payload))
}

#[test]
fn batch_size_must_be_between_1_and_100000() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for (n, claimed) in [0, -1, i64::from(i32::MIN), 100_001, i64::from(i32::MAX)].into_iter().enumerate() {
        let response = publish_batch(&mut connection, n as u64, claimed);
        let actual = (response.kind, response.body.int(2), response.body.int(3));
        assert_eq!(actual, (kind::SEND_ERROR, Some(n as u64), Some(error::NOT_ALLOWED)), "{response:?}");
        let text = response.body.text(4);
        assert_eq!(text, format!("the batch declares {claimed} messages; expected 1 to 100000"));
    }
    for (n, claimed) in [(10, 1), (11, 100_000)] {
        assert_eq!(publish_batch(&mut connection, n, claimed).kind, kind::SEND_RECEIPT);
    }
}

fn publish_messages(weir: &Weir, count: u64) -> Connection {
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 0..count {
        let sent = entry("p", n, &[], n.to_string().as_bytes());
        assert_eq!(connection.publish(1, n, &sent).kind, kind::SEND_RECEIPT);
    }
    connection
}

#[test]
fn flow_accepts_any_permit_count_except_zero() {
    let weir = Home::new().start();
    let mut connection = publish_messages(&weir, 3);
    assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
    for _ in 0..3 {
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, u64::from(u32::MAX)));
    }
    for n in 0..3 {
        let message = connection.read_kind(kind::MESSAGE);
        assert!(message.entry.ends_with(n.to_string().as_bytes()), "{message:?}");
    }
    // FLOW has no error response, and a client that sends zero permits is faulty. Pulsar also closes the
    // connection.
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 0));
    assert_eq!(connection.until_closed(), []);
}

#[test]
fn request_ids_are_echoed_unchanged() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    // Negative IDs such as −1 take ten bytes on the wire.
    for (n, request) in [0, u64::MAX, i64::MAX as u64, 1 << 63].into_iter().enumerate() {
        let response = connection.producer(TOPIC, n as u64, request);
        assert_eq!((response.kind, response.body.int(1)), (kind::PRODUCER_SUCCESS, Some(request)));
        connection.send(kind::LOOKUP, Fields::new().bytes(1, TOPIC).int(2, request));
        let response = connection.read();
        assert_eq!((response.kind, response.body.int(4)), (kind::LOOKUP_RESPONSE, Some(request)));
        connection.send(kind::SUBSCRIBE, subscribe("", 9, request));
        let response = connection.read();
        assert_eq!((response.kind, response.body.int(1)), (kind::ERROR, Some(request)));
    }
}

#[test]
fn unknown_producer_and_consumer_ids_are_handled() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    let id = u64::MAX;
    for (command, code) in [(kind::SEEK, error::METADATA), (kind::GET_LAST_MESSAGE_ID, error::METADATA)] {
        connection.send(command, Fields::new().int(1, id).int(2, 7));
        assert_rejected(&connection.read(), 7, code, &["Consumer not found"]);
    }
    for command in [kind::CLOSE_PRODUCER, kind::CLOSE_CONSUMER] {
        connection.send(command, Fields::new().int(1, id).int(2, 8));
        let response = connection.read();
        assert_eq!((response.kind, response.body.int(1)), (kind::SUCCESS, Some(8)));
    }
    // These commands have no response, and the consumer may just have been closed.
    connection.send(kind::FLOW, Fields::new().int(1, id).int(2, 1));
    connection.send(kind::ACK, Fields::new().int(1, id).int(2, 0));
    connection.send(kind::PING, Fields::new());
    assert_eq!(connection.read().kind, kind::PONG);
    let sent = entry("p", 0, &[], b"x");
    connection.write(&frame_with(kind::SEND, Fields::new().int(1, id).int(2, 0), &sent));
    assert_eq!(
        connection.until_closed(),
        [],
        "closing is the only way to report that the message was not stored"
    );
}

#[test]
fn out_of_range_start_positions_are_clamped() {
    let weir = Home::new().start();
    let mut publisher = publish_messages(&weir, 2);
    let mut connection = Connection::open(weir.pulsar);
    let message_id = |ledger, entry| Fields::new().int(1, ledger).int(2, entry).done();
    for (n, (body, first)) in [
        (Fields::new().int(16, u64::MAX), b'0'),
        (Fields::new().bytes(9, message_id(0, u64::MAX)), b'0'),
        (Fields::new().bytes(9, message_id(u64::MAX, 0)), b'0'),
        (Fields::new().bytes(9, message_id(0, 1 << 40)), b'2'),
        (Fields::new().bytes(9, message_id(1 << 62, 1)), b'2'),
        (Fields::new().bytes(9, message_id(i64::MAX as u64, 0)), b'2'),
    ]
    .into_iter()
    .enumerate()
    {
        let consumer = 10 + n as u64;
        let reader = subscribe(&format!("reader {n}"), consumer, 2).int(8, 0);
        connection.send(kind::SUBSCRIBE, reader.and(body));
        assert_eq!(connection.read().kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, consumer).int(2, 1));
        if first == b'2' {
            let sequence = 2 + n as u64;
            let sent = entry("p", sequence, &[], b"2");
            assert_eq!(publisher.publish(1, sequence, &sent).kind, kind::SEND_RECEIPT);
        }
        let message = connection.read_kind(kind::MESSAGE);
        assert_eq!(message.entry.last(), Some(&first), "case {n}: {message:?}");
    }
}

#[test]
fn oversized_pattern_is_ignored_and_oversized_properties_are_rejected() {
    let weir = Home::new().start();
    let mut connection = publish_messages(&weir, 0);
    let list = |request| Fields::new().int(1, request).bytes(2, "public/default");
    // The broker does not evaluate an overlong pattern; the client filters the list itself.
    connection.send(kind::GET_TOPICS_OF_NAMESPACE, list(1).bytes(4, "x".repeat(1 << 20)));
    let response = connection.read();
    assert_eq!(response.kind, kind::GET_TOPICS_OF_NAMESPACE_RESPONSE, "{response:?}");
    assert_eq!((response.body.texts(2), response.body.int(3)), (vec![TOPIC.to_owned()], Some(0)));
    for (request, body, words) in [
        (2, pairs(list(2), 6, 65, "v"), ["65", "64"]),
        (3, pairs(list(3), 6, 1, &"v".repeat(5000)), ["5000", "4096"]),
    ] {
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, body);
        assert_rejected(&connection.read(), request, error::METADATA, &words);
    }
}

#[test]
fn configured_limits_are_range_checked() {
    let mut home = Home::new();
    for setting in [
        "limits.max-message-size=1",
        "limits.max-message-size=2GiB",
        "limits.connections=0",
        "limits.handles-per-connection=0",
        "limits.pending-requests=0",
        "limits.handshake-timeout=0s",
        "limits.keep-alive=0s",
        "storage.max-entries-per-ledger=0",
        "broker.max-partitions=0",
    ] {
        let rejected =
            home.set(setting).try_start().err().unwrap_or_else(|| panic!("{setting} was accepted"));
        let key = setting.split('=').next().unwrap_or_default();
        assert!(
            rejected.log.contains(key) && rejected.log.contains("expected"),
            "{setting}: {}",
            rejected.log
        );
        home = rejected.home.without_settings();
    }
}
