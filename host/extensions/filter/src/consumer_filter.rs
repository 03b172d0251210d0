//! Consumer filters: the filter that a Pulsar client states in the property `weir.filter`.
//!
//! It is appended to the operator's binding. A reject acknowledges a message for all consumers, so a subscription
//! has at most one such filter at a time, and a consumer that states another is refused.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_registry::{Reader, Registry, Unavailable, check_config_limits};
use weir_schema::decode::{Format, FormatSpec};
use weir_text::{ShellCommand, nearest};
use weir_types::consumer_properties::{ALL as PROPERTIES, FILTER, FILTER_STATED_BY};
use weir_types::{ClassName, Key, Kind, TopicName};

use crate::binding::{FilterRef, Sees};
use crate::new_expression::NewExpression;
use crate::tenant::tenant_of;

/// The name of the subscription or consumer property.
pub const PROPERTY: &str = FILTER;

/// Maximum length of the property's value.
pub const MAX_FILTER_BYTES: usize = 16 * 1024;

/// Maximum number of different expressions in use on one tenant's topics.
pub const MAX_TENANT_EXPRESSIONS: usize = 1000;

/// Like [`MAX_TENANT_EXPRESSIONS`], for other classes. Each configuration needs instances of its own.
pub const MAX_TENANT_CLASS_FILTERS: usize = 32;

/// The prefixes of expressions, and their classes.
const LANGUAGES: [(&str, &str); 2] = [("cel", "weir.Cel"), ("sql92", "weir.Sql92")];

/// The prefix of a filter that means the output of a redaction.
const OUTPUT: &str = "output";

const FORMS: &str = "expected cel:EXPRESSION, sql92:EXPRESSION, CLASS or CLASS:{JSON configuration}";

type Properties = BTreeMap<String, String>;

/// The filters that consumers may state: `broker.consumer-filters`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Allowed {
    /// Expressions and installed classes.
    #[default]
    All,
    /// Only CEL and SQL92.
    Expressions,
    /// None. Filters that subscriptions have stored are ignored.
    Off,
}

/// The reason for refusing a consumer or a subscription's properties.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {PROPERTY}: {0}")]
pub struct Refusal(pub String);

/// The reason why a filter cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{refusal}")]
pub struct NotAdmitted {
    /// The cause.
    pub refusal: Refusal,
    /// Whether the cause can pass by itself, as an outage of its class or the tenant's limit can.
    pub is_temporary: bool,
    lacks_class: bool,
}

impl NotAdmitted {
    /// Returns an error whose cause can pass by itself.
    pub fn temporary(reason: String) -> Self {
        Self { is_temporary: true, ..Refusal(reason).into() }
    }

    /// Returns whether the cause can pass for a consumer of an existing subscription with these properties. A class is
    /// missing for a moment while its file is replaced, and a final error would end a consumer that only reconnects.
    pub fn may_pass_on(&self, subscription: &Properties) -> bool {
        self.is_temporary || (self.lacks_class && text_in(subscription).is_none())
    }
}

impl From<Refusal> for NotAdmitted {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, is_temporary: false, lacks_class: false }
    }
}

/// A value of the property. It counts towards its tenant's limit until it is dropped.
#[derive(Debug, PartialEq)]
pub struct ConsumerFilter {
    text: String,
    /// An error is possible only in a stored filter, and pauses delivery.
    pub(crate) parsed: Result<FilterRef, Refusal>,
}

impl ConsumerFilter {
    /// Returns the value of the property, without surrounding white space.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the class that evaluates it, unless it is malformed.
    pub fn class(&self) -> Option<&ClassName> {
        self.parsed.as_ref().ok().map(|filter| &filter.class)
    }

    pub(crate) fn sees(&self) -> Option<Sees> {
        after_prefix(&self.text, OUTPUT).map(|_| Sees::Output)
    }

    pub(crate) fn is_expression(&self) -> bool {
        self.parsed.as_ref().is_ok_and(is_expression)
    }
}

/// Returns the filter in a set of properties. An empty value means none.
pub fn text_in(properties: &Properties) -> Option<&str> {
    properties.get(PROPERTY).map(|text| text.trim()).filter(|text| !text.is_empty())
}

