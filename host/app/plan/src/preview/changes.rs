//! The bindings and classes in which two states differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use weir_filter::{Binding, BindingId, Bindings, Pinned, Target};
use weir_types::{ClassName, TopicName};

use super::extent::Extent;
use crate::ownership::owner_of;
use crate::schemas::own_table;
use crate::table_uses::configured;
use crate::tables::tenant_of;

pub(super) struct Changes {
    /// The classes that are added or removed, or get another version or configuration.
    pub(super) classes: BTreeSet<ClassName>,
    pub(super) bindings: BTreeMap<BindingId, Affected>,
    /// The subscriptions that those bindings name, by topic, or under `None` for patterns. A required binding changes what
    /// all others read, so with one these are the subscriptions of all bindings.
    subscriptions: BTreeMap<Option<TopicName>, BTreeSet<String>>,
}

/// A binding that changes, or one of whose classes or lookup tables does.
pub(super) struct Affected {
    /// The binding afterwards, unless it is removed.
    pub(super) binding: Binding,
    /// Whether the binding itself is added or replaced.
    pub(super) is_set: bool,
    /// Whether it is a required binding whose filters change, and may then hide less.
    pub(super) may_weaken: bool,
    /// Whether it is a required binding that is removed, or replaced by one that may hide less.
    pub(super) loosens: bool,
    /// A required binding can move to other topics.
    former_target: Option<Target>,
    /// See [`Self::pin`].
    pub(super) pinned: OnceLock<Option<Pinned>>,
}

impl Changes {
    /// Leaves out other tenants' changes, which may have been made since the draft was started.
    pub(super) fn between(tables: &[Bindings; 2], extent: &Extent) -> Self {
        let [old, new] = tables.each_ref().map(|table| {
            let all = table.extensions().list().into_iter();
            let own = all.filter(|it| it.key.is_installed() && extent.covers(it.key.class.tenant()));
            BTreeMap::from_iter(own.map(|it| {
                // Accepting a rollback resumes the chains that it has paused.
                (it.key.class, (it.summary.sha256, it.config, it.unaccepted_rollback))
            }))
        });
        let classes = BTreeSet::from_iter(
            old.keys().chain(new.keys()).filter(|it| old.get(*it) != new.get(*it)).cloned(),
        );
        let [old, new] = tables.each_ref().map(|table| {
            let own = table
                .extensions()
                .tables()
                .into_iter()
                .filter(|it| extent.covers(tenant_of(&it.name).as_deref()));
            BTreeSet::from_iter(own.map(|it| (it.name, it.active.sha256, it.problem.is_some())))
        });
        let lookup = BTreeSet::from_iter(old.symmetric_difference(&new).map(|it| it.0.as_str()));
        let reads_changed_table = |binding: &Binding| {
            let mut filters = configured(tables[1].extensions(), binding).flatten();
            !lookup.is_empty()
                && filters.any(|it| it.tables().keys().any(|name| lookup.contains(name.as_str())))
        };
        let [mut old, new] = tables
            .each_ref()
            .map(|table| BTreeMap::from_iter(table.list().into_iter().map(|it| (it.id(), it))));
        let (mut bindings, focus) = (BTreeMap::new(), BTreeSet::from_iter(&extent.focus));
        for (id, binding) in new {
            let before = old.remove(&id);
            let is_set = before.as_ref() != Some(&binding) || focus.contains(&id);
            let has_changed_class = binding.filters.iter().any(|filter| classes.contains(&filter.class))
                || reads_changed_table(&binding);
            if is_set || has_changed_class {
                let may_weaken = binding.required.is_some()
                    && before.as_ref().is_some_and(|it| {
                        has_changed_class || (it.filters != binding.filters && !binding.hides_as_much_as(it))
                    });
                let loosens = before.as_ref().is_some_and(|it| {
                    it.required.is_some() && (it.target != binding.target || !binding.hides_as_much_as(it))
                });
                let former_target = before.map(|it| it.target).filter(|it| *it != binding.target);
                bindings.insert(
                    id,
                    Affected { is_set, may_weaken, loosens, former_target, ..Affected::new(binding) },
                );
            }
        }
        bindings.extend(old.into_iter().map(|(id, binding)| {
            (id, Affected { loosens: binding.required.is_some(), ..Affected::new(binding) })
        }));
        bindings.retain(|id, _| extent.tenant.is_none() || extent.covers(owner_of(id).as_deref()));
        let has_required = bindings.values().any(|affected| affected.binding.required.is_some());
        let mut behind = if has_required { tables[1].list() } else { Vec::new() };
        behind.retain(|binding| extent.covers(owner_of(&binding.id()).as_deref()));
        let mut subscriptions = BTreeMap::<_, BTreeSet<_>>::new();
        for binding in bindings.values().map(|affected| &affected.binding).chain(&behind) {
            let topic = if let Target::Topic(topic) = &binding.target { Some(topic.clone()) } else { None };
            subscriptions.entry(topic).or_default().extend(binding.subscription.clone());
        }
        Self { classes, bindings, subscriptions }
    }

    /// Returns the subscriptions of a topic that may be concerned even before they exist.
    pub(super) fn named_subscriptions(&self, topic: &TopicName) -> BTreeSet<String> {
        [None, Some(topic.clone())]
            .iter()
            .filter_map(|topic| self.subscriptions.get(topic))
            .flatten()
            .cloned()
            .collect()
    }

    /// Returns the targets in either state, each with its binding. Those of required bindings come first.
    pub(super) fn targets(&self) -> impl Iterator<Item = (&Target, &Binding)> {
        let (required, ordinary): (Vec<_>, Vec<_>) =
            self.bindings.values().partition(|it| it.binding.required.is_some());
        required.into_iter().chain(ordinary).flat_map(|it| {
            it.former_target.iter().chain([&it.binding.target]).map(|target| (target, &it.binding))
        })
    }

    /// Returns whether topics that no binding names can be concerned.
    pub(super) fn reaches_other_topics(&self) -> bool {
        !self.classes.is_empty()
            || self
                .targets()
                .any(|(target, binding)| binding.required.is_some() || matches!(target, Target::Pattern(_)))
    }

    pub(super) fn named_topics(&self) -> Vec<TopicName> {
        let mut seen = BTreeSet::new();
        let topics = self.targets().filter_map(|(target, _)| match target {
            Target::Topic(topic) if seen.insert(topic) => Some(topic.clone()),
            _ => None,
        });
        topics.collect()
    }
}

impl Affected {
    fn new(binding: Binding) -> Self {
        Self {
            binding,
            is_set: false,
            may_weaken: false,
            loosens: false,
            former_target: None,
            pinned: OnceLock::new(),
        }
    }

    /// Returns only this binding's filters, with the classes of `planned`, to ask what they read. Blocks.
    pub(super) fn pin(&self, planned: &Bindings) -> Option<&Pinned> {
        let pin = || {
            // The fields that filters read do not depend on the topic.
            let topic = TopicName::new("any").ok()?;
            let binding = Binding {
                target: Target::Topic(topic.clone()),
                all_consumers: false,
                ..self.binding.clone()
            };
            let table = own_table(planned, binding).ok()?;
            let subscription = self.binding.subscription.as_deref().unwrap_or_default();
            Some(table.chain_with(&topic, subscription, &table.policy(&topic, None), None)?.pin())
        };
        self.pinned.get_or_init(pin).as_ref()
    }
}
