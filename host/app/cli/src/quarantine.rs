//! `weir quarantine`: commands that manage quarantined messages.

use anyhow::bail;
use clap::{ArgGroup, Args, Subcommand};
use weir_client::admin::model::{ErrorCode, MessageView, QuarantineChanged, Quarantined, QuarantinedMessage};
use weir_client::admin::routes::{DropQuarantined, GetQuarantined, ListQuarantine, ReleaseQuarantined};
use weir_model::route::Route;

use super::arguments;
use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::message_search::{self, sample_line};
use super::output::{self, Table, or_dash};

/// Number of characters shown of a decoded payload.
const MAX_PAYLOAD_CHARS: usize = 1024;

#[derive(Debug, Subcommand)]
pub(super) enum Quarantine {
    /// List the quarantined messages, with the filter that failed and its reason.
    #[command(after_help = "Example:\n  weir quarantine list orders -s urgent")]
    List {
        /// Topic name. All its partitions are included.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// List only this subscription instead of all.
        #[arg(long, short = 's')]
        subscription: Option<String>,
        /// Maximum number of messages to list.
        #[arg(short = 'n', long, value_name = "N", value_parser = arguments::number, default_value_t = 1000)]
        number: u64,
    },
    /// Show a quarantined message, and why it is there.
    #[command(
        after_help = "Examples:\n  weir quarantine show orders 5:3:-1 -s urgent\n  weir quarantine show orders 5:3:-1 -s urgent --as-sample"
    )]
    Show {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Message ID as shown in the list: ledger:entry:partition, with an optional batch index.
        #[arg(value_name = "MESSAGE-ID", value_parser = arguments::message)]
        message: String,
        /// Subscription name.
        #[arg(long, short = 's')]
        subscription: String,
        /// Print the message with its schema, as a line for `weir try --input` or a project's messages.jsonl.
        #[arg(long)]
        as_sample: bool,
    },
    /// Return messages to their subscription, where the current filters evaluate them again.
    ///
    /// On a gateway, the topic must still store them, and the subscription's consumers reconnect.
    #[command(
        after_help = "Examples:\n  weir quarantine release orders 5:3:-1 -s urgent\n  weir quarantine release orders -s urgent --all\n  weir quarantine release orders -s urgent --all --to orders-repair"
    )]
    Release {
        #[command(flatten)]
        selector: MessageSelector,
        /// On a gateway, publish copies of the messages to this topic instead.
        #[arg(long, value_name = "TOPIC", value_parser = arguments::full_topic)]
        to: Option<String>,
        /// With --to, allow the original topic, where every subscription gets the messages again. Also allow a topic
        /// that would show fields which a required binding hides.
        #[arg(long, requires = "to")]
        force: bool,
        /// On a gateway, release even if the backlog would exceed a quota. The broker may then stop producers or delete
        /// messages.
        #[arg(long, conflicts_with = "to")]
        ignore_quota: bool,
    },
    /// Discard quarantined messages. The subscription will never receive them.
    #[command(
        after_help = "Examples:\n  weir quarantine drop orders 5:3:-1:0 -s urgent\n  weir quarantine drop orders -s urgent --all"
    )]
    Drop(MessageSelector),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["messages", "all"]))]
pub(super) struct MessageSelector {
    /// Topic name.
    #[arg(value_parser = arguments::full_topic)]
    topic: String,
    /// Message IDs as shown in the list. An ID without a batch index selects all quarantined messages of the
    /// batch.
    #[arg(value_name = "MESSAGE-ID", value_parser = arguments::message)]
    messages: Vec<String>,
    /// Subscription name.
    #[arg(long, short = 's')]
    subscription: String,
    /// Select all quarantined messages of the subscription.
    #[arg(long)]
    all: bool,
}

impl Quarantine {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::List { topic, subscription, number } => {
                list(global, ListQuarantine { topic, subscription, ..Default::default() }, number).await
            }
            Self::Show { topic, message, subscription, as_sample } => {
                let found = global.admin()?.call(GetQuarantined { topic, subscription, message }).await?;
                if as_sample {
                    print_sample(&found)
                } else {
                    output::result(global.output, &found, print_message)
                }
            }
            Self::Release { selector, to, force, ignore_quota } => {
                let verb = to.as_ref().map_or("released".to_owned(), |to| format!("released to {to}"));
                let release =
                    |DropQuarantined { topic, subscription, message, all, expect }| ReleaseQuarantined {
                        topic,
                        subscription,
                        message,
                        all,
                        expect,
                        to: to.clone(),
                        force,
                        ignore_quota,
                    };
                change(global, selector, &verb, release).await
            }
            Self::Drop(selector) => change(global, selector, "dropped", |route| route).await,
        }
    }
}

async fn list(global: &GlobalOptions, route: ListQuarantine, number: u64) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let limit = usize::try_from(number).unwrap_or(usize::MAX);
    let (mut found, mut next) = (Vec::new(), None);
    while found.len() < limit {
        let page = admin
            .call(ListQuarantine { after: next, limit: Some(limit - found.len()), ..route.clone() })
            .await?;
        found.extend(page.messages);
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    output::result(global.output, &found, |found| print_list(found))?;
    if next.is_some() {
        output::note(&format!("showing the first {number} messages; use -n to show more"));
    }
    Ok(())
}