/// Checks that weir would ignore no part of the properties that a client sets. Stored ones are exempt.
///
/// # Errors
/// Fails for a key that is meant for weir but unknown, and for a configuration that repeats a key.
pub fn check_new(properties: &Properties) -> Result<(), Refusal> {
    let letters = |key: &str| key.to_ascii_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let is_for_weir = |key: &str| {
        key.trim_start().to_ascii_lowercase().starts_with("weir.")
            || PROPERTIES.iter().any(|known| letters(known) == letters(key))
    };
    if let Some(key) = properties.keys().find(|key| is_for_weir(key) && !PROPERTIES.contains(&key.as_str())) {
        let meant = nearest(&key.to_ascii_lowercase(), &PROPERTIES).unwrap_or(PROPERTY);
        return Err(Refusal(format!(
            "the property {key:.100?} is unknown; did you mean {meant}? Otherwise, rename it"
        )));
    }
    // Other mistakes are reported when the filter is admitted.
    match text_in(properties).filter(|text| parse(text).is_ok()) {
        Some(text) => parse_with(text, weir_text::json::from_slice).map(drop).map_err(Refusal),
        None => Ok(()),
    }
}

/// Checks the expression of a filter that the subscription does not store yet. `schema` returns the topic's latest one, or
/// `None` if that is unknown, or the filter may be that of a running consumer which reconnects. Blocks.
///
/// # Errors
/// Fails if it would not mean what it says.
pub fn check_new_expression(text: &str, schema: impl FnOnce() -> Option<FormatSpec>) -> Result<(), Refusal> {
    let new = parse(text).ok().and_then(|it| NewExpression::of(&it.class, it.config.as_ref()));
    let Some(new) = new else { return Ok(()) };
    new.check().map_err(Refusal)?;
    let Some(schema) = new.has_quoted_time().then(schema).flatten() else { return Ok(()) };
    new.check_quoted_times(&Format::cached(schema)).map_err(Refusal)
}

/// Returns the filter that a subscribe request states in either set of properties.
///
/// # Errors
/// Fails if they state different ones, and as [`check_new`].
pub fn stated<'a>(
    subscription: &'a Properties,
    consumer: &'a Properties,
) -> Result<Option<&'a str>, Refusal> {
    check_new(subscription)?;
    check_new(consumer)?;
    match (text_in(subscription), text_in(consumer)) {
        (Some(one), Some(other)) if one != other => {
            Err(Refusal("the subscription property and the consumer property differ; set only one".into()))
        }
        (one, other) => Ok(one.or(other)),
    }
}

