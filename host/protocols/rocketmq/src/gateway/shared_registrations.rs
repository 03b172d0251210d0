//! Shared filter registrations: a directory through which gateway instances exchange the filters that groups
//! register. A new instance gets the filters that consumers uploaded to the others, and consumers that upload
//! nothing get the same filter on every instance.
//!
//! Each group and topic has one file, which is replaced atomically by a rename. Each instance writes the
//! registrations that it receives and polls for those of the others. It still chooses the active version
//! itself, from what consumers upload. To make instances agree while members of a group upload different
//! versions, a file lists the versions that its own superseded, and is touched for as long as consumers
//! upload it.

use std::collections::HashMap;
use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use weir_files::{Readers, Staged, if_found};
use weir_registry::{digest_of, source_digest};

use crate::group_filters::{GroupFilters, Upload};

/// Interval between scans of the directory.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Minimum interval between touches of a file whose filter consumers still upload, which they do every 30
/// seconds. A version stops superseding older ones once it has not been uploaded for over a minute.
const TOUCH_INTERVAL: Duration = Duration::from_secs(20);

/// Member ID for registrations loaded from the directory. Connection IDs are higher.
const DIRECTORY_MEMBER_ID: u64 = 0;

#[derive(Serialize, Deserialize)]
struct StoredRegistration {
    topic: String,
    group: String,
    class: String,
    /// The uploaded filter, in base64.
    body: String,
    /// See [`GroupFilters::predecessors`].
    #[serde(default)]
    before: Vec<String>,
}

pub(super) struct SharedRegistrations {
    directory: PathBuf,
    /// The last known state of each file, by file name. Locked only briefly.
    files: Mutex<HashMap<String, FileState>>,
}

/// Modification time and size of a file. The file is read again when either changes.
type FileStamp = (SystemTime, u64);

#[derive(Clone)]
struct FileState {
    stamp: FileStamp,
    /// Digest of the class and the body.
    digest: String,
    /// The topic and group, if this instance accepted the registration.
    registered_for: Option<(String, String)>,
}

