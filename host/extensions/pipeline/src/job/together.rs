//! The evaluation of a [`Run`] in one view.

use std::time::Instant;

use weir_filter::{Evaluation, Pinned};

use super::{BatchResult, Job, needs_payloads, wait_reason};
use crate::clearance::Clearance;
use crate::hooks::Hooks;
use crate::indexes::Indexes;
use crate::restriction::is_accepted;
use crate::run::Run;
use crate::selection::Selection;
use crate::task::TaskResult;

impl<H: Hooks<Tag: Clone>> Job<'_, H> {
    /// Does what [`run`](Self::run) would do with the [split](Run::split) run.
    ///
    /// Returns `None`, without having called a filter, if the entries need tasks of their own. They do if there are too
    /// many, if padding or a transform may change them, during a recovery, if they [cannot be decoded
    /// together](crate::EntryDecoder::decode_run), or if one is older than the definition of its schema version.
    pub fn run_together(mut self, chain: &Pinned, run: &Run<H::Tag>) -> Option<BatchResult<H::Tag>> {
        if run.tags.len() > Run::<H::Tag>::MAX_ENTRIES
            || run.common.pads_whole_batch
            || chain.recovery().is_some()
        {
            return None;
        }
        let (started, context) = (Instant::now(), self.context);
        let clearance = Clearance::unrestricted(Some(chain))?;
        let decoded = self.decoder.decode_run(&run.common.bytes, &run.ranges, needs_payloads(chain))?;
        let schemas = context.schemas_of(chain.reads(), [&*decoded]).ok()?;
        if !schemas.covers(&*decoded) {
            return None;
        }
        let first = run.common.bytes.slice(run.ranges.first()?.clone());
        self.worker.set_publish_time(self.decoder.publish_time(&first).ok());
        let mut messages = self.worker.view(chain);
        context.view(&*decoded, &run.common.target, &schemas, &mut messages);
        match self.evaluate_view(chain, messages, 0) {
            Evaluation::Paused(paused) => self.batch.paused = Some(paused),
            Evaluation::Completed(outcomes) => {
                let mut decided_by = self.worker.decided_by().to_vec();
                decided_by.resize(outcomes.len(), 0);
                self.submit_to_candidates(chain, run);
                let rows = run.tags.iter().zip(outcomes.chunks(1).zip(decided_by.chunks(1)));
                self.hooks
                    .on_evaluated(chain, rows.map(|(tag, (outcome, by))| (tag, &Indexes::All, outcome, by)));
                let only_for_consumer = run.common.target.consumer.as_ref().map(|(id, _)| *id);
                let stats = &mut self.batch.stats;
                let result = |(index, outcome)| {
                    stats.count(outcome);
                    let tag = H::Tag::clone(&run.tags[index]);
                    if is_accepted(outcome) {
                        return run.task(index, tag).accept(clearance);
                    }
                    let wait = wait_reason(chain, outcome, decided_by[index]);
                    let waits = wait.map_or_else(Vec::new, |wait| vec![(0, wait)]);
                    let action = run.common.action.clone();
                    TaskResult { tag, messages: 1, action, outbound: None, waits, only_for_consumer }
                };
                self.batch.evaluated = outcomes.iter().enumerate().map(result).collect();
            }
        }
        self.batch.elapsed = started.elapsed();
        Some(self.batch)
    }

    /// A candidate in shadow mode evaluates later, and needs each entry for that.
    fn submit_to_candidates(&mut self, chain: &Pinned, run: &Run<H::Tag>) {
        let batches = self.worker.shadow_batches();
        if batches.is_empty() {
            return;
        }
        let select = |mut task| {
            self.select(chain, &mut task, &Indexes::All).map(|messages| Selection { task, messages })
        };
        if let Ok(group) = run.split().into_iter().map(select).collect::<Result<Vec<_>, _>>() {
            self.hooks.on_shadow_batches(batches, &group);
        }
    }
}
