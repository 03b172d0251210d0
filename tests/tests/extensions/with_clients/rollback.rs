//! Manual and automatic rollback to the last good version. A rolled-back artifact is rejected until it is
//! forced.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::python::{self, Script};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Swap";

/// Returns the two versions of the class that the tests switch between.
fn versions() -> (Vec<u8>, Vec<u8>) {
    (artifacts::read("odd", Form::Component), artifacts::read("even", Form::Component))
}

#[track_caller]
fn command(weir: &Weir, arguments: &[&str], code: i32) -> String {
    let output = weir.command(arguments);
    assert_eq!(output.status.code(), Some(code), "weir {arguments:?}: {output:?}");
    let text = if code == 0 { output.stdout } else { output.stderr };
    String::from_utf8_lossy(&text).into_owned()
}

/// Publishes the numbers from 1 to a topic and returns those that a filtered subscription receives.
fn delivered_numbers(weir: &Weir, topic: &str, numbers: u32) -> Vec<u32> {
    let short_name = format!("public/default/{topic}");
    let topic = format!("persistent://{short_name}");
    weir.bind(&topic, "s", CLASS, &Value::Null, "withhold");
    let url = weir.service_url();
    let consumer = python::start("consume.py", &[&url, &topic, "s"]);
    assert_eq!(consumer.json(), json!({ "subscribed": true }));
    publish(weir, &topic, 1..=numbers);
    weir.wait_for_backlog(&short_name, "s", 0);
    let received = consumer.rest();
    received.iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect()
}

fn publish(weir: &Weir, topic: &str, numbers: impl Iterator<Item = u32>) {
    let mut producer = python::start("produce.py", &[&weir.service_url(), topic, "--batch", "1"]);
    for n in numbers {
        let line = json!({ "payload": n.to_string(), "properties": { "n": n.to_string() } });
        producer.send(&line.to_string());
    }
    assert!(producer.rest().iter().all(|output| output.get("acknowledged").is_some()));
}

#[test]
fn rollback_survives_kill_and_reactivation_needs_force() {
    let (odd, even) = versions();
    let weir = Home::new().set("plugins.poll=100ms").start();
    let _ = weir.register(CLASS, &odd).ok();
    assert!(command(&weir, &["extension", "rollback", CLASS], 1).contains("no version before"));
    let _ = weir.register(CLASS, &even).ok();
    assert_eq!(delivered_numbers(&weir, "before", 4), [2, 4]);
    let output = command(&weir, &["extension", "rollback", CLASS], 0);
    assert!(output.contains("rolled back demo.Swap to version"), "{output}");
    assert_eq!(delivered_numbers(&weir, "back", 4), [1, 3]);

    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
    for _ in 0..3 {
        let again = weir.register(CLASS, &even);
        assert_eq!(again.status, 409, "{again}");
        assert!(again.reason().contains("was rolled back and is not accepted again (to force it"), "{again}");
    }
    weir.home().install_plugin("swap.wasm", &even);
    let refused = wait::until("the file to be rejected", || {
        let refused = weir.get("/weir/v1/refused");
        match refused.pointer("/0/reason").and_then(Value::as_str) {
            Some(reason) => Ok(reason.to_owned()),
            None => Err(refused),
        }
    });
    assert!(refused.contains("was rolled back"), "{refused}");
    let log = weir.log().join("\n");
    assert!(
        !log.contains("WARN") && !log.contains("ERROR"),
        "repeated uploads should not log warnings: {log}"
    );
    let shown = command(&weir, &["extension", "show", CLASS], 0);
    assert!(
        shown.contains("\nrolled back ")
            && shown.contains("manually rolled back to version")
            && shown.contains(" (a request from 127.0.0.1"),
        "{shown}"
    );

    let path = artifacts::path("even", Form::Component);
    let register = ["extension", "register", path.to_str().unwrap(), "--class", CLASS];
    assert!(command(&weir, &register, 1).contains("was rolled back"));
    command(&weir, &[&register[..], &["--force"]].concat(), 0);
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&even)));
    assert_eq!(delivered_numbers(&weir, "forced", 4), [2, 4]);
    let extension = weir.extension(CLASS).unwrap();
    assert_eq!(extension["taken-back"], json!([]));
    assert_eq!(extension["kept"][0]["sha256"].as_str().unwrap().len(), 64, "{extension}");
    let reason = extension["kept"][0]["reason"].as_str().unwrap();
    assert!(
        reason.starts_with("replaced by version ") && reason.contains(" (an upload from 127"),
        "{extension}"
    );
}

/// A stock producer and consumer on a filtered subscription.
struct Traffic {
    producer: Script,
    consumer: Script,
    sent: u32,
}

impl Traffic {
    fn start(weir: &Weir, topic: &str) -> Self {
        let topic = format!("persistent://public/default/{topic}");
        weir.bind(&topic, "s", CLASS, &Value::Null, "withhold");
        let url = weir.service_url();
        let consumer = python::start("consume.py", &[&url, &topic, "s"]);
        assert_eq!(consumer.json(), json!({ "subscribed": true }));
        let producer = python::start("produce.py", &[&url, &topic, "--batch", "1"]);
        Self { producer, consumer, sent: 0 }
    }

