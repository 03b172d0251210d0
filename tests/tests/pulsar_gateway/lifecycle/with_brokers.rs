//! Shutdown.

use weir_tests::pulsar::{Fields, entry, frame_with, kind};
use weir_tests::pulsar_cluster;
use weir_tests::stock::Client;

use crate::pulsar_gateway::connect_through;
use crate::pulsar_gateway::with_brokers::{Gateway, LATE, letters};

#[test]
fn consumer_resumes_after_sigterm_without_loss() {
    let gateway = Gateway::start("sigterm-consumer", LATE, &[]);
    let [mut python] = gateway.clients([Client::Python]);
    let topic = gateway.filtered_topic("t");
    let Gateway { weir, cluster, .. } = gateway;
    python.subscribe(&topic, "s", "\ttype=shared");
    python.publish(&topic, "\tbatch=2", &letters("Ab cd eF"));
    python.consume("s", &["A"]);
    python.expect("s", &["F"]);
    cluster.wait_for_backlog(&topic, "s", 1);

    let address = weir.pulsar;
    let (home, status) = weir.stop();
    assert!(status.success(), "{status}");
    assert_eq!(cluster.backlog(&topic, "s"), 1, "the unacknowledged message should stay in the backlog");

    let _weir = home.set(&format!("listen.pulsar={address}")).start();
    python.consume("s", &["F"]);
    python.publish(&topic, "\tbatch=2", &letters("gH"));
    python.consume("s", &["H"]);
    cluster.wait_for_backlog(&topic, "s", 0);
}

/// A stock client would hide a missing receipt by sending the message again.
#[test]
fn sigterm_relays_the_receipt_of_every_stored_message() {
    let gateway = Gateway::start("sigterm-producer", LATE, &[]);
    let topic = gateway.topic("t");
    let Gateway { weir, cluster, .. } = gateway;
    let (mut producer, connected) = connect_through(&weir, cluster.brokers[cluster.owner(&topic)].pulsar);
    assert_eq!(connected.kind, kind::CONNECTED, "{connected:?}");
    assert_eq!(producer.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let send = |n| frame_with(kind::SEND, Fields::new().int(1, 1).int(2, n), &entry("p", n, &[], b"m"));
    producer.write(&(0..500).flat_map(send).collect::<Vec<u8>>());
    assert_eq!(producer.read().kind, kind::SEND_RECEIPT);

    let (_home, status) = weir.stop();
    assert!(status.success(), "{status}");
    let receipts = producer.until_closed().iter().filter(|frame| frame.kind == kind::SEND_RECEIPT).count();
    let stored = &cluster.get(&format!("{}/internalStats", pulsar_cluster::topic_path(&topic)));
    assert_eq!(stored["entriesAddedCounter"], 1 + receipts, "{stored}");
}
