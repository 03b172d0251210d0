//! Shadow mode tests: a candidate's verdicts are compared with the active version's and have no other effect.

use std::sync::atomic::AtomicBool;
use std::time::Instant;

use proptest::prelude::*;
use serde_json::json;
use weir_model::{FailureKind, VerdictDifference};
use weir_registry::Builtin;
use weir_types::{CallFailure, CallFailureKind, Cell, Delay, MessageFilter, Row, TopicName, Verdict};

use super::*;
use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Evaluation, Outcome, Pinned};
use crate::evaluate::Worker;

/// Far longer than any of these tests takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A scripted version's action for one message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Accept,
    Reject,
    Later(u32),
    Error,
    Trap,
}
use Action::{Accept, Error, Later, Reject, Trap};

/// Applies the action at the index given by the message's sequence number, and accepts if there is none.
struct Scripted(Arc<Vec<Action>>);

impl MessageFilter for Scripted {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        for row in rows {
            let Cell::Number(n) = messages.cell(*row, 0) else { panic!("the view has no sequence number") };
            verdicts.push(match self.0.get(usize::try_from(n).unwrap()) {
                None | Some(Accept) => Verdict::Accept,
                Some(Reject) => Verdict::Reject,
                Some(Later(millis)) => Verdict::Reschedule(Delay::from_millis(*millis)),
                Some(Error) => Verdict::Failed,
                Some(Trap) => {
                    return Err(CallFailure::new(CallFailureKind::Trap, "boom"));
                }
            });
        }
        Ok(())
    }
}

fn class() -> ClassName {
    ClassName::new("test.F").unwrap()
}

fn builtin(version: &str, actions: Vec<Action>) -> Builtin {
    let actions = Arc::new(actions);
    let new = move |_: &Value| Ok(Box::new(Scripted(Arc::clone(&actions))) as Box<dyn MessageFilter>);
    Builtin::filter(class(), vec![Field::SequenceId], new).with_version(version)
}

/// One entry of numbered messages.
struct Numbers {
    numbers: Vec<i64>,
    decodable: AtomicBool,
}

impl Viewable for Numbers {
    fn bytes(&self) -> usize {
        self.numbers.len()
    }

    fn view(&self, fields: &Arc<[Field]>, evaluate: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
        if !self.decodable.load(Ordering::Relaxed) {
            return Err("cannot decode".to_owned());
        }
        let mut messages = Messages::new(Arc::clone(fields));
        self.numbers.iter().for_each(|n| fill(messages.row(), *n));
        evaluate(&messages);
        Ok(())
    }

    fn location(&self, row: u32) -> MessageLocation {
        let id = self.numbers[row as usize].to_string();
        MessageLocation { topic: "t".to_owned(), subscription: Some("s".to_owned()), id }
    }
}

fn fill(mut row: Row<'_, '_>, n: i64) {
    row.number(&Field::SequenceId, n);
}

struct Fixture {
    extensions: Arc<Registry>,
    bindings: Bindings,
    worker: Worker,
}

impl Fixture {
    /// Creates a fixture with the given CPU budget for candidates. The test adds the candidate.
    fn new(actions: Vec<Action>, cpu_ppm: u32, on_failure: OnFailure) -> Self {
        let extensions = Registry::with_builtins(vec![builtin("1", actions)]);
        let bindings = Bindings::with_shadows(Shadows::new(Arc::clone(&extensions), cpu_ppm));
        let binding = Binding {
            target: Target::Topic(TopicName::new("t").unwrap()),
            subscription: None,
            filters: vec![FilterRef { class: class(), config: None }],
            on_failure,
            all_consumers: false,
            required: None,
            except_roles: Vec::new(),
            copies_in: Vec::new(),
            no_copies_in: Vec::new(),
            sees: None,
            origin: Origin::Rest,
        };
        bindings.put(binding, []).unwrap();
        Self { extensions, bindings, worker: Worker::default() }
    }

    fn with_candidate(actions: Vec<Action>, candidate: Vec<Action>) -> Self {
        let fixture = Self::new(actions, 1_000_000, OnFailure::Withhold);
        fixture.extensions.put_built_in_candidate(builtin("2", candidate));
        fixture
    }

    fn pin(&self) -> Pinned {
        self.bindings.chain(&TopicName::new("t").unwrap(), "s").unwrap().pin()
    }

    /// Evaluates messages with these numbers and offers them to the candidate, as the broker does.
    fn evaluate(&mut self, numbers: impl IntoIterator<Item = i64>) -> Vec<Outcome> {
        let numbers = Numbers { numbers: numbers.into_iter().collect(), decodable: AtomicBool::new(true) };
        self.evaluate_entry(Arc::new(numbers))
    }

