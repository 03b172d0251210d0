//! The order in which a chain's steps run, and the filters that cannot; see [`crate::footprint`].

use std::borrow::Cow;
use std::sync::Arc;

use weir_registry::{ConfiguredExtension, Trial, Unavailable};
use weir_text::Reason;
use weir_types::Messages;

use super::{CallableFilter, Chain, PauseReason, Paused, Pinned};
use crate::binding::OnFailure;
use crate::footprint::{Conflict, Footprint, Link, arrange, through_aliases};

type Steps = [Result<CallableFilter, Unavailable>];

impl Chain {
    /// Returns the facts about each step, their order and their conflicts. A version on trial loses a fallback that
    /// would have a conflict.
    pub(super) fn arrange(&self, steps: &mut Steps) -> (Vec<Link>, Vec<u8>, Vec<Conflict>) {
        if self.required.is_empty() {
            return (Vec::new(), (0..).take(steps.len()).collect(), Vec::new());
        }
        let links = self.links(steps, |called| &called.filter);
        let (order, conflicts) = arrange(&Vec::from_iter(&links), &[]);
        if steps.iter().flatten().any(|called| called.trial.is_some()) {
            let earlier = self.links(steps, |called| {
                let last_good = called.trial.as_ref().and_then(Trial::last_good);
                last_good.filter(|it| !it.is_transform()).unwrap_or(&called.filter)
            });
            for Conflict { step, .. } in arrange(&Vec::from_iter(&earlier), &[]).1 {
                steps[step].iter_mut().for_each(|called| called.trial = None);
            }
        }
        (links, order, conflicts)
    }

    fn links(
        &self,
        steps: &Steps,
        version: impl Fn(&CallableFilter) -> &Arc<ConfiguredExtension>,
    ) -> Vec<Link> {
        let link = |(step, found): (usize, &Result<CallableFilter, Unavailable>)| {
            let called =
                found.as_ref().ok().filter(|it| !it.is_waived && (step > 0 || !self.covers_copies()));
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
        self.resolved.conflicts.iter().map(|conflict| &conflict.reason)
    }

    /// Returns whether a filter of this chain would have a conflict with a redaction of the `added` one.
    pub(crate) fn conflicts_with(&self, added: &Self) -> bool {
        let links = Vec::from_iter(added.resolved.links.iter().chain(&self.resolved.links));
        !arrange(&links, &[]).1.is_empty()
    }

    /// Returns the order of the steps for a batch.
    ///
    /// # Errors
    /// Fails if a filter reads a redacted field by another name, which only the schemas of the messages show.
    pub(crate) fn order_for(&self, messages: &Messages<'_>) -> Result<Cow<'_, [u8]>, Paused> {
        let (links, mut order) = (&self.resolved.links, Cow::from(&self.resolved.order));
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
                arrange(&Vec::from_iter(links), format.other_names()).1.pop()
            {
                let id = self.resolved.filters[step].as_ref().map_or(0, |called| called.filter.id());
                return Err(self.pause_on(id, Paused::unavailable(PauseReason::ReadsHidden { reason })));
            }
            order.to_mut().sort_unstable();
        }
        Ok(order)
    }
}
