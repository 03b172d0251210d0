mod conformance;
mod copies;
mod redaction;
mod scale;
mod slow_filters;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use weir_registry::{Builtin, Registry, TrialRule, VersionIdentity};
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Delay, Field, Kind, MessageFilter, TopicName, Verdict,
};

use super::*;
use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Chain, Failure, Outcome, PauseReason};

/// A scripted filter's action for one message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Accept,
    Reject,
    Later,
    /// Returns an error for the message.
    Err,
    /// Fails the whole call.
    Trap,
    Panic,
    /// Omits the verdict.
    Forget,
}
use Action::{Accept, Err as Error, Forget, Later, Panic, Reject, Trap};

/// The actions of every filter for the current batch, and a record of the calls.
#[derive(Default)]
struct Script {
    /// Indexed by filter, then row.
    actions: Mutex<Vec<Vec<Action>>>,
    /// Filter and rows of each call.
    calls: Mutex<Vec<(usize, Vec<u32>)>>,
    instances: AtomicUsize,
}

struct Scripted {
    script: Arc<Script>,
    filter: usize,
    /// Number of messages that an instance can evaluate before it fails.
    capacity: usize,
}

impl MessageFilter for Scripted {
    fn evaluate(
        &mut self,
        _: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        self.script.calls.lock().push((self.filter, rows.to_vec()));
        for row in rows {
            let Some(left) = self.capacity.checked_sub(1) else {
                return Err(call_failure(CallFailureKind::Memory));
            };
            self.capacity = left;
            let action = self.script.actions.lock()[self.filter][*row as usize];
            verdicts.push(match action {
                Accept => Verdict::Accept,
                Reject => Verdict::Reject,
                Later => Verdict::Reschedule(Delay::from_millis(7)),
                Error => Verdict::Failed,
                Trap => return Err(call_failure(CallFailureKind::Trap)),
                Panic => panic!("boom"),
                Forget => continue,
            });
        }
        Ok(())
    }
}

fn call_failure(kind: CallFailureKind) -> CallFailure {
    CallFailure::new(kind, "scripted failure")
}

struct Fixture {
    script: Arc<Script>,
    extensions: Arc<Registry>,
    chain: Arc<Chain>,
    /// Keeps the binding alive.
    _bindings: Bindings,
    worker: Worker,
}

fn class(filter: usize) -> ClassName {
    ClassName::new(&format!("test.F{filter}")).unwrap()
}

fn builtin(script: &Arc<Script>, filter: usize, capacity: usize) -> Builtin {
    let script = Arc::clone(script);
    let fields = vec![Field::Key, Field::Property(format!("p{filter}").into())];
    Builtin::filter(class(filter), fields, move |_| {
        script.instances.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Scripted { script: Arc::clone(&script), filter, capacity }))
    })
}

/// Creates a fixture with a chain of registered filters.
fn fixture(policy: OnFailure, filters: usize, capacity: usize) -> Fixture {
    let script = Arc::new(Script::default());
    let extensions = Registry::with_builtins((0..filters).map(|f| builtin(&script, f, capacity)).collect());
    let bindings = Bindings::new(Arc::clone(&extensions));
    let topic = TopicName::new("t").unwrap();
    let filters = (0..filters).map(|f| FilterRef { class: class(f), config: None }).collect();
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters,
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
    Fixture { script, extensions, chain, _bindings: bindings, worker: Worker::default() }
}

impl Fixture {
    /// Evaluates one batch. `actions` is indexed by filter, then message.
    fn evaluate(&mut self, actions: &[&[Action]]) -> Evaluation {
        self.evaluate_at(actions, Instant::now())
    }

    fn evaluate_at(&mut self, actions: &[&[Action]], now: Instant) -> Evaluation {
        let pinned = self.chain.pin_at(now);
        *self.script.actions.lock() = actions.iter().map(|actions| actions.to_vec()).collect();
        let mut messages = Messages::new(Arc::clone(pinned.reads()));
        for _ in actions[0] {
            messages.row();
        }
        self.worker.evaluate_at(&pinned, &messages, 0, Pass::Whole, now).unwrap_or_else(Evaluation::Paused)
    }

