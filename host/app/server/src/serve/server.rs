//! Opening of the server's components, from the store up.

mod needs;

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;

use anyhow::{Context, anyhow};
use tracing::info;
use weir_admin::StartupGate;
use weir_auth::admin_token::{self, Token};
use weir_auth::{Announcer, AuditLog};
use weir_broker::queues::{QueueOptions, Queues};
use weir_broker::{Broker, Retention};
use weir_commit::{CommitId, Committer, Outcome};
use weir_filter::{Bindings, Workers};
use weir_host::Host;
use weir_host::unstable::{Loaded, Opening, Parts};
use weir_inspect::Inspector;
use weir_listing::Listing;
use weir_net::Metrics;
use weir_pulsar_gateway::Gateway;
use weir_registry::{Recorders, Registry, WatchOptions};
use weir_state::SharedState;
use weir_store::{Records, RolloverPolicy, Store, StoreError};
use weir_types::Kind;

use super::security::{AUDIT_DIR, Security, open_audit_log};
use super::startup_dirs::StartupDir;
use super::storage::InStore;
use super::validate_classes::{ClassReport, Coverage};
use super::{offload, pulsar_broker, pulsar_gateway, shared_state};
use crate::config::{self, Config, EXTENSIONS_DIR, extensions_dir, host_settings};

/// Entries that weir creates in the data directory. The store comes last because it holds the lock against
/// other instances.
const DATA_DIR_ENTRIES: [&str; 5] =
    [admin_token::FILE_NAME, AUDIT_DIR, EXTENSIONS_DIR, shared_state::STATE_DIR, STORE_DIR];
pub(super) const STORE_DIR: &str = "store";

/// What the other threads can see of a startup.
pub(super) struct Progress {
    pub(super) gate: Arc<StartupGate>,
    joined: OnceLock<SharedState>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { gate: StartupGate::new(), joined: OnceLock::new() }
    }

    /// Withdraws the report of an instance that will not serve, so that the others neither wait for it nor warn of it.
    pub(super) async fn abandon(&self) {
        if let Some(state) = self.joined.get() {
            state.leave(std::time::Duration::ZERO).await;
            state.warn_unless_left();
        }
    }
}

/// What serves Pulsar clients.
pub(super) enum PulsarMode {
    Embedded(Arc<Broker>),
    Gateway(Arc<Gateway>),
}

impl PulsarMode {
    pub(super) fn inspector(&self) -> &Inspector {
        match self {
            Self::Embedded(broker) => broker.inspector(),
            Self::Gateway(gateway) => gateway.inspector(),
        }
    }
}

/// The components of a running server, from the store up to the services that the listeners use.
pub(super) struct Server {
    pub(super) pulsar: PulsarMode,
    pub(super) records: Records,
    pub(super) queues: Arc<Queues>,
    pub(super) workers: Arc<Workers>,
    pub(super) extensions: Arc<Registry>,
    pub(super) listing: Arc<Listing>,
    pub(super) committer: Arc<Committer>,
    pub(super) bindings: Arc<Bindings>,
    pub(super) shared_state: Option<SharedState>,
    pub(super) security: Security,
    pub(super) audit: AuditLog,
    pub(super) metrics: Metrics,
    /// Watches the plugin directory until it is dropped.
    _host: Host,
    _needs: needs::Watch,
}

