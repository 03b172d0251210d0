//! The chains of RocketMQ consumer groups.

use std::sync::Arc;
use std::time::Duration;

use weir_types::{ClassName, Scope};

use super::Bindings;
use super::source::Subject;
use crate::binding::{Binding, FilterRef, Target};
use crate::chain::{Chain, LinkedBinding};

/// A member of a group that has not resent its filter within this time has missed two intervals and no longer counts.
pub const MEMBER_TIMEOUT: Duration = Duration::from_secs(75);

/// The filters of a group: those of its binding, its consumers' own class, or both.
pub struct GroupSelection {
    linked: LinkedBinding,
    /// The scope in which the first filter is looked up.
    scope: Scope,
}

impl GroupSelection {
    /// Selects a class that the group has registered or names, followed by the filters of `bound`.
    pub fn of_class(topic: &str, group: &str, class: ClassName, bound: Option<&Self>) -> Self {
        let (mut binding, entry) = match bound {
            Some(Self { linked: (binding, entry), .. }) => (Binding::clone(binding), entry.clone()),
            None => (Binding::new(Target::Group(format!("{topic}@{group}")), Vec::new()), None),
        };
        binding.filters.insert(0, FilterRef { class, config: None });
        Self { linked: (Arc::new(binding), entry), scope: Scope::of_group(topic, group) }
    }

    /// Selects no filter, for a group that is paused.
    pub fn empty(group: &str) -> Self {
        let binding = Binding::new(Target::Group(group.to_owned()), Vec::new());
        Self { linked: (Arc::new(binding), None), scope: Scope::Installed }
    }

    /// Returns the filters and their failure policy.
    pub fn binding(&self) -> &Arc<Binding> {
        &self.linked.0
    }
}

impl Bindings {
    /// Selects the binding of a group, given as `topic@group`.
    pub fn group_binding(&self, group: &str) -> Option<GroupSelection> {
        self.for_group(group).map(|linked| GroupSelection { linked, scope: Scope::Installed })
    }

    /// Returns a group's chain. That is `previous` if it has the selected filters, so that its circuit breakers keep
    /// their state.
    pub fn group_chain(
        &self,
        topic: &str,
        group: &str,
        selection: GroupSelection,
        previous: Option<&Arc<Chain>>,
    ) -> Arc<Chain> {
        let name = format!("{topic}@{group}");
        // A preview shows what would happen after the pause.
        let blocked = self.group_pause(&name).filter(|_| !self.is_draft);
        if let Some(chain) = previous
            && chain.blocked == blocked
            && chain.binding() == selection.binding()
            && chain.scope == selection.scope
            && chain.is_bound()
        {
            return Arc::clone(chain);
        }
        let log_context = format!("RocketMQ topic {topic}, group {group}");
        let source = self.source(Subject::Group(name.clone(), selection.linked.1.is_some()));
        let mut chain =
            Chain::new(selection.linked, source, self.shadows(), selection.scope, group, &log_context);
        chain.rocketmq_format = self.payload_rules().rocketmq_format(topic);
        chain.blocked = blocked;
        if let Some(own) = chain.binding().filters.first().filter(|_| !chain.is_from_table()) {
            self.observations().add_group(name.clone(), &own.class);
        }
        self.live.add((Target::Group(name), String::new()), chain)
    }
}
