//! The shared libraries that the process holds because a native library needs them.
//!
//! The system loads one library for each name, and weir unloads none. A later library therefore gets the first one of
//! that name, whatever is on disk by then.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tracing::warn;
use xxhash_rust::xxh3::Xxh3;

use super::siblings::{Linkage, PrivateCopy};

/// Dependencies by the name under which the system knows them, and a place where it finds them or looks first.
#[derive(Default)]
pub(super) struct Dependencies(BTreeMap<(PathBuf, PathBuf), Dependency>);

struct Dependency {
    /// The file that was loaded.
    source: PathBuf,
    digest: u128,
    /// The inode and change time when the file was last compared.
    stamp: Option<(u64, i64, i64)>,
    changed_since: Option<SystemTime>,
}

/// Returns the files whose code is mapped into this process.
pub(super) fn mapped_files() -> BTreeSet<String> {
    let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let code = maps.lines().filter(|line| line.split(' ').nth(1).is_some_and(|access| access.contains('x')));
    code.filter_map(|line| Some(line[line.find('/')?..].to_owned())).collect()
}

fn digest_of(path: &Path) -> io::Result<u128> {
    let (mut file, mut hasher, mut buffer) = (File::open(path)?, Xxh3::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.digest128()),
            read => hasher.update(&buffer[..read]),
        }
    }
}

impl Dependencies {
    /// Describes the files that loading `copy` has mapped into a fresh process, other than the library itself. A file that
    /// appears in one of the `places` for siblings would be loaded instead of one with the same name.
    pub(super) fn of(copy: &PrivateCopy, mapped: &[PathBuf], places: &[PathBuf]) -> Self {
        let (library, mut all) = (copy.library().canonicalize().unwrap_or_default(), Self::default());
        let describe = |path: &PathBuf| {
            let soname = Linkage::of(&object::ReadCache::new(File::open(path).ok()?))?.soname;
            let name = soname.or_else(|| path.file_name().map(PathBuf::from))?;
            Some((name, digest_of(path).ok()?, copy.source_of(path).unwrap_or(path).to_owned()))
        };
        for (name, digest, source) in mapped.iter().filter(|path| **path != library).filter_map(describe) {
            for place in places.iter().filter(|place| place.ends_with(&name)).chain([&source]) {
                let dependency =
                    Dependency { source: source.clone(), digest, stamp: None, changed_since: None };
                all.0.insert((name.clone(), place.clone()), dependency);
            }
        }
        all
    }

    pub(super) fn names(&self) -> Vec<PathBuf> {
        self.0.keys().map(|(name, _)| name.clone()).collect()
    }

    /// Returns why a library that needs `needed` would run with other code than a fresh process gives it.
    pub(super) fn conflict(&self, needed: &Self) -> Option<String> {
        needed.0.iter().find_map(|((name, _), new)| {
            let (_, held) = self.0.iter().find(|((other, _), held)| other == name && held.digest != new.digest)?;
            let (name, new_path, held_path) = (name.display(), new.source.display(), held.source.display());
            Some(match held.source == new.source {
                true => format!("the library needs {new_path}, which has changed since weir loaded it; a restart is needed"),
                false => format!(
                    "the library needs {new_path}, but weir holds a different {name} from {held_path}; a restart is needed, \
                     and if other libraries need that one, a new name for one of the two"
                ),
            })
        })
    }

    pub(super) fn add(&mut self, loaded: Self) {
        for (key, dependency) in loaded.0 {
            self.0.entry(key).or_insert(dependency);
        }
    }

    /// Compares each dependency with its file, if that has been touched.
    pub(super) fn compare_with_files(&mut self) {
        for ((_, path), Dependency { digest, stamp, changed_since, .. }) in &mut self.0 {
            let now = fs::metadata(path).ok().map(|it| (it.ino(), it.ctime(), it.ctime_nsec()));
            if std::mem::replace(stamp, now) == now {
                continue;
            }
            if digest_of(path).ok().is_none_or(|found| found == *digest) {
                *changed_since = None;
            } else if changed_since.is_none() {
                *changed_since = Some(SystemTime::now());
                warn!(path = %path.display(), "a dependency of a native library has changed; a restart is needed to use it");
            }
        }
    }

    pub(super) fn changed(&self) -> Vec<(PathBuf, SystemTime)> {
        self.0.iter().filter_map(|((_, path), it)| Some((path.clone(), it.changed_since?))).collect()
    }
}
