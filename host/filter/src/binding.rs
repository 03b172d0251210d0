//! A binding: (topic or pattern, subscription) to an ordered list of filters and a failure policy.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use weir_extension::{ClassName, TopicName, Unavailable, check_config_limits};

/// The most filters that one binding may name.
pub const MAX_FILTERS: usize = 32;

/// The longest pattern of a binding, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1024;

/// The longest subscription of a binding, in bytes.
pub const MAX_SUBSCRIPTION_BYTES: usize = 4096;

/// The longest RocketMQ topic and group names, in bytes. Source: RocketMQ `Validators`.
const MAX_ROCKETMQ_TOPIC_BYTES: usize = 127;
const MAX_ROCKETMQ_GROUP_BYTES: usize = 255;

/// The longest topic and subscription together, as JSON strings. They form the key of the stored binding, which has
/// at most 32 KiB; only names full of escaped characters get there.
const MAX_SCOPE_BYTES: usize = 31 * 1024;

/// The most bindings that are kept. The table is copied at each change: at this many, in about a
/// millisecond.
pub const MAX_BINDINGS: usize = 10_000;

/// Which topics a binding covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// One topic, by its base name: all its partitions are covered.
    Topic(TopicName),
    /// All topics whose whole base name, domain dropped, matches this regular expression (in the syntax of
    /// Rust's `regex`). `persistent://` or `non-persistent://` at its start keeps it to that domain.
    Pattern(String),
    /// One RocketMQ topic, as one of its groups sees it: `topic@group`. It has no subscription besides.
    Group(String),
}

/// What becomes of a message that a filter breaks on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// The filter that broke counts as having accepted it: it goes on to the next one, or is delivered.
    Deliver,
    /// It is judged again, with growing pauses.
    #[default]
    Withhold,
    /// It is acknowledged for good, as long as the filter works otherwise: while it breaks on everything,
    /// nothing is acknowledged.
    Discard,
}

/// One filter of a binding. Reads as `"class"` or as `{ class = "class", config = { … } }`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FilterRef {
    /// Its class name.
    pub class: ClassName,
    /// Its configuration here; without one, that of its class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
}

/// Who wrote a binding down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// The configuration file: REST cannot change it.
    File,
    /// REST or the command line.
    Rest,
}

/// A rule: which filters stand between these topics and this subscription.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Binding {
    /// Which topics: a member `topic` or `pattern`.
    #[serde(flatten)]
    pub target: Target,
    /// Which subscription; all of the topic's without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The filters, in the order in which they are asked. Not empty.
    pub filters: Vec<FilterRef>,
    /// What becomes of messages that break a filter.
    #[serde(default)]
    pub on_failure: OnFailure,
    /// Who wrote it down.
    pub origin: Origin,
}

