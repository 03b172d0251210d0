//! Directory of the chains that exist, with the counts of their verdicts.
//!
//! Each chain counts under a lock of its own, once per batch. Readers add the counts up.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weir_model::VerdictCounts;

use super::Chain;
use super::trends::{SharedTrend, Trends};
use crate::binding::{BindingId, FilterRef, Target};
pub(crate) use crate::control::Subscriber;

/// Numbers of evaluations. A message that is retried counts each time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChainCounts {
    /// The outcomes of the whole chain.
    pub total: VerdictCounts,
    /// The verdicts of each filter on the messages that reached it.
    pub steps: Vec<VerdictCounts>,
}

impl ChainCounts {
    pub(crate) fn new(filters: usize) -> Self {
        Self { total: VerdictCounts::default(), steps: vec![VerdictCounts::default(); filters] }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        add_counts(&mut self.total, other.total);
        self.steps.iter_mut().zip(&other.steps).for_each(|(sum, step)| add_counts(sum, *step));
    }
}

/// Adds `other` to `sum`.
pub fn add_counts(sum: &mut VerdictCounts, other: VerdictCounts) {
    sum.messages += other.messages;
    sum.accepted += other.accepted;
    sum.rejected += other.rejected;
    sum.rescheduled += other.rescheduled;
    sum.failed += other.failed;
}

/// The filtering done for one tenant.
#[derive(Clone, Copy, Debug, Default)]
pub struct TenantActivity {
    /// The outcomes since startup.
    pub counts: VerdictCounts,
    /// The subscriptions or groups that have a chain now.
    pub subscriptions: u64,
}

/// The chains of one binding table.
#[derive(Default)]
pub(crate) struct LiveChains {
    directory: Mutex<Directory>,
    pub(crate) trends: Trends,
}

#[derive(Default)]
struct Directory {
    /// By subscriber and serial number.
    chains: BTreeMap<(Subscriber, u64), Listed>,
    last_serial: u64,
    /// The counts of the chains that have been dropped, by tenant.
    retired: BTreeMap<Option<Arc<str>>, TenantActivity>,
}

struct Listed {
    chain: Weak<Chain>,
    tenant: Option<Arc<str>>,
    counts: Arc<Mutex<ChainCounts>>,
}

/// Removes a chain from the directory on drop, so no chain may be dropped under the directory's lock.
pub(super) struct Membership {
    directory: Arc<LiveChains>,
    key: (Subscriber, u64),
}

impl LiveChains {
    /// Lists a chain until it is dropped.
    pub(crate) fn add(self: &Arc<Self>, subscriber: Subscriber, mut chain: Chain) -> Arc<Chain> {
        Arc::new_cyclic(|weak| {
            let (tenant, counts) = (chain.tenant.clone(), Arc::clone(&chain.counts));
            let mut directory = self.directory.lock();
            directory.last_serial += 1;
            let key = (subscriber, directory.last_serial);
            directory.chains.insert(key.clone(), Listed { chain: weak.clone(), tenant, counts });
            chain.membership = Some(Membership { directory: Arc::clone(self), key });
            chain
        })
    }

    /// Returns the chains of a subscriber, newest first. Each partition has its own.
    pub(crate) fn of(&self, subscriber: Subscriber) -> Vec<Arc<Chain>> {
        let range = (subscriber.clone(), 0)..(subscriber, u64::MAX);
        self.directory
            .lock()
            .chains
            .range(range)
            .rev()
            .filter_map(|(_, listed)| listed.chain.upgrade())
            .collect()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Chain>> {
        self.directory.lock().chains.values().filter_map(|listed| listed.chain.upgrade()).collect()
    }

    /// Returns `topic@group` for each chain of a RocketMQ group.
    pub(crate) fn groups(&self) -> Vec<String> {
        let name = |((target, _), _): &(Subscriber, u64)| match target {
            Target::Group(name) => Some(name.clone()),
            Target::Topic(_) | Target::Pattern(_) => None,
        };
        self.directory.lock().chains.keys().filter_map(name).collect()
    }

    pub(crate) fn by_tenant(&self) -> BTreeMap<Option<Arc<str>>, TenantActivity> {
        let directory = self.directory.lock();
        let (mut tenants, mut previous) = (directory.retired.clone(), None);
        for ((subscriber, _), listed) in &directory.chains {
            let tenant = tenants.entry(listed.tenant.clone()).or_default();
            add_counts(&mut tenant.counts, listed.counts.lock().total);
            tenant.subscriptions += u64::from(previous.replace(subscriber) != Some(subscriber));
        }
        tenants
    }
}

impl Membership {
    pub(super) fn subscriber(&self) -> &Subscriber {
        &self.key.0
    }

    /// See [`Trends::adopt`].
    pub(super) fn trends<'a>(
        &self,
        steps: impl Iterator<Item = (Option<BindingId>, &'a FilterRef)>,
    ) -> Vec<SharedTrend> {
        self.directory.trends.adopt(&self.key.0, steps)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut directory = self.directory.directory.lock();
        let Some(Listed { tenant, counts, .. }) = directory.chains.remove(&self.key) else { return };
        let total = counts.lock().total;
        // Clients of a gateway can name any tenant, but only real ones have messages.
        if total.messages > 0 {
            add_counts(&mut directory.retired.entry(tenant).or_default().counts, total);
        }
    }
}
