//! `weir extension diff`, `promote` and `replay`: commands that compare a candidate with the active version
//! or activate it.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use weir_client::admin::Upload;
use weir_client::admin::model::released;
use weir_client::admin::model::{Cost, Diff, Difference, Extension, build_label};
use weir_client::admin::routes::{DiffCandidate, PromoteCandidate, ReplayMessages};
use weir_model::ErrorCode;
use weir_text::ShellCommand;

use super::arguments;
use super::artifact::{self, Component, describe_build};
use super::config_argument::read_config;
use super::failure::Coded;
use super::global_options::GlobalOptions;
use super::output::{self, Format, Table};

/// Arguments of `weir extension replay`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  weir extension replay demo.LateFlights --topic flights --from earliest --count 100000\n  weir extension replay demo.LateFlights --topic flights -s late --file plugins/late-flights.wasm --config '{\"minutes\": 30}'"
)]
pub(super) struct Replay {
    /// Class name.
    #[arg(value_parser = arguments::class)]
    class: String,
    /// Use this tenant's class, CLASS@TENANT.
    #[arg(long)]
    tenant: Option<String>,
    /// Topic whose stored messages are evaluated: a non-partitioned topic or a single partition.
    #[arg(long, value_parser = arguments::topic)]
    topic: String,
    /// Use the configuration that this subscription's binding gives the class.
    #[arg(short = 's', long)]
    subscription: Option<String>,
    /// Start position: earliest, a message ID (ledger:entry), or a time (2026-11-30T08:00:00Z, or
    /// milliseconds since 1970).
    #[arg(long, default_value = "earliest", value_name = "earliest|MESSAGE-ID|TIME")]
    from: String,
    /// Maximum number of messages to evaluate.
    #[arg(long, default_value_t = 10_000, value_name = "N", value_parser = arguments::number)]
    count: u64,
    /// Evaluate with the registered candidate of the class (the default without --file).
    #[arg(long, conflicts_with = "file")]
    candidate: bool,
    /// Evaluate with this component, a file or oci://REGISTRY/NAME:TAG, instead of the candidate. It is not stored.
    #[arg(long, value_name = "ARTIFACT")]
    file: Option<PathBuf>,
    /// Signature of --file: the file that cosign sign-blob --bundle writes.
    #[arg(long, value_name = "BUNDLE", requires = "file")]
    signature: Option<PathBuf>,
    /// Configuration for --file: inline JSON or the path of a JSON file.
    #[arg(long, value_name = "FILE|JSON", requires = "file")]
    config: Option<String>,
}

/// Returns the note about an extension's candidate that the extension list prints.
pub(super) fn list_note(extension: &Extension) -> Option<String> {
    let candidate = extension.other.get("candidate")?;
    let text = |key: &str| candidate.get(key).and_then(Value::as_str).unwrap_or("?");
    let (class, version, state) =
        (&extension.class, build_label(text("version"), text("sha256")), term(text("state")));
    let diff = ShellCommand::new("weir extension diff").arg(class);
    candidate
        .is_object()
        .then(|| format!("{class} has the candidate {version} ({state}); to compare it, run {diff}"))
}

pub(super) async fn promote(global: &GlobalOptions, class: &str, force: bool) -> anyhow::Result<()> {
    let admin = global.admin()?;
    // If this fails, so does the promotion, or there is nothing to warn about.
    let state =
        admin.call(DiffCandidate { class: class.into() }).await.map(|diff| diff.state).unwrap_or_default();
    let registered = admin.call(PromoteCandidate { class: class.into(), force, expect: None }).await?;
    if let Some(reason) = released::candidate_stop(&state) {
        let rollback = ShellCommand::new("weir extension rollback").arg(class);
        output::note(&format!(
            "warning: weir had stopped the candidate, because {reason}. To undo the promotion, run {rollback}"
        ));
    }
    if global.output == Format::Json {
        return output::json(&registered);
    }
    let build = describe_build(&admin, &registered).await;
    let promoted = match (registered.unchanged, registered.reconfigured) {
        (true, _) => "configuration",
        (false, true) => "version and configuration",
        (false, false) => "version",
    };
    let verb = if !registered.unchanged && registered.reconfigured { "are" } else { "is" };
    output::line(&format!("the candidate's {promoted} of {class} {verb} now active ({build})"));
    Ok(())
}

pub(super) async fn diff(global: &GlobalOptions, class: &str) -> anyhow::Result<()> {
    let diff = global.admin()?.call(DiffCandidate { class: class.into() }).await?;
    if global.output == Format::Json {
        return output::json(&diff);
    }
    print(&diff);
    output::paragraph(&format!(
        "state: {}; compared since {}",
        term(&diff.state),
        output::format_time(diff.since)
    ));
    if !diff.last.is_empty() {
        output::paragraph("most recent differences:");
        let mut lines = DifferenceLines::default();
        diff.last.iter().for_each(|difference| output::line(&lines.format(difference)));
    }
    Ok(())
}

