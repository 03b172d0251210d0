//! Class filters: registration by consumers (request 302), and the scan of a filtered pull.

use std::sync::Arc;
use std::time::Instant;

use crate::class_filter::{register, remaining_grace_period, remark, to_upload};
use crate::evaluate::{EvaluatedBatch, probe};
use weir_broker::queues::{check_group_name, check_topic_name};
use weir_extension::ClassName;
use weir_filter::{Paused, Worker};
use weir_wire::rocketmq::header::{Header, RegisterFilterClass};
use weir_wire::rocketmq::{Frame, Message};

use super::connection::{Peer, Response};
use super::errors::{ErrorKind, RequestError};
use super::pull::{BlockReason, MAX_SCAN_TIME, MAX_SCANNED, Pull, ScanResult};
use super::storage::blocking;

/// Maximum number of messages per filter call.
const MAX_BATCH_MESSAGES: usize = 1_024;

/// Maximum bytes of messages per filter call. A larger message is evaluated alone.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;

impl Peer {
    /// Handles a filter registration, which consumers repeat every 30 seconds.
    pub(super) async fn register_class(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = RegisterFilterClass::read(&frame.fields)?;
        check_topic_name(&header.topic)?;
        check_group_name(&header.consumer_group)?;
        let _permit = self.service.registration_permits.acquire().await;
        let (filters, declared) = (Arc::clone(&self.service.filters), header.class_crc);
        let upload = to_upload(header, frame.body.clone(), self.id, self.remote);
        let registered = tokio::task::spawn_blocking(move || register(&filters, &upload, declared));
        let registered = registered.await.map_err(|panicked| RequestError::internal(&panicked))?;
        let is_active =
            registered.map_err(|error| RequestError::new(ErrorKind::InvalidRequest, error.to_string()))?;
        Ok(Response { remark: remark(is_active), ..Response::success() })
    }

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
        let filters = &service.filters;
        // Consumers in one process may share a connection and start at different times.
        let subscription = service.groups.subscription(&pull.group, &pull.topic);
        let started_at =
            subscription.map_or(self.connected_at, |subscription| subscription.since.max(self.connected_at));
        let chain = match filters.chain_for_pull(
            &pull.topic,
            &pull.group,
            class,
            remaining_grace_period(pull.version, started_at),
        ) {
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
        while scan.next - from < MAX_SCANNED && start.elapsed() < MAX_SCAN_TIME {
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
                let _ = service.evaluate(probe, chain.clone(), &pull.topic, newest).await;
            }
            let evaluated =
                service.evaluate(Worker::evaluate_slice, chain.clone(), &pull.topic, entries).await?;
            let EvaluatedBatch { messages, dispositions: fates, verdicts } = match evaluated {
                Ok(evaluated) => evaluated,
                Err(paused) => {
                    scan.blocked = Some(BlockReason::Paused(paused)).filter(|_| scan.messages == 0);
                    return Ok(scan);
                }
            };
            let store_host = Message::id_of(&messages[0].bytes).map_or(self.store_host(), |id| id.store_host);
            let has_enough = self.collect(pull, class, &mut scan, messages, fates, reservation).await?;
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

/// Returns the delay before a blocked pull tries the filter again.
pub(super) fn retry_delay(blocked: &BlockReason) -> Option<std::time::Duration> {
    match blocked {
        BlockReason::Paused(Paused { retry_after, .. }) => Some(*retry_after),
        BlockReason::Unfiltered(unfiltered) => unfiltered.retry_after,
    }
}