impl SharedRegistrations {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), files: Mutex::default() }
    }

    /// Writes a consumer's registration to the directory, or touches the file if it is unchanged. Blocks.
    pub(super) fn put(&self, upload: &Upload, filters: &GroupFilters) {
        let Upload { topic, group, class, body, .. } = upload;
        let (name, digest) = (file_name(topic, group), digest(class, body));
        let known =
            self.files.lock().get(&name).filter(|known| known.digest == digest).map(|known| known.stamp);
        if let Some(stamp) = known {
            match self.touch(&name, stamp) {
                Ok(None) => {}
                Ok(Some(touched)) => {
                    if let Some(known) = self.files.lock().get_mut(&name).filter(|known| known.stamp == stamp)
                    {
                        known.stamp = touched;
                    }
                }
                Err(error) => {
                    warn!(topic, group, %error, "cannot touch the shared registration; other instances will not see that the filter \
                     is still in use");
                }
            }
            return;
        }
        let stored = StoredRegistration {
            topic: topic.clone(),
            group: group.clone(),
            class: class.clone(),
            // The other instances need no build, and no compiler.
            body: BASE64_STANDARD.encode(filters.built_from(upload).as_ref().unwrap_or(body)),
            before: filters.predecessors(topic, group),
        };
        match self.write(&name, &stored) {
            Ok(stamp) => {
                let registered_for = Some((stored.topic, stored.group));
                self.files.lock().insert(name, FileState { stamp, digest, registered_for });
            }
            Err(error) => {
                warn!(topic, group, %error, "cannot write the group's filter registration to the shared directory");
            }
        }
    }

    /// Touches a file, unless it was touched recently or another instance has replaced or removed it.
    fn touch(&self, name: &str, known: FileStamp) -> io::Result<Option<FileStamp>> {
        // A time in the future comes from another machine's clock, and counts as due.
        if known.0.elapsed().is_ok_and(|since| since < TOUCH_INTERVAL) {
            return Ok(None);
        }
        // Work on the open file, so that a concurrent replacement is not touched.
        let Some(file) = if_found(fs::File::options().write(true).open(self.directory.join(name)))? else {
            return Ok(None);
        };
        if stamp_of(&file.metadata()?)? != known {
            return Ok(None);
        }
        file.set_modified(SystemTime::now())?;
        stamp_of(&file.metadata()?).map(Some)
    }

    fn write(&self, name: &str, stored: &StoredRegistration) -> io::Result<FileStamp> {
        let path = self.directory.join(name);
        let staged = Staged::beside(&path, &serde_json::to_vec(stored)?, Readers::Owner)?;
        // Not every shared file system can sync a directory, and consumers resend a filter that is lost.
        staged.file().sync_all()?;
        stamp_of(&staged.rename(&path)?.metadata()?)
    }

    /// Synchronises with the directory: registers filters that other instances wrote, unregisters those that
    /// they removed, and deletes the files of filters that were removed here. Blocks.
    pub(super) fn sync(&self, filters: &GroupFilters) {
        // Take the snapshot before listing the directory, so that a concurrently written file does not appear
        // to be removed.
        let known = self.files.lock().clone();
        let mut on_disk = match self.list_files() {
            Ok(on_disk) => on_disk,
            Err(error) => {
                let directory = self.directory.display();
                return warn!(%directory, %error, "cannot read the shared registration directory");
            }
        };
        for (name, known) in &known {
            let is_on_disk = on_disk.contains_key(name);
            let is_registered = known
                .registered_for
                .as_ref()
                .is_none_or(|(topic, group)| filters.has_registration(topic, group));
            if is_on_disk && is_registered {
                if on_disk.get(name) == Some(&known.stamp) {
                    on_disk.remove(name);
                }
                continue;
            }
            self.files.lock().remove(name);
            if is_on_disk {
                on_disk.remove(name);
                if let Err(error) = fs::remove_file(self.directory.join(name)) {
                    warn!(name, %error, "cannot delete the shared registration of a removed filter; other instances will \
                         keep the filter");
                }
            } else if let Some((topic, group)) = &known.registered_for {
                info!(topic, group, "another instance removed a filter");
                filters.unregister(topic, group);
            }
        }
        for (name, stamp) in on_disk {
            let known = self.register(&name, stamp, filters).unwrap_or_else(|reason| {
                warn!(
                    name,
                    reason = reason.to_string(),
                    "cannot load the filter registration of another instance"
                );
                FileState { stamp, digest: String::new(), registered_for: None }
            });
            self.files.lock().insert(name, known);
        }
    }

    fn list_files(&self) -> io::Result<HashMap<String, FileStamp>> {
        let mut on_disk = HashMap::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // Other files are temporary files still being written.
            if !name.ends_with(SUFFIX) {
                continue;
            }
            // The file may just have been removed.
            if let Some(metadata) = if_found(entry.metadata())? {
                on_disk.insert(name, stamp_of(&metadata)?);
            }
        }
        Ok(on_disk)
    }

    fn register(
        &self,
        name: &str,
        stamp: FileStamp,
        filters: &GroupFilters,
    ) -> Result<FileState, Box<dyn Error>> {
        let bytes = fs::read(self.directory.join(name))?;
        let StoredRegistration { topic, group, class, body, before: predecessors } =
            serde_json::from_slice(&bytes)?;
        let body = Bytes::from(BASE64_STANDARD.decode(body)?);
        let digest = digest(&class, &body);
        let from = format!("shared directory {}", self.directory.display());
        let upload = Upload { topic, group, class, body, member: DIRECTORY_MEMBER_ID, from, predecessors };
        filters.register(&upload)?;
        Ok(FileState { stamp, digest, registered_for: Some((upload.topic, upload.group)) })
    }
}

const SUFFIX: &str = ".json";

/// Returns the file name for a group and topic. It is a digest, because their names may be long and contain
/// any character.
fn file_name(topic: &str, group: &str) -> String {
    format!("{}{SUFFIX}", digest_of(format!("{topic}@{group}").as_bytes()))
}

fn digest(class: &str, body: &[u8]) -> String {
    format!("{class} {}", source_digest(body).map_or_else(|| digest_of(body), str::to_owned))
}