impl Server {
    /// Opens all components, starting with the store, and then obtains the token. Blocks. On failure, removes
    /// weir's files from a newly created data directory.
    pub(super) fn open(
        config: &Config,
        origins: &config::KeyOrigins,
        security: Security,
        loopback: bool,
        data: &mut StartupDir,
        progress: &Progress,
    ) -> anyhow::Result<(Self, Option<Token>)> {
        let dir = &config.plugins.directory;
        let was_missing = !dir.exists();
        let mut plugins = StartupDir::create(dir)
            .with_context(|| format!("cannot create plugins.directory {}", dir.display()))?;
        progress.gate.step("opening the store (storage.data)");
        let store = open_store(config, data).map_err(|error| needs::explain(config, error))?;
        let opened = Self::open_with_store(&store, config, origins, security, progress, was_missing)
            .and_then(|server| {
                let token = Token::obtain(config.listen.token_source(), &config.storage.data, loopback)?;
                if let Some(token) = &token {
                    server.security.authenticator.set_admin_token(token.clone());
                }
                Ok((server, token))
            });
        match opened {
            Ok(opened) => {
                plugins.keep();
                Ok(opened)
            }
            Err(error) => {
                let error = needs::explain(config, error);
                // The plugin directory may be inside the data directory.
                drop(plugins);
                data.discard(&DATA_DIR_ENTRIES);
                Err(error)
            }
        }
    }

