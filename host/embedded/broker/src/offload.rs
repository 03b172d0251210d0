//! Offload state that all topics share, and the deletion of objects that no ledger references.
//!
//! `policy` decides what is offloaded and when. `broker/offload.rs` checks loaded topics when a ledger closes
//! and periodically, `topic/offload.rs` has the per-topic logic, and the store does the transfer.

pub(crate) mod policy;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use weir_store::{Offload, Records, StoreError, TopicId};
use weir_threshold::Status;
use weir_types::TopicName;

pub use self::policy::{OffloadPolicy, OffloadRule};
use crate::error::BrokerError;
use crate::policies::PolicyTable;
use crate::tasks::sleep_unless_stopped;

/// Offload configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadOptions {
    /// Defaults for settings that neither the topic policy nor the namespace policy specifies.
    pub rule: OffloadRule,
    /// Maximum number of topics that offload concurrently. Default: 2. Pulsar:
    /// `managedLedgerOffloadMaxThreads`.
    pub at_once: usize,
    /// Interval between scans of the object store for orphan objects. Default: one day.
    pub sweep: Duration,
}

impl Default for OffloadOptions {
    fn default() -> Self {
        Self { rule: OffloadRule::default(), at_once: 2, sweep: Duration::from_secs(24 * 3600) }
    }
}

/// Offload counters since start-up.
#[derive(Debug, Default)]
pub(crate) struct OffloadCounters {
    pub(crate) ledgers: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) orphans: AtomicU64,
}

pub(crate) struct OffloadManager {
    pub(crate) store: Offload,
    pub(crate) policies: PolicyTable<OffloadPolicy>,
    /// Limits how many ledgers are uploaded or read back concurrently.
    pub(crate) transfer_permits: Semaphore,
    /// Limits how many topics list their ledgers concurrently. It is separate so that listing never waits for
    /// the object store.
    pub(crate) listing_permits: Semaphore,
    /// Offloads that are still running for unloaded topics. Held briefly.
    detached: Mutex<HashMap<TopicId, Weak<TopicOffloadState>>>,
    pub(crate) counters: OffloadCounters,
    /// Ledgers whose object was missing at the last scan. They will be offloaded again. Held briefly.
    pub(crate) missing: Mutex<HashSet<(TopicId, u64)>>,
    /// Receives the topic's name for each closed ledger.
    closed: mpsc::UnboundedSender<TopicName>,
}

impl OffloadManager {
    /// Creates the shared state, and the receiver of the topics whose ledgers close.
    pub(crate) fn open(
        store: Offload,
        records: &Records,
        options: &OffloadOptions,
        exists: impl Fn(&str) -> bool,
    ) -> Result<(Self, mpsc::UnboundedReceiver<TopicName>), BrokerError> {
        let (closed, receiver) = mpsc::unbounded_channel();
        let policies = PolicyTable::open(records.clone(), options.rule, exists)?;
        let [transfer_permits, listing_permits] = [options.at_once; 2].map(Semaphore::new);
        let (detached, counters, missing) = Default::default();
        Ok((
            Self { store, policies, transfer_permits, listing_permits, detached, counters, missing, closed },
            receiver,
        ))
    }

    /// Retains the offload state of a topic that is being unloaded, because its offload may continue.
    pub(crate) fn detach(&self, topic: TopicId, offloading: &Arc<TopicOffloadState>) {
        let mut detached = self.detached.lock();
        detached.retain(|_, other| other.strong_count() > 0);
        detached.insert(topic, Arc::downgrade(offloading));
    }

    /// Returns the offload state for a topic that is being loaded, reusing that of an offload which is still
    /// running.
    pub(crate) fn attach(&self, topic: TopicId) -> Arc<TopicOffloadState> {
        self.detached.lock().remove(&topic).and_then(|detached| detached.upgrade()).unwrap_or_default()
    }

    /// Signals that a ledger of the topic has been closed. Does not block.
    pub(crate) fn ledger_closed(&self, topic: &TopicName) {
        // There is no receiver if no object store is configured.
        let _no_receiver = self.closed.send(topic.clone());
    }
}

/// Periodically deletes objects that no ledger references any more, and scans the object store for orphans.
pub(crate) async fn clean_object_store(
    offloads: Weak<OffloadManager>,
    interval: Duration,
    scan_interval: Duration,
    stop: CancellationToken,
) {
    let mut last_scan: Option<Instant> = None;
    while sleep_unless_stopped(interval, &stop).await {
        let Some(offloads) = offloads.upgrade() else { return };
        let is_scan_due = last_scan.is_none_or(|last_scan| last_scan.elapsed() >= scan_interval);
        let stop = stop.clone();
        let work = move || {
            let should_continue = || !stop.is_cancelled();
            let deleted = offloads.store.delete_pending(&should_continue)?;
            if deleted > 0 {
                tracing::info!(objects = deleted, "deleted objects that no ledger references any more");
            }
            if is_scan_due {
                sweep(&offloads, &should_continue)?;
            }
            Ok::<_, StoreError>(())
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(Ok(())) if is_scan_due => last_scan = Some(Instant::now()),
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "object store clean-up failed; will retry"),
            Err(_) => tracing::error!("object store clean-up panicked; will retry"),
        }
    }
}

fn sweep(offloads: &OffloadManager, should_continue: &dyn Fn() -> bool) -> Result<(), StoreError> {
    let swept = offloads.store.sweep(should_continue)?;
    tracing::debug!(objects = swept.objects, "scanned the object store");
    if swept.orphans > 0 {
        offloads.counters.orphans.fetch_add(swept.orphans, Ordering::Relaxed);
        tracing::warn!(objects = swept.orphans, names = ?swept.names, "deleted orphan objects");
    }
    if !swept.foreign.is_empty() {
        tracing::error!(
            names = ?swept.foreign,
            "found objects that were not written from this data directory, which may be a restored \
                 backup; they were left in place, so delete them if no other copy needs them"
        );
    }
    for (topic, ledger) in &swept.to_offload_again {
        tracing::warn!(
            topic = topic.0,
            ledger,
            "ledger object is missing from the object store; offloading the ledger again"
        );
    }
    *offloads.missing.lock() = swept.to_offload_again.into_iter().collect();
    for (topic, ledger) in swept.lost {
        tracing::error!(
            topic = topic.0,
            ledger,
            "ledger is lost: its object is missing from the object store and its local copy has been \
                 deleted"
        );
    }
    Ok(())
}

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
pub(crate) struct TopicOffloadState {
    /// The status of the last manual offload. Held briefly.
    pub(crate) manual: Mutex<OffloadStatus>,
    /// Held for the duration of an offload.
    pub(crate) lock: tokio::sync::Mutex<()>,
    /// Whether an automatic offload is already waiting for `lock`. It will check all ledgers.
    pub(crate) is_queued: AtomicBool,
}
