//! Benchmark of weir against a real Pulsar standalone, on the same machine, in the same run, with the same
//! client and data.
//!
//! Both servers acknowledge a publish before it reaches the disk, which is the default in Pulsar's release.
//! Rounds alternate between the servers, so changes in machine speed affect both. The first round warms up
//! the JVM and is not counted. Rates are medians over the rounds. CPU time is the server's own over all
//! counted rounds, per million messages.
//!
//! Run with `make bench-pulsar`, which needs about 3 GiB of memory and, on the first run, Maven Central.
//! Prints all results, then exits with 1 if a target was missed.

use std::fs;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::http;
use weir_tests::load::{self, Entries, LatencyProbe, median, percentile};
use weir_tests::process;
use weir_tests::pulsar::{Connection, Fields, batch_entry_with, entry, kind};
use weir_tests::standalone::Standalone;
use weir_tests::weir::{Home, Weir};

const ROUNDS: usize = 3;
const CLASS: &str = "demo.UrgentWest";

/// Properties of messages that pass the filter: one in ten, including the last message.
const PASSING: &[(&str, &str)] = &[("region", "us-west"), ("priority", "7")];
const NOT_PASSING: &[(&str, &str)] = &[("region", "eu-west"), ("priority", "7")];

/// Number of partitioned topics in the listing benchmark. Each pattern matches the `PARTITIONS` partitions of
/// one topic.
const TOPICS: usize = 1000;
const PARTITIONS: usize = 100;
const LISTING_CLIENTS: usize = 50;

/// A server under test.
struct Server {
    pulsar: SocketAddr,
    admin: SocketAddr,
    pid: u32,
    /// Seconds from process start until the server accepted clients, excluding the benchmark's own setup.
    startup_seconds: f64,
    /// Exactly one of `weir` and `_pulsar` is set. Dropping it stops the server.
    weir: Option<Weir>,
    _pulsar: Option<Standalone>,
}

fn weir() -> Server {
    let artifact = artifacts::read("urgent-west", Form::Component);
    let weir = Home::new().set("plugins.poll=100ms").set("storage.sync=false").start();
    let startup_seconds = process::age(weir.pid());
    weir.home().install_plugin("urgent-west.wasm", &artifact);
    weir.wait_until_active(CLASS, &artifact);
    let (pulsar, admin, pid) = (weir.pulsar, weir.admin, weir.pid());
    Server { pulsar, admin, pid, startup_seconds, weir: Some(weir), _pulsar: None }
}

/// Starts the Pulsar release with the same filter implemented as a Java class.
fn pulsar() -> Server {
    let lister = "pulsarResourcesExtendedClassName=org.apache.pulsar.broker.DefaultPulsarResourcesExtended";
    let settings =
        ["-XX:TieredStopAtLevel=4", lister, "maxMessageSize=5242880", "allowOverrideEntryFilters=true"];
    let pulsar = Standalone::start(&settings);
    let startup_seconds = process::age(pulsar.pid);
    http::send(pulsar.admin, "PUT", "/admin/v2/namespaces/public/filtered", &json!({}));
    let filters = json!({ "entryFilterNames": "urgent-west" });
    http::send(pulsar.admin, "POST", "/admin/v2/namespaces/public/filtered/entryFilters", &filters);
    Server {
        pulsar: pulsar.pulsar,
        admin: pulsar.admin,
        pid: pulsar.pid,
        startup_seconds,
        weir: None,
        _pulsar: Some(pulsar),
    }
}

impl Server {
    fn resident(&self) -> f64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).expect("the server is running");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .expect("the process status has VmRSS (Linux only)");
        line.trim().trim_end_matches(" kB").parse::<f64>().expect("a number") / 1024.0
    }
}

/// A workload that is published to a topic and then consumed.
struct Load {
    name: &'static str,
    size: usize,
    /// Messages per entry.
    messages: u64,
    count: u64,
    filtered: bool,
    /// Target for the minimum ratio of weir's rate to Pulsar's.
    publish_target: Option<f64>,
    consume_target: Option<f64>,
    /// Target for the minimum ratio of Pulsar's CPU time to weir's, per million consumed messages.
    cpu_target: Option<f64>,
}

const UNBATCHED: Load = Load {
    name: "100 B",
    size: 100,
    messages: 1,
    count: 60_000,
    filtered: false,
    publish_target: Some(3.0),
    consume_target: Some(10.0),
    cpu_target: None,
};
const BATCHES: Load = Load {
    name: "100 B, batched",
    messages: 1000,
    count: 1000,
    publish_target: Some(1.5),
    consume_target: Some(1.0),
    cpu_target: Some(2.0),
    ..UNBATCHED
};
const LARGE_BATCHES: Load =
    Load { name: "1 KiB, batched", size: 1024, messages: 100, count: 2000, ..BATCHES };
