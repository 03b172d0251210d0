//! Server lifecycle for `weir serve`: bind the listeners, open the components, print the banner, serve and
//! drain.

mod banner;
mod credentials;
mod fd_limit;
mod gateway;
pub(crate) mod offload;
mod startup_dirs;
pub(crate) mod validate_classes;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;
use std::time::Duration;

use anyhow::{Context, anyhow};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use weir_broker::queues::{QueueOptions, Queues};
use weir_broker::{Broker, BrokerOptions, Retention, TopicRule};
use weir_filter::{Binding, Bindings, GroupFilters, Shadows, Workers, usage_in};
use weir_listing::{Index, Listing};
use weir_registry::{ClassOptions, ClassUsage, Registry, TrialRule, WatchOptions, Watcher};
use weir_store::{RolloverPolicy, Store};
use weir_types::Kind;
use weir_wire::pulsar::FRAME_PADDING;

use crate::config::{self, Config};
use startup_dirs::StartupDir;
use weir_admin::Admin;
use weir_admin::token::{self, Token};
use weir_net::AdvertisedAddress;
use weir_net::Metrics;
use weir_pulsar::{PulsarEntryDecoder, Service};
use weir_rocketmq::server as rocketmq;

/// Signals within this time of the first are duplicates, because a supervisor and a shell may both forward
/// the same one. A later signal forces an immediate exit.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);

/// Entries that weir creates in the data directory. The store comes last because it holds the lock against
/// other instances.
const DATA_DIR_ENTRIES: [&str; 3] = [token::FILE_NAME, EXTENSIONS_DIR, STORE_DIR];
const EXTENSIONS_DIR: &str = "extensions";
const STORE_DIR: &str = "store";

/// The components of a running server, from the store up to the services that the listeners use.
struct Server {
    broker: Arc<Broker>,
    queues: Arc<Queues>,
    /// Filter worker threads.
    workers: Arc<Workers>,
    extensions: Arc<Registry>,
    listing: Arc<Listing>,
    bindings: Arc<Bindings>,
    /// Plugin directory watcher, stopped on drop.
    _watcher: Watcher,
}

