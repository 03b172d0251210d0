//! In-memory object store with fault injection, for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use weir_bucket::{ObjectStoreError, ObjectUpload, OffloadBackend, UploadIdCallback, VisitError};

/// A fault of the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ObjectStoreFault {
    #[default]
    Healthy,
    /// Rejects all uploads.
    Full,
    /// Fails in the middle of an upload.
    FailsMidUpload,
    /// Serves reads but rejects uploads and deletions.
    ReadOnly,
    /// Fails all requests.
    Unreachable,
    /// Acknowledges an upload but stores nothing.
    DropsUploads,
    /// Stores the object without its last bytes.
    Truncates,
    /// Stores the object with one bit flipped.
    Corrupts,
    /// Stores the object but reports a failure.
    StoresButFails,
    /// Blocks all requests until the fault is cleared.
    Hangs,
}

impl ObjectStoreFault {
    /// All faults that make an offload fail.
    pub(crate) const ALL: [Self; 8] = [
        Self::Full,
        Self::FailsMidUpload,
        Self::ReadOnly,
        Self::Unreachable,
        Self::DropsUploads,
        Self::Truncates,
        Self::Corrupts,
        Self::StoresButFails,
    ];
}

/// Returns incompressible bytes.
pub(crate) fn noise(bytes: usize) -> Vec<u8> {
    let mut state = 1_u32;
    std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    })
    .take(bytes)
    .collect()
}

#[derive(Default)]
pub(crate) struct FaultyObjectStore {
    objects: Mutex<BTreeMap<String, Bytes>>,
    /// Uploads that are neither finished nor aborted.
    uploads: Mutex<BTreeSet<String>>,
    fault: Mutex<ObjectStoreFault>,
    /// Name of an object for which reads and deletions fail.
    failing_object: Mutex<String>,
    fault_changed: Condvar,
    /// Name and range of each read so far.
    reads: Mutex<Vec<(String, Range<u64>)>>,
}

fn failed(reason: &str) -> ObjectStoreError {
    ObjectStoreError::Failed(reason.to_owned())
}

impl FaultyObjectStore {
    pub(crate) fn backend(self: &Arc<Self>) -> Arc<dyn OffloadBackend> {
        Arc::clone(self) as _
    }

    pub(crate) fn set(&self, fault: ObjectStoreFault) {
        *self.fault.lock() = fault;
        self.fault_changed.notify_all();
    }

    /// Makes requests fail for one object only. An empty name clears this.
    pub(crate) fn fail_object(&self, name: &str) {
        name.clone_into(&mut self.failing_object.lock());
    }

    fn check(&self, name: &str) -> Result<(), ObjectStoreError> {
        if *self.failing_object.lock() == name {
            Err(failed("injected failure for this object"))
        } else {
            Ok(())
        }
    }

    /// Returns the current fault, blocking while it is `Hangs`.
    fn fault(&self) -> ObjectStoreFault {
        let mut fault = self.fault.lock();
        self.fault_changed.wait_while(&mut fault, |fault| *fault == ObjectStoreFault::Hangs);
        *fault
    }

    fn check_reachable(&self) -> Result<(), ObjectStoreError> {
        if self.fault() == ObjectStoreFault::Unreachable { Err(failed("unreachable")) } else { Ok(()) }
    }

    pub(crate) fn take_reads(&self) -> Vec<(String, Range<u64>)> {
        std::mem::take(&mut self.reads.lock())
    }

    /// Returns the names of all objects and incomplete uploads.
    pub(crate) fn names(&self) -> Vec<String> {
        self.objects.lock().keys().chain(self.uploads.lock().iter()).cloned().collect()
    }

    /// Deletes an object without weir's knowledge.
    pub(crate) fn lose(&self, name: &str) {
        assert!(self.objects.lock().remove(name).is_some(), "{name}");
    }

    /// Corrupts one byte of an object.
    pub(crate) fn damage(&self, name: &str, at: usize) {
        let mut objects = self.objects.lock();
        let object = objects.get_mut(name).unwrap_or_else(|| panic!("{name}"));
        let mut bytes = object.to_vec();
        bytes[at] ^= 1;
        *object = bytes.into();
    }

    /// Copies the content of object `from` over object `to`.
    pub(crate) fn copy_over(&self, from: &str, to: &str) {
        let mut objects = self.objects.lock();
        let content = objects[from].clone();
        objects.insert(to.to_owned(), content);
    }

