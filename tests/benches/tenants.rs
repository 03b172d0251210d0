//! Benchmark of the effect of one tenant's filters on another tenant's delivery latency.
//!
//! It measures the publish-to-delivery latency of a filtered topic, alone and beside a greedy tenant. That tenant
//! has many subscriptions with a slow filter, a backlog that they never finish, and a producer that they cannot
//! keep up with. The producer also runs during the baseline, so that only the filters differ.
//!
//! Rounds and baselines alternate, so changes in machine speed affect both. The ratio is the median of the
//! ratios of adjacent rounds. The clients and weir share the machine.
//!
//! Run with `make bench`. Exits with 1 if the target was missed.

use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use weir_tests::artifacts::{self, Form};
use weir_tests::load::{self, Entries, LatencyProbe, median, percentile};
use weir_tests::process;
use weir_tests::pulsar::{Connection, Fields, Properties, batch_entry, kind};
use weir_tests::weir::{Home, Weir};

const QUIET_TOPIC: &str = "persistent://quiet/default/steady";
const QUIET_CLASS: &str = "demo.UrgentWest";
const GREEDY_TOPIC: &str = "persistent://greedy/default/backlog";
const GREEDY_CLASS: &str = "demo.Misbehaving";

/// Makes the greedy filter compute, and then reject the message.
const WORK: Properties<'static> = &[("do", "work")];

const SUBSCRIPTIONS: usize = 32;
const BATCH_SIZE: u64 = 100;
const BACKLOG_BATCHES: u64 = 2000;

const PAIRS: usize = 9;
const ROUND: Duration = Duration::from_secs(4);
/// Time before a round in which the greedy subscriptions start or stop.
const TRANSITION: Duration = Duration::from_secs(2);
const SEND_INTERVAL: Duration = Duration::from_millis(1);
const GREEDY_SEND_INTERVAL: Duration = Duration::from_millis(20);

/// The processors that the greedy filters must occupy for a valid measurement.
const MIN_GREEDY_CPUS: f64 = 0.5;

/// Maximum ratio of the p99 latency beside the greedy tenant to that without it.
const P99_TARGET: f64 = 2.0;

/// The quiet tenant's latency in microseconds, and the processors that weir used.
struct Round {
    p50: f64,
    p99: f64,
    cpus: f64,
}

fn start() -> Weir {
    let weir = Home::new().set("limits.keep-alive=10m").with_deadline(GREEDY_CLASS, "10s").start();
    for (tenant, class, guest) in
        [("quiet", QUIET_CLASS, "urgent-west"), ("greedy", GREEDY_CLASS, "misbehaving")]
    {
        let _ = weir.call("PUT", &format!("/admin/v2/tenants/{tenant}"), b"").ok();
        let _ = weir.call("PUT", &format!("/admin/v2/namespaces/{tenant}/default"), b"").ok();
        let _ = weir.register(class, &artifacts::read(guest, Form::Component)).ok();
    }
    weir.bind(QUIET_TOPIC, "s", QUIET_CLASS, &Value::Null, "withhold");
    for n in 0..SUBSCRIPTIONS {
        weir.bind(GREEDY_TOPIC, &format!("greedy{n}"), GREEDY_CLASS, &Value::Null, "withhold");
    }
    // The subscriptions retain the backlog.
    drop(greedy_consumers(&weir));
    let batch = batch_entry("p", 0, &vec![(WORK, &[b'x'; 10][..]); BATCH_SIZE as usize]);
    let backlog = Entries { templates: &[batch], messages: BATCH_SIZE, count: BACKLOG_BATCHES };
    let _ = load::publish(weir.pulsar, GREEDY_TOPIC, backlog);
    weir
}

/// Connects a consumer to each greedy subscription. The filters run until the connections are dropped.
fn greedy_consumers(weir: &Weir) -> Vec<Connection> {
    let connect = |n| {
        let mut connection = load::open(weir.pulsar, GREEDY_TOPIC);
        assert_eq!(connection.subscribe(GREEDY_TOPIC, &format!("greedy{n}"), 1, 2).kind, kind::SUCCESS);
        connection.send(kind::FLOW, Fields::new().int(1, 1).int(2, 1000));
        connection
    };
    (0..SUBSCRIPTIONS).map(connect).collect()
}

fn round(weir: &Weir, quiet: &mut LatencyProbe, greedy: &mut LatencyProbe) -> Round {
    let properties = [("region", "us-west"), ("priority", "7")];
    thread::scope(|scope| {
        scope.spawn(|| greedy.measure(TRANSITION + ROUND, GREEDY_SEND_INTERVAL, WORK));
        quiet.measure(TRANSITION, SEND_INTERVAL, &properties);
        let before = process::cpu(weir.pid());
        let mut times = quiet.measure(ROUND, SEND_INTERVAL, &properties);
        let cpus = (process::cpu(weir.pid()) - before) / ROUND.as_secs_f64();
        Round { p50: percentile(&mut times, 0.5), p99: percentile(&mut times, 0.99), cpus }
    })
}

#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn measure() -> bool {
    let weir = start();
    let mut quiet = LatencyProbe::new(weir.pulsar, QUIET_TOPIC);
    // This probe is the greedy tenant's producer. Its own subscription has no filter, and starts after the
    // backlog.
    let subscription = "/admin/v2/persistent/greedy/default/backlog/subscription/s";
    let _ = weir.call("PUT", subscription, b"").ok();
    let mut greedy = LatencyProbe::new(weir.pulsar, GREEDY_TOPIC);
    let pair = |_| {
        let alone = round(&weir, &mut quiet, &mut greedy);
        let _consumers = greedy_consumers(&weir);
        [alone, round(&weir, &mut quiet, &mut greedy)]
    };
    let pairs: Vec<[Round; 2]> = (0..PAIRS).map(pair).collect();
    let greedy_cpus = median(pairs.iter().map(|[alone, beside]| beside.cpus - alone.cpus));
    assert!(
        greedy_cpus >= MIN_GREEDY_CPUS,
        "invalid measurement: the greedy filters used {greedy_cpus:.2} CPUs"
    );

    println!("publish-to-delivery latency through a component in microseconds, at 1000 msg/s");
    println!(
        "medians of {PAIRS} pairs of rounds; {SUBSCRIPTIONS} greedy subscriptions used {greedy_cpus:.2} CPUs\n"
    );
    println!("{:<24}{:>10}{:>10}", "", "p50", "p99");
    for (at, name) in ["alone", "beside a greedy tenant"].into_iter().enumerate() {
        let (p50, p99) =
            (median(pairs.iter().map(|pair| pair[at].p50)), median(pairs.iter().map(|pair| pair[at].p99)));
        println!("{name:<24}{p50:>10.0}{p99:>10.0}");
    }
    let ratio = median(pairs.iter().map(|[alone, beside]| beside.p99 / alone.p99));
    let target_met = ratio <= P99_TARGET;
    println!("p99 {ratio:.2}x: target {P99_TARGET}x {}", if target_met { "met" } else { "MISSED" });
    target_met
}

fn main() -> ExitCode {
    if measure() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
