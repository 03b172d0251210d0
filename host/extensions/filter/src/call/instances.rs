//! Cache of one thread's filter instances.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use weir_registry::ConfiguredExtension;
use weir_types::MessageFilter;

/// Maximum number of cached instances per thread. The least recently used one is evicted.
const MAX_INSTANCES: usize = 256;

/// A separate maximum for built-in filters, so that consumers' expressions cannot evict components.
const MAX_BUILT_IN_INSTANCES: usize = 1024;

/// All chains that use the same version and configuration share an instance, so the number of instances
/// depends on the versions in use and not on the number of topics.
#[derive(Default)]
pub(crate) struct InstanceCache {
    /// By [`ConfiguredExtension::id`].
    instances: HashMap<u64, CachedInstance>,
    /// Use counter for LRU eviction.
    uses: u64,
}

struct CachedInstance {
    /// `None` during a call, and after a failed call.
    instance: Option<Box<dyn MessageFilter>>,
    filter: Weak<ConfiguredExtension>,
    is_built_in: bool,
    last_use: u64,
}

impl InstanceCache {
    pub(crate) fn clear(&mut self) {
        self.instances.clear();
    }

    pub(super) fn take(&mut self, id: u64) -> Option<Box<dyn MessageFilter>> {
        self.instances.get_mut(&id)?.instance.take()
    }

    /// Caches an instance for the next batch, and drops the instances of unloaded versions.
    pub(super) fn put(&mut self, filter: &Arc<ConfiguredExtension>, instance: Box<dyn MessageFilter>) {
        self.uses += 1;
        let is_built_in = filter.is_built_in();
        // The entry persists between calls to avoid updating a reference count that all threads share.
        let new =
            || CachedInstance { instance: None, filter: Arc::downgrade(filter), is_built_in, last_use: 0 };
        let cached = self.instances.entry(filter.id()).or_insert_with(new);
        (cached.instance, cached.last_use) = (Some(instance), self.uses);
        self.evict_unloaded();
        let limit = if is_built_in { MAX_BUILT_IN_INSTANCES } else { MAX_INSTANCES };
        let alike = || self.instances.iter().filter(|(_, cached)| cached.is_built_in == is_built_in);
        if self.instances.len() > limit && alike().count() > limit {
            let oldest = alike().min_by_key(|(_, cached)| cached.last_use).map(|(id, _)| *id);
            oldest.and_then(|id| self.instances.remove(&id));
        }
    }

    pub(crate) fn evict_unloaded(&mut self) {
        self.instances.retain(|_, cached| cached.filter.strong_count() > 0);
    }
}
