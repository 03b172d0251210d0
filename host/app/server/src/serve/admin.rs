//! The admin listener, which runs from the beginning of the startup, and the API that it serves afterwards.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::info;
use weir_admin::{Admin, StartupGate};
use weir_net::Listener;

use super::clients::ClientServices;
use super::server::{PulsarMode, Server};
use super::supervision::spawn_until;
use crate::config::{self, Config};

pub(super) struct AdminListener {
    pub(super) stop: CancellationToken,
    gate: Arc<StartupGate>,
    task: JoinHandle<()>,
}

impl AdminListener {
    /// Starts to answer requests with the progress of the startup.
    pub(super) fn spawn(listeners: Vec<Listener>, config: &Config, gate: Arc<StartupGate>) -> Self {
        let stop = CancellationToken::new();
        let serving = weir_admin::serve(listeners, config.limits.clone(), Arc::clone(&gate), stop.clone());
        let task = spawn_until(&stop, "the admin listener", serving);
        Self { stop, gate, task }
    }

    /// Lets requests reach the API.
    pub(super) fn open(&self, api: Arc<Admin>) {
        weir_admin::open(&self.gate, api);
    }

    /// Stops the listener, and waits up to `timeout` for requests in flight.
    pub(super) async fn close(self, timeout: Duration) {
        self.stop.cancel();
        // Abandoning slow admin requests loses no data.
        if tokio::time::timeout(timeout, self.task).await.is_err() {
            info!("abandoned admin requests that were still in flight");
        }
    }
}

/// Builds the admin API, whose own tasks end when `stop` is cancelled.
pub(super) fn api(
    server: &Server,
    config: &Config,
    clients: ClientServices,
    stop: CancellationToken,
) -> Admin {
    let admin_relay = match &server.pulsar {
        PulsarMode::Gateway(gateway) if config.gateway.pulsar_admin_relay => Some(Arc::clone(gateway)),
        _ => None,
    };
    Admin {
        backend: clients.pulsar,
        admin_relay,
        records: server.records.clone(),
        workers: Arc::clone(&server.workers),
        queues: Arc::clone(&server.queues),
        rocketmq: clients.rocketmq.embedded,
        extensions: Arc::clone(&server.extensions),
        listing: Arc::clone(&server.listing),
        committer: Arc::clone(&server.committer),
        bindings: Arc::clone(&server.bindings),
        shared_state: server.shared_state.clone(),
        recoveries: Arc::default(),
        options: options(config),
        authenticator: Arc::clone(&server.security.authenticator),
        audit: server.audit.clone(),
        advertised: clients.advertised,
        urls: clients.urls,
        pulsar: clients.pulsar_endpoint.first(),
        metrics: server.metrics.clone(),
        permits: weir_admin::Permits::default(),
        console: weir_admin::ConsoleCache::default(),
        stop,
        ready: AtomicBool::new(true),
        has_listed: AtomicBool::new(false),
        rocketmq_unready_reason: clients.rocketmq.unready_reason,
        rocketmq_gateway: clients.rocketmq.gateway,
        reload_failing: Arc::default(),
    }
}

fn options(config: &Config) -> weir_admin::Options {
    let config::Offload { to, endpoint, region, .. } = config.offload.clone();
    weir_admin::Options {
        limits: config.limits.clone(),
        allowed_hosts: config.listen.allowed_hosts.clone(),
        cluster: config.broker.cluster.clone(),
        auto_create_topics: config.broker.auto_create_topics,
        consumer_filters: config.broker.consumer_filters,
        retention: config.storage.retention(),
        offload: weir_admin::OffloadLocation { to, endpoint, region },
        max_artifact_size: config.plugins.max_artifact_size,
        replay_share: config.plugins.replay_share,
        replay_timeout: config.plugins.replay_timeout,
    }
}
