//! A scan of stored entries: their sizes and chunks, and which of their messages a chain rejects.

use weir_filter::{Outcome, Pinned, Worker};
use weir_pipeline::{Chunk, EntryTask, EvaluationPurpose, FollowingChunks, Hooks, Indexes, Job, TaskAction};
use weir_types::position::next;
use weir_types::{Field, Position};

use super::{REPLAY_BYTES, Replay, following_chunks};
use crate::error::ToolError;

/// Maximum entries per read.
const MAX_ENTRIES: usize = 1024;

/// A broker does not verify the number of messages that an entry declares.
const MAX_BATCH_MESSAGES: u32 = 1 << 20;

/// What a scan has found out about an entry.
pub struct ScannedEntry {
    /// Where it is stored.
    pub position: Position,
    /// The number of its messages, from one to about a million.
    pub messages: u32,
    /// Its stored size.
    pub bytes: usize,
    /// Set if it is part of a chunked message. The verdict is then that of the first chunk.
    pub chunk: Option<Chunk>,
    rejected: Vec<bool>,
}

impl ScannedEntry {
    /// Returns whether the chain has rejected a message. One without a verdict is not rejected.
    pub fn is_rejected(&self, index: u32) -> bool {
        self.rejected.get(index as usize) == Some(&true)
    }
}

struct Verdicts<'a>(&'a mut [ScannedEntry]);

impl Hooks for Verdicts<'_> {
    type Tag = usize;

    fn on_evaluated<'a>(
        &mut self,
        _: &Pinned,
        entries: impl Iterator<Item = (&'a usize, &'a Indexes, &'a [Outcome], &'a [u8])>,
    ) {
        for (number, indexes, outcomes, _) in entries {
            let entry = &mut self.0[*number];
            entry.rejected = vec![false; entry.messages as usize];
            for (index, outcome) in indexes.iter(entry.messages).zip(outcomes) {
                if let Some(is_rejected) = entry.rejected.get_mut(index as usize) {
                    *is_rejected = matches!(outcome, Outcome::Reject);
                }
            }
        }
    }
}

impl Replay {
    /// Reads the next entries, or none at the end. Those that `needs_verdicts` selects go through `chain`, as a dry run. Blocks.
    ///
    /// # Errors
    /// Fails if the entries cannot be read.
    pub fn scan(
        &mut self,
        worker: &mut Worker,
        chain: Option<&Pinned>,
        needs_verdicts: impl Fn(&ScannedEntry) -> bool,
    ) -> Result<Vec<ScannedEntry>, ToolError> {
        if self.last.is_none_or(|last| self.next > last) {
            return Ok(Vec::new());
        }
        self.source.release(self.next);
        let (mut scanned, mut tasks) = (Vec::new(), Vec::new());
        for (number, stored) in self.source.read(self.next, MAX_ENTRIES, REPLAY_BYTES)?.iter().enumerate() {
            self.next = next(stored.position);
            let entry = ScannedEntry {
                position: stored.position,
                messages: stored.messages.clamp(1, MAX_BATCH_MESSAGES),
                bytes: stored.bytes.len(),
                chunk: self.decoder.delivery_metadata(&stored.bytes).chunk,
                rejected: Vec::new(),
            };
            if let Some(chain) = chain
                && entry.chunk.is_none_or(|chunk| chunk.is_first)
                && needs_verdicts(&entry)
            {
                let chunks = match chain.reads().contains(&Field::Payload) {
                    true => following_chunks(&mut *self.source, &*self.decoder, stored, entry.chunk)?,
                    false => FollowingChunks::None,
                };
                let action = TaskAction::Evaluate(Indexes::All);
                tasks.push(EntryTask {
                    chunks,
                    ..EntryTask::new(number, stored.bytes.clone(), entry.messages, action)
                });
            }
            scanned.push(entry);
        }
        if !tasks.is_empty() {
            let verdicts = &mut Verdicts(&mut scanned);
            Job::new(worker, &*self.decoder, &self.context, EvaluationPurpose::DryRun, verdicts)
                .run(chain, tasks);
        }
        Ok(scanned)
    }
}
