//! The handle to the shared state, and the threads that keep it current.
//!
//! One thread polls the store, one notices if that hangs, one runs the `reporter`, one empties the `outbox`, one assesses
//! the bindings, and one compiles the components of RocketMQ groups, so that none waits for the others. They end when the
//! last handle is dropped. Their steps handle stored data, so a panic ends only that step.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use crossbeam_channel::{Sender, bounded};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use weir_model::{GatewayInit, GatewayInstance};
use weir_tasks::{Problem, contain, spawn_essential};
use weir_types::{ClassName, TopicName};

use crate::confirmation::list;
use crate::error::forget_command;
use crate::notices::NoticesByInstance;
use crate::peers::Peer;
use crate::replica::{Options, Replica};
use crate::reporter::Reporter;
use crate::stores::blocking;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Interval after a step has panicked, because each panic is logged.
const PANIC_INTERVAL: Duration = Duration::from_secs(5);

/// Time that a request waits for the reports or notices of the other instances.
const NOTICES_TIMEOUT: Duration = Duration::from_secs(3);

/// Least time that a shutdown waits for the store, and the interval between its attempts.
const MIN_LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const LEAVE_INTERVAL: Duration = Duration::from_millis(250);

/// This instance's connection to the shared state. Clones are cheap and refer to the same connection.
#[derive(Clone)]
pub struct SharedState(pub(crate) Arc<Replica>);

impl SharedState {
    /// Makes the registry and the binding table follow the shared state and publish their changes to it.
    ///
    /// Blocks while it tries once to load the newest generation. If that fails,
    /// [`unready_reason`](Self::unready_reason) gives the cause. `joined` gets the handle before the first report,
    /// so that a startup which is interrupted can [`leave`](Self::leave).
    ///
    /// # Errors
    /// Fails if the local directory cannot be used or a thread cannot be started.
    pub fn start(options: Options, joined: &OnceLock<Self>) -> io::Result<Self> {
        let extensions = Arc::clone(options.committer.bindings().extensions());
        let replica = Replica::open(options)?;
        joined.get_or_init(|| Self(Arc::clone(&replica)));
        spawn("weir-progress", &replica, |replica| {
            replica.status.send_if_modified(|status| status.check_progress(Instant::now()));
        })?;
        replica.poll();
        let (mut reporter, mut status) = (Reporter::new(&replica), replica.status.subscribe());
        let report = spawn("weir-reports", &replica, move |replica| reporter.step(replica))?;
        let report_assessment = report.clone();
        let mut assessed = replica.status.subscribe();
        spawn("weir-bindings", &replica, move |replica| {
            replica.assess_bindings();
            if assessed.borrow_and_update().has_changed() {
                _ = report_assessment.try_send(());
            }
        })?;
        let wake = spawn("weir-state", &replica, move |replica| {
            let has_returned = replica.poll();
            // A change on another instance waits for the report.
            if status.borrow_and_update().has_changed() {
                _ = report.try_send(());
            }
            if !has_returned {
                std::thread::park_timeout(PANIC_INTERVAL);
            }
        })?;
        // Each compilation counts as a change, which starts the next.
        let compile =
            spawn("weir-groups", &replica, |replica| _ = replica.extensions().compile_next_group())?;
        // The outcome of a trial is published at once. If a channel is full, its step is already due.
        extensions.on_change(move || _ = (wake.try_send(()), compile.try_send(())));
        let unsent = Problem::default();
        spawn("weir-outbox", &replica, move |replica| {
            if replica.status.borrow().failure.is_none() {
                unsent.set(replica.outbox.send(&replica.bucket).err().map(|error| {
                    format!(
                        "the records of subscriptions stay in storage.data, where other instances do not see them: \
                         {error}; check that weir may read and write gateway.state and storage.data"
                    )
                }));
            }
        })?;
        Ok(Self(replica))
    }

