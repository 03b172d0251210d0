//! Guarded bytes: outbound bytes that hold a guard, such as a memory reservation, until they have been
//! written.

use bytes::Bytes;

struct GuardedBytes<B, T> {
    bytes: B,
    _guard: T,
}

impl<B: AsRef<[u8]>, T> AsRef<[u8]> for GuardedBytes<B, T> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

/// Wraps `bytes` so that `guard` is dropped together with their last clone.
pub(crate) fn with_guard(bytes: impl AsRef<[u8]> + Send + 'static, guard: impl Send + 'static) -> Bytes {
    Bytes::from_owner(GuardedBytes { bytes, _guard: guard })
}
