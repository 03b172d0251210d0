//! Guarded bytes: outbound bytes that hold a guard, such as a memory reservation, until they have been
//! written.

use bytes::Bytes;

struct Kept<B, T> {
    bytes: B,
    _kept: T,
}

impl<B: AsRef<[u8]>, T> AsRef<[u8]> for Kept<B, T> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

/// Wraps `bytes` so that `guard` is dropped together with their last clone.
pub(crate) fn keeping(bytes: impl AsRef<[u8]> + Send + 'static, kept: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Kept { bytes, _kept: kept })
}
