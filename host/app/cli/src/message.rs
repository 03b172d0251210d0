//! `weir message`: stored messages, and delivery diagnosis for one of them.

use clap::Subcommand;
use weir_client::admin::model::{
    Decision, Explanation, FilterVerdict, MessageDiagnosis, PathValues, TableRead, build_label,
};
use weir_client::admin::routes::DiagnoseMessage;

use super::arguments;
use super::global_options::GlobalOptions;
use super::message_search::{Conditions, Peek};
use super::output::{self, Table};

#[derive(Debug, Subcommand)]
pub(super) enum Message {
    /// Print the most recent messages of a topic, or the one with an ID. No subscription is affected.
    #[command(
        after_help = "Examples:\n  weir message peek orders\n  weir message peek orders -n 1 -o json\n  weir message peek orders 5:3:-1 --as-sample"
    )]
    Peek {
        #[command(flatten)]
        peek: Peek,
        /// Print only this message: ledger:entry:partition, with an optional batch index. Without an index, a batch is
        /// printed whole.
        #[arg(value_name = "MESSAGE-ID", value_parser = pulsar_message_id, conflicts_with = "count")]
        message: Option<String>,
    },
    /// Search a topic for the most recent messages that meet all conditions, and print them with their IDs.
    #[command(
        after_help = "Examples:\n  weir message find orders --key order-17\n  weir message find orders -p region=eu --payload Lisbon\n  weir message find orders --key order-17 --as-sample"
    )]
    Find {
        #[command(flatten)]
        peek: Peek,
        #[command(flatten)]
        conditions: Conditions,
    },
    /// Explain what happened to a message on a subscription: its state, each filter's verdict, and the values
    /// that the filters read.
    #[command(
        after_help = "Examples:\n  weir message why orders 5:3:-1 -s urgent\n  weir message why orders 5:3:-1:7 -s urgent --reevaluate"
    )]
    Why {
        /// Topic name.
        #[arg(value_parser = arguments::full_topic)]
        topic: String,
        /// Message ID as clients print it: ledger:entry:partition, with an optional batch index. With a
        /// RocketMQ message ID, the subscription is a consumer group.
        #[arg(value_name = "MESSAGE-ID", value_parser = message_id)]
        message: String,
        /// Subscription name.
        #[arg(long, short = 's')]
        subscription: String,
        /// Also show the verdicts of the current filters. Nothing is delivered.
        #[arg(long)]
        reevaluate: bool,
    },
}

impl Message {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        match self {
            Self::Peek { peek, message } => peek.run(message.as_deref(), Conditions::default(), global).await,
            Self::Find { peek, conditions } => peek.run(None, conditions, global).await,
            Self::Why { topic, message, subscription, reevaluate } => {
                let route = DiagnoseMessage { topic, subscription, message, again: reevaluate };
                let diagnosis = global.admin()?.call(route).await?;
                output::result(global.output, &diagnosis, print)
            }
        }
    }
}

fn message_id(text: &str) -> Result<String, String> {
    if weir_rocketmq::server::is_message_id(text) {
        Ok(text.to_owned())
    } else {
        arguments::message_or_chunks(text)
    }
}

fn pulsar_message_id(text: &str) -> Result<String, String> {
    if weir_rocketmq::server::is_message_id(text) {
        return Err(
            "this is a RocketMQ message ID, but only Pulsar topics can be read; use `mqadmin queryMsgById`"
                .to_owned(),
        );
    }
    arguments::message_or_chunks(text)
}

