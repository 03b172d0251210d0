//! Comparison of two versions' verdicts on the same messages: counters, and the latest differences with their
//! message IDs.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use weir_model::{ComparedVersion, Cost, Diff, Difference, FailureKind, VerdictDifference, timestamp};
use weir_registry::Candidate;
use weir_types::{CallFailure, CallFailureKind, LatencyHistogram, Rewrite, Verdict};

use super::MessageLocation;
use crate::call::RowResult;

/// Number of latest differences that are retained with their message IDs.
const MAX_DIFFERENCES: usize = 100;

/// Maximum length of a retained failure reason, in bytes.
const MAX_REASON_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    messages: u64,
    agreements: u64,
    differences: BTreeMap<(&'static str, &'static str), u64>,
    failures: BTreeMap<CallFailureKind, (u64, String)>,
    /// Messages that either version did not evaluate in time, so there is nothing to compare.
    pub(super) not_evaluated: u64,
    active: LatencyHistogram,
    candidate: LatencyHistogram,
    last: VecDeque<Difference>,
}

impl Comparison {
    /// Records the evaluation times of one batch.
    pub(super) fn record_cost(&mut self, messages: usize, active: Duration, candidate: Option<Duration>) {
        if let Some(candidate) = candidate {
            self.active.record(messages, active);
            self.candidate.record(messages, candidate);
        }
    }

    /// Records both results for one message. Returns the difference, if any.
    pub(super) fn compare(
        &mut self,
        (active, rewrite): (Verdict, Option<&Rewrite>),
        candidate: &RowResult,
        location: impl FnOnce() -> MessageLocation,
    ) -> Option<&Difference> {
        let Some(verdict) = candidate.to_verdict() else {
            self.not_evaluated += 1;
            return None;
        };
        self.messages += 1;
        let changed = rewrite.zip(candidate.rewrite()).and_then(|(one, other)| differing_part(one, other));
        let reason =
            candidate.failure().map(|cause| self.record_failure(cause)).or(changed.map(str::to_owned));
        if verdict == active && changed.is_none() {
            self.agreements += 1;
            return None;
        }
        *self
            .differences
            .entry((name(active), changed.map_or(name(verdict), |_| OTHER_OUTPUT)))
            .or_default() += 1;
        let MessageLocation { topic, subscription, id } = location();
        if self.last.len() >= MAX_DIFFERENCES {
            self.last.pop_front();
        }
        self.last.push_back(Difference {
            at: timestamp(SystemTime::now()),
            topic,
            subscription,
            id,
            in_force: describe(active),
            candidate: changed.map_or_else(|| describe(verdict), |_| OTHER_OUTPUT.to_owned()),
            reason,
        });
        self.last.back()
    }

    fn record_failure(&mut self, cause: &CallFailure) -> String {
        let mut reason = cause.reason.to_string();
        reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
        let (messages, last) = self.failures.entry(cause.kind).or_default();
        *messages += 1;
        last.clone_from(&reason);
        format!("{}: {reason}", cause.kind)
    }

    pub(super) fn into_diff(self, active: ComparedVersion, candidate: &Candidate, skipped: u64) -> Diff {
        let cost = |costs: &LatencyHistogram| Cost {
            mean_ns: costs.mean_nanos(),
            p99_ns: costs.percentile_nanos(99),
        };
        let to_difference = |((active, candidate), messages): ((&str, &str), u64)| VerdictDifference {
            in_force: active.to_owned(),
            candidate: candidate.to_owned(),
            messages,
        };
        let failure = |(kind, (messages, last_reason)): (CallFailureKind, (u64, String))| FailureKind {
            kind: kind.as_str().to_owned(),
            messages,
            last_reason,
        };
        Diff {
            class: candidate.class().to_string(),
            in_force: active,
            candidate: ComparedVersion {
                version: candidate.version().to_owned(),
                sha256: candidate.sha256().to_owned(),
            },
            state: candidate.state(),
            since: timestamp(candidate.since()),
            messages: self.messages,
            agreements: self.agreements,
            differences: self.differences.into_iter().map(to_difference).collect(),
            failures: self.failures.into_iter().map(failure).collect(),
            skipped,
            unreached: self.not_evaluated,
            in_force_cost: cost(&self.active),
            candidate_cost: cost(&self.candidate),
            last: self.last.into(),
        }
    }
}

/// Stands in place of the candidate's verdict if both versions of a transform succeed, with different results.
const OTHER_OUTPUT: &str = "other-output";

/// Says where two results of a transform differ, without quoting them.
fn differing_part(one: &Rewrite, other: &Rewrite) -> Option<&'static str> {
    let properties =
        |rewrite: &Rewrite| (rewrite.clears_properties, BTreeMap::from_iter(rewrite.properties.clone()));
    match (one.payload == other.payload, properties(one) == properties(other)) {
        (true, true) => None,
        (false, true) => Some("the payloads differ"),
        (true, false) => Some("the properties differ"),
        (false, false) => Some("the payloads and the properties differ"),
    }
}

fn name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Accept => "accept",
        Verdict::Reject => "reject",
        Verdict::Reschedule(_) => "reschedule",
        Verdict::Failed => "broke",
    }
}

fn describe(verdict: Verdict) -> String {
    match verdict {
        Verdict::Reschedule(delay) => format!("reschedule in {} ms", Duration::from(delay).as_millis()),
        other => name(other).to_owned(),
    }
}
