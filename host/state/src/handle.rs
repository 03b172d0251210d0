//! The handle to the shared state, and the threads that keep it current.
//!
//! One thread polls the store. Another writes this instance's report and cleans up, so that neither waits for a
//! component to compile. Both end when the last handle is dropped.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Sender, bounded};
use tokio::task::spawn_blocking;
use tracing::{debug, warn};
use weir_model::GatewayInstance;
use weir_registry::ExtensionStore as _;
use weir_types::TopicName;

use crate::instances::REPORT_INTERVAL;
use crate::manifest::ChosenLister;
use crate::replica::{Options, Replica};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);

/// This instance's connection to the shared state. Clones are cheap and refer to the same connection.
#[derive(Clone)]
pub struct SharedState(pub(crate) Arc<Replica>);

impl SharedState {
    /// Makes the registry and the binding table follow the shared state and publish their changes to it.
    ///
    /// Blocks while it tries once to load the newest generation. If that fails, the generation on disk is active, or
    /// else [`unready_reason`](Self::unready_reason) gives the cause.
    ///
    /// # Errors
    /// Fails if the local directory cannot be used or a thread cannot be started.
    pub fn start(options: Options) -> io::Result<Self> {
        let extensions = Arc::clone(options.bindings.extensions());
        let replica = Replica::open(options)?;
        replica.poll();
        let wake = spawn("weir-state", &replica, Replica::poll)?;
        // The outcome of a trial is published at once. If the channel is full, a poll is already due.
        extensions.on_change(move || _ = wake.try_send(()));
        let mut status = replica.status.subscribe();
        let (mut reported, mut cleaned, mut was_failing) = (None::<Instant>, Instant::now(), false);
        spawn("weir-reports", &replica, move |replica| {
            if status.has_changed().unwrap_or(false)
                || reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
            {
                status.mark_unchanged();
                let written = replica.instances.report(replica.instance());
                if let (Err(error), false) = (&written, was_failing) {
                    warn!(%error, "cannot report this instance to the shared state");
                }
                (reported, was_failing) = (Some(Instant::now()), written.is_err());
            }
            if cleaned.elapsed() >= CLEANUP_INTERVAL && replica.status.borrow().failure.is_none() {
                if let Err(error) = replica.clean_up(SystemTime::now()) {
                    warn!(%error, "cannot delete old objects from the shared state");
                }
                cleaned = Instant::now();
            }
        })?;
        Ok(Self(replica))
    }

    /// Returns why this instance must not serve clients: it has never loaded the state, so it does not know the
    /// bindings. Once this is `None`, it stays `None`.
    pub fn unready_reason(&self) -> Option<String> {
        let status = self.0.status.borrow();
        status.generation.is_none().then(|| {
            let cause = status.failure.as_deref().unwrap_or("it is being loaded");
            format!("this instance has never loaded the shared state: {cause}")
        })
    }

    /// Waits until [`unready_reason`](Self::unready_reason) is `None`.
    pub async fn loaded(&self) {
        // The sender lives as long as this handle.
        drop(self.0.status.subscribe().wait_for(|status| status.generation.is_some()).await);
    }

    /// Returns whether a shared binding that covered this subscription was removed within the last seven days. Only
    /// the last 1,000 removals are known. `topic` may be a partition.
    pub fn was_bound(&self, topic: &TopicName, subscription: &str) -> bool {
        self.0.was_bound(topic, subscription, SystemTime::now())
    }

    /// Applies the newest generation. Blocks, and fails if the store cannot be read.
    pub fn refresh(&self) -> io::Result<()> {
        self.0.refresh()
    }

    /// Sets the lister of all instances. With `None`, each uses its configured one. Blocks, and fails if the store
    /// cannot be written.
    pub fn set_lister(&self, lister: Option<&ChosenLister>) -> io::Result<()> {
        self.0.publish(|manifest| manifest.lister = lister.cloned())
    }

    /// Returns the current status of this instance.
    pub fn instance(&self) -> GatewayInstance {
        self.0.instance()
    }

    /// Returns the live instances, sorted by name. If the store cannot be read, that is only this one, with the cause
    /// as its error.
    pub async fn instances(&self) -> Vec<GatewayInstance> {
        let replica = Arc::clone(&self.0);
        let others = spawn_blocking(move || Ok(replica.instances.others(SystemTime::now())?)).await;
        let mut own = self.instance();
        let mut all = others.map_err(io::Error::other).flatten().unwrap_or_else(|error| {
            own.last_error.get_or_insert_with(|| error.to_string());
            Vec::new()
        });
        all.push(own);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Removes this instance from the list of live instances, at shutdown. Its report expires by itself if that fails.
    pub async fn leave(&self) {
        let replica = Arc::clone(&self.0);
        if replica.status.borrow().failure.is_none()
            && let Ok(Err(error)) = spawn_blocking(move || replica.instances.leave()).await
        {
            debug!(%error, "cannot withdraw this instance's report");
        }
    }
}

/// Starts a thread that runs `step` at every poll interval, and whenever the returned sender wakes it.
fn spawn(
    name: &str,
    replica: &Arc<Replica>,
    mut step: impl FnMut(&Replica) + Send + 'static,
) -> io::Result<Sender<()>> {
    let (replica, (wake, woken)) = (Arc::downgrade(replica), bounded(1));
    // Without a sender, the receiver would not wait.
    let keep_open = wake.clone();
    std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        while let Some(replica) = replica.upgrade() {
            step(&replica);
            drop(replica);
            let _timed_out = woken.recv_timeout(POLL_INTERVAL);
        }
        drop(keep_open);
    })?;
    Ok(wake)
}
