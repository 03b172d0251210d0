//! Server configuration, with one struct for each section of `conf/host.toml`. That file documents every key
//! with its default, and a test compares it with [`Config::default`].
//!
//! In increasing order of precedence, a value comes from the default, the file, the environment
//! (`WEIR_LISTEN_PULSAR`) or the command line (`--set listen.pulsar=…`). `load.rs` merges these sources,
//! `env.rs` maps variable names to keys, `document.rs` finds values that do not parse, and `validate.rs`
//! validates the result before anything is opened.

mod document;
mod env;
mod load;
mod object_store;
mod payloads;
mod registry;
mod renamed;
mod security;
pub mod truncation;
mod validate;
mod warnings;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_auth::admin_token::TokenSource;
use weir_broker::{BrokerOptions, Retention};
use weir_filter::{Binding, BindingEntry, BindingError, DEFAULT_SHADOW_CPU_PPM};
use weir_net::Limits;
use weir_registry::WatchOptions;
use weir_rocketmq::config::RocketmqConfig;
use weir_runtime::Grant;
use weir_schema::Compatibility;
use weir_store::object::Compression;
use weir_store::{ReadPriority, RolloverPolicy};
use weir_types::ClassName;
pub(crate) use weir_units::{ByteSize, Percentage};

pub use document::{KeyLines, parse_toml};
pub use env::{foreign as foreign_variables, misspelled_cli_variable};
pub use load::{ConfigError, ConfigIssue, KeyOrigins, LoadedConfig, Sources, is_at_or_below, read};
pub use object_store::ObjectStoreKeys;
pub use payloads::read_descriptor_set;
pub(crate) use registry::{EXTENSIONS_DIR, extensions_dir, hash_key, host_settings, registry_options};
pub(crate) use security::RocketmqTls;
pub use validate::{MAX_ARTIFACT_SIZE, log_filter};

/// The complete server configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// Listen addresses, the advertised address and the admin token.
    pub listen: Listen,
    /// The listeners' certificate.
    pub(crate) tls: weir_net::tls::TlsConfig,
    /// Authentication.
    pub(crate) auth: weir_auth::Config,
    /// The embedded message store.
    pub storage: Storage,
    /// Tiered storage for older ledgers.
    pub(crate) offload: Offload,
    /// The embedded Pulsar broker.
    pub(crate) broker: Broker,
    /// The embedded RocketMQ broker.
    pub(crate) rocketmq: RocketmqConfig,
    /// Gateway mode for external brokers.
    pub(crate) gateway: Gateway,
    /// The plugin directory and artifact handling.
    pub plugins: Plugins,
    /// Topic listing and its lister.
    pub(crate) listing: weir_listing::Config,
    /// Resource limits for connections and clients.
    pub(crate) limits: Limits,
    /// Logging.
    pub log: Log,
    /// Per-class limits and configuration of extensions.
    pub(crate) extensions: BTreeMap<ClassName, Extension>,
    /// Bindings of filters to topics and subscriptions.
    pub(crate) bindings: Vec<BindingEntry>,
    /// How to decode the payloads of some topics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) payloads: Vec<payloads::PayloadEntry>,
}

