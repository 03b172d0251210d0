//! Topic names of a response, stored in a few pooled buffers.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Serialize, Serializer};
use tokio::sync::OwnedSemaphorePermit;

/// Topic names in response order. Cloning only increments a reference count.
///
/// The names count against `listing.memory` until the last clone is dropped.
#[derive(Clone, Default)]
pub struct Names {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Consecutive buffers, one per parallel writer.
    buffers: Vec<Buffer>,
    pool: Option<Arc<BufferPool>>,
    /// The names' share of the response memory budget.
    _permit: Option<OwnedSemaphorePermit>,
}

#[derive(Default)]
pub(crate) struct Buffer {
    /// The names joined by commas, as the hash requires.
    pub(crate) joined: String,
    /// The end offset of each name.
    pub(crate) ends: Vec<usize>,
}

/// Pool of reusable buffers. Fresh memory from the OS must be zeroed first, which takes longer than writing
/// the names.
#[derive(Default)]
pub(crate) struct BufferPool {
    free: Mutex<Vec<Buffer>>,
}

/// Maximum number of pooled buffers, and maximum capacity of one in bytes.
const MAX_POOLED_BUFFERS: usize = 8;
const MAX_POOLED_BYTES: usize = 4 << 20;

/// A pooled buffer up to this capacity, in bytes, may serve any smaller request.
const SMALL_BUFFER_BYTES: usize = 16 << 10;

impl Buffer {
    pub(crate) fn push(&mut self, name: &str) {
        self.joined.push_str(name);
        self.ends.push(self.joined.len());
        self.joined.push(',');
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> + Clone {
        let mut start = 0;
        self.ends.iter().map(move |end| {
            let name = &self.joined[start..*end];
            start = end + 1;
            name
        })
    }
}

impl BufferPool {
    /// Returns an empty buffer for `names` names of `bytes` bytes in total, including commas. A much larger
    /// buffer is not reused, because its excess capacity would not be accounted for.
    pub(crate) fn take(&self, names: usize, bytes: usize) -> Buffer {
        let fits = bytes..=bytes.saturating_mul(4).max(SMALL_BUFFER_BYTES);
        let mut free = self.free.lock();
        let at = free.iter().position(|buffer| fits.contains(&buffer.joined.capacity()));
        let pooled = at.map(|at| free.remove(at));
        drop(free);
        let mut buffer = pooled.unwrap_or_default();
        buffer.joined.reserve(bytes);
        buffer.ends.reserve(names);
        buffer
    }

    fn recycle(&self, mut buffer: Buffer) {
        if buffer.joined.capacity() > MAX_POOLED_BYTES || buffer.joined.capacity() == 0 {
            return;
        }
        buffer.joined.clear();
        buffer.ends.clear();
        let mut free = self.free.lock();
        // Evict the oldest buffer, because recent sizes better predict future ones.
        let oldest = (free.len() == MAX_POOLED_BUFFERS).then(|| free.remove(0));
        free.push(buffer);
        drop(free);
        drop(oldest);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            self.buffers.drain(..).for_each(|buffer| pool.recycle(buffer));
        }
    }
}

impl Names {
    pub(crate) fn new(buffers: Vec<Buffer>, pool: Arc<BufferPool>, permit: OwnedSemaphorePermit) -> Self {
        Self { inner: Arc::new(Inner { buffers, pool: Some(pool), _permit: Some(permit) }) }
    }

    /// Returns the number of names.
    pub fn len(&self) -> usize {
        self.inner.buffers.iter().map(|buffer| buffer.ends.len()).sum()
    }

    /// Returns whether there are no names.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total length of the names, plus one byte for each.
    pub fn bytes(&self) -> usize {
        self.inner.buffers.iter().map(|buffer| buffer.joined.len()).sum::<usize>() + 1
    }

    /// Iterates over the names in order.
    pub fn iter(&self) -> impl Iterator<Item = &str> + Clone {
        self.inner.buffers.iter().flat_map(Buffer::iter)
    }

    /// Copies the names into separate strings.
    pub fn to_vec(&self) -> Vec<String> {
        self.iter().map(str::to_owned).collect()
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl PartialEq for Names {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Names {}

impl<const N: usize> PartialEq<[&str; N]> for Names {
    fn eq(&self, other: &[&str; N]) -> bool {
        self.iter().eq(other.iter().copied())
    }
}

impl Serialize for Names {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}
