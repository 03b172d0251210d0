//! Ten thousand topics, a thousand connections and five thousand subscriptions, a hundred of them filtered: what they
//! take, and how long a message of a quiet topic is under way among them: alone, beside a neighbour whose filter rejects
//! all of a steady flood, and beside one whose filter goes through a backlog as fast as it can. And the same of a quiet topic
//! that has a filter itself, beside a costly one that would keep every judging thread busy; also of one message after a silence,
//! in which the neighbour has taken all processors.
//!
//! A flood is stored, too, and whoever publishes beside it waits for the same disk: rounds beside the same flood with nobody
//! to filter for tell how much is not the filter's.
//!
//! Rounds of all follow each other, so that a machine that changes its speed changes it for all; ratios are
//! medians of the ratios of neighbouring rounds. All clients and weir share the machine, and its disk: `TMPDIR=/dev/shm`
//! leaves out what fsyncs take.
//!
//! Run by `make bench`; exits with 1 when a bar is not held.

#![expect(clippy::unwrap_used, reason = "shares the crowd with a test")]

#[path = "../tests/it/many/crowd.rs"]
mod crowd;

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_tests::artifacts::{self, Form};
use weir_tests::load::{self, Ends, median, percentile};
use weir_tests::pulsar::{Connection, Fields, Properties, batch_entry, kind};
use weir_tests::weir::{Home, Weir};

use crowd::{Crowd, LATE, NUMBERS};

const QUIET: &str = "persistent://public/default/quiet";
const BUSY: &str = "persistent://public/default/busy";
const JUDGED: &str = "persistent://public/default/judged";
const COSTLY: &str = "demo.Costly";

const UNFILTERED: &str = "persistent://public/default/unfiltered";

const ROUNDS: usize = 9;
const ROUND: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(1);

/// Longer than weir keeps room for a topic after its last message.
const SILENCE: Duration = Duration::from_millis(1200);

/// What the neighbour gets: 50,000 messages a second, in batches, so that its publisher costs next to nothing.
const BATCH: usize = 500;
const BATCH_PAUSE: Duration = Duration::from_millis(10);

/// The 99th percentile beside the busy filter, over that without.
const BAR: f64 = 1.5;

/// What weir may hold, in MiB.
const MEMORY: u64 = 4096;

/// Publishes to a neighbour at a steady pace until `stop`; how many messages.
fn publish(weir: &Weir, topic: &str, stop: &AtomicBool) -> u64 {
    let mut producer = load::open(weir.pulsar, topic);
    assert_eq!(producer.producer(topic, 1, 2).kind, kind::PRODUCER_SUCCESS);
    let early: (Properties<'_>, &[u8]) = (&[("delay", "5")], &[b'x'; 100]);
    let batch = batch_entry("p", 0, &[early; BATCH]);
    let begun = Instant::now();
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        assert_eq!(producer.publish(1, sent.into(), &batch).kind, kind::SEND_RECEIPT);
        sent += 1;
        thread::park_timeout((BATCH_PAUSE * sent).saturating_sub(begun.elapsed()));
    }
    u64::from(sent) * BATCH as u64
}

/// Subscribes to the neighbour from its first message on, by each of these names.
fn subscribe(weir: &Weir, subscriptions: &[String]) -> Connection {
    let mut connection = load::open(weir.pulsar, BUSY);
    for (consumer, subscription) in (1..).zip(subscriptions) {
        assert_eq!(connection.subscribe(BUSY, subscription, consumer, consumer).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, consumer).int(2, 1000));
    }
    connection
}

/// How many of the neighbour's messages were rejected for these subscriptions together.
fn rejected(weir: &Weir, subscriptions: &[String]) -> u64 {
    let stats = weir.stats("public/default/busy");
    let of = |name: &String| stats["subscriptions"][name]["filterRejectedMsgCount"].as_u64().unwrap();
    subscriptions.iter().map(of).sum()
}

/// Percentiles of a round, in microseconds.
#[derive(Clone, Copy)]
struct Round {
    middle: f64,
    tail: f64,
}

fn median_of(rounds: &[Round], part: fn(&Round) -> f64) -> f64 {
    median(rounds.iter().map(part))
}

/// The median of the ratios of neighbours.
fn ratio(these: &[Round], those: &[Round], part: fn(&Round) -> f64) -> f64 {
    median(these.iter().zip(those).map(|(this, that)| part(this) / part(that)))
}

