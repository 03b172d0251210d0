//! Guest logs: streamed over a real socket, rate-limited, and escaped.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::weir::{Home, Weir};
use weir_tests::{http, wait};

const CLASS: &str = "demo.Misbehaving";
const TOPIC: &str = "persistent://public/default/said";

/// Terminal escape sequences and a forged weir log line.
const UNSAFE_TEXT: &str = "\u{1b}[31mred\u{9b}2J\n2026-11-30T00:00:00Z ERROR forged";
const ESCAPED_TEXT: &str = "\\u{1b}[31mred\\u{9b}2J\\n2026-11-30T00:00:00Z ERROR forged";

/// weir's limit on concurrent log followers.
const MAX_FOLLOWERS: usize = 16;

/// A streaming log response.
struct Follower(BufReader<TcpStream>);

impl Follower {
    #[track_caller]
    fn new(weir: &Weir, query: &str) -> Self {
        let path = format!("/weir/v1/extensions/{CLASS}/logs?{query}");
        let mut lines = BufReader::new(http::send_head(weir.admin, "GET", &path, &[]).unwrap());
        let mut line = String::new();
        lines.read_line(&mut line).unwrap();
        assert!(line.starts_with("HTTP/1.1 200"), "{line}");
        Self(lines)
    }

    /// Returns the next JSON line, skipping headers, chunk sizes and blank padding lines. Returns `None` at
    /// the end of the stream.
    fn next(&mut self) -> Option<Value> {
        loop {
            let mut line = String::new();
            if self.0.read_line(&mut line).unwrap() == 0 {
                return None;
            }
            if line.starts_with('{') {
                return Some(serde_json::from_str(&line).unwrap());
            }
        }
    }
}

fn start(form: Form) -> Weir {
    let artifact = artifacts::read("misbehaving", form);
    let weir = Home::new().set("plugins.poll=100ms").start();
    match form {
        Form::Component => drop(weir.register(CLASS, &artifact).ok()),
        Form::Native => {
            weir.home().install_plugin("misbehaving.so", &artifact);
            weir.wait_until_active(CLASS, &artifact);
        }
    }
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    weir
}

struct Publisher {
    connection: Connection,
    sent: u64,
}

