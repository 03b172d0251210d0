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
mod renamed;
mod validate;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use weir_admin::token::TokenSource;
use weir_broker::{Compatibility, Retention};
use weir_extension::{ClassName, Grant, TopicName};
use weir_filter::{Binding, FilterRef, OnFailure, Origin, Target};
use weir_net::Limits;
use weir_rocketmq::config::RocketmqConfig;
use weir_store::ReadPriority;
use weir_store::object::Compression;
pub(crate) use weir_units::{ByteSize, Percentage};

pub(crate) use env::{foreign as foreign_variables, misspelled_cli_variable};
pub(crate) use load::{ConfigError, KeyOrigins, LoadedConfig, Sources, is_at_or_below, read};
pub(crate) use renamed::add_former_names;
pub(crate) use validate::{MAX_ARTIFACT_SIZE, log_filter};

/// The complete server configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    /// Listen addresses, the advertised address and the admin token.
    pub(crate) listen: Listen,
    /// The embedded message store.
    pub(crate) storage: Storage,
    /// Tiered storage for older ledgers.
    pub(crate) offload: Offload,
    /// The embedded Pulsar broker.
    pub(crate) broker: Broker,
    /// The embedded RocketMQ broker.
    pub(crate) rocketmq: RocketmqConfig,
    /// Gateway mode for external brokers.
    pub(crate) gateway: Gateway,
    /// The plugin directory and artifact handling.
    pub(crate) plugins: Plugins,
    /// Topic listing and its lister.
    pub(crate) listing: weir_listing::Config,
    /// Resource limits for connections and clients.
    pub(crate) limits: Limits,
    /// Logging.
    pub(crate) log: Log,
    /// Per-class limits and configuration of extensions.
    pub(crate) extensions: BTreeMap<ClassName, Extension>,
    /// Bindings of filters to topics and subscriptions.
    pub(crate) bindings: Vec<BindingEntry>,
}

/// The `[listen]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Listen {
    /// Address for Pulsar clients. Port 0 selects a free port. Default: "127.0.0.1:6650".
    pub(crate) pulsar: String,
    /// Address of the admin API, `/metrics` and the readiness endpoint. Default: "127.0.0.1:8080".
    pub(crate) admin: String,
    /// Address of the RocketMQ name server. Leave this and `rocketmq-broker` empty to disable RocketMQ.
    /// Default: "127.0.0.1:9876".
    pub(crate) rocketmq_name_server: String,
    /// Address of the RocketMQ broker, which also listens two ports lower. Port 0 selects a free port.
    /// Default: "127.0.0.1:10911".
    pub(crate) rocketmq_broker: String,
    /// Address where class filter consumers upload their filter and pull. If empty, they use the broker's
    /// address. Default: "127.0.0.1:10921".
    pub(crate) rocketmq_filter_server: String,
    /// `host` or `host:port` that lookups return. If empty, they return the address that the client connected
    /// to. Default: "".
    pub(crate) advertised: String,
    /// Admin token, required for registrations if `admin` is not loopback. If empty, it is read from
    /// `token-file`. Default: "".
    pub(crate) token: String,
    /// File that contains the token. If empty, `token` in the data directory is used and is generated on
    /// first startup. Default: "".
    pub(crate) token_file: PathBuf,
}

/// The `[storage]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Storage {
    /// Data directory, which holds all persistent state. Default: "data".
    pub(crate) data: PathBuf,
    /// Whether a message is synced to disk before the producer receives its receipt. Default: true.
    pub(crate) sync: bool,
    /// Entry count at which a ledger rolls over. Default: 50000.
    pub(crate) max_entries_per_ledger: u64,
    /// Size at which a ledger rolls over. Default: "2GiB".
    pub(crate) max_ledger_size: ByteSize,
    /// Age at which a ledger rolls over. Default: "4h".
    #[serde(with = "weir_units::duration")]
    pub(crate) max_ledger_age: Duration,
    /// Minimum age of a ledger before it may roll over. Default: "10m".
    #[serde(with = "weir_units::duration")]
    pub(crate) min_ledger_age: Duration,
    /// Retention size. An acknowledged ledger is deleted if the topic is at least this large without it.
    /// Default: "0B".
    #[serde(with = "weir_units::limit::size")]
    pub(crate) retention_size: Option<ByteSize>,
    /// Retention time. An acknowledged ledger is deleted this long after it was closed. Default: "0s".
    #[serde(with = "weir_units::limit::time")]
    pub(crate) retention_time: Option<Duration>,
    /// Interval between retention checks. Default: "2m".
    #[serde(with = "weir_units::duration")]
    pub(crate) retention_check: Duration,
}