    fn open_with_store(
        store: &Store,
        config: &Config,
        origins: &config::KeyOrigins,
        security: Security,
        progress: &Progress,
        was_missing: bool,
    ) -> anyhow::Result<Self> {
        let audit = open_audit_log(config)?;
        progress.gate.step("loading registered extensions");
        let mut settings = host_settings(config, extensions_dir(config))?;
        settings.payload_rules = config.payload_rules().map_err(|reason| anyhow!(reason))?;
        settings.bindings = config.bindings().map_err(|reason| anyhow!(reason))?;
        settings.storage = Some(Box::new(InStore(store.records())));
        let log = audit.clone();
        settings.registry.audit =
            Recorders(Arc::new(move |record| Box::new(Announcer::new(&log, vec![record]))));
        let opening =
            Opening::start(settings).context("cannot read the registered extensions and bindings")?;
        let Parts { registry, bindings, listing, .. } = opening.parts();
        let (extensions, bindings, listing) =
            (Arc::clone(registry), Arc::clone(bindings), Arc::clone(listing));
        audit.settle_spool(&extensions.fingerprints()).context("cannot read the unfiled audit records")?;
        if was_missing {
            extensions.directory_was_missing(&config.plugins.directory);
        }
        let committer = Arc::clone(&opening.parts().committer);
        // Load the plugin directory first, because the lister and bindings with a configuration depend on it.
        progress.gate.step("loading the plugin directory (plugins.directory)");
        let loaded = watch(config, opening)?;
        progress.gate.step("loading the shared state (gateway.state)");
        let shared_state = shared_state::start(config, &committer, &progress.joined)?;
        let ClassReport { invalid: issues, warnings, .. } =
            ClassReport::validate(config, &extensions, Coverage::Complete);
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if !issues.is_empty() {
            let issues = issues.into_iter().map(|(key, reason)| origins.issue(key, reason));
            return Err(config::ConfigError::Invalid(issues.collect()).into());
        }
        loaded
            .check_configured()
            .map_err(|(i, error)| anyhow!(error).context(format!("bindings[{i}] of the configuration")))?;
        // The shared state does this itself, between its copy on disk and its first poll.
        if shared_state.is_none() {
            committer.restored();
        }
        // With shared state the lister may still arrive. weir is not ready until then.
        let (class, lister_config) = (&config.listing.class, config.listing.config.as_ref());
        if shared_state.is_none()
            && let Err(error) = extensions.configured(class, Kind::Lister, lister_config)
            && !extensions.awaits_recovery(class, lister_config)
        {
            let context =
                format!("cannot start: topic listing is unavailable with listing.class \"{class}\"");
            return Err(anyhow!(error).context(context));
        }
        let threads = match config.limits.filter_threads {
            0 => available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        progress.gate.step("loading topics");
        offload::open(config, store)?;
        let (workers, metrics) = (Arc::new(Workers::new(threads)), Metrics::default());
        let pulsar = if config.is_pulsar_gateway() {
            let core = pulsar_gateway::Core {
                bindings: Arc::clone(&bindings),
                workers: Arc::clone(&workers),
                listing: Arc::clone(&listing),
                shared_state: shared_state.clone().expect(shared_state::REQUIRED),
                metrics: metrics.clone(),
            };
            PulsarMode::Gateway(pulsar_gateway::create(config, &security, core)?)
        } else {
            PulsarMode::Embedded(pulsar_broker::open(
                config,
                store,
                Arc::clone(listing.index()),
                Arc::clone(&bindings),
                Arc::clone(&workers),
            )?)
        };
        let queues = QueueOptions {
            max_queues: config.rocketmq.max_queues,
            retention: Retention {
                size: config.rocketmq.retention_size.map(|size| size.0),
                time: config.rocketmq.retention_time,
                check: config.storage.retention_check,
            },
            ..QueueOptions::default()
        };
        let queues = Queues::open(store, queues).context("cannot read the queues of RocketMQ topics")?;
        settle_records(&audit, &committer).context("cannot start the audit log")?;
        let topics = match &pulsar {
            PulsarMode::Embedded(broker) => broker.metrics().topics,
            PulsarMode::Gateway(_) => 0,
        };
        info!(directory = %config.storage.data.display(), topics, "store opened");
        let needs = needs::watch(config, &extensions).context("cannot watch the files that weir needs")?;
        Ok(Self {
            pulsar,
            records: store.records(),
            queues,
            workers,
            extensions,
            listing,
            committer,
            bindings,
            shared_state,
            security,
            audit,
            metrics,
            _host: loaded.finish(),
            _needs: needs,
        })
    }
}

/// Lets the audit log find out which of the announced commits have taken effect.
fn settle_records(audit: &AuditLog, committer: &Arc<Committer>) -> io::Result<()> {
    let committer = Arc::downgrade(committer);
    audit.start(move |number, nonce| {
        let committer = committer.upgrade().ok_or_else(|| io::Error::other("weir is shutting down"))?;
        Ok(match committer.outcome(CommitId { number, nonce })? {
            Outcome::Committed => weir_auth::Outcome::Committed,
            Outcome::Abandoned => weir_auth::Outcome::Abandoned,
            Outcome::Undecided => weir_auth::Outcome::Undecided,
            Outcome::Forgotten => weir_auth::Outcome::Forgotten,
        })
    })
}

fn open_store(config: &Config, data: &mut StartupDir) -> anyhow::Result<Store> {
    let dir = config.storage.data.join(STORE_DIR);
    let options = weir_store::Options {
        max_entries_per_ledger: config.storage.max_entries_per_ledger,
        sync_appends: config.storage.sync,
        expects_entries: !config.needs_state(),
    };
    let is_in_use = |error: &StoreError| matches!(error, StoreError::InUse { .. });
    let open = || {
        // Even in a data directory that this process created, another instance may have stored messages meanwhile.
        if dir.exists() {
            data.keep();
        }
        Store::open(&dir, options.clone())
    };
    let opened = weir_files::wait_for_lock(open, is_in_use);
    // The store has already logged any repairs.
    let (store, _) = opened.context("cannot open the store")?;
    store.set_rollover_policy(RolloverPolicy {
        max_bytes: config.storage.max_ledger_size.0,
        max_age: config.storage.max_ledger_age,
        min_age: config.storage.min_ledger_age,
    });
    Ok(store)
}

fn watch(config: &Config, opening: Opening) -> anyhow::Result<Loaded> {
    let dir = &config.plugins.directory;
    let options = WatchOptions { poll: config.plugins.poll, ..WatchOptions::default() };
    let started = opening.load_plugins(dir, options);
    started.with_context(|| format!("cannot watch plugins.directory {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_startup_keeps_a_store_that_another_instance_created() {
        let home = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.storage.data = home.path().join("data");
        let mut first = StartupDir::create(&config.storage.data).unwrap();
        let mut second = StartupDir::create(&config.storage.data).unwrap();
        drop(open_store(&config, &mut second).unwrap());

        let _store = open_store(&config, &mut first).unwrap();
        first.discard(&DATA_DIR_ENTRIES);
        assert!(config.storage.data.join(STORE_DIR).exists());
    }
}