/// Binds the listeners, opens the components, prints the banner, and serves until SIGTERM or SIGINT.
///
/// Shutdown is graceful unless another signal arrives more than a second after the first. During startup the
/// admin server reports progress, and a signal exits immediately.
///
/// # Errors
/// Fails if a component cannot be opened or an address cannot be bound. No token is generated in that case,
/// and directories created by this startup are removed unless another process has put files in them.
pub(crate) async fn run(config: Config, origins: config::KeyOrigins) -> anyhow::Result<()> {
    // Install the handlers first, so that a signal during startup is also handled.
    let mut signals = Signals::new().context("cannot install signal handlers")?;
    fd_limit::raise_to_maximum();
    let pulsar_listener = bind("listen.pulsar", &config.listen.pulsar).await?;
    let admin_listener = bind("listen.admin", &config.listen.admin).await?;
    let gateway_listeners = gateway::bind(&config).await?;
    let rocketmq_listeners = if gateway_listeners.is_none() { bind_rocketmq(&config).await? } else { None };
    let name_server = match &gateway_listeners {
        Some(listeners) => listeners.name_server()?,
        None => rocketmq_listeners.as_ref().map(rocketmq::Listeners::name_server).transpose()?,
    };
    let pulsar_address = pulsar_listener.local_addr()?;
    let admin_address = admin_listener.local_addr()?;
    let loopback = admin_address.ip().is_loopback();
    // Report an invalid token file before creating anything.
    Token::find(config.listen.token_source(), &config.storage.data, loopback)?;
    let mut data = StartupDir::create(&config.storage.data)
        .with_context(|| format!("cannot create data directory {}", config.storage.data.display()))?;

    let (stop_clients, stop_admin) = (CancellationToken::new(), CancellationToken::new());
    let gate = weir_admin::StartupGate::new();
    let serving =
        weir_admin::serve(admin_listener, config.limits.clone(), Arc::clone(&gate), stop_admin.clone());
    let mut admin_task = tokio::spawn(serving);
    info!(admin = %admin_address, "starting");
    let opening = {
        let (config, gate) = (config.clone(), Arc::clone(&gate));
        // Open on a blocking thread inside the runtime context, because the broker spawns tasks.
        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || {
            let _runtime_guard = runtime.enter();
            let opened = Server::open(&config, &origins, loopback, &mut data, &gate)?;
            data.keep();
            anyhow::Ok(opened)
        })
    };
    let (server, token) = tokio::select! {
        opened = opening => opened.context("startup was aborted")??,
        name = signals.next() => {
            // Startup may be blocked on an extension, so do not wait for it. The next startup recovers as
            // after a crash.
            info!(signal = name, "stopped before startup completed");
            return Ok(());
        }
    };

    let metrics = Metrics::default();
    let advertised = AdvertisedAddress::new(&config.listen.advertised, pulsar_address.port());
    let service = Arc::new(Service {
        broker: Arc::clone(&server.broker),
        listing: Arc::clone(&server.listing),
        limits: config.limits.clone(),
        advertised: advertised.clone(),
        metrics: metrics.clone(),
    });
    let gateway = gateway_listeners.map(|listeners| {
        tokio::spawn(gateway::serve(&server, &config, &advertised, &metrics, listeners, stop_clients.clone()))
    });
    let mut rocketmq_service = None;
    let rocketmq_clients = match rocketmq_listeners {
        None => gateway,
        Some(listeners) => {
            let port = listeners.broker()?.port();
            let advertised = advertised.with_port(port);
            let filter_server = listeners.filter_server()?;
            let uploads = config.rocketmq.upload.is_allowed(listeners.are_loopback()?);
            let setting = rocketmq::ServiceOptions {
                filter_server: filter_server.map(|address| advertised.with_port(address.port())),
                max_attempts: config.broker.quarantine_after,
                limits: config.limits.clone(),
                max_filter_size: config.plugins.max_artifact_size.bytes(),
                config: config.rocketmq.clone(),
                auto_create_topics: config.broker.auto_create_topics,
                cluster: config.broker.cluster.clone(),
                advertised,
                port,
                metrics: metrics.clone(),
                decisions: server.broker.group_decisions(),
            };
            let filters = GroupFilters::new(Arc::clone(&server.bindings), uploads);
            let (queues, workers) = (Arc::clone(&server.queues), Arc::clone(&server.workers));
            let service = Arc::new(rocketmq::Service::new(queues, filters, workers, setting));
            rocketmq_service = Some(Arc::clone(&service));
            Some(tokio::spawn(rocketmq::serve(listeners, service, stop_clients.clone())))
        }
    };
    let admin = Arc::new(Admin {
        queues: Arc::clone(&server.queues),
        rocketmq: rocketmq_service,
        broker: Arc::clone(&server.broker),
        extensions: Arc::clone(&server.extensions),
        listing: Arc::clone(&server.listing),
        bindings: Arc::clone(&server.bindings),
        options: admin_options(&config),
        token: token.clone(),
        advertised,
        pulsar: pulsar_address,
        metrics,
        permits: weir_admin::Permits::default(),
        stop: stop_admin.clone(),
        ready: AtomicBool::new(false),
    });

    let clients = tokio::spawn(weir_pulsar::serve(pulsar_listener, service, stop_clients.clone()));
    admin.ready.store(true, Ordering::Relaxed);
    weir_admin::open(&gate, Arc::clone(&admin));
    banner::print(&banner::BannerInfo {
        pulsar: pulsar_address,
        admin: admin_address,
        rocketmq: name_server,
        data: absolute(&config.storage.data),
        plugins: absolute(&config.plugins.directory),
        token: token.as_ref(),
        extensions: &server.extensions.list(),
        rejected: &server.extensions.rejected_files(),
    });

    tokio::select! {
        name = signals.next() => info!(signal = name, "stopping"),
        ended = &mut admin_task => return Err(anyhow!("the admin listener stopped unexpectedly: {ended:?}")),
    }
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
        server.broker.drain().await;
        stop_admin.cancel();
        // Abandoning slow admin requests loses no data.
        if tokio::time::timeout(config.limits.drain_timeout / 4, admin_task).await.is_err() {
            info!("abandoned admin requests that were still in flight");
        }
    };
    tokio::select! {
        () = tokio::time::sleep(config.limits.drain_timeout) => {
            warn!("shutdown timed out with work still in flight (limits.drain-timeout)");
        }
        _ended = drained => info!("stopped"),
        name = signals.next_after(shutdown_started + DUPLICATE_SIGNAL_WINDOW) => {
            warn!(signal = name, "received a second signal; exiting immediately");
        }
    }
    Ok(())
}

