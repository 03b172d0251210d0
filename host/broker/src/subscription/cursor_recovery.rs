//! Cursor recovery: restores a topic's durable subscriptions from their stored cursors when the topic is
//! loaded, after a restart or an unload.
//!
//! A stored cursor (`weir_store::CursorState`, written by `cursor.rs`) is restored in these parts:
//!
//! | Stored | Restored by | Effect |
//! | --- | --- | --- |
//! | Mark-delete position | `DispatchState::resume` | Reading continues after it |
//! | Acknowledged ranges, partial batches, aliases | `snapshot.rs` | Applied to each entry when it is read again |
//! | What clients may have received | `dispatch_state/delivery_history.rs` | Decides which of their acknowledgements count |
//! | Quarantine rows | `DispatchState::resume` | Rows of messages that the cursor has reopened are deleted |
//!
//! No entry is read here. Recovery of the store itself is in `weir-store`.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_store::{CursorFilterState, CursorState, MessagePosition};

use super::Subscription;
use super::dispatch_state::delivery_history::PreviousDeliveries;
use super::dispatch_state::read_progress::StartReason;
use super::properties::{Properties, read_properties};
use crate::error::BrokerError;
use crate::topic_core::TopicCore;

/// Restores and starts all durable subscriptions of a topic. Blocks on disk I/O and requires a tokio runtime.
pub(crate) fn recover_subscriptions(
    topic: &Arc<TopicCore>,
) -> Result<BTreeMap<String, Arc<Subscription>>, BrokerError> {
    let records = &topic.context.records;
    let (mut properties, mut subscriptions) = (read_properties(records, topic.id)?, BTreeMap::new());
    for (name, cursor) in records.cursors(topic.id)? {
        let rows = records.quarantined_positions(topic.id, &name)?;
        let properties = properties.remove(&name).unwrap_or_default();
        let subscription = Subscription::resume(topic, &name, cursor, rows, properties);
        subscriptions.insert(name, subscription);
    }
    Ok(subscriptions)
}

impl Subscription {
    /// Restores a subscription from its stored cursor. `rows` are the positions of its quarantined messages.
    fn resume(
        topic: &Arc<TopicCore>,
        name: &str,
        mut cursor: CursorState,
        rows: Vec<MessagePosition>,
        properties: Properties,
    ) -> Arc<Self> {
        let last = *topic.last.borrow();
        if cursor.mark_delete >= last {
            // Without a backlog, no message is held back any more. If the binding is gone too, drop the
            // filter state entirely.
            let filtered =
                cursor.filtered.filter(|_| topic.context.bindings.chain(&topic.name, name).is_some());
            cursor.filtered = filtered.map(|filtered| CursorFilterState {
                has_deferred: false,
                deferred_up_to: None,
                ..filtered
            });
        }
        let previous_deliveries = PreviousDeliveries::of(&cursor, last);
        Self::start(topic, name, (true, properties), cursor, rows, previous_deliveries, StartReason::Resumed)
    }
}
