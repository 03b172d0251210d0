//! Reports on the filters that apply to a subscription or group, and on what they have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use weir_model::VerdictCounts;
use weir_registry::Unavailable;
use weir_types::{ClassName, Scope, TopicName};

use super::Bindings;
use crate::binding::{Binding, BindingId, FilterRef, OnFailure, Target};
use crate::chain::trends::{SavedStop, StepReport};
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
    /// The latest verdicts of each filter: those of about five seconds, and at least a hundred.
    pub recent: Vec<VerdictCounts>,
    /// The reason why a chain in use cannot evaluate messages.
    pub paused: Option<PauseReason>,
}

impl ChainActivity {
    fn new(
        (table, subscriber): (&Bindings, &(Target, String)),
        binding: Option<Arc<Binding>>,
        filters: Vec<FilterRef>,
        chains: &[Arc<Chain>],
    ) -> Self {
        let recent = filters.iter().map(|filter| table.live.trends.recent(subscriber, filter)).collect();
        let mut counts = ChainCounts::new(filters.len());
        chains.iter().for_each(|chain| counts.add(&chain.counts.lock()));
        let on_failure = binding.as_ref().map(|binding| binding.on_failure).unwrap_or_default();
        let paused = chains.iter().find_map(|chain| chain.pause_reason());
        Self { binding, filters, required: Vec::new(), on_failure, counts, recent, paused }
    }
}

impl Bindings {
    /// Returns the chain of a subscription, or `None` if nothing filters it.
    pub fn activity(&self, topic: &TopicName, subscription: &str) -> Option<ChainActivity> {
        self.activity_for(topic, subscription, None)
    }

    /// Like [`activity`](Self::activity), for a subscription that serves `role` unless a chain in use shows otherwise.
    pub fn activity_for(
        &self,
        topic: &TopicName,
        subscription: &str,
        role: Option<&str>,
    ) -> Option<ChainActivity> {
        let subscriber = (Target::Topic(topic.base()), subscription.to_owned());
        let mut chains = self.live.of(subscriber.clone());
        let consumer_filter = chains.iter().find_map(|chain| chain.consumer_filter().cloned());
        let served = chains
            .iter()
            .map(|chain| chain.policy())
            .find(|policy| self.table.load().has_policy(topic, policy));
        let policy = served.cloned().unwrap_or_else(|| self.policy(topic, role));
        let current = self.chain_with(topic, subscription, &policy, consumer_filter)?;
        chains.retain(|chain| chain.has_same_filters(&current));
        let binding = self.chain(topic, subscription).map(|chain| Arc::clone(chain.binding()));
        let mut activity =
            ChainActivity::new((self, &subscriber), binding, current.binding().filters.clone(), &chains);
        activity.required =
            policy.applied().flat_map(|it| it.filters.iter().filter_map(|_| it.required.clone())).collect();
        // The step for copies belongs to no binding, and is of interest only once it has stopped a message.
        if let Some(step) = current.copies_step().filter(|step| activity.counts.steps[*step].failed == 0) {
            activity.filters.remove(step);
            activity.required.remove(step);
            activity.recent.remove(step);
            activity.counts.steps.remove(step);
        }
        (!activity.filters.is_empty()).then_some(activity)
    }

    /// Returns the chain of a RocketMQ group, or `None` if it has no class filter.
    pub fn group_activity(&self, topic: &str, group: &str) -> Option<ChainActivity> {
        let name = format!("{topic}@{group}");
        let subscriber = (Target::Group(name.clone()), String::new());
        let mut chains = self.live.of(subscriber.clone());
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
        Some(ChainActivity::new((self, &subscriber), binding, filters, &chains))
    }

    /// Returns the installed classes that consumers have chosen, each with a subscription or RocketMQ group that uses it.
    pub fn chosen_classes(&self) -> BTreeMap<ClassName, (Target, String)> {
        let chosen = |chain: &Arc<Chain>| Some((chain.chosen_class()?, chain.subscriber()?.clone()));
        self.live.all().iter().filter_map(chosen).collect()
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

    /// Returns what each step of each subscription and group has done, as long as it applies there.
    pub fn step_reports(&self) -> Vec<StepReport> {
        let table = self.table.load();
        self.live
            .trends
            .reports(|id, filter| table.all.get(id).is_some_and(|it| it.binding.filters.contains(filter)))
    }

    /// Returns the filters of bindings that have stopped accepting.
    pub fn stops(&self) -> Vec<SavedStop> {
        let table = self.table.load();
        self.live
            .trends
            .stops(|id, filter| table.all.get(id).is_some_and(|it| it.binding.filters.contains(filter)))
    }

    /// Restores a stop at startup, if its filter is still bound.
    pub fn restore_stop(&self, stop: &SavedStop) {
        let table = self.table.load();
        let steps =
            table.all.iter().flat_map(|(id, it)| it.binding.filters.iter().map(move |filter| (id, filter)));
        self.live.trends.restore_stop(stop, steps);
    }

    /// Continues a stop, if this instance runs its filter. Returns false if that has accepted a message since `saved`.
    pub fn continue_stop(&self, stop: &SavedStop, saved: SystemTime) -> bool {
        self.live.trends.continue_stop(stop, saved)
    }

    /// Ends a stop unless this instance runs its filter, and returns whether it has ended.
    pub fn end_idle_stop(&self, stop: &SavedStop) -> bool {
        self.live.trends.end_idle_stop(stop)
    }

    /// Forgets the past of a subscription that has been deleted.
    pub fn forget(&self, topic: &TopicName, subscription: &str) {
        self.live.trends.forget(&(Target::Topic(topic.base()), subscription.to_owned()));
        self.refusals().forget(topic, subscription);
    }

    /// Returns the totals of each tenant. RocketMQ groups have no tenant.
    pub fn activity_by_tenant(&self) -> BTreeMap<Option<Arc<str>>, TenantActivity> {
        self.live.by_tenant()
    }
}
