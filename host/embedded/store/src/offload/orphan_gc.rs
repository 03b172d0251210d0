//! Deletion of objects that no ledger needs: pending deletions, and orphans that only the object store knows
//! about.
//!
//! The rows are authoritative only for objects that are not being uploaded, so that is always checked before
//! the rows are read.

use std::collections::BTreeMap;
use std::ops::Bound;

use weir_bucket::{ObjectStoreError, OffloadBackend};

use super::Offload;
use crate::engine::Durability;
use crate::entries::TopicId;
use crate::error::StoreError;
use crate::faults::OffloadStep;
use crate::layout::{self, LocalCopy, ObjectId, ObjectRow};
use crate::remote::{Objects, attempts};

/// Number of rows read per page.
const PAGE_SIZE: usize = 1000;

/// Maximum number of names in each list of a report.
const MAX_REPORTED_NAMES: usize = 100;

/// Result of an orphan sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SweepReport {
    /// Number of objects listed.
    pub objects: u64,
    /// Number of untracked objects and incomplete uploads that were deleted.
    pub orphans: u64,
    /// Names of the first 100 orphans.
    pub names: Vec<String>,
    /// Names of the first 100 untracked objects that were not written from this data directory. These are not
    /// deleted.
    pub foreign: Vec<String>,
    /// Ledgers whose object is missing but that still have a local copy, which is retained until they are
    /// offloaded again.
    pub to_offload_again: Vec<(TopicId, u64)>,
    /// Ledgers that are lost: their object is missing and they have no local copy.
    pub lost: Vec<(TopicId, u64)>,
}

impl SweepReport {
    fn add_orphan(&mut self, name: &str) {
        self.orphans += 1;
        if self.names.len() < MAX_REPORTED_NAMES {
            self.names.push(name.to_owned());
        }
    }
}

/// Tracks whether a reachable object store has failed for individual objects.
#[derive(Default)]
struct ObjectFailures(bool);

impl ObjectFailures {
    /// Handles the failure of one object, logging only the first. Returns the error if the object store is
    /// unreachable.
    fn skip(
        &mut self,
        backend: &dyn OffloadBackend,
        name: &str,
        error: ObjectStoreError,
    ) -> Result<(), ObjectStoreError> {
        if !backend.is_reachable() {
            return Err(error);
        }
        if !std::mem::replace(&mut self.0, true) {
            tracing::warn!(object = name, %error, "object store request failed for one object; continuing with the others");
        }
        Ok(())
    }
}

impl Objects {
    fn is_uploading(&self, object: ObjectId) -> bool {
        self.uploading.lock().contains(&object)
    }
}

