//! The bindings, classes and tables that change, and the subscriptions and groups that depend on them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weir_commit::Proposal;
use weir_filter::observations::{Behaviour, Observation};
use weir_filter::{Binding, BindingId, Bindings, FilterRef, Target, revision};
use weir_registry::Registry;
use weir_table::TableName;
use weir_text::ShellCommand;
use weir_types::{ClassName, TopicName};

use super::observed::Observed;
use crate::audit::digest;
use crate::context::Instance;
use crate::table_uses::configured;

/// Something that can be rolled back.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A binding, whose versions are its [revisions](revision).
    Binding(BindingId),
    /// A class, whose versions are the SHA-256 of its artifacts.
    Class(ClassName),
    /// The configuration of a class, whose versions are its digests.
    Config(ClassName),
    /// A lookup table, whose versions are the SHA-256 of its rows.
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
            Self::Config(class) => format!("config {class}"),
            Self::Table(table) => format!("table {table}"),
        }
    }

    /// Returns the class, configuration or table with this key.
    pub(super) fn parse(key: &str) -> Option<Self> {
        match key.split_once(' ')? {
            ("class", name) => ClassName::new(name).ok().map(Self::Class),
            ("config", name) => ClassName::new(name).ok().map(Self::Config),
            ("table", name) => TableName::new(name).ok().map(Self::Table),
            _ => None,
        }
    }

    /// Returns the version that a registry has, if any.
    pub(super) fn version_in(&self, registry: &Registry) -> Option<String> {
        match self {
            Self::Binding(_) => None,
            Self::Class(class) => Some(registry.info(class)?.summary.sha256),
            Self::Config(class) => Some(config_version(registry.info(class)?.config.as_ref())),
            Self::Table(name) => Some(registry.table(name.as_str())?.active.sha256),
        }
    }

    /// Returns the command that restores a version of a class, configuration or table, and rewinds.
    pub(super) fn rollback_command(&self, version: &str) -> Option<ShellCommand> {
        let command = match self {
            Self::Binding(_) => return None,
            Self::Class(class) => {
                ShellCommand::new("weir extension rollback").arg(class).option("--to", version)
            }
            Self::Config(class) => ShellCommand::new("weir extension rollback")
                .arg(class)
                .flags("--config")
                .option("--to", version),
            Self::Table(name) => ShellCommand::new("weir table rollback").arg(name).option("--to", version),
        };
        Some(command.flags("--rewind"))
    }

    /// Returns the version and the configuration of a class, which decide its verdicts together.
    pub(super) fn of_class(class: &ClassName) -> [Self; 2] {
        [Self::Class(class.clone()), Self::Config(class.clone())]
    }

    pub(super) fn class(&self) -> Option<&ClassName> {
        match self {
            Self::Class(class) | Self::Config(class) => Some(class),
            Self::Binding(_) | Self::Table(_) => None,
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
        let classes = proposal.classes.replaced().flat_map(Self::of_class);
        let tables = proposal.classes.changed_tables().cloned().map(Self::Table);
        let others = classes.chain(tables).map(|subject| {
            let versions = registries.map(|registry| subject.version_in(registry));
            (subject, versions)
        });
        let changed =
            bindings.chain(others).filter(|(_, [before, after])| after.is_some() && before != after);
        changed.filter_map(|(subject, [before, _])| Some((subject, before?))).collect()
    }
}

/// Returns the version of a class configuration. A class without one gets `{}`.
pub(super) fn config_version(config: Option<&Value>) -> String {
    let mut config = config.cloned().unwrap_or_else(|| serde_json::json!({}));
    config.sort_all_objects();
    digest(Some(&config), None).unwrap_or_default()
}

