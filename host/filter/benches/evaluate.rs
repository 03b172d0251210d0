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
use weir_extension::{ClassName, Extensions, Field, Kind, MessageFilter, Messages, Verdict};

/// Target for an SQL92 expression of three terms, in nanoseconds per message, including building the view.
const SQL92_BAR: f64 = 60.0;

/// Number of rounds for each case, and the intended duration of a round.
const TURNS: usize = 31;
const TURN: Duration = Duration::from_millis(5);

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
    let extensions = Extensions::with_builtins(weir_filter::builtins());
    let class = ClassName::new(class).expect("valid class name");
    let configured = extensions.configured(&class, Kind::Filter, Some(config)).expect("valid configuration");
    (configured.filter().expect("create an instance"), Arc::clone(configured.reads()))
}

fn fill<'a>(view: &mut Messages<'a>, messages: &[Message<'a>]) {
    let first = view.append(messages.len());
    view.fill_properties(first, messages.iter().map(Vec::as_slice));
}

/// Evaluates all messages and returns the number accepted.
fn judge(
    filter: &mut dyn MessageFilter,
    view: &Messages<'_>,
    verdicts: &mut Vec<Verdict>,
    rows: &[u32],
) -> usize {
    verdicts.clear();
    filter.judge(view, rows, verdicts).expect("evaluate the batch");
    verdicts.iter().filter(|verdict| **verdict == Verdict::Accept).count()
}

/// Returns the minimum and the median over all rounds, in nanoseconds per message.
fn measure(mut run: impl FnMut() -> usize) -> (f64, f64) {
    let begun = Instant::now();
    let mut repeats = 0_u32;
    while begun.elapsed() < TURN {
        black_box(run());
        repeats += 1;
    }
    let mut times: Vec<f64> = (0..TURNS)
        .map(|_| {
            let begun = Instant::now();
            for _ in 0..repeats {
                black_box(run());
            }
            begun.elapsed().as_nanos() as f64 / f64::from(repeats) / MESSAGES as f64
        })
        .collect();
    times.sort_by(f64::total_cmp);
    (times[0], times[TURNS / 2])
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
        ("SQL92, three terms", "weir.Sql92", json!({ "expression": three }), Some(SQL92_BAR)),
        ("SQL92, BETWEEN, IN, NULL", "weir.Sql92", json!({ "expression": list }), None),
    ];
    let mut held = true;
    println!("ns per message, batch of {MESSAGES}\n");
    println!("{:<28}{:>8}{:>9}{:>9}{:>14}  target", "", "passes", "min", "median", "view prebuilt");
    for (name, class, config, bar) in cases {
        let (mut filter, fields) = filter(class, &config);
        let mut verdicts = Vec::with_capacity(MESSAGES);
        let mut there = Messages::new(Arc::clone(&fields));
        fill(&mut there, &messages);
        let passes = judge(&mut *filter, &there, &mut verdicts, &rows);
        let (_, shared) = measure(|| judge(&mut *filter, &there, &mut verdicts, &rows));
        let mut view = Some(Messages::new(fields));
        let (least, median) = measure(|| {
            let mut filled = view.take().expect("the previous iteration restored the view");
            fill(&mut filled, &messages);
            let passed = judge(&mut *filter, &filled, &mut verdicts, &rows);
            view = Some(filled.recycle());
            passed
        });
        let bar = match bar {
            Some(bar) if median <= bar => format!("{bar} ns met"),
            Some(bar) => {
                held = false;
                format!("{bar} ns NOT MET")
            }
            None => String::new(),
        };
        println!("{name:<28}{passes:>8}{least:>9.1}{median:>9.1}{shared:>14.1}  {bar}");
    }
    if held { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