impl Offload {
    /// Deletes the objects that are marked for deletion, which come from deleted ledgers and from failed or
    /// interrupted offloads. Calls `should_continue` before each object, and returns the number deleted. An
    /// object that cannot be deleted is left for the next call and does not block the others. So is one that is
    /// inherited and not [claimed](Self::claim).
    ///
    /// # Errors
    /// Fails if the object store or the disk fails. The next call deletes the remaining objects.
    pub fn delete_pending(&self, should_continue: &dyn Fn() -> bool) -> Result<u64, StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let (mut deleted, mut after, mut failures) = (0, Bound::Unbounded, ObjectFailures::default());
        loop {
            let page = disk.read(|engine| {
                let from = after.map(layout::object_key);
                let rows = engine.pending_deletions.range((from, Bound::Unbounded)).take(PAGE_SIZE);
                rows.map(|row| layout::decode_object_key(&row.key()?)).collect::<Result<Vec<_>, _>>()
            })?;
            let Some(last) = page.last().copied() else { return Ok(deleted) };
            after = Bound::Excluded(last);
            for object in page {
                if !should_continue() {
                    return Ok(deleted);
                }
                if objects.is_uploading(object) || !objects.ownership.may_delete(disk, object)? {
                    continue;
                }
                let Some(upload) = self.pending_deletion(object)? else { continue };
                let (backend, name) = (objects.reader.backend(), object.to_string());
                let aborted = if upload.is_empty() { Ok(()) } else { backend.abort_upload(&name, &upload) };
                if let Err(error) = aborted.and_then(|()| backend.delete(&name)) {
                    failures.skip(backend, &name, error)?;
                    continue;
                }
                disk.offload_fault_point(OffloadStep::Deleted)?;
                // No sync is needed: after a crash the object is deleted again, which is harmless.
                disk.commit(Durability::Process, |engine, batch| {
                    batch.remove(&engine.pending_deletions, layout::object_key(object));
                    Ok(())
                })?;
                deleted += 1;
            }
        }
    }

    /// Returns `Some` if the object is marked for deletion. The value is its upload ID if the upload may be
    /// incomplete, and empty otherwise.
    fn pending_deletion(&self, object: ObjectId) -> Result<Option<String>, StoreError> {
        let upload =
            self.log.disk.read(|engine| Ok(engine.pending_deletions.get(layout::object_key(object))?))?;
        let text = |upload: fjall::UserValue| String::from_utf8(upload.to_vec());
        let upload = upload.map(text).transpose();
        upload.map_err(|_not_utf8| StoreError::damaged("an upload ID is not valid UTF-8"))
    }

    /// Lists all of this store's objects and compares them with the rows. Deletes untracked objects that were
    /// written from this data directory (an object store can complete a request after reporting a failure),
    /// and finds ledgers whose object is missing. A failure for an individual object is left for the next
    /// call.
    ///
    /// # Errors
    /// Fails if the object store or the disk fails.
    pub fn sweep(&self, should_continue: &dyn Fn() -> bool) -> Result<SweepReport, StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let backend = objects.reader.backend();
        let (mut report, mut offloaded, mut failures) =
            (SweepReport::default(), 0, ObjectFailures::default());
        backend.list(&mut |name| {
            report.objects += 1;
            // Ignore names that weir would not write.
            if let Ok(object) = name.parse::<ObjectId>()
                && !objects.is_uploading(object)
                && self.pending_deletion(object)?.is_none()
            {
                if disk.is_recorded(object)? {
                    offloaded += 1;
                } else if !attempts::is_ours(disk, object)? || !objects.ownership.may_delete(disk, object)? {
                    if report.foreign.len() < MAX_REPORTED_NAMES {
                        report.foreign.push(name.to_owned());
                    }
                } else if let Err(error) = backend.delete(name) {
                    failures.skip(backend, name, error)?;
                } else {
                    report.add_orphan(name);
                }
            }
            Ok(should_continue())
        })?;
        if should_continue() {
            self.find_missing(offloaded, &mut report, &mut failures, should_continue)?;
        }
        // Some S3-compatible stores cannot list incomplete uploads, or restrict who may.
        if let Err(error) = self.abort_incomplete_uploads(&mut report) {
            tracing::warn!(%error, "cannot clean up incomplete multipart uploads in the object store");
        }
        Ok(report)
    }

    /// Aborts multipart uploads that are not in progress. The process may have exited before it stored the
    /// upload ID.
    fn abort_incomplete_uploads(&self, report: &mut SweepReport) -> Result<(), StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let backend = objects.reader.backend();
        Ok(backend.list_incomplete_uploads(&mut |name, upload| {
            let Ok(object) = name.parse::<ObjectId>() else { return Ok(()) };
            // The upload may have finished since it was listed.
            if !objects.is_uploading(object)
                && !disk.is_recorded(object)?
                && objects.ownership.may_delete(disk, object)?
            {
                backend.abort_upload(name, upload)?;
                report.add_orphan(name);
            }
            Ok(())
        })?)
    }

    /// Checks the object of each offloaded ledger individually, if the listing had fewer objects than there
    /// are offloaded ledgers.
    fn find_missing(
        &self,
        listed: u64,
        report: &mut SweepReport,
        failures: &mut ObjectFailures,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<(), StoreError> {
        let (objects, disk) = (self.objects()?, &self.log.disk);
        let ledgers = disk.read(|engine| {
            let rows = engine.offloads.iter().map(|guard| {
                let (key, value) = guard.into_inner()?;
                let ledger = (layout::decode_topic_key(&key)?, layout::decode_ledger_key(&key)?);
                Ok((ledger, ObjectRow::decode(&value)?))
            });
            rows.collect::<Result<BTreeMap<_, _>, StoreError>>()
        })?;
        if ledgers.len() as u64 <= listed {
            return Ok(());
        }
        for ((topic, ledger), row) in ledgers {
            if !should_continue() {
                return Ok(());
            }
            let object = ObjectId { topic, ledger, attempt: row.attempt };
            let (backend, name) = (objects.reader.backend(), object.to_string());
            match backend.length(&name) {
                Err(ObjectStoreError::Missing(_)) => {}
                Ok(_) => continue,
                Err(error) => {
                    failures.skip(backend, &name, error)?;
                    continue;
                }
            }
            // The ledger may have been deleted since the rows were read.
            if disk.object_row(topic, ledger)? == Some(row) {
                match row.local {
                    LocalCopy::Present => report.to_offload_again.push((topic, ledger)),
                    LocalCopy::Deleting | LocalCopy::Deleted => report.lost.push((topic, ledger)),
                }
            }
        }
        Ok(())
    }
}