    fn calls(&self) -> Vec<(usize, Vec<u32>)> {
        std::mem::take(&mut *self.script.calls.lock())
    }
}

fn failure(filter: usize, action: Action) -> Arc<Failure> {
    failure_of(env!("CARGO_PKG_VERSION"), filter, action)
}

fn failure_of(version: &str, filter: usize, action: Action) -> Arc<Failure> {
    let cause = match action {
        Error => CallFailure::new(CallFailureKind::Error, "the filter returned an error without a reason"),
        Panic => CallFailure::new(CallFailureKind::Panic, "boom"),
        Forget => CallFailure::new(
            CallFailureKind::InvalidResponse,
            "the filter returned 0 verdicts for 1 messages",
        ),
        _ => call_failure(CallFailureKind::Trap),
    };
    let identity =
        Arc::new(VersionIdentity { version: version.to_owned(), sha256: String::new(), tables: Vec::new() });
    Arc::new(Failure::Failed { class: class(filter), identity, cause })
}

/// The reference model: returns the outcome of one message without batching.
fn expected_outcome(policy: OnFailure, actions: impl IntoIterator<Item = Action>) -> Outcome {
    let mut outcome = Outcome::Accept;
    for (filter, action) in actions.into_iter().enumerate() {
        match (action, policy) {
            (Accept, _) => {}
            (Reject, _) => return Outcome::Reject,
            (Later, _) => return Outcome::Reschedule(Duration::from_millis(7)),
            (_, OnFailure::Withhold | OnFailure::Pause) => return Outcome::Withhold(failure(filter, action)),
            (_, OnFailure::Discard) => return Outcome::Discard(failure(filter, action)),
            (_, OnFailure::Deliver) if outcome == Outcome::Accept => {
                outcome = Outcome::Deliver(failure(filter, action));
            }
            (_, OnFailure::Deliver) => {}
        }
    }
    outcome
}

const POLICIES: [OnFailure; 4] =
    [OnFailure::Deliver, OnFailure::Withhold, OnFailure::Discard, OnFailure::Pause];

#[test]
fn policy_applies_only_to_poison_message_at_any_position() {
    let healthy = [Accept, Reject, Later, Accept, Reject];
    for policy in POLICIES {
        for poison in [Trap, Error, Panic, Forget] {
            for position in 0..=healthy.len() {
                let mut actions = healthy.to_vec();
                actions.insert(position, poison);
                let expected = actions.iter().map(|action| expected_outcome(policy, [*action])).collect();
                let evaluation = fixture(policy, 1, usize::MAX).evaluate(&[&actions]);
                assert_eq!(
                    evaluation,
                    Evaluation::Completed(expected),
                    "{policy:?} {poison:?} at {position}"
                );
            }
        }
    }
}

#[test]
fn filter_receives_only_messages_accepted_by_earlier_filters() {
    let mut fixture = fixture(OnFailure::Withhold, 3, usize::MAX);
    let evaluation = fixture.evaluate(&[
        &[Accept, Reject, Accept, Accept, Error],
        &[Accept, Accept, Later, Accept, Accept],
        &[Accept, Accept, Accept, Reject, Accept],
    ]);
    let withheld = Outcome::Withhold(failure(0, Error));
    let later = Outcome::Reschedule(Duration::from_millis(7));
    let expected = vec![Outcome::Accept, Outcome::Reject, later, Outcome::Reject, withheld];
    assert_eq!(evaluation, Evaluation::Completed(expected));
    assert_eq!(fixture.calls(), [(0, vec![0, 1, 2, 3, 4]), (1, vec![0, 2, 3]), (2, vec![0, 3])]);
}

#[test]
fn deliver_policy_skips_only_the_failed_filter() {
    let mut fixture = fixture(OnFailure::Deliver, 2, usize::MAX);
    let evaluation = fixture.evaluate(&[&[Trap, Trap, Accept], &[Accept, Reject, Accept]]);
    let delivered = Outcome::Deliver(failure(0, Trap));
    assert_eq!(evaluation, Evaluation::Completed(vec![delivered, Outcome::Reject, Outcome::Accept]));
}

