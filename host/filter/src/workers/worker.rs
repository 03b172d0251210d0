//! Per-thread state of a filter worker.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use weir_extension::{Configured, MessageFilter, Messages};

use super::seat::Seat;
use crate::chain::Pinned;
use crate::judge::ONE_BY_ONE;
use crate::judge::pace::Paces;
use crate::shadow::Asked;

/// Maximum number of cells, of 16 bytes each, in a view that is reused for the next batch. Enough for a
/// thousand messages with 64 fields.
const MAX_SPARE_CELLS: usize = 1 << 16;

/// Maximum number of cached instances per thread. The least recently used one is evicted.
const MAX_INSTANCES: usize = 256;

/// The state of one filter worker thread, mainly its cached filter instances.
///
/// All chains that use the same version and configuration share an instance, so the number of instances
/// depends on the versions in use and not on the number of topics.
pub struct Worker {
    /// By [`Configured::id`].
    instances: HashMap<u64, Warm>,
    /// Use counter for LRU eviction.
    uses: u64,
    /// The last view's allocation, reused for the next view with the same fields.
    spare: Option<Messages<'static>>,
    /// Call sizes of slow filters.
    pub(crate) paces: Paces,
    /// Time that a filter may spend in failed calls for one batch.
    patience: Duration,
    /// The last batch's verdicts from filters that have a shadow candidate.
    asked: Vec<Asked>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
    /// The thread's watchdog slot. `None` outside the pool.
    seat: Option<Arc<Seat>>,
}

struct Warm {
    /// `None` during a call, and after a failed call.
    instance: Option<Box<dyn MessageFilter>>,
    of: Weak<Configured>,
    last_use: u64,
}

impl Default for Worker {
    fn default() -> Self {
        Self {
            instances: HashMap::new(),
            uses: 0,
            spare: None,
            paces: Paces::default(),
            patience: ONE_BY_ONE,
            asked: Vec::new(),
            decided_by: Vec::new(),
            seat: None,
        }
    }
}

impl Worker {
    /// Returns an empty view with the fields that a chain reads. If the last [recycled](Self::recycle) view
    /// had the same fields, reuses its memory and cached state.
    pub fn view<'a>(&mut self, chain: &Pinned) -> Messages<'a> {
        match self.spare.take() {
            Some(spare) if Arc::ptr_eq(spare.fields(), chain.reads()) => spare.recycle(),
            _ => chain.view(),
        }
    }

    /// Keeps a view's memory for the next batch, unless it is large.
    pub fn give_back(&mut self, view: Messages<'_>) {
        if view.len() * view.fields().len() <= MAX_SPARE_CELLS {
            self.spare = Some(view.recycle());
        }
    }

    /// Returns the time that a filter may spend in failed calls for one batch.
    pub(crate) fn patience(&self) -> Duration {
        self.patience
    }

    /// Creates a worker for [`evaluate_uncounted`](Self::evaluate_uncounted). Per batch, each filter gets
    /// `isolation_budget` for successful calls and the same again for failed ones.
    pub(crate) fn aside(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    /// Creates a worker that reports its activity to the watchdog.
    pub(super) fn on(seat: &Arc<Seat>) -> Self {
        Self { seat: Some(Arc::clone(seat)), ..Self::default() }
    }

    /// Tells the watchdog that the current job has finished.
    pub(super) fn rest(&self) {
        if let Some(seat) = &self.seat {
            seat.rest();
        }
    }

    #[cfg(test)]
    pub(crate) fn with_patience(patience: Duration) -> Self {
        Self { patience, ..Self::default() }
    }

    /// Takes the last batch's verdicts from filters that have a shadow candidate. The caller offers them to
    /// the candidates along with the messages. Usually empty.
    pub fn asked(&mut self) -> Vec<Asked> {
        std::mem::take(&mut self.asked)
    }

    /// Takes, for each message of the last batch, the zero-based index of the filter that decided it. Missing
    /// entries mean the first filter, so the vector is usually empty. The entry of a message that all filters
    /// accepted has no meaning.
    pub fn decided_by(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.decided_by)
    }

    pub(crate) fn note_decided_by(&mut self, decided_by: Vec<u8>) {
        self.decided_by = decided_by;
    }

    /// Stores a filter's verdicts for its candidate, if there are any.
    pub(crate) fn note(&mut self, asked: Option<Asked>) {
        self.asked.extend(asked);
    }

    /// Drops the stored verdicts from row `end` onwards, because those messages will be evaluated again.
    pub(crate) fn forget_asked_from(&mut self, end: u32) {
        self.asked.iter_mut().for_each(|asked| asked.end_at(end));
    }

    pub(crate) fn forget_asked(&mut self) {
        self.asked.clear();
        self.decided_by.clear();
    }

    /// Tells the watchdog that a call of this filter begins.
    pub(crate) fn beat(&self, filter: &Configured) {
        if let Some(seat) = &self.seat {
            seat.beat(filter.id());
        }
    }

    pub(super) fn forget_instances(&mut self) {
        self.instances.clear();
    }

    /// Takes the cached instance with this ID, if there is one.
    pub(crate) fn take(&mut self, id: u64) -> Option<Box<dyn MessageFilter>> {
        self.instances.get_mut(&id)?.instance.take()
    }

    /// Caches an instance for the next batch, and drops the instances of unloaded versions.
    pub(crate) fn keep(&mut self, of: &Arc<Configured>, instance: Box<dyn MessageFilter>) {
        self.uses += 1;
        // The entry persists between calls to avoid updating a reference count that all threads share.
        let new = || Warm { instance: None, of: Arc::downgrade(of), last_use: 0 };
        let warm = self.instances.entry(of.id()).or_insert_with(new);
        (warm.instance, warm.last_use) = (Some(instance), self.uses);
        self.forget_gone();
        if self.instances.len() > MAX_INSTANCES {
            let oldest = self.instances.iter().min_by_key(|(_, warm)| warm.last_use).map(|(id, _)| *id);
            oldest.and_then(|id| self.instances.remove(&id));
        }
    }

    /// Drops the instances of unloaded versions.
    pub(super) fn forget_gone(&mut self) {
        self.instances.retain(|_, warm| warm.of.strong_count() > 0);
    }
}
