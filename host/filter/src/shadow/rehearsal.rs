//! A candidate and the version in force over messages that are stored: nothing is delivered, acknowledged or
//! counted. Whoever reads the messages says how fast, and when it is enough.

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

/// How long messages on which the version in force broke are judged one by one.
const ONE_BY_ONE: Duration = Duration::from_millis(500);

/// A comparison over stored messages. Blocks: for a thread of its own.
pub struct Rehearsal {
    candidate: Arc<Candidate>,
    asker: Asker,
    beside: Arc<Configured>,
    worker: Worker,
    in_force: Arc<Configured>,
    told_as: Contender,
    /// What both read.
    fields: Arc<[Field]>,
    seen: Comparison,
    pace: Pace,
    /// The CPU time of its thread after the last batch.
    cpu_time: Duration,
}

impl Rehearsal {
    /// Of a candidate with what is in force of its class, both with this configuration or, without one, the
    /// one that they have or would have. `share` is what it may have of one processor, in millionths.
    ///
    /// # Errors
    /// A sentence, when one of them cannot be called.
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
        let beside =
            aside(|| candidate.configured(config)).map_err(|reason| format!("the candidate: {reason}"))?;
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

    /// Has the calling thread stand back where the processors are busy.
    pub fn stand_back() {
        if let Err(error) = rustix::process::setpriority_process(None, NICE) {
            tracing::warn!(%error, "a replay does not stand back");
        }
    }

    /// Judges the first `rows` of these messages by both; gives back where they differ. The CPU time that reading
    /// took, since `began`, counts as spent.
    ///
    /// # Errors
    /// When the messages cannot be opened.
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

    /// How long to wait before more is read.
    pub fn pause(&self) -> Duration {
        self.pace.wait()
    }

    /// Why the candidate was stopped, if it was.
    pub fn stopped(&self) -> Option<&str> {
        self.candidate.stopped()
    }

    /// How the two compare so far.
    pub fn diff(&self) -> Diff {
        self.seen.clone().told(self.told_as.clone(), &self.candidate, 0)
    }
}
