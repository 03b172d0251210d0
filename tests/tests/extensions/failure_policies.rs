//! Failure policy matrix. One table gives the outcome for every failure mode, policy and extension form, and
//! the tests verify each cell over the wire.

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, entry, frame_with, kind};
use weir_tests::wait;
use weir_tests::weir::{Home, Weir};

use FailureMode::{Breaker, CannotLoad, InvalidResult, Missing, OnMessage};
use Outcome::{Delivered, DeliveredLate, Discarded, NotApplicable, Paused, Quarantined, Unfiltered};

const CLASS: &str = "demo.Misbehaving";
const INVALID_RESULT_CLASS: &str = "demo.AnswersBadly";
const POLICIES: [&str; 3] = ["deliver", "withhold", "discard"];

/// Failure mode of an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureMode {
    /// Fails on one message. The values are the `do` property that triggers it in a component and in a
    /// library.
    OnMessage(&'static str, &'static str),
    /// Returns an invalid result for one message.
    InvalidResult,
    /// Is registered, but can no longer be loaded.
    CannotLoad,
    /// Is not registered.
    Missing,
    /// Fails on every message of several batches, which opens the circuit breaker.
    Breaker,
}

/// Outcome for the failing message. The messages around it are unaffected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Delivered, and counted as delivered after a filter failure.
    Delivered,
    /// Delivered because the filter eventually accepted it: native code is trusted and cannot be interrupted.
    /// The missed deadline is counted and logged.
    DeliveredLate,
    /// Withheld, then quarantined after several attempts.
    Quarantined,
    /// Acknowledged, and counted as discarded.
    Discarded,
    /// Delivery pauses at the cursor with a reason, and nothing is acknowledged.
    Paused,
    /// All messages are delivered without evaluation.
    Unfiltered,
    /// The failure does not apply to this form.
    NotApplicable,
}

/// One form's part of a row: the reported failure kind, and the outcome under each of [`POLICIES`].
type Expectation = (&'static str, [Outcome; 3]);

/// Failure modes with their expected results for a component and for a library.
///
/// A library that traps, for example on an illegal instruction or a stack overflow, terminates the process,
/// which is why only trusted libraries are loaded. A library uses the host's memory, and the SDK encodes its
/// results.
const TABLE: [(FailureMode, Expectation, Expectation); 9] = [
    (OnMessage("error", "error"), ("error", MESSAGE_FAILED), ("error", MESSAGE_FAILED)),
    (OnMessage("panic", "panic"), ("trap", MESSAGE_FAILED), ("panic", MESSAGE_FAILED)),
    (OnMessage("recurse", ""), ("trap", MESSAGE_FAILED), ("", [NotApplicable; 3])),
    (OnMessage("loop", "sleep"), ("deadline", MESSAGE_FAILED), ("", [DeliveredLate; 3])),
    (OnMessage("grow", ""), ("memory", MESSAGE_FAILED), ("", [NotApplicable; 3])),
    (InvalidResult, ("bad-answer", MESSAGE_FAILED), ("", [NotApplicable; 3])),
    (CannotLoad, ("", FILTER_UNAVAILABLE), ("", FILTER_UNAVAILABLE)),
    (Missing, ("", FILTER_UNAVAILABLE), ("", FILTER_UNAVAILABLE)),
    (Breaker, ("trap", FILTER_UNAVAILABLE), ("panic", FILTER_UNAVAILABLE)),
];

/// Outcomes when the filter fails on one message.
const MESSAGE_FAILED: [Outcome; 3] = [Delivered, Quarantined, Discarded];

/// Outcomes when no filter is available.
const FILTER_UNAVAILABLE: [Outcome; 3] = [Unfiltered, Paused, Paused];

fn topic_of(n: usize, policy: &str) -> String {
    format!("persistent://public/default/cell-{n}-{policy}")
}

/// One cell of the matrix, with its own topic, producer and consumer.
struct Cell<'w> {
    weir: &'w Weir,
    label: String,
    short: String,
    producer: Connection,
    consumer: Connection,
    sent: u64,
}

