//! The demo's producers and consumers.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_client::{
    Client, Consumer, ConsumerOptions, Error, OutgoingMessage, Producer, ProducerOptions, SubType,
};
use weir_types::TopicName;

use super::rounds::{self, Rounds};

/// The number of customers. Their ids start at 0.
pub(super) const CUSTOMERS: u64 = 5000;

/// Returns the message with a given serial number.
type Generator = fn(u64) -> OutgoingMessage;

/// The topic, its messages, and their average number per second.
const PRODUCERS: [(&str, Generator, f64); 3] =
    [("orders", order, 20.0), ("payments", payment, 12.0), ("shipments", shipment, 16.0)];

/// The topic, the subscription, and the seconds that its consumer rests after catching up, which builds a backlog.
const CONSUMERS: [(&str, &str, u64); 7] = [
    ("orders", "express-europe", 0),
    ("orders", "marketing", 0),
    ("orders", "warehouse-us", 0),
    ("orders", "analytics", 60),
    ("payments", "fraud-review", 0),
    ("payments", "ledger", 20),
    ("shipments", "notifications", 0),
];

/// Messages that each topic has before the demo is announced.
const INITIAL_MESSAGES: u64 = 200;

const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

/// A consumer that receives nothing for this long has caught up.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// Starts clients that run until the runtime stops.
pub(super) async fn start(client: &Client) -> anyhow::Result<()> {
    for (topic, subscription, rest) in CONSUMERS {
        let options = ConsumerOptions { sub_type: SubType::Shared, ..ConsumerOptions::default() };
        let consumer = client.subscribe(&[TopicName::new(topic)?.to_string()], subscription, options).await?;
        rounds::repeat(subscription, Duration::from_secs(rest), consumer);
    }
    for (topic, generate, rate) in PRODUCERS {
        let options =
            ProducerOptions { name: Some(format!("{topic}-service")), ..ProducerOptions::default() };
        let producer = client.producer(TopicName::new(topic)?.as_str(), options).await?;
        publish(&producer, (0..INITIAL_MESSAGES).map(generate).collect()).await?;
        let source = Source { producer, generate, rate, start: Instant::now(), sent: INITIAL_MESSAGES };
        rounds::repeat(topic, PUBLISH_INTERVAL, source);
    }
    Ok(())
}

impl Rounds for Consumer {
    async fn run_round(&mut self) -> anyhow::Result<()> {
        let mut result = Ok(());
        // After a lost connection, the consumer reconnects only when its queue is empty, so a failure ends no round.
        while let Some(message) = self.receive_within(IDLE_TIMEOUT).await? {
            result = result.and(self.acknowledge(&message).await);
        }
        Ok(result?)
    }
}

/// A producer with its messages.
struct Source {
    producer: Producer,
    generate: Generator,
    /// The average number of messages per second.
    rate: f64,
    start: Instant,
    sent: u64,
}

impl Rounds for Source {
    async fn run_round(&mut self) -> anyhow::Result<()> {
        // The rate rises and falls, with a different period for each topic.
        let wave = 1.0 + 0.5 * (self.start.elapsed().as_secs_f64() * 2.0 / self.rate).sin();
        let count = (self.rate * wave * PUBLISH_INTERVAL.as_secs_f64()).round() as u64;
        let messages = (self.sent..self.sent + count).map(self.generate).collect();
        self.sent += count;
        Ok(publish(&self.producer, messages).await?)
    }
}

async fn publish(producer: &Producer, messages: Vec<OutgoingMessage>) -> Result<(), Error> {
    let mut receipts = Vec::new();
    for message in messages {
        receipts.push(producer.enqueue(message).await?);
    }
    for receipt in receipts {
        receipt.wait().await?;
    }
    Ok(())
}

fn order(n: u64) -> OutgoingMessage {
    let customer = draw(n, "customer", CUSTOMERS);
    let mut region = pick(customer, "region", &["eu", "eu", "uk", "us", "us", "apac"]);
    let mut payload = json!({
        "customer": { "id": customer, "tier": pick(customer, "tier", &["basic", "plus", "plus", "gold"]) },
        "items": 1 + draw(n, "items", 6),
    });
    // An outdated app has another name for the total. A filter fails on its orders, and they are quarantined.
    let (mut app, mut total) = (pick(n, "app", &["web", "web", "ios", "android"]), "total");
    if n % 600 == 50 || n == 120 {
        (region, app, total) = ("eu", "kiosk-legacy", "sum");
    }
    payload[total] = json!(amount(n));
    message(n, &[("region", region), ("app", app)], payload)
}

pub(super) fn payment(n: u64) -> OutgoingMessage {
    let (amount, risk) = (amount(n), draw(n, "risk", 100));
    let method = pick(n, "method", &["card", "card", "card", "wallet", "transfer", "voucher"]);
    let card = format!("9999{:012}", draw(n, "card", 1_000_000_000_000));
    let payload = json!({ "amount": amount, "currency": "EUR", "method": method, "card": card });
    message(n, &[("method", method), ("amount", &amount.to_string()), ("risk", &risk.to_string())], payload)
}

fn shipment(n: u64) -> OutgoingMessage {
    let payload = json!({
        "status": pick(n, "status", &["packed", "dispatched", "in-transit", "delivered", "delivered", "delayed"]),
        "hub": pick(n, "hub", &["Rotterdam", "Leipzig", "Memphis", "Singapore"]),
    });
    message(n, &[("service", pick(n, "service", &["standard", "standard", "express"]))], payload)
}

fn message(n: u64, properties: &[(&str, &str)], mut payload: Value) -> OutgoingMessage {
    let order = format!("ord-{}", 100_000 + n);
    payload["order"] = json!(order);
    let properties = properties.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    OutgoingMessage { payload: payload.to_string().into(), properties, key: Some(order), event_time: None }
}

/// Returns up to about 1,000, and small amounts more often.
fn amount(n: u64) -> u64 {
    5 + draw(n, "amount", 1000).pow(2) / 1000
}

fn pick(n: u64, field: &str, choices: &[&'static str]) -> &'static str {
    choices[draw(n, field, choices.len() as u64) as usize]
}

/// Returns a number below `bound` that looks random, but is the same in every run.
fn draw(n: u64, field: &str, bound: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((n, field)) % bound
}
