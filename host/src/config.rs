//! The configuration: one struct for each section of `conf/host.toml`, which shows every key with its
//! default and is compared with [`Config::default`] by a test.
//!
//! A value comes from, last wins: the default, the file, the environment (`WEIR_LISTEN_PULSAR`), the
//! command line (`--set listen.pulsar=…`). `load.rs` merges them, `variables.rs` knows the environment's names,
//! `document.rs` which values cannot be read; `check.rs` looks at the whole once, before anything is opened.

mod check;
mod document;
mod load;
mod retention;
mod rocketmq;
mod variables;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use weir_broker::Compatibility;
use weir_extension::{ClassName, Grant, TopicName};
use weir_filter::{Binding, FilterRef, OnFailure, Origin, Target};
use weir_store::ReadFirst;
use weir_store::object::Compression;
pub(crate) use weir_units::{ByteSize, Share};

pub(crate) use check::{LARGEST_ARTIFACT, log_filter};
pub(crate) use document::nearest;
pub(crate) use load::{ConfigError, Places, Read, Sources, is_at_or_below, read};
pub(crate) use rocketmq::{DelayLevels, Upload};
pub(crate) use variables::{foreign as foreign_variables, mistaken_for_the_command_line};

/// Everything that can be configured.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    /// Where to listen, and what to tell clients.
    pub(crate) listen: Listen,
    /// The embedded store.
    pub(crate) storage: Storage,
    /// Where older ledgers go.
    pub(crate) offload: Offload,
    /// The embedded broker.
    pub(crate) broker: Broker,
    /// The embedded broker for RocketMQ clients.
    pub(crate) rocketmq: Rocketmq,
    /// Brokers that are not weir's own.
    pub(crate) gateway: Gateway,
    /// The drop folder, and artifacts in general.
    pub(crate) plugins: Plugins,
    /// Which lister answers.
    pub(crate) listing: weir_listing::Config,
    /// What one peer may make weir hold.
    pub(crate) limits: Limits,
    /// What is logged.
    pub(crate) log: Log,
    /// Limits and configuration of extensions, by class name.
    pub(crate) extensions: BTreeMap<ClassName, Extension>,
    /// Which filters stand between which topics and subscriptions.
    pub(crate) bindings: Vec<BindingEntry>,
}

/// `[listen]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Listen {
    /// Where Pulsar clients connect; port 0 takes a free one. Default: "127.0.0.1:6650".
    pub(crate) pulsar: String,
    /// Where admin calls, `/metrics` and the readiness address are served. Default: "127.0.0.1:8080".
    pub(crate) admin: String,
    /// Where RocketMQ clients find their name server. Empty, as `rocketmq-broker` then is: RocketMQ is not
    /// served. Default: "127.0.0.1:9876".
    pub(crate) rocketmq_name_server: String,
    /// Where RocketMQ clients find their broker, here and at the port less two. Port 0 takes a free one.
    /// Default: "127.0.0.1:10911".
    pub(crate) rocketmq_broker: String,
    /// Where consumers with a class filter send that filter, and pull. Empty: at the broker. Default:
    /// "127.0.0.1:10921".
    pub(crate) rocketmq_filter_server: String,
    /// `host` or `host:port` that lookups tell clients to connect to. Empty: the address at which the
    /// asking client reached us. Default: "".
    pub(crate) advertised: String,
    /// The token that registrations must bring once `admin` is not loopback. Empty: read from
    /// `token-file`. Default: "".
    pub(crate) token: String,
    /// The file that holds the token. Empty: `token` in the data folder, made at the first start.
    /// Default: "".
    pub(crate) token_file: PathBuf,
}

/// `[storage]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Storage {
    /// The folder that holds everything weir keeps. Default: "data".
    pub(crate) data: PathBuf,
    /// A producer is answered once the disk has what it sent. Default: true.
    pub(crate) sync: bool,
    /// A ledger is closed after so many entries. Default: 50000.
    pub(crate) max_entries_per_ledger: u64,
    /// … once it holds so many bytes. Default: "2GiB".
    pub(crate) max_ledger_size: ByteSize,
    /// … once it is so old. Default: "4h".
    #[serde(with = "weir_units::duration")]
    pub(crate) max_ledger_age: Duration,
    /// But not before it is so old. Default: "10m".
    #[serde(with = "weir_units::duration")]
    pub(crate) min_ledger_age: Duration,
    /// An acknowledged ledger is deleted when the topic is at least so large without it. Default: "0B".
    #[serde(with = "retention::size")]
    pub(crate) retention_size: Option<ByteSize>,
    /// … or when it was closed longer ago than this. Default: "0s".
    #[serde(with = "retention::time")]
    pub(crate) retention_time: Option<Duration>,
    /// How often that is looked at. Default: "2m".
    #[serde(with = "weir_units::duration")]
    pub(crate) retention_check: Duration,
}