#[test]
fn per_message_error_is_not_retried_individually() {
    let mut fixture = fixture(OnFailure::Withhold, 1, usize::MAX);
    fixture.evaluate(&[&[Error, Accept, Error]]);
    assert_eq!(fixture.calls(), [(0, vec![0, 1, 2])]);
}

#[test]
fn isolating_poison_message_uses_two_fresh_instances() {
    let mut fixture = fixture(OnFailure::Withhold, 1, usize::MAX);
    fixture.evaluate(&[&[Accept, Accept]]);
    assert_eq!(fixture.script.instances.load(Ordering::Relaxed), 1);
    fixture.calls();
    fixture.evaluate(&[&[Trap, Accept, Accept]]);
    assert_eq!(fixture.calls(), [(0, vec![0, 1, 2]), (0, vec![0]), (0, vec![1]), (0, vec![2])]);
    assert_eq!(fixture.script.instances.load(Ordering::Relaxed), 3);
    // The last instance is reused.
    fixture.evaluate(&[&[Accept]]);
    assert_eq!(fixture.script.instances.load(Ordering::Relaxed), 3);
}

#[test]
fn exhausted_instance_is_not_blamed_on_message() {
    // An instance fails after three messages. The batch call fails, but each message passes individually.
    let mut fixture = fixture(OnFailure::Discard, 1, 3);
    let evaluation = fixture.evaluate(&[&[Accept; 8]]);
    assert_eq!(evaluation, Evaluation::Completed(vec![Outcome::Accept; 8]));
}

#[test]
fn single_message_failing_on_used_instance_is_retried_on_fresh_one() {
    let mut fixture = fixture(OnFailure::Discard, 1, 3);
    fixture.evaluate(&[&[Accept; 3]]);
    assert_eq!(fixture.evaluate(&[&[Accept]]), Evaluation::Completed(vec![Outcome::Accept]));
}

#[test]
fn missing_filter_pauses_unless_policy_is_deliver() {
    for policy in POLICIES {
        let mut fixture = fixture(policy, 2, usize::MAX);
        assert!(fixture.extensions.remove_builtin(&class(1)));
        let missing = Unavailable::Missing { class: class(1) };
        let actions: [&[Action]; 2] = [&[Accept, Reject], &[Reject, Reject]];
        match fixture.evaluate(&actions) {
            Evaluation::Completed(outcomes) => {
                assert_eq!(policy, OnFailure::Deliver);
                let failure = Arc::new(Failure::Unavailable(missing));
                assert_eq!(outcomes, [Outcome::Deliver(failure), Outcome::Reject]);
            }
            Evaluation::Paused(paused) => {
                assert_ne!(policy, OnFailure::Deliver);
                assert_eq!(paused.reason, PauseReason::Unavailable(missing));
                assert_eq!(fixture.calls(), []);
            }
        }
        // Evaluation resumes once the filter is registered.
        fixture.extensions.put_builtin(builtin(&fixture.script, 1, usize::MAX));
        assert_eq!(fixture.evaluate(&actions), Evaluation::Completed(vec![Outcome::Reject, Outcome::Reject]));
    }
}

#[test]
fn version_with_four_hung_calls_is_disabled() {
    for policy in POLICIES {
        let mut fixture = fixture(policy, 1, usize::MAX);
        let filter = fixture.extensions.configured(&class(0), Kind::Filter, None).unwrap();
        (0..3).for_each(|_| filter.begin_hung_call());
        assert_eq!(
            fixture.evaluate(&[&[Accept]]),
            Evaluation::Completed(vec![Outcome::Accept]),
            "other subscriptions continue"
        );
        filter.begin_hung_call();
        let evaluated = fixture.evaluate(&[&[Reject]]);
        match (policy, &evaluated) {
            (OnFailure::Deliver, Evaluation::Completed(outcomes)) => {
                assert_eq!(outcomes[..], [Outcome::Deliver(Arc::new(Failure::Hung { class: class(0) }))]);
                assert_eq!(fixture.chain.pause_reason(), None);
            }
            (OnFailure::Withhold | OnFailure::Discard | OnFailure::Pause, Evaluation::Paused(paused)) => {
                assert!(matches!(paused.reason, PauseReason::Hung { .. }), "{paused}");
                assert_eq!(fixture.chain.pause_reason().as_ref(), Some(&paused.reason));
            }
            _ => panic!("{policy:?}: {evaluated:?}"),
        }
        filter.end_hung_call();
        assert_eq!(fixture.evaluate(&[&[Reject]]), Evaluation::Completed(vec![Outcome::Reject]));
        assert_eq!((fixture.chain.pause_reason(), fixture.calls().len()), (None, 2));
    }
}

