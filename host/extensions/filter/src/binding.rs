//! Bindings: each maps a topic or pattern, and a subscription, to an ordered list of filters and a failure
//! policy.

mod forms;

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use weir_registry::{Registry, Snapshot, Unavailable, check_config_limits};
use weir_text::Remedy;
use weir_types::{ClassName, Kind, TopicName};

pub use self::forms::{Binding, BindingEntry, BindingRequest};
use crate::required::RequiredName;
use crate::scope_names::{check_name, check_topic};

/// Maximum number of filters in one binding.
pub const MAX_FILTERS: usize = 32;

/// Maximum length of a binding's pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1024;

/// Maximum length of a binding's subscription name, in bytes.
pub const MAX_SUBSCRIPTION_BYTES: usize = 4096;

/// Maximum lengths of RocketMQ topic and group names, in bytes. Source: RocketMQ `Validators`.
const MAX_ROCKETMQ_TOPIC_BYTES: usize = 127;
const MAX_ROCKETMQ_GROUP_BYTES: usize = 255;

/// Maximum combined length of topic and subscription as JSON strings. They form the key of the stored
/// binding, which is limited to 32 KiB. Only names full of escaped characters reach this limit.
const MAX_SCOPE_BYTES: usize = 31 * 1024;

/// Maximum number of bindings. Every change copies the table, which takes about a millisecond at this size.
pub const MAX_BINDINGS: usize = 10_000;

/// Maximum number of roles that a required binding exempts.
const MAX_EXCEPT_ROLES: usize = 1000;

/// Maximum number of patterns in `copies-in` and `no-copies-in` together.
const MAX_COPY_PATTERNS: usize = 100;

/// The topics that a binding covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// One topic, by its base name, including all its partitions.
    Topic(TopicName),
    /// All topics whose entire base name, without the domain, matches this regular expression (Rust `regex`
    /// syntax). A `persistent://` or `non-persistent://` prefix restricts a branch to that domain. A branch without
    /// one has that of the first.
    Pattern(String),
    /// One RocketMQ consumer group on one topic, as `topic@group`. Such a binding has no subscription.
    Group(String),
}

/// Failure policy: how to handle a message on which a filter fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// Treat the message as accepted by the failed filter. It goes to the next filter, or is delivered.
    Deliver,
    /// Withhold the message, evaluate it again with increasing backoff, and then quarantine it. After a failure that
    /// every retry would repeat, it can be quarantined at once. A reader has no quarantine, and pauses at the message.
    #[default]
    Withhold,
    /// Acknowledge the message permanently, provided that the filter works on other messages. Nothing is
    /// acknowledged while the filter fails on every message.
    Discard,
    /// Stop delivery at the message, and evaluate it again with increasing backoff. It is never quarantined or
    /// skipped.
    Pause,
}

impl OnFailure {
    /// Returns whether a Pulsar subscription without a quarantine may skip a message on which the filters have failed, once its
    /// retries have ended. Otherwise it pauses at the message, with [`PauseReason::NoVerdict`](crate::PauseReason::NoVerdict).
    ///
    /// Nothing stops a subscription of a topic that is not persistent, because it would drop the later messages. `lacks_chunks`
    /// is whether the message is chunked and incomplete, so that no client could assemble it.
    pub fn may_skip(self, is_persistent: bool, lacks_chunks: bool) -> bool {
        match self {
            _ if !is_persistent => true,
            Self::Discard | Self::Deliver => true,
            Self::Withhold => lacks_chunks,
            Self::Pause => false,
        }
    }
}

/// Which value a filter means, if `weir.Redact` changes one that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Sees {
    /// The message as it was published. Its verdicts reveal that, so only a superuser can choose it.
    Original,
    /// The message as the steps before it leave it.
    Output,
}