/// `[offload]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Offload {
    /// A folder, `s3://bucket/folder`, `gs://bucket/folder` or `azure://container/folder`. Empty: nowhere.
    /// Default: "".
    pub(crate) to: String,
    /// The address of the service, where it is not the cloud's own. Default: "".
    pub(crate) endpoint: String,
    /// The region of an S3 bucket. Default: "".
    pub(crate) region: String,
    /// A file of variables as the clouds' own tools read them; they win over the environment's. Default: "".
    pub(crate) credentials_file: PathBuf,
    /// Closed ledgers beyond so many bytes are offloaded by themselves. Default: "unlimited".
    #[serde(with = "retention::size")]
    pub(crate) threshold_size: Option<ByteSize>,
    /// … and those that were closed longer ago than this. Default: "unlimited".
    #[serde(with = "retention::time")]
    pub(crate) threshold_time: Option<Duration>,
    /// When the copy on local disk is dropped, after a ledger was offloaded. Default: "4h".
    #[serde(with = "retention::time")]
    pub(crate) deletion_lag: Option<Duration>,
    /// Where a ledger is read from until then. Default: "disk".
    pub(crate) read_first: ReadFirst,
    /// How many topics are offloaded at one time. Default: 2.
    pub(crate) concurrent_topics: usize,
    /// How much of what was read from objects is kept in memory. Default: "64MiB".
    pub(crate) cache: ByteSize,
    /// How objects are packed. Default: "lz4".
    #[serde(with = "weir_units::text")]
    pub(crate) compression: Compression,
    /// How often the object store is searched for objects that nothing knows of. Default: "1day".
    #[serde(with = "weir_units::duration")]
    pub(crate) sweep: Duration,
}

/// `[broker]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Broker {
    /// The cluster's name, as admin calls show it. Default: "standalone".
    pub(crate) cluster: String,
    /// Topics come into being when a client first uses them. Default: true.
    pub(crate) auto_create_topics: bool,
    /// The most partitions that a topic may have. Default: 1000.
    pub(crate) max_partitions: u32,
    /// A message that a filter broke on is judged again after this long, then after twice as long, …
    /// Default: "1s".
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_first_pause: Duration,
    /// … up to this. Default: "1m".
    #[serde(with = "weir_units::duration")]
    pub(crate) withhold_longest_pause: Duration,
    /// When so many messages of a subscription are withheld, delivery pauses. Default: 1000.
    pub(crate) max_withheld: usize,
    /// A withheld message is set aside in quarantine after so many tries. 0: never. Default: 10.
    pub(crate) quarantine_after: u32,
    /// The most messages of a subscription that may be in quarantine; when one more is to be, delivery pauses.
    /// Default: 100000.
    pub(crate) max_quarantined: usize,
    /// What a topic's new schema has to have in common with those that it has. Default: "FULL".
    pub(crate) schema_compatibility: Compatibility,
    /// What a producer sends again is stored once. Default: false.
    pub(crate) deduplication: bool,
    /// After this time a message is acknowledged for those who did not. Default: "unlimited".
    #[serde(with = "retention::time")]
    pub(crate) message_ttl: Option<Duration>,
}

/// `[rocketmq]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Rocketmq {
    /// The broker's name, as routes have it. Default: "weir".
    pub(crate) broker_name: String,
    /// How many queues a topic gets that comes into being, if its producer wants that many. Default: 8.
    pub(crate) default_queues: u32,
    /// The most queues that a topic may have. Default: 1024.
    pub(crate) max_queues: u32,
    /// Whether consumers may send filters of their own. If not, they can name what is installed. Default:
    /// "loopback", which is true as long as RocketMQ clients are served on loopback alone.
    pub(crate) upload: Upload,
    /// How long messages wait that are sent, or come again, with a level of delay: the first is level 1. RocketMQ:
    /// `messageDelayLevel`. Default: "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h".
    pub(crate) delay_levels: DelayLevels,
    /// Messages are deleted after this time, whoever has read them, a ledger at once. RocketMQ: `fileReservedTime`.
    /// Default: "3days".
    #[serde(with = "retention::time")]
    pub(crate) retention_time: Option<Duration>,
    /// … or once a queue is at least so large without them. Default: "unlimited".
    #[serde(with = "retention::size")]
    pub(crate) retention_size: Option<ByteSize>,
}

