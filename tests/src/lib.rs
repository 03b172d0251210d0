//! Integration test harness: a real `weir` process, stock clients and raw protocol connections.
//!
//! | Module | Provides |
//! | --- | --- |
//! | [`weir`] | the `weir` binary with its own directories and free ports: start, kill, stop, restart |
//! | [`http`] | requests to the admin API |
//! | [`pulsar`] | a minimal Pulsar protocol client, independent of weir's encoder |
//! | [`load`] | load generation and latency measurement for benchmarks |
//! | [`rocketmq`] | a minimal RocketMQ protocol client |
//! | [`python`] | line-based driver scripts for the stock Python client |
//! | [`java`] | line-based drivers for stock RocketMQ clients |
//! | [`cluster`] | a real RocketMQ name server and broker |
//! | [`s3`] | a real S3 server, and a proxy that can stall or cut connections to it |
//! | [`security`] | certificates, keys and tokens |
//! | [`standalone`] | a real Pulsar broker |
//! | [`pulsar_cluster`] | a real Pulsar cluster with two brokers, and weir as its gateway |
//! | [`stock`] | stock Pulsar clients of every language behind one line protocol |
//! | [`reference`](mod@reference) | recorded responses of a real Pulsar broker |
//! | [`golden_files`] | golden files that tests generate and compare |
//! | [`ports`] | free ports for other servers |
//! | [`wait`] | polling for a condition with a timeout |
//! | [`projects`] | extension projects outside the checkout |
//! | [`flights`] | the public flights data set |
//! | [`artifacts`] | extensions built from `plugins/` and `tests/guests/`, and invalid ones |
//!
//! A missing prerequisite, such as the Python client, fails the test and names the command that
//! installs it.

pub mod artifacts;
pub mod azure;
pub mod cluster;
pub mod flights;
pub mod golden_files;
pub mod http;
pub mod java;
mod jvm;
pub mod load;
pub mod ports;
pub mod process;
pub mod projects;
pub mod proxies;
pub mod pulsar;
pub mod pulsar_cluster;
pub mod python;
pub mod reference;
pub mod rocketmq;
pub mod s3;
pub mod security;
pub mod standalone;
pub mod stock;
pub mod store_proxy;
pub mod wait;
pub mod weir;

use std::path::Path;

pub use weir_guests::target;

/// Returns the workspace directory.
#[must_use]
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is inside the workspace")
}

/// Checks that the prerequisite at `path`, which the target `make` installs, exists.
///
/// # Panics
/// Panics if it is missing. Also panics if the tier of the running test does not install it, because that test would
/// fail on a fresh machine.
#[track_caller]
pub fn require(path: &Path, make: &str) {
    const TIERS: [&str; 3] = ["with_clients", "with_brokers", "with_tools"];
    let tiers_with_it = match make {
        "python" | "java" | "go" | "pulsar-clients" | "payload-drivers" | "newest-clients"
        | "rust-client" | "older-go" => &TIERS[..],
        "rocketmq" | "pulsar-broker" | "pulsar-proxy" | "pulsar-4.0" => &TIERS[1..],
        _ => &TIERS[2..],
    };
    // A test's thread has the name of the test.
    if let Some(test) = std::thread::current().name().filter(|name| name.contains("::")) {
        assert!(
            test.split("::").any(|module| tiers_with_it.contains(&module)),
            "the tier of {test} does not run `make {make}`; move the test"
        );
    }
    assert!(path.exists(), "{} is missing; run `make {make}`", path.display());
}
