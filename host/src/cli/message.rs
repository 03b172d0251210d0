//! `weir message`: delivery diagnosis for a single message.

use clap::Subcommand;
use weir_client::admin::model::{Decision, WhyMessage};
use weir_extension::TopicName;

use super::output::{self, Table};
use super::{Format, Global, arguments};

#[derive(Debug, Subcommand)]
pub(super) enum Message {
    /// Explain why a subscription did not receive a message: its state, the filters that evaluated it, and
    /// their verdicts.
    #[command(
        after_help = "Examples:\n  weir message why orders 5:3:-1 -s urgent\n  weir message why orders 5:3:-1:7 -s urgent --again"
    )]
    Why {
        /// Topic name.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// Message ID as clients print it: ledger:entry:partition, with an optional batch index. With a
        /// RocketMQ message ID, the subscription is a consumer group.
        #[arg(value_name = "MESSAGE-ID", value_parser = message_id)]
        message: String,
        /// Subscription name.
        #[arg(long, short = 's')]
        subscription: String,
        /// Re-evaluate the message with the current filters, without delivering it.
        #[arg(long)]
        again: bool,
    },
}

impl Message {
    pub(super) async fn run(self, global: &Global) -> anyhow::Result<()> {
        let Self::Why { topic, message, subscription, again } = self;
        let topic = TopicName::new(&topic)?.to_string();
        let why = global.admin()?.why(&topic, &subscription, &message, again).await?;
        match global.output {
            Format::Json => output::json(&why),
            Format::Table => {
                print(&why);
                Ok(())
            }
        }
    }
}

fn message_id(text: &str) -> Result<String, String> {
    if crate::rocketmq::is_message_id(text) {
        Ok(text.to_owned())
    } else {
        arguments::message_or_chunks(text)
    }
}

fn print(why: &WhyMessage) {
    let WhyMessage { topic, subscription, id, reason, stored, decisions, again, .. } = why;
    output::line(&format!("message {id} of {topic} {reason} (subscription {subscription})"));
    if id.split(':').count() == 4 && !why.filters.is_empty() {
        output::line(
            "the batch index refers to the batch as published; a consumer's index refers to the \
                 filtered batch that it received",
        );
    }
    if !stored {
        output::line("the message is no longer stored: all subscriptions had acknowledged it");
    }
    let now = again.as_ref().and_then(|again| again.decision.as_ref());
    if now.is_some() || !decisions.is_empty() {
        output::line("");
        let mut table = Table::new(&["evaluated", "outcome", "filter", "version", "verdict", "reason"]);
        now.into_iter().for_each(|decision| add(&mut table, "now (dry run)", decision));
        decisions.iter().for_each(|decision| add(&mut table, &output::moment(decision.at), decision));
        table.print();
    }
    if let Some(reason) = again.as_ref().and_then(|again| again.reason.as_ref()) {
        output::line(&format!("cannot re-evaluate the message: {reason}"));
    }
    if decisions.is_empty() && !why.filters.is_empty() {
        output::line(&unknown(why));
    }
}

/// Returns the hint printed when no decision is recorded for a message that filters may have evaluated.
fn unknown(why: &WhyMessage) -> String {
    let since = match why.remembered_since {
        Some(since) => {
            format!("the decision log of this subscription goes back to {}", output::moment(since))
        }
        None => "the decision log of this subscription is empty".to_owned(),
    };
    let again = if why.again.is_none() { "; use --again to evaluate it now" } else { "" };
    format!("no decision is recorded for this message: {since}{again}")
}

/// Adds a row for each filter of a decision. Shared columns appear only in the first row.
fn add(table: &mut Table, when: &str, decision: &Decision) {
    let Decision { outcome, filters, reason, .. } = decision;
    for (nth, filter) in filters.iter().enumerate() {
        let first = |text: &str| if nth == 0 { text.to_owned() } else { String::new() };
        table.row([
            first(when),
            first(outcome),
            filter.class.clone(),
            filter.version.clone(),
            filter.said.clone(),
            first(reason.as_deref().unwrap_or("-")),
        ]);
    }
}
