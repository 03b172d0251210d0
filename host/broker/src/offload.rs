//! Automatic offloading. Checks loaded topics when a ledger closes and periodically, and deletes objects that
//! no ledger references.
//!
//! `policy` decides what is offloaded and when. The per-topic logic is in `topic/offload.rs`, and the store
//! does the transfer.

pub(crate) mod policy;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use weir_filter::TopicName;
use weir_store::{Offload, Position, Records, TopicId};

use crate::broker::Broker;
use crate::error::BrokerError;
use crate::policies::PolicyOf;
use crate::topic::{Engine, OffloadStatus, Offloading, Topic};

use policy::{OffloadPolicy, OffloadRule, Policies};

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
pub(crate) struct Tally {
    pub(crate) ledgers: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) orphans: AtomicU64,
}

/// Offload state shared by all topics.
pub(crate) struct Offloads {
    pub(crate) store: Offload,
    pub(crate) policies: Policies,
    /// Limits how many ledgers are uploaded or read back concurrently.
    pub(crate) turns: Semaphore,
    /// Limits how many topics list their ledgers concurrently. It is separate so that listing never waits for
    /// the object store.
    pub(crate) looks: Semaphore,
    /// Offloads that are still running for unloaded topics. Held briefly.
    left: Mutex<HashMap<TopicId, Weak<Offloading>>>,
    pub(crate) tally: Tally,
    /// Ledgers whose object was missing at the last scan. They will be offloaded again. Held briefly.
    pub(crate) missing: Mutex<HashSet<(TopicId, u64)>>,
    /// Receives the topic's name for each closed ledger.
    closed: mpsc::UnboundedSender<TopicName>,
}

impl Offloads {
    /// Creates the shared state, and the receiver to pass to [`offload_due_ledgers`].
    pub(crate) fn open(
        store: Offload,
        records: &Records,
        options: &OffloadOptions,
        exists: impl Fn(&str) -> bool,
    ) -> Result<(Self, mpsc::UnboundedReceiver<TopicName>), BrokerError> {
        let (closed, told) = mpsc::unbounded_channel();
        let policies = Policies::open(records.clone(), options.rule, exists)?;
        let [turns, looks] = [options.at_once; 2].map(Semaphore::new);
        let (left, tally, missing) = Default::default();
        Ok((Self { store, policies, turns, looks, left, tally, missing, closed }, told))
    }

    /// Retains the offload state of a topic that is being unloaded, because its offload may continue.
    pub(crate) fn leave(&self, topic: TopicId, offloading: &Arc<Offloading>) {
        let mut left = self.left.lock();
        left.retain(|_, other| other.strong_count() > 0);
        left.insert(topic, Arc::downgrade(offloading));
    }

    /// Returns the offload state for a topic that is being loaded, reusing that of an offload which is still
    /// running.
    pub(crate) fn take_over(&self, topic: TopicId) -> Arc<Offloading> {
        self.left.lock().remove(&topic).and_then(|left| left.upgrade()).unwrap_or_default()
    }

    /// Signals that a ledger of the topic has been closed. Does not block.
    pub(crate) fn ledger_closed(&self, topic: &TopicName) {
        // There is no receiver if no object store is configured.
        let _nobody = self.closed.send(topic.clone());
    }
}

/// Starts the background tasks that offload the ledgers of loaded topics and delete unreferenced objects.
/// They end when the broker is dropped. Does nothing without an object store.
pub(crate) fn start<T: Send + Sync + 'static>(
    engine: &Engine,
    of: Weak<T>,
    loaded: fn(&T, Option<&TopicName>) -> Vec<Arc<Topic>>,
    closed: mpsc::UnboundedReceiver<TopicName>,
) {
    let Engine { offloads, options, tasks, stop, .. } = engine;
    if offloads.store.address().is_none() {
        return;
    }
    let every = options.retention.check;
    tasks.spawn(follow(of, loaded, closed, every, stop.child_token()));
    tasks.spawn(tidy(Arc::downgrade(offloads), every, options.offload.sweep, stop.child_token()));
}

