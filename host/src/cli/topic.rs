//! `weir topic`.

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use serde_json::Value;
use weir_client::{Admin, Client, TopicsMode};
use weir_extension::TopicName;

use super::extension::done;
use super::output::{self, Table};
use super::{Format, Global, arguments, filter, offload, pairs};

#[derive(Debug, Subcommand)]
pub(super) enum Topic {
    /// List the topics of a namespace that a client with these properties may see.
    #[command(
        after_help = "Example:\n  weir topic list public/default -p env=prod --pattern 'public/default/orders.*'"
    )]
    List {
        /// tenant/namespace
        #[arg(value_parser = arguments::namespace)]
        namespace: String,
        /// What the client says of itself; given to the lister in force.
        #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = pairs::pair)]
        properties: Vec<(String, String)>,
        /// Only those whose whole name matches this regular expression, as in public/default/orders.*; non-persistent
        /// ones among them, and all partitions of a topic whose own name matches. It is asked as clients ask: the rules in
        /// listing.rules count.
        #[arg(long)]
        pattern: Option<String>,
        /// All of them, non-persistent ones and the broker's own too, whatever the lister in force would show.
        #[arg(long, conflicts_with_all = ["properties", "pattern"])]
        all: bool,
    },
    /// Create a topic, with properties or partitions.
    #[command(after_help = "Example:\n  weir topic create orders -p env=prod --partitions 3")]
    Create {
        /// The topic: name, or persistent://tenant/namespace/name.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// A property of the topic, for listers.
        #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = pairs::pair)]
        properties: Vec<(String, String)>,
        /// How many partitions; without this it is not partitioned.
        #[arg(long, value_name = "N", value_parser = arguments::partitions, allow_negative_numbers = true)]
        partitions: Option<u32>,
    },
    /// Show a topic's counters and its subscriptions.
    #[command(after_help = "Example:\n  weir topic stats orders")]
    Stats {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
    },
    /// Change a topic's properties, which all its partitions have, or give it more partitions; what is not named stays.
    #[command(
        after_help = "Examples:\n  weir topic set orders -p region=west --remove env\n  weir topic set orders --partitions 6"
    )]
    Set {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        #[command(flatten)]
        change: Change,
    },
    /// Move a topic's older messages to the object store (offload.to), as whole ledgers; they are read as before.
    #[command(after_help = "Example:\n  weir topic offload orders -s 10G")]
    Offload {
        /// The topic; of a partitioned one, each partition by itself.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// How much may stay on local disk: bytes, or a number and a unit, as in 10G or 1.5GiB. The newest ledger stays in any case.
        #[arg(
            short = 's', long = "size-threshold", value_name = "SIZE", value_parser = weir_client::parse_size,
            allow_hyphen_values = true
        )]
        size: u64,
        /// Wait until it has ended, as offload-status does.
        #[arg(short = 'w', long)]
        wait: bool,
    },
    /// Say how the last offload of a topic stands that was asked for.
    #[command(after_help = "Example:\n  weir topic offload-status orders -w")]
    OffloadStatus {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// Wait until it has ended.
        #[arg(short = 'w', long)]
        wait: bool,
    },
    /// Delete a topic with its messages and subscriptions. Bindings that name it stay.
    #[command(after_help = "Example:\n  weir topic delete orders --force")]
    Delete {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// Even if it has producers or consumers.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct Change {
    /// A property that it gets, or another value for one that it has.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = pairs::pair)]
    properties: Vec<(String, String)>,
    /// A property that it loses.
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
    /// How many partitions it has from now on: more than it had.
    #[arg(long, value_name = "N", value_parser = arguments::partitions, allow_negative_numbers = true)]
    partitions: Option<u32>,
}

impl Topic {
    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        let admin = global.admin()?;
        match self {
            Self::List { namespace, all: true, .. } => {
                print_names(global, &admin.all_topics(&namespace).await?)
            }
            Self::List { namespace, properties, pattern, all: false } => {
                list(global, &namespace, &properties, pattern).await
            }
            Self::Create { topic, properties, partitions } => {
                let topic = full(&topic)?;
                admin.create_topic(&topic, partitions, &pairs::map(&properties)?).await?;
                done(global.output, &format!("{topic} is created"))
            }
            Self::Stats { topic } => {
                let topic = TopicName::new(&topic)?;
                match global.output {
                    Format::Json => output::json(&admin.stats(topic.as_str()).await?),
                    Format::Table => {
                        let properties = show(&admin, &topic, print_stats).await?;
                        if !properties.is_empty() {
                            output::line("");
                            let mut table = Table::new(&["property", "value"]);
                            properties.into_iter().for_each(|(key, value)| table.row([key, value]));
                            table.print();
                        }
                        Ok(())
                    }
                }
            }
            Self::Set { topic, change } => {
                // A partition has the properties of its topic.
                let topic = TopicName::new(&topic)?.base().to_string();
                change.make(&admin, &topic).await?;
                done(global.output, &format!("{topic} is changed"))
            }
            Self::Offload { topic, size, wait } => offload::by_size(global, &full(&topic)?, size, wait).await,
            Self::OffloadStatus { topic, wait } => offload::status(global, &full(&topic)?, wait).await,
            Self::Delete { topic, force } => {
                let topic = full(&topic)?;
                admin.delete_topic(&topic, force).await?;
                done(global.output, &format!("{topic} is deleted"))?;
                left_of(&admin, &topic).await.iter().for_each(|note| output::note(note));
                Ok(())
            }
        }
    }
}

