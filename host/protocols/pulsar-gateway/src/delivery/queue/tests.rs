//! Tests of the queue with the real pipeline.

mod model;
mod runs;
mod window;

use std::sync::Arc;

use bytes::Bytes;
use weir_filter::retry::Backoff;
use weir_filter::{Binding, Bindings, Chain, FilterRef, OnFailure, Origin, Target, Worker};
use weir_pipeline::{EntryDecoder as _, FollowingChunks, Hooks, Job, SubscriptionContext};
use weir_pulsar_common::PulsarEntryDecoder;
use weir_registry::{Builtin, Registry};
use weir_types::{CallFailure, Cell, ClassName, Delay, Field, MessageFilter, Messages, TopicName, Verdict};
use weir_wire::pulsar::command::{CommandMessage, CompressionType};
use weir_wire::pulsar::entry::{self, BatchBuilder};
use weir_wire::pulsar::{MessageMetadata, SingleMessageMetadata};

use super::*;
use crate::delivery::acks::{position, whole};

const REWRITTEN: Form = Form::Rewritten { unbatches: false };

/// What the filter does with a message. Its sequence id says which.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Accept,
    Reject,
    /// Rescheduled every other time that the filter sees such a message.
    Late,
    /// Always rescheduled, and thus dead-lettered.
    Never,
    /// Accepted by every other version of the filter.
    Disputed,
}

struct ByFate(bool);

impl MessageFilter for ByFate {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        for row in rows {
            let Cell::Number(fate) = messages.cell(*row, 0) else { panic!("no sequence id") };
            self.0 ^= fate == Fate::Late as i64;
            verdicts.push(match fate {
                _ if fate == Fate::Reject as i64 => Verdict::Reject,
                _ if fate == Fate::Never as i64 || (fate == Fate::Late as i64 && self.0) => {
                    Verdict::Reschedule(Delay::from_millis(1))
                }
                _ => Verdict::Accept,
            });
        }
        Ok(())
    }
}

struct NoHooks;

impl Hooks for NoHooks {
    type Tag = RemoteTag;

    fn position(&self, tag: &RemoteTag) -> Option<Position> {
        Some(tag.position)
    }
}

/// The real pipeline with a [`ByFate`] filter.
struct Pipeline {
    chain: Arc<Chain>,
    worker: Worker,
    context: SubscriptionContext,
    bindings: Bindings,
}