fn print_list(found: &[Quarantined]) {
    let mut table = Table::new(&["message", "subscription", "since", "attempts", "kind", "class", "reason"]);
    for message in found {
        table.row([
            message.id.clone() + if message.released { " (released)" } else { "" },
            message.subscription.clone(),
            output::format_time(message.since),
            message.times.to_string(),
            message.kind.clone(),
            or_dash(&message.class),
            message.reason.clone(),
        ]);
    }
    table.print();
}

/// Sends one request for each selected message, or one for all. `route` makes it from the drop of that selection.
async fn change<R: Route<Body = (), Response = QuarantineChanged>>(
    global: &GlobalOptions,
    MessageSelector { topic, subscription, messages, all }: MessageSelector,
    verb: &str,
    route: impl Fn(DropQuarantined) -> R,
) -> anyhow::Result<()> {
    let (admin, mut changed) = (global.admin()?, QuarantineChanged::default());
    for message in messages.into_iter().map(Some).chain(all.then_some(None)) {
        let (topic, subscription) = (topic.clone(), subscription.clone());
        match admin.call(route(DropQuarantined { topic, subscription, message, all, expect: None })).await {
            Ok(result) => {
                super::preview::warn(&result.warnings);
                changed.messages += result.messages;
            }
            Err(error) if changed.messages > 0 => {
                let before = output::pluralize(changed.messages, "message", "messages");
                return Err(anyhow::Error::from(error).context(format!("{before} {verb}, then")));
            }
            Err(error) => return Err(error.into()),
        }
    }
    output::result(global.output, &changed, |changed| {
        let messages = output::pluralize(changed.messages, "message", "messages");
        output::line(&format!("{messages} of subscription {subscription} {verb}"));
    })
}

fn print_sample(found: &QuarantinedMessage) -> anyhow::Result<()> {
    let QuarantinedMessage { quarantined: record, missing, decoded, .. } = found;
    if decoded.messages.is_empty() {
        let reason = missing.clone().or_else(|| message_search::absence(decoded));
        let reason =
            reason.as_deref().unwrap_or("it is damaged or incomplete, or its schema has been deleted");
        bail!(Coded(
            ErrorCode::MissingMessage,
            format!("cannot make a sample of message {}: {reason}", record.id)
        ));
    }
    sample_line::print(decoded, Some(&record.subscription))
}

fn print_message(found: &QuarantinedMessage) {
    let QuarantinedMessage { quarantined: record, message, missing, decoded } = found;
    let mut table = Table::new(&["", &record.id]);
    table.pairs([
        ("topic", record.topic.clone()),
        ("subscription", record.subscription.clone()),
        ("evaluated", output::pluralize(record.times.into(), "time", "times")),
        ("first failed at", output::format_time(record.since)),
        ("quarantined at", output::format_time(record.quarantined_at)),
        ("failure", record.kind.clone()),
        ("class", or_dash(&record.class)),
        ("version", or_dash(&weir_model::build_label(&record.version, &record.sha256))),
        ("sha256", or_dash(&record.sha256)),
        ("reason", record.reason.clone()),
    ]);
    table.pairs(missing.clone().map(|missing| ("message", missing)));
    if let Some(message) = message {
        let MessageView { producer, sequence_id, publish_time, event_time, key, ordering_key, .. } = message;
        // An older dead letter does not record these.
        if !producer.is_empty() || *publish_time != 0 {
            table.pairs([
                ("producer", producer.clone()),
                ("sequence id", sequence_id.to_string()),
                ("published", output::format_time(*publish_time)),
            ]);
        }
        let whole = decoded.messages.first();
        table.pairs([
            ("event time", event_time.map_or_else(|| "-".to_owned(), output::format_time)),
            ("key", or_dash(whole.map(message_search::key).or(key.as_deref()).unwrap_or_default())),
        ]);
        table.pairs(ordering_key.clone().map(|key| ("ordering key", key)));
        for (name, value) in &message.properties {
            table.row([format!("property {name}"), value.clone()]);
        }
        let schema = whole.and_then(|whole| decoded.schema_of(whole));
        table.pairs(schema.map(|schema| ("schema", format!("{}, version {}", schema.kind, schema.version))));
        let payload = whole.and_then(|whole| {
            let text = message_search::payload(decoded, whole)?;
            Some(format!("{} bytes: {}", whole.payload.len(), output::shorten(&text, MAX_PAYLOAD_CHARS)))
        });
        let undecodable = whole.and_then(|it| it.undecodable.clone()).filter(|_| payload.is_none());
        table.pairs([("payload", payload.unwrap_or_else(|| payload_preview(message)))]);
        table.pairs(undecodable.or_else(|| decoded.stopped.clone()).map(|reason| ("not decoded", reason)));
    }
    table.print();
}

/// Formats the size of a payload and its first bytes.
fn payload_preview(message: &MessageView) -> String {
    let MessageView { size, payload, payload_encoding, payload_is_cut, .. } = message;
    if let Some(reason) = &message.unreadable {
        return format!("{size} bytes, unreadable: {reason}");
    }
    let ellipsis = if *payload_is_cut { "…" } else { "" };
    let encoding = if payload_encoding == "hex" { ", in hex" } else { "" };
    format!("{size} bytes{encoding}: {payload}{ellipsis}")
}