#[test]
fn batch_finishes_with_pinned_versions() {
    let mut fixture = fixture(OnFailure::Withhold, 1, usize::MAX);
    let other = Arc::new(Script::default());
    *other.actions.lock() = vec![vec![Reject]];
    *fixture.script.actions.lock() = vec![vec![Accept]];
    let pinned = fixture.chain.pin();
    let mut messages = Messages::new(Arc::clone(pinned.reads()));
    messages.row();
    fixture.extensions.put_builtin(builtin(&other, 0, usize::MAX));
    assert_eq!(fixture.worker.evaluate(&pinned, &messages), Evaluation::Completed(vec![Outcome::Accept]));
    let pinned = fixture.chain.pin();
    assert_eq!(fixture.worker.evaluate(&pinned, &messages), Evaluation::Completed(vec![Outcome::Reject]));
}

#[test]
fn chain_reads_each_field_once_in_order() {
    let fixture = fixture(OnFailure::Withhold, 2, usize::MAX);
    let property = |name: &str| Field::Property(name.into());
    assert_eq!(fixture.chain.pin().reads()[..], [Field::Key, property("p0"), property("p1")]);
}

#[test]
fn filter_failing_on_every_message_pauses_subscription() {
    let mut fixture = fixture(OnFailure::Discard, 1, usize::MAX);
    let now = Instant::now();
    // Nothing is discarded while the filter itself may be faulty.
    let all_withheld = Evaluation::Completed(vec![Outcome::Withhold(failure(0, Trap)); 20]);
    assert_eq!(fixture.evaluate_at(&[&[Trap; 20]], now), all_withheld);
    let Evaluation::Paused(paused) = fixture.evaluate_at(&[&[Trap; 20]], now) else {
        panic!("expected a pause")
    };
    assert!(paused.to_string().contains("test.F0 fails on every message"), "{paused}");
    assert!(fixture.chain.pin_at(now).paused().is_some());
    fixture.calls();
    // The filter is not called while the breaker is open. After the backoff, one batch is a probe.
    assert!(matches!(fixture.evaluate_at(&[&[Accept]], now), Evaluation::Paused(_)));
    assert_eq!(fixture.calls(), []);
    let later = now + paused.retry_after + Duration::from_secs(1);
    assert!(matches!(fixture.evaluate_at(&[&[Trap; 2]], later), Evaluation::Paused(_)));
    let later = later + 4 * paused.retry_after;
    assert_eq!(fixture.evaluate_at(&[&[Accept]], later), Evaluation::Completed(vec![Outcome::Accept]));
    assert_eq!(
        fixture.evaluate_at(&[&[Trap]], later),
        Evaluation::Completed(vec![Outcome::Discard(failure(0, Trap))])
    );
}