impl Pipeline {
    fn new() -> Self {
        let (class, topic) = (ClassName::new("test.ByFate").unwrap(), TopicName::new("t").unwrap());
        let filter = Builtin::filter(class.clone(), vec![Field::SequenceId], |_| Ok(Box::new(ByFate(false))));
        let bindings = Bindings::new(Registry::with_builtins(vec![filter]));
        let (target, filters) = (Target::Topic(topic.clone()), vec![FilterRef { class, config: None }]);
        let binding = Binding {
            target,
            subscription: None,
            filters,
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
        let chain = bindings.chain(&topic, "s").unwrap();
        let context = SubscriptionContext {
            topic,
            subscription: Some("s".into()),
            properties: Arc::default(),
            schemas: Arc::new(weir_pipeline::Schemas::default()),
        };
        Self { chain, worker: Worker::default(), context, bindings }
    }

    /// Starts a recovery, or ends it.
    fn recover(&mut self, partition: Option<weir_filter::recovery::PartitionRecovery>) {
        use weir_filter::control::{Control, subscriber};
        use weir_filter::recovery::RunningRecovery;
        let topic = &self.context.topic;
        let recovery = partition
            .map(|partition| Arc::new(RunningRecovery::delivering(0, [(topic.clone(), partition)].into())));
        self.bindings.replace_controls([Control {
            subscriber: subscriber(topic, "s"),
            pause: None,
            recovery,
        }]);
        self.chain = self
            .bindings
            .chain_to_deliver(topic, ("s", true), &weir_filter::Policy::default(), None)
            .unwrap();
    }

    fn run(&mut self, mut work: Work) -> Evaluated {
        let (decoder, chain) = (PulsarEntryDecoder::new(1 << 20), self.chain.pin());
        // A dry run has no time slices, so the test does not depend on the machine's speed.
        let (purpose, hooks) = (EvaluationPurpose::DryRun, &mut NoHooks);
        if let Tasks::Run(run) = &work.tasks
            && let Some(batch) =
                Job::new(&mut self.worker, &decoder, &self.context, purpose, hooks).run_together(&chain, run)
        {
            return Evaluated { results: batch.evaluated, was_run: true, ..Evaluated::default() };
        }
        let job = Job::new(&mut self.worker, &decoder, &self.context, purpose, hooks);
        Evaluated { results: job.run(Some(&chain), work.tasks.take()).evaluated, ..Evaluated::default() }
    }
}

fn metadata() -> MessageMetadata {
    MessageMetadata { producer_name: "p".to_owned(), ..MessageMetadata::default() }
}

/// Builds a batch in which each payload is the message's stored index.
fn batch(fates: &[Fate]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (index, fate) in (0..).zip(fates) {
        batch.push(SingleMessageMetadata { sequence_id: Some(*fate as u64), ..Default::default() }, &[index]);
    }
    batch.finish(metadata(), CompressionType::Lz4).unwrap()
}

/// Builds an unbatched entry whose payload is its index, like that of a batch.
fn single(fate: Fate) -> Bytes {
    entry::write(&MessageMetadata { sequence_id: fate as u64, ..metadata() }, &[0])
}

fn at(entry: usize) -> Position {
    Position { ledger: 1, entry: entry as u64 }
}

fn received(entry: usize, bytes: &[u8], ack_set: Vec<i64>) -> Received {
    Received::new(
        CommandMessage { message_id: whole(at(entry)), ack_set, ..CommandMessage::default() },
        bytes,
    )
}

fn rules(dispatch: Dispatch) -> Rules {
    let backoff = Backoff::Exponential { initial: Duration::from_secs(1), max: Duration::from_secs(1) };
    Rules {
        consumer_id: 0,
        dispatch,
        is_persistent: true,
        has_quarantine: true,
        retries_final_failures: false,
        retry: RetryPolicy::new(2, backoff),
        max_waiting: 4,
        max_bytes: 16 << 20,
    }
}

/// Asserts that the queue's indexes agree with the stages of its entries, so that none can be forgotten.
fn check_indexes(queue: &Queue) {
    let timers = queue.held.iter().filter_map(|(id, held)| Some((held.stage.due()?, id)));
    assert_eq!(queue.timers, BTreeSet::from_iter(timers));
    for (id, held) in queue.held.iter() {
        let evaluations = queue.fresh.iter().chain(&queue.evaluating).filter(|other| **other == id).count();
        assert_eq!(evaluations, usize::from(held.stage == Stage::Evaluation), "{held:?}");
        assert_eq!(queue.waiting.contains(&id), !held.waiting.is_empty(), "{held:?}");
        let follows = queue.held.values().any(|first| first.chunks.contains(&id));
        assert_eq!(follows, held.stage == Stage::FirstChunk, "{held:?}");
    }
}

/// Returns the entries that the queue delivers.
fn delivered(queue: &mut Queue) -> Vec<u64> {
    check_indexes(queue);
    let mut entries = Vec::new();
    queue.deliver(|delivery| {
        entries.push(delivery.entry.position().entry);
        Some(1)
    });
    entries
}

fn receive(queue: &mut Queue, entries: impl IntoIterator<Item = usize>, now: Instant) {
    for entry in entries {
        queue.receive(received(entry, &batch(&[Fate::Accept]), Vec::new()), None, REWRITTEN, now);
    }
}

fn receive_unreadable(queue: &mut Queue, entry: usize, now: Instant) {
    queue.receive(received(entry, b"corrupt", Vec::new()), None, REWRITTEN, now);
}

fn evaluate(queue: &mut Queue, now: Instant) {
    while let Some(work) = queue.work(now) {
        queue.evaluated(Pipeline::new().run(work), now);
    }
}

/// Adds chunk `index` of three as the entry of that number.
fn receive_chunk(queue: &mut Queue, index: i32, fate: Fate, now: Instant) {
    let (uuid, sequence_id) = (Some("u".to_owned()), fate as u64);
    let bytes = entry::write(
        &MessageMetadata {
            uuid,
            sequence_id,
            num_chunks_from_msg: Some(3),
            chunk_id: Some(index),
            ..metadata()
        },
        b"x",
    );
    let chunk = PulsarEntryDecoder::new(100).delivery_metadata(&bytes).chunk;
    queue.receive(received(index as usize, &bytes, Vec::new()), chunk, REWRITTEN, now);
}

#[test]
fn chunks_share_the_outcome_of_the_first() {
    for (fate, opposite) in [(Fate::Accept, Fate::Reject), (Fate::Reject, Fate::Accept)] {
        let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 10), Instant::now());
        receive_chunk(&mut queue, 0, fate, now);
        let mut work = queue.work(now).unwrap();
        let Tasks::Each(tasks) = &mut work.tasks else { panic!("a chunk is in a run") };
        assert!(matches!(std::mem::take(&mut tasks[0].chunks), FollowingChunks::Incomplete));
        receive_chunk(&mut queue, 1, opposite, now);
        queue.evaluated(Pipeline::new().run(work), now);
        receive_chunk(&mut queue, 2, opposite, now);
        assert!(queue.work(now).is_none());
        let delivered = delivered(&mut queue);
        let rejected: Vec<u64> = queue.output(now).rejected.iter().map(|id| position(id).entry).collect();
        let all = vec![0, 1, 2];
        assert_eq!((delivered, rejected), if fate == Fate::Accept { (all, vec![]) } else { (vec![], all) });
    }
}

