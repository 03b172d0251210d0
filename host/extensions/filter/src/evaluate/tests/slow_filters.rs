//! Tests of slow and failing filters: every message gets its verdict in order, and other subscriptions can
//! use the thread in between.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use weir_registry::{Builtin, Registry};
use weir_types::{CallFailure, CallFailureKind, ClassName, MessageFilter, Messages, TopicName, Verdict};

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Chain, Evaluation, Outcome, PauseReason};
use crate::evaluate::Worker;

/// Accepts every second message.
struct SlowFilter {
    control: Arc<FilterControl>,
    per_message: Duration,
}

#[derive(Default)]
struct FilterControl {
    /// A call with more messages than this misses its deadline.
    max_messages: AtomicUsize,
    /// The fixed cost of a successful call.
    per_call: Duration,
    calls: AtomicUsize,
    missed: AtomicUsize,
}

impl MessageFilter for SlowFilter {
    fn evaluate(
        &mut self,
        _: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        self.control.calls.fetch_add(1, Ordering::Relaxed);
        if rows.len() > self.control.max_messages.load(Ordering::Relaxed) {
            self.control.missed.fetch_add(1, Ordering::Relaxed);
            return Err(CallFailure::new(CallFailureKind::Deadline, "too many at once"));
        }
        #[expect(clippy::disallowed_methods, reason = "the sleep simulates a slow filter")]
        std::thread::sleep(self.control.per_call + self.per_message * u32::try_from(rows.len()).unwrap());
        let verdict = |row: &u32| if row.is_multiple_of(2) { Verdict::Accept } else { Verdict::Reject };
        verdicts.extend(rows.iter().map(verdict));
        Ok(())
    }
}

/// A chain and its binding table.
struct BoundChain {
    chain: Arc<Chain>,
    bindings: Arc<Bindings>,
}

impl Deref for BoundChain {
    type Target = Arc<Chain>;
    fn deref(&self) -> &Arc<Chain> {
        &self.chain
    }
}

fn chain(control: &Arc<FilterControl>, per_message: Duration) -> BoundChain {
    let [one, _] = two_chains(control, per_message);
    one
}

const CLASS: &str = "test.Slow";

fn slow(control: &Arc<FilterControl>, per_message: Duration) -> Builtin {
    let control = Arc::clone(control);
    Builtin::filter(ClassName::new(CLASS).unwrap(), Vec::new(), move |_| {
        Ok(Box::new(SlowFilter { control: Arc::clone(&control), per_message }))
    })
}

/// Returns the chains of two subscriptions.
fn two_chains(control: &Arc<FilterControl>, per_message: Duration) -> [BoundChain; 2] {
    let class = ClassName::new(CLASS).unwrap();
    let bindings = Arc::new(Bindings::new(Registry::with_builtins(vec![slow(control, per_message)])));
    let topic = TopicName::new("t").unwrap();
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters: vec![FilterRef { class, config: None }],
        on_failure: OnFailure::Discard,
        all_consumers: false,
        required: None,
        except_roles: Vec::new(),
        copies_in: Vec::new(),
        no_copies_in: Vec::new(),
        sees: None,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
    ["s", "another"].map(|subscription| {
        let chain = bindings.chain(&topic, subscription).unwrap();
        BoundChain { chain, bindings: Arc::clone(&bindings) }
    })
}

#[test]
fn second_subscription_samples_filter_that_only_fails() {
    let control = Arc::<FilterControl>::default();
    let (chains, mut worker) = (two_chains(&control, Duration::ZERO), Worker::default());
    let calls = chains.map(|chain| {
        let chain = chain.pin();
        let mut messages = Messages::new(Arc::clone(chain.reads()));
        messages.append(100);
        let before = control.calls.load(Ordering::Relaxed);
        assert!(matches!(worker.evaluate_slice(&chain, &messages, 0), Evaluation::Paused(_)));
        control.calls.load(Ordering::Relaxed) - before
    });
    assert!(calls[0] > 100, "{calls:?}");
    assert_eq!(calls[1], 4, "one call with the three samples, then one for each");
}

