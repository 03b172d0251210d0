//! A directory or bucket prefix that several processes read and write, with whole objects and create-if-absent.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use weir_files::{Readers, Staged, sync_directory};

use super::cloud::CloudBucket;
use crate::address::{AddressKind, OffloadAddress};
use crate::error::AddressError;

/// Maximum number of objects in one listing. A store with more in one folder counts as unavailable.
pub(super) const MAX_LISTED: usize = 200_000;

/// Maximum number of concurrent requests that one operation makes to a cloud store.
pub const CLOUD_REQUESTS: usize = 16;

/// A place for objects that several processes share. Names have the form `folder/name`, and folders can be
/// nested. All methods block.
///
/// An object appears atomically and is durable when the call returns. A request to a cloud store fails after a few
/// seconds, plus time for its size.
pub struct Bucket(Backend);

enum Backend {
    Directory(Directory),
    Cloud(Box<CloudBucket>),
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// The name within its folder.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// When it was written, by the store's clock.
    pub modified: SystemTime,
}

impl Bucket {
    /// The folder in which a crash can leave partly written objects.
    pub const TEMPORARY: &str = "tmp";

    /// Prepares access to `address` without contacting it. `variables` come from [`OffloadAddress::variables`].
    ///
    /// # Errors
    /// Fails if the variables are invalid or incomplete.
    pub fn open(address: &OffloadAddress, variables: &[(String, String)]) -> Result<Self, AddressError> {
        if let AddressKind::Directory(path) = &address.kind {
            return Ok(Self::directory(path.clone()));
        }
        let cloud = CloudBucket::open(address, variables);
        let cloud = cloud.map_err(|reason| AddressError { to: address.to_string(), reason })?;
        Ok(Self(Backend::Cloud(Box::new(cloud))))
    }

    /// Uses an existing directory.
    pub fn directory(path: PathBuf) -> Self {
        Self(Backend::Directory(Directory(path)))
    }

    /// Creates the directory, if this is one and it is missing. No other method does.
    pub fn create_directory(&self) -> io::Result<()> {
        match &self.0 {
            Backend::Directory(Directory(path)) if !path.is_dir() => fs::create_dir(path),
            _ => Ok(()),
        }
    }

    /// Returns whether this is a cloud store, where a listing costs much more than a read.
    pub fn is_cloud(&self) -> bool {
        matches!(self.0, Backend::Cloud(_))
    }

    /// Returns the first `limit` bytes of an object, or `None` if it does not exist.
    pub fn read(&self, name: &str, limit: u64) -> io::Result<Option<Bytes>> {
        match &self.0 {
            Backend::Directory(directory) => directory.read(name, limit),
            Backend::Cloud(cloud) => cloud.read(name, limit),
        }
    }

    /// Creates or replaces an object.
    pub fn put(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.write(name, bytes, true).map(drop)
    }

    /// Creates an object unless it exists, and returns whether it did. If a request is repeated, the object that
    /// exists can be the caller's own.
    pub fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        self.write(name, bytes, false)
    }

    fn write(&self, name: &str, bytes: &[u8], may_replace: bool) -> io::Result<bool> {
        match &self.0 {
            Backend::Directory(directory) => match directory.write(name, bytes, may_replace) {
                // The folder may have been deleted while it was empty.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    directory.write(name, bytes, may_replace)
                }
                written => written,
            },
            Backend::Cloud(cloud) => cloud.write(name, bytes, may_replace),
        }
    }

    /// Deletes an object. A missing object is not an error.
    pub fn delete(&self, name: &str) -> io::Result<()> {
        match &self.0 {
            Backend::Directory(directory) => {
                directory.if_found(fs::remove_file(directory.0.join(name))).map(drop)
            }
            Backend::Cloud(cloud) => cloud.delete(name),
        }
    }

    /// Removes what an empty folder takes up in a directory.
    pub fn delete_empty_folder(&self, folder: &str) {
        if let Backend::Directory(directory) = &self.0 {
            let _not_empty = fs::remove_dir(directory.0.join(folder));
        }
    }

    /// Returns the objects in a folder, in any order.
    pub fn list(&self, folder: &str) -> io::Result<Vec<ListedObject>> {
        let listed = match &self.0 {
            Backend::Directory(directory) => directory.list(folder),
            Backend::Cloud(cloud) => cloud.list(folder),
        }?;
        if listed.len() > MAX_LISTED {
            return Err(io::Error::other(format!("{folder}/ has more than {MAX_LISTED} objects")));
        }
        Ok(listed)
    }

    /// Runs `request` for each item, several at a time in a cloud store, and returns the results in order.
    pub fn each<T: Sync, R: Send>(
        &self,
        items: &[T],
        request: impl Fn(&T) -> io::Result<R> + Sync,
    ) -> io::Result<Vec<R>> {
        let run = &|items: &[T]| items.iter().map(&request).collect::<io::Result<Vec<R>>>();
        if items.len() < 2 || !self.is_cloud() {
            return run(items);
        }
        std::thread::scope(|scope| {
            let parts = items.chunks(items.len().div_ceil(CLOUD_REQUESTS));
            let threads = Vec::from_iter(
                parts.map(|part| std::thread::Builder::new().spawn_scoped(scope, move || run(part))),
            );
            let mut results = Vec::new();
            for thread in threads {
                results.extend(thread?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(results)
        })
    }
}

/// A request never creates the directory itself: if a volume is missing, that is an error and not an empty store.
struct Directory(PathBuf);

impl Directory {
    /// Turns a missing file into `None`, unless the whole directory is missing.
    fn if_found<T>(&self, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Err(_) if self.0.is_dir() => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), "the directory does not exist")),
            Ok(found) => Ok(Some(found)),
        }
    }

    fn read(&self, name: &str, limit: u64) -> io::Result<Option<Bytes>> {
        let Some(file) = self.if_found(File::open(self.0.join(name)))? else { return Ok(None) };
        let mut bytes = Vec::new();
        file.take(limit).read_to_end(&mut bytes)?;
        Ok(Some(bytes.into()))
    }

    fn write(&self, name: &str, bytes: &[u8], may_replace: bool) -> io::Result<bool> {
        let path = self.0.join(name);
        let (folder, temporary_folder) = (path.parent().unwrap_or(&self.0), self.0.join(Bucket::TEMPORARY));
        self.create_folder(folder)?;
        self.create_folder(&temporary_folder)?;
        let mut file = Staged::new(&temporary_folder, Readers::Umask)?;
        file.write_all(bytes)?;
        if may_replace { file.commit(&path).map(|_| true) } else { file.commit_new(&path) }
    }

    fn create_folder(&self, folder: &Path) -> io::Result<()> {
        let parent = folder.parent().filter(|parent| parent.starts_with(&self.0)).unwrap_or(&self.0);
        if parent != self.0 {
            self.create_folder(parent)?;
        }
        match fs::create_dir(folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            created => self.if_found(created).and_then(|_| sync_directory(parent)),
        }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<ListedObject>> {
        let mut listed = Vec::new();
        for file in
            self.if_found(fs::read_dir(self.0.join(folder)))?.into_iter().flatten().take(MAX_LISTED + 1)
        {
            let file = file?;
            // Another process may have deleted it.
            if let (Some(metadata), Ok(name)) =
                (self.if_found(file.metadata())?, file.file_name().into_string())
            {
                listed.push(ListedObject { name, size: metadata.len(), modified: metadata.modified()? });
            }
        }
        Ok(listed)
    }
}
