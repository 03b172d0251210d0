//! The step that runs the required bindings of each copy's sources; see [`crate::required::copies`].
//!
//! Any producer can claim any source. So those bindings never reject a message, and change it only on a topic that is known
//! to hold copies. The reasons of their failures are not shown, because they may be another tenant's.

use std::ops::Range;

use weir_types::message::SOURCE_PROPERTY;
use weir_types::{CallFailure, CallFailureKind, Messages, Rewrite, TopicName};

use super::batch::Batch;
use super::weigh::check_plain;
use super::{StepVerdict, Worker};
use crate::binding::MAX_FILTERS;
use crate::bindings::copies::ways_to_state_copies;
use crate::call::RowResult;
use crate::chain::Pinned;
use crate::chain::copies::Added;

/// A copy that has passed the bindings so far.
struct Passing {
    row: u32,
    /// Its place in the results.
    at: usize,
    /// Its changes, from the start of the chain.
    rewrite: Rewrite,
}

impl Worker {
    /// Returns the result of the step for copies on each row of a batch.
    pub(super) fn cover_copies(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        batch: &Batch<'_>,
    ) -> Vec<RowResult> {
        let mut results = Vec::from_iter(batch.rows.iter().map(|_| RowResult::Accept));
        let outer_matches = self.matches();
        for (claims, rows) in &batch.copies {
            let passing = |row: &u32| {
                let at = batch.rows.binary_search(row).ok()?;
                Some(Passing { row: *row, at, rewrite: batch.rewrites.of(*row as usize).clone() })
            };
            let mut copies = Vec::from_iter(rows.iter().filter_map(passing));
            let all_added = if copies.is_empty() { Vec::new() } else { chain.chain().added(claims) };
            let mut earlier_steps = Vec::new();
            for added in &all_added {
                let problems = match &added.steps {
                    Ok((source_chain, steps)) => {
                        earlier_steps.push((source_chain, steps.clone()));
                        self.run_added(chain, added.is_known, &earlier_steps, messages, &mut copies)
                    }
                    Err(problem) => Err(problem.clone()),
                };
                let mut problems = problems.unwrap_or_else(|all| vec![Some(all); copies.len()]).into_iter();
                copies.retain(|copy| {
                    let Some(problem) = problems.next().flatten() else { return true };
                    results[copy.at] = failure(added, chain.topic(), &problem);
                    false
                });
            }
            for copy in copies.into_iter().filter(|_| !all_added.is_empty()) {
                results[copy.at] = RowResult::Rewritten(Box::new(copy.rewrite));
            }
        }
        self.matches = outer_matches;
        chain.log_context().enter();
        results
    }

    /// Runs the last of the `added` steps, and updates the changes of the copies. Returns why each cannot be delivered, if so.
    ///
    /// # Errors
    /// Returns why none can.
    fn run_added(
        &mut self,
        chain: &Pinned,
        may_change: bool,
        added: &[(&Pinned, Range<usize>)],
        messages: &Messages<'_>,
        copies: &mut [Passing],
    ) -> Result<Vec<Option<String>>, String> {
        if added.iter().map(|(_, steps)| steps.len()).sum::<usize>() > MAX_FILTERS {
            return Err(format!("would make more than {MAX_FILTERS} classes run for its sources"));
        }
        let arrangement = chain.arrangement_with(added.iter().cloned());
        if !arrangement.conflicts.is_empty() {
            return Err("conflicts with this subscription's other steps, because a filter would read a redacted value; let \
                        that filter say which value it sees"
                .to_owned());
        }
        let plain_reads = Vec::from_iter(arrangement.plain_reads.into_iter().map(|(_, read)| read));
        let (source_chain, steps) = added.last().expect("a binding is added");

        // The view has all properties in one field, and the source's chain may read each by its name.
        let with_properties = |copy: &Passing| {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), Some((*value).to_owned()));
            let properties =
                messages.all_properties(copy.row).unwrap_or_default().iter().map(owned).collect();
            (copy.row, Rewrite { properties, ..Rewrite::default() })
        };
        let inputs = Vec::from_iter(copies.iter().map(with_properties));
        let view = messages
            .rewritten_with(source_chain.reads(), inputs.iter().map(|(row, rewrite)| (*row, rewrite)));
        source_chain.order_for(&view).map_err(|_paused| "cannot run now")?;
        let mut batch = Batch::without_copies(&view, 0, source_chain);
        for (index, copy) in copies.iter().enumerate() {
            batch.rewrites.add(index, copy.rewrite.clone());
        }
        source_chain.log_context().enter();
        let verdicts = self.run_steps(source_chain, steps.clone(), &view, &mut batch);

        let judge = |(index, (copy, verdicts)): (usize, (&mut Passing, Vec<StepVerdict>))| {
            let rewrite = batch.rewrites.of(index);
            let problem = match verdicts.iter().find(|verdict| **verdict != StepVerdict::Accepted) {
                Some(StepVerdict::Failed(_)) => "fails on it",
                Some(_) => "does not accept it",
                None if !may_change && !messages.has_same_result(copy.row, [&copy.rewrite, rewrite]) => {
                    "would change it"
                }
                None if !plain_reads.is_empty() && check_plain(&plain_reads, messages, copy.row).is_err() => {
                    "can change a record that a filter reads"
                }
                None => {
                    if may_change {
                        copy.rewrite.clone_from(rewrite);
                    }
                    return None;
                }
            };
            Some(problem.to_owned())
        };
        Ok(copies.iter_mut().zip(verdicts).enumerate().map(judge).collect())
    }
}

/// `problem` says what the binding does. If the message may be no copy, the reason has the two ways to settle that.
fn failure(
    Added { binding, source, is_known, .. }: &Added,
    topic: Option<&TopicName>,
    problem: &str,
) -> RowResult {
    let topic = topic.map(TopicName::base).expect("only a Pulsar message has claims");
    let is_near = source.namespace().tenant() == topic.namespace().tenant();
    let name = binding.required.as_ref().filter(|_| is_near).map(ToString::to_string);
    let mut reason = format!(
        "its property {SOURCE_PROPERTY} names {}, whose required binding {}{problem}",
        source.without_domain(),
        name.as_ref().map_or_default(|name| format!("{name} ")),
    );
    if !is_known {
        reason = format!("{reason}; {}", ways_to_state_copies(name.as_deref().unwrap_or("NAME"), &topic));
    }
    RowResult::Failed(CallFailure::new(CallFailureKind::Error, reason))
}
