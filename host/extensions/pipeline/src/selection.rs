//! Selections: decoded entries, reduced to the messages that are to be evaluated.

use bytes::Bytes;

use crate::decoded::EntryHandle;
use crate::decoder::{DecodeError, DecodedMessages, EntryDecoder};
use crate::indexes::Indexes;
use crate::task::EntryTask;

/// A task with its decoded entry, reduced to the messages that are to be evaluated.
pub struct Selection<T> {
    pub(crate) task: EntryTask<T>,
    pub(crate) messages: SelectedMessages,
}

/// The messages of an entry that filters see.
pub(crate) struct SelectedMessages {
    decoded: EntryHandle,
    indexes: Indexes,
    /// If only some messages are selected, the bytes of `decoded` and the complete entry.
    reduced: Option<Box<(Bytes, EntryHandle)>>,
}

impl<T> Selection<T> {
    /// Returns the task.
    pub fn task(&self) -> &EntryTask<T> {
        &self.task
    }

    /// Returns the selected messages.
    pub fn decoded(&self) -> &EntryHandle {
        &self.messages.decoded
    }

    /// Returns the stored batch indexes of the selected messages.
    pub fn indexes(&self) -> &Indexes {
        &self.messages.indexes
    }

    /// Returns the number of selected messages.
    pub fn count(&self) -> u32 {
        count(self.decoded().len())
    }

    /// Returns the batch that was rewritten for the filters, if only some messages are selected.
    pub fn reduced_bytes(&self) -> Option<&Bytes> {
        self.messages.reduced.as_deref().map(|(bytes, _)| bytes)
    }
}

impl SelectedMessages {
    /// Selects some of a task's messages from its decoded entry.
    pub(crate) fn of<T>(
        task: &EntryTask<T>,
        wanted: &Indexes,
        decoded: EntryHandle,
        decoder: &dyn EntryDecoder,
    ) -> Result<Self, DecodeError> {
        let keep = matches!(wanted, Indexes::Only(_)).then(|| wanted.flags(decoded.len()));
        let Some(keep) = keep.filter(|keep| decoded.is_batch() && keep.contains(&false)) else {
            return Ok(Self { decoded, indexes: Indexes::All, reduced: None });
        };
        if !keep.contains(&true) {
            return Err(DecodeError(format!(
                "the batch has {} messages and contains none of the indexes {wanted:?}",
                decoded.len()
            )));
        }
        let bytes = decoded.retain(&keep)?;
        let indexes = wanted.iter(task.messages).filter(|index| (*index as usize) < keep.len()).collect();
        let selected = EntryHandle::Owned(decoder.decode(&bytes)?);
        Ok(Self {
            decoded: selected,
            indexes: Indexes::Only(indexes),
            reduced: Some(Box::new((bytes, decoded))),
        })
    }

    /// Returns the complete entry.
    pub(crate) fn whole(&self) -> &dyn DecodedMessages {
        &**self.reduced.as_deref().map_or(&self.decoded, |(_, whole)| whole)
    }
}

/// Converts a message count or index.
pub(crate) fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
