//! Class filters: what consumers register (302), and pulls that are judged by it.

use std::sync::Arc;
use std::time::Instant;

use weir_broker::queues::{QueueEntry, check_group_name, check_topic_name};
use weir_extension::ClassName;
use weir_filter::{Paused, Worker};
use weir_gateway::rocketmq::classes::{awaited, register, remark, upload_of};
use weir_gateway::rocketmq::judging::{Fate, as_witness};
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{Header, RegisterFilterClass};

use super::Service;
use super::connection::{Answer, Peer};
use super::errors::{Fault, Refused};
use super::later::{Aside, Subscriber};
use super::offsets::blocking;
use super::pull::{HeldUp, Looked, MAX_LOOKING, MAX_SCANNED, Pull};

/// The most messages that one call judges.
const MAX_JUDGED: usize = 1_024;

/// The most bytes of messages that one call judges, but for one that is larger.
const MAX_JUDGED_BYTES: usize = 4 * 1024 * 1024;

impl Peer {
    /// A consumer registers its filter, as it does every thirty seconds.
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

    /// Looks at messages from an offset on, as [`scan`](super::pull::scan) does, and has the group's filter judge them.
    pub(super) async fn look(
        &self,
        pull: &Pull,
        named: Option<&ClassName>,
        from: u64,
    ) -> Result<Looked, Refused> {
        let service = &self.service;
        let mut looked = Looked::from(from);
        let filters = &service.filters;
        // Consumers of one process may share a connection, and begin one after the other.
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
        // What is judged and not sent is judged again: so as few as may be enough, and more when they are not.
        let mut chunk = chain.enough_for(pull.max).clamp(pull.max, MAX_JUDGED);
        while looked.next - from < MAX_SCANNED && start.elapsed() < MAX_LOOKING {
            let (queue, reads, at) = (pull.queue.clone(), pull.reads, looked.next);
            let read = move || {
                let entries = queue.read(at, chunk, MAX_JUDGED_BYTES)?;
                Ok(entries.into_iter().map(|entry| reads.fitted(entry)).collect::<Vec<_>>())
            };
            let entries = blocking(read).await?;
            if entries.is_empty() {
                break;
            }
            if chain.wants_witness() {
                let queue = pull.queue.clone();
                let newest =
                    blocking(move || queue.read(queue.end().saturating_sub(1), 1, MAX_JUDGED_BYTES)).await?;
                // Whatever keeps the filter from being asked does so below, too.
                let _ = service.judged(as_witness, chain.clone(), &pull.topic, newest).await;
            }
            let judged = service.judged(Worker::judge_turn, chain.clone(), &pull.topic, entries).await?;
            let (entries, fates) = match judged {
                Ok(judged) => judged,
                Err(paused) => {
                    looked.held_up = Some(HeldUp::Paused(paused)).filter(|_| looked.messages == 0);
                    return Ok(looked);
                }
            };
            let mut aside = Vec::new();
            let of = Subscriber { group: &pull.group, topic: &pull.topic, class: named };
            let has_enough = service.sort(pull, of, &mut looked, &entries, fates, &mut aside)?;
            // Before the client is told of an offset behind them.
            service.set_aside(&pull.group, aside).await?;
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

impl Service {
    /// Takes what is wanted, puts aside what is not decided, and leaves the rest behind. Gives back whether the pull has
    /// enough, or came to a message that has to stay where it is for a while.
    fn sort(
        &self,
        pull: &Pull,
        of: Subscriber<'_>,
        looked: &mut Looked,
        entries: &[QueueEntry],
        fates: Vec<Fate>,
        aside: &mut Vec<Aside>,
    ) -> Result<bool, Refused> {
        for (entry, fate) in entries.iter().zip(fates) {
            match fate {
                Fate::Wanted if !looked.take(&pull.queue, entry) => return Ok(true),
                Fate::Wanted | Fate::Unwanted => {}
                Fate::Unreached => return Ok(true),
                Fate::Later(delay) => {
                    aside.push(self.put_off(of, &entry.bytes, delay)?);
                }
                Fate::Broke(failure) => {
                    aside.push(self.withhold(of, &entry.bytes, &failure)?);
                }
            }
            looked.next = entry.offset + 1;
            if looked.messages == pull.max {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// When a filter that cannot be asked now is asked again.
pub(super) fn pause_of(held_up: &HeldUp) -> Option<std::time::Duration> {
    match held_up {
        HeldUp::Paused(Paused { retry_after, .. }) => Some(*retry_after),
        HeldUp::Unfiltered(unfiltered) => unfiltered.again,
    }
}
