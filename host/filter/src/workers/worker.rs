//! Per-thread state of a filter worker.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use weir_extension::{ConfiguredExtension, MessageFilter, Messages};

use super::watchdog_slot::WatchdogSlot;
use crate::chain::Pinned;
use crate::evaluate::ISOLATION_BUDGET;
use crate::evaluate::batch_size::BatchSizers;
use crate::shadow::ShadowBatch;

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
    instances: HashMap<u64, CachedInstance>,
    /// Use counter for LRU eviction.
    uses: u64,
    /// The last view's allocation, reused for the next view with the same fields.
    spare: Option<Messages<'static>>,
    /// Call sizes of slow filters.
    pub(crate) batch_sizers: BatchSizers,
    /// Time that a filter may spend in failed calls for one batch.
    isolation_budget: Duration,
    /// The last batch's verdicts from filters that have a shadow candidate.
    shadow_batches: Vec<ShadowBatch>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
    /// The thread's watchdog slot. `None` outside the pool.
    slot: Option<Arc<WatchdogSlot>>,
}

struct CachedInstance {
    /// `None` during a call, and after a failed call.
    instance: Option<Box<dyn MessageFilter>>,
    filter: Weak<ConfiguredExtension>,
    last_use: u64,
}

impl Default for Worker {
    fn default() -> Self {
        Self {
            instances: HashMap::new(),
            uses: 0,
            spare: None,
            batch_sizers: BatchSizers::default(),
            isolation_budget: ISOLATION_BUDGET,
            shadow_batches: Vec::new(),
            decided_by: Vec::new(),
            slot: None,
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
    pub fn recycle(&mut self, view: Messages<'_>) {
        if view.len() * view.fields().len() <= MAX_SPARE_CELLS {
            self.spare = Some(view.recycle());
        }
    }

    /// Returns the time that a filter may spend in failed calls for one batch.
    pub(crate) fn isolation_budget(&self) -> Duration {
        self.isolation_budget
    }

    /// Creates a worker for [`evaluate_uncounted`](Self::evaluate_uncounted). Per batch, each filter gets
    /// `isolation_budget` for successful calls and the same again for failed ones.
    pub(crate) fn uncounted(isolation_budget: Duration) -> Self {
        Self { isolation_budget, ..Self::default() }
    }

    /// Creates a worker that reports its activity to the watchdog.
    pub(super) fn with_slot(slot: &Arc<WatchdogSlot>) -> Self {
        Self { slot: Some(Arc::clone(slot)), ..Self::default() }
    }

    /// Tells the watchdog that the current job has finished.
    pub(super) fn finish_job(&self) {
        if let Some(slot) = &self.slot {
            slot.finish();
        }
    }

    #[cfg(test)]
    pub(crate) fn with_isolation_budget(isolation_budget: Duration) -> Self {
        Self { isolation_budget, ..Self::default() }
    }

    /// Takes the last batch's verdicts from filters that have a shadow candidate. The caller offers them to
    /// the candidates along with the messages. Usually empty.
    pub fn shadow_batches(&mut self) -> Vec<ShadowBatch> {
        std::mem::take(&mut self.shadow_batches)
    }

    /// Takes, for each message of the last batch, the zero-based index of the filter that decided it. Missing
    /// entries mean the first filter, so the vector is usually empty. The entry of a message that all filters
    /// accepted has no meaning.
    pub fn decided_by(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.decided_by)
    }

    pub(crate) fn set_decided_by(&mut self, decided_by: Vec<u8>) {
        self.decided_by = decided_by;
    }

    /// Stores a filter's verdicts for its candidate, if there are any.
    pub(crate) fn push_shadow_batch(&mut self, batch: Option<ShadowBatch>) {
        self.shadow_batches.extend(batch);
    }

    /// Drops the stored verdicts from row `end` onwards, because those messages will be evaluated again.
    pub(crate) fn truncate_shadow_batches(&mut self, end: u32) {
        self.shadow_batches.iter_mut().for_each(|batch| batch.end_at(end));
    }

    pub(crate) fn clear_batch_state(&mut self) {
        self.shadow_batches.clear();
        self.decided_by.clear();
    }

    /// Tells the watchdog that a call of this filter begins.
    pub(crate) fn begin_call(&self, filter: &ConfiguredExtension) {
        if let Some(slot) = &self.slot {
            slot.begin_call(filter.id());
        }
    }

    pub(super) fn clear_instances(&mut self) {
        self.instances.clear();
    }

    /// Takes the cached instance with this ID, if there is one.
    pub(crate) fn take_instance(&mut self, id: u64) -> Option<Box<dyn MessageFilter>> {
        self.instances.get_mut(&id)?.instance.take()
    }

    /// Caches an instance for the next batch, and drops the instances of unloaded versions.
    pub(crate) fn cache_instance(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        instance: Box<dyn MessageFilter>,
    ) {
        self.uses += 1;
        // The entry persists between calls to avoid updating a reference count that all threads share.
        let new = || CachedInstance { instance: None, filter: Arc::downgrade(filter), last_use: 0 };
        let cached = self.instances.entry(filter.id()).or_insert_with(new);
        (cached.instance, cached.last_use) = (Some(instance), self.uses);
        self.evict_unloaded();
        if self.instances.len() > MAX_INSTANCES {
            let oldest = self.instances.iter().min_by_key(|(_, cached)| cached.last_use).map(|(id, _)| *id);
            oldest.and_then(|id| self.instances.remove(&id));
        }
    }

    /// Drops the instances of unloaded versions.
    pub(super) fn evict_unloaded(&mut self) {
        self.instances.retain(|_, cached| cached.filter.strong_count() > 0);
    }
}