    fn evaluate_entry(&mut self, numbers: Arc<Numbers>) -> Vec<Outcome> {
        let pinned = self.pin();
        let mut messages = self.worker.view(&pinned);
        numbers.numbers.iter().for_each(|n| fill(messages.row(), *n));
        let evaluation = self.worker.evaluate(&pinned, &messages);
        self.worker.recycle(messages);
        let numbers: Arc<dyn Viewable + Send + Sync> = numbers;
        self.worker.shadow_batches().into_iter().for_each(|batch| batch.offer(&numbers));
        match evaluation {
            Evaluation::Completed(outcomes) => outcomes,
            Evaluation::Paused(paused) => panic!("{paused}"),
        }
    }

    /// Waits until the comparison satisfies `condition`, and returns it.
    #[track_caller]
    fn diff(&self, condition: impl Fn(&Diff) -> bool) -> Diff {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let diff = self.bindings.shadows().diff(&class()).expect("the class has a candidate");
            if condition(&diff) {
                return diff;
            }
            assert!(Instant::now() < deadline, "timed out waiting for the comparison: {diff:#?}");
            std::thread::yield_now();
        }
    }
}

fn difference_count(active: &str, candidate: &str, messages: u64) -> VerdictDifference {
    VerdictDifference { in_force: active.to_owned(), candidate: candidate.to_owned(), messages }
}

#[test]
fn diff_reports_agreements_and_differences() {
    let actions = vec![Accept, Accept, Reject, Later(5), Later(5), Error, Accept];
    let shadow = vec![Accept, Reject, Reject, Later(5), Later(9), Error, Later(1)];
    let mut fixture = Fixture::with_candidate(actions, shadow);
    fixture.evaluate(0..7);
    let diff = fixture.diff(|diff| diff.messages == 7);
    assert_eq!((diff.in_force.version.as_str(), diff.candidate.version.as_str()), ("1", "2"));
    assert_eq!((diff.agreements, diff.skipped, diff.unreached), (4, 0, 0));
    let expected = [
        difference_count("accept", "reject", 1),
        difference_count("accept", "reschedule", 1),
        difference_count("reschedule", "reschedule", 1),
    ];
    assert_eq!(diff.differences, expected);
    let last: Vec<_> = diff
        .last
        .iter()
        .map(|d| (d.id.as_str(), d.topic.as_str(), d.in_force.as_str(), d.candidate.as_str()))
        .collect();
    let expected = [
        ("1", "t", "accept", "reject"),
        ("4", "t", "reschedule in 5 ms", "reschedule in 9 ms"),
        ("6", "t", "accept", "reschedule in 1 ms"),
    ];
    assert_eq!(last, expected);
    assert_eq!(diff.failures.len(), 1);
    assert!(diff.in_force_cost.mean_ns > 0 && diff.candidate_cost.p99_ns > 0, "{diff:?}");
    assert_eq!(diff.state, "judging");
}

#[test]
fn candidate_failure_is_reported_and_other_messages_are_compared() {
    let mut shadow = vec![Accept; 200];
    (shadow[7], shadow[131]) = (Trap, Reject);
    let mut fixture = Fixture::with_candidate(vec![], shadow);
    let outcomes = fixture.evaluate(0..200);
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Accept));
    let diff = fixture.diff(|diff| diff.messages == 200);
    assert_eq!(
        diff.differences,
        [difference_count("accept", "broke", 1), difference_count("accept", "reject", 1)]
    );
    let failure = FailureKind { kind: "trap".to_owned(), messages: 1, last_reason: "boom".to_owned() };
    assert_eq!(diff.failures, [failure]);
    assert_eq!((diff.last[0].id.as_str(), diff.last[0].reason.as_deref()), ("7", Some("trap: boom")));
    let counts = fixture.extensions.info(&class()).unwrap().counts;
    assert_eq!(
        (counts.messages, counts.failed, counts.calls),
        (200, 0, 1),
        "candidate calls do not affect the metrics"
    );
}

#[test]
fn candidate_failing_on_every_message_is_stopped() {
    let mut fixture = Fixture::with_candidate(vec![], vec![Trap; 400]);
    for first in (0..400).step_by(50) {
        let outcomes = fixture.evaluate(first..first + 50);
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Accept));
    }
    let diff = fixture.diff(|diff| diff.state != "judging");
    assert_eq!(
        diff.state,
        "stopped: the candidate returned no verdict for 100 of 100 messages; last failure: trap: boom"
    );
    assert_eq!(diff.messages, 100);
    assert!(
        fixture.bindings.shadows().handle_for(&class(), None).is_none(),
        "a stopped candidate is not called"
    );
    fixture.evaluate(0..10);
    assert_eq!(fixture.diff(|_| true).messages, 100);
}

