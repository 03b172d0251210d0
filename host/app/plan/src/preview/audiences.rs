//! The audiences of a topic: consumers that share a subscription, a consumer filter and the required bindings of their role.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use weir_filter::consumer_filter::{ConsumerFilter, ConsumerFilters, PROPERTY, text_in};
use weir_filter::{Binding, BindingId, Bindings, Policy};
use weir_inspect::{SubscriptionRoles, ToolError, own_reader};
use weir_model::SubscriptionChange;
use weir_pipeline::{ConsumerIdentity, DeliveryTarget};
use weir_types::TopicName;

use super::comparison::Comparison;
use super::effects::Side;
use super::extent::CONCURRENCY;
use crate::error::PlanResult;

/// Maximum number of audiences that are examined on one topic.
const MAX_AUDIENCES: usize = 1000;

/// Maximum number of refused consumers that are named for one audience.
const MAX_REFUSED: usize = 100;

type Properties = BTreeMap<String, String>;

/// A subscription, on the partitions where it has the same consumer filter.
#[derive(Default)]
pub(super) struct Subscription {
    /// `None` stands for any new one that no binding names.
    pub(super) name: Option<String>,
    /// Empty if the subscription does not exist.
    pub(super) partitions: BTreeSet<String>,
    pub(super) properties: Arc<Properties>,
    filter: Option<String>,
    /// The properties of the connected consumers, by their names.
    pub(super) consumers: BTreeMap<String, Properties>,
    roles: SubscriptionRoles,
}

pub(super) struct Audience {
    pub(super) subscription: Arc<Subscription>,
    /// The consumer that filters see.
    pub(super) target: DeliveryTarget,
    pub(super) sides: [Side; 2],
    /// The result, so far without messages.
    pub(super) row: SubscriptionChange,
}

/// Returns the subscriptions that exist. The statistics of a cluster include the consumers of all gateways.
pub(super) async fn survey(
    comparison: &Comparison,
    topic: &TopicName,
    partitions: &[TopicName],
) -> PlanResult<Vec<Subscription>> {
    let cluster = &comparison.requester.instance.cluster;
    let with_record = comparison.tables.iter().any(|table| table.policy(topic, None).depends_on_role());
    let mut all = BTreeMap::<_, Subscription>::new();
    let requests = Vec::from_iter(partitions.iter().map(|partition| cluster.stats(partition)));
    let mut responses = stream::iter(requests).buffered(CONCURRENCY).enumerate();
    while let Some((index, response)) = responses.next().await {
        let stats = match response {
            // Pulsar may create a partition only when it is first used.
            Err(ToolError::TopicNotFound(_)) if partitions.len() > 1 => continue,
            stats => stats?,
        };
        for (name, stats) in stats.subscriptions {
            // Neither Pulsar's compactor nor the reader of another preview is filtered.
            if name == "__compaction" || (own_reader::is_name(&name) && !stats.is_durable) {
                continue;
            }
            let properties = stats.properties;
            let consumers =
                BTreeMap::from_iter(stats.consumers.into_iter().map(|it| (it.name, it.properties)));
            let filter =
                text_in(&properties).or_else(|| consumers.values().find_map(text_in)).map(str::to_owned);
            let subscription = all.entry((name.clone(), filter.clone())).or_default();
            let has_news = subscription.name.is_none()
                || consumers.keys().any(|it| !subscription.consumers.contains_key(it));
            (subscription.name, subscription.filter, subscription.properties) =
                (Some(name.clone()), filter, Arc::new(properties));
            subscription.partitions.insert(partitions[index].to_string());
            subscription.consumers.extend(consumers);
            if has_news {
                let roles = cluster.roles(&partitions[index], &name, with_record).await?;
                subscription.roles.recorded = roles.recorded;
                subscription.roles.connected.extend(roles.connected);
            }
        }
    }
    Ok(all.into_values().collect())
}

impl Comparison {
    /// Returns whether a required binding hides something from the caller, who can neither remove it nor is exempt.
    /// Even a count of verdicts on originals would let the caller guess their values.
    pub(super) fn restricts_caller(&self, binding: &Binding) -> bool {
        let caller = &self.requester.caller;
        !caller.is_superuser && is_of_superusers(binding) && !binding.exempts(caller.role.as_deref())
    }
}

fn is_of_superusers(binding: &Binding) -> bool {
    binding.required.as_ref().is_some_and(|name| name.tenant().is_none())
}

/// Finds the audiences of one topic whose chains change.
pub(super) struct Finder<'a> {
    comparison: &'a Comparison,
    topic: &'a TopicName,
    /// The required bindings for a role that is exempt from none.
    strictest: [Policy; 2],
    filters: [ConsumerFilters; 2],
    /// Why some audiences are not examined.
    pub(super) gaps: BTreeSet<String>,
}

