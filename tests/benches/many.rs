//! Scale benchmark with 10,000 topics, 1,000 connections and 5,000 subscriptions, 100 of them filtered.
//!
//! It measures the resources that this load needs, and the publish-to-delivery latency of two quiet topics:
//!
//! - An unfiltered topic: alone, while a neighbour's filter discards a steady flood of messages, and while
//!   the neighbour's filter scans a backlog at full speed.
//! - A filtered topic: alone, and next to an expensive filter that could occupy every filter worker. This is
//!   also measured for a single message after an idle period, during which the neighbour has taken all CPUs.
//!
//! The flood is also written to storage, so other producers wait for the same disk. Rounds with an unfiltered
//! flood show how much of the latency is not caused by the filter.
//!
//! The scenarios are interleaved, so changes in machine speed affect them equally. Ratios are medians of the
//! ratios of adjacent rounds. The clients and weir share the machine and its disk; set `TMPDIR=/dev/shm` to
//! exclude fsync time.
//!
//! Run with `make bench`. Exits with 1 if a target was missed.

#[path = "../tests/embedded/scale/crowd.rs"]
mod crowd;

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::load::{self, LatencyProbe, median, percentile};
use weir_tests::pulsar::{Connection, Fields, Properties, batch_entry, kind};
use weir_tests::weir::{Home, Weir};

use crowd::{Crowd, LATE, TARGET_LOAD};

const QUIET: &str = "persistent://public/default/quiet";
const BUSY: &str = "persistent://public/default/busy";
const FILTERED: &str = "persistent://public/default/judged";
const COSTLY: &str = "demo.Costly";

const UNFILTERED: &str = "persistent://public/default/unfiltered";

const ROUNDS: usize = 9;
const ROUND_DURATION: Duration = Duration::from_secs(2);
const SEND_INTERVAL: Duration = Duration::from_millis(1);

/// Idle period, longer than weir reserves capacity for a topic after its last message.
const IDLE_PERIOD: Duration = Duration::from_millis(1200);

/// Messages per batch. The neighbour receives 50,000 messages per second, batched to keep the producer cheap.
const BATCH: usize = 500;
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum ratio of the p99 latency with the busy filter to that without it.
const P99_TARGET: f64 = 1.5;

/// Maximum resident memory of weir, in MiB.
const MEMORY_TARGET_MIB: u64 = 4096;

/// Publishes to a neighbour topic at a steady rate until `stop` is set. Returns the number of messages.
fn publish(weir: &Weir, topic: &str, stop: &AtomicBool) -> u64 {
    let mut producer = load::open(weir.pulsar, topic);
    assert_eq!(producer.producer(topic, 1, 2).kind, kind::PRODUCER_SUCCESS);
    let early: (Properties<'_>, &[u8]) = (&[("delay", "5")], &[b'x'; 100]);
    let batch = batch_entry("p", 0, &[early; BATCH]);
    let start = Instant::now();
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        assert_eq!(producer.publish(1, sent.into(), &batch).kind, kind::SEND_RECEIPT);
        sent += 1;
        thread::park_timeout((BATCH_INTERVAL * sent).saturating_sub(start.elapsed()));
    }
    u64::from(sent) * BATCH as u64
}

/// Creates the given subscriptions on the neighbour topic, starting at its first message.
fn subscribe(weir: &Weir, subscriptions: &[String]) -> Connection {
    let mut connection = load::open(weir.pulsar, BUSY);
    for (consumer, subscription) in (1..).zip(subscriptions) {
        assert_eq!(connection.subscribe(BUSY, subscription, consumer, consumer).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, consumer).int(2, 1000));
    }
    connection
}

/// Returns the total number of the neighbour's messages filtered out for these subscriptions.
fn rejected(weir: &Weir, subscriptions: &[String]) -> u64 {
    let stats = weir.stats("public/default/busy");
    let of = |name: &String| stats["subscriptions"][name]["filterRejectedMsgCount"].as_u64().unwrap();
    subscriptions.iter().map(of).sum()
}

/// Latency percentiles of one round, in microseconds.
#[derive(Clone, Copy)]
struct Round {
    p50: f64,
    p99: f64,
}

fn median_of(rounds: &[Round], part: fn(&Round) -> f64) -> f64 {
    median(rounds.iter().map(part))
}

