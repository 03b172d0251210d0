//! Memory limits that components share: one for each tenant, one for all tenants, and one for all components.
//!
//! An instance charges its memories as they are created and grow, and releases them when it is dropped. Compiled code is
//! charged while it is loaded. If a limit is reached, idle instances are dropped to make room.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use weir_text::{Reason, Remedy, reason};

use crate::limits::SharedLimits;

/// The total is divided by this to get the part that tenants cannot use, which remains for installed classes.
const RESERVE_DIVISOR: usize = 4;

/// The shared limits of one process.
pub(crate) struct SharedMemory {
    total: Arc<Pool>,
    all_tenants: Arc<Pool>,
    tenant_limit: usize,
    /// The tenants that have a loaded component.
    tenants: Mutex<HashMap<String, Weak<Pool>>>,
}

/// One limit, and the bytes that are charged to it.
struct Pool {
    limit: usize,
    used: AtomicUsize,
    /// The reason for a refusal.
    refusal: Reason,
    /// The instances that are charged to it, oldest first.
    instances: Mutex<Vec<Weak<dyn Evict>>>,
}

/// An instance that can give up its memory.
pub(super) trait Evict: Send + Sync {
    /// Releases the memory, unless the instance is in a call or has been called since the last request.
    fn evict(&self);
}

/// The limits that apply to one component, narrowest first.
#[derive(Clone)]
pub(super) struct MemoryAccount(Arc<[Arc<Pool>]>);

/// Bytes that stay charged until this is dropped.
pub(super) struct Reservation(MemoryAccount, usize);

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}

impl SharedMemory {
    pub(crate) fn new(SharedLimits { tenant_memory, total_memory }: SharedLimits) -> Self {
        let of_tenants = total_memory - total_memory / RESERVE_DIVISOR;
        Self {
            total: Pool::new(total_memory, "all components", "plugins.max-total-memory"),
            all_tenants: Pool::new(
                of_tenants,
                "the components of all tenants",
                "their part of plugins.max-total-memory",
            ),
            tenant_limit: tenant_memory,
            tenants: Mutex::default(),
        }
    }

    /// Returns the account for a component of `tenant`, or for one that no tenant owns.
    pub(super) fn account(&self, tenant: Option<&str>) -> MemoryAccount {
        let total = Arc::clone(&self.total);
        let Some(tenant) = tenant else { return MemoryAccount([total].into()) };
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, pool| pool.strong_count() > 0);
        let own = tenants.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let users = format!("the components of tenant {tenant}");
            Pool::new(self.tenant_limit, &users, "plugins.max-tenant-memory")
        });
        tenants.insert(tenant.to_owned(), Arc::downgrade(&own));
        MemoryAccount([own, Arc::clone(&self.all_tenants), total].into())
    }
}

impl Pool {
    fn new(limit: usize, users: &str, key: &'static str) -> Arc<Self> {
        let refusal =
            reason!("{users} exceeded their memory limit of {limit} bytes{}", Remedy::ServerNote(key));
        Arc::new(Self { limit, used: AtomicUsize::new(0), refusal, instances: Mutex::default() })
    }

    fn charge(&self, bytes: usize) -> bool {
        self.try_charge(bytes) || self.make_room(bytes)
    }

    /// Evicts instances until `bytes` can be charged. Those that were used recently go only in the second round.
    #[cold]
    fn make_room(&self, bytes: usize) -> bool {
        let instances = self.instances.lock().clone();
        instances.iter().chain(&instances).filter_map(Weak::upgrade).any(|instance| {
            instance.evict();
            self.try_charge(bytes)
        })
    }

    fn try_charge(&self, bytes: usize) -> bool {
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.limit);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl MemoryAccount {
    /// Lets its limits evict an instance.
    pub(super) fn offer(&self, instance: &Arc<dyn Evict>) {
        for pool in &*self.0 {
            let mut instances = pool.instances.lock();
            instances.retain(|it| it.strong_count() > 0);
            instances.push(Arc::downgrade(instance));
        }
    }

    /// Charges `bytes` to all limits, or to none.
    ///
    /// # Errors
    /// Returns a message that names the limit which the bytes would exceed.
    pub(super) fn charge(&self, bytes: usize) -> Result<(), Reason> {
        let Some(full) = self.0.iter().position(|pool| !pool.charge(bytes)) else { return Ok(()) };
        self.0[..full].iter().for_each(|pool| pool.release(bytes));
        Err(self.0[full].refusal.clone())
    }

    /// Like [`charge`](Self::charge), for as long as the result exists.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation, Reason> {
        self.charge(bytes).map(|()| Reservation(self.clone(), bytes))
    }

    pub(super) fn release(&self, bytes: usize) {
        self.0.iter().for_each(|pool| pool.release(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_refuses_with_its_key_and_tenants_leave_a_reserve() {
        let memory = SharedMemory::new(SharedLimits { tenant_memory: 50, total_memory: 100 });
        let [red, red_too, blue, installed] =
            [Some("red"), Some("red"), Some("blue"), None].map(|tenant| memory.account(tenant));
        let refusal = |account: &MemoryAccount| account.charge(1).unwrap_err().to_string();
        red.charge(50).unwrap();
        assert_eq!(
            refusal(&red_too),
            "the components of tenant red exceeded their memory limit of 50 bytes (plugins.max-tenant-memory)"
        );
        blue.charge(25).unwrap();
        assert!(refusal(&blue).ends_with("75 bytes (their part of plugins.max-total-memory)"));
        installed.charge(25).unwrap();
        assert!(refusal(&installed).ends_with("100 bytes (plugins.max-total-memory)"));
        // The refusals charged nothing.
        red.release(25);
        blue.charge(25).unwrap();
    }
}
