//! The order of the responses to a seek.

pub(crate) mod with_clients;

use weir_tests::pulsar::{Connection, Fields, Message, entry, kind};
use weir_tests::weir::Home;

pub(crate) const TOPIC: &str = "persistent://public/default/read";

/// Builds the SUBSCRIBE command of a reader.
pub(crate) fn reader(consumer: u64, request: u64) -> Fields {
    let body = Fields::new().bytes(1, TOPIC).bytes(2, "reader").int(3, 0).int(4, consumer);
    body.int(5, request).int(8, 0)
}

#[test]
fn close_consumer_precedes_seek_response() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    for n in 0..300 {
        assert_eq!(connection.publish(1, n, &entry("p", n, &[], b"x")).kind, kind::SEND_RECEIPT);
    }
    connection.send(kind::SUBSCRIBE, reader(2, 2));
    assert_eq!(connection.read().kind, kind::SUCCESS);
    for round in 3..103 {
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
        connection.send(kind::SEEK, Fields::new().int(1, 2).int(2, round).int(4, 0));
        let mut ends = Vec::new();
        while ends.len() < 2 {
            let received = connection.read();
            if received.kind != kind::MESSAGE {
                ends.push(received.kind);
            }
        }
        assert_eq!(ends, [kind::CLOSE_CONSUMER, kind::SUCCESS]);
        // Subscribe from the latest position, as a stock reader does after a seek by time.
        connection.send(kind::SUBSCRIBE, reader(2, round));
        assert_eq!(connection.read().kind, kind::SUCCESS);
        connection.send(kind::GET_LAST_MESSAGE_ID, Fields::new().int(1, 2).int(2, round));
        let response = connection.read();
        let id = |field| response.body.message(field).map(|id: Message| (id.int(1), id.int(2)));
        let (last, mark_delete) = (id(1).unwrap(), id(3).unwrap());
        assert_eq!(
            (last.1, mark_delete.1),
            (Some(299), Some(u64::MAX)),
            "the cursor should be before the first entry: {response:?}"
        );
        assert_eq!(last.0, mark_delete.0, "the cursor should be in the same ledger");
    }
}
