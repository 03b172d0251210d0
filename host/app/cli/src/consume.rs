//! `weir consume`: receives and prints messages.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;
use serde::Serialize;
use weir_client::admin::routes::GetGateway;
use weir_client::{
    Client, Consumer, ConsumerOptions, DiscoveryOptions, InitialPosition, PatternConsumer, PatternOptions,
    ReceivedMessage, SubType, TopicEvent, TopicListener, TopicsMode,
};
use weir_model::ErrorCode;
use weir_types::TopicName;

use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::output::{self, Format};
use super::produce::json_line::Payload;
use super::topic::stats::TopicStats;
use super::{arguments, key_value};

/// Maximum number of available messages that are acknowledged together.
const ACK_BATCH_SIZE: u64 = 256;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  weir consume flights -s late -n 10\n  weir consume flights -s all --from-start --timeout 2s\n  weir consume orders payments -s audit\n  weir consume --pattern 'public/default/orders.*' -s audit -p env=prod\n\nEach message is acknowledged after it is printed; `weir message peek` only reads. A pipe or a file gets\nthe payload's bytes and a line feed. With -o json, a payload that is not UTF-8 is in \"payload-base64\"."
)]
pub(super) struct Consume {
    #[command(flatten)]
    topics: Topics,
    /// Subscription name. The subscription records which messages were acknowledged.
    #[arg(short = 's', long)]
    subscription: String,
    /// Stop after N messages instead of running until interrupted.
    #[arg(short = 'n', long = "number", value_name = "N", value_parser = arguments::number, allow_negative_numbers = true)]
    number: Option<u64>,
    /// Stop when no message has arrived for this long, such as 5s. With -n, the command then fails.
    #[arg(long, value_name = "DURATION", value_parser = weir_units::duration::parse)]
    timeout: Option<Duration>,
    /// Consumer property, which filters can read. With --pattern, the lister gets it too.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
    properties: Vec<(String, String)>,
    /// Start a new subscription at the earliest message instead of the latest.
    #[arg(long)]
    from_start: bool,
    /// Use a Shared subscription instead of an Exclusive one.
    #[arg(long)]
    shared: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Topics {
    /// Topics to consume, as short names or persistent://tenant/namespace/name.
    #[arg(value_name = "TOPIC", value_parser = arguments::topic)]
    topics: Vec<String>,
    /// Consume all topics whose full name matches tenant/namespace/REGEX, including topics created later. Can
    /// be repeated, also for different namespaces.
    #[arg(long = "pattern", value_name = "REGEX")]
    patterns: Vec<String>,
}

/// Time without messages before the first check of whether a filter has paused delivery. Later checks run
/// every 30 seconds.
const FIRST_PAUSE_CHECK: Duration = Duration::from_secs(3);
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of topics checked for paused delivery.
const MAX_CHECKED_TOPICS: usize = 16;

/// Topic discovery period for servers without topic list watchers. It is short because the command is
/// interactive.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(5);

/// A consumer of either a fixed list of topics or topic patterns.
enum AnyConsumer {
    Topics(Consumer),
    Pattern(Box<PatternConsumer>),
}

impl AnyConsumer {
    async fn receive(&mut self) -> Result<ReceivedMessage, weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.receive().await,
            Self::Pattern(consumer) => consumer.receive().await,
        }
    }

    async fn try_receive(&mut self) -> Result<Option<ReceivedMessage>, weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.receive_within(Duration::ZERO).await,
            Self::Pattern(consumer) => consumer.receive_within(Duration::ZERO).await,
        }
    }

    fn inner(&self) -> &Consumer {
        match self {
            Self::Topics(consumer) => consumer,
            Self::Pattern(consumer) => consumer.consumer(),
        }
    }

    async fn close(self) -> Result<(), weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.close().await,
            Self::Pattern(consumer) => consumer.close().await,
        }
    }
}

