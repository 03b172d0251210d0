//! Tests of slow and failing filters: every message gets its verdict in order, and other subscriptions can
//! use the thread in between.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use weir_extension::{
    Broke, BrokeKind, Builtin, ClassName, Extensions, MessageFilter, Messages, TopicName, Verdict,
};

use crate::binding::{Binding, FilterRef, OnFailure, Origin, Target};
use crate::bindings::Bindings;
use crate::chain::{Chain, Judgement, Outcome, PauseReason};
use crate::workers::Worker;

/// Accepts every second message.
struct Slow {
    pace: Arc<Pace>,
    each: Duration,
}

#[derive(Default)]
struct Pace {
    /// A call with more messages than this misses its deadline.
    most: AtomicUsize,
    calls: AtomicUsize,
    missed: AtomicUsize,
}

impl MessageFilter for Slow {
    fn judge(&mut self, _: &Messages<'_>, rows: &[u32], verdicts: &mut Vec<Verdict>) -> Result<(), Broke> {
        self.pace.calls.fetch_add(1, Ordering::Relaxed);
        if rows.len() > self.pace.most.load(Ordering::Relaxed) {
            self.pace.missed.fetch_add(1, Ordering::Relaxed);
            return Err(Broke { kind: BrokeKind::Deadline, reason: "too many at once".to_owned() });
        }
        #[expect(clippy::disallowed_methods, reason = "the sleep simulates a slow filter")]
        std::thread::sleep(self.each * u32::try_from(rows.len()).unwrap());
        let verdict = |row: &u32| if row.is_multiple_of(2) { Verdict::Accept } else { Verdict::Reject };
        verdicts.extend(rows.iter().map(verdict));
        Ok(())
    }
}

/// A chain and its binding table.
struct Bound {
    chain: Arc<Chain>,
    bindings: Arc<Bindings>,
}

impl Deref for Bound {
    type Target = Arc<Chain>;
    fn deref(&self) -> &Arc<Chain> {
        &self.chain
    }
}

fn chain(pace: &Arc<Pace>, each: Duration) -> Bound {
    let [one, _] = two_chains(pace, each);
    one
}

const CLASS: &str = "test.Slow";

fn slow(pace: &Arc<Pace>, each: Duration) -> Builtin {
    let pace = Arc::clone(pace);
    Builtin::filter(ClassName::new(CLASS).unwrap(), Vec::new(), move |_| {
        Ok(Box::new(Slow { pace: Arc::clone(&pace), each }))
    })
}

/// Returns the chains of two subscriptions.
fn two_chains(pace: &Arc<Pace>, each: Duration) -> [Bound; 2] {
    let class = ClassName::new(CLASS).unwrap();
    let bindings = Arc::new(Bindings::new(Extensions::with_builtins(vec![slow(pace, each)])));
    let topic = TopicName::new("t").unwrap();
    let binding = Binding {
        target: Target::Topic(topic.clone()),
        subscription: None,
        filters: vec![FilterRef { class, config: None }],
        on_failure: OnFailure::Discard,
        origin: Origin::Rest,
    };
    bindings.put(binding, []).unwrap();
    ["s", "another"].map(|subscription| {
        let chain = bindings.chain(&topic, subscription).unwrap();
        Bound { chain, bindings: Arc::clone(&bindings) }
    })
}

#[test]
fn second_subscription_samples_filter_that_only_fails() {
    let pace = Arc::<Pace>::default();
    let (chains, mut worker) = (two_chains(&pace, Duration::ZERO), Worker::default());
    let calls = chains.map(|chain| {
        let chain = chain.pin();
        let mut messages = Messages::new(Arc::clone(chain.reads()));
        messages.append(100);
        let before = pace.calls.load(Ordering::Relaxed);
        assert!(matches!(worker.judge_turn(&chain, &messages, 0), Judgement::Paused(_)));
        pace.calls.load(Ordering::Relaxed) - before
    });
    assert!(calls[0] > 100, "{calls:?}");
    assert_eq!(calls[1], 4, "one call with the three samples, then one for each");
}