/// `[gateway]`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Gateway {
    /// The name servers of a RocketMQ cluster, `host:port` each: weir filters for its brokers, and has none of its own
    /// for RocketMQ clients. Default: [].
    pub(crate) rocketmq_name_servers: Vec<String>,
    /// A folder in which several instances share what groups register. Empty: none does. Default: "".
    pub(crate) registrations: PathBuf,
}

/// `[plugins]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Plugins {
    /// The drop folder: artifacts put there are taken up while weir runs. Default: "plugins".
    pub(crate) folder: PathBuf,
    /// How often the folder is looked at where the system tells of no changes. Default: "1s".
    #[serde(with = "weir_units::duration")]
    pub(crate) poll: Duration,
    /// If not empty, the only native libraries that are opened, by their SHA-256. Default: [].
    pub(crate) native_sha256: Vec<String>,
    /// The most native libraries that are held open. They are never closed, so each new version is one
    /// more, until a restart. Default: 256.
    pub(crate) max_native_libraries: usize,
    /// The largest artifact that is taken. Default: "64MiB".
    pub(crate) max_artifact_size: ByteSize,
    /// How many earlier versions of each class are kept on disk. Default: 3.
    pub(crate) keep_versions: usize,
    /// A new version of a filter has passed its trial after so many messages, one of a lister after a tenth as
    /// many listings. 0: no trials. Default: 1000.
    pub(crate) trial_messages: u64,
    /// It is not taken back before so many messages, or a tenth as many listings. Default: 100.
    pub(crate) trial_minimum: u64,
    /// It is taken back when it breaks on more than this share of them. Default: "1%".
    pub(crate) trial_broken: Share,
    /// How much of one processor all candidates together may have to judge beside what is in force.
    /// Default: "10%".
    pub(crate) shadow_share: Share,
    /// How much of one processor a replay may have. Default: "25%".
    pub(crate) replay_share: Share,
    /// A replay ends after this long. Default: "10m".
    #[serde(with = "weir_units::duration")]
    pub(crate) replay_longest: Duration,
}

/// `[limits]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Limits {
    /// The largest entry that a producer may send. Default: "5MiB".
    pub(crate) max_message_size: ByteSize,
    /// Pulsar connections at one time; further ones are told so and closed. Default: 10000.
    pub(crate) connections: usize,
    /// Producers and consumers of one connection together. Default: 10000.
    pub(crate) handles_per_connection: usize,
    /// A connection that has not said hello by then is closed. Default: "10s".
    #[serde(with = "weir_units::duration")]
    pub(crate) handshake_timeout: Duration,
    /// A silent peer is asked for a sign of life after this long, and closed after twice; so is one that takes
    /// none of what waits for it. Default: "30s".
    #[serde(with = "weir_units::duration")]
    pub(crate) keep_alive: Duration,
    /// Requests of one connection that wait for their answer; then reading stops. Default: 1000.
    pub(crate) pending_requests: usize,
    /// Bytes of one connection that were published and are not yet durable; then reading stops.
    /// Default: "32MiB".
    pub(crate) pending_publish: ByteSize,
    /// Bytes of one connection that wait to be written to it; then delivery stops. Default: "16MiB".
    pub(crate) pending_output: ByteSize,
    /// Bytes of stored entries of one connection that are in memory on their way to its consumers, all
    /// together; then nothing more is read for them. Default: "16MiB".
    pub(crate) pending_deliveries: ByteSize,
    /// The same of all connections together. Default: "256MiB".
    pub(crate) all_deliveries: ByteSize,
    /// The largest body of an admin call, artifacts aside. Default: "1MiB".
    pub(crate) admin_body: ByteSize,
    /// Connections to the admin address at one time; further ones wait. Default: 256.
    pub(crate) admin_connections: usize,
    /// A peer of the admin address that sends and takes next to nothing for this long is closed. An upload
    /// is answered after its compilation, which may take two minutes. Default: "3m".
    #[serde(with = "weir_units::duration")]
    pub(crate) admin_idle: Duration,
    /// Threads that call filters. 0: one for each processor. A spare one helps out while backlogs keep all of them. Default: 0.
    pub(crate) judging_threads: usize,
    /// How long a stop waits for what is under way; half of it for clients that do not read. Default: "20s".
    #[serde(with = "weir_units::duration")]
    pub(crate) drain_timeout: Duration,
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Log {
    /// What is logged: a level, or levels by target (`info,weir_extension=debug`).
    /// Default: "info,fjall=warn,lsm_tree=warn", as the engine of the store speaks up at each start.
    pub(crate) filter: String,
    /// `"text"` for people or `"json"` for programs; both go to standard error. Default: "text".
    pub(crate) format: LogFormat,
}

