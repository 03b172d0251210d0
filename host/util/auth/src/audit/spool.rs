//! The spool, a local directory for the records of changes that must not wait for the store: reloads, plugin files and
//! automatic rollbacks. A record stays there from before its change until the store has it.

use std::collections::HashMap;
use std::io;

use serde::{Deserialize, Serialize};
use tracing::{debug, error, warn};
use weir_model::AuditRecord;

use super::AuditLog;
use super::months::Stamped;

const FOLDER: &str = "unfiled-records";

const MAX_SPOOLED_BYTES: u64 = 1 << 20;

/// This is a stored format.
#[derive(Serialize, Deserialize)]
struct Stored {
    audit: Stamped,
    /// `None` once the change is certain.
    condition: Option<Condition>,
}

/// The change has taken effect if the instance restarts with `subject` in this state, or without it.
#[derive(Serialize, Deserialize)]
struct Condition {
    subject: String,
    state: Option<String>,
}

/// The record of a change that is about to be made.
#[must_use]
pub struct Spooled {
    log: AuditLog,
    stored: Option<Stored>,
}

impl Stored {
    fn name(&self) -> String {
        format!("{FOLDER}/{:015}-{:016x}.json", self.audit.time, self.audit.random)
    }
}

impl AuditLog {
    /// Keeps the record of a change that is certain. Blocks only on the local disk. A failure is logged, because the change
    /// must be made nevertheless.
    pub fn spool(&self, record: AuditRecord) -> Spooled {
        self.spool_with(record, None)
    }

    /// Like [`spool`](Self::spool), for a change that leaves the record's target in `state`, or removes it.
    pub fn spool_attempt(&self, record: AuditRecord, state: Option<String>) -> Spooled {
        let condition = Condition { subject: record.target.clone(), state };
        self.spool_with(record, Some(condition))
    }

    /// Records a change that has been made, with the current time. The record also goes to the server's log.
    pub async fn record(&self, record: AuditRecord) {
        let log = self.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || log.spool(record).finish(true)).await {
            error!(%error, "cannot store an audit record");
        }
    }

    /// Decides the attempts that the previous process has left, by the state in which each subject was found. Call it before
    /// anything changes those. Blocks only on the local disk.
    ///
    /// # Errors
    /// Fails if that disk does.
    pub fn settle_spool(&self, states: &HashMap<String, String>) -> io::Result<()> {
        for mut stored in self.read_spool()? {
            match stored.condition.take() {
                Some(Condition { subject, state }) if states.get(&subject) == state.as_ref() => {
                    stored.audit.log();
                    self.write_spooled(&stored)?;
                }
                Some(_) => self.0.spool.delete(&stored.name())?,
                None => {}
            }
        }
        Ok(())
    }

    /// Moves the records of changes that have taken effect to the store.
    pub(super) fn file_spool(&self) -> io::Result<()> {
        self.read_spool()?.iter().filter(|it| it.condition.is_none()).try_for_each(|it| self.file_spooled(it))
    }

    fn spool_with(&self, record: AuditRecord, condition: Option<Condition>) -> Spooled {
        let (action, object) = (record.action.clone(), record.target.clone());
        let report =
            |error: &io::Error| error!(%error, action, object, "cannot keep an audit record on disk");
        let stored =
            Stamped::now(vec![record]).inspect_err(report).ok().map(|audit| Stored { audit, condition });
        stored.iter().filter_map(|stored| self.write_spooled(stored).err()).for_each(|error| report(&error));
        Spooled { log: self.clone(), stored }
    }

    fn write_spooled(&self, stored: &Stored) -> io::Result<()> {
        self.0.spool.put(&stored.name(), &serde_json::to_vec(stored)?)
    }

    fn file_spooled(&self, stored: &Stored) -> io::Result<()> {
        self.file_records(&stored.audit)?;
        self.0.spool.delete(&stored.name())
    }

    fn read_spool(&self) -> io::Result<Vec<Stored>> {
        let mut all = Vec::new();
        for object in self.0.spool.list(FOLDER)? {
            let name = format!("{FOLDER}/{}", object.name);
            let Some(bytes) = self.0.spool.read(&name, object.size.min(MAX_SPOOLED_BYTES))? else { continue };
            let skip = |error: &_| debug!(name, %error, "skipping a file that is not an audit record");
            all.extend(serde_json::from_slice::<Stored>(&bytes).inspect_err(skip).ok());
        }
        Ok(all)
    }
}

impl Spooled {
    /// Reports whether the change has taken effect. If so, it blocks while the store is tried once.
    pub fn finish(self, has_taken_effect: bool) {
        let Self { log, stored: Some(mut stored) } = self else { return };
        let finished = if has_taken_effect {
            stored.audit.log();
            // A later change could make the condition false before the store returns.
            let kept = stored.condition.take().map_or(Ok(()), |_| log.write_spooled(&stored));
            kept.unwrap_or_else(|error| debug!(%error, "cannot confirm an audit record on disk"));
            log.file_spooled(&stored)
        } else {
            log.0.spool.delete(&stored.name())
        };
        finished.unwrap_or_else(|error| warn!(%error, "an audit record stays in the data directory for now"));
    }
}