/// Why a binding was refused; the table is as it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BindingError {
    /// It names no filter.
    #[error("a binding needs at least one filter")]
    NoFilter,
    /// Entry filters were to be set, and none was named. Source: Pulsar's words.
    #[error("entryFilterNames can't be empty. To remove entry filters use the remove method.")]
    NoEntryFilter,
    /// An entry filter is not registered. Source: Pulsar's words.
    #[error("Entry filter '{name}' not found")]
    UnknownEntryFilter {
        /// What was named, cut to 200 characters.
        name: String,
    },
    /// It names too many filters.
    #[error("a binding may name {MAX_FILTERS} filters, this one names {count}")]
    TooManyFilters {
        /// How many it names.
        count: usize,
    },
    /// It names one partition of a topic.
    #[error("{topic} is one partition; bind {}, which covers all of them", topic.base())]
    OnePartition {
        /// What it names.
        topic: TopicName,
    },
    /// Its subscription is empty or too long.
    #[error("a subscription has 1 to {MAX_SUBSCRIPTION_BYTES} bytes, this one has {length}")]
    BadSubscription {
        /// Its length in bytes.
        length: usize,
    },
    /// It names a RocketMQ group in another form, or a subscription beside it.
    #[error("{group:?} is no RocketMQ group on a topic; expected TOPIC@GROUP, and no subscription")]
    BadGroup {
        /// What it names.
        group: String,
    },
    /// Its topic, group or subscription is one that no filter could ever apply to, or that cannot be stored.
    #[error("{0}")]
    BadScope(String),
    /// A filter's configuration exceeds a limit.
    #[error("the configuration of {class} is refused: {reason}")]
    BadConfig {
        /// The filter's class.
        class: ClassName,
        /// The limit that it exceeds.
        reason: String,
    },
    /// Its pattern is empty, too long, no regular expression, or too large once compiled.
    #[error("pattern {pattern:?} cannot be used: {reason}")]
    BadPattern {
        /// The pattern, cut to 200 characters.
        pattern: String,
        /// Why not.
        reason: String,
    },
    /// Another pattern covers the same topic for the same subscription.
    #[error(
        "patterns {pattern:?} and {other:?} both match {topic}; bind that topic by its name, or change one"
    )]
    Conflict {
        /// The pattern that was to be bound.
        pattern: String,
        /// The one that is.
        other: String,
        /// A topic that both match, without its domain; or the pattern, where they are the same.
        topic: String,
    },
    /// The configuration file has this binding.
    #[error("{target} is bound under `bindings` in the configuration file and can be changed only there")]
    FixedByFile {
        /// What is bound there.
        target: Target,
    },
    /// There are too many bindings.
    #[error("there are {MAX_BINDINGS} bindings, no more are taken")]
    TooManyBindings,
    /// One of its filters is there, and is no filter or refuses this configuration.
    #[error(transparent)]
    Filter(#[from] Unavailable),
}

impl Binding {
    /// Checks the names and configurations of a new binding. Stored bindings are exempt, so that they can still be
    /// listed and removed.
    pub(crate) fn check_new(&self) -> Result<(), BindingError> {
        self.check_scope().map_err(BindingError::BadScope)?;
        for FilterRef { class, config } in &self.filters {
            if let Some(Err(reason)) = config.as_ref().map(check_config_limits) {
                return Err(BindingError::BadConfig { class: class.clone(), reason });
            }
        }
        Ok(())
    }

    fn check_scope(&self) -> Result<(), String> {
        match &self.target {
            Target::Topic(topic) if topic.is_system() => {
                Err(format!("{topic} is a system topic; filters do not apply to system topics"))
            }
            Target::Topic(topic) => match serde_json::json!([topic, self.subscription]).to_string().len() {
                0..=MAX_SCOPE_BYTES => Ok(()),
                size => Err(format!(
                    "topic and subscription have {size} bytes when escaped as JSON; the limit is {MAX_SCOPE_BYTES}"
                )),
            },
            Target::Pattern(_) => Ok(()),
            Target::Group(names) => {
                let (topic, group) = names.split_once('@').unwrap_or((names, ""));
                check_rocketmq_name("topic", topic, MAX_ROCKETMQ_TOPIC_BYTES)?;
                check_rocketmq_name("group", group, MAX_ROCKETMQ_GROUP_BYTES)
            }
        }
    }
}

fn check_rocketmq_name(what: &str, name: &str, max_bytes: usize) -> Result<(), String> {
    if name.len() > max_bytes {
        return Err(format!("the RocketMQ {what} name has {} bytes; the limit is {max_bytes}", name.len()));
    }
    match name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '%' | '|' | '_' | '-')) {
        None => Ok(()),
        Some(bad) => Err(format!(
            "the RocketMQ {what} name {name:?} contains {bad:?}; letters, digits and % | _ - are allowed"
        )),
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(topic) => write!(f, "topic {topic}"),
            Self::Pattern(pattern) => write!(f, "pattern {pattern:?}"),
            Self::Group(group) => write!(f, "RocketMQ group {group}"),
        }
    }
}

impl<'de> Deserialize<'de> for FilterRef {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Table {
            class: ClassName,
            config: Option<Value>,
        }
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = FilterRef;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a class name, or a table of `class` and `config`")
            }
            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<FilterRef, E> {
                Ok(FilterRef { class: ClassName::new(text).map_err(E::custom)?, config: None })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<FilterRef, A::Error> {
                let Table { class, config } = Table::deserialize(MapAccessDeserializer::new(map))?;
                Ok(FilterRef { class, config })
            }
        }
        deserializer.deserialize_any(Either)
    }
}