/// Returns a filter that rejects every message if its configuration has `reject` set.
fn configurable(version: &str) -> Builtin {
    let new = |config: &Value| {
        let act = if config["reject"] == json!(true) { Reject } else { Accept };
        Ok(Box::new(Scripted(Arc::new(vec![act; 10]))) as Box<dyn MessageFilter>)
    };
    Builtin::filter(class(), vec![Field::SequenceId], new).with_version(version)
}

#[test]
fn candidate_uses_the_configuration_it_would_have_when_active() {
    let mut fixture = Fixture::new(vec![], 1_000_000, OnFailure::Withhold);
    fixture.extensions.put_builtin(configurable("1"));
    fixture.extensions.put_built_in_candidate(configurable("2"));
    fixture.evaluate(0..3);
    assert_eq!(fixture.diff(|diff| diff.messages == 3).agreements, 3, "class configuration");
    let binding = Binding {
        target: Target::Topic(TopicName::new("t").unwrap()),
        subscription: None,
        filters: vec![FilterRef { class: class(), config: Some(json!({ "reject": true })) }],
        on_failure: OnFailure::Withhold,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    fixture.bindings.put(binding, []).unwrap();
    assert_eq!(fixture.evaluate(0..3), vec![Outcome::Reject; 3]);
    assert_eq!(fixture.diff(|diff| diff.messages == 6).agreements, 6, "binding configuration");
}

#[test]
fn zero_cpu_budget_skips_all_messages() {
    let mut fixture = Fixture::new(vec![], 0, OnFailure::Withhold);
    fixture.extensions.put_built_in_candidate(builtin("2", vec![Reject; 10]));
    fixture.evaluate(0..10);
    let diff = fixture.diff(|_| true);
    assert_eq!((diff.messages, diff.skipped), (0, 10));
}

#[test]
fn hung_candidate_does_not_block_delivery() {
    struct Hangs(Receiver<()>);
    impl MessageFilter for Hangs {
        fn evaluate(
            &mut self,
            _: &Messages<'_>,
            rows: &[u32],
            verdicts: &mut Vec<Verdict>,
        ) -> Result<(), CallFailure> {
            // Blocks until the test releases it.
            let _released = self.0.recv();
            verdicts.extend(rows.iter().map(|_| Verdict::Accept));
            Ok(())
        }
    }
    let mut fixture = Fixture::new(vec![], 1_000_000, OnFailure::Withhold);
    let (release, held) = bounded::<()>(0);
    let new = move |_: &Value| Ok(Box::new(Hangs(held.clone())) as Box<dyn MessageFilter>);
    fixture.extensions.put_built_in_candidate(Builtin::filter(class(), vec![Field::SequenceId], new));
    const BATCHES: u64 = MAX_QUEUED_BATCHES as u64 + 20;
    for _ in 0..BATCHES {
        assert_eq!(fixture.evaluate(0..3), vec![Outcome::Accept; 3]);
    }
    // One batch is being evaluated and the queue is full.
    let diff = fixture.diff(|diff| diff.skipped >= (BATCHES - MAX_QUEUED_BATCHES as u64 - 1) * 3);
    assert!(diff.skipped <= (BATCHES - MAX_QUEUED_BATCHES as u64) * 3, "{diff:?}");
    drop(release);
    let evaluated = BATCHES * 3 - diff.skipped;
    assert_eq!(fixture.diff(|diff| diff.messages == evaluated).agreements, evaluated);
}

#[test]
fn queue_is_bounded_by_bytes() {
    struct Large;
    impl Viewable for Large {
        fn bytes(&self) -> usize {
            MAX_QUEUED_BYTES
        }
        fn view(&self, _: &Arc<[Field]>, _: &mut dyn FnMut(&Messages<'_>)) -> Result<(), String> {
            Err("cannot decode".to_owned())
        }
        fn location(&self, _: u32) -> MessageLocation {
            unreachable!()
        }
    }
    let fixture = Fixture::with_candidate(vec![], vec![]);
    let shadow = fixture.bindings.shadows().handle_for(&class(), None).unwrap();
    shadow.shadow.queued_bytes.fetch_add(MAX_QUEUED_BYTES, Ordering::Relaxed);
    let record = || {
        shadow.record(
            (&Rewrites::default(), false),
            &[0, 1, 2, 3],
            &[const { RowResult::Accept }; 4],
            Duration::ZERO,
        )
    };
    assert!(record().is_none());
    assert_eq!(fixture.diff(|_| true).skipped, 4);
    shadow.shadow.queued_bytes.fetch_sub(MAX_QUEUED_BYTES, Ordering::Relaxed);
    let batch = record().expect("the queue has capacity again");
    let large: Arc<dyn Viewable + Send + Sync> = Arc::new(Large);
    batch.offer(&large);
    assert_eq!(
        fixture.diff(|diff| diff.unreached == 4).messages,
        0,
        "undecodable messages count as not evaluated"
    );
}

#[test]
fn new_candidate_resets_comparison() {
    let mut fixture = Fixture::with_candidate(vec![], vec![Reject; 10]);
    fixture.evaluate(0..10);
    fixture.diff(|diff| diff.messages == 10);
    let shadow = fixture.bindings.shadows().handle_for(&class(), None).unwrap().shadow;
    fixture.extensions.put_built_in_candidate(builtin("3", vec![Accept; 10]));
    assert!(shadow.ended.load(Ordering::Relaxed), "the previous candidate's thread ends");
    assert_eq!(fixture.diff(|_| true).messages, 0);
    fixture.evaluate(0..10);
    let diff = fixture.diff(|diff| diff.messages == 10);
    assert_eq!((diff.candidate.version.as_str(), diff.agreements), ("3", 10));
    assert_eq!(fixture.bindings.shadows().running.load(Ordering::Relaxed), 1);
    drop(shadow);
}

#[test]
fn replay_compares_stored_messages() {
    let actions = vec![Accept, Reject, Later(3), Error, Trap, Accept, Accept];
    let shadow = vec![Accept, Accept, Later(3), Accept, Trap, Trap, Reject];
    let fixture = Fixture::with_candidate(actions, shadow);
    let candidate = fixture.extensions.candidate(&class()).unwrap();
    let mut replay = ShadowReplay::new(&fixture.extensions, candidate, None, 1_000_000).unwrap();
    let numbers = Numbers { numbers: (0..9).collect(), decodable: AtomicBool::new(true) };
    let differences = replay.evaluate(&numbers, 7, Instant::now()).unwrap();
    let ids: Vec<_> = differences.iter().map(|difference| difference.id.as_str()).collect();
    assert_eq!(ids, ["1", "3", "5", "6"]);
    let diff = replay.diff();
    assert_eq!((diff.messages, diff.agreements), (7, 3), "rows beyond the limit are not evaluated");
    let counts = fixture.extensions.info(&class()).unwrap().counts;
    assert_eq!(
        (counts.calls, counts.messages),
        (0, 0),
        "a replay does not affect the active version's metrics"
    );
    numbers.decodable.store(false, Ordering::Relaxed);
    assert_eq!(replay.evaluate(&numbers, 7, Instant::now()).unwrap_err(), "cannot decode");
}

fn act() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => Just(Accept),
        2 => Just(Reject),
        1 => (0..3u32).prop_map(Later),
        1 => Just(Error),
        1 => Just(Trap),
    ]
}

