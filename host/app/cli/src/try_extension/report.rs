//! The output of `weir try` that filters and listers share. A closed pipe does not end the command, because its exit
//! status must report the expectations.

use anyhow::bail;
use serde::Serialize;
use weir_model::build_label;
use weir_runtime::{CapturedLine, LogCapture};
use weir_text::Reason;
use weir_types::{Backtrace, CallFailure, CallFailureKind};

use super::LocalExtension;
use super::sample::Origin;
use crate::output::{self, Format};

/// Number of mismatches that the final error names.
const MAX_NAMED_MISMATCHES: usize = 10;

#[derive(Serialize)]
pub(super) struct Failure {
    kind: &'static str,
    reason: Reason,
    /// Innermost first. Empty if the component has no function names.
    #[serde(skip_serializing_if = "Option::is_none")]
    backtrace: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'static str>,
}

impl From<CallFailure> for Failure {
    fn from(CallFailure { kind, reason, backtrace }: CallFailure) -> Self {
        let hint = backtrace.as_ref().and_then(|backtrace| backtrace.hint);
        Self {
            kind: kind.as_str(),
            reason,
            backtrace: backtrace.map(|backtrace| backtrace.frames.clone()),
            hint,
        }
    }
}

pub(super) fn print_json(result: &impl Serialize) -> anyhow::Result<()> {
    output::line_if_open(&weir_text::escape_json(&serde_json::to_string(result)?));
    Ok(())
}

/// Prints what the extension logged while it was loaded and configured, on standard error.
pub(super) fn print_startup_log(log: &LogCapture) {
    for CapturedLine { level, text } in log.take() {
        text.lines().for_each(|line| output::note(&format!("{level}: {line}")));
    }
}

/// Prints the logs and the failure of a call below its result.
pub(super) fn print_details(logs: &[CapturedLine], failure: Option<&Failure>) {
    // A filter gives the reason for a failure by logging it.
    let is_reason = |line: &CapturedLine| failure.is_some_and(|failure| failure.reason == line.text);
    logs.iter().filter(|line| !is_reason(line)).for_each(|line| print_detail(line.level, &line.text));
    if let Some(Failure { kind, reason, backtrace, hint }) = failure {
        let is_plain = *kind == CallFailureKind::Error.as_str();
        print_detail(&if is_plain { "failed".to_owned() } else { format!("failed ({kind})") }, reason);
        match backtrace.as_deref() {
            None => {}
            Some([]) => print_detail("backtrace", Backtrace::UNAVAILABLE),
            Some(frames) => print_detail("backtrace", &format!("innermost first\n{}", frames.join("\n"))),
        }
        if let Some(hint) = hint {
            print_detail("hint", hint);
        }
    }
}

/// Prints indented text, which can span lines, as a traceback does.
pub(super) fn print_detail(label: &str, text: &str) {
    let text = text.replace('\t', "    ");
    let mut lines = text.lines();
    output::line_if_open(&format!("    {label}: {}", lines.next().unwrap_or_default()));
    lines.for_each(|line| output::line_if_open(&format!("      {line}")));
}

/// Prints the totals and the cost. With JSON output they go to standard error.
pub(super) fn print_summary(extension: &LocalExtension, totals: &str, cost: &str, format: Format) {
    let print = match format {
        Format::Json => output::note,
        Format::Table => {
            output::line_if_open("");
            output::line_if_open
        }
    };
    let info = extension.info();
    print(&format!(
        "{} {}: {totals}",
        extension.class,
        build_label(&info.summary.version, &info.summary.sha256)
    ));
    print(&format!("cost: {cost}"));
    if info.code == "winch" {
        print("this code was not optimized; add --optimize to measure its cost in a server");
    }
}

/// Fails if any result does not match its expectation. `None` stands for a line without one.
pub(super) fn check_expectations<'a>(
    results: impl Iterator<Item = (&'a Origin, Option<bool>)>,
) -> anyhow::Result<()> {
    let mut mismatches: Vec<String> = results
        .filter(|(_, matches)| *matches == Some(false))
        .map(|(origin, _)| origin.to_string())
        .collect();
    if mismatches.is_empty() {
        return Ok(());
    }
    let count = output::pluralize(mismatches.len() as u64, "expectation was", "expectations were");
    if mismatches.len() > MAX_NAMED_MISMATCHES {
        mismatches.splice(MAX_NAMED_MISMATCHES.., ["…".to_owned()]);
    }
    bail!("{count} not met: {}", mismatches.join(", "))
}