#[test]
fn filter_failing_on_every_message_never_discards_backlog() {
    let mut fixture = fixture(OnFailure::Discard, 1, usize::MAX);
    let mut now = Instant::now();
    let withheld = Evaluation::Completed(vec![Outcome::Withhold(failure(0, Trap))]);
    for _ in 0..100 {
        // Single messages, too far apart to open the breaker.
        now += Duration::from_secs(600);
        assert_eq!(fixture.evaluate_at(&[&[Trap]], now), withheld);
    }
    // After one verdict the filter fails on every message. Only the first few are treated as poison messages.
    fixture.evaluate_at(&[&[Accept]], now);
    let mut discarded = 0;
    for _ in 0..100 {
        now += Duration::from_secs(600);
        match fixture.evaluate_at(&[&[Trap]], now) {
            Evaluation::Completed(outcomes) if outcomes == [Outcome::Discard(failure(0, Trap))] => {
                discarded += 1;
            }
            evaluation => assert_eq!(evaluation, withheld),
        }
    }
    assert_eq!(discarded, 8);
    // If another message of the batch gets a verdict, the failed message is at fault.
    let evaluation = fixture.evaluate_at(&[&[Trap, Reject]], now);
    assert_eq!(evaluation, Evaluation::Completed(vec![Outcome::Discard(failure(0, Trap)), Outcome::Reject]));
}

#[test]
fn unevaluated_messages_are_withheld_under_every_policy() {
    for policy in POLICIES {
        let mut fixture = fixture(policy, 2, usize::MAX);
        fixture.worker = Worker::with_isolation_budget(Duration::ZERO);
        let actions: [&[Action]; 2] = [&[Accept, Trap, Accept], &[Accept; 3]];
        let not_evaluated = Outcome::Withhold(Arc::new(Failure::NotEvaluated { class: class(0) }));
        let Evaluation::Completed(outcomes) = fixture.evaluate(&actions) else { panic!("{policy:?}") };
        assert_eq!((&outcomes[0], &outcomes[2]), (&Outcome::Accept, &not_evaluated), "{policy:?}");
        // The batch call, then the messages individually up to the first that fails, which gets a new instance too.
        assert_eq!(fixture.calls()[..4], [(0, vec![0, 1, 2]), (0, vec![0]), (0, vec![1]), (0, vec![1])]);
        let counts = fixture.extensions.info(&class(0)).unwrap().counts;
        assert_eq!((counts.accepted, counts.failed, counts.passed_on_retry), (1, 1, 0));
    }
}

#[test]
fn new_version_ends_pause() {
    let mut fixture = fixture(OnFailure::Withhold, 1, usize::MAX);
    for _ in 0..3 {
        fixture.evaluate(&[&[Trap; 20]]);
    }
    assert!(fixture.chain.pin().paused().is_some());
    fixture.extensions.put_builtin(builtin(&fixture.script, 0, usize::MAX));
    assert!(fixture.chain.pin().paused().is_none());
    assert_eq!(fixture.evaluate(&[&[Accept]]), Evaluation::Completed(vec![Outcome::Accept]));
}

/// The pause reason is available even while no batch is being evaluated.
#[test]
fn pause_reason_is_available_between_batches() {
    let mut fixture = fixture(OnFailure::Withhold, 2, usize::MAX);
    let pause_reason = |fixture: &Fixture| fixture.chain.pause_reason().map(|reason| reason.to_string());
    assert_eq!(pause_reason(&fixture), None);
    let start = Instant::now();
    for _ in 0..3 {
        fixture.evaluate_at(&[&[Accept; 20], &[Trap; 20]], start);
    }
    let expected_reason = "test.F1 fails on every message; last failure: trap: scripted failure; correct the filter, or roll it back";
    assert_eq!(pause_reason(&fixture).as_deref(), Some(expected_reason));
    let after_backoff = start + Duration::from_secs(10);
    assert!(fixture.chain.pin_at(after_backoff).paused().is_none(), "the backoff has expired");
    assert_eq!(pause_reason(&fixture).as_deref(), Some(expected_reason), "no probe batch has run yet");
    fixture.evaluate_at(&[&[Reject], &[Trap]], after_backoff);
    assert_eq!(pause_reason(&fixture), None, "the batch did not reach the failing filter");

    let no_instance = Builtin::filter(class(1), Vec::new(), |_| Err(call_failure(CallFailureKind::Memory)));
    fixture.extensions.put_builtin(no_instance);
    fixture.evaluate(&[&[Accept], &[Accept]]);
    assert!(pause_reason(&fixture).is_some_and(|reason| reason.contains("failed to create an instance")));
    fixture.extensions.put_builtin(builtin(&fixture.script, 1, usize::MAX));
    assert_eq!(pause_reason(&fixture), None, "the filter was replaced");
    fixture.extensions.remove_builtin(&class(1));
    assert_eq!(pause_reason(&fixture).as_deref(), Some("test.F1 is not registered"));
}