impl Consume {
    async fn subscribe(&self, client: &Client) -> anyhow::Result<AnyConsumer> {
        let options = ConsumerOptions {
            sub_type: if self.shared { SubType::Shared } else { SubType::Exclusive },
            initial_position: if self.from_start {
                InitialPosition::Earliest
            } else {
                InitialPosition::Latest
            },
            properties: self.properties.clone(),
            ..ConsumerOptions::default()
        };
        let Topics { topics, patterns } = &self.topics;
        if patterns.is_empty() {
            return Ok(AnyConsumer::Topics(client.subscribe(topics, &self.subscription, options).await?));
        }
        let non_persistent =
            patterns.iter().filter(|pattern| pattern.starts_with("non-persistent://")).count();
        let mode = match non_persistent {
            0 => TopicsMode::Persistent,
            all if all == patterns.len() => TopicsMode::NonPersistent,
            _ => anyhow::bail!(
                "cannot mix non-persistent:// patterns with persistent ones; run a separate command \
                     for each kind"
            ),
        };
        let properties = self.properties.clone();
        let discovery =
            DiscoveryOptions { properties, mode, period: DISCOVERY_PERIOD, ..DiscoveryOptions::default() };
        let options = PatternOptions { consumer: options, discovery, listener: Some(failure_reporter()) };
        let consumer = client.subscribe_patterns(patterns, &self.subscription, options).await?;
        if consumer.consumer().topics().len() == 0 {
            output::note(
                "waiting, because no topic matches yet, or the lister hides them; `weir topic list` shows the topics",
            );
        }
        Ok(AnyConsumer::Pattern(Box::new(consumer)))
    }

    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        key_value::map(&self.properties)?;
        let client = global.client().await?;
        let mut consumer = self.subscribe(&client).await?;
        let mut remaining = self.number.unwrap_or(u64::MAX);
        let (mut check_delay, mut pause_reported) = (FIRST_PAUSE_CHECK, false);
        let timeout = self.timeout.unwrap_or(Duration::MAX);
        let mut idle = pin!(tokio::time::sleep(timeout));
        while remaining > 0 {
            let message = tokio::select! {
                message = consumer.receive() => message?,
                // A message may have arrived during the check for paused delivery.
                () = &mut idle => match consumer.try_receive().await? {
                    Some(message) => message,
                    None => {
                        if !pause_reported {
                            self.check_for_pause(global, consumer.inner()).await;
                        }
                        consumer.close().await?;
                        let Some(number) = self.number else { return Ok(()) };
                        let (received, timeout) = (number - remaining, output::format_duration(timeout));
                        let reason = format!("received {received} of {number} messages, then none for {timeout} (--timeout)");
                        anyhow::bail!(Coded(ErrorCode::TimedOut, reason));
                    }
                },
                () = tokio::time::sleep(check_delay), if !pause_reported => {
                    pause_reported = self.check_for_pause(global, consumer.inner()).await;
                    check_delay = PAUSE_CHECK_INTERVAL;
                    continue;
                }
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    break;
                }
            };
            // Batch the messages that are already available: each acknowledgement waits for a disk write on
            // the server.
            let mut messages = vec![message];
            let batch_size = remaining.min(ACK_BATCH_SIZE);
            while (messages.len() as u64) < batch_size
                && let Some(message) = consumer.try_receive().await?
            {
                messages.push(message);
            }
            for message in &messages {
                print(message, global.output)?;
            }
            consumer.inner().acknowledge_all(&messages).await?;
            remaining -= messages.len() as u64;
            idle.set(tokio::time::sleep(timeout));
        }
        Ok(consumer.close().await?)
    }

    /// Reports paused delivery within a time limit, because no messages are received meanwhile.
    async fn check_for_pause(&self, global: &GlobalOptions, consumer: &Consumer) -> bool {
        tokio::time::timeout(FIRST_PAUSE_CHECK, self.report_paused_delivery(global, consumer))
            .await
            .unwrap_or(false)
    }

    /// Prints the reason if delivery is paused and the admin API is reachable. Returns whether it printed
    /// one.
    async fn report_paused_delivery(&self, global: &GlobalOptions, consumer: &Consumer) -> bool {
        let Ok(admin) = global.admin() else { return false };
        if let Ok(gateway) = admin.call(GetGateway {}).await {
            let own = gateway.subscriptions.iter().filter(|row| {
                row.subscription == self.subscription && consumer.topics().any(|topic| topic == row.topic)
            });
            let paused = own.filter_map(|row| Some((&row.topic, row.paused.as_ref()?))).next();
            return paused.inspect(|(topic, reason)| note_pause(topic, reason)).is_some();
        }
        for topic in consumer.topics().filter_map(|topic| TopicName::new(topic).ok()).take(MAX_CHECKED_TOPICS)
        {
            let Ok(stats) = admin.stats::<TopicStats>(topic.as_str()).await else { return false };
            if let Some(pause) = stats.subscriptions.get(&self.subscription).and_then(|it| it.paused.as_ref())
            {
                note_pause(topic.as_str(), &pause.reason);
                return true;
            }
        }
        false
    }
}

fn note_pause(topic: &str, reason: &str) {
    output::note(&format!("{topic}: delivery is paused: {reason}"));
}

/// Returns a listener that reports once for each topic that subscribing failed. Other topics are still
/// consumed, and the failed one is retried.
fn failure_reporter() -> TopicListener {
    let reported = Mutex::new(BTreeSet::new());
    Arc::new(move |event| match event {
        TopicEvent::Failed(topic, error) if reported.lock().insert(topic.clone()) => {
            output::note(&format!("cannot consume {topic} yet: {error}"));
        }
        TopicEvent::Gained(topic) => drop(reported.lock().remove(topic)),
        _ => {}
    })
}

/// A message as JSON, which is also a line for `weir try --input`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct JsonLine<'a> {
    topic: &'a str,
    id: String,
    #[serde(flatten)]
    payload: Payload,
    properties: BTreeMap<&'a str, &'a str>,
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    key_is_base64: bool,
    redelivery_count: u32,
}

/// Prints a message on one line: its payload, or the whole message as JSON.
fn print(message: &ReceivedMessage, format: Format) -> anyhow::Result<()> {
    match format {
        Format::Table => output::payload(&message.payload),
        Format::Json => output::json_line(&JsonLine {
            topic: &message.topic,
            id: message.id.to_string(),
            payload: Payload::new(&message.payload),
            properties: message.properties.iter().map(|(name, value)| (&**name, &**value)).collect(),
            key: message.key.as_deref(),
            key_is_base64: message.key_is_base64,
            redelivery_count: message.redelivery_count,
        })?,
    }
    Ok(())
}
