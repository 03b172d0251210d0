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
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tracing::{info, warn};
use weir_extension::digest_of;
use weir_filter::GroupFilters;
use weir_filter::groups::Upload;

/// Interval between scans of the directory.
pub(super) const LOOK: Duration = Duration::from_secs(5);

/// Minimum interval between touches of a file whose filter consumers still upload, which they do every 30
/// seconds. A version stops superseding older ones once it has not been uploaded for over a minute.
const TOUCH: Duration = Duration::from_secs(20);

/// Member ID for registrations loaded from the directory. Connection IDs are higher.
const MEMBER: u64 = 0;

/// A registration as stored in its file.
#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    topic: String,
    group: String,
    class: String,
    /// The uploaded filter, in base64.
    body: String,
    /// See [`GroupFilters::before`].
    #[serde(default)]
    before: Vec<String>,
}

/// The shared registration directory.
pub(super) struct Shared {
    folder: PathBuf,
    /// The last known state of each file, by file name. Locked only briefly.
    files: Mutex<HashMap<String, Known>>,
}

/// Modification time and size of a file. The file is read again when either changes.
type Stamp = (SystemTime, u64);

#[derive(Clone)]
struct Known {
    stamp: Stamp,
    /// Digest of the class and the body.
    digest: String,
    /// The topic and group, if this instance accepted the registration.
    taken: Option<(String, String)>,
}

impl Shared {
    pub(super) fn new(folder: &Path) -> Self {
        Self { folder: folder.to_owned(), files: Mutex::default() }
    }

