//! Built-in filter benchmark: the per-message cost of tag and SQL92 filters, with and without building the
//! batch view.
//!
//! A message is seven borrowed name-value pairs, and a batch has 256 messages. Run by `make bench`. Exits
//! with 1 if the target is missed.

use std::hint::black_box;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_extension::{ClassName, Field, Kind, MessageFilter, Messages, Registry, Verdict};

/// Target for an SQL92 expression of three terms, in nanoseconds per message, including building the view.
const SQL92_TARGET_NS: f64 = 60.0;

/// Number of rounds for each case, and the intended duration of a round.
const ROUNDS: usize = 31;
const ROUND_DURATION: Duration = Duration::from_millis(5);

/// Number of distinct messages. Small enough to stay in the CPU cache.
const MESSAGES: usize = 256;

const NAMES: [&str; 7] = ["tenant", "region", "order-id", "priority", "source", "trace", "TAGS"];

type Message<'a> = Vec<(&'a str, &'a str)>;

/// Generates the property values of each message.
fn values() -> Vec<[String; 7]> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut below = |n: u64| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state % n
    };
    (0..MESSAGES)
        .map(|at| {
            [
                format!("tenant-{:04}", at % 37),
                ["us-west", "us-east", "eu-west", "ap-east"][below(4) as usize].into(),
                format!("order-{:012x}", below(1 << 48)),
                below(10).to_string(),
                ["checkout", "returns"][below(2) as usize].into(),
                format!("{:032x}", u128::from(below(u64::MAX)) * 77777),
                format!("Tag{}", ["A", "B", "C", "D", "E"][below(5) as usize]),
            ]
        })
        .collect()
}

fn filter(class: &str, config: &Value) -> (Box<dyn MessageFilter>, Arc<[Field]>) {
    let extensions = Registry::with_builtins(weir_filter::builtins());
    let class = ClassName::new(class).expect("valid class name");
    let configured = extensions.configured(&class, Kind::Filter, Some(config)).expect("valid configuration");
    (configured.filter().expect("create an instance"), Arc::clone(configured.reads()))
}

fn fill<'a>(view: &mut Messages<'a>, messages: &[Message<'a>]) {
    let first = view.append(messages.len());
    view.fill_properties(first, messages.iter().map(Vec::as_slice));
}

/// Evaluates all messages and returns the number accepted.
fn evaluate(
    filter: &mut dyn MessageFilter,
    view: &Messages<'_>,
    verdicts: &mut Vec<Verdict>,
    rows: &[u32],
) -> usize {
    verdicts.clear();
    filter.evaluate(view, rows, verdicts).expect("evaluate the batch");
    verdicts.iter().filter(|verdict| **verdict == Verdict::Accept).count()
}

/// Returns the minimum and the median over all rounds, in nanoseconds per message.
fn measure(mut run: impl FnMut() -> usize) -> (f64, f64) {
    let start = Instant::now();
    let mut repeats = 0_u32;
    while start.elapsed() < ROUND_DURATION {
        black_box(run());
        repeats += 1;
    }
    let mut times: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let start = Instant::now();
            for _ in 0..repeats {
                black_box(run());
            }
            start.elapsed().as_nanos() as f64 / f64::from(repeats) / MESSAGES as f64
        })
        .collect();
    times.sort_by(f64::total_cmp);
    (times[0], times[ROUNDS / 2])
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    let values = values();
    let messages: Vec<Message<'_>> = values
        .iter()
        .map(|values| NAMES.into_iter().zip(values.iter().map(String::as_str)).collect())
        .collect();
    let rows: Vec<u32> = (0..MESSAGES as u32).collect();
    let three = "region = 'us-west' AND priority > 3 AND source <> 'returns'";
    let list = "priority BETWEEN 3 AND 5 AND region IN ('us-west', 'us-east') OR source IS NULL";
    let cases = [
        ("one tag of three", "weir.Tag", json!({ "expression": "TagA || TagC || TagX" }), None),
        ("SQL92, one term", "weir.Sql92", json!({ "expression": "priority > 3" }), None),
        ("SQL92, three terms", "weir.Sql92", json!({ "expression": three }), Some(SQL92_TARGET_NS)),
        ("SQL92, BETWEEN, IN, NULL", "weir.Sql92", json!({ "expression": list }), None),
    ];
    let mut targets_met = true;
    println!("ns per message, batch of {MESSAGES}\n");
    println!("{:<28}{:>8}{:>9}{:>9}{:>14}  target", "", "passes", "min", "median", "view prebuilt");
    for (name, class, config, target) in cases {
        let (mut filter, fields) = filter(class, &config);
        let mut verdicts = Vec::with_capacity(MESSAGES);
        let mut prebuilt = Messages::new(Arc::clone(&fields));
        fill(&mut prebuilt, &messages);
        let passes = evaluate(&mut *filter, &prebuilt, &mut verdicts, &rows);
        let (_, shared) = measure(|| evaluate(&mut *filter, &prebuilt, &mut verdicts, &rows));
        let mut view = Some(Messages::new(fields));
        let (min, median) = measure(|| {
            let mut filled = view.take().expect("the previous iteration restored the view");
            fill(&mut filled, &messages);
            let passed = evaluate(&mut *filter, &filled, &mut verdicts, &rows);
            view = Some(filled.recycle());
            passed
        });
        let target = match target {
            Some(target) if median <= target => format!("{target} ns met"),
            Some(target) => {
                targets_met = false;
                format!("{target} ns NOT MET")
            }
            None => String::new(),
        };
        println!("{name:<28}{passes:>8}{min:>9.1}{median:>9.1}{shared:>14.1}  {target}");
    }
    if targets_met { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
