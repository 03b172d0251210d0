//! The audit log and the histories of bindings, in the data directory or in `gateway.state`.
//!
//! Before a change is stored, all its records are *announced* in one pending object. Any instance that learns that the change
//! has taken effect *files* them under their permanent names, and deletes that object. Any instance can do so, any
//! number of times, so a crash neither loses a record nor repeats one. Readers take pending objects into account.
//!
//! | Module | Job |
//! | --- | --- |
//! | `announcer` | What the maker of a change calls |
//! | `pending` | Pending objects, and the outcomes of their changes |
//! | `filing` | Moves pending records to their permanent names |
//! | `spool` | Records of local changes, which do not wait for the store |
//! | `months` | Audit records in `audit-YYYY-MM/` |
//! | `history` | Numbered changes in `binding-history/` |
//! | `checkpoints` | Where subscriptions stood before recent changes, in `checkpoints/` |
//! | `notes` | What else a rollback needs, in `rollback-notes/` |

pub(crate) mod announcer;
mod checkpoints;
mod filing;
pub(crate) mod history;
mod months;
mod notes;
pub(crate) mod pending;
pub(crate) mod spool;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use weir_bucket::{Bucket, CLOUD_REQUESTS};

use self::pending::{Pending, Resolver, Startup};

/// Where changes are recorded. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<Inner>);

struct Inner {
    bucket: Bucket,
    resolver: OnceLock<Resolver>,
    startup: OnceLock<Startup>,
    /// The pending objects that this process has written or read, by name. `None` is one that is corrupt.
    pending: Mutex<HashMap<String, Option<Arc<Pending>>>>,
    spool: Bucket,
}

impl AuditLog {
    /// Creates a log in `bucket`. `spool` is an existing local directory, for records that the bucket does not have yet.
    pub fn new(bucket: Bucket, spool: PathBuf) -> Self {
        Self(Arc::new(Inner {
            bucket,
            resolver: OnceLock::new(),
            startup: OnceLock::new(),
            pending: Mutex::default(),
            spool: Bucket::directory(spool),
        }))
    }

    /// Returns its store, which also holds what recoveries exchange.
    pub fn store(&self) -> &Bucket {
        &self.0.bucket
    }
}
