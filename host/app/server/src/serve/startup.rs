//! Startup: checks the data directory, and opens the components on a blocking thread that a signal can abandon.

use std::sync::Arc;

use anyhow::Context as _;
use tracing::info;
use weir_admin::StartupGate;
use weir_auth::admin_token::{self, Token};

use super::endpoint::Endpoint;
use super::security::Security;
use super::server::{Progress, STORE_DIR, Server};
use super::signals::Signals;
use super::startup_dirs::StartupDir;
use crate::config::{Config, KeyOrigins, truncation};

/// A startup that has its data directory, but has opened nothing in it.
pub(super) struct Startup {
    origins: KeyOrigins,
    security: Security,
    /// Whether the admin API may run without a token of its own.
    loopback: bool,
    has_used_directory: bool,
    data: StartupDir,
    progress: Arc<Progress>,
}

/// The result of a startup.
pub(super) struct Opened {
    pub(super) server: Server,
    pub(super) token: Option<Token>,
    /// Whether the data directory had a store before this startup.
    pub(super) has_used_directory: bool,
}

impl Startup {
    /// Makes the checks that need no component, and then creates the data directory.
    pub(super) fn prepare(
        config: &Config,
        origins: KeyOrigins,
        security: Security,
        admin: Endpoint,
    ) -> anyhow::Result<Self> {
        let directory = &config.storage.data;
        // With authentication, a generated token stays valid, but no new one is needed.
        let has_generated_token = directory.join(admin_token::FILE_NAME).exists();
        let loopback = admin.is_loopback() || config.authenticates() && !has_generated_token;
        // Report an invalid token file before creating anything.
        Token::find(config.listen.token_source(), directory, loopback)?;
        truncation::check_start(config, &origins)?;
        let has_used_directory = directory.join(STORE_DIR).exists();
        let data = StartupDir::create(directory)
            .with_context(|| format!("cannot create data directory {}", directory.display()))?;
        Ok(Self {
            origins,
            security,
            loopback,
            has_used_directory,
            data,
            progress: Arc::new(Progress::new()),
        })
    }

    /// Returns the gate through which the admin listener reports this startup's progress.
    pub(super) fn gate(&self) -> Arc<StartupGate> {
        Arc::clone(&self.progress.gate)
    }

    /// Opens the components. Returns `None` if a signal arrives first.
    pub(super) async fn open(self, config: &Config, signals: &mut Signals) -> anyhow::Result<Option<Opened>> {
        let progress = Arc::clone(&self.progress);
        let config = config.clone();
        let opening = tokio::task::spawn_blocking(move || self.open_blocking(&config));
        let error = tokio::select! {
            opened = opening => match opened.context("startup was aborted").flatten() {
                Ok(opened) => return Ok(Some(opened)),
                Err(error) => error,
            },
            name = signals.next() => {
                // Startup may be blocked on an extension, so do not wait for it. The next startup recovers as
                // after a crash.
                info!(signal = name, "stopped before startup completed");
                progress.abandon().await;
                return Ok(None);
            }
            failure = weir_tasks::failure() => failure.into(),
        };
        progress.abandon().await;
        Err(error)
    }

    fn open_blocking(self, config: &Config) -> anyhow::Result<Opened> {
        let Self { origins, security, loopback, has_used_directory, mut data, progress } = self;
        let (server, token) = Server::open(config, &origins, security, loopback, &mut data, &progress)?;
        data.keep();
        truncation::remember(config, &origins);
        Ok(Opened { server, token, has_used_directory })
    }
}