#[test]
fn paused_consumer_discards_what_exceeds_its_memory_and_then_reconnects() {
    let rules = Rules { max_bytes: 2000, ..rules(Dispatch::Single) };
    let (mut queue, now) = (Queue::new(rules, 1000), Instant::now());
    receive(&mut queue, [0], now);
    queue.work(now).unwrap();
    let pause = Pause {
        status: PauseStatus::unavailable("no such filter".to_owned()),
        delay: Duration::ZERO,
        is_failing: false,
    };
    queue.evaluated(Evaluated { pause: Some(pause), ..Evaluated::default() }, now);
    receive(&mut queue, 1..100, now);
    assert!(queue.bytes() < 2500 && !queue.must_reconnect());
    assert_eq!(queue.pause_status().unwrap().reason, "no such filter");

    evaluate(&mut queue, now);
    let (entries, output) = (delivered(&mut queue), queue.output(now));
    assert_eq!((entries.len(), output.rejected.len(), output.permits), (0, 0, 0));
    assert!(queue.must_reconnect());
}

#[test]
fn non_persistent_consumer_asks_for_all_that_the_client_can_take_and_stays_within_its_memory() {
    for (shortage, is_paused) in
        [(Shortage::None, false), (Shortage::Connection, false), (Shortage::None, true)]
    {
        let rules = Rules { is_persistent: false, max_bytes: 2000, ..rules(Dispatch::Single) };
        let (mut queue, now) = (Queue::new(rules, 0), Instant::now());
        queue.set_shortage(shortage);
        queue.grant(1000);
        assert_eq!(queue.output(now).permits, 1000);
        for entry in 0..100 {
            receive(&mut queue, [entry], now);
            if !is_paused {
                evaluate(&mut queue, now);
            } else if queue.work(now).is_some() {
                let pause = Pause {
                    status: PauseStatus::unavailable(String::new()),
                    delay: Duration::ZERO,
                    is_failing: false,
                };
                queue.evaluated(Evaluated { pause: Some(pause), ..Evaluated::default() }, now);
            }
        }
        assert!(queue.bytes() < 2500, "{}", queue.bytes());
        evaluate(&mut queue, now);
        assert_eq!(delivered(&mut queue), [0, 1, 2, 3, 4]);
        // The permits of the dropped entries are granted again.
        assert_eq!((queue.output(now).permits, queue.must_reconnect()), (95, false));
    }
}

