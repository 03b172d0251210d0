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
use weir_broker::{EntryDecoder, OpenedEntry};
use weir_extension::{CHILD, ClassName, Extensions, Limits, Options, Source, TopicName, child_main};
use weir_filter::{
    Binding, Bindings, Chain, FilterRef, Judgement, Messages, OnFailure, Origin, Outcome, Rows, SharedView,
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
const WORKERS_BAR: f64 = 1.9;

/// Number and duration of the rounds that compare one worker with two.
const WORKERS_TURNS: usize = 61;
const WORKERS_TURN: Duration = Duration::from_millis(40);

/// Warm-up before each round. The OS starts both threads on one CPU and takes a few milliseconds to migrate
/// one.
const WORKERS_SETTLE: Duration = Duration::from_millis(30);

/// Payload size of each message.
const PAYLOAD: usize = 1024;

/// The chain of three filters. Each reads two properties and receives the messages that the previous one
/// accepted.
const THREE: [&str; 3] = ["urgent-west", "urgent-number", "urgent-west"];

fn class(file: &str) -> ClassName {
    let class = if file == "urgent-west" { "demo.UrgentWest" } else { "demo.UrgentNumber" };
    ClassName::new(class).expect("valid class name")
}

/// Registered extensions of one artifact type (native or component), from which chains are built.
struct Form {
    extensions: Arc<Extensions>,
    topic: TopicName,
    _folder: tempfile::TempDir,
}

impl Form {
    fn new(guests: &Path, extension: &str) -> Self {
        let folder = tempfile::tempdir().expect("create a temporary directory");
        // On a busy machine, scheduling delays can exceed the default per-message deadline.
        let limits = Limits { deadline: Duration::from_secs(60), ..Limits::default() };
        // Measure the optimized code that runs in steady state.
        let options = Options { winch_from: usize::MAX, ..Options::new(folder.path().to_owned(), limits) };
        let extensions = Extensions::open(options, Vec::new()).expect("open the extension registry");
        for file in &THREE[..2] {
            let path = guests.join(format!("{file}.{extension}"));
            let registered = extensions.register(Source::File(path.clone()));
            registered
                .unwrap_or_else(|error| panic!("{}: {error} (run `make guests` first)", path.display()));
        }
        let topic = TopicName::new("t").expect("valid topic name");
        Self { extensions, topic, _folder: folder }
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
fn accepted(judgement: &Judgement) -> usize {
    match judgement {
        Judgement::Judged(outcomes) => outcomes.iter().filter(|outcome| **outcome == Outcome::Accept).count(),
        Judgement::Paused(paused) => panic!("{paused}"),
    }
}

/// Returns a workload that evaluates borrowed property pairs as one batch.
fn judging<'a>(chain: Arc<Chain>, messages: &'a [Message<'a>]) -> impl FnMut() -> usize + 'a {
    let mut worker = Worker::default();
    move || {
        let pinned = chain.pin();
        let mut view = worker.view(&pinned);
        let first = view.append(messages.len());
        view.fill_properties(first, messages.iter().map(Vec::as_slice));
        let judgement = worker.judge(&pinned, &view);
        worker.give_back(view);
        accepted(&judgement)
    }
}

/// Returns a workload that decodes and evaluates an entry.
fn from_entry<'a>(
    chain: Arc<Chain>,
    topic: &'a TopicName,
    decoder: &'a dyn EntryDecoder,
    entry: &'a Bytes,
) -> impl FnMut() -> usize + 'a {
    let mut worker = Worker::default();
    move || {
        let pinned = chain.pin();
        let opened = decoder.open(entry).expect("decode the entry");
        let mut view = worker.view(&pinned);
        opened.view(topic, &mut view);
        let judgement = worker.judge(&pinned, &view);
        worker.give_back(view);
        accepted(&judgement)
    }
}

/// A decoded entry and its topic.
struct Open<'a>(&'a dyn OpenedEntry, &'a TopicName);

impl Rows for Open<'_> {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.0.view(self.1, messages);
    }
}

/// Returns a workload that builds the view of an entry for each of `subscriptions` subscriptions in rotation.
fn viewing(chain: Arc<Chain>, open: Open<'_>, subscriptions: usize) -> impl FnMut() -> usize {
    let (mut worker, mut shared, mut nth) = (Worker::default(), SharedView::new(MESSAGES), 0);
    move || {
        nth = (nth + 1) % subscriptions;
        if nth == 0 {
            shared = SharedView::new(MESSAGES);
        }
        let pinned = chain.pin();
        let mut view = worker.view(&pinned);
        match subscriptions {
            1 => open.append_to(&mut view),
            _ => shared.append_to(&open, &mut view),
        }
        worker.give_back(view);
        0
    }
}

