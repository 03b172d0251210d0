//! Values that follow their files, such as certificates and keys.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use tracing::info;
use weir_tasks::{Problem, contain, spawn_essential};

/// Interval between two reads of the files. A change takes effect within a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum size of a file. A bundle of all public certificate authorities has a quarter of this.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A file that cannot be used. The reason never quotes its contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {}: {reason}", path.display())]
pub struct FileError {
    /// The configuration key that names the file.
    pub key: &'static str,
    /// The path of the file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub reason: String,
}

/// A file that a configuration key names, with its contents.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyFile {
    pub(crate) key: &'static str,
    path: PathBuf,
    /// The contents.
    pub bytes: Vec<u8>,
}

impl KeyFile {
    /// Reads a file. Returns `None` if `path` is empty, which means that the key is not set.
    ///
    /// # Errors
    /// Fails if the file is unreadable, empty or too large.
    pub fn read(key: &'static str, path: &Path) -> Result<Option<Self>, FileError> {
        if path.as_os_str().is_empty() {
            return Ok(None);
        }
        let mut file = Self { key, path: path.to_owned(), bytes: Vec::new() };
        let read =
            std::fs::File::open(path).and_then(|it| it.take(MAX_FILE_BYTES + 1).read_to_end(&mut file.bytes));
        match read {
            Err(error) => Err(file.error(format!("cannot read the file: {error}"))),
            Ok(0) => Err(file.error("the file is empty")),
            Ok(size) if size as u64 > MAX_FILE_BYTES => Err(file.error("the file is larger than 1 MiB")),
            Ok(_) => Ok(Some(file)),
        }
    }

    /// Decodes the contents as text, in whichever encoding an editor saved them.
    ///
    /// # Errors
    /// Fails if they are not text.
    pub fn text(&self) -> Result<String, FileError> {
        weir_text::decode(&self.bytes).map(String::from).map_err(|error| self.error(error))
    }

    /// Returns an error about this file.
    pub fn error(&self, reason: impl std::fmt::Display) -> FileError {
        FileError { key: self.key, path: self.path.clone(), reason: reason.to_string() }
    }
}

type Parse<T> = Box<dyn Fn(&[Option<KeyFile>]) -> Result<T, FileError> + Send + Sync>;

/// A value that is parsed again when its files change. If the new contents are invalid, as they are halfway
/// through a rotation, the previous value stays in use.
///
/// A thread of its own reads the files, so a slow disk delays no client. It ends after the value is dropped.
pub struct Reloading<T>(Arc<ArcSwap<T>>);

struct Source<T> {
    paths: Vec<(&'static str, PathBuf)>,
    parse: Parse<T>,
    /// The result of the last read, so that each change is parsed and logged once.
    files: Result<Vec<Option<KeyFile>>, FileError>,
    problem: Problem,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Reads and parses the files, each given as its configuration key and path.
    ///
    /// # Errors
    /// Fails if a file is unreadable, or `parse` fails.
    pub fn open<const N: usize>(
        paths: [(&'static str, &Path); N],
        parse: impl Fn([Option<&KeyFile>; N]) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Self, FileError> {
        let paths = Vec::from(paths.map(|(key, path)| (key, path.to_owned())));
        let parse: Parse<T> = Box::new(move |files| parse(std::array::from_fn(|i| files[i].as_ref())));
        let files = read_all(&paths)?;
        let value = Arc::new(ArcSwap::from_pointee(parse(&files)?));
        if let Some(first) = files.iter().flatten().next().cloned() {
            let (mut source, value) = (
                Source { paths, parse, files: Ok(files), problem: Problem::default() },
                Arc::downgrade(&value),
            );
            let follow = move || {
                while let Some(value) = value.upgrade() {
                    source.reload(&value);
                    drop(value);
                    thread::park_timeout(CHECK_INTERVAL);
                }
            };
            spawn_essential("weir-key-files", follow)
                .map_err(|error| first.error(format!("cannot start the thread that follows it: {error}")))?;
        }
        Ok(Self(value))
    }

    /// Returns the current value. Never blocks.
    pub fn get(&self) -> Arc<T> {
        self.0.load_full()
    }
}

impl<T> Source<T> {
    fn reload(&mut self, value: &ArcSwap<T>) {
        let files = read_all(&self.paths);
        if files == self.files {
            return;
        }
        let parsed = files.as_ref().map_err(ToString::to_string).and_then(|files| {
            let parsed = contain("the reload of a key file", || (self.parse)(files))
                .map_err(|panic| panic.to_string())?;
            parsed.map_err(|error| error.to_string())
        });
        // Each change gets its own line in the log.
        self.problem = Problem::default();
        match parsed {
            Ok(parsed) => {
                value.store(Arc::new(parsed));
                let keys: Vec<_> = files.iter().flatten().flatten().map(|file| file.key).collect();
                info!(keys = keys.join(", "), "reloaded changed files");
            }
            Err(error) => self.problem.raise(format!(
                "cannot reload a changed file: {error}; its previous contents stay in use, and weir could not start again \
                 until you restore or correct the file"
            )),
        }
        self.files = files;
    }
}

fn read_all(paths: &[(&'static str, PathBuf)]) -> Result<Vec<Option<KeyFile>>, FileError> {
    paths.iter().map(|(key, path)| KeyFile::read(key, path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_or_missing_file_keeps_the_previous_value() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("number");
        let parse = |files: &[Option<KeyFile>]| {
            let file = files[0].as_ref().unwrap();
            file.text()?.parse::<u32>().map_err(|error| file.error(error))
        };
        let paths = vec![("test.number", path.clone())];
        let (mut source, number) = (
            Source { paths, parse: Box::new(parse), files: Ok(Vec::new()), problem: Problem::default() },
            ArcSwap::from_pointee(1),
        );
        for (contents, expected) in [(Some("2"), 2), (Some("two"), 2), (None, 2), (Some("3"), 3)] {
            contents.map_or_else(|| std::fs::remove_file(&path), |text| std::fs::write(&path, text)).unwrap();
            source.reload(&number);
            assert_eq!(**number.load(), expected, "{contents:?}");
            let is_valid = contents == Some(&*expected.to_string());
            assert_eq!(source.problem.reason().is_some_and(|it| it.contains("test.number")), !is_valid);
        }
    }
}