/// The `[listen]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Listen {
    /// Address for Pulsar clients. Port 0 selects a free port.
    pub pulsar: String,
    /// Address for Pulsar clients that use TLS.
    pub(crate) pulsar_tls: String,
    /// Address of the admin API, `/metrics` and the readiness endpoint.
    pub admin: String,
    /// The same with TLS.
    pub(crate) admin_tls: String,
    /// Further host names under which browsers may reach the admin API.
    pub(crate) allowed_hosts: Vec<String>,
    /// The load balancers whose PROXY headers are trusted.
    pub(crate) proxy_protocol_from: Vec<String>,
    /// Address of the RocketMQ name server. Leave this and `rocketmq-broker` empty to disable RocketMQ.
    pub rocketmq_name_server: String,
    /// Address of the RocketMQ broker, which also listens two ports lower. Port 0 selects a free port.
    pub(crate) rocketmq_broker: String,
    /// Address where class filter consumers upload their filter and pull. If empty, they use the broker's
    /// address.
    pub(crate) rocketmq_filter_server: String,
    /// Whether the RocketMQ addresses accept TLS.
    pub(crate) rocketmq_tls: RocketmqTls,
    /// `host` or `host:port` that lookups return. If empty, they return the address that the client connected
    /// to.
    pub(crate) advertised: String,
    /// The same for clients that use TLS. If empty, the host of `advertised` is used.
    pub(crate) advertised_tls: String,
    /// Admin token, required for registrations if `admin` is not loopback. If empty, it is read from
    /// `token-file`.
    pub(crate) token: String,
    /// File that contains the token. If empty, `token` in the data directory is used and is generated on
    /// first startup.
    pub(crate) token_file: PathBuf,
}

/// The `[storage]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Storage {
    /// Data directory, which holds all persistent state.
    pub data: PathBuf,
    /// Whether a message is synced to disk before the producer receives its receipt.
    pub(crate) sync: bool,
    /// Entry count at which a ledger rolls over.
    pub(crate) max_entries_per_ledger: u64,
    /// Size at which a ledger rolls over.
    pub(crate) max_ledger_size: ByteSize,
    /// Age at which a ledger rolls over.
    #[serde(with = "weir_units::duration")]
    pub(crate) max_ledger_age: Duration,
    /// Minimum age of a ledger before it may roll over.
    #[serde(with = "weir_units::duration")]
    pub(crate) min_ledger_age: Duration,
    /// Retention size. An acknowledged ledger is deleted if the topic is at least this large without it.
    #[serde(with = "weir_units::limit::size")]
    pub(crate) retention_size: Option<ByteSize>,
    /// Retention time. An acknowledged ledger is deleted this long after it was closed.
    #[serde(with = "weir_units::limit::time")]
    pub(crate) retention_time: Option<Duration>,
    /// Interval between retention checks.
    #[serde(with = "weir_units::duration")]
    pub(crate) retention_check: Duration,
}

/// The `[offload]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Offload {
    /// Offload destination: a directory, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `azure://container/prefix`. Empty disables offloading.
    pub(crate) to: String,
    /// Service endpoint, if it is not the cloud provider's default.
    pub(crate) endpoint: String,
    /// Region of the S3 bucket.
    pub(crate) region: String,
    /// File with the variables that the cloud providers' tools use. They override the environment.
    pub(crate) credentials_file: PathBuf,
    /// Size above which closed ledgers are offloaded automatically.
    #[serde(with = "weir_units::limit::size")]
    pub(crate) threshold_size: Option<ByteSize>,
    /// Time after closing at which a ledger is offloaded automatically.
    #[serde(with = "weir_units::limit::time")]
    pub(crate) threshold_time: Option<Duration>,
    /// Time after offloading at which the local copy of a ledger is deleted.
    #[serde(with = "weir_units::limit::time")]
    pub(crate) deletion_lag: Option<Duration>,
    /// Preferred source for a ledger that is both on disk and in the object store.
    pub(crate) read_first: ReadPriority,
    /// Number of topics offloaded concurrently.
    pub(crate) concurrent_topics: usize,
    /// Size of the in-memory cache of offloaded data.
    pub(crate) cache: ByteSize,
    /// Compression of offloaded objects.
    #[serde(with = "weir_units::text")]
    pub(crate) compression: Compression,
    /// Interval between scans for orphaned objects.
    #[serde(with = "weir_units::duration")]
    pub(crate) sweep: Duration,
}

