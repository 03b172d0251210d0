//! Benchmark of the Pulsar gateway with the stock Python client, in front of a real Pulsar standalone.
//!
//! It is compared with a direct connection, with Pulsar Proxy, and with an entry filter in the broker. Rounds
//! alternate between them. The first round warms up the JVMs and is not counted. Ratios are medians of the
//! per-round ratios. CPU time is the proxy's or the gateway's own, over all counted rounds.
//!
//! Run with `make bench-gateway`. Prints all results, then exits with 1 if a target was missed. `ARGS=orders` runs
//! only the rows of the Go client, and `ARGS=shared` only those that compare subscription types.

#[path = "gateway/orders.rs"]
mod orders;
#[path = "gateway/shared.rs"]
mod shared;

use std::net::SocketAddr;
use std::process::ExitCode;

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::load::median;
use weir_tests::proxies::Proxy;
use weir_tests::pulsar::Connection;
use weir_tests::reference::BrokerAddresses;
use weir_tests::security::setting;
use weir_tests::standalone::Standalone;
use weir_tests::{http, process, pulsar_cluster, python};

const ROUNDS: usize = 5;
const MESSAGES: u32 = 40_000;
const LATENCY_MESSAGES: u32 = 3000;
const CLASS: &str = "demo.UrgentWest";

/// Runs the client and returns the seconds that it reports.
fn client(command: &str, address: SocketAddr, topic: &str, count: u32, more: &[&str]) -> f64 {
    let (url, count) = (format!("pulsar://{address}"), count.to_string());
    let script = python::start("gateway_bench.py", &[&[command, &url, topic, &count], more].concat());
    script.rest()[0]["seconds"].as_f64().expect("the client reports a time")
}

/// The seconds that one route to the broker took in one round.
#[derive(Clone, Copy)]
struct Unfiltered {
    publish: f64,
    consume: f64,
    cpu: f64,
    latency: f64,
}

fn unfiltered(broker: &Standalone, (address, pid): (SocketAddr, u32), name: &str) -> Unfiltered {
    let (topic, cpu) = (create_topic(broker, "default", name), process::cpu(pid));
    let publish = client("publish", address, &topic, MESSAGES, &[]);
    let consume = client("consume", address, &topic, MESSAGES, &["s"]);
    let cpu = process::cpu(pid) - cpu;
    Unfiltered { publish, consume, cpu, latency: client("latency", address, &topic, LATENCY_MESSAGES, &[]) }
}

/// Creates a topic with the subscription `s`, which retains its messages.
fn create_topic(broker: &Standalone, namespace: &str, name: &str) -> String {
    let path = format!("/admin/v2/persistent/public/{namespace}/{name}/subscription/s");
    http::send(broker.admin, "PUT", &path, &json!({ "ledgerId": -1, "entryId": -1, "partitionIndex": -1 }));
    format!("persistent://public/{namespace}/{name}")
}

/// The seconds in which a consumer scans a new backlog of which a tenth passes.
struct Scan {
    time: f64,
    /// Of the server that the consumer connected to.
    cpu: f64,
    broker_cpu: f64,
}

fn scan(broker: &Standalone, (address, pid): (SocketAddr, u32), namespace: &str, round: usize) -> Scan {
    let topic = create_topic(broker, namespace, &format!("scan-{round}"));
    client("publish", broker.pulsar, &topic, MESSAGES, &[]);
    let (cpu, broker_cpu) = (process::cpu(pid), process::cpu(broker.pid));
    let time = client("consume", address, &topic, MESSAGES / 10, &["s"]);
    Scan { time, cpu: process::cpu(pid) - cpu, broker_cpu: process::cpu(broker.pid) - broker_cpu }
}

/// Prints the median and the range of `values`, and returns whether the median meets the target.
#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn report(
    name: &str,
    values: impl Iterator<Item = f64> + Clone,
    target: impl std::ops::RangeBounds<f64> + std::fmt::Debug,
) -> bool {
    let (low, high) =
        values.clone().fold((f64::MAX, f64::MIN), |(low, high), value| (low.min(value), high.max(value)));
    let median = median(values);
    let is_met = target.contains(&median);
    println!(
        "{name:<58}{median:>10.2}  ({low:.2} to {high:.2})  target {target:?} {}",
        if is_met { "met" } else { "MISSED" }
    );
    is_met
}

