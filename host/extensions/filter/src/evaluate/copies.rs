//! The step that runs the required bindings of each copy's source; see [`crate::required::copies`].
//!
//! Any producer can name any source. So those bindings can only change a message or fail it, and their failures open no
//! circuit breaker. Their reasons are not shown, because they may be another tenant's.

use std::collections::BTreeMap;

use weir_types::message::SOURCE_PROPERTY;
use weir_types::{CallFailure, CallFailureKind, Messages, Rewrite};

use super::batch::Batch;
use super::{StepVerdict, Worker};
use crate::call::RowResult;
use crate::chain::Pinned;
use crate::chain::copies::Worth;

fn failure(reason: &str) -> RowResult {
    let reason =
        format!("the required bindings of the topic in its property {SOURCE_PROPERTY} apply, and {reason}");
    RowResult::Failed(CallFailure::new(CallFailureKind::Error, reason))
}

/// Corrects the `results` of a step on copies by [what they are worth](Worth).
pub(super) fn weigh_copies((chain, step): (&Pinned, u8), batch: &mut Batch<'_>, results: &mut [RowResult]) {
    batch.doubtful.clear();
    for (source, rows) in &batch.copies {
        let worth = chain.worth(step, source);
        for row in rows {
            let Some(result) = batch.rows.binary_search(row).ok().and_then(|at| results.get_mut(at)) else {
                continue;
            };
            match (worth, &result) {
                (Worth::Void, _) | (Worth::Waived, RowResult::Reject | RowResult::Failed(_)) => {
                    *result = RowResult::Accept;
                }
                (Worth::Doubtful, _) => batch.doubtful.push(*row),
                (Worth::Counts | Worth::Waived, _) => {}
            }
        }
    }
    batch.doubtful.sort_unstable();
}

impl Worker {
    /// Replaces the `results` of a chain's step with this index, if that is the one for copies.
    pub(super) fn cover_copies(
        &mut self,
        (chain, index): (&Pinned, u8),
        messages: &Messages<'_>,
        rows: &[u32],
        results: &mut [RowResult],
    ) {
        if index > 0 || !chain.chain().covers_copies() {
            return;
        }
        let (mut by_source, sources) =
            (BTreeMap::<_, Vec<_>>::new(), BTreeMap::from_iter(messages.sources()));
        for (row, result) in rows.iter().zip(results).filter(|(_, result)| result.is_verdict()) {
            *result = RowResult::Accept;
            if let Some(source) = sources.get(row) {
                by_source.entry(*source).or_default().push((*row, result));
            }
        }
        for (source, copies) in by_source {
            let added = chain.chain().added_chain(source).and_then(|added| match added {
                Some(added) if chain.conflicts_with(&added) => {
                    Err("their redaction changes what this subscription's filter reads; let that filter say which value it sees".to_owned())
                }
                added => Ok(added),
            });
            match added {
                Ok(None) => {}
                Ok(Some(added)) => self.evaluate_copies(&added, messages, copies),
                Err(reason) => copies.into_iter().for_each(|(_, result)| *result = failure(&reason)),
            }
        }
        chain.log_context().enter();
    }

    fn evaluate_copies(
        &mut self,
        added: &Pinned,
        messages: &Messages<'_>,
        copies: Vec<(u32, &mut RowResult)>,
    ) {
        // The view has all properties in one field, and the chain may read each by its name.
        let with_properties = |row: u32| {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), Some((*value).to_owned()));
            let properties = messages.all_properties(row).unwrap_or_default().iter().map(owned).collect();
            Rewrite { properties, ..Rewrite::default() }
        };
        let inputs = Vec::from_iter(copies.iter().map(|(row, _)| (*row, with_properties(*row))));
        let view =
            messages.rewritten_with(added.reads(), inputs.iter().map(|(row, rewrite)| (*row, rewrite)));
        let outer = (self.rewrites(), self.matches());
        let (verdicts, rewrites) = (self.evaluate_steps(added, &view), self.rewrites());
        (self.rewrites, self.matches) = outer;
        for (index, ((_, result), steps)) in copies.into_iter().zip(verdicts).enumerate() {
            *result = match steps.iter().find(|verdict| **verdict != StepVerdict::Accepted) {
                None => RowResult::Rewritten(Box::new(rewrites.of(index).clone())),
                Some(StepVerdict::Failed(_)) => failure("they fail on it"),
                Some(_) => failure("they do not accept it"),
            };
        }
    }
}