#[expect(clippy::print_stdout, reason = "a benchmark's table is what it is run for")]
fn measure() -> Option<bool> {
    let late = artifacts::read("late-flights", Form::Component)?;
    // The neighbour's consumers get nothing, and are not asked whether they are still there.
    let weir = Home::new().set("limits.keep-alive=10m").patient_with(LATE).patient_with(COSTLY).start();
    let _ = weir.register(LATE, &late).ok();
    let empty = weir.resident() >> 20;
    let begun = Instant::now();
    let mut crowd = Crowd::gather(&weir, NUMBERS);
    let (gathered, idle) = (begun.elapsed(), weir.resident() >> 20);
    let begun = Instant::now();
    crowd.exchange();
    let exchanged = begun.elapsed();
    assert_eq!(weir.metric("weir_delivered_messages_total"), NUMBERS.deliveries() as u64);
    println!("{NUMBERS:?}");
    println!(
        "seconds: {:.1} until all were there, {:.1} for messages to and from all",
        gathered.as_secs_f64(),
        exchanged.as_secs_f64()
    );

    let binding = json!({ "topic": BUSY, "filters": [{ "class": LATE, "config": { "minutes": 60 } }] });
    let _ = weir.put("/weir/v1/bindings", &binding).ok();
    let _first = subscribe(&weir, &["s".to_owned()]);
    let _ = weir.register(COSTLY, &artifacts::costly(COSTLY)).ok();
    weir.bind(JUDGED, "s", LATE, &json!({ "minutes": 60 }), "withhold");
    let (mut quiet, mut judged) = (Ends::new(weir.pulsar, QUIET), Ends::new(weir.pulsar, JUDGED));
    let round_of = |ends: &mut Ends, time, properties: &[(&str, &str)]| {
        let mut times = ends.times(time, PAUSE, properties);
        Round { middle: percentile(&mut times, 0.5), tail: percentile(&mut times, 0.99) }
    };
    let mut round = || round_of(&mut quiet, ROUND, &[]);
    // Of a steady stream, and of one message after it.
    let mut judged_rounds = || {
        let steady = round_of(&mut judged, ROUND, &[("delay", "90")]);
        #[expect(clippy::disallowed_methods, reason = "the silence is what is measured after")]
        thread::sleep(SILENCE);
        (steady, round_of(&mut judged, PAUSE, &[("delay", "90")]))
    };
    // The first round meets cold caches.
    round();
    judged_rounds();
    let [mut alone, mut stored, mut flood, mut backlog] = [const { Vec::new() }; 4];
    let [mut judged_alone, mut costly] = [const { (Vec::new(), Vec::new()) }; 2];
    let (mut flooded, mut costly_rates) = (0, Vec::new());
    for n in 0..ROUNDS {
        alone.push(round());
        let mut beside = |topic, rounds: &mut Vec<Round>| {
            let stop = AtomicBool::new(false);
            thread::scope(|scope| {
                let flooding = scope.spawn(|| publish(&weir, topic, &stop));
                rounds.push(round());
                stop.store(true, Ordering::Relaxed);
                flooding.join().expect("the neighbour is served")
            })
        };
        beside(UNFILTERED, &mut stored);
        flooded += beside(BUSY, &mut flood);
        // They go on where they are as long as their connection is there.
        let names = [1, 2, 3, 4].map(|k| format!("again-{n}-{k}"));
        let again = subscribe(&weir, &names);
        backlog.push(round());
        assert_eq!(rejected(&weir, &names), 4 * flooded, "they are through");
        drop(again);
        judged_alone.extend([judged_rounds()]);
        let names = [1, 2, 3, 4].map(|k| format!("costly-{n}-{k}"));
        names.iter().for_each(|name| weir.bind(BUSY, name, COSTLY, &Value::Null, "withhold"));
        let again = subscribe(&weir, &names);
        costly.extend([judged_rounds()]);
        let judged = rejected(&weir, &names);
        assert!(judged > 0, "not measured: the costly filter has judged nothing");
        // The backlog grows with each round.
        assert!(judged < 4 * flooded || n < ROUNDS / 2, "not measured: the costly filter is through");
        costly_rates.push(judged as f64 / (ROUND + SILENCE).as_secs_f64());
        drop(again);
        // What is under way of them ends meanwhile.
        round();
    }
    let left = weir.backlog("public/default/busy", "s");
    let held = weir.most_resident() >> 20;
    println!("MiB resident: {empty} before, {idle} when all were there, {held} at most; bar {MEMORY}\n");

    println!("from publishing to delivery on a quiet topic, microseconds at 1000 messages a second, while a");
    println!("neighbour's filter rejects all of a flood ({flooded} messages, {left} left), or of a backlog");
    println!("the costly filter judges {:.0} messages a second meanwhile", median(costly_rates));
    println!("{ROUNDS} rounds of each, medians; ratios to the round alone before\n");
    println!("{:<20}{:>10}{:>10}", "", "p50", "p99");
    let mut is_held = held <= MEMORY;
    for (name, rounds, alone, has_bar) in [
        ("alone", &alone, &alone, false),
        ("flood, only stored", &stored, &alone, false),
        ("flood", &flood, &alone, true),
        ("backlog", &backlog, &alone, true),
        ("judged, alone", &judged_alone.0, &judged_alone.0, false),
        ("judged, costly one", &costly.0, &judged_alone.0, true),
        ("one message, alone", &judged_alone.1, &judged_alone.1, false),
        ("one, costly one", &costly.1, &judged_alone.1, true),
    ] {
        let (middle, tail) = (median_of(rounds, |round| round.middle), median_of(rounds, |round| round.tail));
        print!("{name:<20}{middle:>10.0}{tail:>10.0}");
        let tail = ratio(rounds, alone, |round| round.tail);
        print!("{:>9.2}x{tail:>9.2}x", ratio(rounds, alone, |round| round.middle));
        if has_bar {
            print!("  bar {BAR}x {}", if tail <= BAR { "held" } else { "NOT HELD" });
            is_held &= tail <= BAR;
        }
        println!();
    }
    Some(is_held)
}

fn main() -> ExitCode {
    // Without guests, `is_there` has said so.
    if measure() == Some(false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
