//! Manual and automatic offloading of a topic's ledgers to the object store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weir_store::{LedgerInfo, Local, Position, StoreError};
use weir_threshold::{Closed, Status, candidates, due};

use super::{Core, Topic};
use crate::error::BrokerError;
use crate::internal::spell;
use crate::retention::now;

/// The status of a manual offload. It is held in memory, so a restart resets it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffloadStatus {
    /// Whether the offload is running, or how it ended.
    pub status: Status,
    /// Message bytes offloaded so far.
    pub done_bytes: u64,
    /// Message bytes to offload in total.
    pub total_bytes: u64,
}

/// A topic's offload state. An offload continues when its topic is unloaded, and shares this state with the
/// reloaded topic.
#[derive(Default)]
pub(crate) struct Offloading {
    /// The status of the last manual offload. Held briefly.
    asked_for: Mutex<OffloadStatus>,
    /// Held for the duration of an offload.
    turn: tokio::sync::Mutex<()>,
    /// Whether an automatic offload is already waiting for `lock`. It will check all ledgers.
    waiting: AtomicBool,
}

impl Topic {
    /// Returns the status of the last manual offload.
    pub(crate) fn offload_status(&self) -> OffloadStatus {
        self.offloading.asked_for.lock().clone()
    }

    /// Starts offloading the ledgers before a position, without waiting for the result.
    ///
    /// # Errors
    /// Fails if a manual offload is already running. As in Pulsar, other errors are reported in the status.
    pub(crate) fn trigger_offload(self: &Arc<Self>, before: Position) -> Result<(), BrokerError> {
        let mut asked_for = self.offloading.asked_for.lock();
        if asked_for.status == Status::Running {
            return Err(BrokerError::NotAllowed("Offload already in progress".to_owned()));
        }
        *asked_for = OffloadStatus { status: Status::Running, ..OffloadStatus::default() };
        drop(asked_for);
        let topic = Arc::clone(self);
        self.core.engine.tasks.spawn(async move {
            let ended = topic.offload_before(before).await;
            topic.offloading.asked_for.lock().status = match ended {
                Ok(first_unoffloaded) => Status::Success { first_unoffloaded },
                Err(error) => {
                    tracing::warn!(topic = %topic.name(), %error, "offload failed");
                    Status::Error(error.to_string())
                }
            };
            // Local copies may be due for deletion immediately.
            topic.offload_what_is_due();
        });
        Ok(())
    }

    /// Spawns an automatic offload, unless one is already queued.
    pub(crate) fn offload_what_is_due(self: &Arc<Self>) {
        if !self.is_persistent() || self.offloading.waiting.swap(true, Ordering::AcqRel) {
            return;
        }
        let topic = Arc::clone(self);
        self.core.engine.tasks.spawn(async move {
            if let Err(error) = topic.offload_by_itself().await
                && !topic.core.engine.stop.is_cancelled()
            {
                tracing::warn!(topic = %topic.name(), %error, "automatic offload failed; will retry");
            }
        });
    }

    /// Offloads the ledgers that exceed a threshold, and deletes the local copies whose deletion lag has
    /// passed.
    pub(crate) async fn offload_by_itself(&self) -> Result<(), BrokerError> {
        let _turn = self.offloading.turn.lock().await;
        // A ledger that closes from now on needs another run.
        self.offloading.waiting.store(false, Ordering::Release);
        let (core, offloads) = (&self.core, &self.core.engine.offloads);
        let rule = offloads.policies.rule(&core.name);
        offloads.store.read_first(core.id, rule.read_first);
        let ledgers = core.look_at_ledgers().await?;
        let wanted = of_numbers(&ledgers, &due(&as_closed(&ledgers), rule.automatic, now()));
        let offloaded = core.offload(wanted, |_| ()).await;
        // Delete local copies even after a failure, which does not affect ledgers that were offloaded
        // earlier.
        offloaded.and(core.drop_copies().await)
    }

