//! A filter that is right and slow: every message gets its verdict, in its place, and others get the thread meanwhile.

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

/// Accepts every other message.
struct Slow {
    pace: Arc<Pace>,
    each: Duration,
}

#[derive(Default)]
struct Pace {
    /// More messages miss the deadline of a call.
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
        #[expect(clippy::disallowed_methods, reason = "it is what takes the time")]
        std::thread::sleep(self.each * u32::try_from(rows.len()).unwrap());
        let verdict = |row: &u32| if row.is_multiple_of(2) { Verdict::Accept } else { Verdict::Reject };
        verdicts.extend(rows.iter().map(verdict));
        Ok(())
    }
}

/// A chain, and the table that it is from.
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

/// Of two subscriptions.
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
fn who_comes_to_a_filter_that_only_breaks_finds_out_by_a_few_messages() {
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
    assert_eq!(calls[1], 4, "three together, and each alone");
}

#[test]
fn what_waits_for_a_filter_that_only_breaks_goes_to_the_one_that_replaced_it() {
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
fn what_waits_for_a_filter_that_only_breaks_does_not_once_that_is_unbound() {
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
fn a_message_that_breaks_the_filter_holds_up_none_behind_it() {
    // It breaks on the first message, whoever gets that.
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
    // From now on it is right, but for that one: whoever comes next gets a verdict at once.
    pace.most.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(judge(another, 40), Judgement::Judged(verdicts(40)));
    assert_eq!(judge(one, 40), Judgement::Judged(verdicts(40)));
}

fn verdicts(messages: usize) -> Vec<Outcome> {
    (0..messages).map(|row| if row % 2 == 0 { Outcome::Accept } else { Outcome::Reject }).collect()
}

#[test]
fn calls_become_as_small_as_the_deadline_wants_and_large_again() {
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
    assert!((0..1000).any(|_| judge() == (1, 0)), "they never become large again");
}

#[test]
fn after_two_long_calls_a_filter_gets_fewer_messages_a_call() {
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
fn a_turn_ends_within_a_batch_and_the_next_goes_on_there() {
    const MESSAGES: usize = 40;
    let pace = Arc::new(Pace { most: AtomicUsize::new(10), ..Pace::default() });
    let (chain, mut worker) = (chain(&pace, Duration::from_millis(20)).pin(), Worker::default());
    let mut messages = Messages::new(Arc::clone(chain.reads()));
    messages.append(MESSAGES);
    let (mut outcomes, mut turns) = (Vec::new(), 0);
    while outcomes.len() < MESSAGES {
        let first = u32::try_from(outcomes.len()).unwrap();
        let Judgement::Judged(some) = worker.judge_turn(&chain, &messages, first) else {
            panic!("it pauses")
        };
        assert!(!some.is_empty(), "a turn without a verdict");
        outcomes.extend(some);
        turns += 1;
    }
    assert_eq!(outcomes, verdicts(MESSAGES));
    assert!(turns > 1, "800 ms were one turn");
}

/// The same witness would be heard after each rest, and a backlog be acknowledged a few messages at a time.
#[test]
fn nothing_is_discarded_on_the_word_of_a_witness() {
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
fn one_message_that_uses_up_a_turn_is_not_everything() {
    let chain = chain(&Arc::default(), Duration::ZERO);
    let pinned = chain.pin();
    let mut view = pinned.view();
    view.append(100);
    let judged = Worker::with_patience(Duration::ZERO).judge_turn(&pinned, &view, 0);
    assert!(matches!(&judged, Judgement::Judged(all) if all.len() == 1), "{judged:?}");
}

/// As after a restart, when they are all that there is: they are to come to the end of their tries.
#[test]
fn a_few_bad_messages_tried_again_and_again_pause_nothing() {
    let (chain, mut worker) = (chain(&Arc::default(), Duration::ZERO), Worker::default());
    let mut view = chain.pin().view();
    view.append(4);
    for _ in 0..20 {
        let judged = worker.judge_turn_again(&chain.pin(), &view, 0);
        assert!(matches!(judged, Judgement::Judged(_)), "{judged:?}");
    }
}
