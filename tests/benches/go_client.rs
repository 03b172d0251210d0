//! Benchmark of the embedded broker against a real Pulsar standalone with the stock Go client.
//!
//! Both servers sync to disk before they confirm a message, and filter with the same condition. Rounds alternate
//! between them. The first round warms up the JVM and is not counted. Ratios are medians of the per-round ratios.
//!
//! Run with `make bench-go`.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::load::median;
use weir_tests::standalone::Standalone;
use weir_tests::weir::Home;
use weir_tests::{http, projects, target};

const ROUNDS: usize = 5;
const MESSAGES: u32 = 100_000;
const CLASS: &str = "demo.UrgentWest";

/// Returns the thousands of messages per second that the client publishes, and that the server scans for it.
fn rates(address: SocketAddr, topic: &str) -> [f64; 2] {
    let mut scan = Command::new(target().join("pulsar/go-scan"));
    let output = scan.args([&format!("pulsar://{address}"), topic, &MESSAGES.to_string()]).output();
    let output = projects::succeeded(&output.expect("`make bench-go` has built the client"));
    let (publish, consume) = output.trim().split_once(' ').expect("two times");
    [publish, consume].map(|seconds| f64::from(MESSAGES) / 1000.0 / seconds.parse::<f64>().expect("a time"))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn main() {
    let pulsar = Standalone::start(&[
        "-XX:TieredStopAtLevel=4",
        "allowOverrideEntryFilters=true",
        "journalSyncData=true",
    ]);
    http::send(pulsar.admin, "PUT", "/admin/v2/namespaces/public/filtered", &json!({}));
    let filters = json!({ "entryFilterNames": "urgent-west" });
    http::send(pulsar.admin, "POST", "/admin/v2/namespaces/public/filtered/entryFilters", &filters);
    let weir = Home::new().start();
    let _ = weir.register(CLASS, &artifacts::read("urgent-west", Form::Component)).ok();
    let _ =
        weir.put("/weir/v1/bindings", &json!({ "pattern": "public/default/.*", "filters": [CLASS] })).ok();

    let round =
        |n| [rates(weir.pulsar, &format!("t{n}")), rates(pulsar.pulsar, &format!("public/filtered/t{n}"))];
    let rounds: Vec<_> = (0..=ROUNDS).map(round).collect();
    for (column, name) in ["publish", "scan, a tenth passes"].into_iter().enumerate() {
        let rate = |server: usize| median(rounds[1..].iter().map(|round| round[server][column]));
        let mut ratios: Vec<f64> =
            rounds[1..].iter().map(|[weir, pulsar]| weir[column] / pulsar[column]).collect();
        ratios.sort_by(f64::total_cmp);
        let [low, middle, high] = [0, ROUNDS / 2, ROUNDS - 1].map(|rank| ratios[rank]);
        println!(
            "{name:<22} weir {:.0}k/s, Pulsar {:.1}k/s: {middle:.1}x ({low:.1} to {high:.1})",
            rate(0),
            rate(1)
        );
    }
}