#[test]
fn minute_of_an_incomplete_message_runs_only_while_the_broker_has_permits() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 1), Instant::now());
    let minutes = |minutes: u64| now + Duration::from_secs(60 * minutes);
    receive_chunk(&mut queue, 0, Fate::Accept, now);
    queue.set_shortage(Shortage::Total);
    assert_eq!([0, 5].map(|at| queue.output(minutes(at)).permits), [0, 0]);
    assert!(queue.pause_status().unwrap().reason.contains("limits.total-pending-deliveries"));
    queue.set_shortage(Shortage::Connection);
    assert!(queue.output(minutes(5)).permits > 0 && queue.needs_chunks());
    queue.output(minutes(6));
    assert!(!queue.needs_chunks());
}

#[test]
fn rewind_inside_a_chunked_message_acknowledges_and_delivers_nothing() {
    for dispatch in [Dispatch::Single, Dispatch::Shared] {
        let (mut queue, now) = (Queue::new(rules(dispatch), 10), Instant::now());
        [0, 1, 0].into_iter().for_each(|index| receive_chunk(&mut queue, index, Fate::Accept, now));
        assert!(delivered(&mut queue).is_empty() && queue.output(now).rejected.is_empty());
        assert_eq!(queue.must_reconnect(), dispatch == Dispatch::Shared);
    }
}

#[test]
fn entries_before_a_rewind_are_dropped_and_an_unnoticed_rewind_is_repeated() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 10), Instant::now());
    receive(&mut queue, 0..2, now);
    queue.redeliver(&[]);
    receive(&mut queue, [2], now);
    evaluate(&mut queue, now);
    assert!(delivered(&mut queue).is_empty() && !queue.output(now).rewinds);
    assert!(queue.output(queue.next_timer().unwrap()).rewinds);
    receive(&mut queue, 2..4, now);
    evaluate(&mut queue, now);
    assert_eq!(delivered(&mut queue), [2, 3]);
}

#[test]
fn failure_is_final_once_a_later_message_gets_a_verdict() {
    for (retries_final_failures, pauses) in [(false, false), (true, false), (false, true)] {
        let (mut queue, now) =
            (Queue::new(Rules { retries_final_failures, ..rules(Dispatch::ByKey) }, 1), Instant::now());
        queue.traits.pauses = pauses;
        receive_unreadable(&mut queue, 0, now);
        evaluate(&mut queue, now);
        assert!(queue.dead_letters().is_none() && queue.output(now).permits == 1);
        receive(&mut queue, [1], now);
        evaluate(&mut queue, now);
        assert_eq!(queue.dead_letters().is_some(), !retries_final_failures && !pauses);
        assert!(delivered(&mut queue).is_empty());
    }
}

#[test]
fn nothing_behind_a_stop_is_decided_until_it_ends() {
    for dispatch in [Dispatch::Single, Dispatch::Shared] {
        let (mut queue, now) = (Queue::new(rules(dispatch), 10), Instant::now());
        queue.traits.pauses = true;
        receive(&mut queue, [0], now);
        receive_unreadable(&mut queue, 1, now);
        for entry in 2..4 {
            queue.receive(received(entry, &batch(&[Fate::Reject]), Vec::new()), None, REWRITTEN, now);
            evaluate(&mut queue, now);
            assert_eq!(queue.output(now).rejected, []);
        }
        receive(&mut queue, [4], now);
        evaluate(&mut queue, now);
        assert_eq!(delivered(&mut queue), [0]);
        queue.skip_to(at(1));
        evaluate(&mut queue, now);
        assert_eq!((delivered(&mut queue), queue.output(now).rejected.len()), (vec![4], 2));
    }
}

#[test]
fn attempts_survive_a_redelivery() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 1), Instant::now());
    for is_exhausted in [false, true] {
        queue.redeliver(&[]);
        receive_unreadable(&mut queue, 0, now);
        evaluate(&mut queue, now);
        assert_eq!(queue.dead_letters().is_some(), is_exhausted);
    }
}

