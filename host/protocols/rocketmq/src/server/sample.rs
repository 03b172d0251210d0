//! The recent messages of a group, for the preview of a change.

use std::sync::Arc;

use weir_broker::BrokerError;
use weir_filter::{Bindings, Chain, Evaluation, Outcome, Pinned, StepVerdict, Worker};
use weir_types::Messages;
use weir_wire::rocketmq::{Message, properties};

use super::Service;
use super::message_selector::MessageSelector;
use super::storage::LocatedEntry;
use crate::evaluate::{Verdict, evaluate};
use crate::group_filters::{Selector, planned_chain};

/// Stored bytes after which a sample takes no further messages.
const MAX_SAMPLE_BYTES: usize = 16 << 20;

/// The last messages of each queue of a topic that match a group's own tags or expression.
pub struct Sample<'a> {
    topic: &'a str,
    group: &'a str,
    selector: Option<MessageSelector>,
    messages: Vec<LocatedEntry>,
    max_decompressed_size: usize,
    /// Whether the group has consumers or offsets on the topic.
    pub exists: bool,
}

impl Service {
    /// Reads up to `count` messages, or none if the topic does not exist yet. Blocks.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn sample<'a>(
        &self,
        topic: &'a str,
        group: &'a str,
        count: usize,
    ) -> Result<Sample<'a>, BrokerError> {
        let selector = self.groups.subscription(group, topic).and_then(|it| it.for_version(i64::MIN)).ok();
        let stored = self.queues.topic(topic);
        let mut queues =
            Vec::from_iter(stored.iter().flat_map(|it| (0..it.len()).filter_map(|id| it.queue(id))));
        // Short queues leave the rest of their share to the longer ones.
        queues.sort_by_cached_key(|queue| queue.end().saturating_sub(queue.begin()));
        let (mut messages, mut room) = (Vec::new(), MAX_SAMPLE_BYTES);
        for (left, queue) in (1..=queues.len()).rev().zip(queues) {
            let share = count.saturating_sub(messages.len()) / left;
            if share == 0 || room == 0 {
                continue;
            }
            for entry in queue.read(queue.end().saturating_sub(share as u64), share, room / left)? {
                room = room.saturating_sub(entry.bytes.len());
                messages.push(LocatedEntry { locator: queue.locator(entry.offset), entry });
            }
        }
        if let Some(MessageSelector::Expression(expression)) = &selector {
            messages.retain(|message| expression.matches(&message.entry.bytes));
        }
        let exists = selector.is_some() || self.queues.topics_of(group).contains(topic);
        Ok(Sample {
            topic,
            group,
            selector,
            messages,
            max_decompressed_size: self.evaluator.max_decompressed_size,
            exists,
        })
    }
}

impl Sample<'_> {
    /// Returns whether it is known how the group's consumers select messages.
    pub fn has_consumers(&self) -> bool {
        self.selector.is_some()
    }

    /// Returns the id that its producer gave each message, or else its physical offset.
    pub fn ids(&self) -> Vec<String> {
        let id = |message: &LocatedEntry| {
            let key = Message::properties_of(&message.entry.bytes)
                .and_then(|text| properties::get(text, properties::UNIQUE_KEY));
            key.map_or_else(|| message.locator.to_string(), |key| format!("{key:.128}"))
        };
        self.messages.iter().map(id).collect()
    }

    /// Returns the chain that the group would have under `table`.
    ///
    /// # Errors
    /// Returns the reason if delivery would wait for a filter.
    pub fn chain(&self, table: &Bindings) -> Result<Option<Arc<Chain>>, String> {
        let chain = |selector| planned_chain(table, self.topic, self.group, selector);
        match &self.selector {
            None => Ok(chain(Selector::Class(None))),
            Some(MessageSelector::Expression(_)) => Ok(chain(Selector::Expression)),
            Some(MessageSelector::Class(named)) => chain(Selector::Class(named.as_ref()))
                .map(Some)
                .ok_or_else(|| "its consumers name a class, and no filter is available for them".to_owned()),
        }
    }

    /// Returns for each message the verdicts of the filters up to the one that decides, as a dry run.
    pub fn evaluate(&self, worker: &mut Worker, chain: Option<&Pinned>) -> Vec<Vec<StepVerdict>> {
        let Some(chain) = chain else { return vec![Vec::new(); self.messages.len()] };
        let mut all = Vec::new();
        while all.len() < self.messages.len() {
            match evaluate(
                worker,
                dry_run,
                chain,
                self.topic,
                &self.messages[all.len()..],
                self.max_decompressed_size,
            ) {
                Ok((_, verdicts)) => {
                    // A batch ends early if its bodies are large.
                    let reached = verdicts
                        .per_message
                        .iter()
                        .rposition(Option::is_some)
                        .map_or(usize::MAX, |last| last + 1);
                    all.extend(
                        verdicts
                            .per_message
                            .into_iter()
                            .take(reached)
                            .map(|it| steps(it, verdicts.filters.len())),
                    );
                }
                Err(paused) => {
                    all.resize(self.messages.len(), vec![StepVerdict::Failed(paused.reason.to_string())])
                }
            }
        }
        all
    }
}

fn dry_run(worker: &mut Worker, chain: &Pinned, messages: &Messages<'_>, _first: u32) -> Evaluation {
    worker.evaluate_dry_run(chain, messages)
}

fn steps(verdict: Option<Verdict>, filters: usize) -> Vec<StepVerdict> {
    let (passed, last) = match verdict {
        Some(Verdict::Decided(Outcome::Accept, _)) => return vec![StepVerdict::Accepted; filters],
        Some(Verdict::Decided(Outcome::Reject, step)) => (step, StepVerdict::Rejected),
        Some(Verdict::Decided(Outcome::Reschedule(_), step)) => (step, StepVerdict::Rescheduled),
        Some(Verdict::Decided(
            Outcome::Deliver(failure) | Outcome::Withhold(failure) | Outcome::Discard(failure),
            step,
        )) => (step, StepVerdict::Failed(failure.to_string())),
        Some(Verdict::Unreadable { reason, .. }) => (0, StepVerdict::Failed(reason.to_string())),
        None => (0, StepVerdict::Failed("not evaluated: the dry run ran out of time".to_owned())),
    };
    std::iter::repeat_n(StepVerdict::Accepted, passed.into()).chain([last]).collect()
}