fn measure() -> bool {
    let artifact = artifacts::read("urgent-west", Form::Component);
    let broker = Standalone::start(&[
        "-XX:TieredStopAtLevel=4",
        "maxMessageSize=5242880",
        "allowOverrideEntryFilters=true",
        // Otherwise the broker sends a Failover consumer nothing for a second.
        "activeConsumerFailoverDelayTimeMillis=0",
    ]);
    for namespace in ["in-broker", "in-gateway"] {
        http::send(broker.admin, "PUT", &format!("/admin/v2/namespaces/public/{namespace}"), &json!({}));
    }
    let filters = json!({ "entryFilterNames": "urgent-west" });
    http::send(broker.admin, "POST", "/admin/v2/namespaces/public/in-broker/entryFilters", &filters);
    let (proxy, proxy_address) =
        Proxy::pulsar(BrokerAddresses { pulsar: broker.pulsar, admin: broker.admin });
    let addresses = BrokerAddresses { pulsar: broker.pulsar, admin: broker.admin };
    let home = pulsar_cluster::gateway(addresses, &[addresses]).set("limits.connections=20000");
    let key = home.directory().join("hash.key");
    std::fs::write(&key, "the key of the benchmark").expect("the key is written");
    let weir = home.set(&setting("plugins.hash-key-file", &key)).start();
    let _ = weir.register(CLASS, &artifact).ok();
    let binding: Value = json!({ "pattern": "public/in-gateway/.*", "filters": [CLASS] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();

    let routes = [(broker.pulsar, broker.pid), (proxy_address, proxy.pid()), (weir.pulsar, weir.pid())];
    let is_selected = |part: &str| std::env::args().any(|argument| argument == part);
    let are_types_met = shared::measure(&broker, &weir);
    if is_selected("shared") {
        return are_types_met;
    }
    let are_orders_met = orders::measure(&broker, routes[1], &weir) && are_types_met;
    if is_selected("orders") {
        return are_orders_met;
    }
    let round = |round| {
        let [direct, proxy, gateway] =
            [0, 1, 2].map(|route| unfiltered(&broker, routes[route], &format!("t-{round}-{route}")));
        let scans =
            [scan(&broker, routes[0], "in-broker", round), scan(&broker, routes[2], "in-gateway", round)];
        (direct, proxy, gateway, scans)
    };
    let rounds: Vec<_> = (0..=ROUNDS).map(round).collect();
    let rounds = || rounds[1..].iter();
    let cpu = rounds().map(|round| round.2.cpu).sum::<f64>() / rounds().map(|round| round.1.cpu).sum::<f64>();

    let mut connections = Vec::new();
    // The gateway needs two descriptors for each connection.
    let descriptors =
        rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let most = (descriptors / 2).saturating_sub(100).min(10_000) as usize;
    let [few, many] = [1000, most].map(|count| {
        connections.resize_with(count, || Connection::open(weir.pulsar));
        weir.resident() as f64 / f64::from(1 << 20)
    });
    let thousands = |seconds: f64| f64::from(MESSAGES) / seconds / 1000.0;
    let each = |seconds: f64| seconds * 1e6 / f64::from(MESSAGES);
    let results = [
        report("publish, thousands per second", rounds().map(|round| thousands(round.2.publish)), ..),
        report(
            "publish, rate relative to Pulsar Proxy",
            rounds().map(|round| round.1.publish / round.2.publish),
            1.0..,
        ),
        report("consume, thousands per second", rounds().map(|round| thousands(round.2.consume)), ..),
        report(
            "consume, rate relative to Pulsar Proxy",
            rounds().map(|round| round.1.consume / round.2.consume),
            1.0..,
        ),
        report("CPU time for both, relative to Pulsar Proxy", [cpu].into_iter(), ..=0.5),
        report(
            "added p50 latency at 1,000 per second, ms",
            rounds().map(|round| (round.2.latency - round.0.latency) * 1e3),
            ..=0.3,
        ),
        report("filtered scan, thousands per second", rounds().map(|round| thousands(round.3[1].time)), ..),
        report(
            "filtered scan, rate relative to the broker's entry filter",
            rounds().map(|round| round.3[0].time / round.3[1].time),
            0.9..,
        ),
        report(
            "filtered scan, the gateway's CPU microseconds",
            rounds().map(|round| each(round.3[1].cpu)),
            ..,
        ),
        report("the broker's, behind the gateway", rounds().map(|round| each(round.3[1].broker_cpu)), ..),
        report("the broker's, with its entry filter", rounds().map(|round| each(round.3[0].broker_cpu)), ..),
        report("resident MiB with 1,000 connections", [few].into_iter(), ..=100.0),
        report(
            &format!("resident MiB with {most} connections"),
            [many].into_iter(),
            ..=few * most as f64 / 1e3,
        ),
    ];
    are_orders_met && !results.contains(&false)
}

fn main() -> ExitCode {
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
