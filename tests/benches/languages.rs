//! Server CPU time per message for the same condition in Rust, Python, TypeScript, Java, Go and CEL.
//!
//! All filters scan one backlog in turn, with optimised code, and accept a tenth of it. The time covers the whole
//! server: reading, filtering, delivery and acknowledgement. This is done for batches of small and of large
//! orders. Ratios are medians of the per-round ratios.
//!
//! Run with `make bench`. `WEIR_BIN` selects another binary, and `WEIR_BENCH_MESSAGES` the number of small orders.
//! Prints all results, then exits with 1 if a target was missed.

use std::error::Error;
use std::process::ExitCode;

use serde_json::{Value, json};
use weir_client::{Client, ClientOptions, ConsumerOptions, InitialPosition};
use weir_tests::load::{self, Entries, median};
use weir_tests::projects::{Project, succeeded};
use weir_tests::pulsar::batch_entry;
use weir_tests::weir::{Home, Weir};
use weir_tests::{process, wait};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ROUNDS: usize = 5;
const DEFAULT_MESSAGES: u64 = 500_000;
const PAYLOAD_LENS: [usize; 2] = [600, 4096];

/// The number of distinct messages, which is also the size of a batch.
const CYCLE: u64 = 100;

/// Received messages for each cumulative acknowledgement.
const ACK_INTERVAL: u64 = 1000;

const ON_FIELDS: &str = r#"payload.priority > 7 && payload.region == "eu""#;
const ON_LIST: &str =
    r#"payload.items.all(item, item.price < 500) && payload.priority > 7 && payload.region == "eu""#;

