use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use weir_extension::{Builtin, ClassName, Delay, Extensions, Field, Identity, Kind, TopicName, TrialRule};

use super::*;
use crate::binding::{Binding, FilterRef, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Chain, PauseReason};

/// A scripted filter's action for one message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Act {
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
use Act::{Accept, Err as Error, Forget, Later, Panic, Reject, Trap};

/// The actions of every filter for the current batch, and a record of the calls.
#[derive(Default)]
struct Script {
    /// Indexed by filter, then row.
    acts: Mutex<Vec<Vec<Act>>>,
    /// Filter and rows of each call.
    calls: Mutex<Vec<(usize, Vec<u32>)>>,
    instances: AtomicUsize,
}

struct Scripted {
    script: Arc<Script>,
    filter: usize,
    /// Number of messages that an instance can evaluate before it fails.
    stamina: usize,
}

impl MessageFilter for Scripted {
    fn judge(&mut self, _: &Messages<'_>, rows: &[u32], verdicts: &mut Vec<Verdict>) -> Result<(), Broke> {
        self.script.calls.lock().push((self.filter, rows.to_vec()));
        for row in rows {
            let Some(left) = self.stamina.checked_sub(1) else { return Err(broke(BrokeKind::Memory)) };
            self.stamina = left;
            let act = self.script.acts.lock()[self.filter][*row as usize];
            verdicts.push(match act {
                Accept => Verdict::Accept,
                Reject => Verdict::Reject,
                Later => Verdict::Reschedule(Delay::from_millis(7)),
                Error => Verdict::Broke,
                Trap => return Err(broke(BrokeKind::Trap)),
                Panic => panic!("boom"),
                Forget => continue,
            });
        }
        Ok(())
    }
}

fn broke(kind: BrokeKind) -> Broke {
    Broke { kind, reason: "scripted failure".to_owned() }
}

struct Setting {
    script: Arc<Script>,
    extensions: Arc<Extensions>,
    chain: Arc<Chain>,
    /// Keeps the binding alive.
    _bindings: Bindings,
    worker: Worker,
}

fn class(filter: usize) -> ClassName {
    ClassName::new(&format!("test.F{filter}")).unwrap()
}

fn builtin(script: &Arc<Script>, filter: usize, stamina: usize) -> Builtin {
    let script = Arc::clone(script);
    let fields = vec![Field::Key, Field::Property(format!("p{filter}").into())];
    Builtin::filter(class(filter), fields, move |_| {
        script.instances.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Scripted { script: Arc::clone(&script), filter, stamina }))
    })
}

/// Creates a fixture with a chain of registered filters.
fn setting(policy: OnFailure, filters: usize, stamina: usize) -> Setting {
    let script = Arc::new(Script::default());
    let extensions = Extensions::with_builtins((0..filters).map(|f| builtin(&script, f, stamina)).collect());
    let bindings = Bindings::new(Arc::clone(&extensions));
    let topic = TopicName::new("t").unwrap();
    let filters = (0..filters).map(|f| FilterRef { class: class(f), config: None }).collect();
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters,
        on_failure: policy,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
    let chain = bindings.chain(&topic, "s").unwrap();
    Setting { script, extensions, chain, _bindings: bindings, worker: Worker::default() }
}

impl Setting {
    /// Evaluates one batch. `actions` is indexed by filter, then message.
    fn judge(&mut self, acts: &[&[Act]]) -> Judgement {
        self.judge_at(acts, Instant::now())
    }

    fn judge_at(&mut self, acts: &[&[Act]], now: Instant) -> Judgement {
        let pinned = self.chain.pin_at(now);
        *self.script.acts.lock() = acts.iter().map(|acts| acts.to_vec()).collect();
        let mut messages = Messages::new(Arc::clone(pinned.reads()));
        for _ in acts[0] {
            messages.row();
        }
        self.worker.judge_at(&pinned, &messages, now)
    }

    fn calls(&self) -> Vec<(usize, Vec<u32>)> {
        std::mem::take(&mut *self.script.calls.lock())
    }
}

fn failure(filter: usize, act: Act) -> Arc<Failure> {
    failure_of(env!("CARGO_PKG_VERSION"), filter, act)
}

