//! Manual and automatic offloading of a topic's ledgers to the object store.
//!
//! Each run uploads its ledgers one after another.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use tokio::sync::Semaphore;
use weir_store::{LedgerInfo, LocalCopy, StoreError};
use weir_tasks::contain_async;
use weir_threshold::{LedgerState, Status, candidates, due};
use weir_types::Position;

use super::Topic;
use crate::clock::now;
use crate::error::BrokerError;
use crate::offload::OffloadStatus;
use crate::position::format_position;
use crate::topic_core::TopicCore;

impl Topic {
    pub(crate) fn offload_status(&self) -> OffloadStatus {
        self.offloading.manual.lock().clone()
    }

    /// Starts offloading the ledgers before a position, without waiting for the result.
    ///
    /// # Errors
    /// Fails if a manual offload is already running. As in Pulsar, other errors are reported in the status.
    pub(crate) fn trigger_offload(self: &Arc<Self>, before: Position) -> Result<(), BrokerError> {
        let mut manual = self.offloading.manual.lock();
        if manual.status == Status::Running {
            return Err(BrokerError::NotAllowed("Offload already in progress".to_owned()));
        }
        *manual = OffloadStatus { status: Status::Running, ..OffloadStatus::default() };
        drop(manual);
        let topic = Arc::clone(self);
        self.core.context.tasks.spawn(async move {
            let result = contain_async("an offload", topic.offload_before(before)).await;
            let result = result.unwrap_or_else(|_logged| Err(BrokerError::aborted("offloading")));
            topic.offloading.manual.lock().status = match result {
                Ok(first_unoffloaded) => Status::Success { first_unoffloaded },
                Err(error) => {
                    tracing::warn!(topic = %topic.name(), %error, "offload failed");
                    Status::Error(error.to_string())
                }
            };
            // Local copies may be due for deletion immediately.
            topic.schedule_auto_offload();
        });
        Ok(())
    }

    /// Spawns an automatic offload, unless one is already queued.
    pub(crate) fn schedule_auto_offload(self: &Arc<Self>) {
        if !self.is_persistent() || self.offloading.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let topic = Arc::clone(self);
        self.core.context.tasks.spawn(async move {
            if let Err(error) = topic.auto_offload().await
                && !topic.core.context.stop.is_cancelled()
            {
                tracing::warn!(topic = %topic.name(), %error, "automatic offload failed; will retry");
            }
        });
    }

    /// Offloads the ledgers that exceed a threshold, and deletes the local copies whose deletion lag has
    /// passed.
    pub(crate) async fn auto_offload(&self) -> Result<(), BrokerError> {
        let _guard = self.offloading.lock.lock().await;
        // A ledger that closes from now on needs another run.
        self.offloading.is_queued.store(false, Ordering::Release);
        let (core, offloads) = (&self.core, &self.core.context.offloads);
        let rule = offloads.policies.rule(&core.name);
        offloads.store.set_read_priority(core.id, rule.read_first);
        let ledgers = core.list_ledgers().await?;
        let selected = select_by_id(&ledgers, &due(&as_closed(&ledgers), rule.automatic, now()));
        let offloaded = core.offload(selected, |_| ()).await;
        // Delete local copies even after a failure, which does not affect ledgers that were offloaded
        // earlier.
        offloaded.and(core.delete_local_copies().await)
    }

    /// Offloads the ledgers before a position, and returns the id of the first ledger that is not offloaded.
    async fn offload_before(&self, before: Position) -> Result<u64, BrokerError> {
        let _guard = self.offloading.lock.lock().await;
        let ledgers = self.core.list_ledgers().await?;
        if !is_valid_position(&ledgers, before) {
            let at = format_position(Some(before).filter(|before| before.ledger <= i64::MAX as u64));
            return Err(BrokerError::Invalid(format!("Invalid position for offload: {at}")));
        }
        // Report the missing object store even if there is nothing to offload yet.
        if self.core.context.offloads.store.address().is_none() {
            return Err(StoreError::NoObjectStore.into());
        }
        let selected = select_by_id(&ledgers, &candidates(&as_closed(&ledgers), before.ledger));
        let offloading = Arc::clone(&self.offloading);
        offloading.manual.lock().total_bytes = selected.iter().map(|info| info.contents.bytes).sum();
        self.core.offload(selected, move |done| offloading.manual.lock().done_bytes = done).await?;
        let first_unoffloaded = ledgers.iter().find(|info| info.ledger >= before.ledger).or(ledgers.last());
        Ok(first_unoffloaded.map_or(0, |info| info.ledger))
    }
}

