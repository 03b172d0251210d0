//! Recording of class filter verdicts, for `weir filter trace` and `weir message why`.

use std::net::SocketAddr;
use std::sync::Arc;

use weir_inspect::{GroupBatch, GroupDecisions, OutcomeKind};
use weir_wire::rocketmq::{Message, MessageId};

use super::Service;
use crate::evaluate::{Verdict, VerdictObserver, Verdicts};
use crate::retry_properties;

impl Service {
    /// Records the leading verdicts of a batch, one for each physical offset.
    pub(super) fn record(
        &self,
        topic: &str,
        group: &str,
        verdicts: &Verdicts,
        store_host: SocketAddr,
        physical_offsets: impl IntoIterator<Item = i64>,
    ) {
        let batch = to_batch_record(verdicts, physical_offsets);
        let id = |physical_offset| MessageId { store_host, physical_offset }.to_string();
        self.options.decisions.trace(topic, group, &batch, &id);
        self.options.decisions.append(topic, group, batch);
    }
}

/// Returns an observer that sends a gateway's verdicts to open traces. They are not stored, because another
/// instance may evaluate the next message.
pub fn trace_gateway(decisions: GroupDecisions) -> VerdictObserver {
    Box::new(move |topic, group, messages, verdicts| {
        if !decisions.is_traced() {
            return;
        }
        let first = messages.first().and_then(|first| Message::id_of(first));
        let Some(MessageId { store_host, .. }) = first else { return };
        let offsets = messages.iter().map(|message| {
            let origin = Message::properties_of(message).and_then(retry_properties::origin);
            origin.or_else(|| Some(Message::id_of(message)?.physical_offset)).unwrap_or_default()
        });
        let id = |physical_offset| MessageId { store_host, physical_offset }.to_string();
        decisions.trace(topic, group, &to_batch_record(verdicts, offsets), &id);
    })
}

pub(super) fn to_batch_record(
    verdicts: &Verdicts,
    physical_offsets: impl IntoIterator<Item = i64>,
) -> GroupBatch {
    let mut batch = GroupBatch::new(&verdicts.filters);
    for (verdict, offset) in verdicts.per_message.iter().zip(physical_offsets) {
        match verdict {
            Some(Verdict::Decided(outcome, filter_index)) => batch.push(offset, outcome, *filter_index),
            Some(Verdict::Unreadable { reason, is_delivered }) => {
                let outcome = if *is_delivered { OutcomeKind::Delivered } else { OutcomeKind::Withheld };
                batch.push_unreadable(offset, outcome, Arc::clone(reason));
            }
            None => {}
        }
    }
    batch
}
