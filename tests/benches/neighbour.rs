//! Benchmark of the effect of compilation on delivery latency.
//!
//! It measures the publish-to-delivery latency of a filtered topic with and without weir compiling a
//! component that is designed to be expensive to compile.
//!
//! A round lasts from the upload until the optimized code is active. Its baseline is an equally long period
//! without compilation, of which two seconds precede the round and the rest follows it. The first two seconds
//! of the round, which include the upload and the first-tier compilation, must also meet the target on their
//! own, compared with the preceding two seconds.
//!
//! Rounds and baselines alternate, so changes in machine speed affect both. The ratio is the median of the
//! ratios of adjacent rounds. The producer, the consumer and weir share the machine.
//!
//! Run with `make bench`. Exits with 1 if the target was missed.

use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::load::{Ends, median, percentile};
use weir_tests::weir::Home;

const TOPIC: &str = "persistent://public/default/steady";
const CLASS: &str = "demo.UrgentWest";
const HARD: &str = "demo.Hard";

const PAIRS: usize = 15;
/// Length of the measurement intervals that make up a round.
const PART: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(1);

/// Maximum ratio of the p99 latency during compilation to that without it.
const BAR: f64 = 1.5;

/// Returns the median of the ratios of adjacent rounds.
fn ratio(these: &[f64], those: &[f64]) -> f64 {
    median(these.iter().zip(those).map(|(this, that)| this / that))
}

/// Latency percentiles per round, in microseconds.
struct Row {
    name: &'static str,
    middles: Vec<f64>,
    tails: Vec<f64>,
}

impl Row {
    fn new(name: &'static str) -> Self {
        Self { name, middles: Vec::new(), tails: Vec::new() }
    }
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() -> Option<bool> {
    let artifact = artifacts::read("urgent-west", Form::Component)?;
    let hard = artifacts::hard_to_compile(HARD);
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().drop_file("urgent-west.wasm", &artifact);
    weir.wait_in_force(CLASS, &artifact);
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut ends = Ends::new(weir.pulsar, TOPIC);
    let mut part = || ends.times(PART, PAUSE, &[("region", "us-west"), ("priority", "7")]);

    // Warm up both the client and the server.
    part();
    let mut rows = ["alone", "compiling", "two seconds before", "first two seconds"].map(Row::new);
    let mut seconds = 0;
    for salt in (1..).take(PAIRS) {
        // Unique bytes for each round avoid the compile cache.
        let salted = artifacts::salted(&hard, salt);
        let mut alone = vec![part(), part()];
        let mut beside = thread::scope(|scope| {
            scope.spawn(|| weir.register(HARD, &salted).ok());
            vec![part(), part()]
        });
        while weir.extension(HARD).is_some_and(|said| said["code"] == "winch") {
            assert!(beside.len() < 120, "the Cranelift compilation did not finish");
            beside.push(part());
        }
        assert!(beside.len() > 2, "invalid measurement: compilation finished within two seconds");
        let _ = weir.call("DELETE", &format!("/weir/v1/extensions/{HARD}"), b"").ok();
        alone.resize_with(beside.len(), &mut part);
        seconds += beside.len();
        for (row, parts) in rows.iter_mut().zip([&alone[..], &beside[..], &alone[..2], &beside[..2]]) {
            let mut times = parts.concat();
            row.middles.push(percentile(&mut times, 0.5));
            row.tails.push(percentile(&mut times, 0.99));
        }
    }
    println!("publish-to-delivery latency through a component in microseconds, at 1000 msg/s");
    println!(
        "medians of {PAIRS} pairs of rounds; {} KiB compiled in {} s\n",
        hard.len() >> 10,
        seconds / PAIRS
    );
    println!("{:<24}{:>10}{:>10}", "", "p50", "p99");
    let mut held = true;
    for pair @ [alone, _] in rows.as_chunks().0 {
        for Row { name, middles, tails } in pair {
            let (middle, tail) = (median(middles.iter().copied()), median(tails.iter().copied()));
            let (of_middles, of_tails) = (ratio(middles, &alone.middles), ratio(tails, &alone.tails));
            println!("{name:<24}{middle:>10.0}{tail:>10.0}{of_middles:>9.2}x{of_tails:>9.2}x");
            held &= of_tails <= BAR;
        }
    }
    println!("p99 of both comparisons: target {BAR}x {}", if held { "met" } else { "MISSED" });
    Some(held)
}

fn main() -> ExitCode {
    // If the guests are missing, `is_available` has already reported it.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
