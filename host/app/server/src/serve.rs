//! Server lifecycle for `weir serve`: bind the listeners, open the components, print the banner, serve and
//! drain.
//!
//! The components are opened in this order: store, stored registrations, plugin directory, shared state,
//! class validation, broker or gateway, token. Client connections are served only after that.

mod banner;
pub mod check;
mod credentials;
mod endpoint;
mod fd_limit;
mod gateway;
mod group_filters;
pub mod object_store;
mod offload;
mod pulsar_broker;
mod pulsar_gateway;
mod reload;
mod rocketmq;
pub mod security;
mod server;
pub mod shared_state;
mod signals;
mod startup_dirs;
mod storage;
mod supervision;
pub mod validate_classes;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use weir_admin::{Admin, PulsarBackend};
use weir_auth::admin_token::{self, Token};
use weir_net::{AdvertisedAddress, ServiceUrls};
use weir_pulsar::Service;

use crate::config::{self, Config, truncation};
use endpoint::Endpoint;
use security::Security;
use server::{Progress, PulsarMode, Server};
use shared_state::once_loaded;
use signals::Signals;
use startup_dirs::StartupDir;
use supervision::spawn_until;
use weir_tasks::essential;

/// Signals within this time of the first are duplicates, because a supervisor and a shell may both forward
/// the same one. A later signal forces an immediate exit.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);

/// Longest drain after essential work has failed. The drain may need that work, and a restart recovers as after a crash.
const FAILURE_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A server that has started.
pub struct Ready {
    /// The text to print.
    pub banner: String,
    /// The address for Pulsar clients.
    pub pulsar: SocketAddr,
    /// The address of the admin API.
    pub admin: SocketAddr,
    /// The address of the RocketMQ name server, if there is one.
    pub rocketmq: Option<SocketAddr>,
}

