//! File system backend, which stores objects as files in a directory.
//!
//! `object_store` has such a backend too, but a direct implementation is shorter than an adapter. The
//! requirements are atomic file creation, syncing the directory, incremental writes, and blocking ranged
//! reads.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};

use super::place::{Keeps, Note, PlaceError, Unfinished};
use crate::files::read_at;
use crate::store::StoreError;
use crate::traffic::Traffic;

/// Suffix of a file that is still being written.
const PART: &str = ".part";

pub(super) struct Folder {
    path: PathBuf,
    traffic: Arc<Traffic>,
}

impl Folder {
    /// Opens a directory, creating it if necessary. No other process may write to it. Removes partial files
    /// left by a crash.
    pub(super) fn open(path: PathBuf, traffic: Arc<Traffic>) -> io::Result<Self> {
        fs::create_dir_all(&path)?;
        for file in fs::read_dir(&path)? {
            let path = file?.path();
            if path.to_string_lossy().ends_with(PART)
                && let Err(error) = fs::remove_file(&path)
            {
                // A read-only directory is still usable for reads.
                tracing::warn!(path = %path.display(), %error, "cannot remove a partially written object");
            }
        }
        Ok(Self { path, traffic })
    }

    fn file(&self, name: &str) -> Result<File, PlaceError> {
        File::open(self.path.join(name)).map_err(|error| failed(name, &error))
    }
}

fn failed(name: &str, error: &io::Error) -> PlaceError {
    match error.kind() {
        io::ErrorKind::NotFound => PlaceError::Missing(name.to_owned()),
        _ => PlaceError::Failed(error.to_string()),
    }
}

impl Keeps for Folder {
    fn length(&self, name: &str) -> Result<u64, PlaceError> {
        fs::metadata(self.path.join(name)).map(|file| file.len()).map_err(|error| failed(name, &error))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, PlaceError> {
        let length = usize::try_from(range.end - range.start).expect("the range fits into memory");
        let read = read_at(&self.file(name)?, range.start, length);
        read.and_then(|read| Ok(read.ok_or(io::ErrorKind::UnexpectedEof)?))
            .map_err(|error| failed(name, &error))
    }

    fn delete(&self, name: &str) -> Result<(), PlaceError> {
        ["", PART].iter().try_for_each(|end| match fs::remove_file(self.path.join(format!("{name}{end}"))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(name, &error)),
            _ => Ok(()),
        })
    }

    fn list(&self, each: &mut dyn FnMut(&str) -> Result<bool, StoreError>) -> Result<(), StoreError> {
        for file in fs::read_dir(&self.path)? {
            if let Some(name) = file?.file_name().to_str().filter(|name| !name.ends_with(PART))
                && !each(name)?
            {
                return Ok(());
            }
        }
        Ok(())
    }

    fn begin<'a>(
        &'a self,
        name: &str,
        _bytes: u64,
        _note: Note<'a>,
    ) -> Result<Box<dyn Unfinished + 'a>, PlaceError> {
        let (path, part) = (self.path.join(name), self.path.join(format!("{name}{PART}")));
        let file = File::create(&part).map_err(|error| failed(name, &error))?;
        Ok(Box::new(Writing {
            file: BufWriter::new(file),
            part,
            path,
            folder: &self.path,
            traffic: &self.traffic,
            waiting: 0,
            finished: false,
        }))
    }

    fn give_up(&self, _name: &str, _upload: &str) -> Result<(), PlaceError> {
        Ok(())
    }

    fn list_unfinished(
        &self,
        _each: &mut dyn FnMut(&str, &str) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        Ok(())
    }
}

struct Writing<'a> {
    file: BufWriter<File>,
    part: PathBuf,
    path: PathBuf,
    folder: &'a Path,
    traffic: &'a Traffic,
    /// Bytes written since writeback was last requested.
    waiting: usize,
    finished: bool,
}

impl Write for Writing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.waiting += written;
        if self.waiting >= self.traffic.piece_bytes() {
            self.file.flush()?;
            // This starts writeback, so that little is left for the final sync. If it has no effect, that
            // sync only takes longer.
            let _ = fadvise(self.file.get_ref(), 0, None, Advice::DontNeed);
            self.waiting = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Unfinished for Writing<'_> {
    fn finish(mut self: Box<Self>) -> Result<(), PlaceError> {
        let written = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        let named = written.and_then(|()| fs::rename(&self.part, &self.path));
        let synced = named.and_then(|()| File::open(self.folder)?.sync_all());
        synced.map_err(|error| PlaceError::Failed(error.to_string()))?;
        self.finished = true;
        Ok(())
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the file is removed when its object is deleted.
            let _left = fs::remove_file(&self.part);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_appear_atomically() {
        let folder = tempfile::tempdir().unwrap();
        let names = |store: &Folder| {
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
        let store = Folder::open(folder.path().join("a/b"), Arc::default()).unwrap();
        let mut writing = store.begin("one", 7, &|_| Ok(())).unwrap();
        writing.write_all(b"whole").unwrap();
        assert_eq!(names(&store), Vec::<String>::new());
        assert_eq!(store.length("one"), Err(PlaceError::Missing("one".to_owned())));
        writing.finish().unwrap();
        assert_eq!((names(&store), store.length("one")), (vec!["one".to_owned()], Ok(5)));
        assert_eq!(store.read("one", 1..4).unwrap(), "hol");
        assert!(store.read("one", 1..9).is_err());
        drop(store.begin("two", 7, &|_| Ok(())).unwrap());
        fs::write(folder.path().join("a/b/three.part"), "left by a crash").unwrap();
        let store = Folder::open(folder.path().join("a/b"), Arc::default()).unwrap();
        assert_eq!(fs::read_dir(folder.path().join("a/b")).unwrap().count(), 1);
        fs::write(folder.path().join("a/b/one.part"), "could not be removed").unwrap();
        for _ in 0..2 {
            store.delete("one").unwrap();
        }
        assert_eq!(fs::read_dir(folder.path().join("a/b")).unwrap().count(), 0);
        fs::create_dir(folder.path().join("a/b/cannot-be-removed.part")).unwrap();
        let store = Folder::open(folder.path().join("a/b"), Arc::default()).unwrap();
        assert_eq!(names(&store), Vec::<String>::new());
    }
}
