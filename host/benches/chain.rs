//! Filter chain benchmark: the cost of evaluating a stored entry through a chain, compared with a direct call
//! of the same function.
//!
//! Entries are decoded by the broker's decoder and evaluated by `weir-filter` chains, as on a filter worker.
//! The `judge` bench of `weir-extension` measures the calls alone.
//!
//! Run by `make bench`. Exits with 1 if a target is missed.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_broker::{DecodedMessages, EntryDecoder};
use weir_extension::{CHILD_TASK_ENV, ClassName, Limits, Options, Registry, Source, TopicName, child_main};
use weir_filter::{
    Binding, Bindings, Chain, Evaluation, FilterRef, Messages, OnFailure, Origin, Outcome, Rows, SharedView,
    Target, Worker,
};
use weir_wire::pulsar::command::{CompressionType, KeyValue};
use weir_wire::pulsar::entry::BatchBuilder;
use weir_wire::pulsar::{MessageMetadata, SingleMessageMetadata};

#[path = "../src/pulsar/decoder.rs"]
#[expect(dead_code, reason = "the decoder's test helpers are compiled but unused here")]
mod decoder;
#[path = "../extension/benches/shared/turns.rs"]
mod turns;
use turns::{Alternative, MESSAGES, Message, baseline, compare, median, messages, values};

/// The allocator that the weir binary uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Minimum throughput of two workers, as a multiple of one worker's.
const MIN_WORKER_SPEEDUP: f64 = 1.9;

/// Number and duration of the rounds that compare one worker with two.
const SCALING_ROUNDS: usize = 61;
const ROUND_DURATION: Duration = Duration::from_millis(40);

/// Warm-up before each round. The OS starts both threads on one CPU and takes a few milliseconds to migrate
/// one.
const ROUND_WARMUP: Duration = Duration::from_millis(30);

/// Payload size of each message.
const PAYLOAD_BYTES: usize = 1024;

/// The chain of three filters. Each reads two properties and receives the messages that the previous one
/// accepted.
const FILTER_FILES: [&str; 3] = ["urgent-west", "urgent-number", "urgent-west"];

fn class(file: &str) -> ClassName {
    let class = if file == "urgent-west" { "demo.UrgentWest" } else { "demo.UrgentNumber" };
    ClassName::new(class).expect("valid class name")
}

/// Registered extensions of one artifact type (native or component), from which chains are built.
struct Fixture {
    extensions: Arc<Registry>,
    topic: TopicName,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(guests: &Path, extension: &str) -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        // On a busy machine, scheduling delays can exceed the default per-message deadline.
        let limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
        // Measure the optimized code that runs in steady state.
        let options = Options { winch_from: usize::MAX, ..Options::new(dir.path().to_owned(), limits) };
        let extensions = Registry::open(options, Vec::new()).expect("open the extension registry");
        for file in &FILTER_FILES[..2] {
            let path = guests.join(format!("{file}.{extension}"));
            let registered = extensions.register(Source::File(path.clone()));
            registered
                .unwrap_or_else(|error| panic!("{}: {error} (run `make guests` first)", path.display()));
        }
        let topic = TopicName::new("t").expect("valid topic name");
        Self { extensions, topic, _dir: dir }
    }

    fn chain(&self, files: &[&str]) -> Arc<Chain> {
        let bindings = Bindings::new(Arc::clone(&self.extensions));
        let filters = files.iter().map(|file| FilterRef { class: class(file), config: None }).collect();
        let binding = Binding {
            target: Target::Topic(self.topic.clone()),
            subscription: None,
            filters,
            on_failure: OnFailure::Withhold,
            origin: Origin::Rest,
        };
        bindings.put(binding, []).expect("add the binding");
        bindings.chain(&self.topic, "s").expect("the topic has a chain")
    }
}

