//! `weir quarantine`: commands that manage quarantined messages.

use clap::{ArgGroup, Args, Subcommand};
use weir_client::QuarantineTarget;
use weir_client::admin::model::{MessageView, QuarantineChanged, Quarantined, QuarantinedMessage};
use weir_types::TopicName;

use super::output::{self, Table};
use super::{Format, GlobalOptions, arguments};

#[derive(Debug, Subcommand)]
pub(super) enum Quarantine {
    /// List quarantined messages with their ID, the failing filter, the number of attempts and the reason.
    #[command(after_help = "Example:\n  weir quarantine list orders -s urgent")]
    List {
        /// Topic name. All its partitions are included.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// List only this subscription instead of all.
        #[arg(long, short = 's')]
        subscription: Option<String>,
        /// Maximum number of messages to list.
        #[arg(short = 'n', long, value_name = "N", value_parser = arguments::number, default_value_t = 1000)]
        number: u64,
    },
    /// Show a quarantined message: the reason for its quarantine and its content.
    #[command(after_help = "Example:\n  weir quarantine show orders 5:3:-1 -s urgent")]
    Show {
        /// Topic name.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// Message ID as shown in the list: ledger:entry:partition, with an optional batch index.
        #[arg(value_name = "MESSAGE-ID", value_parser = arguments::message)]
        message: String,
        /// Subscription name.
        #[arg(long, short = 's')]
        subscription: String,
    },
    /// Release messages from quarantine, to be re-evaluated by the active filters.
    #[command(
        after_help = "Examples:\n  weir quarantine release orders 5:3:-1 -s urgent\n  weir quarantine release orders -s urgent --all"
    )]
    Release(MessageSelector),
    /// Acknowledge quarantined messages permanently. The subscription will never receive them.
    #[command(
        after_help = "Examples:\n  weir quarantine drop orders 5:3:-1:0 -s urgent\n  weir quarantine drop orders -s urgent --all"
    )]
    Drop(MessageSelector),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["messages", "all"]))]
pub(super) struct MessageSelector {
    /// Topic name.
    #[arg(value_parser = arguments::topic)]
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

/// An operation on quarantined messages.
#[derive(Clone, Copy, Debug)]
enum QuarantineAction {
    Release,
    Drop,
}

impl Quarantine {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::List { topic, subscription, number } => {
                list(global, &qualified_name(&topic)?, subscription.as_deref(), number).await
            }
            Self::Show { topic, message, subscription } => {
                let admin = global.admin()?;
                let found =
                    admin.quarantined_message(&qualified_name(&topic)?, &subscription, &message).await?;
                match global.output {
                    Format::Json => output::json(&found),
                    Format::Table => {
                        print_message(&found);
                        Ok(())
                    }
                }
            }
            Self::Release(selector) => change(global, &selector, QuarantineAction::Release).await,
            Self::Drop(selector) => change(global, &selector, QuarantineAction::Drop).await,
        }
    }
}

/// Returns the fully qualified form of a topic name.
fn qualified_name(topic: &str) -> anyhow::Result<String> {
    Ok(TopicName::new(topic)?.to_string())
}

async fn list(
    global: &GlobalOptions,
    topic: &str,
    subscription: Option<&str>,
    number: u64,
) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let limit = usize::try_from(number).unwrap_or(usize::MAX);
    let (mut found, mut next) = (Vec::new(), None);
    while found.len() < limit {
        let page = admin.quarantine(topic, subscription, next.as_deref(), limit - found.len()).await?;
        found.extend(page.messages);
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    match global.output {
        Format::Json => output::json(&found)?,
        Format::Table => print_list(&found),
    }
    if next.is_some() {
        output::note(&format!("showing the first {number} messages; use -n to show more"));
    }
    Ok(())
}

