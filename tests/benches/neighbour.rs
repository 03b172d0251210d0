//! What others notice of a component that is built to make compilers suffer: the time from publishing to
//! delivery of a filtered topic while weir compiles it, beside the same without.
//!
//! A round lasts from the upload until the best code is in force. As long a time without lies around it, two seconds of that
//! before. Its first two seconds, with the upload and the first code, are held to the bar by themselves, too: against those two.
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

const PAIRS: usize = 15;
/// A round is made of parts of this length.
const PART: Duration = Duration::from_secs(1);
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
    let mut part = || ends.times(PART, PAUSE, &[("region", "us-west"), ("priority", "7")]);

    // The first one meets cold caches on both sides.
    part();
    let mut rows = ["alone", "beside", "two seconds before", "its first two seconds"].map(Row::new);
    let mut seconds = 0;
    for salt in (1..).take(PAIRS) {
        // Other bytes each time: nothing is found compiled.
        let salted = artifacts::salted(&hard, salt);
        let mut alone = vec![part(), part()];
        let mut beside = thread::scope(|scope| {
            scope.spawn(|| weir.register(HARD, &salted).ok());
            vec![part(), part()]
        });
        while weir.extension(HARD).is_some_and(|said| said["code"] == "winch") {
            assert!(beside.len() < 120, "Cranelift's code does not come");
            beside.push(part());
        }
        assert!(beside.len() > 2, "not measured: it was compiled within two seconds");
        let _ = weir.call("DELETE", &format!("/weir/v1/extensions/{HARD}"), b"").ok();
        alone.resize_with(beside.len(), &mut part);
        seconds += beside.len();
        for (row, parts) in rows.iter_mut().zip([&alone[..], &beside[..], &alone[..2], &beside[..2]]) {
            let mut times = parts.concat();
            row.middles.push(percentile(&mut times, 0.5));
            row.tails.push(percentile(&mut times, 0.99));
        }
    }
    println!("from publishing to delivery through a component, microseconds at 1000 messages a second");
    println!(
        "{PAIRS} pairs of rounds, medians; {} KiB are compiled in {} s\n",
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
    println!("p99 of both: bar {BAR}x {}", if held { "held" } else { "NOT HELD" });
    Some(held)
}

fn main() -> ExitCode {
    // Without guests, `is_there` has said so.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
