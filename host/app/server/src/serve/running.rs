//! A running server: the owner of its listeners' tasks, and the order in which they stop.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::signal::unix::Signal;
use tokio::time::Instant;
use tracing::{info, warn};
use weir_admin::Admin;

use super::admin::{self, AdminListener};
use super::clients::ClientTasks;
use super::listeners::ClientListeners;
use super::reload::Reloader;
use super::server::{PulsarMode, Server};
use super::signals::Signals;
use super::startup::Opened;
use super::supervision::spawn_until;
use crate::config::{Config, Sources};

/// Signals within this time of the first are duplicates, because a supervisor and a shell may both forward
/// the same one. A later signal forces an immediate exit.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);

pub(super) struct Running<'a> {
    server: &'a Server,
    api: Arc<Admin>,
    admin: AdminListener,
    clients: ClientTasks,
}

impl<'a> Running<'a> {
    /// Starts to serve clients, to read `sources` again on `hangup`, and lastly to serve the admin API.
    pub(super) fn start(
        opened: &'a Opened,
        config: &Config,
        listeners: ClientListeners,
        admin: AdminListener,
        sources: Sources,
        hangup: Signal,
    ) -> anyhow::Result<Self> {
        let server = &opened.server;
        let instance = server.shared_state.as_ref().map(|state| state.instance().name);
        server.audit.resume(instance.unwrap_or_default(), server.extensions.fingerprints());
        let (clients, services) = ClientTasks::spawn(opened, config, listeners)?;
        let api = Arc::new(admin::api(server, config, services, admin.stop.clone()));

        let reloader = Reloader {
            sources,
            started: config.clone(),
            committer: Arc::clone(&server.committer),
            listing: Arc::clone(&server.listing),
            shared_state: server.shared_state.clone(),
            audit: server.audit.clone(),
            failing: Arc::clone(&api.reload_failing),
        };
        let reloading = clients.stop.clone().run_until_cancelled_owned(reloader.run(hangup));
        spawn_until(&clients.stop, "the handler of SIGHUP", reloading);

        let storing =
            weir_plan::recovery::store_observations(server.audit.clone(), Arc::clone(&server.bindings));
        let storing = admin.stop.clone().run_until_cancelled_owned(storing);
        spawn_until(&admin.stop, "the writer of observations", storing);

        let state = server.shared_state.clone();
        let stops = weir_plan::stops::keep_stops(server.audit.clone(), Arc::clone(&server.bindings));
        let keeping = admin.stop.clone().run_until_cancelled_owned(async move {
            if let Some(state) = state {
                state.loaded().await;
            }
            stops.await;
        });
        spawn_until(&admin.stop, "the keeper of stopped filters", keeping);

        let following =
            admin.stop.clone().run_until_cancelled_owned(Arc::clone(&server.bindings).follow_paths());
        spawn_until(&admin.stop, "the reader of bound paths", following);

        let supervising =
            admin.stop.clone().run_until_cancelled_owned(weir_plan::recovery::supervise(api.instance()));
        spawn_until(&admin.stop, "the supervisor of recoveries", supervising);

        admin.open(Arc::clone(&api));
        Ok(Self { server, api, admin, clients })
    }

    /// Drains the server. Gives up after `timeout`, or at another signal.
    pub(super) async fn shut_down(self, timeout: Duration, signals: &mut Signals) {
        let started = Instant::now();
        self.api.ready.store(false, Ordering::Relaxed);
        let shared_state = self.server.shared_state.clone();
        tokio::select! {
            () = tokio::time::sleep(timeout) => {
                warn!("shutdown timed out with work still in flight (limits.drain-timeout)");
            }
            () = self.drain(timeout) => info!("stopped"),
            name = signals.next_after(started + DUPLICATE_SIGNAL_WINDOW) => {
                warn!(signal = name, "received a second signal; exiting immediately");
            }
        }
        if let Some(state) = shared_state {
            state.warn_unless_left();
        }
    }

    async fn drain(self, timeout: Duration) {
        let (started, admin_timeout) = (Instant::now(), timeout / 4);
        // Disconnect clients first, so that the admin API stays available during the drain.
        self.clients.disconnect().await;
        self.server.queues.drain().await;
        // Slow clients have been disconnected by now, so the cursors are always persisted.
        if let PulsarMode::Embedded(broker) = &self.server.pulsar {
            broker.drain().await;
        }
        // The rest of the time is for leaving the shared state, on which later changes depend.
        let instance = self.api.instance();
        if tokio::time::timeout(timeout / 4, weir_plan::recovery::save_acknowledgements(&instance))
            .await
            .is_err()
        {
            warn!(
                "storing the remembered acknowledgements has timed out, so a recovery may repeat their messages"
            );
        }
        if let Some(state) = &self.server.shared_state {
            state.leave(timeout.saturating_sub(admin_timeout + started.elapsed())).await;
        }
        self.admin.close(admin_timeout).await;
    }
}