    /// Offloads the ledgers before a position, and returns the id of the first ledger that is not offloaded.
    async fn offload_before(&self, before: Position) -> Result<u64, BrokerError> {
        let _turn = self.offloading.turn.lock().await;
        let ledgers = self.core.look_at_ledgers().await?;
        if !is_a_position(&ledgers, before) {
            let at = spell(Some(before).filter(|before| before.ledger <= i64::MAX as u64));
            return Err(BrokerError::Invalid(format!("Invalid position for offload: {at}")));
        }
        // Report the missing object store even if there is nothing to offload yet.
        if self.core.engine.offloads.store.address().is_none() {
            return Err(StoreError::NoObjectStore.into());
        }
        let wanted = of_numbers(&ledgers, &candidates(&as_closed(&ledgers), before.ledger));
        let offloading = Arc::clone(&self.offloading);
        offloading.asked_for.lock().total_bytes = wanted.iter().map(|one| one.holds.bytes).sum();
        self.core.offload(wanted, move |done| offloading.asked_for.lock().done_bytes = done).await?;
        let first_kept = ledgers.iter().find(|one| one.ledger >= before.ledger).or(ledgers.last());
        Ok(first_kept.map_or(0, |one| one.ledger))
    }

    /// Hands the offload state to the broker when the topic is unloaded.
    pub(crate) fn leave_offloading(&self) {
        self.core.engine.offloads.leave(self.core.id, &self.offloading);
    }
}