fn failure_of(version: &str, filter: usize, act: Act) -> Arc<Failure> {
    let broke = match act {
        Error => Broke {
            kind: BrokeKind::Error,
            reason: "the filter returned an error for this message".to_owned(),
        },
        Panic => Broke { kind: BrokeKind::Panic, reason: "boom".to_owned() },
        Forget => Broke {
            kind: BrokeKind::BadAnswer,
            reason: "the filter returned 0 verdicts for 1 messages".to_owned(),
        },
        _ => broke(BrokeKind::Trap),
    };
    let identity = Arc::new(Identity { version: version.to_owned(), sha256: String::new() });
    Arc::new(Failure::Broke { class: class(filter), identity, broke })
}

/// The reference model: returns the outcome of one message without batching.
fn plain(policy: OnFailure, acts: impl IntoIterator<Item = Act>) -> Outcome {
    let mut outcome = Outcome::Accept;
    for (filter, act) in acts.into_iter().enumerate() {
        match (act, policy) {
            (Accept, _) => {}
            (Reject, _) => return Outcome::Reject,
            (Later, _) => return Outcome::Reschedule(Duration::from_millis(7)),
            (_, OnFailure::Withhold) => return Outcome::Withhold(failure(filter, act)),
            (_, OnFailure::Discard) => return Outcome::Discard(failure(filter, act)),
            (_, OnFailure::Deliver) if outcome == Outcome::Accept => {
                outcome = Outcome::Deliver(failure(filter, act));
            }
            (_, OnFailure::Deliver) => {}
        }
    }
    outcome
}

const POLICIES: [OnFailure; 3] = [OnFailure::Deliver, OnFailure::Withhold, OnFailure::Discard];

#[test]
fn policy_applies_only_to_poison_message_at_any_position() {
    let healthy = [Accept, Reject, Later, Accept, Reject];
    for policy in POLICIES {
        for poison in [Trap, Error, Panic, Forget] {
            for place in 0..=healthy.len() {
                let mut acts = healthy.to_vec();
                acts.insert(place, poison);
                let expected = acts.iter().map(|act| plain(policy, [*act])).collect();
                let judgement = setting(policy, 1, usize::MAX).judge(&[&acts]);
                assert_eq!(judgement, Judgement::Judged(expected), "{policy:?} {poison:?} at {place}");
            }
        }
    }
}

#[test]
fn filter_receives_only_messages_accepted_by_earlier_filters() {
    let mut setting = setting(OnFailure::Withhold, 3, usize::MAX);
    let judgement = setting.judge(&[
        &[Accept, Reject, Accept, Accept, Error],
        &[Accept, Accept, Later, Accept, Accept],
        &[Accept, Accept, Accept, Reject, Accept],
    ]);
    let withheld = Outcome::Withhold(failure(0, Error));
    let later = Outcome::Reschedule(Duration::from_millis(7));
    let expected = vec![Outcome::Accept, Outcome::Reject, later, Outcome::Reject, withheld];
    assert_eq!(judgement, Judgement::Judged(expected));
    assert_eq!(setting.calls(), [(0, vec![0, 1, 2, 3, 4]), (1, vec![0, 2, 3]), (2, vec![0, 3])]);
}

#[test]
fn deliver_policy_skips_only_the_failed_filter() {
    let mut setting = setting(OnFailure::Deliver, 2, usize::MAX);
    let judgement = setting.judge(&[&[Trap, Trap, Accept], &[Accept, Reject, Accept]]);
    let delivered = Outcome::Deliver(failure(0, Trap));
    assert_eq!(judgement, Judgement::Judged(vec![delivered, Outcome::Reject, Outcome::Accept]));
}

#[test]
fn per_message_error_is_not_retried_individually() {
    let mut setting = setting(OnFailure::Withhold, 1, usize::MAX);
    setting.judge(&[&[Error, Accept, Error]]);
    assert_eq!(setting.calls(), [(0, vec![0, 1, 2])]);
}

#[test]
fn isolating_poison_message_uses_two_fresh_instances() {
    let mut setting = setting(OnFailure::Withhold, 1, usize::MAX);
    setting.judge(&[&[Accept, Accept]]);
    assert_eq!(setting.script.instances.load(Ordering::Relaxed), 1);
    setting.calls();
    setting.judge(&[&[Trap, Accept, Accept]]);
    assert_eq!(setting.calls(), [(0, vec![0, 1, 2]), (0, vec![0]), (0, vec![1]), (0, vec![2])]);
    assert_eq!(setting.script.instances.load(Ordering::Relaxed), 3);
    // The last instance is reused.
    setting.judge(&[&[Accept]]);
    assert_eq!(setting.script.instances.load(Ordering::Relaxed), 3);
}