impl TopicCore {
    async fn run_with_permit<T: Send + 'static>(
        self: &Arc<Self>,
        permits: &Semaphore,
        work: impl FnOnce(&Arc<Self>) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let _permit = permits.acquire().await.map_err(|_closed| BrokerError::aborted("offloading"))?;
        self.blocking("offloading", work).await
    }

    async fn list_ledgers(self: &Arc<Self>) -> Result<Vec<LedgerInfo>, BrokerError> {
        self.run_with_permit(&self.context.offloads.listing_permits, |core| Ok(core.log.ledgers(core.id)?))
            .await
    }

    /// Offloads ledgers, acquiring a permit for each so that topics alternate. `on_progress` receives the
    /// bytes done. A damaged ledger is skipped, but a store failure ends the run.
    async fn offload(
        self: &Arc<Self>,
        selected: Vec<LedgerInfo>,
        on_progress: impl Fn(u64) + Clone + Send + Sync + 'static,
    ) -> Result<(), BrokerError> {
        let (mut before, mut failed, mut dropped_at) = (0, None, Instant::now());
        for info in selected {
            if dropped_at.elapsed() >= self.context.options.retention.check {
                // A backlog can take hours, so free disk space in the meantime.
                let _logged = self.delete_local_copies().await;
                dropped_at = Instant::now();
            }
            let report = on_progress.clone();
            let work = move |core: &Arc<Self>| Ok(core.offload_one(&info, &|done| report(before + done)));
            match self.run_with_permit(&self.context.offloads.transfer_permits, work).await? {
                Ok(()) => {}
                Err(error @ StoreError::Damaged(_)) => failed = failed.or(Some(error)),
                Err(error) => return Err(failed.unwrap_or(error).into()),
            }
            before += info.contents.bytes;
            on_progress(before);
        }
        failed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Offloads a ledger, or offloads it again if it already was.
    fn offload_one(&self, info: &LedgerInfo, on_progress: &(dyn Fn(u64) + Sync)) -> Result<(), StoreError> {
        let offloads = &self.context.offloads;
        let report = |done| {
            on_progress(done);
            !self.context.stop.is_cancelled()
        };
        let offloaded = match info.offloaded {
            None => offloads.store.offload(self.id, info.ledger, self.name.as_str(), &report),
            Some(_) => offloads.store.offload_again(self.id, info.ledger, self.name.as_str(), &report),
        };
        match offloaded {
            Ok(offloaded) => {
                offloads.counters.ledgers.fetch_add(1, Ordering::Relaxed);
                tracing::info!(
                    topic = %self.name, ledger = info.ledger, bytes = info.contents.bytes,
                    object_bytes = offloaded.object_bytes, "ledger offloaded"
                );
                Ok(())
            }
            // The ledger was deleted in the meantime.
            Err(StoreError::CannotOffload { .. }) => Ok(()),
            Err(error) => {
                offloads.counters.failures.fetch_add(1, Ordering::Relaxed);
                self.offload_failed_at.store(now(), Ordering::Relaxed);
                Err(error)
            }
        }
    }

    /// Deletes the local copies whose deletion lag has passed, and offloads ledgers again whose object is
    /// missing.
    async fn delete_local_copies(self: &Arc<Self>) -> Result<(), BrokerError> {
        let offloads = &self.context.offloads;
        let (lag, mut failed) = (offloads.policies.rule(&self.name).deletion_lag, None);
        for info in self.list_ledgers().await? {
            let Some(offloaded) = info.offloaded else { continue };
            let age = u128::from(now().saturating_sub(offloaded.at));
            let is_missing = offloads.missing.lock().remove(&(self.id, info.ledger));
            let work: fn(&Self, &LedgerInfo) -> Result<(), StoreError> = match offloaded.local {
                LocalCopy::Present if is_missing => |core, info| core.offload_one(info, &|_| ()),
                LocalCopy::Present if lag.is_none_or(|lag| age < lag.as_millis()) => continue,
                LocalCopy::Deleted => continue,
                LocalCopy::Present | LocalCopy::Deleting => Self::delete_local_copy,
            };
            // A bad object makes only its own ledger retain the local copy.
            if let Err(error) =
                self.run_with_permit(&offloads.transfer_permits, move |core| Ok(work(core, &info)?)).await
            {
                tracing::warn!(topic = %self.name, ledger = info.ledger, %error, "failed to delete the local copy of an offloaded ledger");
                failed.get_or_insert(error);
                let is_reachable = |core: &Arc<Self>| Ok(core.context.offloads.store.is_reachable());
                if !self.run_with_permit(&offloads.transfer_permits, is_reachable).await? {
                    break;
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    fn delete_local_copy(&self, info: &LedgerInfo) -> Result<(), StoreError> {
        let (topic, ledger) = (&self.name, info.ledger);
        match self.context.offloads.store.drop_local(self.id, ledger, &|| !self.context.stop.is_cancelled()) {
            Ok(true) => tracing::info!(%topic, ledger, "deleted the local copy of an offloaded ledger"),
            // The deletion was cancelled, or the ledger was deleted in the meantime.
            Ok(false) | Err(StoreError::CannotOffload { .. }) => {}
            Err(error @ StoreError::VerificationFailed { .. }) => {
                tracing::warn!(%topic, ledger, %error, "offloading the ledger again");
                return self.offload_one(info, &|_| ());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns whether a position is within an existing ledger or at its start.
///
/// Source: Pulsar `ManagedLedgerImpl.asyncOffloadPrefix`, `isValidPosition`.
fn is_valid_position(ledgers: &[LedgerInfo], at: Position) -> bool {
    let is_in = |info: &LedgerInfo| {
        let end = info.contents.entries + u64::from(info.closed_at.is_none());
        info.ledger == at.ledger && (at.entry == 0 || at.entry < end)
    };
    ledgers.iter().any(is_in)
}

fn as_closed(ledgers: &[LedgerInfo]) -> Vec<LedgerState> {
    let convert = |info: &LedgerInfo| LedgerState {
        ledger: info.ledger,
        bytes: info.contents.bytes,
        closed_at: info.closed_at,
        offloaded: info.offloaded.is_some(),
    };
    ledgers.iter().map(convert).collect()
}

fn select_by_id(ledgers: &[LedgerInfo], ids: &[u64]) -> Vec<LedgerInfo> {
    ledgers.iter().filter(|info| ids.contains(&info.ledger)).copied().collect()
}