/// Binds the listeners, opens the components, calls `on_ready`, and serves until SIGTERM or SIGINT.
///
/// On SIGHUP it reads `sources` again, and applies what can change at run time.
///
/// Shutdown is graceful unless another signal arrives more than a second after the first. During startup the
/// admin server reports progress, and a signal exits immediately.
///
/// # Errors
/// Fails if a component cannot be opened or an address cannot be bound. No token is generated in that case,
/// and directories created by this startup are removed unless another process has put files in them.
///
/// Also fails, after a short drain, if [essential work](weir_tasks) ends while the server runs.
pub async fn run(
    config: Config,
    origins: config::KeyOrigins,
    sources: config::Sources,
    on_ready: impl FnOnce(Ready),
) -> anyhow::Result<()> {
    // Install the handlers first, so that a signal during startup is also handled.
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    let hangup = signal(SignalKind::hangup()).context("cannot install signal handlers")?;
    fd_limit::raise_to_maximum();
    let security = Security::open(&config).map_err(|errors| {
        let issue = |error: weir_net::FileError| {
            origins.issue(error.key.to_owned(), format!("cannot be used: {}", error.reason))
        };
        config::ConfigError::Invalid(errors.into_iter().map(issue).collect())
    })?;
    let (listen, tls, proxies) =
        (&config.listen, security.server_tls.as_ref(), config.listen.trusted_proxies());
    let (pulsar, pulsar_listeners) =
        Endpoint::bind("listen.pulsar", [&listen.pulsar, &listen.pulsar_tls], tls, &proxies).await?;
    let (admin_endpoint, admin_listeners) =
        Endpoint::bind("listen.admin", [&listen.admin, &listen.admin_tls], tls, &proxies).await?;
    let gateway_listeners = gateway::bind(&config).await?;
    let stores_messages = gateway_listeners.is_none() && !config.is_pulsar_gateway();
    let rocketmq_listeners = if stores_messages { rocketmq::bind(&config).await? } else { None };
    let name_server = match &gateway_listeners {
        Some(listeners) => listeners.name_server()?,
        None => rocketmq_listeners.as_ref().map(weir_rocketmq::server::Listeners::name_server).transpose()?,
    };
    // With authentication, a generated token stays valid, but no new one is needed.
    let has_generated_token = config.storage.data.join(admin_token::FILE_NAME).exists();
    let loopback = admin_endpoint.is_loopback() || config.authenticates() && !has_generated_token;
    // Report an invalid token file before creating anything.
    Token::find(config.listen.token_source(), &config.storage.data, loopback)?;
    truncation::check_start(&config, &origins)?;
    let has_used_directory = config.storage.data.join(server::STORE_DIR).exists();
    let mut data = StartupDir::create(&config.storage.data)
        .with_context(|| format!("cannot create data directory {}", config.storage.data.display()))?;

    let (stop_clients, stop_admin) = (CancellationToken::new(), CancellationToken::new());
    let progress = Arc::new(Progress::new());
    let gate = Arc::clone(&progress.gate);
    let serving =
        weir_admin::serve(admin_listeners, config.limits.clone(), Arc::clone(&gate), stop_admin.clone());
    let admin_task = spawn_until(&stop_admin, "the admin listener", serving);
    info!(admin = %admin_endpoint.first(), "starting");
    config.exposure_warnings().iter().for_each(|warning| warn!("{warning}"));
    let opening = {
        let (config, progress) = (config.clone(), Arc::clone(&progress));
        tokio::task::spawn_blocking(move || {
            let opened = Server::open(&config, &origins, security, loopback, &mut data, &progress)?;
            data.keep();
            truncation::remember(&config, &origins);
            anyhow::Ok(opened)
        })
    };
    let (server, token) = tokio::select! {
        opened = opening => {
            if !matches!(opened, Ok(Ok(_))) {
                progress.abandon().await;
            }
            opened.context("startup was aborted")??
        }
        name = signals.next() => {
            // Startup may be blocked on an extension, so do not wait for it. The next startup recovers as
            // after a crash.
            info!(signal = name, "stopped before startup completed");
            progress.abandon().await;
            return Ok(());
        }
        failure = weir_tasks::failure() => {
            progress.abandon().await;
            return Err(failure.into());
        }
    };

    let state = server.shared_state.as_ref();
    server
        .audit
        .resume(state.map(|it| it.instance().name).unwrap_or_default(), server.extensions.fingerprints());
    let advertised = AdvertisedAddress::new(&config.listen.advertised, pulsar.first().port());
    let urls = ServiceUrls {
        plain: pulsar.plain.map(|_| advertised.clone()),
        tls: pulsar.tls.map(|address| match listen.advertised_tls.as_str() {
            "" => advertised.with_port(address.port()),
            configured => AdvertisedAddress::new(configured, address.port()),
        }),
    };
    let (unready, rocketmq_unready_reason) = tokio::sync::watch::channel(None);
    let gateway = gateway_listeners.map(|listeners| {
        gateway::serve(
            &server,
            &config,
            &advertised,
            listeners,
            has_used_directory,
            unready,
            stop_clients.clone(),
        )
    });
    let (gateway, sampler) = gateway.transpose()?.unzip();
    let gateway = gateway.map(|serving| {
        spawn_until(&stop_clients, "the RocketMQ listener", once_loaded(state, &stop_clients, serving))
    });
    let mut rocketmq_service = None;
    let rocketmq_clients = match rocketmq_listeners {
        None => gateway,
        Some(listeners) => {
            let service = rocketmq::service(&server, &config, &advertised, &listeners)?;
            rocketmq_service = Some(Arc::clone(&service));
            let serving = weir_rocketmq::server::serve(listeners, service, stop_clients.clone());
            Some(spawn_until(
                &stop_clients,
                "the RocketMQ listener",
                once_loaded(state, &stop_clients, serving),
            ))
        }
    };
    let (backend, clients) = match &server.pulsar {
        // The gateway refuses clients, with the reason, until the state is loaded.
        PulsarMode::Gateway(gateway) => {
            let verifying = Arc::clone(gateway).verify(pulsar_gateway::survey(&config, &server.security)?);
            let verifying = stop_clients.clone().run_until_cancelled_owned(verifying);
            tokio::spawn(essential("the check of the Pulsar cluster", verifying));
            let serving = Arc::clone(gateway).serve(pulsar_listeners, stop_clients.clone());
            (
                PulsarBackend::gateway(Arc::clone(gateway)),
                spawn_until(&stop_clients, "the Pulsar listener", serving),
            )
        }
        PulsarMode::Embedded(broker) => {
            let service = Arc::new(Service {
                broker: Arc::clone(broker),
                listing: Arc::clone(&server.listing),
                limits: config.limits.clone(),
                urls: urls.clone(),
                authenticator: Arc::clone(&server.security.authenticator),
                metrics: server.metrics.clone(),
            });
            let serving = weir_pulsar::serve(pulsar_listeners, service, stop_clients.clone());
            let backend = PulsarBackend::embedded(
                Arc::clone(broker),
                Arc::clone(&server.listing),
                config.storage.retention(),
            );
            (
                backend,
                spawn_until(&stop_clients, "the Pulsar listener", once_loaded(state, &stop_clients, serving)),
            )
        }
    };
    let admin_relay = match &server.pulsar {
        PulsarMode::Gateway(gateway) if config.gateway.pulsar_admin_relay => Some(Arc::clone(gateway)),
        _ => None,
    };
    let admin = Arc::new(Admin {
        backend,
        admin_relay,
        records: server.records.clone(),
        workers: Arc::clone(&server.workers),
        queues: Arc::clone(&server.queues),
        rocketmq: rocketmq_service,
        extensions: Arc::clone(&server.extensions),
        listing: Arc::clone(&server.listing),
        committer: Arc::clone(&server.committer),
        bindings: Arc::clone(&server.bindings),
        shared_state: server.shared_state.clone(),
        options: admin_options(&config),
        authenticator: Arc::clone(&server.security.authenticator),
        audit: server.audit.clone(),
        advertised,
        urls,
        pulsar: pulsar.first(),
        metrics: server.metrics.clone(),
        permits: weir_admin::Permits::default(),
        console: weir_admin::ConsoleCache::default(),
        stop: stop_admin.clone(),
        ready: AtomicBool::new(true),
        rocketmq_unready_reason,
        rocketmq_gateway: sampler,
        reload_failing: Arc::default(),
    });
    let reloader = reload::Reloader {
        sources,
        started: config.clone(),
        committer: Arc::clone(&server.committer),
        listing: Arc::clone(&server.listing),
        audit: server.audit.clone(),
        failing: Arc::clone(&admin.reload_failing),
    };
    let reloading = stop_clients.clone().run_until_cancelled_owned(reloader.run(hangup));
    spawn_until(&stop_clients, "the handler of SIGHUP", reloading);
    let storing = weir_plan::recovery::store_observations(server.audit.clone(), Arc::clone(&server.bindings));
    spawn_until(
        &stop_admin,
        "the writer of observations",
        stop_admin.clone().run_until_cancelled_owned(storing),
    );
    weir_admin::open(&gate, Arc::clone(&admin));
    let banner = banner::render(&banner::BannerInfo {
        pulsar,
        admin: admin_endpoint,
        authenticates: config.authenticates(),
        rocketmq: name_server,
        cluster: &config.gateway.pulsar_service_url,
        data: absolute(&config.storage.data),
        plugins: absolute(&config.plugins.directory),
        token: token.as_ref(),
        extensions: &server.extensions.list(),
        rejected: &server.extensions.rejected_files(),
    });
    on_ready(Ready { banner, pulsar: pulsar.first(), admin: admin_endpoint.first(), rocketmq: name_server });

    let (outcome, drain_timeout) = tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            (Ok(()), config.limits.drain_timeout)
        }
        failure = weir_tasks::failure() => (Err(failure.into()), config.limits.drain_timeout.min(FAILURE_DRAIN_TIMEOUT)),
    };
    let shutdown_started = Instant::now();
    admin.ready.store(false, Ordering::Relaxed);
    let drained = async {
        // Disconnect clients first, so that the admin API stays available during the drain.
        stop_clients.cancel();
        if let Err(error) = clients.await {
            error!(%error, "the Pulsar listener failed");
        }
        if let Some(clients) = rocketmq_clients
            && let Err(error) = clients.await
        {
            error!(%error, "the RocketMQ listeners failed");
        }
        server.queues.drain().await;
        // Slow clients have been disconnected by now, so the cursors are always persisted.
        if let PulsarMode::Embedded(broker) = &server.pulsar {
            broker.drain().await;
        }
        if let Some(state) = state {
            state.leave().await;
        }
        stop_admin.cancel();
        // Abandoning slow admin requests loses no data.
        if tokio::time::timeout(drain_timeout / 4, admin_task).await.is_err() {
            info!("abandoned admin requests that were still in flight");
        }
    };
    tokio::select! {
        () = tokio::time::sleep(drain_timeout) => {
            warn!("shutdown timed out with work still in flight (limits.drain-timeout)");
        }
        _ended = drained => info!("stopped"),
        name = signals.next_after(shutdown_started + DUPLICATE_SIGNAL_WINDOW) => {
            warn!(signal = name, "received a second signal; exiting immediately");
        }
    }
    outcome
}

fn admin_options(config: &Config) -> weir_admin::Options {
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

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
