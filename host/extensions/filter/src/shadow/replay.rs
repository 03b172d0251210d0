//! Replay: compares a candidate with the active version on stored messages. Nothing is delivered,
//! acknowledged or counted. The caller reads the messages, and controls the rate and the end of the replay.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_model::{ComparedVersion, Diff, Difference};
use weir_registry::{Candidate, ConfiguredExtension, Reader, Registry};
use weir_runtime::in_shadow_mode;
use weir_types::Field;
use weir_types::clock::thread_cpu_time;

use super::comparison::Comparison;
use super::cpu_throttle::CpuThrottle;
use super::evaluate::{CandidateEvaluator, ISOLATION_BUDGET};
use super::{NICE, Viewable};
use crate::call::FilterCaller;

/// A comparison over stored messages. Its methods block, so run it on a dedicated thread.
pub struct ShadowReplay {
    candidate: Arc<Candidate>,
    evaluator: CandidateEvaluator,
    shadow: Arc<ConfiguredExtension>,
    caller: FilterCaller,
    active: Arc<ConfiguredExtension>,
    active_version: ComparedVersion,
    /// The union of the fields that both versions read.
    fields: Arc<[Field]>,
    comparison: Comparison,
    throttle: CpuThrottle,
    /// The thread's CPU time after the last batch.
    cpu_time: Duration,
}

impl ShadowReplay {
    /// Creates a replay that compares a candidate with the active version of its class. Both use `config` or,
    /// if it is `None`, the configuration that each has or would have when active. `cpu_ppm` is the CPU
    /// budget, in millionths of one CPU.
    ///
    /// # Errors
    /// An error message if either version cannot be called.
    pub fn new(
        extensions: &Registry,
        candidate: Arc<Candidate>,
        config: Option<&Value>,
        cpu_ppm: u32,
    ) -> Result<Self, String> {
        let class = candidate.class();
        let info = extensions.info(class).ok_or_else(|| format!("{class} is not registered"))?.summary;
        let active = extensions
            .configured(class, extensions.kind_of_step(class), config)
            .map_err(|error| error.to_string())?;
        let shadow = in_shadow_mode(|| candidate.configured(config))
            .map_err(|reason| format!("cannot configure the candidate: {reason}"))?;
        let (classes, reader) = (extensions.snapshot(), Reader::Operator(class.tenant().map(str::to_owned)));
        let [active, shadow] =
            [active, shadow].map(|it| classes.with_tables(&it, &reader).map_err(|error| error.to_string()));
        let (active, shadow) = (active?, shadow?);
        let fields = Field::union([&active, &shadow].into_iter().map(|filter| &**filter.reads()));
        Ok(Self {
            evaluator: CandidateEvaluator::new(Arc::clone(&candidate)),
            candidate,
            shadow,
            caller: FilterCaller::new(ISOLATION_BUDGET),
            active,
            active_version: ComparedVersion { version: info.version, sha256: info.sha256 },
            fields,
            comparison: Comparison::default(),
            throttle: CpuThrottle::new(cpu_ppm),
            cpu_time: Duration::ZERO,
        })
    }

    /// Lowers the priority of the calling thread.
    pub fn lower_priority() {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            tracing::warn!(%error, "failed to lower the priority of the replay thread");
        }
    }

    /// Evaluates the first `rows` messages with both versions and returns the differences. The CPU time spent
    /// on reading since `start` is also charged to the budget.
    ///
    /// # Errors
    /// If the messages cannot be decoded.
    pub fn evaluate(
        &mut self,
        messages: &dyn Viewable,
        rows: u32,
        start: Instant,
    ) -> Result<Vec<Difference>, String> {
        let mut differences = Vec::new();
        let fields = Arc::clone(&self.fields);
        let result = messages.view(&fields, &mut |view| {
            let rows: Vec<u32> = (0..rows.min(u32::try_from(view.len()).unwrap_or(u32::MAX))).collect();
            let (results, took) =
                in_shadow_mode(|| self.caller.evaluate_uncounted(&self.active, view, &rows));
            let (shadow, shadow_took) =
                in_shadow_mode(|| self.evaluator.evaluate_view(&self.shadow, view, &rows));
            self.comparison.record_cost(rows.len(), took, shadow_took);
            for (row, (active, shadow)) in rows.iter().zip(results.iter().zip(&shadow)) {
                let Some(verdict) = active.to_verdict() else {
                    self.comparison.not_evaluated += 1;
                    continue;
                };
                differences.extend(
                    self.comparison
                        .compare((verdict, active.rewrite()), shadow, || messages.location(*row))
                        .cloned(),
                );
            }
            self.evaluator.stop_if_due();
        });
        let before = std::mem::replace(&mut self.cpu_time, thread_cpu_time());
        self.throttle.spend(self.cpu_time.saturating_sub(before).min(start.elapsed()), 1);
        result.map(|()| differences)
    }

    /// Returns how long to wait before reading more messages.
    pub fn pause(&self) -> Duration {
        self.throttle.delay()
    }

    /// Returns the reason that the candidate was stopped, if it was.
    pub fn stopped(&self) -> Option<&str> {
        self.candidate.stopped()
    }

    /// Returns the comparison so far.
    pub fn diff(&self) -> Diff {
        self.comparison.clone().into_diff(self.active_version.clone(), &self.candidate, 0)
    }
}
