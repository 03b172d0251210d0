//! Filing: pending records get the permanent names under which every release reads them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use tracing::warn;
use weir_model::timestamp;
use weir_tasks::{Problem, contain, spawn_essential};

use super::pending::{Outcome, Pending};
use super::{AuditLog, CLOUD_REQUESTS};

/// Interval at which pending objects are settled and filed.
const FILING_INTERVAL: Duration = Duration::from_secs(10);

/// Time for each record that an instance has to file its own change, before the others join in.
const MILLIS_PER_RECORD: u64 = 20;

impl AuditLog {
    /// Starts the thread that files large changes, and those whose instance has stopped. `resolve` looks up a commit by
    /// its number and nonce, and may block. The thread ends after the last clone of the log is dropped.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start(
        &self,
        resolve: impl Fn(u64, u64) -> io::Result<Outcome> + Send + Sync + 'static,
    ) -> io::Result<()> {
        self.0.resolver.get_or_init(|| Box::new(resolve));
        let log = Arc::downgrade(&self.0);
        let run = move || {
            let unfiled = Problem::default();
            let file = |log| contain("the filing of audit records", || Self(log).file_due(SystemTime::now()));
            while let Some(result) = log.upgrade().map(file) {
                let result = result.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())));
                unfiled.set(result.err().map(|error| {
                    format!(
                        "cannot file the pending audit records, so the audit log may be incomplete: {error}; check that \
                         weir may read and write storage.data, and gateway.state if it is set"
                    )
                }));
                std::thread::park_timeout(FILING_INTERVAL);
            }
        };
        spawn_essential("weir-audit", run).map(drop)
    }

    /// Files a small change that has just taken effect, and leaves a large one to the thread.
    pub(super) fn confirm(&self, pending: &Pending) {
        if pending.stored.audit.records.len() > CLOUD_REQUESTS {
            return self.mark_committed(pending);
        }
        pending.is_committed.store(true, Ordering::Relaxed);
        pending.log();
        let others = if pending.stored.revisions.is_empty() {
            Ok(Vec::new())
        } else {
            self.settle_others(Some(pending))
        };
        let filed = others.and_then(|mut others| {
            others.retain(|other| other.number() < pending.number());
            self.file(pending, &others)
        });
        filed.unwrap_or_else(
            |error| warn!(%error, "the audit records of a change stay pending until the store works"),
        );
    }

    pub(super) fn file_due(&self, now: SystemTime) -> io::Result<()> {
        let (mut waiting, mut failure) = (Vec::new(), None);
        for pending in self.settle()? {
            let audit = &pending.stored.audit;
            let age = Duration::from_millis(timestamp(now).abs_diff(audit.time));
            let head_start =
                2 * FILING_INTERVAL + Duration::from_millis(MILLIS_PER_RECORD * audit.records.len() as u64);
            if !pending.is_own && age <= head_start {
                waiting.push(pending);
            } else if let Err(error) = self.file(&pending, &waiting) {
                // One that fails must not hold up the others.
                failure.get_or_insert(error);
                waiting.push(pending);
            }
        }
        self.file_spool()?;
        failure.map_or(Ok(()), Err)
    }

    /// `earlier` are the commits before this one that may not be filed yet.
    fn file(&self, pending: &Pending, earlier: &[Arc<Pending>]) -> io::Result<()> {
        if pending.is_filed.load(Ordering::Relaxed) {
            return self.delete_pending(pending);
        }
        pending.log();
        self.file_records(&pending.stored.audit)?;
        let mut settled = Instant::now();
        for keys in Vec::from_iter(pending.stored.revisions.keys()).chunks(4 * CLOUD_REQUESTS) {
            self.0.bucket.each(keys, |key| {
                earlier
                    .iter()
                    .map(Arc::as_ref)
                    .chain([pending])
                    .try_for_each(|it| self.file_revision(key, it))
            })?;
            // The outcomes of other changes must not be forgotten meanwhile.
            if settled.elapsed() > FILING_INTERVAL {
                self.settle()?;
                settled = Instant::now();
            }
        }
        pending.is_filed.store(true, Ordering::Relaxed);
        self.delete_pending(pending)
    }
}
