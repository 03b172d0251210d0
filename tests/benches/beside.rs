//! weir beside a real Pulsar standalone: one machine, one run, the same bytes from the same client.
//!
//! Both answer a producer before the disk has what it sent, as Pulsar's release does it. Rounds take both in turn,
//! so that a machine that changes its speed changes it for both; the first round, in which the JVM learns, does not
//! count. Rates are medians of rounds, CPU seconds are of all of them: the server's own, for a million messages.
//!
//! Run by `make bench-pulsar`, which needs Maven Central the first time and some 3 GiB of memory; exits with 1 when a
//! bar is not held, after all has been printed.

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

/// A tenth passes the filter, the last one among it.
const PASSING: &[(&str, &str)] = &[("region", "us-west"), ("priority", "7")];
const OTHERS: &[(&str, &str)] = &[("region", "eu-west"), ("priority", "7")];

/// Partitioned topics, and partitions of each: what a pattern finds.
const TOPICS: usize = 1000;
const PARTITIONS: usize = 100;
const ASKERS: usize = 50;

/// A server as this bench sees it.
struct Server {
    pulsar: SocketAddr,
    admin: SocketAddr,
    pid: u32,
    /// Seconds from its beginning until it served clients; what this bench then needs of it does not count.
    ready: f64,
    /// One of these; it ends when it is dropped.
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

/// Pulsar's release, with the same filter as a class of its own.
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
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a Linux machine");
        line.trim().trim_end_matches(" kB").parse::<f64>().expect("a number") / 1024.0
    }
}

/// What is published to a topic, and then consumed.
struct Load {
    name: &'static str,
    size: usize,
    /// Of an entry.
    messages: u64,
    count: u64,
    filtered: bool,
    /// weir's rate over Pulsar's, at least.
    publish: Option<f64>,
    consume: Option<f64>,
    /// Pulsar's processor time for a million consumed over weir's, at least.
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
    name: "100 B, in batches",
    messages: 1000,
    count: 1000,
    publish: Some(1.5),
    consume: Some(1.0),
    cpu: Some(2.0),
    ..SINGLY
};
const LARGE_BATCHES: Load =
    Load { name: "1 KiB, in batches", size: 1024, messages: 100, count: 2000, ..BATCHES };
const FILTERED: Load =
    Load { name: "100 B, a tenth passes", filtered: true, consume: Some(30.0), cpu: Some(30.0), ..SINGLY };

/// Of batches a tenth passes as a whole: Pulsar asks its filter once for each, weir for each message.
const LOADS: [Load; 8] = [
    SINGLY,
    Load { name: "1 KiB", size: 1024, ..SINGLY },
    BATCHES,
    LARGE_BATCHES,
    FILTERED,
    Load { name: "1 KiB, a tenth passes", size: 1024, ..FILTERED },
    Load { name: "100 B, a tenth of batches", filtered: true, consume: None, cpu: None, ..BATCHES },
    Load { name: "1 KiB, a tenth of batches", filtered: true, consume: None, cpu: None, ..LARGE_BATCHES },
];

impl Load {
    fn entries(&self) -> Vec<Vec<u8>> {
        let payload = vec![b'x'; self.size];
        let batch = |properties| {
            let messages =
                vec![(properties, payload.as_slice()); usize::try_from(self.messages).expect("few")];
            batch_entry_with("p", 0, properties, &messages)
        };
        let properties = (0..10).map(|n| if n == 9 { PASSING } else { OTHERS });
        match self.messages {
            1 => properties.map(|properties| entry("p", 0, properties, &payload)).collect(),
            _ if self.filtered => properties.map(batch).collect(),
            _ => vec![batch(&[])],
        }
    }

    /// Publishes a topic and consumes it: messages a second both ways, and the processor time that each took.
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
        #[expect(clippy::cast_precision_loss, reason = "a bench is short")]
        let messages = (self.count * self.messages) as f64;
        [
            messages / published.as_secs_f64(),
            messages / consumed.as_secs_f64(),
            between - before,
            after - between,
        ]
    }
}

/// A figure of both, and whether the ratio is what it is to be.
struct Line {
    held: bool,
}

fn line(what: &str, weir: f64, pulsar: f64, ratio: f64, bar: Option<f64>) -> Line {
    print(what, [weir, pulsar, ratio], bar.map(|bar| (format!("{bar}x"), ratio >= bar)))
}

/// A time of both, and the most that weir's may be.
fn at_most(what: &str, weir: f64, pulsar: f64, most: f64) -> Line {
    print(what, [weir, pulsar, pulsar / weir], Some((most.to_string(), weir <= most)))
}

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn print(what: &str, [weir, pulsar, ratio]: [f64; 3], bar: Option<(String, bool)>) -> Line {
    let held = bar.as_ref().is_none_or(|(_, held)| *held);
    let said = bar.map(|(bar, _)| format!("bar {bar} {}", if held { "held" } else { "NOT HELD" }));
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
        #[expect(clippy::cast_precision_loss, reason = "a bench is short")]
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
            lines.push(line(&format!("{name}: thousands a second"), ours, theirs, ours / theirs, rate_bar));
            let [ours, theirs] = [cpu(0, at + 2), cpu(1, at + 2)];
            lines.push(line(&format!("{name}: CPU s a million"), ours, theirs, theirs / ours, cpu_bar));
        }
    }
    lines
}

/// From publishing to delivery at a thousand messages a second, in milliseconds.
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
        at_most("delivery at 1000 a second, p50: ms", middle[0], middle[1], 1.0),
        line("delivery at 1000 a second, p99: ms", tail[0], tail[1], tail[1] / tail[0], Some(5.0)),
    ]
}

/// Patterns that each find a hundred of a hundred thousand topics: answers a second to fifty who ask at once.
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
        #[expect(clippy::cast_precision_loss, reason = "a bench is short")]
        let answers = (ASKERS * times) as f64;
        answers / begun.elapsed().as_secs_f64()
    };
    // Once for the caches of both.
    for server in servers {
        rate(server, 1);
    }
    let [ours, theirs] = [rate(&servers[0], 400), rate(&servers[1], 1)];
    line("listing 100 of 100,000 topics: answers a second", ours, theirs, ours / theirs, Some(300.0))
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
    let in_time = at_most("start: s", weir.ready, pulsar.ready, 0.5);
    let servers = [weir, pulsar];
    let mut lines = loads(&servers);
    lines.extend(delivery(&servers));
    lines.push(listing(&servers));
    let [ours, theirs] = [servers[0].resident(), servers[1].resident()];
    lines.push(line("resident after all of it: MiB", ours, theirs, theirs / ours, Some(10.0)));
    lines.push(in_time);
    Some(lines.iter().all(|line| line.held))
}

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn main() -> ExitCode {
    println!("{:<56}{:>12}{:>12}{:>10}", "", "weir", "Pulsar", "ratio");
    // Without guests, `is_there` has said so.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