impl Core {
    /// Runs blocking work after acquiring one of `permits`.
    async fn one_of_few<T: Send + 'static>(
        self: &Arc<Self>,
        few: &Semaphore,
        work: impl FnOnce(&Arc<Self>) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let _one = few.acquire().await.map_err(|_closed| BrokerError::lost("offloading"))?;
        self.blocking("offloading", work).await
    }

    async fn look_at_ledgers(self: &Arc<Self>) -> Result<Vec<LedgerInfo>, BrokerError> {
        self.one_of_few(&self.engine.offloads.looks, |core| Ok(core.log.ledgers(core.id)?)).await
    }

    /// Offloads ledgers, acquiring a permit for each so that topics alternate. `on_progress` receives the
    /// bytes done. A damaged ledger is skipped, but a store failure ends the run.
    async fn offload(
        self: &Arc<Self>,
        wanted: Vec<LedgerInfo>,
        told: impl Fn(u64) + Clone + Send + Sync + 'static,
    ) -> Result<(), BrokerError> {
        let (mut before, mut failed, mut dropped_at) = (0, None, Instant::now());
        for one in wanted {
            if dropped_at.elapsed() >= self.engine.options.retention.check {
                // A backlog can take hours, so free disk space in the meantime.
                let _told_in_the_log = self.drop_copies().await;
                dropped_at = Instant::now();
            }
            let hear = told.clone();
            let work = move |core: &Arc<Self>| Ok(core.offload_one(&one, &|done| hear(before + done)));
            match self.one_of_few(&self.engine.offloads.turns, work).await? {
                Ok(()) => {}
                Err(error @ StoreError::Damaged(_)) => failed = failed.or(Some(error)),
                Err(error) => return Err(failed.unwrap_or(error).into()),
            }
            before += one.holds.bytes;
            told(before);
        }
        failed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Offloads a ledger, or offloads it again if it already was.
    fn offload_one(&self, one: &LedgerInfo, told: &(dyn Fn(u64) + Sync)) -> Result<(), StoreError> {
        let offloads = &self.engine.offloads;
        let hear = |done| {
            told(done);
            !self.engine.stop.is_cancelled()
        };
        let offloaded = match one.offloaded {
            None => offloads.store.offload(self.id, one.ledger, self.name.as_str(), &hear),
            Some(_) => offloads.store.offload_again(self.id, one.ledger, self.name.as_str(), &hear),
        };
        match offloaded {
            Ok(offloaded) => {
                offloads.tally.ledgers.fetch_add(1, Ordering::Relaxed);
                tracing::info!(
                    topic = %self.name, ledger = one.ledger, bytes = one.holds.bytes,
                    object_bytes = offloaded.object_bytes, "ledger offloaded"
                );
                Ok(())
            }
            // The ledger was deleted in the meantime.
            Err(StoreError::CannotOffload { .. }) => Ok(()),
            Err(error) => {
                offloads.tally.failures.fetch_add(1, Ordering::Relaxed);
                self.offload_failed_at.store(now(), Ordering::Relaxed);
                Err(error)
            }
        }
    }

    /// Deletes the local copies whose deletion lag has passed, and offloads ledgers again whose object is
    /// missing.
    async fn drop_copies(self: &Arc<Self>) -> Result<(), BrokerError> {
        let offloads = &self.engine.offloads;
        let (lag, mut failed) = (offloads.policies.rule(&self.name).deletion_lag, None);
        for one in self.look_at_ledgers().await? {
            let Some(offloaded) = one.offloaded else { continue };
            let age = u128::from(now().saturating_sub(offloaded.at));
            let is_missing = offloads.missing.lock().remove(&(self.id, one.ledger));
            let work: fn(&Self, &LedgerInfo) -> Result<(), StoreError> = match offloaded.local {
                Local::Kept if is_missing => |core, one| core.offload_one(one, &|_| ()),
                Local::Kept if lag.is_none_or(|lag| age < lag.as_millis()) => continue,
                Local::Gone => continue,
                Local::Kept | Local::Going => Self::drop_copy,
            };
            // A bad object makes only its own ledger retain the local copy.
            if let Err(error) = self.one_of_few(&offloads.turns, move |core| Ok(work(core, &one)?)).await {
                tracing::warn!(topic = %self.name, ledger = one.ledger, %error, "failed to delete the local copy of an offloaded ledger");
                failed.get_or_insert(error);
                if !self.one_of_few(&offloads.turns, |core| Ok(core.engine.offloads.store.answers())).await? {
                    break;
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    fn drop_copy(&self, one: &LedgerInfo) -> Result<(), StoreError> {
        let (topic, ledger) = (&self.name, one.ledger);
        match self.engine.offloads.store.drop_local(self.id, ledger, &|| !self.engine.stop.is_cancelled()) {
            Ok(true) => tracing::info!(%topic, ledger, "deleted the local copy of an offloaded ledger"),
            // The deletion was cancelled, or the ledger was deleted in the meantime.
            Ok(false) | Err(StoreError::CannotOffload { .. }) => {}
            Err(error @ StoreError::NotKept { .. }) => {
                tracing::warn!(%topic, ledger, %error, "offloading the ledger again");
                return self.offload_one(one, &|_| ());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns whether a position is within an existing ledger or at its start.
///
/// Source: Pulsar `ManagedLedgerImpl.asyncOffloadPrefix`, `isValidPosition`.
fn is_a_position(ledgers: &[LedgerInfo], at: Position) -> bool {
    let is_in = |one: &LedgerInfo| {
        let end = one.holds.entries + u64::from(one.closed_at.is_none());
        one.ledger == at.ledger && (at.entry == 0 || at.entry < end)
    };
    ledgers.iter().any(is_in)
}

fn as_closed(ledgers: &[LedgerInfo]) -> Vec<Closed> {
    let of = |one: &LedgerInfo| Closed {
        ledger: one.ledger,
        bytes: one.holds.bytes,
        closed_at: one.closed_at,
        offloaded: one.offloaded.is_some(),
    };
    ledgers.iter().map(of).collect()
}

fn of_numbers(ledgers: &[LedgerInfo], numbers: &[u64]) -> Vec<LedgerInfo> {
    ledgers.iter().filter(|one| numbers.contains(&one.ledger)).copied().collect()
}
