//! A run: unbatched entries in one buffer, whose messages are read like those of a batch.

use std::ops::Range;

use bytes::Bytes;

use super::message::{Holder, Message, ParsedMessage, Span, StringTable};
use super::metadata_view::MetadataView;
use super::{Layout, verify_checksum};
use crate::pulsar::command::CompressionType;

/// The messages of several entries, with one index for all.
#[derive(Debug)]
pub struct OpenRun {
    bytes: Bytes,
    messages: Vec<(ParsedMessage, Envelope)>,
    strings: StringTable,
    schema_version: Option<i64>,
}

/// The fields that the messages of a batch share, and those of a run do not.
#[derive(Debug)]
pub(super) struct Envelope {
    pub(super) producer_name: Span,
    pub(super) publish_time: u64,
    pub(super) replicated_from: Option<Span>,
    pub(super) deliver_at_time: Option<i64>,
}

impl OpenRun {
    /// Verifies and indexes the entries at these ranges of `bytes`.
    ///
    /// Returns `None` unless each is intact, is one whole message that is neither compressed nor encrypted, and has the
    /// schema version of the others. Open such entries [one by one](super::Entry::open), which also tells what is wrong.
    pub fn open(bytes: &Bytes, entries: impl Iterator<Item = Range<usize>>) -> Option<Self> {
        Self::open_with(bytes, entries, true)
    }

    /// Like [`open`](Self::open), but each message has an empty payload, so it may be compressed.
    pub fn open_without_payloads(bytes: &Bytes, entries: impl Iterator<Item = Range<usize>>) -> Option<Self> {
        Self::open_with(bytes, entries, false)
    }

    fn open_with(
        bytes: &Bytes,
        entries: impl Iterator<Item = Range<usize>>,
        has_payloads: bool,
    ) -> Option<Self> {
        // Spans have 32 bits, and repaired strings follow the bytes.
        i32::try_from(bytes.len().checked_mul(2)?).ok()?;
        let mut run = Self {
            bytes: bytes.clone(),
            messages: Vec::with_capacity(entries.size_hint().0),
            strings: StringTable::default(),
            schema_version: None,
        };
        for entry in entries {
            run.push(entry, has_payloads)?;
        }
        Some(run)
    }

    fn push(&mut self, entry: Range<usize>, has_payload: bool) -> Option<()> {
        let stored = self.bytes.get(entry.clone())?;
        verify_checksum(stored).ok()?;
        let Range { start, end } = Layout::parse(stored).ok()?.metadata;
        let (start, end) = (entry.start + start, entry.start + end);
        let (view, mut message) = MetadataView::read(&self.bytes, start..end, &mut self.strings).ok()?;
        if self.messages.is_empty() {
            self.schema_version = view.schema_version;
        }
        let is_plain = view.messages_in_batch.is_none()
            && (!has_payload || view.compression.is_none_or(|number| number == CompressionType::None as i32))
            && !(view.is_encrypted || view.is_marker)
            && view.uuid.is_none()
            && view.chunks <= 1;
        if !is_plain || view.schema_version != self.schema_version {
            return None;
        }
        message.payload = end..if has_payload { entry.end } else { end };
        let envelope = Envelope {
            producer_name: view.producer_name?.after(start),
            publish_time: view.publish_time?,
            replicated_from: view.replicated_from.map(|cluster| cluster.after(start)),
            deliver_at_time: view.deliver_at_time,
        };
        self.messages.push((message, envelope));
        Some(())
    }

    /// Returns the message of each entry, in order.
    #[inline]
    pub fn messages(&self) -> impl ExactSizeIterator<Item = Message<'_>> + Clone {
        let Self { bytes, strings, .. } = self;
        self.messages.iter().map(move |(parsed, envelope)| Message {
            text: bytes,
            strings,
            body: bytes,
            parsed,
            holder: Holder::Run(envelope),
        })
    }

    /// Returns the version of the schema that the messages were written with, if any.
    pub fn schema_version(&self) -> Option<u64> {
        self.schema_version?.try_into().ok()
    }
}
