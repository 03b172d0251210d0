//! Corrections of a step's results where the message that it has seen is not the one that it is meant for.

use std::sync::Arc;

use weir_registry::ConfiguredExtension;
use weir_schema::decode::{PayloadRead, Undecodable};
use weir_text::reason;
use weir_types::{CallFailure, CallFailureKind, Messages, Rewrite};

use super::Worker;
use super::batch::Batch;
use crate::call::RowResult;
use crate::chain::Pinned;
use crate::chain::worth::Worth;
use crate::retry_topic::differs_in_copy;

impl Worker {
    /// Corrects the `results` that a step has for the leading rows of a batch.
    pub(super) fn weigh(
        &mut self,
        (chain, step): (&Pinned, u8),
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        batch: &mut Batch<'_>,
        results: &mut [RowResult],
    ) {
        let plain_reads = chain.plain_reads(step);
        if !plain_reads.is_empty() {
            for (row, result) in batch.rows.iter().zip(&mut *results).filter(|(_, it)| it.is_verdict()) {
                if let Err(failure) = check_plain(&plain_reads, messages, *row) {
                    *result = RowResult::Failed(failure);
                }
            }
        }
        batch.doubtful.clear();
        if !batch.copies.is_empty() {
            let doubtful = batch
                .input()
                .view(messages, |view| self.weigh_copies((chain, step), filter, view, batch, results));
            batch.doubtful = doubtful;
        }
        self.pass_redacted_retries((chain, step), messages, batch, results);
    }

    /// Corrects the results on copies by [what they are worth](Worth), and returns the rows whose reject is a failure.
    fn weigh_copies(
        &mut self,
        (chain, step): (&Pinned, u8),
        filter: &Arc<ConfiguredExtension>,
        view: &Messages<'_>,
        batch: &Batch<'_>,
        results: &mut [RowResult],
    ) -> Vec<u32> {
        let mut doubtful = Vec::new();
        for (claims, rows) in &batch.copies {
            let worth = chain.worth(step, claims);
            for row in rows {
                let Some(result) = batch.rows.binary_search(row).ok().and_then(|at| results.get_mut(at))
                else {
                    continue;
                };
                match (worth, &result) {
                    (Worth::PartlyKnown, RowResult::Reject)
                        if self.caller.rejects_regardless(filter, (view, *row), differs_in_copy) => {}
                    (Worth::Void, _)
                    | (Worth::Waived | Worth::PartlyKnown, RowResult::Reject | RowResult::Failed(_)) => {
                        *result = RowResult::Accept;
                    }
                    (Worth::Doubtful, _) => doubtful.push(*row),
                    (Worth::Counts | Worth::Waived | Worth::PartlyKnown, _) => {}
                }
            }
        }
        doubtful.sort_unstable();
        doubtful
    }

    /// Accepts a subscription's own retries in which weir has already hidden what a required filter reads.
    fn pass_redacted_retries(
        &mut self,
        (chain, step): (&Pinned, u8),
        messages: &Messages<'_>,
        batch: &Batch<'_>,
        results: &mut [RowResult],
    ) {
        let Some((redactions, other_sources)) = chain.redactions_of_retries(step) else { return };
        let foreign =
            batch.copies.iter().filter(|(claims, _)| other_sources.iter().any(|it| claims.contains(it)));
        let foreign = Vec::from_iter(foreign.flat_map(|(_, rows)| rows));
        for (row, result) in batch.rows.iter().zip(results) {
            let mut is_unchanged_by = |redaction| {
                let (results, _took) = self.caller.evaluate_uncounted(redaction, messages, &[*row]);
                results[0]
                    .rewrite()
                    .is_some_and(|it| messages.has_same_result(*row, [it, &Rewrite::default()]))
            };
            if matches!(result, RowResult::Reject | RowResult::Failed(_))
                && !foreign.contains(&row)
                && redactions.iter().copied().all(&mut is_unchanged_by)
            {
                *result = RowResult::Accept;
            }
        }
        self.caller.matches = None;
    }
}

/// Fails if a message has a record in one of the places that a filter reads behind a rule with `..`.
pub(super) fn check_plain(
    reads: &[PayloadRead],
    messages: &Messages<'_>,
    row: u32,
) -> Result<(), CallFailure> {
    let found = messages.encoded(row).map_err(Undecodable::from);
    let reason = match found.and_then(|(format, message)| PayloadRead::find_record(reads, format, &message)) {
        Ok(None) => return Ok(()),
        Ok(Some(read)) => reason!(
            "{read} in the payload has a record, which a redaction rule with .. can change; read the record's fields by \
             their names, or say which value the filter sees"
        ),
        Err(Undecodable(reason)) => reason,
    };
    Err(CallFailure::new(CallFailureKind::Error, reason))
}
