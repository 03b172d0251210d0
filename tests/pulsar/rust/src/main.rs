//! Test driver for the stock Rust client. `tests/src/stock.rs` documents its line protocol.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{FutureExt as _, TryStreamExt as _};
use pulsar::compression::Compression;
use pulsar::consumer::{DeadLetterPolicy, InitialPosition, Message};
use pulsar::message::proto::command_subscribe::SubType;
use pulsar::message::proto::{Schema, schema};
use pulsar::producer::{self, SendFuture};
use pulsar::reader::Reader;
use pulsar::{Consumer, ConsumerOptions, Producer, ProducerOptions, Pulsar, TokioExecutor};
use regex::Regex;

type Fields = HashMap<String, String>;
type Response = Result<String, Box<dyn Error>>;

/// Open producers, consumers and readers, by the names that the test assigned.
struct Client {
    pulsar: Pulsar<TokioExecutor>,
    producers: HashMap<String, Producer<TokioExecutor>>,
    consumers: HashMap<String, Consumer<Vec<u8>, TokioExecutor>>,
    readers: HashMap<String, Reader<Vec<u8>, TokioExecutor>>,
    received: HashMap<String, Message<Vec<u8>>>,
    sent: Vec<SendFuture>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).ok_or("missing service URL argument")?;
    let mut client = Client {
        pulsar: Pulsar::builder(url, TokioExecutor).build().await?,
        producers: HashMap::new(),
        consumers: HashMap::new(),
        readers: HashMap::new(),
        received: HashMap::new(),
        sent: Vec::new(),
    };
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut words = line.split('\t');
        let verb = words.next().unwrap_or_default();
        let fields = words.filter_map(|word| word.split_once('='));
        let (properties, arguments): (Fields, Fields) = fields
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .partition(|(name, _)| name.starts_with('.'));
        let properties = properties.into_iter().map(|(name, value)| (name[1..].to_owned(), value)).collect();
        match client.execute(verb, &arguments, properties).await {
            Ok(response) => println!("{response}"),
            Err(error) => {
                println!("error\t{}", error.to_string().split_whitespace().collect::<Vec<_>>().join(" "))
            }
        }
    }
    Ok(())
}

impl Client {
    async fn execute(&mut self, verb: &str, arguments: &Fields, properties: Fields) -> Response {
        let name = arguments["as"].as_str();
        match verb {
            "produce" => return self.produce(arguments).await,
            "send" => {
                let mut message = producer::Message {
                    payload: arguments["payload"].clone().into_bytes(),
                    properties,
                    partition_key: arguments.get("key").cloned(),
                    ..Default::default()
                };
                if let Some(delay) = arguments.get("delay") {
                    let due = SystemTime::now() + Duration::from_millis(delay.parse()?);
                    message.deliver_at_time = Some(due.duration_since(UNIX_EPOCH)?.as_millis().try_into()?);
                }
                let receipt = self.producer(name)?.send_non_blocking(message).await?;
                self.sent.push(receipt);
            }
            "flush" => {
                let producer = self.producer(name)?;
                if producer.options().batch_size.is_some() {
                    producer.send_batch().await?;
                }
                for receipt in std::mem::take(&mut self.sent) {
                    receipt.await?;
                }
            }
            "consume" => return self.consume(arguments, properties).await,
            "read" => {
                let options = ConsumerOptions::default()
                    .durable(false)
                    .with_initial_position(InitialPosition::Earliest);
                let reader = self.pulsar.reader().with_topic(&arguments["topic"]).with_options(options);
                self.readers.insert(name.to_owned(), reader.into_reader().await?);
            }
            "receive" => {
                return self.receive(name, Duration::from_millis(arguments["within"].parse()?)).await;
            }
            "acknowledge" | "acknowledge-up-to" | "refuse" => {
                let message =
                    self.received.get(&arguments["payload"]).ok_or("the message was not received")?;
                let consumer = self.consumers.get_mut(name).ok_or("no such consumer")?;
                match verb {
                    "acknowledge" => consumer.ack(message).await?,
                    "refuse" => consumer.nack(message).await?,
                    _ => consumer.cumulative_ack(message).await?,
                }
            }
            "rewind" => {
                let client = self.pulsar.clone();
                let consumer = self.consumers.get_mut(name).ok_or("no such consumer")?;
                consumer.seek(None, None, Some(0), client).await?;
            }
            "close" => {
                if let Some(mut producer) = self.producers.remove(name) {
                    producer.close().await?;
                } else if let Some(mut consumer) = self.consumers.remove(name) {
                    consumer.close().await?;
                } else {
                    self.readers.remove(name);
                }
            }
            // This client has neither `hasMessageAvailable` on readers nor transactions.
            _ => return Ok("unable".to_owned()),
        }
        Ok("ok".to_owned())
    }

