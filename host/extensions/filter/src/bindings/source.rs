//! Where a chain comes from: whether the table still gives that chain, and what an [`Outline`] had in its place.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::Deserialize as _;
use serde_json::{Value, json};
use weir_registry::{Outline, Registry, Revisions, Snapshot, Steps, Use, digest_of};
use weir_types::{ClassName, Scope, TopicName};

use super::{Bindings, Entry, Table, key};
use crate::binding::{Binding, FilterRef, Target};
use crate::chain::Chain;

/// The table that has built a chain, and for whom.
pub(crate) struct ChainSource {
    pub(super) table: Arc<ArcSwap<Table>>,
    pub(super) subject: Subject,
}

pub(super) enum Subject {
    Subscription(TopicName, String, Parts),
    /// `topic@group`, and whether the chain has the group's binding.
    Group(String, bool),
}

/// Which of a subscription's bindings a chain has. Only tools leave some out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Parts {
    All,
    Ordinary,
    Required,
}

/// The bindings of a chain's subject at one moment.
pub(crate) struct Applicable<'a> {
    table: Arc<Table>,
    subject: &'a Subject,
}

impl ChainSource {
    /// Returns the classes and the bindings of one and the same commit.
    pub(crate) fn snapshot(&self, extensions: &Registry) -> (Snapshot, Applicable<'_>) {
        extensions.snapshot_with(|| Applicable { table: self.table.load_full(), subject: &self.subject })
    }
}

impl Applicable<'_> {
    /// Returns whether `chain` consists of these bindings.
    pub(crate) fn make_up(&self, chain: &Chain) -> bool {
        let ordinary = self.subject.ordinary(&self.table);
        match (self.subject, ordinary) {
            (Subject::Subscription(topic, _, parts), _) => {
                (*parts == Parts::Required
                    || chain.entry_address() == ordinary.map(|it| Arc::as_ptr(it).addr()))
                    && (*parts == Parts::Ordinary || self.table.has_policy(topic, chain.policy()))
            }
            (Subject::Group(..), Some(bound)) if chain.is_from_table() => {
                let mut expected = Binding::clone(chain.binding());
                expected.filters.drain(..usize::from(chain.scope != Scope::Installed));
                expected == *bound.binding
            }
            (Subject::Group(..), bound) => {
                !chain.is_from_table() && bound.is_none_or(|it| !it.binding.all_consumers)
            }
        }
    }
}

impl Use for Applicable<'_> {
    fn steps(&self, revisions: Revisions<'_>) -> Steps {
        let filters = self.subject.bindings(&self.table).flat_map(|it| outlined(it, revisions).filters);
        filters.map(|filter| step(&filter)).collect()
    }

    fn steps_in(&self, outline: &Outline) -> Steps {
        self.subject
            .bindings(outline.bindings(Table::of_outline))
            .flat_map(|it| &it.filters)
            .map(step)
            .collect()
    }
}

impl Subject {
    fn ordinary<'a>(&self, table: &'a Table) -> Option<&'a Arc<Entry>> {
        match self {
            Self::Subscription(topic, name, _) => {
                table.find(topic, &[Some(name), None]).map(|(entry, _)| entry)
            }
            Self::Group(group, is_bound) => table
                .all
                .get(&key(&Target::Group(group.clone()), None))
                .filter(|it| *is_bound || it.binding.all_consumers),
        }
    }

    fn bindings<'a>(&self, table: &'a Table) -> impl Iterator<Item = &'a Binding> {
        let required = match self {
            Self::Subscription(topic, ..) => table.required_of(topic),
            Self::Group(..) => Vec::new(),
        };
        required.into_iter().chain(self.ordinary(table)).map(|entry| &*entry.binding)
    }
}

impl Table {
    /// What cannot be read is left out. Its chains then count as changed, which is the safe side.
    fn of_outline(bindings: &Value) -> Self {
        let entries = Vec::<Binding>::deserialize(bindings).into_iter().flatten().flat_map(Entry::new);
        Self { all: entries.map(|entry| (entry.key(), Arc::new(entry))).collect(), ..Self::default() }
    }
}

impl Bindings {
    /// Outlines the chains that have a class. To stay small, it leaves out the ordinary bindings of the topics and groups
    /// that the class is not bound to.
    pub fn outline(&self, class: &ClassName, revisions: Revisions<'_>, lister: Steps) -> Outline {
        let table = self.table.load_full();
        let has_class =
            |entry: &&Arc<Entry>| entry.binding.filters.iter().any(|filter| filter.class == *class);
        let using = Vec::from_iter(table.all.values().filter(has_class));
        let targets = BTreeSet::from_iter(using.iter().map(|entry| &entry.binding.target));
        let patterns = Vec::from_iter(using.iter().filter(|entry| entry.pattern.is_some()));
        let is_required = using.iter().any(|entry| entry.binding.required.is_some());
        let is_relevant = |binding: &&Binding| match &binding.target {
            target if binding.required.is_some() || targets.contains(target) => true,
            Target::Topic(topic) => patterns.iter().any(|entry| entry.covers(topic)),
            // A binding by name takes precedence over every pattern, so those matter only beside another, or behind a required one.
            Target::Pattern(_) => !patterns.is_empty() || is_required,
            Target::Group(_) => binding.all_consumers,
        };
        let relevant = table.all.values().map(|entry| &*entry.binding).filter(is_relevant);
        let bindings = Vec::from_iter(relevant.map(|binding| outlined(binding, revisions)));
        Outline::new(json!(bindings), is_required, lister)
    }
}

/// Returns a binding whose configurations are digests of all that decides each filter's results.
fn outlined(binding: &Binding, revisions: Revisions<'_>) -> Binding {
    let options = json!([binding.on_failure, binding.all_consumers, binding.required, binding.except_roles]);
    let filters = binding.filters.iter().map(|FilterRef { class, config }| {
        let digest =
            format!("{} {:.8}", revisions(class, config.as_ref()), digest_of(options.to_string().as_bytes()));
        FilterRef { class: class.clone(), config: Some(digest.into()) }
    });
    Binding {
        subscription: binding.subscription.clone(),
        required: binding.required.clone(),
        all_consumers: binding.all_consumers,
        ..Binding::new(binding.target.clone(), filters.collect())
    }
}

fn step(outlined: &FilterRef) -> (ClassName, String) {
    (outlined.class.clone(), outlined.config.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned())
}