#[test]
fn batch_queued_for_failing_filter_moves_to_replacement() {
    let pace = Arc::<Pace>::default();
    let (chain, mut worker) = (chain(&pace, Duration::ZERO), Worker::default());
    let mut view = Messages::new(Arc::clone(chain.pin().reads()));
    view.append(4);
    let waiting = chain.pin();
    assert!(matches!(worker.judge_turn(&waiting, &view, 0), Judgement::Judged(_)));
    let mended = Arc::new(Pace { most: AtomicUsize::new(usize::MAX), ..Pace::default() });
    chain.extensions().put_builtin(slow(&mended, Duration::ZERO));
    let calls = pace.calls.load(Ordering::Relaxed);
    let replaced = PauseReason::Replaced { class: ClassName::new(CLASS).unwrap() };
    assert!(
        matches!(worker.judge_turn(&waiting, &view, 0), Judgement::Paused(paused) if paused.reason == replaced)
    );
    assert_eq!(pace.calls.load(Ordering::Relaxed), calls);
    assert_eq!(worker.judge_turn(&chain.pin(), &view, 0), Judgement::Judged(verdicts(4)));
}

#[test]
fn batch_queued_for_failing_filter_is_released_when_unbound() {
    let pace = Arc::<Pace>::default();
    let (chain, mut worker) = (chain(&pace, Duration::ZERO), Worker::default());
    let mut view = Messages::new(Arc::clone(chain.pin().reads()));
    view.append(4);
    assert!(matches!(worker.judge_turn(&chain.pin(), &view, 0), Judgement::Judged(_)));
    let calls = pace.calls.load(Ordering::Relaxed);
    assert!(chain.bindings.remove(&chain.binding().target, None).unwrap());
    let gone = PauseReason::Replaced { class: ClassName::new(CLASS).unwrap() };
    let judged = worker.judge_turn(&chain.pin(), &view, 0);
    assert!(matches!(judged, Judgement::Paused(paused) if paused.reason == gone));
    assert_eq!(pace.calls.load(Ordering::Relaxed), calls);
}

#[test]
fn poison_message_does_not_block_later_messages() {
    // The filter fails on its first message.
    let pace = Arc::<Pace>::default();
    let (chains, mut worker) = (two_chains(&pace, Duration::ZERO), Worker::default());
    let mut judge = |chain: &Arc<Chain>, messages: usize| {
        let chain = chain.pin();
        let mut view = Messages::new(Arc::clone(chain.reads()));
        view.append(messages);
        worker.judge_turn(&chain, &view, 0)
    };
    let [one, another] = &chains;
    assert!(matches!(judge(one, 1), Judgement::Judged(outcomes) if outcomes.len() == 1));
    // The filter works from now on, so both subscriptions get verdicts immediately.
    pace.most.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(judge(another, 40), Judgement::Judged(verdicts(40)));
    assert_eq!(judge(one, 40), Judgement::Judged(verdicts(40)));
}

fn verdicts(messages: usize) -> Vec<Outcome> {
    (0..messages).map(|row| if row % 2 == 0 { Outcome::Accept } else { Outcome::Reject }).collect()
}

#[test]
fn call_size_shrinks_to_meet_deadline_and_recovers() {
    const MESSAGES: usize = 1024;
    let pace = Arc::new(Pace { most: AtomicUsize::new(40), ..Pace::default() });
    let (chain, mut worker) = (chain(&pace, Duration::ZERO).pin(), Worker::default());
    let mut messages = Messages::new(Arc::clone(chain.reads()));
    messages.append(MESSAGES);
    let mut judge = || {
        assert_eq!(worker.judge(&chain, &messages), Judgement::Judged(verdicts(MESSAGES)));
        (pace.calls.swap(0, Ordering::Relaxed), pace.missed.swap(0, Ordering::Relaxed))
    };
    let (_, missed) = judge();
    assert!(missed >= 1);
    judge();
    for _ in 0..20 {
        let (calls, missed) = judge();
        assert!(missed <= 2, "{missed} of {calls} calls missed their deadline");
    }
    pace.most.store(usize::MAX, Ordering::Relaxed);
    assert!((0..1000).any(|_| judge() == (1, 0)), "the call size never recovered");
}

