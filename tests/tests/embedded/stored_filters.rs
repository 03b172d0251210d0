//! Consumers of a subscription whose stored filter cannot be used.

use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, error, kind};
use weir_tests::weir::Home;

const TOPIC: &str = "persistent://public/default/stored";

#[test]
fn consumer_that_states_the_stored_filter_waits_for_its_class() {
    let (weir, even) = (Home::new().start(), artifacts::read("even", Form::Component));
    let _ = weir.register("demo.Swap", &even).ok();
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
    let subscribe = |connection: &mut Connection, class: &str| {
        let property = Fields::new().bytes(1, "weir.filter").bytes(2, class).done();
        let body = Fields::new().bytes(1, TOPIC).bytes(2, "s").int(3, 0).int(4, 2).int(5, 2);
        connection.send(kind::SUBSCRIBE, body.bytes(18, property));
        connection.read()
    };
    assert_eq!(subscribe(&mut connection, "demo.Swap").kind, kind::SUCCESS);
    connection.send(kind::CLOSE_CONSUMER, Fields::new().int(1, 2).int(2, 3));
    assert_eq!(connection.read().kind, kind::SUCCESS);
    let _ = weir.call("DELETE", "/weir/v1/extensions/demo.Swap?force=true", b"").ok();

    assert_eq!(subscribe(&mut connection, "demo.Swop").body.int(2), Some(error::NOT_ALLOWED));
    assert_eq!(subscribe(&mut connection, "demo.Swap").kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10));
    for (sequence, n) in [(0, "1"), (1, "2")] {
        let published = connection.publish(1, sequence, &entry("p", sequence, &[("n", n)], n.as_bytes()));
        assert_eq!(published.kind, kind::SEND_RECEIPT);
    }
    let _ = weir.register("demo.Swap", &even).ok();
    let delivered = connection.read_kind(kind::MESSAGE).body.message(2).unwrap();
    assert_eq!(delivered.int(2), Some(1));
}

#[test]
fn missing_class_is_final_only_on_a_new_subscription() {
    let weir = Home::new().start();
    let mut connection = Connection::open(weir.pulsar);
    let _ = weir
        .put("/admin/v2/persistent/public/default/stored/subscription/old", &serde_json::Value::Null)
        .ok();
    for (subscription, code) in [("old", error::SERVICE_NOT_READY), ("new", error::NOT_ALLOWED)] {
        let property = Fields::new().bytes(1, "weir.filter").bytes(2, "demo.Swap").done();
        let body = Fields::new().bytes(1, TOPIC).bytes(2, subscription).int(3, 0).int(4, 2).int(5, 2);
        connection.send(kind::SUBSCRIBE, body.bytes(10, property));
        assert_eq!(connection.read().body.int(2), Some(code), "{subscription}");
    }
}
