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
use weir_tests::load::{self, Ends, Entries, median, percentile};
use weir_tests::process;
use weir_tests::pulsar::{Connection, Fields, batch_entry_with, entry, kind};
use weir_tests::standalone::Standalone;
use weir_tests::weir::{Home, Weir};

const ROUNDS: usize = 3;
const CLASS: &str = "demo.UrgentWest";

/// Properties of messages that pass the filter: one in ten, including the last message.
const PASSING: &[(&str, &str)] = &[("region", "us-west"), ("priority", "7")];
const OTHERS: &[(&str, &str)] = &[("region", "eu-west"), ("priority", "7")];

/// Number of partitioned topics in the listing benchmark. Each pattern matches the `PARTITIONS` partitions of
/// one topic.
const TOPICS: usize = 1000;
const PARTITIONS: usize = 100;
const ASKERS: usize = 50;

/// A server under test.
struct Server {
    pulsar: SocketAddr,
    admin: SocketAddr,
    pid: u32,
    /// Seconds from process start until the server accepted clients, excluding the benchmark's own setup.
    ready: f64,
    /// Exactly one of `weir` and `_pulsar` is set. Dropping it stops the server.
    weir: Option<Weir>,
    _pulsar: Option<Standalone>,
}

fn weir() -> Option<Server> {
    let artifact = artifacts::read("urgent-west", Form::Component)?;
    let weir = Home::new().set("plugins.poll=100ms").set("storage.sync=false").start();
    let ready = process::age(weir.pid());
    weir.home().drop_file("urgent-west.wasm", &artifact);
    weir.wait_in_force(CLASS, &artifact);
    let (pulsar, admin, pid) = (weir.pulsar, weir.admin, weir.pid());
    Some(Server { pulsar, admin, pid, ready, weir: Some(weir), _pulsar: None })
}

/// Starts the Pulsar release with the same filter implemented as a Java class.
fn pulsar() -> Option<Server> {
    let lister = "pulsarResourcesExtendedClassName=org.apache.pulsar.broker.DefaultPulsarResourcesExtended";
    let settings =
        ["-XX:TieredStopAtLevel=4", lister, "maxMessageSize=5242880", "allowOverrideEntryFilters=true"];
    let pulsar = Standalone::start(&settings)?;
    let ready = process::age(pulsar.pid);
    http::send(pulsar.admin, "PUT", "/admin/v2/namespaces/public/filtered", &json!({}));
    let filters = json!({ "entryFilterNames": "urgent-west" });
    http::send(pulsar.admin, "POST", "/admin/v2/namespaces/public/filtered/entryFilters", &filters);
    Some(Server {
        pulsar: pulsar.pulsar,
        admin: pulsar.admin,
        pid: pulsar.pid,
        ready,
        weir: None,
        _pulsar: Some(pulsar),
    })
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
    publish: Option<f64>,
    consume: Option<f64>,
    /// Target for the minimum ratio of Pulsar's CPU time to weir's, per million consumed messages.
    cpu: Option<f64>,
}

const SINGLY: Load = Load {
    name: "100 B",
    size: 100,
    messages: 1,
    count: 60_000,
    filtered: false,
    publish: Some(3.0),
    consume: Some(10.0),
    cpu: None,
};
const BATCHES: Load = Load {
    name: "100 B, batched",
    messages: 1000,
    count: 1000,
    publish: Some(1.5),
    consume: Some(1.0),
    cpu: Some(2.0),
    ..SINGLY
};
const LARGE_BATCHES: Load =
    Load { name: "1 KiB, batched", size: 1024, messages: 100, count: 2000, ..BATCHES };
const FILTERED: Load =
    Load { name: "100 B, 10% pass", filtered: true, consume: Some(30.0), cpu: Some(30.0), ..SINGLY };