impl<'a> Finder<'a> {
    pub(super) fn new(comparison: &'a Comparison, topic: &'a TopicName) -> Self {
        let (tables, allowed) =
            (comparison.tables.each_ref(), comparison.requester.instance.consumer_filters);
        let filters = tables.map(|table| ConsumerFilters::new(Arc::clone(table.extensions()), allowed));
        Self {
            comparison,
            topic,
            strictest: tables.map(|table| table.policy(topic, None)),
            filters,
            gaps: BTreeSet::new(),
        }
    }

    /// Returns those of any new subscription, of `existing`, and of missing subscriptions that bindings name. Blocks.
    pub(super) fn find(&mut self, existing: Vec<Subscription>) -> PlanResult<Vec<Audience>> {
        let mut missing = self.comparison.changes.named_subscriptions(self.topic);
        for name in existing.iter().filter_map(|it| it.name.as_ref()) {
            missing.remove(name);
        }
        let missing =
            missing.into_iter().map(|name| Subscription { name: Some(name), ..Subscription::default() });
        let mut audiences = Vec::new();
        for subscription in [Subscription::default()].into_iter().chain(existing).chain(missing).map(Arc::new)
        {
            self.comparison.check_time()?;
            if subscription.partitions.is_empty() && !self.is_distinct(subscription.name.as_deref()) {
                continue;
            }
            for role in self.roles(&subscription) {
                if audiences.len() == MAX_AUDIENCES {
                    self.gaps.insert(format!(
                        "a preview examines at most {MAX_AUDIENCES} subscriptions of a topic"
                    ));
                    return Ok(audiences);
                }
                audiences.extend(self.audience(&subscription, role));
            }
        }
        Ok(audiences)
    }

    /// Returns whether a subscription that does not exist deserves a result of its own.
    fn is_distinct(&self, name: Option<&str>) -> bool {
        let names = |table: &Bindings, name| {
            table.chain(self.topic, name).is_some_and(|it| it.binding().subscription.is_some())
        };
        !self.topic.is_system()
            && name.is_none_or(|name| self.comparison.tables.iter().any(|table| names(table, name)))
    }

    /// Returns from which required bindings a role is exempt in each state.
    fn exemptions(&self, role: Option<&str>) -> [Vec<bool>; 2] {
        self.strictest.each_ref().map(|policy| policy.applied().map(|it| it.exempts(role)).collect())
    }

    /// Returns one role for each way in which the states treat a subscription's consumers. Any role may be the first to
    /// use a subscription that serves none.
    fn roles(&self, subscription: &Subscription) -> Vec<Option<String>> {
        let SubscriptionRoles { recorded, connected } = &subscription.roles;
        let owner = recorded.as_ref().map(|record| self.strictest[1].owner(record).map(str::to_owned));
        let mut roles = Vec::from_iter(connected.iter().map(|(_, role)| role.clone()).chain(owner));
        if roles.is_empty() {
            let exempt = self.strictest.iter().flat_map(Policy::applied).flat_map(|it| &it.except_roles);
            roles.extend([None].into_iter().chain(exempt.cloned().map(Some)));
        }
        let mut seen = BTreeSet::new();
        roles.retain(|role| seen.insert(self.exemptions(role.as_deref())));
        roles
    }

