//! What a step's result on a copy is worth.
//!
//! A copy has another topic, producer and time than its original, and may have been transformed already. So a filter can
//! reject the copy of a message that it has accepted.

use std::sync::Arc;

use weir_registry::{ConfiguredExtension, Unavailable};
use weir_types::TopicName;
use weir_types::message::Claims;

use super::{CallableFilter, Chain, Pinned};
use crate::binding::Sees;
use crate::retry_topic::{RetrySource, differs_in_copy, differs_in_retry, retry_source, sources_of};

/// What the result of one step on a copy is worth.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Worth {
    Counts,
    /// Its required binding covers the topic only by a name that the copy refutes, so the copy passes unchanged.
    Void,
    /// The copy may hold this subscription's view, so the filter cannot stop it.
    Waived,
    /// The filter reads a field that copying changes. It can stop the copy only if that field does not matter.
    PartlyKnown,
    /// The filter may have seen a redacted value, so a reject is a failure.
    Doubtful,
}

impl Chain {
    /// Marks the steps that every message of this topic passes without a call; see [`crate::retry_topic`].
    pub(super) fn waive(&self, steps: &mut [Result<CallableFilter, Unavailable>]) {
        for (index, called) in steps.iter_mut().enumerate().skip(self.required.len()) {
            let Ok(called) = called else { continue };
            let may_differ = || called.versions().any(|filter| filter.reads().iter().any(differs_in_retry));
            let is_waived = (self.holds_views && self.binding_of(index).is_some())
                || (self.waivable_from.is_some_and(|first| index >= first) && may_differ());
            called.is_waived = is_waived;
        }
    }
}

impl Pinned {
    /// Returns what the result of a step is worth on a copy with these claims.
    pub(crate) fn worth(&self, step: u8, claims: &Claims) -> Worth {
        let (chain, (found, _)) = (self.chain(), self.filter_at(step));
        let (Some(topic), Ok(called)) = (chain.source.topic(), found) else { return Worth::Counts };
        let (table, binding) = (chain.source.bindings(&chain.shadows), chain.binding_of(step.into()));
        // A consumer may have subscribed to both topics, unless it reads dead letters.
        let has_dead_letters = || ["-DLQ", "-DLT"].iter().any(|end| topic.base().local().ends_with(end));
        let covers_source = match binding {
            Some(binding) => claims.iter().any(|source| table.covers(binding, source)),
            None => !has_dead_letters(),
        };
        let may_be_view =
            || self.has_view() || claims.iter().any(|source| table.has_view(source, &chain.subscription));
        match binding.filter(|it| it.required.is_some()) {
            Some(_) if covers_source => Worth::Doubtful,
            Some(required) if table.is_refuted(required, topic, claims) => Worth::Void,
            None if called.filter.is_transform() => Worth::Counts,
            None if binding.is_some() && covers_source && may_be_view() => Worth::Waived,
            _ if self.step(step.into()).sees_original => Worth::Doubtful,
            None if !covers_source => Worth::Counts,
            None if called.filter.reads().iter().any(differs_in_copy) => Worth::PartlyKnown,
            _ => Worth::Counts,
        }
    }

    /// Returns the redactions that hide what a required filter reads, if the chain delivers a durable subscription's own
    /// retries from a topic of that filter's binding. A consumer chooses the name of its subscription, so on any other
    /// topic, it could get what the filter keeps from its role.
    ///
    /// Also returns the other topics that the name fits. A copy that claims one of them is no such retry.
    pub(crate) fn redactions_of_retries(
        &self,
        step: u8,
    ) -> Option<(Vec<&Arc<ConfiguredExtension>>, Vec<TopicName>)> {
        let (chain, step, links) = (self.chain(), usize::from(step), &self.resolved.links);
        if !chain.is_durable || chain.waivable_from.is_none() || step >= chain.required.len() {
            return None;
        }
        let (topic, binding, link) = (chain.source.topic()?, chain.binding_of(step)?, links.get(step)?);
        let Some(RetrySource::Topic(source)) = retry_source(topic, &chain.subscription) else { return None };
        let first = if link.sees == Some(Sees::Original) { 0 } else { step };
        let hiding = (first..chain.required.len()).filter(|other| link.is_changed_by(&links[*other]));
        let hiding = hiding.filter_map(|other| Some(&self.resolved.filters[other].as_ref().ok()?.filter));
        let redactions = Vec::from_iter(hiding);
        let others = Vec::from_iter(sources_of(topic).into_iter().filter(|other| *other != source));
        (!redactions.is_empty() && chain.source.bindings(&chain.shadows).names(binding, &source))
            .then_some((redactions, others))
    }
}