#[test]
fn rewind_inside_a_chunked_message_waits_for_the_running_evaluation() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Shared), 10), Instant::now());
    let first = Some(Chunk { message: 1, is_first: true, is_last: false });
    let entry = || received(0, &batch(&[Fate::Reject]), Vec::new());
    queue.receive(entry(), first, REWRITTEN, now);
    let mut work = queue.work(now).unwrap();
    queue.receive(entry(), first, REWRITTEN, now);
    assert!(queue.is_busy() && !queue.must_reconnect());
    let results = work.tasks.take().into_iter().map(EntryTask::reject).collect();
    queue.evaluated(Evaluated { results, ..Evaluated::default() }, now);
    assert!(queue.work(now).is_none() && queue.output(now).rejected.is_empty() && queue.must_reconnect());
}

#[test]
fn only_a_single_consumer_reads_beyond_a_small_queue() {
    for (dispatch, max_round_trips) in [(Dispatch::Single, 25), (Dispatch::Shared, 500)] {
        let (mut queue, now) = (Queue::new(rules(dispatch), 0), Instant::now());
        let (mut sent, mut round_trips, mut got) = (0, 0, Vec::new());
        while got.len() < 5 {
            queue.grant(1);
            loop {
                if let [entry] = delivered(&mut queue)[..] {
                    break got.push(entry);
                }
                let permits = queue.output(now).permits;
                assert!(permits == 1 || ((2..=33).contains(&permits) && dispatch == Dispatch::Single));
                for _ in 0..permits {
                    sent += 1;
                    let fate = if sent % 100 == 0 { Fate::Accept } else { Fate::Reject };
                    queue.receive(received(sent, &batch(&[fate]), Vec::new()), None, REWRITTEN, now);
                }
                evaluate(&mut queue, now);
                round_trips += 1;
            }
        }
        assert_eq!(got, [100, 200, 300, 400, 500]);
        assert!(
            round_trips <= max_round_trips && sent <= 700,
            "{round_trips} round trips for {sent} messages"
        );
        assert_eq!(queue.take_queue_advice(), dispatch == Dispatch::Shared);
    }
}

#[test]
fn entries_that_were_read_too_far_ahead_come_again_after_a_reconnect() {
    let (mut queue, now) =
        (Queue::new(Rules { max_bytes: 4096, ..rules(Dispatch::Single) }, 0), Instant::now());
    queue.grant(1);
    for entry in 0..100 {
        let fate = if entry < 10 { Fate::Reject } else { Fate::Accept };
        queue.receive(received(entry, &batch(&[fate]), Vec::new()), None, REWRITTEN, now);
        evaluate(&mut queue, now);
        assert_eq!(delivered(&mut queue), Vec::from_iter((entry == 10).then_some(10)));
        queue.output(now);
    }
    queue.grant(100);
    let rest = delivered(&mut queue);
    assert!(rest.len() < 89 && rest.iter().copied().eq((11..).take(rest.len())), "{rest:?}");
    for (time, must_reconnect) in [(now, false), (now + RECONNECT_GRACE, true)] {
        assert_eq!((queue.output(time).permits, queue.must_reconnect()), (0, must_reconnect));
    }
}

#[test]
fn reading_ahead_asks_for_one_more_batch() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 1), Instant::now());
    queue.receive(received(0, &batch(&[Fate::Reject; 50]), Vec::new()), None, REWRITTEN, now);
    evaluate(&mut queue, now);
    // The broker owes 49 permits, and reads one entry for each that is left.
    assert_eq!(queue.output(now).permits, 49 + 2);
}

#[test]
fn early_evaluations_neither_use_attempts_nor_postpone_them() {
    let (mut queue, start) = (Queue::new(rules(Dispatch::Shared), 1), Instant::now());
    queue.receive(received(0, &batch(&[Fate::Never]), Vec::new()), None, REWRITTEN, start);
    let quarantined_at = (0..50).find(|tenths| {
        let now = start + Duration::from_millis(100) * *tenths;
        queue.retry_now(now);
        evaluate(&mut queue, now);
        queue.dead_letters().is_some()
    });
    // Two attempts, after a backoff of one second each.
    assert_eq!(quarantined_at, Some(20));
}