    /// Returns why this instance must not accept clients: it has started without one of the classes or bindings of a live
    /// instance, or it has a [`stale_reason`](Self::stale_reason).
    pub fn unready_reason(&self) -> Option<String> {
        let reason = self.0.status.borrow().unready_reason();
        reason.or_else(|| self.stale_reason())
    }

    /// Returns why this instance must stop delivering: it has not been able to follow the store for longer than
    /// `gateway.state-max-outage`, or not since it started. Cheap.
    pub fn stale_reason(&self) -> Option<String> {
        self.0.status.borrow().stale_reason(Instant::now()).map(str::to_owned)
    }

    /// Returns whether this instance lacks a class although it was deployed like one that has it, so that no rollout is to
    /// blame. That happens after the rollback of a plugin file.
    pub fn excuses(&self, class: &ClassName) -> bool {
        self.0.status.borrow().excused_classes.contains(class)
    }

    /// Waits until the state has been loaded from the store.
    pub async fn loaded(&self) {
        // The sender lives as long as this handle.
        drop(self.0.status.subscribe().wait_for(|status| status.unready_reason().is_none()).await);
    }

    /// Returns whether a shared binding that covered this subscription was removed within the last seven days. Only a
    /// store whose records are not [complete](crate::Record::is_complete) has removals, and only the last 1,000.
    /// `topic` may be a partition.
    pub fn was_bound(&self, topic: &TopicName, subscription: &str) -> bool {
        self.0.was_bound(topic, subscription, SystemTime::now())
    }

    /// Like [`init`](crate::init()), and loads the state. Also fails if the store has lost this instance's generation.
    pub async fn init(&self) -> io::Result<GatewayInit> {
        let init = |replica: &Replica| {
            if replica.instance().generation > Some(0) {
                replica.refresh()?;
            }
            crate::init(Arc::clone(&replica.bucket)).inspect(|_| _ = replica.poll())
        };
        blocking(&self.0, init).await
    }

    /// Returns the number of facts about subscriptions that wait in the data directory for the store.
    pub fn unsent_facts(&self) -> usize {
        self.0.outbox.depth()
    }

    /// Applies the newest generation. Blocks, and fails if the store cannot be read.
    pub fn refresh(&self) -> io::Result<()> {
        self.0.refresh()
    }

    /// Returns the current status of this instance.
    pub fn instance(&self) -> GatewayInstance {
        self.0.instance()
    }

