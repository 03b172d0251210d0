//! Filter statistics: counts of outcomes.

use schemars::JsonSchema;
use serde::Serialize;
use weir_filter::Outcome;
use weir_types::TopicName;

/// A subscription's filter statistics since its topic was loaded.
///
/// `processed` counts evaluations. It is the sum of the accepted, rejected and rescheduled messages, those
/// delivered or discarded after a failure, and the withheld attempts. A rescheduled or withheld message is
/// therefore counted more than once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FilterStats {
    /// Message evaluations.
    #[serde(rename = "filterProcessedMsgCount")]
    pub processed: u64,
    /// Messages that all filters accepted.
    #[serde(rename = "filterAcceptedMsgCount")]
    pub accepted: u64,
    /// Messages that a filter rejected.
    #[serde(rename = "filterRejectedMsgCount")]
    pub rejected: u64,
    /// Evaluations in which a filter rescheduled the message.
    #[serde(rename = "filterRescheduledMsgCount")]
    pub rescheduled: u64,
    /// Messages delivered after a filter failure.
    #[serde(rename = "filterBrokeDeliveredMsgCount")]
    pub failed_delivered: u64,
    /// Messages withheld because a filter failed on them or they could not be decoded. Each counts once,
    /// regardless of retries.
    #[serde(rename = "filterBrokeWithheldMsgCount")]
    pub failed_withheld: u64,
    /// Evaluations that withheld a message, including retries.
    #[serde(rename = "filterWithheldAttemptCount")]
    pub withheld_attempts: u64,
    /// Messages acknowledged without delivery after a filter failure.
    #[serde(rename = "filterBrokeDiscardedMsgCount")]
    pub failed_discarded: u64,
    /// Messages currently withheld.
    #[serde(rename = "withheldMsgNow")]
    pub withheld_now: u64,
    /// Messages currently rescheduled.
    #[serde(rename = "rescheduledMsgNow")]
    pub rescheduled_now: u64,
    /// Messages quarantined after too many attempts.
    #[serde(rename = "filterQuarantinedMsgCount")]
    pub quarantined: u64,
    /// Messages currently in quarantine, including those from before the topic was loaded. They are not part
    /// of the backlog.
    #[serde(rename = "quarantinedMsgNow")]
    pub quarantined_now: u64,
    /// The last filter failure, with the filter's own error message if it gave one. At most 1024 bytes.
    #[serde(rename = "filterLastFailure", skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
}

impl FilterStats {
    /// Returns whether no message has been evaluated.
    pub fn is_empty(&self) -> bool {
        self.processed == 0
    }

    /// Adds other statistics to these.
    pub fn add(&mut self, other: &Self) {
        self.processed += other.processed;
        self.accepted += other.accepted;
        self.rejected += other.rejected;
        self.rescheduled += other.rescheduled;
        self.failed_delivered += other.failed_delivered;
        self.failed_withheld += other.failed_withheld;
        self.withheld_attempts += other.withheld_attempts;
        self.failed_discarded += other.failed_discarded;
        self.withheld_now += other.withheld_now;
        self.rescheduled_now += other.rescheduled_now;
        self.quarantined += other.quarantined;
        self.quarantined_now += other.quarantined_now;
        if other.last_failure.is_some() {
            self.last_failure.clone_from(&other.last_failure);
        }
    }

    /// Counts one evaluation of a message.
    pub(crate) fn count(&mut self, outcome: &Outcome) {
        self.processed += 1;
        let (counter, failure) = match outcome {
            Outcome::Accept => (&mut self.accepted, None),
            Outcome::Reject => (&mut self.rejected, None),
            Outcome::Reschedule(_) => (&mut self.rescheduled, None),
            Outcome::Deliver(failure) => (&mut self.failed_delivered, Some(failure)),
            Outcome::Withhold(failure) => (&mut self.withheld_attempts, Some(failure)),
            Outcome::Discard(failure) => (&mut self.failed_discarded, Some(failure)),
        };
        *counter += 1;
        if let Some(failure) = failure {
            self.last_failure = Some(truncate_failure(failure.to_string()));
        }
    }
}

/// Maximum length of the failure message in statistics, in bytes.
const MAX_FAILURE_BYTES: usize = 1024;

pub(crate) fn truncate_failure(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_FAILURE_BYTES));
    text
}

/// The filter statistics of one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionFilterStats {
    /// The topic, including its partition suffix.
    pub topic: TopicName,
    /// The subscription.
    pub subscription: String,
    /// The statistics since the topic was loaded.
    pub stats: FilterStats,
    /// Whether delivery is paused because of a filter.
    pub is_paused: bool,
}