#[test]
fn exhausted_instance_is_not_blamed_on_message() {
    // An instance fails after three messages. The batch call fails, but each message passes individually.
    let mut setting = setting(OnFailure::Discard, 1, 3);
    let judgement = setting.judge(&[&[Accept; 8]]);
    assert_eq!(judgement, Judgement::Judged(vec![Outcome::Accept; 8]));
}

#[test]
fn single_message_failing_on_used_instance_is_retried_on_fresh_one() {
    let mut setting = setting(OnFailure::Discard, 1, 3);
    setting.judge(&[&[Accept; 3]]);
    assert_eq!(setting.judge(&[&[Accept]]), Judgement::Judged(vec![Outcome::Accept]));
}

#[test]
fn missing_filter_pauses_unless_policy_is_deliver() {
    for policy in POLICIES {
        let mut setting = setting(policy, 2, usize::MAX);
        assert!(setting.extensions.remove_builtin(&class(1)));
        let missing = Unavailable::Missing { class: class(1) };
        let acts: [&[Act]; 2] = [&[Accept, Reject], &[Reject, Reject]];
        match setting.judge(&acts) {
            Judgement::Judged(outcomes) => {
                assert_eq!(policy, OnFailure::Deliver);
                let failure = Arc::new(Failure::Unavailable(missing));
                assert_eq!(outcomes, [Outcome::Deliver(failure), Outcome::Reject]);
            }
            Judgement::Paused(paused) => {
                assert_ne!(policy, OnFailure::Deliver);
                assert_eq!(paused.reason, PauseReason::Unavailable(missing));
                assert_eq!(setting.calls(), []);
            }
        }
        // Evaluation resumes once the filter is registered.
        setting.extensions.put_builtin(builtin(&setting.script, 1, usize::MAX));
        assert_eq!(setting.judge(&acts), Judgement::Judged(vec![Outcome::Reject, Outcome::Reject]));
    }
}

#[test]
fn version_with_four_hung_calls_is_disabled() {
    for policy in POLICIES {
        let mut setting = setting(policy, 1, usize::MAX);
        let filter = setting.extensions.configured(&class(0), Kind::Filter, None).unwrap();
        (0..3).for_each(|_| filter.stays_away());
        assert_eq!(
            setting.judge(&[&[Accept]]),
            Judgement::Judged(vec![Outcome::Accept]),
            "other subscriptions continue"
        );
        filter.stays_away();
        let judged = setting.judge(&[&[Reject]]);
        match (policy, &judged) {
            (OnFailure::Deliver, Judgement::Judged(outcomes)) => {
                assert_eq!(outcomes[..], [Outcome::Deliver(Arc::new(Failure::Away { class: class(0) }))]);
                assert_eq!(setting.chain.standing(), None);
            }
            (OnFailure::Withhold | OnFailure::Discard, Judgement::Paused(paused)) => {
                assert!(matches!(paused.reason, PauseReason::Away { .. }), "{paused}");
                assert_eq!(setting.chain.standing().as_ref(), Some(&paused.reason));
            }
            _ => panic!("{policy:?}: {judged:?}"),
        }
        filter.came_back();
        assert_eq!(setting.judge(&[&[Reject]]), Judgement::Judged(vec![Outcome::Reject]));
        assert_eq!((setting.chain.standing(), setting.calls().len()), (None, 2));
    }
}

#[test]
fn batch_finishes_with_pinned_versions() {
    let mut setting = setting(OnFailure::Withhold, 1, usize::MAX);
    let other = Arc::new(Script::default());
    *other.acts.lock() = vec![vec![Reject]];
    *setting.script.acts.lock() = vec![vec![Accept]];
    let pinned = setting.chain.pin();
    let mut messages = Messages::new(Arc::clone(pinned.reads()));
    messages.row();
    setting.extensions.put_builtin(builtin(&other, 0, usize::MAX));
    assert_eq!(setting.worker.judge(&pinned, &messages), Judgement::Judged(vec![Outcome::Accept]));
    let pinned = setting.chain.pin();
    assert_eq!(setting.worker.judge(&pinned, &messages), Judgement::Judged(vec![Outcome::Reject]));
}