enum Source {
    /// The language and directory in `tests/sdk`.
    Guest(&'static str, &'static str),
    Expression(&'static str),
}

struct Filter {
    label: &'static str,
    class: &'static str,
    source: Source,
    /// The index of the baseline, and the highest acceptable ratio to it for each payload length.
    target: Option<(usize, [f64; 2])>,
}

const FILTERS: [Filter; 11] = [
    Filter {
        label: "Rust, properties",
        class: "bench.Rust",
        source: Source::Guest("rust", "bench"),
        target: None,
    },
    Filter {
        label: "Python, properties",
        class: "bench.Python",
        source: Source::Guest("python", "bench"),
        target: Some((0, [3.0; 2])),
    },
    Filter {
        label: "TypeScript, properties",
        class: "bench.TypeScript",
        source: Source::Guest("typescript", "bench"),
        target: Some((0, [3.0; 2])),
    },
    Filter {
        label: "weir.Cel, JSON",
        class: "weir.Cel",
        source: Source::Expression(ON_FIELDS),
        target: None,
    },
    Filter {
        label: "Rust, JSON",
        class: "bench.RustJson",
        source: Source::Guest("rust", "bench-json"),
        target: Some((3, [2.5, 1.5])),
    },
    Filter {
        label: "Java, JSON",
        class: "bench.JavaJson",
        source: Source::Guest("java", "bench-json"),
        target: Some((3, [2.5, 1.5])),
    },
    Filter {
        label: "Go, JSON",
        class: "bench.GoJson",
        source: Source::Guest("go", "bench-json"),
        target: Some((3, [2.5, 1.5])),
    },
    Filter {
        label: "Python, JSON",
        class: "bench.PythonJson",
        source: Source::Guest("python", "bench-json"),
        target: Some((3, [5.0, 3.0])),
    },
    Filter {
        label: "TypeScript, JSON",
        class: "bench.TypeScriptJson",
        source: Source::Guest("typescript", "bench-json"),
        target: Some((3, [2.5, 3.0])),
    },
    Filter {
        label: "weir.Cel, a list",
        class: "weir.Cel",
        source: Source::Expression(ON_LIST),
        target: None,
    },
    Filter {
        label: "Python, a list",
        class: "bench.PythonList",
        source: Source::Guest("python", "bench-list"),
        target: Some((9, [4.0; 2])),
    },
];

/// Returns the properties and payload of a message. The last two of every twenty pass.
fn order(n: usize, len: usize) -> ([(&'static str, &'static str); 2], Vec<u8>) {
    let (priority, region) = (&"0123456789"[n % 10..][..1], ["us", "eu"][n / 10 % 2]);
    let item =
        |line| json!({ "sku": format!("s-{:05}", n * 97 + line), "quantity": line % 9, "price": 19.95 });
    let items = Value::from_iter((0..(len - 100) / 50).map(item));
    let start = format!(
        r#"{{"id":{n},"customer":"c-{n:06}","priority":{priority},"items":{items},"region":"{region}","note":""#
    );
    let payload = format!("{start:x<width$}\"}}", width = len - 2);
    ([("priority", priority), ("region", region)], payload.into_bytes())
}

fn publish(weir: &Weir, topic: &str, count: u64, len: usize) {
    let orders = Vec::from_iter((0..CYCLE as usize).map(|n| order(n, len)));
    let messages = Vec::from_iter(orders.iter().map(|(properties, payload)| (&properties[..], &payload[..])));
    let entries =
        Entries { templates: &[batch_entry("p", 0, &messages)], messages: CYCLE, count: count / CYCLE };
    let _elapsed = load::publish(weir.pulsar, topic, entries);
}

/// Subscribes from the start and receives `count` messages, all of which must satisfy the condition.
async fn consume(weir: &Weir, topic: &str, subscription: &str, count: u64, len: usize) -> Result<()> {
    let client = Client::connect(&weir.service_url(), ClientOptions::default()).await?;
    let options =
        ConsumerOptions { initial_position: InitialPosition::Earliest, ..ConsumerOptions::default() };
    let mut consumer = client.subscribe(&[topic.to_owned()], subscription, options).await?;
    let passing = Vec::from_iter((0..CYCLE as usize).filter(|n| n % 20 >= 18).map(|n| order(n, len).1));
    for (number, expected) in (1..=count).zip(passing.iter().cycle()) {
        let message = tokio::time::timeout(wait::TEST_TIMEOUT, consumer.receive()).await??;
        assert_eq!(message.payload, expected[..], "{subscription} received the wrong message");
        if number % ACK_INTERVAL == 0 {
            consumer.acknowledge_cumulative(&message).await?;
        }
    }
    Ok(consumer.close().await?)
}

/// Returns each filter's CPU time in each round, in microseconds per message.
async fn measure(weir: &Weir, count: u64, len: usize) -> Result<Vec<Vec<f64>>> {
    let topic = format!("persistent://public/default/orders-{len}");
    consume(weir, &topic, "retains-the-backlog", 0, len).await?;
    publish(weir, &topic, count, len);
    // An unmeasured scan fills the caches, and lets the store finish its background work.
    let _elapsed = load::consume(weir.pulsar, &topic, "warm-up", count / CYCLE, CYCLE);

    let mut costs = vec![Vec::new(); FILTERS.len()];
    for round in 0..ROUNDS {
        for (index, (filter, costs)) in FILTERS.iter().zip(&mut costs).enumerate() {
            let subscription = format!("{index}-{round}");
            let config = match filter.source {
                Source::Guest(..) => json!({}),
                Source::Expression(expression) => json!({ "expression": expression }),
            };
            weir.bind(&topic, &subscription, filter.class, &config, "withhold");
            let before = process::cpu(weir.pid());
            consume(weir, &topic, &subscription, count / 10, len).await?;
            costs.push((process::cpu(weir.pid()) - before) * 1e6 / count as f64);
        }
    }
    Ok(costs)
}

/// Prints the results for one backlog, and returns whether all targets are met.
#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn report(count: u64, size: usize, costs: &[Vec<f64>]) -> bool {
    println!("\nserver CPU per message; {count} messages of {} bytes, {CYCLE} per entry", PAYLOAD_LENS[size]);
    let mut all_met = true;
    for (filter, own) in FILTERS.iter().zip(costs) {
        print!("{:<24}{:>6.2} µs", filter.label, median(own.iter().copied()));
        if let Some((baseline, targets)) = filter.target {
            let (label, target) = (FILTERS[baseline].label, targets[size]);
            let ratio = median(own.iter().zip(&costs[baseline]).map(|(own, baseline)| own / baseline));
            print!(
                "{ratio:>7.2}x {label:<18}target {target}x {}",
                if ratio <= target { "met" } else { "MISSED" }
            );
            all_met &= ratio <= target;
        }
        println!();
    }
    all_met
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode> {
    let count = std::env::var("WEIR_BENCH_MESSAGES").map_or(Ok(DEFAULT_MESSAGES), |text| text.parse())?;
    let weir = Home::new().set("plugins.tiered-compilation=false").start();
    for filter in &FILTERS {
        let Source::Guest(language, guest) = filter.source else { continue };
        let project = Project::guest(language, guest);
        succeeded(&weir.command(&["extension", "register", &project.artifact("wasm")]));
    }
    let mut all_met = true;
    for (size, len) in PAYLOAD_LENS.into_iter().enumerate() {
        let count = (count * PAYLOAD_LENS[0] as u64 / len as u64).next_multiple_of(CYCLE);
        all_met &= report(count, size, &measure(&weir, count, len).await?);
    }
    Ok(if all_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
