//! `weir try` on the stored messages of a topic.

use serde_json::Value;
use weir_tests::artifacts::Form;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::driver::Driver;
use crate::rust_only::cli::try_command::{artifact, assert_contains, column, results};

#[test]
fn stored_messages_predict_what_a_first_version_delivers() {
    let filter = artifact("late-flights", Form::Component);
    let (weir, topic, config) =
        (Home::new().start(), "persistent://public/default/flights", r#"{"minutes": 30}"#);
    let mut driver = Driver::start(Client::Python, &weir.service_url());
    let _ = weir.call("PUT", "/admin/v2/persistent/public/default/flights", b"").ok();
    let _ = weir.call("PUT", "/admin/v2/persistent/public/default/flights/subscription/s", b"").ok();
    let arguments = ["try", &filter, "--topic", "flights", "-n", "3", "--config", config, "-o", "json"];
    assert_contains(&weir.command(&arguments).stderr, &["has no stored messages"]);

    driver.publish(topic, "", &["a\t.delay=0", "b\t.delay=45", "c\t.delay=5", "d\t.delay=90"]);
    let output = weir.command(&arguments);
    assert_eq!(column(&results(&output), "verdict"), ["accept", "reject", "accept"], "{output:?}");
    assert_eq!(weir.extension("demo.LateFlights"), None);

    assert!(weir.command(&["extension", "register", &filter, "--config", config]).status.success());
    weir.bind(topic, "s", "demo.LateFlights", &Value::Null, "withhold");
    driver.subscribe(topic, "s", "");
    driver.consume("s", &["b", "d"]);
}
