//! `weir topic`: commands that manage topics.

pub(super) mod stats;

use std::collections::BTreeMap;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use serde_json::Value;
use weir_client::admin::routes::{ListAllTopics, ListBindings};
use weir_client::{Admin, Client, TopicsMode};
use weir_model::ErrorCode;
use weir_types::TopicName;

use self::stats::TopicStats;
use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::output::{self, Format, Table, confirm};
use super::{arguments, filter, key_value, offload};

#[derive(Debug, Subcommand)]
pub(super) enum Topic {
    /// List the topics of a namespace that are visible to a client with the given properties.
    #[command(
        after_help = "Examples:\n  weir topic list\n  weir topic list public/default -p env=prod --pattern 'public/default/orders.*'"
    )]
    List {
        /// Namespace, as tenant/namespace.
        #[arg(value_parser = arguments::namespace, default_value = "public/default")]
        namespace: String,
        /// Client property to pass to the active lister.
        #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
        properties: Vec<(String, String)>,
        /// List only topics whose full name matches this regular expression, such as public/default/orders.*.
        /// This includes non-persistent topics, and all partitions of a topic whose base name matches. The
        /// request uses the client protocol, so listing.rules applies.
        #[arg(long)]
        pattern: Option<String>,
        /// List all topics, including non-persistent and system topics, bypassing the active lister.
        #[arg(long, conflicts_with_all = ["properties", "pattern"])]
        all: bool,
    },
    /// Create a topic, optionally with properties or partitions.
    #[command(after_help = "Example:\n  weir topic create orders -p env=prod --partitions 3")]
    Create {
        /// Topic, as a short name or persistent://tenant/namespace/name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Topic property, which listers can read.
        #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
        properties: Vec<(String, String)>,
        /// Number of partitions. If omitted, the topic is non-partitioned.
        #[arg(long, value_name = "N", value_parser = arguments::partitions, allow_negative_numbers = true)]
        partitions: Option<u32>,
    },
    /// Show the counters and subscriptions of a topic.
    #[command(after_help = "Example:\n  weir topic stats orders")]
    Stats {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
    },
    /// Update a topic's properties, which its partitions share, or increase its partition count. Other
    /// settings are unchanged.
    #[command(
        after_help = "Examples:\n  weir topic set orders -p region=west --remove env\n  weir topic set orders --partitions 6"
    )]
    Set {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        #[command(flatten)]
        change: TopicUpdate,
    },
    /// Offload a topic's older ledgers to the object store (offload.to). Their messages remain readable.
    #[command(after_help = "Example:\n  weir topic offload orders -s 10G")]
    Offload {
        /// Topic name. Each partition of a partitioned topic is offloaded separately.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Maximum size to keep on local disk, in bytes or with a unit such as 10G or 1.5GiB. The newest
        /// ledger is always kept.
        #[arg(
            short = 's', long = "size-threshold", value_name = "SIZE", value_parser = weir_client::parse_size,
            allow_hyphen_values = true
        )]
        size: u64,
        /// Wait for the offload to finish, like offload-status --wait.
        #[arg(short = 'w', long)]
        wait: bool,
    },
    /// Show the status of the most recently triggered offload of a topic.
    #[command(after_help = "Example:\n  weir topic offload-status orders -w")]
    OffloadStatus {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Wait for the offload to finish.
        #[arg(short = 'w', long, visible_alias = "wait-complete")]
        wait: bool,
    },
    /// Delete a topic with its messages and subscriptions. Its bindings are kept.
    #[command(after_help = "Example:\n  weir topic delete orders --force")]
    Delete {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Delete the topic even if it has producers or consumers.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct TopicUpdate {
    /// Property to add or update.
    #[arg(short = 'p', long = "property", value_name = "KEY=VALUE", value_parser = key_value::parse_pair)]
    properties: Vec<(String, String)>,
    /// Property to remove.
    #[arg(long, value_name = "KEY")]
    remove: Vec<String>,
    /// New number of partitions. It must be greater than the current number.
    #[arg(long, value_name = "N", value_parser = arguments::partitions, allow_negative_numbers = true)]
    partitions: Option<u32>,
}

impl Topic {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let admin = global.admin()?;
        match self {
            Self::List { namespace, all: true, .. } => {
                print_names(global, &all_topics(&admin, &namespace).await?)
            }
            Self::List { namespace, properties, pattern, all: false } => {
                list(global, &namespace, &properties, pattern).await
            }
            Self::Create { topic, properties, partitions } => {
                admin.create_topic(&topic, partitions, &key_value::map(&properties)?).await?;
                confirm(global.output, &format!("created {topic}"))
            }
            Self::Stats { topic } => {
                if global.output == Format::Json {
                    return output::json(&admin.stats::<Value>(&topic).await?);
                }
                let properties = show_stats(&admin, &TopicName::new(&topic)?, stats::print).await?;
                if !properties.is_empty() {
                    output::line("");
                    let mut table = Table::new(&["property", "value"]);
                    properties.into_iter().for_each(|(key, value)| table.row([key, value]));
                    table.print();
                }
                Ok(())
            }
            Self::Set { topic, change } => {
                // Partitions share the properties of their topic.
                let topic = TopicName::new(&topic)?.base().to_string();
                change.apply(&admin, &topic).await?;
                confirm(global.output, &format!("updated {topic}"))
            }
            Self::Offload { topic, size, wait } => offload::by_size(global, &topic, size, wait).await,
            Self::OffloadStatus { topic, wait } => offload::status(global, &topic, wait).await,
            Self::Delete { topic, force } => {
                admin.delete_topic(&topic, force).await?;
                confirm(global.output, &format!("deleted {topic}"))?;
                remaining_binding_notes(&admin, &topic).await.iter().for_each(|note| output::note(note));
                Ok(())
            }
        }
    }
}

