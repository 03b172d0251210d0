//! Pipeline tests with a real filter chain, and no broker.
//!
//! An entry is its messages' texts joined by commas. `sealed` cannot be decoded, and a batch that contains
//! `fixed` cannot be rewritten. The filter decides by the text: it rejects `no`, reschedules `later`, fails
//! on `bad`, takes 10 ms for `slow`, and accepts all others.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use weir_filter::{Binding, Bindings, FilterRef, OnFailure, Origin, Outcome, Pinned, Target, Worker};
use weir_registry::{Builtin, Registry};
use weir_types::{
    CallFailure, CallFailureKind, ClassName, Delay, Field, MessageFilter, Messages, TopicName, Verdict,
};

use crate::*;

struct TestDecoder;

struct TestEntry(Vec<String>);

impl EntryDecoder for TestDecoder {
    fn decode(&self, entry: &Bytes) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        match std::str::from_utf8(entry).unwrap() {
            "sealed" => Err(DecodeError("it is sealed".to_owned())),
            texts => Ok(Box::new(TestEntry(texts.split(',').map(str::to_owned).collect()))),
        }
    }

    fn decode_run(&self, bytes: &Bytes, entries: &[Range<usize>], _: bool) -> Option<Box<dyn DecodedRows>> {
        let text = |entry: &Range<usize>| String::from_utf8(bytes[entry.clone()].to_vec()).unwrap();
        let texts = Vec::from_iter(entries.iter().map(text));
        texts.iter().all(|text| text != "sealed").then(|| Box::new(TestEntry(texts)) as _)
    }

    fn has_plain_properties(&self, entry: &Bytes) -> bool {
        !entry.starts_with(b"compressed")
    }

    fn decode_chunked(
        &self,
        first: &Bytes,
        others: &[Bytes],
    ) -> Result<Box<dyn DecodedMessages>, DecodeError> {
        self.decode(&[&first[..], &others.concat()].concat().into())
    }

    fn publish_time(&self, _: &Bytes) -> Result<u64, DecodeError> {
        Ok(0)
    }

    fn delivery_metadata(&self, _: &Bytes) -> DeliveryMetadata {
        DeliveryMetadata::default()
    }

    fn sequence(&self, _: &Bytes) -> Option<(String, Sequence)> {
        None
    }

    fn key(&self, _: &Bytes) -> KeyHash {
        0
    }
}

impl DecodedRows for TestEntry {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn view<'a>(&'a self, _: &'a TopicName, messages: &mut Messages<'a>) {
        for text in &self.0 {
            messages.row().text(&Field::Key, text);
        }
    }
}

impl DecodedMessages for TestEntry {
    fn align(&self, _: &[bool], _: usize) -> Result<Bytes, DecodeError> {
        unreachable!("only the gateway aligns batches")
    }

    fn fill(&self, _: &[bool], _: Fill) -> Result<Option<Bytes>, DecodeError> {
        Ok(None)
    }

    fn decompressed_bytes(&self) -> usize {
        self.0.iter().map(String::len).sum()
    }

    fn is_batch(&self) -> bool {
        self.0.len() > 1
    }

    fn retain(&self, retain: &[bool]) -> Result<Bytes, DecodeError> {
        if self.0.iter().any(|text| text == "fixed") {
            return Err(DecodeError("it is fixed".to_owned()));
        }
        let retained = self.0.iter().zip(retain).filter(|(_, retain)| **retain);
        Ok(retained.map(|(text, _)| text.as_str()).collect::<Vec<_>>().join(",").into())
    }

    fn mask(&self, retain: &[bool], size: usize) -> Result<Bytes, DecodeError> {
        let slots = self.0.iter().zip(retain).map(|(text, retain)| if *retain { text.as_str() } else { "" });
        Ok(slots.chain(std::iter::repeat("")).take(size).collect::<Vec<_>>().join(",").into())
    }
}

struct Words;