#[test]
fn batch_queued_for_failing_filter_moves_to_replacement() {
    let control = Arc::<FilterControl>::default();
    let (chain, mut worker) = (chain(&control, Duration::ZERO), Worker::default());
    let mut view = Messages::new(Arc::clone(chain.pin().reads()));
    view.append(4);
    let waiting = chain.pin();
    assert!(matches!(worker.evaluate_slice(&waiting, &view, 0), Evaluation::Completed(_)));
    let fixed =
        Arc::new(FilterControl { max_messages: AtomicUsize::new(usize::MAX), ..FilterControl::default() });
    chain.extensions.put_builtin(slow(&fixed, Duration::ZERO));
    let calls = control.calls.load(Ordering::Relaxed);
    let replaced = PauseReason::Replaced { class: ClassName::new(CLASS).unwrap() };
    assert!(
        matches!(worker.evaluate_slice(&waiting, &view, 0), Evaluation::Paused(paused) if paused.reason == replaced)
    );
    assert_eq!(control.calls.load(Ordering::Relaxed), calls);
    assert_eq!(worker.evaluate_slice(&chain.pin(), &view, 0), Evaluation::Completed(verdicts(4)));
}

#[test]
fn batch_queued_for_failing_filter_is_released_when_unbound() {
    let control = Arc::<FilterControl>::default();
    let (chain, mut worker) = (chain(&control, Duration::ZERO), Worker::default());
    let mut view = Messages::new(Arc::clone(chain.pin().reads()));
    view.append(4);
    assert!(matches!(worker.evaluate_slice(&chain.pin(), &view, 0), Evaluation::Completed(_)));
    let calls = control.calls.load(Ordering::Relaxed);
    assert!(chain.bindings.remove(&chain.binding().target, None).unwrap());
    let unbound = PauseReason::Replaced { class: ClassName::new(CLASS).unwrap() };
    let evaluation = worker.evaluate_slice(&chain.pin(), &view, 0);
    assert!(matches!(evaluation, Evaluation::Paused(paused) if paused.reason == unbound));
    assert_eq!(control.calls.load(Ordering::Relaxed), calls);
}

#[test]
fn poison_message_does_not_block_later_messages() {
    // The filter fails on its first message.
    let control = Arc::<FilterControl>::default();
    let (chains, mut worker) = (two_chains(&control, Duration::ZERO), Worker::default());
    let mut evaluate = |chain: &Arc<Chain>, messages: usize| {
        let chain = chain.pin();
        let mut view = Messages::new(Arc::clone(chain.reads()));
        view.append(messages);
        worker.evaluate_slice(&chain, &view, 0)
    };
    let [one, another] = &chains;
    assert!(matches!(evaluate(one, 1), Evaluation::Completed(outcomes) if outcomes.len() == 1));
    // The filter works from now on, so both subscriptions get verdicts immediately.
    control.max_messages.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(evaluate(another, 40), Evaluation::Completed(verdicts(40)));
    assert_eq!(evaluate(one, 40), Evaluation::Completed(verdicts(40)));
}

fn verdicts(messages: usize) -> Vec<Outcome> {
    (0..messages).map(|row| if row % 2 == 0 { Outcome::Accept } else { Outcome::Reject }).collect()
}

#[test]
fn call_size_shrinks_to_meet_deadline_and_recovers() {
    const MESSAGES: usize = 1024;
    // Large calls pay off only if the fixed cost exceeds that of the messages, which depends on the machine.
    let per_call = Duration::from_micros(500);
    let control =
        Arc::new(FilterControl { max_messages: AtomicUsize::new(40), per_call, ..FilterControl::default() });
    let (chain, mut worker) = (chain(&control, Duration::ZERO).pin(), Worker::default());
    let mut messages = Messages::new(Arc::clone(chain.reads()));
    messages.append(MESSAGES);
    let mut evaluate = || {
        assert_eq!(worker.evaluate(&chain, &messages), Evaluation::Completed(verdicts(MESSAGES)));
        (control.calls.swap(0, Ordering::Relaxed), control.missed.swap(0, Ordering::Relaxed))
    };
    let (_, missed) = evaluate();
    assert!(missed >= 1);
    evaluate();
    for _ in 0..20 {
        let (calls, missed) = evaluate();
        assert!(missed <= 2, "{missed} of {calls} calls missed their deadline");
    }
    control.max_messages.store(usize::MAX, Ordering::Relaxed);
    assert!((0..1000).any(|_| evaluate() == (1, 0)), "the call size never recovered");
}

#[test]
fn call_size_shrinks_after_two_slow_calls() {
    const MESSAGES: usize = 20;
    let control =
        Arc::new(FilterControl { max_messages: AtomicUsize::new(usize::MAX), ..FilterControl::default() });
    let (chain, mut worker) = (chain(&control, Duration::from_micros(100)).pin(), Worker::default());
    let mut messages = chain.view();
    messages.append(MESSAGES);
    let calls = [(); 3].map(|()| {
        assert_eq!(worker.evaluate(&chain, &messages), Evaluation::Completed(verdicts(MESSAGES)));
        control.calls.swap(0, Ordering::Relaxed)
    });
    assert!(matches!(calls, [1, 1, 5..=MESSAGES]), "{calls:?}");
}

