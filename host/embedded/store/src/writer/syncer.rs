//! Background sync thread for unsynced writes, so that appends continue while ledger files are synced.
//! Appends still wait for the journal sync, and closing a ledger waits for the files.

use std::io;
use std::thread::JoinHandle;

use crossbeam_channel::{Sender, bounded};
use weir_tasks::spawn_essential;

use crate::error::StoreError;

/// Handle to the sync thread. Dropping it waits for the sync in progress.
pub(crate) struct Syncer(Option<(Sender<()>, JoinHandle<()>)>);

impl Syncer {
    pub(crate) fn start(sync: impl Fn() -> Result<(), StoreError> + Send + 'static) -> io::Result<Self> {
        let (sender, requests) = bounded(0);
        let work = move || {
            for () in requests {
                if let Err(error) = sync() {
                    tracing::warn!(%error, "background sync failed; recent writes stay unsynced until the store is reopened");
                }
            }
        };
        Ok(Self(Some((sender, spawn_essential("weir-sync", work)?))))
    }

    /// Starts a sync after the previous one has finished. A slow disk thus applies backpressure to the
    /// writer, which bounds the data that a power failure can lose.
    pub(super) fn sync(&self) {
        if self.0.as_ref().is_none_or(|(sender, _)| sender.send(()).is_err()) {
            tracing::error!("background syncing has stopped because its thread panicked");
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            // A panic has already been logged.
            let _ = thread.join();
        }
    }
}
