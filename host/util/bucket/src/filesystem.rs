//! File system backend, which stores objects as files in a directory.
//!
//! `object_store` has such a backend too, but a direct implementation is shorter than an adapter. The
//! requirements are atomic file creation, syncing the directory, incremental writes, and blocking ranged
//! reads.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};
use weir_files::{Staged, if_found};

use super::backend::{ObjectUpload, OffloadBackend, UploadIdCallback};
use crate::error::{ObjectStoreError, VisitError};
use crate::io_throttle::IoThrottle;
use crate::read_at::read_at;

/// Suffix of a file that is still being written.
const PARTIAL_SUFFIX: &str = ".part";

pub(super) struct FileSystemBackend {
    path: PathBuf,
    throttle: Arc<IoThrottle>,
}

impl FileSystemBackend {
    /// Opens a directory, creating it if necessary. No other process may write to it. Removes partial files
    /// left by a crash.
    pub(super) fn open(path: PathBuf, throttle: Arc<IoThrottle>) -> io::Result<Self> {
        fs::create_dir_all(&path)?;
        for file in fs::read_dir(&path)? {
            let path = file?.path();
            if path.to_string_lossy().ends_with(PARTIAL_SUFFIX)
                && let Err(error) = fs::remove_file(&path)
            {
                // A read-only directory is still usable for reads.
                tracing::warn!(path = %path.display(), %error, "cannot remove a partially written object");
            }
        }
        Ok(Self { path, throttle })
    }
}

fn backend_error(name: &str, error: &io::Error) -> ObjectStoreError {
    match error.kind() {
        io::ErrorKind::NotFound => ObjectStoreError::Missing(name.to_owned()),
        _ => ObjectStoreError::Failed(error.to_string()),
    }
}

impl OffloadBackend for FileSystemBackend {
    fn length(&self, name: &str) -> Result<u64, ObjectStoreError> {
        fs::metadata(self.path.join(name)).map(|file| file.len()).map_err(|error| backend_error(name, &error))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, ObjectStoreError> {
        let length = usize::try_from(range.end - range.start).expect("the range fits into memory");
        let read = File::open(self.path.join(name)).and_then(|file| read_at(&file, range.start, length));
        read.and_then(|read| Ok(read.ok_or(io::ErrorKind::UnexpectedEof)?))
            .map_err(|error| backend_error(name, &error))
    }

    fn delete(&self, name: &str) -> Result<(), ObjectStoreError> {
        ["", PARTIAL_SUFFIX].iter().try_for_each(|end| {
            let removed = if_found(fs::remove_file(self.path.join(format!("{name}{end}"))));
            removed.map(drop).map_err(|error| backend_error(name, &error))
        })
    }

    fn list(&self, visit: &mut dyn FnMut(&str) -> Result<bool, VisitError>) -> Result<(), VisitError> {
        for file in fs::read_dir(&self.path)? {
            if let Some(name) = file?.file_name().to_str().filter(|name| !name.ends_with(PARTIAL_SUFFIX))
                && !visit(name)?
            {
                return Ok(());
            }
        }
        Ok(())
    }

    fn begin_upload<'a>(
        &'a self,
        name: &str,
        _bytes: u64,
        _on_upload_id: UploadIdCallback<'a>,
    ) -> Result<Box<dyn ObjectUpload + 'a>, ObjectStoreError> {
        let (path, partial_path) = (self.path.join(name), self.path.join(format!("{name}{PARTIAL_SUFFIX}")));
        // If a partial file cannot be removed, that happens when its object is deleted.
        let file = Staged::at(&partial_path).map_err(|error| backend_error(name, &error))?;
        Ok(Box::new(FileUpload {
            file: BufWriter::new(file),
            path,
            throttle: &self.throttle,
            dirty_bytes: 0,
        }))
    }
}

struct FileUpload<'a> {
    file: BufWriter<Staged>,
    path: PathBuf,
    throttle: &'a IoThrottle,
    /// Bytes written since writeback was last requested.
    dirty_bytes: usize,
}

impl Write for FileUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.dirty_bytes += written;
        if self.dirty_bytes >= self.throttle.step_bytes() {
            self.file.flush()?;
            // This starts writeback, so that little is left for the final sync. If it has no effect, that
            // sync only takes longer.
            let _ = fadvise(self.file.get_ref().file(), 0, None, Advice::DontNeed);
            self.dirty_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl ObjectUpload for FileUpload<'_> {
    fn finish(self: Box<Self>) -> Result<(), ObjectStoreError> {
        let committed =
            self.file.into_inner().map_err(io::Error::from).and_then(|file| file.commit(&self.path));
        committed.map(drop).map_err(|error| ObjectStoreError::Failed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_appear_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let names = |store: &FileSystemBackend| {
            let mut names = Vec::new();
            store
                .list(&mut |name| {
                    Ok({
                        names.push(name.to_owned());
                        true
                    })
                })
                .unwrap();
            names
        };
        let store = FileSystemBackend::open(dir.path().join("a/b"), Arc::default()).unwrap();
        let mut upload = store.begin_upload("one", 7, &|_| Ok(())).unwrap();
        upload.write_all(b"whole").unwrap();
        assert_eq!(names(&store), Vec::<String>::new());
        assert_eq!(store.length("one"), Err(ObjectStoreError::Missing("one".to_owned())));
        upload.finish().unwrap();
        assert_eq!((names(&store), store.length("one")), (vec!["one".to_owned()], Ok(5)));
        assert_eq!(store.read("one", 1..4).unwrap(), "hol");
        assert!(store.read("one", 1..9).is_err());
        drop(store.begin_upload("two", 7, &|_| Ok(())).unwrap());
        fs::write(dir.path().join("a/b/three.part"), "left by a crash").unwrap();
        let store = FileSystemBackend::open(dir.path().join("a/b"), Arc::default()).unwrap();
        assert_eq!(fs::read_dir(dir.path().join("a/b")).unwrap().count(), 1);
        fs::write(dir.path().join("a/b/one.part"), "could not be removed").unwrap();
        for _ in 0..2 {
            store.delete("one").unwrap();
        }
        assert_eq!(fs::read_dir(dir.path().join("a/b")).unwrap().count(), 0);
        fs::create_dir(dir.path().join("a/b/cannot-be-removed.part")).unwrap();
        let store = FileSystemBackend::open(dir.path().join("a/b"), Arc::default()).unwrap();
        assert_eq!(names(&store), Vec::<String>::new());
    }
}