/// One filter of a binding. Deserializes from `"class"` or `{ class = "class", config = { … } }`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct FilterRef {
    /// The filter's class name.
    pub class: ClassName,
    /// The configuration for this binding. If `None`, the class's configuration applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Value>,
}

/// Where a binding was defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// The configuration file. The REST API cannot change such a binding.
    File,
    /// The REST API or the command line.
    Rest,
}

/// What identifies a binding. A new one replaces the one with the same id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BindingId {
    /// The target and the subscription of an ordinary binding.
    Ordinary(Target, Option<String>),
    /// The name of a required binding.
    Required(RequiredName),
}

impl fmt::Display for BindingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ordinary(target, _) => target.fmt(f),
            Self::Required(name) => Remedy::RequiredBinding(name.to_string()).fmt(f),
        }
    }
}

/// Reason for rejecting a binding. The table is left unchanged. An unknown filter name and an invalid group
/// or pattern are truncated to 200 characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum BindingError {
    #[error("one of topic, pattern or group is required")]
    NoTarget,
    #[error("only one of topic, pattern and group may be specified")]
    SeveralTargets,
    #[error("a binding needs at least one filter")]
    NoFilter,
    /// The message is copied from Pulsar.
    #[error("entryFilterNames can't be empty. To remove entry filters use the remove method.")]
    NoEntryFilter,
    /// The message is copied from Pulsar.
    #[error("Entry filter '{name}' not found")]
    UnknownEntryFilter { name: String },
    #[error("the binding has {count} filters; the limit is {MAX_FILTERS}")]
    TooManyFilters { count: usize },
    #[error("{topic} is a single partition; bind {}, which covers all partitions", topic.base())]
    OnePartition { topic: TopicName },
    #[error("the subscription name has {length} bytes; it must have 1 to {MAX_SUBSCRIPTION_BYTES}")]
    BadSubscription { length: usize },
    #[error("invalid RocketMQ group binding {group:?}: expected TOPIC@GROUP and no subscription")]
    BadGroup { group: String },
    /// No filter could ever apply to the topic, group or subscription, or its name cannot be stored.
    #[error("{0}")]
    BadScope(String),
    #[error("invalid configuration for {class}: {reason}")]
    BadConfig { class: ClassName, reason: String },
    #[error("invalid pattern {pattern:?}: {reason}")]
    BadPattern { pattern: String, reason: String },
    /// `topic` is `the same topics` if the patterns are equivalent.
    #[error(
        "patterns {pattern:?} and {other:?} both match {topic}; bind the topic by name, or change \
             one of the patterns"
    )]
    Conflict { pattern: String, other: String, topic: String },
    #[error("{id} is bound under `bindings` in the configuration file and can be changed only there")]
    DefinedInFile { id: BindingId },
    #[error("someone else has changed the binding of {id} in the meantime")]
    Changed { id: BindingId },
    #[error("cannot add a binding: the limit of {MAX_BINDINGS} bindings has been reached")]
    TooManyBindings,
    /// The change could not be written to the shared state, for this reason.
    #[error("cannot persist the binding: {0}")]
    Store(String),
    /// A registered class in the binding is not a filter, or rejects its configuration.
    #[error(transparent)]
    Filter(#[from] Unavailable),
}

impl Binding {
    /// Creates an ordinary binding of the REST API, for all subscriptions and with the default failure policy.
    pub fn new(target: Target, filters: Vec<FilterRef>) -> Self {
        Self {
            target,
            subscription: None,
            filters,
            on_failure: OnFailure::default(),
            all_consumers: false,
            required: None,
            except_roles: Vec::new(),
            copies_in: Vec::new(),
            no_copies_in: Vec::new(),
            sees: None,
            origin: Origin::Rest,
        }
    }

    /// Returns what identifies it.
    pub fn id(&self) -> BindingId {
        let ordinary = || BindingId::Ordinary(self.target.clone(), self.subscription.clone());
        self.required.clone().map_or_else(ordinary, BindingId::Required)
    }

