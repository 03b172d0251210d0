//! `weir filter trace`: streams filter decisions.

use clap::Args;
use weir_client::admin::model::{Decision, FilterVerdict, TraceLine, TraceRecord, build_label};
use weir_client::admin::routes::TraceDecisions;

use super::arguments;
use super::global_options::GlobalOptions;
use super::output;
use super::output::Format;

/// Arguments of `weir filter trace`.
#[derive(Debug, Args)]
pub(super) struct Trace {
    /// Trace only this topic, including all its partitions.
    #[arg(long, value_parser = arguments::full_topic)]
    topic: Option<String>,
    /// Trace only this subscription.
    #[arg(long, short = 's')]
    subscription: Option<String>,
    /// Trace only chains that contain this class.
    #[arg(long, value_parser = arguments::class)]
    class: Option<String>,
    /// Print one in every N decisions.
    #[arg(long, value_name = "N", value_parser = arguments::number, default_value_t = 1)]
    sample: u64,
    /// Stop after N decisions.
    #[arg(short = 'n', long, value_name = "N", value_parser = arguments::number)]
    number: Option<u64>,
}

impl Trace {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let Self { topic, subscription, class, sample, .. } = self;
        let mut lines = global.admin()?.stream(TraceDecisions { topic, subscription, class, sample }).await?;
        let mut remaining = self.number.unwrap_or(u64::MAX);
        while remaining > 0
            && let Some(line) = lines.next().await?
        {
            remaining -= u64::from(line.decision.is_some());
            match global.output {
                Format::Json => output::json_line(&line)?,
                Format::Table => print(&line),
            }
        }
        Ok(())
    }
}

fn print(TraceLine { decision, lost }: &TraceLine) {
    if let Some(lost) = lost {
        output::note(&format!(
            "{} lost because the output could not keep up; use --sample to reduce the rate",
            output::pluralize(*lost, "decision", "decisions")
        ));
    }
    let Some(TraceRecord { topic, subscription, id, decision }) = decision else { return };
    let Decision { at, outcome, filters, reason } = decision;
    let mut reason = reason.as_deref();
    let mut chain = Vec::new();
    for FilterVerdict { class, version, sha256, said, .. } in filters {
        let cause = reason.take_if(|_| said == "failed").map(|reason| format!(": {reason}"));
        chain.push(format!("{class} {} {said}{}", build_label(version, sha256), cause.unwrap_or_default()));
    }
    let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let text =
        format!("{outcome:11} {id} {topic}, subscription {subscription}: {}{reason}", chain.join(", "));
    output::line(&format!("{} {text}", output::format_time(*at)));
}