impl TopicUpdate {
    /// Applies the update. The steps most likely to be rejected come first, so that a rejection changes
    /// nothing.
    async fn apply(self, admin: &Admin, topic: &str) -> anyhow::Result<()> {
        let properties = key_value::map(&self.properties)?;
        if let Some(key) = self.remove.iter().find(|key| properties.contains_key(*key)) {
            anyhow::bail!("the property {key:?} cannot be both set and removed");
        }
        if !self.remove.is_empty() {
            let existing = admin.properties(topic).await?;
            if let Some(key) = self.remove.iter().find(|key| !existing.contains_key(*key)) {
                let keys: Vec<&str> = existing.keys().map(String::as_str).collect();
                anyhow::bail!(Coded(
                    ErrorCode::NotFound,
                    format!("{topic} has no property {key:?}; its properties are: {}", keys.join(", "))
                ));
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

/// Prints a topic's stats with `print` and returns its properties. The properties are fetched last, so that
/// the stats are shown even if that request fails.
async fn show_stats(
    admin: &Admin,
    topic: &TopicName,
    print: impl FnOnce(&TopicStats),
) -> anyhow::Result<BTreeMap<String, String>> {
    print(&admin.stats(topic.as_str()).await?);
    // Partitions share the properties of their topic.
    let properties = admin.properties(topic.base().as_str()).await;
    properties.context("cannot fetch the topic's properties")
}

/// Returns a note for each binding that remains after a topic was deleted.
async fn remaining_binding_notes(admin: &Admin, topic: &str) -> Vec<String> {
    let bindings = match admin.call(ListBindings {}).await {
        Ok(bindings) => bindings,
        // A server other than weir has no bindings.
        Err(error) if error.status().is_some_and(|status| status.as_u16() == 404) => Vec::new(),
        Err(error) => {
            let reason = crate::failure::format_error(&error.into());
            return vec![format!(
                "cannot check for remaining bindings of the topic (see weir filter list): {reason}"
            )];
        }
    };
    let note = |binding| {
        let (scope, hint) = (filter::describe_audience(binding), filter::unbind_hint(binding));
        format!(
            "the binding of {scope} remains and will apply if the topic is created again; to unbind: {hint}"
        )
    };
    bindings.iter().filter(|it| it.topic.as_deref() == Some(topic)).map(note).collect()
}

async fn list(
    global: &GlobalOptions,
    namespace: &str,
    properties: &[(String, String)],
    pattern: Option<String>,
) -> anyhow::Result<()> {
    key_value::map(properties)?;
    let topics = match pattern {
        None => global.admin()?.topics(namespace, properties).await?,
        // Only the binary protocol supports patterns.
        Some(pattern) => {
            let topics = matching(&global.client().await?, namespace, &pattern, properties).await?;
            // Omitting the namespace is a common mistake that matches nothing.
            let has_namespace = pattern.contains('/') || pattern.starts_with(['.', '^', '(']);
            anyhow::ensure!(
                has_namespace || !topics.is_empty(),
                "no topic matches {pattern:?}: the pattern must match the full name; try \
                     {namespace}/{pattern}"
            );
            topics
        }
    };
    if topics.is_empty() && global.output == Format::Table {
        output::note("no topic is listed for this client; to include those that the lister hides, use --all");
    }
    print_names(global, &topics)
}

/// Lists all topics of a valid `tenant/namespace`, without the lister.
pub(super) async fn all_topics(admin: &Admin, namespace: &str) -> anyhow::Result<Vec<String>> {
    let (tenant, namespace) = arguments::split_namespace(namespace);
    Ok(admin.call(ListAllTopics { tenant, namespace }).await?)
}

fn print_names(global: &GlobalOptions, topics: &[String]) -> anyhow::Result<()> {
    output::result(global.output, &topics, |topics| topics.iter().for_each(|topic| output::line(topic)))
}

/// Returns the topics whose full name, without domain and partition suffix, matches the pattern. Filters
/// locally if the server leaves patterns to its clients.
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
    let anchored = regex::Regex::new(&format!("^(?:{without_domain})$")).with_context(|| {
        format!("the server did not apply the pattern {pattern:?}, and it cannot be compiled locally")
    })?;
    let matches = |topic: &String| {
        TopicName::new(topic).is_ok_and(|topic| anchored.is_match(topic.base().without_domain()))
    };
    Ok(list.topics.into_iter().filter(matches).collect())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::extract::Path;
    use axum::http::StatusCode;
    use axum::routing::get;

    use super::*;

    const TOPIC: &str = "persistent://public/default/flights";

    /// Starts a mock server that selects its response by the last path segment.
    async fn server(responses: &'static [(&'static str, u16, &'static str)]) -> Admin {
        let respond = move |Path(path): Path<String>| async move {
            let last = path.rsplit('/').next().unwrap().to_owned();
            let matches = responses.iter().find(|(name, ..)| *name == last);
            let (_, status, body) = matches.unwrap_or(&("", 404, "{}"));
            (StatusCode::from_u16(*status).unwrap(), *body)
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let router = Router::new().route("/{*path}", get(respond));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Admin::new(&address, None).unwrap()
    }

    #[tokio::test]
    async fn stats_are_shown_even_if_fetching_properties_fails() {
        let admin = server(&[
            ("partitions", 200, r#"{"partitions": 0}"#),
            ("stats", 200, r#"{"msgInCounter": 7}"#),
            ("properties", 500, r#"{"reason": "on fire"}"#),
        ])
        .await;
        let mut shown = None;
        let topic = TopicName::new(TOPIC).unwrap();
        let error = show_stats(&admin, &topic, |stats| shown = Some(stats.msg_in_counter)).await.unwrap_err();
        assert_eq!(shown, Some(7));
        assert!(format!("{error:#}").contains("on fire"), "{error:#}");
    }

    #[tokio::test]
    async fn remaining_bindings_and_lookup_failures_are_reported() {
        let failing = server(&[("bindings", 500, r#"{"reason": "on fire"}"#)]).await;
        let notes = remaining_binding_notes(&failing, TOPIC).await;
        assert!(notes.len() == 1 && notes[0].contains("on fire"), "{notes:?}");
        assert_eq!(
            remaining_binding_notes(&server(&[]).await, TOPIC).await,
            Vec::<String>::new(),
            "a server without bindings"
        );
        const ONE_OF_TWO: &str = r#"[{"topic": "persistent://public/default/flights", "filters": []},
            {"pattern": "a", "filters": []}]"#;
        let bound = remaining_binding_notes(&server(&[("bindings", 200, ONE_OF_TWO)]).await, TOPIC).await;
        assert!(bound.len() == 1 && bound[0].contains("weir filter unbind --topic"), "{bound:?}");
    }
}