#[test]
fn deliver_policy_skips_filter_with_open_breaker() {
    let mut fixture = fixture(OnFailure::Deliver, 2, usize::MAX);
    for _ in 0..2 {
        let evaluation = fixture.evaluate(&[&[Trap; 20], &[Accept; 20]]);
        assert_eq!(evaluation, Evaluation::Completed(vec![Outcome::Deliver(failure(0, Trap)); 20]));
    }
    fixture.calls();
    let circuit_open = Failure::CircuitOpen { class: class(0), cause: call_failure(CallFailureKind::Trap) };
    let evaluation = fixture.evaluate(&[&[Trap; 2], &[Accept, Reject]]);
    assert_eq!(
        evaluation,
        Evaluation::Completed(vec![Outcome::Deliver(Arc::new(circuit_open)), Outcome::Reject])
    );
    assert_eq!(fixture.calls(), [(1, vec![0, 1])]);
}

proptest! {
    /// For any batch boundaries and poison messages, each message gets the outcome that it would get
    /// individually. The failures are too few to open the breaker or make the filter suspect, which would
    /// suspend discarding.
    #[test]
    fn outcomes_are_independent_of_batching(
        policy in prop::sample::select(&POLICIES[..]),
        messages in prop::collection::vec(prop::array::uniform2(prop::sample::select(
            &[Accept, Accept, Reject, Later, Error, Trap, Forget][..],
        )), 1..31),
        sizes in prop::collection::vec(1_usize..9, 31),
        capacity in prop::sample::select(&[usize::MAX, 1, 2, 5][..]),
    ) {
        let mut fixture = fixture(policy, 2, capacity);
        let mut rest = &messages[..];
        let mut outcomes = Vec::new();
        for size in sizes {
            let (batch, others) = rest.split_at(size.min(rest.len()));
            rest = others;
            if batch.is_empty() {
                break;
            }
            // Both filters return a verdict, so neither is suspect.
            fixture.evaluate(&[&[Accept], &[Accept]]);
            let actions = [0, 1].map(|f| batch.iter().map(|actions| actions[f]).collect::<Vec<_>>());
            match fixture.evaluate(&[&actions[0], &actions[1]]) {
                Evaluation::Completed(some) => outcomes.extend(some),
                Evaluation::Paused(paused) => prop_assert!(false, "{paused}"),
            }
        }
        let expected: Vec<Outcome> = messages.iter().map(|actions| expected_outcome(policy, *actions)).collect();
        prop_assert_eq!(outcomes, expected);
    }
}

/// Creates a chain of one filter on trial. The new version follows the script of filter 0, and the last good
/// version follows that of filter 1.
fn on_trial(policy: OnFailure) -> Fixture {
    let fixture = fixture(policy, 1, 1000);
    let scripted = |filter: usize| {
        let script = Arc::clone(&fixture.script);
        let fields = vec![Field::Property(format!("p{filter}").into())];
        Builtin::filter(class(0), fields, move |_| {
            script.instances.fetch_add(1, Ordering::Relaxed);
            Ok(Box::new(Scripted { script: Arc::clone(&script), filter, capacity: 1000 }))
        })
    };
    fixture.extensions.put_builtin(scripted(1).with_version("good"));
    let rule = TrialRule { messages: 1 << 40, minimum: 1 << 40, max_failures_per_million: 0 };
    fixture.extensions.put_on_trial(scripted(0).with_version("new"), rule);
    fixture
}

#[track_caller]
fn check_trial(fixture: &Fixture, evaluated: u64, failed: u64) {
    let info = fixture.extensions.info(&class(0)).unwrap();
    assert_eq!(info.summary.version, "new");
    assert_eq!(info.trial.map(|trial| (trial.evaluated, trial.failed)), Some((evaluated, failed)));
}

