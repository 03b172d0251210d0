//! The time to apply a manifest of 5,000 new bindings, relative to one, with the shared state on an S3 server whose
//! every request is delayed by 50 ms. There is no preview.
//!
//! Each round has a new store and a new instance. Run with `make bench`. Exits with 1 if the target was missed.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde_json::json;
use weir_tests::s3::S3;
use weir_tests::store_proxy::{self, share_state};
use weir_tests::weir::{Home, Weir};

const LATENCY: Duration = Duration::from_millis(50);
const BINDINGS: usize = 5000;
const ROUNDS: usize = 5;
const TARGET: f64 = 10.0;

/// Returns the seconds that it takes to add bindings, each with an expression of its own.
fn apply(weir: &Weir, name: &str, count: usize) -> f64 {
    let binding = |i| {
        let config = json!({ "expression": format!("payload.{name} > {i}") });
        json!({ "topic": format!("{name}-{i}"), "filters": [{ "class": "weir.Cel", "config": config }] })
    };
    let manifest = json!({ "bindings": Vec::from_iter((0..count).map(binding)) }).to_string();
    let started = Instant::now();
    let response = weir.call("POST", "/weir/v1/manifest/apply", manifest.as_bytes());
    let seconds = started.elapsed().as_secs_f64();
    assert_eq!(response.ok().json()["changes"].as_array().map(Vec::len), Some(count));
    seconds
}

fn round() -> [f64; 3] {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let s3 = S3::start(directory.path());
    let distant = store_proxy::start(s3.address, |_| {
        std::thread::park_timeout(LATENCY);
        true
    });
    let weir = share_state(Home::new(), distant).start();
    // The first change also probes the store.
    apply(&weir, "first", 1);
    [apply(&weir, "one", 1), apply(&weir, "many", BINDINGS), apply(&weir, "next", 1)]
}

#[expect(clippy::print_stdout, reason = "a benchmark prints its results")]
fn main() -> ExitCode {
    let mut rounds = [(); ROUNDS].map(|()| round());
    rounds.sort_by(|a, b| (a[1] / a[0]).total_cmp(&(b[1] / b[0])));
    let [one, many, next] = rounds[ROUNDS / 2];
    println!("1 binding: {one:.2} s; {BINDINGS} bindings: {many:.2} s; 1 more after those: {next:.2} s");
    println!("ratio: {:.1} (median of {ROUNDS} rounds; target: at most {TARGET})", many / one);
    if many / one <= TARGET { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