impl<'w> Cell<'w> {
    fn new(weir: &'w Weir, n: usize, class: &str, policy: &str, label: String) -> Self {
        weir.bind(&topic_of(n, policy), "s", class, &Value::Null, policy);
        Self::open(weir, n, policy, label)
    }

    /// Opens the cell for a topic that is already bound.
    fn open(weir: &'w Weir, n: usize, policy: &str, label: String) -> Self {
        let topic = topic_of(n, policy);
        let [mut producer, mut consumer] = [(); 2].map(|()| Connection::open(weir.pulsar));
        assert_eq!(producer.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
        assert_eq!(consumer.subscribe(&topic, "s", 2, 2).kind, kind::SUCCESS);
        let short = topic.replace("persistent://", "");
        Self { weir, label, short, producer, consumer, sent: 0 }
    }

    fn start_delivery(&mut self) {
        self.consumer.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));
    }

    fn publish(&mut self, action: &str) {
        self.publish_sized(action, 0);
    }

    fn publish_sized(&mut self, action: &str, bytes: usize) {
        let payload = format!("{}#{}", "x".repeat(bytes), self.sent);
        let sent = entry("p", self.sent, &[("do", action), ("ms", "1500")], payload.as_bytes());
        let body = Fields::new().int(1, 1).int(2, self.sent);
        self.producer.write(&frame_with(kind::SEND, body, &sent));
        let receipt = self.producer.read();
        assert_eq!(receipt.kind, kind::SEND_RECEIPT, "{}: {receipt:?}", self.label);
        self.sent += 1;
    }

    /// Receives and acknowledges `count` messages and returns their numbers.
    fn receive(&mut self, count: usize) -> Vec<u64> {
        let mut numbers = Vec::new();
        while numbers.len() < count {
            let message = self.consumer.read_kind(kind::MESSAGE);
            let text = String::from_utf8_lossy(&message.entry).into_owned();
            numbers.push(text.rsplit('#').next().and_then(|number| number.parse().ok()).unwrap());
            let id = message.body.message(2).expect("the message has an ID");
            let id = Fields::new().int(1, id.int(1).unwrap()).int(2, id.int(2).unwrap()).done();
            self.consumer.send(kind::ACK, Fields::new().int(1, 2).int(2, 0).bytes(3, id));
        }
        numbers
    }

    fn until(&self, label: &str, condition: impl Fn(&Value) -> bool) -> Value {
        wait::until(&format!("{}: {label}", self.label), || {
            let stats = self.weir.stats(&self.short)["subscriptions"]["s"].clone();
            if condition(&stats) { Ok(stats) } else { Err(stats) }
        })
    }

    /// Checks one failing message among messages that the filter accepts and filters out.
    fn check_one(&mut self, action: &str, kind: &str, outcome: Outcome) {
        self.start_delivery();
        // The filter must succeed once first; otherwise weir would not discard any message because of it.
        self.publish("accept");
        assert_eq!(self.receive(1), [0], "{}", self.label);
        for next_action in [action, "accept", "reject", "accept"] {
            // The filter with invalid results cannot filter out messages, so send `accept` instead.
            self.publish(if kind == "bad-answer" && next_action == "reject" {
                "accept"
            } else {
                next_action
            });
        }
        let rejected = u64::from(kind != "bad-answer");
        let is_delivered = matches!(outcome, Delivered | DeliveredLate);
        let expected: Vec<u64> =
            (1..=4).filter(|n| (*n != 1 || is_delivered) && (*n != 3 || rejected == 0)).collect();
        assert_eq!(self.receive(expected.len()), expected, "{}", self.label);
        let quarantined = u64::from(outcome == Quarantined);
        let stats = self.until("the backlog to reach 0", |stats| {
            stats["msgBacklog"] == 0 && stats["quarantinedMsgNow"] == quarantined
        });
        assert_eq!(stats["filterRejectedMsgCount"], rejected, "{}: filtered out: {stats}", self.label);
        for (counter, counted_for) in [
            ("filterBrokeDeliveredMsgCount", Delivered),
            ("filterBrokeWithheldMsgCount", Quarantined),
            ("filterQuarantinedMsgCount", Quarantined),
            ("filterBrokeDiscardedMsgCount", Discarded),
        ] {
            assert_eq!(
                stats[counter],
                u64::from(outcome == counted_for),
                "{}: failed: {counter} in {stats}",
                self.label
            );
        }
        if outcome == Quarantined {
            let topic = format!("persistent://{}", self.short).replace("://", "%3A%2F%2F");
            let page = self.weir.get(&format!("/weir/v1/quarantine?topic={topic}"));
            let one = &page["messages"][0];
            assert_eq!((&one["kind"], &one["times"]), (&json!(kind), &json!(3)), "{}: {page}", self.label);
        }
    }

    /// Checks the outcome when no filter is available. The pause reason must contain all of `reason_parts`.
    fn check_all(&mut self, actions: &[&str], reason_parts: &[&str], outcome: Outcome) {
        for action in actions {
            // Large messages limit a read to about ten, and the circuit breaker opens only after several
            // batches.
            self.publish_sized(action, 100_000);
        }
        // Behind a slow publisher, the first message could use up its attempts before the breaker opens.
        self.start_delivery();
        if outcome == Unfiltered {
            let all: Vec<u64> = (0..actions.len() as u64).collect();
            assert_eq!(self.receive(actions.len()), all, "{}", self.label);
            self.until("the backlog to reach 0", |stats| stats["msgBacklog"] == 0);
            return;
        }
        // The first failures pause the subscription too, before they have opened the circuit breaker.
        let stats = self.until("delivery to pause", |stats| {
            stats["paused"].is_object() && stats["paused"]["code"] != "waiting-message"
        });
        let reason = stats["paused"]["reason"].as_str().unwrap_or_default();
        assert!(reason_parts.iter().all(|part| reason.contains(part)), "{}: {reason}", self.label);
        let (backlog, discarded) = (&stats["msgBacklog"], &stats["filterBrokeDiscardedMsgCount"]);
        assert_eq!(
            (backlog, discarded),
            (&json!(actions.len()), &json!(0)),
            "{}: the backlog should remain: {stats}",
            self.label
        );
        assert_eq!(stats["quarantinedMsgNow"], 0, "{}: no attempt should be counted: {stats}", self.label);
    }
}

