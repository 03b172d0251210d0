//! Pause status of a subscription, for statistics and diagnosis.
//!
//! The dispatcher detects a pause only when it has entries and an available consumer. Extensions can be
//! loaded and unloaded at other times too, so a status query checks the chain itself.

use std::sync::Arc;

use parking_lot::MutexGuard;
use tokio::time::Instant;
use weir_filter::Chain;

use super::Subscription;
use super::window::Window;

/// The subscription's filter chain, cached until its binding changes.
#[derive(Default)]
pub(super) struct Covering {
    generation: Option<u64>,
    chain: Option<Arc<Chain>>,
}

impl Subscription {
    /// Returns the subscription's filter chain, if a binding covers it.
    pub(crate) fn chain(&self) -> Option<Arc<Chain>> {
        let bindings = &self.topic.engine.bindings;
        let generation = bindings.generation();
        let mut covering = self.covering.lock();
        if covering.generation != Some(generation) {
            let found = bindings.chain(&self.topic.name, &self.name);
            let chain = match (covering.chain.take(), found) {
                // Only another binding has changed, so retain this chain and the state of its filters.
                (Some(known), Some(found)) if known.is_same(&found) => Some(known),
                (_, found) => found,
            };
            *covering = Covering { generation: Some(generation), chain };
        }
        covering.chain.clone()
    }

    /// Locks the dispatch state after updating its pause status from the chain. Calls no extension.
    pub(super) fn looked_at(&self) -> MutexGuard<'_, Window> {
        let standing = self.chain().and_then(|chain| chain.standing());
        let reason = standing.map(|reason| reason.to_string());
        let mut window = self.window.lock();
        if window.chain_stands(reason, Instant::now()) {
            self.wake.notify_one();
        }
        window
    }
}