/// Returns the number of accepted messages in a batch.
fn accepted(evaluation: &Evaluation) -> usize {
    match evaluation {
        Evaluation::Completed(outcomes) => {
            outcomes.iter().filter(|outcome| **outcome == Outcome::Accept).count()
        }
        Evaluation::Paused(paused) => panic!("{paused}"),
    }
}

/// Returns a workload that evaluates borrowed property pairs as one batch.
fn evaluate_workload<'a>(chain: Arc<Chain>, messages: &'a [Message<'a>]) -> impl FnMut() -> usize + 'a {
    let mut worker = Worker::default();
    move || {
        let pinned = chain.pin();
        let mut view = worker.view(&pinned);
        let first = view.append(messages.len());
        view.fill_properties(first, messages.iter().map(Vec::as_slice));
        let evaluation = worker.evaluate(&pinned, &view);
        worker.recycle(view);
        accepted(&evaluation)
    }
}

/// Returns a workload that decodes and evaluates an entry.
fn entry_workload<'a>(
    chain: Arc<Chain>,
    topic: &'a TopicName,
    decoder: &'a dyn EntryDecoder,
    entry: &'a Bytes,
) -> impl FnMut() -> usize + 'a {
    let mut worker = Worker::default();
    move || {
        let pinned = chain.pin();
        let opened = decoder.decode(entry).expect("decode the entry");
        let mut view = worker.view(&pinned);
        opened.view(topic, &mut view);
        let evaluation = worker.evaluate(&pinned, &view);
        worker.recycle(view);
        accepted(&evaluation)
    }
}

/// A decoded entry and its topic.
struct DecodedEntry<'a>(&'a dyn DecodedMessages, &'a TopicName);

impl Rows for DecodedEntry<'_> {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.0.view(self.1, messages);
    }
}

/// Returns a workload that builds the view of an entry for each of `subscriptions` subscriptions in rotation.
fn view_workload(chain: Arc<Chain>, open: DecodedEntry<'_>, subscriptions: usize) -> impl FnMut() -> usize {
    let (mut worker, mut shared, mut index) = (Worker::default(), SharedView::new(MESSAGES), 0);
    move || {
        index = (index + 1) % subscriptions;
        if index == 0 {
            shared = SharedView::new(MESSAGES);
        }
        let pinned = chain.pin();
        let mut view = worker.view(&pinned);
        match subscriptions {
            1 => open.append_to(&mut view),
            _ => shared.append_to(&open, &mut view),
        }
        worker.recycle(view);
        0
    }
}

/// Encodes the messages as a producer does: one uncompressed batch.
fn encode_entry(messages: &[Message<'_>]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (index, message) in messages.iter().enumerate() {
        let properties = message.iter().map(|(name, value)| KeyValue::new(*name, *value)).collect();
        let sequence_id = Some(index as u64);
        let metadata = SingleMessageMetadata { properties, sequence_id, ..SingleMessageMetadata::default() };
        batch.push(metadata, &[b'x'; PAYLOAD_BYTES]);
    }
    let metadata = MessageMetadata {
        producer_name: "a benchmark".into(),
        publish_time: 1_700_000_000_000,
        ..MessageMetadata::default()
    };
    batch.finish(metadata, CompressionType::None).expect("encode an uncompressed entry")
}

/// Creates the per-batch workload of the thread with the given index.
type WorkloadFactory<'a> = Box<dyn Fn(usize) -> Box<dyn FnMut() -> usize + 'a> + Sync + 'a>;

/// Returns the combined batches per second of `threads` concurrent threads.
fn rate(threads: usize, worker: &WorkloadFactory<'_>) -> f64 {
    let start = Instant::now() + ROUND_WARMUP;
    let work = |index| {
        let mut run_batch = worker(index);
        let mut batches_until = |end| {
            let batches = std::iter::from_fn(|| (Instant::now() < end).then(|| black_box(run_batch())));
            batches.count() as f64
        };
        batches_until(start);
        batches_until(start + ROUND_DURATION) / ROUND_DURATION.as_secs_f64()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|index| scope.spawn(move || work(index))).collect();
        threads.into_iter().map(|thread| thread.join().expect("worker thread panicked")).sum()
    })
}

