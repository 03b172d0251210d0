//! Pause status of a subscription, for statistics and diagnosis.
//!
//! The dispatcher detects a pause only when it has entries and an available consumer. Extensions can be
//! loaded and unloaded at other times too, so a status query checks the chain itself.

use std::sync::Arc;

use parking_lot::MutexGuard;
use tokio::time::Instant;
use weir_filter::PauseStatus;
use weir_filter::{Chain, OnFailure};

use super::Subscription;
use super::consumer_filter::FilterSource;
use super::dispatch_state::DispatchState;
use super::required::Audience;
use crate::metrics::BrokerMetrics;

/// The subscription's filter chain, cached until its binding or its consumer filter changes.
pub(super) struct ChainCache {
    pub(super) source: FilterSource,
    pub(super) audience: Audience,
    generation: Option<u64>,
    chain: Option<Arc<Chain>>,
}

impl ChainCache {
    pub(super) fn new(source: FilterSource) -> Self {
        Self { source, audience: Audience::default(), generation: None, chain: None }
    }

    /// Returns whether the policy has changed.
    pub(super) fn set_audience(&mut self, audience: Audience) -> bool {
        let is_changed = std::mem::replace(&mut self.audience, audience).policy != self.audience.policy;
        if is_changed {
            self.generation = None;
        }
        is_changed
    }
}

impl Subscription {
    pub(crate) fn chain(&self) -> Option<Arc<Chain>> {
        let bindings = &self.topic.context.bindings;
        let generation = bindings.generation();
        let mut cache = self.chain_cache.lock();
        if cache.generation != Some(generation) {
            let found = bindings.chain_to_deliver(
                &self.topic.name,
                (&self.name, self.durable),
                &cache.audience.policy,
                cache.source.filter().cloned(),
            );
            let chain = match (cache.chain.take(), found) {
                // Only another binding has changed, so retain this chain and the state of its filters.
                (Some(cached), Some(found)) if cached.is_same(&found) => Some(cached),
                (_, found) => found,
            };
            if let Some(chain) = &chain {
                let subscription = self.durable.then_some(self.name.as_str());
                bindings.observations().add_filtered(chain, &self.topic.name, subscription);
            }
            cache.generation = Some(generation);
            cache.chain = chain;
        }
        cache.chain.clone()
    }

    /// Returns the reason why delivery is paused, if it is, and the number of quarantined messages.
    pub(crate) fn health(&self) -> (Option<PauseStatus>, u64) {
        let state = self.lock_refreshed_state();
        let mut totals = BrokerMetrics::default();
        state.add_metrics_to(&mut totals);
        // The full statistics cost much more than the totals.
        let paused = if totals.paused_subscriptions > 0 { state.stats().0.paused } else { None };
        (paused.map(|paused| PauseStatus::new(paused.code, paused.reason)), totals.quarantined_messages)
    }

    /// Locks the dispatch state after updating its pause status from the chain. Calls no extension.
    pub(super) fn lock_refreshed_state(&self) -> MutexGuard<'_, DispatchState> {
        self.close_outdated(&mut self.state.lock());
        let chain = self.chain();
        let status = chain.as_ref().and_then(|chain| chain.pause_reason()).map(|reason| reason.status());
        let mut state = self.state.lock();
        if chain.is_none_or(|chain| chain.on_failure() != OnFailure::Pause) {
            state.end_idle_halt();
        }
        if state.pause.update_chain_status(status, Instant::now()) {
            self.wake.notify_one();
        }
        state
    }
}