/// The `[broker]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Broker {
    /// Cluster name reported by the admin API.
    pub(crate) cluster: String,
    /// Whether topics are created automatically on first use.
    pub(crate) auto_create_topics: bool,
    /// Maximum partitions per topic.
    pub(crate) max_partitions: u32,
    /// Initial backoff before a withheld message is re-evaluated. It doubles after each failure.
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_initial_backoff: Duration,
    /// Maximum backoff for a withheld message.
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_max_backoff: Duration,
    /// Number of withheld messages at which delivery to a subscription pauses.
    pub(crate) max_withheld: usize,
    /// Attempts after which a withheld message is quarantined. 0 disables quarantine.
    pub(crate) quarantine_after: u32,
    /// Whether a final failure gets its retries.
    pub(crate) final_failures: FinalFailures,
    /// `final_failures`, with `auto` resolved. This is not a key: loading derives it.
    #[serde(skip)]
    pub(crate) retries_final_failures: bool,
    /// Maximum quarantined messages per subscription. Delivery pauses if another message needs to be
    /// quarantined.
    pub(crate) max_quarantined: usize,
    /// The filters that consumers may state in the property `weir.filter`.
    pub(crate) consumer_filters: weir_filter::consumer_filter::Allowed,
    /// Default schema compatibility strategy.
    pub(crate) schema_compatibility: Compatibility,
    /// Whether messages that a producer resends are deduplicated.
    pub(crate) deduplication: bool,
    /// Time after which unacknowledged messages expire.
    #[serde(with = "weir_units::limit::time")]
    pub(crate) message_ttl: Option<Duration>,
}

/// The value of `gateway.pulsar-properties-refresh`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PropertiesRefresh(#[serde(with = "weir_units::duration")] pub(crate) Duration);

impl Default for PropertiesRefresh {
    fn default() -> Self {
        Self(Duration::from_secs(60))
    }
}

/// The value of `gateway.pulsar-properties-rate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PropertiesRate(pub(crate) u32);

impl Default for PropertiesRate {
    fn default() -> Self {
        Self(200)
    }
}

/// The value of `gateway.pulsar-index-memory`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct IndexMemory(pub(crate) ByteSize);

impl Default for IndexMemory {
    fn default() -> Self {
        Self(ByteSize(512 << 20))
    }
}

/// The `[gateway]` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Gateway {
    /// Service URL of a Pulsar cluster. If set, weir filters for that cluster and stores no messages.
    pub(crate) pulsar_service_url: String,
    /// URL of that cluster's admin API, for the properties of topics and subscriptions.
    pub(crate) pulsar_admin_url: String,
    /// Host names and networks, each with an optional port, of the brokers that the gateway may connect to.
    pub(crate) pulsar_allowed_brokers: Vec<String>,
    /// File with the gateway's own token for that cluster.
    pub(crate) pulsar_token_file: PathBuf,
    /// Whether the gateway connects under its own role and names each client's role to the brokers.
    pub(crate) pulsar_proxy_role: bool,
    /// Whether the brokers verify tokens, so that the gateway may take a client's role from a token they accept.
    pub(crate) pulsar_verifies_tokens: bool,
    /// Whether Pulsar's admin API is relayed to the cluster.
    pub(crate) pulsar_admin_relay: bool,
    /// The advertised listener through which the gateway reaches brokers.
    pub(crate) pulsar_listener_name: String,
    /// Interval at which the properties of listed topics are fetched again.
    pub(crate) pulsar_properties_refresh: PropertiesRefresh,
    /// Maximum number of requests a second for those properties, from all instances together.
    pub(crate) pulsar_properties_rate: PropertiesRate,
    /// Maximum memory for the names and properties of listed topics.
    pub(crate) pulsar_index_memory: IndexMemory,
    /// Name servers of an external RocketMQ cluster, each as `host:port`. If set, weir filters for that
    /// cluster's brokers and does not run its own RocketMQ broker.
    pub(crate) rocketmq_name_servers: Vec<String>,
    /// Whether connections to that cluster use TLS.
    pub(crate) rocketmq_tls: bool,
    /// File with the gateway's own access key and secret key for that cluster.
    pub(crate) rocketmq_credentials_file: PathBuf,
    /// The authorities of the clusters' certificates. If empty, the system's are trusted.
    pub(crate) tls_ca_file: PathBuf,
    /// The certificate that the gateway presents to the clusters.
    pub(crate) tls_cert_file: PathBuf,
    /// The private key of that certificate.
    pub(crate) tls_key_file: PathBuf,
    /// A former key, which saved configurations have. The shared state adopts what its directory holds.
    #[serde(skip_serializing_if = "is_empty_path")]
    pub(crate) registrations: PathBuf,
    /// Directory or object store in which instances keep and share extensions and bindings. A gateway requires it.
    pub(crate) state: String,
    /// Service endpoint of `state`, if it is not the cloud provider's default.
    pub(crate) state_endpoint: String,
    /// Region of the S3 bucket of `state`.
    pub(crate) state_region: String,
    /// File with credential variables for `state`. They override the environment.
    pub(crate) state_credentials_file: PathBuf,
    /// Time for which a gateway keeps filtering while it cannot follow `state`.
    #[serde(with = "weir_units::limit::time")]
    pub(crate) state_max_outage: Option<Duration>,
}

