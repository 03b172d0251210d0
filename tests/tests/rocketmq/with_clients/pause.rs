//! The failure policy `pause` for a RocketMQ group, on the embedded broker and through a gateway in front of it.

use serde_json::json;
use weir_tests::java::{NameServer, consume, produce, receive};
use weir_tests::wait::until;
use weir_tests::weir::{Home, Weir};

fn check_pause(weir: &Weir, group: &str) {
    let bind = |expression: &str| {
        let filters = json!([{ "class": "weir.Cel", "config": { "expression": expression } }]);
        let binding = json!({ "group": format!("T@{group}"), "filters": filters, "on-failure": "pause" });
        let _ = weir.put("/weir/v1/bindings", &binding).ok();
    };
    let wait_for_status = |is_paused: bool| {
        until("the group's status", || {
            let status = weir.get("/weir/v1/overview")["attention"].to_string();
            if status.contains("`pause` stops delivery at offset 1 of T") == is_paused {
                Ok(())
            } else {
                Err(status)
            }
        });
    };
    bind("payload > 0");
    let consumer = consume(weir, "5.4.0", &["T", group, "CLASS", "my.Bound", "quick"]);
    assert_eq!(receive(&consumer).body, "1");
    wait_for_status(true);
    bind("true");
    let mut rest = [receive(&consumer), receive(&consumer)].map(|message| (message.offset, message.body));
    rest.sort();
    assert_eq!(
        rest,
        [(1, "bad".to_owned()), (2, "0".to_owned())],
        "the first filter would have rejected the last"
    );
    wait_for_status(false);
}

#[test]
fn queue_stops_at_the_failing_message_until_the_filter_is_fixed() {
    let broker = Home::new().start();
    produce(&broker, "5.4.0", "T", "batch", &["1", "bad", "0"].map(|body| format!("TagA\t{body}")));
    check_pause(&broker, "direct");
    let name_servers = format!("gateway.rocketmq-name-servers=['{}']", broker.name_server());
    check_pause(&Home::new().set(&name_servers).start(), "relayed");
}
