//! Escaping of names and properties in tables, errors and logs.

use serde_json::{Value, json};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

pub(crate) const TOPIC: &str = "persistent://public/default/say\"hi\u{202e}";
pub(crate) const SUBSCRIPTION: &str = "DOMAIN\\s\"} 0\nforged 1\r\u{1b}[2J\u{9b}2J\u{2028}\u{2066}";
const ESCAPED: &str = r#"DOMAIN\s"} 0\nforged 1\r\u{1b}[2J\u{9b}2J\u{2028}\u{2066}"#;

fn produce(weir: &Weir) {
    let mut producer = weir.start_command(&["produce", TOPIC, "-p", "a=2"]);
    producer.write_line("one");
    assert!(producer.end().status.success());
}

/// Subscribes with the stock client and receives one filtered message.
pub(crate) fn subscribe(weir: &Weir) -> Script {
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
