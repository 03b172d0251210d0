//! The libraries that a native library finds through `$ORIGIN`, and the private copies from which all are loaded.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use object::elf::{DT_NEEDED, DT_RPATH, DT_RUNPATH, DT_SONAME, FileHeader64};
use object::read::elf::{Dyn, FileHeader};
use object::{Endianness, ReadRef};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::compiled::ensure_private_directory;

/// A library that another one finds through `$ORIGIN`.
pub struct Sibling {
    /// Where it was found.
    pub path: PathBuf,
    /// Its content.
    pub bytes: Vec<u8>,
}

/// The names in a library's dynamic section.
#[derive(Default)]
pub(super) struct Linkage {
    pub(super) soname: Option<PathBuf>,
    needed: Vec<PathBuf>,
    /// The entries of its run path that start with `$ORIGIN`, without that.
    origins: Vec<PathBuf>,
    /// Whether the run path also holds for its dependencies.
    is_inherited: bool,
}

impl Linkage {
    /// Returns `None` for anything but a 64-bit ELF file with a dynamic section.
    pub(super) fn of<'a>(data: impl ReadRef<'a>) -> Option<Self> {
        let header = FileHeader64::<Endianness>::parse(data).ok()?;
        let endian = header.endian().ok()?;
        let sections = header.sections(endian, data).ok()?;
        let (entries, names) = sections.dynamic(endian, data).ok()??;
        let (names, mut linkage) = (sections.strings(endian, data, names).ok()?, Self::default());
        for entry in entries {
            let text = || entry.string(endian, names).ok().map(|text| Path::new(OsStr::from_bytes(text)));
            match entry.d_tag(endian) {
                DT_SONAME => linkage.soname = Some(text()?.into()),
                DT_NEEDED => linkage.needed.push(text()?.into()),
                tag @ (DT_RPATH | DT_RUNPATH) => {
                    let relative = |path: PathBuf| {
                        ["$ORIGIN", "${ORIGIN}"]
                            .iter()
                            .find_map(|it| Some(path.strip_prefix(it).ok()?.to_owned()))
                    };
                    linkage.origins = std::env::split_paths(text()?).filter_map(relative).collect();
                    linkage.is_inherited = tag == DT_RPATH;
                }
                _ => {}
            }
        }
        Some(linkage)
    }
}

/// Returns the libraries that the one at `path` needs and finds through `$ORIGIN`, and those that they find. `read` is asked
/// for each place where one could be, and returns `None` if it is not there.
///
/// # Errors
/// Fails if `read` does.
pub fn siblings<E>(
    path: &Path,
    bytes: &[u8],
    mut read: impl FnMut(&Path) -> Result<Option<Vec<u8>>, E>,
) -> Result<Vec<Sibling>, E> {
    let (mut found, mut names) = (Vec::new(), HashSet::new());
    let mut open = vec![(path.to_owned(), Linkage::of(bytes), Vec::new())];
    while let Some((path, linkage, inherited)) = open.pop() {
        let (Some(origin), Some(linkage)) = (path.parent(), linkage) else { continue };
        let own = Vec::from_iter(linkage.origins.iter().map(|relative| origin.join(relative)));
        let directories = [own, inherited.clone()].concat();
        let passed_on = if linkage.is_inherited { &directories } else { &inherited };
        for name in linkage.needed.into_iter().filter(|name| name.components().count() == 1) {
            for path in directories.iter().map(|directory| directory.join(&name)) {
                if !names.contains(&name)
                    && let Some(bytes) = read(&path)?
                {
                    names.insert(name.clone());
                    open.push((path.clone(), Linkage::of(&*bytes), passed_on.clone()));
                    found.push(Sibling { path, bytes });
                }
            }
        }
    }
    Ok(found)
}

/// Returns the places in which the search for these siblings has looked.
pub(super) fn places(path: &Path, bytes: &[u8], found: &[Sibling]) -> Vec<PathBuf> {
    let mut places = Vec::new();
    let Ok(_) = siblings::<std::convert::Infallible>(path, bytes, |place| {
        places.push(place.to_owned());
        Ok(found.iter().find(|it| it.path == place).map(|it| it.bytes.clone()))
    });
    places
}

/// Copies of a library and its siblings, in the same places relative to each other. They are deleted on drop, because a
/// loaded library no longer needs its path.
///
/// `dlopen` identifies a library by path and inode and keeps returning the first match, so each copy gets a path that this
/// process has never used. The inode cannot be reused while the library is mapped.
pub(super) struct PrivateCopy {
    root: TempDir,
    /// Where each file was found, and its copy. The library is first.
    files: Vec<(PathBuf, PathBuf)>,
}

/// The deleted files of a [`PrivateCopy`], from which others can be made.
pub(super) struct Originals(Mutex<Vec<(PathBuf, File)>>);

impl PrivateCopy {
    pub(super) fn new<'a>(
        directory: &Path,
        files: impl IntoIterator<Item = (&'a Path, impl Read)>,
    ) -> io::Result<Self> {
        ensure_private_directory(directory)?;
        #[cfg(target_os = "linux")]
        if rustix::fs::statvfs(directory)?.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC) {
            return Err(io::Error::other(
                "its file system is mounted with noexec, so no native library can run from it; mount it without that \
                 option, or move the data directory",
            ));
        }
        let mut copy = Self { root: TempDir::with_prefix_in("library-", directory)?, files: Vec::new() };
        for (path, mut content) in files {
            let place = copy.create_parents(path)?;
            io::copy(&mut content, &mut File::create_new(&place)?)?;
            copy.files.push((path.to_owned(), place));
        }
        Ok(copy)
    }

    /// Creates each directory on the way to the copy of `path`, also one that `..` leaves again.
    fn create_parents(&self, path: &Path) -> io::Result<PathBuf> {
        let mut place = self.root.path().to_owned();
        for part in std::path::absolute(path)?.components() {
            fs::create_dir_all(&place)?;
            match part {
                Component::Normal(name) => place.push(name),
                Component::ParentDir if place != self.root.path() => drop(place.pop()),
                _ => {}
            }
        }
        Ok(place)
    }

    pub(super) fn library(&self) -> &Path {
        &self.files[0].1
    }

    /// Returns where a file was found, if it is one of the copies. `path` has no symbolic link.
    pub(super) fn source_of(&self, path: &Path) -> Option<&Path> {
        let is_it = |copy: &Path| copy.canonicalize().is_ok_and(|copy| copy == path);
        self.files.iter().find(|(_, copy)| is_it(copy)).map(|(source, _)| source.as_path())
    }

    pub(super) fn keep_open(&self) -> io::Result<Originals> {
        let files = self.files.iter().map(|(source, copy)| Ok((source.clone(), File::open(copy)?)));
        Ok(Originals(Mutex::new(files.collect::<io::Result<_>>()?)))
    }
}

impl Originals {
    pub(super) fn copy(&self, directory: &Path) -> io::Result<PrivateCopy> {
        let mut files = self.0.lock();
        files.iter_mut().try_for_each(|(_, file)| file.rewind())?;
        PrivateCopy::new(directory, files.iter().map(|(path, file)| (path.as_path(), file)))
    }
}
