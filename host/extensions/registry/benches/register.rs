//! Benchmark of the time from receiving an artifact to its first verdict, with a cold and a warm compilation
//! cache.
//!
//! It uses a component of about 100 KiB and one of 2 MB built from common crates (regex, serde_json, toml,
//! url). The cold time is what a developer waits for after a build. It includes everything except reading the
//! file, even the write to disk. The table also shows when the Cranelift code became active; no caller waits
//! for that.
//!
//! Run by `make bench`. Exits with status 1 if a target is missed.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_registry::{ClassRequests as _, Options, Registry, Source};
use weir_runtime::{Limits, run_child_task};
use weir_types::{ClassName, Kind, Messages};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Component name, class, and the cold and cached targets in milliseconds.
const COMPONENTS: [(&str, &str, f64, f64); 2] =
    [("urgent-west", "demo.UrgentWest", 120.0, 5.0), ("bulky", "demo.Bulky", 500.0, 15.0)];

const ROUNDS: usize = 9;

/// Returns the time to register and configure a component, create an instance and evaluate one message.
fn to_first_verdict(extensions: &Registry, class: &ClassName, bytes: &[u8]) -> Duration {
    let source = Source::Upload {
        class: class.clone(),
        bytes: bytes.to_vec().into(),
        crc32: None,
        sha256: None,
        signature: None,
        config: None,
        force: false,
        from: "a benchmark".into(),
    };
    let payload = bytes::Bytes::from_static(br#"{"who":"somebody@example.com"}"#);
    let start = Instant::now();
    extensions.register(source).expect("the component is accepted");
    let configured = extensions.configured(class, Kind::Filter, None).expect("the extension is active");
    let mut filter = configured.filter().expect("failed to create an instance");
    let mut messages = Messages::new(Arc::clone(configured.reads()));
    messages.row().payload(&payload);
    let mut verdicts = Vec::new();
    filter.evaluate(&messages, &[0], &mut verdicts).expect("failed to evaluate a message");
    start.elapsed()
}

/// Waits until the Cranelift code is active and returns the time waited.
fn to_cranelift(extensions: &Registry, class: &ClassName) -> Duration {
    let start = Instant::now();
    while extensions.info(class).expect("the class is registered").code != "cranelift" {
        std::thread::park_timeout(Duration::from_millis(1));
    }
    start.elapsed()
}

fn median(times: &mut [Duration]) -> f64 {
    times.sort();
    times[times.len() / 2].as_secs_f64() * 1000.0
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    run_child_task();
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .unwrap_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target").into());
    println!("time from upload to first verdict and to active Cranelift code, in ms (median of {ROUNDS})\n");
    println!(
        "{:<14}{:>9}{:>8}  {:<16}{:>10}  {:<16}{:>10}",
        "", "KiB", "cold", "target", "cached", "target", "cranelift"
    );
    let mut all_met = true;
    let mut target_ms = |cached: f64, target_ms: f64| {
        all_met &= cached <= target_ms;
        format!("{target_ms} {}", if cached <= target_ms { "met" } else { "MISSED" })
    };
    for (name, class, cold_target, cached_target) in COMPONENTS {
        let path = Path::new(&target).join("guests").join(format!("{name}.wasm"));
        let bytes = std::fs::read(&path)
            .unwrap_or_else(|error| panic!("{}: {error}: run `make bench-guests`", path.display()));
        let class = ClassName::new(class).expect("the class name is valid");
        let (mut cold, mut cached, mut cranelift) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let directory = tempfile::tempdir().expect("failed to create a temporary directory");
            let limits = Limits { deadline: Duration::from_secs(10), ..Limits::default() };
            let extensions = Registry::open(Options::new(directory.path().to_owned(), limits), Vec::new())
                .expect("failed to open the registry");
            cold.push(to_first_verdict(&extensions, &class, &bytes));
            cranelift.push(to_cranelift(&extensions, &class));
            extensions.remove(&class, true).expect("the class is registered");
            cached.push(to_first_verdict(&extensions, &class, &bytes));
        }
        let (cold, cached) = (median(&mut cold), median(&mut cached));
        println!(
            "{name:<14}{:>9}{cold:>8.1}  {:<16}{cached:>10.1}  {:<16}{:>10.1}",
            bytes.len() >> 10,
            target_ms(cold, cold_target),
            target_ms(cached, cached_target),
            cold + median(&mut cranelift)
        );
    }
    if all_met { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
