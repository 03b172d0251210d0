//! Scale tests: one poison message among a million, and one artifact bound to a thousand topics.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_registry::{Builtin, Registry, VersionIdentity};
use weir_types::{
    CallFailure, CallFailureKind, Cell, ClassName, Delay, Field, MessageFilter, Messages, TopicName, Verdict,
};

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Evaluation, Failure, Outcome};
use crate::evaluate::Worker;
use crate::workers::Workers;

const MESSAGES: i64 = 1_000_000;
const BATCH: i64 = 256;

/// Neither the first nor the last message of its batch.
const POISON: i64 = 654_321;

/// Evaluates a message by its sequence number, and traps on `POISON`.
struct Numbers;

/// Returns the expected verdict: a third each is accepted, rejected and rescheduled.
fn rule(number: i64) -> Verdict {
    match number % 3 {
        0 => Verdict::Accept,
        1 => Verdict::Reject,
        _ => Verdict::Reschedule(Delay::from_millis(7)),
    }
}

impl MessageFilter for Numbers {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        for row in rows {
            match messages.cell(*row, 0) {
                Cell::Number(POISON) => return Err(poison_trap()),
                Cell::Number(number) => verdicts.push(rule(number)),
                other => panic!("{other:?} is not a number"),
            }
        }
        Ok(())
    }
}

fn poison_trap() -> CallFailure {
    CallFailure::new(CallFailureKind::Trap, "poison message")
}

fn class() -> ClassName {
    ClassName::new("test.Numbers").unwrap()
}

/// Returns a registry with the filter. `created` counts its instances.
fn extensions(created: &Arc<AtomicUsize>) -> Arc<Registry> {
    let created = Arc::clone(created);
    Registry::with_builtins(vec![Builtin::filter(class(), vec![Field::SequenceId], move |_| {
        created.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Numbers))
    })])
}

fn bind(bindings: &Bindings, topic: &TopicName) {
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters: vec![FilterRef { class: class(), config: None }],
        on_failure: OnFailure::Withhold,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
}

#[test]
fn policy_applies_only_to_one_poison_message_in_a_million() {
    let created = Arc::new(AtomicUsize::new(0));
    let extensions = extensions(&created);
    let bindings = Bindings::new(Arc::clone(&extensions));
    let topic = TopicName::new("t").unwrap();
    bind(&bindings, &topic);
    let pinned = bindings.chain(&topic, "s").unwrap().pin();
    let mut worker = Worker::default();
    let mut withheld = Vec::new();
    for first in (0..MESSAGES).step_by(BATCH as usize) {
        let numbers = first..(first + BATCH).min(MESSAGES);
        let mut messages = worker.view(&pinned);
        for number in numbers.clone() {
            messages.row().number(&Field::SequenceId, number);
        }
        let Evaluation::Completed(outcomes) = worker.evaluate(&pinned, &messages) else {
            panic!("unexpected pause")
        };
        worker.recycle(messages);
        assert_eq!(outcomes.len() as i64, numbers.end - first);
        for (number, outcome) in numbers.zip(outcomes) {
            let is_expected = match (&outcome, rule(number)) {
                (Outcome::Accept, Verdict::Accept) | (Outcome::Reject, Verdict::Reject) => true,
                (Outcome::Reschedule(delay), Verdict::Reschedule(expected)) => *delay == expected.into(),
                _ => false,
            };
            if !is_expected {
                withheld.push((number, outcome));
            }
        }
    }
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let identity = Arc::new(VersionIdentity { version, sha256: String::new(), tables: Vec::new() });
    let failure = Failure::Failed { class: class(), identity, cause: poison_trap() };
    assert_eq!(withheld, [(POISON, Outcome::Withhold(Arc::new(failure)))]);
    let counts = extensions.info(&class()).unwrap().counts;
    let n_verdicts = counts.accepted + counts.rejected + counts.rescheduled;
    assert_eq!((counts.messages, n_verdicts, counts.failed), (1_000_000, 999_999, 1));
    // Three calls fail: the batch, the poison message on a used instance, and the poison message on a fresh
    // one.
    assert_eq!(counts.failed_calls.get("trap"), Some(&3));
    assert_eq!(
        counts.latencies.count(),
        MESSAGES.cast_unsigned().div_ceil(BATCH as u64),
        "each batch is timed once"
    );
    assert_eq!(created.load(Ordering::Relaxed), 4, "three instances were discarded");
    assert_eq!(counts.instances, 1);
}

#[tokio::test]
async fn filter_on_thousand_topics_has_one_instance_per_worker() {
    const TOPICS: usize = 1000;
    const THREADS: usize = 2;
    let created = Arc::new(AtomicUsize::new(0));
    let extensions = extensions(&created);
    let bindings = Bindings::new(Arc::clone(&extensions));
    let workers = Workers::new(THREADS);
    let mut ids = HashSet::new();
    for topic in 0..TOPICS {
        let topic = TopicName::new(&format!("t{topic}")).unwrap();
        bind(&bindings, &topic);
        let chain = bindings.chain(&topic, "s").unwrap();
        let pinned = chain.pin();
        ids.extend(pinned.filters().map(|(filter, _)| filter.as_ref().unwrap().filter.id()));
        let evaluation = workers.run(move |worker| {
            let mut messages = worker.view(&pinned);
            messages.row().number(&Field::SequenceId, 3);
            worker.evaluate(&pinned, &messages)
        });
        assert_eq!(evaluation.await, Ok(Evaluation::Completed(vec![Outcome::Accept])));
    }
    assert_eq!(ids.len(), 1, "one version with one configuration");
    assert!((1..=THREADS).contains(&created.load(Ordering::Relaxed)));
    let alive = extensions.info(&class()).unwrap().counts.instances;
    assert_eq!(alive, created.load(Ordering::Relaxed) as u64, "no instance is recreated");
    drop(workers);
    assert_eq!(
        extensions.info(&class()).unwrap().counts.instances,
        0,
        "instances are dropped with their workers"
    );
}