#[test]
fn chain_reads_each_field_once_in_order() {
    let setting = setting(OnFailure::Withhold, 2, usize::MAX);
    let property = |name: &str| Field::Property(name.into());
    assert_eq!(setting.chain.pin().reads()[..], [Field::Key, property("p0"), property("p1")]);
}

#[test]
fn filter_failing_on_every_message_pauses_subscription() {
    let mut setting = setting(OnFailure::Discard, 1, usize::MAX);
    let now = Instant::now();
    // Nothing is discarded while the filter itself may be faulty.
    let all_broke = Judgement::Judged(vec![Outcome::Withhold(failure(0, Trap)); 20]);
    assert_eq!(setting.judge_at(&[&[Trap; 20]], now), all_broke);
    let Judgement::Paused(paused) = setting.judge_at(&[&[Trap; 20]], now) else { panic!("expected a pause") };
    assert!(paused.to_string().contains("test.F0 fails on every message"), "{paused}");
    assert!(setting.chain.pin_at(now).paused().is_some());
    setting.calls();
    // The filter is not called while the breaker is open. After the backoff, one batch is a probe.
    assert!(matches!(setting.judge_at(&[&[Accept]], now), Judgement::Paused(_)));
    assert_eq!(setting.calls(), []);
    let later = now + paused.retry_after + Duration::from_secs(1);
    assert!(matches!(setting.judge_at(&[&[Trap; 2]], later), Judgement::Paused(_)));
    let later = later + 4 * paused.retry_after;
    assert_eq!(setting.judge_at(&[&[Accept]], later), Judgement::Judged(vec![Outcome::Accept]));
    assert_eq!(
        setting.judge_at(&[&[Trap]], later),
        Judgement::Judged(vec![Outcome::Discard(failure(0, Trap))])
    );
}

#[test]
fn filter_failing_on_every_message_never_discards_backlog() {
    let mut setting = setting(OnFailure::Discard, 1, usize::MAX);
    let mut now = Instant::now();
    let withheld = Judgement::Judged(vec![Outcome::Withhold(failure(0, Trap))]);
    for _ in 0..100 {
        // Single messages, too far apart to open the breaker.
        now += Duration::from_secs(600);
        assert_eq!(setting.judge_at(&[&[Trap]], now), withheld);
    }
    // After one verdict the filter fails on every message. Only the first few are treated as poison messages.
    setting.judge_at(&[&[Accept]], now);
    let mut discarded = 0;
    for _ in 0..100 {
        now += Duration::from_secs(600);
        match setting.judge_at(&[&[Trap]], now) {
            Judgement::Judged(outcomes) if outcomes == [Outcome::Discard(failure(0, Trap))] => discarded += 1,
            judgement => assert_eq!(judgement, withheld),
        }
    }
    assert_eq!(discarded, 8);
    // If another message of the batch gets a verdict, the failed message is at fault.
    let judgement = setting.judge_at(&[&[Trap, Reject]], now);
    assert_eq!(judgement, Judgement::Judged(vec![Outcome::Discard(failure(0, Trap)), Outcome::Reject]));
}

#[test]
fn unevaluated_messages_are_withheld_under_every_policy() {
    for policy in POLICIES {
        let mut setting = setting(policy, 2, usize::MAX);
        setting.worker = Worker::with_patience(Duration::ZERO);
        let acts: [&[Act]; 2] = [&[Accept, Trap, Accept], &[Accept; 3]];
        let not_reached = Outcome::Withhold(Arc::new(Failure::NotReached { class: class(0) }));
        let expected = vec![Outcome::Accept, not_reached.clone(), not_reached];
        assert_eq!(setting.judge(&acts), Judgement::Judged(expected), "{policy:?}");
        // The batch call, then the first message individually. The next filter gets the one accepted message.
        assert_eq!(setting.calls(), [(0, vec![0, 1, 2]), (0, vec![0]), (1, vec![0])]);
        let counts = setting.extensions.info(&class(0)).unwrap().counts;
        assert_eq!((counts.accepted, counts.broke, counts.passed_alone), (1, 0, 0));
    }
}

#[test]
fn new_version_ends_pause() {
    let mut setting = setting(OnFailure::Withhold, 1, usize::MAX);
    for _ in 0..3 {
        setting.judge(&[&[Trap; 20]]);
    }
    assert!(setting.chain.pin().paused().is_some());
    setting.extensions.put_builtin(builtin(&setting.script, 0, usize::MAX));
    assert!(setting.chain.pin().paused().is_none());
    assert_eq!(setting.judge(&[&[Accept]]), Judgement::Judged(vec![Outcome::Accept]));
}