/// Returns the properties with which a subscription stores the filter that only its first consumer has stated. That consumer's
/// owner may not know that the filter outlives it, so no other consumer inherits it.
pub fn stored_for_consumer(text: &str) -> [(String, String); 2] {
    [(PROPERTY, text), (FILTER_STATED_BY, "consumer")].map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// Returns whether a subscription has a filter that was [stored for a consumer](stored_for_consumer).
pub fn is_of_consumer(subscription: &Properties) -> bool {
    text_in(subscription).is_some() && subscription.get(FILTER_STATED_BY).is_some_and(|by| by == "consumer")
}

/// Checks the filter that a new consumer has `stated` against the properties of its subscription. `is_shared` if that is
/// durable, and can have other consumers.
///
/// # Errors
/// Fails if the consumer could reject the messages of others, or inherit another consumer's filter.
pub fn check_joining(
    (topic, subscription): (&TopicName, &str),
    properties: &Properties,
    stated: Option<&str>,
    is_shared: bool,
) -> Result<(), Refusal> {
    let update = || {
        ShellCommand::new("pulsar-admin topics update-subscription-properties")
            .arg(topic.base())
            .option("-s", subscription)
            .flags("-p weir.filter=FILTER")
    };
    Err(Refusal(match (text_in(properties), stated) {
        (Some(stored), _) if stated != Some(stored) && is_of_consumer(properties) => format!(
            "the consumer that created the subscription stated the filter {stored:?}; state that one, use another \
             subscription, or change it with `{}`, or with `--clear` in place of the property",
            update()
        ),
        (Some(stored), Some(stated)) if stated != stored => format!(
            "the subscription has the filter {stored:?}; state that one or none, use another subscription, or \
             change it with `{}`",
            update()
        ),
        (None, Some(_)) if is_shared => format!(
            "a consumer that is not Exclusive needs it as a stored subscription property, but the subscription was \
             created without it; set it with `{}`",
            update()
        ),
        _ => return Ok(()),
    }))
}

/// The consumer filters in use.
pub struct ConsumerFilters {
    extensions: Arc<Registry>,
    allowed: Allowed,
    by_tenant: Mutex<HashMap<Arc<str>, Vec<Weak<ConsumerFilter>>>>,
}

impl ConsumerFilters {
    /// Creates an empty table whose filters are checked against `extensions`.
    pub fn new(extensions: Arc<Registry>, allowed: Allowed) -> Self {
        Self { extensions, allowed, by_tenant: Mutex::default() }
    }

    /// Returns which filters consumers may state.
    pub fn allowed(&self) -> Allowed {
        self.allowed
    }

    /// Checks a filter that a client states for a topic. Configures its class, which can block.
    ///
    /// # Errors
    /// Fails if the filter is malformed or not allowed, its class cannot be used, or the tenant has too many.
    pub fn admit(&self, topic: &TopicName, text: &str) -> Result<Arc<ConsumerFilter>, NotAdmitted> {
        let FilterRef { class, config } = self.parse(topic, text)?;
        let (filter, others) = self.share(topic, text);
        let (kind, limit) = match filter.is_expression() {
            true => ("expressions", MAX_TENANT_EXPRESSIONS),
            false => ("class filters", MAX_TENANT_CLASS_FILTERS),
        };
        if others >= limit {
            let reason = format!("the tenant's consumers have reached the limit of {limit} different {kind}");
            return Err(NotAdmitted::temporary(reason));
        }
        // Nobody else uses it yet.
        if Arc::strong_count(&filter) == 1 {
            for advice in filter.parsed.iter().flat_map(crate::advice::of_filter) {
                tracing::warn!(%topic, "in a consumer filter, {advice}");
            }
        }
        let (key, config) = (Key::installed(class), config.as_ref());
        let allowed = self.extensions.snapshot().check_consumer_config(&key, config);
        allowed.map_err(|error| Refusal(error.to_string()))?;
        let configured = self.extensions.configured(&key.class, Kind::Filter, config);
        configured.and_then(|it| it.check_reader(&Reader::Consumer)).map_err(|error| NotAdmitted {
            refusal: Refusal(error.to_string()),
            is_temporary: self.extensions.is_outage(&error, config),
            lacks_class: matches!(error, Unavailable::Missing { .. }),
        })?;
        Ok(filter)
    }

    /// Returns the filter in a subscription's stored properties. Calls no extension.
    pub fn restore(&self, topic: &TopicName, properties: &Properties) -> Option<Arc<ConsumerFilter>> {
        let text = text_in(properties).filter(|_| self.allowed != Allowed::Off)?;
        Some(self.share(topic, text).0)
    }

    /// Returns the tenant's filter with this text. If it is new, also returns how many others of its kind exist.
    fn share(&self, topic: &TopicName, text: &str) -> (Arc<ConsumerFilter>, usize) {
        let new = Arc::new(ConsumerFilter { text: text.to_owned(), parsed: self.parse(topic, text) });
        let (mut by_tenant, tenant) = (self.by_tenant.lock(), tenant_of(topic));
        if !by_tenant.contains_key(&tenant) {
            by_tenant.retain(|_, filters| filters.iter().any(|filter| filter.strong_count() > 0));
        }
        let filters = by_tenant.entry(tenant).or_default();
        filters.retain(|filter| filter.strong_count() > 0);
        let in_use = || filters.iter().filter_map(Weak::upgrade);
        if let Some(existing) = in_use().find(|filter| *filter == new) {
            return (existing, 0);
        }
        let others = in_use().filter(|filter| filter.is_expression() == new.is_expression()).count();
        filters.push(Arc::downgrade(&new));
        (new, others)
    }

    fn parse(&self, topic: &TopicName, text: &str) -> Result<FilterRef, Refusal> {
        if self.allowed == Allowed::Off {
            return Err(Refusal("consumer filters are turned off (broker.consumer-filters)".into()));
        }
        if topic.is_system() {
            return Err(Refusal("filters do not apply to system topics".into()));
        }
        let filter = parse(text).map_err(Refusal)?;
        if self.allowed == Allowed::Expressions && !is_expression(&filter) {
            return Err(Refusal("only cel: and sql92: are allowed (broker.consumer-filters)".into()));
        }
        // The answer must not reveal whether another tenant has this class.
        if filter.class.tenant().is_some_and(|owner| owner != &*tenant_of(topic)) {
            return Err(Refusal(Unavailable::Missing { class: filter.class }.to_string()));
        }
        Ok(filter)
    }
}

fn is_expression(filter: &FilterRef) -> bool {
    LANGUAGES.iter().any(|(_, class)| filter.class.as_str() == *class)
}

/// Returns the filter after `PREFIX:`. A class of that name is followed by nothing, or by its configuration.
fn after_prefix<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_once(':')?;
    let is_filter = rest.trim_start().starts_with(|first| first != '{');
    (is_filter && start.trim().eq_ignore_ascii_case(prefix)).then_some(rest)
}

