//! Filing: pending records get the permanent names under which every release reads them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use tracing::{debug, warn};
use weir_model::timestamp;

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
            while let Some(result) = log.upgrade().map(|log| Self(log).file_due(SystemTime::now())) {
                result.unwrap_or_else(|error| debug!(%error, "cannot file the pending audit records"));
                std::thread::park_timeout(FILING_INTERVAL);
            }
        };
        std::thread::Builder::new().name("weir-audit".to_owned()).spawn(run).map(drop)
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
        let mut waiting = Vec::new();
        for pending in self.settle()? {
            let audit = &pending.stored.audit;
            let age = Duration::from_millis(timestamp(now).abs_diff(audit.time));
            let head_start =
                2 * FILING_INTERVAL + Duration::from_millis(MILLIS_PER_RECORD * audit.records.len() as u64);
            // One that fails must not hold up the others.
            let report = |error: &io::Error| debug!(%error, "cannot file the records of a change");
            let is_due = pending.is_own || age > head_start;
            if !is_due || self.file(&pending, &waiting).inspect_err(report).is_err() {
                waiting.push(pending);
            }
        }
        self.file_spool()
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
            self.each(keys, |key| {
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