/// Returns the median speedup of two threads over one for each workload. The workloads alternate in each
/// round.
fn scaling(rows: &[(String, WorkloadFactory<'_>)]) -> Vec<f64> {
    let mut ratios = vec![Vec::new(); rows.len()];
    for _ in 0..SCALING_ROUNDS {
        for ((_, worker), ratios) in rows.iter().zip(&mut ratios) {
            ratios.push(rate(2, worker) / rate(1, worker));
        }
    }
    ratios.into_iter().map(median).collect()
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    if std::env::var_os(CHILD_TASK_ENV).is_some() {
        return child_main();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../target").into(), PathBuf::from);
    let guests = target.join("guests");
    let values = values();
    let messages = messages(&values);
    let entry = encode_entry(&messages);
    let decoder = decoder::PulsarEntryDecoder::new(5 << 20);
    let opened = decoder.decode(&entry).expect("decode the entry");
    let forms =
        [("native", "so"), ("component", "wasm")].map(|(form, file)| (form, Fixture::new(&guests, file)));

    let mut alternatives = vec![
        baseline(&messages),
        Alternative::new("entry decoding", MESSAGES, || {
            usize::from(decoder.decode(&entry).expect("decode the entry").is_empty())
        }),
    ];
    for (form, fixture) in &forms {
        let named = |label: &str| format!("{form}, {label}");
        let one = fixture.chain(&FILTER_FILES[..1]);
        alternatives.push(Alternative::new(
            &named("chain of one"),
            MESSAGES,
            evaluate_workload(one.clone(), &messages),
        ));
        let three = evaluate_workload(fixture.chain(&FILTER_FILES), &messages);
        alternatives.push(Alternative::new(&named("chain of three"), MESSAGES, three));
        for (label, subscriptions) in [("of a decoded entry", 1), ("shared by 2", 2), ("shared by 10", 10)] {
            let view = view_workload(one.clone(), DecodedEntry(&*opened, &fixture.topic), subscriptions);
            alternatives.push(Alternative::new(&named(&format!("view {label}")), MESSAGES, view));
        }
        let entry = entry_workload(one, &fixture.topic, &decoder, &entry);
        alternatives.push(Alternative::new(&named("including decoding"), MESSAGES, entry));
    }
    let mut targets_met = compare(alternatives);

    println!("throughput of two workers relative to one; median of {SCALING_ROUNDS} rounds\n");
    let messages = &messages;
    let mut rows: Vec<(String, WorkloadFactory<'_>)> =
        vec![("direct call".into(), Box::new(|_| baseline(messages).run))];
    for (form, fixture) in &forms {
        // Two subscriptions with the same filter each have their own chain, used by one worker at a time. The
        // pulls of a RocketMQ group share one chain concurrently.
        for (scenario, n_chains) in [("two subscriptions", 2), ("one group", 1)] {
            let chains = [(); 2].map(|()| fixture.chain(&FILTER_FILES[..1]));
            let work: WorkloadFactory<'_> = Box::new(move |index| {
                Box::new(evaluate_workload(Arc::clone(&chains[index % n_chains]), messages))
            });
            rows.push((format!("{form}, {scenario}"), work));
        }
    }
    let ratios = scaling(&rows);
    println!("{:<34}{:>23.2}x", rows[0].0, ratios[0]);
    for ((name, _), ratio) in rows.iter().zip(ratios).skip(1) {
        targets_met &= ratio >= MIN_WORKER_SPEEDUP;
        let verdict = if ratio >= MIN_WORKER_SPEEDUP { "met" } else { "NOT MET" };
        println!("{name:<34}{ratio:>23.2}x  at least {MIN_WORKER_SPEEDUP}x {verdict}");
    }
    if targets_met { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
