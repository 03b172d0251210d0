//! `weir subscription`: commands that list, pause, move and delete subscriptions.

use clap::{Args, Subcommand};
use weir_client::admin::model::{Notice, SubscriptionSummary, timestamp};
use weir_client::admin::routes::{
    AssignSubscription, DeleteSubscription, ListSubscriptions, PauseDelivery, RecoverSubscription,
    ResumeDelivery, RewindSubscription,
};

use super::global_options::GlobalOptions;
use super::output::{self, Table, confirm, or_dash};
use super::{arguments, audit, recovery};

#[derive(Debug, Subcommand)]
pub(super) enum Subscription {
    /// List the subscriptions of a topic, with their backlogs, filters and roles, and what needs attention on any instance.
    #[command(after_help = "Example:\n  weir subscription list orders")]
    List {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
    },
    /// Stop delivery to a subscription or RocketMQ group on every instance. Nothing is rejected, and its backlog is kept.
    #[command(
        after_help = "Examples:\n  weir subscription pause orders -s urgent\n  weir subscription pause --group orders@billing"
    )]
    Pause(Subscriber),
    /// End the pause of a subscription or RocketMQ group.
    #[command(after_help = "Example:\n  weir subscription resume orders -s urgent")]
    Resume(Subscriber),
    /// Move a subscription, so that the stored messages from there on are filtered and delivered again, or only those that it
    /// has missed.
    #[command(
        after_help = "Examples:\n  weir subscription rewind orders -s urgent --missed-since 15m\n  weir subscription rewind orders -s urgent\n  weir subscription rewind orders -s urgent --to 15m\n  weir subscription rewind orders -s urgent --to 5:3:-1"
    )]
    Rewind {
        #[command(flatten)]
        which: Selector,
        /// earliest (the default), latest, an age such as 15m, a time in UTC, or message IDs separated by commas, each of which
        /// moves only its partition.
        #[arg(long, value_name = "POSITION", value_parser = position)]
        to: Option<String>,
        /// Skip the messages that consumers have acknowledged since this age or time in UTC. Each partition that --to does not
        /// name starts at the messages that were published then.
        #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "force")]
        missed_since: Option<u64>,
        /// Allow a time or ID that skips unacknowledged messages. They then count as acknowledged.
        #[arg(long)]
        force: bool,
        /// Rewind even if the backlog then exceeds a quota, at which the broker stops the producers or evicts messages.
        #[arg(long)]
        ignore_quota: bool,
    },
    /// Make a subscription serve a role. Consumers that a required binding treats differently are refused.
    #[command(after_help = "Example:\n  weir subscription assign orders -s invoices --role billing")]
    Assign {
        #[command(flatten)]
        which: Selector,
        /// The role. Without this command, it is that of the first consumer.
        #[arg(long)]
        role: String,
    },
    /// Delete a subscription and its backlog, and end its pause. Its binding stays.
    #[command(after_help = "Example:\n  weir subscription delete orders -s urgent")]
    Delete {
        #[command(flatten)]
        which: Selector,
        /// Disconnect its consumers. Clients that reconnect create it again.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Selector {
    /// Topic name.
    #[arg(value_parser = arguments::full_topic)]
    topic: String,
    /// Subscription name.
    #[arg(long, short = 's')]
    subscription: String,
}

#[derive(Debug, Args)]
pub(super) struct Subscriber {
    /// Topic name.
    #[arg(value_parser = arguments::full_topic, required_unless_present = "group", requires = "subscription")]
    topic: Option<String>,
    /// Subscription name.
    #[arg(long, short = 's')]
    subscription: Option<String>,
    /// A RocketMQ topic and a consumer group.
    #[arg(long, value_name = "TOPIC@GROUP", conflicts_with_all = ["topic", "subscription"])]
    group: Option<String>,
}

impl Subscriber {
    async fn set_paused(self, global: &GlobalOptions, is_paused: bool) -> anyhow::Result<()> {
        let Self { topic, subscription, group } = self;
        let subject = match (&subscription, &topic) {
            (Some(name), Some(topic)) => format!("subscription {name} of {topic}"),
            _ => format!("RocketMQ group {}", group.as_deref().unwrap_or_default()),
        };
        if is_paused {
            global.admin()?.call(PauseDelivery { topic, subscription, group, expect: None }).await?;
        } else {
            global.admin()?.call(ResumeDelivery { topic, subscription, group, expect: None }).await?;
        }
        confirm(global.output, &format!("{subject}: {}", if is_paused { "paused" } else { "resumed" }))
    }
}

