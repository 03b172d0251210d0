//! In-memory object store with fault injection, for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::place::{Keeps, Note, Place, PlaceError, Unfinished};
use crate::store::StoreError;

/// A fault of the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Trouble {
    #[default]
    Nothing,
    /// Rejects all uploads.
    Full,
    /// Fails in the middle of an upload.
    HalfWay,
    /// Serves reads but rejects uploads and deletions.
    ReadOnly,
    /// Fails all requests.
    Unreachable,
    /// Acknowledges an upload but stores nothing.
    Forgets,
    /// Stores the object without its last bytes.
    Cuts,
    /// Stores the object with one bit flipped.
    Flips,
    /// Stores the object but reports a failure.
    KeepsAndDenies,
    /// Blocks all requests until the fault is cleared.
    Holds,
}

impl Trouble {
    /// All faults that make an offload fail.
    pub(crate) const ALL: [Self; 8] = [
        Self::Full,
        Self::HalfWay,
        Self::ReadOnly,
        Self::Unreachable,
        Self::Forgets,
        Self::Cuts,
        Self::Flips,
        Self::KeepsAndDenies,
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
pub(crate) struct Troubled {
    objects: Mutex<BTreeMap<String, Bytes>>,
    /// Uploads that are neither finished nor aborted.
    uploads: Mutex<BTreeSet<String>>,
    trouble: Mutex<Trouble>,
    /// Name of an object for which reads and deletions fail.
    refused: Mutex<String>,
    over: Condvar,
    /// Name and range of each read so far.
    reads: Mutex<Vec<(String, Range<u64>)>>,
}

fn failed(why: &str) -> PlaceError {
    PlaceError::Failed(why.to_owned())
}

impl Troubled {
    pub(crate) fn place(self: &Arc<Self>) -> Place {
        Place::on(Box::new(Arc::clone(self)))
    }

    pub(crate) fn set(&self, trouble: Trouble) {
        *self.trouble.lock() = trouble;
        self.over.notify_all();
    }

    /// Makes requests fail for one object only. An empty name clears this.
    pub(crate) fn refuse(&self, name: &str) {
        name.clone_into(&mut self.refused.lock());
    }

    fn check(&self, name: &str) -> Result<(), PlaceError> {
        if *self.refused.lock() == name { Err(failed("injected failure for this object")) } else { Ok(()) }
    }

    /// Returns the current fault, blocking while it is `Hangs`.
    fn trouble(&self) -> Trouble {
        let mut trouble = self.trouble.lock();
        self.over.wait_while(&mut trouble, |trouble| *trouble == Trouble::Holds);
        *trouble
    }

    fn answers(&self) -> Result<(), PlaceError> {
        if self.trouble() == Trouble::Unreachable { Err(failed("unreachable")) } else { Ok(()) }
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
    pub(crate) fn mistake(&self, one: &str, for_another: &str) {
        let mut objects = self.objects.lock();
        let content = objects[one].clone();
        objects.insert(for_another.to_owned(), content);
    }

    /// Adds an object that weir did not write.
    pub(crate) fn plant(&self, name: &str) {
        self.objects.lock().insert(name.to_owned(), Bytes::from_static(b"left"));
    }

    /// Adds an incomplete upload that weir does not know about.
    pub(crate) fn plant_parts(&self, name: &str) {
        self.uploads.lock().insert(name.to_owned());
    }

    fn object(&self, name: &str) -> Result<Bytes, PlaceError> {
        self.answers()?;
        self.check(name)?;
        self.objects.lock().get(name).cloned().ok_or_else(|| PlaceError::Missing(name.to_owned()))
    }
}

impl Keeps for Arc<Troubled> {
    fn length(&self, name: &str) -> Result<u64, PlaceError> {
        self.object(name).map(|object| object.len() as u64)
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, PlaceError> {
        let object = self.object(name)?;
        self.reads.lock().push((name.to_owned(), range.clone()));
        let at = |at: u64| usize::try_from(at).unwrap();
        object
            .get(at(range.start)..at(range.end))
            .map(Bytes::copy_from_slice)
            .ok_or_else(|| failed("too short"))
    }

    fn delete(&self, name: &str) -> Result<(), PlaceError> {
        match self.trouble() {
            Trouble::ReadOnly => return Err(failed("read-only")),
            Trouble::Unreachable => return Err(failed("unreachable")),
            _ => self.check(name)?,
        }
        drop(self.objects.lock().remove(name));
        Ok(())
    }

    fn list(&self, each: &mut dyn FnMut(&str) -> Result<bool, StoreError>) -> Result<(), StoreError> {
        self.answers()?;
        let names: Vec<String> = self.objects.lock().keys().cloned().collect();
        for name in names {
            if !each(&name)? {
                break;
            }
        }
        Ok(())
    }

    fn begin<'a>(
        &'a self,
        name: &str,
        _bytes: u64,
        note: Note<'a>,
    ) -> Result<Box<dyn Unfinished + 'a>, PlaceError> {
        self.answers()?;
        note(name).map_err(|error| failed(&error.to_string()))?;
        assert!(self.uploads.lock().insert(name.to_owned()));
        Ok(Box::new(Writing { store: self, name: name.to_owned(), bytes: Vec::new() }))
    }

    fn give_up(&self, name: &str, upload: &str) -> Result<(), PlaceError> {
        assert_eq!(name, upload);
        self.answers()?;
        self.uploads.lock().remove(upload);
        Ok(())
    }

    fn list_unfinished(
        &self,
        each: &mut dyn FnMut(&str, &str) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.answers()?;
        let uploads = self.uploads.lock().clone();
        uploads.iter().try_for_each(|name| each(name, name))
    }
}

struct Writing<'a> {
    store: &'a Troubled,
    name: String,
    bytes: Vec<u8>,
}

impl Write for Writing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.store.trouble() == Trouble::HalfWay && !self.bytes.is_empty() {
            return Err(io::Error::other(failed("no space left")));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Unfinished for Writing<'_> {
    fn finish(mut self: Box<Self>) -> Result<(), PlaceError> {
        let trouble = self.store.trouble();
        let middle = self.bytes.len() / 3;
        match trouble {
            Trouble::Full | Trouble::HalfWay => return Err(failed("no space left")),
            Trouble::ReadOnly => return Err(failed("read-only")),
            Trouble::Unreachable => return Err(failed("unreachable")),
            Trouble::Forgets => return Ok(()),
            Trouble::Cuts => self.bytes.truncate(self.bytes.len() - 7),
            Trouble::Flips => self.bytes[middle] ^= 1,
            Trouble::Nothing | Trouble::KeepsAndDenies | Trouble::Holds => {}
        }
        self.store.uploads.lock().remove(&self.name);
        let bytes = std::mem::take(&mut self.bytes).into();
        self.store.objects.lock().insert(std::mem::take(&mut self.name), bytes);
        if trouble == Trouble::KeepsAndDenies { Err(failed("timed out")) } else { Ok(()) }
    }
}