const FILTERED: Load = Load {
    name: "100 B, 10% pass",
    filtered: true,
    consume_target: Some(30.0),
    cpu_target: Some(30.0),
    ..UNBATCHED
};

/// In the filtered batch workloads, one batch in ten passes as a whole. Pulsar calls its filter once per
/// batch; weir calls it once per message.
const LOADS: [Load; 8] = [
    UNBATCHED,
    Load { name: "1 KiB", size: 1024, ..UNBATCHED },
    BATCHES,
    LARGE_BATCHES,
    FILTERED,
    Load { name: "1 KiB, 10% pass", size: 1024, ..FILTERED },
    Load {
        name: "100 B, 10% of batches pass",
        filtered: true,
        consume_target: None,
        cpu_target: None,
        ..BATCHES
    },
    Load {
        name: "1 KiB, 10% of batches pass",
        filtered: true,
        consume_target: None,
        cpu_target: None,
        ..LARGE_BATCHES
    },
];

impl Load {
    fn entries(&self) -> Vec<Vec<u8>> {
        let payload = vec![b'x'; self.size];
        let batch = |properties| {
            let messages = vec![
                (properties, payload.as_slice());
                usize::try_from(self.messages).expect("the batch size fits in usize")
            ];
            batch_entry_with("p", 0, properties, &messages)
        };
        let properties = (0..10).map(|n| if n == 9 { PASSING } else { NOT_PASSING });
        match self.messages {
            1 => properties.map(|properties| entry("p", 0, properties, &payload)).collect(),
            _ if self.filtered => properties.map(batch).collect(),
            _ => vec![batch(&[])],
        }
    }

    /// Publishes to a topic and consumes it. Returns the publish and consume rates in messages per second,
    /// followed by the CPU seconds of each phase.
    fn run(&self, server: &Server, round: usize) -> [f64; 4] {
        let namespace = if self.filtered && server.weir.is_none() { "filtered" } else { "default" };
        let kind: String = self.name.chars().filter(char::is_ascii_alphanumeric).collect();
        let topic = format!("persistent://public/{namespace}/{kind}-{round}");
        if let Some(weir) = server.weir.as_ref().filter(|_| self.filtered) {
            weir.bind(&topic, "s", CLASS, &Value::Null, "withhold");
        }
        let given = self.entries();
        let entries = Entries { templates: &given, messages: self.messages, count: self.count };
        let before = process::cpu(server.pid);
        let published = load::publish(server.pulsar, &topic, entries);
        let between = process::cpu(server.pid);
        let delivered = if self.filtered { self.count / 10 } else { self.count };
        let consumed = load::consume(server.pulsar, &topic, "s", delivered, self.messages);
        let after = process::cpu(server.pid);
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let messages = (self.count * self.messages) as f64;
        [
            messages / published.as_secs_f64(),
            messages / consumed.as_secs_f64(),
            between - before,
            after - between,
        ]
    }
}

/// Outcome of one row of the result table.
struct Row {
    target_met: bool,
}

fn line(label: &str, weir: f64, pulsar: f64, ratio: f64, target: Option<f64>) -> Row {
    print(label, [weir, pulsar, ratio], target.map(|target| (format!("{target}x"), ratio >= target)))
}

