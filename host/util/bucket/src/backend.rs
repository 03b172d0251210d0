//! The blocking interface for offloaded objects, which all backends implement.

use std::io::Write;
use std::ops::Range;

use bytes::Bytes;

use crate::error::{ObjectStoreError, VisitError};

/// An object store, restricted to one store's own directory in it. All methods block.
pub trait OffloadBackend: Send + Sync {
    /// Returns the length of an object in bytes.
    fn length(&self, name: &str) -> Result<u64, ObjectStoreError>;

    /// Reads a byte range of an object.
    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ObjectStoreError>;

    /// Deletes an object. A missing object is not an error.
    fn delete(&self, name: &str) -> Result<(), ObjectStoreError>;

    /// Calls `visit` with the name of each object, until it returns false.
    fn list(&self, visit: &mut dyn FnMut(&str) -> Result<bool, VisitError>) -> Result<(), VisitError>;

    /// Starts uploading an object of about `bytes` bytes. The object appears atomically when the upload is
    /// finished, and does not exist before that.
    ///
    /// A backend that uses a multipart upload retains the parts until the upload is
    /// [aborted](Self::abort_upload). It passes the upload ID to `on_upload_id` before it sends the first
    /// part.
    fn begin_upload<'a>(
        &'a self,
        name: &str,
        bytes: u64,
        on_upload_id: UploadIdCallback<'a>,
    ) -> Result<Box<dyn ObjectUpload + 'a>, ObjectStoreError>;

    /// Aborts a multipart upload. An upload that has already finished is not an error.
    fn abort_upload(&self, _name: &str, _upload: &str) -> Result<(), ObjectStoreError> {
        Ok(())
    }

    /// Calls `visit` with the object name and upload ID of each multipart upload that is neither finished nor
    /// aborted.
    fn list_incomplete_uploads(
        &self,
        _visit: &mut dyn FnMut(&str, &str) -> Result<(), VisitError>,
    ) -> Result<(), VisitError> {
        Ok(())
    }

    /// Returns whether the object store responds.
    fn is_reachable(&self) -> bool {
        matches!(self.length("none.ledger"), Ok(_) | Err(ObjectStoreError::Missing(_)))
    }
}

/// Callback that durably stores the ID of a multipart upload.
pub type UploadIdCallback<'a> = &'a (dyn Fn(&str) -> Result<(), VisitError> + Sync);

/// An upload in progress.
pub trait ObjectUpload: Write + Send {
    /// Writes the remaining data and makes the object durable.
    fn finish(self: Box<Self>) -> Result<(), ObjectStoreError>;
}
