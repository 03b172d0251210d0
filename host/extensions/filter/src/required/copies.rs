//! The required bindings that a copy brings along.
//!
//! A client has one retry topic and one dead-letter topic for all topics of a consumer, and names each copy's source in
//! the property `REAL_TOPIC`. On such a topic, any required binding may therefore apply to a message. The chain starts
//! with one step for all of them, whose results [`Worker::cover_copies`](crate::Worker) supplies.

use std::sync::{Arc, LazyLock};

use serde_json::json;
use weir_types::Field;

use super::RequiredName;
use crate::binding::{Binding, FilterRef, Target};

/// The property in which a copy names its source.
pub(crate) const SOURCE_PROPERTY: &str = "REAL_TOPIC";

/// The binding of that step. Its class changes nothing, and gives the step a version and a circuit breaker that never opens.
pub(crate) static STEP: LazyLock<Arc<Binding>> = LazyLock::new(|| {
    let config =
        json!({ "fields": [{ "property": SOURCE_PROPERTY, "action": "keep-last", "count": u32::MAX }] });
    let filters = vec![FilterRef { class: crate::redact::class(), config: Some(config) }];
    let required = RequiredName::try_from(SOURCE_PROPERTY.to_owned()).ok();
    Arc::new(Binding { required, ..Binding::new(Target::Pattern(".*".to_owned()), filters) })
});

/// What that step reads, since it cannot know in advance which bindings it will run.
pub(crate) static FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    use Field::{DecodedKey, DecodedPayload, RocketmqMessageId, RocketmqOffset, RocketmqQueue};
    let is_stored = |field: &Field| {
        !field.is_per_attempt()
            && !field.needs_subscription_properties()
            && ![DecodedKey, DecodedPayload, RocketmqMessageId, RocketmqOffset, RocketmqQueue].contains(field)
    };
    let named = Field::NAMED.into_iter().map(|(_, field)| field).filter(is_stored);
    named.chain([Field::Encoding, Field::Property(SOURCE_PROPERTY.into())]).collect()
});

/// A required binding that does not cover a topic by its name.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Source {
    pub(crate) binding: Arc<Binding>,
    pub(crate) is_exempt: bool,
    /// Whether it can cover a topic of the same tenant.
    pub(crate) is_near: bool,
}

/// The bindings that the messages of a topic can bring along. There are none unless it holds copies.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) all: Vec<Source>,
    /// Whether chains of the topic have the step. A gateway's dead letters are never filtered.
    pub(crate) have_step: bool,
}

/// The step always runs the current bindings. So one tenant's change need not disconnect the consumers of all others.
impl PartialEq for Sources {
    fn eq(&self, other: &Self) -> bool {
        let matters = |source: &&Source| source.is_near || source.is_exempt;
        self.have_step == other.have_step
            && self.all.iter().filter(matters).eq(other.all.iter().filter(matters))
    }
}