impl Subscription {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let admin = global.admin()?;
        match self {
            Self::List { topic } => {
                let all = admin.call(ListSubscriptions { topic, subscription: None }).await?;
                output::result(global.output, &all, |all| print(all))
            }
            Self::Pause(which) => which.set_paused(global, true).await,
            Self::Resume(which) => which.set_paused(global, false).await,
            Self::Rewind {
                which: Selector { topic, subscription },
                to,
                missed_since,
                force,
                ignore_quota,
            } => {
                if let Some(since) = missed_since {
                    let route = RecoverSubscription {
                        topic,
                        subscription,
                        since,
                        position: to,
                        ignore_quota,
                        expect: None,
                    };
                    return recovery::report_by_hand(global, &admin.call(route).await?);
                }
                let position = to.unwrap_or_else(|| "earliest".to_owned());
                let only =
                    moved_partitions(&position).map(|it| format!(", only in {it}")).unwrap_or_default();
                let to = position.parse().map_or(position.clone(), output::format_time);
                let text = format!("subscription {subscription} of {topic}: moved to {to}{only}");
                let route = RewindSubscription {
                    topic,
                    subscription,
                    position,
                    force,
                    ignore_quota,
                    ..Default::default()
                };
                admin.call(route).await?;
                confirm(global.output, &text)
            }
            Self::Assign { which: Selector { topic, subscription }, role } => {
                let text = format!("subscription {subscription} of {topic}: serves the role {role}");
                admin.call(AssignSubscription { topic, subscription, role, expect: None }).await?;
                confirm(global.output, &text)
            }
            Self::Delete { which: Selector { topic, subscription }, force } => {
                let text = format!("subscription {subscription} of {topic}: deleted");
                admin.call(DeleteSubscription { topic, subscription, force, expect: None }).await?;
                confirm(global.output, &text)
            }
        }
    }
}

/// Converts a position to the admin API's format.
fn position(text: &str) -> Result<String, String> {
    if matches!(text, "earliest" | "latest") {
        return Ok(text.to_owned());
    }
    let ids: Result<Vec<_>, _> = text.split(',').map(arguments::message_or_chunks).collect();
    let position = time(text).ok().map(|time| time.to_string()).or(ids.ok().map(|ids| ids.join(",")));
    position.ok_or_else(|| {
        "expected earliest, latest, an age such as 15m, a time such as 2026-01-31T08:00:00Z, or a message ID".to_owned()
    })
}

/// Converts an age or a time to milliseconds since the Unix epoch.
fn time(text: &str) -> Result<u64, String> {
    // A bare 0 may be meant as the start. As an age, it would skip the backlog.
    let time = audit::since(text).ok().filter(|_| text.parse::<u64>().is_err());
    time.map(timestamp)
        .ok_or_else(|| "expected an age such as 15m, or a time such as 2026-01-31T08:00:00Z".to_owned())
}

/// Names the partitions of some message IDs, if they have any.
fn moved_partitions(position: &str) -> Option<String> {
    let numbers =
        Vec::from_iter(position.split(',').filter_map(|id| id.split(':').nth(2)).filter(|it| *it != "-1"));
    let noun = if numbers.len() > 1 { "partitions" } else { "partition" };
    (!numbers.is_empty()).then(|| format!("{noun} {}", numbers.join(", ")))
}

fn print(subscriptions: &[SubscriptionSummary]) {
    let mut table = Table::new(&["subscription", "type", "consumers", "backlog", "role", "filters"]);
    for SubscriptionSummary {
        name,
        kind,
        consumers,
        backlog,
        filters,
        consumer_filter,
        role,
        exempt_from,
        ..
    } in subscriptions
    {
        let exemption =
            (!exempt_from.is_empty()).then(|| format!("(exempt from {})", exempt_from.join(", ")));
        let filters: Vec<&str> =
            filters.iter().chain(consumer_filter).chain(&exemption).map(String::as_str).collect();
        table.row([
            name.clone(),
            or_dash(kind),
            consumers.to_string(),
            backlog.to_string(),
            role.as_deref().map_or("-", |role| if role.is_empty() { "(none)" } else { role }).to_owned(),
            or_dash(&filters.join(", ")),
        ]);
    }
    table.print();
    for SubscriptionSummary { name, paused, attention, .. } in subscriptions {
        if let Some(reason) =
            paused.as_ref().filter(|_| attention.iter().all(|notice| notice.kind != "paused"))
        {
            output::paragraph(&format!("{name} is paused: {reason}"));
        }
        attention.iter().for_each(|notice| print_notice(name, notice));
    }
}

/// Prints what needs attention about a subject, such as a subscription.
pub(super) fn print_notice(subject: &str, Notice { kind, reason, instance, at, command, .. }: &Notice) {
    let state = if kind == "paused" { " is paused" } else { "" };
    let place = instance.as_ref().map(|name| format!(" on instance {name}")).unwrap_or_default();
    let time = at.map(|at| format!(", at {}", output::format_time(at))).unwrap_or_default();
    output::paragraph(&format!("{subject}{state}{place}{time}: {reason}"));
    command.iter().for_each(|command| output::line(&format!("  {command}")));
}
