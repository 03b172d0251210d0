//! On-disk storage of the registry.
//!
//! ```text
//! artifacts/<sha256>         the artifact, unmodified
//! registrations/<name>.json  one per key: the active and previous versions
//! configs/<name>.json        one per class whose configuration was set through the REST API
//! tables/<digest>.json       one per lookup table: the active and previous versions
//! table-contents/<id>        the rows of one such version
//! files.json                 for each file in the plugin directory, the digest last loaded from it
//! commit.json                a change of several files, until they are written
//! ```
//!
//! Each file is replaced atomically, so a crash leaves either the old or the new one. A change writes one
//! registration, however many exist. `files.json` grows with the plugin directory, which operators fill manually.

pub(crate) mod journal;
mod tables;

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tracing::warn;
use weir_files::{Readers, Staged, if_found, sync_directory};
use weir_types::{ClassName, Key, yielding_chunks};

use crate::checksums::Checksums;
use crate::lookup::record::TableRecord;
use crate::records::Registration;
use crate::schema::ClassConfigs;
use journal::{Journal, Write};

/// Version of this layout. A higher number means that a newer weir wrote the directory.
const FORMAT_VERSION: u32 = 1;

const FILES_JSON: &str = "files.json";

pub(crate) struct RegistryStore {
    artifacts: PathBuf,
    registrations: PathBuf,
    configs: PathBuf,
    directory: PathBuf,
    /// The last commit, unless all of it is known to be written.
    unfinished: Mutex<Option<Journal>>,
}

/// Everything that was on disk at startup.
pub(crate) struct StoredState {
    pub registrations: Vec<Registration>,
    pub configs: ClassConfigs,
    pub files: StoredFiles,
    pub tables: Vec<TableRecord>,
}

/// The digest and class of the artifact in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileRecord {
    pub sha256: String,
    pub class: ClassName,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    value: T,
}

/// A registration. One from before 1.0.0 can have an uploaded configuration, which a crash has left in it.
#[derive(Serialize, Deserialize)]
struct StoredRegistration {
    #[serde(flatten)]
    registration: Registration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
}

#[derive(Serialize, Deserialize)]
struct StoredConfig {
    class: ClassName,
    config: Value,
}

#[derive(Serialize, Deserialize, Default)]
pub(crate) struct StoredFiles {
    /// The artifact last loaded from each path in the plugin directory.
    #[serde(rename = "files")]
    pub loaded: BTreeMap<PathBuf, FileRecord>,
    /// Files that were rejected because of a conflict, so that they need not be loaded to be rejected again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub conflicting: BTreeMap<PathBuf, FileRecord>,
}

/// An artifact in a temporary file, which is deleted on drop.
pub(crate) struct StagedArtifact {
    file: Staged,
    destination: PathBuf,
}

impl RegistryStore {
    /// Opens the directory, creates missing subdirectories and reads the stored state. Deletes partial files
    /// left by a crash, and artifacts that no registration references.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written, or contains data that weir did not write. The
    /// operator must resolve that, because ignoring the data would lose a registration.
    pub(crate) fn open(directory: &Path) -> io::Result<(Self, StoredState)> {
        let store = Self {
            artifacts: directory.join("artifacts"),
            registrations: directory.join("registrations"),
            configs: directory.join("configs"),
            directory: directory.to_owned(),
            unfinished: Mutex::default(),
        };
        for directory in [&store.artifacts, &store.registrations, &store.configs] {
            fs::create_dir_all(directory)?;
        }
        store.recover()?;
        let registrations =
            read_all(&store.registrations)?.into_iter().map(|stored| store.extract_config(stored));
        let registrations = registrations.collect::<io::Result<Vec<_>>>()?;
        let configs: Vec<StoredConfig> = read_all(&store.configs)?;
        let files = if_found(read(&directory.join(FILES_JSON)))?.unwrap_or_default();
        let records = registrations.iter().flat_map(Registration::records);
        let referenced: HashSet<&str> = records.map(|record| record.checksums.sha256.as_str()).collect();
        for entry in fs::read_dir(&store.artifacts)? {
            let entry = entry?;
            if !entry.file_name().to_str().is_some_and(|name| referenced.contains(name)) {
                fs::remove_file(entry.path())?;
            }
        }
        let configs = configs.into_iter().map(|stored| (stored.class, Arc::new(stored.config))).collect();
        let tables = store.open_tables()?;
        Ok((store, StoredState { registrations, configs, files, tables }))
    }