    /// Returns the live and the unreachable instances, sorted by name. If the store cannot be read, the others are those
    /// that it last listed, and their errors say so.
    pub async fn instances(&self) -> Vec<GatewayInstance> {
        let others = timeout(NOTICES_TIMEOUT, blocking(&self.0, Replica::survey)).await;
        let mut own = self.instance();
        own.is_answering = true;
        let mut all = match others.map_err(io::Error::from).flatten() {
            Ok(peers) => peers.iter().map(Peer::status).collect(),
            Err(error) => {
                own.last_error
                    .get_or_insert_with(|| format!("cannot read the reports in gateway.state: {error}"));
                let mut unseen = self.0.instances.last_known.lock().clone();
                for instance in &mut unseen {
                    instance.last_error =
                        Some("it cannot be seen while gateway.state does not answer".to_owned());
                }
                unseen
            }
        };
        all.push(own);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Returns the name of an instance of an earlier release that may be filtering. That includes an unreachable one, unless its
    /// `gateway.state-max-outage` has passed. Blocks.
    ///
    /// # Errors
    /// Fails if the reports of the instances cannot be read.
    pub fn earlier_instance(&self) -> io::Result<Option<String>> {
        let earlier = self.0.instances.serving()?.into_iter().find(Peer::is_earlier);
        Ok(earlier.map(|peer| peer.instance.name))
    }

    /// Reads the reports, and says how this instance's local files differ from another's, if they do. Fails if the store does.
    pub async fn disagreement(&self) -> io::Result<Option<String>> {
        blocking(&self.0, Replica::survey).await?;
        Ok(self.0.status.borrow().disagreement())
    }

    /// Returns the names of the other instances, as the store last listed them.
    pub fn known_peers(&self) -> Vec<String> {
        self.0.instances.last_known.lock().iter().map(|instance| instance.name.clone()).collect()
    }

    /// Returns advice for an answer that covers only this instance. `None` if no other is known.
    pub fn ask_others(&self) -> Option<String> {
        let others = list(self.known_peers().into_iter())?;
        Some(format!("this is instance {}; ask {others} directly, with --url", self.0.instances.name()))
    }

    /// Returns the names of the instances that make every change fail, as the store last listed them. They are unreachable,
    /// and may still filter.
    pub fn lost_peers(&self) -> Vec<String> {
        self.0.instances.lost.lock().clone()
    }

    /// Shares what `source` returns with the other instances, from now on. It is called about once a second, and may block.
    pub fn share_notices(&self, source: impl Fn() -> Vec<Value> + Send + Sync + 'static) {
        self.0.notices.source.get_or_init(|| Box::new(source));
    }

    /// Returns what the other live instances share in that way. Fails if the store does, or is slow.
    pub async fn notices(&self) -> io::Result<NoticesByInstance> {
        if let Some(failure) = self.0.status.borrow().failure.clone() {
            return Err(io::Error::other(failure));
        }
        timeout(NOTICES_TIMEOUT, blocking(&self.0, |replica| Ok(replica.notices.others()?))).await?
    }

    /// Removes another instance from the list, and returns whether it was there. If it runs, its next report adds it
    /// again. Fails if the store does.
    pub async fn forget(&self, name: String) -> io::Result<bool> {
        blocking(&self.0, move |replica| Ok(replica.instances.forget(&name)?)).await
    }

    /// Removes this instance from the list, at shutdown. If the store fails, it tries again for `limit`, or at least for two
    /// seconds.
    pub async fn leave(&self, limit: Duration) {
        let attempts = async {
            let mut has_failed = false;
            while let Err(error) = blocking(&self.0, |replica| Ok(replica.instances.leave()?)).await {
                // Changes do not wait for an instance that has never reached the store.
                if self.0.instances.reported.lock().is_none() {
                    return;
                }
                if !std::mem::replace(&mut has_failed, true) {
                    warn!(%error, "cannot withdraw this instance's report; retrying");
                }
                sleep(LEAVE_INTERVAL).await;
            }
            if let Err(error) = blocking(&self.0, |replica| Ok(replica.notices.leave()?)).await {
                debug!(%error, "cannot withdraw this instance's notices, which will expire");
            }
        };
        let _warned_of_at_exit = timeout(limit.max(MIN_LEAVE_TIMEOUT), attempts).await;
    }

    /// Logs the remedy if the store still has a report of this process, which is about to exit.
    pub fn warn_unless_left(&self) {
        let instances = &self.0.instances;
        if instances.reported.lock().is_some() && !instances.is_withdrawn.load(Ordering::Relaxed) {
            warn!(
                "gateway.state still lists this instance, so changes can fail until it starts again, or you run `{}`",
                forget_command(&instances.name())
            );
        }
    }
}

/// Starts a thread that runs `step` at every poll interval, and whenever the returned sender wakes it.
fn spawn(
    name: &'static str,
    replica: &Arc<Replica>,
    mut step: impl FnMut(&Replica) + Send + 'static,
) -> io::Result<Sender<()>> {
    let (replica, (wake, woken)) = (Arc::downgrade(replica), bounded(1));
    // Without a sender, the receiver would not wait.
    let keep_open = wake.clone();
    spawn_essential(name, move || {
        let panicked = Problem::default();
        while let Some(replica) = replica.upgrade() {
            let panic = contain(name, || step(&replica)).err();
            drop(replica);
            let interval = if panic.is_some() { PANIC_INTERVAL } else { POLL_INTERVAL };
            panicked.set(panic.map(|panic| {
                format!("a part of the work on the shared state fails: {panic}. Report this, and restart the instance")
            }));
            let _timed_out = woken.recv_timeout(interval);
        }
        drop(keep_open);
    })?;
    Ok(wake)
}