impl Change {
    /// What is mostly refused comes first, so that nothing is changed then.
    async fn make(self, admin: &Admin, topic: &str) -> anyhow::Result<()> {
        let properties = pairs::map(&self.properties)?;
        if let Some(key) = self.remove.iter().find(|key| properties.contains_key(*key)) {
            anyhow::bail!("the property {key:?} is both set and removed; expected one of them");
        }
        if !self.remove.is_empty() {
            let known = admin.properties(topic).await?;
            if let Some(key) = self.remove.iter().find(|key| !known.contains_key(*key)) {
                let keys: Vec<&str> = known.keys().map(String::as_str).collect();
                anyhow::bail!("{topic} has no property {key:?}; it has: {}", keys.join(", "));
            }
        }
        if let Some(partitions) = self.partitions {
            admin.update_partitions(topic, partitions).await?;
        }
        if !properties.is_empty() {
            admin.update_properties(topic, &properties).await?;
        }
        for key in &self.remove {
            admin.remove_property(topic, key).await?;
        }
        Ok(())
    }
}

/// Has a topic's figures printed, and gives its properties: those are asked for afterwards, so that whoever does not
/// get them has the figures.
async fn show(
    admin: &Admin,
    topic: &TopicName,
    print: impl FnOnce(&Value),
) -> anyhow::Result<BTreeMap<String, String>> {
    print(&admin.stats(topic.as_str()).await?);
    // A partition has those of its topic.
    let properties = admin.properties(topic.base().as_str()).await;
    properties.context("the properties cannot be shown")
}

/// What is to be said of the bindings of a topic that was deleted.
async fn left_of(admin: &Admin, topic: &str) -> Vec<String> {
    let bindings = match admin.bindings().await {
        Ok(bindings) => bindings,
        // Another server than weir has none to tell of.
        Err(error) if error.status().is_some_and(|status| status.as_u16() == 404) => Vec::new(),
        Err(error) => {
            let reason = output::in_words(&error.into());
            return vec![format!("whether bindings still name it is not known (weir filter list): {reason}")];
        }
    };
    let of_it = bindings.iter().filter(|binding| binding.topic.as_deref() == Some(topic));
    of_it
        .map(|binding| {
            format!(
                "the binding of {} stays, for a topic of that name that comes again: {}",
                filter::in_words(binding),
                filter::how_to_unbind(binding)
            )
        })
        .collect()
}

async fn list(
    global: &Global,
    namespace: &str,
    properties: &[(String, String)],
    pattern: Option<String>,
) -> anyhow::Result<()> {
    pairs::map(properties)?;
    let topics = match pattern {
        None => global.admin()?.topics(namespace, properties).await?,
        // REST has no pattern; the binary protocol has.
        Some(pattern) => {
            let topics = matching(&global.client().await?, namespace, &pattern, properties).await?;
            // A frequent slip, which finds nothing.
            let is_whole = pattern.contains('/') || pattern.starts_with(['.', '^', '(']);
            anyhow::ensure!(
                is_whole || !topics.is_empty(),
                "no topic is called {pattern:?}: the whole name has to match; expected {namespace}/{pattern}"
            );
            topics
        }
    };
    print_names(global, &topics)
}

fn print_names(global: &Global, topics: &[String]) -> anyhow::Result<()> {
    match global.output {
        Format::Json => output::json(&topics),
        Format::Table => {
            topics.iter().for_each(|topic| output::line(topic));
            Ok(())
        }
    }
}

/// The full name of a topic, which may be given short.
fn full(topic: &str) -> anyhow::Result<String> {
    Ok(TopicName::new(topic)?.to_string())
}

/// The topics whose whole name, domain and partition dropped, matches: as the server finds them or, where
/// it leaves patterns to its clients, as found here.
async fn matching(
    client: &Client,
    namespace: &str,
    pattern: &str,
    properties: &[(String, String)],
) -> anyhow::Result<Vec<String>> {
    let list =
        client.topics_of_namespace(namespace, TopicsMode::All, Some(pattern), properties, None).await?;
    if list.filtered {
        return Ok(list.topics);
    }
    let without_domain = pattern.split_once("://").map_or(pattern, |(_, rest)| rest);
    let whole = regex::Regex::new(&format!("^(?:{without_domain})$")).with_context(|| {
        format!("the server does not apply the pattern {pattern:?}, nor can it be applied here")
    })?;
    let matches = |topic: &String| {
        TopicName::new(topic).is_ok_and(|topic| whole.is_match(topic.base().without_domain()))
    };
    Ok(list.topics.into_iter().filter(matches).collect())
}