/// The `[offload]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Offload {
    /// Offload destination: a directory, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `azure://container/prefix`. Empty disables offloading. Default: "".
    pub(crate) to: String,
    /// Service endpoint, if it is not the cloud provider's default. Default: "".
    pub(crate) endpoint: String,
    /// Region of the S3 bucket. Default: "".
    pub(crate) region: String,
    /// File with the variables that the cloud providers' tools use. They override the environment. Default:
    /// "".
    pub(crate) credentials_file: PathBuf,
    /// Size above which closed ledgers are offloaded automatically. Default: "unlimited".
    #[serde(with = "weir_units::limit::size")]
    pub(crate) threshold_size: Option<ByteSize>,
    /// Time after closing at which a ledger is offloaded automatically. Default: "unlimited".
    #[serde(with = "weir_units::limit::time")]
    pub(crate) threshold_time: Option<Duration>,
    /// Time after offloading at which the local copy of a ledger is deleted. Default: "4h".
    #[serde(with = "weir_units::limit::time")]
    pub(crate) deletion_lag: Option<Duration>,
    /// Preferred source for a ledger that is both on disk and in the object store. Default: "disk".
    pub(crate) read_first: ReadPriority,
    /// Number of topics offloaded concurrently. Default: 2.
    pub(crate) concurrent_topics: usize,
    /// Size of the in-memory cache of offloaded data. Default: "64MiB".
    pub(crate) cache: ByteSize,
    /// Compression of offloaded objects. Default: "lz4".
    #[serde(with = "weir_units::text")]
    pub(crate) compression: Compression,
    /// Interval between scans for orphaned objects. Default: "1day".
    #[serde(with = "weir_units::duration")]
    pub(crate) sweep: Duration,
}

/// The `[broker]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Broker {
    /// Cluster name reported by the admin API. Default: "standalone".
    pub(crate) cluster: String,
    /// Whether topics are created automatically on first use. Default: true.
    pub(crate) auto_create_topics: bool,
    /// Maximum partitions per topic. Default: 1000.
    pub(crate) max_partitions: u32,
    /// Initial backoff before a withheld message is re-evaluated. It doubles after each failure. Default:
    /// "1s".
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_initial_backoff: Duration,
    /// Maximum backoff for a withheld message. Default: "1m".
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_max_backoff: Duration,
    /// Number of withheld messages at which delivery to a subscription pauses. Default: 1000.
    pub(crate) max_withheld: usize,
    /// Attempts after which a withheld message is quarantined. 0 disables quarantine. Default: 10.
    pub(crate) quarantine_after: u32,
    /// Maximum quarantined messages per subscription. Delivery pauses if another message needs to be
    /// quarantined. Default: 100000.
    pub(crate) max_quarantined: usize,
    /// Default schema compatibility strategy. Default: "FULL".
    pub(crate) schema_compatibility: Compatibility,
    /// Whether messages that a producer resends are deduplicated. Default: false.
    pub(crate) deduplication: bool,
    /// Time after which unacknowledged messages expire. Default: "unlimited".
    #[serde(with = "weir_units::limit::time")]
    pub(crate) message_ttl: Option<Duration>,
}

/// The `[gateway]` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Gateway {
    /// Name servers of an external RocketMQ cluster, each as `host:port`. If set, weir filters for that
    /// cluster's brokers and does not run its own RocketMQ broker. Default: [].
    pub(crate) rocketmq_name_servers: Vec<String>,
    /// Directory in which several instances share group registrations. Empty disables sharing. Default: "".
    pub(crate) registrations: PathBuf,
}

