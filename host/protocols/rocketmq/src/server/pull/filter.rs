//! The scan of a pull that subscribes by class, or whose group has a binding for all consumers: messages are
//! evaluated with the group's filter.

use std::sync::Arc;
use std::time::Instant;

use weir_filter::Chain;
use weir_types::ClassName;
use weir_wire::rocketmq::Message;
use weir_wire::rocketmq::body::{ConsumeType, MessageQueue};

use super::collect::ScanResult;
use super::{BlockReason, Pull};
use crate::evaluate::{EvaluatedBatch, probe};
use crate::group_filters::NoGroupFilter;
use crate::pull::{MAX_BYTES, MAX_SCAN_TIME, MAX_SCANNED};
use crate::server::errors::RequestError;
use crate::server::groups::Subscription;
use crate::server::message_selector::MessageSelector;
use crate::server::peer::Peer;
use crate::server::storage::{LocatedEntry, blocking};

/// Maximum number of messages per filter call.
const MAX_BATCH_MESSAGES: usize = 1_024;

/// Maximum bytes of messages per filter call. A larger message is evaluated alone.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;

impl Peer {
    /// Completes the selector of a pull by class that has arrived before its consumer's heartbeat.
    async fn find_class(&self, pull: &mut Pull) -> Result<Option<ClassName>, NoGroupFilter> {
        let (service, Pull { topic, group, selector, .. }) = (&self.service, pull);
        let MessageSelector::Class(class) = selector else { return Ok(None) };
        if class.is_none() && !service.filters.has_registration(topic, group) {
            *class = match service.groups.subscription(group, topic).ok().and_then(Subscription::class) {
                None => self.inquire(topic, group).await.class(topic, group)?,
                reported => reported,
            };
        }
        Ok(class.clone())
    }

    /// Scans the queue from offset `from` with the filter of a consumer that names a class.
    pub(super) async fn scan_by_class(&self, pull: &mut Pull, from: u64) -> Result<ScanResult, RequestError> {
        let class = self.find_class(pull).await;
        let service = &self.service;
        // Consumers in one process may share a connection and start at different times.
        let subscription = service.groups.subscription(&pull.group, &pull.topic);
        let started_at =
            subscription.map_or(self.connected_at, |subscription| subscription.since.max(self.connected_at));
        let (filters, version) = (&service.filters, pull.version);
        let grace_period = || filters.remaining_grace_period(version, started_at);
        let chain = match class {
            Ok(class) => filters.chain_for_pull(&pull.topic, &pull.group, class.as_ref(), grace_period).await,
            Err(unknown) => Err(unknown),
        };
        match chain {
            Ok(chain) => self.scan_with_filter(pull, chain, from).await,
            Err(unfiltered) => Ok(ScanResult {
                blocked: Some(BlockReason::Unfiltered(unfiltered)),
                ..ScanResult::from(from)
            }),
        }
    }

    /// A broadcasting consumer takes no locks, and after a restart of weir the others have none for 20 seconds.
    async fn is_orderly(&self, Pull { topic, group, queue_id, .. }: &Pull) -> bool {
        let would_have_lock =
            !self.service.delay.broadcasts(group) && self.lock_evidence.is_complete(topic, group, *queue_id);
        let broker_name = self.service.options.config.broker_name.clone();
        self.service
            .locks
            .is_locked(group, MessageQueue { topic: topic.clone(), broker_name, queue_id: *queue_id })
            || (!would_have_lock
                && self.inquire(topic, group).await.description.is_some_and(|it| it.is_orderly))
    }

    /// Scans the queue from offset `from`, and evaluates the messages that the pull's expression selects, or all.
    pub(super) async fn scan_with_filter(
        &self,
        pull: &Pull,
        chain: Arc<Chain>,
        from: u64,
    ) -> Result<ScanResult, RequestError> {
        let (service, mut scan) = (&self.service, ScanResult::from(from));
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
            // The second value is the offset after the messages that an expression has skipped.
            let (entries, skipped_to) = match pull.selector.clone() {
                MessageSelector::Class(_) => {
                    (blocking(move || queue.read(at, batch_size, MAX_BATCH_BYTES)).await?, at)
                }
                MessageSelector::Expression(expression) => {
                    blocking(move || super::scan(&queue, &expression, at, batch_size, MAX_BYTES)).await?
                }
            };
            let Some(first) = entries.first().map(|entry| entry.offset) else {
                scan.next = skipped_to;
                break;
            };
            if !entries.iter().any(|entry| pull.needs_conversion(entry)) {
                // Release the excess now, because the filter may be slow.
                reservation.shrink(entries.iter().map(|entry| entry.bytes.len()).sum());
            }
            if chain.needs_probe() {
                let queue = pull.queue.clone();
                let newest =
                    blocking(move || queue.read(queue.end().saturating_sub(1), 1, MAX_BATCH_BYTES)).await?;
                let newest = LocatedEntry::all(&pull.queue, newest);
                // An error here recurs in the evaluation below, which handles it.
                let _ = service.evaluator.evaluate(probe, chain.clone(), &pull.topic, newest).await;
            }
            let first = format!("offset {first} of {}, queue {}", pull.topic, pull.queue_id);
            let entries = LocatedEntry::all(&pull.queue, entries);
            let has_retries = async {
                !service.delay.broadcasts(&pull.group)
                    && service.groups.consume_type(&pull.group) == Some(ConsumeType::Push)
            };
            let evaluated = service
                .evaluator
                .evaluate_pull(&chain, &pull.topic, entries, first, self.is_orderly(pull), has_retries)
                .await?;
            let EvaluatedBatch { messages, dispositions, verdicts } = match evaluated {
                Ok(evaluated) => evaluated,
                Err(paused) => {
                    scan.blocked = (scan.messages == 0).then_some(BlockReason::Paused(paused));
                    return Ok(scan);
                }
            };
            let entries = Vec::from_iter(messages.into_iter().map(|located| located.entry));
            let store_host = Message::id_of(&entries[0].bytes).map_or(self.store_host(), |id| id.store_host);
            let offsets = Vec::from_iter(entries.iter().map(|entry| entry.offset));
            let has_enough = self.collect(pull, &mut scan, entries, dispositions, reservation).await?;
            if !has_enough {
                scan.next = scan.next.max(skipped_to);
            }
            // Record only the handled messages. The next pull evaluates the rest again.
            let handled = offsets.into_iter().take_while(|offset| *offset < scan.next);
            let handled = handled.map(|offset| pull.queue.locator(offset));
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
