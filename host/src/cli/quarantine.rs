//! `weir quarantine`.

use clap::{ArgGroup, Args, Subcommand};
use weir_client::QuarantineTarget;
use weir_client::admin::model::{QuarantineChanged, Quarantined, QuarantinedMessage, ShownMessage};
use weir_extension::TopicName;

use super::output::{self, Table};
use super::{Format, Global, arguments};

#[derive(Debug, Subcommand)]
pub(super) enum Quarantine {
    /// List messages in quarantine: where they lie, what broke on them, how often and why.
    #[command(after_help = "Example:\n  weir quarantine list orders -s urgent")]
    List {
        /// The topic, all partitions together.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// Of one subscription; of all without it.
        #[arg(long, short = 's')]
        subscription: Option<String>,
        /// Show at most so many.
        #[arg(short = 'n', long, value_name = "N", value_parser = arguments::number, default_value_t = 1000)]
        number: u64,
    },
    /// Show a message in quarantine: why it is there, and what is in it.
    #[command(after_help = "Example:\n  weir quarantine show orders 5:3:-1 -s urgent")]
    Show {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// The message, as the list names it: ledger:entry:partition, and its number in a batch.
        #[arg(value_name = "MESSAGE-ID", value_parser = arguments::message)]
        message: String,
        /// The subscription.
        #[arg(long, short = 's')]
        subscription: String,
    },
    /// Let messages back in: they are judged again, by what is in force now.
    #[command(
        after_help = "Examples:\n  weir quarantine release orders 5:3:-1 -s urgent\n  weir quarantine release orders -s urgent --all"
    )]
    Release(Which),
    /// Acknowledge messages for good: the subscription never gets them.
    #[command(
        after_help = "Examples:\n  weir quarantine drop orders 5:3:-1:0 -s urgent\n  weir quarantine drop orders -s urgent --all"
    )]
    Drop(Which),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["messages", "all"]))]
pub(super) struct Which {
    /// The topic.
    #[arg(value_parser = arguments::topic)]
    topic: String,
    /// The messages, as the list names them. Without the number in a batch, all of the batch that are there.
    #[arg(value_name = "MESSAGE-ID", value_parser = arguments::message)]
    messages: Vec<String>,
    /// The subscription.
    #[arg(long, short = 's')]
    subscription: String,
    /// All of the subscription.
    #[arg(long)]
    all: bool,
}

/// What is done with messages.
#[derive(Clone, Copy, Debug)]
enum Change {
    Release,
    Drop,
}

impl Quarantine {
    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        match self {
            Self::List { topic, subscription, number } => {
                list(global, &full(&topic)?, subscription.as_deref(), number).await
            }
            Self::Show { topic, message, subscription } => {
                let admin = global.admin()?;
                let found = admin.quarantined_message(&full(&topic)?, &subscription, &message).await?;
                match global.output {
                    Format::Json => output::json(&found),
                    Format::Table => {
                        print_message(&found);
                        Ok(())
                    }
                }
            }
            Self::Release(which) => change(global, &which, Change::Release).await,
            Self::Drop(which) => change(global, &which, Change::Drop).await,
        }
    }
}

/// The full name of a topic, which may be given short.
fn full(topic: &str) -> anyhow::Result<String> {
    Ok(TopicName::new(topic)?.to_string())
}

async fn list(global: &Global, topic: &str, subscription: Option<&str>, number: u64) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let most = usize::try_from(number).unwrap_or(usize::MAX);
    let (mut found, mut next) = (Vec::new(), None);
    while found.len() < most {
        let page = admin.quarantine(topic, subscription, next.as_deref(), most - found.len()).await?;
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
        output::note(&format!("there may be more than these {number}; -n shows more"));
    }
    Ok(())
}

fn print_list(found: &[Quarantined]) {
    let mut table = Table::new(&["message", "subscription", "since", "times", "kind", "class", "reason"]);
    for one in found {
        table.row([
            one.id.clone(),
            one.subscription.clone(),
            output::moment(one.since),
            one.times.to_string(),
            one.kind.clone(),
            or_dash(&one.class),
            one.reason.clone(),
        ]);
    }
    table.print();
}

async fn change(global: &Global, which: &Which, change: Change) -> anyhow::Result<()> {
    let admin = global.admin()?;
    let done = match change {
        Change::Release => "released",
        Change::Drop => "dropped",
    };
    let (topic, subscription) = (full(&which.topic)?, which.subscription.as_str());
    let targets: Vec<QuarantineTarget<'_>> = match which.all {
        true => vec![QuarantineTarget::All],
        false => which.messages.iter().map(|message| QuarantineTarget::Message(message)).collect(),
    };
    let mut changed = QuarantineChanged::default();
    for target in targets {
        let one = match change {
            Change::Release => admin.release_quarantined(&topic, subscription, target).await,
            Change::Drop => admin.drop_quarantined(&topic, subscription, target).await,
        };
        match one {
            Ok(one) => changed.messages += one.messages,
            Err(error) if changed.messages > 0 => {
                let before = output::counted(changed.messages, "message", "messages");
                return Err(anyhow::Error::from(error).context(format!("{before} {done}, then")));
            }
            Err(error) => return Err(error.into()),
        }
    }
    match global.output {
        Format::Json => output::json(&changed),
        Format::Table => {
            output::line(&format!(
                "{} of subscription {subscription} {done}",
                output::counted(changed.messages, "message", "messages")
            ));
            Ok(())
        }
    }
}

fn print_message(found: &QuarantinedMessage) {
    let QuarantinedMessage { quarantined: why, message, missing } = found;
    let mut rows = vec![
        ("topic", why.topic.clone()),
        ("subscription", why.subscription.clone()),
        ("tried", format!("{} times", why.times)),
        ("withheld since", output::moment(why.since)),
        ("in quarantine since", output::moment(why.quarantined_at)),
        ("failure", why.kind.clone()),
        ("class", or_dash(&why.class)),
        ("version", or_dash(&why.version)),
        ("sha256", or_dash(&why.sha256)),
        ("reason", why.reason.clone()),
    ];
    if let Some(missing) = missing {
        rows.push(("message", missing.clone()));
    }
    let mut properties = Vec::new();
    let mut payload = None;
    if let Some(message) = message {
        let ShownMessage { producer, sequence_id, publish_time, event_time, key, ordering_key, size, .. } =
            message;
        rows.extend([
            ("producer", producer.clone()),
            ("sequence id", sequence_id.to_string()),
            ("published", output::moment(*publish_time)),
            ("event time", event_time.map_or_else(|| "-".to_owned(), output::moment)),
            ("key", or_dash(key.as_deref().unwrap_or_default())),
        ]);
        rows.extend(ordering_key.as_ref().map(|key| ("ordering key", key.clone())));
        properties = message
            .properties
            .iter()
            .map(|(name, value)| (format!("property {name}"), value.clone()))
            .collect();
        payload = Some(match &message.unreadable {
            Some(reason) => format!("{size} bytes that cannot be read: {reason}"),
            None => in_words(message),
        });
    }
    let mut table = Table::new(&["", &why.id]);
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

/// The size of a payload, and its begin.
fn in_words(message: &ShownMessage) -> String {
    let ShownMessage { size, payload, payload_encoding, payload_is_cut, .. } = message;
    let cut = if *payload_is_cut { "…" } else { "" };
    let what = if payload_encoding == "hex" { ", in hex" } else { "" };
    format!("{size} bytes{what}: {payload}{cut}")
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".into() } else { text.to_owned() }
}
