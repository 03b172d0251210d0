//! Shared code of the evaluation benchmarks: test messages, the baseline function and interleaved
//! measurement.
//!
//! All alternatives of a table run interleaved in one process, so a change in machine speed affects them
//! equally. The reported ratio is the median of the per-round ratios.

use std::hint::black_box;
use std::time::{Duration, Instant};

/// Number of rounds, and the intended duration of one alternative in each round.
const ROUNDS: usize = 31;
const ROUND_DURATION: Duration = Duration::from_millis(5);

/// Number of test messages. They are few enough to stay in the CPU cache.
pub(crate) const MESSAGES: usize = 256;

/// A message, as borrowed name-value pairs.
pub(crate) type Message<'a> = Vec<(&'a str, &'a str)>;

/// Applies the predicate of the `urgent-west` guest directly.
#[inline(never)]
pub(crate) fn direct(message: &[(&str, &str)]) -> bool {
    let get = |wanted: &str| message.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    get("region") == Some("us-west")
        && get("priority").and_then(|value| value.parse::<i32>().ok()).is_some_and(|priority| priority > 3)
}

const NAMES: [&str; 6] = ["tenant", "region", "order-id", "priority", "source", "trace"];

/// Returns six property values for each message. The predicate accepts a quarter of the messages.
pub(crate) fn values() -> Vec<[String; 6]> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut below = |n: u64| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state % n
    };
    (0..MESSAGES)
        .map(|at| {
            let region = if below(1000) < 467 { 0 } else { 1 + below(3) as usize };
            [
                format!("tenant-{:04}", at % 37),
                ["us-west", "us-east", "eu-west", "ap-east"][region].into(),
                format!("order-{:012x}", below(1 << 48)),
                below(10).to_string(),
                "checkout-service".into(),
                format!("{:032x}", u128::from(below(u64::MAX)) * 77777),
            ]
        })
        .collect()
}

/// Builds messages from property values.
pub(crate) fn messages(values: &[[String; 6]]) -> Vec<Message<'_>> {
    values.iter().map(|values| NAMES.into_iter().zip(values.iter().map(String::as_str)).collect()).collect()
}

/// One row of the table. `run` evaluates all messages and returns the number accepted.
pub(crate) struct Alternative<'a> {
    pub(crate) name: String,
    pub(crate) batch: usize,
    /// Target: the maximum cost as a multiple of a direct call.
    pub(crate) max_ratio: Option<f64>,
    pub(crate) run: Box<dyn FnMut() -> usize + 'a>,
}

impl<'a> Alternative<'a> {
    pub(crate) fn new(name: &str, batch: usize, run: impl FnMut() -> usize + 'a) -> Self {
        Self { name: name.into(), batch, max_ratio: None, run: Box::new(run) }
    }
}

/// Returns the baseline alternative, which calls [`direct`] for each message.
pub(crate) fn baseline<'a>(messages: &'a [Message<'a>]) -> Alternative<'a> {
    Alternative::new("direct call", 1, || messages.iter().filter(|message| direct(message)).count())
}

/// Checks that all alternatives agree, measures them and prints the table. Returns whether all targets are
/// met.
///
/// The first alternative is the baseline. An alternative that evaluates nothing returns 0.
#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
pub(crate) fn compare(mut alternatives: Vec<Alternative<'_>>) -> bool {
    let expected = (alternatives[0].run)();
    for alternative in &mut alternatives {
        let passed = (alternative.run)();
        assert!(passed == expected || passed == 0, "{}: {passed} of {expected}", alternative.name);
    }
    let times = measure(&mut alternatives);
    println!("{expected} of {MESSAGES} messages accepted; ns per message and ratio to a direct call\n");
    println!("{:<34}{:>6}{:>9}{:>9}{:>8}{:>9}  target", "", "batch", "min", "median", "ratio", "of min");
    let mut all_met = true;
    for (alternative, own) in alternatives.iter().zip(&times) {
        let ratio = median(own.iter().zip(&times[0]).map(|(own, direct)| own / direct).collect());
        let least = minimum(own);
        let max_ratio = alternative.max_ratio.map(|max_ratio| {
            all_met &= ratio <= max_ratio;
            format!("{max_ratio}x {}", if ratio <= max_ratio { "met" } else { "MISSED" })
        });
        println!(
            "{:<34}{:>6}{least:>9.1}{:>9.1}{ratio:>7.2}x{:>8.2}x  {}",
            alternative.name,
            alternative.batch,
            median(own.clone()),
            least / minimum(&times[0]),
            max_ratio.unwrap_or_default(),
        );
    }
    println!();
    all_met
}

/// Returns the nanoseconds per message for each round of each alternative.
fn measure(alternatives: &mut [Alternative<'_>]) -> Vec<Vec<f64>> {
    let repeats: Vec<u32> = alternatives
        .iter_mut()
        .map(|alternative| {
            let start = Instant::now();
            let mut runs = 0;
            while start.elapsed() < ROUND_DURATION {
                black_box((alternative.run)());
                runs += 1;
            }
            runs
        })
        .collect();
    let mut times = vec![Vec::new(); alternatives.len()];
    for _ in 0..ROUNDS {
        for ((alternative, repeats), times) in alternatives.iter_mut().zip(&repeats).zip(&mut times) {
            let start = Instant::now();
            for _ in 0..*repeats {
                black_box((alternative.run)());
            }
            times.push(start.elapsed().as_nanos() as f64 / f64::from(*repeats) / MESSAGES as f64);
        }
    }
    times
}

pub(crate) fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn minimum(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::INFINITY, f64::min)
}
