//! Chunk assembly for filters that read payloads. The verdict on the first chunk applies to all chunks of the
//! message.
//!
//! The other chunks are searched for directly after the first, where they may be interleaved with other
//! producers' entries. The dispatcher waits for chunks that have not arrived yet. On Shared and Key_Shared
//! subscriptions, other entries overtake in the meantime. On Exclusive and Failover subscriptions they wait
//! too, because the consumer may acknowledge cumulatively.
//!
//! Cost: up to 64 MiB of assembled messages per read, held during evaluation, and a metadata read for each
//! entry between the chunks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use weir_store::{Position, StoredEntry};

use super::dispatch::{MAX_READ_BYTES, MAX_READ_ENTRIES};
use super::judging::kept;
use super::seat::millis;
use super::{Subscription, next};
use crate::decoder::{DecodeError, EntryDecoder, MessageHash, OpenedEntry};
use crate::error::BrokerError;

/// Size limit for an assembled message, and for all assembled messages of one read after the first.
const MAX_BYTES: usize = 64 << 20;

/// Limits on the entries and bytes scanned after the first chunk.
const MAX_LOOKED_AT: usize = 100_000;
const MAX_LOOKED_AT_BYTES: usize = 256 << 20;

/// Time after which a message with missing chunks is considered abandoned. It equals the timeout of Pulsar's
/// consumers (`expireTimeOfIncompleteChunkedMessage`).
const PATIENCE: Duration = Duration::from_secs(60);

/// Age in milliseconds at which an incomplete message is considered abandoned without waiting. It is large
/// enough to cover producer clock skew.
const LONG_AGO: u64 = 3_600_000;

/// Minimum delay between scans for missing chunks. It is longer after a slow scan.
const PAUSE: Duration = Duration::from_millis(100);

/// The chunks that follow a first chunk, for a filter that reads the whole payload.
#[derive(Clone, Debug, Default)]
pub(crate) enum Rest {
    /// The entry is not a first chunk, or no filter needs the other chunks.
    #[default]
    None,
    /// All following chunks, in order.
    These(Arc<[Bytes]>),
    /// Some chunks have not arrived yet.
    Coming,
    /// The producer has restarted the message, so this first chunk is obsolete.
    Superseded,
    /// The chunks cannot be obtained, for the given reason.
    Missing(&'static str),
}

impl Rest {
    /// Returns the total size of the chunks in bytes.
    pub(crate) fn bytes(&self) -> usize {
        if let Self::These(others) = self { others.iter().map(Bytes::len).sum() } else { 0 }
    }

    /// Returns a copy that does not borrow from the store's buffers.
    pub(crate) fn kept(&self) -> Self {
        match self {
            Self::These(others) => Self::These(others.iter().map(kept).collect()),
            other => other.clone(),
        }
    }

    /// Decodes `entry` together with these chunks.
    pub(crate) fn open(
        &self,
        decoder: &dyn EntryDecoder,
        entry: &Bytes,
    ) -> Result<Box<dyn OpenedEntry>, DecodeError> {
        match self {
            Self::None => decoder.open(entry),
            Self::These(others) => decoder.open_whole(entry, others),
            Self::Coming => Err(DecodeError("some chunks of the message have not arrived yet".to_owned())),
            Self::Superseded => Err(DecodeError("the producer restarted the chunked message".to_owned())),
            Self::Missing(why) => Err(DecodeError((*why).to_owned())),
        }
    }
}

/// The following chunks for the entries of one read.
#[derive(Default)]
pub(crate) struct Rests {
    pub of: BTreeMap<Position, Rest>,
    /// Delay before scanning again for missing chunks.
    pub pause: Duration,
}

impl Subscription {
    /// Collects the following chunks of each first chunk in `entries`. Truncates `entries` where the size
    /// limit is exceeded and, unless `is_shared`, before the first incomplete message. Blocks on disk I/O.
    pub(crate) fn rests_of(
        &self,
        entries: &mut Vec<StoredEntry>,
        is_shared: bool,
    ) -> Result<Rests, BrokerError> {
        let (began, mut bytes, mut rests) = (Instant::now(), 0, Rests::default());
        for nth in 0..entries.len() {
            let rest = self.rest_of(&entries[nth])?;
            bytes += rest.bytes();
            if matches!(rest, Rest::Coming) && !is_shared || bytes > MAX_BYTES && !rests.of.is_empty() {
                entries.truncate(nth);
                break;
            }
            if !matches!(rest, Rest::None) {
                rests.of.insert(entries[nth].position, rest);
            }
        }
        rests.pause = PAUSE.max(began.elapsed() * 10);
        Ok(rests)
    }

    /// Collects the following chunks if `first` is a first chunk, and applies the timeout for missing ones.
    /// Blocks on disk I/O.
    pub(crate) fn rest_of(&self, first: &StoredEntry) -> Result<Rest, BrokerError> {
        let head = self.topic.engine.decoder.head(&first.bytes);
        let Some(piece) = head.piece.filter(|piece| piece.is_first && !piece.is_last) else {
            return Ok(Rest::None);
        };
        let rest = self.rest_now(first, piece.message)?;
        let mut awaited = self.awaited.lock();
        if !matches!(rest, Rest::Coming) {
            awaited.remove(&first.position);
            return Ok(rest);
        }
        let since = *awaited.entry(first.position).or_insert_with(Instant::now);
        let published = self.topic.engine.decoder.publish_time(&first.bytes).unwrap_or(0);
        let is_given_up = since.elapsed() >= PATIENCE || published + LONG_AGO < millis(SystemTime::now());
        Ok(if is_given_up {
            Rest::Missing("the producer did not send all chunks of the message")
        } else {
            rest
        })
    }

    /// Collects the following chunks that are stored now, without starting a timeout. Blocks on disk I/O.
    pub(super) fn rest_now(&self, first: &StoredEntry, message: MessageHash) -> Result<Rest, BrokerError> {
        let read = |from| self.read(from, MAX_READ_ENTRIES, MAX_READ_BYTES);
        look_for_rest(&*self.topic.engine.decoder, read, first, message)
    }
}

/// Scans the entries returned by `read` for the chunks that follow `first`. Returns
/// [`FollowingChunks::Incomplete`] if the entries end before the last chunk.
pub(crate) fn look_for_rest(
    decoder: &dyn EntryDecoder,
    mut read: impl FnMut(Position) -> Result<Vec<StoredEntry>, BrokerError>,
    first: &StoredEntry,
    message: MessageHash,
) -> Result<Rest, BrokerError> {
    let (mut at, mut others) = (next(first.position), Vec::new());
    let (mut looked_at, mut passed, mut bytes) = (0, 0, first.bytes.len());
    while looked_at < MAX_LOOKED_AT && passed < MAX_LOOKED_AT_BYTES {
        let entries = read(at)?;
        let Some(last) = entries.last() else { return Ok(Rest::Coming) };
        at = next(last.position);
        looked_at += entries.len();
        for entry in entries {
            match decoder.head(&entry.bytes).piece.filter(|other| other.message == message) {
                None => passed += entry.bytes.len(),
                Some(other) if other.is_first => return Ok(Rest::Superseded),
                Some(other) => {
                    bytes += entry.bytes.len();
                    if bytes > MAX_BYTES {
                        return Ok(Rest::Missing("the chunked message is larger than 64 MiB"));
                    }
                    others.push(entry.bytes);
                    if other.is_last {
                        return Ok(Rest::These(others.into()));
                    }
                }
            }
        }
    }
    Ok(Rest::Missing("the remaining chunks are too far from the first chunk"))
}
