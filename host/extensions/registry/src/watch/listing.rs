//! The artifacts in the plugin directory, each with a stamp that changes when it has to be loaded again.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::operations::files::is_java;
use crate::signatures::bundle_path;

/// The state of an artifact, of the places where it looks for its siblings, and of the signatures of all these.
pub(super) type ArtifactStamp = Vec<Option<FileStamp>>;

/// File metadata that changes with every modification: a write updates the change time, and a replacement
/// changes the inode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

/// Remembers where each artifact looks for its siblings, until its stamp changes.
#[derive(Default)]
pub(super) struct Listing(HashMap<PathBuf, (ArtifactStamp, Vec<PathBuf>)>);

impl Listing {
    /// Lists the artifacts in a directory, except the siblings of others. Links are followed, because a mounted volume
    /// updates its files by swapping an intermediate link.
    pub(super) fn list(&mut self, directory: &Path) -> io::Result<BTreeMap<PathBuf, ArtifactStamp>> {
        let paths =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        let mut known = std::mem::take(&mut self.0);
        // Treat a dangling link or a just-deleted file as absent.
        for path in paths.into_iter().filter(|path| is_artifact(path) && path.is_file()) {
            let unchanged = known.remove(&path).filter(|(stamp, places)| *stamp == stamp_of(&path, places));
            self.0.insert(path.clone(), unchanged.unwrap_or_else(|| examine(&path)));
        }
        let artifacts = self.0.iter().filter(|(path, _)| !self.is_sibling(path));
        Ok(artifacts.map(|(path, (stamp, _))| (path.clone(), stamp.clone())).collect())
    }

    pub(super) fn is_sibling(&self, path: &Path) -> bool {
        self.0.iter().any(|(other, (_, places))| other != path && places.iter().any(|place| place == path))
    }

    /// Returns an artifact and the places where it looks for its siblings.
    pub(super) fn files_of<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        self.0.get(path).into_iter().flat_map(|(_, places)| places).map(PathBuf::as_path).chain([path])
    }
}

/// Finds the places where an artifact looks for its siblings. Each file is stamped before it is read.
fn examine(path: &Path) -> (ArtifactStamp, Vec<PathBuf>) {
    let (mut stamp, mut places) = (stamp_of(path, &[]), Vec::new());
    let is_library = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("so"));
    if let Some(Ok(bytes)) = is_library.then(|| fs::read(path)) {
        let Ok(_) = weir_runtime::siblings::<Infallible>(path, &bytes, |place| {
            stamp.extend(stamp_of(place, &[]));
            places.push(place.to_owned());
            Ok(place.is_file().then(|| fs::read(place).ok()).flatten())
        });
    }
    (stamp, places)
}

fn stamp_of(path: &Path, places: &[PathBuf]) -> ArtifactStamp {
    let files = [path].into_iter().chain(places.iter().map(PathBuf::as_path));
    files.flat_map(|file| [FileStamp::of(file), FileStamp::of(&bundle_path(file))]).collect()
}

/// Returns whether the artifact's own file has been written between two stamps. A link never counts, because a mounted
/// volume replaces all its files when one of them changes.
pub(super) fn was_written(path: &Path, before: Option<&ArtifactStamp>, now: &ArtifactStamp) -> bool {
    let content = |stamp: &ArtifactStamp| stamp.first()?.map(|file| (file.inode, file.modified));
    !path.is_symlink() && before.and_then(content) != content(now)
}

/// Returns whether a path has an artifact name: `*.so`, `*.wasm` or that of Java code, and not hidden. This excludes editor
/// leftovers (`x.so~`, `.x.so.swp`) and temporary names.
pub(crate) fn is_artifact(path: &Path) -> bool {
    let hidden = path.file_name().is_none_or(|name| name.as_encoded_bytes().starts_with(b"."));
    let is = |extension: &OsStr| ["so", "wasm"].iter().any(|one| extension.eq_ignore_ascii_case(one));
    !hidden && (path.extension().is_some_and(is) || is_java(path))
}

impl FileStamp {
    fn of(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        Some(Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.size(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}
