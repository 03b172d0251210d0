//! The required bindings of a topic.

use std::sync::Arc;

use tokio::sync::watch;
use weir_types::{Domain, TopicName};

use super::source::Parts;
use super::{BindingMap, Bindings, Entry};
use crate::binding::{Binding, BindingId, FilterRef, MAX_FILTERS, Target};
use crate::chain::{Chain, PauseReason};
use crate::required::Policy;
use crate::required::copies::{Source, Sources};
use crate::retry_topic::{holds_copies, sources_of};

impl Bindings {
    /// Returns the required bindings that cover a topic or partition, as they apply to a role. A retry or dead-letter
    /// topic holds copies, so the bindings of their sources cover it too.
    pub fn policy(&self, topic: &TopicName, role: Option<&str>) -> Policy {
        let table = self.table.load();
        let has_copies = match topic.is_system() {
            true => sources_of(topic).iter().any(|it| table.findings.had_exemptions() || holds_copies(it)),
            false => table.holds_copies(topic),
        };
        if has_copies {
            self.policy_with_copies(topic, role)
        } else {
            Policy::of(table.required_of(topic).into_iter(), role)
        }
    }

    /// Like [`policy`](Self::policy), as if the topic were known to hold copies.
    pub fn policy_with_copies(&self, topic: &TopicName, role: Option<&str>) -> Policy {
        let table = self.table.load();
        let own = Policy::of(table.required_of(topic).into_iter(), role);
        if topic.is_system() && sources_of(topic).is_empty() {
            return own;
        }
        let tenant = format!("{}/", topic.namespace().tenant());
        let others =
            table.required().filter(|entry| own.own.iter().all(|(it, _)| !Arc::ptr_eq(it, &entry.binding)));
        let all = Vec::from_iter(others.map(|entry| Source {
            binding: Arc::clone(&entry.binding),
            is_exempt: entry.binding.exempts(role),
            is_near: entry.may_cover(&tenant),
        }));
        let have_step = !all.is_empty() && !topic.is_system();
        let restrict_topic = match topic.is_system() {
            true => table.findings.had_exemptions() || sources_of(topic).iter().any(holds_copies),
            false => holds_copies(topic),
        };
        Policy { sources: Sources { all, have_step, restrict_topic }, ..own }
    }

    /// Returns whether a required binding exempts a role or once did. Topics without bindings are then searched for copies.
    pub fn had_exemptions(&self) -> bool {
        self.table.load().findings.had_exemptions()
    }

    /// Records that a required binding has exempted a role, on any instance and at any time.
    pub fn note_exemptions(&self) {
        self.table.load().findings.note_exemptions();
    }

    /// Returns whether there is any required binding.
    pub fn has_required(&self) -> bool {
        self.table.load().required().next().is_some()
    }

    pub(crate) fn note_copies_in(&self, topic: &TopicName) {
        self.table.load().findings.note_copies_in(topic);
    }

    /// Like [`policy`](Self::policy), with the required bindings of all topics whose names, without their domain, start
    /// with `prefix`. The topics need not exist yet.
    pub fn policy_of_all_topics(&self, prefix: &str, role: Option<&str>) -> Policy {
        Policy::of(self.table.load().required().filter(|entry| entry.may_cover(prefix)), role)
    }

    /// Returns a required binding of `source` that a copy of its messages in `target` would escape. Another binding can
    /// stand in for it, if that has the same filters, exempts no further role, and gives no further tenant's admins access.
    pub fn required_only_of(&self, source: &TopicName, target: &TopicName) -> Option<BindingId> {
        let (source, target) = (self.policy(source, None), self.policy(target, None));
        let stands_in = |other: &Binding, own: &Binding| {
            let [theirs, ours] = [other, own].map(|it| it.required.as_ref().and_then(|name| name.tenant()));
            (theirs.is_none() || theirs == ours)
                && other.filters == own.filters
                && other.except_roles.iter().all(|role| own.exempts(Some(role)))
        };
        let escaped =
            source.restricting().find(|own| !target.own_applied().any(|other| stands_in(other, own)));
        escaped.map(|binding| binding.id())
    }