impl Gateway {
    pub(crate) fn former_registrations(&self) -> Option<&Path> {
        Some(self.registrations.as_path()).filter(|path| !is_empty_path(path))
    }
}

fn is_empty_path(path: &Path) -> bool {
    path.as_os_str().is_empty()
}

/// The `[plugins]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Plugins {
    /// Plugin directory. Artifacts placed in it are loaded while weir runs.
    pub directory: PathBuf,
    /// Polling interval for the plugin directory if file change notifications are unavailable.
    #[serde(with = "weir_units::duration")]
    pub(crate) poll: Duration,
    /// SHA-256 allowlist for native libraries. Empty allows all.
    pub(crate) native_sha256: Vec<String>,
    /// Public keys of cosign. If there are any, only artifacts that one of them has signed are loaded.
    pub(crate) trusted_keys: Vec<PathBuf>,
    /// File with the secret of the action `hash` of `weir.Redact`. Empty refuses that action.
    pub(crate) hash_key_file: PathBuf,
    /// Maximum classes of one tenant.
    pub(crate) max_tenant_extensions: usize,
    /// Maximum memory of all instances of one tenant's components.
    pub(crate) max_tenant_memory: ByteSize,
    /// Maximum memory of all instances of all components.
    pub(crate) max_total_memory: ByteSize,
    /// Maximum loaded native libraries. They are never unloaded, so each new version counts until restart.
    pub(crate) max_native_libraries: usize,
    /// Maximum artifact size.
    pub(crate) max_artifact_size: ByteSize,
    /// Whether a large component runs quickly compiled code until its optimised code is ready.
    pub(crate) tiered_compilation: bool,
    /// Number of previous versions of each class retained on disk.
    pub(crate) keep_versions: usize,
    /// Trial length of a new filter version, in messages. A lister's trial is a tenth as many listings. 0
    /// disables trials.
    pub(crate) trial_messages: u64,
    /// Minimum messages, or a tenth as many listings, before a version on trial can be rolled back
    /// automatically.
    pub(crate) trial_minimum: u64,
    /// Failure rate above which a version on trial is rolled back.
    pub(crate) trial_max_failure_rate: Percentage,
    /// Share of one CPU that all candidates together may use in shadow mode.
    pub(crate) shadow_share: Percentage,
    /// Share of one CPU that a replay may use.
    pub(crate) replay_share: Percentage,
    /// Maximum duration of a replay.
    #[serde(with = "weir_units::duration")]
    pub(crate) replay_timeout: Duration,
}

/// The `[log]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Log {
    /// Log filter: a level, or per-target levels (`info,weir_registry=debug`). Default:
    /// "info,fjall=warn,lsm_tree=warn", because the storage engine logs at every startup.
    pub filter: String,
    /// Log format, `"text"` or `"json"`. Both go to standard error.
    pub format: LogFormat,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    #[default]
    /// One line of text for each event.
    Text,
    /// One JSON object for each event.
    Json,
}