#[test]
fn call_size_shrinks_after_two_slow_calls() {
    const MESSAGES: usize = 20;
    let pace = Arc::new(Pace { most: AtomicUsize::new(usize::MAX), ..Pace::default() });
    let (chain, mut worker) = (chain(&pace, Duration::from_micros(100)).pin(), Worker::default());
    let mut messages = chain.view();
    messages.append(MESSAGES);
    let calls = [(); 3].map(|()| {
        assert_eq!(worker.judge(&chain, &messages), Judgement::Judged(verdicts(MESSAGES)));
        pace.calls.swap(0, Ordering::Relaxed)
    });
    assert!(matches!(calls, [1, 1, 5..=MESSAGES]), "{calls:?}");
}

#[test]
fn time_slice_ends_mid_batch_and_next_one_resumes() {
    const MESSAGES: usize = 40;
    let pace = Arc::new(Pace { most: AtomicUsize::new(10), ..Pace::default() });
    let (chain, mut worker) = (chain(&pace, Duration::from_millis(20)).pin(), Worker::default());
    let mut messages = Messages::new(Arc::clone(chain.reads()));
    messages.append(MESSAGES);
    let (mut outcomes, mut turns) = (Vec::new(), 0);
    while outcomes.len() < MESSAGES {
        let first = u32::try_from(outcomes.len()).unwrap();
        let Judgement::Judged(some) = worker.judge_turn(&chain, &messages, first) else {
            panic!("unexpected pause")
        };
        assert!(!some.is_empty(), "a time slice produced no verdict");
        outcomes.extend(some);
        turns += 1;
    }
    assert_eq!(outcomes, verdicts(MESSAGES));
    assert!(turns > 1, "800 ms of work ran in a single time slice");
}

/// Otherwise the same probe message would succeed after each backoff, and the backlog would be discarded a
/// few messages at a time.
#[test]
fn successful_probe_does_not_enable_discarding() {
    let pace = Arc::<Pace>::default();
    let (chain, mut worker) = (chain(&pace, Duration::ZERO), Worker::default());
    let pinned = chain.pin();
    let [many, one] = [100, 1].map(|messages| {
        let mut view = pinned.view();
        view.append(messages);
        view
    });
    assert!(matches!(worker.judge_turn(&pinned, &many, 0), Judgement::Paused(_)));
    pace.most.store(1, Ordering::Relaxed);
    worker.hear_witness(&pinned, &one);
    pace.most.store(0, Ordering::Relaxed);
    let judged = worker.judge_turn(&chain.pin(), &one, 0);
    assert!(
        matches!(&judged, Judgement::Judged(all) if matches!(all[..], [Outcome::Withhold(_)])),
        "{judged:?}"
    );
}

#[test]
fn one_message_exhausting_budget_does_not_open_breaker() {
    let chain = chain(&Arc::default(), Duration::ZERO);
    let pinned = chain.pin();
    let mut view = pinned.view();
    view.append(100);
    let judged = Worker::with_patience(Duration::ZERO).judge_turn(&pinned, &view, 0);
    assert!(matches!(&judged, Judgement::Judged(all) if all.len() == 1), "{judged:?}");
}

/// After a restart, withheld messages may be the only ones. They must be able to use up their attempts.
#[test]
fn retrying_few_poison_messages_does_not_pause() {
    let (chain, mut worker) = (chain(&Arc::default(), Duration::ZERO), Worker::default());
    let mut view = chain.pin().view();
    view.append(4);
    for _ in 0..20 {
        let judged = worker.judge_turn_again(&chain.pin(), &view, 0);
        assert!(matches!(judged, Judgement::Judged(_)), "{judged:?}");
    }
}
