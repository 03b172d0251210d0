//! Delivery diagnosis: reports a message's state on a subscription, and the filter decisions about it.

use bytes::Bytes;
use tokio::time::Instant;
use weir_inspect::{Decision, MAX_DECISIONS, OutcomeKind, resolve_index};
use weir_types::{ClassName, MessagePosition, Position, QuarantineRow, StoredEntry};

use super::Subscription;
use super::delivery_state::DeliveryState;
use super::part::is_alias;
use crate::clock;
use crate::error::BrokerError;
use crate::position::before;

/// The diagnosis of one message on one subscription.
#[derive(Clone, Debug)]
pub struct DeliveryDiagnosis {
    /// The message's position and batch index.
    pub location: MessagePosition,
    /// The number of messages in its entry, or 1 if the entry is no longer stored.
    pub messages: u32,
    /// The message's delivery state.
    pub state: DeliveryState,
    /// The entry's bytes, or `None` if it is no longer stored.
    pub entry: Option<Bytes>,
    /// The retained filter decisions about the message, newest first.
    pub decisions: Vec<Decision>,
    /// The subscription's current filters, in order.
    pub filters: Vec<ClassName>,
    /// Time of the subscription's oldest retained decision, in milliseconds since the Unix epoch.
    pub oldest_decision_at: Option<u64>,
}

impl Subscription {
    /// Diagnoses one message. Blocks on disk I/O.
    pub(crate) fn diagnose(
        &self,
        position: Position,
        index: Option<u32>,
    ) -> Result<DeliveryDiagnosis, BrokerError> {
        let (position, index) = match is_alias(position) {
            true => self
                .resolve_alias(position, index)
                .map(|location| (location.position, Some(location.index)))?,
            false => (position, index),
        };
        let entry = self.stored_entry(position)?;
        let messages = entry.as_ref().map_or(1, |entry| entry.messages);
        let index = self.resolve_index(position, entry.as_ref(), index)?;
        let location = MessagePosition { position, index };
        let row = self.quarantine_row(location)?;
        let (state, is_filtered) = {
            let state = self.lock_refreshed_state();
            (state.delivery_state(location, Instant::now()), state.is_filtered())
        };
        let log = self.decision_log.get();
        let decisions = log.map_or_else(Vec::new, |log| log.find(location, MAX_DECISIONS));
        let last_outcome = decisions.first().map(|decision| decision.outcome);
        let done = match last_outcome {
            Some(OutcomeKind::Rejected) => DeliveryState::Rejected,
            Some(OutcomeKind::Discarded) => DeliveryState::Discarded,
            Some(OutcomeKind::Accepted | OutcomeKind::Delivered) => DeliveryState::Acknowledged,
            None if !is_filtered => DeliveryState::Acknowledged,
            None => DeliveryState::Completed,
            Some(OutcomeKind::Withheld | OutcomeKind::Rescheduled) => DeliveryState::Abandoned,
        };
        let state = match row.map_or(state, DeliveryState::Quarantined) {
            DeliveryState::Completed => done,
            DeliveryState::BeforeInitialPosition | DeliveryState::SkippedBySeek if last_outcome.is_some() => {
                done
            }
            DeliveryState::Rescheduled { consumers, .. }
                if let Some(until) = self.delayed_until(entry.as_ref()) =>
            {
                DeliveryState::Delayed { until, consumers }
            }
            DeliveryState::Unread { consumers, available_consumers, .. } => DeliveryState::Unread {
                before: self.unread_before(position)?,
                consumers,
                available_consumers,
            },
            state => state,
        };
        let oldest_decision_at = log.and_then(|log| log.oldest_time());
        let entry = entry.map(|entry| entry.bytes);
        let chain = self.chain();
        let filters = chain.iter().flat_map(|chain| &chain.binding().filters);
        let filters = filters.map(|filter| filter.class.clone()).collect();
        Ok(DeliveryDiagnosis { location, messages, state, entry, decisions, filters, oldest_decision_at })
    }

    /// Returns the stored message that a consumer received under an alias.
    fn resolve_alias(&self, alias: Position, index: Option<u32>) -> Result<MessagePosition, BrokerError> {
        self.state.lock().resolve(alias, index.unwrap_or(0)).ok_or_else(|| {
            BrokerError::MessageNotFound(format!(
                "{}:{} is a temporary id that subscription {} cannot map to a single unacknowledged \
                     message; use the id that was returned to the producer",
                alias.ledger,
                alias.entry.cast_signed(),
                self.name
            ))
        })
    }

    /// Returns the entry at `position`, or `None` if it has been deleted. Fails if it never existed.
    pub(crate) fn stored_entry(&self, position: Position) -> Result<Option<StoredEntry>, BrokerError> {
        let topic = &self.topic;
        let read = self.read(position, 1, 0)?;
        if let Some(entry) = read.into_iter().next().filter(|entry| entry.position == position) {
            return Ok(Some(entry));
        }
        let (Position { ledger, entry }, last) = (position, *topic.last.borrow());
        let first = topic.log.bounds(topic.id)?.map(|(first, _)| first);
        let missing = match last {
            None => "messages".to_owned(),
            Some(last) if position > last => {
                format!("message {ledger}:{entry}; its last message is {}:{}", last.ledger, last.entry)
            }
            _ if first.is_some_and(|first| position > first) => {
                format!("message {ledger}:{entry} and never had one")
            }
            // If no ledger has been deleted, a position before the first entry never existed.
            _ if topic.log.ledger_offsets(topic.id)?.first().is_some_and(|(_, before)| *before == 0) => {
                format!("message {ledger}:{entry} and never had one; its first message comes later")
            }
            _ => return Ok(None),
        };
        Err(BrokerError::MessageNotFound(format!("topic {} has no {missing}", topic.name)))
    }

    /// See [`resolve_index`].
    pub(crate) fn resolve_index(
        &self,
        position: Position,
        entry: Option<&StoredEntry>,
        index: Option<u32>,
    ) -> Result<u32, BrokerError> {
        Ok(resolve_index(&self.topic.name, position, entry.map(|entry| entry.messages), index)?)
    }

    fn quarantine_row(&self, location: MessagePosition) -> Result<Option<QuarantineRow>, BrokerError> {
        match self.quarantined_in_entry(location.position, Some(location.index)) {
            Ok((rows, _)) => Ok(rows.into_iter().next().map(|message| message.row)),
            Err(BrokerError::NotQuarantined(_)) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// Returns the entry's delivery time, if it is in the future.
    fn delayed_until(&self, entry: Option<&StoredEntry>) -> Option<u64> {
        let at = self.topic.context.decoder.delivery_metadata(&entry?.bytes).deliver_at?;
        (at > clock::now()).then_some(at)
    }

    fn unread_before(&self, position: Position) -> Result<u64, BrokerError> {
        let frontier = self.state.lock().frontier();
        let count = |after| self.topic.log.count_after(self.topic.id, after);
        let (all, from) = (count(frontier)?, count(before(position))?);
        Ok(all.messages.saturating_sub(from.messages))
    }
}
