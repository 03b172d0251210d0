//! Where a chain comes from, and whether the table still gives that chain.

use std::sync::Arc;

use arc_swap::ArcSwap;
use weir_registry::{Registry, Snapshot};
use weir_types::{Scope, TopicName};

use super::{BindingMap, Bindings, Entry, key};
use crate::binding::{Binding, Target};
use crate::chain::Chain;
use crate::shadow::Shadows;

/// The table that has built a chain, and for whom.
pub(crate) struct ChainSource {
    pub(super) table: Arc<ArcSwap<BindingMap>>,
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
    pub(super) table: Arc<BindingMap>,
    pub(super) subject: &'a Subject,
}

impl ChainSource {
    /// Returns a handle to the table, whose chains are not listed.
    pub(crate) fn bindings(&self, shadows: &Arc<Shadows>) -> Bindings {
        Bindings { table: Arc::clone(&self.table), ..Bindings::with_shadows(Arc::clone(shadows)) }
    }

    /// Returns the topic or partition of a Pulsar subscription.
    pub(crate) fn topic(&self) -> Option<&TopicName> {
        if let Subject::Subscription(topic, ..) = &self.subject { Some(topic) } else { None }
    }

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
                    && (*parts != Parts::All || self.table.has_sources(topic, chain.policy()))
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

impl Subject {
    fn ordinary<'a>(&self, table: &'a BindingMap) -> Option<&'a Arc<Entry>> {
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

    pub(super) fn bindings<'a>(&self, table: &'a BindingMap) -> impl Iterator<Item = &'a Binding> {
        let required = match self {
            Self::Subscription(topic, ..) => table.required_of(topic),
            Self::Group(..) => Vec::new(),
        };
        required.into_iter().chain(self.ordinary(table)).map(|entry| &*entry.binding)
    }
}