/// The pause reason is available even while no batch is being evaluated.
#[test]
fn pause_reason_is_available_between_batches() {
    let mut setting = setting(OnFailure::Withhold, 2, usize::MAX);
    let standing = |setting: &Setting| setting.chain.standing().map(|reason| reason.to_string());
    assert_eq!(standing(&setting), None);
    let began = Instant::now();
    for _ in 0..3 {
        setting.judge_at(&[&[Accept; 20], &[Trap; 20]], began);
    }
    let breaks = "test.F1 fails on every message; last failure: trap: scripted failure";
    assert_eq!(standing(&setting).as_deref(), Some(breaks));
    let rested = began + Duration::from_secs(10);
    assert!(setting.chain.pin_at(rested).paused().is_none(), "the backoff has expired");
    assert_eq!(standing(&setting).as_deref(), Some(breaks), "no probe batch has run yet");
    setting.judge_at(&[&[Reject], &[Trap]], rested);
    assert_eq!(standing(&setting), None, "the batch did not reach the failing filter");

    let no_instance = Builtin::filter(class(1), Vec::new(), |_| Err(broke(BrokeKind::Memory)));
    setting.extensions.put_builtin(no_instance);
    setting.judge(&[&[Accept], &[Accept]]);
    assert!(standing(&setting).is_some_and(|reason| reason.contains("failed to create an instance")));
    setting.extensions.put_builtin(builtin(&setting.script, 1, usize::MAX));
    assert_eq!(standing(&setting), None, "the filter was replaced");
    setting.extensions.remove_builtin(&class(1));
    assert_eq!(standing(&setting).as_deref(), Some("test.F1 is not registered"));
}

#[test]
fn deliver_policy_skips_filter_with_open_breaker() {
    let mut setting = setting(OnFailure::Deliver, 2, usize::MAX);
    for _ in 0..2 {
        let judgement = setting.judge(&[&[Trap; 20], &[Accept; 20]]);
        assert_eq!(judgement, Judgement::Judged(vec![Outcome::Deliver(failure(0, Trap)); 20]));
    }
    setting.calls();
    let resting = Failure::Resting { class: class(0), broke: broke(BrokeKind::Trap) };
    let judgement = setting.judge(&[&[Trap; 2], &[Accept, Reject]]);
    assert_eq!(judgement, Judgement::Judged(vec![Outcome::Deliver(Arc::new(resting)), Outcome::Reject]));
    assert_eq!(setting.calls(), [(1, vec![0, 1])]);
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
        stamina in prop::sample::select(&[usize::MAX, 1, 2, 5][..]),
    ) {
        let mut setting = setting(policy, 2, stamina);
        let mut rest = &messages[..];
        let mut outcomes = Vec::new();
        for size in sizes {
            let (batch, others) = rest.split_at(size.min(rest.len()));
            rest = others;
            if batch.is_empty() {
                break;
            }
            // Both filters return a verdict, so neither is suspect.
            setting.judge(&[&[Accept], &[Accept]]);
            let acts = [0, 1].map(|f| batch.iter().map(|acts| acts[f]).collect::<Vec<_>>());
            match setting.judge(&[&acts[0], &acts[1]]) {
                Judgement::Judged(some) => outcomes.extend(some),
                Judgement::Paused(paused) => prop_assert!(false, "{paused}"),
            }
        }
        let expected: Vec<Outcome> = messages.iter().map(|acts| plain(policy, *acts)).collect();
        prop_assert_eq!(outcomes, expected);
    }
}

/// Creates a chain of one filter on trial. The new version follows the script of filter 0, and the last good
/// version follows that of filter 1.
fn on_trial(policy: OnFailure) -> Setting {
    let setting = setting(policy, 1, 1000);
    let scripted = |filter: usize| {
        let script = Arc::clone(&setting.script);
        let fields = vec![Field::Property(format!("p{filter}").into())];
        Builtin::filter(class(0), fields, move |_| {
            script.instances.fetch_add(1, Ordering::Relaxed);
            Ok(Box::new(Scripted { script: Arc::clone(&script), filter, stamina: 1000 }))
        })
    };
    setting.extensions.put_builtin(scripted(1).with_version("good"));
    let rule = TrialRule { messages: 1 << 40, minimum: 1 << 40, broken_of_million: 0 };
    setting.extensions.put_on_trial(scripted(0).with_version("new"), rule);
    setting
}

