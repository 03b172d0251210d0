//! Usage of one topic, measured without loading it and without requests to the object store.

use std::collections::BTreeMap;

use weir_store::{LedgerInfo, TopicId};
use weir_types::Position;
use weir_types::position::next;

use super::Topic;
use crate::clock::now;
use crate::context::BrokerContext;
use crate::error::BrokerError;
use crate::subscription::backlog::BacklogBounds;
use crate::usage::{SubscriptionUsage, TopicUsage, Traffic};

/// The usage of a topic and of its durable subscriptions.
type Usage = (TopicUsage, Vec<SubscriptionUsage>);

impl Topic {
    /// Measures a loaded topic. Blocks on disk I/O.
    pub(crate) fn usage(&self) -> Result<Usage, BrokerError> {
        let core = &self.core;
        let (producers, subscriptions) = {
            let state = self.state.lock();
            if state.closed {
                drop(state);
                return stored_usage(&core.context, core.id);
            }
            (state.producers.connected.len() as u64, state.subscriptions.clone())
        };
        let ([messages, bytes], [rate, throughput]) = (core.incoming.totals(), core.incoming.rates());
        let incoming = Traffic { messages, bytes, rate, throughput };
        let mut topic = TopicUsage { incoming, producers, ..TopicUsage::default() };
        let mut durable = Vec::new();
        for (name, subscription) in subscriptions {
            let (stats, bounds) = subscription.state.lock().stats();
            let usage = SubscriptionUsage {
                name,
                outgoing: Traffic {
                    messages: stats.msg_out_counter,
                    bytes: stats.bytes_out_counter,
                    rate: stats.msg_rate_out,
                    throughput: stats.msg_throughput_out,
                },
                redelivery_rate: stats.msg_rate_redeliver,
                backlog: stats.msg_backlog,
                backlog_age: None,
                delayed: stats.msg_delayed,
                unacked: stats.unacked_messages,
                quarantined: stats.filter.quarantined_now,
                consumers: stats.consumers.len() as u64,
            };
            topic.outgoing.add(usage.outgoing);
            topic.consumers += usage.consumers;
            // Readers have random names, so each would add series.
            if subscription.durable {
                durable.push((usage, bounds));
            }
        }
        add_stored_entries(&core.context, core.id, topic, durable)
    }
}

/// Measures a topic that is not loaded, from its stored cursors. Blocks on disk I/O.
pub(crate) fn stored_usage(context: &BrokerContext, id: TopicId) -> Result<Usage, BrokerError> {
    let mut subscriptions = Vec::new();
    for (name, cursor) in context.records.cursors(id)? {
        let quarantined = context.records.quarantined_positions(id, &name)?.len() as u64;
        let usage = SubscriptionUsage { name, quarantined, ..SubscriptionUsage::default() };
        subscriptions.push((usage, BacklogBounds::of(cursor)));
    }
    add_stored_entries(context, id, TopicUsage::default(), subscriptions)
}

/// Completes the usage with the storage size and the backlogs.
fn add_stored_entries(
    context: &BrokerContext,
    id: TopicId,
    mut topic: TopicUsage,
    mut subscriptions: Vec<(SubscriptionUsage, BacklogBounds)>,
) -> Result<Usage, BrokerError> {
    let ledgers = context.log.ledgers(id)?;
    for ledger in &ledgers {
        topic.storage_bytes += ledger.contents.bytes;
        topic.offloaded_bytes += ledger.offloaded.as_ref().map_or(0, |_| ledger.contents.bytes);
    }
    let mut ages = BTreeMap::new();
    for (usage, bounds) in &mut subscriptions {
        usage.backlog += bounds.unread(|after| context.log.estimate_after(id, after))?.messages;
        if usage.backlog == 0 {
            continue;
        }
        usage.backlog_age = match ages.get(&bounds.mark_delete) {
            Some(age) => *age,
            None => age_after(context, id, &ledgers, bounds.mark_delete)?,
        };
        ages.insert(bounds.mark_delete, usage.backlog_age);
        topic.backlog += usage.backlog;
        topic.backlog_age = topic.backlog_age.max(usage.backlog_age);
    }
    if let Some(slowest) = ages.into_keys().next() {
        topic.backlog_bytes = context.log.estimate_after(id, slowest)?.bytes;
    }
    Ok((topic, subscriptions.into_iter().map(|(usage, _)| usage).collect()))
}

/// Returns the age in seconds of the first entry after a position. An offloaded entry counts as published when
/// its ledger was closed.
fn age_after(
    context: &BrokerContext,
    id: TopicId,
    ledgers: &[LedgerInfo],
    after: Option<Position>,
) -> Result<Option<u64>, BrokerError> {
    let from = after.map_or(Position { ledger: 0, entry: 0 }, next);
    let first = ledgers.iter().filter(|item| item.ledger >= from.ledger).find_map(|item| {
        let position = from.max(Position { ledger: item.ledger, entry: 0 });
        (position.entry < item.contents.entries).then_some((item, position))
    });
    let Some((ledger, position)) = first else { return Ok(None) };
    let entry = match ledger.offloaded {
        Some(_) => None,
        None => context.log.read_shared(id, position, 1, 0)?.pop(),
    };
    let published = entry.and_then(|entry| context.decoder.publish_time(&entry.bytes).ok());
    // The producer's clock may be wrong, so limit its time to the life of the ledger.
    let latest = ledger.closed_at.unwrap_or_else(now);
    let published = published.map_or(latest, |time| time.max(ledger.created_at).min(latest));
    Ok(Some(now().saturating_sub(published) / 1000))
}
