//! Escaping of names and properties in metrics, tables, errors and logs.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const TOPIC: &str = "persistent://public/default/say\"hi\u{202e}";
const SUBSCRIPTION: &str = "DOMAIN\\s\"} 0\nforged 1\r\u{1b}[2J\u{9b}2J\u{2028}\u{2066}";
const ESCAPED: &str = r#"DOMAIN\s"} 0\nforged 1\r\u{1b}[2J\u{9b}2J\u{2028}\u{2066}"#;

fn produce(weir: &Weir) {
    let mut producer = weir.start_command(&["produce", TOPIC, "-p", "a=2"]);
    producer.write_line("one");
    assert!(producer.end().status.success());
}

/// Subscribes with the stock client and receives one filtered message.
fn subscribe(weir: &Weir) -> Script {
    weir.bind(TOPIC, SUBSCRIPTION, "weir.Sql92", &json!({ "expression": "a > 1" }), "withhold");
    let property = format!("{SUBSCRIPTION}={SUBSCRIPTION}");
    assert!(weir.command(&["topic", "create", TOPIC, "-p", &property]).status.success());
    let consumer = python::start("consume.py", &[&weir.service_url(), TOPIC, SUBSCRIPTION]);
    assert_eq!(consumer.json()["subscribed"], true);
    produce(weir);
    assert_eq!(consumer.json()["payload"], "one");
    consumer
}

#[track_caller]
fn assert_escaped(text: &str) {
    let is_unsafe = |c: char| (c.is_control() && c != '\n') || "\u{202e}\u{2028}\u{2066}".contains(c);
    assert!(!text.contains(is_unsafe) && !text.contains("\nforged"), "{text:?}");
}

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

#[test]
fn commands_and_logs_escape_names() {
    for format in ["text", "json"] {
        let weir = Home::new().set(&format!("log.format={format}")).set("log.filter=warn,weir=debug").start();
        let _consumer = subscribe(&weir);
        let output = if format == "json" { "json" } else { "table" };
        for (arguments, shown) in [
            (&["topic", "list", "public/default"][..], r#"say"hi\u{202e}"#),
            (&["topic", "stats", TOPIC], ESCAPED),
            (&["filter", "list"], ESCAPED),
            (&["message", "why", TOPIC, "0:0", "-s", SUBSCRIPTION], ESCAPED),
            (&["topic", "stats", &format!("a/{SUBSCRIPTION}")], ESCAPED),
            (&["topic", "stats", &format!("--{SUBSCRIPTION}")], ESCAPED),
            // The subscription is exclusive, so this is rejected.
            (&["consume", TOPIC, "-s", SUBSCRIPTION], "weir: "),
            (&["message", "why", TOPIC, "0:0", "-s", &format!("no {SUBSCRIPTION}")], "forged"),
            (&["filter", "bind", "--topic", TOPIC, "-s", SUBSCRIPTION, "demo.None", "--force"], ESCAPED),
        ] {
            let done = weir.command(&[arguments, &["-o", output]].concat());
            let text = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
            assert_escaped(&text);
            assert!(format == "json" || text.contains(shown), "{arguments:?}: {text}");
        }
        let listed = weir.command(&["filter", "list", "-o", "json"]).stdout;
        assert_eq!(serde_json::from_slice::<Value>(&listed).unwrap()[0]["subscription"], SUBSCRIPTION);

        // The missing class pauses the subscription, which is logged.
        produce(&weir);
        let log = wait::until("the name to be logged", || {
            Some(weir.log())
                .filter(|log| log.iter().any(|line| line.contains("forged")))
                .ok_or("not logged yet")
        });
        assert_escaped(&log.join("\n"));
        assert!(format == "text" || log.iter().all(|line| serde_json::from_str::<Value>(line).is_ok()));
    }
}