    /// Adds an object that weir did not write.
    pub(crate) fn insert_object(&self, name: &str) {
        self.objects.lock().insert(name.to_owned(), Bytes::from_static(b"left"));
    }

    /// Adds an incomplete upload that weir does not know about.
    pub(crate) fn insert_incomplete_upload(&self, name: &str) {
        self.uploads.lock().insert(name.to_owned());
    }

    fn object(&self, name: &str) -> Result<Bytes, ObjectStoreError> {
        self.check_reachable()?;
        self.check(name)?;
        self.objects.lock().get(name).cloned().ok_or_else(|| ObjectStoreError::Missing(name.to_owned()))
    }
}

impl OffloadBackend for FaultyObjectStore {
    fn length(&self, name: &str) -> Result<u64, ObjectStoreError> {
        self.object(name).map(|object| object.len() as u64)
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ObjectStoreError> {
        let object = self.object(name)?;
        self.reads.lock().push((name.to_owned(), range.clone()));
        let at = |at: u64| usize::try_from(at).unwrap();
        object
            .get(at(range.start)..at(range.end))
            .map(Bytes::copy_from_slice)
            .ok_or_else(|| failed("too short"))
    }

    fn delete(&self, name: &str) -> Result<(), ObjectStoreError> {
        match self.fault() {
            ObjectStoreFault::ReadOnly => return Err(failed("read-only")),
            ObjectStoreFault::Unreachable => return Err(failed("unreachable")),
            _ => self.check(name)?,
        }
        drop(self.objects.lock().remove(name));
        Ok(())
    }

    fn list(&self, visit: &mut dyn FnMut(&str) -> Result<bool, VisitError>) -> Result<(), VisitError> {
        self.check_reachable()?;
        let names: Vec<String> = self.objects.lock().keys().cloned().collect();
        for name in names {
            if !visit(&name)? {
                break;
            }
        }
        Ok(())
    }

    fn begin_upload<'a>(
        &'a self,
        name: &str,
        _bytes: u64,
        on_upload_id: UploadIdCallback<'a>,
    ) -> Result<Box<dyn ObjectUpload + 'a>, ObjectStoreError> {
        self.check_reachable()?;
        on_upload_id(name).map_err(|error| failed(&error.to_string()))?;
        assert!(self.uploads.lock().insert(name.to_owned()));
        Ok(Box::new(MemoryUpload { store: self, name: name.to_owned(), bytes: Vec::new() }))
    }

    fn abort_upload(&self, name: &str, upload: &str) -> Result<(), ObjectStoreError> {
        assert_eq!(name, upload);
        self.check_reachable()?;
        self.uploads.lock().remove(upload);
        Ok(())
    }

    fn list_incomplete_uploads(
        &self,
        visit: &mut dyn FnMut(&str, &str) -> Result<(), VisitError>,
    ) -> Result<(), VisitError> {
        self.check_reachable()?;
        let uploads = self.uploads.lock().clone();
        uploads.iter().try_for_each(|name| visit(name, name))
    }
}

struct MemoryUpload<'a> {
    store: &'a FaultyObjectStore,
    name: String,
    bytes: Vec<u8>,
}

impl Write for MemoryUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.store.fault() == ObjectStoreFault::FailsMidUpload && !self.bytes.is_empty() {
            return Err(io::Error::other(failed("no space left")));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ObjectUpload for MemoryUpload<'_> {
    fn finish(mut self: Box<Self>) -> Result<(), ObjectStoreError> {
        let fault = self.store.fault();
        let middle = self.bytes.len() / 3;
        match fault {
            ObjectStoreFault::Full | ObjectStoreFault::FailsMidUpload => return Err(failed("no space left")),
            ObjectStoreFault::ReadOnly => return Err(failed("read-only")),
            ObjectStoreFault::Unreachable => return Err(failed("unreachable")),
            ObjectStoreFault::DropsUploads => return Ok(()),
            ObjectStoreFault::Truncates => self.bytes.truncate(self.bytes.len() - 7),
            ObjectStoreFault::Corrupts => self.bytes[middle] ^= 1,
            ObjectStoreFault::Healthy | ObjectStoreFault::StoresButFails | ObjectStoreFault::Hangs => {}
        }
        self.store.uploads.lock().remove(&self.name);
        let bytes = std::mem::take(&mut self.bytes).into();
        self.store.objects.lock().insert(std::mem::take(&mut self.name), bytes);
        if fault == ObjectStoreFault::StoresButFails { Err(failed("timed out")) } else { Ok(()) }
    }
}
