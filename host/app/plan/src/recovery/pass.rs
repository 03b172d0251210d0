//! The reading pass over one partition. It applies the rule to each message, and finds where the cursor has to start.
//!
//! The current filters only decide whether and how far the cursor moves. What they reject is not skipped.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use weir_filter::recovery::{MessageSet, PartitionRecovery};
use weir_filter::{Pinned, Spans, Worker};
use weir_inspect::{Replay, ScannedEntry, ToolError};
use weir_pipeline::{Chunk, MessageHash};
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

use super::search::SizeBudget;

/// How far a pass reads beyond the last message that can return, to see whether a chunked message is open at its start.
pub(super) const CHUNK_DISTANCE: u64 = 1000;
const MAX_READ_AHEAD_BYTES: usize = 32 << 20;

/// The facts about one subscription in one partition.
pub(super) struct Evidence {
    /// What the cursor has acknowledged now.
    pub(super) acknowledged: Spans,
    /// What was done before the mistake.
    pub(super) done: Spans,
    /// What consumers have acknowledged since the mistake.
    pub(super) remembered: MessageSet,
    /// The quarantined messages that are to return.
    pub(super) released: Spans,
    /// A running recovery. What it skips was acknowledged before it moved the cursor.
    pub(super) earlier: Option<PartitionRecovery>,
    /// Whether that began before the mistake, so that the messages which it skips were done by then.
    pub(super) is_earlier_done: bool,
}

/// What the rule says of a message. For a chunked message, the greatest of its chunks counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Skipped,
    /// It is unacknowledged, and arrives anyway.
    Backlog,
    /// It is acknowledged, but no consumer is known to have done that.
    Unproven,
    Released,
}

impl Evidence {
    fn status(&self, message: MessagePosition) -> Status {
        let is_being_skipped = self.earlier.as_ref().is_some_and(|earlier| earlier.skips(message));
        if self.released.contains(message) {
            Status::Released
        } else if !is_being_skipped && !self.acknowledged.contains(message) {
            Status::Backlog
        } else if self.done.contains(message)
            || self.remembered.contains(message)
            || (is_being_skipped && self.is_earlier_done)
        {
            Status::Skipped
        } else {
            Status::Unproven
        }
    }

    /// Returns what the cursor has acknowledged, or would have without the running recovery, as far as that forms runs.
    pub(super) fn all_acknowledged(&self) -> Spans {
        self.earlier
            .as_ref()
            .map_or_else(|| self.acknowledged.clone(), |it| self.acknowledged.union(&it.skipped))
    }

    /// Returns the skipped messages that are known without reading.
    fn skipped_runs(&self) -> Spans {
        let mut runs = self.all_acknowledged().intersection(&self.done);
        if let Some(earlier) = self.earlier.as_ref().filter(|_| self.is_earlier_done) {
            runs = runs.union(&earlier.skipped);
        }
        runs.without(&self.released)
    }
}

/// The result of a pass.
#[derive(Default)]
pub(super) struct Findings {
    /// The skipped messages, in the two forms of a [`PartitionRecovery`].
    pub(super) runs: Spans,
    pub(super) scattered: MessageSet,
    /// Where the cursor has to start, unless it is before that. No chunked message that the pass has seen is open there.
    pub(super) start: Option<Position>,
    /// The number of acknowledged messages that return, and that the current filters do not reject.
    pub(super) returning: u64,
    /// The stored entries with a released message.
    pub(super) released_entries: BTreeSet<Position>,
    /// The last chunk whose first chunk the pass has not seen.
    pub(super) last_orphan: Option<Position>,
    /// The first entry that may return and was not read.
    pub(super) unread: Option<Position>,
    pub(super) is_out_of_time: bool,
    /// Whether some messages are not skipped, because their set would be too large.
    pub(super) is_truncated: bool,
}

/// A chunked message of which the pass has not seen the last chunk.
struct OpenMessage {
    chunks: Vec<Position>,
    /// Where a cursor can start to get it.
    start: Position,
    status: Status,
    has_skipped_chunk: bool,
    is_rejected: bool,
}

pub(super) struct Pass<'a> {
    evidence: &'a Evidence,
    /// Messages before this never move the cursor.
    from: Position,
    findings: Findings,
    open: HashMap<MessageHash, OpenMessage>,
    /// The last entry at which no chunked message was open.
    clean_start: Position,
    /// Chunks that are not skipped, although the runs may have them.
    kept_chunks: Vec<Position>,
}

impl<'a> Pass<'a> {
    pub(super) fn new(evidence: &'a Evidence, from: Position) -> Self {
        let findings = Findings { runs: evidence.skipped_runs(), ..Findings::default() };
        Self { evidence, from, findings, open: HashMap::new(), clean_start: from, kept_chunks: Vec::new() }
    }