/// An `[extensions."class"]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Extension {
    /// Time limit per message. A batch gets more, up to a cap.
    #[serde(with = "weir_units::duration")]
    pub(crate) deadline: Duration,
    /// Memory limit per instance.
    pub(crate) memory: ByteSize,
    /// Additional capabilities granted to a component: `"clock"` makes its clocks more precise than a millisecond.
    pub(crate) grants: Vec<Grant>,
    /// Whether every error of a native library is temporary.
    pub(crate) temporary_errors: bool,
    /// Configuration of the class, validated against the schema that the artifact declares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<Value>,
}

impl Listen {
    pub(crate) fn trusted_proxies(&self) -> weir_net::TrustedProxies {
        weir_net::TrustedProxies::parse(&self.proxy_protocol_from)
            .expect("the configuration has been validated")
    }

    /// Returns where the admin token comes from.
    pub fn token_source(&self) -> TokenSource<'_> {
        TokenSource { token: &self.token, token_file: &self.token_file }
    }
}

impl Default for Listen {
    fn default() -> Self {
        Self {
            pulsar: "127.0.0.1:6650".into(),
            pulsar_tls: String::new(),
            admin: "127.0.0.1:8080".into(),
            admin_tls: String::new(),
            allowed_hosts: Vec::new(),
            proxy_protocol_from: Vec::new(),
            rocketmq_name_server: "127.0.0.1:9876".into(),
            rocketmq_broker: "127.0.0.1:10911".into(),
            rocketmq_filter_server: "127.0.0.1:10921".into(),
            rocketmq_tls: RocketmqTls::default(),
            advertised: String::new(),
            advertised_tls: String::new(),
            token: String::new(),
            token_file: PathBuf::new(),
        }
    }
}

impl Storage {
    /// Returns the default retention of Pulsar topics.
    pub(crate) fn retention(&self) -> Retention {
        Retention {
            size: self.retention_size.map(|size| size.0),
            time: self.retention_time,
            check: self.retention_check,
        }
    }
}

impl Default for Storage {
    fn default() -> Self {
        let (store, rollover) = (weir_store::Options::default(), RolloverPolicy::default());
        let retention = Retention::default();
        Self {
            data: "data".into(),
            sync: store.sync_appends,
            max_entries_per_ledger: store.max_entries_per_ledger,
            max_ledger_size: ByteSize(rollover.max_bytes),
            max_ledger_age: rollover.max_age,
            min_ledger_age: rollover.min_age,
            retention_size: retention.size.map(ByteSize),
            retention_time: retention.time,
            retention_check: retention.check,
        }
    }
}

impl Default for Offload {
    fn default() -> Self {
        let (broker, store) = (weir_broker::OffloadOptions::default(), weir_store::OffloadOptions::default());
        Self {
            to: String::new(),
            endpoint: String::new(),
            region: String::new(),
            credentials_file: PathBuf::new(),
            threshold_size: broker.rule.automatic.bytes.map(ByteSize),
            threshold_time: broker.rule.automatic.seconds.map(Duration::from_secs),
            deletion_lag: broker.rule.deletion_lag,
            read_first: broker.rule.read_first,
            concurrent_topics: broker.at_once,
            cache: ByteSize(store.cache_bytes),
            compression: store.compression,
            sweep: broker.sweep,
        }
    }
}

/// The values of `broker.final-failures`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FinalFailures {
    /// `Retry` if the operator has set a key of the retry schedule, and otherwise `GiveUp`.
    Auto,
    /// The message gets all its attempts, even if others must wait.
    Retry,
    /// A message that would block others gets no retries.
    GiveUp,
}