#[track_caller]
fn check_trial(setting: &Setting, judged: u64, broke: u64) {
    let info = setting.extensions.info(&class(0)).unwrap();
    assert_eq!(info.version, "new");
    assert_eq!(info.trial.map(|trial| (trial.judged, trial.broke)), Some((judged, broke)));
}

#[test]
fn trial_falls_back_to_last_good_version_on_failure() {
    for policy in [OnFailure::Withhold, OnFailure::Discard, OnFailure::Deliver] {
        let mut setting = on_trial(policy);
        let reads = Arc::clone(setting.chain.pin().reads());
        assert_eq!(*reads, [Field::Property("p0".into()), Field::Property("p1".into())]);
        let new = [Accept, Trap, Error, Reject, Panic, Forget];
        let good = [Reject, Accept, Reject, Accept, Later, Accept];
        let later = Outcome::Reschedule(Duration::from_millis(7));
        let (accept, reject) = (Outcome::Accept, Outcome::Reject);
        let expected = vec![accept.clone(), accept.clone(), reject.clone(), reject, later, accept];
        assert_eq!(setting.judge(&[&new, &good]), Judgement::Judged(expected));
        let asked = setting.calls().into_iter().filter(|(filter, _)| *filter == 1);
        assert_eq!(
            asked.map(|(_, rows)| rows).collect::<Vec<_>>(),
            [[1, 2, 4, 5]],
            "the fallback is called once, with the failed rows only"
        );
        check_trial(&setting, 6, 4);
    }
}

#[test]
fn failure_of_both_versions_applies_policy_and_is_not_counted_in_trial() {
    let mut setting = on_trial(OnFailure::Withhold);
    let outcomes = setting.judge(&[&[Accept, Trap, Accept], &[Accept, Panic, Accept]]);
    let withheld = Outcome::Withhold(failure_of("new", 0, Trap));
    let expected = vec![Outcome::Accept, withheld, Outcome::Accept];
    assert_eq!(outcomes, Judgement::Judged(expected), "the new version's failure is reported");
    check_trial(&setting, 2, 0);
}

#[test]
fn trial_version_failing_on_every_message_does_not_pause() {
    let mut setting = on_trial(OnFailure::Withhold);
    for n in 1..=10 {
        let outcomes = setting.judge(&[&[Trap; 64], &[Accept; 64]]);
        assert_eq!(outcomes, Judgement::Judged(vec![Outcome::Accept; 64]));
        check_trial(&setting, n * 64, n * 64);
    }
}

#[test]
fn trial_counts_every_message_of_time_slice() {
    let mut setting = on_trial(OnFailure::Withhold);
    setting.judge(&[&[Trap; 8], &[Accept; 8]]);
    *setting.script.acts.lock() = vec![vec![Trap; 8], vec![Accept; 8]];
    let pinned = setting.chain.pin();
    let mut messages = Messages::new(Arc::clone(pinned.reads()));
    messages.append(8);
    let judgement = setting.worker.judge_turn(&pinned, &messages, 0);
    assert_eq!(judgement, Judgement::Judged(vec![Outcome::Accept; 8]));
    check_trial(&setting, 16, 16);
}

#[test]
fn trial_falls_back_for_unevaluated_messages() {
    let mut setting = on_trial(OnFailure::Withhold);
    setting.worker = Worker::with_patience(Duration::ZERO);
    let outcomes = setting.judge(&[&[Trap; 8], &[Accept; 8]]);
    assert_eq!(outcomes, Judgement::Judged(vec![Outcome::Accept; 8]));
    // The first row is always evaluated. The other rows do not count in the trial.
    check_trial(&setting, 1, 1);
}

#[test]
fn trial_falls_back_when_instantiation_fails() {
    let mut setting = on_trial(OnFailure::Withhold);
    let broken = Builtin::filter(class(0), Vec::new(), |_| Err(broke(BrokeKind::Memory))).with_version("new");
    let rule = TrialRule { messages: 1 << 40, minimum: 1 << 40, broken_of_million: 0 };
    setting.extensions.put_on_trial(broken, rule);
    assert_eq!(
        setting.judge(&[&[Accept; 2], &[Reject, Accept]]),
        Judgement::Judged(vec![Outcome::Reject, Outcome::Accept])
    );
    check_trial(&setting, 2, 2);
}