    fn audience(&mut self, subscription: &Arc<Subscription>, role: Option<String>) -> Option<Audience> {
        let (comparison, topic, name) =
            (self.comparison, self.topic, subscription.name.as_deref().unwrap_or_default());
        let stated =
            Properties::from_iter(subscription.filter.clone().map(|text| (PROPERTY.to_owned(), text)));
        let (filter, mut is_restricted) = (self.filters[0].restore(topic, &stated), false);
        let sides = comparison.tables.each_ref().map(|table| {
            let real = table.policy(topic, role.as_deref());
            let policy = real.clone().applying(|binding| comparison.restricts_caller(binding));
            is_restricted |= policy != real;
            Side::of_subscription(table, topic, name, policy, filter.clone())
        });
        let mut row = SubscriptionChange::default();
        (row.topic, row.subscription, row.exists) =
            (topic.to_string(), subscription.name.clone(), !subscription.partitions.is_empty());
        row.name = match &subscription.name {
            Some(name) => format!("subscription {name} of {topic}"),
            None => format!("a new subscription of {topic}"),
        };
        if let Some(role) = role.as_ref().filter(|_| self.strictest.iter().any(Policy::depends_on_role)) {
            row.name += &format!(" for the role {role}");
        }
        self.check_known_roles(subscription);
        row.refused = self.refused(subscription, role.as_deref(), filter.as_deref());
        if row.refused.is_empty() && (topic.is_system() || !comparison.changes.alters(&sides)) {
            return None;
        }
        if is_restricted {
            if !row.exists
                && role.is_some()
                && sides.iter().zip(&self.strictest).all(|(side, all)| side.policy == *all)
            {
                return None;
            }
            if row.exists {
                self.gaps.insert(format!(
                    "{} gets originals, which a required binding hides from the caller",
                    row.name
                ));
            }
            row.notes.push("evaluated behind the required bindings that apply to the caller, although this role is exempt".to_owned());
        }
        let sides = sides.map(Side::pin);
        if self.exposes_to_tenant(&sides[1]) {
            self.gaps.insert(format!(
                "a tenant's class on {} could log what a required binding still hides",
                row.name
            ));
            return None;
        }
        let own = subscription.roles.connected.iter().find(|(_, other)| *other == role).map(|(name, _)| name);
        let consumer = own.or(subscription.consumers.keys().next()).map(|name| {
            let metadata = subscription.consumers.get(name).cloned().unwrap_or_default();
            (
                0,
                Arc::new(ConsumerIdentity {
                    name: name.clone(),
                    metadata,
                    role: role.as_deref().map(Arc::from),
                }),
            )
        });
        row.role = role;
        Some(Audience {
            subscription: Arc::clone(subscription),
            target: DeliveryTarget { consumer, redelivery_count: 0 },
            sides,
            row,
        })
    }

    /// Returns whether evaluating the planned chain would show a tenant's class more than the present state lets it see.
    fn exposes_to_tenant(&self, planned: &Side) -> bool {
        let is_changed = |id: BindingId| self.comparison.changes.bindings.contains_key(&id);
        planned.paused.is_none()
            && planned.steps.iter().any(|step| step.class.tenant().is_some())
            && self.strictest[0].applied().any(|it| is_of_superusers(it) && is_changed(it.id()))
    }

    /// Reports consumers of other instances if new exemptions could divide them.
    fn check_known_roles(&mut self, subscription: &Subscription) {
        let [old, new] = self.strictest.each_ref().map(|policy| {
            BTreeSet::from_iter(policy.applied().map(|it| &it.except_roles).filter(|roles| !roles.is_empty()))
        });
        let known = BTreeSet::from_iter(subscription.roles.connected.iter().map(|(name, _)| name));
        let may_differ = subscription.consumers.len() > 1 || subscription.roles.recorded.is_some();
        if let Some(name) = &subscription.name
            && may_differ
            && !new.is_subset(&old)
            && subscription.consumers.keys().any(|consumer| !known.contains(consumer))
        {
            self.gaps.insert(format!("subscription {name} has consumers that are connected elsewhere, whose roles are unknown here; the new exemptions may refuse them"));
        }
    }

    /// Returns the connected consumers of an audience that could not subscribe again, each with the reason.
    fn refused(
        &self,
        subscription: &Subscription,
        role: Option<&str>,
        filter: Option<&ConsumerFilter>,
    ) -> Vec<String> {
        let SubscriptionRoles { recorded, connected } = &subscription.roles;
        let own = self.exemptions(role);
        let differs = |other: &Option<String>| self.exemptions(other.as_deref())[1] != own[1];
        let of_role = match &recorded.as_ref().map(|record| self.strictest[1].owner(record).map(str::to_owned)) {
            Some(owner) => differs(owner).then(|| {
                let owner = owner.as_ref().map_or("clients without a role".to_owned(), |it| format!("the role {it}"));
                format!("the subscription serves {owner}, which the required bindings would treat differently")
            }),
            None => connected.iter().any(|(_, other)| differs(other)).then(|| {
                "the required bindings would treat the subscription's roles differently, and only the first to reconnect keeps it; choose one with weir subscription assign".to_owned()
            }),
        };
        let of_topic = || self.comparison.tables[1].policy(self.topic, role).check_readable(self.topic).err();
        let of_filter = || {
            let text = filter.filter(|_| !self.comparison.changes.classes.is_empty())?.text();
            let refusal = self.filters[1].admit(self.topic, text).err()?;
            self.filters[0].admit(self.topic, text).is_ok().then(|| refusal.to_string())
        };
        let Some(reason) = of_role.or_else(of_topic).or_else(of_filter) else { return Vec::new() };
        let mut names = BTreeSet::from_iter(
            connected
                .iter()
                .filter(|(_, other)| self.exemptions(other.as_deref()) == own)
                .map(|(name, _)| name),
        );
        if connected.is_empty() {
            names.extend(subscription.consumers.keys());
        }
        names
            .into_iter()
            .take(MAX_REFUSED)
            .map(|name| format!("consumer {name:?} would be refused: {reason}"))
            .collect()
    }
}
