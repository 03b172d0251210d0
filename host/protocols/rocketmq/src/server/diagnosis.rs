//! Delivery diagnosis for one message and one group, as reported by `weir message why`.

use std::slice::from_ref;
use std::sync::Arc;

use bytes::Bytes;
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueEntry, QueueTopic};
use weir_filter::{Chain, FilterVersion, Worker};
use weir_inspect::OutcomeKind::{Accepted, Discarded, Rejected, Rescheduled, Withheld};
use weir_inspect::{Decision, Diagnosis, Reevaluation};
use weir_types::ClassName;
use weir_wire::rocketmq::{Message, MessageId, properties};

use super::Service;
use super::delay;
use super::errors::RequestError;
use super::message_selector::{CompiledExpression, MessageSelector};
use super::storage::{LocatedEntry, blocking, now};
use super::verdicts::to_batch_record;
use crate::evaluate::evaluate;
use crate::retry_properties::{DLQ_PREFIX, RETRY_PREFIX};

/// Returns whether `text` has the format of a message ID from a RocketMQ broker or producer.
pub fn is_message_id(text: &str) -> bool {
    (32..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

struct StoredMessage {
    queue: Arc<Queue>,
    offset: u64,
    bytes: Bytes,
    /// Whether the message is still in the delay topic.
    is_delayed: bool,
}

enum GroupSelector {
    Expression(CompiledExpression),
    Class(Arc<Chain>),
    /// The group's expression or filter class is unusable, for the given reason.
    Missing(String),
    /// The group has neither a consumer nor a registered class.
    Unknown,
}

impl Service {
    /// Diagnoses a message by its broker-assigned or producer-assigned ID. With `reevaluate`, also evaluates
    /// it in a dry run.
    ///
    /// # Errors
    /// When the topic, group or message is not found, or the filter times out.
    pub async fn diagnose(
        &self,
        topic: &str,
        group: &str,
        id: &str,
        reevaluate: bool,
    ) -> Result<Diagnosis, BrokerError> {
        let queues = self.queues.topic(topic).ok_or_else(|| BrokerError::TopicNotFound(topic.to_owned()))?;
        let stored = self.find(&queues, id).await.map_err(|error| BrokerError::Closing(error.remark))?;
        let stored = stored.ok_or_else(|| {
            BrokerError::MessageNotFound(format!("the RocketMQ topic {topic} has no stored message {id}"))
        })?;
        let locator = stored.queue.locator(stored.offset);
        let (decisions, log_start) = self.options.decisions.find(topic, group, locator);
        let selector = self.selector(topic, group, &stored.bytes);
        let is_unknown = matches!(selector, GroupSelector::Unknown) && log_start.is_none();
        if is_unknown && !self.queues.topics_of(group).contains(topic) {
            return Err(BrokerError::SubscriptionNotFound(format!("{group} of the RocketMQ topic {topic}")));
        }
        let (state, reason) = self.state(group, &stored, &selector, &decisions);
        let filters = match &selector {
            GroupSelector::Class(chain) => {
                chain.binding().filters.iter().map(|filter| filter.class.clone()).collect()
            }
            _ => Vec::new(),
        };
        let located =
            LocatedEntry { entry: QueueEntry { offset: stored.offset, bytes: stored.bytes }, locator };
        let reevaluation =
            if reevaluate { Some(self.dry_run(topic, located, selector).await?) } else { None };
        Ok(Diagnosis {
            index: None,
            state,
            reason,
            is_stored: true,
            filters,
            decisions,
            oldest_decision_at: log_start,
            reevaluation,
        })
    }

    async fn find(&self, topic: &QueueTopic, id: &str) -> Result<Option<StoredMessage>, RequestError> {
        let by_offset = match MessageId::parse(id) {
            Some(id) => self.read_stored(topic, id.physical_offset).await?,
            None => None,
        };
        let key = match &by_offset {
            Some(stored) if stored.is_delayed && self.is_committed(delay::GROUP, stored) => {
                // The message has moved to its topic or to another delay level.
                let key = Message::properties_of(&stored.bytes);
                key.and_then(|text| properties::get(text, properties::UNIQUE_KEY))
            }
            Some(_) => None,
            None => Some(id),
        };
        let Some(key) = key else { return Ok(by_offset) };
        let delay_topic = self.queues.topic(delay::TOPIC).filter(|_| by_offset.is_none());
        for source_topic in [Some(topic), delay_topic.as_deref()].into_iter().flatten() {
            if let Some(locator) = self.find_unique_key(source_topic, key).await? {
                return self.read_stored(topic, locator).await;
            }
        }
        Ok(by_offset)
    }

    /// Reads the message at a physical offset, if it was sent to this topic.
    async fn read_stored(
        &self,
        topic: &QueueTopic,
        locator: i64,
    ) -> Result<Option<StoredMessage>, RequestError> {
        let Some((source_topic, number, offset)) = self.queues.locate(locator) else { return Ok(None) };
        let Some(queue) = source_topic.queue(number).cloned() else { return Ok(None) };
        let reader = Arc::clone(&queue);
        let entries = blocking(move || reader.read(offset, 1, 0)).await?;
        let entry = entries.into_iter().find(|entry| {
            let message = Message::decode_without_body(&entry.bytes);
            entry.offset == offset && message.is_ok_and(|(message, _)| message.topic == topic.name())
        });
        let is_delayed = source_topic.name() == delay::TOPIC;
        Ok(entry.map(|entry| StoredMessage { queue, offset, bytes: entry.bytes, is_delayed }))
    }

    fn is_committed(&self, group: &str, stored: &StoredMessage) -> bool {
        self.queues.offset(group, &stored.queue).is_some_and(|committed| committed > stored.offset)
    }

    /// Returns what decides about a message.
    fn selector(&self, topic: &str, group: &str, message: &[u8]) -> GroupSelector {
        let subscription = self.groups.subscription(group, topic).ok();
        let class = match subscription.map(|subscription| subscription.for_version(i64::MIN)) {
            Some(Ok(MessageSelector::Expression(selection))) => {
                let chain =
                    self.filters.chain_after_expression(topic, group).filter(|_| selection.matches(message));
                return chain.map_or(GroupSelector::Expression(selection), GroupSelector::Class);
            }
            Some(Err(error)) => return GroupSelector::Missing(error.remark),
            Some(Ok(MessageSelector::Class(class))) => class,
            None => None,
        };
        match self.filters.chain(topic, group, class.as_ref()) {
            Ok(chain) => GroupSelector::Class(chain),
            Err(unfiltered) if class.is_some() => GroupSelector::Missing(unfiltered.to_string()),
            Err(_) => GroupSelector::Unknown,
        }
    }

    fn state(
        &self,
        group: &str,
        stored: &StoredMessage,
        selector: &GroupSelector,
        decisions: &[Decision],
    ) -> (&'static str, String) {
        let state = |state, reason: &str| (state, reason.to_owned());
        if stored.is_delayed {
            let reason = match self.is_committed(delay::GROUP, stored) {
                true => "was sent with a delay, and has left the queue that this id refers to",
                false => "is waiting for the delay that its producer requested",
            };
            return state("delayed", reason);
        }
        let is_committed = self.is_committed(group, stored);
        if let Some(last) = decisions.first() {
            let failures = decisions.iter().filter(|decision| decision.outcome == Withheld).count();
            let has_no_retries = self.delay.broadcasts(group);
            let failures = u32::try_from(failures).unwrap_or(u32::MAX);
            let is_exhausted = last.decided_by.is_none() || self.delay.policy().is_exhausted(failures);
            let dead_letter =
                ("quarantined", format!("got no verdict, and was moved to {DLQ_PREFIX}{group}"));
            let is_retry = |decision: &Decision| matches!(decision.outcome, Rescheduled | Withheld);
            return match last.outcome {
                Rejected => state("rejected", "was filtered out by the group's filter"),
                Discarded => state(
                    "discarded",
                    "caused a filter failure, and was skipped under its binding's failure policy",
                ),
                Rescheduled | Withheld if has_no_retries => dead_letter,
                Withheld if is_exhausted => dead_letter,
                Withheld => {
                    state("withheld", "caused a filter failure, and will be evaluated again after a delay")
                }
                Rescheduled => state("rescheduled", "was rescheduled by a filter"),
                _ if decisions.iter().any(is_retry) => {
                    ("out", format!("passed the filter on a retry, and was moved to {RETRY_PREFIX}{group}"))
                }
                _ if is_committed => {
                    state("acknowledged", "passed the filter, and the group has committed it")
                }
                _ => state(
                    "out",
                    "passed the filter and was sent to a consumer; the group has not committed it",
                ),
            };
        }
        match selector {
            GroupSelector::Expression(selection) if !selection.matches(&stored.bytes) => {
                state("rejected", "is filtered out by the group's current expression")
            }
            _ if is_committed => state("done", "comes before the offset that the group has committed"),
            GroupSelector::Missing(reason) => ("paused", format!("is waiting because {reason}")),
            _ => {
                let committed =
                    self.queues.offset(group, &stored.queue).unwrap_or(0).max(stored.queue.begin());
                let (ahead, members) =
                    (stored.offset.saturating_sub(committed), self.groups.members(group).len());
                let reason = format!(
                    "has not been committed yet: {ahead} messages of its queue come first, and {members} consumers \
                     are connected"
                );
                ("unread", reason)
            }
        }
    }

    async fn dry_run(
        &self,
        topic: &str,
        message: LocatedEntry,
        selector: GroupSelector,
    ) -> Result<Reevaluation, BrokerError> {
        let chain = match selector {
            GroupSelector::Class(chain) => chain,
            GroupSelector::Expression(selection) => {
                return Ok(Reevaluation::Evaluated(
                    decision_of(&selection, &message.entry.bytes),
                    Vec::new(),
                ));
            }
            GroupSelector::Missing(reason) => return Ok(Reevaluation::Paused(reason)),
            GroupSelector::Unknown => {
                let reason = "the group's subscription is unknown without a consumer";
                return Ok(Reevaluation::Paused(reason.to_owned()));
            }
        };
        let (topic, limit) = (topic.to_owned(), self.evaluator.max_decompressed_size);
        let work = move |worker: &mut Worker| {
            let dry_run = |worker: &mut Worker, chain: &_, messages: &weir_types::Messages<'_>, _first| {
                worker.evaluate_dry_run(chain, messages)
            };
            match worker.explaining(|worker| {
                evaluate(worker, dry_run, &chain.pin(), &topic, from_ref(&message), limit)
            }) {
                (Ok((_, verdicts)), explanations) => {
                    to_batch_record(&verdicts, [0]).find(0).map_or(Reevaluation::Deleted, |decision| {
                        Reevaluation::Evaluated(decision, explanations)
                    })
                }
                (Err(paused), _) => Reevaluation::Paused(paused.reason.to_string()),
            }
        };
        Ok(self.options.decisions.dry_run(work).await?)
    }
}

/// Represents the result of an expression as a decision of the built-in filter for its language.
fn decision_of(selection: &CompiledExpression, message: &[u8]) -> Decision {
    let class = ClassName::new(if selection.is_sql92() { "weir.Sql92" } else { "weir.Tag" });
    let filter =
        FilterVersion { class: class.expect("both are valid class names"), identity: None, setting: None };
    let (outcome, decided_by) = match selection.matches(message) {
        true => (Accepted, None),
        false => (Rejected, Some(0)),
    };
    Decision { at: now().unsigned_abs(), filters: [filter].into(), outcome, decided_by, reason: None }
}
