//! Benchmark of the decoded-message cache that the subscriptions of a topic share.
//!
//! Eight filtered subscriptions scan one backlog concurrently, and then eight separate backlogs of the same
//! messages. One message in a hundred passes. A third scenario measures the cost of caching for a sibling
//! subscription whose consumer has stalled and never uses the cache.
//!
//! The scenarios are interleaved. Ratios are medians of the ratios of adjacent rounds.
//!
//! Run with `make bench`.

use std::thread;

use serde_json::json;
use weir_tests::artifacts::{self, Form};
use weir_tests::load::{self, Entries, median};
use weir_tests::process;
use weir_tests::pulsar::{Connection, Fields, Properties, batch_entry, entry, kind};
use weir_tests::weir::{Home, Weir};

const LATE: &str = "demo.LateFlights";

const SUBSCRIPTIONS: usize = 8;
const ROUNDS: usize = 7;

/// Messages per backlog.
const MESSAGES: u64 = 400_000;

/// Messages per batch. One message in each group of this size passes.
const BATCH_SIZE: u64 = 100;

/// Consumes each topic with a new subscription and returns weir's CPU seconds per million evaluations.
fn round(weir: &Weir, topics: &[&String], name: &str) -> f64 {
    let before = process::cpu(weir.pid());
    thread::scope(|scope| {
        for (index, topic) in topics.iter().enumerate() {
            scope.spawn(move || {
                load::consume(weir.pulsar, topic, &format!("{name}{index}"), MESSAGES / BATCH_SIZE, 1)
            });
        }
    });
    (process::cpu(weir.pid()) - before) * 1e6 / (topics.len() as u64 * MESSAGES) as f64
}

/// Returns a consumer that has received one message and grants no further permits.
fn stalled(weir: &Weir, topic: &str, index: usize) -> Connection {
    let mut connection = load::open(weir.pulsar, topic);
    assert_eq!(connection.subscribe(topic, &format!("stalled{index}"), 1, 2).kind, kind::SUCCESS);
    connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 1));
    connection.read_kind(kind::MESSAGE);
    connection
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn main() {
    // If the guests are missing, `read` has already reported it.
    let late = artifacts::read("late-flights", Form::Component);
    let properties = |delay| [("carrier", "UA"), ("origin", "EWR"), ("dest", "IAH"), ("delay", delay)];
    let lists: Vec<_> =
        (1..=BATCH_SIZE).map(|n| properties(if n == BATCH_SIZE { "90" } else { "5" })).collect();
    let messages: Vec<(Properties<'_>, &[u8])> =
        lists.iter().map(|list| (&list[..], &[b'x'; 100][..])).collect();
    let single = messages.iter().map(|(properties, payload)| entry("p", 0, properties, payload)).collect();

    println!("CPU seconds per million evaluations, {SUBSCRIPTIONS} subscriptions\n");
    println!("{:<14}{:>14}{:>12}{:>12}", "", "own topic", "same topic", "stalled");
    for (label, given, per_entry) in
        [("unbatched", single, 1), ("batched", vec![batch_entry("p", 0, &messages)], BATCH_SIZE)]
    {
        let weir = Home::new().set("limits.keep-alive=10m").with_deadline(LATE, "10s").start();
        let _ = weir.register(LATE, &late).ok();
        let topics: Vec<String> =
            (0..SUBSCRIPTIONS).map(|n| format!("persistent://public/default/t{n}")).collect();
        for topic in &topics {
            let binding =
                json!({ "topic": topic, "filters": [{ "class": LATE, "config": { "minutes": 60 } }] });
            let _ = weir.put("/weir/v1/bindings", &binding).ok();
            // This subscription retains the backlog.
            let _ = load::open(weir.pulsar, topic).subscribe(topic, "keeps", 1, 2);
            let _ = load::publish(
                weir.pulsar,
                topic,
                Entries { templates: &given, messages: per_entry, count: MESSAGES / per_entry },
            );
        }
        let separate: Vec<&String> = topics.iter().collect();
        let all = |index| {
            let apart = round(&weir, &separate, &format!("apart{index}-"));
            let together = round(&weir, &[&topics[0]; SUBSCRIPTIONS], &format!("together{index}-"));
            let _siblings: Vec<_> = topics.iter().map(|topic| stalled(&weir, topic, index)).collect();
            [apart, together, round(&weir, &separate, &format!("beside{index}-"))]
        };
        let rounds: Vec<[f64; 3]> = (0..ROUNDS).map(all).collect();
        let [together, with_stalled] =
            [1, 2].map(|index| median(rounds.iter().map(|round| round[index] / round[0])));
        let apart = median(rounds.iter().map(|round| round[0]));
        println!("{label:<14}{apart:>14.3}{together:>11.2}x{with_stalled:>11.2}x");
    }
}