    /// Returns whether any binding covers a topic or partition, for any subscription and role.
    pub fn is_bound(&self, topic: &TopicName) -> bool {
        let (table, base) = (self.table.load(), topic.base());
        (!topic.is_system() && table.all.values().any(|entry| entry.names(&base)))
            || !table.required_of(topic).is_empty()
    }

    /// Returns the bindings of a copy's source, without those that it could in turn bring along.
    pub fn policy_of_source(&self, source: &TopicName) -> Policy {
        Policy::of(self.table.load().required_of(source).into_iter(), None)
    }

    /// Returns a receiver that is notified when any required binding or [control](crate::control) changes. A consumer
    /// that is closed only at its next message could miss that message, and a paused one has no next message.
    pub fn urgent_changes(&self) -> watch::Receiver<()> {
        self.table.load().findings.changes.subscribe()
    }

    /// Returns a chain of only the required bindings that apply, for reading stored messages.
    pub fn required_chain(&self, topic: &TopicName, policy: &Policy) -> Option<Arc<Chain>> {
        self.build_chain(topic, "", policy, None, Parts::Required).map(Arc::new)
    }
}

impl Policy {
    fn of<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>, role: Option<&str>) -> Self {
        let mut own: Vec<(Arc<Binding>, bool)> =
            entries.map(|entry| (Arc::clone(&entry.binding), entry.binding.exempts(role))).collect();
        own.reverse();
        Self { own, sources: Sources::default() }
    }
}

impl Entry {
    /// Returns whether its target is a base topic, or matches it.
    pub(super) fn names(&self, base: &TopicName) -> bool {
        self.covers(base) || matches!(&self.binding.target, Target::Topic(own) if own == base)
    }

    /// Returns whether it can cover a topic whose name, without its domain, starts with `prefix`.
    pub(super) fn may_cover(&self, prefix: &str) -> bool {
        match (&self.binding.target, &self.pattern) {
            (Target::Topic(topic), _) => topic.without_domain().starts_with(prefix),
            (_, pattern) => pattern.as_ref().is_some_and(|pattern| pattern.may_cover(prefix)),
        }
    }
}

impl BindingMap {
    /// Returns the required bindings that cover a topic, last first.
    pub(super) fn required_of(&self, topic: &TopicName) -> Vec<&Arc<Entry>> {
        if self.required().next().is_none() {
            return Vec::new();
        }
        let mut topics = sources_of(topic);
        topics.extend((!topic.is_system()).then(|| topic.base()));
        self.required().filter(|entry| topics.iter().any(|it| entry.names(it))).collect()
    }

    /// Returns whether a policy has the required bindings that this table has for the topic.
    pub(super) fn has_policy(&self, topic: &TopicName, policy: &Policy) -> bool {
        let own = self.required_of(topic);
        own.iter().map(|entry| &entry.binding).eq(policy.own.iter().rev().map(|(binding, _)| binding))
    }

    /// Returns whether a policy has the step for copies if this table has bindings that they can bring along.
    pub(super) fn has_sources(&self, topic: &TopicName, policy: &Policy) -> bool {
        !(self.lacks_step(topic, policy) && self.holds_copies(topic))
    }

    /// Returns whether a copy could bring a required binding along, for which a policy has no step.
    pub(super) fn lacks_step(&self, topic: &TopicName, policy: &Policy) -> bool {
        !policy.sources.have_step && !topic.is_system() && self.required().nth(policy.own.len()).is_some()
    }

    fn holds_copies(&self, topic: &TopicName) -> bool {
        // Adding the step later makes consumers reconnect, and a non-persistent topic drops messages meanwhile.
        let cannot_wait = topic.domain() == Domain::NonPersistent && self.findings.had_exemptions();
        holds_copies(topic)
            || cannot_wait
            || self.findings.has_copies_in(topic)
            || self.may_hold_known_copies(topic)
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
    let steps: usize = policy.own_applied().map(|binding| binding.filters.len()).sum();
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