impl Publisher {
    fn new(weir: &Weir) -> Self {
        let mut connection = Connection::open(weir.pulsar);
        assert_eq!(connection.producer(TOPIC, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(connection.subscribe(TOPIC, "s", 2, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 10_000));
        Self { connection, sent: 0 }
    }

    /// Makes the filter log `n` lines.
    fn log(&mut self, n: u64, text: &str) {
        self.publish(n, &[("do", "log"), ("text", text)]);
    }

    fn publish(&mut self, n: u64, properties: &[(&str, &str)]) {
        for i in self.sent..self.sent + n {
            let sent = entry("p", i, properties, b"x");
            self.connection.write(&frame_with(kind::SEND, Fields::new().int(1, 1).int(2, i), &sent));
        }
        self.sent += n;
    }
}

/// Returns the number of the class's log lines with this outcome.
fn lines(weir: &Weir, outcome: &str) -> u64 {
    weir.metric(&format!("weir_extension_log_lines_total{{class=\"{CLASS}\",outcome=\"{outcome}\"}}"))
}

fn check(form: Form) {
    let weir = start(form);
    let mut follower = Follower::new(&weir, "follow=true&lines=0");
    let mut publisher = Publisher::new(&weir);
    publisher.log(1, UNSAFE_TEXT);
    let record = follower.next().unwrap();
    assert_eq!(record["text"], ESCAPED_TEXT, "{record}");
    assert_eq!((record["class"].as_str(), record["level"].as_str()), (Some(CLASS), Some("info")), "{record}");
    assert_eq!(record["version"], weir.extension(CLASS).unwrap()["version"], "{record}");
    let shown = weir.command(&["extension", "logs", CLASS, "-n", "1"]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("INFO") && shown.trim_end().ends_with(ESCAPED_TEXT), "{shown:?}");
    assert_eq!(
        shown.chars().filter(|c| c.is_control()).count(),
        1,
        "the only control character should be the line feed: {shown:?}"
    );
    let logged = wait::until("the line to appear in weir's log", || {
        weir.log().into_iter().find(|line| line.contains(ESCAPED_TEXT)).ok_or("not logged yet")
    });
    assert!(logged.contains(CLASS) && logged.contains("version"), "{logged}");
    let context = format!("{TOPIC}, subscription s");
    assert_eq!(record["about"], context, "the line should name the subscription");
    assert!(logged.contains(&context) && shown.contains(&format!("[{context}]")), "{logged}\n{shown}");

    // Exceed the per-second limit, then stop logging. The number of dropped lines must still be reported.
    publisher.log(3000, "once more");
    let note = loop {
        let record = follower.next().expect("the stream stays open");
        match record["text"].as_str().unwrap() {
            "once more" => {}
            other => break other.to_owned(),
        }
    };
    let missing: u64 = note.split(' ').next().unwrap().parse().expect("the notice starts with a number");
    assert!(note.contains("were not logged") && missing > 0, "{note}");
    wait::until("all lines to be counted", || {
        let (logged, dropped) = (lines(&weir, "logged"), lines(&weir, "dropped"));
        let notes = logged.saturating_sub(1).saturating_sub(3000 - dropped);
        if logged + dropped > 3001 && notes < 60 { Ok(()) } else { Err(format!("{logged}, {dropped}")) }
    });
    assert!(lines(&weir, "dropped") >= missing);
}

#[test]
fn component_logs_are_streamed_and_rate_limited() {
    check(Form::Component);
}

#[test]
fn library_logs_are_streamed_and_rate_limited() {
    check(Form::Native);
}

#[test]
fn every_kind_of_failure_is_logged_with_its_backtrace() {
    let weir = Home::new().with_deadline(CLASS, "250ms").start();
    let _ = weir.register(CLASS, &artifacts::read("misbehaving", Form::Component)).ok();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    let (mut follower, mut publisher) = (Follower::new(&weir, "follow=true&lines=0"), Publisher::new(&weir));
    for (action, kind, expected) in [
        ("loop", "deadline", "backtrace: guest_misbehaving::endless_loop <- "),
        ("recurse", "trap", "backtrace: guest_misbehaving::recurse ("),
        ("grow", "memory", "memory limit"),
        ("sleep", "trap", "components cannot sleep"),
    ] {
        publisher.publish(1, &[("do", action)]);
        let _ = publisher.connection.read_kind(kind::MESSAGE);
        let prefix = format!("a call with one message failed ({kind}): ");
        let record = std::iter::from_fn(|| follower.next())
            .find(|record| record["text"].as_str().unwrap().starts_with(&prefix))
            .unwrap();
        assert!(record["text"].as_str().unwrap().contains(expected), "{record}");
        assert_eq!(record["about"], format!("{TOPIC}, subscription s"));
        assert_eq!(record["sha256"], weir.extension(CLASS).unwrap()["sha256"]);
        let id = format!(":{}:-1:0: {kind}: ", publisher.sent - 1);
        let named = std::iter::from_fn(|| follower.next())
            .find(|record| record["text"].as_str().unwrap().starts_with("failed on message "))
            .unwrap();
        assert!(
            named["text"].as_str().unwrap().contains(&id) && named["about"] == record["about"],
            "{named}"
        );
    }
}

#[test]
fn followers_are_limited_and_do_not_block_shutdown() {
    let weir = start(Form::Component);
    let unknown = weir.call("GET", "/weir/v1/extensions/demo.Unknown/logs", b"");
    assert_eq!(unknown.status, 404, "{unknown}");
    assert!(unknown.reason().contains("demo.Unknown"), "{unknown}");
    let path = format!("/weir/v1/extensions/{CLASS}/logs");
    let wrong = weir.call("GET", &format!("{path}?lines=many"), b"");
    assert_eq!(wrong.status, 400, "{wrong}");

    // None of these followers reads.
    let mut followers: Vec<Follower> =
        (0..MAX_FOLLOWERS).map(|_| Follower::new(&weir, "follow=true")).collect();
    let one_more = weir.call("GET", &format!("{path}?follow=true"), b"");
    assert_eq!(one_more.status, 503, "{one_more}");
    assert!(
        one_more.reason().contains("too many clients are following logs (the limit is 16)"),
        "{one_more}"
    );
    assert_eq!(
        weir.call("GET", &path, b"").status,
        200,
        "reading recent lines should not need a follower slot"
    );

    // One follower disconnects, and the CLI takes its slot.
    drop(followers.pop());
    let wait_for_followers = |n: u64| {
        wait::until("the expected number of followers", || match weir.metric("weir_log_followers") {
            now if now == n => Ok(()),
            now => Err(now),
        });
    };
    wait_for_followers(15);
    let command = weir.start_command(&["extension", "logs", CLASS, "-f", "-n", "0"]);
    wait_for_followers(16);
    // Keep the connection open, since messages are evaluated only for a connected consumer.
    let mut publisher = Publisher::new(&weir);
    publisher.log(1, "farewell");
    wait::until("the line to be logged", || match weir.log().iter().any(|line| line.contains("farewell")) {
        true => Ok(()),
        false => Err("not yet"),
    });
    let (_home, status) = weir.stop();
    assert!(status.success(), "{status}");
    let output = command.end();
    let record = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && record.contains("farewell"), "{output:?}");
    for mut follower in followers {
        assert_eq!(follower.next().map(|record| record["text"].clone()), Some(json!("farewell")));
        assert_eq!(follower.next(), None, "the stream should end cleanly");
    }
}

#[test]
fn component_stdout_is_logged_and_rate_limited() {
    let artifact = artifacts::read("misbehaving", Form::Component);
    let weir = Home::new().with_deadline(CLASS, "500ms").start();
    let _ = weir.register(CLASS, &artifact).ok();
    weir.bind(TOPIC, "s", CLASS, &json!({}), "deliver");
    let (mut follower, mut publisher) = (Follower::new(&weir, "follow=true&lines=0"), Publisher::new(&weir));
    publisher.publish(1, &[("do", "print")]);
    let record = follower.next().unwrap();
    assert_eq!(
        (record["text"].as_str(), record["class"].as_str()),
        (Some("told to print"), Some(CLASS)),
        "{record}"
    );
    assert_eq!(record["version"], weir.extension(CLASS).unwrap()["version"], "{record}");
    publisher.publish(1, &[("do", "print-a-part")]);
    assert_eq!(follower.next().unwrap()["text"], "told to print a part of a line");
    publisher.publish(1, &[("do", "print-for-ever")]);
    for _ in 0..3 {
        let _ = publisher.connection.read_kind(kind::MESSAGE);
    }
    wait::until("more lines to be dropped than logged", || {
        let (logged, dropped) = (lines(&weir, "logged"), lines(&weir, "dropped"));
        if dropped > logged && logged > 1 { Ok(()) } else { Err(format!("{dropped} and {logged}")) }
    });
    let deadline_labels = format!("class=\"{CLASS}\",version={},outcome=\"deadline\"", record["version"]);
    assert!(weir.metric(&format!("weir_extension_calls_total{{{deadline_labels}}}")) > 0);
}
