//! Reactivation of a plugin file whose rollback is shared.
//!
//! A native library cannot be uploaded with force. The operator removes its class and copies the file in again, which lifts
//! the rollback of that artifact on all instances. Neither step does so alone, and no other file does. The steps are only in
//! memory, so after a restart the rollback still holds.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use weir_types::ClassName;

use crate::records::RollbackRecord;

/// The last step for each class.
#[derive(Default)]
pub(crate) struct Reactivations(HashMap<ClassName, Step>);

enum Step {
    /// A request has removed the class, and these files have been written since.
    Removed(HashSet<PathBuf>),
    /// One of them has brought back the artifact of this rollback.
    Lifted(Box<RollbackRecord>),
}

impl Reactivations {
    pub(crate) fn class_removed(&mut self, class: &ClassName) {
        self.0.insert(class.clone(), Step::Removed(HashSet::new()));
    }

    pub(crate) fn file_written(&mut self, path: &Path) {
        for step in self.0.values_mut() {
            if let Step::Removed(written) = step {
                written.insert(path.to_owned());
            }
        }
    }

    /// Returns whether this file overrides a shared rollback of its artifact.
    pub(crate) fn is_requested(&self, class: &ClassName, path: &Path) -> bool {
        matches!(self.0.get(class), Some(Step::Removed(written)) if written.contains(path))
    }

    /// Records that a class has got its first version, and the rollback that this has overridden.
    pub(crate) fn class_registered(&mut self, class: &ClassName, lifted: Option<RollbackRecord>) {
        match lifted {
            Some(record) => self.0.insert(class.clone(), Step::Lifted(Box::new(record))),
            None => self.0.remove(class),
        };
    }

    /// Returns the rollback that this instance has lifted, which the shared state may still have.
    pub(crate) fn lifted(&self, class: &ClassName) -> Option<&RollbackRecord> {
        match self.0.get(class)? {
            Step::Lifted(record) => Some(record),
            Step::Removed(_) => None,
        }
    }
}
