//! The cache of components that are snapshots of an interpreter.
//!
//! componentize-py and componentize-qjs let the interpreter read the real clock and random numbers, and have no
//! option to fix either, so no two snapshots are equal. A build therefore reuses the snapshot of the same inputs.
//! It also appends their digest, by which a server recognizes a rolled-back version that another machine has built again.

use std::collections::HashMap;
use std::fs::{self, File};
use std::hash::{Hash as _, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use crate::{Build, Error, WIT, files};

/// Number of snapshots that are kept for each project name.
const MAX_SNAPSHOTS: usize = 8;

/// The start of the custom section in which the registry expects the digest of a component's source.
const SOURCE_SECTION: &[u8] = b"\0\x4c\x0bweir-source";

#[derive(Default)]
struct Sha256Hasher(Sha256);

impl Hasher for Sha256Hasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.clone().finalize().iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
    }
}

/// A fingerprint of everything that a snapshot is made from. It depends on no absolute path and no file time.
#[derive(Default)]
pub(crate) struct Inputs {
    hasher: Sha256Hasher,
    /// The canonical directories that were added, with their positions. Links can form a cycle.
    directories: HashMap<PathBuf, usize>,
}

impl Inputs {
    /// Starts with the contract, the SDK and the versions of the tools.
    pub(crate) fn new(build: &Build<'_>, tool_versions: &str) -> Self {
        let mut inputs = Self::default();
        (WIT, build.manifest.kind.name(), tool_versions).hash(&mut inputs.hasher);
        inputs.add(&build.sdk, &|_| false);
        inputs
    }

    /// Adds a file, or a directory without the entries that `skip` selects. It follows links, as compilers do.
    pub(crate) fn add(&mut self, path: &Path, skip: &dyn Fn(&Path) -> bool) {
        // A compiler could not read it either, and fails only if it needs it.
        if let Err(error) = self.try_add(path, skip) {
            error.kind().hash(&mut self.hasher);
        }
    }

    /// Returns a SHA-256 in hex.
    pub(crate) fn fingerprint(&self) -> String {
        HEXLOWER.encode(&self.hasher.0.clone().finalize())
    }

    fn try_add(&mut self, path: &Path, skip: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        let kind = fs::metadata(path)?.file_type();
        kind.is_file().hash(&mut self.hasher);
        if kind.is_file() {
            fs::read(path)?.hash(&mut self.hasher);
        } else if kind.is_dir() {
            let count = self.directories.len();
            let position = *self.directories.entry(path.canonicalize()?).or_insert(count);
            position.hash(&mut self.hasher);
            if position < count {
                return Ok(());
            }
            let mut entries = list(path)?;
            entries.retain(|entry| !skip(entry));
            entries.sort();
            entries.len().hash(&mut self.hasher);
            for entry in entries {
                entry.file_name().hash(&mut self.hasher);
                self.add(&entry, skip);
            }
        }
        Ok(())
    }
}

/// Returns the path of the component for these inputs. Unless it is cached, `compile` must write it to that path.
pub(crate) fn reuse_or_compile(
    build: &Build<'_>,
    inputs: &Inputs,
    compile: impl FnOnce(&Path) -> Result<(), Error>,
) -> Result<PathBuf, Error> {
    let dir = build.tools.join("snapshots").join(&build.manifest.name);
    let _lock = build.lock(&dir.with_extension("lock"))?;
    let cached = dir.join(inputs.fingerprint() + ".wasm");
    let output = build.scratch.join("component.wasm");
    if cached.exists() {
        build.step("Reusing the component of an earlier build, whose sources were the same");
        files::write(&output, &files::read(&cached)?)?;
        let mark_used = |file: File| file.set_modified(SystemTime::now());
        File::open(&cached).and_then(mark_used).map_err(Error::io("write", &cached))?;
    } else {
        compile(&output)?;
        let component = [&files::read(&output)?, SOURCE_SECTION, inputs.fingerprint().as_bytes()].concat();
        files::write(&output, &component)?;
        files::replace(&cached, &component)?;
        evict(&dir).map_err(Error::io("clean", &dir))?;
    }
    Ok(output)
}

/// Removes the snapshots that were used least recently.
fn evict(dir: &Path) -> io::Result<()> {
    let with_time = |path: PathBuf| Ok((path.metadata()?.modified()?, path));
    let mut snapshots = list(dir)?.into_iter().map(with_time).collect::<io::Result<Vec<_>>>()?;
    snapshots.sort();
    snapshots.iter().rev().skip(MAX_SNAPSHOTS).try_for_each(|(_, path)| fs::remove_file(path))
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}
