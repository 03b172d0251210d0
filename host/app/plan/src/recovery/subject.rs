//! The bindings, classes and tables that change, and the subscriptions and groups that depend on them.

use std::collections::{BTreeMap, BTreeSet};

use weir_commit::Proposal;
use weir_filter::{Binding, BindingId, Bindings, Target, revision};
use weir_table::TableName;
use weir_types::{ClassName, TopicName};

use crate::context::Instance;
use crate::table_uses::configured;

/// Something that can be rolled back.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A binding, whose versions are its [revisions](revision).
    Binding(BindingId),
    /// A class, whose versions are the SHA-256 of its artifacts.
    Class(ClassName),
    /// A lookup table, likewise.
    Table(TableName),
}

/// The keys of some subjects.
pub(super) type Keys = BTreeSet<String>;

impl Subject {
    /// Returns its name in checkpoints.
    pub(super) fn key(&self) -> String {
        match self {
            Self::Binding(id) => weir_commit::key(id),
            Self::Class(class) => format!("class {class}"),
            Self::Table(table) => format!("table {table}"),
        }
    }

    /// Returns the versions that a proposal replaces.
    pub(super) fn replaced_by(instance: &Instance, proposal: &Proposal) -> BTreeMap<Self, String> {
        let registries = [&instance.extensions, proposal.classes.registry()];
        let bindings =
            proposal.binding_changes().iter().zip(proposal.bindings_before()).map(|(change, before)| {
                (
                    Self::Binding(change.id.clone()),
                    [before, &change.binding].map(|binding| Some(revision(binding.as_ref()))),
                )
            });
        let classes = proposal.classes.replaced().map(|class| {
            (
                Self::Class(class.clone()),
                registries.map(|registry| Some(registry.info(class)?.summary.sha256)),
            )
        });
        let tables = proposal.classes.changed_tables().map(|name| {
            (
                Self::Table(name.clone()),
                registries.map(|registry| Some(registry.table(name.as_str())?.active.sha256)),
            )
        });
        let changed = bindings
            .chain(classes)
            .chain(tables)
            .filter(|(_, [before, after])| after.is_some() && before != after);
        changed.filter_map(|(subject, [before, _])| Some((subject, before?))).collect()
    }
}

/// Returns a binding, its classes, and optionally their tables, for which it may block.
fn subjects_of(state: &Bindings, binding: &Binding, with_tables: bool) -> Vec<Subject> {
    let mut used = vec![Subject::Binding(binding.id())];
    used.extend(binding.filters.iter().map(|filter| Subject::Class(filter.class.clone())));
    if with_tables {
        for filter in configured(state.extensions(), binding).flatten() {
            used.extend(filter.tables().keys().cloned().map(Subject::Table));
        }
    }
    used
}

/// What depends on some subjects, in the state that may be right or in the one that may be wrong.
pub(super) struct Dependents {
    /// The state before a change, or after its rollback.
    pub(super) right: Bindings,
    pub(super) wrong: Bindings,
    subjects: BTreeSet<Subject>,
    bindings: BTreeMap<BindingId, Keys>,
    /// The topics and patterns of those bindings.
    pub(super) targets: BTreeSet<Target>,
    /// RocketMQ groups, as `topic@group`.
    pub(super) groups: BTreeMap<String, Keys>,
}

impl Dependents {
    /// Blocks.
    pub(super) fn new(
        instance: &Instance,
        [right, wrong]: [&Bindings; 2],
        subjects: BTreeSet<Subject>,
    ) -> Self {
        let mut found = Self {
            right: right.draft(None),
            wrong: wrong.draft(None),
            subjects,
            bindings: BTreeMap::new(),
            targets: BTreeSet::new(),
            groups: BTreeMap::new(),
        };
        for state in [right, wrong] {
            let has_tables = found.subjects.iter().any(|subject| matches!(subject, Subject::Table(_)));
            let candidates = match found.subjects.first() {
                Some(Subject::Binding(id)) if found.subjects.len() == 1 => Vec::from_iter(state.find(id)),
                _ => state.list(),
            };
            for binding in candidates {
                let used = subjects_of(state, &binding, has_tables);
                found.add_binding(binding, &used);
            }
        }
        if found.classes().next().is_some() {
            found.add_groups_that_name_classes(instance);
        }
        found
    }

