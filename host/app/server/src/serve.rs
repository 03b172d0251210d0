//! Server lifecycle for `weir serve`: bind the `listeners`, open the components in `startup`, and serve and
//! shut down in `running`.
//!
//! The components are opened in this order: store, stored registrations, plugin directory, shared state,
//! class validation, broker or gateway, token. Client connections are served only after that.

mod admin;
mod banner;
pub mod check;
mod clients;
mod credentials;
mod endpoint;
mod fd_limit;
mod gateway;
mod group_filters;
mod listeners;
pub mod object_store;
mod offload;
mod pulsar_broker;
mod pulsar_gateway;
mod reload;
mod rocketmq;
mod running;
pub mod security;
mod server;
pub mod shared_state;
mod signals;
mod startup;
mod startup_dirs;
mod storage;
mod supervision;
pub mod validate_classes;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::config::{self, Config};
use admin::AdminListener;
use listeners::{Addresses, Listeners};
use running::Running;
use security::Security;
use signals::Signals;
use startup::{Opened, Startup};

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
    let security = open_security(&config, &origins)?;
    let Listeners { addresses, admin, clients } =
        Listeners::bind(&config, security.server_tls.as_ref()).await?;
    let startup = Startup::prepare(&config, origins, security, addresses.admin)?;

    let admin = AdminListener::spawn(admin, &config, startup.gate());
    info!(admin = %addresses.admin.first(), "starting");
    config.warnings().iter().for_each(|warning| warn!("{warning}"));
    let Some(opened) = startup.open(&config, &mut signals).await? else { return Ok(()) };

    let running = Running::start(&opened, &config, clients, admin, sources, hangup)?;
    on_ready(describe(&opened, &config, addresses));

    let (outcome, drain_timeout) = tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            (Ok(()), config.limits.drain_timeout)
        }
        failure = weir_tasks::failure() => (Err(failure.into()), config.limits.drain_timeout.min(FAILURE_DRAIN_TIMEOUT)),
    };
    running.shut_down(drain_timeout, &mut signals).await;
    outcome
}

/// Loads the keys and certificates. An error names the setting of each file that cannot be used.
fn open_security(config: &Config, origins: &config::KeyOrigins) -> Result<Security, config::ConfigError> {
    Security::open(config).map_err(|errors| {
        let issue = |error: weir_net::FileError| {
            origins.issue(error.key.to_owned(), format!("cannot be used: {}", error.reason))
        };
        config::ConfigError::Invalid(errors.into_iter().map(issue).collect())
    })
}

fn describe(Opened { server, token, .. }: &Opened, config: &Config, addresses: Addresses) -> Ready {
    let Addresses { pulsar, admin, rocketmq } = addresses;
    let banner = banner::render(&banner::BannerInfo {
        pulsar,
        admin,
        authenticates: config.authenticates(),
        rocketmq,
        cluster: &config.gateway.pulsar_service_url,
        data: absolute(&config.storage.data),
        plugins: absolute(&config.plugins.directory),
        token: token.as_ref(),
        extensions: &server.extensions.list(),
        rejected: &server.extensions.rejected_files(),
    });
    Ready { banner, pulsar: pulsar.first(), admin: admin.first(), rocketmq }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