impl MessageFilter for Words {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let texts = || rows.iter().map(|row| messages.text(*row, 0).unwrap());
        let slow = u32::try_from(texts().filter(|text| *text == "slow").count()).unwrap();
        if slow >= 20 {
            return Err(CallFailure::new(CallFailureKind::Deadline, "too slow"));
        }
        #[expect(clippy::disallowed_methods, reason = "simulates a slow filter")]
        std::thread::sleep(Duration::from_millis(10) * slow);
        verdicts.extend(texts().map(|text| match text {
            "no" => Verdict::Reject,
            "later" => Verdict::Reschedule(Delay::from_millis(5)),
            "bad" => Verdict::Failed,
            _ => Verdict::Accept,
        }));
        Ok(())
    }
}

/// Records the tags of each evaluated group, and of the unreadable entries.
#[derive(Default)]
struct Recorder {
    groups: Vec<Vec<usize>>,
    unreadable: Vec<usize>,
}

impl Hooks for Recorder {
    type Tag = usize;

    fn on_evaluated<'a>(
        &mut self,
        _: &Pinned,
        entries: impl Iterator<Item = (&'a usize, &'a Indexes, &'a [Outcome], &'a [u8])>,
    ) {
        self.groups.push(entries.map(|(tag, ..)| *tag).collect());
    }

    fn on_unreadable(&mut self, _: &Pinned, task: &EntryTask<usize>, _: &Arc<str>, _: bool) {
        self.unreadable.push(task.tag);
    }
}

/// The outcome of running tasks, including all resumed jobs.
struct Finished {
    batch: BatchResult<usize>,
    recorder: Recorder,
    jobs: usize,
}

/// Runs tasks through the test filter with this failure policy, or without a filter.
fn run(on_failure: Option<OnFailure>, tasks: Vec<EntryTask<usize>>) -> Finished {
    start(on_failure, move |job, chain| job.run(chain, tasks))
}