impl Server {
    /// Opens all components, starting with the store, and then obtains the token. Blocks. On failure, removes
    /// weir's files from a newly created data directory.
    fn open(
        config: &Config,
        origins: &config::KeyOrigins,
        loopback: bool,
        data: &mut StartupDir,
        gate: &weir_admin::StartupGate,
    ) -> anyhow::Result<(Self, Option<Token>)> {
        let dir = &config.plugins.directory;
        let was_missing = !dir.exists();
        let plugins = StartupDir::create(dir)
            .with_context(|| format!("cannot create plugins.directory {}", dir.display()))?;
        gate.step("opening the store (storage.data)");
        let store = open_store(config)?;
        let opened = Self::open_with_store(&store, config, origins, gate, was_missing).and_then(|server| {
            let token = Token::obtain(config.listen.token_source(), &config.storage.data, loopback)?;
            Ok((server, token))
        });
        match opened {
            Ok(opened) => {
                plugins.keep();
                Ok(opened)
            }
            Err(error) => {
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
        gate: &weir_admin::StartupGate,
        was_missing: bool,
    ) -> anyhow::Result<Self> {
        gate.step("loading registered extensions");
        let extensions = open_extensions(config)?;
        if was_missing {
            extensions.directory_was_missing(&config.plugins.directory);
        }
        let shadows = Shadows::new(Arc::clone(&extensions), config.plugins.shadow_share.0);
        let bindings = Arc::new(Bindings::with_shadows(shadows));
        let class = config.listing.class.clone();
        let from_file = config.bindings().map_err(|reason| anyhow!(reason))?;
        let stored = Broker::stored_bindings(store).context("cannot read the stored bindings")?;
        let opened = Arc::new(AtomicBool::new(false));
        // Set this before scanning the plugin directory: a file that changed while weir was stopped may no
        // longer be the kind of extension that its class is used as.
        extensions.set_usage({
            let initial_bindings: Vec<Binding> = from_file.iter().chain(&stored).cloned().collect();
            let (bound, opened, class) = (Arc::downgrade(&bindings), Arc::clone(&opened), class.clone());
            let configs: Vec<_> = config.listing.config.iter().cloned().collect();
            move |queried| {
                if *queried == class {
                    return Some(ClassUsage { configs: configs.clone(), ..Kind::Lister.into() });
                }
                // During startup the bindings are still being added one at a time.
                if !opened.load(Ordering::Acquire)
                    && let Some(usage) = usage_in(&initial_bindings, queried)
                {
                    return Some(usage);
                }
                bound.upgrade()?.usage(queried)
            }
        });
        // Load the plugin directory first, because the lister and bindings with a configuration depend on it.
        gate.step("loading the plugin directory (plugins.directory)");
        let watcher = watch(config, &extensions)?;
        let issues = validate_classes::ClassReport::validate(
            config,
            &extensions,
            validate_classes::Coverage::Complete,
        )
        .invalid;
        if !issues.is_empty() {
            let issues = issues.into_iter().map(|(key, reason)| origins.issue(key, reason));
            return Err(config::ConfigError::Invalid(issues.collect()).into());
        }
        bindings
            .put_all(from_file)
            .map_err(|(i, error)| anyhow!(error).context(format!("bindings[{i}] of the configuration")))?;
        let index = Arc::new(Index::default());
        extensions.configured(&class, Kind::Lister, config.listing.config.as_ref()).with_context(|| {
            format!("cannot start: topic listing is unavailable with listing.class \"{class}\"")
        })?;
        let listing =
            Arc::new(Listing::new(Arc::clone(&extensions), Arc::clone(&index), config.listing.clone()));
        let threads = match config.limits.filter_threads {
            0 => available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let max_message_size = config.limits.max_message_size.bytes();
        // Clients apply their size limit to a message or chunk without its headers, so an entry may exceed it
        // by the frame padding. Anything larger is rejected as an oversized frame.
        let max_entry = max_message_size + FRAME_PADDING;
        let options = BrokerOptions {
            cluster: config.broker.cluster.clone(),
            auto_create_topics: config.broker.auto_create_topics,
            max_message_size: max_entry,
            max_partitions: config.broker.max_partitions,
            withhold_initial_backoff: config.broker.withhold_initial_backoff,
            withhold_max_backoff: config.broker.withhold_max_backoff,
            max_withheld: config.broker.max_withheld,
            quarantine_after: config.broker.quarantine_after,
            max_quarantined: config.broker.max_quarantined,
            pending_deliveries: config.limits.pending_deliveries.bytes(),
            total_pending_deliveries: config.limits.total_pending_deliveries.bytes(),
            retention: config.storage.retention(),
            offload: offload::options(&config.offload),
            rule: TopicRule {
                schema_compatibility: config.broker.schema_compatibility,
                deduplication: config.broker.deduplication,
                message_ttl: config.broker.message_ttl,
                retention: None,
            },
        };
        gate.step("loading topics");
        offload::open(config, store)?;
        let decoder = Arc::new(PulsarEntryDecoder::new(max_entry));
        let workers = Arc::new(Workers::new(threads));
        let broker =
            Broker::open(store, index, Arc::clone(&bindings), Arc::clone(&workers), decoder, options)
                .context("cannot open the broker")?;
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
        opened.store(true, Ordering::Release);
        info!(directory = %config.storage.data.display(), topics = broker.metrics().topics, "store opened");
        Ok(Self { broker, queues, workers, extensions, listing, bindings, _watcher: watcher })
    }
}

fn admin_options(config: &Config) -> weir_admin::Options {
    let config::Offload { to, endpoint, region, .. } = config.offload.clone();
    weir_admin::Options {
        limits: config.limits.clone(),
        cluster: config.broker.cluster.clone(),
        auto_create_topics: config.broker.auto_create_topics,
        retention: config.storage.retention(),
        offload: weir_admin::OffloadLocation { to, endpoint, region },
        lister_class: config.listing.class.clone(),
        max_artifact_size: config.plugins.max_artifact_size,
        replay_share: config.plugins.replay_share,
        replay_timeout: config.plugins.replay_timeout,
    }
}

fn open_store(config: &Config) -> anyhow::Result<Store> {
    let dir = config.storage.data.join(STORE_DIR);
    let options = weir_store::Options {
        max_entries_per_ledger: config.storage.max_entries_per_ledger,
        sync_appends: config.storage.sync,
    };
    // The store has already logged any repairs.
    let (store, _) = Store::open(&dir, options).context("cannot open the store")?;
    store.set_rollover_policy(RolloverPolicy {
        max_bytes: config.storage.max_ledger_size.0,
        max_age: config.storage.max_ledger_age,
        min_age: config.storage.min_ledger_age,
    });
    Ok(store)
}

fn open_extensions(config: &Config) -> anyhow::Result<Arc<Registry>> {
    Registry::open(options(config, extensions_dir(config)), builtins())
        .context("cannot read the registered extensions")
}

/// Returns the directory that stores registrations and their artifacts.
pub(crate) fn extensions_dir(config: &Config) -> PathBuf {
    config.storage.data.join(EXTENSIONS_DIR)
}

/// Returns the built-in extensions.
pub(crate) fn builtins() -> Vec<weir_registry::Builtin> {
    let mut builtins = weir_filter::builtins();
    builtins.push(weir_listing::property_equality());
    builtins
}

/// Builds the registry options from `[plugins]` and `[extensions]`, for extensions stored in `dir`.
pub(crate) fn options(config: &Config, dir: PathBuf) -> weir_registry::Options {
    let limits = |extension: &config::Extension| weir_runtime::Limits {
        deadline: extension.deadline,
        memory: extension.memory.bytes(),
        grants: extension.grants.iter().copied().collect(),
    };
    let allowed = &config.plugins.native_sha256;
    weir_registry::Options {
        max_artifact_size: config.plugins.max_artifact_size.0,
        native_sha256: (!allowed.is_empty())
            .then(|| allowed.iter().map(|d| d.to_ascii_lowercase()).collect()),
        tiered_compilation: config.plugins.tiered_compilation,
        keep_versions: config.plugins.keep_versions,
        trial: TrialRule {
            messages: config.plugins.trial_messages,
            minimum: config.plugins.trial_minimum,
            max_failures_per_million: config.plugins.trial_max_failure_rate.0,
        },
        max_native_libraries: config.plugins.max_native_libraries,
        classes: config
            .extensions
            .iter()
            .map(|(class, extension)| {
                let options = ClassOptions { limits: limits(extension), config: extension.config.clone() };
                (class.clone(), options)
            })
            .collect(),
        ..weir_registry::Options::new(dir, limits(&config::Extension::default()))
    }
}

fn watch(config: &Config, extensions: &Arc<Registry>) -> anyhow::Result<Watcher> {
    let dir = &config.plugins.directory;
    let options = WatchOptions { poll: config.plugins.poll, ..WatchOptions::default() };
    let started = Watcher::start(Arc::clone(extensions), dir.clone(), options);
    started.with_context(|| format!("cannot watch plugins.directory {}", dir.display()))
}

async fn bind_rocketmq(config: &Config) -> anyhow::Result<Option<rocketmq::Listeners>> {
    let (name_server, broker) = (&config.listen.rocketmq_name_server, &config.listen.rocketmq_broker);
    if name_server.is_empty() {
        return Ok(None);
    }
    let filter_server = &config.listen.rocketmq_filter_server;
    rocketmq::Listeners::bind(name_server, broker, filter_server).await.map(Some).map_err(
        |(key, address, error)| {
            let second_port_note = if key == "listen.rocketmq-broker" {
                " (the broker also listens two ports lower)"
            } else {
                ""
            };
            anyhow::Error::from(error).context(format!(
                "{key}: cannot listen on {address}{second_port_note}; is another weir or RocketMQ running? \
                     (choose another address with --set {key}=HOST:PORT, or disable RocketMQ by leaving \
                     both listen.rocketmq-name-server and listen.rocketmq-broker empty)"
            ))
        },
    )
}

async fn bind(key: &str, address: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| {
        format!(
            "{key}: cannot listen on {address}; is another weir running? (choose another address with \
             --set {key}=HOST:PORT)"
        )
    })
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Handlers for SIGTERM and SIGINT.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// SIGXFSZ, raised by a write beyond `ulimit -f`. Handling it makes the write fail instead of killing the
    /// process, and the store then waits for space.
    _file_size: Signal,
}

/// The number of SIGXFSZ on all supported platforms.
const FILE_SIZE_SIGNAL: i32 = 25;

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            _file_size: signal(SignalKind::from_raw(FILE_SIZE_SIGNAL))?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Returns the first signal that arrives after `time`.
    async fn next_after(&mut self, time: Instant) -> &'static str {
        loop {
            let name = self.next().await;
            if Instant::now() >= time {
                return name;
            }
            info!(signal = name, "already stopping");
        }
    }
}
