//! What a partition still stores.

use std::time::{Duration, UNIX_EPOCH};

use weir_inspect::Start;
use weir_types::{Position, TopicName};

use crate::context::Instance;
use crate::error::PlanResult;

/// The last time that can be formatted, at the end of the year 9999. Producers choose publish times.
const MAX_MILLIS: u64 = 253_402_300_799_999;

/// The note for a result that relies on [`is_retained_since`].
pub(super) const UNCHANGED_RETENTION: &str =
    "the retention policy keeps these messages, unless it was set only after the mistake";

/// Returns the position and the publish time of the first stored entry from a start on.
pub(super) async fn first_entry(
    instance: &Instance,
    partition: &TopicName,
    start: Start,
) -> PlanResult<Option<(Position, Option<u64>)>> {
    let mut replay = instance.cluster.replay(partition, None, start).await?;
    Ok(instance.blocking(move |_| replay.peek()).await??)
}

/// Returns the publish time of a stored entry.
pub async fn publish_time(
    instance: &Instance,
    partition: &TopicName,
    entry: Position,
) -> PlanResult<Option<u64>> {
    Ok(first_entry(instance, partition, Start::At(entry)).await?.and_then(|(_, published)| published))
}

/// Returns whether a cluster's retention policy keeps all that a partition has got since a time. Pulsar does not tell
/// whether it has deleted anything.
pub(super) async fn is_retained_since(instance: &Instance, partition: &TopicName, time: u64) -> bool {
    let Some(gateway) = instance.cluster.gateway() else { return false };
    let age = (UNIX_EPOCH + Duration::from_millis(time)).elapsed().unwrap_or_default();
    gateway.retains(partition, age).await
}

/// Formats the id of an entry as the admin API takes it.
pub(super) fn message_id(partition: &TopicName, Position { ledger, entry }: Position) -> String {
    format!("{ledger}:{entry}:{}", partition.partition().map_or(-1, i64::from))
}

/// Says which messages a rewind cannot deliver, given the partition's first entry and its publish time.
pub fn describe_missing(partition: &TopicName, first: Option<Position>, published: Option<u64>) -> String {
    let start = match (first, published) {
        (None, _) => {
            return format!(
                "{partition} stores no messages; any that it had are no longer stored, and cannot be recovered"
            );
        }
        (_, Some(millis)) => {
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(millis.min(MAX_MILLIS)))
                .to_string()
        }
        (Some(Position { ledger, entry }), None) => format!("{ledger}:{entry}"),
    };
    format!(
        "{partition} begins at {start}; any earlier messages are no longer stored, and cannot be recovered"
    )
}