/// Parses a filter that may be stored already.
fn parse(text: &str) -> Result<FilterRef, String> {
    parse_with(text, weir_text::json::from_stored)
}

fn parse_with(text: &str, read_json: fn(&[u8]) -> serde_json::Result<Value>) -> Result<FilterRef, String> {
    if text.len() > MAX_FILTER_BYTES {
        return Err(format!("it has {} bytes; the limit is {MAX_FILTER_BYTES}", text.len()));
    }
    if after_prefix(text, "original").is_some() {
        return Err(
            "only a superuser's binding can see the original (weir filter bind --sees original)".to_owned()
        );
    }
    let text = after_prefix(text, OUTPUT).unwrap_or(text);
    let (prefix, rest) = text.split_once(':').unwrap_or((text, ""));
    let language = LANGUAGES.iter().find(|(name, _)| prefix.trim().eq_ignore_ascii_case(name));
    // A tenant's name may contain a colon, so the configuration starts at its brace.
    let (name, json) = text.split_at(text.find('{').unwrap_or(text.len()));
    let name = language.map_or_else(|| name.trim().trim_end_matches(':').trim(), |(_, class)| class);
    let class = ClassName::new(name).map_err(|_not_a_class| FORMS)?;
    let config = match language {
        Some(_) => Some(json!({ "expression": rest.trim() })),
        None if json.is_empty() => None,
        None => Some(
            read_json(json.as_bytes())
                .map_err(|error| format!("the configuration of {class} is not valid JSON: {error}"))?,
        ),
    };
    config.as_ref().map(check_config_limits).transpose()?;
    Ok(FilterRef { class, config })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(allowed: Allowed) -> ConsumerFilters {
        ConsumerFilters::new(Registry::with_builtins(crate::builtins()), allowed)
    }

    fn topic(tenant: &str) -> TopicName {
        TopicName::new(&format!("{tenant}/default/t")).unwrap()
    }

    #[test]
    fn each_form_names_a_class_and_a_configuration() {
        for (text, class, config) in [
            ("cel:a ? {1: 2} : b", "weir.Cel", Some(json!({ "expression": "a ? {1: 2} : b" }))),
            ("SQL92 : a > 1", "weir.Sql92", Some(json!({ "expression": "a > 1" }))),
            ("my.Urgent", "my.Urgent", None),
            ("output: cel:a", "weir.Cel", Some(json!({ "expression": "a" }))),
            ("output:my.Urgent", "my.Urgent", None),
            ("output:{}", "output", Some(json!({}))),
            (r#"my.Urgent@acme: {"above": 7}"#, "my.Urgent@acme", Some(json!({ "above": 7 }))),
        ] {
            assert_eq!(parse(text), Ok(FilterRef { class: ClassName::new(class).unwrap(), config }));
        }
    }

    #[test]
    fn refusal_names_the_cause() {
        for (allowed, text, reason) in [
            (Allowed::All, "priority > 7", "expected cel:EXPRESSION"),
            (Allowed::All, "original:cel:true", "only a superuser's binding"),
            (Allowed::All, "jq:.a", "expected cel:EXPRESSION"),
            (Allowed::All, "sql92:a >", "expected a name"),
            (Allowed::All, "weir.Tag:{'a': 1}", "not valid JSON"),
            (Allowed::All, "weir.Tag:{}", "required property"),
            (Allowed::All, "my.Missing", "my.Missing is not registered"),
            (Allowed::All, &"x".repeat(MAX_FILTER_BYTES + 1), "the limit is 16384"),
            (Allowed::Expressions, "my.Urgent", "only cel: and sql92:"),
            (Allowed::Off, "sql92:a > 1", "turned off"),
        ] {
            let refusal = filters(allowed).admit(&topic("a"), text).unwrap_err();
            assert!(refusal.to_string().contains(reason) && !refusal.is_temporary, "{refusal}");
        }
    }

    #[test]
    fn new_properties_have_nothing_that_weir_would_ignore() {
        let check = |key: &str, value: &str| check_new(&Properties::from([(key.into(), value.into())]));
        for key in ["weir.filters", "weir.Filter", "weir_filter", "WeirFilter", "weir.filter ", "weir.cel"] {
            assert!(check(key, "x").unwrap_err().0.contains("did you mean weir.filter?"), "{key}");
        }
        assert!(check("weir.batchIndexAck", "true").unwrap_err().0.contains("weir.batch-index-ack"));
        for key in PROPERTIES.into_iter().chain(["filter", "weir_instance", "acme.weir.route"]) {
            assert_eq!(check(key, "x"), Ok(()), "{key}");
        }
        let twice = r#"weir.Tag:{"expression": "a", "expression": "b"}"#;
        assert!(check(PROPERTY, twice).unwrap_err().0.contains("twice"));
        // A gateway admits stored filters too.
        filters(Allowed::All).admit(&topic("a"), twice).unwrap();
    }

    #[test]
    fn only_a_missing_class_may_pass_on_an_existing_subscription() {
        let may_pass = |text, stored: &[(String, String)]| {
            let error = filters(Allowed::All).admit(&topic("a"), text).unwrap_err();
            error.may_pass_on(&stored.iter().cloned().collect())
        };
        assert!(may_pass("my.Missing", &[]));
        assert!(!may_pass("sql92:a >", &[]) && !may_pass("my.Missing", &stored_for_consumer("my.Other")));
    }

    #[test]
    fn tenant_class_is_only_for_its_own_topics() {
        let filters = filters(Allowed::All);
        assert!(filters.parse(&topic("a"), "my.Class@a").is_ok());
        assert_eq!(
            filters.parse(&topic("b"), "my.Class@a"),
            Err(Refusal("my.Class@a is not registered".into()))
        );
    }

    #[test]
    fn limit_counts_the_different_filters_that_a_tenant_has_in_use() {
        let filters = filters(Allowed::All);
        let admit =
            |tenant, n| filters.admit(&topic(tenant), &format!(r#"weir.Tag:{{"expression": "t{n}"}}"#));
        let mut held: Vec<_> = (0..MAX_TENANT_CLASS_FILTERS).map(|n| admit("a", n).unwrap()).collect();
        let full = admit("a", 99).unwrap_err();
        assert!(full.to_string().contains("limit of 32") && full.is_temporary, "{full}");
        assert!(admit("a", 0).is_ok() && admit("b", 99).is_ok());
        assert!(filters.admit(&topic("a"), "sql92:a > 1").is_ok());
        held.pop();
        assert!(admit("a", 99).is_ok());
    }

    #[test]
    fn fuzz_property() {
        let seeds = ["cel:payload.a > 1", "sql92:a = 'é'", r#"my.A@t:{"a": [1, "é"]}"#].map(Vec::from);
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if let Ok(FilterRef { config: Some(config), .. }) = parse(&String::from_utf8_lossy(bytes)) {
                assert!(config.is_object());
            }
        });
    }
}
