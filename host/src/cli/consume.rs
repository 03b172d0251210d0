//! `weir consume`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;
use serde_json::json;
use weir_client::{
    Client, Consumer, ConsumerOptions, DiscoveryOptions, InitialPosition, PatternConsumer, PatternOptions,
    ReceivedMessage, SubType, TopicEvent, TopicListener, TopicsMode,
};
use weir_extension::TopicName;

use super::{Format, Global, arguments, output, pairs};

/// So many messages are acknowledged together, if they are there.
const TOGETHER: u64 = 256;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  weir consume flights -s late -n 10\n  weir consume orders payments -s audit\n  weir consume --pattern 'public/default/orders.*' -s audit -p env=prod"
)]
pub(super) struct Consume {
    #[command(flatten)]
    topics: Topics,
    /// The subscription: it remembers what was acknowledged.
    #[arg(short = 's', long)]
    subscription: String,
    /// Stop after so many messages; without this, go on until interrupted.
    #[arg(short = 'n', long = "number", value_name = "N", value_parser = arguments::number, allow_negative_numbers = true)]
    number: Option<u64>,
    /// What this client says of itself; with --pattern, given to the lister in force.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = pairs::pair)]
    properties: Vec<(String, String)>,
    /// Begin a new subscription with the first message there is, not with the next.
    #[arg(long)]
    from_start: bool,
    /// Share the subscription with other consumers.
    #[arg(long)]
    shared: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Topics {
    /// The topics: names, or persistent://tenant/namespace/name.
    #[arg(value_name = "TOPIC", value_parser = arguments::topic)]
    topics: Vec<String>,
    /// All topics whose whole name matches, those that come later among them: tenant/namespace/REGEX. Several may be
    /// given, of several namespaces too.
    #[arg(long = "pattern", value_name = "REGEX")]
    patterns: Vec<String>,
}

/// After so long without a message whoever waits is told if a filter is why; then it is looked at every half minute.
const SILENCE: Duration = Duration::from_secs(3);
const LONGER_SILENCE: Duration = Duration::from_secs(30);

/// Of so many topics.
const MAX_ASKED: usize = 16;

/// How often topics are looked for where the server does not tell of them: somebody waits.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// What is consumed: some topics, or all that match, those that come later among them.
enum Consuming {
    Topics(Consumer),
    Pattern(Box<PatternConsumer>),
}

impl Consuming {
    async fn receive(&mut self) -> Result<ReceivedMessage, weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.receive().await,
            Self::Pattern(consumer) => consumer.receive().await,
        }
    }

    async fn receive_at_once(&mut self) -> Result<Option<ReceivedMessage>, weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.receive_within(Duration::ZERO).await,
            Self::Pattern(consumer) => consumer.receive_within(Duration::ZERO).await,
        }
    }

    async fn acknowledge(&self, messages: &[ReceivedMessage]) -> Result<(), weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.acknowledge_all(messages).await,
            Self::Pattern(consumer) => consumer.consumer().acknowledge_all(messages).await,
        }
    }

    fn topics(&self) -> Vec<TopicName> {
        let consumer = match self {
            Self::Topics(consumer) => consumer,
            Self::Pattern(consumer) => consumer.consumer(),
        };
        consumer.topics().filter_map(|topic| TopicName::new(topic).ok()).take(MAX_ASKED).collect()
    }

    async fn close(self) -> Result<(), weir_client::Error> {
        match self {
            Self::Topics(consumer) => consumer.close().await,
            Self::Pattern(consumer) => consumer.close().await,
        }
    }
}

impl Consume {
    async fn subscribe(&self, client: &Client) -> anyhow::Result<Consuming> {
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
            return Ok(Consuming::Topics(client.subscribe(topics, &self.subscription, options).await?));
        }
        let passing = patterns.iter().filter(|pattern| pattern.starts_with("non-persistent://")).count();
        let mode = match passing {
            0 => TopicsMode::Persistent,
            all if all == patterns.len() => TopicsMode::NonPersistent,
            _ => anyhow::bail!(
                "some patterns begin with non-persistent:// and some do not; expected one kind: run a command for each"
            ),
        };
        let properties = self.properties.clone();
        let discovery =
            DiscoveryOptions { properties, mode, period: LOOK_AGAIN, ..DiscoveryOptions::default() };
        let options = PatternOptions { consumer: options, discovery, listener: Some(failures_are_told()) };
        let consumer = client.subscribe_patterns(patterns, &self.subscription, options).await?;
        if consumer.consumer().topics().len() == 0 {
            output::note(
                "no topic matches yet, or none may be seen with these properties (weir topic list shows \
                 those that may); waiting for one",
            );
        }
        Ok(Consuming::Pattern(Box::new(consumer)))
    }

    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        pairs::map(&self.properties)?;
        let client = global.client().await?;
        let mut consumer = self.subscribe(&client).await?;
        let mut left = self.number.unwrap_or(u64::MAX);
        let (mut patience, mut is_told) = (SILENCE, false);
        while left > 0 {
            let message = tokio::select! {
                message = consumer.receive() => message?,
                () = tokio::time::sleep(patience), if !is_told => {
                    let said = self.say_why_nothing_comes(global, consumer.topics());
                    // Messages wait meanwhile.
                    is_told = tokio::time::timeout(SILENCE, said).await.unwrap_or(false);
                    patience = LONGER_SILENCE;
                    continue;
                }
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    break;
                }
            };
            // What has come meanwhile goes along: an acknowledgement waits for the server's disk.
            let mut messages = vec![message];
            let most = left.min(TOGETHER);
            while (messages.len() as u64) < most
                && let Some(message) = consumer.receive_at_once().await?
            {
                messages.push(message);
            }
            for message in &messages {
                print(message, global.output)?;
            }
            consumer.acknowledge(&messages).await?;
            left -= messages.len() as u64;
        }
        Ok(consumer.close().await?)
    }

    /// Names what delivery waits for, if it does and weir's admin address can be asked; gives back whether it has.
    async fn say_why_nothing_comes(&self, global: &Global, topics: Vec<TopicName>) -> bool {
        let Ok(admin) = global.admin() else { return false };
        for topic in topics {
            let Ok(stats) = admin.stats(topic.as_str()).await else { return false };
            let subscription = &stats["subscriptions"][&self.subscription];
            if let Some(reason) = subscription["paused"]["reason"].as_str() {
                output::note(&format!("{topic}: delivery is paused: {reason}"));
                return true;
            }
        }
        false
    }
}

/// Says once of each topic that it cannot be consumed; the others are, and it is tried again.
fn failures_are_told() -> TopicListener {
    let told = Mutex::new(BTreeSet::new());
    Arc::new(move |event| match event {
        TopicEvent::Failed(topic, error) if told.lock().insert(topic.clone()) => {
            output::note(&format!("{topic} is not consumed yet: {error}"));
        }
        TopicEvent::Gained(topic) => drop(told.lock().remove(topic)),
        _ => {}
    })
}

/// One line a message: its payload, or all of it as JSON.
fn print(message: &ReceivedMessage, format: Format) -> anyhow::Result<()> {
    let payload = String::from_utf8_lossy(&message.payload);
    match format {
        Format::Table => output::payload(&payload),
        Format::Json => output::json_line(&json!({
            "topic": *message.topic,
            "id": message.id.to_string(),
            "payload": payload,
            "properties": message.properties.iter().cloned().collect::<BTreeMap<_, _>>(),
            "key": message.key,
            "redelivery-count": message.redelivery_count,
        }))?,
    }
    Ok(())
}
