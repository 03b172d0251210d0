//! Adoption of the objects that an instance has kept in files while it had no shared state. All functions block.
//!
//! They have the layout of the store, so they are copied, and the store's own objects win. The files stay. What belongs
//! into a generation, such as the bindings, is added when the [replica](crate::replica) joins.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use tracing::info;
use weir_bucket::Bucket;
use weir_files::if_found;
use weir_model::timestamp;

use crate::error::StateError;
use crate::forget::FENCE;
use crate::{answered, disk, facts, property_log, roles};

/// Exists in the directory `state` once the store has had its objects.
const ADOPTED: &str = "adopted";

const ROCKETMQ: &str = "rocketmq";

/// Names the owner of a deployment's messages in RocketMQ's retry queue.
const DEPLOYMENT: &str = "rocketmq/deployment";

/// The start of the names that give each RocketMQ broker its port.
const PORTS: &str = "rocketmq/port-";

/// The starts of the marks which say that clients know those ports: for all instances, and for this one.
const ROUTES: [&str; 2] = ["rocketmq/routes-", "rocketmq/own-routes-"];

/// The starts of the audit log's objects. Its spool is filed anyway.
const AUDIT: [&str; 5] = [MONTHS, HISTORIES, "checkpoints/", "rollback-notes/", "pending-records/"];
const MONTHS: &str = "audit-";
const HISTORIES: &str = "binding-history/";

/// Where an instance keeps files.
#[derive(Clone, Debug)]
pub struct Directories {
    /// Its name, its last generation, and its copies of records.
    pub state: PathBuf,
    /// The audit log and the histories, from the time without shared state.
    pub audit: PathBuf,
    /// The directory of the former key `gateway.registrations`.
    pub registrations: Option<PathBuf>,
}

/// Files by the names of their objects.
type Files = BTreeMap<String, PathBuf>;

impl Directories {
    /// Makes an instance join again if it has made changes without shared state since it last followed one. Only then does its
    /// own audit log get records, whose names begin with their time.
    pub(crate) fn forget_abandoned_state(&self) -> io::Result<()> {
        let Some(followed) = disk::last_followed(&self.state)? else { return Ok(()) };
        let mut files = Files::new();
        for entry in if_found(fs::read_dir(&self.audit))?.into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(MONTHS) {
                add_files(&entry.path(), "", &mut files)?;
            }
        }
        let newest = files.keys().filter_map(|name| name.split_once('-')?.0.parse().ok()).max();
        if newest > Some(timestamp(followed)) {
            if_found(fs::remove_file(self.state.join(ADOPTED)))?;
            disk::forget_state(&self.state)?;
        }
        Ok(())
    }

    /// Gives the store the objects that it lacks, unless this instance has done so and has used the store since.
    /// It can be repeated after a failure.
    pub(crate) fn adopt(&self, store: &Bucket) -> io::Result<()> {
        self.forget_abandoned_state()?;
        let (has_joined, marker) = (disk::has_joined(&self.state)?, self.state.join(ADOPTED));
        let mut files = Files::new();
        if !(has_joined && marker.try_exists()?) {
            add_files(&self.audit, "", &mut files)?;
            files.retain(|name, _| AUDIT.iter().any(|start| name.starts_with(start)));
        }
        // Afterwards these are copies, which the store may have deleted since.
        if !has_joined {
            let folders = [facts::FOLDER, answered::FOLDER, property_log::FOLDER, ROCKETMQ];
            for folder in folders.into_iter().chain(roles::FOLDERS) {
                add_files(&self.state.join(folder), &format!("{folder}/"), &mut files)?;
            }
            files.retain(|name, _| !name.contains(FENCE));
        }
        if let Some(file) = self.registrations.as_ref().map(|directory| directory.join(DEPLOYMENT))
            && file.try_exists()?
        {
            files.insert(DEPLOYMENT.to_owned(), file);
        }
        drop_conflicts(store, &mut files)?;
        files.retain(|name, _| !name.starts_with(ROUTES[1]));
        let created = store.each(&Vec::from_iter(&files), |(name, file)| {
            // A running instance may just have deleted it.
            let Some(content) = if_found(fs::read(file))? else { return Ok(false) };
            Ok(store.create(name, &content).map_err(StateError::store("write", name))?)
        })?;
        let objects = created.into_iter().filter(|is_new| *is_new).count();
        if objects > 0 {
            info!(objects, "the shared state has adopted the records in storage.data");
        }
        if self.state.is_dir() && !marker.try_exists()? {
            fs::write(marker, "").map_err(StateError::Disk)?;
        }
        Ok(())
    }
}

fn add_files(directory: &Path, prefix: &str, files: &mut Files) -> io::Result<()> {
    let unreadable = |error| io::Error::other(format!("cannot read {}: {error}", directory.display()));
    for entry in if_found(fs::read_dir(directory)).map_err(unreadable)?.into_iter().flatten() {
        let entry = entry.map_err(unreadable)?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type().map_err(unreadable)?.is_dir() {
            add_files(&entry.path(), &format!("{name}/"), files)?;
        } else {
            files.insert(name, entry.path());
        }
    }
    Ok(())
}

/// Returns the start that an object's name shares with the others of its numbered sequence.
fn sequence_of(name: &str) -> Option<&str> {
    match name.rfind('/') {
        Some(end) if name.starts_with(HISTORIES) => Some(&name[..=end]),
        _ => name.starts_with(PORTS).then_some(PORTS),
    }
}

/// Leaves out each sequence of which the store has another version, because a mixture of the two would be neither.
fn drop_conflicts(store: &Bucket, files: &mut Files) -> io::Result<()> {
    let numbered = Vec::from_iter(files.iter().filter(|(name, _)| sequence_of(name).is_some()));
    let conflicts = store.each(&numbered, |(name, file)| {
        let own = fs::read(file)?;
        let stored = store.read(name, own.len() as u64 + 1).map_err(StateError::store("read", name))?;
        Ok(sequence_of(name).filter(|_| stored.is_some_and(|stored| stored != own)).map(str::to_owned))
    })?;
    for sequence in conflicts.into_iter().flatten() {
        files.retain(|name, _| !name.starts_with(&sequence));
        if sequence == PORTS {
            // This instance's clients know other ports, so it must refuse their requests until they have new routes.
            let marks = files.extract_if(.., |name, _| ROUTES.iter().any(|start| name.starts_with(start)));
            for (_, file) in marks {
                fs::remove_file(file).map_err(StateError::Disk)?;
            }
        }
    }
    Ok(())
}