fn print_list(found: &[Quarantined]) {
    let mut table = Table::new(&["message", "subscription", "since", "attempts", "kind", "class", "reason"]);
    for message in found {
        table.row([
            message.id.clone(),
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

async fn change(
    global: &GlobalOptions,
    selector: &MessageSelector,
    change: QuarantineAction,
) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let verb = match change {
        QuarantineAction::Release => "released",
        QuarantineAction::Drop => "dropped",
    };
    let (topic, subscription) = (qualified_name(&selector.topic)?, selector.subscription.as_str());
    let targets: Vec<QuarantineTarget<'_>> = match selector.all {
        true => vec![QuarantineTarget::All],
        false => selector.messages.iter().map(|message| QuarantineTarget::Message(message)).collect(),
    };
    let mut changed = QuarantineChanged::default();
    for target in targets {
        let result = match change {
            QuarantineAction::Release => admin.release_quarantined(&topic, subscription, target).await,
            QuarantineAction::Drop => admin.drop_quarantined(&topic, subscription, target).await,
        };
        match result {
            Ok(result) => changed.messages += result.messages,
            Err(error) if changed.messages > 0 => {
                let before = output::pluralize(changed.messages, "message", "messages");
                return Err(anyhow::Error::from(error).context(format!("{before} {verb}, then")));
            }
            Err(error) => return Err(error.into()),
        }
    }
    match global.output {
        Format::Json => output::json(&changed),
        Format::Table => {
            output::line(&format!(
                "{} of subscription {subscription} {verb}",
                output::pluralize(changed.messages, "message", "messages")
            ));
            Ok(())
        }
    }
}

fn print_message(found: &QuarantinedMessage) {
    let QuarantinedMessage { quarantined: record, message, missing } = found;
    let mut rows = vec![
        ("topic", record.topic.clone()),
        ("subscription", record.subscription.clone()),
        ("evaluated", format!("{} times", record.times)),
        ("withheld since", output::format_time(record.since)),
        ("quarantined at", output::format_time(record.quarantined_at)),
        ("failure", record.kind.clone()),
        ("class", or_dash(&record.class)),
        ("version", or_dash(&record.version)),
        ("sha256", or_dash(&record.sha256)),
        ("reason", record.reason.clone()),
    ];
    if let Some(missing) = missing {
        rows.push(("message", missing.clone()));
    }
    let mut properties = Vec::new();
    let mut payload = None;
    if let Some(message) = message {
        let MessageView { producer, sequence_id, publish_time, event_time, key, ordering_key, size, .. } =
            message;
        rows.extend([
            ("producer", producer.clone()),
            ("sequence id", sequence_id.to_string()),
            ("published", output::format_time(*publish_time)),
            ("event time", event_time.map_or_else(|| "-".to_owned(), output::format_time)),
            ("key", or_dash(key.as_deref().unwrap_or_default())),
        ]);
        rows.extend(ordering_key.as_ref().map(|key| ("ordering key", key.clone())));
        properties = message
            .properties
            .iter()
            .map(|(name, value)| (format!("property {name}"), value.clone()))
            .collect();
        payload = Some(match &message.unreadable {
            Some(reason) => format!("{size} bytes, unreadable: {reason}"),
            None => payload_preview(message),
        });
    }
    let mut table = Table::new(&["", &record.id]);
    for (name, value) in rows {
        table.row([name.to_owned(), value]);
    }
    for (name, value) in properties {
        table.row([name, value]);
    }
    if let Some(payload) = payload {
        table.row(["payload".to_owned(), payload]);
    }
    table.print();
}

/// Formats the size of a payload and its first bytes.
fn payload_preview(message: &MessageView) -> String {
    let MessageView { size, payload, payload_encoding, payload_is_cut, .. } = message;
    let ellipsis = if *payload_is_cut { "…" } else { "" };
    let encoding = if payload_encoding == "hex" { ", in hex" } else { "" };
    format!("{size} bytes{encoding}: {payload}{ellipsis}")
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".into() } else { text.to_owned() }
}