/// The `[plugins]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Plugins {
    /// Plugin directory. Artifacts placed in it are loaded while weir runs. Default: "plugins".
    pub(crate) directory: PathBuf,
    /// Polling interval for the plugin directory if file change notifications are unavailable. Default: "1s".
    #[serde(with = "weir_units::duration")]
    pub(crate) poll: Duration,
    /// SHA-256 allowlist for native libraries. Empty allows all. Default: [].
    pub(crate) native_sha256: Vec<String>,
    /// Maximum loaded native libraries. They are never unloaded, so each new version counts until restart.
    /// Default: 256.
    pub(crate) max_native_libraries: usize,
    /// Maximum artifact size. Default: "64MiB".
    pub(crate) max_artifact_size: ByteSize,
    /// Number of previous versions of each class retained on disk. Default: 3.
    pub(crate) keep_versions: usize,
    /// Trial length of a new filter version, in messages. A lister's trial is a tenth as many listings. 0
    /// disables trials. Default: 1000.
    pub(crate) trial_messages: u64,
    /// Minimum messages, or a tenth as many listings, before a version on trial can be rolled back
    /// automatically. Default: 100.
    pub(crate) trial_minimum: u64,
    /// Failure rate above which a version on trial is rolled back. Default: "1%".
    pub(crate) trial_max_failure_rate: Percentage,
    /// Share of one CPU that all candidates together may use in shadow mode. Default: "10%".
    pub(crate) shadow_share: Percentage,
    /// Share of one CPU that a replay may use. Default: "25%".
    pub(crate) replay_share: Percentage,
    /// Maximum duration of a replay. Default: "10m".
    #[serde(with = "weir_units::duration")]
    pub(crate) replay_timeout: Duration,
}

/// The `[log]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Log {
    /// Log filter: a level, or per-target levels (`info,weir_registry=debug`). Default:
    /// "info,fjall=warn,lsm_tree=warn", because the storage engine logs at every startup.
    pub(crate) filter: String,
    /// Log format, `"text"` or `"json"`. Both go to standard error. Default: "text".
    pub(crate) format: LogFormat,
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// An `[extensions."class"]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Extension {
    /// Time limit per message. A batch gets more, up to a cap. Default: "50ms".
    #[serde(with = "weir_units::duration")]
    pub(crate) deadline: Duration,
    /// Memory limit per instance. Default: "64MiB".
    pub(crate) memory: ByteSize,
    /// Additional capabilities granted to a component: `"clock"` lets it read the time. Default: none.
    pub(crate) grants: Vec<Grant>,
    /// Configuration of the class, validated against the schema that the artifact declares. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<Value>,
}

/// A `[[bindings]]` entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct BindingEntry {
    /// A single topic. Exactly one of `topic`, `pattern` and `group` must be set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<TopicName>,
    /// All topics whose name matches this regular expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pattern: Option<String>,
    /// A RocketMQ topic and consumer group, as `topic@group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// Subscription name. If omitted, the binding applies to all subscriptions of the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subscription: Option<String>,
    /// Filters, in evaluation order.
    pub(crate) filters: Vec<FilterEntry>,
    /// Policy for a message that a filter fails on. Default: "withhold".
    #[serde(default)]
    pub(crate) on_failure: OnFailure,
}

/// A filter in a binding: a class name, optionally with a configuration.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum FilterEntry {
    /// A bare class name, such as `"demo.LateFlights"`.
    Class(ClassName),
    /// A class with a configuration, such as `{ class = "demo.LateFlights", config = { minutes = 5 } }`.
    Configured(FilterRef),
}

impl Listen {
    pub(crate) fn token_source(&self) -> TokenSource<'_> {
        TokenSource { token: &self.token, token_file: &self.token_file }
    }
}

