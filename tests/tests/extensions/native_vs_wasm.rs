//! Conformance of native and WASM filters. Messages with random verdicts, including poison messages, are sent
//! in random batches. Each must get the result that a reference function gives it individually.

use std::collections::BTreeSet;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::pulsar::{Connection, Fields, Properties, batch_entry, kind};
use weir_tests::weir::{Home, Weir};

const CLASS: &str = "demo.Misbehaving";
const CASES: u64 = 12;

/// Messages per case, too few to open the circuit breaker.
const MESSAGES: usize = 30;

/// Failure policies and their statistics counters.
const POLICIES: [(&str, &str); 3] = [
    ("deliver", "filterBrokeDeliveredMsgCount"),
    ("withhold", "filterBrokeWithheldMsgCount"),
    ("discard", "filterBrokeDiscardedMsgCount"),
];

/// Xorshift generator with fixed seeds, so every run has the same cases.
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % n as u64).unwrap()
    }
}

/// Reference function: returns whether a message is delivered.
fn arrives(action: &str, policy: &str) -> bool {
    match action {
        "accept" => true,
        "reject" => false,
        _ => policy == "deliver",
    }
}

fn is_poison(action: &str) -> bool {
    !matches!(action, "accept" | "reject")
}

/// Receives messages until number `last` arrives and returns all numbers in order.
fn receive(connection: &mut Connection, last: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while !numbers.contains(&last) {
        let message = connection.read_kind(kind::MESSAGE);
        let text = String::from_utf8_lossy(&message.entry).into_owned();
        let found = text.split('#').skip(1).map(|rest| rest.split(';').next().unwrap().parse::<usize>());
        numbers.extend(found.map(Result::unwrap));
    }
    numbers
}

fn check_case(weir: &Weir, case: u64) {
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15 ^ (case + 1));
    let (policy, counter) = POLICIES[rng.below(POLICIES.len())];
    let topic = format!("persistent://public/default/case-{case}");
    weir.bind(&topic, "s", CLASS, &json!({}), policy);
    // Separate connections keep receipts and messages from interleaving.
    let mut producer = Connection::open(weir.pulsar);
    let mut connection = Connection::open(weir.pulsar);
    assert_eq!(producer.producer(&topic, 1, 1).kind, kind::PRODUCER_SUCCESS);
    assert_eq!(connection.subscribe(&topic, "s", 2, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 2).int(2, 1000));

    // The first message shows that the filter works. The last shows that all earlier ones have been
    // evaluated.
    let mut table = vec!["accept"];
    let poison = ["error", "panic", "panic-with-a-value", "unknown"];
    table.extend((0..MESSAGES).map(|_| match rng.below(10) {
        0..5 => "accept",
        5..8 => "reject",
        _ => poison[rng.below(poison.len())],
    }));
    table.push("accept");
    let payloads: Vec<String> = (0..table.len()).map(|number| format!("#{number};")).collect();
    let properties: Vec<[(&str, &str); 1]> = table.iter().map(|action| [("do", *action)]).collect();
    let (mut from, mut arrived) = (0, Vec::new());
    while from < table.len() {
        let longest = if from == 0 { 1 } else { 9 };
        let to = (from + 1 + rng.below(longest)).min(table.len());
        let batch: Vec<(Properties<'_>, &[u8])> =
            (from..to).map(|at| (&properties[at][..], payloads[at].as_bytes())).collect();
        let sent = producer.publish(1, from as u64, &batch_entry("p", from as u64, &batch));
        assert_eq!(sent.kind, kind::SEND_RECEIPT, "{sent:?}");
        if from == 0 {
            arrived = receive(&mut connection, 0);
        }
        from = to;
    }
    arrived.extend(receive(&mut connection, table.len() - 1));
    let expected: Vec<usize> = (0..table.len()).filter(|number| arrives(table[*number], policy)).collect();
    assert_eq!(arrived, expected, "case {case}, {policy}: {table:?}");
    let failed = table.iter().filter(|action| is_poison(action)).count() as u64;
    let rejected = table.iter().filter(|action| **action == "reject").count() as u64;
    let stats = weir.stats(&format!("public/default/case-{case}"))["subscriptions"]["s"].clone();
    assert_eq!(stats[counter], failed, "case {case}, {policy}: {stats}");
    assert_eq!(stats["filterRejectedMsgCount"], rejected, "case {case}, {policy}: {stats}");
}

fn check(form: Form) {
    let artifact = artifacts::read("misbehaving", form);
    let weir = Home::new().set("plugins.poll=100ms").with_deadline(CLASS, "60s").start();
    match form {
        Form::Component => drop(weir.register(CLASS, &artifact).ok()),
        Form::Native => {
            weir.home().install_plugin("misbehaving.so", &artifact);
            weir.wait_until_active(CLASS, &artifact);
        }
    }
    (0..CASES).for_each(|case| check_case(&weir, case));
    let kinds: BTreeSet<String> = weir.extension(CLASS).unwrap()["counts"]["broken-calls"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    let kind = if form == Form::Native { "panic" } else { "trap" };
    assert!(kinds.contains(kind), "some calls should have failed as a whole: {kinds:?}");
}

#[test]
fn component_matches_reference_for_random_batches() {
    check(Form::Component);
}

#[test]
fn library_matches_reference_for_random_batches() {
    check(Form::Native);
}
