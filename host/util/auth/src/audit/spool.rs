//! The spool, a local directory for the records of changes that are no commits, such as plugin files, reloads and grants.
//! A record stays there from before its change until the store has it.

use std::collections::HashMap;
use std::io;

use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use super::AuditLog;
use super::months::Stamped;
use super::pending::UNKNOWN_NOTE;

const FOLDER: &str = "unfiled-records";

const MAX_SPOOLED_BYTES: u64 = 1 << 20;

/// This is a stored format.
#[derive(Serialize, Deserialize)]
pub(super) struct Spooled {
    pub(super) audit: Stamped,
    /// `None` once the change is certain.
    pub(super) condition: Option<Condition>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Condition {
    /// The change has taken effect if the instance restarts with `subject` in this state, or without it.
    State { subject: String, state: Option<String> },
    /// Only the process that makes the change can tell.
    Unknown {},
}

impl Spooled {
    pub(super) fn interrupted(self) -> Self {
        Self { audit: self.audit.with_note(UNKNOWN_NOTE), condition: None }
    }

    fn name(&self) -> String {
        format!("{FOLDER}/{:015}-{:016x}.json", self.audit.time, self.audit.random)
    }
}

impl AuditLog {
    /// Decides the attempts that the previous process has left, by the state in which each subject was found. Call it before
    /// anything changes those. Blocks only on the local disk.
    ///
    /// # Errors
    /// Fails if that disk does.
    pub fn settle_spool(&self, states: &HashMap<String, String>) -> io::Result<()> {
        for mut stored in self.read_spool()? {
            match stored.condition.take() {
                None => continue,
                Some(Condition::State { subject, state }) if states.get(&subject) != state.as_ref() => {
                    self.0.spool.delete(&stored.name())?;
                    continue;
                }
                Some(Condition::State { .. }) => {}
                Some(Condition::Unknown {}) => stored = stored.interrupted(),
            }
            stored.audit.log();
            self.write_spooled(&stored)?;
        }
        Ok(())
    }

    /// Moves the records of changes that have taken effect to the store.
    pub(super) fn file_spool(&self) -> io::Result<()> {
        self.read_spool()?.iter().filter(|it| it.condition.is_none()).try_for_each(|it| self.file_spooled(it))
    }

    /// Keeps the records of a change that has taken effect. Blocks while the store is tried once.
    pub(super) fn confirm_spooled(&self, mut stored: Spooled) {
        stored.audit.log();
        // A later change could make the condition false before the store returns.
        stored.condition = None;
        if let Err(error) = self.write_spooled(&stored) {
            debug!(%error, "cannot confirm an audit record on disk");
        }
        if let Err(error) = self.file_spooled(&stored) {
            warn!(%error, "an audit record stays in the data directory for now");
        }
    }

    pub(super) fn withdraw_spooled(&self, stored: &Spooled) {
        if let Err(error) = self.0.spool.delete(&stored.name()) {
            warn!(%error, "cannot delete the audit record of a change that was not made");
        }
    }

    pub(super) fn write_spooled(&self, stored: &Spooled) -> io::Result<()> {
        self.0.spool.put(&stored.name(), &serde_json::to_vec(stored)?)
    }

    fn file_spooled(&self, stored: &Spooled) -> io::Result<()> {
        self.file_records(&stored.audit)?;
        self.0.spool.delete(&stored.name())
    }

    fn read_spool(&self) -> io::Result<Vec<Spooled>> {
        let mut all = Vec::new();
        for object in self.0.spool.list(FOLDER)? {
            let name = format!("{FOLDER}/{}", object.name);
            let Some(bytes) = self.0.spool.read(&name, object.size.min(MAX_SPOOLED_BYTES))? else { continue };
            let skip = |error: &_| debug!(name, %error, "skipping a file that is not an audit record");
            all.extend(serde_json::from_slice::<Spooled>(&bytes).inspect_err(skip).ok());
        }
        Ok(all)
    }
}
