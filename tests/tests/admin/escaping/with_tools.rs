//! Escaping of names in metrics, checked with promtool.

use std::io::Write as _;
use std::process::{Command, Stdio};

use weir_tests::python;
use weir_tests::weir::Home;

use crate::admin::escaping::with_clients::{SUBSCRIPTION, TOPIC, subscribe};

#[test]
fn metrics_pass_promtool_and_preserve_names() {
    let promtool = weir_tests::target().join("tools/bin/promtool");
    weir_tests::require(&promtool, "promtool");
    let weir = Home::new().start();
    let _consumer = subscribe(&weir);
    let classic = weir.call("GET", "/metrics", b"").ok().body;
    let mut check = Command::new(promtool);
    let mut check =
        check.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    check.stdin.take().unwrap().write_all(&classic).unwrap();
    let checked = check.wait_with_output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

    let classic = String::from_utf8(classic).unwrap();
    assert!(
        classic.contains("\n# TYPE weir_published_messages_total counter\nweir_published_messages_total 1\n")
    );
    let scraped = python::start("metrics.py", &[&format!("http://{}/metrics", weir.admin)]).rest();
    for name in scraped.iter().filter_map(|line| line["sample"].as_str()) {
        assert!(
            name != "forged" && classic.contains(&format!("\n{name}")),
            "{name} should be in both formats"
        );
    }
    let accepted =
        scraped.iter().find(|line| line["sample"] == "pulsar_subscription_filter_accepted_msg_count");
    let labels = &accepted.unwrap()["labels"];
    assert_eq!([&labels["topic"], &labels["subscription"]], [TOPIC, SUBSCRIPTION]);
}