#[test]
fn trial_falls_back_to_last_good_version_on_failure() {
    for policy in [OnFailure::Withhold, OnFailure::Discard, OnFailure::Deliver] {
        let mut fixture = on_trial(policy);
        let reads = Arc::clone(fixture.chain.pin().reads());
        assert_eq!(*reads, [Field::Property("p0".into()), Field::Property("p1".into())]);
        let new = [Accept, Trap, Error, Reject, Panic, Forget];
        let good = [Reject, Accept, Reject, Accept, Later, Accept];
        let later = Outcome::Reschedule(Duration::from_millis(7));
        let (accept, reject) = (Outcome::Accept, Outcome::Reject);
        let expected = vec![accept.clone(), accept.clone(), reject.clone(), reject, later, accept];
        assert_eq!(fixture.evaluate(&[&new, &good]), Evaluation::Completed(expected));
        let fallback_calls = fixture.calls().into_iter().filter(|(filter, _)| *filter == 1);
        assert_eq!(
            fallback_calls.map(|(_, rows)| rows).collect::<Vec<_>>(),
            [[1, 2, 4, 5]],
            "the fallback is called once, with the failed rows only"
        );
        check_trial(&fixture, 6, 4);
    }
}

#[test]
fn failure_of_both_versions_applies_policy_and_is_not_counted_in_trial() {
    let mut fixture = on_trial(OnFailure::Withhold);
    let outcomes = fixture.evaluate(&[&[Accept, Trap, Accept], &[Accept, Panic, Accept]]);
    let withheld = Outcome::Withhold(failure_of("new", 0, Trap));
    let expected = vec![Outcome::Accept, withheld, Outcome::Accept];
    assert_eq!(outcomes, Evaluation::Completed(expected), "the new version's failure is reported");
    check_trial(&fixture, 2, 0);
}

#[test]
fn trial_version_failing_on_every_message_does_not_pause() {
    let mut fixture = on_trial(OnFailure::Withhold);
    for n in 1..=10 {
        let outcomes = fixture.evaluate(&[&[Trap; 64], &[Accept; 64]]);
        assert_eq!(outcomes, Evaluation::Completed(vec![Outcome::Accept; 64]));
        check_trial(&fixture, n * 64, n * 64);
    }
}

#[test]
fn trial_counts_every_message_of_time_slice() {
    let mut fixture = on_trial(OnFailure::Withhold);
    fixture.evaluate(&[&[Trap; 8], &[Accept; 8]]);
    *fixture.script.actions.lock() = vec![vec![Trap; 8], vec![Accept; 8]];
    let pinned = fixture.chain.pin();
    let mut messages = Messages::new(Arc::clone(pinned.reads()));
    messages.append(8);
    let evaluation = fixture.worker.evaluate_slice(&pinned, &messages, 0);
    assert_eq!(evaluation, Evaluation::Completed(vec![Outcome::Accept; 8]));
    check_trial(&fixture, 16, 16);
}

#[test]
fn trial_falls_back_for_unevaluated_messages() {
    let mut fixture = on_trial(OnFailure::Withhold);
    fixture.worker = Worker::with_isolation_budget(Duration::ZERO);
    let outcomes = fixture.evaluate(&[&[Trap; 8], &[Accept; 8]]);
    assert_eq!(outcomes, Evaluation::Completed(vec![Outcome::Accept; 8]));
    // The first row is always evaluated. The other rows do not count in the trial.
    check_trial(&fixture, 1, 1);
}

#[test]
fn trial_falls_back_when_instantiation_fails() {
    let mut fixture = on_trial(OnFailure::Withhold);
    let faulty = Builtin::filter(class(0), Vec::new(), |_| Err(call_failure(CallFailureKind::Memory)))
        .with_version("new");
    let rule = TrialRule { messages: 1 << 40, minimum: 1 << 40, max_failures_per_million: 0 };
    fixture.extensions.put_on_trial(faulty, rule);
    assert_eq!(
        fixture.evaluate(&[&[Accept; 2], &[Reject, Accept]]),
        Evaluation::Completed(vec![Outcome::Reject, Outcome::Accept])
    );
    check_trial(&fixture, 2, 2);
}
