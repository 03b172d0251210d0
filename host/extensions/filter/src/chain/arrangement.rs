//! The order in which a chain's steps run, and the filters that cannot; see [`crate::footprint`].

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use weir_registry::{ConfiguredExtension, Trial, Unavailable};
use weir_schema::decode::PayloadRead;
use weir_text::Reason;
use weir_types::Messages;

use super::{CallableFilter, Chain, PauseReason, Paused, Pinned};
use crate::binding::OnFailure;
use crate::footprint::{Arrangement, Conflict, Footprint, Link, arrange, through_aliases};

type Steps = [Result<CallableFilter, Unavailable>];

impl Chain {
    /// Returns the facts about each step, their order and their conflicts. A version on trial loses a fallback that
    /// would have a conflict.
    pub(super) fn arrange(&self, steps: &mut Steps, has_view: bool) -> (Vec<Link>, Arrangement) {
        if self.required.is_empty() && !has_view {
            return (
                Vec::new(),
                Arrangement { order: (0..).take(steps.len()).collect(), ..Arrangement::default() },
            );
        }
        let links = self.links(steps, |called| &called.filter);
        let mut arrangement = arrange(&Vec::from_iter(&links), &[]);
        if steps.iter().flatten().any(|called| called.trial.is_some()) {
            let earlier = self.links(steps, |called| {
                let last_good = called.trial.as_ref().and_then(Trial::last_good);
                last_good.filter(|it| !it.is_transform()).unwrap_or(&called.filter)
            });
            let of_fallbacks = arrange(&Vec::from_iter(&earlier), &[]);
            arrangement.plain_reads.extend(of_fallbacks.plain_reads);
            for Conflict { step, .. } in of_fallbacks.conflicts {
                steps[step].iter_mut().for_each(|called| called.trial = None);
            }
        }
        (links, arrangement)
    }

    fn links(
        &self,
        steps: &Steps,
        version: impl Fn(&CallableFilter) -> &Arc<ConfiguredExtension>,
    ) -> Vec<Link> {
        let link = |(step, found): (usize, &Result<CallableFilter, Unavailable>)| {
            let called = found.as_ref().ok().filter(|it| !it.is_waived && self.copies_step != Some(step));
            let binding = self.binding_of(step).cloned();
            let of_consumer = || self.consumer_filter.as_ref()?.sees();
            // Another version may read more. A redaction that fails on a message keeps it, whereas `discard` would not.
            let is_alone = |it: &CallableFilter| it.versions().count() == 1 && it.shadow.is_none();
            Link {
                class: self.binding.filters[step].class.clone(),
                sees: binding.as_ref().map_or_else(of_consumer, |it| it.sees),
                binding,
                footprint: called.map_or(Footprint::Unknown, |it| Footprint::of(version(it))),
                may_move: called.is_some_and(is_alone) && self.on_failure_of(step) != OnFailure::Discard,
            }
        };
        steps.iter().enumerate().map(link).collect()
    }
}

impl Pinned {
    /// Returns why each filter that reads a redacted value cannot run.
    pub(crate) fn conflicts(&self) -> impl Iterator<Item = &Reason> {
        self.resolved.arrangement.conflicts.iter().map(|conflict| &conflict.reason)
    }

    /// Returns the arrangement of this chain if its step for copies ran these steps of other chains.
    pub(crate) fn arrangement_with<'a>(
        &'a self,
        added: impl Iterator<Item = (&'a Self, Range<usize>)>,
    ) -> Arrangement {
        let (before, after) = self.resolved.links.split_at(self.chain().copies_step.unwrap_or(0));
        let added = added.flat_map(|(chain, steps)| &chain.resolved.links[steps]);
        arrange(&Vec::from_iter(before.iter().chain(added).chain(after)), &[])
    }

    /// Returns what a step reads that must be no record.
    pub(crate) fn plain_reads(&self, step: u8) -> Vec<PayloadRead> {
        let all = self.resolved.arrangement.plain_reads.iter();
        all.filter(|(own, _)| *own == step).map(|(_, read)| read.clone()).collect()
    }

    /// Returns the order of the steps for a batch.
    ///
    /// # Errors
    /// Fails if a filter reads a redacted field by another name, which only the schemas of the messages show.
    pub(crate) fn order_for(&self, messages: &Messages<'_>) -> Result<Cow<'_, [u8]>, Paused> {
        let (links, mut order) = (&self.resolved.links, Cow::from(&self.resolved.arrangement.order));
        if links.iter().all(|link| link.sees.is_some() || link.footprint.payload().is_empty()) {
            return Ok(order);
        }
        let address = |it: &weir_types::message::Encoding<'_>| it.format.map(std::ptr::from_ref);
        for run in messages.encodings().chunk_by(|one, next| address(one) == address(next)) {
            let Some(format) = run[0].format else { continue };
            if format.has_distinct_paths() && !run.iter().any(|it| it.may_be_mislabelled) {
                continue;
            }
            let links = &through_aliases(links, format);
            if let Some(Conflict { step, reason }) =
                arrange(&Vec::from_iter(links), format.other_names()).conflicts.pop()
            {
                let id = self.resolved.filters[step].as_ref().map_or(0, |called| called.filter.id());
                return Err(self.pause_on(id, Paused::unavailable(PauseReason::ReadsHidden { reason })));
            }
            order.to_mut().sort_unstable();
        }
        Ok(order)
    }
}
