//! The thread that syncs what nobody waits for, so that appends go on while files are written out. They still wait for
//! the journal's sync, and a ledger that is closed waits for the files.

use std::io;
use std::thread::{Builder, JoinHandle};

use crossbeam_channel::{Sender, bounded};

use crate::store::StoreError;

/// Dropping it waits for the sync that is under way.
pub(crate) struct Syncer(Option<(Sender<()>, JoinHandle<()>)>);

impl Syncer {
    pub(crate) fn start(sync: impl Fn() -> Result<(), StoreError> + Send + 'static) -> io::Result<Self> {
        let (ask, asked) = bounded(0);
        let work = move || {
            for () in asked {
                if let Err(error) = sync() {
                    tracing::warn!(%error, "what was written lately is not synced until the store is open again");
                }
            }
        };
        Ok(Self(Some((ask, Builder::new().name("weir-sync".to_owned()).spawn(work)?))))
    }

    /// Begins a sync, once the one before has ended: a disk that does not keep up holds the writer back, and what a crash
    /// may take does not grow.
    pub(super) fn sync(&self) {
        if self.0.as_ref().is_none_or(|(ask, _)| ask.send(()).is_err()) {
            tracing::error!("nothing is synced in its own time any more: that thread has panicked");
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        if let Some((ask, thread)) = self.0.take() {
            drop(ask);
            // A panic is in the log.
            let _ = thread.join();
        }
    }
}
