//! The required bindings of a topic.

use std::sync::Arc;

use tokio::sync::watch;
use weir_types::TopicName;

use super::source::Parts;
use super::{Bindings, Entry, Table};
use crate::binding::{Binding, BindingId, FilterRef, MAX_FILTERS, Target};
use crate::chain::{Chain, PauseReason};
use crate::required::Policy;
use crate::retry_topic::sources_of;

impl Bindings {
    /// Returns the required bindings that cover a topic or partition, as they apply to a role. A retry or dead-letter
    /// topic holds copies, so the bindings of their source cover it too.
    pub fn policy(&self, topic: &TopicName, role: Option<&str>) -> Policy {
        Policy::of(self.table.load().required_of(topic).into_iter(), role)
    }

    /// Like [`policy`](Self::policy), with the required bindings of all topics.
    pub fn policy_of_all_topics(&self, role: Option<&str>) -> Policy {
        Policy::of(self.table.load().required(), role)
    }

    /// Returns a receiver that is notified when any required binding changes. A consumer that is closed only at its
    /// next message could miss that message.
    pub fn required_changes(&self) -> watch::Receiver<()> {
        self.required_changes.subscribe()
    }

    /// Returns a chain of only the required bindings that apply, for reading stored messages.
    pub fn required_chain(&self, topic: &TopicName, policy: &Policy) -> Option<Arc<Chain>> {
        self.build_chain(topic, "", policy, None, Parts::Required).map(Arc::new)
    }
}

impl Policy {
    fn of<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>, role: Option<&str>) -> Self {
        let mut all: Vec<(Arc<Binding>, bool)> =
            entries.map(|entry| (Arc::clone(&entry.binding), entry.binding.exempts(role))).collect();
        all.reverse();
        Self(all)
    }
}

impl Table {
    /// Returns the required bindings that cover a topic, last first.
    pub(super) fn required_of(&self, topic: &TopicName) -> Vec<&Arc<Entry>> {
        if self.required().next().is_none() {
            return Vec::new();
        }
        let mut topics = sources_of(topic);
        topics.extend((!topic.is_system()).then(|| topic.base()));
        let covers = |entry: &&Arc<Entry>| {
            topics.iter().any(|it| {
                entry.covers(it) || matches!(&entry.binding.target, Target::Topic(own) if own == it)
            })
        };
        self.required().filter(covers).collect()
    }

    /// Returns whether a policy has the required bindings that this table has for the topic.
    pub(super) fn has_policy(&self, topic: &TopicName, policy: &Policy) -> bool {
        self.required_of(topic).iter().map(|entry| &entry.binding).eq(policy
            .0
            .iter()
            .rev()
            .map(|(binding, _)| binding))
    }

    /// Returns the required bindings, last first.
    pub(super) fn required(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.all
            .iter()
            .rev()
            .take_while(|(id, _)| matches!(id, BindingId::Required(_)))
            .map(|(_, entry)| entry)
    }
}

/// Returns why no message may be evaluated with a chain that has these `filters`.
pub(super) fn obstacle(policy: &Policy, topic: &TopicName, filters: &[FilterRef]) -> Option<PauseReason> {
    let steps: usize = policy.applied().map(|binding| binding.filters.len()).sum();
    let lifted = policy.exemptions().find(|name| name.tenant().is_none());
    // The tenant's code could remember the originals, or log them.
    let reason = match (
        policy.check_readable(topic),
        lifted.zip(filters.iter().find(|it| it.class.tenant().is_some())),
    ) {
        (Err(reason), _) => reason,
        (_, Some((name, FilterRef { class, .. }))) => format!(
            "{class} belongs to a tenant, and must not see what the required binding {name} hides from other roles; \
             remove it from this subscription, or have a superuser install the class"
        ),
        _ if steps > MAX_FILTERS => {
            format!(
                "the required bindings of {topic} have {steps} classes together; the limit is {MAX_FILTERS}"
            )
        }
        _ => return None,
    };
    Some(PauseReason::Required { reason })
}