/// Encodes the messages as a producer does: one uncompressed batch.
fn entry_of(messages: &[Message<'_>]) -> Bytes {
    let mut batch = BatchBuilder::new();
    for (nth, message) in messages.iter().enumerate() {
        let properties = message.iter().map(|(name, value)| KeyValue::new(*name, *value)).collect();
        let sequence_id = Some(nth as u64);
        let metadata = SingleMessageMetadata { properties, sequence_id, ..SingleMessageMetadata::default() };
        batch.push(metadata, &[b'x'; PAYLOAD]);
    }
    let metadata = MessageMetadata {
        producer_name: "a benchmark".into(),
        publish_time: 1_700_000_000_000,
        ..MessageMetadata::default()
    };
    batch.finish(metadata, CompressionType::None).expect("encode an uncompressed entry")
}

/// Creates the per-batch workload of the thread with the given index.
type Work<'a> = Box<dyn Fn(usize) -> Box<dyn FnMut() -> usize + 'a> + Sync + 'a>;

/// Returns the combined batches per second of `threads` concurrent threads.
fn rate(threads: usize, worker: &Work<'_>) -> f64 {
    let begins = Instant::now() + WORKERS_SETTLE;
    let work = |nth| {
        let mut judge = worker(nth);
        let mut batches_until = |end| {
            let batches = std::iter::from_fn(|| (Instant::now() < end).then(|| black_box(judge())));
            batches.count() as f64
        };
        batches_until(begins);
        batches_until(begins + WORKERS_TURN) / WORKERS_TURN.as_secs_f64()
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|nth| scope.spawn(move || work(nth))).collect();
        threads.into_iter().map(|thread| thread.join().expect("worker thread panicked")).sum()
    })
}

/// Returns the median speedup of two threads over one for each workload. The workloads alternate in each
/// round.
fn scaling(rows: &[(String, Work<'_>)]) -> Vec<f64> {
    let mut ratios = vec![Vec::new(); rows.len()];
    for _ in 0..WORKERS_TURNS {
        for ((_, worker), ratios) in rows.iter().zip(&mut ratios) {
            ratios.push(rate(2, worker) / rate(1, worker));
        }
    }
    ratios.into_iter().map(median).collect()
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    if std::env::var_os(CHILD).is_some() {
        return child_main();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../target").into(), PathBuf::from);
    let guests = target.join("guests");
    let values = values();
    let messages = messages(&values);
    let entry = entry_of(&messages);
    let decoder = decoder::PulsarEntries::new(5 << 20);
    let opened = decoder.open(&entry).expect("decode the entry");
    let forms =
        [("native", "so"), ("component", "wasm")].map(|(form, file)| (form, Form::new(&guests, file)));

    let mut alternatives = vec![
        baseline(&messages),
        Alternative::new("entry decoding", MESSAGES, || {
            usize::from(decoder.open(&entry).expect("decode the entry").is_empty())
        }),
    ];
    for (form, of) in &forms {
        let named = |what: &str| format!("{form}, {what}");
        let one = of.chain(&THREE[..1]);
        alternatives.push(Alternative::new(
            &named("chain of one"),
            MESSAGES,
            judging(one.clone(), &messages),
        ));
        let three = judging(of.chain(&THREE), &messages);
        alternatives.push(Alternative::new(&named("chain of three"), MESSAGES, three));
        for (what, subscriptions) in [("of a decoded entry", 1), ("shared by 2", 2), ("shared by 10", 10)] {
            let view = viewing(one.clone(), Open(&*opened, &of.topic), subscriptions);
            alternatives.push(Alternative::new(&named(&format!("view {what}")), MESSAGES, view));
        }
        let entry = from_entry(one, &of.topic, &decoder, &entry);
        alternatives.push(Alternative::new(&named("including decoding"), MESSAGES, entry));
    }
    let mut held = compare(alternatives);

    println!("throughput of two workers relative to one; median of {WORKERS_TURNS} rounds\n");
    let messages = &messages;
    let mut rows: Vec<(String, Work<'_>)> =
        vec![("direct call".into(), Box::new(|_| baseline(messages).run))];
    for (form, of) in &forms {
        // Two subscriptions with the same filter each have their own chain, used by one worker at a time. The
        // pulls of a RocketMQ group share one chain concurrently.
        for (whose, n_chains) in [("two subscriptions", 2), ("one group", 1)] {
            let chains = [(); 2].map(|()| of.chain(&THREE[..1]));
            let work: Work<'_> =
                Box::new(move |nth| Box::new(judging(Arc::clone(&chains[nth % n_chains]), messages)));
            rows.push((format!("{form}, {whose}"), work));
        }
    }
    let ratios = scaling(&rows);
    println!("{:<34}{:>23.2}x", rows[0].0, ratios[0]);
    for ((name, _), ratio) in rows.iter().zip(ratios).skip(1) {
        held &= ratio >= WORKERS_BAR;
        let verdict = if ratio >= WORKERS_BAR { "met" } else { "NOT MET" };
        println!("{name:<34}{ratio:>23.2}x  at least {WORKERS_BAR}x {verdict}");
    }
    if held { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