fn check(form: Form) {
    let artifact = artifacts::read("misbehaving", form);
    let home = Home::new()
        .with_own_code_cache()
        .set("plugins.poll=100ms")
        .set("plugins.trial-messages=0")
        // A longer deadline allows for a busy machine.
        .with_deadline(CLASS, "500ms")
        .set("broker.withhold-initial-backoff=2s")
        .set("broker.withhold-max-backoff=2s")
        .set("broker.quarantine-after=3");
    let weir = home.start();
    match form {
        Form::Component => drop(weir.register(CLASS, &artifact).ok()),
        Form::Native => {
            weir.home().install_plugin("misbehaving.so", &artifact);
            weir.wait_until_active(CLASS, &artifact);
        }
    }
    let _ =
        weir.register(INVALID_RESULT_CLASS, &artifacts::returning_extra_verdicts(INVALID_RESULT_CLASS)).ok();
    let row = |n: usize| {
        let (mode, component, library) = TABLE[n];
        let (kind, outcome) = if form == Form::Component { component } else { library };
        (mode, kind, outcome)
    };
    // Run each cell on its own thread, since they spend most of their time in backoffs.
    let check_cells = |weir: &Weir, is_wanted: fn(FailureMode) -> bool| {
        std::thread::scope(|scope| {
            for n in (0..TABLE.len()).filter(|n| is_wanted(row(*n).0)) {
                for (policy, outcome) in
                    POLICIES.into_iter().zip(row(n).2).filter(|(_, outcome)| *outcome != NotApplicable)
                {
                    let (mode, kind, _) = row(n);
                    let label = format!("{form:?}, {mode:?}, {policy}, {outcome:?}");
                    scope.spawn(move || match mode {
                        OnMessage(component, library) => {
                            let action = if form == Form::Component { component } else { library };
                            Cell::new(weir, n, CLASS, policy, label).check_one(action, kind, outcome);
                        }
                        InvalidResult => {
                            Cell::new(weir, n, INVALID_RESULT_CLASS, policy, label)
                                .check_one("bad", kind, outcome);
                        }
                        Missing => {
                            let mut cell = Cell::new(weir, n, "demo.Missing", policy, label);
                            cell.check_all(&["accept", "reject"], &["demo.Missing"], outcome);
                        }
                        Breaker => {
                            let mut cell = Cell::new(weir, n, CLASS, policy, label);
                            let reason_parts = [CLASS, "fails on every message", kind];
                            cell.check_all(&["panic"; 45], &reason_parts, outcome);
                        }
                        CannotLoad => unreachable!("this row is tested separately"),
                    });
                }
            }
        });
    };
    check_cells(&weir, |mode| !matches!(mode, CannotLoad | Breaker));
    let counts = weir.extension(CLASS).unwrap()["counts"].clone();
    let (failed, rejected) = (counts["broke"].as_u64(), counts["rejected"].as_u64());
    assert!(
        failed >= Some(6) && rejected >= Some(9),
        "filtered-out and failed messages should be counted separately: {counts}"
    );
    let is_late = TABLE.into_iter().any(|(_, component, library)| {
        let (_, outcome) = if form == Form::Component { component } else { library };
        outcome.contains(&DeliveredLate)
    });
    assert_eq!(
        counts["late-calls"].as_u64() >= Some(3),
        is_late,
        "missed deadlines should be counted: {counts}"
    );
    let logged = weir.log().iter().any(|line| line.contains("native filter exceeded its deadline"));
    assert_eq!(logged, is_late);
    let kinds: Vec<&str> = counts["broken-calls"].as_object().unwrap().keys().map(String::as_str).collect();
    for (n, (mode, ..)) in TABLE.into_iter().enumerate() {
        let kind = row(n).1;
        let is_call = matches!(mode, OnMessage(action, _) if action != "error") && !kind.is_empty();
        assert!(!is_call || kinds.contains(&kind), "{kind} should have its own counter: {counts}");
    }

    // Only first attempts open a breaker. On a busy machine, quick retries would crowd them out, and end in the quarantine.
    let weir =
        weir.kill().set("broker.withhold-initial-backoff=5m").set("broker.withhold-max-backoff=5m").start();
    check_cells(&weir, |mode| mode == Breaker);

    // Bind the class while it is usable, then make it unloadable.
    let n = TABLE.iter().position(|(mode, ..)| *mode == CannotLoad).unwrap();
    for policy in POLICIES {
        weir.bind(&topic_of(n, policy), "s", CLASS, &Value::Null, policy);
    }
    let weir = match form {
        Form::Component => {
            let home = weir.kill();
            let artifacts = home.data().join("extensions/artifacts");
            let sha256 = sha256_of(&artifacts, &artifact);
            std::fs::write(artifacts.join(sha256), b"damaged").unwrap();
            std::fs::remove_dir_all(home.data().join("extensions/compiled")).ok();
            home.start()
        }
        Form::Native => {
            let empty_allowlist = format!("plugins.native-sha256=['{}']", "0".repeat(64));
            weir.kill().set(&empty_allowlist).start()
        }
    };
    for (policy, outcome) in POLICIES.into_iter().zip(row(n).2) {
        let label = format!("{form:?}, CannotLoad, {policy}, {outcome:?}");
        Cell::open(&weir, n, policy, label).check_all(&["accept", "reject"], &[CLASS], outcome);
    }
}

/// Returns the name, a SHA-256 digest, of the stored file with this content.
fn sha256_of(directory: &std::path::Path, artifact: &[u8]) -> String {
    let files = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let mut same = files.filter(|file| std::fs::read(file).unwrap() == artifact);
    same.next().unwrap().file_name().unwrap().to_string_lossy().into_owned()
}

#[test]
fn component_failures_follow_each_policy() {
    check(Form::Component);
}

#[test]
fn library_failures_follow_each_policy() {
    check(Form::Native);
}
