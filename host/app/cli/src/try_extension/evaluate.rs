//! The calls that `weir try` makes to a filter or transform.
//!
//! Each message is first evaluated alone, so that logs and failures can be attributed to it. A server evaluates
//! batches, so a second instance then gets the messages together: once to compare the verdicts, and repeatedly to
//! measure the cost. A message whose whole call has failed is left out of the batches.
//!
//! The cost includes copying a batch into a component. It excludes reading, decoding and sending messages, and waiting
//! for a processor. For a lister, `lister` reports the mean wall-clock time of one call for each request instead.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use weir_model::Explanation;
use weir_registry::ConfiguredExtension;
use weir_runtime::{CapturedLine, LogCapture, take_last_warning};
use weir_types::clock::Stopwatch;
use weir_types::{CallFailure, CallFailureKind, MessageFilter, Messages, Rewrite, TopicSchemas, Verdict};

use super::advice::{Excess, MAX_REPEATED_INPUTS};
use super::sample::Sample;

/// Maximum number of messages in one call.
const MAX_BATCH_SIZE: usize = 256;

/// A slow filter gets batches that take about this long, to stay well within its deadline.
const MAX_BATCH_DURATION: Duration = Duration::from_millis(100);

/// Large messages get batches with about this many bytes of payload.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Minimum duration of the cost measurement.
const MEASUREMENT_DURATION: Duration = Duration::from_millis(100);

/// The result for one message.
pub(super) struct Outcome {
    /// The verdict of the call with only this message.
    pub(super) verdict: Verdict,
    /// The verdict within a batch, if the message was in one.
    pub(super) batch_verdict: Option<Verdict>,
    /// The changes, if a transform has accepted the message.
    pub(super) rewrite: Option<Rewrite>,
    /// Whether those differ within a batch.
    pub(super) has_other_batch_output: bool,
    pub(super) failure: Option<CallFailure>,
    pub(super) logs: Vec<CapturedLine>,
    pub(super) explanation: Option<Explanation>,
    /// The paths that the extension declares, with their values.
    pub(super) paths: Vec<(String, String)>,
    /// The active time of the call, or `None` if the whole call failed.
    pub(super) duration: Option<Duration>,
    pub(super) excess: Excess,
}

/// The measured cost of batched calls.
pub(super) struct Cost {
    pub(super) per_message: Duration,
    pub(super) evaluations: u32,
    pub(super) batch_size: usize,
}

pub(super) struct Evaluation {
    /// One for each sample.
    pub(super) outcomes: Vec<Outcome>,
    /// `None` if no message got a verdict, and an error if a batched call failed.
    pub(super) cost: Result<Option<Cost>, CallFailure>,
    /// What the filter finds when it compares itself with the schema of the last sample.
    pub(super) warnings: Vec<String>,
}

pub(super) struct Evaluator {
    pub(super) filter: Arc<ConfiguredExtension>,
    pub(super) samples: Arc<[Sample]>,
    pub(super) deadline: Duration,
    pub(super) log: &'static LogCapture,
    /// Receives the index of the first sample of each call, before the call.
    pub(super) progress: watch::Sender<usize>,
}

/// The arguments of one call.
struct Batch<'a> {
    first_sample: usize,
    messages: Messages<'a>,
    rows: Vec<u32>,
}

impl Evaluator {
    pub(super) fn run(&self) -> anyhow::Result<Evaluation> {
        let mut instance = None;
        let outcomes = (0..self.samples.len()).map(|index| self.evaluate_alone(index, &mut instance));
        let mut outcomes = outcomes.collect::<anyhow::Result<Vec<_>>>()?;
        let warnings = instance.zip(self.samples.last()).map(|(mut filter, sample)| {
            let (format, matches) = (&sample.message.format, filter.take_matches().unwrap_or_default());
            let mut schemas = TopicSchemas::new("the last message", Arc::clone(format));
            schemas.versions = self.samples.iter().map(|it| Arc::clone(&it.message.format)).collect();
            schemas.versions.dedup_by(|one, other| Arc::ptr_eq(one, other));
            schemas.seen = matches
                .iter()
                .filter(|(_, counts)| counts.matches > 0)
                .map(|(rule, _)| rule.text.clone())
                .collect();
            let unmatched = matches.iter().filter(|(_, counts)| counts.is_unmatched());
            let unmatched = unmatched.map(|(rule, _)| format!("{} matches none of the messages", rule.text));
            filter
                .warnings(format)
                .iter()
                .chain(
                    &weir_cel::check_paths(weir_types::Field::paths(self.filter.fields()), format).warnings,
                )
                .map(|finding| finding.text().to_owned())
                .chain(filter.check_schemas(&[schemas]).err())
                .chain(unmatched)
                .collect()
        });
        if !self.filter.is_component() {
            let reason = "cannot create a second instance; a server needs several, and those of a native library share its statics";
            drop(self.filter.filter().context(reason)?);
        }
        let cost = self.evaluate_together(&mut outcomes);
        self.find_slow_messages(&mut outcomes)?;
        Ok(Evaluation { outcomes, cost, warnings: warnings.unwrap_or_default() })
    }

