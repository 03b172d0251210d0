//! The record of a message that is being quarantined, in either mode.

use weir_filter::Failure;
use weir_pipeline::WithholdCause;
use weir_types::QuarantineRow;

/// Row kind for an entry that cannot be decoded. Other rows hold the kind of filter failure.
const KIND_UNREADABLE: &str = "unreadable";

const KIND_RESCHEDULED: &str = "rescheduled";

/// Builds the row for a message that is being quarantined. Times are in milliseconds since the Unix
/// epoch.
pub fn quarantine_row(
    cause: &WithholdCause,
    messages: u32,
    first_withheld_at: u64,
    quarantined_at: u64,
    attempts: u32,
) -> QuarantineRow {
    let (kind, class, identity, reason) = match cause {
        WithholdCause::FilterFailed(failure) => match &**failure {
            Failure::Failed { class, identity, cause } => {
                (cause.kind.as_str(), Some(class), Some(identity), cause.reason.to_string())
            }
            _ => ("", None, None, failure.to_string()),
        },
        WithholdCause::Unreadable { reason, .. } => (KIND_UNREADABLE, None, None, reason.to_string()),
        WithholdCause::Rescheduled(filter) => {
            let reason = "the filter rescheduled the message again".to_owned();
            (KIND_RESCHEDULED, Some(&filter.class), filter.identity.as_ref(), reason)
        }
        WithholdCause::NotEvaluated => ("", None, None, String::new()),
    };
    QuarantineRow {
        messages,
        first_withheld_at,
        quarantined_at,
        attempts,
        kind: kind.to_owned(),
        class: class.map(ToString::to_string).unwrap_or_default(),
        version: identity.map(|identity| identity.version.clone()).unwrap_or_default(),
        sha256: identity.map(|identity| identity.sha256.clone()).unwrap_or_default(),
        reason,
    }
}