    /// Copies `original` to `directory` for [`open`](Self::open). Small files are copied and artifacts are
    /// symlinked. `original` is only read and may be in use, since each of its files is either complete or
    /// absent.
    ///
    /// # Errors
    /// Fails if `original` cannot be read or `directory` cannot be written. A missing `original` is not an
    /// error: it means that nothing was registered yet.
    pub(crate) fn copy(original: &Path, directory: &Path) -> io::Result<()> {
        let list = |name: &str| -> io::Result<Vec<_>> {
            if_found(fs::read_dir(original.join(name)))?.into_iter().flatten().collect()
        };
        for name in ["registrations", "configs", tables::RECORDS] {
            fs::create_dir_all(directory.join(name))?;
            for entry in list(name)? {
                if entry.path().extension().is_some_and(|extension| extension == "json") {
                    let to = directory.join(name).join(entry.file_name());
                    if_found(fs::copy(entry.path(), to))?;
                }
            }
        }
        for name in [FILES_JSON, journal::FILE_NAME] {
            if_found(fs::copy(original.join(name), directory.join(name)))?;
        }
        for name in ["artifacts", tables::CONTENTS] {
            fs::create_dir_all(directory.join(name))?;
            for entry in list(name)? {
                let to = directory.join(name).join(entry.file_name());
                std::os::unix::fs::symlink(std::path::absolute(entry.path())?, to)?;
            }
        }
        Ok(())
    }

    /// Writes an artifact to a temporary file. This is the slow step, so it runs before the writer lock is
    /// taken.
    pub(crate) fn stage(&self, sha256: &str, bytes: &[u8]) -> io::Result<StagedArtifact> {
        let mut file = Staged::new(&self.artifacts, Readers::Owner)?;
        yielding_chunks(bytes).try_for_each(|chunk| file.write_all(chunk))?;
        file.file().sync_all()?;
        Ok(StagedArtifact { file, destination: self.artifacts.join(sha256) })
    }

    /// Renames a staged artifact into place, replacing an identical file if there is one.
    pub(crate) fn commit_artifact(&self, staged: StagedArtifact) -> io::Result<()> {
        staged.file.commit(&staged.destination).map(drop)
    }

    pub(crate) fn has_artifact(&self, checksums: &Checksums) -> bool {
        fs::metadata(self.artifacts.join(&checksums.sha256)).is_ok_and(|file| file.len() == checksums.size)
    }

    pub(crate) fn artifact(&self, sha256: &str) -> io::Result<Vec<u8>> {
        fs::read(self.artifacts.join(sha256))
    }

    /// Deletes a stored artifact. If that fails, the next startup deletes it.
    pub(crate) fn delete_artifact(&self, sha256: &str) {
        if let Err(error) = fs::remove_file(self.artifacts.join(sha256)) {
            warn!(sha256, %error, "failed to delete the artifact");
        }
    }

    /// Moves a configuration embedded in a registration to its own file.
    fn extract_config(&self, stored: StoredRegistration) -> io::Result<Registration> {
        let StoredRegistration { registration, config } = stored;
        if let Some(config) = config {
            let configure = Write::Configure(registration.key.class.clone(), Some(config));
            self.commit(vec![configure, Write::Register(Box::new(registration.clone()))], None)?;
        }
        Ok(registration)
    }

    /// Reads the configuration that was set through the REST API.
    pub(crate) fn config(&self, class: &ClassName) -> io::Result<Option<Value>> {
        let all: Vec<StoredConfig> = read_all(&self.configs)?;
        Ok(all.into_iter().find(|stored| stored.class == *class).map(|stored| stored.config))
    }

    pub(crate) fn write_files(&self, files: &StoredFiles) -> io::Result<()> {
        self.write(&self.directory.join(FILES_JSON), files)
    }

    fn write<T: Serialize>(&self, path: &Path, value: &T) -> io::Result<()> {
        let json = serde_json::to_vec_pretty(&Versioned { format: FORMAT_VERSION, value })?;
        weir_files::replace(path, &json, Readers::Owner)
    }

    fn registration_path(&self, key: &Key) -> PathBuf {
        self.registrations.join(file_name(&key.class, &format!("{:?}", key.scope)))
    }
}

/// Returns a readable file name that is unique to the class, even on case-insensitive file systems.
fn file_name(class: &ClassName, scope: &str) -> String {
    const READABLE: usize = 80;
    let digest = HEXLOWER.encode(&Sha256::digest(format!("{scope}\n{class}")));
    let readable = class.as_str().get(..READABLE).unwrap_or(class.as_str()).trim_start_matches('.');
    format!("{readable}-{}.json", &digest[..16])
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    let unreadable =
        |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()));
    let bytes = fs::read(path)?;
    let Versioned { format, value } =
        weir_model::json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
    if format != FORMAT_VERSION {
        return Err(unreadable(format!(
            "unsupported format version {format}; this weir reads version {FORMAT_VERSION}"
        )));
    }
    Ok(value)
}

/// Reads all records in a directory in file name order, and deletes temporary files left by a crash.
fn read_all<T: DeserializeOwned>(directory: &Path) -> io::Result<Vec<T>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("json") => paths.push(path),
            Some("tmp") => fs::remove_file(path)?,
            _ => warn!(path = %path.display(), "ignoring an unknown file"),
        }
    }
    paths.sort();
    paths.iter().map(|path| read(path)).collect()
}

fn remove(directory: &Path, path: &Path) -> io::Result<()> {
    if_found(fs::remove_file(path))?.map_or(Ok(()), |()| sync_directory(directory))
}