impl Replay {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let class = artifact::full_name(self.class, self.tenant.as_deref())?;
        let mut upload = None;
        if let Some(file) = &self.file {
            let Component { bytes, signature } =
                artifact::fetch(file, self.signature.as_deref(), global.output).await?;
            let config = self.config.as_deref().map(read_config).transpose()?;
            upload = Some(Upload { component: bytes.into(), signature, config });
        }
        let Self { topic, subscription, count, .. } = self;
        let route = ReplayMessages {
            class,
            topic,
            subscription,
            from: Some(start_position(&self.from)),
            count: Some(count),
        };
        let mut lines = global.admin()?.replay(route, upload).await?;
        let style = ProgressStyle::with_template("{bar:30} {pos} of up to {len} messages, {per_sec}")?;
        let progress = ProgressBar::new(count).with_style(style);
        let mut differences = DifferenceLines::default();
        while let Some(line) = lines.next().await? {
            if let Some(evaluated) = line.judged {
                progress.set_position(evaluated);
                continue;
            }
            if let Some(error) = line.error {
                progress.finish_and_clear();
                bail!(Coded(ErrorCode::Unavailable, format!("the replay failed: {error}")));
            }
            if global.output == Format::Json {
                progress.suspend(|| output::json_line(&line))?;
            } else if let Some(difference) = &line.difference {
                progress.suspend(|| output::line(&differences.format(difference)));
            }
            if let Some(diff) = line.diff {
                progress.finish_and_clear();
                if global.output == Format::Table {
                    if diff.messages > diff.agreements {
                        output::line("");
                    }
                    print(&diff);
                    output::paragraph(&format!("the replay has ended: {}", line.ended.unwrap_or_default()));
                    if let Some(unreadable @ 1..) = line.unreadable {
                        let messages = output::pluralize(unreadable, "message", "messages");
                        output::line(&format!("{messages} could not be decoded"));
                    }
                }
                return Ok(());
            }
        }
        progress.finish_and_clear();
        bail!(Coded(ErrorCode::Unavailable, "the replay was interrupted by the server".to_owned()))
    }
}

/// Converts an RFC 3339 time to milliseconds since the Unix epoch. Other values pass through for the server
/// to validate.
fn start_position(from: &str) -> String {
    match humantime::parse_rfc3339_weak(from) {
        Ok(time) => time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis().to_string(),
        Err(_not_a_time) => from.to_owned(),
    }
}

/// Prints the comparison of the two versions, one row for each measure.
fn print(diff: &Diff) {
    let Diff { in_force, candidate, in_force_cost, candidate_cost, .. } = diff;
    let mut table = Table::new(&["class", "active", "candidate"]).titled(&diff.class);
    let versions = [in_force, candidate].map(|build| build_label(&build.version, &build.sha256));
    let costs = |nanos: fn(&Cost) -> u64| {
        [in_force_cost, candidate_cost].map(|cost| output::format_duration(Duration::from_nanos(nanos(cost))))
    };
    for (name, [active_value, candidate_value]) in [
        ("version", versions),
        ("time per message, mean", costs(|cost| cost.mean_ns)),
        ("time per message, p99", costs(|cost| cost.p99_ns)),
    ] {
        table.row([name.to_owned(), active_value, candidate_value]);
    }
    table.print();
    output::line("");
    let mut table = Table::new(&["messages", ""]);
    table.pairs([("evaluated by both", diff.messages.to_string()), ("agreed", diff.agreements.to_string())]);
    for differing in &diff.differences {
        table.row([arrow(&differing.in_force, &differing.candidate), differing.messages.to_string()]);
    }
    table.pairs([
        ("skipped to save time", diff.skipped.to_string()),
        ("not evaluated", diff.unreached.to_string()),
    ]);
    table.print();
    for failure in &diff.failures {
        let (kind, reason) = (&failure.kind, &failure.last_reason);
        let messages = output::pluralize(failure.messages, "message", "messages");
        output::paragraph(&format!(
            "the candidate failed on {messages} ({kind}), most recently with: {reason}"
        ));
    }
}

/// Formats verdict differences, one on each line, without repeating the reason of a series of failures.
#[derive(Default)]
struct DifferenceLines {
    last_reason: Option<String>,
}

impl DifferenceLines {
    fn format(&mut self, difference: &Difference) -> String {
        let Difference { topic, subscription, id, in_force, candidate, reason, .. } = difference;
        let subscription = subscription.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        let reason = match reason {
            None => String::new(),
            Some(_) if *reason == self.last_reason => " (same reason)".to_owned(),
            Some(new) => format!(" ({})", self.last_reason.insert(new.clone())),
        };
        format!("{topic}{subscription} {id} {}{reason}", arrow(in_force, candidate))
    }
}

fn arrow(active: &str, candidate: &str) -> String {
    format!("{} -> {}", term(active), term(candidate))
}

/// Returns the word for people for a candidate's state or a verdict, whose values in JSON cannot change.
pub(crate) fn term(value: &str) -> &str {
    match value {
        "judging" => "running",
        "broke" => "failed",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_is_printed_when_it_changes() {
        let mut lines = DifferenceLines::default();
        for (reason, shown) in [("a", "a"), ("a", "same reason"), ("b", "b"), ("a", "a")] {
            let difference = serde_json::json!({
                "topic": "t", "id": "1:2", "in-force": "accept", "candidate": "broke", "reason": reason,
            });
            let line = lines.format(&serde_json::from_value(difference).unwrap());
            assert_eq!(line, format!("t 1:2 accept -> failed ({shown})"));
        }
    }

    #[test]
    fn start_time_is_converted_to_milliseconds() {
        assert_eq!(start_position("1970-01-01T00:00:01.5Z"), "1500");
        assert_eq!(start_position("2026-11-30 08:00:00"), "1796025600000");
        for position in ["earliest", "7:9:-1:0", "1764489600000", "yesterday"] {
            assert_eq!(start_position(position), position);
        }
    }
}
