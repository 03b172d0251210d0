//! The announcer, which stores the records of a change before the change itself is stored.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::debug;
use weir_model::AuditRecord;

use super::AuditLog;
use super::months::Stamped;
use super::pending::{Evidence, Outcome, Pending, Stored};

/// Records one change, which may take several attempts. All methods block. Clones refer to the same change.
#[derive(Clone)]
pub struct Announcer {
    log: AuditLog,
    attempts: Arc<Mutex<Vec<Arc<Pending>>>>,
}

impl Announcer {
    /// Creates an announcer. Nothing is stored yet.
    pub fn new(log: &AuditLog) -> Self {
        Self { log: log.clone(), attempts: Arc::default() }
    }

    /// Stores the records of an attempt to commit, in one request. `revisions` has the JSON of a
    /// [`BindingRevision`](weir_model::BindingRevision), without number and time, by the key of each binding.
    ///
    /// # Errors
    /// Fails if the store does. The change must not be made then.
    pub fn announce(
        &self,
        number: u64,
        nonce: u64,
        records: Vec<AuditRecord>,
        revisions: BTreeMap<String, String>,
    ) -> io::Result<()> {
        self.write(Evidence::Commit { number, nonce }, records, revisions)
    }

    /// Stores the record of a change that leaves `subject` in `state`, or removes it. Without the number and nonce of
    /// a `commit`, only this instance keeps the change; see [`AuditLog::resume`].
    ///
    /// # Errors
    /// As [`announce`](Self::announce).
    pub fn announce_one(
        &self,
        commit: Option<(u64, u64)>,
        subject: String,
        state: Option<String>,
        record: AuditRecord,
    ) -> io::Result<()> {
        let instance = self.log.0.startup.get().map(|it| it.instance.clone()).unwrap_or_default();
        let evidence = match commit {
            Some((number, nonce)) => Evidence::Commit { number, nonce },
            None => Evidence::Local { instance, subject, state },
        };
        self.write(evidence, vec![record], BTreeMap::new())
    }

    fn write(
        &self,
        evidence: Evidence,
        records: Vec<AuditRecord>,
        revisions: BTreeMap<String, String>,
    ) -> io::Result<()> {
        let written = self.log.write_pending(Stored { evidence, audit: Stamped::now(records)?, revisions });
        let describe = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot store the audit records: {error}"))
        };
        self.attempts.lock().push(written.map_err(describe)?);
        Ok(())
    }

    /// Reports that a commit has taken effect. The number of requests does not depend on its size. It may call the
    /// function given to [`AuditLog::start`].
    pub fn confirm(&self, number: u64, nonce: u64) {
        let is_it = |it: &Arc<Pending>| matches!(it.stored.evidence, Evidence::Commit { number: a, nonce: b } if (a, b) == (number, nonce));
        if let Some(pending) = self.take().into_iter().find(is_it) {
            self.log.confirm(&pending);
        }
    }

    /// Reports the end of the operation. Its result does not decide a commit: after a lost race, it succeeds if the
    /// winner has made the same change, and a write that fails may have been stored nevertheless.
    pub fn finish(&self, has_succeeded: bool) {
        let mut is_recorded = false;
        for pending in self.take().iter().rev() {
            let outcome = match (pending.number(), has_succeeded) {
                _ if is_recorded => Outcome::Abandoned,
                (None, true) => Outcome::Committed,
                (None, false) => Outcome::Abandoned,
                // What cannot be looked up now is settled later.
                (Some(_), true) => self.log.outcome(pending).unwrap_or(Outcome::Undecided),
                (Some(_), false) => Outcome::Undecided,
            };
            if outcome == Outcome::Committed {
                self.log.confirm(pending);
                is_recorded = true;
            } else if outcome == Outcome::Abandoned
                && let Err(error) = self.log.delete_pending(pending)
            {
                debug!(%error, "cannot delete a pending object");
            }
        }
    }

    fn take(&self) -> Vec<Arc<Pending>> {
        std::mem::take(&mut self.attempts.lock())
    }
}
