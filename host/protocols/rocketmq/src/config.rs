//! The `[rocketmq]` section of the configuration.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weir_broker::queues::QueueOptions;
use weir_units::ByteSize;

/// The `[rocketmq]` section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct RocketmqConfig {
    /// Broker name reported in topic routes.
    pub broker_name: String,
    /// Number of queues of an auto-created topic, unless its producer requests fewer.
    pub default_queues: u32,
    /// Maximum queues per topic.
    pub max_queues: u32,
    /// Whether consumers may upload their own filters. Otherwise they can only name installed classes.
    /// Default: "loopback", which allows uploads if RocketMQ is served only on loopback.
    pub upload: UploadPolicy,
    /// Directory that `weir java install` has written. If set, Java source that consumers upload is compiled, which
    /// needs a JDK.
    pub java_compiler: PathBuf,
    /// Delay of each delay level, starting at level 1, for delayed and retried messages. RocketMQ:
    /// `messageDelayLevel`.
    pub delay_levels: DelayLevels,
    /// Time after which messages are deleted, a ledger at a time, whether or not they were consumed.
    /// RocketMQ: `fileReservedTime`.
    #[serde(with = "weir_units::limit::time")]
    pub retention_time: Option<Duration>,
    /// Retention size. Messages are deleted if their queue is at least this large without them.
    #[serde(with = "weir_units::limit::size")]
    pub retention_size: Option<ByteSize>,
}

impl Default for RocketmqConfig {
    fn default() -> Self {
        let queues = QueueOptions::default();
        Self {
            broker_name: "weir".into(),
            default_queues: 8,
            max_queues: queues.max_queues,
            upload: UploadPolicy::Loopback,
            java_compiler: PathBuf::new(),
            delay_levels: DelayLevels::default(),
            retention_time: queues.retention.time,
            retention_size: queues.retention.size.map(ByteSize),
        }
    }
}

/// The `rocketmq.upload` policy: `true`, `false` or `"loopback"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadPolicy {
    /// Always allowed.
    Always,
    /// Never allowed.
    Never,
    /// Allowed only if remote clients cannot connect.
    Loopback,
}

impl UploadPolicy {
    /// Returns whether consumers may upload filters. `on_loopback` is whether RocketMQ is served only on
    /// loopback.
    pub fn is_allowed(self, on_loopback: bool) -> bool {
        self == Self::Always || (self == Self::Loopback && on_loopback)
    }
}

impl Serialize for UploadPolicy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Always => serializer.serialize_bool(true),
            Self::Never => serializer.serialize_bool(false),
            Self::Loopback => serializer.serialize_str("loopback"),
        }
    }
}

impl<'de> Deserialize<'de> for UploadPolicy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "true, false or \"loopback\"")]
        enum RawValue {
            Flag(bool),
            // Values from the command line are always strings.
            Text(String),
        }
        match RawValue::deserialize(deserializer)? {
            RawValue::Flag(true) => Ok(Self::Always),
            RawValue::Flag(false) => Ok(Self::Never),
            RawValue::Text(text) => match text.as_str() {
                "true" => Ok(Self::Always),
                "false" => Ok(Self::Never),
                "loopback" => Ok(Self::Loopback),
                _ => Err(serde::de::Error::custom(format!("{text:?} is not true, false or \"loopback\""))),
            },
        }
    }
}

/// The `rocketmq.delay-levels` value: space-separated durations, as in RocketMQ's `messageDelayLevel`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayLevels(pub Vec<Duration>);

impl Default for DelayLevels {
    /// Returns RocketMQ's default levels.
    fn default() -> Self {
        let minutes = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20, 30, 60, 120].map(|minutes| minutes * 60);
        Self([1, 5, 10, 30].into_iter().chain(minutes).map(Duration::from_secs).collect())
    }
}

impl Serialize for DelayLevels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let format = |level: &Duration| humantime::format_duration(*level).to_string().replace(' ', "");
        serializer.serialize_str(&self.0.iter().map(format).collect::<Vec<_>>().join(" "))
    }
}

impl<'de> Deserialize<'de> for DelayLevels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let levels = text.split_whitespace().map(weir_units::duration::parse).collect::<Result<_, _>>();
        levels.map(Self).map_err(|error| {
            serde::de::Error::custom(format!(
                "{text:?} is not a list of durations ({error}); expected space-separated values such \
                     as \"1s 5s 1m\""
            ))
        })
    }
}
