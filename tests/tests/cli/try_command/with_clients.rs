//! `weir try` on the stored messages of a topic.

use serde_json::{Value, json};
use weir_tests::artifacts::Form;
use weir_tests::stock::Client;
use weir_tests::weir::Home;

use crate::cli::try_command::{artifact, assert_contains, column, results};
use crate::driver::Driver;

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

#[test]
fn stored_messages_are_tried_with_the_properties_of_the_subscription() {
    const TOPIC: &str = "/admin/v2/persistent/public/default/t";
    let (weir, filter) = (Home::new().start(), artifact("fingerprint", Form::Component));
    let _ = weir.put(&format!("{TOPIC}/partitions"), &json!(2)).ok();
    let _ = weir.call("PUT", &format!("{TOPIC}/subscription/s"), b"").ok();
    let mut driver = Driver::start(Client::Python, &weir.service_url());
    let messages = Vec::from_iter((0..20).map(|number| number.to_string()));
    for partition in 0..2 {
        driver.publish(&format!("persistent://public/default/t-partition-{partition}"), "", &messages);
    }
    // Each verdict is a hash of the fields that the filter reads.
    let tried = |topic: &str, offer: bool, subscription: &[&str]| {
        let config = json!({ "offer": offer }).to_string();
        let arguments = ["try", &filter, "--topic", topic, "--config", &config, "-o", "json"];
        let output = weir.command(&[&arguments, subscription].concat());
        assert!(output.status.success(), "{output:?}");
        let verdicts = Vec::from_iter(column(&results(&output), "verdict").into_iter().cloned());
        (verdicts, String::from_utf8(output.stderr).unwrap())
    };
    let verdicts = || ["t", "t-partition-0", "t-partition-1"].map(|topic| tried(topic, true, &["-s", "s"]).0);
    let before = verdicts();
    let _ = weir.put(&format!("{TOPIC}-partition-1/subscription/s/properties"), &json!({ "a": "eu" })).ok();
    let after = verdicts();
    assert_eq!([0, 1, 2].map(|index| before[index] == after[index]), [false, true, false]);

    for (offer, subscription, reason) in [
        (true, &["-s", "s"][..], None),
        (true, &[], Some("name a subscription with -s")),
        (true, &["-s", "typo"], Some("and 1 other partition have no subscription \"typo\"")),
        (false, &[], None),
    ] {
        let (verdicts, notes) = tried("t", offer, subscription);
        assert_eq!(verdicts.len(), 40);
        assert_eq!(notes.contains("subscription's properties"), reason.is_some(), "{notes}");
        assert!(reason.is_none_or(|reason| notes.contains(reason)), "{notes}");
        assert_eq!(notes.contains("tried without a consumer"), offer, "{notes}");
    }
}