fn print(diagnosis: &MessageDiagnosis) {
    let MessageDiagnosis {
        topic,
        subscription,
        id,
        reason,
        stored,
        decisions,
        again,
        explanations,
        paths,
        tables,
        ..
    } = diagnosis;
    output::line(&format!("for subscription {subscription}, message {id} of {topic} {reason}"));
    if id.split(':').count() == 4 && !diagnosis.filters.is_empty() {
        output::line(
            "this is the producer's batch index; a consumer can see another, so take IDs from `weir message find`",
        );
    }
    if !stored {
        output::line("the topic does not store it, because it was deleted or the ID is wrong");
    }
    let reevaluation = again.as_ref().and_then(|again| again.decision.as_ref());
    if reevaluation.is_some() || !decisions.is_empty() {
        output::line("");
        let mut table = Table::new(&["evaluated", "outcome", "filter", "version", "verdict", "reason"]);
        if let Some(decision) = reevaluation {
            add_decision_rows(&mut table, "now (dry run)", decision);
        }
        for decision in decisions {
            add_decision_rows(&mut table, &output::format_time(decision.at), decision);
        }
        table.print();
    }
    if let Some(reason) = again.as_ref().and_then(|again| again.reason.as_ref()) {
        output::line(&format!("cannot re-evaluate the message: {reason}"));
    }
    if decisions.is_empty() && !diagnosis.filters.is_empty() {
        output::line(&format!("the subscription is filtered by {}", diagnosis.filters.join(", then ")));
        output::line(&no_decision_hint(diagnosis));
    }
    for explanation in explanations {
        output::line("");
        output::line(&format!("the expression is now: {}", one_line(&explanation.expression)));
        explanation_lines(explanation).iter().for_each(|line| output::line(&format!("    {line}")));
    }
    for PathValues { class, values } in paths {
        output::paragraph(&format!("{class} now reads:"));
        value_lines(values).for_each(|line| output::line(&format!("    {line}")));
    }
    for (i, TableRead { table, sha256, at, key, found, .. }) in tables.iter().enumerate() {
        let version = format!("version {} of the table {table}", crate::table::version_label(sha256));
        let line = match (at, key) {
            (Some(at), _) => format!("the decision at {} used {version}", output::format_time(*at)),
            (None, key) => {
                let verb = if *found == Some(true) { "has" } else { "lacks" };
                format!("now, {version} {verb} the key {:?}", key.as_deref().unwrap_or_default())
            }
        };
        if i == 0 { output::paragraph(&line) } else { output::line(&line) }
    }
}

/// Returns the deciding condition, and a line for each value.
pub(super) fn explanation_lines(Explanation { result, condition, values, .. }: &Explanation) -> Vec<String> {
    let verdict = match condition {
        Some(condition) => format!("{result}: {}", one_line(condition)),
        None => format!("{result}, with"),
    };
    [verdict].into_iter().chain(value_lines(values).map(|line| format!("  {line}"))).collect()
}

pub(super) fn value_lines(values: &[(String, String)]) -> impl Iterator<Item = String> {
    values.iter().map(|(name, value)| format!("{name} = {value}"))
}

fn one_line(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

/// Returns the hint printed when no decision is recorded for a message that filters may have evaluated.
fn no_decision_hint(diagnosis: &MessageDiagnosis) -> String {
    let since = diagnosis
        .remembered_since
        .map(|since| format!(" (the oldest is from {})", output::format_time(since)));
    let again = if diagnosis.again.is_none() { "; add --reevaluate to evaluate it now" } else { "" };
    format!("no decision is recorded for this message{}{again}", since.unwrap_or_default())
}

/// Tells a step from the others of its decision. If there is one CEL step and it still applies, its expression is explained separately.
fn step_name(step: &FilterVerdict, all: &[FilterVerdict]) -> String {
    let FilterVerdict { class, required, expression, replaced, .. } = step;
    let is_explained =
        class == "weir.Cel" && !replaced && all.iter().filter(|it| it.class == *class).count() == 1;
    let expression = expression.as_deref().filter(|_| !is_explained).map(one_line);
    let notes = [
        required.as_ref().map(|name| format!("required: {name}")),
        expression,
        replaced.then(|| "changed since".to_owned()),
    ];
    match Vec::from_iter(notes.into_iter().flatten()).join("; ") {
        notes if notes.is_empty() => class.clone(),
        notes => format!("{class} ({notes})"),
    }
}

/// Adds a row for each filter of a decision. Shared columns appear only in the first row.
fn add_decision_rows(table: &mut Table, when: &str, decision: &Decision) {
    let Decision { outcome, filters, reason, .. } = decision;
    for (index, filter) in filters.iter().enumerate() {
        let first = |text: &str| if index == 0 { text.to_owned() } else { String::new() };
        table.row([
            first(when),
            first(outcome),
            step_name(filter, filters),
            build_label(&filter.version, &filter.sha256),
            filter.said.clone(),
            first(reason.as_deref().unwrap_or("-")),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn steps_of_one_class_are_told_apart() {
        let names = |expressions: &[&str]| {
            let step =
                |text| serde_json::from_value(json!({ "class": "weir.Cel", "expression": text })).unwrap();
            let steps: Vec<FilterVerdict> = expressions.iter().map(step).collect();
            Vec::from_iter(steps.iter().map(|it| step_name(it, &steps)))
        };
        assert_eq!(names(&["key == 'a'"]), ["weir.Cel"]);
        assert_eq!(names(&["key != 'a'", "key != 'b'"]), ["weir.Cel (key != 'a')", "weir.Cel (key != 'b')"]);
    }
}
