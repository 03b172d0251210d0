//! What others notice of a component that is built to make compilers suffer: the time from publishing to
//! delivery of a filtered topic while weir compiles it, beside the same without.
//!
//! Rounds of both follow each other, so that a machine that changes its speed changes it for both; the ratio
//! is the median of the ratios of neighbouring rounds. Publisher, consumer and weir share the machine.
//!
//! Run by `make bench`; exits with 1 when the bar is not held.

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

const PAIRS: usize = 9;
const ROUND: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// The 99th percentile beside the compilations, over that without.
const BAR: f64 = 1.5;

/// The median of the ratios of neighbours.
fn ratio(these: &[f64], those: &[f64]) -> f64 {
    median(these.iter().zip(those).map(|(this, that)| this / that))
}

/// Percentiles of rounds, in microseconds.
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

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn measure() -> Option<bool> {
    let artifact = artifacts::read("urgent-west", Form::Component)?;
    let hard = artifacts::hard_to_compile(HARD);
    let weir = Home::new().set("plugins.poll=100ms").start();
    weir.home().drop_file("urgent-west.wasm", &artifact);
    weir.wait_in_force(CLASS, &artifact);
    weir.bind(TOPIC, "s", CLASS, &Value::Null, "withhold");
    let mut ends = Ends::new(weir.pulsar, TOPIC);
    let mut round = || ends.times(ROUND, PAUSE, &[("region", "us-west"), ("priority", "7")]);

    let (mut salt, mut behind) = (0, 0);
    // The first round meets cold caches on both sides.
    round();
    let mut rows = [Row::new("alone"), Row::new("beside")];
    for _ in 0..PAIRS {
        let mut alone = round();
        // Other bytes each time: nothing is found compiled. What is in force soon is compiled again behind, by
        // the better compiler, which takes longer than a round.
        salt += 1;
        let salted = artifacts::salted(&hard, salt);
        let mut beside = thread::scope(|scope| {
            scope.spawn(|| weir.register(HARD, &salted).ok());
            round()
        });
        let code = weir.extension(HARD).map(|said| said["code"].clone());
        behind += usize::from(code == Some("winch".into()));
        let _ = weir.call("DELETE", &format!("/weir/v1/extensions/{HARD}"), b"").ok();
        for (row, times) in rows.iter_mut().zip([&mut alone, &mut beside]) {
            row.middles.push(percentile(times, 0.5));
            row.tails.push(percentile(times, 0.99));
        }
    }
    let [alone, beside] = &rows;
    let (middle, tail) = (ratio(&beside.middles, &alone.middles), ratio(&beside.tails, &alone.tails));
    println!("from publishing to delivery through a component, microseconds at 1000 messages a second");
    println!(
        "{PAIRS} pairs of rounds, medians; {} KiB compiled all through {behind} of them\n",
        hard.len() >> 10
    );
    println!("{:<10}{:>10}{:>10}", "", "p50", "p99");
    for Row { name, middles, tails } in rows {
        println!("{name:<10}{:>10.0}{:>10.0}", median(middles), median(tails));
    }
    let held = tail <= BAR && behind == PAIRS;
    let said = match held {
        true => "held",
        false if behind < PAIRS => "NOT MEASURED: it was compiled before the round was over",
        false => "NOT HELD",
    };
    println!("{:<10}{middle:>9.2}x{tail:>9.2}x  bar {BAR}x {said}", "ratio");
    Some(held)
}

fn main() -> ExitCode {
    // Without guests, `is_there` has said so.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