/// In the filtered batch workloads, one batch in ten passes as a whole. Pulsar calls its filter once per
/// batch; weir calls it once per message.
const LOADS: [Load; 8] = [
    SINGLY,
    Load { name: "1 KiB", size: 1024, ..SINGLY },
    BATCHES,
    LARGE_BATCHES,
    FILTERED,
    Load { name: "1 KiB, 10% pass", size: 1024, ..FILTERED },
    Load { name: "100 B, 10% of batches pass", filtered: true, consume: None, cpu: None, ..BATCHES },
    Load { name: "1 KiB, 10% of batches pass", filtered: true, consume: None, cpu: None, ..LARGE_BATCHES },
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
        let properties = (0..10).map(|n| if n == 9 { PASSING } else { OTHERS });
        match self.messages {
            1 => properties.map(|properties| entry("p", 0, properties, &payload)).collect(),
            _ if self.filtered => properties.map(batch).collect(),
            _ => vec![batch(&[])],
        }
    }

    /// Publishes to a topic and consumes it. Returns the publish and consume rates in messages per second,
    /// followed by the CPU seconds of each phase.
    fn turn(&self, server: &Server, round: usize) -> [f64; 4] {
        let namespace = if self.filtered && server.weir.is_none() { "filtered" } else { "default" };
        let kind: String = self.name.chars().filter(char::is_ascii_alphanumeric).collect();
        let topic = format!("persistent://public/{namespace}/{kind}-{round}");
        if let Some(weir) = server.weir.as_ref().filter(|_| self.filtered) {
            weir.bind(&topic, "s", CLASS, &Value::Null, "withhold");
        }
        let given = self.entries();
        let entries = Entries { given: &given, messages: self.messages, count: self.count };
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
struct Line {
    held: bool,
}

fn line(what: &str, weir: f64, pulsar: f64, ratio: f64, bar: Option<f64>) -> Line {
    print(what, [weir, pulsar, ratio], bar.map(|bar| (format!("{bar}x"), ratio >= bar)))
}

/// Prints a duration for both servers and checks weir's against the limit `max`.
fn at_most(what: &str, weir: f64, pulsar: f64, most: f64) -> Line {
    print(what, [weir, pulsar, pulsar / weir], Some((most.to_string(), weir <= most)))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn print(what: &str, [weir, pulsar, ratio]: [f64; 3], bar: Option<(String, bool)>) -> Line {
    let held = bar.as_ref().is_none_or(|(_, held)| *held);
    let said = bar.map(|(bar, _)| format!("target {bar} {}", if held { "met" } else { "MISSED" }));
    println!("{what:<56}{weir:>12.2}{pulsar:>12.2}{ratio:>9.1}x  {}", said.unwrap_or_default());
    Line { held }
}

fn loads(servers: &[Server; 2]) -> Vec<Line> {
    let mut lines = Vec::new();
    for load in &LOADS {
        let mut turns: [Vec<[f64; 4]>; 2] = [Vec::new(), Vec::new()];
        for round in 0..=ROUNDS {
            for (server, turns) in servers.iter().zip(&mut turns) {
                let turn = load.turn(server, round);
                if round > 0 {
                    turns.push(turn);
                }
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let millions = (load.count * load.messages) as f64 * ROUNDS as f64 / 1e6;
        let rate = |of: usize, at: usize| median(turns[of].iter().map(|turn| turn[at])) / 1000.0;
        let cpu =
            |of: usize, at: usize| turns[of].iter().map(|turn| turn[at]).sum::<f64>().max(0.01) / millions;
        for (what, at, rate_bar, cpu_bar) in
            [("publish", 0, load.publish, None), ("consume", 1, load.consume, load.cpu)]
        {
            if load.filtered && at == 0 {
                continue;
            }
            let name = format!("{what} {}", load.name);
            let [ours, theirs] = [rate(0, at), rate(1, at)];
            lines.push(line(&format!("{name}: 1000 msg/s"), ours, theirs, ours / theirs, rate_bar));
            let [ours, theirs] = [cpu(0, at + 2), cpu(1, at + 2)];
            lines.push(line(&format!("{name}: CPU s per 1M msg"), ours, theirs, theirs / ours, cpu_bar));
        }
    }
    lines
}

/// Measures publish-to-delivery latency at 1000 messages per second, in milliseconds.
fn delivery(servers: &[Server; 2]) -> Vec<Line> {
    let topic = "persistent://public/default/steady";
    let mut all = servers.each_ref().map(|server| (Ends::new(server.pulsar, topic), Vec::new()));
    for round in 0..=ROUNDS {
        for (ends, times) in &mut all {
            let taken = ends.times(Duration::from_secs(5), Duration::from_millis(1), &[]);
            if round > 0 {
                times.extend(taken);
            }
        }
    }
    let mut both = |share| all.each_mut().map(|(_, times)| percentile(times, share) / 1000.0);
    let (middle, tail) = (both(0.5), both(0.99));
    vec![
        at_most("latency at 1000 msg/s, p50: ms", middle[0], middle[1], 1.0),
        line("latency at 1000 msg/s, p99: ms", tail[0], tail[1], tail[1] / tail[0], Some(5.0)),
    ]
}

/// Measures topic listing responses per second with 50 concurrent clients. Each pattern matches 100 of
/// 100,000 topics.
fn listing(servers: &[Server; 2]) -> Line {
    for server in servers {
        http::send(server.admin, "PUT", "/admin/v2/namespaces/public/many", &json!({}));
        for topic in 0..TOPICS {
            let path = format!("/admin/v2/persistent/public/many/t{topic:04}/partitions");
            http::send(server.admin, "PUT", &path, &json!(PARTITIONS));
        }
    }
    let rate = |server: &Server, times: usize| {
        let begun = Instant::now();
        thread::scope(|scope| {
            for asker in 0..ASKERS {
                scope.spawn(move || ask(server.pulsar, asker, times));
            }
        });
        #[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
        let answers = (ASKERS * times) as f64;
        answers / begun.elapsed().as_secs_f64()
    };
    // Warm up the caches of both servers.
    for server in servers {
        rate(server, 1);
    }
    let [ours, theirs] = [rate(&servers[0], 400), rate(&servers[1], 1)];
    line("listing 100 of 100,000 topics: responses/s", ours, theirs, ours / theirs, Some(300.0))
}

fn ask(address: SocketAddr, asker: usize, times: usize) {
    let mut connection = Connection::open(address);
    for time in 0..times {
        let topic = (asker + time * ASKERS) % TOPICS;
        let body = Fields::new().int(1, 1).bytes(2, "public/many").int(3, 0);
        let pattern = format!("persistent://public/many/t{topic:04}.*");
        connection.send(kind::GET_TOPICS_OF_NAMESPACE, body.bytes(4, pattern));
        let answer = connection.read_kind(kind::GET_TOPICS_OF_NAMESPACE_RESPONSE);
        assert_eq!(answer.body.texts(2).len(), PARTITIONS, "{topic}");
    }
}

fn measure() -> Option<bool> {
    let weir = weir()?;
    let pulsar = pulsar()?;
    let in_time = at_most("startup time: s", weir.ready, pulsar.ready, 0.5);
    let servers = [weir, pulsar];
    let mut lines = loads(&servers);
    lines.extend(delivery(&servers));
    lines.push(listing(&servers));
    let [ours, theirs] = [servers[0].resident(), servers[1].resident()];
    lines.push(line("resident memory at the end: MiB", ours, theirs, theirs / ours, Some(10.0)));
    lines.push(in_time);
    Some(lines.iter().all(|line| line.held))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn main() -> ExitCode {
    println!("{:<56}{:>12}{:>12}{:>10}", "", "weir", "Pulsar", "ratio");
    // If the guests are missing, `is_available` has already reported it.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
