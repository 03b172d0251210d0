//! Clients that stop reading or sending. The memory that they hold is bounded, and other clients are still
//! served.

use std::io::Write as _;

use serde_json::json;
use weir_tests::http;
use weir_tests::pulsar::{Connection, Fields, entry, frame, frame_with, kind};
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/large";
const GET_SCHEMA: u64 = 34;
const MIB: usize = 1 << 20;

/// Opens connections that send `bytes` and read nothing.
fn stalled_clients(weir: &Weir, count: usize, bytes: &[u8]) -> Vec<Connection> {
    let open = |_| {
        let mut connection = Connection::open(weir.pulsar);
        connection.write(bytes);
        connection
    };
    (0..count).map(open).collect()
}

fn wait_for_eviction(weir: &Weir, cause: &str) {
    weir_tests::wait::until(cause, || {
        weir.log().iter().find(|line| line.contains(cause)).map(drop).ok_or("not logged")
    });
}

#[test]
fn unread_listings_do_not_block_other_clients() {
    // Each response uses 2 MiB of this budget.
    let weir = Home::new().set("listing.memory=5MiB").start();
    let partitions = format!("/admin/v2/persistent/public/default/{}/partitions", "t".repeat(2000));
    let _ = weir.put(&partitions, &json!(500)).ok();
    let list = || Fields::new().int(1, 1).bytes(2, "public/default");
    let _stalled = stalled_clients(&weir, 4, &frame(kind::GET_TOPICS_OF_NAMESPACE, list()).repeat(100));
    wait_for_eviction(&weir, "is not reading its responses");
    let mut healthy = Connection::open(weir.pulsar);
    for _ in 0..3 {
        healthy.send(kind::GET_TOPICS_OF_NAMESPACE, list());
        assert_eq!(healthy.read().body.texts(2).len(), 500);
    }
    assert_eq!(weir.get("/admin/v2/persistent/public/default").as_array().unwrap().len(), 500);
}

#[test]
fn stalled_clients_hold_bounded_memory() {
    let weir = Home::new().set("limits.max-message-size=20MiB").start();
    let large = entry("p", 0, &[], &vec![b'x'; 16 * MIB]);
    let mut healthy = Connection::open(weir.pulsar);
    assert_eq!(healthy.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(healthy.publish(1, 0, &large).kind, kind::SEND_RECEIPT);
    let schema = json!({ "type": "STRING", "properties": { "note": "n".repeat(500_000) } }).to_string();
    let _ = weir.call("POST", "/admin/v2/schemas/public/default/large/schema", schema.as_bytes()).ok();
    let before = weir.peak_resident();

    // Without a limit, these responses would use 2 GB.
    let get_schema = frame(GET_SCHEMA, Fields::new().int(1, 1).bytes(2, TOPIC));
    let _unread_schemas = stalled_clients(&weir, 4, &get_schema.repeat(1000));

    // Together the frames exceed the listener's budget, and none is ever completed.
    let send = frame_with(kind::SEND, Fields::new().int(1, 1).int(2, 0), &large);
    let mut unfinished: Vec<_> = (0..10).map(|_| Connection::open(weir.pulsar).split().0).collect();
    for socket in &mut unfinished {
        socket.write_all(&send[..100_000]).unwrap();
    }
    wait_for_eviction(&weir, "stalled in the middle of a large frame");
    assert_eq!(healthy.publish(1, 1, &large).kind, kind::SEND_RECEIPT);

    // Without a limit, these responses would use 1 GB.
    let examine = "/admin/v2/persistent/public/default/large/examinemessage";
    let _unread: Vec<_> =
        (0..64).map(|_| http::send_head(weir.admin, "GET", examine, &[]).unwrap()).collect();
    assert_eq!(weir.call("GET", examine, b"").body.len(), 16 * MIB);

    let grown = (weir.peak_resident() - before) as usize / MIB;
    assert!(grown < 600, "memory grew by {grown} MiB");
}
