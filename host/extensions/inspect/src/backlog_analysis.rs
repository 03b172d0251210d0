//! The result of evaluating a backlog as a dry run.

use schemars::JsonSchema;
use serde::Serialize;
use weir_types::Position;

/// The predicted outcome of filtering a backlog. A message that would be withheld and retried counts as
/// rescheduled.
///
/// Field names follow Pulsar's `AnalyzeSubscriptionBacklogResult`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BacklogAnalysis {
    /// Entries that are not fully acknowledged.
    pub entries: u64,
    /// Unacknowledged messages in those entries.
    pub messages: u64,
    /// Entries in which no message would be delivered or evaluated again.
    pub filter_rejected_entries: u64,
    /// Entries in which at least one message would be delivered.
    pub filter_accepted_entries: u64,
    /// Entries in which no message would be delivered and at least one would be evaluated again.
    pub filter_rescheduled_entries: u64,
    /// Messages that would be acknowledged without delivery.
    pub filter_rejected_messages: u64,
    /// Messages that would be delivered.
    pub filter_accepted_messages: u64,
    /// Messages that would be evaluated again.
    pub filter_rescheduled_messages: u64,
    /// Whether the analysis stopped before the end of the backlog. Clients then continue after
    /// `last_message_id`.
    pub aborted: bool,
    /// The first entry analysed, as `ledger:entry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_message_id: Option<String>,
    /// The last entry analysed, as `ledger:entry`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_message_id: Option<String>,
}

impl BacklogAnalysis {
    /// Counts an entry with `total` unacknowledged messages.
    pub fn add(&mut self, Position { ledger, entry }: Position, total: u64, accepted: u64, rescheduled: u64) {
        self.entries += 1;
        self.messages += total;
        self.filter_accepted_messages += accepted;
        self.filter_rescheduled_messages += rescheduled;
        self.filter_rejected_messages += total.saturating_sub(accepted + rescheduled);
        let entries = match (accepted, rescheduled) {
            (0, 0) => &mut self.filter_rejected_entries,
            (0, _) => &mut self.filter_rescheduled_entries,
            _ => &mut self.filter_accepted_entries,
        };
        *entries += 1;
        let at = format!("{ledger}:{entry}");
        self.first_message_id.get_or_insert_with(|| at.clone());
        self.last_message_id = Some(at);
    }
}