/// Offloads due ledgers: immediately for a topic whose ledger has closed, and periodically for all loaded
/// topics.
async fn follow<T: Send + Sync + 'static>(
    of: Weak<T>,
    loaded: fn(&T, Option<&TopicName>) -> Vec<Arc<Topic>>,
    mut closed: mpsc::UnboundedReceiver<TopicName>,
    every: Duration,
    stop: CancellationToken,
) {
    let mut next = tokio::time::interval(every);
    loop {
        let name = tokio::select! {
            () = stop.cancelled() => return,
            name = closed.recv() => name,
            _ = next.tick() => None,
        };
        let Some(topics) = of.upgrade().map(|of| loaded(&of, name.as_ref())) else { return };
        topics.iter().for_each(Topic::offload_what_is_due);
    }
}

/// Periodically deletes objects that no ledger references any more, and scans the object store for orphans.
async fn tidy(offloads: Weak<Offloads>, every: Duration, sweep_every: Duration, stop: CancellationToken) {
    let mut swept: Option<Instant> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(every) => {}
        }
        let Some(offloads) = offloads.upgrade() else { return };
        let sweeps = swept.is_none_or(|swept| swept.elapsed() >= sweep_every);
        let stop = stop.clone();
        let work = move || {
            let go_on = || !stop.is_cancelled();
            let deleted = offloads.store.clean(&go_on)?;
            if deleted > 0 {
                tracing::info!(objects = deleted, "deleted objects that no ledger references any more");
            }
            if sweeps {
                sweep(&offloads, &go_on)?;
            }
            Ok::<_, weir_store::StoreError>(())
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(Ok(())) if sweeps => swept = Some(Instant::now()),
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "object store clean-up failed; will retry"),
            Err(_) => tracing::error!("object store clean-up panicked; will retry"),
        }
    }
}

fn sweep(offloads: &Offloads, go_on: &dyn Fn() -> bool) -> Result<(), weir_store::StoreError> {
    let swept = offloads.store.sweep(go_on)?;
    tracing::debug!(objects = swept.objects, "scanned the object store");
    if swept.orphans > 0 {
        offloads.tally.orphans.fetch_add(swept.orphans, Ordering::Relaxed);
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

impl Broker {
    /// Starts offloading the ledgers of a topic or partition that precede a position.
    /// [`offload_status`](Self::offload_status) reports the progress.
    ///
    /// # Errors
    /// Fails if the topic does not exist or a manual offload is already running. A partitioned base topic has
    /// no ledgers.
    pub async fn trigger_offload(&self, name: &TopicName, before: Position) -> Result<(), BrokerError> {
        self.topic(name, false).await?.trigger_offload(before)
    }

    /// Returns the status of a topic's last manual offload.
    ///
    /// # Errors
    /// Fails if the topic does not exist. A partitioned base topic has no ledgers.
    pub async fn offload_status(&self, name: &TopicName) -> Result<OffloadStatus, BrokerError> {
        Ok(self.topic(name, false).await?.offload_status())
    }

    /// Returns the offload policy of a namespace or topic, which is empty if none is set.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub fn offload_policy(&self, of: &PolicyOf) -> Result<OffloadPolicy, BrokerError> {
        self.check_exists(of)?;
        Ok(self.engine().offloads.policies.table().get(of))
    }

    /// Returns a topic's effective offload settings, merged from all levels.
    pub fn offload_rule(&self, topic: &TopicName) -> OffloadRule {
        self.engine().offloads.policies.rule(topic)
    }

    /// Updates the offload policy of a namespace or topic. The change is active and durable when this
    /// returns.
    ///
    /// # Errors
    /// Fails if the namespace or topic does not exist.
    pub async fn change_offload_policy(
        self: &Arc<Self>,
        of: PolicyOf,
        change: impl FnOnce(&mut OffloadPolicy) + Send + 'static,
    ) -> Result<(), BrokerError> {
        let broker = Arc::clone(self);
        let work = move || {
            let policies = broker.engine().offloads.policies.table();
            policies.change(&of, || broker.check_exists(&of), change)
        };
        tokio::task::spawn_blocking(work)
            .await
            .map_err(|_panicked| BrokerError::lost("a policy change"))??;
        if self.engine().offloads.store.address().is_some() {
            self.loaded().iter().for_each(Topic::offload_what_is_due);
        }
        Ok(())
    }
}