/// A row for each subscription of the topic, or of each of its partitions.
fn print_stats(stats: &Value) {
    let number = |value: &Value, name: &str| value[name].as_u64().unwrap_or(0).to_string();
    let mut totals =
        Table::new(&["messages in", "bytes in", "messages out", "bytes out", "stored bytes", "lost"]);
    let counted = ["msgInCounter", "bytesInCounter", "msgOutCounter", "bytesOutCounter", "storageSize"];
    let [messages_in, bytes_in, messages_out, bytes_out, stored] = counted.map(|name| number(stats, name));
    // Only topics that are not persistent lose messages: to consumers that are too slow, or not there.
    let lost = stats["msgDropCounter"].as_u64().map_or_else(|| "-".to_owned(), |lost| lost.to_string());
    totals.row([messages_in, bytes_in, messages_out, bytes_out, stored, lost]);
    totals.print();
    let partitions: Vec<(&str, &Value)> = match stats["partitions"].as_object() {
        Some(partitions) => partitions.iter().map(|(name, stats)| (name.as_str(), stats)).collect(),
        None => vec![("", stats)],
    };
    let mut table = Table::new(&[
        "subscription",
        "type",
        "consumers",
        "backlog",
        "unacked",
        "accepted",
        "rejected",
        "rescheduled",
        "broke",
        "withheld",
        "quarantined",
        "paused",
    ]);
    let mut rows = 0;
    for (partition, stats) in partitions {
        let index = partition.rsplit_once("-partition-").map_or("", |(_, index)| index);
        for (name, subscription) in stats["subscriptions"].as_object().into_iter().flatten() {
            let name = if index.is_empty() { name.clone() } else { format!("{name} [{index}]") };
            let broke: u64 = ["Delivered", "Withheld", "Discarded"]
                .iter()
                .filter_map(|what| subscription[format!("filterBroke{what}MsgCount")].as_u64())
                .sum();
            table.row([
                name,
                subscription["type"].as_str().unwrap_or_default().to_owned(),
                subscription["consumers"].as_array().map_or(0, Vec::len).to_string(),
                number(subscription, "msgBacklog"),
                number(subscription, "unackedMessages"),
                number(subscription, "filterAcceptedMsgCount"),
                number(subscription, "filterRejectedMsgCount"),
                number(subscription, "filterRescheduledMsgCount"),
                broke.to_string(),
                number(subscription, "withheldMsgNow"),
                number(subscription, "quarantinedMsgNow"),
                paused(&subscription["paused"]),
            ]);
            rows += 1;
        }
    }
    if rows > 0 {
        output::line("");
        table.print();
    }
}

/// Why delivery waits, and since when.
fn paused(paused: &Value) -> String {
    match (paused["reason"].as_str(), paused["since"].as_u64()) {
        (None, _) => "-".to_owned(),
        (Some(reason), None) => reason.to_owned(),
        (Some(reason), Some(since)) => format!("since {}: {reason}", output::moment(since)),
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use axum::http::StatusCode;
    use axum::routing::get;

    use super::*;

    const TOPIC: &str = "persistent://public/default/flights";

    /// A server that answers each call, by the last part of its address, with this.
    async fn server(answers: &'static [(&'static str, u16, &'static str)]) -> Admin {
        let answer = move |Path(path): Path<String>| async move {
            let last = path.rsplit('/').next().unwrap().to_owned();
            let of_it = answers.iter().find(|(name, ..)| *name == last);
            let (_, status, body) = of_it.unwrap_or(&("", 404, "{}"));
            (StatusCode::from_u16(*status).unwrap(), *body)
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let router = Router::new().route("/{*path}", get(answer));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Admin::new(&address, None).unwrap()
    }

    #[tokio::test]
    async fn figures_are_shown_even_if_the_properties_cannot_be() {
        let admin = server(&[
            ("partitions", 200, r#"{"partitions": 0}"#),
            ("stats", 200, r#"{"msgInCounter": 7}"#),
            ("properties", 500, r#"{"reason": "on fire"}"#),
        ])
        .await;
        let mut shown = None;
        let topic = TopicName::new(TOPIC).unwrap();
        let error = show(&admin, &topic, |stats| shown = stats["msgInCounter"].as_u64()).await.unwrap_err();
        assert_eq!(shown, Some(7));
        assert!(format!("{error:#}").contains("on fire"), "{error:#}");
    }

    #[tokio::test]
    async fn bindings_that_cannot_be_asked_for_are_told_of() {
        let broken = server(&[("bindings", 500, r#"{"reason": "on fire"}"#)]).await;
        let said = left_of(&broken, TOPIC).await;
        assert!(said.len() == 1 && said[0].contains("on fire"), "{said:?}");
        assert_eq!(left_of(&server(&[]).await, TOPIC).await, Vec::<String>::new(), "a server without any");
        const ONE_OF_TWO: &str = r#"[{"topic": "persistent://public/default/flights", "filters": []},
            {"pattern": "a", "filters": []}]"#;
        let bound = left_of(&server(&[("bindings", 200, ONE_OF_TWO)]).await, TOPIC).await;
        assert!(bound.len() == 1 && bound[0].contains("weir filter unbind --topic"), "{bound:?}");
    }
}
