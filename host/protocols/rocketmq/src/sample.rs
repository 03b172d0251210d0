//! The recent messages of a group, for the preview of a change.

use std::sync::Arc;

use bytes::Bytes;
use weir_filter::{Bindings, Chain, Evaluation, Outcome, Pinned, StepVerdict, Worker};
use weir_types::{ClassName, Messages};
use weir_wire::rocketmq::{Message, properties};

use crate::evaluate::{Verdict, evaluate};
use crate::group_filters::{Selector, planned_chain};

/// Stored bytes after which a sample takes no further messages.
const MAX_SAMPLE_BYTES: usize = 16 << 20;

/// The last messages of each queue of a topic that match a group's own tags or expression.
pub struct Sample {
    topic: String,
    group: String,
    /// `None` if the group has no consumer.
    pub(crate) selection: Option<Selection>,
    pub(crate) messages: Vec<Bytes>,
    max_decompressed_size: usize,
    /// Whether a broker has the topic.
    pub has_topic: bool,
    /// False if the group is known to have neither consumers nor offsets on the topic.
    pub exists: bool,
    /// Whether the brokers behind a gateway list it with neither. A broadcasting group may still have a backlog.
    pub(crate) is_unlisted: bool,
}

/// How a group's consumers select messages.
pub(crate) enum Selection {
    Class(Option<ClassName>),
    Expression,
}

/// Returns when a message was stored, in milliseconds since the Unix epoch, or 0 if it cannot be decoded.
pub(crate) fn store_time(message: &[u8]) -> u64 {
    Message::decode_without_body(message)
        .map_or(0, |(message, _)| message.store_timestamp.max(0).cast_unsigned())
}

impl Sample {
    pub(crate) fn new(topic: &str, group: &str, max_decompressed_size: usize) -> Self {
        let (topic, group) = (topic.to_owned(), group.to_owned());
        Self {
            topic,
            group,
            selection: None,
            messages: Vec::new(),
            max_decompressed_size,
            has_topic: false,
            exists: false,
            is_unlisted: false,
        }
    }

    /// Returns the messages and bytes to read from the next of the remaining `queues`, for `count` messages in all.
    pub(crate) fn share(&self, count: usize, queues: usize) -> (usize, usize) {
        let room = MAX_SAMPLE_BYTES.saturating_sub(self.messages.iter().map(Bytes::len).sum());
        (count.saturating_sub(self.messages.len()) / queues, room / queues)
    }

    /// Returns whether no broker has consumers or offsets of the group for the topic.
    pub fn is_absent(&self) -> bool {
        !self.exists || self.is_unlisted
    }

    /// Returns whether it is known how the group's consumers select messages.
    pub fn has_consumers(&self) -> bool {
        self.selection.is_some()
    }

    /// Returns the id that its producer gave each message, or else the broker's.
    pub fn ids(&self) -> Vec<String> {
        let id = |message: &Bytes| {
            let key = Message::properties_of(message)
                .and_then(|text| properties::get(text, properties::UNIQUE_KEY));
            key.map_or_else(
                || Message::id_of(message).map(|id| id.to_string()).unwrap_or_default(),
                |key| format!("{key:.128}"),
            )
        };
        self.messages.iter().map(id).collect()
    }

    /// Returns the chain that the group would have under `table`.
    ///
    /// # Errors
    /// Returns the reason if delivery would wait for a filter.
    pub fn chain(&self, table: &Bindings) -> Result<Option<Arc<Chain>>, String> {
        let chain = |selector| planned_chain(table, &self.topic, &self.group, selector);
        match &self.selection {
            None => Ok(chain(Selector::Class(None))),
            Some(Selection::Expression) => Ok(chain(Selector::Expression)),
            Some(Selection::Class(named)) => chain(Selector::Class(named.as_ref()))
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
                &self.topic,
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
                    all.resize(self.messages.len(), vec![StepVerdict::Failed(paused.reason.to_string())]);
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
