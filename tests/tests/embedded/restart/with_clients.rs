//! Shutdown and restart. Acknowledged data survives, and work in progress completes.

use serde_json::json;
use weir_tests::python;
use weir_tests::weir::{Home, Weir};

use crate::embedded::restart::TOPIC;

#[test]
fn acknowledgements_survive_kill_9() {
    let weir = Home::new().start();
    let mut producer = python::start("produce.py", &[&weir.service_url(), TOPIC, "--batch", "10"]);
    for i in 0..100 {
        producer.send(&json!({ "payload": i.to_string() }).to_string());
    }
    assert_eq!(producer.rest().len(), 100);
    let consume = |weir: &Weir, count: &str| {
        python::start("consume.py", &[&weir.service_url(), TOPIC, "sub", "--count", count]).rest()
    };
    assert_eq!(consume(&weir, "40").len(), 41);
    weir.wait_for_backlog("public/default/restart", "sub", 60);
    let weir = weir.kill().start();
    let rest = consume(&weir, "60");
    let payloads: Vec<String> =
        rest[1..].iter().map(|message| message["payload"].as_str().unwrap().to_owned()).collect();
    assert_eq!(payloads, (40..100).map(|i| i.to_string()).collect::<Vec<_>>());
}
