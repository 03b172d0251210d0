//! Artifacts in the store, each named by its SHA-256.

use std::collections::HashSet;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tracing::warn;
use weir_bucket::Bucket;
use weir_registry::{Registry, SharedExtensions};

use crate::contents::is_within;
use crate::error::StateError;

const FOLDER: &str = "artifacts";

/// Age from which an object that nothing names is deleted. A generation that names it may be about to be written,
/// and clocks differ.
const GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// Writes an artifact even if it exists, which restarts its grace period.
pub(crate) fn put(bucket: &Bucket, sha256: &str, bytes: &[u8]) -> Result<(), StateError> {
    let name = format!("{FOLDER}/{sha256}");
    bucket.put(&name, bytes).map_err(StateError::store("write", &name))
}

pub(crate) fn get(bucket: &Bucket, sha256: &str, size: u64) -> Result<Option<Bytes>, StateError> {
    let name = format!("{FOLDER}/{sha256}");
    bucket.read(&name, size).map_err(StateError::store("read", &name))
}

/// Deletes the old artifacts that `shared` does not name, and restores the missing ones that this instance has.
pub(crate) fn clean_up(
    bucket: &Bucket,
    shared: &SharedExtensions,
    local: &Registry,
    now: SystemTime,
) -> Result<(), StateError> {
    let mut missing: HashSet<&str> = shared.artifacts().collect();
    delete_old(bucket, FOLDER, now, |name| missing.remove(name))?;
    for sha256 in missing {
        if let Some(bytes) = local.artifact(sha256) {
            warn!(sha256, "an artifact is missing from the shared state; storing it again");
            put(bucket, sha256, &bytes)?;
        }
    }
    Ok(())
}

/// Deletes the objects in a folder whose grace period is over, unless they are needed.
pub(crate) fn delete_old(
    bucket: &Bucket,
    folder: &str,
    now: SystemTime,
    mut is_needed: impl FnMut(&str) -> bool,
) -> Result<(), StateError> {
    for object in bucket.list(folder).map_err(StateError::store("list", folder))? {
        if !is_needed(&object.name) && !is_within(GRACE_PERIOD, object.modified, now) {
            let name = format!("{folder}/{}", object.name);
            bucket.delete(&name).map_err(StateError::store("delete", &name))?;
        }
    }
    Ok(())
}