    /// Reads `replay`, which starts at `first`, up to the last message that can return. Blocks.
    pub(super) fn run(
        mut self,
        (mut replay, first): (Replay, Position),
        chain: Option<&Pinned>,
        budget: &SizeBudget,
        deadline: Instant,
    ) -> Result<Findings, ToolError> {
        let Evidence { done, released, earlier, .. } = self.evidence;
        let acknowledged = self.evidence.all_acknowledged();
        let earlier_end = earlier.as_ref().and_then(|it| it.scattered.end());
        let needed_end =
            acknowledged.without(done).end().max(released.end()).max(earlier_end).unwrap_or(Position::MIN);
        let acknowledged_end = acknowledged.end().unwrap_or(Position::MIN);
        let (mut worker, mut position) = (Worker::default(), first);
        let (mut entries_ahead, mut bytes_ahead, mut charged) = (0, 0, 0);
        loop {
            let is_needed = position < needed_end;
            let may_read_ahead = entries_ahead < CHUNK_DISTANCE && bytes_ahead < MAX_READ_AHEAD_BYTES;
            let awaits_chunks = !self.open.is_empty() || (self.findings.start.is_some() && may_read_ahead);
            if !is_needed && !(awaits_chunks && position < acknowledged_end) {
                break;
            }
            self.findings.is_out_of_time = is_needed && Instant::now() > deadline;
            let entries = match Instant::now() > deadline {
                true => Vec::new(),
                false => replay.scan(&mut worker, chain, |entry| self.needs_verdicts(entry))?,
            };
            let Some(last) = entries.last() else {
                self.findings.unread = is_needed.then_some(position);
                break;
            };
            position = next(last.position);
            for entry in &entries {
                self.add(entry);
                if entry.position >= needed_end {
                    entries_ahead += 1;
                    bytes_ahead += entry.bytes;
                }
            }
            let size = self.findings.scattered.size();
            self.findings.is_truncated |= !budget.take(size.saturating_sub(charged));
            charged = charged.max(size);
        }
        Ok(self.finish())
    }

    fn needs_verdicts(&self, entry: &ScannedEntry) -> bool {
        let is_unproven = |message| self.evidence.status(message) == Status::Unproven;
        self.findings.runs.has_whole(entry.position) != Some(true)
            && !self.evidence.remembered.has_entry(entry.position)
            && messages_of(entry).any(is_unproven)
    }

    fn add(&mut self, entry: &ScannedEntry) {
        if self.open.is_empty() {
            self.clean_start = entry.position;
        }
        match entry.chunk {
            Some(chunk) if !(chunk.is_first && chunk.is_last) => self.add_chunk(entry, chunk),
            _ if self.findings.runs.has_whole(entry.position) == Some(true) => {}
            _ => self.add_messages(entry),
        }
    }

    fn add_messages(&mut self, entry: &ScannedEntry) {
        let mut skipped = Vec::new();
        for message in messages_of(entry) {
            match self.evidence.status(message) {
                Status::Skipped => skipped.push(message.index),
                status => self.add_unskipped(
                    status,
                    entry.is_rejected(message.index),
                    entry.position,
                    self.clean_start,
                ),
            }
        }
        if self.findings.is_truncated {
            return;
        }
        if skipped.len() == entry.messages as usize {
            self.findings.scattered.insert_entry(entry.position);
        } else {
            self.findings.scattered.insert_messages(entry.position, &skipped);
        }
    }

    fn add_unskipped(&mut self, status: Status, is_rejected: bool, position: Position, start: Position) {
        if status == Status::Released {
            self.findings.released_entries.insert(position);
        }
        if status != Status::Backlog {
            if position < self.from || (status == Status::Unproven && is_rejected) {
                return;
            }
            self.findings.returning += 1;
        }
        self.start_at(start);
    }

    fn start_at(&mut self, start: Position) {
        self.findings.start = Some(self.findings.start.map_or(start, |known| known.min(start)));
    }

    fn add_chunk(&mut self, entry: &ScannedEntry, chunk: Chunk) {
        let status = self.evidence.status(MessagePosition { position: entry.position, index: 0 });
        let new = OpenMessage {
            chunks: Vec::new(),
            start: self.clean_start,
            status,
            has_skipped_chunk: false,
            is_rejected: entry.is_rejected(0),
        };
        let mut message = match self.open.remove(&chunk.message) {
            Some(open) => open,
            None if chunk.is_first => new,
            None => {
                self.findings.last_orphan = Some(entry.position);
                new
            }
        };
        message.chunks.push(entry.position);
        message.status = message.status.max(status);
        message.has_skipped_chunk |= status == Status::Skipped;
        if chunk.is_last {
            self.close(message);
        } else {
            self.open.insert(chunk.message, message);
        }
    }

    /// Skips a chunked message with all its chunks, or with none.
    fn close(&mut self, message: OpenMessage) {
        let OpenMessage { chunks, start, status, has_skipped_chunk, is_rejected } = message;
        if status == Status::Skipped {
            if !self.findings.is_truncated {
                chunks.iter().for_each(|chunk| self.findings.scattered.insert_entry(*chunk));
            }
            return;
        }
        // The chunks in the backlog are of no use without the others.
        let status = if status == Status::Backlog && has_skipped_chunk { Status::Unproven } else { status };
        self.add_unskipped(status, is_rejected, chunks[0], start);
        self.kept_chunks.extend(chunks);
    }

    fn finish(mut self) -> Findings {
        if let Some(unread) = self.findings.unread {
            self.start_at(if self.open.is_empty() { unread } else { self.clean_start });
        }
        for message in std::mem::take(&mut self.open).into_values() {
            self.close(message);
        }
        let kept = Spans::of_messages(self.kept_chunks.into_iter().map(|chunk| (chunk, None)));
        self.findings.runs = self.findings.runs.without(&kept);
        self.findings.scattered.compact();
        self.findings
    }
}

fn messages_of(entry: &ScannedEntry) -> impl Iterator<Item = MessagePosition> {
    (0..entry.messages).map(|index| MessagePosition { position: entry.position, index })
}
