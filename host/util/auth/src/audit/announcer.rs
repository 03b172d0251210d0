//! The announcer, which stores the records of a change before the change itself is stored.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_model::AuditRecord;
use weir_model::recording::{Evidence, Recorder};

use super::AuditLog;
use super::months::Stamped;
use super::pending::{self, Pending};
use super::spool::{Condition, Spooled};

/// Records one change, which may take several attempts. The records of a commit go to the store, where any instance can
/// settle them. Those of other changes go to the data directory first, so they do not wait for the store.
pub struct Announcer {
    log: AuditLog,
    records: Vec<AuditRecord>,
    revisions: BTreeMap<String, String>,
    last_attempt: Mutex<Option<Attempt>>,
}

enum Attempt {
    Pending(Arc<Pending>),
    Spooled(Spooled),
}

impl Announcer {
    /// Creates an announcer. Nothing is stored yet.
    pub fn new(log: &AuditLog, records: Vec<AuditRecord>) -> Self {
        Self { log: log.clone(), records, revisions: BTreeMap::new(), last_attempt: Mutex::default() }
    }

    /// Adds the JSON of a [`BindingRevision`](weir_model::BindingRevision), without number and time, by the key of each
    /// binding that a commit changes.
    #[must_use]
    pub fn with_revisions(self, revisions: BTreeMap<String, String>) -> Self {
        Self { revisions, ..self }
    }

    /// Reports that nobody will learn the outcome of the last attempt. Blocks.
    pub fn interrupt(&self) {
        if let Some(Attempt::Spooled(spooled)) = self.take_attempt() {
            self.log.confirm_spooled(spooled.interrupted());
        }
    }

    fn take_attempt(&self) -> Option<Attempt> {
        self.last_attempt.lock().take()
    }

    fn write(&self, evidence: Evidence) -> io::Result<()> {
        let audit = Stamped::now(self.records.clone())?;
        let condition = match evidence {
            Evidence::Commit { number, nonce } => {
                let evidence = pending::Evidence::Commit { number, nonce };
                let stored = pending::Stored { evidence, audit, revisions: self.revisions.clone() };
                *self.last_attempt.lock() = Some(Attempt::Pending(self.log.write_pending(stored)?));
                return Ok(());
            }
            Evidence::Class { key, fingerprint } => {
                Some(Condition::State { subject: key, state: fingerprint })
            }
            Evidence::None => Some(Condition::Unknown {}),
            Evidence::Certain => None,
        };
        let spooled = Spooled { audit, condition };
        let written = self.log.write_spooled(&spooled);
        // An automatic change is made even if the disk fails, and its records may still reach the store.
        *self.last_attempt.lock() = Some(Attempt::Spooled(spooled));
        written
    }
}

impl Recorder for Announcer {
    fn announce(&self, evidence: Evidence) -> io::Result<()> {
        if self.records.is_empty() {
            return Ok(());
        }
        self.write(evidence)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot store the audit records: {error}")))
    }

    /// The number of requests does not depend on the size of the change. It may call the function given to [`AuditLog::start`].
    fn finish(&self, has_taken_effect: bool) {
        match (self.take_attempt(), has_taken_effect) {
            (Some(Attempt::Pending(pending)), true) => self.log.confirm(&pending),
            (Some(Attempt::Spooled(spooled)), true) => self.log.confirm_spooled(spooled),
            (Some(Attempt::Spooled(spooled)), false) => self.log.withdraw_spooled(&spooled),
            // A write that fails may have been stored nevertheless, so the sequence of commits decides later.
            (Some(Attempt::Pending(_)), false) | (None, _) => {}
        }
    }
}