impl Default for Broker {
    fn default() -> Self {
        let broker = BrokerOptions::default();
        Self {
            cluster: broker.cluster,
            auto_create_topics: broker.auto_create_topics,
            max_partitions: broker.max_partitions,
            withhold_initial_backoff: broker.withhold_initial_backoff,
            withhold_max_backoff: broker.withhold_max_backoff,
            max_withheld: broker.max_withheld,
            quarantine_after: broker.quarantine_after,
            final_failures: FinalFailures::Auto,
            retries_final_failures: broker.retries_final_failures,
            consumer_filters: broker.consumer_filters,
            max_quarantined: broker.max_quarantined,
            schema_compatibility: broker.rule.schema_compatibility,
            deduplication: broker.rule.deduplication,
            message_ttl: broker.rule.message_ttl,
        }
    }
}

impl Default for Plugins {
    fn default() -> Self {
        let registry = weir_registry::Options::default();
        Self {
            directory: "plugins".into(),
            poll: WatchOptions::default().poll,
            native_sha256: Vec::new(),
            trusted_keys: Vec::new(),
            hash_key_file: PathBuf::new(),
            max_tenant_extensions: 20,
            max_tenant_memory: ByteSize(512 << 20),
            max_total_memory: ByteSize(8 << 30),
            max_native_libraries: registry.max_native_libraries,
            max_artifact_size: ByteSize(registry.max_artifact_size),
            tiered_compilation: registry.tiered_compilation,
            keep_versions: registry.keep_versions,
            trial_messages: registry.trial.messages,
            trial_minimum: registry.trial.minimum,
            trial_max_failure_rate: Percentage(registry.trial.max_failures_per_million),
            shadow_share: Percentage(DEFAULT_SHADOW_CPU_PPM),
            replay_share: Percentage(250_000),
            replay_timeout: Duration::from_secs(600),
        }
    }
}

impl Default for Log {
    fn default() -> Self {
        Self { filter: "info,fjall=warn,lsm_tree=warn".into(), format: LogFormat::Text }
    }
}

impl Default for Extension {
    fn default() -> Self {
        let limits = weir_runtime::Limits::default();
        Self {
            deadline: limits.deadline,
            memory: ByteSize(limits.memory as u64),
            grants: Vec::new(),
            temporary_errors: limits.temporary_errors,
            config: None,
        }
    }
}

impl Config {
    /// Returns whether weir is a gateway for external RocketMQ brokers.
    pub(crate) fn is_gateway(&self) -> bool {
        !self.gateway.rocketmq_name_servers.is_empty()
    }

    /// Returns whether weir is a gateway for a Pulsar cluster.
    pub(crate) fn is_pulsar_gateway(&self) -> bool {
        !self.gateway.pulsar_service_url.is_empty()
    }

    /// Returns whether weir is a gateway of either kind, and so requires `gateway.state`.
    pub(crate) fn needs_state(&self) -> bool {
        self.is_gateway() || self.is_pulsar_gateway()
    }

    /// Converts the configured bindings to the type that `weir-filter` uses.
    ///
    /// # Errors
    /// Fails if a binding does not set exactly one of topic, pattern and group.
    pub(crate) fn bindings(&self) -> Result<Vec<Binding>, String> {
        let convert = |(i, entry): (usize, &BindingEntry)| {
            binding_of(entry).map_err(|reason| format!("bindings[{i}] {reason}"))
        };
        self.bindings.iter().enumerate().map(convert).collect()
    }
}

/// Converts an entry. The error is phrased to follow its key in a sentence.
fn binding_of(entry: &BindingEntry) -> Result<Binding, &'static str> {
    match entry.clone().into_binding() {
        Err(BindingError::NoTarget) => Err("has no topic, pattern or group; expected exactly one"),
        Err(_several) => Err("has more than one of topic, pattern and group; expected exactly one"),
        Ok(binding) if binding.filters.is_empty() => {
            Err("has no filters; expected filters = [\"class name\"]")
        }
        Ok(binding) => Ok(binding),
    }
}
