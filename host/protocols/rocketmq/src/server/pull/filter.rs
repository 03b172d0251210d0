//! The scan of a pull that subscribes by class: messages are evaluated with the group's filter.

use std::time::Instant;

use weir_types::ClassName;
use weir_wire::rocketmq::Message;

use super::collect::ScanResult;
use super::{BlockReason, Pull};
use crate::class_filter::remaining_grace_period;
use crate::evaluate::{EvaluatedBatch, probe};
use crate::pull::{MAX_SCAN_TIME, MAX_SCANNED};
use crate::server::errors::RequestError;
use crate::server::peer::Peer;
use crate::server::storage::blocking;

/// Maximum number of messages per filter call.
const MAX_BATCH_MESSAGES: usize = 1_024;

/// Maximum bytes of messages per filter call. A larger message is evaluated alone.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;

impl Peer {
    /// Scans the queue from offset `from`, like a pull with an expression, and evaluates the messages with
    /// the group's filter.
    pub(super) async fn scan_with_filter(
        &self,
        pull: &Pull,
        class: Option<&ClassName>,
        from: u64,
    ) -> Result<ScanResult, RequestError> {
        let service = &self.service;
        let mut scan = ScanResult::from(from);
        // Consumers in one process may share a connection and start at different times.
        let subscription = service.groups.subscription(&pull.group, &pull.topic);
        let started_at =
            subscription.map_or(self.connected_at, |subscription| subscription.since.max(self.connected_at));
        let grace_period = remaining_grace_period(pull.version, started_at);
        let chain = match service.filters.chain_for_pull(&pull.topic, &pull.group, class, grace_period) {
            Ok(chain) => chain,
            Err(unfiltered) => {
                scan.blocked = Some(BlockReason::Unfiltered(unfiltered));
                return Ok(scan);
            }
        };
        let start = Instant::now();
        // Messages that are evaluated but not sent are evaluated again by the next pull. Start with the
        // smallest batch that may suffice, and grow it if it does not.
        let mut batch_size =
            chain.messages_needed(pull.max_messages).clamp(pull.max_messages, MAX_BATCH_MESSAGES);
        while scan.next - from < u64::from(MAX_SCANNED) && start.elapsed() < MAX_SCAN_TIME {
            if scan.next >= pull.queue.end() {
                break;
            }
            // A pull that holds memory must not wait for more.
            let reservation =
                if scan.messages == 0 { Some(self.reserve_read().await?) } else { self.try_reserve_read() };
            let Some(mut reservation) = reservation else { break };
            let (queue, at) = (pull.queue.clone(), scan.next);
            let entries = blocking(move || queue.read(at, batch_size, MAX_BATCH_BYTES)).await?;
            let Some(first) = entries.first().map(|entry| entry.offset) else { break };
            if !entries.iter().any(|entry| pull.needs_conversion(entry)) {
                // Release the excess now, because the filter may be slow.
                reservation.shrink(entries.iter().map(|entry| entry.bytes.len()).sum());
            }
            if chain.needs_probe() {
                let queue = pull.queue.clone();
                let newest =
                    blocking(move || queue.read(queue.end().saturating_sub(1), 1, MAX_BATCH_BYTES)).await?;
                // An error here recurs in the evaluation below, which handles it.
                let _ = service.evaluator.evaluate(probe, chain.clone(), &pull.topic, newest).await;
            }
            let locate = || format!("offset {first} of {}, queue {}", pull.topic, pull.queue_id);
            let evaluated = service.evaluator.evaluate_pull(&chain, &pull.topic, entries, locate).await?;
            let EvaluatedBatch { messages, dispositions, verdicts } = match evaluated {
                Ok(evaluated) => evaluated,
                Err(paused) => {
                    scan.blocked = Some(BlockReason::Paused(paused)).filter(|_| scan.messages == 0);
                    return Ok(scan);
                }
            };
            let store_host = Message::id_of(&messages[0].bytes).map_or(self.store_host(), |id| id.store_host);
            let has_enough =
                self.collect(pull, class, &mut scan, messages, dispositions, reservation).await?;
            // Record only the handled messages. The next pull evaluates the rest again.
            let handled = (first..scan.next).map(|offset| pull.queue.locator(offset));
            service.record(&pull.topic, &pull.group, &verdicts, store_host, handled);
            let n = usize::try_from(scan.next - from).unwrap_or(usize::MAX);
            chain.record_pass_rate(scan.messages, n);
            if has_enough {
                return Ok(scan);
            }
            let needed = chain.messages_needed(pull.max_messages - scan.messages.min(pull.max_messages));
            batch_size = if scan.messages > 0 { needed } else { batch_size * 2 }
                .clamp(pull.max_messages, MAX_BATCH_MESSAGES);
        }
        Ok(scan)
    }
}