fn start(
    on_failure: Option<OnFailure>,
    first: impl FnOnce(Job<'_, Recorder>, Option<&Pinned>) -> BatchResult<usize> + Send + 'static,
) -> Finished {
    let (topic, class) = (TopicName::new("t").unwrap(), ClassName::new("test.Words").unwrap());
    let words = Builtin::filter(class.clone(), vec![Field::Key], |_| Ok(Box::new(Words)));
    let bindings = Bindings::new(Registry::with_builtins(vec![words]));
    if let Some(on_failure) = on_failure {
        let (target, filters) = (Target::Topic(topic.clone()), vec![FilterRef { class, config: None }]);
        let binding = Binding {
            target,
            subscription: None,
            filters,
            on_failure,
            all_consumers: false,
            required: None,
            except_roles: Vec::new(),
            copies_in: Vec::new(),
            no_copies_in: Vec::new(),
            sees: None,
            origin: Origin::Rest,
        };
        bindings.put(binding, vec![topic.clone()]).unwrap();
    }
    start_with(&bindings, topic, first)
}

fn start_with(
    bindings: &Bindings,
    topic: TopicName,
    first: impl FnOnce(Job<'_, Recorder>, Option<&Pinned>) -> BatchResult<usize> + Send + 'static,
) -> Finished {
    let chain = bindings.chain_to_deliver(&topic, ("s", true), &bindings.policy(&topic, None), None);
    let chain = chain.map(|chain| chain.pin());
    let context = SubscriptionContext {
        topic,
        subscription: Some("s".into()),
        properties: Arc::default(),
        schemas: Arc::new(Schemas::default()),
    };
    let job = move |worker: &mut Worker| {
        let (purpose, mut recorder, mut jobs) = (EvaluationPurpose::Delivery, Recorder::default(), 1);
        let mut batch =
            first(Job::new(worker, &TestDecoder, &context, purpose, &mut recorder), chain.as_ref());
        while let Some(chain) = chain.as_ref().filter(|_| batch.has_partial_entry()) {
            batch = Job::new(worker, &TestDecoder, &context, purpose, &mut recorder).resume(chain, batch);
            jobs += 1;
        }
        batch.evaluated.sort_by_key(|result| result.tag);
        Finished { batch, recorder, jobs }
    };
    Worker::with_dry_run(job)
}

/// Creates a task for each entry, tagged with its index, that prepares both forms.
fn tasks(entries: &[&str]) -> Vec<EntryTask<usize>> {
    let task = |(tag, entry): (usize, &&str)| {
        let (bytes, messages) =
            (Bytes::copy_from_slice(entry.as_bytes()), entry.split(',').count().try_into().unwrap());
        EntryTask {
            forms: BatchForms { masked: true, rewritten: true, ..BatchForms::default() },
            ..EntryTask::new(tag, bytes, messages, TaskAction::Evaluate(Indexes::All))
        }
    };
    entries.iter().enumerate().map(task).collect()
}

fn to(batches: PartialBatches) -> Recipient {
    Recipient { id: 1, batches, needs_producers_indexes: false }
}

/// Returns the entry that a consumer of rewritten batches receives, or `-`, and the waiting indexes.
fn summary(result: &TaskResult<usize>) -> String {
    let sent = result.outbound.as_ref().map_or(Bytes::from("-"), |outbound| {
        Bytes::clone(&outbound.render(to(PartialBatches::Rewritten)).unwrap().bytes)
    });
    let waiting: Vec<u32> = result.waits.iter().map(|(index, _)| *index).collect();
    format!("{} {waiting:?}", std::str::from_utf8(&sent).unwrap())
}

impl Finished {
    fn summaries(&self) -> Vec<String> {
        self.batch.evaluated.iter().map(summary).collect()
    }
}

#[test]
fn each_entry_gets_its_outcomes_and_all_are_counted() {
    let run = run(Some(OnFailure::Withhold), tasks(&["a", "no", "a,no,b", "later,a,bad"]));
    assert_eq!(run.summaries(), ["a []", "- []", "a,b []", "a [0, 2]"]);
    let FilterStats { processed, accepted, rejected, rescheduled, withheld_attempts, .. } = run.batch.stats;
    assert_eq!([processed, accepted, rejected, rescheduled, withheld_attempts], [8, 4, 2, 1, 1]);
}

#[test]
fn trimmed_batch_ends_with_its_last_accepted_message() {
    for (entry, padded, bytes, permits) in [
        ("no,a,no,b,no,later", false, ",a,,b", 4),
        ("a,no", false, "a", 1),
        ("no,a", false, ",a", 2),
        ("a,no", true, "a,", 2),
    ] {
        let mut tasks = tasks(&[entry]);
        tasks[0].forms = BatchForms { trimmed: true, padded, ..tasks[0].forms };
        let outbound = run(Some(OnFailure::Withhold), tasks).batch.evaluated.remove(0).outbound.unwrap();
        let sent = outbound.render(to(PartialBatches::Masked { counts_empty_slots: true })).unwrap();
        assert_eq!((Bytes::clone(&sent.bytes), sent.permits), (Bytes::from(bytes), permits), "{entry}");
    }
}

#[test]
fn masking_retains_indexes_and_rewriting_renumbers() {
    let mut tasks = tasks(&["a,no,b"]);
    tasks[0].forms.padded = true;
    let outbound = run(Some(OnFailure::Withhold), tasks).batch.evaluated.remove(0).outbound.unwrap();
    let accepted: Arc<[u32]> = [0, 2].into();
    for (form, bytes, numbering, ack_set, permits) in [
        (PartialBatches::Rewritten, "a,b", Indexes::Only(Arc::clone(&accepted)), None, 2),
        (PartialBatches::Masked { counts_empty_slots: false }, "a,,b,", Indexes::All, Some(&*accepted), 2),
        (PartialBatches::Masked { counts_empty_slots: true }, "a,,b,", Indexes::All, Some(&*accepted), 4),
    ] {
        let sent = outbound.render(to(form)).unwrap();
        assert_eq!(
            (Bytes::clone(&sent.bytes), sent.numbering, sent.ack_set.as_deref(), sent.permits),
            (bytes.into(), numbering, ack_set, permits)
        );
    }
}

#[test]
fn only_the_requested_messages_are_evaluated_or_delivered() {
    let some = || Indexes::Only([1, 2, 3].into());
    for (policy, action, expected, processed) in [
        (Some(OnFailure::Withhold), TaskAction::Evaluate(some()), "b [3]", 3),
        (Some(OnFailure::Withhold), TaskAction::Deliver(some()), "no,b,later []", 0),
        (None, TaskAction::Evaluate(some()), "no,b,later []", 0),
    ] {
        let mut tasks = tasks(&["a,no,b,later"]);
        tasks[0].action = action;
        let run = run(policy, tasks);
        assert_eq!((run.summaries(), run.batch.stats.processed), (vec![expected.to_owned()], processed));
    }
}

#[test]
fn ordered_messages_do_not_overtake_a_waiting_one() {
    let mut tasks = tasks(&["a,later,no,b"]);
    tasks[0].preserves_order = true;
    let run = run(Some(OnFailure::Withhold), tasks);
    assert_eq!(run.summaries(), ["a [1, 3]"]);
    assert_eq!((&run.batch.evaluated[0].waits[1].1, run.batch.stats.accepted), (&WaitReason::Blocked, 1));
}

#[test]
fn unreadable_entries_are_delivered_or_withheld_but_never_discarded() {
    for (policy, expected) in [
        (OnFailure::Deliver, ["sealed []", "- [0, 1]"]),
        (OnFailure::Withhold, ["- [0]", "- [0, 1]"]),
        (OnFailure::Discard, ["- [0]", "- [0, 1]"]),
    ] {
        let run = run(Some(policy), tasks(&["sealed", "fixed,no"]));
        assert_eq!(run.summaries(), expected, "{policy:?}");
        assert_eq!(run.recorder.unreadable, [0, 1]);
    }
}

#[test]
fn batch_that_is_too_large_to_fill_shows_no_rejected_message() {
    let mut tasks = tasks(&["a,no,b"]);
    let filled = Some(Fill { slots: 1, max_bytes: 1 });
    tasks[0].forms = BatchForms { rewritten: true, filled, ..BatchForms::default() };
    assert_eq!(run(Some(OnFailure::Deliver), tasks).summaries(), ["- [0, 1, 2]"]);
}

#[test]
fn chunks_are_evaluated_as_one_message() {
    let mut tasks = tasks(&["n", "n", "n"]);
    tasks[1].chunks = FollowingChunks::Complete([Bytes::from("o")].into());
    tasks[2].chunks = FollowingChunks::Missing("the rest is lost");
    assert_eq!(run(Some(OnFailure::Withhold), tasks).summaries(), ["n []", "- []", "- [0]"]);
}

#[test]
fn whole_entries_are_grouped_into_calls() {
    let large = ["a"; 600].join(",");
    let run = run(Some(OnFailure::Withhold), tasks(&[&large, "a", &large, "a"]));
    assert_eq!(run.recorder.groups[0], [0, 1, 2]);
}

#[test]
fn slow_entry_is_resumed_and_later_entries_are_left_to_the_caller() {
    let slow = ["slow"; 100].join(",");
    let run = run(Some(OnFailure::Withhold), tasks(&[&slow, &slow]));
    assert!(run.jobs > 1);
    assert_eq!(run.summaries(), [format!("{slow} []")]);
    assert_eq!((run.recorder.groups.concat(), run.batch.stats.accepted), (vec![0], 100));
}

#[test]
fn verdicts_for_one_consumer_release_nothing_to_another() {
    for (policy, entry) in
        [(OnFailure::Withhold, "a"), (OnFailure::Withhold, "a,no"), (OnFailure::Deliver, "bad")]
    {
        let mut tasks = tasks(&[entry]);
        let identity = ConsumerIdentity { role: None, name: "c".into(), metadata: [].into() };
        tasks[0].target.consumer = Some((1, Arc::new(identity)));
        let outbound = run(Some(policy), tasks).batch.evaluated.remove(0).outbound.unwrap();
        let released =
            [1, 2].map(|id| outbound.render(Recipient { id, ..to(PartialBatches::Rewritten) }).is_some());
        assert_eq!(released, [true, false], "{entry}");
    }
}

#[test]
fn partly_acknowledged_batch_keeps_the_numbering_of_its_first_delivery() {
    let mut tasks = tasks(&["a,no,b,c"]);
    tasks[0].action = TaskAction::Deliver(Indexes::Only([2, 3].into()));
    tasks[0].sent_before = Some(Indexes::Only([0, 2, 3].into()));
    let outbound = run(None, tasks).batch.evaluated.remove(0).outbound.unwrap();
    for (needs_producers_indexes, bytes, ack_set) in [(false, "a,b,c", [1, 2]), (true, ",,b,c", [2, 3])] {
        let masked = to(PartialBatches::Masked { counts_empty_slots: false });
        let sent = outbound.render(Recipient { needs_producers_indexes, ..masked }).unwrap();
        assert_eq!((&sent.bytes[..], sent.ack_set.as_deref()), (bytes.as_bytes(), Some(&ack_set[..])));
    }
}

fn run_of(entries: &[&str]) -> Run<usize> {
    let mut run = Run::new(entries.iter().map(|entry| entry.as_bytes()).enumerate(), 0);
    let identity = ConsumerIdentity { role: None, name: "c".into(), metadata: [].into() };
    run.common.target.consumer = Some((1, Arc::new(identity)));
    run
}

#[test]
fn run_has_the_results_of_its_tasks() {
    let entries = ["a", "no", "later", "bad", "no", "b"];
    for policy in [OnFailure::Withhold, OnFailure::Deliver, OnFailure::Discard, OnFailure::Pause] {
        let together = start(Some(policy), move |job, chain| {
            job.run_together(chain.unwrap(), &run_of(&entries)).unwrap()
        });
        let [together, each] = [together, run(Some(policy), run_of(&entries).split())]
            .map(|it| (format!("{:?}", it.batch.evaluated), it.batch.stats, it.recorder.groups));
        assert_eq!(together, each, "{policy:?}");
        assert_eq!(together.1.processed, 6);
    }
}

#[test]
fn slow_run_leaves_its_later_entries_to_the_caller() {
    let slow = run_of(&["slow"; 100]);
    let run =
        start(Some(OnFailure::Withhold), move |job, chain| job.run_together(chain.unwrap(), &slow).unwrap());
    let tags = Vec::from_iter(run.batch.evaluated.iter().map(|result| result.tag));
    assert!((1..100).contains(&tags.len()) && tags.iter().copied().eq(0..tags.len()), "{tags:?}");
    assert_eq!((run.batch.stats.accepted, run.recorder.groups), (tags.len() as u64, vec![tags]));
}

#[test]
fn run_that_is_too_long_or_has_an_unreadable_entry_is_not_evaluated() {
    for entries in [run_of(&["no"; 1025]), run_of(&["no", "sealed"])] {
        let run = start(Some(OnFailure::Discard), move |job, chain| {
            assert!(job.run_together(chain.unwrap(), &entries).is_none());
            BatchResult::of(Vec::new())
        });
        assert!(run.recorder.groups.is_empty() && run.recorder.unreadable.is_empty());
    }
}

#[test]
fn chain_without_filters_decodes_only_entries_that_may_hold_a_copy() {
    let (source, class) = (TopicName::new("source").unwrap(), ClassName::new("test.Words").unwrap());
    let words = Builtin::filter(class.clone(), vec![Field::Key], |_| Ok(Box::new(Words)));
    let bindings = Bindings::new(Registry::with_builtins(vec![words]));
    let binding = Binding {
        required: Some("r".to_owned().try_into().unwrap()),
        ..Binding::new(Target::Topic(source.clone()), vec![FilterRef { class, config: None }])
    };
    bindings.put(binding, vec![source]).unwrap();
    bindings.note_exemptions();
    let tasks = tasks(&["a,b", "a,REAL_TOPIC", "compressed,b"]);
    let run = start_with(&bindings, TopicName::new("t").unwrap(), move |job, chain| job.run(chain, tasks));
    assert_eq!(run.recorder.groups, [[1, 2]]);
    assert_eq!((run.batch.stats.processed, run.batch.stats.accepted), (6, 6));
    assert!(run.batch.evaluated.iter().all(|result| result.outbound.is_some()));
}