/// Prints a duration for both servers and checks weir's against the limit `max`.
fn at_most(label: &str, weir: f64, pulsar: f64, max: f64) -> Row {
    print(label, [weir, pulsar, pulsar / weir], Some((max.to_string(), weir <= max)))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn print(label: &str, [weir, pulsar, ratio]: [f64; 3], target: Option<(String, bool)>) -> Row {
    let target_met = target.as_ref().is_none_or(|(_, target_met)| *target_met);
    let outcome =
        target.map(|(target, _)| format!("target {target} {}", if target_met { "met" } else { "MISSED" }));
    println!("{label:<56}{weir:>12.2}{pulsar:>12.2}{ratio:>9.1}x  {}", outcome.unwrap_or_default());
    Row { target_met }
}

fn loads(servers: &[Server; 2]) -> Vec<Row> {
    let mut lines = Vec::new();
    for load in &LOADS {
        let mut samples: [Vec<[f64; 4]>; 2] = [Vec::new(), Vec::new()];
        for round in 0..=ROUNDS {
            for (server, samples) in servers.iter().zip(&mut samples) {
                let sample = load.run(server, round);
                if round > 0 {
                    samples.push(sample);
                }
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let millions = (load.count * load.messages) as f64 * ROUNDS as f64 / 1e6;
        let rate = |of: usize, at: usize| median(samples[of].iter().map(|sample| sample[at])) / 1000.0;
        let cpu = |of: usize, at: usize| {
            samples[of].iter().map(|sample| sample[at]).sum::<f64>().max(0.01) / millions
        };
        for (label, at, rate_target, cpu_target) in
            [("publish", 0, load.publish_target, None), ("consume", 1, load.consume_target, load.cpu_target)]
        {
            if load.filtered && at == 0 {
                continue;
            }
            let name = format!("{label} {}", load.name);
            let [weir_value, pulsar_value] = [rate(0, at), rate(1, at)];
            lines.push(line(
                &format!("{name}: 1000 msg/s"),
                weir_value,
                pulsar_value,
                weir_value / pulsar_value,
                rate_target,
            ));
            let [weir_value, pulsar_value] = [cpu(0, at + 2), cpu(1, at + 2)];
            lines.push(line(
                &format!("{name}: CPU s per 1M msg"),
                weir_value,
                pulsar_value,
                pulsar_value / weir_value,
                cpu_target,
            ));
        }
    }
    lines
}

/// Measures publish-to-delivery latency at 1000 messages per second, in milliseconds.
fn delivery(servers: &[Server; 2]) -> Vec<Row> {
    let topic = "persistent://public/default/steady";
    let mut all = servers.each_ref().map(|server| (LatencyProbe::new(server.pulsar, topic), Vec::new()));
    for round in 0..=ROUNDS {
        for (ends, times) in &mut all {
            let latencies = ends.measure(Duration::from_secs(5), Duration::from_millis(1), &[]);
            if round > 0 {
                times.extend(latencies);
            }
        }
    }
    let mut both = |quantile| all.each_mut().map(|(_, times)| percentile(times, quantile) / 1000.0);
    let (p50, p99) = (both(0.5), both(0.99));
    vec![
        at_most("latency at 1000 msg/s, p50: ms", p50[0], p50[1], 1.0),
        line("latency at 1000 msg/s, p99: ms", p99[0], p99[1], p99[1] / p99[0], Some(5.0)),
    ]
}

/// Measures topic listing responses per second with 50 concurrent clients. Each pattern matches 100 of
/// 100,000 topics.
fn listing(servers: &[Server; 2]) -> Row {
    for server in servers {
        http::send(server.admin, "PUT", "/admin/v2/namespaces/public/many", &json!({}));
        for topic in 0..TOPICS {
            let path = format!("/admin/v2/persistent/public/many/t{topic:04}/partitions");
            http::send(server.admin, "PUT", &path, &json!(PARTITIONS));
        }
    }
    let rate = |server: &Server, times: usize| {
        let start = Instant::now();
        thread::scope(|scope| {
            for client in 0..LISTING_CLIENTS {
                scope.spawn(move || list_topics(server.pulsar, client, times));
            }
        });
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let responses = (LISTING_CLIENTS * times) as f64;
        responses / start.elapsed().as_secs_f64()
    };
    // Warm up the caches of both servers.
    for server in servers {
        rate(server, 1);
    }
    let [weir_value, pulsar_value] = [rate(&servers[0], 400), rate(&servers[1], 1)];
    line(
        "listing 100 of 100,000 topics: responses/s",
        weir_value,
        pulsar_value,
        weir_value / pulsar_value,
        Some(300.0),
    )
}

fn list_topics(address: SocketAddr, client: usize, times: usize) {
    let mut connection = Connection::open(address);
    for time in 0..times {
        let topic = (client + time * LISTING_CLIENTS) % TOPICS;
        let body = Fields::new().int(1, 1).bytes(2, "public/many").int(3, 0);
        let pattern = format!("persistent://public/many/t{topic:04}.*");
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, body.bytes(4, pattern));
        let response = connection.read_kind(kind::GET_TOPICS_OF_NAMESPACE_RESPONSE);
        assert_eq!(response.body.texts(2).len(), PARTITIONS, "{topic}");
    }
}

fn measure() -> bool {
    let weir = weir();
    let pulsar = pulsar();
    let startup = at_most("startup time: s", weir.startup_seconds, pulsar.startup_seconds, 0.5);
    let servers = [weir, pulsar];
    let mut lines = loads(&servers);
    lines.extend(delivery(&servers));
    lines.push(listing(&servers));
    let [weir_value, pulsar_value] = [servers[0].resident(), servers[1].resident()];
    lines.push(line(
        "resident memory at the end: MiB",
        weir_value,
        pulsar_value,
        pulsar_value / weir_value,
        Some(10.0),
    ));
    lines.push(startup);
    lines.iter().all(|line| line.target_met)
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn main() -> ExitCode {
    println!("{:<56}{:>12}{:>12}{:>10}", "", "weir", "Pulsar", "ratio");
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