    /// Writes a consumer's registration to the directory, or touches the file if it is unchanged. Blocks.
    pub(super) fn put(&self, upload: &Upload, filters: &GroupFilters) {
        let Upload { topic, group, class, body, .. } = upload;
        let (name, digest) = (name_of(topic, group), digest(class, body));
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
                     is still in use")
                }
            }
            return;
        }
        let stored = Stored {
            topic: topic.clone(),
            group: group.clone(),
            class: class.clone(),
            body: BASE64_STANDARD.encode(body),
            before: filters.before(topic, group),
        };
        match self.write(&name, &stored) {
            Ok(stamp) => {
                let taken = Some((stored.topic, stored.group));
                self.files.lock().insert(name, Known { stamp, digest, taken });
            }
            Err(error) => {
                warn!(topic, group, %error, "cannot write the group's filter registration to the shared directory")
            }
        }
    }

    /// Touches a file, unless it was touched recently or another instance has replaced or removed it.
    fn touch(&self, name: &str, known: Stamp) -> io::Result<Option<Stamp>> {
        // A time in the future comes from another machine's clock, and counts as due.
        if known.0.elapsed().is_ok_and(|since| since < TOUCH) {
            return Ok(None);
        }
        // Work on the open file, so that a concurrent replacement is not touched.
        let file = match fs::File::options().write(true).open(self.folder.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        if stamp_of(&file.metadata()?)? != known {
            return Ok(None);
        }
        file.set_modified(SystemTime::now())?;
        stamp_of(&file.metadata()?).map(Some)
    }

    fn write(&self, name: &str, stored: &Stored) -> io::Result<Stamp> {
        let mut file = NamedTempFile::new_in(&self.folder)?;
        serde_json::to_writer(&mut file, stored)?;
        file.flush()?;
        file.as_file().sync_all()?;
        let written = file.persist(self.folder.join(name)).map_err(|error| error.error)?;
        stamp_of(&written.metadata()?)
    }

    /// Synchronises with the directory: registers filters that other instances wrote, unregisters those that
    /// they removed, and deletes the files of filters that were removed here. Blocks.
    pub(super) fn look(&self, filters: &GroupFilters) {
        // Take the snapshot before listing the directory, so that a concurrently written file does not appear
        // to be removed.
        let known = self.files.lock().clone();
        let mut there = match self.files_there() {
            Ok(there) => there,
            Err(error) => {
                let directory = self.folder.display();
                return warn!(%directory, %error, "cannot read the shared registration directory");
            }
        };
        for (name, known) in &known {
            let is_there = there.contains_key(name);
            let is_here = known.taken.as_ref().is_none_or(|(topic, group)| filters.has_own(topic, group));
            if is_there && is_here {
                if there.get(name) == Some(&known.stamp) {
                    there.remove(name);
                }
                continue;
            }
            self.files.lock().remove(name);
            if is_there {
                there.remove(name);
                if let Err(error) = fs::remove_file(self.folder.join(name)) {
                    warn!(name, %error, "cannot delete the shared registration of a removed filter; other instances will \
                         keep the filter");
                }
            } else if let Some((topic, group)) = &known.taken {
                info!(topic, group, "another instance removed a filter");
                filters.withdraw(topic, group);
            }
        }
        for (name, stamp) in there {
            let known = self.register(&name, stamp, filters).unwrap_or_else(|reason| {
                warn!(name, reason, "cannot load the filter registration of another instance");
                Known { stamp, digest: String::new(), taken: None }
            });
            self.files.lock().insert(name, known);
        }
    }

    fn files_there(&self) -> io::Result<HashMap<String, Stamp>> {
        let mut there = HashMap::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // Other files are temporary files still being written.
            if !name.ends_with(SUFFIX) {
                continue;
            }
            match entry.metadata().and_then(|metadata| stamp_of(&metadata)) {
                Ok(stamp) => drop(there.insert(name, stamp)),
                // The file was just removed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(there)
    }

    fn register(&self, name: &str, stamp: Stamp, filters: &GroupFilters) -> Result<Known, String> {
        let bytes = fs::read(self.folder.join(name)).map_err(|error| error.to_string())?;
        let stored: Stored = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
        let body = BASE64_STANDARD.decode(&stored.body).map_err(|error| error.to_string())?;
        let Stored { topic, group, class, before, .. } = stored;
        let digest = digest(&class, &body);
        let from = format!("shared directory {}", self.folder.display());
        let upload = Upload { topic, group, class, body: body.into(), member: MEMBER, from, before };
        filters.register(&upload).map_err(|error| error.to_string())?;
        Ok(Known { stamp, digest, taken: Some((upload.topic, upload.group)) })
    }
}

/// Suffix of registration files.
const SUFFIX: &str = ".json";

/// Returns the file name for a group and topic. It is a digest, because their names may be long and contain
/// any character.
fn name_of(topic: &str, group: &str) -> String {
    format!("{}{SUFFIX}", digest_of(format!("{topic}@{group}").as_bytes()))
}

fn digest(class: &str, body: &[u8]) -> String {
    format!("{class} {}", digest_of(body))
}

fn stamp_of(metadata: &fs::Metadata) -> io::Result<Stamp> {
    Ok((metadata.modified()?, metadata.len()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tempfile::TempDir;
    use weir_extension::{Extensions, Limits, Options};
    use weir_filter::groups::Taken;
    use weir_filter::{Bindings, builtins};

    use super::*;

    struct Instance {
        shared: Shared,
        filters: Arc<GroupFilters>,
        _own: TempDir,
    }

    impl Instance {
        fn with(folder: &TempDir) -> Self {
            let own = tempfile::tempdir().unwrap();
            let options = Options::new(own.path().to_owned(), Limits::default());
            let extensions = Extensions::open(options, builtins()).unwrap();
            let filters = GroupFilters::new(Arc::new(Bindings::new(extensions)), true);
            Self { shared: Shared::new(folder.path()), filters, _own: own }
        }

        fn registers(&self, group: &str, body: &'static str) {
            assert!(self.sends(1, group, body));
        }

        /// Uploads a filter as a member of a group, and returns whether it is active.
        fn sends(&self, member: u64, group: &str, body: &'static str) -> bool {
            let [topic, group, class, from] = ["T", group, "demo.A", "a test"].map(str::to_owned);
            let upload = Upload { topic, group, class, body: body.into(), member, from, before: Vec::new() };
            let is_in_force = matches!(self.filters.register(&upload).unwrap(), Taken::InForce(_));
            if is_in_force {
                self.shared.put(&upload, &self.filters);
            }
            is_in_force
        }

        /// Synchronises with the directory and returns whether the group has its own filter.
        fn has(&self, group: &str) -> bool {
            self.shared.look(&self.filters);
            self.filters.has_own("T", group)
        }
    }

    #[test]
    fn registrations_and_removals_propagate() {
        let folder = tempfile::tempdir().unwrap();
        let [one, other] = [&folder; 2].map(Instance::with);
        one.registers("G", "sql92:n > 1");
        assert!(other.has("G") && one.has("G"));
        other.registers("H", "sql92:n > 2");
        assert!(one.has("H") && Instance::with(&folder).has("H"));
        one.filters.withdraw("T", "G");
        assert!(!one.has("G"));
        assert!(!other.has("G") && other.has("H"));
        other.registers("G", "sql92:n > 1");
        assert!(one.has("G"), "a running consumer registers the filter again");
    }

    #[test]
    fn instances_agree_on_latest_version() {
        let folder = tempfile::tempdir().unwrap();
        let one = Instance::with(&folder);
        assert!(one.sends(1, "G", "sql92:n > 1") && one.sends(2, "G", "sql92:n > 2"));
        // This instance starts during a rolling deployment.
        let other = Instance::with(&folder);
        assert!(other.has("G"));
        assert!(!other.sends(3, "G", "sql92:n > 1"), "the successor was uploaded to another instance");
        assert!(other.sends(4, "G", "sql92:n > 2"));
    }

    #[test]
    fn file_is_touched_while_consumers_upload_it() {
        let folder = tempfile::tempdir().unwrap();
        let one = Instance::with(&folder);
        one.registers("G", "sql92:n > 1");
        let path = folder.path().join(name_of("T", "G"));
        let written = || fs::metadata(&path).unwrap().modified().unwrap();
        let first = written();
        one.registers("G", "sql92:n > 1");
        assert_eq!(written(), first, "a recently written file is not touched");
        let long_ago = first - 2 * TOUCH;
        fs::File::options().write(true).open(&path).unwrap().set_modified(long_ago).unwrap();
        assert!(one.has("G"));
        one.registers("G", "sql92:n > 1");
        assert!(written() >= first);
    }

    #[test]
    fn unreadable_file_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let one = Instance::with(&folder);
        let path = folder.path().join(name_of("T", "G"));
        fs::write(&path, "{").unwrap();
        assert!(!one.has("G") && !one.has("G"));
        assert_eq!(fs::read(&path).unwrap(), b"{", "an unreadable file must not be deleted");
        fs::remove_file(&path).unwrap();
        one.registers("G", "sql92:n > 1");
        assert!(Instance::with(&folder).has("G"));
    }
}