/// How a log line is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// `[extensions."class"]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Extension {
    /// How long it may take for one message; a batch gets more, up to a cap. Default: "50ms".
    #[serde(with = "weir_units::duration")]
    pub(crate) deadline: Duration,
    /// How much memory one instance may hold. Default: "64MiB".
    pub(crate) memory: ByteSize,
    /// What a component is given beside what each has: `"clock"`, to be told the time. Default: nothing.
    pub(crate) grants: Vec<Grant>,
    /// Its configuration, checked against the schema that the artifact declares. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<Value>,
}

/// `[[bindings]]`
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct BindingEntry {
    /// One topic. Either this, `pattern` or `group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<TopicName>,
    /// All topics whose name matches this regular expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pattern: Option<String>,
    /// One RocketMQ topic, for one of its groups: `topic@group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    /// The subscription; all of the topic's without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subscription: Option<String>,
    /// The filters, in the order in which they are asked.
    pub(crate) filters: Vec<FilterEntry>,
    /// What becomes of a message that breaks a filter. Default: "withhold".
    #[serde(default)]
    pub(crate) on_failure: OnFailure,
}

/// One filter of a binding: its class name, or that and a configuration.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum FilterEntry {
    /// `"demo.LateFlights"`
    Class(ClassName),
    /// `{ class = "demo.LateFlights", config = { minutes = 5 } }`
    Configured(FilterRef),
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
            read_first: ReadFirst::Disk,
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
            withhold_first_pause: Duration::from_secs(1),
            withhold_longest_pause: Duration::from_secs(60),
            max_withheld: 1000,
            quarantine_after: 10,
            max_quarantined: 100_000,
            schema_compatibility: Compatibility::Full,
            deduplication: false,
            message_ttl: None,
        }
    }
}

impl Default for Rocketmq {
    fn default() -> Self {
        Self {
            broker_name: "weir".into(),
            default_queues: 8,
            max_queues: 1024,
            upload: Upload::Loopback,
            delay_levels: DelayLevels::default(),
            retention_time: Some(Duration::from_secs(3 * 24 * 3600)),
            retention_size: None,
        }
    }
}

impl Default for Plugins {
    fn default() -> Self {
        Self {
            folder: "plugins".into(),
            poll: Duration::from_secs(1),
            native_sha256: Vec::new(),
            max_native_libraries: 256,
            max_artifact_size: ByteSize(64 << 20),
            keep_versions: 3,
            trial_messages: 1000,
            trial_minimum: 100,
            trial_broken: Share(10_000),
            shadow_share: Share(100_000),
            replay_share: Share(250_000),
            replay_longest: Duration::from_secs(600),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_message_size: ByteSize(5 << 20),
            connections: 10_000,
            handles_per_connection: 10_000,
            handshake_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_secs(30),
            pending_requests: 1000,
            pending_publish: ByteSize(32 << 20),
            pending_output: ByteSize(16 << 20),
            pending_deliveries: ByteSize(16 << 20),
            all_deliveries: ByteSize(256 << 20),
            admin_body: ByteSize(1 << 20),
            admin_connections: 256,
            admin_idle: Duration::from_secs(180),
            judging_threads: 0,
            drain_timeout: Duration::from_secs(20),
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
    /// Whether RocketMQ clients are served by brokers that are not weir's own.
    pub(crate) fn is_gateway(&self) -> bool {
        !self.gateway.rocketmq_name_servers.is_empty()
    }

    /// The bindings of the file, as the filters' room takes them.
    ///
    /// # Errors
    /// When one names none of topic, pattern and group, or several.
    pub(crate) fn bindings(&self) -> Result<Vec<Binding>, String> {
        let of = |(i, entry): (usize, &BindingEntry)| {
            entry.binding().map_err(|reason| format!("bindings[{i}] {reason}"))
        };
        self.bindings.iter().enumerate().map(of).collect()
    }
}

impl BindingEntry {
    /// Its filters, in their order.
    pub(crate) fn filters(&self) -> impl Iterator<Item = FilterRef> {
        self.filters.iter().map(FilterEntry::to_ref)
    }

    fn binding(&self) -> Result<Binding, String> {
        let target = match (&self.topic, &self.pattern, &self.group) {
            (Some(topic), None, None) => Target::Topic(topic.clone()),
            (None, Some(pattern), None) => Target::Pattern(pattern.clone()),
            (None, None, Some(group)) => Target::Group(group.clone()),
            (None, None, None) => {
                return Err("has neither topic, pattern nor group; expected one of them".to_owned());
            }
            _ => return Err("has more than one of topic, pattern and group; expected one".to_owned()),
        };
        if self.filters.is_empty() {
            return Err("names no filter; expected filters = [\"class name\"]".to_owned());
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
    /// As a [`FilterRef`], which says what is wrong with a class name.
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