impl Default for Listen {
    fn default() -> Self {
        Self {
            pulsar: "127.0.0.1:6650".into(),
            admin: "127.0.0.1:8080".into(),
            rocketmq_name_server: "127.0.0.1:9876".into(),
            rocketmq_broker: "127.0.0.1:10911".into(),
            rocketmq_filter_server: "127.0.0.1:10921".into(),
            advertised: String::new(),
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
        Self {
            data: "data".into(),
            sync: true,
            max_entries_per_ledger: 50_000,
            max_ledger_size: ByteSize(2 << 30),
            max_ledger_age: Duration::from_secs(4 * 3600),
            min_ledger_age: Duration::from_secs(600),
            retention_size: Some(ByteSize(0)),
            retention_time: Some(Duration::ZERO),
            retention_check: Duration::from_secs(120),
        }
    }
}

impl Default for Offload {
    fn default() -> Self {
        Self {
            to: String::new(),
            endpoint: String::new(),
            region: String::new(),
            credentials_file: PathBuf::new(),
            threshold_size: None,
            threshold_time: None,
            deletion_lag: Some(Duration::from_secs(4 * 3600)),
            read_first: ReadPriority::Disk,
            concurrent_topics: 2,
            cache: ByteSize(64 << 20),
            compression: Compression::default(),
            sweep: Duration::from_secs(24 * 3600),
        }
    }
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            cluster: "standalone".into(),
            auto_create_topics: true,
            max_partitions: 1000,
            withhold_initial_backoff: Duration::from_secs(1),
            withhold_max_backoff: Duration::from_secs(60),
            max_withheld: 1000,
            quarantine_after: 10,
            max_quarantined: 100_000,
            schema_compatibility: Compatibility::Full,
            deduplication: false,
            message_ttl: None,
        }
    }
}

impl Default for Plugins {
    fn default() -> Self {
        Self {
            directory: "plugins".into(),
            poll: Duration::from_secs(1),
            native_sha256: Vec::new(),
            max_native_libraries: 256,
            max_artifact_size: ByteSize(64 << 20),
            keep_versions: 3,
            trial_messages: 1000,
            trial_minimum: 100,
            trial_max_failure_rate: Percentage(10_000),
            shadow_share: Percentage(100_000),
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
        Self {
            deadline: Duration::from_millis(50),
            memory: ByteSize(64 << 20),
            grants: Vec::new(),
            config: None,
        }
    }
}

impl Config {
    /// Returns whether weir is a gateway for external RocketMQ brokers.
    pub(crate) fn is_gateway(&self) -> bool {
        !self.gateway.rocketmq_name_servers.is_empty()
    }

    /// Converts the configured bindings to the type that `weir-filter` uses.
    ///
    /// # Errors
    /// Fails if a binding does not set exactly one of topic, pattern and group.
    pub(crate) fn bindings(&self) -> Result<Vec<Binding>, String> {
        let convert = |(i, entry): (usize, &BindingEntry)| {
            entry.binding().map_err(|reason| format!("bindings[{i}] {reason}"))
        };
        self.bindings.iter().enumerate().map(convert).collect()
    }
}

impl BindingEntry {
    /// Returns the filters in evaluation order.
    pub(crate) fn filters(&self) -> impl Iterator<Item = FilterRef> {
        self.filters.iter().map(FilterEntry::to_ref)
    }

    fn binding(&self) -> Result<Binding, String> {
        let target = match (&self.topic, &self.pattern, &self.group) {
            (Some(topic), None, None) => Target::Topic(topic.clone()),
            (None, Some(pattern), None) => Target::Pattern(pattern.clone()),
            (None, None, Some(group)) => Target::Group(group.clone()),
            (None, None, None) => {
                return Err("has no topic, pattern or group; expected exactly one".to_owned());
            }
            _ => return Err("has more than one of topic, pattern and group; expected exactly one".to_owned()),
        };
        if self.filters.is_empty() {
            return Err("has no filters; expected filters = [\"class name\"]".to_owned());
        }
        Ok(Binding {
            target,
            subscription: self.subscription.clone(),
            filters: self.filters().collect(),
            on_failure: self.on_failure,
            origin: Origin::File,
        })
    }
}

impl<'de> Deserialize<'de> for FilterEntry {
    /// Delegates to [`FilterRef`], which gives precise errors for invalid class names.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let filter = FilterRef::deserialize(deserializer)?;
        Ok(if filter.config.is_none() { Self::Class(filter.class) } else { Self::Configured(filter) })
    }
}

impl FilterEntry {
    fn to_ref(&self) -> FilterRef {
        match self {
            Self::Class(class) => FilterRef { class: class.clone(), config: None },
            Self::Configured(filter) => filter.clone(),
        }
    }
}