fn stamp_of(metadata: &fs::Metadata) -> io::Result<FileStamp> {
    Ok((metadata.modified()?, metadata.len()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tempfile::TempDir;
    use weir_filter::{Bindings, builtins};
    use weir_registry::{Options, Registry};
    use weir_runtime::Limits;

    use super::*;
    use crate::group_filters::UploadOutcome;

    struct Instance {
        shared: SharedRegistrations,
        filters: Arc<GroupFilters>,
        _data_dir: TempDir,
    }

    impl Instance {
        fn with(directory: &TempDir) -> Self {
            let data_dir = tempfile::tempdir().unwrap();
            let options = Options::new(data_dir.path().to_owned(), Limits::default());
            let extensions = Registry::open(options, builtins()).unwrap();
            let filters = GroupFilters::new(
                weir_commit::Committer::in_memory(Arc::new(Bindings::new(extensions))),
                true,
            );
            Self { shared: SharedRegistrations::new(directory.path()), filters, _data_dir: data_dir }
        }

        fn register(&self, group: &str, body: &'static str) {
            assert!(self.try_register(1, group, body));
        }

        /// Uploads a filter as a member of a group, and returns whether it is active.
        fn try_register(&self, member: u64, group: &str, body: &'static str) -> bool {
            let [topic, group, class, from] = ["T", group, "demo.A", "a test"].map(str::to_owned);
            let upload =
                Upload { topic, group, class, body: body.into(), member, from, predecessors: Vec::new() };
            let is_active = matches!(self.filters.register(&upload).unwrap(), UploadOutcome::Active(_));
            if is_active {
                self.shared.put(&upload, &self.filters);
            }
            is_active
        }

        /// Synchronises with the directory and returns whether the group has its own filter.
        fn has(&self, group: &str) -> bool {
            self.shared.sync(&self.filters);
            self.filters.has_registration("T", group)
        }
    }

    #[test]
    fn registrations_and_removals_propagate() {
        let directory = tempfile::tempdir().unwrap();
        let [one, other] = [&directory; 2].map(Instance::with);
        one.register("G", "sql92:n > 1");
        assert!(other.has("G") && one.has("G"));
        other.register("H", "sql92:n > 2");
        assert!(one.has("H") && Instance::with(&directory).has("H"));
        one.filters.unregister("T", "G");
        assert!(!one.has("G"));
        assert!(!other.has("G") && other.has("H"));
        other.register("G", "sql92:n > 1");
        assert!(one.has("G"), "a running consumer registers the filter again");
    }

    #[test]
    fn instances_agree_on_latest_version() {
        let directory = tempfile::tempdir().unwrap();
        let one = Instance::with(&directory);
        assert!(one.try_register(1, "G", "sql92:n > 1") && one.try_register(2, "G", "sql92:n > 2"));
        // This instance starts during a rolling deployment.
        let other = Instance::with(&directory);
        assert!(other.has("G"));
        assert!(!other.try_register(3, "G", "sql92:n > 1"), "the successor was uploaded to another instance");
        assert!(other.try_register(4, "G", "sql92:n > 2"));
    }

    #[test]
    fn file_is_touched_while_consumers_upload_it() {
        let directory = tempfile::tempdir().unwrap();
        let one = Instance::with(&directory);
        one.register("G", "sql92:n > 1");
        let path = directory.path().join(file_name("T", "G"));
        let written = || fs::metadata(&path).unwrap().modified().unwrap();
        let first = written();
        one.register("G", "sql92:n > 1");
        assert_eq!(written(), first, "a recently written file is not touched");
        let long_ago = first - 2 * TOUCH_INTERVAL;
        fs::File::options().write(true).open(&path).unwrap().set_modified(long_ago).unwrap();
        assert!(one.has("G"));
        one.register("G", "sql92:n > 1");
        assert!(written() >= first);
    }

    #[test]
    fn unreadable_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let one = Instance::with(&directory);
        let path = directory.path().join(file_name("T", "G"));
        fs::write(&path, "{").unwrap();
        assert!(!one.has("G") && !one.has("G"));
        assert_eq!(fs::read(&path).unwrap(), b"{", "an unreadable file must not be deleted");
        fs::remove_file(&path).unwrap();
        one.register("G", "sql92:n > 1");
        assert!(Instance::with(&directory).has("G"));
    }
}
