//! Offloading by itself: looks after loaded topics when one of their ledgers was closed, and from time to time; and
//! deletes objects that no ledger needs.
//!
//! What is offloaded when is said by `policy`; a topic's part is in `topic/offload.rs`, the work itself in the store.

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

/// What may be chosen about offloading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadOptions {
    /// What holds for topics of which neither their own nor their namespace's policy says otherwise.
    pub rule: OffloadRule,
    /// How many topics are offloaded at one time. Pulsar: `managedLedgerOffloadMaxThreads`, 2.
    pub at_once: usize,
    /// How often the object store is searched for objects that nothing knows of. Default: a day.
    pub sweep: Duration,
}

impl Default for OffloadOptions {
    fn default() -> Self {
        Self { rule: OffloadRule::default(), at_once: 2, sweep: Duration::from_secs(24 * 3600) }
    }
}

/// What has become of ledgers since the start.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) ledgers: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) orphans: AtomicU64,
}

/// What all topics share of it.
pub(crate) struct Offloads {
    pub(crate) store: Offload,
    pub(crate) policies: Policies,
    /// One for each ledger that may be written or read back at a time …
    pub(crate) turns: Semaphore,
    /// … and for each topic that may look whether it has one: that waits for no object store.
    pub(crate) looks: Semaphore,
    /// Of topics that were unloaded, as long as something of them goes on. Held for moments.
    left: Mutex<HashMap<TopicId, Weak<Offloading>>>,
    pub(crate) tally: Tally,
    /// Ledgers whose object was not there when the store was searched last: they are offloaded again. Held for moments.
    pub(crate) missing: Mutex<HashSet<(TopicId, u64)>>,
    /// Topics of which a ledger was closed; one name for each ledger.
    closed: mpsc::UnboundedSender<TopicName>,
}

impl Offloads {
    /// What comes out of the channel is for [`follow`].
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

    /// A topic is unloaded, and its offload may go on.
    pub(crate) fn leave(&self, topic: TopicId, offloading: &Arc<Offloading>) {
        let mut left = self.left.lock();
        left.retain(|_, other| other.strong_count() > 0);
        left.insert(topic, Arc::downgrade(offloading));
    }

    /// For a topic that is loaded: what was left of it, if anything.
    pub(crate) fn take_over(&self, topic: TopicId) -> Arc<Offloading> {
        self.left.lock().remove(&topic).and_then(|left| left.upgrade()).unwrap_or_default()
    }

    /// A ledger of this topic was closed. Does not wait.
    pub(crate) fn ledger_closed(&self, topic: &TopicName) {
        // Nobody listens where nothing is offloaded.
        let _nobody = self.closed.send(topic.clone());
    }
}

/// Has ledgers offloaded, and objects deleted, in the background: of the topics that `loaded` gives, as long as what it
/// asks is there. Does nothing where there is no object store.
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

/// Looks after the topics of which a ledger was closed, at once, and after all loaded ones from time to time.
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

/// Deletes objects that no ledger needs, from time to time, and searches the store for others.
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
                tracing::info!(objects = deleted, "objects that no ledger needs any more were deleted");
            }
            if sweeps {
                sweep(&offloads, &go_on)?;
            }
            Ok::<_, weir_store::StoreError>(())
        };
        match tokio::task::spawn_blocking(work).await {
            Ok(Ok(())) if sweeps => swept = Some(Instant::now()),
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "objects were not looked after; trying again later"),
            Err(_) => tracing::error!("looking after objects panicked; trying again later"),
        }
    }
}

fn sweep(offloads: &Offloads, go_on: &dyn Fn() -> bool) -> Result<(), weir_store::StoreError> {
    let swept = offloads.store.sweep(go_on)?;
    tracing::debug!(objects = swept.objects, "the object store was searched");
    if swept.orphans > 0 {
        offloads.tally.orphans.fetch_add(swept.orphans, Ordering::Relaxed);
        tracing::warn!(objects = swept.orphans, names = ?swept.names, "objects that nothing knew of were deleted");
    }
    if !swept.foreign.is_empty() {
        tracing::error!(
            names = ?swept.foreign,
            "objects were not written from this data folder, and stay: is it a backup? Delete them if no other copy needs them"
        );
    }
    for (topic, ledger) in &swept.to_offload_again {
        tracing::warn!(topic = topic.0, ledger, "the object of a ledger is gone; it is offloaded again");
    }
    *offloads.missing.lock() = swept.to_offload_again.into_iter().collect();
    for (topic, ledger) in swept.lost {
        tracing::error!(
            topic = topic.0,
            ledger,
            "a ledger is lost: its object is gone from the object store, and its copy on disk was dropped"
        );
    }
    Ok(())
}

impl Broker {
    /// Begins to offload everything of a topic, or of one partition, in front of a position; how that goes is told by
    /// [`offload_status`](Self::offload_status).
    ///
    /// # Errors
    /// When it does not exist (a partitioned base has no ledgers), or an offload that was asked for runs.
    pub async fn trigger_offload(&self, name: &TopicName, before: Position) -> Result<(), BrokerError> {
        self.topic(name, false).await?.trigger_offload(before)
    }

    /// How the last offload of a topic that was asked for stands.
    ///
    /// # Errors
    /// When it does not exist (a partitioned base has no ledgers).
    pub async fn offload_status(&self, name: &TopicName) -> Result<OffloadStatus, BrokerError> {
        Ok(self.topic(name, false).await?.offload_status())
    }

    /// What a namespace or a topic says about offloading; empty if nobody has said anything.
    ///
    /// # Errors
    /// When it does not exist.
    pub fn offload_policy(&self, of: &PolicyOf) -> Result<OffloadPolicy, BrokerError> {
        self.check_exists(of)?;
        Ok(self.engine().offloads.policies.table().get(of))
    }

    /// What holds for a topic, all levels together.
    pub fn offload_rule(&self, topic: &TopicName) -> OffloadRule {
        self.engine().offloads.policies.rule(topic)
    }

    /// Changes what a namespace or a topic says about offloading, durably; it is in force when this returns.
    ///
    /// # Errors
    /// When it does not exist.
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
        tokio::task::spawn_blocking(work).await.map_err(|_panicked| BrokerError::lost("a change"))??;
        if self.engine().offloads.store.address().is_some() {
            self.loaded().iter().for_each(Topic::offload_what_is_due);
        }
        Ok(())
    }
}