/// Returns a binding, its classes with the class configurations that it uses, and optionally their tables, for which it may block.
pub(super) fn subjects_of(state: &Bindings, binding: &Binding, with_tables: bool) -> Vec<Subject> {
    let mut used = vec![Subject::Binding(binding.id())];
    used.extend(binding.filters.iter().map(|filter| Subject::Class(filter.class.clone())));
    let unconfigured = binding.filters.iter().filter(|filter| filter.config.is_none());
    used.extend(unconfigured.map(|filter| Subject::Config(filter.class.clone())));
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
    /// The base topics on which a consumer's own filter has ever named one of the classes.
    pub(super) consumer_topics: BTreeSet<TopicName>,
    /// The consumers and groups that have named one of the classes.
    pub(super) observed: Observed,
    /// Why those may be incomplete.
    pub(super) gaps: Vec<String>,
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
            consumer_topics: BTreeSet::new(),
            observed: Observed::default(),
            gaps: Vec::new(),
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
            found.add_consumers_that_name_classes(instance);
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
            self.add_group(group, &class);
        }
    }

    fn add_group(&mut self, group: String, class: &ClassName) {
        let keys = self.keys_of(class);
        if !keys.is_empty() {
            self.groups.entry(group).or_default().extend(keys);
        }
    }

    /// Consumers can name a class on any topic and any instance. Asking the cluster about all topics would make it load them.
    fn add_consumers_that_name_classes(&mut self, instance: &Instance) {
        for class in BTreeSet::from_iter(self.classes().cloned()) {
            let behaviour = Behaviour::NamedClass(class.clone());
            if let Err(error) = self.observed.read_all(instance, &behaviour) {
                self.gaps
                    .push(format!("cannot read which consumers name {class} in their own filters: {error}"));
            }
            for Observation { topic, subscription, .. } in
                Vec::from_iter(self.observed.of(behaviour).cloned())
            {
                match subscription {
                    Some(_) => self.consumer_topics.extend(TopicName::new(&topic)),
                    None => self.add_group(topic, &class),
                }
            }
        }
    }

    fn classes(&self) -> impl Iterator<Item = &ClassName> {
        self.subjects.iter().filter_map(Subject::class)
    }

    /// Returns the keys of a class and of its configuration, if either is one of the subjects.
    pub(super) fn keys_of(&self, class: &ClassName) -> Keys {
        let is_subject = self.classes().any(|subject| subject == class);
        Subject::of_class(class).iter().filter(|_| is_subject).map(Subject::key).collect()
    }

    /// Identifies each filter of a subscription's ordinary binding in the right state, with its version and configuration,
    /// and each of its tables. `with_previous` adds the tables' earlier versions, to which a rollback may return. Blocks.
    pub(super) fn filters(&self, topic: &TopicName, name: &str, with_previous: bool) -> BTreeSet<String> {
        let Some(chain) = self.right.chain(topic, name) else { return BTreeSet::new() };
        let extensions = self.right.extensions();
        let classes = extensions.snapshot();
        // Built-in classes have no artifact, so their revisions do not tell them apart.
        let identify = |filter: &FilterRef| {
            format!("{} {}", filter.class, classes.revision(&filter.class, filter.config.as_ref()))
        };
        let mut found = BTreeSet::from_iter(chain.binding().filters.iter().map(identify));
        for subject in subjects_of(&self.right, chain.binding(), true) {
            if let Subject::Table(name) = &subject
                && let Some(table) = extensions.table(name.as_str())
            {
                let versions =
                    [&table.active].into_iter().chain(table.previous.iter().filter(|_| with_previous));
                found.extend(versions.map(|version| format!("{} {}", subject.key(), version.sha256)));
            }
        }
        found
    }

    /// Returns the subjects on which the ordinary binding of a subscription depends.
    pub(super) fn of_subscription(&self, topic: &TopicName, name: &str) -> Keys {
        let chains = [&self.right, &self.wrong].map(|state| state.chain(topic, name));
        self.of_bindings(chains.iter().flatten().map(|chain| chain.binding().id()))
    }

    /// Returns the subscriptions of a topic that a dependent binding names, whether or not they exist.
    pub(super) fn named_on<'a>(&'a self, topic: &'a TopicName) -> impl Iterator<Item = &'a str> {
        let names = self.bindings.keys().filter_map(move |id| match id {
            BindingId::Ordinary(Target::Topic(other), _) if other.base() != topic.base() => None,
            BindingId::Ordinary(_, name) => name.as_deref(),
            BindingId::Required(_) => None,
        });
        names.filter(|name| !self.of_subscription(topic, name).is_empty())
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
