//! Escaping of names and properties in tables, errors, logs and printed commands.

use serde_json::{Value, json};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir, binary, isolated};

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

/// Runs the command that follows `before` in the output, as if it had been pasted into a shell.
#[track_caller]
fn paste(weir: &Weir, output: &str, before: &str, after: &str) -> String {
    let (_, rest) = output.split_once(&format!("{before}weir ")).unwrap_or_else(|| panic!("{output}"));
    let script = format!("\"$0\" {}", rest.split(after).next().unwrap());
    let mut shell = isolated("bash");
    let done = shell
        .args(["-c", &script])
        .arg(binary())
        .env("WEIR_URL", format!("http://{}", weir.admin))
        .output()
        .unwrap();
    assert!(done.status.success(), "{script}: {done:?}");
    String::from_utf8(done.stdout).unwrap()
}

#[test]
fn pasted_commands_reach_a_subscription_with_any_name() {
    let weir = Home::new().set("storage.retention-time=1h").set("storage.retention-size=1GiB").start();
    let name = format!("$(echo x)  it's `id` {SUBSCRIPTION}");
    let bind = |expression| {
        let done = weir.command(&["filter", "bind", "--topic", TOPIC, "-s", &name, "--cel", expression]);
        String::from_utf8(done.stdout).unwrap()
    };
    bind("true");
    let consumer = python::start("consume.py", &[&weir.service_url(), TOPIC, &name]);
    assert_eq!(consumer.json()["subscribed"], true);
    let bound = bind("false");
    produce(&weir);
    wait::until("the message to be rejected", || {
        let backlog = &weir.get("/admin/v2/persistent/public/default/say%22hi%E2%80%AE/stats")["subscriptions"]
            [&name]["msgBacklog"];
        if backlog == 0 { Ok(()) } else { Err(backlog.to_string()) }
    });
    let rolled_back = paste(&weir, &bound, "; ", " restores that");
    paste(&weir, &rolled_back, "\n  ", "\n");
    assert_eq!(consumer.json()["payload"], "one");
}
