//! The start of a gateway whose clients may remember another assignment of its ports to the brokers.

use serde_json::json;
use weir_tests::ports;
use weir_tests::rocketmq::{Remoting, bodies, broker_of, pull_header, send_header, with};
use weir_tests::weir::Home;

use crate::extensions::instances;

#[test]
fn only_a_new_state_lets_a_gateway_without_records_serve_requests_that_name_no_broker() {
    let broker = Home::new().set("rocketmq.broker-name=b").start();
    assert_eq!(
        Remoting::connect(broker.rocketmq.unwrap()).request(310, &send_header("T", "a", "0"), b"0").code,
        0
    );
    for is_new in [false, true] {
        let home = Home::new()
            .set(&format!("gateway.rocketmq-name-servers=['{}']", broker.rocketmq.unwrap()))
            .set(&format!("listen.rocketmq-filter-server={}", ports::free()));
        if !is_new {
            let other = instances::home(&home.own_state()).start();
            instances::run(&other, "filter bind --topic t --cel true").unwrap();
            drop(other.stop());
        }
        let gateway = home.start();
        let mut consumer = Remoting::connect(broker_of(gateway.rocketmq.unwrap(), "T"));
        let unnamed = consumer.request(11, &pull_header("T", 0), b"");
        assert_eq!(unnamed.code == 0, is_new, "{unnamed:?}");
        assert_eq!(unnamed.remark.contains("does not name its broker"), !is_new, "{unnamed:?}");
        let named = consumer.request(11, &with(pull_header("T", 0), &json!({ "bname": "b" })), b"");
        assert_eq!(bodies(&named), ["0"]);
    }
}
