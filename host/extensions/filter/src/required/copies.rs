//! The required bindings that a copy brings along.
//!
//! A client has one retry topic and one dead-letter topic for all topics of a consumer, and each copy claims its source in
//! the property `REAL_TOPIC`. On such a topic, any required binding may therefore apply to a message. The chain has one step
//! for all of them, which [`Worker`](crate::Worker) performs.
//!
//! That step reads everything, so a topic gets it only if it is known to hold copies, or once a chain has met one in it.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use parking_lot::RwLock;
use tokio::sync::watch;
use weir_registry::ConfiguredExtension;
use weir_types::message::SOURCE_PROPERTY;
use weir_types::{ClassName, Field, TopicName};

use super::RequiredName;
use crate::binding::{Binding, FilterRef, Target};

/// The name under which that step appears in decisions and failures.
pub(crate) static NAME: LazyLock<Arc<ConfiguredExtension>> =
    LazyLock::new(|| ConfiguredExtension::of_host(ClassName::new("weir.Copies").expect("valid class name")));

/// What stands for the bindings of each copy in a [`Policy`](super::Policy).
pub(crate) static STEP: LazyLock<Arc<Binding>> = LazyLock::new(|| {
    let filters = vec![FilterRef { class: NAME.class().clone(), config: None }];
    let required = RequiredName::try_from(SOURCE_PROPERTY.to_owned()).ok();
    Arc::new(Binding { required, ..Binding::new(Target::Pattern(".*".to_owned()), filters) })
});

/// What that step reads, since it cannot know in advance which bindings it will run. The source comes first.
pub(crate) static FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    use Field::{DecodedKey, DecodedPayload, RocketmqMessageId, RocketmqOffset, RocketmqQueue};
    let is_stored = |field: &Field| {
        !field.is_per_attempt()
            && !field.needs_subscription_properties()
            && ![DecodedKey, DecodedPayload, RocketmqMessageId, RocketmqOffset, RocketmqQueue].contains(field)
    };
    let named = Field::NAMED.into_iter().map(|(_, field)| field).filter(is_stored);
    [Field::Property(SOURCE_PROPERTY.into()), Field::Encoding].into_iter().chain(named).collect()
});

/// What an instance has learnt about copies. A binding table shares it with its drafts.
#[derive(Default)]
pub(crate) struct Findings {
    /// The base topics in which a copy has brought required bindings along.
    topics: RwLock<HashSet<TopicName>>,
    /// Whether a required binding exempts a role or once did, so that any topic can have copies that are originals.
    had_exemptions: AtomicBool,
    /// The number of findings.
    pub(crate) count: AtomicU64,
    /// Notified of each, and when a required binding or a control changes.
    pub(crate) changes: watch::Sender<()>,
}

impl Findings {
    pub(crate) fn has_copies_in(&self, topic: &TopicName) -> bool {
        self.topics.read().contains(&topic.base())
    }

    pub(crate) fn note_copies_in(&self, topic: &TopicName) {
        let is_new = self.topics.write().insert(topic.base());
        self.announce(is_new);
    }

    pub(crate) fn had_exemptions(&self) -> bool {
        self.had_exemptions.load(Ordering::Acquire)
    }

    pub(crate) fn note_exemptions(&self) {
        self.announce(!self.had_exemptions.swap(true, Ordering::AcqRel));
    }

    fn announce(&self, is_new: bool) {
        if is_new {
            self.count.fetch_add(1, Ordering::Release);
            self.changes.send_replace(());
        }
    }
}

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
    /// Whether they keep a role from all stored bytes of the topic, and not only from those of each copy.
    pub(crate) restrict_topic: bool,
}

/// The step always runs the current bindings. So one tenant's change need not disconnect the consumers of all others.
impl PartialEq for Sources {
    fn eq(&self, other: &Self) -> bool {
        let matters = |source: &&Source| source.is_near || source.is_exempt;
        self.have_step == other.have_step
            && self.all.iter().filter(matters).eq(other.all.iter().filter(matters))
    }
}
