//! Replay: compares a candidate with the active version on stored messages. Nothing is delivered,
//! acknowledged or counted. The caller reads the messages, and controls the rate and the end of the replay.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use weir_extension::clock::thread_cpu_time;
use weir_extension::{Candidate, Configured, Extensions, Field, Kind, aside};

use super::beside::Asker;
use super::comparison::{Comparison, Contender, Diff, Difference};
use super::{NICE, Pace, Viewable};
use crate::chain::union;
use crate::workers::Worker;

/// Time allowed for evaluating messages individually after the active version fails on a batch.
const ONE_BY_ONE: Duration = Duration::from_millis(500);

/// A comparison over stored messages. Its methods block, so run it on a dedicated thread.
pub struct Rehearsal {
    candidate: Arc<Candidate>,
    asker: Asker,
    beside: Arc<Configured>,
    worker: Worker,
    in_force: Arc<Configured>,
    told_as: Contender,
    /// The union of the fields that both versions read.
    fields: Arc<[Field]>,
    seen: Comparison,
    pace: Pace,
    /// The thread's CPU time after the last batch.
    cpu_time: Duration,
}

impl Rehearsal {
    /// Creates a replay that compares a candidate with the active version of its class. Both use `config` or,
    /// if it is `None`, the configuration that each has or would have when active. `cpu_ppm` is the CPU
    /// budget, in millionths of one CPU.
    ///
    /// # Errors
    /// An error message if either version cannot be called.
    pub fn new(
        extensions: &Extensions,
        candidate: Arc<Candidate>,
        config: Option<&Value>,
        share: u32,
    ) -> Result<Self, String> {
        let class = candidate.class();
        let info = extensions.info(class).ok_or_else(|| format!("{class} is not registered"))?;
        let in_force =
            extensions.configured(class, Kind::Filter, config).map_err(|error| error.to_string())?;
        let beside = aside(|| candidate.configured(config))
            .map_err(|reason| format!("cannot configure the candidate: {reason}"))?;
        let fields = union([&in_force, &beside].into_iter().map(|filter| &**filter.reads()));
        Ok(Self {
            asker: Asker::new(Arc::clone(&candidate)),
            candidate,
            beside,
            worker: Worker::aside(ONE_BY_ONE),
            in_force,
            told_as: Contender { version: info.version, sha256: info.sha256 },
            fields,
            seen: Comparison::default(),
            pace: Pace::new(share),
            cpu_time: Duration::ZERO,
        })
    }

    /// Lowers the priority of the calling thread.
    pub fn stand_back() {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            tracing::warn!(%error, "failed to lower the priority of the replay thread");
        }
    }

    /// Evaluates the first `rows` messages with both versions and returns the differences. The CPU time spent
    /// on reading since `start` is also charged to the budget.
    ///
    /// # Errors
    /// If the messages cannot be decoded.
    pub fn judge(
        &mut self,
        messages: &dyn Viewable,
        rows: u32,
        began: Instant,
    ) -> Result<Vec<Difference>, String> {
        let mut differences = Vec::new();
        let fields = Arc::clone(&self.fields);
        let judged = messages.view(&fields, &mut |view| {
            let rows: Vec<u32> = (0..rows.min(u32::try_from(view.len()).unwrap_or(u32::MAX))).collect();
            let (answers, took) = aside(|| self.worker.ask_aside(&self.in_force, view, &rows));
            let beside = aside(|| self.asker.ask_view(&self.beside, view, &rows));
            self.seen.cost(rows.len(), took, beside.took);
            for (row, (in_force, beside)) in rows.iter().zip(answers.iter().zip(&beside.answers)) {
                let Some(said) = in_force.said() else {
                    self.seen.not_said();
                    continue;
                };
                differences.extend(self.seen.compare(said, beside, || messages.place(*row)).cloned());
            }
            self.asker.stop_if_due();
        });
        let before = std::mem::replace(&mut self.cpu_time, thread_cpu_time());
        self.pace.spend(self.cpu_time.saturating_sub(before).min(began.elapsed()), 1);
        judged.map(|()| differences)
    }

    /// Returns how long to wait before reading more messages.
    pub fn pause(&self) -> Duration {
        self.pace.wait()
    }

    /// Returns the reason that the candidate was stopped, if it was.
    pub fn stopped(&self) -> Option<&str> {
        self.candidate.stopped()
    }

    /// Returns the comparison so far.
    pub fn diff(&self) -> Diff {
        self.seen.clone().told(self.told_as.clone(), &self.candidate, 0)
    }
}
