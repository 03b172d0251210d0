//! Candidate evaluation: calls a candidate on its own instances, without updating metrics, and stops it if it
//! fails too often.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use weir_extension::{Broke, BrokeKind, Candidate, Configured, Messages};

use super::Viewable;
use crate::judge::Answer;
use crate::workers::Worker;

/// Time allowed for evaluating the messages of a failed batch individually. The remaining messages are not
/// evaluated.
const ONE_BY_ONE: Duration = Duration::from_millis(500);

/// Number of messages after which a candidate's failure rate is checked.
const LOOKED_AT: usize = 100;

/// Evaluates messages with one candidate.
pub(super) struct Asker {
    candidate: Arc<Candidate>,
    worker: Worker,
    /// Messages since the last check, and how many of them got no verdict.
    asked: usize,
    failed: usize,
    /// Set if the candidate must be stopped.
    stops: Option<String>,
}

/// A candidate's results, one per row.
pub(super) struct Answered {
    pub(super) answers: Vec<Answer>,
    /// The evaluation time, or `None` if the candidate was not called.
    pub(super) took: Option<Duration>,
}

impl Answered {
    fn unreached(rows: &[u32]) -> Self {
        Self { answers: rows.iter().map(|_| Answer::NotReached).collect(), took: None }
    }
}

impl Asker {
    pub(super) fn new(candidate: Arc<Candidate>) -> Self {
        Self { candidate, worker: Worker::aside(ONE_BY_ONE), asked: 0, failed: 0, stops: None }
    }

    /// Decodes the messages and evaluates the given rows.
    pub(super) fn ask(&mut self, config: Option<&Value>, messages: &dyn Viewable, rows: &[u32]) -> Answered {
        let configured = match self.candidate.configured(config) {
            Ok(configured) => configured,
            Err(reason) => {
                let broke = Broke { kind: BrokeKind::Error, reason };
                let answers: Vec<Answer> = rows.iter().map(|_| Answer::Broke(broke.clone())).collect();
                self.look(&answers);
                return Answered { answers, took: None };
            }
        };
        let mut answered = None;
        let opened = messages.view(configured.reads(), &mut |view| {
            answered = Some(self.ask_view(&configured, view, rows));
        });
        match (opened, answered) {
            (Ok(()), Some(answered)) => answered,
            // The messages were decoded before, so a decoding failure now is not the candidate's fault.
            _ => Answered::unreached(rows),
        }
    }

    /// Evaluates rows of a view that contains the fields that the candidate reads.
    pub(super) fn ask_view(
        &mut self,
        configured: &Arc<Configured>,
        view: &Messages<'_>,
        rows: &[u32],
    ) -> Answered {
        if rows.iter().any(|row| *row as usize >= view.len()) {
            return Answered::unreached(rows);
        }
        let (answers, took) = self.worker.ask_aside(configured, view, rows);
        self.look(&answers);
        Answered { answers, took: Some(took) }
    }

    /// Counts the results, and marks the candidate for stopping if more than half since the last check had no
    /// verdict.
    fn look(&mut self, answers: &[Answer]) {
        self.asked += answers.len();
        self.failed += answers.iter().filter(|answer| !answer.is_verdict()).count();
        if self.asked < LOOKED_AT {
            return;
        }
        let (asked, failed) = (std::mem::take(&mut self.asked), std::mem::take(&mut self.failed));
        if failed * 2 > asked {
            let last = answers.iter().rev().find_map(Answer::broke);
            let last = last.map_or_else(String::new, |broke| format!("; last failure: {broke}"));
            self.stops =
                Some(format!("the candidate returned no verdict for {failed} of {asked} messages{last}"));
        }
    }

    /// Stops the candidate if it is marked. Call this after adding its results to the comparison, so that the
    /// comparison shows the failures that stopped it.
    pub(super) fn stop_if_due(&mut self) {
        if let Some(reason) = self.stops.take() {
            self.candidate.stop(reason);
        }
    }
}