fn verdict_name(act: Action) -> &'static str {
    match act {
        Accept => "accept",
        Reject => "reject",
        Later(_) => "reschedule",
        Error | Trap => "broke",
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any verdicts and batch boundaries, the active version decides as it would without a candidate, and
    /// the diff equals a message-by-message comparison.
    #[test]
    fn shadow_has_no_effect_and_matches_reference_comparison(
        actions in proptest::collection::vec((act(), act()), 1..60),
        batches in proptest::collection::vec(1..20usize, 1..60),
    ) {
        let (active, shadow): (Vec<Action>, Vec<Action>) = actions.iter().copied().unzip();
        // With this policy, a filter that fails on every message does not pause delivery.
        let mut alone = Fixture::new(active.clone(), 1_000_000, OnFailure::Deliver);
        let mut both = Fixture::new(active, 1_000_000, OnFailure::Deliver);
        both.extensions.put_built_in_candidate(builtin("2", shadow));
        let mut first = 0;
        let n = i64::try_from(actions.len()).unwrap();
        for batch in batches {
            let numbers = first..n.min(first + i64::try_from(batch).unwrap());
            prop_assert_eq!(alone.evaluate(numbers.clone()), both.evaluate(numbers.clone()));
            first = numbers.end;
        }
        let evaluated = &actions[..usize::try_from(first).unwrap()];
        let diff = both.diff(|diff| diff.messages == evaluated.len() as u64 || diff.state != "judging");
        prop_assume!(diff.state == "judging");
        let same = |(one, other): &&(Action, Action)| {
            verdict_name(*one) == verdict_name(*other) && (verdict_name(*one) != "reschedule" || one == other)
        };
        prop_assert_eq!(diff.agreements, evaluated.iter().filter(same).count() as u64);
        let ids: Vec<String> =
            (0..).zip(evaluated).filter(|(_, actions)| !same(actions)).map(|(n, _): (usize, _)| n.to_string()).collect();
        let named: Vec<String> = diff.last.iter().map(|difference| difference.id.clone()).collect();
        prop_assert_eq!(named, ids);
        let counts = |fixture: &Fixture| {
            let counts = fixture.extensions.info(&class()).unwrap().counts;
            (counts.calls, counts.messages, counts.accepted, counts.failed, counts.failed_calls)
        };
        prop_assert_eq!(counts(&alone), counts(&both));
    }
}
