//! Memory that one peer can tie up by granting permits without reading.

use std::collections::BTreeMap;

use weir_tests::pulsar::{Connection, Fields, entry, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/memory";

/// Number of subscriptions of the stalled peer.
const SUBSCRIPTIONS: u64 = 32;
const ENTRIES: u64 = 64;
const ENTRY_BYTES: usize = 256 << 10;
/// Value of `limits.pending-deliveries` in this test.
const DELIVERY_BUDGET: u64 = 8 << 20;
/// Allowance for the socket buffers between weir and the peer.
const SOCKET_BUFFER_BYTES: u64 = 12 << 20;

/// Returns the unacknowledged bytes that weir has read from disk for the stalled peer, whether queued or
/// already written to the socket.
fn unacked_bytes(weir: &Weir) -> u64 {
    let stats = weir.stats("public/default/memory");
    let subscriptions = stats["subscriptions"].as_object().unwrap();
    let stalled = subscriptions.iter().filter(|(name, _)| name.starts_with("deaf"));
    stalled.map(|(_, one)| one["unackedMessages"].as_u64().unwrap()).sum::<u64>() * ENTRY_BYTES as u64
}

/// Returns the bytes of entries held in memory for delivery.
fn delivering_bytes(weir: &Weir) -> u64 {
    weir.metric("weir_delivering_bytes")
}

fn subscribe(connection: &mut Connection, subscription: &str, consumer: u64) {
    assert_eq!(connection.subscribe(TOPIC, subscription, consumer, consumer).kind, kind::SUCCESS);
}

fn flow(connection: &mut Connection, consumer: u64) {
    connection.send(kind::FLOW, Fields::new().int(1, consumer).int(2, 100_000));
}

#[test]
fn stalled_peer_uses_bounded_memory() {
    let weir = Home::new()
        .set("limits.max-message-size=1MiB")
        .set(&format!("limits.pending-deliveries={DELIVERY_BUDGET}"))
        .start();
    let mut writer = Connection::open(weir.pulsar);
    assert_eq!(writer.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let payload = vec![7; ENTRY_BYTES];
    for i in 0..ENTRIES {
        assert_eq!(writer.publish(1, i, &entry("p", i, &[], &payload)).kind, kind::SEND_RECEIPT);
    }
    let mut stalled = Connection::open(weir.pulsar);
    for consumer in 1..=SUBSCRIPTIONS {
        subscribe(&mut stalled, &format!("deaf-{consumer}"), consumer);
    }
    (1..=SUBSCRIPTIONS).for_each(|consumer| flow(&mut stalled, consumer));
    wait::until("the connection's memory budget to be used up", || match delivering_bytes(&weir) {
        held if held > DELIVERY_BUDGET - (2 << 20) => Ok(()),
        held => Err(held),
    });

    // Other consumers can still read the whole topic, repeatedly.
    for round in 0..4 {
        let mut other = Connection::open(weir.pulsar);
        subscribe(&mut other, &format!("other-{round}"), 1);
        flow(&mut other, 1);
        for _ in 0..ENTRIES {
            assert_eq!(other.read_kind(kind::MESSAGE).entry.len(), entry("p", 0, &[], &payload).len());
            assert!(delivering_bytes(&weir) <= 2 * DELIVERY_BUDGET);
        }
    }
    wait::until("the other consumers' memory to be released", || match delivering_bytes(&weir) {
        held if held <= DELIVERY_BUDGET => Ok(()),
        held => Err(held),
    });
    let unacked_bytes = unacked_bytes(&weir);
    assert!(
        unacked_bytes < DELIVERY_BUDGET + SOCKET_BUFFER_BYTES,
        "the stalled peer was sent {} MiB",
        unacked_bytes >> 20
    );

    // Once the peer reads, each of its consumers receives all messages in order.
    let mut next: BTreeMap<u64, u64> = BTreeMap::new();
    for _ in 0..SUBSCRIPTIONS * ENTRIES {
        let message = stalled.read_kind(kind::MESSAGE);
        let (consumer, id) = (message.body.int(1).unwrap(), message.body.message(2).unwrap());
        let expected = next.entry(consumer).or_insert(0);
        assert_eq!(id.int(2), Some(*expected), "for consumer {consumer}");
        *expected += 1;
    }
    assert_eq!(next.len() as u64, SUBSCRIPTIONS);
    wait::until("all memory to be released", || match delivering_bytes(&weir) {
        0 => Ok(()),
        held => Err(held),
    });
}
