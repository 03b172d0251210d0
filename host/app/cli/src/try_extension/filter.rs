//! `weir try` for a filter or transform: prints a result for each message, then a summary.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use serde::Serialize;
use tokio::sync::watch;
use weir_host::unstable::MessageFields;
use weir_model::ErrorCode;
use weir_model::Explanation;
use weir_registry::ConfiguredExtension;
use weir_runtime::CapturedLine;
use weir_types::{Field, Kind, Rewrite, Verdict};

use super::evaluate::{Cost, Evaluation, Evaluator, Outcome};
use super::report::{self, Failure};
use super::sample::{Expected, Origin, Sample, VerdictName};
use super::transform::Content;
use super::{LocalExtension, advice, divert_stdout};
use crate::failure::Coded;
use crate::message::{explanation_lines, value_lines};
use crate::output::{self, Format};

/// A call to native code counts as hung once it has exceeded its deadline by this much.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of characters shown of a message.
const PREVIEW_CHARS: usize = 72;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct MessageResult<'a> {
    #[serde(flatten)]
    origin: &'a Origin,
    verdict: VerdictName,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    /// Set only if it differs from `verdict`.
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_verdict: Option<VerdictName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Content>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    other_batch_output: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<&'a Expected>,
    #[serde(skip_serializing_if = "Option::is_none")]
    matches: Option<bool>,
    logs: Vec<CapturedLine>,
    failure: Option<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    explanation: Option<Explanation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    paths: Vec<(String, String)>,
    nanos_per_message: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice: Vec<String>,
}

pub(super) async fn run(
    extension: &LocalExtension,
    samples: Vec<Sample>,
    format: Format,
) -> anyhow::Result<()> {
    let kind = extension.message_kind().unwrap_or(Kind::Filter);
    let (filter, samples) = (extension.configured(kind)?, Arc::from(samples));
    let Evaluation { outcomes, cost, warnings } = evaluate(extension, &filter, &samples).await?;
    let per_message = cost.as_ref().ok().and_then(Option::as_ref).map(|cost| cost.per_message);
    let results: Vec<_> = samples
        .iter()
        .zip(outcomes)
        .map(|(sample, outcome)| {
            let advice = outcome.excess.advice(extension, kind);
            MessageResult::new(sample, outcome, per_message, advice)
        })
        .collect();
    let width = samples.iter().map(|sample| sample.origin.to_string().len()).max().unwrap_or(0);
    for (result, sample) in results.iter().zip(&*samples) {
        match format {
            Format::Json => report::print_json(result)?,
            Format::Table => result.print(sample, width),
        }
    }
    let cost = match cost {
        Ok(Some(Cost { per_message, evaluations, batch_size })) => format!(
            "{} per message in the extension, over {evaluations} evaluations in batches of {batch_size}",
            output::format_duration(per_message)
        ),
        Ok(None) => "not measured, because every message failed".to_owned(),
        Err(failure) => {
            format!("not measured, because the messages pass alone but fail in a batch: {}", failure.cause())
        }
    };
    report::print_summary(extension, &totals(&results, kind), &cost, format);
    for field in filter.reads().iter() {
        if let Field::Property(name) | Field::Number(name) = field
            && !samples.iter().any(|sample| sample.message.properties.contains_key(&**name))
        {
            output::note(&format!("the {} reads the property {name:?}, which no message has", kind.as_str()));
        }
    }
    warnings.iter().for_each(|warning| output::note(&format!("warning: {warning}")));
    advice::print(results.iter().map(|result| (result.origin, &result.advice[..])));
    report::check_expectations(results.iter().map(|result| (result.origin, result.matches)))
}

/// Evaluates on another thread, because native code cannot be interrupted.
async fn evaluate(
    extension: &LocalExtension,
    filter: &Arc<ConfiguredExtension>,
    samples: &Arc<[Sample]>,
) -> anyhow::Result<Evaluation> {
    let _diverted = divert_stdout()?;
    let (progress, mut calls) = watch::channel(0);
    let evaluator = Evaluator {
        filter: Arc::clone(filter),
        samples: Arc::clone(samples),
        deadline: extension.limits.deadline,
        log: extension.log,
        progress,
    };
    let mut evaluation = tokio::task::spawn_blocking(move || evaluator.run());
    let timeout = extension.limits.deadline.saturating_add(HANG_TIMEOUT);
    loop {
        if let Ok(done) = tokio::time::timeout(timeout, &mut evaluation).await {
            return done?;
        }
        let call = calls.borrow_and_update();
        if !call.has_changed() && !filter.is_component() {
            bail!(Coded(
                ErrorCode::FailingFilter,
                format!(
                    "{}: the filter has not returned for over {}; native code cannot be interrupted",
                    samples[*call].origin,
                    output::format_duration(timeout)
                )
            ));
        }
    }
}

