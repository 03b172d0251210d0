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

use weir_extension::{CHILD, ClassName, Extensions, Kind, Limits, Messages, Options, Source, child_main};

/// The allocator that weir uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Component name, class, and the cold and cached targets in milliseconds.
const COMPONENTS: [(&str, &str, f64, f64); 2] =
    [("urgent-west", "demo.UrgentWest", 120.0, 5.0), ("bulky", "demo.Bulky", 500.0, 15.0)];

const TURNS: usize = 9;

/// Returns the time to register and configure a component, create an instance and evaluate one message.
fn to_first_verdict(extensions: &Extensions, class: &ClassName, bytes: &[u8]) -> Duration {
    let source = Source::Upload {
        class: class.clone(),
        bytes: bytes.to_vec().into(),
        crc32: None,
        sha256: None,
        config: None,
        force: false,
        from: "a benchmark".into(),
    };
    let payload = bytes::Bytes::from_static(br#"{"who":"somebody@example.com"}"#);
    let begun = Instant::now();
    extensions.register(source).expect("the component is accepted");
    let configured = extensions.configured(class, Kind::Filter, None).expect("the extension is active");
    let mut filter = configured.filter().expect("failed to create an instance");
    let mut messages = Messages::new(Arc::clone(configured.reads()));
    messages.row().payload(&payload);
    let mut verdicts = Vec::new();
    filter.judge(&messages, &[0], &mut verdicts).expect("failed to evaluate a message");
    begun.elapsed()
}

/// Waits until the Cranelift code is active and returns the time waited.
fn to_cranelift(extensions: &Extensions, class: &ClassName) -> Duration {
    let begun = Instant::now();
    while extensions.info(class).expect("the class is registered").code != "cranelift" {
        std::thread::park_timeout(Duration::from_millis(1));
    }
    begun.elapsed()
}

fn median(times: &mut [Duration]) -> f64 {
    times.sort();
    times[times.len() / 2].as_secs_f64() * 1000.0
}

#[expect(clippy::print_stdout, reason = "the benchmark prints its results")]
fn main() -> ExitCode {
    if std::env::var_os(CHILD).is_some() {
        return child_main();
    }
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .unwrap_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../target").into());
    println!("time from upload to first verdict and to active Cranelift code, in ms (median of {TURNS})\n");
    println!(
        "{:<14}{:>9}{:>8}  {:<16}{:>10}  {:<16}{:>10}",
        "", "KiB", "cold", "target", "cached", "target", "cranelift"
    );
    let mut held = true;
    let mut bar = |found: f64, bar: f64| {
        held &= found <= bar;
        format!("{bar} {}", if found <= bar { "met" } else { "MISSED" })
    };
    for (name, class, anew_bar, found_bar) in COMPONENTS {
        let path = Path::new(&target).join("guests").join(format!("{name}.wasm"));
        let bytes = std::fs::read(&path)
            .unwrap_or_else(|error| panic!("{}: {error}: run `make bench-guests`", path.display()));
        let class = ClassName::new(class).expect("the class name is valid");
        let (mut anew, mut found, mut cranelift) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..TURNS {
            let folder = tempfile::tempdir().expect("failed to create a temporary directory");
            let limits = Limits { deadline: Duration::from_secs(10), ..Limits::default() };
            let extensions = Extensions::open(Options::new(folder.path().to_owned(), limits), Vec::new())
                .expect("failed to open the registry");
            anew.push(to_first_verdict(&extensions, &class, &bytes));
            cranelift.push(to_cranelift(&extensions, &class));
            extensions.remove(&class, true).expect("the class is registered");
            found.push(to_first_verdict(&extensions, &class, &bytes));
        }
        let (anew, found) = (median(&mut anew), median(&mut found));
        println!(
            "{name:<14}{:>9}{anew:>8.1}  {:<16}{found:>10.1}  {:<16}{:>10.1}",
            bytes.len() >> 10,
            bar(anew, anew_bar),
            bar(found, found_bar),
            anew + median(&mut cranelift)
        );
    }
    if held { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
