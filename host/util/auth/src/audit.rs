//! The audit log: one JSON object for each change, in the data directory or in `gateway.state`.
//!
//! An object is named `audit-YYYY-MM/MILLISECONDS-SEQUENCE-RANDOM.json`, so that instances need no coordination and
//! operators can archive whole months. weir never changes or deletes one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use tracing::{error, info, warn};
use weir_bucket::Bucket;
use weir_model::{AuditRecord, timestamp};

/// Length at which a text in a record is cut, so that a client cannot make its record too large to read.
const MAX_TEXT_BYTES: usize = 4096;

const MAX_RECORD_BYTES: u64 = 1 << 20;

const MAX_ENTRY_BYTES: u64 = 64 << 20;

/// A step that skips no month.
const FOUR_WEEKS: Duration = Duration::from_secs(28 * 24 * 3600);

/// Where changes are recorded. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<Bucket>);

impl AuditLog {
    /// Creates a log in `bucket`.
    pub fn new(bucket: Bucket) -> Self {
        Self(Arc::new(bucket))
    }

    /// Records a change that has been made, with the current time. Blocks.
    ///
    /// The record also goes to the server's log, which is its only trace if the store fails.
    pub fn record_blocking(&self, record: AuditRecord) {
        /// Orders the records of one millisecond.
        static SEQUENCE: AtomicU64 = AtomicU64::new(0);
        let now = SystemTime::now();
        let mut record = AuditRecord { time: timestamp(now), ..record };
        for text in [&mut record.target].into_iter().chain(&mut record.detail) {
            if text.len() > MAX_TEXT_BYTES {
                text.replace_range(text.floor_char_boundary(MAX_TEXT_BYTES).., "…");
            }
        }
        let AuditRecord { time, role, source, action, target, sha256, detail, .. } = &record;
        info!(target: "audit", role, source, action, object = target, sha256, detail, "changed");
        let sequence = SEQUENCE.fetch_add(1, Ordering::Relaxed);
        let stored = getrandom::u64().map_err(io::Error::from).and_then(|random| {
            let name = format!("{}/{time:015}-{sequence:010}-{random:016x}.json", folder(now));
            self.0.put(&name, &serde_json::to_vec(&record)?)
        });
        if let Err(error) = stored {
            error!(%error, action, object = target, "cannot store an audit record");
        }
    }

    /// Like [`record_blocking`](Self::record_blocking), on a blocking thread.
    pub async fn record(&self, record: AuditRecord) {
        let log = self.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || log.record_blocking(record)).await {
            error!(%error, "cannot store an audit record");
        }
    }

    /// Appends the next numbered entry to a journal, which is a folder beside the audit records. Blocks.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn append(&self, journal: &str, entry: impl Fn(u64) -> Vec<u8>) -> io::Result<()> {
        let mut number = self.numbers(journal)?.last().map_or(1, |last| last + 1);
        // Another instance may take the number first.
        while !self.0.create(&format!("{journal}/{number:010}.json"), &entry(number))? {
            number += 1;
        }
        Ok(())
    }

    /// Returns the numbers of a journal's entries, ascending. Blocks.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn numbers(&self, journal: &str) -> io::Result<Vec<u64>> {
        let objects = self.0.list(journal)?.into_iter();
        let mut numbers =
            Vec::from_iter(objects.filter_map(|it| it.name.strip_suffix(".json")?.parse().ok()));
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns an entry of a journal. Blocks.
    ///
    /// # Errors
    /// Fails if the store does.
    pub fn entry(&self, journal: &str, number: u64) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.read(&format!("{journal}/{number:010}.json"), MAX_ENTRY_BYTES)?.map(Vec::from))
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
        let earlier = |time: &SystemTime| time.checked_sub(FOUR_WEEKS).filter(|time| *time > since);
        let times = std::iter::successors(Some(SystemTime::now()), earlier).chain([since]);
        let mut folders: Vec<String> = times.map(folder).collect();
        folders.dedup();
        let (first, mut records) = (format!("{:015}", timestamp(since)), Vec::new());
        for folder in folders {
            let mut names: Vec<String> =
                self.0.list(&folder)?.into_iter().map(|object| object.name).collect();
            names.sort_unstable();
            for name in names.iter().rev().take_while(|name| **name >= first) {
                if records.len() == limit {
                    break;
                }
                let Some(bytes) = self.0.read(&format!("{folder}/{name}"), MAX_RECORD_BYTES)? else {
                    continue;
                };
                match serde_json::from_slice(&bytes) {
                    Ok(record) => records.extend(Some(record).filter(&select)),
                    Err(error) => warn!(folder, name, %error, "skipping a file that is not an audit record"),
                }
            }
            if records.len() == limit {
                break;
            }
        }
        records.reverse();
        Ok(records)
    }
}

fn folder(time: SystemTime) -> String {
    let date = humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string();
    format!("audit-{}", &date[.."YYYY-MM".len()])
}