#[test]
fn time_slice_ends_mid_batch_and_next_one_resumes() {
    const MESSAGES: usize = 40;
    let control = Arc::new(FilterControl { max_messages: AtomicUsize::new(10), ..FilterControl::default() });
    let (chain, mut worker) = (chain(&control, Duration::from_millis(20)).pin(), Worker::default());
    let mut messages = Messages::new(Arc::clone(chain.reads()));
    messages.append(MESSAGES);
    let (mut outcomes, mut slices) = (Vec::new(), 0);
    while outcomes.len() < MESSAGES {
        let first = u32::try_from(outcomes.len()).unwrap();
        let Evaluation::Completed(some) = worker.evaluate_slice(&chain, &messages, first) else {
            panic!("unexpected pause")
        };
        assert!(!some.is_empty(), "a time slice produced no verdict");
        outcomes.extend(some);
        slices += 1;
    }
    assert_eq!(outcomes, verdicts(MESSAGES));
    assert!(slices > 1, "800 ms of work ran in a single time slice");
}

#[test]
fn earlier_filter_counts_each_message_once_across_time_slices() {
    let control = Arc::new(FilterControl { max_messages: AtomicUsize::new(4), ..FilterControl::default() });
    let BoundChain { chain, bindings } = chain(&control, Duration::from_millis(20));
    let class = ClassName::new("test.Fast").unwrap();
    chain.extensions.put_builtin(Builtin::filter(class.clone(), Vec::new(), |_| {
        let control =
            FilterControl { max_messages: AtomicUsize::new(usize::MAX), ..FilterControl::default() };
        Ok(Box::new(SlowFilter { control: Arc::new(control), per_message: Duration::ZERO }))
    }));
    let (topic, mut binding) = (TopicName::new("t").unwrap(), Binding::clone(chain.binding()));
    binding.filters.insert(0, FilterRef { class, config: None });
    bindings.put(binding, []).unwrap();
    let (chain, mut worker) = (bindings.chain(&topic, "s").unwrap().pin(), Worker::default());
    let (mut view, mut first) = (chain.view(), 0);
    view.append(60);
    while first < 60 {
        let Evaluation::Completed(some) = worker.evaluate_slice(&chain, &view, first) else {
            panic!("unexpected pause")
        };
        assert!(some.len() < 60, "600 ms of work ran in a single time slice");
        first += some.len() as u32;
    }
    let steps = bindings.activity(&topic, "s").unwrap().counts.steps;
    assert_eq!(Vec::from_iter(steps.iter().map(|it| (it.messages, it.rejected))), [(60, 30), (30, 0)]);
}

/// Otherwise the same probe message would succeed after each backoff, and the backlog would be discarded a
/// few messages at a time.
#[test]
fn successful_probe_does_not_enable_discarding() {
    let control = Arc::<FilterControl>::default();
    let (chain, mut worker) = (chain(&control, Duration::ZERO), Worker::default());
    let pinned = chain.pin();
    let [many, one] = [100, 1].map(|messages| {
        let mut view = pinned.view();
        view.append(messages);
        view
    });
    assert!(matches!(worker.evaluate_slice(&pinned, &many, 0), Evaluation::Paused(_)));
    control.max_messages.store(1, Ordering::Relaxed);
    worker.evaluate_probe(&pinned, &one);
    control.max_messages.store(0, Ordering::Relaxed);
    let evaluation = worker.evaluate_slice(&chain.pin(), &one, 0);
    assert!(
        matches!(&evaluation, Evaluation::Completed(all) if matches!(all[..], [Outcome::Withhold(_)])),
        "{evaluation:?}"
    );
}

#[test]
fn one_message_exhausting_budget_does_not_open_breaker() {
    let chain = chain(&Arc::default(), Duration::ZERO);
    let pinned = chain.pin();
    let mut view = pinned.view();
    view.append(100);
    let evaluation = Worker::with_isolation_budget(Duration::ZERO).evaluate_slice(&pinned, &view, 0);
    assert!(matches!(&evaluation, Evaluation::Completed(all) if all.len() == 1), "{evaluation:?}");
}

/// After a restart, withheld messages may be the only ones. They must be able to use up their attempts.
#[test]
fn retrying_few_poison_messages_does_not_pause() {
    let (chain, mut worker) = (chain(&Arc::default(), Duration::ZERO), Worker::default());
    let mut view = chain.pin().view();
    view.append(4);
    for _ in 0..20 {
        let evaluation = worker.evaluate_retry_slice(&chain.pin(), &view, 0);
        assert!(matches!(evaluation, Evaluation::Completed(_)), "{evaluation:?}");
    }
}