    /// Returns whether a required binding does not apply to a role.
    pub fn exempts(&self, role: Option<&str>) -> bool {
        self.except_roles.iter().any(|exempt| Some(exempt.as_str()) == role)
    }

    /// Returns whether its filters judge what required bindings hide.
    pub fn sees_original(&self) -> bool {
        self.sees == Some(Sees::Original)
    }

    /// Returns whether it may have transforms: it is required, or is for one subscription and delivers no failed message.
    pub fn may_transform(&self) -> bool {
        self.required.is_some() || (self.subscription.is_some() && self.on_failure != OnFailure::Deliver)
    }

    /// Returns the kind that one of its classes must have.
    pub fn kind_of(&self, class: &ClassName, extensions: &Registry) -> Kind {
        if self.may_transform() { extensions.kind_of_step(class) } else { Kind::Filter }
    }

    /// Returns whether it gives one subscription a view: it has a transform, or a class that is not loaded and may be one.
    pub fn has_view(&self, classes: &Snapshot) -> bool {
        self.required.is_none()
            && self.may_transform()
            && self.filters.iter().any(|filter| classes.may_transform(&filter.class))
    }

    /// Returns the reason why it cannot have a transform.
    pub(crate) fn refusal_of_transform(&self, class: &ClassName) -> BindingError {
        BindingError::BadScope(match (&self.target, &self.subscription) {
            (Target::Group(_), _) => {
                format!("{class} is a transform, and only Pulsar messages can be transformed")
            }
            (_, Some(_)) => format!(
                "{class} is a transform, so the failure policy cannot be deliver, which would send the original; use \
                 withhold, pause or discard"
            ),
            (_, None) => format!(
                "{class} is a transform; to hide fields, use a required binding (--required NAME), or to change only what one \
                 subscription receives, name that (--subscription NAME)"
            ),
        })
    }

    /// Returns the patterns of `copies-in` and `no-copies-in`.
    pub fn copy_patterns(&self) -> impl Iterator<Item = &String> {
        self.copies_in.iter().chain(&self.no_copies_in)
    }

    /// Checks the options of required bindings. A stored one is not exempt, because they guarantee its effect.
    pub(crate) fn check_required(&self) -> Result<(), BindingError> {
        let reason = match (&self.required, &self.target) {
            (None, Target::Group(_)) if self.sees.is_some() => {
                "sees is for Pulsar topics, because nothing is hidden from a RocketMQ group"
            }
            _ if self.sees_original() && self.filters.iter().any(|it| it.class.tenant().is_some()) => {
                "a tenant's class cannot see the original, because it could log that; use an expression or an installed class"
            }
            (None, _) if self.copy_patterns().next().is_some() => {
                "only a required binding can have copies-in and no-copies-in"
            }
            (None, _) if self.except_roles.is_empty() => return Ok(()),
            (None, _) => "only a required binding can exempt roles",
            (_, Target::Group(_)) => {
                "a required binding is for Pulsar topics; it cannot cover a RocketMQ group"
            }
            _ if self.subscription.is_some() => {
                "a required binding covers every subscription, so it cannot name one"
            }
            _ if self.on_failure == OnFailure::Deliver => {
                "a required binding never delivers a message that it fails on; use withhold, pause or discard"
            }
            _ if self.copy_patterns().count() > MAX_COPY_PATTERNS => {
                "copies-in and no-copies-in can have up to 100 patterns together"
            }
            _ if self.copies_in.iter().any(|pattern| self.no_copies_in.contains(pattern)) => {
                "copies-in and no-copies-in have the same pattern; remove it from one of them"
            }
            _ if self.except_roles.len() > MAX_EXCEPT_ROLES => {
                "a required binding can exempt up to 1000 roles"
            }
            _ if self
                .except_roles
                .iter()
                .any(|role| role.is_empty() || role.len() > MAX_SUBSCRIPTION_BYTES) =>
            {
                "an exempt role must have 1 to 4096 bytes"
            }
            _ => return Ok(()),
        };
        Err(BindingError::BadScope(reason.to_owned()))
    }

