//! Trial fallback: while a version is on trial, the last good version evaluates the rows that it fails on or
//! is too slow for. In a required binding, it only shows which failures are the new version's fault, because it may hide
//! less. The same holds if the rest of the chain has changed since that version was active.
//!
//! A temporary failure has an outside cause, so it neither counts against the trial nor falls back.

use weir_registry::Unavailable;
use weir_text::Reason;
use weir_types::{CallFailure, CallFailureKind, Messages};

use crate::call::{FilterCaller, RowResult};
use crate::chain::CallableFilter;

#[derive(Clone, Copy)]
pub(super) struct CallContext {
    pub(super) time_sliced: bool,
    /// Whether the filter is in a required binding, which never uses the results of the last good version.
    pub(super) is_required: bool,
}

/// Evaluates rows with one filter and reports to its trial, if it has one. In a time slice, rows beyond the
/// returned results are left for the next slice. Sets `lacks_fallback` if the last good version has a result that
/// must not be used.
pub(super) fn evaluate_with_fallback(
    caller: &mut FilterCaller,
    CallableFilter { filter, trial, group, .. }: &CallableFilter,
    messages: &Messages<'_>,
    rows: &[u32],
    CallContext { time_sliced, is_required }: CallContext,
    lacks_fallback: &mut bool,
) -> Result<Vec<RowResult>, Unavailable> {
    let filter = (filter, group.as_ref());
    let mut evaluate = |filter, rows: &[u32]| caller.evaluate(filter, messages, rows, time_sliced);
    let Some(trial) = trial else { return evaluate(filter, rows) };
    // A version with a hung call cannot serve as the fallback.
    let Some(last_good) = trial.last_good().filter(|good| good.hung_calls() == 0) else {
        let results = evaluate(filter, rows)?;
        let failures =
            || results.iter().filter(|result| !result.is_temporary()).filter_map(RowResult::failure);
        trial.count(count_verdicts(&results), failures().count() as u64, failures().next_back());
        return Ok(results);
    };
    // Failure to create an instance counts as a failure on every row.
    let (mut results, instantiation_error) = match evaluate(filter, rows) {
        Ok(results) => (results, None),
        Err(unavailable @ Unavailable::Temporary { .. }) => return Err(unavailable),
        Err(unavailable) => {
            // No message is at fault, so none may be skipped or discarded.
            let cause = CallFailure::new(CallFailureKind::Temporary, Reason::of(&unavailable));
            (Vec::from_iter(rows.iter().map(|_| RowResult::Failed(cause.clone()))), Some(unavailable))
        }
    };
    let falls_back =
        |result: &RowResult| instantiation_error.is_some() || !(result.is_verdict() || result.is_temporary());
    let positions: Vec<usize> = (0..results.len()).filter(|at| falls_back(&results[*at])).collect();
    let fallback_rows: Vec<u32> = positions.iter().map(|at| rows[*at]).collect();
    let fallback =
        if positions.is_empty() { Ok(Vec::new()) } else { evaluate((last_good, None), &fallback_rows) };
    let fallback = match (fallback, instantiation_error) {
        (Ok(fallback), _) => fallback,
        // Neither version can be called.
        (Err(_), Some(instantiation_error)) => return Err(instantiation_error),
        (Err(_), None) => fallback_rows.iter().map(|_| RowResult::NotEvaluated).collect(),
    };
    if let Some(end) = positions.get(fallback.len()) {
        results.truncate(*end);
    }
    let verdicts = count_verdicts(&results);
    let mut failed = 0;
    let mut last_failure = None;
    for (position, result) in positions.into_iter().zip(fallback) {
        if !result.is_verdict() {
            // It is not known yet whether the last good version fails too.
            if result.is_temporary() {
                results[position] = result;
            }
            continue;
        }
        if let Some(before) = results[position].failure() {
            failed += 1;
            last_failure = Some(before.clone());
        }
        if !is_required && trial.may_fall_back() {
            results[position] = result;
        }
    }
    *lacks_fallback = failed > 0 && !trial.may_fall_back();
    trial.count(verdicts, failed, last_failure.as_ref());
    Ok(results)
}

fn count_verdicts(results: &[RowResult]) -> u64 {
    results.iter().filter(|result| result.is_verdict()).count() as u64
}