#[test]
fn surplus_of_batches_goes_to_the_client_only_when_the_instance_has_no_memory() {
    for (shortage, permits, expected) in
        [(Shortage::Half, 10, 1), (Shortage::Total, 10, 7), (Shortage::Total, 2, 1)]
    {
        let (mut queue, now) = (Queue::new(rules(Dispatch::Shared), permits), Instant::now());
        queue.set_shortage(shortage);
        for entry in 0..8 {
            queue.receive(received(entry, &batch(&[Fate::Accept; 50]), Vec::new()), None, REWRITTEN, now);
        }
        evaluate(&mut queue, now);
        let mut entries = 0;
        queue.deliver(|_| {
            entries += 1;
            Some(50)
        });
        assert_eq!((entries, queue.output(now).permits), (expected, 0), "{shortage:?}");
    }
}

#[test]
fn consumer_of_small_messages_keeps_its_permits_while_others_use_up_the_memory() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Shared), 0), Instant::now());
    queue.set_shortage(Shortage::Total);
    queue.grant(100);
    assert_eq!(queue.output(now).permits, 1);
    receive(&mut queue, [0], now);
    evaluate(&mut queue, now);
    assert_eq!((delivered(&mut queue), queue.output(now).permits), (vec![0], 99));
}

#[test]
fn later_messages_of_a_non_persistent_topic_overtake_however_many_wait() {
    for (dispatch, publishes) in
        [(Dispatch::Single, true), (Dispatch::Single, false), (Dispatch::ByKey, true)]
    {
        let rules = Rules { is_persistent: false, ..rules(dispatch) };
        let (mut queue, now) = (Queue::new(rules, 0), Instant::now());
        for round in 0..50 {
            queue.grant(1);
            queue.receive(received(2 * round, &batch(&[Fate::Never]), Vec::new()), None, REWRITTEN, now);
            receive(&mut queue, [2 * round + 1], now);
            evaluate(&mut queue, now);
            assert_eq!(delivered(&mut queue), [2 * round as u64 + 1]);
            assert!(
                queue.pause_status().is_none_or(|it| !publishes && it.reason.contains("cannot quarantine"))
            );
            assert!(queue.output(now).permits > 0 && queue.waiting_messages() <= rules.max_waiting + 1);
            if queue.dead_letters().is_some() {
                queue.published(if publishes { Ok(()) } else { Err("down".to_owned()) }, now);
            }
        }
    }
}

#[test]
fn entries_that_are_taken_out_return_in_order_without_their_results() {
    let (mut queue, now) = (Queue::new(rules(Dispatch::Shared), 10), Instant::now());
    receive(&mut queue, [0], now);
    receive_unreadable(&mut queue, 1, now);
    evaluate(&mut queue, now);
    receive(&mut queue, [2], now);
    let running = queue.work(now).unwrap();
    let entries = queue.take_entries();
    assert_eq!(Vec::from_iter(entries.iter().map(Received::position)), [at(0), at(1), at(2)]);
    queue.evaluated(Pipeline::new().run(running), now);
    assert_eq!((queue.bytes(), queue.queued, queue.has_ready()), (0, 0, false));
}

#[test]
fn batch_that_is_too_large_to_fill_is_masked_or_else_waits_with_the_reason() {
    for may_mask in [true, false] {
        let (mut queue, now) = (Queue::new(rules(Dispatch::Single), 10), Instant::now());
        let form = Form::Filled {
            fill: weir_pipeline::Fill { slots: 3, max_bytes: 20 },
            may_mask,
            is_aligned: false,
        };
        queue.receive(
            received(0, &batch(&[Fate::Reject, Fate::Reject, Fate::Accept]), Vec::new()),
            None,
            form,
            now,
        );
        evaluate(&mut queue, now);
        let mut layout = None;
        queue.deliver(|delivery| {
            layout = Some(delivery.layout);
            Some(1)
        });
        assert_eq!(layout, may_mask.then_some(Layout::Masked { slots: 4 }));
        assert_eq!(queue.pause_status().is_some_and(|pause| pause.reason.contains("has sought")), !may_mask);
    }
}