impl<'a> MessageResult<'a> {
    fn new(sample: &'a Sample, outcome: Outcome, per_message: Option<Duration>, advice: Vec<String>) -> Self {
        let verdict = name(outcome.verdict);
        let batch_verdict = outcome.batch_verdict.map(name).filter(|other| *other != verdict);
        let after = outcome.rewrite.map(|rewrite| Content::new(sample, &rewrite));
        let is_met = |expected: &Expected| match expected {
            Expected::Verdict(expected) => *expected == verdict,
            Expected::Output(expected) => after.as_ref().is_some_and(|after| after.matches(expected)),
        };
        let is_repeatable = batch_verdict.is_none() && !outcome.has_other_batch_output;
        Self {
            origin: &sample.origin,
            verdict,
            delay_ms: match outcome.verdict {
                Verdict::Reschedule(delay) => Duration::from(delay).as_millis().try_into().ok(),
                Verdict::Accept | Verdict::Reject | Verdict::Failed => None,
            },
            batch_verdict,
            other_batch_output: outcome.has_other_batch_output,
            expect: sample.expect.as_ref(),
            matches: sample.expect.as_ref().map(|expected| is_met(expected) && is_repeatable),
            before: after.as_ref().map(|_| Content::new(sample, &Rewrite::default())),
            after,
            logs: outcome.logs,
            failure: outcome.failure.map(Failure::from),
            explanation: outcome.explanation,
            paths: outcome.paths,
            nanos_per_message: per_message.and_then(|time| time.as_nanos().try_into().ok()),
            advice,
        }
    }

    fn print(&self, sample: &Sample, width: usize) {
        let verdict = match self.delay_ms.map(Duration::from_millis) {
            Some(delay) => format!("{} in {}", self.verdict, output::format_duration(delay)),
            None => self.verdict.to_string(),
        };
        let origin = self.origin.to_string();
        match self.before.as_ref().zip(self.after.as_ref()) {
            Some((before, after)) if before != after => {
                output::line_if_open(&format!("{origin:width$}  changed"));
                after.print_after(before);
            }
            Some(_) => {
                output::line_if_open(format!("{origin:width$}  same    {}", preview(sample)).trim_end());
            }
            None => {
                output::line_if_open(format!("{origin:width$}  {verdict:6}  {}", preview(sample)).trim_end());
            }
        }
        if self.other_batch_output {
            report::print_detail("in a batch", "the output differs, so it depends on more than this message");
        }
        report::print_details(&self.logs, self.failure.as_ref());
        // An accepted message is explained only if it is a surprise.
        if let Some(explanation) =
            self.explanation.as_ref().filter(|it| it.condition.is_some() || self.matches == Some(false))
        {
            explanation_lines(explanation)
                .iter()
                .for_each(|line| output::line_if_open(&format!("    {line}")));
        }
        if self.verdict != VerdictName::Accept || self.matches == Some(false) {
            value_lines(&self.paths).for_each(|line| output::line_if_open(&format!("    {line}")));
        }
        if let Some(verdict) = self.batch_verdict {
            report::print_detail(
                "in a batch",
                &format!("{verdict}, so the verdict depends on more than this message"),
            );
        }
        if let (Some(expected), Some(false)) = (self.expect, self.matches) {
            report::print_detail("MISMATCH", &format!("expected {expected}"));
        }
    }
}

fn name(verdict: Verdict) -> VerdictName {
    match verdict {
        Verdict::Accept => VerdictName::Accept,
        Verdict::Reject => VerdictName::Reject,
        Verdict::Reschedule(_) => VerdictName::Reschedule,
        Verdict::Failed => VerdictName::Fail,
    }
}

fn preview(sample: &Sample) -> String {
    let MessageFields { properties, payload, .. } = &sample.message;
    let properties: String = properties.iter().map(|(name, value)| format!("{name}={value} ")).collect();
    let text = match sample
        .decoded_payload(&Rewrite::default())
        .as_deref()
        .map_or_else(|| str::from_utf8(payload), Ok)
    {
        Ok(text) => format!("{properties}{text}"),
        Err(_binary) => format!("{properties}({}, binary)", output::format_size(payload.len() as u64)),
    };
    output::shorten(&text, PREVIEW_CHARS)
}

fn totals(results: &[MessageResult<'_>], kind: Kind) -> String {
    let count = |verdict| results.iter().filter(|result| result.verdict == verdict).count();
    if kind == Kind::Transform {
        let changed = results.iter().filter(|result| result.before != result.after).count();
        let (same, failed) = (count(VerdictName::Accept) - changed, count(VerdictName::Fail));
        return format!("{changed} changed, {same} unchanged, {failed} failed");
    }
    format!(
        "{} accepted, {} rejected, {} rescheduled, {} failed",
        count(VerdictName::Accept),
        count(VerdictName::Reject),
        count(VerdictName::Reschedule),
        count(VerdictName::Fail)
    )
}
