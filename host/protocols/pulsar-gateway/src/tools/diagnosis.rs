//! Delivery diagnosis in the gateway. It combines what the cluster stores with this instance's decisions. What
//! other instances have decided, hold or have delivered is unknown.

use std::sync::Arc;

use weir_filter::{Chain, Panicked};
use weir_inspect::{Diagnosis, OutcomeKind, Reevaluation, Start, ToolError, resolve_index};
use weir_types::{Field, MessagePosition, Position, TopicName};

use super::backlog::{Backlog, Origin};
use super::cursor::Cursor;
use super::stored::StoredEntries;
use crate::{Gateway, LetterSelection};

impl Gateway {
    /// Diagnoses a message of a non-partitioned topic or a partition, and optionally evaluates it as a dry run.
    ///
    /// # Errors
    /// Fails if the topic cannot be read, the subscription or the message does not exist, or the index is
    /// missing for a batch.
    pub async fn diagnose(
        &self,
        topic: &TopicName,
        subscription: &str,
        (position, index): Origin,
        reevaluate: bool,
    ) -> Result<Diagnosis, ToolError> {
        self.run_tool(async {
            let entries = StoredEntries::open(&self.cluster, topic, Start::At(position)).await?;
            if let Some(Position { ledger, entry }) = entries.last.filter(|last| *last < position) {
                return Err(ToolError::MessageNotFound(format!(
                    "topic {topic} has no message {}:{}; its last message is {ledger}:{entry}",
                    position.ledger, position.entry
                )));
            }
            let messages =
                entries.first().filter(|entry| entry.position == position).map(|entry| entry.messages);
            let location =
                MessagePosition { position, index: resolve_index(topic, position, messages, index)? };
            let served = self.subscriptions.get(topic, subscription);
            let (decisions, oldest_decision_at) =
                served.as_ref().map(|served| served.evaluator.decisions(location)).unwrap_or_default();
            let (state, reason) = match decisions.first().map(|it| (it.outcome, it.decider())) {
                Some((OutcomeKind::Rejected, class)) => ("rejected", format!("was rejected by {class}")),
                Some((OutcomeKind::Discarded, class)) => {
                    ("discarded", format!("was discarded, because {class} failed on it"))
                }
                _ => match self.state_in_cluster(topic, subscription, location, messages.is_some()).await {
                    Ok(state) => state,
                    // The subscription of a reader ends with its connection.
                    Err(error @ ToolError::SubscriptionNotFound(_)) if served.is_none() => {
                        return Err(error);
                    }
                    Err(error) => ("unknown", format!("has an unknown state in the cluster: {error}")),
                },
            };
            let consumer_filter = served.as_ref().and_then(|served| served.consumer_filter());
            let paused = served.and_then(|served| served.status().paused);
            let paused = paused.map(|reason| format!("; delivery is paused on this instance: {reason}"));
            let policy = self.policy_of(topic, subscription).await;
            let chain = self.bindings.chain_with(topic, subscription, &policy, consumer_filter);
            let filters = chain.iter().flat_map(|chain| &chain.binding().filters);
            let filters = filters.map(|filter| filter.class.clone()).collect();
            let reevaluation = match chain {
                _ if !reevaluate => None,
                None => Some(Reevaluation::Unfiltered),
                Some(chain) => Some(self.reevaluate(topic, subscription, chain, entries, location).await?),
            };
            let elsewhere = (decisions.is_empty() && state != "quarantined").then(|| {
                let advice = self.shared_state.ask_others().map(|advice| format!(" ({advice})"));
                format!("; another gateway instance may have decided it{}", advice.unwrap_or_default())
            });
            Ok(Diagnosis {
                index: index.or(messages.filter(|messages| *messages > 1).map(|_| location.index)),
                state,
                reason: format!("{reason}{}{}", paused.unwrap_or_default(), elsewhere.unwrap_or_default()),
                is_stored: messages.is_some(),
                filters,
                decisions,
                oldest_decision_at,
                reevaluation,
            })
        })
        .await
    }

    /// Returns the state and its explanation, which hold for all instances.
    async fn state_in_cluster(
        &self,
        topic: &TopicName,
        subscription: &str,
        MessagePosition { position, index }: MessagePosition,
        is_stored: bool,
    ) -> Result<(&'static str, String), ToolError> {
        // The cursor comes first, because a dead letter is published before its message is acknowledged.
        let cursor = Cursor::fetch(&self.rest, topic, subscription).await?;
        let mut quarantine = Backlog::open(self, topic, subscription).await?;
        while let Some(letter) = quarantine.next().await? {
            if letter.is_in(&LetterSelection::Message((position, Some(index)))) {
                return Ok(("quarantined", format!("is in quarantine: {}", letter.record.reason)));
            }
        }
        let cursor = cursor.ok_or_else(|| ToolError::SubscriptionNotFound(subscription.to_owned()))?;
        if is_stored && !cursor.is_acknowledged(position) {
            return Ok((
                "backlog",
                "is still in the cluster's backlog, or another message of its batch is".to_owned(),
            ));
        }
        quarantine.ensure_complete()?;
        let reason = "is not in the cluster's backlog: it was consumed, rejected, skipped, expired or dropped from the \
                      quarantine";
        Ok(("done", reason.to_owned()))
    }

    async fn reevaluate(
        &self,
        topic: &TopicName,
        subscription: &str,
        chain: Arc<Chain>,
        entries: StoredEntries,
        location: MessagePosition,
    ) -> Result<Reevaluation, ToolError> {
        // Pinning a new version configures it, which can be slow.
        let chain = match tokio::task::spawn_blocking(move || chain.pin()).await {
            Ok(chain) => chain,
            Err(error) => return Ok(Reevaluation::Paused(Panicked::from(error).to_string())),
        };
        let reads_properties = chain.reads().iter().any(Field::needs_subscription_properties);
        let context = self.tool_context(topic, Some(subscription), reads_properties).await?;
        self.evaluator().reevaluate(context, chain, entries, location).await
    }
}
