//! Adapter that lets the object reader read from a backend.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use weir_bucket::{ObjectStoreError, OffloadBackend};

use crate::layout::ObjectId;
use crate::object::ObjectSource;

/// One object of a backend.
pub(crate) struct BackendSource<'a> {
    pub(crate) backend: &'a dyn OffloadBackend,
    pub(crate) name: String,
    /// Called before each read. Returning false cancels the read.
    pub(crate) should_continue: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> BackendSource<'a> {
    pub(crate) fn new(backend: &'a dyn OffloadBackend, object: ObjectId) -> Self {
        Self { backend, name: object.to_string(), should_continue: &|| true }
    }
}

impl ObjectSource for BackendSource<'_> {
    fn length(&self) -> io::Result<u64> {
        self.backend.length(&self.name).map_err(io::Error::other)
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        if !(self.should_continue)() {
            return Err(io::Error::other(ObjectStoreError::Failed("the read was cancelled".to_owned())));
        }
        self.backend.read(&self.name, range).map_err(io::Error::other)
    }
}
