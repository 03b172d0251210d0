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
use weir_tests::load::{LatencyProbe, median, percentile};
use weir_tests::weir::Home;

const TOPIC: &str = "persistent://public/default/steady";
const CLASS: &str = "demo.UrgentWest";
const HARD: &str = "demo.Hard";

const PAIRS: usize = 15;
/// Length of the measurement intervals that make up a round.
const INTERVAL: Duration = Duration::from_secs(1);
const SEND_INTERVAL: Duration = Duration::from_millis(1);

/// Maximum ratio of the p99 latency during compilation to that without it.
const P99_TARGET: f64 = 1.5;

/// Returns the median of the ratios of adjacent rounds.
fn ratio(values: &[f64], baseline: &[f64]) -> f64 {
    median(values.iter().zip(baseline).map(|(this, that)| this / that))
}

/// Latency percentiles per round, in microseconds.
struct Row {
    name: &'static str,
    p50s: Vec<f64>,
    p99s: Vec<f64>,
}

impl Row {
    fn new(name: &'static str) -> Self {
        Self { name, p50s: Vec::new(), p99s: Vec::new() }
    }
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() -> bool {
    let artifact = artifacts::read("urgent-west", Form::Component);
    let hard = artifacts::hard_to_compile(HARD);
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().install_plugin("urgent-west.wasm", &artifact);
    weir.wait_until_active(CLASS, &artifact);
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut ends = LatencyProbe::new(weir.pulsar, TOPIC);
    let mut measure_interval =
        || ends.measure(INTERVAL, SEND_INTERVAL, &[("region", "us-west"), ("priority", "7")]);

    // Warm up both the client and the server.
    measure_interval();
    let mut rows = ["alone", "compiling", "two seconds before", "first two seconds"].map(Row::new);
    let mut seconds = 0;
    for salt in (1..).take(PAIRS) {
        // Unique bytes for each round avoid the compile cache.
        let salted = artifacts::salted(&hard, salt);
        let mut alone = vec![measure_interval(), measure_interval()];
        let mut compiling = thread::scope(|scope| {
            scope.spawn(|| weir.register(HARD, &salted).ok());
            vec![measure_interval(), measure_interval()]
        });
        while weir.extension(HARD).is_some_and(|status| status["code"] == "winch") {
            assert!(compiling.len() < 120, "the Cranelift compilation did not finish");
            compiling.push(measure_interval());
        }
        assert!(compiling.len() > 2, "invalid measurement: compilation finished within two seconds");
        let _ = weir.call("DELETE", &format!("/weir/v1/extensions/{HARD}"), b"").ok();
        alone.resize_with(compiling.len(), &mut measure_interval);
        seconds += compiling.len();
        for (row, parts) in rows.iter_mut().zip([&alone[..], &compiling[..], &alone[..2], &compiling[..2]]) {
            let mut times = parts.concat();
            row.p50s.push(percentile(&mut times, 0.5));
            row.p99s.push(percentile(&mut times, 0.99));
        }
    }
    println!("publish-to-delivery latency through a component in microseconds, at 1000 msg/s");
    println!(
        "medians of {PAIRS} pairs of rounds; {} KiB compiled in {} s\n",
        hard.len() >> 10,
        seconds / PAIRS
    );
    println!("{:<24}{:>10}{:>10}", "", "p50", "p99");
    let mut target_met = true;
    for pair @ [alone, _] in rows.as_chunks().0 {
        for Row { name, p50s, p99s } in pair {
            let (p50, p99) = (median(p50s.iter().copied()), median(p99s.iter().copied()));
            let (p50_ratio, p99_ratio) = (ratio(p50s, &alone.p50s), ratio(p99s, &alone.p99s));
            println!("{name:<24}{p50:>10.0}{p99:>10.0}{p50_ratio:>9.2}x{p99_ratio:>9.2}x");
            target_met &= p99_ratio <= P99_TARGET;
        }
    }
    println!("p99 of both comparisons: target {P99_TARGET}x {}", if target_met { "met" } else { "MISSED" });
    target_met
}

fn main() -> ExitCode {
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