    /// Tells slow code from a lazy initialization, which is late only once in each instance.
    fn find_slow_messages(&self, outcomes: &mut [Outcome]) -> anyhow::Result<()> {
        let late = outcomes.iter_mut().enumerate().filter(|(_, outcome)| outcome.excess.is_late);
        for (earlier, (index, outcome)) in late.enumerate() {
            // Native code is initialized once for the process.
            outcome.excess.is_late_again |= earlier > 0 && !self.filter.is_component();
            if !outcome.excess.is_late_again && earlier < MAX_REPEATED_INPUTS {
                let mut instance = None;
                self.evaluate_alone(index, &mut instance)?;
                outcome.excess.is_late_again = self.evaluate_alone(index, &mut instance)?.excess.is_late;
            }
        }
        Ok(())
    }

    /// As in the server, a failed call discards its instance. A call that fails on a used
    /// instance is repeated on a new one.
    fn evaluate_alone(
        &self,
        index: usize,
        used: &mut Option<Box<dyn MessageFilter>>,
    ) -> anyhow::Result<Outcome> {
        let is_fresh = used.is_none();
        let mut instance =
            used.take().map_or_else(|| self.filter.filter(), Ok).context("cannot create an instance")?;
        // What `configure` logs does not belong to this message.
        drop((self.log.take(), take_last_warning()));
        let strain = self.filter.strain();
        let (batch, mut stopwatch) = (self.batch(&[index]), self.stopwatch());
        let result = self.call(&mut *instance, &batch);
        let (duration, logs) = (stopwatch.lap(), self.log.take());
        let mut excess = Excess::between(strain, self.filter.strain());
        excess.is_late |= !self.filter.is_component() && duration > self.deadline;
        let explanation = result.is_ok().then(|| instance.explain(&batch.messages, 0)).flatten();
        let mut rewrite = None;
        let (verdict, failure, duration) = match result {
            Ok((verdicts, mut rewrites)) => {
                rewrite = rewrites.pop();
                *used = Some(instance);
                let failure = (verdicts[0] == Verdict::Failed).then(|| {
                    let reason = take_last_warning();
                    CallFailure::new(
                        CallFailureKind::Error,
                        reason.unwrap_or_else(|| "the filter returned an error without a reason".into()),
                    )
                });
                (verdicts[0], failure, Some(duration))
            }
            Err(failure) if is_fresh => (Verdict::Failed, Some(failure), None),
            Err(failure) => {
                drop(instance);
                let mut outcome = self.evaluate_alone(index, used)?;
                if outcome.duration.is_some() {
                    let text =
                        format!("weir repeated this call on a new instance after a failure ({failure})");
                    outcome.logs.splice(..0, logs.into_iter().chain([CapturedLine { level: "warn", text }]));
                }
                return Ok(outcome);
            }
        };
        Ok(Outcome {
            verdict,
            batch_verdict: None,
            rewrite,
            has_other_batch_output: false,
            failure,
            logs,
            explanation,
            paths: batch.messages.path_values(0, self.filter.fields()),
            duration,
            excess,
        })
    }

