//! Audit records.
//!
//! An object is named `audit-YYYY-MM/MILLISECONDS-SEQUENCE-RANDOM.json`, so that instances need no coordination and
//! operators can archive whole months. weir never changes or deletes one.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tracing::{info, warn};
use weir_model::{AuditRecord, timestamp};
use weir_units::MAX_TIMESTAMP_MILLIS;

use super::{AuditLog, CLOUD_REQUESTS};

/// Length at which a text in a record is cut, so that a client cannot make its record too large to read.
const MAX_TEXT_BYTES: usize = 4096;

const MAX_OBJECT_BYTES: u64 = 64 << 20;

/// A change with more records stores this many in each `.jsonl` object, so that its month can still be listed.
const RECORDS_PER_OBJECT: usize = 1000;

/// A step that skips no month.
const FOUR_WEEKS: Duration = Duration::from_secs(28 * 24 * 3600);

/// The records of one change, with all that determines their names. This is a stored format.
#[derive(Serialize, Deserialize)]
pub(super) struct Stamped {
    pub(super) time: u64,
    sequence: u64,
    pub(super) random: u64,
    pub(super) records: Vec<AuditRecord>,
}

impl Stamped {
    pub(super) fn now(mut records: Vec<AuditRecord>) -> io::Result<Self> {
        /// Orders the records of one millisecond.
        static SEQUENCE: AtomicU64 = AtomicU64::new(0);
        let time = timestamp(SystemTime::now());
        for record in &mut records {
            record.time = time;
            for text in [&mut record.target].into_iter().chain(&mut record.detail) {
                if text.len() > MAX_TEXT_BYTES {
                    text.replace_range(text.floor_char_boundary(MAX_TEXT_BYTES).., "…");
                }
            }
        }
        let sequence = SEQUENCE.fetch_add(records.len() as u64, Ordering::Relaxed);
        Ok(Self { time, sequence, random: getrandom::u64()?, records })
    }

    /// Returns the same records, each with a note in its detail.
    pub(super) fn with_note(&self, note: &str) -> Self {
        let mut records = self.records.clone();
        for AuditRecord { detail, .. } in &mut records {
            *detail = Some(detail.as_ref().map_or(note.to_owned(), |detail| format!("{detail}; {note}")));
        }
        Self { records, ..*self }
    }

    /// Writes the records to the server's log.
    pub(super) fn log(&self) {
        for AuditRecord { role, source, action, target, sha256, detail, .. } in &self.records {
            info!(target: "audit", role, source, action, object = target, sha256, detail, "changed");
        }
    }

    fn folder(&self) -> String {
        folder(SystemTime::UNIX_EPOCH + Duration::from_millis(self.time.min(MAX_TIMESTAMP_MILLIS)))
    }

    /// Returns the name of each object within the folder, and its records.
    fn objects(&self) -> impl Iterator<Item = (String, &[AuditRecord])> {
        let Self { time, sequence, random, records } = self;
        let (count, suffix) =
            if records.len() > RECORDS_PER_OBJECT { (RECORDS_PER_OBJECT, "jsonl") } else { (1, "json") };
        records.chunks(count).zip(0..).map(move |(records, i)| {
            (format!("{time:015}-{:010}-{random:016x}.{suffix}", sequence.wrapping_add(i)), records)
        })
    }
}

enum Object<'a> {
    Pending(&'a [AuditRecord]),
    Filed { size: u64 },
}

impl AuditLog {
    pub(super) fn file_records(&self, stamped: &Stamped) -> io::Result<()> {
        let folder = stamped.folder();
        let filed = self.0.bucket.each(&Vec::from_iter(stamped.objects()), |(name, records)| {
            let lines = records.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
            self.0.bucket.put(&format!("{folder}/{name}"), lines.join("\n").as_bytes())
        });
        filed.map(drop)
    }

    /// Returns the newest `limit` records since `since` that `select` accepts, oldest first. Blocks.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn list(
        &self,
        since: SystemTime,
        limit: usize,
        select: impl Fn(&AuditRecord) -> bool,
    ) -> io::Result<Vec<AuditRecord>> {
        if let Err(error) = self.file_spool() {
            tracing::debug!(%error, "cannot file the audit records in the data directory");
        }
        // What is no longer pending now is in the listings below.
        let committed = self.settle()?;
        let earlier = |time: &SystemTime| time.checked_sub(FOUR_WEEKS).filter(|time| *time > since);
        let times = std::iter::successors(Some(SystemTime::now()), earlier).chain([since]);
        let mut folders: Vec<String> = times.map(folder).collect();
        folders.dedup();
        let (first, mut records) = (format!("{:015}", timestamp(since)), Vec::new());
        'months: for folder in folders {
            let filed = self.0.bucket.list(&folder)?.into_iter();
            let mut objects = BTreeMap::from_iter(filed.map(|it| (it.name, Object::Filed { size: it.size })));
            let pending = committed.iter().map(|it| &it.stored.audit).filter(|it| it.folder() == folder);
            objects.extend(pending.flat_map(Stamped::objects).map(|(name, it)| (name, Object::Pending(it))));
            for part in Vec::from_iter(objects.split_off(&first)).rchunks(CLOUD_REQUESTS) {
                let read = self.0.bucket.each(part, |(name, object)| match object {
                    Object::Pending(records) => Ok(records.to_vec()),
                    Object::Filed { size } => self.read_records(&folder, name, *size),
                })?;
                records.extend(read.into_iter().flatten().rev().filter(&select).take(limit - records.len()));
                if records.len() == limit {
                    break 'months;
                }
            }
        }
        records.reverse();
        Ok(records)
    }

    fn read_records(&self, folder: &str, name: &str, size: u64) -> io::Result<Vec<AuditRecord>> {
        let bytes =
            self.0.bucket.read(&format!("{folder}/{name}"), size.min(MAX_OBJECT_BYTES))?.unwrap_or_default();
        let records: Result<_, _> = serde_json::Deserializer::from_slice(&bytes).into_iter().collect();
        Ok(records.unwrap_or_else(|error| {
            warn!(folder, name, %error, "skipping a file that is not an audit record");
            Vec::new()
        }))
    }
}

fn folder(time: SystemTime) -> String {
    let date = humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string();
    format!("audit-{}", &date[.."YYYY-MM".len()])
}
