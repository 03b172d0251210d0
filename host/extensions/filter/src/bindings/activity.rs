//! Reports on the filters that apply to a subscription or group, and on what they have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_registry::Unavailable;
use weir_types::{Scope, TopicName};

use super::Bindings;
use crate::binding::{Binding, BindingId, FilterRef, OnFailure, Target};
use crate::chain::{Chain, ChainCounts, PauseReason, TenantActivity};
use crate::required::RequiredName;

/// The chain of a subscription, over all partitions, or of a RocketMQ group.
#[derive(Clone, Debug)]
pub struct ChainActivity {
    /// The binding that applies, unless only consumers have chosen a filter.
    pub binding: Option<Arc<Binding>>,
    /// The classes of the required bindings, the binding's filters, and that of the consumers.
    pub filters: Vec<FilterRef>,
    /// For each of the first `filters`, the required binding that it belongs to.
    pub required: Vec<RequiredName>,
    /// The failure policy.
    pub on_failure: OnFailure,
    /// The counts since the chain last changed.
    pub counts: ChainCounts,
    /// The reason why a chain in use cannot evaluate messages.
    pub paused: Option<PauseReason>,
}

impl ChainActivity {
    fn new(binding: Option<Arc<Binding>>, filters: Vec<FilterRef>, chains: &[Arc<Chain>]) -> Self {
        let mut counts = ChainCounts::new(filters.len());
        chains.iter().for_each(|chain| counts.add(&chain.counts.lock()));
        let on_failure = binding.as_ref().map(|binding| binding.on_failure).unwrap_or_default();
        let paused = chains.iter().find_map(|chain| chain.pause_reason());
        Self { binding, filters, required: Vec::new(), on_failure, counts, paused }
    }
}

impl Bindings {
    /// Returns the chain of a subscription, or `None` if nothing filters it.
    pub fn activity(&self, topic: &TopicName, subscription: &str) -> Option<ChainActivity> {
        let mut chains = self.live.of((Target::Topic(topic.base()), subscription.to_owned()));
        let consumer_filter = chains.iter().find_map(|chain| chain.consumer_filter().cloned());
        let served = chains
            .iter()
            .map(|chain| chain.policy())
            .find(|policy| self.table.load().has_policy(topic, policy));
        let policy = served.cloned().unwrap_or_else(|| self.policy(topic, None));
        let current = self.chain_with(topic, subscription, &policy, consumer_filter)?;
        chains.retain(|chain| chain.is_same(&current));
        let binding = self.chain(topic, subscription).map(|chain| Arc::clone(chain.binding()));
        let mut activity = ChainActivity::new(binding, current.binding().filters.clone(), &chains);
        activity.required =
            policy.applied().flat_map(|it| it.filters.iter().filter_map(|_| it.required.clone())).collect();
        Some(activity)
    }

    /// Returns the chain of a RocketMQ group, or `None` if it has no class filter.
    pub fn group_activity(&self, topic: &str, group: &str) -> Option<ChainActivity> {
        let name = format!("{topic}@{group}");
        let mut chains = self.live.of((Target::Group(name.clone()), String::new()));
        // A group keeps its chain until its next pull, even if the class has been removed.
        let named = || {
            let chain = chains.first().filter(|chain| !chain.is_from_table())?;
            match chain.pause_reason() {
                Some(PauseReason::Unavailable(Unavailable::Missing { .. })) => None,
                _ => Some(chain.binding().filters.first()?.class.clone()),
            }
        };
        let own = self.extensions().group_registration(&Scope::of_group(topic, group));
        let own = own.map(|own| own.key.class).or_else(named).map(|class| FilterRef { class, config: None });
        let binding =
            self.for_group(&name).map(|(binding, _)| binding).filter(|it| it.all_consumers || own.is_none());
        let filters = Vec::from_iter(own.into_iter().chain(binding.iter().flat_map(|it| it.filters.clone())));
        if filters.is_empty() {
            return None;
        }
        chains.retain(|chain| chain.is_bound() && chain.binding().filters == filters);
        Some(ChainActivity::new(binding, filters, &chains))
    }

    /// Returns the RocketMQ groups that have a binding or have pulled through a class filter, as `topic@group`.
    pub fn filtered_groups(&self) -> BTreeSet<String> {
        let mut groups = BTreeSet::from_iter(self.live.groups());
        for id in self.table.load().all.keys() {
            if let BindingId::Ordinary(Target::Group(name), _) = id {
                groups.insert(name.clone());
            }
        }
        groups
    }

    /// Returns the totals of each tenant. RocketMQ groups have no tenant.
    pub fn activity_by_tenant(&self) -> BTreeMap<Option<Arc<str>>, TenantActivity> {
        self.live.by_tenant()
    }
}