    /// Records the verdicts of batched calls, and measures their cost on the messages that do not fail.
    fn evaluate_together(&self, outcomes: &mut [Outcome]) -> Result<Option<Cost>, CallFailure> {
        let mut indices: Vec<usize> =
            (0..outcomes.len()).filter(|index| outcomes[*index].duration.is_some()).collect();
        let batch_size = self.batch_size(&indices, outcomes);
        let mut instance = self.filter.filter()?;
        for chunk in indices.chunks(batch_size) {
            let (verdicts, rewrites) = match self.call(&mut *instance, &self.batch(chunk)) {
                // The instance may have been full, or not yet initialized.
                Err(failure)
                    if matches!(failure.kind, CallFailureKind::Memory | CallFailureKind::Deadline) =>
                {
                    instance = self.renew(chunk).ok_or(failure)?;
                    continue;
                }
                result => result?,
            };
            let mut rewrites = rewrites.into_iter();
            for (index, verdict) in chunk.iter().zip(verdicts) {
                let outcome = &mut outcomes[*index];
                outcome.batch_verdict = Some(verdict);
                outcome.has_other_batch_output =
                    verdict == Verdict::Accept && rewrites.next() != outcome.rewrite;
            }
        }
        indices.retain(|index| outcomes[*index].verdict != Verdict::Failed);
        if indices.is_empty() {
            return Ok(None);
        }
        self.measure(&mut *instance, &indices, self.batch_size(&indices, outcomes)).map(Some)
    }

    /// Returns a new instance that has evaluated these messages alone, as a server's has after their batch has failed.
    fn renew(&self, indices: &[usize]) -> Option<Box<dyn MessageFilter>> {
        let mut instance = None;
        for index in indices {
            // The first pass has reported these outcomes.
            self.evaluate_alone(*index, &mut instance).ok()?;
        }
        instance
    }

    fn batch_size(&self, indices: &[usize], outcomes: &[Outcome]) -> usize {
        let time: Duration = indices.iter().filter_map(|index| outcomes[*index].duration).sum();
        let by_time = MAX_BATCH_DURATION.div_duration_f64(time) * indices.len() as f64;
        let bytes: usize = indices.iter().map(|index| self.samples[*index].message.payload.len()).sum();
        let by_bytes = MAX_BATCH_BYTES.saturating_mul(indices.len()) / bytes.max(1);
        by_bytes.min(by_time as usize).clamp(1, MAX_BATCH_SIZE)
    }

    fn measure(
        &self,
        instance: &mut dyn MessageFilter,
        indices: &[usize],
        batch_size: usize,
    ) -> Result<Cost, CallFailure> {
        // Repeat the messages to fill the batches, as a backlog would.
        let filled: Vec<usize> =
            indices.iter().copied().cycle().take(indices.len().next_multiple_of(batch_size)).collect();
        let batches: Vec<Batch<'_>> = filled.chunks(batch_size).map(|chunk| self.batch(chunk)).collect();
        // The first full batch grows the instance's memory.
        self.call(instance, &batches[0])?;
        let (mut stopwatch, mut time, mut evaluations) = (self.stopwatch(), Duration::ZERO, 0);
        while time < MEASUREMENT_DURATION {
            for batch in &batches {
                evaluations += self.call(instance, batch)?.0.len() as u32;
            }
            time += stopwatch.lap();
        }
        Ok(Cost { per_message: time / evaluations, evaluations, batch_size })
    }

    fn batch(&self, indices: &[usize]) -> Batch<'_> {
        let fields = Arc::clone(self.filter.reads());
        let mut messages =
            if self.filter.is_component() { Messages::for_components(fields) } else { Messages::new(fields) };
        indices.iter().for_each(|index| self.samples[*index].message.append_to(&mut messages));
        Batch { first_sample: indices[0], messages, rows: (0..).take(indices.len()).collect() }
    }

    fn call(
        &self,
        instance: &mut dyn MessageFilter,
        batch: &Batch<'_>,
    ) -> Result<(Vec<Verdict>, Vec<Rewrite>), CallFailure> {
        self.progress.send_replace(batch.first_sample);
        let mut verdicts = Vec::with_capacity(batch.rows.len());
        instance.evaluate(&batch.messages, &batch.rows, &mut verdicts)?;
        Ok((verdicts, instance.take_rewrites().unwrap_or_default()))
    }

    fn stopwatch(&self) -> Stopwatch {
        Stopwatch::start(!self.filter.is_component())
    }
}
