//! Class filters: registration by consumers (request 302), and the scan of a filtered pull.

use std::sync::Arc;
use std::time::Instant;

use weir_broker::queues::{check_group_name, check_topic_name};
use weir_extension::ClassName;
use weir_filter::{Paused, Worker};
use weir_gateway::rocketmq::classes::{awaited, register, remark, upload_of};
use weir_gateway::rocketmq::judging::{Evaluated, as_witness};
use weir_wire::rocketmq::header::{Header, RegisterFilterClass};
use weir_wire::rocketmq::{Frame, Message};

use super::connection::{Answer, Peer};
use super::errors::{Fault, Refused};
use super::offsets::blocking;
use super::pull::{HeldUp, Looked, MAX_LOOKING, MAX_SCANNED, Pull};

/// Maximum number of messages per filter call.
const MAX_JUDGED: usize = 1_024;

/// Maximum bytes of messages per filter call. A larger message is evaluated alone.
const MAX_JUDGED_BYTES: usize = 4 * 1024 * 1024;

impl Peer {
    /// Handles a filter registration, which consumers repeat every 30 seconds.
    pub(super) async fn register_class(&self, frame: &Frame) -> Result<Answer, Refused> {
        let header = RegisterFilterClass::read(&frame.fields)?;
        check_topic_name(&header.topic)?;
        check_group_name(&header.consumer_group)?;
        let _one_of_few = self.service.registering.acquire().await;
        let (filters, declared) = (Arc::clone(&self.service.filters), header.class_crc);
        let upload = upload_of(header, frame.body.clone(), self.id, self.remote);
        let registered = tokio::task::spawn_blocking(move || register(&filters, &upload, declared));
        let registered = registered.await.map_err(|panicked| Refused::internal(&panicked))?;
        let is_in_force = registered.map_err(|error| Refused::new(Fault::Request, error.to_string()))?;
        Ok(Answer { remark: remark(is_in_force), ..Answer::done() })
    }

    /// Scans the queue from offset `from`, like a pull with an expression, and evaluates the messages with
    /// the group's filter.
    pub(super) async fn look(
        &self,
        pull: &Pull,
        named: Option<&ClassName>,
        from: u64,
    ) -> Result<Looked, Refused> {
        let service = &self.service;
        let mut looked = Looked::from(from);
        let filters = &service.filters;
        // Consumers in one process may share a connection and start at different times.
        let known = service.groups.subscription(&pull.group, &pull.topic);
        let began = known.map_or(self.connected, |known| known.since.max(self.connected));
        let chain = match filters.chain_of_pull(&pull.topic, &pull.group, named, awaited(pull.version, began))
        {
            Ok(chain) => chain,
            Err(unfiltered) => {
                looked.held_up = Some(HeldUp::Unfiltered(unfiltered));
                return Ok(looked);
            }
        };
        let start = Instant::now();
        // Messages that are evaluated but not sent are evaluated again by the next pull. Start with the
        // smallest batch that may suffice, and grow it if it does not.
        let mut chunk = chain.enough_for(pull.max).clamp(pull.max, MAX_JUDGED);
        while looked.next - from < MAX_SCANNED && start.elapsed() < MAX_LOOKING {
            if looked.next >= pull.queue.end() {
                break;
            }
            // A pull that holds memory must not wait for more.
            let reservation =
                if looked.messages == 0 { Some(self.reserve_read().await?) } else { self.try_reserve_read() };
            let Some(mut reservation) = reservation else { break };
            let (queue, at) = (pull.queue.clone(), looked.next);
            let entries = blocking(move || queue.read(at, chunk, MAX_JUDGED_BYTES)).await?;
            let Some(first) = entries.first().map(|entry| entry.offset) else { break };
            if !entries.iter().any(|entry| pull.converts(entry)) {
                // Release the excess now, because the filter may be slow.
                reservation.shrink(entries.iter().map(|entry| entry.bytes.len()).sum());
            }
            if chain.wants_witness() {
                let queue = pull.queue.clone();
                let newest =
                    blocking(move || queue.read(queue.end().saturating_sub(1), 1, MAX_JUDGED_BYTES)).await?;
                // An error here recurs in the evaluation below, which handles it.
                let _ = service.judged(as_witness, chain.clone(), &pull.topic, newest).await;
            }
            let judged = service.judged(Worker::judge_turn, chain.clone(), &pull.topic, entries).await?;
            let Evaluated { messages, fates, verdicts } = match judged {
                Ok(judged) => judged,
                Err(paused) => {
                    looked.held_up = Some(HeldUp::Paused(paused)).filter(|_| looked.messages == 0);
                    return Ok(looked);
                }
            };
            let store_host = Message::id_of(&messages[0].bytes).map_or(self.store_host(), |id| id.store_host);
            let has_enough = self.collect(pull, named, &mut looked, messages, fates, reservation).await?;
            // Record only the handled messages. The next pull evaluates the rest again.
            let passed = (first..looked.next).map(|offset| pull.queue.locator(offset));
            service.record(&pull.topic, &pull.group, &verdicts, store_host, passed);
            let n = usize::try_from(looked.next - from).unwrap_or(usize::MAX);
            chain.let_through(looked.messages, n);
            if has_enough {
                return Ok(looked);
            }
            let left = chain.enough_for(pull.max - looked.messages.min(pull.max));
            chunk = if looked.messages > 0 { left } else { chunk * 2 }.clamp(pull.max, MAX_JUDGED);
        }
        Ok(looked)
    }
}

/// Returns the delay before a blocked pull tries the filter again.
pub(super) fn pause_of(held_up: &HeldUp) -> Option<std::time::Duration> {
    match held_up {
        HeldUp::Paused(Paused { retry_after, .. }) => Some(*retry_after),
        HeldUp::Unfiltered(unfiltered) => unfiltered.again,
    }
}
