//! Comparison of two versions' verdicts on the same messages: counters, and the latest differences with their
//! message IDs.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use weir_registry::Candidate;
use weir_types::{CallFailure, CallFailureKind, ClassName, LatencyHistogram};

use super::MessageLocation;
use crate::call::{FilterVerdict, RowResult};

/// Number of latest differences that are retained with their message IDs.
const MAX_DIFFERENCES: usize = 100;

/// Maximum length of a retained failure reason, in bytes.
const MAX_REASON_BYTES: usize = 512;

/// Comparison of a candidate with the active version on the same messages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Diff {
    /// The class of both versions.
    pub class: ClassName,
    /// The active version.
    #[serde(rename = "in-force")]
    pub active: ComparedVersion,
    /// The candidate.
    pub candidate: ComparedVersion,
    /// `judging` while the candidate runs, or `stopped: …` with the reason.
    pub state: String,
    /// Start of the comparison, in milliseconds since the Unix epoch.
    pub since: u64,
    /// Messages that both versions evaluated. A message counts again each time it is re-evaluated, including
    /// for another subscription.
    pub messages: u64,
    /// Messages for which both versions returned the same result.
    pub agreements: u64,
    /// Counts of differing results, by pair of results.
    pub differences: Vec<VerdictDifference>,
    /// The candidate's failures by kind. Kinds that never occurred are omitted.
    pub failures: Vec<FailureKind>,
    /// Messages that the active version evaluated and the candidate skipped to stay within its CPU budget.
    pub skipped: u64,
    /// Messages that the candidate received but did not evaluate, because failures on other messages used up
    /// the time or they could not be decoded again.
    #[serde(rename = "unreached")]
    pub not_evaluated: u64,
    /// The active version's cost per message, in wall-clock nanoseconds.
    #[serde(rename = "in-force-cost")]
    pub active_cost: Cost,
    /// The candidate's cost per message. The candidate runs at a lower priority.
    pub candidate_cost: Cost,
    /// The latest differences, oldest first.
    pub last: Vec<Difference>,
}

/// One of the two compared versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ComparedVersion {
    /// The version that the extension declares.
    pub version: String,
    /// SHA-256 of the artifact, in lower-case hex.
    pub sha256: String,
}

/// A pair of differing results and its message count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct VerdictDifference {
    /// The active version's result: `accept`, `reject`, `reschedule` or `broke`.
    #[serde(rename = "in-force")]
    pub active: String,
    /// The candidate's result. Both are `reschedule` if only the delays differ.
    pub candidate: String,
    /// Number of messages with this pair of results.
    pub messages: u64,
}

/// A candidate's failures of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct FailureKind {
    /// `error`, `trap`, `panic`, `deadline`, `memory` or `bad-answer`.
    pub kind: String,
    /// Number of messages that failed individually with this kind.
    pub messages: u64,
    /// The reason of the latest failure.
    pub last_reason: String,
}

/// Cost per message, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Cost {
    /// The mean.
    pub mean_ns: u64,
    /// Estimated 99th percentile. Each message is counted at the mean cost of its batch.
    pub p99_ns: u64,
}

/// A message for which the two versions returned different results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Difference {
    /// When the difference was found, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The topic name, including the partition.
    pub topic: String,
    /// The subscription that the message was evaluated for, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The message ID in client format: `ledger:entry:partition`, plus the batch index for a batched message.
    pub id: String,
    /// The active version's result, such as `reschedule in 50 ms`.
    #[serde(rename = "in-force")]
    pub active: String,
    /// The candidate's result.
    pub candidate: String,
    /// The failure reason, if the candidate failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Accumulated comparison of two versions.
#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    messages: u64,
    agreements: u64,
    differences: BTreeMap<(&'static str, &'static str), u64>,
    failures: BTreeMap<CallFailureKind, (u64, String)>,
    not_evaluated: u64,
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
        active: FilterVerdict,
        candidate: &RowResult,
        location: impl FnOnce() -> MessageLocation,
    ) -> Option<&Difference> {
        let Some(verdict) = candidate.to_verdict() else {
            self.not_evaluated += 1;
            return None;
        };
        self.messages += 1;
        let reason = candidate.failure().map(|cause| self.record_failure(cause));
        if verdict == active {
            self.agreements += 1;
            return None;
        }
        *self.differences.entry((active.as_str(), verdict.as_str())).or_default() += 1;
        let MessageLocation { topic, subscription, id } = location();
        if self.last.len() >= MAX_DIFFERENCES {
            self.last.pop_front();
        }
        self.last.push_back(Difference {
            at: millis(SystemTime::now()),
            topic,
            subscription,
            id,
            active: active.to_string(),
            candidate: verdict.to_string(),
            reason,
        });
        self.last.back()
    }

    /// Records a message that the active version did not evaluate in time, so there is nothing to compare.
    pub(super) fn record_not_evaluated(&mut self) {
        self.not_evaluated += 1;
    }

    fn record_failure(&mut self, cause: &CallFailure) -> String {
        let mut reason = cause.reason.clone();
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
            active: active.to_owned(),
            candidate: candidate.to_owned(),
            messages,
        };
        let failure = |(kind, (messages, last_reason)): (CallFailureKind, (u64, String))| FailureKind {
            kind: kind.as_str().to_owned(),
            messages,
            last_reason,
        };
        Diff {
            class: candidate.class().clone(),
            active,
            candidate: ComparedVersion {
                version: candidate.version().to_owned(),
                sha256: candidate.sha256().to_owned(),
            },
            state: candidate.state(),
            since: millis(candidate.since()),
            messages: self.messages,
            agreements: self.agreements,
            differences: self.differences.into_iter().map(to_difference).collect(),
            failures: self.failures.into_iter().map(failure).collect(),
            skipped,
            not_evaluated: self.not_evaluated,
            active_cost: cost(&self.active),
            candidate_cost: cost(&self.candidate),
            last: self.last.into(),
        }
    }
}

fn millis(time: SystemTime) -> u64 {
    // A time before 1970 means that the clock is not set, and is reported as zero.
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