    fn add_binding(&mut self, binding: Binding, used: &[Subject]) {
        let keys =
            Keys::from_iter(used.iter().filter(|subject| self.subjects.contains(subject)).map(Subject::key));
        if keys.is_empty() {
            return;
        }
        if let Target::Group(name) = binding.target {
            self.groups.entry(name).or_default().extend(keys);
        } else {
            self.bindings.entry(binding.id()).or_default().extend(keys);
            self.targets.insert(binding.target);
        }
    }

    fn add_groups_that_name_classes(&mut self, instance: &Instance) {
        let references =
            instance.extensions.list().into_iter().filter_map(|info| info.summary.scope.zip(info.refers_to));
        let named = instance.bindings.filtered_groups().into_iter().filter_map(|name| {
            let (topic, group) = name.split_once('@')?;
            let class = instance.bindings.group_activity(topic, group)?.filters.first()?.class.clone();
            Some((name, class))
        });
        for (group, class) in references.chain(named) {
            if let Some(key) = self.key_of(&class) {
                self.groups.entry(group).or_default().insert(key);
            }
        }
    }

    pub(super) fn classes(&self) -> impl Iterator<Item = &ClassName> {
        self.subjects
            .iter()
            .filter_map(|subject| if let Subject::Class(class) = subject { Some(class) } else { None })
    }

    /// Returns the key of a class, if it is one of the subjects.
    pub(super) fn key_of(&self, class: &ClassName) -> Option<String> {
        self.subjects.get(&Subject::Class(class.clone())).map(Subject::key)
    }

    /// Returns the subjects on which the ordinary binding of a subscription depends.
    pub(super) fn of_subscription(&self, topic: &TopicName, name: &str) -> Keys {
        let chains = [&self.right, &self.wrong].map(|state| state.chain(topic, name));
        self.of_bindings(chains.iter().flatten().map(|chain| chain.binding().id()))
    }

    /// Returns all that the ordinary binding of a subscription uses in the right state. Blocks.
    pub(super) fn used_by(&self, topic: &TopicName, name: &str) -> Keys {
        let Some(chain) = self.right.chain(topic, name) else { return Keys::new() };
        subjects_of(&self.right, chain.binding(), true).iter().map(Subject::key).collect()
    }

    /// Returns the subjects on which the required bindings of a topic depend.
    pub(super) fn of_required(&self, topic: &TopicName) -> Keys {
        let policies = [&self.right, &self.wrong].map(|state| state.policy(topic, None));
        self.of_bindings(policies.iter().flat_map(|policy| policy.restricting().map(|binding| binding.id())))
    }

    fn of_bindings(&self, ids: impl Iterator<Item = BindingId>) -> Keys {
        ids.filter_map(|id| self.bindings.get(&id)).flatten().cloned().collect()
    }

    /// Identifies each step of a topic's required bindings in the right state, with its version, configuration and tables.
    /// Blocks.
    pub(super) fn required_steps(&self, topic: &TopicName) -> BTreeSet<String> {
        let classes = self.right.extensions().snapshot();
        let mut steps = BTreeSet::new();
        for binding in self.right.policy(topic, None).restricting() {
            steps.insert(revision(Some(binding)));
            steps.extend(
                binding.filters.iter().map(|filter| classes.revision(&filter.class, filter.config.as_ref())),
            );
            for subject in subjects_of(&self.right, binding, true) {
                if let Subject::Table(name) = subject
                    && let Some(table) = self.right.extensions().table(name.as_str())
                {
                    steps.insert(format!("{} {}", table.active.sha256, table.active.since));
                }
            }
        }
        steps
    }
}