/// Returns the median of the ratios of adjacent rounds.
fn ratio(rounds: &[Round], baseline: &[Round], part: fn(&Round) -> f64) -> f64 {
    median(rounds.iter().zip(baseline).map(|(this, that)| part(this) / part(that)))
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() -> bool {
    let late = artifacts::read("late-flights", Form::Component);
    // The neighbour's consumers receive nothing; a long keep-alive interval avoids pinging them.
    let weir = Home::new()
        .set("limits.keep-alive=10m")
        .with_deadline(LATE, "10s")
        .with_deadline(COSTLY, "10s")
        .start();
    let _ = weir.register(LATE, &late).ok();
    let empty = weir.resident() >> 20;
    let start = Instant::now();
    let mut crowd = Crowd::gather(&weir, TARGET_LOAD);
    let (setup_time, idle) = (start.elapsed(), weir.resident() >> 20);
    let start = Instant::now();
    crowd.exchange();
    let exchange_time = start.elapsed();
    assert_eq!(weir.metric("weir_delivered_messages_total"), TARGET_LOAD.deliveries() as u64);
    println!("{TARGET_LOAD:?}");
    println!(
        "seconds: {:.1} to connect all clients, {:.1} to exchange messages on all topics",
        setup_time.as_secs_f64(),
        exchange_time.as_secs_f64()
    );

    let binding = json!({ "topic": BUSY, "filters": [{ "class": LATE, "config": { "minutes": 60 } }] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let _first = subscribe(&weir, &["s".to_owned()]);
    let _ = weir.register(COSTLY, &artifacts::costly(COSTLY)).ok();
    weir.bind(FILTERED, "s", LATE, &json!({ "minutes": 60 }), "withhold");
    let (mut quiet, mut filtered) =
        (LatencyProbe::new(weir.pulsar, QUIET), LatencyProbe::new(weir.pulsar, FILTERED));
    let round_of = |ends: &mut LatencyProbe, time, properties: &[(&str, &str)]| {
        let mut times = ends.measure(time, SEND_INTERVAL, properties);
        Round { p50: percentile(&mut times, 0.5), p99: percentile(&mut times, 0.99) }
    };
    let mut round = || round_of(&mut quiet, ROUND_DURATION, &[]);
    // Measures a steady stream, then a single message after an idle period.
    let mut filtered_rounds = || {
        let steady = round_of(&mut filtered, ROUND_DURATION, &[("delay", "90")]);
        #[expect(clippy::disallowed_methods, reason = "latency is measured after an idle period")]
        thread::sleep(IDLE_PERIOD);
        (steady, round_of(&mut filtered, SEND_INTERVAL, &[("delay", "90")]))
    };
    // Warm-up round.
    round();
    filtered_rounds();
    let [mut alone, mut stored, mut flood, mut backlog] = [const { Vec::new() }; 4];
    let [mut filtered_alone, mut costly] = [const { (Vec::new(), Vec::new()) }; 2];
    let (mut flooded, mut costly_rates) = (0, Vec::new());
    for n in 0..ROUNDS {
        alone.push(round());
        let mut with_flood = |topic, rounds: &mut Vec<Round>| {
            let stop = AtomicBool::new(false);
            thread::scope(|scope| {
                let flooding = scope.spawn(|| publish(&weir, topic, &stop));
                rounds.push(round());
                stop.store(true, Ordering::Relaxed);
                flooding.join().expect("the flood is published")
            })
        };
        with_flood(UNFILTERED, &mut stored);
        flooded += with_flood(BUSY, &mut flood);
        // These subscriptions keep scanning for as long as their connection is open.
        let names = [1, 2, 3, 4].map(|k| format!("again-{n}-{k}"));
        let scanners = subscribe(&weir, &names);
        backlog.push(round());
        assert_eq!(rejected(&weir, &names), 4 * flooded, "the backlog scans should be complete");
        drop(scanners);
        filtered_alone.extend([filtered_rounds()]);
        let names = [1, 2, 3, 4].map(|k| format!("costly-{n}-{k}"));
        names.iter().for_each(|name| weir.bind(BUSY, name, COSTLY, &Value::Null, "withhold"));
        let scanners = subscribe(&weir, &names);
        costly.extend([filtered_rounds()]);
        let filtered = rejected(&weir, &names);
        assert!(filtered > 0, "invalid measurement: the expensive filter evaluated no messages");
        // The backlog grows with each round.
        assert!(
            filtered < 4 * flooded || n < ROUNDS / 2,
            "invalid measurement: the expensive filter finished its backlog"
        );
        costly_rates.push(filtered as f64 / (ROUND_DURATION + IDLE_PERIOD).as_secs_f64());
        drop(scanners);
        // An uncounted round lets their pending evaluations finish.
        round();
    }
    let left = weir.backlog("public/default/busy", "s");
    let peak = weir.peak_resident() >> 20;
    println!(
        "resident MiB: {empty} at start, {idle} with all clients, {peak} peak; target {MEMORY_TARGET_MIB}\n"
    );

    println!("publish-to-delivery latency of a quiet topic in microseconds, at 1000 msg/s, while a");
    println!("neighbour's filter discards a flood ({flooded} messages, {left} left) or a backlog");
    println!("the expensive filter evaluates {:.0} msg/s meanwhile", median(costly_rates));
    println!("medians of {ROUNDS} rounds each; ratios are to the preceding round without load\n");
    println!("{:<20}{:>10}{:>10}", "", "p50", "p99");
    let mut all_met = peak <= MEMORY_TARGET_MIB;
    for (name, rounds, alone, has_target) in [
        ("alone", &alone, &alone, false),
        ("flood, unfiltered", &stored, &alone, false),
        ("flood", &flood, &alone, true),
        ("backlog", &backlog, &alone, true),
        ("filtered, alone", &filtered_alone.0, &filtered_alone.0, false),
        ("filtered, expensive", &costly.0, &filtered_alone.0, true),
        ("single, alone", &filtered_alone.1, &filtered_alone.1, false),
        ("single, expensive", &costly.1, &filtered_alone.1, true),
    ] {
        let (p50, p99) = (median_of(rounds, |round| round.p50), median_of(rounds, |round| round.p99));
        print!("{name:<20}{p50:>10.0}{p99:>10.0}");
        let p99 = ratio(rounds, alone, |round| round.p99);
        print!("{:>9.2}x{p99:>9.2}x", ratio(rounds, alone, |round| round.p50));
        if has_target {
            print!("  target {P99_TARGET}x {}", if p99 <= P99_TARGET { "met" } else { "MISSED" });
            all_met &= p99 <= P99_TARGET;
        }
        println!();
    }
    all_met
}

fn main() -> ExitCode {
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