    fn producer(&mut self, name: &str) -> Result<&mut Producer<TokioExecutor>, Box<dyn Error>> {
        self.producers.get_mut(name).ok_or_else(|| "no such producer".into())
    }

    async fn produce(&mut self, arguments: &Fields) -> Response {
        // This client supports neither chunking nor explicit sequence IDs, which tests with a named producer
        // need.
        if arguments.contains_key("chunked") || arguments.contains_key("name") {
            return Ok("unable".to_owned());
        }
        let access_mode = match arguments.get("access").map(String::as_str) {
            None => None,
            Some("Exclusive") => Some(1),
            Some(_) => Some(3),
        };
        let compression = match arguments.get("compression").map(String::as_str) {
            Some("lz4") => Compression::Lz4(Default::default()),
            Some("zlib") => Compression::Zlib(Default::default()),
            Some("zstd") => Compression::Zstd(Default::default()),
            Some("snappy") => Compression::Snappy(Default::default()),
            _ => Compression::None,
        };
        // Both schemas have the same name and differ in the type of their only field.
        let schema = arguments.get("schema").map(|kind| Schema {
            name: "Order".to_owned(),
            schema_data: format!(
                r#"{{"type":"record","name":"Order","fields":[{{"name":"amount","type":"{}"}}]}}"#,
                if kind == "number" { "int" } else { "string" }
            )
            .into_bytes(),
            r#type: schema::Type::Json.into(),
            properties: Vec::new(),
        });
        let options = ProducerOptions {
            batch_size: arguments.get("batch").map(|size| size.parse()).transpose()?,
            compression: Some(compression),
            access_mode,
            schema,
            ..Default::default()
        };
        let producer =
            self.pulsar.producer().with_topic(&arguments["topic"]).with_options(options).build().await?;
        self.producers.insert(arguments["as"].clone(), producer);
        Ok("ok".to_owned())
    }

    async fn consume(&mut self, arguments: &Fields, properties: Fields) -> Response {
        if ["batch-index", "hashes", "receipts", "retries"].iter().any(|field| arguments.contains_key(*field))
        {
            return Ok("unable".to_owned());
        }
        let kind = match arguments.get("type").map(String::as_str) {
            Some("shared") => SubType::Shared,
            Some("failover") => SubType::Failover,
            Some("key-shared") => SubType::KeyShared,
            _ => SubType::Exclusive,
        };
        let options = ConsumerOptions::default()
            .with_initial_position(InitialPosition::Earliest)
            .with_metadata(properties.into_iter().collect::<BTreeMap<_, _>>());
        let mut consumer = self
            .pulsar
            .consumer()
            .with_subscription(&arguments["subscription"])
            .with_subscription_type(kind)
            .with_options(options);
        if let Some(ack_timeout) = arguments.get("patience") {
            let ack_timeout = Duration::from_millis(ack_timeout.parse()?);
            consumer = consumer.with_unacked_message_resend_delay(Some(ack_timeout));
        }
        if let Some(topic) = arguments.get("dead-letters") {
            let policy = DeadLetterPolicy { max_redeliver_count: 1, dead_letter_topic: topic.clone() };
            consumer = consumer.with_dead_letter_policy(policy);
        }
        consumer = match arguments.get("pattern") {
            // The client searches a single namespace, which must be set explicitly.
            Some(pattern) => {
                let name = pattern.split_once("://").map_or(pattern.as_str(), |(_domain, name)| name);
                let namespace = name.split('/').take(2).collect::<Vec<_>>().join("/");
                consumer
                    .with_topic_regex(Regex::new(pattern)?)
                    .with_lookup_namespace(namespace)
                    // A refresh abandons the previous one. If that was subscribing, its consumer stays at the
                    // broker and blocks the subscription, so each needs time to finish on a busy machine.
                    .with_topic_refresh(Duration::from_secs(10))
            }
            None => consumer.with_topic(&arguments["topic"]),
        };
        self.consumers.insert(arguments["as"].clone(), consumer.build().await?);
        Ok("ok".to_owned())
    }

    async fn receive(&mut self, name: &str, timeout: Duration) -> Response {
        let next = match self.consumers.get_mut(name) {
            Some(consumer) => consumer.try_next().boxed_local(),
            None => self.readers.get_mut(name).ok_or("no such consumer")?.try_next().boxed_local(),
        };
        let Ok(message) = tokio::time::timeout(timeout, next).await else { return Ok("nothing".to_owned()) };
        let message = message?.ok_or("the consumer is closed")?;
        let payload = String::from_utf8(message.deserialize())?;
        let mut response = format!("ok\tpayload={payload}\ttopic={}", message.topic);
        if let Some(key) = message.key() {
            response.push_str(&format!("\tkey={key}"));
        }
        for property in &message.metadata().properties {
            response.push_str(&format!("\t.{}={}", property.key, property.value));
        }
        self.received.insert(payload, message);
        Ok(response)
    }
}
