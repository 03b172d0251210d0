//! `weir message`.

use clap::Subcommand;
use weir_client::admin::model::{Decision, WhyMessage};
use weir_extension::TopicName;

use super::output::{self, Table};
use super::{Format, Global, arguments};

#[derive(Debug, Subcommand)]
pub(super) enum Message {
    /// Say why a subscription did not get a message: where it is, which filters judged it, and what they said.
    #[command(
        after_help = "Examples:\n  weir message why orders 5:3:-1 -s urgent\n  weir message why orders 5:3:-1:7 -s urgent --again"
    )]
    Why {
        /// The topic.
        #[arg(value_parser = arguments::topic)]
        topic: String,
        /// The message, as clients print its id: ledger:entry:partition, and its number in a batch. Or a RocketMQ
        /// message id: then the subscription is a group.
        #[arg(value_name = "MESSAGE-ID", value_parser = message_id)]
        message: String,
        /// The subscription.
        #[arg(long, short = 's')]
        subscription: String,
        /// Have its filters judge it once more, as they are now: nothing is delivered.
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
            "its last number counts in the batch as it was published; a consumer counts in what it got",
        );
    }
    if !stored {
        output::line("it is not stored any more: all subscriptions were through with it");
    }
    let now = again.as_ref().and_then(|again| again.decision.as_ref());
    if now.is_some() || !decisions.is_empty() {
        output::line("");
        let mut table = Table::new(&["judged", "outcome", "filter", "version", "said", "reason"]);
        now.into_iter().for_each(|decision| add(&mut table, "now, for nobody", decision));
        decisions.iter().for_each(|decision| add(&mut table, &output::moment(decision.at), decision));
        table.print();
    }
    if let Some(reason) = again.as_ref().and_then(|again| again.reason.as_ref()) {
        output::line(&format!("it cannot be judged now: {reason}"));
    }
    if decisions.is_empty() && !why.filters.is_empty() {
        output::line(&unknown(why));
    }
}

/// What to do where nothing is remembered of a message that filters may have judged.
fn unknown(why: &WhyMessage) -> String {
    let since = match why.remembered_since {
        Some(since) => {
            format!("decisions about this subscription are remembered since {}", output::moment(since))
        }
        None => "nor of any other one of this subscription".to_owned(),
    };
    let again = if why.again.is_none() { "; --again has the filters judge it now" } else { "" };
    format!("nothing is remembered of a decision about it: {since}{again}")
}

/// A row for each filter; what they share is said once.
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