    /// Describes the subscriptions that it covers.
    pub fn scope(&self) -> String {
        let topics = match &self.target {
            Target::Topic(topic) => topic.to_string(),
            Target::Pattern(_) => self.target.to_string(),
            Target::Group(_) => return self.target.to_string(),
        };
        if let Some(name) = &self.required {
            return format!("{topics} (required binding {name})");
        }
        self.subscription.as_ref().map_or(format!("every subscription of {topics}"), |name| {
            format!("subscription {name} of {topics}")
        })
    }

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
        self.subscription.iter().try_for_each(|name| check_name("subscription", name))?;
        self.except_roles.iter().try_for_each(|name| check_name("role", name))?;
        match &self.target {
            Target::Topic(_) | Target::Pattern(_) if self.all_consumers => {
                Err("all-consumers is for a RocketMQ group; a Pulsar binding always covers every consumer"
                    .to_owned())
            }
            Target::Topic(topic) if topic.is_system() => {
                Err(format!("{topic} is a system topic; filters do not apply to system topics"))
            }
            Target::Topic(topic) => match serde_json::json!([topic, self.subscription]).to_string().len() {
                0..=MAX_SCOPE_BYTES => check_topic(topic),
                size => Err(format!(
                    "topic and subscription have {size} bytes when escaped as JSON; the limit is {MAX_SCOPE_BYTES}"
                )),
            },
            Target::Pattern(_) => Ok(()),
            Target::Group(names) => {
                let (topic, group) = names.split_once('@').unwrap_or((names, ""));
                if self.all_consumers && topic.starts_with("%LMQ%") {
                    return Err(format!("{topic} is a light message queue, which weir cannot filter"));
                }
                check_rocketmq_topic(topic)?;
                check_rocketmq_name("group", group, MAX_ROCKETMQ_GROUP_BYTES)
            }
        }
    }
}

/// Checks that RocketMQ allows a topic's name.
///
/// # Errors
/// Returns the cause.
pub fn check_rocketmq_topic(name: &str) -> Result<(), String> {
    check_rocketmq_name("topic", name, MAX_ROCKETMQ_TOPIC_BYTES)
}

fn check_rocketmq_name(kind: &str, name: &str, max_bytes: usize) -> Result<(), String> {
    if name.len() > max_bytes {
        return Err(format!("the RocketMQ {kind} name has {} bytes; the limit is {max_bytes}", name.len()));
    }
    match name.chars().find(|c| !c.is_ascii_alphanumeric() && !matches!(c, '%' | '|' | '_' | '-')) {
        None => Ok(()),
        Some(bad) => Err(format!(
            "the RocketMQ {kind} name {name:?} contains {bad:?}; letters, digits and % | _ - are allowed"
        )),
    }
}

impl Target {
    /// Returns the one of these that a request or a file gives.
    ///
    /// # Errors
    /// Fails with [`BindingError::NoTarget`] or [`BindingError::SeveralTargets`].
    pub fn one_of(
        topic: Option<TopicName>,
        pattern: Option<String>,
        group: Option<String>,
    ) -> Result<Self, BindingError> {
        match (topic, pattern, group) {
            (Some(topic), None, None) => Ok(Self::Topic(topic)),
            (None, Some(pattern), None) => Ok(Self::Pattern(pattern)),
            (None, None, Some(group)) => Ok(Self::Group(group)),
            (None, None, None) => Err(BindingError::NoTarget),
            _ => Err(BindingError::SeveralTargets),
        }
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
        struct FilterRefVisitor;
        impl<'de> Visitor<'de> for FilterRefVisitor {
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
        deserializer.deserialize_any(FilterRefVisitor)
    }
}