    /// Publishes the next numbers and waits for their acknowledgements.
    fn send(&mut self, count: u32) {
        for n in self.sent + 1..=self.sent + count {
            let line = json!({ "payload": n.to_string(), "properties": { "n": n.to_string() } });
            self.producer.send(&line.to_string());
        }
        for _ in 0..count {
            let output = self.producer.json();
            assert!(output.get("acknowledged").is_some(), "{output}");
        }
        self.sent += count;
    }

    /// Stops both clients and returns all received numbers. The backlog must be empty.
    fn arrived(self) -> Vec<u32> {
        assert_eq!(self.producer.rest(), Vec::<Value>::new());
        let received = self.consumer.rest();
        received.iter().map(|message| message["payload"].as_str().unwrap().parse().unwrap()).collect()
    }
}

/// Returns the number of messages to which a failure policy was applied.
fn failure_policy_count(weir: &Weir, topic: &str) -> u64 {
    let subscription = &weir.stats(&format!("public/default/{topic}"))["subscriptions"]["s"];
    ["filterBrokeWithheldMsgCount", "filterBrokeDeliveredMsgCount", "filterBrokeDiscardedMsgCount"]
        .iter()
        .map(|counter| subscription[counter].as_u64().expect("a count"))
        .sum()
}

#[test]
fn failing_version_rolls_back_automatically_without_loss() {
    let (odd, _) = versions();
    let trapping = artifacts::trapping(CLASS);
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &odd).ok();
    let mut traffic = Traffic::start(&weir, "trial");
    traffic.send(50);
    let _ = weir.register(CLASS, &trapping).ok();
    assert_eq!(
        weir.active_checksum(CLASS),
        Some(artifacts::crc32(&trapping)),
        "the faulty version should pass validation"
    );
    wait::until("the faulty version to be rolled back", || {
        traffic.send(10);
        match weir.extension(CLASS).unwrap() {
            extension if extension["crc32"] == json!(artifacts::crc32(&odd)) => Ok(()),
            extension => Err(extension),
        }
    });
    traffic.send(50);
    let sent = traffic.sent;
    assert_eq!(
        failure_policy_count(&weir, "trial"),
        0,
        "the last good version should evaluate the messages on which the faulty one failed"
    );
    weir.wait_for_backlog("public/default/trial", "s", 0);
    assert_eq!(
        traffic.arrived(),
        (1..=sent).filter(|n| n % 2 == 1).collect::<Vec<_>>(),
        "each message should arrive once, in order"
    );

    let shown = command(&weir, &["extension", "show", CLASS], 0);
    let reason =
        shown.lines().find(|line| line.starts_with("rolled back ")).expect("the rollback reason is shown");
    assert!(reason.contains("failed on ") && reason.contains("last failure: trap"), "{reason}");
    wait::until("the rollback to be logged", || {
        let log = weir.log();
        let is_rollback_warning =
            |line: &String| line.contains("WARN") && line.contains("rolled back to its previous version");
        if log.iter().any(is_rollback_warning) { Ok(()) } else { Err(log.join("\n")) }
    });
    let metrics = weir.call("GET", "/metrics", b"").ok().to_string();
    assert!(metrics.contains("weir_extension_rollbacks_total 1"), "{metrics}");
    let again = weir.register(CLASS, &trapping);
    assert_eq!(again.status, 409, "{again}");
    let weir = weir.kill().start();
    assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&odd)));
}

#[test]
fn trial_and_last_good_version_survive_kill() {
    let (odd, _) = versions();
    let trapping = artifacts::trapping(CLASS);
    let mut weir = Home::new().start();
    let _ = weir.register(CLASS, &odd).ok();
    // The previous version is the fallback only in bindings that it has had.
    for name in ["before", "after"] {
        let topic = format!("persistent://public/default/{name}");
        weir.bind(&topic, "s", CLASS, &Value::Null, "withhold");
    }
    let _ = weir.register(CLASS, &trapping).ok();
    for topic in ["before", "after"] {
        let mut traffic = Traffic::start(&weir, topic);
        traffic.send(20);
        weir.wait_for_backlog(&format!("public/default/{topic}"), "s", 0);
        assert_eq!(traffic.arrived(), (1..=20).filter(|n| n % 2 == 1).collect::<Vec<_>>());
        assert_eq!(failure_policy_count(&weir, topic), 0);
        let extension = weir.extension(CLASS).unwrap();
        let [evaluated, failed] = ["judged", "broke"].map(|name| extension["trial"][name].as_u64().unwrap());
        assert_eq!((evaluated, failed), (20, 20), "{extension}");
        weir = weir.kill().start();
        assert_eq!(weir.active_checksum(CLASS), Some(artifacts::crc32(&trapping)));
    }
}
