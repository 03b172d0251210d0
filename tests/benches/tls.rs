//! Batched publish and consume rates with TLS, relative to a plain connection to the same server.
//!
//! The client is `weir-client` with its default batches, on one thread, so the rates include its own encryption.
//! The server's CPU time shows the server's share. Rounds alternate which connection goes first, and the first
//! round is not counted. Ratios are medians of the per-round ratios.
//!
//! Run with `make bench`. Prints all results, then exits with 1 if a target was missed.

use std::collections::VecDeque;
use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

use bytes::Bytes;
use weir_client::{
    Client, ClientOptions, ConsumerOptions, InitialPosition, OutgoingMessage, ProducerOptions, Receipt,
    Security,
};
use weir_tests::load::median;
use weir_tests::process;
use weir_tests::security::{SUPERUSER, Secrets};
use weir_tests::weir::{Home, Weir};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ROUNDS: usize = 7;

/// The size of a message in bytes, and the number of messages in a round.
const WORKLOADS: [(usize, u32); 2] = [(100, 300_000), (1024, 100_000)];

/// Messages that are enqueued before the oldest receipt is awaited.
const WINDOW: usize = 2000;

/// Messages for each cumulative acknowledgement.
const ACK_INTERVAL: u32 = 1000;

/// The lowest acceptable rate with TLS, relative to the plain one.
const TARGET: f64 = 0.8;

/// The seconds that one phase took.
#[derive(Clone, Copy)]
struct Cost {
    elapsed: f64,
    server_cpu: f64,
}

async fn cost(weir: &Weir, phase: impl Future<Output = Result<()>>) -> Result<Cost> {
    let (start, cpu) = (Instant::now(), process::cpu(weir.pid()));
    phase.await?;
    Ok(Cost { elapsed: start.elapsed().as_secs_f64(), server_cpu: process::cpu(weir.pid()) - cpu })
}

async fn publish(client: &Client, topic: &str, (size, count): (usize, u32)) -> Result<()> {
    let producer = client.producer(topic, ProducerOptions::default()).await?;
    let (payload, mut receipts) = (Bytes::from(vec![b'x'; size]), VecDeque::<Receipt>::new());
    for _ in 0..count {
        receipts.push_back(producer.enqueue(OutgoingMessage::new(payload.clone())).await?);
        if receipts.len() > WINDOW
            && let Some(oldest) = receipts.pop_front()
        {
            oldest.wait().await?;
        }
    }
    for receipt in receipts {
        receipt.wait().await?;
    }
    Ok(producer.close().await?)
}

/// Publishes to a new topic and consumes it. Returns the cost of both phases.
async fn run(weir: &Weir, client: &Client, topic: &str, workload: (usize, u32)) -> Result<[Cost; 2]> {
    let options =
        ConsumerOptions { initial_position: InitialPosition::Earliest, ..ConsumerOptions::default() };
    let topics = [topic.to_owned()];
    // The subscription retains the messages.
    client.subscribe(&topics, "s", options.clone()).await?.close().await?;
    let consume = async {
        let mut consumer = client.subscribe(&topics, "s", options).await?;
        for number in 1..=workload.1 {
            let message = consumer.receive().await?;
            if number % ACK_INTERVAL == 0 {
                consumer.acknowledge_cumulative(&message).await?;
            }
        }
        Ok(consumer.close().await?)
    };
    let costs = [cost(weir, publish(client, topic, workload)).await?, cost(weir, consume).await?];
    let _ = weir.call("DELETE", &format!("/admin/v2/persistent/public/default/{topic}?force=true"), b"").ok();
    Ok(costs)
}

/// Prints one row from the plain and TLS cost of each round, and returns whether the target is met.
#[expect(clippy::print_stdout, reason = "benchmarks print their results")]
fn report(name: &str, count: u32, rounds: &[[Cost; 2]]) -> bool {
    let rate = |side: usize| median(rounds.iter().map(|round| f64::from(count) / round[side].elapsed));
    let cpu = |side: usize| rounds.iter().map(|round| round[side].server_cpu).sum::<f64>();
    let ratio = median(rounds.iter().map(|[plain, tls]| plain.elapsed / tls.elapsed));
    println!(
        "{name:<20}plain {:>9.0}/s  TLS {:>9.0}/s  server CPU {:.2}x  rate {ratio:.2}x  target {TARGET}x {}",
        rate(0),
        rate(1),
        cpu(1) / cpu(0),
        if ratio >= TARGET { "met" } else { "MISSED" }
    );
    ratio >= TARGET
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode> {
    let secrets = Secrets::new();
    let weir = secrets.secure(Home::new()).start();
    let authority = std::fs::read(secrets.path("ca.pem"))?;
    let security = Security::default().authorities(authority)?.token(secrets.token(SUPERUSER));
    let connect =
        async |url: String| Client::connect_with(&url, ClientOptions::default(), security.clone()).await;
    let clients = [connect(weir.service_url()).await?, connect(weir.tls_url("pulsar+ssl")).await?];
    let mut is_met = true;
    for workload @ (size, count) in WORKLOADS {
        let mut rounds = Vec::new();
        for round in 0..=ROUNDS {
            let mut sides = Vec::new();
            for side in [round % 2, 1 - round % 2] {
                sides.push(run(&weir, &clients[side], &format!("t-{size}-{round}-{side}"), workload).await?);
            }
            sides.rotate_left(round % 2);
            rounds.push(sides);
        }
        for (phase, name) in ["publish", "consume"].into_iter().enumerate() {
            let costs: Vec<_> = rounds[1..].iter().map(|sides| [sides[0][phase], sides[1][phase]]).collect();
            is_met &= report(&format!("{name}, {size} B"), count, &costs);
        }
    }
    Ok(if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
