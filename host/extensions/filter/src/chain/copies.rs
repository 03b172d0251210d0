//! What a chain does with a copy: a message that names another topic as its source.
//!
//! It gets the [required bindings of that source](crate::required::copies). A copy has another topic, producer and time
//! than its original, and may have been redacted already, so some verdicts on it do not count.

use std::collections::BTreeMap;

use weir_types::message::SOURCE_PROPERTY;
use weir_types::{Field, Messages, TopicName};

use super::{Chain, OUTDATED_RETRY_DELAY, PauseReason, Paused, Pinned};
use crate::binding::Target;
use crate::bindings::Bindings;
use crate::required::Policy;
use crate::required::copies::FIELDS;
use crate::retry_topic::{differs_in_copy, sources_of};

/// What the result of one step on a copy is worth.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Worth {
    Counts,
    /// Its required binding covers the topic only by a name that the copy refutes, so the copy passes unchanged.
    Void,
    /// The filter has accepted the original, so it cannot stop the copy.
    Waived,
    /// The filter may have seen a redacted value, so a reject is a failure.
    Doubtful,
}

/// Number of times that a source's chain is looked up while commits overtake it.
const MAX_LOOKUPS: usize = 8;

impl Chain {
    /// Returns whether the first step runs the required bindings of each copy's source.
    pub(crate) fn covers_copies(&self) -> bool {
        self.policy.sources.have_step
    }

    /// Returns whether it does so on a topic whose name does not say that it holds copies.
    pub(crate) fn has_unnamed_copies(&self) -> bool {
        self.covers_copies() && !self.has_copies
    }

    /// Returns a source and its policy, unless that adds no binding to the chain's own. It is the whole policy, so
    /// that a tenant's class sees no more than on the source.
    pub(super) fn added_policy(&self, source: &str) -> Option<(Bindings, TopicName, Policy)> {
        let (bindings, source) = (self.source.bindings(&self.shadows), TopicName::new(source).ok()?);
        // A tenant's code must not see what a superuser's binding hides from other roles.
        let has_tenant_class = self.binding.filters.iter().any(|filter| filter.class.tenant().is_some());
        let mut policy = bindings.policy_of_source(&source);
        for (binding, is_exempt) in &mut policy.own {
            let is_of_tenant = binding.required.as_ref().is_some_and(|name| name.tenant().is_some());
            // A chain without the step does not know its role's exemptions from other topics' bindings.
            *is_exempt = (is_of_tenant || !has_tenant_class)
                && self.policy.all().any(|(own, is_exempt)| is_exempt && own == binding);
        }
        let adds = policy.applied().any(|added| self.policy.own_applied().all(|own| own != added));
        adds.then_some((bindings, source, policy))
    }

    /// Returns the chain that a copy from `source` must pass first, or why it cannot run here. Blocks.
    pub(crate) fn added_chain(&self, source: &str) -> Result<Option<Pinned>, String> {
        let mut lookups = 0;
        let pinned = loop {
            let Some((bindings, source, policy)) = self.added_policy(source) else { return Ok(None) };
            let mut owners =
                policy.applied().flat_map(|it| &it.filters).filter_map(|filter| filter.class.tenant());
            if owners.any(|owner| Some(owner) != self.tenant.as_deref()) {
                return Err("they have another tenant's class, which cannot run here".to_owned());
            }
            let Some(pinned) = bindings.required_chain(&source, &policy).map(|chain| chain.pin()) else {
                return Ok(None);
            };
            lookups += 1;
            if pinned.obstacle() != Some(&PauseReason::Outdated) || lookups == MAX_LOOKUPS {
                break pinned;
            }
        };
        let is_unknown = |field: &&Field| field.is_per_attempt() || field.needs_subscription_properties();
        match (pinned.paused(), pinned.reads().iter().find(is_unknown)) {
            (Some(_), _) => Err("they cannot run now".to_owned()),
            (_, Some(field)) => Err(format!("they read the {field}, which a copy does not have")),
            _ => Ok(Some(pinned)),
        }
    }

    /// Returns what has to be known of copies besides the fields that the filters read.
    pub(super) fn fields_for_copies(&self, own: &[Field]) -> &'static [Field] {
        let has_pattern = self.ordinary.as_ref().is_some_and(|it| matches!(it.target, Target::Pattern(_)));
        let may_waive = (has_pattern || self.consumer_filter.is_some()) && own.iter().any(differs_in_copy);
        match () {
            () if self.covers_copies() => &FIELDS,
            () if may_waive || self.watches_for_copies || !self.required.is_empty() => &FIELDS[..1],
            () => &[],
        }
    }
}

impl Pinned {
    /// Returns the copies of a batch by their source.
    ///
    /// # Errors
    /// Fails if one of them brings required bindings along, and the chain has no step for that. The topic's next one has.
    pub(crate) fn copies(&self, messages: &Messages<'_>) -> Result<Vec<(TopicName, Vec<u32>)>, Paused> {
        let (chain, mut by_name) = (self.chain(), BTreeMap::<_, Vec<_>>::new());
        let Some(topic) = chain.source.topic() else { return Ok(Vec::new()) };
        messages.sources().for_each(|(row, name)| by_name.entry(name).or_default().push(row));
        if chain.watches_for_copies && by_name.keys().any(|name| chain.added_policy(name).is_some()) {
            chain.source.bindings(&chain.shadows).note_copies_in(topic);
            return Err(Paused { reason: PauseReason::Outdated, retry_after: OUTDATED_RETRY_DELAY });
        }
        let sources =
            by_name.into_iter().filter_map(|(name, rows)| Some((TopicName::new(name).ok()?.base(), rows)));
        Ok(sources.filter(|(source, _)| *source != topic.base()).collect())
    }

    /// Returns what the result of a step is worth on a copy from `source`.
    pub(crate) fn worth(&self, step: u8, source: &TopicName) -> Worth {
        let (chain, (found, _)) = (self.chain(), self.filter_at(step));
        let (Some(topic), Ok(called)) = (chain.source.topic(), found) else { return Worth::Counts };
        let (table, binding) = (chain.source.bindings(&chain.shadows), chain.binding_of(step.into()));
        // A consumer may have subscribed to both topics, unless it reads dead letters.
        let has_dead_letters = || ["-DLQ", "-DLT"].iter().any(|end| topic.base().local().ends_with(end));
        let covers_source = binding.map_or_else(|| !has_dead_letters(), |it| table.covers(it, source));
        match binding.filter(|it| it.required.is_some()) {
            Some(_) if step == 0 && chain.covers_copies() => Worth::Counts,
            Some(_) if covers_source => Worth::Doubtful,
            Some(required) if !table.names(required, topic) && sources_of(topic).contains(source) => {
                Worth::Void
            }
            _ if self.step(step.into()).sees_original => Worth::Doubtful,
            None if covers_source && called.filter.reads().iter().any(differs_in_copy) => Worth::Waived,
            _ => Worth::Counts,
        }
    }

    /// Returns whether an entry that is not evaluated could be a copy which the chain has to notice.
    pub fn may_miss_copy(&self, entry: &[u8]) -> bool {
        let name = SOURCE_PROPERTY.as_bytes();
        self.chain().watches_for_copies && entry.windows(name.len()).any(|bytes| bytes == name)
    }

    /// Returns whether a copy from this source is transformed.
    pub fn transforms_copy_of(&self, source: &str) -> bool {
        self.transforms()
            && (self.chain().policy.own_applied().next().is_some()
                || self.chain().added_policy(source).is_some())
    }
}
