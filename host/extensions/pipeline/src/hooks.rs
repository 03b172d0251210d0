//! Hooks: the caller's part in an evaluation job.

use std::sync::Arc;

use bytes::Bytes;
use weir_filter::{Outcome, Pinned, ShadowBatch};
use weir_types::Position;

use crate::decoded::EntryHandle;
use crate::decoder::{DecodeError, EntryDecoder};
use crate::indexes::Indexes;
use crate::selection::Selection;
use crate::task::EntryTask;

/// Supplies decoded entries to a [`Job`](crate::Job), and observes its outcomes. All methods run on the
/// filter worker's thread.
pub trait Hooks {
    /// The type by which the caller identifies an entry.
    type Tag;

    /// Returns where an entry is stored. Without that, a [recovery](Pinned::recovery) skips none of its messages.
    fn position(&self, _tag: &Self::Tag) -> Option<Position> {
        None
    }

    /// Decodes a task's entry, or returns it from a cache.
    ///
    /// # Errors
    /// See [`EntryDecoder::decode`].
    fn decode(
        &self,
        decoder: &dyn EntryDecoder,
        task: &EntryTask<Self::Tag>,
    ) -> Result<EntryHandle, DecodeError> {
        decoder.decode(&task.bytes).map(EntryHandle::Owned)
    }

    /// Returns an entry's bytes in a form that may be retained until a consumer takes them. Override this if
    /// entries are slices of larger buffers.
    fn detach(&self, bytes: &Bytes) -> Bytes {
        bytes.clone()
    }

    /// Receives the entries that were evaluated together, each with its selected messages, their outcomes and
    /// the [filters that decided them](weir_filter::Worker::decided_by). Each entry is reported once.
    fn on_evaluated<'a>(
        &mut self,
        _chain: &Pinned,
        _entries: impl Iterator<Item = (&'a Self::Tag, &'a Indexes, &'a [Outcome], &'a [u8])>,
    ) where
        Self::Tag: 'a,
    {
    }

    /// Receives an entry that cannot be decoded or rewritten. It is withheld unless `is_delivered`.
    fn on_unreadable(
        &mut self,
        _chain: &Pinned,
        _task: &EntryTask<Self::Tag>,
        _reason: &Arc<str>,
        _is_delivered: bool,
    ) {
    }

    /// Receives the verdicts of the filters that have a shadow-mode candidate, with the entries that they
    /// refer to.
    fn on_shadow_batches(&mut self, _batches: Vec<ShadowBatch>, _entries: &[Selection<Self::Tag>]) {}
}
