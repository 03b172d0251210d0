//! Conformance test for native and WebAssembly filters. For any messages, batch boundaries and poison
//! messages, a chain must give each message the outcome that the reference model gives it individually.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use weir_registry::{ClassRequests as _, Options, Registry, Source};
use weir_runtime::{Limits, run_child_task};
use weir_types::{ClassName, TopicName};

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Evaluation, Failure, Outcome};
use crate::evaluate::Worker;

const CLASS: &str = "demo.Misbehaving";

/// Upper bound on messages per case, below the threshold that opens the circuit breaker.
const MESSAGES: usize = 30;

/// The actions that a message can request from the guest: return a verdict, return an error, or crash the
/// instance.
const ACTIONS: [&str; 7] =
    ["accept", "reject", "reschedule", "error", "unknown", "panic", "panic-with-a-value"];

/// Entry point of the subprocesses that these tests start by running this binary with the argument `child`.
/// Not a test.
#[test]
fn child() {
    run_child_task();
}

/// A registry with one active artifact.
struct Fixture {
    extensions: Arc<Registry>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(file: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // A long deadline avoids spurious timeouts on a busy machine.
        let limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
        let options = Options::new(dir.path().to_owned(), limits);
        let extensions = Registry::open(options, Vec::new()).unwrap();
        extensions.register(Source::File(weir_guests::path(file))).unwrap();
        Self { extensions, _dir: dir }
    }
}

/// The reference model: returns the expected outcome of one message.
fn expected_outcome(action: &str, policy: OnFailure) -> &'static str {
    match (action, policy) {
        ("accept", _) => "accept",
        ("reject", _) => "reject",
        ("reschedule", _) => "reschedule 1ms",
        (_, OnFailure::Deliver) => "failed, delivered",
        (_, OnFailure::Withhold | OnFailure::Pause) => "failed, withheld",
        (_, OnFailure::Discard) => "failed, discarded",
    }
}

fn describe(outcome: &Outcome) -> String {
    let describe_failure = |failure: &Failure, disposition: &str| match failure {
        Failure::Failed { .. } => format!("failed, {disposition}"),
        other => format!("{other}, {disposition}"),
    };
    match outcome {
        Outcome::Accept => "accept".to_owned(),
        Outcome::Reject => "reject".to_owned(),
        Outcome::Reschedule(delay) => format!("reschedule {delay:?}"),
        Outcome::Deliver(failure) => describe_failure(failure, "delivered"),
        Outcome::Withhold(failure) => describe_failure(failure, "withheld"),
        Outcome::Discard(failure) => describe_failure(failure, "discarded"),
    }
}

/// Evaluates messages with a new chain, in batches that end at `ends`.
fn batch_outcomes(
    fixture: &Fixture,
    table: &[&'static str],
    ends: &[usize],
    policy: OnFailure,
) -> Vec<String> {
    let bindings = Bindings::new(Arc::clone(&fixture.extensions));
    let topic = TopicName::new("t").unwrap();
    let filter = FilterRef { class: ClassName::new(CLASS).unwrap(), config: None };
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters: vec![filter],
        on_failure: policy,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
    let chain = bindings.chain(&topic, "s").unwrap();
    let mut worker = Worker::default();
    let mut outcomes = Vec::new();
    let mut begin = 0;
    for end in ends.iter().copied().chain([table.len()]) {
        if end <= begin {
            continue;
        }
        let pinned = chain.pin();
        let lists: Vec<[(&str, &str); 2]> =
            table[begin..end].iter().map(|action| [("x", "y"), ("do", *action)]).collect();
        let mut messages = worker.view(&pinned);
        let first = messages.append(lists.len());
        messages.fill_properties(first, lists.iter().map(|list| &list[..]));
        match worker.evaluate(&pinned, &messages) {
            Evaluation::Completed(batch_outcomes) => outcomes.extend(batch_outcomes.iter().map(describe)),
            Evaluation::Paused(paused) => panic!("{paused}"),
        }
        worker.recycle(messages);
        begin = end;
    }
    outcomes
}

#[test]
fn native_and_wasm_match_reference_model() {
    let fixtures = ["misbehaving.so", "misbehaving.wasm"].map(Fixture::new);
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(48) };
    let tables = prop::collection::vec(select(ACTIONS.to_vec()), 1..MESSAGES);
    let cuts = prop::collection::vec(1..MESSAGES, 0..6);
    let policies = select(vec![OnFailure::Deliver, OnFailure::Withhold]);
    proptest!(config, |(table in tables, mut ends in cuts, policy in policies)| {
        ends.sort_unstable();
        ends.iter_mut().for_each(|end| *end = (*end).min(table.len()));
        let expected: Vec<&str> = table.iter().map(|action| expected_outcome(action, policy)).collect();
        for fixture in &fixtures {
            prop_assert_eq!(batch_outcomes(fixture, &table, &ends, policy), expected.clone());
        }
    });
}
